//! The directory in which a worker stages keys, certificates, roots and CRLs.
//!
//! Root reads it too, and trusts nothing in it: every read returns parsed values, never the bytes of a file.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use certus_os::files::directory::Directory;
use certus_os::files::{FileError, data_file, modes};
use certus_pki::{Certificate, Crl, Diagnostic, Explain, PrivateKey, Sha256, error_code, pem};
use certus_ssh::{Kind, SshCertificate};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::ProgramSpec;
use crate::member::dependents::Certified;

/// The file whose change starts `certus deliver`. `certus-deliver.path` names it.
const REQUEST: &str = "request";
const ROOTS: &str = "roots.pem";
const ADOPTED: &str = "adopted.pem";
const LISTS: &str = "lists.pem";
pub(super) const HOST_CERTIFICATE: &str = "ssh-host-cert.pub";
/// The prefix of the files with a key and its chain.
const ENTRY_PREFIX: &str = "entry-";
const REQUEST_BYTES_MAX: u64 = 256;
/// The size limit of a key with its chain, and of the roots. Either has a few KiB.
const CERTIFICATES_BYTES_MAX: u64 = 256 << 10;

/// A worker's request to deliver what it has staged.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Request {
    /// The outcome repeats it.
    pub(super) id: u64,
    /// False if the worker has no `publish`, or delivers it apart.
    pub(super) publish: bool,
}

/// The staged file of an entry. A changed entry keeps its former one until it has another certificate, so that its
/// program still gets new roots and CRLs.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) file: String,
    names: Vec<String>,
    /// The owner, group and mode of the key.
    access: (Option<String>, Option<String>, u32),
}

impl Source {
    pub(super) fn of(spec: &ProgramSpec) -> Source {
        Source {
            file: file_of(spec),
            names: spec.names.iter().map(ToString::to_string).collect(),
            access: (spec.owner.clone(), spec.group.clone(), spec.mode),
        }
    }

    /// Returns true if `spec` gives the key to the same users.
    pub(super) fn may_serve(&self, spec: &ProgramSpec) -> bool {
        self.access == Source::of(spec).access
    }
}

/// What a worker stages at once. `None` keeps a file as it is.
pub(super) struct Changes {
    /// The files of all entries.
    pub(super) entries: Vec<(String, Option<Arc<Certified>>)>,
    pub(super) roots: String,
    /// The roots of an adopted CA.
    pub(super) adopted: String,
    pub(super) lists: Option<Arc<[Crl]>>,
}

