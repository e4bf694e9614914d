//! Checks the certificates of operators and programs: they have no schedule, and no manager waits for their renewal.

use certus_cli::output::terminal::count;
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_wire::v1;

use super::cluster::{NAMED_MAX, status};
use super::managers::ManagerReplies;
use super::{Check, Finding, warning};

pub(super) fn check(replies: &ManagerReplies) -> Check {
    let status = match status("operators", replies) {
        Ok(status) => status,
        Err(check) => return check,
    };
    let findings = late(&replies.clients, UnixTime::from_secs(status.now));
    Check::of("operators", count(replies.clients.len() as u64, "operator"), findings.into_iter().collect())
}

/// Returns a finding if certificates are in the last third of their lifetime, or have expired.
fn late(clients: &[v1::NodeRecord], now: UnixTime) -> Option<Finding> {
    let newest = clients.iter().filter_map(|client| Some((client, client.newest.as_ref()?)));
    let late: Vec<_> = newest.filter(|(_, cert)| UnixTime::from_secs(cert.renew_by) < now).collect();
    if late.is_empty() {
        return None;
    }
    let number = count(late.len() as u64, "operator");
    let message = format!("the certificates of {number} have expired, or will soon");
    let diagnostic = late.iter().take(NAMED_MAX).fold(
        Diagnostic::new(error_code::RENEWAL_OVERDUE, message),
        |diagnostic, (client, cert)| {
            diagnostic.fact(&client.identity, UnixTime::from_secs(cert.not_after).relative_to(now))
        },
    );
    Some(warning(diagnostic.hint(
        "any command renews the certificate of the operator who runs it. If the certificate has expired: \
         certus login. If nobody needs the operator: certus cluster operators remove ID",
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_whose_certificates_end_are_named() {
        let client = |id: &str, renew_by, not_after| v1::NodeRecord {
            identity: format!("spiffe://prod/client/{id}"),
            newest: Some(v1::Cert { renew_by, not_after, ..v1::Cert::default() }),
            ..v1::NodeRecord::default()
        };
        let all = [client("ann", 200, 300), client("bob", 90, 160), client("ci", 10, 40)];
        let now = UnixTime::from_secs(100);
        assert!(late(&all[..1], now).is_none());
        let found = late(&all, now).unwrap().diagnostic;
        let named: Vec<&str> = found.facts.iter().map(|(label, _)| label.as_str()).collect();
        assert_eq!(named, ["spiffe://prod/client/bob", "spiffe://prod/client/ci"]);
        assert_eq!(found.facts[1].1, "60 s ago");
    }
}
