//! Records the e-mail addresses of a subject, so that blocks find it. Refuses a person who may withhold a blocked one.

use certus_ca::{
    AdmissionRule, Block, BlockTarget, Completeness, LifeCycleCommand, TokenSubject, USER_NAME_CLAIMS, Wish,
};
use certus_pki::jwt::TokenClaims;
use certus_pki::{Diagnostic, Explain, Feature};
use certus_sources::oidc::Provider;

use crate::context::ManagerContext;
use crate::issuing::admission::{Judgement, client_of};
use crate::state::replicated_state::StateError;

/// The addresses in a verified token.
pub(super) struct Shown<'a> {
    context: &'a ManagerContext,
    judgement: &'a Judgement,
    subject: &'a TokenSubject,
    addresses: Vec<String>,
    /// The claims that a person may have withheld; `None` unless the rule is for people.
    missing: Option<Vec<String>>,
    /// True if one of them may have a blocked address.
    is_refused: bool,
}

impl<'a> Shown<'a> {
    pub(super) async fn of(
        context: &'a ManagerContext,
        judgement: &'a Judgement,
        wish: &Wish<'_>,
        subject: &'a TokenSubject,
    ) -> Result<Self, Diagnostic> {
        let (state, claims, rule) = (&context.state, &judgement.claims, &judgement.choose(wish)?.0.rule);
        let (addresses, missing) = (certus_ca::addresses_in(claims), rule.login.as_ref().map(|_| Vec::new()));
        let shown = Shown { context, judgement, subject, addresses, missing, is_refused: false };
        if rule.login.is_none() || judgement.has_all_claims && !shown.addresses.is_empty() {
            return Ok(shown);
        }
        let sent = state
            .read(|view| certus_ca::address_claims(view, &subject.issuer))
            .map_err(|error| error.explain())?;
        let missing =
            certus_ca::missing_address_claims(claims, &sent, &Box::pin(listed_names(rule, claims)).await);
        // A block that has found its person has found her by one of the claims that were sent.
        let lacks_sent = sent.is_empty() || missing.iter().any(|claim| sent.contains(claim));
        let is_refused = state.scan(|view| {
            Ok(!missing.is_empty()
                && (certus_ca::has_unmatched_address_block(view, &subject.issuer)?
                    || lacks_sent && certus_ca::may_be_new_account_of_blocked(view, subject)?))
        });
        Ok(Shown {
            missing: Some(missing),
            is_refused: is_refused.map_err(|error| error.explain())?,
            ..shown
        })
    }

    /// Returns the block of an address in the token.
    pub(super) fn block(&self) -> Result<Option<Block>, StateError> {
        self.context.state.read(|view| {
            self.addresses
                .iter()
                .find_map(|own| certus_ca::block(view, &BlockTarget::address(own)).transpose())
                .transpose()
        })
    }

    /// Proposes what the record lacks. The addresses come first: a block trusts the record of a complete login.
    pub(super) async fn record(&self) -> Result<(), StateError> {
        let Shown { context: ManagerContext { state, identity, .. }, subject, addresses, .. } = self;
        if !addresses.is_empty() {
            let known = state.read(|view| certus_ca::addresses(view, subject))?;
            if addresses.iter().any(|address| !known.contains(address)) && state.uses(Feature::Withdrawals)? {
                let (subject, addresses, by) = (self.subject.clone(), addresses.clone(), identity.clone());
                state.propose(&LifeCycleCommand::RecordAddresses { subject, addresses, by }.into()).await?;
            }
        }
        let Some(missing) = &self.missing else { return Ok(()) };
        // A refused attempt says nothing about her earlier logins.
        if self.is_refused && self.block()?.is_none() {
            return Ok(());
        }
        let completeness = match (missing.is_empty(), self.judgement.has_all_claims) {
            (false, _) => Completeness::Partial,
            (true, false) => Completeness::Inferred,
            (true, true) => Completeness::Proven,
        };
        let address_claims = certus_ca::address_claims_in(&self.judgement.claims);
        let is_news = state.read(|view| {
            let sent = certus_ca::address_claims(view, &subject.issuer)?;
            Ok(certus_ca::completeness(view, subject)? != completeness
                || address_claims.iter().any(|claim| !sent.contains(claim)))
        })?;
        if is_news && state.uses(Feature::StrictBlocks)? {
            let (subject, by) = (self.subject.clone(), identity.clone());
            state
                .propose(&LifeCycleCommand::RecordLogin { subject, completeness, address_claims, by }.into())
                .await?;
        }
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), Diagnostic> {
        self.missing
            .as_ref()
            .filter(|_| self.is_refused)
            .map_or(Ok(()), |missing| Err(self.judgement.without_address(missing)))
    }
}

/// Returns the claims that the provider lists, if the rule asks for a user name and the login has none.
async fn listed_names(rule: &AdmissionRule, claims: &TokenClaims) -> Vec<String> {
    let asks = rule
        .login
        .as_ref()
        .is_some_and(|login| login.scopes.is_empty() || login.scopes.iter().any(|scope| scope == "profile"));
    match client_of(rule)
        .filter(|_| asks && USER_NAME_CLAIMS.iter().all(|name| claims.values(name).is_empty()))
    {
        Some(client) => Provider::listed_claims(client)
            .await
            .unwrap_or_else(|| USER_NAME_CLAIMS.map(str::to_owned).into()),
        None => Vec::new(),
    }
}
