//! Signs the root of another CA, for example of a cluster that adopts this one.

use certus_pki::{Certificate, Serial, UnixTime, Validity};

use crate::authority::Signing;
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::layout::Role;
use crate::ledger::{Issued, Record};
use crate::transaction::Transaction;

impl CaDir {
    /// Records that a cluster adopts this CA although it cannot sign the cluster's root.
    ///
    /// # Errors
    /// The ledger cannot be written.
    pub fn record_adoption(&mut self, at: UnixTime) -> Result<(), CaDirError> {
        let mut transaction = Transaction::default();
        transaction.record(Record::Adopted { at });
        self.commit(transaction, at)
    }

    /// Signs the name and key of another root, so that clients that trust only this CA accept the certificates
    /// of the other. The ledger records it. Returns `None` if the path length of this CA has no room for
    /// the other root and its issuers.
    ///
    /// # Errors
    /// The CA may not sign CAs, or the ledger cannot be written.
    pub fn cross_sign(
        &mut self,
        signing: &Signing,
        other: &Certificate,
        at: UnixTime,
        serial: Serial,
    ) -> Result<Option<Certificate>, CaDirError> {
        let own = signing.certificate();
        if own.path_len.is_some_and(|room| room < 2) {
            return Ok(None);
        }
        let not_before = other.not_before.max(own.not_before);
        let validity = Validity { not_before, not_after: other.not_after.min(own.not_after) };
        let cross = signing.issuer.cross_sign(other, validity, serial, &signing.key);
        let cross = cross.map_err(|error| CaDirError::pki(&error))?.certificate().clone();
        let mut transaction = Transaction::default();
        transaction.record(Record::Authority(Issued {
            at,
            serial,
            issuer: own.key_hash(),
            role: Role::Bridge,
            not_after: validity.not_after,
            name: cross.common_name().to_owned(),
            names: Vec::new(),
            file: String::new(),
            key: Some(cross.key_hash()),
        }));
        self.commit(transaction, at)?;
        Ok(Some(cross))
    }
}
