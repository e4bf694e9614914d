//! Writes the files of one entry, or that of `publish`, unless they are current. Every function blocks.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use certus_os::accounts;
use certus_os::files::directory::{Access, Directory, read_trusted};
use certus_os::files::generations::{Generations, NewFile};
use certus_os::files::replace::PUBLIC_MODE;
use certus_os::files::{FileError, data_file};
use certus_pki::{Certificate, Diagnostic, Explain, Passphrase, error_code, pem, pkcs12};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::outcome::{Files, digest};
use super::staging::{chain_pem, combined};
use super::writes::Permit;
use super::{Format, ProgramSpec};
use crate::member::dependents::Certified;

const CHAIN: &str = "tls.crt";
const KEY: &str = "tls.key";
const ROOTS: &str = "ca.crt";
const LISTS: &str = "crl.pem";
/// The alias of the key in the PKCS#12 file.
const ALIAS: &str = "tls";
/// The password that Java's tools assume. The mode of the file protects the key.
const DEFAULT_PASSWORD: &str = "changeit";
const PASSWORD_FILE_BYTES_MAX: u64 = 4096;
/// The creation of another directory may hang.
const CREATION_WAIT_MAX: Duration = Duration::from_secs(2);

/// The staged values for one entry.
pub(super) struct Material<'a> {
    pub(super) certified: &'a Certified,
    pub(super) roots: &'a [Certificate],
    pub(super) lists: Option<&'a str>,
}

/// Writes a new generation of an entry's files. `is_worker` is false in `certus deliver`.
pub(super) fn entry(
    spec: &ProgramSpec,
    material: &Material<'_>,
    is_worker: bool,
    permit: &Permit,
    last: &mut Files,
) -> Result<(), Diagnostic> {
    let owner = spec.owner.as_deref().map(accounts::user).transpose()?;
    let group = spec.group.as_deref().map(accounts::group).transpose()?;
    let password = match &spec.password_file {
        Some(file) => password(file, is_worker)?,
        None => Passphrase::new(DEFAULT_PASSWORD.to_owned()),
    };
    if spec.also.contains(&Format::TrustStore) && !password.reveal().is_ascii() {
        let why =
            Diagnostic::new(error_code::PASSPHRASE_NEEDED, "the password in `password_file` is not ASCII");
        return Err(why.hint("choose one of ASCII characters; Java opens no store with another password"));
    }
    let both = combined(material.certified)?;
    let roots: String = material.roots.iter().map(Certificate::to_pem).collect();
    let mut names = vec![CHAIN, KEY, ROOTS];
    names.extend(material.lists.map(|_| LISTS));
    names.extend(spec.also.iter().map(|format| format.file()));
    let layout = format!("{} {owner:?} {group:?} {}", names.join(" "), spec.mode);
    // The key is a part of it, so the digest does not help to guess the password.
    let content = digest(&[&both, &roots, material.lists.unwrap_or_default(), &layout, password.reveal()]);

    let with_hint = |why| with_hint(why, is_worker);
    let opened = make(&spec.dir).and_then(|dir| Ok((dir.metadata()?, dir)));
    let (meta, dir) = opened.map_err(|error| with_hint(cannot("open", &spec.dir, error)))?;
    let out = Generations::of(dir, Access { mode: spec.mode, owner, group });
    let place = out.place();
    permit.claim((meta.dev(), meta.ino()), place.as_deref(), last)?;
    let current = out.current(&names, pem::TEXT_BYTES_MAX as u64);
    if current.is_some() && current == last.generation && last.content.as_ref() == Some(&content) {
        last.place = place;
        return Ok(());
    }
    let mut files = vec![
        NewFile::public(CHAIN, chain_pem(material.certified)),
        NewFile::secret(KEY, material.certified.key.to_pem()?),
        NewFile::public(ROOTS, roots),
    ];
    files.extend(material.lists.map(|lists| NewFile::public(LISTS, lists.to_owned())));
    for format in &spec.also {
        files.push(NewFile::secret(format.file(), format.encode(material, &password)?));
    }
    permit.check_wanted()?;
    out.replace(&files).map_err(with_hint)?;
    last.generation = out.current(&names, pem::TEXT_BYTES_MAX as u64);
    last.place = out.place();
    set_written(last, content);
    Ok(())
}

/// Updates the roots and CRLs among the last good files of an entry, so that its fault keeps no revocation from the
/// program. Returns false if there are no such files, or the CRLs cannot be written.
pub(super) fn only_trust(
    spec: &ProgramSpec,
    roots: &[Certificate],
    lists: Option<&str>,
    last: &mut Files,
) -> bool {
    let Some(generation) = &last.generation else { return false };
    let Ok(dir) = make(&spec.dir) else { return false };
    let out = Generations::of(dir, Access::mode(spec.mode));
    let update =
        |file, text: &str| out.update_public(generation, file, text.as_bytes(), pem::TEXT_BYTES_MAX as u64);
    let roots: String = roots.iter().map(Certificate::to_pem).collect();
    let Some(has_new_lists) = lists.map_or(Some(false), |lists| update(LISTS, lists)) else { return false };
    if update(ROOTS, &roots) == Some(true) || has_new_lists {
        set_written(last, digest(&[&roots, lists.unwrap_or_default()]));
    }
    true
}

