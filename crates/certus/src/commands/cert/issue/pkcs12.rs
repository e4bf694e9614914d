//! `certus cert issue -o FILE.p12`: writes the key, the chain and the roots into one PKCS#12 file, and the key nowhere else.

use std::path::Path;

use certus_cadir::{CaDir, Existing, LeafKey, NewLeaf, Signing};
use certus_cli::args::Issue;
use certus_cli::context::Context;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::files::output_file::Ending;
use certus_cli::files::{self, secret};
use certus_pki::export::{Strength, identity_to_pkcs12};
use certus_pki::inspect::AnyPrivateKey;
use certus_pki::{
    Certificate, Diagnostic, KeyType, Passphrase, PrivateKey, Signer, UnixTime, error_code, pem,
};
use zeroize::Zeroizing;

use crate::commands::ca::created::{CreatedCertificate, created_elsewhere, note_limits};
use crate::commands::cert::by_cluster::{self, Order, Signed};

/// A PKCS#12 file that can be written.
pub(super) struct Pkcs12<'a> {
    pub(super) path: &'a Path,
    passphrase: Passphrase,
    issue: &'a Issue,
}

impl<'a> Pkcs12<'a> {
    /// Returns the file that `--output` names, with its passphrase. `None` if it names a directory.
    pub(super) fn of(context: &Context, issue: &'a Issue) -> Result<Option<Pkcs12<'a>>, Diagnostic> {
        let is_file = |path: &&Path| {
            Ending::of(path) == Some(Ending::Pkcs12)
                && !path.is_dir()
                && !path.to_string_lossy().ends_with('/')
        };
        let Some(path) = issue.output_dir.as_deref().filter(is_file) else {
            if issue.p12_passphrase_file.is_none() && !issue.legacy {
                return Ok(None);
            }
            let why = Diagnostic::new(
                error_code::USAGE,
                "--p12-passphrase-file and --legacy are for a PKCS#12 file",
            );
            return Err(why.hint("give --output a name that ends with .p12, and is no directory"));
        };
        files::check_writable(path, issue.force)?;
        let passphrase = match &issue.p12_passphrase_file {
            Some(file) => secret::passphrase(file)?,
            None => secret::prompt(context, &format!("passphrase for {}", path.display()), true)
                .map_err(|why| why.hint("add --p12-passphrase-file FILE, or `-` for standard input"))?,
        };
        secret::note_for_java(context, &passphrase);
        Ok(Some(Pkcs12 { path, passphrase, issue }))
    }

    /// Returns the certificates that the file has now, if the passphrase opens it.
    pub(super) fn replaced(&self) -> Vec<Certificate> {
        let contents =
            self.path.is_file().then(|| certus_cli::input::contents(self.path, Some(&self.passphrase)));
        contents.and_then(|contents| contents.ok()?.certificates().ok()).unwrap_or_default()
    }

    /// Lets a CA in files sign.
    pub(super) fn issue_in_files(
        &self,
        context: &Context,
        dir: &mut CaDir,
        signing: &Signing,
        leaf: NewLeaf,
        key_type: Option<KeyType>,
        now: UnixTime,
    ) -> Result<CreatedCertificate, Diagnostic> {
        let roots = dir.bundle()?;
        // Browsers and phones cannot use an Ed25519 key.
        let usual =
            Some(signing.key_type()).filter(|of_ca| *of_ca != KeyType::Ed25519).unwrap_or(KeyType::P256);
        let key = PrivateKey::generate(key_type.unwrap_or(usual))?;
        let leaf = NewLeaf { key: LeafKey::Theirs(key.public_key().clone()), ..leaf };
        let made = dir.issue(signing, vec![leaf], Existing::Refuse, now, &mut serials())?;
        self.write(context, &key, &made[0].chain, roots.iter().map(|root| &root.der[..]))?;
        dir.inventory().iter().for_each(|inventory| ca_dir::note_adopted(context, inventory));
        note_limits(context, &made);
        Ok(created_elsewhere(&made[0].certificate, made[0].role, Some(self.path), None))
    }

    /// Lets the cluster sign the request for `key`.
    pub(super) async fn issue_by_cluster(
        &self,
        context: &Context,
        order: Order,
        key: &PrivateKey,
    ) -> Result<(Signed, CreatedCertificate), Diagnostic> {
        let bundle = context.managers().await?.bundle().await?;
        let signed = by_cluster::sign(context, order, &[self.path], self.issue.force).await?;
        let saved = self.write(context, key, &signed.chain, bundle.roots().iter().map(|root| root.der()));
        signed.revoke_unsaved(context, saved).await?;
        let made = signed.created(Some(self.path), None);
        Ok((signed, made))
    }

    fn write<'b>(
        &self,
        context: &Context,
        key: &PrivateKey,
        chain: &str,
        roots: impl Iterator<Item = &'b [u8]>,
    ) -> Result<(), Diagnostic> {
        let blocks = pem::decode(chain)?;
        let mut certificates: Vec<&[u8]> = blocks.iter().map(|block| &block.der[..]).collect();
        for root in roots {
            certificates.push(root);
        }
        let leaf = Certificate::from_der(certificates[0])?;
        let key = pem::decode(&key.to_pem()?)?;
        let key = AnyPrivateKey::from_block(&key[0], None)?;
        let strength = if self.issue.legacy { Strength::Older } else { Strength::Present };
        let file = identity_to_pkcs12(leaf.common_name(), &key, &certificates, &self.passphrase, strength);
        let file = Zeroizing::new(file?);
        if self.issue.legacy {
            context
                .terminal
                .note("--legacy encrypts weakly: anyone with the file can try passphrases quickly");
        }
        files::write(context, self.path, &file, files::SECRET, self.issue.force)
    }
}
