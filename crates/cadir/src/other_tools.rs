//! The file names of other tools: for the certificate of a CA, the key of a certificate, lists and databases.

mod config;
mod lists;
mod search;
mod tool;

use std::path::{Path, PathBuf};

use certus_pki::{Certificate, Diagnostic, error_code, reader};

use crate::error::CaDirError;
use crate::index::{DamagedRow, IndexRow, is_index, read_index};
use crate::layout::{LEDGER, Pair};
use crate::read::{read_bytes, read_certificates, read_large};
pub(crate) use lists::{is_list_of, number_of, revocations_in};
pub(crate) use search::{Found, Scope};
pub use tool::Tool;

/// The names of CA certificates in cfssl, mkcert, minica, and in openssl's scripts and guides.
const CA_NAMES: [&str; 7] =
    ["ca.pem", "rootCA.pem", "minica.pem", "cacert.pem", "ca.cert.pem", "rootCA.crt", "root_ca.crt"];

/// The directory to which easy-rsa moves revoked certificates.
pub(crate) const REVOKED_FILES: &str = "revoked/certs_by_serial";

/// The names of the directory below a CA in which guides for OpenSSL keep its database.
pub(crate) const DATABASE_DIRS: [&str; 3] = ["db", "database", "data"];

/// Returns the files of the CA in a directory without a layout of ours.
pub(crate) fn root_in(dir: &Path) -> Option<Pair> {
    let cert = CA_NAMES.into_iter().find(|name| ca_in(&dir.join(name)).is_some())?;
    Some(Pair { cert: cert.to_owned(), key: key_of(dir, cert) })
}

/// Returns the CA certificate at the beginning of a file.
pub(crate) fn ca_in(path: &Path) -> Option<Certificate> {
    read_certificates(path).ok()?.into_iter().next().filter(|certificate| certificate.is_ca)
}

/// Returns the path of the key for this certificate file, or its usual path if there is none.
pub fn key_beside(cert: &Path) -> PathBuf {
    let dir = cert.parent().unwrap_or(Path::new(""));
    dir.join(key_of(dir, &cert.file_name().unwrap_or_default().to_string_lossy()))
}

/// Returns the file of a certificate's key, relative to the directory of the certificate: the first that
/// exists, or else the usual one.
pub(crate) fn key_of(dir: &Path, cert: &str) -> String {
    let mut names = key_names(cert);
    let found = names.iter().position(|name| dir.join(name).exists()).unwrap_or(0);
    names.swap_remove(found)
}

/// Returns the possible file names of a certificate's key. The usual one comes first.
pub(crate) fn key_names(cert: &str) -> Vec<String> {
    let endings = [".pem", ".crt", ".cer"];
    let (stem, ending) = endings
        .iter()
        .find_map(|ending| Some((cert.strip_suffix(ending)?, *ending)))
        .unwrap_or((cert, ".crt"));
    let bare = ["-cert", ".cert", "_cert"].iter().find_map(|end| stem.strip_suffix(end)).unwrap_or(stem);
    let mut names = match ending {
        // cfssl, mkcert, minica.
        ".pem" => vec![format!("{bare}-key.pem"), format!("{bare}.key")],
        _ => vec![format!("{bare}.key"), format!("{bare}-key.pem")],
    };
    names.extend([format!("{bare}.key.pem"), format!("{bare}_key")]);
    // easy-rsa, and the scripts of openssl.
    names.extend([format!("private/{bare}.key"), format!("private/{bare}.key.pem")]);
    // The OpenSSL PKI tutorial has a directory beside each certificate.
    names.push(format!("{bare}/private/{bare}.key"));
    match bare {
        "cacert" => names.push("private/cakey.pem".to_owned()),
        // minica and certbot have a directory for each name.
        "cert" | "fullchain" => names.extend(["key.pem".to_owned(), "privkey.pem".to_owned()]),
        _ => {}
    }
    names
}

/// Returns the directory with the database of the CA whose certificate is in `dir`. step-ca and most guides for openssl
/// keep that in `certs`.
pub(crate) fn home_of(dir: &Path) -> &Path {
    let is_home =
        |home: &&Path| ["index.txt", "private", "secrets", "db"].iter().any(|name| home.join(name).exists());
    dir.parent()
        .filter(|_| dir.ends_with("certs") && !dir.join("ca.key").exists())
        .filter(is_home)
        .unwrap_or(dir)
}

