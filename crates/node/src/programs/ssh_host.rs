//! The files of sshd: the worker stages the host certificate, and a delivery installs it with the list of accounts.
//!
//! Every function blocks.

use std::path::{Path, PathBuf};

use certus_node_proxy::SshUsers;
use certus_os::files::directory::{Access, Directory};
use certus_os::files::replace::PUBLIC_MODE;
use certus_os::files::{FileError, data_file, modes};
use certus_pki::{AccountName, Diagnostic, Explain, error_code};
use certus_ssh::{ALL_ACCOUNTS, Kind, SshCertificate, SshKey, Sshd};
use certus_tls::{Identity, Lifecycle};

use super::outcome::{Files, digest};
use super::staging::{HOST_CERTIFICATE, Staged};

/// The name in the status, the metrics and the outcome.
pub(super) const NAME: &str = "ssh";

/// The section `ssh`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshSpec {
    /// Who may use which account.
    pub users: SshUsers,
    /// What happens to sessions when trust changes.
    pub lifecycle: Lifecycle,
    /// The sshd.
    pub sshd: Sshd,
    /// The public key that the host certificate is for.
    pub host_key: PathBuf,
}

impl SshSpec {
    /// Returns the accounts of the section; `None` if the cluster's rules name them.
    pub fn accounts(&self) -> Option<Vec<&AccountName>> {
        match &self.users {
            SshUsers::Listed(users) => Some(users.keys().collect()),
            SshUsers::Cluster => None,
        }
    }
}

/// Stages a host certificate with the chain of `own`, unless the staged one is current.
pub(super) fn stage(dir: &Path, host_key: &Path, own: &Identity) -> Result<(), Diagnostic> {
    let text =
        std::fs::read_to_string(host_key).map_err(|error| FileError::io("read", host_key, error).explain());
    let key = text.and_then(|text| {
        text.parse::<SshKey>().map_err(|error| error.explain().fact("file", host_key.display()))
    });
    let key = key.map_err(|why| {
        why.hint("install the OpenSSH server, or set `ssh.host_key` to the .pub file of a host key")
    })?;
    modes::make_own_dir(dir)?;
    let staged = Directory::open(dir).ok().and_then(|dir| Staged(dir).host_certificate().ok()?);
    if staged.is_some_and(|staged| staged.key == key && staged.chain == own.chain()) {
        return Ok(());
    }
    let certificate = SshCertificate::issue(Kind::Host, &key, own.chain(), &own.signer())?;
    Ok(data_file::write(&dir.join(HOST_CERTIFICATE), format!("{certificate}\n").as_bytes())?)
}

/// Installs the files, and reloads sshd for a new certificate. Returns false if nothing is staged.
pub(super) fn install(spec: &SshSpec, staged: &Staged, last: &mut Files) -> Result<bool, Diagnostic> {
    let Some(certificate) = staged.host_certificate()? else { return Ok(false) };
    let (sshd, certificate) = (&spec.sshd, format!("{certificate}\n"));
    // The accounts come from root's configuration, so that a compromised worker can open no other one.
    let accounts = spec.accounts().map_or_else(
        || format!("{ALL_ACCOUNTS}\n"),
        |accounts| accounts.iter().map(|account| format!("{account}\n")).collect(),
    );
    last.is_new |= write_if_changed(sshd, &sshd.accounts(), &accounts)?;
    if write_if_changed(sshd, &sshd.certificate(), &certificate)? {
        (last.is_new, last.content) = (true, None);
    }
    // Newer versions of sshd read the certificate only at a reload. A failed one is repeated.
    let content = Some(digest(&[&certificate]));
    if last.content != content && sshd.0.exists() {
        let settings = sshd.settings()?;
        if settings.all("hostcertificate").any(|path| Path::new(path) == sshd.certificate()) {
            Sshd::reload(&settings)?;
        }
    }
    last.content = content;
    Ok(true)
}

fn write_if_changed(sshd: &Sshd, path: &Path, text: &str) -> Result<bool, Diagnostic> {
    if std::fs::read(path).is_ok_and(|present| present == text.as_bytes()) {
        return Ok(false);
    }
    let written = Directory::make(&sshd.dir()).and_then(|dir| {
        dir.check_trusted()?;
        dir.replace(path.file_name().unwrap_or_default(), text.as_bytes(), Access::mode(PUBLIC_MODE))
    });
    written.map(|()| true).map_err(|error| {
        Diagnostic::new(error_code::DELIVERY, format!("cannot write {}", path.display()))
            .fact("the system says", error)
            .hint("only root may write there: use the systemd units, or `certus deliver` and the worker's --delivery-dir")
    })
}