/// Returns the name of an entry's file. It depends on all that the certificate depends on, so a changed entry has
/// none.
pub(super) fn file_of(spec: &ProgramSpec) -> String {
    let names: Vec<String> = spec.names.iter().map(ToString::to_string).collect();
    let lifetime = spec.lifetime.map_or(0, |lifetime| lifetime.secs());
    let order =
        format!("{}\n{}\n{}\n{}\n{lifetime}", spec.name(), names.join(" "), spec.profile, spec.key_type);
    let digest = Sha256::of(order.as_bytes());
    let digits: String = digest.as_bytes()[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{ENTRY_PREFIX}{digits}.pem")
}

/// Writes the changes. Blocks.
pub(super) fn stage(dir: &Path, changes: &Changes) -> Result<(), Diagnostic> {
    let write = |name: &str, text: &str| {
        data_file::write_if_changed(&dir.join(name), text.as_bytes()).map_err(Diagnostic::from)
    };
    modes::make_own_dir(dir)?;
    // A delivery may run meanwhile. It must not find a certificate before its root.
    write(ROOTS, &changes.roots)?;
    if !changes.adopted.is_empty() || dir.join(ADOPTED).exists() {
        write(ADOPTED, &changes.adopted)?;
    }
    if let Some(lists) = &changes.lists {
        write(LISTS, &lists.iter().map(Crl::to_pem).collect::<String>())?;
    }
    for (file, certified) in &changes.entries {
        if let Some(certified) = certified {
            write(file, &combined(certified)?)?;
        }
    }
    Ok(())
}

/// Removes the keys of all entries but those with these files. Blocks.
pub(super) fn retain(path: &Path, files: &[String]) -> Result<(), Diagnostic> {
    let is_unused = |name: &&str| name.starts_with(ENTRY_PREFIX) && files.iter().all(|file| file != name);
    let removed = Directory::open(path).and_then(|dir| {
        dir.names()?
            .iter()
            .filter_map(|name| name.to_str())
            .filter(is_unused)
            .try_for_each(|name| dir.remove(name))
    });
    removed.map_err(|error| FileError::io("write to", path, error).explain())
}
/// Writes the request. Blocks.
pub(super) fn request(dir: &Path, request: &Request) -> Result<(), Diagnostic> {
    let text = serde_json::to_vec(request).expect("a number and a flag are valid JSON");
    data_file::write(&dir.join(REQUEST), &text).map_err(Diagnostic::from)
}

/// Returns the chain as PEM.
pub(super) fn chain_pem(certified: &Certified) -> String {
    certified.chain.iter().map(|der| pem::encode(pem::CERTIFICATE, der)).collect()
}

/// Returns the chain and the key as PEM.
pub(super) fn combined(certified: &Certified) -> Result<Zeroizing<String>, Diagnostic> {
    let key = certified.key.to_pem()?;
    Ok(Zeroizing::new([chain_pem(certified).as_str(), key.as_str()].concat()))
}

/// The directory, open for reading. Its methods block, and return `None` for a file that is not there.
pub(super) struct Staged(pub(super) Directory);

impl Staged {
    pub(super) fn request(&self) -> Result<Option<Request>, Diagnostic> {
        self.parse(REQUEST, REQUEST_BYTES_MAX, |text| serde_json::from_str(text).ok())
    }

    /// Returns the key of an entry, with a chain that is for this key and for the entry's names.
    pub(super) fn certified(&self, source: &Source) -> Result<Option<Certified>, Diagnostic> {
        self.parse(&source.file, CERTIFICATES_BYTES_MAX, |text| {
            let blocks = pem::decode(text).ok()?;
            let (key, chain) = blocks.split_last()?;
            let key = PrivateKey::from_pkcs8_der(&key.der).ok()?;
            let chain = certificates(chain)?;
            let is_chain = chain.windows(2).all(|pair| pair[0].verify_signed_by(&pair[1]));
            let certified =
                Certified::new(Arc::new(key), chain.into_iter().map(|one| one.der).collect()).ok()?;
            let has_names = source
                .names
                .iter()
                .all(|name| certified.leaf.sans.iter().any(|san| san.to_string() == *name));
            (is_chain && has_names).then_some(certified)
        })
    }

    pub(super) fn roots(&self) -> Result<Option<Vec<Certificate>>, Diagnostic> {
        self.parse(ROOTS, CERTIFICATES_BYTES_MAX, |text| {
            let roots = certificates(&pem::decode(text).ok()?)?;
            (!roots.is_empty() && roots.iter().all(|root| root.is_ca)).then_some(roots)
        })
    }

    pub(super) fn adopted(&self) -> Result<Vec<Certificate>, Diagnostic> {
        let roots = self.parse(ADOPTED, CERTIFICATES_BYTES_MAX, |text| match text {
            "" => Some(Vec::new()),
            text => {
                certificates(&pem::decode(text).ok()?).filter(|roots| roots.iter().all(|root| root.is_ca))
            }
        });
        roots.map(Option::unwrap_or_default)
    }

    pub(super) fn lists(&self) -> Result<Option<Vec<Crl>>, Diagnostic> {
        self.parse(LISTS, pem::TEXT_BYTES_MAX as u64, |text| {
            let blocks = pem::decode(text).ok().filter(|blocks| !blocks.is_empty())?;
            blocks.iter().map(|block| Crl::from_der(&block.der).ok()).collect()
        })
    }

    pub(super) fn host_certificate(&self) -> Result<Option<SshCertificate>, Diagnostic> {
        self.parse(HOST_CERTIFICATE, CERTIFICATES_BYTES_MAX, |text| {
            SshCertificate::from_line(Kind::Host, text).ok()
        })
    }

    /// Reads and parses a file. The error quotes nothing from it.
    fn parse<T>(
        &self,
        name: &str,
        bytes_max: u64,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Diagnostic> {
        let path = self.0.path().join(name);
        let refuse = |why: &dyn std::fmt::Display| {
            Diagnostic::new(error_code::DELIVERY, format!("the staged file {} is refused", path.display()))
                .fact("because", why)
                .hint("find out who changed it, then delete it and restart the worker")
        };
        let Some((content, meta)) = self.0.read(name, bytes_max).map_err(|error| refuse(&error))? else {
            return Ok(None);
        };
        let dir =
            self.0.metadata().map_err(|error| FileError::io("inspect", self.0.path(), error).explain())?;
        // The worker can move a file here that it cannot read.
        if meta.uid() != dir.uid() {
            return Err(refuse(&"it has another owner than its directory"));
        }
        let parsed = std::str::from_utf8(&content).ok().and_then(parse);
        parsed.map(Some).ok_or_else(|| refuse(&"its content is not what a worker stages"))
    }
}

fn certificates(blocks: &[pem::Block]) -> Option<Vec<Certificate>> {
    blocks.iter().map(|block| Certificate::from_der(&block.der).ok()).collect()
}
