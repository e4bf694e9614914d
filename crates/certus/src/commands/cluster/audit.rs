//! `certus cluster audit`: shows the cluster's audit log: each change, who requested it, and from where.

use std::collections::VecDeque;
use std::time::Duration;

use certus_cli::args::ClusterAudit;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Listing, output_failed, thousands};
use certus_client::audit_chain::Chain;
use certus_client::operator::{ManagerClient, PAGE};
use certus_client::view::audit::{about, concerns, refusal_code};
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_wire::v1;
use serde::Serialize;

/// The last part of the document.
#[derive(Serialize)]
struct ListEnd {
    /// The first entry that is missing or was changed; `None` if the log is as it was written.
    broken_at: Option<u64>,
    /// The number of entries in files of the archive that the manager lacks.
    absent: u64,
}

/// An entry as data.
#[derive(Serialize)]
struct Entry {
    number: u64,
    at: String,
    event: String,
    by: Option<String>,
    from: Option<String>,
    facts: std::collections::BTreeMap<String, String>,
    refused: Option<String>,
}

const HEADINGS: &[&str] = &["NUMBER", "AT", "EVENT", "BY", "FROM", "ABOUT"];

/// A search begins with this many of the newest entries.
const SEARCHED_FIRST: u64 = 2_000;

/// How often `--follow` asks for new entries.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(context: &Context, audit: ClusterAudit) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let wanted = usize::try_from(audit.last).unwrap_or(usize::MAX);

    let is_filtered = audit.node.is_some() || audit.event.is_some() || audit.refused || audit.since.is_some();
    let since = audit.since.map(|since| format::now().minus(since).secs());
    // A new cluster enables some thirty features, which would hide what people did.
    let shows_features = audit.all || audit.event.is_some() || context.terminal.json();
    let is_wanted = |entry: &v1::AuditEntry| {
        (shows_features || entry.event != "feature_used")
            && audit.node.as_ref().is_none_or(|name| concerns(entry, name))
            && audit.event.as_ref().is_none_or(|event| entry.event == *event)
            && (!audit.refused || entry.refused.is_some())
            && since.is_none_or(|since| entry.at >= since)
    };
    let mut chain = Chain::default();
    let mut newest = VecDeque::new();
    let mut listing = Listing::new(context.terminal, "entries", HEADINGS);
    let mut searched = match is_filtered {
        _ if audit.all || since.is_some() => 0,
        true => SEARCHED_FIRST,
        false => audit.last,
    };
    let mut request = v1::ListAuditRequest {
        limit: PAGE,
        last: searched,
        // An investigation must verify the whole chain, and not rely on the times in it.
        since: since.filter(|_| !audit.all),
        ..v1::ListAuditRequest::default()
    };
    loop {
        let page = managers.audit(request.clone()).await?;
        let is_last = page.next.is_empty();
        chain.check(&request, &page);
        request = v1::ListAuditRequest { after: page.next, last: 0, since: None, ..request };
        let found: Vec<v1::AuditEntry> = page.entries.into_iter().filter(is_wanted).collect();
        if (is_filtered && !audit.all) || audit.follow {
            newest.extend(found);
            newest.drain(..newest.len().saturating_sub(wanted));
        } else if !listing.page(&found, data, row) {
            break;
        }
        if !is_last {
            continue;
        }
        let Some(wider) =
            widened(searched, page.last_number).filter(|_| is_filtered && newest.len() < wanted)
        else {
            break;
        };
        searched = wider;
        (chain, newest, request.last) = (Chain::default(), VecDeque::new(), searched);
    }
    if audit.follow {
        return follow(context, &managers, newest, chain, &is_wanted).await;
    }
    if is_filtered && !audit.all {
        listing.page(newest.make_contiguous(), data, row);
    }
    let shown = listing.shown();
    let (broken, absent) = (chain.broken(), chain.absent());
    let end = ListEnd {
        broken_at: broken.map(|broken| broken.number),
        absent: absent.map_or(0, |absent| absent.count),
    };
    listing.end(&end, || {
        let entries = match shown {
            1 => "1 entry".to_owned(),
            _ => format!("{} entries", thousands(shown)),
        };
        broken.map_or_else(|| entries.clone(), |broken| format!("{entries}\n{broken}"))
    });
    if is_filtered && !audit.all && shown == audit.last {
        context.terminal.note("these are the newest matches; to see earlier ones, add --all or raise --last");
    }
    // Older entries would not be shown if enough were found.
    let absent = absent.filter(|_| audit.all || shown < audit.last);
    if let Some(absent) = absent {
        context.terminal.note(&format!("{absent}; {}", put_back(&managers)));
    }
    Ok(if broken.is_some() || absent.is_some() { Exit::Problems } else { Exit::Done })
}

