//! Decides what `approve --restored` records: the certificates, revocations and distrusted issuers that only nodes
//! know, because they are newer than the backup.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{
    CertId, Diagnostic, ErrorCode, Grant, IssuerRef, KeptTrust, Revocation, Role, SpiffeId, error_code,
};
use certus_wire::v1::event_request::Kind;
use certus_wire::{KEPT_AT_ONCE, kept_from_wire, kept_to_wire, v1};

use super::ManagerClient;

/// The identities of the nodes that report something.
pub type Reporters = BTreeSet<String>;

/// The changes to the cluster's record.
#[derive(Default)]
pub struct RestorePlan {
    /// The revocations to record.
    pub revocations: BTreeMap<CertId, ReportedRevocation>,
    /// The revocations that are on record again already, from the workers' journals.
    pub returned: BTreeMap<CertId, ReportedRevocation>,
    /// The issuers that are distrusted again already.
    pub returned_issuers: BTreeMap<IssuerRef, Reporters>,
    /// The issuers to distrust.
    pub distrusted: BTreeMap<IssuerRef, Reporters>,
    /// The issuers that nodes accept, and that are not on record.
    pub accepted: BTreeMap<IssuerRef, Reporters>,
    /// The certificates to record.
    pub recorded: Vec<v1::UnrecordedCert>,
    /// The certificates that stay unrecorded, each with the reason and the next step.
    pub skipped: Vec<(v1::UnrecordedCert, String)>,
    /// True if the suspension after the restore ends, and the admin has seen the withdrawals that nodes have returned.
    pub approves: bool,
}

/// A revocation that nodes know, and the managers do not.
pub struct ReportedRevocation {
    /// The revocation.
    pub revocation: Revocation,
    /// The identity of the holder, if the certificate is on record.
    pub holder: Option<String>,
    /// The nodes that report it.
    pub reporters: Reporters,
}

impl RestorePlan {
    /// Merges the reports of the nodes.
    pub fn of_reports(reports: &[v1::KeptReport]) -> Result<RestorePlan, Diagnostic> {
        let mut plan = RestorePlan::default();
        for report in reports {
            let kept = report.kept.as_ref().map(kept_from_wire).transpose()?;
            let kept = kept.unwrap_or_default();
            let nodes = || report.nodes.iter().cloned();
            for (revocation, holder) in kept.revocations.into_iter().zip(&report.holders) {
                let holder = (!holder.is_empty()).then(|| holder.clone());
                let first = ReportedRevocation { revocation, holder, reporters: Reporters::new() };
                let merged = plan.revocations.entry(revocation.cert).or_insert(first);
                // Keep the latest expiry, so that a dishonest node cannot shorten a revocation that others report.
                merged.revocation.not_after = merged.revocation.not_after.max(revocation.not_after);
                merged.reporters.extend(nodes());
            }
            for issuer in kept.distrusted {
                plan.distrusted.entry(issuer).or_default().extend(nodes());
            }
            for issuer in kept.accepted {
                plan.accepted.entry(issuer).or_default().extend(nodes());
            }
        }
        let distrusted: BTreeSet<_> = plan.distrusted.keys().map(|issuer| issuer.key_hash).collect();
        plan.accepted.retain(|issuer, _| !distrusted.contains(&issuer.key_hash));
        Ok(plan)
    }

    /// Returns true if the plan changes nothing.
    pub fn is_empty(&self) -> bool {
        !self.approves
            && self.recorded.is_empty()
            && self.revocations.is_empty()
            && self.distrusted.is_empty()
    }

    /// Distrusts the accepted issuer whose key hash begins with `digits`.
    pub fn distrust(&mut self, digits: &str) -> Result<(), Diagnostic> {
        let has_digits =
            |issuer: &&IssuerRef| issuer.key_hash.to_string().starts_with(&digits.to_ascii_lowercase());
        let matches: Vec<IssuerRef> = self.accepted.keys().filter(has_digits).copied().collect();
        if matches.is_empty() || matches.iter().any(|issuer| issuer.key_hash != matches[0].key_hash) {
            let message =
                format!("`{digits}` does not match exactly one unrecorded intermediate CA that nodes accept");
            return Err(Diagnostic::new(error_code::USAGE, message).hint(
                "certus approve --restored --dry-run lists them; for any other compromised manager: certus \
                 manager remove ID --compromised",
            ));
        }
        self.distrusted.extend(matches.iter().filter_map(|issuer| self.accepted.remove_entry(issuer)));
        Ok(())
    }

    /// Returns the plan that records one certificate and nothing else.
    pub fn only(self, cert: v1::UnrecordedCert) -> Result<RestorePlan, Diagnostic> {
        match self.objection(&cert) {
            None => Ok(RestorePlan { recorded: vec![cert], ..RestorePlan::default() }),
            Some(why) => {
                Err(Diagnostic::new(error_code::PERMISSION_DENIED, "this certificate cannot be recorded")
                    .fact("because", why))
            }
        }
    }

