//! Java's own trust store. Where a distribution makes it from the system's, there is nothing to do.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::Command;

use certus_pki::Diagnostic;

use super::tool::{StoreError, run, temporary};
use super::{Root, TrustStore};
use crate::args::TrustStoreName;

/// Every Java is delivered with this one.
const PASSPHRASE: &str = "changeit";

pub(super) struct JavaStore {
    store: PathBuf,
    keytool: PathBuf,
}

impl JavaStore {
    /// Returns the store of `JAVA_HOME`, or of the `java` in the path.
    pub(super) fn find() -> Option<JavaStore> {
        let of_path = || {
            let path = std::env::var_os("PATH")?;
            let java =
                std::env::split_paths(&path).map(|dir| dir.join("java")).find(|java| java.is_file())?;
            Some(fs::canonicalize(java).ok()?.parent()?.parent()?.to_owned())
        };
        let named = std::env::var_os("JAVA_HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
        let home = named.or_else(of_path)?;
        // Java 8 has it one level deeper.
        let places = ["lib/security/cacerts", "jre/lib/security/cacerts"];
        let store = places.iter().find_map(|place| fs::canonicalize(home.join(place)).ok())?;
        let keytool = home.join("bin/keytool");
        (!store.starts_with("/etc") && keytool.is_file()).then_some(JavaStore { store, keytool })
    }

    fn keytool(&self, action: &str, root: &Root) -> Command {
        let mut command = certus_node::child::command(&self.keytool);
        command.args([action, "-alias", &root.name, "-storepass", PASSPHRASE, "-keystore"]).arg(&self.store);
        command
    }

    fn check_writable(&self) -> Result<(), StoreError> {
        let opened = OpenOptions::new().append(true).open(&self.store);
        opened.map(drop).map_err(|error| StoreError::of_file("write", &self.store, &error))
    }
}

impl TrustStore for JavaStore {
    fn kind(&self) -> TrustStoreName {
        TrustStoreName::Java
    }

    fn path(&self) -> &Path {
        &self.store
    }

    fn has(&self, root: &Root) -> Result<bool, Diagnostic> {
        // It fails if there is no certificate of this name.
        let pem = run(self.keytool("-exportcert", root).arg("-rfc")).unwrap_or_default();
        let blocks = certus_pki::pem::decode(&String::from_utf8_lossy(&pem)).unwrap_or_default();
        Ok(blocks.iter().any(|block| *block.der == *root.certificate.der))
    }

    fn install(&self, root: &Root) -> Result<(), StoreError> {
        self.check_writable()?;
        let file = temporary(&root.certificate)?;
        run(self.keytool("-importcert", root).args(["-noprompt", "-file"]).arg(file.path()))?;
        Ok(())
    }

    fn uninstall(&self, root: &Root) -> Result<(), StoreError> {
        self.check_writable()?;
        run(&mut self.keytool("-delete", root))?;
        Ok(())
    }
}
