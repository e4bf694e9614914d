//! `certus cluster init --from-ca`: reads the CA directory that the new cluster adopts.

use std::collections::HashSet;
use std::sync::Arc;

use certus_cadir::{Access, CaDir, CaDirError, CertStatus, Inventory, Issued, Revoked, Role, Signing};
use certus_client::files::in_shell;
use certus_pki::{CertId, Certificate, Diagnostic, Explain, UnixTime, error_code};
use certus_server::{AdoptedCert, CaInFiles, CrossSign};
use parking_lot::Mutex;
use serde::Serialize;

use crate::args::{CaSelection, Init};
use crate::context::Context;
use crate::files::ca_dir::{self, serials, with_secrets};
use crate::output::format;
use crate::output::terminal::count;

/// The part of the report about the adopted CA.
#[derive(Serialize)]
pub(super) struct AdoptedData {
    subject: String,
    root_key_hash: String,
    expires_at: String,
    /// The number of its certificates that are on record now.
    certificates: u64,
    /// True if programs that trust only this CA accept the cluster's nodes.
    leads_to_cluster: bool,
}

/// A CA that is about to be adopted.
pub(super) struct Adoption {
    pub(super) ca: CaInFiles,
    /// The number of its valid certificates, without its intermediates.
    leaves: u64,
    is_cross_signed: Arc<Mutex<bool>>,
}

impl Adoption {
    /// Reads the CA that `--from-ca` names. Its key cross-signs the cluster's root in this process, and is not kept.
    pub(super) fn of(context: &Context, init: &Init) -> Result<Option<Adoption>, Diagnostic> {
        let Some(path) = &init.from_ca else { return Ok(None) };
        let selection = CaSelection {
            ca: Some(path.clone()),
            ca_key: init.ca_key.clone(),
            passphrase_file: init.ca_passphrase_file.clone(),
        };
        let dir = ca_dir::open(&selection, None, Access::Change)?;
        let inventory = dir.inventory().map_err(|error| error.explain())?;
        if let Some(phase) = inventory.phase() {
            let message = "the root of this CA is being replaced";
            return Err(Diagnostic::new(error_code::ROOT_ROTATION, message)
                .compared("a CA with one root", phase.as_str())
                .hint("finish that first: certus ca rotate --finish"));
        }
        let now = format::now();
        let root = dir.root().map_err(|error| error.explain())?;
        dir.check_whole_tree(&inventory).map_err(|error| error.explain())?;
        if root.issuer_der != root.subject_der {
            let why = Diagnostic::new(
                error_code::IMPORT,
                format!("{} is an intermediate CA, and a cluster adopts a root", root.subject),
            );
            let source = in_shell(&ca_dir::given_dir(&selection));
            let hint = format!(
                "certus ca import {source} --root FILE --output-dir DIR joins both; then use --from-ca DIR"
            );
            return Err(why.fact("its issuer", &root.issuer).hint(hint));
        }
        if dir.key_uri(&dir.root_files().key).is_some()
            && (init.root_key.is_none() || init.issuer_key.is_none())
        {
            return Err(Diagnostic::new(
                error_code::USAGE,
                "this CA's key is in a PKCS#11 token: say where the cluster's keys go",
            )
            .hint("add --root-key URI|file and --issuer-key URI|file"));
        }
        let known = inventory.statuses(now);
        let certs = known
            .iter()
            .filter(|(issued, status)| issued.not_after >= now && *status != CertStatus::Untrusted);
        let certs = certs.map(|(issued, _)| adopted(issued, &inventory));
        let mut certs: Vec<AdoptedCert> = certs.collect();
        let leaves = certs.len() as u64;
        let issuers =
            inventory.authorities.iter().filter(|ca| ca.role == Role::Issuer && ca.not_after >= now);
        certs.extend(issuers.filter(|ca| inventory.is_current(&ca.issuer)).map(|ca| adopted(ca, &inventory)));
        certs.extend(other_revocations(&inventory, &certs, now));
        let allows_cross_sign = root.path_len.is_none_or(|path_len| path_len >= 2);
        let signing = with_secrets(context, &selection, |secrets| match dir.root_signing(secrets) {
            _ if !allows_cross_sign => Ok(None),
            Err(CaDirError::KeyAbsent { .. }) => Ok(None),
            signing => signing.map(Some),
        });
        let signing = match signing.map_err(|why| match why.code {
            error_code::PASSPHRASE_NEEDED => why.hint("add --ca-passphrase-file FILE"),
            _ => why,
        })? {
            Some(signing) => Some(signing),
            None if !allows_cross_sign => {
                context.terminal.note(&format!(
                    "the path length of {} leaves no room for the cluster's root and issuer, so programs need both roots: \
                     certus cluster bundle prints that of the cluster",
                    root.subject
                ));
                None
            }
            None => {
                context.terminal.note(&format!(
                    "the key of {} is not there, so programs that trust only this CA will not accept the cluster: \
                     name it with --ca-key",
                    root.subject
                ));
                None
            }
        };
        let is_cross_signed = Arc::new(Mutex::new(false));
        let cross_sign = cross_sign(dir, signing, now, is_cross_signed.clone());
        Ok(Some(Adoption { ca: CaInFiles { root, certs, cross_sign }, leaves, is_cross_signed }))
    }

