//! Makes the request with which a company signs the root, and records or removes its answer.

use certus_ca::{Command, Company, CompanyState, LifeCycleCommand, NameLimits, RootSignature};
use certus_pki::chain::check_signed_root;
use certus_pki::{Certificate, Csr, Diagnostic, SpiffeId, error_code};
use certus_server_core::state::company;
use certus_wire::v1;
use certus_wire::v1::company_root_request::Step;

use super::RootRotator;

impl RootRotator {
    /// Carries out an operator's request.
    pub(crate) async fn company_root(
        &self,
        request: v1::CompanyRootRequest,
        by: SpiffeId,
    ) -> Result<v1::CompanyRootReply, Diagnostic> {
        let state = &self.managers.state;
        let (_, signing) = self.signing_root()?;
        let root = Certificate::from_der(&signing.der)?;
        let mut reply = v1::CompanyRootReply { root: root.der.clone(), ..Default::default() };
        match request.step() {
            Step::Request if signing.is_offline() => {}
            Step::Request => {
                let made = self.key_of(&signing)?.with(|key| Csr::make_for_root(key, &root));
                reply.request = made??;
            }
            Step::Check | Step::Complete => {
                let signature = self.check_answer(&root, &request)?;
                reply.unreachable_roots = self.roots_lost_by(&signature)?;
                let signed = Company { state: CompanyState::Signed, signature, is_awaited: false };
                reply.company = Some(state.scan(|view| company::to_wire(view, &signed, state.now()))?);
                if request.step() == Step::Complete {
                    self.set_signature(Some(signed.signature), by, &mut reply).await?;
                }
            }
            Step::Remove => {
                reply.company = self.company();
                // After a restore, an absent worker may still return a signature.
                let restore = state.read(|view| certus_ca::journal::last_restore(view))?;
                if reply.company.is_some() || restore.is_some() {
                    self.set_signature(None, by, &mut reply).await?;
                }
            }
            Step::Unspecified => {
                return Err(Diagnostic::new(error_code::BAD_MESSAGE, "the request names no step"));
            }
        }
        Ok(reply)
    }

    pub(super) fn company(&self) -> Option<v1::CompanySignature> {
        let state = &self.managers.state;
        state.scan(|view| company::status(view, state.now())).ok()?
    }

    /// Fails if the cluster cannot present a valid answer: it was revoked, or other programs lack its root's CRL.
    fn require_usable(&self, answer: &Certificate) -> Result<(), Diagnostic> {
        let is_revoked =
            self.managers.state.read(|view| certus_ca::is_signature_revoked(view, &answer.fingerprint()));
        if is_revoked? {
            return Err(Diagnostic::new(
                error_code::COMPANY_ANSWER,
                "an admin has confirmed that the external CA revoked this answer",
            )
            .fact("serial", answer.serial)
            .hint("ask for a new one: certus cluster root request --output FILE"));
        }
        if self.is_held()? {
            return Err(Diagnostic::new(
                error_code::ROOT_ROTATION,
                "the answer is valid, but applications have not loaded the new root's CRL yet",
            )
            .hint("try again in a minute; certus cluster status names the workers that the root waits for"));
        }
        Ok(())
    }

    fn check_answer(
        &self,
        root: &Certificate,
        request: &v1::CompanyRootRequest,
    ) -> Result<RootSignature, Diagnostic> {
        let state = &self.managers.state;
        let now = state.now();
        let given: Result<Vec<_>, _> =
            request.certificates.iter().map(|der| Certificate::from_der(der)).collect();
        let mut given = given?;
        let mut checked = check_signed_root(root, &given, now);
        if checked.as_ref().is_err_and(|why| why.code == error_code::UNKNOWN_AUTHORITY) {
            // A renewal needs the company's CAs only if they have changed.
            let known = state.read(|view| certus_ca::root_signatures(view))?;
            given.extend(known.iter().take(1).flat_map(RootSignature::certificates).skip(1));
            checked = check_signed_root(root, &given, now);
        }
        // A client would take the codes of path validation for a refusal of its own certificate.
        let signed = checked.map_err(|why| Diagnostic { code: error_code::COMPANY_ANSWER, ..why })?;
        if signed.room == 0 && state.read(|view| company::has_distant_issuer(view, root, now))? {
            return Err(Diagnostic::new(
                error_code::COMPANY_ANSWER,
                "the path length leaves no room for the intermediate CAs of an undone root",
            )
            .hint("ask for a path length of 2; or run certus cluster root rotate, and send a new request"));
        }
        let limits = NameLimits::of(&signed.path);
        let outside = state.scan(|view| certus_ca::names_outside(view, &limits, now))?;

        if !outside.is_empty() && !request.allow_other_names {
            return Err(Diagnostic::new(error_code::OUTSIDE_CONSTRAINTS, "the external CA's name constraints exclude names that the cluster uses")
                .fact("names", company::named(&outside).join(", "))
                .hint("ask for constraints that permit them; --public-name gives a manager's port another name. If applications that trust the external root CA need not accept these certificates, add --allow-other-names"));
        }
        self.require_usable(&signed.path[0])?;
        Ok(RootSignature {
            root: root.key_hash(),
            path: signed.path.into_iter().map(|ca| ca.der).collect(),
            not_after: signed.not_after,
            room: signed.room,
            limits_names: !limits.0.is_empty() && !request.allow_other_names,
        })
    }

    /// Returns the subjects of the roots that chains lead to now, and not with `signature`. A chain has only one path.
    fn roots_lost_by(&self, signature: &RootSignature) -> Result<Vec<String>, Diagnostic> {
        let kept = signature.certificates();
        let lost = self.crosses()?.into_iter().filter_map(|cross| {
            let named = Vec::from_iter(kept.iter().filter(|ca| ca.subject_der == cross.issuer_der));
            let key = if named.is_empty() { "" } else { " with its previous key" };
            (!named.iter().any(|ca| cross.verify_signed_by(ca))).then(|| format!("{}{key}", cross.issuer))
        });
        Ok(lost.collect())
    }

    async fn set_signature(
        &self,
        signature: Option<RootSignature>,
        by: SpiffeId,
        reply: &mut v1::CompanyRootReply,
    ) -> Result<(), Diagnostic> {
        let state = &self.managers.state;
        self.managers.require_majority().await?;
        let command = Command::from(LifeCycleCommand::SetRootSignature { signature, by });
        let effects = state.preview(std::slice::from_ref(&command)).await.unwrap_or_default();
        reply.epoch = self.answer(state.propose(&command).await?)?.epoch;
        reply.effects = crate::effects::to_wire(&effects);
        Ok(())
    }
}
