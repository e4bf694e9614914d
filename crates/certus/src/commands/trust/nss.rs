//! The databases of NSS, which Chrome and Firefox read. Each user has their own.

use std::path::{Path, PathBuf};
use std::process::Command;

use certus_pki::Diagnostic;

use super::tool::{StoreError, output, run, temporary};
use super::{Root, TrustStore};
use crate::args::TrustStoreName;

/// The file that each database has.
const DATABASE: &str = "cert9.db";

/// Chrome and other programs share one.
const SHARED: [&str; 2] = [".pki/nssdb", "snap/chromium/current/.pki/nssdb"];

/// Directories with a profile of Firefox in each directory.
const PROFILES: [&str; 4] = [
    ".mozilla/firefox",
    ".config/mozilla/firefox",
    "snap/firefox/common/.mozilla/firefox",
    ".var/app/org.mozilla.firefox/.mozilla/firefox",
];

pub(super) struct NssStore {
    dir: PathBuf,
}

impl NssStore {
    /// Returns the databases of this user.
    pub(super) fn find_all() -> Result<Vec<NssStore>, Diagnostic> {
        let Some(home) = std::env::var_os("HOME").map(PathBuf::from) else { return Ok(Vec::new()) };
        let shared = SHARED.iter().map(|dir| home.join(dir));
        let profiles = PROFILES.iter().filter_map(|dir| std::fs::read_dir(home.join(dir)).ok());
        let profiles = profiles.flatten().filter_map(|entry| Some(entry.ok()?.path()));
        let found = shared.chain(profiles).filter(|dir| dir.join(DATABASE).is_file());
        Ok(found.map(|dir| NssStore { dir }).collect())
    }

    fn certutil(&self, action: &str, root: &Root) -> Command {
        let mut command = certus_node::child::command("certutil");
        command.arg(action).arg("-d").arg(format!("sql:{}", self.dir.display())).args(["-n", &root.name]);
        command
    }
}

impl TrustStore for NssStore {
    fn kind(&self) -> TrustStoreName {
        TrustStoreName::Nss
    }

    fn path(&self) -> &Path {
        &self.dir
    }

    fn has(&self, root: &Root) -> Result<bool, Diagnostic> {
        // The tool fails, and prints no certificate, if there is none of this name.
        let pem = output(self.certutil("-L", root).arg("-a"))?.stdout;
        let blocks = certus_pki::pem::decode(&String::from_utf8_lossy(&pem)).unwrap_or_default();
        Ok(blocks.iter().any(|block| *block.der == *root.certificate.der))
    }

    fn install(&self, root: &Root) -> Result<(), StoreError> {
        let file = temporary(&root.certificate)?;
        run(self.certutil("-A", root).args(["-t", "C,,", "-i"]).arg(file.path()))?;
        Ok(())
    }

    fn uninstall(&self, root: &Root) -> Result<(), StoreError> {
        run(&mut self.certutil("-D", root))?;
        Ok(())
    }
}