    /// Returns the part of the report, as data and as text. Releases the directory of the CA, and forgets its key.
    pub(super) fn report(self) -> (AdoptedData, String) {
        (self.data(), self.text())
    }

    fn data(&self) -> AdoptedData {
        AdoptedData {
            subject: self.ca.root.subject.clone(),
            root_key_hash: self.ca.root.key_hash().to_string(),
            expires_at: self.ca.root.not_after.to_string(),
            certificates: self.leaves,
            leads_to_cluster: *self.is_cross_signed.lock(),
        }
    }

    fn text(&self) -> String {
        let root = &self.ca.root;
        let certs = count(self.leaves, "certificate");
        let key = root.key_hash().short();
        let until = root.not_after.date();
        let mut text = format!("\nadopted   {}   root {key}, until {until}; {certs} on record", root.subject);
        if !*self.is_cross_signed.lock() {
            text += "\n          programs that trust only this CA do not accept the cluster's nodes";
        }
        text
    }
}

/// Returns the revocations that are not those of `certs`, such as serials that are known only from a CRL.
fn other_revocations(inventory: &Inventory, certs: &[AdoptedCert], now: UnixTime) -> Vec<AdoptedCert> {
    let taken: HashSet<CertId> = certs.iter().map(|one| one.cert).collect();
    let adopted = |revoked: &Revoked| AdoptedCert {
        cert: CertId { issuer: revoked.issuer, serial: revoked.serial },
        name: String::new(),
        names: Vec::new(),
        issued_at: revoked.at,
        not_after: revoked.not_after,
        revoked: Some((revoked.at, revoked.reason)),
    };
    let others = inventory.revocations().map(adopted);
    others.filter(|one| one.not_after >= now && !taken.contains(&one.cert)).collect()
}
fn adopted(issued: &Issued, inventory: &Inventory) -> AdoptedCert {
    AdoptedCert {
        cert: CertId { issuer: issued.issuer, serial: issued.serial },
        name: issued.name.clone(),
        names: issued.names.clone(),
        issued_at: issued.at,
        not_after: issued.not_after,
        revoked: inventory.revocation(issued).map(|revoked| (revoked.at, revoked.reason)),
    }
}

fn cross_sign(
    dir: CaDir,
    signing: Option<Signing>,
    now: UnixTime,
    is_cross_signed: Arc<Mutex<bool>>,
) -> CrossSign {
    let dir = Mutex::new(dir);
    Arc::new(move |root: &Certificate| {
        let Some(signing) = &signing else { return Ok(None) };
        let cross = dir.lock().cross_sign(signing, root, now, serials()());
        let cross = cross.map_err(|error| error.explain())?;
        *is_cross_signed.lock() = cross.is_some();
        Ok(cross)
    })
}
