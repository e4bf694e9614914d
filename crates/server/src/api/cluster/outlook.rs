//! Counts what expires in each of several periods: certificates of all kinds, tokens, issuers and roots.

use std::collections::BTreeMap;

use certus_ca::store::{StoreError, View};
use certus_ca::{Holder, HolderKind, ServiceHolder};
use certus_client::view::judgement::{self, State};
use certus_pki::renewal::warning_by_hand_at;
use certus_pki::{Certificate, Role, UnixTime};
use certus_wire::v1;

use crate::state::view::Connected;

/// The most periods in a request.
const PERIODS_MAX: usize = 64;

pub(super) fn read(
    view: &dyn View,
    ends: &[i64],
    connected: &Connected,
    now: UnixTime,
) -> Result<v1::OutlookReply, StoreError> {
    let ends = &ends[..ends.len().min(PERIODS_MAX)];
    let mut kinds: BTreeMap<&str, v1::Expiries> = BTreeMap::new();
    let mut count = |kind: &'static str, at: UnixTime, is_late: bool, name: &dyn Fn() -> String| {
        let new = || v1::Expiries {
            kind: kind.to_owned(),
            counts: vec![0; ends.len() + 1],
            late: vec![0; ends.len() + 1],
            first: String::new(),
            first_at: i64::MAX,
        };
        let expiries = kinds.entry(kind).or_insert_with(new);
        let period = ends.partition_point(|end| *end <= at.secs());
        expiries.counts[period] += 1;
        expiries.late[period] += u64::from(is_late);
        if at.secs() < expiries.first_at {
            expiries.first = name();
            expiries.first_at = at.secs();
        }
    };
    for holder in certus_ca::holders(view, now)? {
        let Some((not_after, renew_by)) = times_of(view, &holder, connected, now)? else { continue };
        let is_late =
            judgement::Certificate { not_after, renew_by, ..Default::default() }.state(now) != State::Ok;
        kinds_of(holder.kind()).iter().for_each(|kind| count(kind, not_after, is_late, &|| holder.name()));
    }
    let mut add = |kind, at, name: &dyn Fn() -> String| count(kind, at, false, name);
    for token in certus_ca::open_tokens(view, now)? {
        let at = token.expires_at();
        if at != UnixTime::NO_END {
            add("token", at, &|| token.id().to_string());
        }
    }
    for issuer in
        certus_ca::all_issuers(view, now)?.iter().filter(|one| one.ended_at.is_none() && now <= one.not_after)
    {
        let manager = issuer.manager.as_ref();
        add("issuer", issuer.not_after, &|| {
            manager.map_or_else(|| issuer.key_hash.short(), |one| one.id.to_string())
        });
    }
    for root in certus_ca::roots(view)?.iter().filter(|root| root.active) {
        if let Ok(certificate) = Certificate::from_der(&root.der) {
            add("root", certificate.not_after, &|| root.key_hash.short());
        }
    }
    Ok(v1::OutlookReply { kinds: kinds.into_values().collect() })
}

/// Returns the expiry of a holder's certificate, and when its renewal is late; `None` if lists leave it out.
fn times_of(
    view: &dyn View,
    holder: &Holder,
    connected: &Connected,
    now: UnixTime,
) -> Result<Option<(UnixTime, UnixTime)>, StoreError> {
    Ok(match holder {
        Holder::Node(_, node)
            if !connected.contains_key(&node.identity) && certus_ca::is_transient(view, &node.identity)? =>
        {
            None
        }
        Holder::Node(_, node) => {
            let cert = certus_ca::cert(view, &node.newest)?.filter(|cert| cert.revoked.is_none());
            match node.identity.role {
                // An operator renews with the next command or login.
                Role::Client => {
                    cert.filter(|cert| now <= cert.not_after).map(|cert| (cert.not_after, cert.not_after))
                }
                _ => cert.map(|cert| (cert.not_after, cert.renew_by)),
            }
        }
        Holder::Service(cert) if certus_ca::has_successor(view, cert)? => None,
        Holder::Service(cert) => Some(match cert.holder {
            ServiceHolder::Manual { .. } => {
                (cert.not_after, warning_by_hand_at(cert.issued_at, cert.not_after))
            }
            _ => (cert.not_after, cert.due_at()),
        }),
        Holder::Adopted(cert) => Some((cert.not_after, warning_by_hand_at(cert.issued_at, cert.not_after))),
    })
}

fn kinds_of(kind: HolderKind) -> &'static [&'static str] {
    match kind {
        HolderKind::Worker | HolderKind::Pod => &["node", "worker"],
        HolderKind::Manager | HolderKind::JoiningManager => &["node", "manager"],
        HolderKind::Operator => &["operator"],
        HolderKind::Service | HolderKind::PodCertificate | HolderKind::ManagerPort => &["service"],
        HolderKind::Program | HolderKind::Workload => &["program"],
        HolderKind::Manual => &["manual"],
        HolderKind::Adopted => &["adopted"],
    }
}
