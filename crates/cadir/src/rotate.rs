//! Root rotation in steps: the next root is created and cross-signed, then it signs, then the old one is
//! removed.
//!
//! Between the steps, operators distribute the new bundle. Peers accept each other, regardless of which root
//! they trust.

use certus_hsm::{CaKey, KeyPlace};
use certus_pki::key::KeyError;
use certus_pki::{
    Certificate, Issuer, KeyType, Lifetime, NameConstraints, Serial, Signer, Subject, UnixTime, Validity,
};

use crate::authority::{MadeAuthority, NewAuthority, plan};
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::inventory::CertStatus;
use crate::keys::{Secrets, token_of};
use crate::layout::{Pair, Role};
use crate::ledger::{Issued, Phase, Record};
use crate::read::{is_encrypted, read_bytes, read_secret};
use crate::signing_path::check_time;
use crate::transaction::Transaction;

/// The parameters of the next root.
pub struct NextRoot {
    /// The next root's key type. By default, that of the current root.
    pub key_type: Option<KeyType>,
    /// The next root's lifetime. By default, that of the layout.
    pub lifetime: Option<Lifetime>,
    /// The place of the next root's key. By default, that of the current root.
    pub place: Option<KeyPlace>,
    /// The place of its issuer's key. By default, that of the newest issuer.
    pub issuer_place: Option<KeyPlace>,
}