/// Returns true if the certificate of a CA is among the CA's own files, and no copy elsewhere.
pub fn is_at_home(cert: &Path) -> bool {
    let cert = std::path::absolute(cert).unwrap_or_else(|_| cert.to_owned());
    let home = home_of(cert.parent().unwrap_or(&cert));
    key_beside(&cert).exists()
        || cert.with_file_name(LEDGER).exists()
        || has_used_openssl(home)
        || openssl_home_of(&cert).is_some()
}

/// Returns the directory of `openssl ca` or easy-rsa that has a file, as `pki` for `pki/private/ca.key`.
pub(crate) fn openssl_home_of(file: &Path) -> Option<PathBuf> {
    let file = file.canonicalize().ok()?;
    let dir = file.parent()?;
    let above = dir.parent().filter(|_| ["private", "certs"].iter().any(|name| dir.ends_with(name)));
    [dir].into_iter().chain(above).find(|home| has_used_openssl(home)).map(Path::to_owned)
}

/// Returns true if `openssl ca` or easy-rsa has run in this directory, so that there was a database.
pub(crate) fn has_used_openssl(home: &Path) -> bool {
    let signs = [
        "index.txt",
        "index.txt.attr",
        "index.txt.old",
        "serial.old",
        "newcerts",
        "certs_by_serial",
        "db/serial",
    ];
    signs.iter().any(|name| home.join(name).exists())
}

/// Returns the paths of a directory's entries in order.
pub(crate) fn files_in(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut all =
        std::fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    all.sort_unstable();
    Ok(all)
}

/// Returns true for the names of revocation lists: `ca.crl`, `crl.pem`, `ca.crl.pem`, `my-crl.der`.
pub(crate) fn is_list_name(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let stem = [".pem", ".der", ".b64"].iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(&name);
    let is_list = stem == "crl" || [".crl", "-crl", "_crl"].iter().any(|ending| stem.ends_with(ending));
    is_list && !name.starts_with('.')
}

fn has_attributes(index: &Path) -> bool {
    let mut path = index.as_os_str().to_owned();
    path.push(".attr");
    Path::new(&path).is_file()
}

/// Reads a database of openssl. Another text with its name has no rows.
pub(crate) fn index_in(path: &Path) -> Result<Vec<IndexRow>, CaDirError> {
    let bytes = read_large(path)?;
    if !is_index(&bytes) && !has_attributes(path) {
        return Ok(Vec::new());
    }
    read_index(&bytes).map_err(|DamagedRow { line, why }| {
        let why = Diagnostic::new(
            error_code::IMPORT,
            format!("line {line} of {} is damaged: {why}", path.display()),
        );
        why.hint("repair the line; openssl keeps the previous version of the file with the ending .old")
            .into()
    })
}

/// Returns the last CRL number of the CA with this database. `crlnumber` has the next one.
pub(crate) fn last_list_number(index: &Path) -> Option<u64> {
    let bytes = read_bytes(&index.with_file_name("crlnumber")).ok()?;
    let next = u64::from_str_radix(reader::text(&bytes).ok()?.trim(), 16).ok()?;
    next.checked_sub(1).filter(|last| (1..u64::MAX / 2).contains(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_other_tools_are_found() {
        for (cert, key) in [
            ("ca.pem", "ca-key.pem"),
            ("rootCA.pem", "rootCA-key.pem"),
            ("minica.pem", "minica-key.pem"),
            ("ca-cert.pem", "ca-key.pem"),
            ("ca.crt", "ca.key"),
            ("ca.crt", "private/ca.key"),
            ("cacert.pem", "private/cakey.pem"),
            ("ca.cert.pem", "ca.key.pem"),
            ("root_ca.crt", "root_ca_key"),
            ("cert.pem", "key.pem"),
        ] {
            let temp = tempfile::tempdir().unwrap();
            std::fs::create_dir(temp.path().join("private")).unwrap();
            std::fs::write(temp.path().join(key), "").unwrap();
            assert_eq!(key_of(temp.path(), cert), key, "{cert}");
        }
        let empty = tempfile::tempdir().unwrap();
        assert_eq!([key_of(empty.path(), "ca.crt"), key_of(empty.path(), "x.pem")], ["ca.key", "x-key.pem"]);
    }
}
