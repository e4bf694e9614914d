//! Golden bytes of the values for policies, the public address and grants.

use certus_pki::{CertId, Grant, Lifetime, Serial};
use certus_subjects::audit::Event;
use certus_subjects::cluster::PublicUrls;
use certus_subjects::decision::Reply;
use certus_subjects::settings::Policy;

use super::examples::{AT, digest};
use super::rotation::{self, checked};
use crate::command::Command;
use crate::tests::operator;

const GOLDEN: &str = include_str!("../../../tests/golden/policy.hex");

#[test]
fn the_encodings_have_not_changed() {
    let (recover_within, forget_after) = (Lifetime::from_days(30), Some(Lifetime::from_days(60)));
    let policy = Policy { recover_within, forget_after, archive_after: None };
    let cert = |number| CertId { issuer: digest(1), serial: Serial::from_random([number; 16]) };
    let (node, grant, by) = (operator(), Grant::Operate, operator());
    let late = Event::RenewedAfterExpiry { from: cert(2), cert: cert(3), expired_at: AT };
    let url = Some("http://ca.internal".parse().unwrap());
    let urls = PublicUrls { current: url.clone(), former: None };
    let today = [
        checked("set-policy", &Command::SetPolicy { policy, by: by.clone() }),
        checked("set-public-url", &Command::SetPublicUrl { url: url.clone(), by: by.clone() }),
        checked("set-grant", &Command::SetGrant { node: node.clone(), grant, by }),
        checked("policy-changed", &Reply::PolicyChanged),
        checked("policy", &policy),
        checked("public-urls", &urls),
        checked("audit-renewed-after-expiry", &rotation::audit(late)),
        checked(
            "audit-policy-changed",
            &rotation::audit(Event::PolicyChanged { recover_within, forget_after }),
        ),
        checked("audit-public-url-changed", &rotation::audit(Event::PublicUrlChanged { url })),
        checked("audit-grant-changed", &rotation::audit(Event::GrantChanged { node, grant })),
    ]
    .concat();
    assert!(today == GOLDEN, "policy.hex would now be:\n{today}");
}