impl CaDir {
    /// Prepares a rotation (step 1): creates the next root, both cross-certificates, and the bundle with both
    /// roots.
    pub fn prepare_rotation(
        &mut self,
        next: &NextRoot,
        secrets: &Secrets,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<MadeAuthority, CaDirError> {
        self.check_phase(None)?;
        // The old root's CRL is needed until the rotation is finished.
        self.inventory()?.check_complete()?;
        self.check_own_root()?;
        // An expired root cannot vouch for the next one.
        check_time(&self.root()?, at)?;
        let layout = self.layout();
        let old = self.root_signing(secrets)?;
        let old_root = old.certificate().clone();
        let (new, key, _) = self.next_root(next, &old_root, secrets, at, serial)?;
        let bridge = |signer: &Issuer, of: &Certificate, signing: &dyn Signer, serial: Serial| {
            let not_after = of.not_after.min(signer.certificate().not_after);
            let not_before = Validity::starting(at, Lifetime::from_secs(1)).not_before;
            let validity = Validity { not_before, not_after };
            signer.cross_sign(of, validity, serial, signing).map_err(|error| CaDirError::pki(&error))
        };
        let to_new = bridge(&old.issuer, new.certificate(), &old.key, serial())?;
        let to_old = bridge(&new, &old_root, &key, serial())?;
        let mut transaction = Transaction::default();
        let files = layout.next_root();
        let certificate = new.certificate().clone();
        self.put(&mut transaction, &files, &certificate, &key, secrets)?;
        transaction.record(Record::authority(Role::Root, &certificate, new.key_hash(), &files, at));
        for (bridge, file, signer) in [
            (&to_new, layout.bridge_to_new(), old_root.key_hash()),
            (&to_old, layout.bridge_to_old(), new.key_hash()),
        ] {
            transaction.public(self.file(&file), &bridge.certificate().to_pem());
            let files = Pair { cert: file, key: String::new() };
            transaction.record(Record::authority(Role::Bridge, bridge.certificate(), signer, &files, at));
        }
        let both = format!("{}{}", old_root.to_pem(), certificate.to_pem());
        transaction.public(self.file(&layout.bundle()), &both);
        transaction.record(Record::Rotation { at, phase: Phase::Prepared });
        self.commit(transaction, at)?;
        Ok(MadeAuthority { certificate, files, shortened: false })
    }

    /// Activates the next root (step 2). If the old root has issuers, it gets one too. New certificates come
    /// with the cross-certificate, so that peers that trust only the old root accept them.
    pub fn activate_rotation(
        &mut self,
        issuer_place: Option<&KeyPlace>,
        secrets: &Secrets,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<Vec<MadeAuthority>, CaDirError> {
        self.check_phase(Some(Phase::Prepared))?;
        let next = self.layout().next_root();
        let root = self.root_files();
        let old = self.layout().old_root();
        let certificate = self.certificates(&next.cert)?.remove(0);
        let key_text = read_secret(&self.file(&next.key))?;
        let mut transaction = Transaction::default();
        transaction.public(self.file(&root.cert), &certificate.to_pem());
        transaction.secret(self.file(&root.key), &key_text);
        transaction.public(self.file(&old.cert), &read_bytes(&self.file(&root.cert))?);
        if self.has(&root.key) {
            transaction.secret(self.file(&old.key), &read_secret(&self.file(&root.key))?);
        }
        // The old root's key may be offline, and its CRL is needed until the rotation is finished.
        if let Ok(list) = read_bytes(&self.file(&self.layout().list(&root.cert))) {
            transaction.public(self.file(&self.layout().list(&old.cert)), &list);
        }
        transaction.remove(self.file(&next.cert));
        transaction.remove(self.file(&next.key));
        let mut made =
            vec![MadeAuthority { certificate: certificate.clone(), files: root, shortened: false }];
        if let Some((number, _)) = self.issuers().last() {
            let issuer = Issuer::from_der(&certificate.der).map_err(|error| CaDirError::pki(&error))?;
            // The key is not at its final path yet.
            let key = Secrets { passphrase: secrets.passphrase.clone(), ca_key: None }
                .open(&self.file(&next.key))?;
            let new =
                NewAuthority { place: issuer_place.cloned(), ..self.issuer_like(*number, &certificate)? };
            made.push(self.sign_issuer(
                &mut transaction,
                self.next_issuer_number(),
                &new,
                &issuer,
                &key,
                secrets,
                at,
                serial,
            )?);
        }
        transaction.record(Record::Rotation { at, phase: Phase::Activated });
        self.commit(transaction, at)?;
        Ok(made)
    }

    /// Finishes a rotation (step 3): removes the old root from the bundle, with its key and the
    /// cross-certificates.
    ///
    /// # Errors
    /// Certificates that lead to the old root are still in use, and `force` is not set.
    pub fn finish_rotation(&mut self, force: bool, at: UnixTime) -> Result<(), CaDirError> {
        self.check_phase(Some(Phase::Activated))?;
        let depends = |(_, status): &(Issued, CertStatus)| *status == CertStatus::OldCa;
        if !force && self.dependents(at)?.iter().any(depends) {
            return Err(CaDirError::Order {
                what: "certificates in use still depend on the old root",
                hint: "certus cert renew --due --ca DIR renews them; with --force, other hosts reject them",
            });
        }
        let layout = self.layout();
        let mut transaction = Transaction::default();
        transaction.public(self.file(&layout.bundle()), &self.root()?.to_pem());
        let old = layout.old_root();
        for file in
            [layout.list(&old.cert), old.cert, old.key, layout.bridge_to_new(), layout.bridge_to_old()]
        {
            transaction.remove(self.file(&file));
        }
        transaction.record(Record::Rotation { at, phase: Phase::Finished });
        self.commit(transaction, at)
    }

    /// Replaces the root at once, because its key may be compromised. No cross-certificate is made: operators
    /// must distribute the new root, and every certificate must be issued again.
    pub fn rotate_in_emergency(
        &mut self,
        next: &NextRoot,
        secrets: &Secrets,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<Vec<MadeAuthority>, CaDirError> {
        self.check_own_root()?;
        let layout = self.layout();
        let old_root = self.root()?;
        let (new, key, key_type) = self.next_root(next, &old_root, secrets, at, serial)?;
        let certificate = new.certificate().clone();
        let files = self.root_files();
        let old = layout.old_root();
        self.check_passphrase(&files, secrets)?;
        let mut transaction = Transaction::default();
        self.put(&mut transaction, &files, &certificate, &key, secrets)?;
        transaction.record(Record::authority(Role::Root, &certificate, new.key_hash(), &files, at));
        let mut made = vec![MadeAuthority { certificate: certificate.clone(), files, shortened: false }];
        if let Some((number, _)) = self.issuers().last() {
            let issuer = NewAuthority {
                key_type,
                place: next.issuer_place.clone(),
                ..self.issuer_like(*number, &certificate)?
            };
            made.push(self.sign_issuer(
                &mut transaction,
                self.next_issuer_number(),
                &issuer,
                &new,
                &key,
                secrets,
                at,
                serial,
            )?);
        }
        // Nothing that the old key signed is trusted any more, including the cross-certificates.
        for file in
            [layout.list(&old.cert), old.cert, old.key, layout.bridge_to_new(), layout.bridge_to_old()]
        {
            transaction.remove(self.file(&file));
        }
        for file in [layout.next_root().cert, layout.next_root().key] {
            transaction.remove(self.file(&file));
        }
        transaction.public(self.file(&layout.bundle()), &certificate.to_pem());
        transaction.record(Record::Rotation { at, phase: Phase::Finished });
        self.commit(transaction, at)?;
        Ok(made)
    }

    /// Returns the certificates in use whose CA was replaced or is being replaced.
    pub fn dependents(&self, at: UnixTime) -> Result<Vec<(Issued, CertStatus)>, CaDirError> {
        let inventory = self.inventory()?;
        Ok(inventory.dependents(at).map(|(cert, status)| (cert.clone(), status)).collect())
    }

    /// Checks that the root can be replaced: it signs itself, and there is no bundle of another tool.
    fn check_own_root(&self) -> Result<(), CaDirError> {
        let root = self.root()?;
        if root.issuer_der != root.subject_der {
            return Err(CaDirError::Order {
                what: "this CA is not a root: another CA signed it",
                hint: "rotate the root in the directory that has its key",
            });
        }
        let bundle = self.layout().bundle();
        let holds = |all: Vec<Certificate>| all.iter().any(|other| other.key_hash() == root.key_hash());
        if self.has(&bundle) && !self.certificates(&bundle).is_ok_and(holds) {
            return Err(CaDirError::Foreign { path: self.file(&bundle) });
        }
        Ok(())
    }

    /// Checks that an encrypted key is not replaced by an unencrypted one.
    pub(crate) fn check_passphrase(&self, former: &Pair, secrets: &Secrets) -> Result<(), CaDirError> {
        let key = self.file(&former.key);
        if secrets.passphrase.is_none() && read_bytes(&key).is_ok_and(|key| is_encrypted(&key)) {
            return Err(CaDirError::pki_in(&key, &KeyError::PassphraseNeeded));
        }
        Ok(())
    }

    fn check_phase(&self, expected: Option<Phase>) -> Result<(), CaDirError> {
        let actual = self.inventory()?.phase();
        if actual == expected {
            return Ok(());
        }
        let (what, hint) = match actual {
            None => ("no root rotation is in progress", "certus ca rotate starts one"),
            Some(Phase::Prepared) => {
                ("the next root is created, but not active", "certus ca rotate --activate")
            }
            Some(_) => {
                ("the next root is active, and the old one is still trusted", "certus ca rotate --finish")
            }
        };
        Err(CaDirError::Order { what, hint })
    }

    /// Creates a root like the current one, and returns it with its key and key type. It has the same name,
    /// as the cross-certificates require, and another key.
    fn next_root(
        &self,
        next: &NextRoot,
        old: &Certificate,
        secrets: &Secrets,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<(Issuer, CaKey, KeyType), CaDirError> {
        let key_type = next.key_type.unwrap_or(old.public_key.key_type());
        // An emergency may interrupt a move to a token.
        let pending = Some(self.file(&self.layout().next_root().key)).filter(|key| token_of(key).is_some());
        let former =
            pending.or_else(|| secrets.ca_key.clone()).unwrap_or_else(|| self.file(&self.root_files().key));
        let hint = "add --new-root-key URI, or --new-root-key file";
        let place = next.place.clone().map_or_else(|| self.place_after(&former, hint), Ok)?;
        let new = NewAuthority {
            place: None,
            subject: Subject::from_der(&old.subject_der).map_err(|error| CaDirError::pki(&error))?,
            key_type,
            lifetime: next.lifetime.unwrap_or(self.layout().root_lifetime()),
            path_len: old.path_len,
            constraints: NameConstraints::of(old).map_err(|error| CaDirError::pki(&error))?,
        };
        let key = self.create_key(&place, key_type)?;
        let plan = plan(&new, Validity::starting(at, new.lifetime));
        let made = Issuer::new_root(&plan, serial(), &key).map_err(|error| CaDirError::pki(&error))?;
        Ok((made, key, key_type))
    }

    /// Returns the parameters of an issuer like the one with this number.
    pub(crate) fn issuer_like(&self, number: usize, root: &Certificate) -> Result<NewAuthority, CaDirError> {
        let old = self.certificates(&self.layout().issuer(number).cert)?.remove(0);
        let name = format!("{} issuer {}", root.common_name(), self.next_issuer_number());
        Ok(NewAuthority {
            subject: Subject::common_name(&name).map_err(|error| CaDirError::pki(&error))?,
            key_type: old.public_key.key_type(),
            place: None,
            lifetime: self.layout().issuer_lifetime(),
            path_len: old.path_len,
            constraints: NameConstraints::of(&old).map_err(|error| CaDirError::pki(&error))?,
        })
    }
}
