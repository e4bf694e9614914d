//! Records the e-mail addresses of a subject, so that blocks find it. Refuses a person who may withhold a blocked one.

use certus_ca::store::{StoreError, View};
use certus_ca::{
    Absence, AddressClaims, AdmissionRule, Block, BlockTarget, LifeCycleCommand, NameSource, TokenSubject,
    Wish,
};
use certus_pki::Diagnostic;
use certus_server_core::issuing::admission::Judgement;
use certus_server_core::state::replicated_state::StateError;

use crate::context::ManagerContext;

/// The addresses in a verified token.
pub(super) struct Shown<'a> {
    context: &'a ManagerContext,
    judgement: &'a Judgement,
    subject: &'a TokenSubject,
    addresses: Vec<String>,
    /// `None` unless the rule is for people.
    login: Option<LoginClaims>,
}

/// What a person's login says about the claims that can have addresses.
struct LoginClaims {
    /// The claims that it has, or has proven absent.
    shown: AddressClaims,
    absence: Absence,
    /// The claims that blocks require, and that it may withhold.
    withheld: AddressClaims,
    /// Where the provider sends one of those.
    missed: Option<NameSource>,
    /// What the record lacks about its client.
    new_source: Option<NameSource>,
}

impl LoginClaims {
    fn of(view: &dyn View, judgement: &Judgement, rule: &AdmissionRule) -> Result<LoginClaims, StoreError> {
        let Judgement { claims: token, complete_for, has_other_scopes, verdicts, .. } = judgement;
        let rules = verdicts.iter().map(|one| &one.candidate.rule);
        let client = complete_for.clone().unwrap_or_else(|| rule.client_among(rules));
        let sources = certus_ca::name_sources(view)?;
        let present = certus_ca::claims_shown(token, false);
        let unproven =
            if rule.has_all_user_names() { AddressClaims::NONE } else { sources.unproven(&client) };
        let absent =
            certus_ca::claims_shown(token, complete_for.is_some()).without(present).without(unproven);
        let shown = present.with(absent);
        let withheld = match shown {
            AddressClaims::ALL => AddressClaims::NONE,
            _ => certus_ca::required_claims(view)?.without(shown),
        };
        let missed = sources.missed(&client).filter(|one| one.claims.overlaps(withheld.among(unproven)));
        let missed = missed.min_by_key(|one| one.is_presumed).cloned();
        let new_source = certus_ca::name_source(&client, token, complete_for.is_some() && !has_other_scopes)
            .filter(|source| !source.is_among(&sources.all));
        // No source makes the word of an admin void.
        let claims = if rule.has_all_user_names() { AddressClaims::NONE } else { absent };
        Ok(LoginClaims { shown, absence: Absence { client, claims }, withheld, missed, new_source })
    }
}

impl<'a> Shown<'a> {
    pub(super) fn of(
        context: &'a ManagerContext,
        judgement: &'a Judgement,
        wish: &Wish<'_>,
        subject: &'a TokenSubject,
    ) -> Result<Self, Diagnostic> {
        let rule = &judgement.choose(wish)?.0.rule;
        let login =
            rule.login.as_ref().map(|_| context.state.scan(|view| LoginClaims::of(view, judgement, rule)));
        let login = login.transpose()?;
        Ok(Shown {
            context,
            judgement,
            subject,
            addresses: certus_ca::addresses_in(&judgement.claims),
            login,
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

    /// Proposes what the record lacks. The addresses come first: a block trusts the record of what a login has shown.
    pub(super) async fn record(&self) -> Result<(), StateError> {
        let Shown { context: ManagerContext { state, identity, .. }, subject, addresses, .. } = self;
        if !addresses.is_empty() {
            let known = state.read(|view| certus_ca::addresses(view, subject))?;
            if addresses.iter().any(|address| !known.contains(address)) {
                let (subject, addresses, by) = (self.subject.clone(), addresses.clone(), identity.clone());
                state.propose(&LifeCycleCommand::RecordAddresses { subject, addresses, by }.into()).await?;
            }
        }
        let Some(login) = &self.login else { return Ok(()) };
        if let Some(source) = login.new_source.clone() {
            state
                .propose(&LifeCycleCommand::RecordNameSource { source, by: identity.clone() }.into())
                .await?;
        }
        let by_claim = certus_ca::addresses_by_claim(&self.judgement.claims);
        let last = state.read(|view| {
            Ok(certus_ca::last_shown(view, subject)?.zip(certus_ca::last_absence(view, subject)?))
        })?;
        // A refused attempt says nothing about her earlier logins.
        let next = match login.withheld {
            AddressClaims::NONE => (login.shown, login.absence.clone()),
            _ => last.clone().unwrap_or_else(|| (AddressClaims::NONE, login.absence.clone())),
        };
        let mut is_news = last.as_ref() != Some(&next);
        for (address, claims) in certus_ca::claims_of_addresses(&by_claim) {
            is_news |= !state.read(|view| certus_ca::claims_with_address(view, address))?.covers(claims);
        }
        if is_news {
            let (subject, (shown, absence), by) = (self.subject.clone(), next, identity.clone());
            state
                .propose(&LifeCycleCommand::RecordLogin { subject, shown, absence, by_claim, by }.into())
                .await?;
        }
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), Diagnostic> {
        match self.login.as_ref().filter(|login| login.withheld != AddressClaims::NONE) {
            None => Ok(()),
            Some(login) => Err(self.judgement.without_address(login.withheld, login.missed.as_ref())),
        }
    }
}
