//! Counts what expires in each of several periods: certificates of all kinds, tokens, issuers and roots.

use std::collections::BTreeMap;

use certus_ca::store::{StoreError, View};
use certus_client::view::judgement::{self, State};

use certus_pki::{Certificate, UnixTime};
use certus_server_core::state::view::Connected;

use certus_wire::v1;

use crate::expiries::{self, Expiries};

/// The most periods in a request.
const PERIODS_MAX: usize = 64;

pub(super) fn read(
    view: &dyn View,
    ends: &[i64],
    connected: &Connected,
    certs: &Expiries,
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
    let is_late = |not_after, renew_by| {
        judgement::Certificate { not_after, renew_by, ..Default::default() }.state(now) != State::Ok
    };
    for (kind, of_kind) in certs.get(view, (), |view| expiries::read(view, connected, now))?.iter() {
        // A daemon's expired certificate needs attention. An operator renews with the next command or login.
        let counts_expired = matches!(*kind, "worker" | "manager");
        for (not_after, renew_by) in
            of_kind.times.iter().filter(|(not_after, _)| counts_expired || now <= *not_after)
        {
            count(kind, *not_after, is_late(*not_after, *renew_by), &|| of_kind.first.clone());
        }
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
    for root in certus_ca::all_roots(view)?.iter().filter(|root| root.active) {
        if let Ok(certificate) = Certificate::from_der(&root.der) {
            add("root", certificate.not_after, &|| root.key_hash.short());
        }
    }
    if let Some(company) = certus_ca::company(view, now)? {
        add("signature", certus_server_core::state::company::leads_until(&company, now), &|| {
            company.signature.root.short()
        });
    }
    Ok(v1::OutlookReply { kinds: kinds.into_values().collect() })
}
