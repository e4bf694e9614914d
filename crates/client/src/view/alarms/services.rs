//! The alarms about certificates that an ACME client or a person must renew.

use certus_wire::v1;

use super::{Found, Kind, own, sentence};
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
                "reissue each with the same SANs and key type: `certus cert sign --cluster` or `certus cert issue --cluster`. Or revoke it by its serial, which `certus cluster status` shows",
            ),
        ];
        for (kind, v1::Names { count, mut names }, sentences, hint) in due {
            let unnamed = count.saturating_sub(names.len() as u64);
            names.retain(|name| !expired.contains(name));
            let message = sentence(sentences, &names, names.len() as u64 + unnamed, false);
            let why = own(kind, message).fact("names", names.join(", ")).hint(hint);
            self.add(kind, names, unnamed == 0, why);
        }
    }

    fn expired_services(&mut self, outstanding: &v1::Outstanding) {
        let (certs, count) = (&outstanding.last_expired_services, outstanding.expired_services);
        let names = Vec::from_iter(certs.iter().map(service_name));
        let mut why = own(Kind::ServiceExpired, sentence(EXPIRED, &names, count, false)).hint(
            "check its ACME client, or reissue it manually. If nothing uses it: `certus cert revoke SERIAL`",
        );
        why.facts.extend(certs.iter().map(|cert| {
            let serial = format::serial(&format::of_service(cert)).map(|serial| serial.to_string());
            let when = at(cert.not_after).relative_to(self.now);
            let holder = format::service_holder(cert);
            (service_name(cert), format!("expired {when}, {holder}, serial {}", serial.unwrap_or_default()))
        }));
        self.add(Kind::ServiceExpired, names, count <= certs.len() as u64, why);
    }
}

const EXPIRED: [&str; 2] = ["the certificate of {} has expired", "{} application certificates have expired"];
const OVERDUE: [&str; 2] =
    ["the certificate of {} was not renewed in time", "{} application certificates were not renewed in time"];
const DUE_BY_HAND: [&str; 2] =
    ["the certificate of {} is due for manual renewal", "{} certificates are due for manual renewal"];
const EXPIRED_BY_HAND: [&str; 2] = [
    "a certificate of {} has expired, and needs manual renewal",
    "{} certificates need manual renewal, and at least one has expired",
];
