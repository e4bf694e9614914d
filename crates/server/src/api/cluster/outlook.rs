//! Counts what expires in each of several periods: certificates of all kinds, tokens, issuers and roots.

use std::collections::BTreeMap;

use certus_ca::store::{StoreError, View};
use certus_ca::{Holder, HolderKind};
use certus_pki::{Certificate, UnixTime};
use certus_wire::v1;

/// The most periods in a request.
const PERIODS_MAX: usize = 64;

pub(super) fn read(view: &dyn View, ends: &[i64], now: UnixTime) -> Result<v1::OutlookReply, StoreError> {
    let ends = &ends[..ends.len().min(PERIODS_MAX)];
    let mut kinds: BTreeMap<&str, v1::Expiries> = BTreeMap::new();
    let mut add = |kind: &'static str, at: UnixTime, name: &dyn Fn() -> String| {
        let new = || v1::Expiries {
            kind: kind.to_owned(),
            counts: vec![0; ends.len() + 1],
            first: String::new(),
            first_at: i64::MAX,
        };
        let expiries = kinds.entry(kind).or_insert_with(new);
        expiries.counts[ends.partition_point(|end| *end <= at.secs())] += 1;
        if at.secs() < expiries.first_at {
            expiries.first = name();
            expiries.first_at = at.secs();
        }
    };
    for holder in certus_ca::holders(view, now)? {
        let not_after = match &holder {
            Holder::Node(_, node) => certus_ca::cert(view, &node.newest)?.map(|cert| cert.not_after),
            Holder::Service(cert) => cert.replaced_by.is_none().then_some(cert.not_after),
            Holder::Adopted(cert) => Some(cert.not_after),
        };
        let has_ended = match &holder {
            Holder::Node(_, node) if not_after < Some(now) => certus_ca::is_transient(view, &node.identity)?,
            _ => false,
        };
        if let Some(at) = not_after.filter(|_| !has_ended) {
            add(kind_of(holder.kind()), at, &|| holder.name());
        }
    }
    for token in certus_ca::open_tokens(view, now)? {
        let at = token.expires_at();
        if at != UnixTime::NO_END {
            add("token", at, &|| token.id().to_string());
        }
    }
    for issuer in
        certus_ca::all_issuers(view, now)?.iter().filter(|one| one.state.is_trusted() && now <= one.not_after)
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

fn kind_of(kind: HolderKind) -> &'static str {
    match kind {
        HolderKind::Worker | HolderKind::Pod | HolderKind::Manager | HolderKind::JoiningManager => "node",
        HolderKind::Operator => "operator",
        HolderKind::Service | HolderKind::PodCertificate | HolderKind::ManagerPort => "service",
        HolderKind::Program | HolderKind::Workload => "program",
        HolderKind::Manual => "manual",
        HolderKind::Adopted => "adopted",
    }
}
