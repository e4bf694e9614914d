//! The places of the cluster's keys in `certus cluster status`.

use certus_cli::output::format;
use certus_pki::UnixTime;
use certus_wire::v1;
use serde::Serialize;

/// The keys of one manager.
#[derive(Serialize)]
pub(super) struct KeysData {
    manager: String,
    issuers: Vec<IssuerKey>,
    has_root_token: bool,
    /// Why a PKCS#11 token of this manager cannot be used.
    fault: Option<String>,
}

#[derive(Serialize)]
struct IssuerKey {
    key_hash: String,
    /// `nodes` or `services`.
    purpose: &'static str,
    /// `None` for a file.
    uri: Option<String>,
    /// True if it signs only revocation lists.
    retiring: bool,
    /// True if it cannot sign those, because its token is away.
    lists_frozen: bool,
}

impl KeysData {
    pub(super) fn of(keys: &v1::ManagerKeys) -> KeysData {
        let issuer = |key: &v1::IssuerKey| IssuerKey {
            key_hash: format::full_hash(&key.key_hash).map(|hash| hash.to_string()).unwrap_or_default(),
            purpose: purpose(key),
            retiring: key.retiring,
            lists_frozen: key.lists_frozen,
            uri: Some(key.uri.clone()).filter(|uri| !uri.is_empty()),
        };
        KeysData {
            manager: keys.node.clone(),
            issuers: keys.issuers.iter().map(issuer).collect(),
            has_root_token: keys.has_root_token,
            fault: keys.fault.as_ref().map(|why| why.message.clone()),
        }
    }
}

/// Formats the intermediate CAs that sign, each with its purpose. A manager's further ones wait for their turn.
pub(super) fn intermediates(status: &v1::ClusterStatus, now: UnixTime) -> Vec<String> {
    let mut lines = Vec::new();
    for (purpose, all) in [("nodes", &status.issuers), ("applications", &status.issuers_for_services)] {
        let signing = all.iter().filter(|issuer| super::outstanding::is_signing(status, issuer));
        let mut signing: Vec<_> = signing
            .map(|issuer| (issuer.subject.split(",serialNumber=").next().unwrap_or_default(), issuer))
            .collect();
        signing.sort_by_key(|(name, issuer)| (*name, issuer.not_after));
        for (place, (name, issuer)) in signing.iter().enumerate() {
            let next = if signing[..place].iter().any(|(other, _)| other == name) { "next " } else { "" };
            let (key, end) = (format::short_hash(&issuer.key_hash), format::at(issuer.not_after));
            let end = format!("{} ({})", end.date(), end.relative_to(now));
            lines.push(format!("{key}   {name}: {next}intermediate for {purpose}, until {end}"));
        }
    }
    lines
}

/// Formats the places as labels and values. A cluster without tokens needs one line.
pub(super) fn text(state: &v1::RootState) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    if !state.former_key_uri.is_empty() {
        lines.push((
            "old key",
            format!("{}: keep its HSM until the rotation is finished", state.former_key_uri),
        ));
    }
    let is_plain = |keys: &v1::ManagerKeys| keys.issuers.iter().all(|key| key.uri.is_empty());
    if state.key_uri.is_empty() && state.lock_unknown.is_empty() && state.keys.iter().all(is_plain) {
        let which = if state.offline { "intermediate CAs" } else { "root and intermediate CAs" };
        lines.push(("keys", format!("{which}: in the managers' files")));
        return lines;
    }
    let holders: Vec<String> = state
        .keys
        .iter()
        .filter(|keys| keys.has_root_token)
        .map(|keys| format::short_node(&keys.node))
        .collect();
    match (&*state.key_uri, &holders[..]) {
        ("", _) if state.offline => {}
        ("", _) => lines.push(("root key", "in the managers' files".to_owned())),
        (uri, []) => lines.push(("root key", uri.to_owned())),
        (uri, holders) => lines.push(("root key", format!("{uri}, online at {}", holders.join(", ")))),
    }
    for keys in &state.keys {
        let manager = format::short_node(&keys.node);
        if is_plain(keys) {
            lines.push(("CA key", format!("{manager}: in its files")));
            continue;
        }
        for key in &keys.issuers {
            let place = if key.uri.is_empty() { "in its files" } else { &key.uri };
            let note = match (key.retiring, key.lists_frozen) {
                (_, true) => "; retiring, and its CRL cannot be updated while its HSM is unreachable",
                (true, false) => "; retiring, signs only CRLs",
                (false, false) => "",
            };
            lines.push((
                "CA key",
                format!(
                    "{manager}: {place}   {}, for {}{note}",
                    format::short_hash(&key.key_hash),
                    if key.for_services { "applications" } else { "nodes" }
                ),
            ));
        }
    }
    lines
}

fn purpose(key: &v1::IssuerKey) -> &'static str {
    if key.for_services { "services" } else { "nodes" }
}
