//! `certus cluster init --from-ca`: reads the CA directory that the new cluster adopts.

mod lists;
mod records;

use std::sync::Arc;

use certus_cadir::{Access, CaDir, CaDirError, Handover, KeyStaysOut, Signing};
use certus_cli::args::{CaSelection, Init};
use certus_cli::context::Context;
use certus_cli::files::ca_dir::{self, serials, with_secrets};
use certus_cli::output::format;
use certus_cli::output::terminal::count;
use certus_client::files::in_shell;
use certus_pki::{Certificate, Diagnostic, UnixTime, error_code};
use certus_server::{CaInFiles, CrossSign};
use parking_lot::Mutex;
use serde::Serialize;

use self::lists::ListData;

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
    /// The state of the CRL of each of its CAs.
    lists: Vec<ListData>,
    /// The CAs whose revocations from before the adoption are unknown.
    unknown_revocations: Vec<String>,
}

/// A CA that is about to be adopted.
pub(super) struct Adoption {
    pub(super) ca: CaInFiles,
    /// The number of its valid certificates, without its intermediates.
    leaves: u64,
    is_cross_signed: Arc<Mutex<bool>>,
    lists: Vec<ListData>,
    unknown: Vec<String>,
}

impl Adoption {
    /// Reads the CA that `--from-ca` names. Its key cross-signs the cluster's root in this process.
    pub(super) fn of(context: &Context, init: &Init) -> Result<Option<Adoption>, Diagnostic> {
        let Some(path) = &init.from_ca else { return Ok(None) };
        let selection = CaSelection {
            ca: Some(path.clone()),
            ca_key: init.ca_key.clone(),
            passphrase_file: init.ca_passphrase_file.clone(),
        };
        let mut dir = ca_dir::open(&selection, None, Access::Change)?;
        let inventory = dir.inventory()?;
        if let Some(phase) = inventory.phase() {
            let message = "the root of this CA is being replaced";
            return Err(Diagnostic::new(error_code::ROOT_ROTATION, message)
                .compared("a CA with one root", phase.as_str())
                .hint("finish that first: certus ca rotate --finish"));
        }
        let now = format::now();
        let root = dir.root()?;
        let unknown = dir.check_whole_tree(&inventory, now)?;
        if root.issuer_der != root.subject_der {
            let why = Diagnostic::new(
                error_code::IMPORT,
                format!("{} is an intermediate CA, and a cluster can only import a root", root.subject),
            );
            let source = in_shell(&ca_dir::given_dir(&selection));
            let hint = format!(
                "certus ca import {source} --root FILE --output-dir DIR combines it with its root; then use \
                 --from-ca DIR"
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
        let (certs, leaves) = records::of(&inventory, now);
        let allows_cross_sign = root.path_len.is_none_or(|path_len| path_len >= 2);
        let opened = with_secrets(context, &selection, |secrets| {
            let signing = match dir.root_signing(secrets) {
                _ if !allows_cross_sign => None,
                Err(CaDirError::KeyAbsent { .. }) => None,
                signing => Some(signing?),
            };
            // A key that stays out still signs a last list, so a terminal is asked for its passphrase.
            let may_skip_locked = init.without_ca_keys && !context.terminal.can_ask();
            Ok((
                signing,
                dir.hand_over_lists(&inventory, secrets, !init.without_ca_keys, may_skip_locked, now)?,
            ))
        });
        let (signing, handovers) = opened.map_err(|why| match why.code {
            error_code::PASSPHRASE_NEEDED if init.without_ca_keys => {
                why.hint("add --ca-passphrase-file FILE")
            }
            error_code::PASSPHRASE_NEEDED => {
                why.hint(format!("add --ca-passphrase-file FILE. {WITHOUT_KEYS}"))
            }
            _ => why,
        })?;
        if !init.without_ca_keys {
            require_keys(&handovers)?;
        }
        let signing = match signing {
            Some(signing) => Some(signing),
            None if !allows_cross_sign => {
                context.terminal.note(&format!(
                    "the path length of {} leaves no room for the cluster's root and intermediate CA, so \
                     applications must trust both roots: `certus cluster bundle` prints the cluster's root",
                    root.subject
                ));
                None
            }
            None => {
                context.terminal.note(&format!(
                    "the key of {} is missing, so applications that trust only this CA will not accept the \
                     cluster: give the key with --ca-key",
                    root.subject
                ));
                None
            }
        };
        let is_cross_signed = Arc::new(Mutex::new(false));
        let cross_sign = cross_sign(dir, signing, now, is_cross_signed.clone());
        let lists = handovers.iter().map(ListData::of).collect();
        let ca = CaInFiles {
            root,
            certs,
            lists: handovers.into_iter().filter_map(lists::published).collect(),
            cross_sign,
        };
        Ok(Some(Adoption { ca, leaves, is_cross_signed, lists, unknown }))
    }

    /// Returns the part of the report, as data and as text. Releases the directory of the CA, and forgets its keys.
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
            lists: self.lists.clone(),
            unknown_revocations: self.unknown.clone(),
        }
    }

