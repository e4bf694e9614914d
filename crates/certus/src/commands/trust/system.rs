//! The trust store of the operating system: a directory of roots, and a tool that makes the files from it that
//! programs read.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use certus_pki::{Certificate, Diagnostic};

use super::tool::{StoreError, run};
use super::{Root, TrustStore};
use crate::args::TrustStoreName;

/// Where a family of systems has its roots.
struct Family {
    dir: &'static str,
    /// Debian reads no files with other endings.
    extension: &'static str,
    update: &'static [&'static str],
}

/// In this order, because some systems have the directories of another family, too.
const FAMILIES: [Family; 4] = [
    Family {
        dir: "etc/pki/ca-trust/source/anchors",
        extension: "pem",
        update: &["update-ca-trust", "extract"],
    },
    Family { dir: "usr/local/share/ca-certificates", extension: "crt", update: &["update-ca-certificates"] },
    Family {
        dir: "etc/ca-certificates/trust-source/anchors",
        extension: "crt",
        update: &["trust", "extract-compat"],
    },
    Family { dir: "usr/share/pki/trust/anchors", extension: "pem", update: &["update-ca-certificates"] },
];

/// Debian's and SUSE's.
const DEBIAN_TOOL: &str = "update-ca-certificates";

pub(super) struct SystemStore {
    dir: PathBuf,
    family: &'static Family,
    /// Set if it is not the running system's.
    sysroot: Option<PathBuf>,
}

impl SystemStore {
    pub(super) fn find(sysroot: Option<&Path>) -> Option<SystemStore> {
        let sysroot = sysroot.map(|dir| std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()));
        let root = sysroot.as_deref().unwrap_or(Path::new("/"));
        let family = FAMILIES.iter().find(|family| root.join(family.dir).is_dir())?;
        Some(SystemStore { dir: root.join(family.dir), family, sysroot })
    }

    /// Returns the files that contain this root and no other.
    fn files(&self, root: &Root) -> Result<Vec<PathBuf>, Diagnostic> {
        let entries = fs::read_dir(&self.dir)
            .map_err(|error| StoreError::of_file("read", &self.dir, &error).diagnostic)?;
        let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
        Ok(paths.filter(|path| path.is_file() && is_only(path, &root.certificate)).collect())
    }

    /// Makes the files anew that programs read. `whole` also removes what has no source any more.
    fn update(&self, whole: bool) -> Result<(), Diagnostic> {
        let [tool, arguments @ ..] = self.family.update else { return Ok(()) };
        let mut command = certus_node::child::command(tool);
        command.args(arguments);
        if whole && *tool == DEBIAN_TOOL {
            command.arg("--fresh");
        }
        if let Some(sysroot) = &self.sysroot {
            if *tool != DEBIAN_TOOL || self.family.extension != "crt" {
                // These tools know no other directories. The image runs its own when it starts, or its builder does.
                return Ok(());
            }
            for (option, dir) in [
                ("--certsconf", "etc/ca-certificates.conf"),
                ("--certsdir", "usr/share/ca-certificates"),
                ("--localcertsdir", "usr/local/share/ca-certificates"),
                ("--etccertsdir", "etc/ssl/certs"),
                ("--hooksdir", "etc/ca-certificates/update.d"),
            ] {
                command.arg(option).arg(sysroot.join(dir));
            }
        }
        run(&mut command).map(drop)
    }
}

/// Writes a file that everybody may read.
fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    fs::write(path, content)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o644))
}

fn is_only(path: &Path, root: &Certificate) -> bool {
    let text = fs::read_to_string(path).unwrap_or_default();
    let blocks = certus_pki::pem::decode(&text).unwrap_or_default();
    matches!(&blocks[..], [only] if *only.der == *root.der)
}

impl TrustStore for SystemStore {
    fn kind(&self) -> TrustStoreName {
        TrustStoreName::System
    }

    fn path(&self) -> &Path {
        &self.dir
    }

    fn has(&self, root: &Root) -> Result<bool, Diagnostic> {
        Ok(!self.files(root)?.is_empty())
    }

    fn install(&self, root: &Root) -> Result<(), StoreError> {
        let path = self.dir.join(format!("{}.{}", root.name, self.family.extension));
        write(&path, root.certificate.to_pem().as_bytes())
            .map_err(|error| StoreError::of_file("write", &path, &error))?;
        self.update(false).map_err(|error| {
            // Otherwise it would appear to be trusted.
            let _ = fs::remove_file(&path);
            error.into()
        })
    }

    fn uninstall(&self, root: &Root) -> Result<(), StoreError> {
        let mut removed = Vec::new();
        for path in self.files(root)? {
            let content = fs::read(&path).map_err(|error| StoreError::of_file("read", &path, &error))?;
            fs::remove_file(&path).map_err(|error| StoreError::of_file("remove", &path, &error))?;
            removed.push((path, content));
        }
        self.update(true).map_err(|error| {
            // Programs still trust the root. Without its file it would appear to be gone.
            for (path, content) in &removed {
                let _ = write(path, content);
            }
            error.into()
        })
    }
}