/// Returns how many entries to search next, if the newest `searched` had too few matches; `None` if they were all.
fn widened(searched: u64, total: u64) -> Option<u64> {
    (1..total).contains(&searched).then(|| searched.saturating_mul(8))
}

/// Returns the hint for files of the archive that the manager lacks.
pub(crate) fn put_back(managers: &ManagerClient) -> String {
    format!("put them back into manager/archive at {}", managers.working().unwrap_or_default())
}

/// Prints `first`, then each new entry, until the output is closed or the user stops the command.
async fn follow(
    context: &Context,
    managers: &ManagerClient,
    first: VecDeque<v1::AuditEntry>,
    mut chain: Chain,
    is_wanted: &(dyn Fn(&v1::AuditEntry) -> bool + Sync),
) -> Result<Exit, Diagnostic> {
    let print = |entry: &v1::AuditEntry| {
        if context.terminal.json() {
            context.terminal.line(&data(entry))
        } else {
            context.terminal.result(&row(entry).join("   "));
            !output_failed()
        }
    };
    if !first.iter().all(print) {
        return Ok(Exit::Done);
    }
    loop {
        let after_number = Some(chain.last_number());
        let request = v1::ListAuditRequest { limit: PAGE, after_number, ..v1::ListAuditRequest::default() };
        let page = managers.audit(request.clone()).await?;
        chain.check(&request, &page);
        for entry in &page.entries {
            if is_wanted(entry) && !print(entry) {
                return Ok(Exit::Done);
            }
        }
        if let Some(broken) = chain.broken() {
            let diagnostic = Diagnostic::new(error_code::STORE, broken.to_string());
            return Err(diagnostic.hint("certus cluster audit --all"));
        }
        if page.entries.is_empty() {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    }
}

fn data(entry: &v1::AuditEntry) -> Entry {
    Entry {
        number: entry.number,
        at: format::rfc3339(entry.at),
        event: entry.event.clone(),
        by: (!entry.by.is_empty()).then(|| entry.by.clone()),
        from: (!entry.from.is_empty()).then(|| entry.from.clone()),
        facts: entry.facts.iter().map(|fact| (fact.label.clone(), fact.value.clone())).collect(),
        refused: refusal_code(entry).map(|code| code.to_string()),
    }
}

fn row(entry: &v1::AuditEntry) -> Vec<String> {
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    vec![
        entry.number.to_string(),
        UnixTime::from_secs(entry.at).to_string(),
        entry.event.replace('_', " "),
        or_dash(format::short_node(&entry.by)),
        or_dash(entry.from.clone()),
        about(entry),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_widens_until_it_has_read_the_whole_log() {
        for (searched, total, next) in
            [(0, 9_000, None), (2_000, 10, None), (2_000, 2_000, None), (2_000, 2_001, Some(16_000))]
        {
            assert_eq!(widened(searched, total), next, "{searched} of {total}");
        }
    }

    #[test]
    fn a_row_has_who_did_what_to_whom() {
        let fact = |label: &str, value: &str| v1::Fact { label: label.into(), value: value.into() };
        let entry = v1::AuditEntry {
            number: 7,
            at: 0,
            by: "spiffe://prod/client/ann".into(),
            from: "10.0.0.7".into(),
            event: "node_revoked".into(),
            facts: vec![fact("node", "spiffe://prod/worker/web-1"), fact("reason", "superseded")],
            refused: None,
            ..v1::AuditEntry::default()
        };
        let about = "web-1, reason superseded";
        let expected = ["7", "1970-01-01T00:00:00Z", "node revoked", "ann", "10.0.0.7", about];
        assert_eq!(row(&entry), expected);
        assert!(concerns(&entry, "web-1") && concerns(&entry, "ann") && !concerns(&entry, "eb-1"));
        let refused = v1::AuditEntry { refused: Some(2214), by: String::new(), ..entry };
        assert!(row(&refused)[5].ends_with("refused, CT-2214"));
    }
}
