//! The alarms about certificates that an ACME client or a person must renew.

use certus_wire::v1;

use super::{Found, Kind, own, sentence, with_names};
use crate::view::format::{self, at, service_name};

impl Found<'_> {
    pub(super) fn services(&mut self) {
        let Some(outstanding) = &self.status.outstanding else { return };
        self.expired_services(outstanding);
        let expired = Vec::from_iter(outstanding.last_expired_services.iter().map(service_name));
        let by_hand = &outstanding.first_due_by_hand;
        // Its name has another certificate.
        let has_expired =
            |cert: &v1::ServiceCert| at(cert.not_after) < self.now && !expired.contains(&service_name(cert));
        let due = [
            (
                Kind::ServicesOverdue,
                outstanding.overdue_services.clone().unwrap_or_default(),
                OVERDUE,
                "check the ACME client. If it no longer exists, find the serial with `certus cert list --services --all`, and run `certus cert revoke SERIAL`",
            ),
            (
                Kind::DueByHand,
                v1::Names {
                    count: outstanding.due_by_hand,
                    names: by_hand.iter().map(service_name).collect(),
                },
                if by_hand.iter().any(has_expired) { EXPIRED_BY_HAND } else { DUE_BY_HAND },
                "reissue each with the same SANs and key type: `certus cert sign --cluster` or `certus cert issue --cluster`. If it is not needed: `certus cert revoke SERIAL`",
            ),
        ];
        for (kind, v1::Names { count, mut names }, sentences, hint) in due {
            let unnamed = count.saturating_sub(names.len() as u64);
            names.retain(|name| !expired.contains(name));
            let message = sentence(sentences, &names, names.len() as u64 + unnamed, false);
            let mut why = own(kind, message).hint(hint);
            if kind == Kind::DueByHand {
                let listed = by_hand.iter().filter(|cert| names.contains(&service_name(cert)));
                why.facts.extend(listed.map(|cert| self.manual_fact(cert, outstanding)));
            } else {
                why = with_names(why, &names, names.len() as u64 + unnamed);
            }
            self.add(kind, names, unnamed == 0, why);
        }
    }

    /// Says why a manually issued certificate must be replaced.
    fn manual_fact(&self, cert: &v1::ServiceCert, outstanding: &v1::Outstanding) -> (String, String) {
        let end = at(cert.not_after);
        let mut retiring = outstanding.retiring.iter().flat_map(|issuers| &issuers.key_hashes);
        let is_stranded = retiring.any(|key| cert.id.as_ref().is_some_and(|id| id.issuer == *key));
        let state = match end < self.now {
            _ if cert.untrusted => "is no longer trusted".to_owned(),
            true => format!("expired {}", end.relative_to(self.now)),
            false if is_stranded => format!(
                "is below a retiring intermediate CA, whose CRL may miss a later revocation; it expires {}",
                end.date()
            ),
            false => format!("expires {} ({})", end.relative_to(self.now), end.date()),
        };
        fact(cert, &state)
    }

    fn expired_services(&mut self, outstanding: &v1::Outstanding) {
        let (certs, count) = (&outstanding.last_expired_services, outstanding.expired_services);
        let names = Vec::from_iter(certs.iter().map(service_name));
        let mut why = own(Kind::ServiceExpired, sentence(EXPIRED, &names, count, false)).hint(
            "check its ACME client, or reissue it manually. If nothing uses it: `certus cert revoke SERIAL`",
        );
        why.facts.extend(
            certs
                .iter()
                .map(|cert| fact(cert, &format!("expired {}", at(cert.not_after).relative_to(self.now)))),
        );
        self.add(Kind::ServiceExpired, names, count <= certs.len() as u64, why);
    }
}

fn fact(cert: &v1::ServiceCert, state: &str) -> (String, String) {
    let serial =
        format::serial(&format::of_service(cert)).map(|serial| serial.to_string()).unwrap_or_default();
    (service_name(cert), format!("{state}, {}, serial {serial}", format::service_holder(cert)))
}

const EXPIRED: [&str; 2] = ["the certificate of {} has expired", "{} application certificates have expired"];
const OVERDUE: [&str; 2] =
    ["the certificate of {} was not renewed in time", "{} application certificates were not renewed in time"];
const DUE_BY_HAND: [&str; 2] =
    ["the certificate of {} will need manual renewal", "{} certificates will need manual renewal"];
const EXPIRED_BY_HAND: [&str; 2] = [
    "a certificate of {} has expired, and needs manual renewal",
    "{} certificates need manual renewal, and at least one has expired",
];