    /// Adds the certificates that need no selection: those of workers whose id has only one.
    pub fn add_workers(&mut self, certs: Vec<v1::UnrecordedCert>) {
        let objections: Vec<_> = certs.iter().map(|cert| self.objection(cert)).collect();
        let mut candidates = BTreeMap::<String, usize>::new();
        for (cert, _) in certs.iter().zip(&objections).filter(|(_, objection)| objection.is_none()) {
            *candidates.entry(cert.node.clone()).or_default() += 1;
        }
        for (cert, objection) in certs.into_iter().zip(objections) {
            let why = match (objection, operator_of(&cert)) {
                (Some(why), _) => why,
                (None, Some(operator)) => {
                    format!(
                        "it belongs to an operator; to record it: certus approve --restored {} --grant GRANT --key DIGITS",
                        operator.id
                    )
                }
                (None, None) if candidates[&cert.node] > 1 => {
                    let serial = serial_of(&cert);
                    format!(
                        "another certificate has the same id; to record this one: certus approve --restored {serial}"
                    )
                }
                (None, None) if cert.is_origin_unknown => {
                    let id = cert.node.rsplit('/').next().unwrap_or_default();
                    format!(
                        "it is not known how this node joined. With a join rule, it joins again by itself. If it used a join token: certus approve --restored {id}"
                    )
                }
                (None, None) if cert.is_from_lost_restore => {
                    let id = cert.node.rsplit('/').next().unwrap_or_default();
                    format!(
                        "it joined after another restore or recovery, possibly through an operator or a join rule that was removed since. A node that still matches its rule joins again by itself. Otherwise, if you know the node: certus approve --restored {id}"
                    )
                }
                (None, None) => {
                    self.recorded.push(cert);
                    continue;
                }
            };
            self.skipped.push((cert, why));
        }
    }

    /// Carries out the plan; operators get `grant`. Revokes and distrusts first: no certificate below a distrusted
    /// issuer may be recorded. Ends the suspension last, and returns the state of the restore before that.
    pub async fn carry_out(
        &self,
        managers: &ManagerClient,
        grant: Grant,
    ) -> Result<Option<v1::RestoreState>, Diagnostic> {
        let revocations: Vec<Revocation> =
            self.revocations.values().map(|reported| reported.revocation).collect();
        let distrusted: Vec<IssuerRef> = self.distrusted.keys().copied().collect();
        let issuers =
            distrusted.chunks(KEPT_AT_ONCE).map(|part| KeptTrust::default().with_distrusted(part.to_vec()));
        let certs =
            revocations.chunks(KEPT_AT_ONCE).map(|part| KeptTrust::default().with_revocations(part.to_vec()));
        for kept in issuers.chain(certs) {
            managers.carry_out(Kind::ConfirmKept(kept_to_wire(&kept))).await?;
        }
        for cert in &self.recorded {
            let grant = if operator_of(cert).is_some() { grant } else { Grant::None };
            let record = v1::RecordChain { chain: cert.chain.clone(), grant: grant.to_string() };
            managers
                .carry_out(Kind::RecordChain(record))
                .await
                .map_err(|why| why.fact("node", &cert.node))?;
        }
        let state = managers.restored().await?.restore;
        if self.approves
            || state.as_ref().is_some_and(|state| {
                !state.is_pending && !state.misused_by.is_empty() && !self.revocations.is_empty()
            })
        {
            managers.carry_out(Kind::ApproveRestore(true)).await?;
        }
        Ok(state)
    }

    /// Returns the reason why a certificate must not be recorded, even if the operator selects it.
    fn objection(&self, cert: &v1::UnrecordedCert) -> Option<String> {
        let id = certus_wire::cert_id(cert.id.as_ref()).ok()?;
        if self.revocations.contains_key(&id) {
            return Some("nodes report that it was revoked".to_owned());
        }
        let has_code =
            |code: ErrorCode| cert.refused.as_ref().is_some_and(|why| why.code == u32::from(code.number()));
        if has_code(error_code::ISSUER_NOT_ACTIVE)
            || self.distrusted.keys().any(|issuer| issuer.key_hash == id.issuer)
        {
            let name = cert.node.splitn(4, '/').last().unwrap_or_default();
            return Some(match name.strip_prefix("worker/") {
                Some(id) => format!(
                    "its intermediate CA is distrusted. Create a join token (certus token create --id {id}), \
                     and start the node with it. Keep its data directory, which may have the only copy of \
                     revocations and blocks. To give those up: certus block add {name}"
                ),
                None => format!(
                    "its intermediate CA is distrusted: create a join token for the node. To give the node up: certus block add {name}"
                ),
            });
        }
        let refused = cert.refused.as_ref()?;
        let other = match &refused.hint {
            // A thief with an older copy may have renewed first.
            Some(hint) if has_code(error_code::ID_IN_USE) => {
                format!("; if this one is the real node: {hint}")
            }
            Some(hint) if cert.is_origin_unknown || has_code(error_code::PERMISSION_DENIED) => {
                format!("; {hint}")
            }
            _ => String::new(),
        };
        Some(format!(
            "{}{other}; to revoke this certificate: certus cert revoke {}",
            refused.message, id.serial
        ))
    }
}

/// Returns the identity in a certificate, if it is that of an operator.
pub fn operator_of(cert: &v1::UnrecordedCert) -> Option<SpiffeId> {
    cert.node.parse::<SpiffeId>().ok().filter(|identity| identity.role == Role::Client)
}

/// Returns the serial of a certificate as text; empty if the reply has none.
pub fn serial_of(cert: &v1::UnrecordedCert) -> String {
    certus_wire::cert_id(cert.id.as_ref()).map(|id| id.serial.to_string()).unwrap_or_default()
}
