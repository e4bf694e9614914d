//! Records the e-mail addresses of a subject, so that blocks find it. Refuses a person whose login lacks an address claim.

use certus_ca::{
    Absence, AddressClaims, AdmissionRule, Block, BlockTarget, LifeCycleCommand, TokenSubject, Wish,
};
use certus_pki::Diagnostic;
use certus_server_core::issuing::admission::Judgement;
use certus_server_core::state::replicated_state::StateError;

use crate::context::ManagerContext;

/// The addresses in a verified token.
pub(super) struct Shown<'a> {
    context: &'a ManagerContext,
    judgement: &'a Judgement,
    rule: &'a AdmissionRule,
    subject: &'a TokenSubject,
    addresses: Vec<String>,
    required: AddressClaims,
}

impl<'a> Shown<'a> {
    pub(super) fn of(
        context: &'a ManagerContext,
        judgement: &'a Judgement,
        wish: &Wish<'_>,
        subject: &'a TokenSubject,
    ) -> Result<Self, Diagnostic> {
        let rule = &judgement.choose(wish)?.0.rule;
        let required = context.state.scan(|view| certus_ca::address_claims(view, rule))?;
        Ok(Shown {
            context,
            judgement,
            rule,
            subject,
            addresses: certus_ca::addresses_in(&judgement.claims),
            required,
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

    /// Proposes what the database lacks.
    pub(super) async fn record(&self) -> Result<(), StateError> {
        let Shown { context: ManagerContext { state, identity, .. }, subject, addresses, rule, .. } = self;
        let known = state.read(|view| certus_ca::addresses(view, subject))?;
        if addresses.iter().any(|address| !known.contains(address)) {
            let (subject, addresses, by) = (self.subject.clone(), addresses.clone(), identity.clone());
            state.propose(&LifeCycleCommand::RecordAddresses { subject, addresses, by }.into()).await?;
        }
        // During an upgrade, the log still refuses a login unless it is recorded as complete.
        let shown = AddressClaims::ALL;
        if rule.login.is_some()
            && state.read(|view| {
                Ok(certus_ca::infers(view)? && certus_ca::last_shown(view, subject)? != Some(shown))
            })?
            && self.check().is_ok()
        {
            let absence = Absence { client: rule.client_among([*rule]), claims: AddressClaims::NONE };
            let by_claim = certus_ca::addresses_by_claim(&self.judgement.claims, self.required);
            let (subject, by) = (self.subject.clone(), identity.clone());
            state
                .propose(&LifeCycleCommand::RecordLogin { subject, shown, absence, by_claim, by }.into())
                .await?;
        }
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), Diagnostic> {
        match certus_ca::missing_claims(&self.judgement.claims, self.required) {
            AddressClaims::NONE => Ok(()),
            missing => Err(self.judgement.without_address(missing, &self.rule.name)),
        }
    }
}
