//! Finds the certificates of a ledger that a user names.

use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, Serial, SerialPart, UnixTime, error_code};

use super::{CertStatus, Inventory};
use crate::error::CaDirError;
use crate::ledger::Issued;

impl Inventory {
    /// Finds leaves of any status: by serial number, by file, by name, by e-mail address, or by the abbreviated serial number
    /// that listings show.
    ///
    /// # Errors
    /// There is none.
    pub fn known(&self, object: &str, at: UnixTime) -> Result<Vec<(&Issued, CertStatus)>, CaDirError> {
        let serial = object.parse::<Serial>().ok();
        let part = SerialPart::read(object);
        let all = self.statuses(at);
        let those = |meant: &dyn Fn(&Issued) -> bool| {
            all.iter().filter(|(issued, _)| meant(issued)).copied().collect::<Vec<_>>()
        };
        let mut found = those(&|issued| Some(issued.serial) == serial);
        let named = those(&|issued| issued.name == object || issued.file == object);
        if found.is_empty() {
            found = named;
        } else if found.iter().any(|(one, _)| one.issuer != found[0].0.issuer)
            || named.iter().any(|(issued, _)| Some(issued.serial) != serial)
        {
            // Other tools use sequential serial numbers, so `db01` may be a serial number, and two CAs may
            // share it.
            let why =
                Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, format!("`{object}` has several matches"));
            let matches = found.iter().chain(&named);
            let why = matches.fold(why, |why, (one, _)| {
                why.fact("match", format!("{} {} {}", one.serial, one.name, one.file))
            });
            return Err(why
                .hint("name the certificate's file; or, to mean the serial number and no name, write 0x before it")
                .into());
        }
        if found.is_empty() {
            let is_object = |name: &String| {
                name.split_once(':').is_some_and(|(_, value)| value.eq_ignore_ascii_case(object))
            };
            found = those(&|issued| issued.names.iter().any(is_object));
        }
        if found.is_empty() {
            let decimal = Serial::from_decimal(object);
            found = those(&|issued| Some(issued.serial) == decimal);
        }
        if found.is_empty() {
            found = those(&|issued| part.as_ref().is_some_and(|part| part.is_of(&issued.serial)));
            // A name may select several certificates. An abbreviated serial number must select one.
            found.truncate(if found.len() > 1 { 0 } else { 1 });
        }
        match found.is_empty() {
            true => Err(CaDirError::Unknown { came: shorten(object, 80) }),
            false => Ok(found),
        }
    }
}
