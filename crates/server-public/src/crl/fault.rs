//! Verifies the CRLs that this manager serves, as an external client would.

use certus_ca::ListingCa;
use certus_pki::{Crl, Diagnostic, UnixTime, error_code};

use super::RevocationLists;
use super::catalogue::Catalogue;

/// A CRL that does not verify, or could not be signed.
#[derive(Clone)]
pub struct ListFault {
    pub why: Diagnostic,
    /// True if this manager signs it.
    pub is_own: bool,
}

impl RevocationLists {
    /// Returns the first fault; one of this manager's own lists comes first. Adopted CAs have their own alarm.
    pub fn fault(&self, now: UnixTime) -> Option<ListFault> {
        if let Some(why) = self.signing_fault.lock().clone() {
            let message = format!("it cannot sign its CRLs: {}", why.message);
            return Some(ListFault { why: Diagnostic { message, ..why }, is_own: true });
        }
        let catalogue = self.last_catalogue().ok()?;
        let cas = catalogue.cas.iter().filter(|ca| ca.adopted_after.is_none());
        cas.filter_map(|ca| self.fault_of(&catalogue, ca, now)).min_by_key(|fault| !fault.is_own)
    }

    fn fault_of(&self, catalogue: &Catalogue, ca: &ListingCa, now: UnixTime) -> Option<ListFault> {
        let what = flaw(&self.store.list(&ca.key_hash)?.long, ca, now);
        let is_own = || matches!(self.key_of(catalogue.cluster(), ca), Ok(Some(_)));
        let (what, is_own) = match what? {
            // The certificates of another manager have expired before its list.
            Flaw::Expired(end) => is_own().then(|| (format!("expired at {end}"), true))?,
            Flaw::NotYetValid(start) => (format!("is not valid before {start}"), is_own()),
            Flaw::Signature => ("has a bad signature".to_owned(), is_own()),
        };
        let hint = match &ca.manager {
            _ if ca.is_root && ca.is_frozen => {
                "give applications the current root: certus cluster bundle --output ca.crt --force".to_owned()
            }
            _ if catalogue.is_offline_root(&ca.key_hash) => {
                "let the root sign a new one: certus cluster root bring-online FILE --data-dir DIR".to_owned()
            }
            Some(_) if ca.is_frozen => {
                "no key is left to sign a new CRL: renew the certificates of this intermediate CA".to_owned()
            }
            Some(manager) if !ca.is_shared => {
                format!("{} replaces it by itself: check that it runs with the right time", manager.id)
            }
            _ => "the leader replaces it by itself".to_owned(),
        };
        let message = format!(
            "the CRL of `{}` {what}: applications that check CRLs refuse its certificates",
            ca.certificate.common_name()
        );
        Some(ListFault { why: Diagnostic::new(error_code::LIST_MISSING, message).hint(hint), is_own })
    }
}

enum Flaw {
    NotYetValid(UnixTime),
    Expired(UnixTime),
    Signature,
}

fn flaw(list: &Crl, ca: &ListingCa, now: UnixTime) -> Option<Flaw> {
    match list.next_update {
        _ if now < list.this_update => Some(Flaw::NotYetValid(list.this_update)),
        Some(end) if end < now => Some(Flaw::Expired(end)),
        _ => list.check_signed_by(&ca.certificate).err().map(|_| Flaw::Signature),
    }
}