    fn text(&self) -> String {
        let root = &self.ca.root;
        let certs = count(self.leaves, "certificate");
        let key = root.key_hash().short();
        let until = root.not_after.date();
        let mut text =
            format!("\nimported  {}   root {key}, until {until}; {certs} in the database", root.subject);
        if !*self.is_cross_signed.lock() {
            text += "\n          applications that trust only this CA do not accept the cluster's nodes";
        }
        for ca in &self.unknown {
            text += &format!(
                "\n          the earlier revocations of {ca} are unknown, so nodes accept those certificates"
            );
        }
        text + &lists::text(&self.lists)
    }
}

/// The way to adopt a CA although its keys are not at hand.
const WITHOUT_KEYS: &str = "With --without-ca-keys, the cluster never adds a revocation to this CA's CRLs";

/// Refuses if a key does not open, or if the cluster would get none because one is missing. It cannot get a key later.
fn require_keys(handovers: &[Handover]) -> Result<(), Diagnostic> {
    let with = |reason| handovers.iter().rfind(|handover| handover.key.as_ref().err() == Some(&reason));
    if let Some(Handover { ca, .. }) = with(KeyStaysOut::Locked) {
        let message = format!("the passphrase does not open the key of {}", ca.subject);
        return Err(Diagnostic::new(error_code::WRONG_PASSPHRASE, message).hint(format!(
            "check --ca-passphrase-file; if the CA's keys have different passphrases, give them one with certus key \
             change-passphrase. {WITHOUT_KEYS}"
        )));
    }
    match with(KeyStaysOut::Absent).filter(|_| handovers.iter().all(|handover| handover.key.is_err())) {
        Some(Handover { ca, .. }) => {
            let message = format!(
                "the key of {} is not in the directory, and the cluster cannot get it later",
                ca.subject
            );
            Err(Diagnostic::new(error_code::USAGE, message)
                .hint(format!("name it with --ca-key FILE. {WITHOUT_KEYS}")))
        }
        None => Ok(()),
    }
}

fn cross_sign(
    dir: CaDir,
    signing: Option<Signing>,
    now: UnixTime,
    is_cross_signed: Arc<Mutex<bool>>,
) -> CrossSign {
    let cas = dir.cas().into_iter().filter_map(|files| dir.certificates(&files.cert).ok());
    let keys: Vec<_> = cas.flatten().map(|ca| ca.key_hash()).collect();
    let dir = Mutex::new(dir);
    Arc::new(move |root: &Certificate| {
        if keys.contains(&root.key_hash()) {
            let message =
                "the key of --root-key belongs to the imported CA, and the cluster's root needs its own";
            return Err(
                Diagnostic::new(error_code::USAGE, message).hint("choose another `object` in the URI")
            );
        }
        let Some(signing) = &signing else {
            return dir.lock().record_adoption(now).map(|()| None).map_err(Diagnostic::from);
        };
        let cross = dir.lock().cross_sign(signing, root, now, serials()())?;
        *is_cross_signed.lock() = cross.is_some();
        Ok(cross)
    })
}
