//! Records the e-mail addresses of a subject, so that blocks find it. Refuses a person who may withhold a blocked one.

use certus_ca::{AddressClaims, Block, BlockTarget, LifeCycleCommand, TokenSubject, Wish};
use certus_pki::{Diagnostic, Explain, Feature};

use crate::context::ManagerContext;
use crate::issuing::admission::Judgement;
use crate::state::replicated_state::StateError;

/// The addresses in a verified token.
pub(super) struct Shown<'a> {
    context: &'a ManagerContext,
    judgement: &'a Judgement,
    subject: &'a TokenSubject,
    addresses: Vec<String>,
    /// The claims that the login has shown; `None` unless the rule is for people.
    claims: Option<AddressClaims>,
    /// The claims that blocks require, and that the login may withhold.
    withheld: AddressClaims,
}

impl<'a> Shown<'a> {
    pub(super) fn of(
        context: &'a ManagerContext,
        judgement: &'a Judgement,
        wish: &Wish<'_>,
        subject: &'a TokenSubject,
    ) -> Result<Self, Diagnostic> {
        let (token, login) = (&judgement.claims, judgement.choose(wish)?.0.rule.login.as_ref());
        let claims = login.map(|_| certus_ca::claims_shown(token, judgement.has_all_claims));
        let withheld = match claims {
            None | Some(AddressClaims::ALL) => AddressClaims::NONE,
            Some(claims) => {
                let required = context.state.scan(|view| certus_ca::required_claims(view));
                required.map_err(|error| error.explain())?.without(claims)
            }
        };
        Ok(Shown { context, judgement, subject, addresses: certus_ca::addresses_in(token), claims, withheld })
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
            if addresses.iter().any(|address| !known.contains(address)) && state.uses(Feature::Withdrawals)? {
                let (subject, addresses, by) = (self.subject.clone(), addresses.clone(), identity.clone());
                state.propose(&LifeCycleCommand::RecordAddresses { subject, addresses, by }.into()).await?;
            }
        }
        let Some(claims) = self.claims else { return Ok(()) };
        let by_claim = certus_ca::addresses_by_claim(&self.judgement.claims);
        let last = state.read(|view| certus_ca::last_shown(view, subject))?;
        // A refused attempt says nothing about her earlier logins.
        let shown =
            if self.withheld == AddressClaims::NONE { claims } else { last.unwrap_or(AddressClaims::NONE) };
        let mut is_news = last != Some(shown);
        for (address, claims) in certus_ca::claims_of_addresses(&by_claim) {
            is_news |= !state.read(|view| certus_ca::claims_with_address(view, address))?.covers(claims);
        }
        if is_news && state.uses(Feature::StrictBlocks)? {
            let (subject, by) = (self.subject.clone(), identity.clone());
            state.propose(&LifeCycleCommand::RecordLogin { subject, shown, by_claim, by }.into()).await?;
        }
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), Diagnostic> {
        match self.withheld {
            AddressClaims::NONE => Ok(()),
            withheld => Err(self.judgement.without_address(withheld)),
        }
    }
}
