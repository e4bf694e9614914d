//! Reads the paths of a CA from a configuration of `openssl ca`, whose database may be anywhere.
//!
//! The fuzz target `openssl_config` includes this file.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use crate::read::read_bytes;

/// The limit on the files that a configuration includes. It may include itself.
const INCLUDES_MAX: usize = 16;
/// The length limit of a value. Each expansion can double it.
const VALUE_BYTES_MAX: usize = 4096;

/// The files of one section of a configuration.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ConfiguredCa {
    pub(super) certificate: PathBuf,
    /// As it is written, if it has an unknown variable.
    pub(super) database: PathBuf,
    pub(super) private_key: Option<PathBuf>,
    pub(super) new_certs_dir: Option<PathBuf>,
}

/// Returns the CAs of the configuration in `file` whose certificates exist.
///
/// Relative paths begin where OpenSSL was run. That is taken to be the nearest directory above the file from which the
/// certificate is found.
pub(super) fn configured_cas(file: &Path) -> Vec<ConfiguredCa> {
    let locate = |ca: ConfiguredCa| {
        let base = file.ancestors().skip(1).find(|base| base.join(&ca.certificate).is_file())?;
        Some(ConfiguredCa {
            certificate: base.join(ca.certificate),
            database: base.join(ca.database),
            private_key: ca.private_key.map(|key| base.join(key)),
            new_certs_dir: ca.new_certs_dir.map(|dir| base.join(dir)),
        })
    };
    let mut includes_left = INCLUDES_MAX;
    parse(&with_includes(file, &mut includes_left)).into_iter().filter_map(locate).collect()
}

/// Returns the text of a configuration with that of the files which it includes. Unreadable ones are empty.
fn with_includes(file: &Path, left: &mut usize) -> String {
    let bytes = read_bytes(file).unwrap_or_default();
    let mut text = String::new();
    for line in String::from_utf8_lossy(&bytes).lines() {
        let name = line.trim().strip_prefix(".include").map(|name| name.trim_matches([' ', '\t', '=', '"']));
        match name
            .and_then(|name| file.ancestors().skip(1).map(|base| base.join(name)).find(|path| path.is_file()))
        {
            Some(included) if *left > 0 => {
                *left -= 1;
                text += &with_includes(&included, left);
            }
            _ => text.extend([line, "\n"]),
        }
    }
    text
}

pub(super) fn parse(text: &str) -> Vec<ConfiguredCa> {
    let mut values: HashMap<(&str, &str), String> = HashMap::new();
    let mut sections = vec!["default"];
    let mut section = "default";
    for line in text.lines().map(|line| line.split('#').next().unwrap_or_default().trim()) {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name.trim();
            sections.extend((!sections.contains(&section)).then_some(section));
        } else if let Some((key, value)) = line.split_once('=') {
            let value = expand(value.trim(), section, &values).unwrap_or_else(|| value.trim().to_owned());
            values.insert((section, key.trim()), value);
        }
    }
    let ca_of = |section: &str| {
        let path = |key| values.get(&(section, key)).or(values.get(&("default", key))).map(PathBuf::from);
        Some(ConfiguredCa {
            database: values.get(&(section, "database"))?.into(),
            certificate: path("certificate")?,
            private_key: path("private_key"),
            new_certs_dir: path("new_certs_dir"),
        })
    };
    sections.into_iter().filter_map(ca_of).collect()
}

/// Expands `$name`, `${name}` and `$section::name`, as config(5) describes. `None` for an unknown name, such as that of
/// an environment variable.
fn expand(value: &str, section: &str, values: &HashMap<(&str, &str), String>) -> Option<String> {
    let mut parts = value.split('$');
    let mut expanded = parts.next()?.to_owned();
    for part in parts {
        let is_end = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | ':');
        let (name, rest) = match part.strip_prefix(['{', '(']) {
            Some(inner) => inner.split_once(['}', ')'])?,
            None => part.split_at(part.find(is_end).unwrap_or(part.len())),
        };
        let key = name.split_once("::").unwrap_or((section, name));
        expanded += values.get(&key).or(values.get(&("default", key.1)))?;
        expanded += rest;
        if expanded.len() > VALUE_BYTES_MAX {
            return None;
        }
    }
    Some(expanded.replace('"', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_the_section_and_of_the_default_section_are_expanded() {
        let text = "ca = root # the name\r\n[ one ]\ndir = \"/srv/my ca\"\ndatabase = $dir/db/${ca}.db\n\
                    certificate=$(dir)/$ca.crt\n[two]\ndatabase=$one::dir/2\ncertificate=c\nnew_certs_dir=new\n\
                    [three]\ndatabase=$ENV::PKI/index.txt\ncertificate=c\n";
        let ca = |certificate: &str, database: &str, new: Option<&str>| ConfiguredCa {
            certificate: certificate.into(),
            database: database.into(),
            private_key: None,
            new_certs_dir: new.map(PathBuf::from),
        };
        let expected = [
            ca("/srv/my ca/root.crt", "/srv/my ca/db/root.db", None),
            ca("c", "/srv/my ca/2", Some("new")),
            ca("c", "$ENV::PKI/index.txt", None),
        ];
        assert_eq!(parse(text), expected);
    }

    #[test]
    fn a_value_cannot_grow_without_limit() {
        let text = format!("a=x\n{}database=$a\ncertificate=c\n", "a=$a$a\n".repeat(100));
        assert!(parse(&text)[0].database.as_os_str().len() <= VALUE_BYTES_MAX);
    }
}
