//! Reports which CRLs of an adopted CA the cluster publishes.

use std::sync::Arc;

use certus_cadir::{Handover, KeyStaysOut};
use certus_server::{AdoptedList, ListSource};
use serde::Serialize;

/// The state of one CA's CRL.
#[derive(Clone, Serialize)]
pub(super) struct ListData {
    subject: String,
    key_hash: String,
    /// `signed` by the cluster, `final`, or `none`.
    list: &'static str,
    /// Why the cluster does not have the key.
    why: Option<String>,
    /// The nextUpdate of a final CRL.
    next_update: Option<String>,
    #[serde(skip)]
    text: String,
}

impl ListData {
    pub(super) fn of(Handover { ca, key, list, .. }: &Handover) -> ListData {
        let until = list.as_ref().map(|list| list.next_update.unwrap_or(ca.not_after));
        let (state, text) = match (key, until) {
            (Ok(_), _) => ("signed", "the cluster has its key, and signs its CRL".to_owned()),
            (Err(why), Some(until)) if until >= ca.not_after => {
                ("final", format!("{why}, so its CRL can no longer be updated"))
            }
            (Err(why), Some(until)) => (
                "final",
                format!(
                    "{why}, so its CRL can no longer be updated. From {}, applications that check the CRL \
                     refuse all certificates of this CA",
                    until.date()
                ),
            ),
            (Err(why), None) => (
                "none",
                format!(
                    "{why}, and it has no complete CRL: only nodes enforce its revocations, and \
                     `adopted_ca` delivers this root to no application"
                ),
            ),
        };
        ListData {
            subject: ca.subject.clone(),
            key_hash: ca.key_hash().to_string(),
            list: state,
            why: key.as_ref().err().map(ToString::to_string),
            next_update: until.map(|until| until.to_string()),
            text: format!("{}, key {}: {text}", ca.subject, ca.key_hash().short()),
        }
    }
}

/// Returns the lines of the report, each after a line end.
pub(super) fn text(lists: &[ListData]) -> String {
    let words = std::iter::once("CRLs").chain(std::iter::repeat(""));
    let has_key = lists.iter().any(|list| list.why.is_none());
    let price = has_key
        .then_some("a compromised manager therefore compromises this CA too; --without-ca-keys avoids that");
    let lacks_key = lists.iter().any(|list| list.why.is_some());
    let way = lacks_key
        .then_some("certus cluster crl --add FILE publishes a newer CRL of a CA whose key the cluster lacks");
    let lines = lists.iter().map(|list| &list.text[..]).chain(price).chain(way);
    words.zip(lines).map(|(word, line)| format!("\n{word:<9} {line}")).collect()
}

/// Returns what the cluster publishes of a CA.
pub(super) fn published(Handover { ca, number, key, list }: Handover) -> Option<AdoptedList> {
    let source = match key {
        Ok(key) => ListSource::Key(Arc::new(key)),
        Err(KeyStaysOut::MayNotSign) => return None,
        Err(_) => ListSource::Supplied(list),
    };
    Some(AdoptedList { ca, number, source })
}