/// Writes the file of `publish`. An existing file keeps its owner and mode. Only a worker follows a link there.
pub(super) fn lists(path: &Path, lists: &str, is_worker: bool, last: &mut Files) -> Result<(), Diagnostic> {
    let written = match is_worker {
        true => write_unless_equal(path, lists.as_bytes()),
        false => replace_unless_equal(path, lists.as_bytes()),
    };
    let content = digest(&[lists]);
    if written? || last.content.as_ref() != Some(&content) {
        set_written(last, content);
    }
    Ok(())
}

/// Opens a directory. Missing ones are created one at a time, because entries may share a missing parent.
fn make(path: &Path) -> io::Result<Directory> {
    static CREATING: Mutex<()> = Mutex::new(());
    let _one_at_a_time = (!path.exists()).then(|| CREATING.try_lock_for(CREATION_WAIT_MAX));
    Directory::make(path)
}

/// Writes the lists in a worker. Returns false if they are current.
fn write_unless_equal(path: &Path, content: &[u8]) -> Result<bool, Diagnostic> {
    let present = Zeroizing::new(std::fs::read(path).unwrap_or_default());
    if *present == content {
        return Ok(false);
    }
    check_only_lists(path, &present)?;
    data_file::write_public(path, content).map(|()| true).map_err(|error| with_hint(error.explain(), true))
}

/// Writes the lists in `certus deliver`. Returns false if they are current.
fn replace_unless_equal(path: &Path, content: &[u8]) -> Result<bool, Diagnostic> {
    let failed = |error| with_hint(cannot("write", path, error), false);
    let path = std::path::absolute(path).map_err(failed)?;
    let (parent, name) =
        path.parent().zip(path.file_name()).ok_or_else(|| failed(io::ErrorKind::IsADirectory.into()))?;
    let dir = make(parent).map_err(failed)?;
    let access = match dir.read(name, pem::TEXT_BYTES_MAX as u64).map_err(failed)? {
        Some((present, _)) if *present == content => return Ok(false),
        Some((present, old)) => {
            check_only_lists(&path, &present)?;
            Access { mode: old.mode() & 0o666, owner: Some(old.uid()), group: Some(old.gid()) }
        }
        None => Access::mode(PUBLIC_MODE),
    };
    dir.replace(name, content, access).map(|()| true).map_err(failed)
}

/// Refuses a file with other PEM blocks than lists, so that a mistyped path destroys no key.
fn check_only_lists(path: &Path, present: &[u8]) -> Result<(), Diagnostic> {
    let blocks = pem::decode(std::str::from_utf8(present).unwrap_or_default()).unwrap_or_default();
    if blocks.iter().all(|block| block.label == pem::X509_CRL) {
        return Ok(());
    }
    let message = format!("{} contains a key or a certificate", path.display());
    Err(Diagnostic::new(error_code::ALREADY_EXISTS, message).hint("choose another file for `publish.crl`"))
}

fn set_written(last: &mut Files, content: String) {
    last.content = Some(content);
    last.is_new = true;
}

impl Format {
    const fn file(self) -> &'static str {
        match self {
            Format::Pem => "tls.pem",
            Format::Pkcs12 => "tls.p12",
            Format::TrustStore => "truststore.p12",
        }
    }

    fn encode(
        self,
        material: &Material<'_>,
        password: &Passphrase,
    ) -> Result<Zeroizing<Vec<u8>>, Diagnostic> {
        let container = match self {
            Format::Pem => return Ok(combined(material.certified)?.as_bytes().to_vec().into()),
            Format::Pkcs12 => {
                let chain = material.certified.chain.iter().map(|der| Certificate::from_der(der));
                let chain = chain.collect::<Result<Vec<_>, _>>()?;
                pkcs12::write(ALIAS, &material.certified.key, &chain, password)
            }
            Format::TrustStore => {
                let named = |root: &Certificate| (format!("certus-{}", root.fingerprint()), root.clone());
                pkcs12::write_trust(&material.roots.iter().map(named).collect::<Vec<_>>(), password)
            }
        };
        container.map(Zeroizing::new).map_err(Diagnostic::from)
    }
}

fn password(file: &Path, is_worker: bool) -> Result<Passphrase, Diagnostic> {
    let read = || {
        if !is_worker {
            return read_trusted(file, PASSWORD_FILE_BYTES_MAX);
        }
        let file = file.canonicalize()?;
        let (parent, name) = file.parent().zip(file.file_name()).ok_or(io::ErrorKind::IsADirectory)?;
        Ok(Directory::open(parent)?.read(name, PASSWORD_FILE_BYTES_MAX)?.ok_or(io::ErrorKind::NotFound)?.0)
    };
    let hint =
        "write the password into `password_file`; for `certus deliver`, only root may be able to change it";
    let bytes = read().map_err(|error| cannot("read", file, error).hint(hint))?;
    Passphrase::from_file(&bytes).ok().filter(|password| !password.is_empty()).ok_or_else(|| {
        Diagnostic::new(error_code::PASSPHRASE_NEEDED, format!("{} contains no password", file.display()))
            .hint(hint)
    })
}

fn cannot(verb: &'static str, path: &Path, error: io::Error) -> Diagnostic {
    FileError::io(verb, path, error).explain()
}

/// Replaces the hint of an error in a program's directory.
fn with_hint(why: Diagnostic, is_worker: bool) -> Diagnostic {
    let hint = match (why.code, is_worker) {
        (error_code::ALREADY_EXISTS, _) => {
            "Certus replaces only its own files: move that one away, or choose another `dir`"
        }
        (_, true) => {
            "check the free space (df) and the worker's rights (ls -ld); `certus deliver` writes as root"
        }
        (_, false) => "check the free space (df) and the path (namei -l)",
    };
    why.hint(hint)
}
