//! The sentences about the owners of certificates.

use certus_subjects::nodes::HolderKind::{
    self, Adopted, JoiningManager, Manager, ManagerPort, Manual, Operator, Pod, PodCertificate, Program,
    Service, Worker, Workload,
};

use super::Description;
use crate::views::report::Outcome;

const RENEW_BY_ACME: &str = "force a renewal at each ACME client that does not support ARI";

const RESTART_PODS: &str =
    "restart these pods, so that they get new certificates: kubectl delete pod -n NAMESPACE NAME";

const ISSUE_AGAIN: &str =
    "replace each manually issued certificate: certus cert sign --cluster, or certus cert issue --cluster";

const REVOKED_NODE: &str = "Revoked {}. Each node refuses the certificates once it learns of the revocation";

const TO_CHECK: &str = "{} will not be revoked, and should be checked";

pub(super) fn describe(kind: HolderKind, outcome: Outcome) -> Description {
    match (outcome, kind) {
        (Outcome::Revoked, Manager) => (
            REVOKED_NODE,
            Some(
                "replace the revoked manager's address in offline nodes, operators' settings, ACME clients and `cluster set --url`",
            ),
        ),
        (Outcome::Revoked, Worker | Pod | Operator | JoiningManager | Adopted | Workload) => {
            (REVOKED_NODE, None)
        }
        (Outcome::Revoked, _) => ("Revoked {}", None),

        (Outcome::Distrusted, Worker | Pod | Manager) => {
            ("{} will renew now, or on reconnecting, and will be refused by other nodes until then", None)
        }
        (Outcome::Distrusted, Operator | JoiningManager) => ("{} will renew at the next command", None),
        (Outcome::Distrusted, Workload) => {
            ("{} may be refused until renewed, which needs a workload rule that is not suspended", None)
        }
        (Outcome::Distrusted, Program) => (
            "{} will be refused until replaced. Workers will renew each `certificates` entry now, or on reconnecting",
            None,
        ),
        (Outcome::Distrusted, Service) => {
            ("{} will be refused until renewed. ARI will ask for a renewal now", Some(RENEW_BY_ACME))
        }
        (Outcome::Distrusted, PodCertificate) => ("{} will be refused until renewed", Some(RESTART_PODS)),
        (Outcome::Distrusted, Manual) => ("{} will be refused", Some(ISSUE_AGAIN)),
        (Outcome::Distrusted, Adopted) => ("{} will be refused", None),
        (Outcome::Distrusted | Outcome::BelowFormerRoot | Outcome::Renews, ManagerPort) => {
            ("The managers will renew {}", None)
        }

        (Outcome::BelowFormerRoot, Program | Workload) => (
            "Workers will renew {} now, or on reconnecting. The rotation will finish only when the new certificates are in use",
            None,
        ),
        (Outcome::BelowFormerRoot, Manual) => (
            "{} will stay valid below the previous root. The rotation will finish only when each is revoked or has expired",
            Some(
                "replace each manually issued certificate (certus cert issue --cluster), then revoke the old one: certus cert revoke SERIAL",
            ),
        ),
        (Outcome::BelowFormerRoot, Service) => (
            "{} will stay valid below the previous root. ARI will ask for a renewal now, and the rotation will wait for that",
            Some(RENEW_BY_ACME),
        ),
        (Outcome::BelowFormerRoot, _) => (
            "{} will stay valid below the previous root. The rotation will wait for the renewal or expiry",
            None,
        ),

        (Outcome::Suspended, Program | Workload) => {
            ("{} will stay valid until expiry, but cannot renew", None)
        }
        (Outcome::Suspended, Worker | Pod | Operator) => {
            ("{} will stay valid until expiry, but cannot renew without an active join rule", None)
        }
        (Outcome::Suspended, _) => {
            ("{} will stay valid until expiry, but cannot renew while the ACME account is suspended", None)
        }

        (Outcome::Renews, Worker | Pod | Manager) => {
            ("{} will renew now, or on reconnecting. Connections will stay open", None)
        }
        (Outcome::Renews, Operator | JoiningManager) => {
            ("{} will stay valid, and renew at the next command", None)
        }
        (Outcome::Renews, Program | Workload) => ("Workers will renew {} now, or on reconnecting", None),
        (Outcome::Renews, Service) => ("{} will stay valid. ARI will ask for a renewal now", None),
        (Outcome::Renews, Manual) => (
            "{} will stay valid, but below a replaced CA. That CA may expire first, and its CRL may miss a later revocation",
            Some(ISSUE_AGAIN),
        ),
        (Outcome::Renews, PodCertificate | Adopted) => ("{} will stay valid until expiry", None),

        (Outcome::Listed, Worker | Pod) => (
            TO_CHECK,
            Some(
                "remove each worker that you do not recognise: certus node remove NAME, or all workers of a join token: certus cert revoke --token ID",
            ),
        ),
        (Outcome::Listed, Operator) => (
            TO_CHECK,
            Some("remove each operator that you do not recognise: certus cluster operators remove NAME"),
        ),
        (Outcome::Listed, Manager | JoiningManager) => (
            TO_CHECK,
            Some("remove each manager that you do not recognise: certus manager remove NAME --compromised"),
        ),
        (Outcome::Listed, _) => (
            TO_CHECK,
            Some(
                "revoke each certificate that you do not recognise (certus cert list --services): certus cert revoke SERIAL",
            ),
        ),

        (Outcome::StillOpen, Operator) => (
            "{} may be the same person as the revoked operator, and can still use and renew a valid certificate",
            Some("to keep such an operator out: certus cluster operators remove ID"),
        ),
        (Outcome::StillOpen, _) => (
            "{} can still use and renew a valid certificate with the revoked id or SAN",
            Some("to keep such a node out: certus cert revoke ROLE/ID"),
        ),

        (Outcome::Unrecorded, Program) => (
            "The workers of {} have not reconnected since the restore, so certificates from after the backup are not revoked yet. Those may be valid",
            Some(
                "the certificates of a forbidden workload or a removed SAN are revoked when their worker reconnects; repeat a `certus cert revoke NAME` then. If you have such a certificate: certus cert revoke FILE",
            ),
        ),
        (Outcome::Unrecorded, Operator) => (
            "{} may have certificates from after the backup, which the restore has lost. Managers give those no permissions, but other nodes may accept them",
            Some(
                "certus cert list --unknown shows those that managers have seen; then certus cert revoke SERIAL or FILE. To invalidate all of them, distrust their intermediate CAs: certus manager remove ID --compromised, for each manager from before the restore",
            ),
        ),
        (Outcome::Unrecorded, _) => (
            "{} may have certificates from after the backup, also for applications, which the restore has lost. A worker's will be revoked when it reconnects. Others may be valid",
            Some(
                "if you have such a certificate: certus cert revoke FILE. If you cannot wait for its expiry, distrust its intermediate CA (a root rotation does not): certus manager remove ID --compromised, for each manager from before the restore, also a lost one. Add a new manager before you remove the restored one",
            ),
        ),

        (Outcome::GrantChanged, _) => ("Changed the permission level of {}", None),
        (Outcome::Follows, Operator) => (
            "{} will get the current roots at the next certus command. Until then, applications may refuse that operator's certificate chain",
            None,
        ),
        (Outcome::Follows, _) => {
            ("{} will get the current roots now, or on reconnecting. Connections will stay open", None)
        }
        _ => ("{} will not be affected", None),
    }
}
