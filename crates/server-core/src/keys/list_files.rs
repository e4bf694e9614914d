//! The files of CRLs in a manager's directory. Their names are the hash of the CA's key and an extension; their content is DER.

use std::path::{Path, PathBuf};
use std::{fs, io};

use certus_os::files::replace::{Replacement, SECRET_MODE};
use certus_pki::Sha256;

pub const DIR: &str = "lists";
pub const LONG: &str = "crl";
pub const SHORT: &str = "short";
pub const RESPONDER: &str = "ocsp";

pub fn write(dir: &Path, ca: &Sha256, extension: &str, der: &[u8]) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    Replacement::by_only_writer(&path_of(dir, ca, extension)).write(der, SECRET_MODE)
}

pub fn path_of(dir: &Path, ca: &Sha256, extension: &str) -> PathBuf {
    dir.join(format!("{ca}.{extension}"))
}
