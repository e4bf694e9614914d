//! Where the revocations of each imported CA came from, and the file in which a CA directory remembers that.

use std::collections::BTreeMap;

use certus_pki::{Diagnostic, Sha256};

use super::{NAMED_MAX, unusable};
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::ledger::{escaped, unescaped};
use crate::read::read_bytes;

/// The file with one line for each CA that an import has seen. It is not in the ledger, because older versions refuse a
/// ledger with another kind of line.
pub(crate) const ORIGINS: &str = "ca.origins";
const SEEN: &str = "seen";

/// The origin of a CA's revocations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The SHA-256 of the CA's key, or of its name if its certificate is missing.
    pub key_hash: Sha256,
    /// The CA's subject.
    pub subject: String,
    /// The databases, mounts and lists that were read.
    pub from: Vec<String>,
    /// The reason why the CA may have revoked more.
    pub gap: Option<Gap>,
}

/// The reason why revocations of a CA are unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub(crate) kind: GapKind,
    /// The reason as text.
    pub why: String,
}

/// The kinds of gaps. The user accepts each kind once for each CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GapKind {
    /// Nothing shows that the CA has ever kept a record.
    NoRecord,
    MissingDatabase,
    MissingRows,
    ExpiredList,
    MissingCa,
}

impl GapKind {
    const ALL: [GapKind; 5] = [
        GapKind::NoRecord,
        GapKind::MissingDatabase,
        GapKind::MissingRows,
        GapKind::ExpiredList,
        GapKind::MissingCa,
    ];

    const fn as_str(self) -> &'static str {
        match self {
            GapKind::NoRecord => "no-record",
            GapKind::MissingDatabase => "missing-database",
            GapKind::MissingRows => "missing-rows",
            GapKind::ExpiredList => "expired-list",
            GapKind::MissingCa => "missing-ca",
        }
    }
}

impl Origin {
    /// Returns true if there is a gap of another kind than an `earlier` import has recorded for this CA.
    pub(super) fn has_new_gap(&self, earlier: &[Origin]) -> bool {
        let kind = |origin: &Origin| origin.gap.as_ref().map(|gap| gap.kind);
        self.gap.is_some()
            && !earlier.iter().any(|one| one.key_hash == self.key_hash && kind(one) == kind(self))
    }

    fn line(&self) -> String {
        let (state, why) = self.gap.as_ref().map_or((SEEN, ""), |gap| (gap.kind.as_str(), &gap.why));
        format!("{}\t{state}\t{}\t{}\n", self.key_hash, escaped(&self.subject), escaped(why))
    }

    fn parse(line: &str) -> Option<Origin> {
        let [key_hash, state, subject, why] = line.split('\t').collect::<Vec<_>>()[..] else { return None };
        let gap = match GapKind::ALL.into_iter().find(|kind| kind.as_str() == state) {
            Some(kind) => Some(Gap { kind, why: unescaped(why)? }),
            None if state == SEEN => None,
            None => return None,
        };
        Some(Origin { key_hash: key_hash.parse().ok()?, subject: unescaped(subject)?, from: Vec::new(), gap })
    }
}

/// Returns the content of the file. A `new` origin replaces the earlier one of its CA.
pub(super) fn file_content(earlier: &[Origin], new: &[Origin]) -> String {
    let lines: BTreeMap<Sha256, String> =
        earlier.iter().chain(new).map(|one| (one.key_hash, one.line())).collect();
    lines.into_values().collect()
}

/// Returns the error for gaps that the user has not accepted.
pub(super) fn unknown_error(origins: &[&Origin], is_vault: bool) -> Diagnostic {
    let message = match origins {
        [only] => format!("the revocations of {} are unknown", only.subject),
        several => format!("the revocations of {} CAs are unknown", several.len()),
    };
    let named = origins.iter().take(NAMED_MAX).filter_map(|origin| Some((origin, origin.gap.as_ref()?)));
    let why = named.fold(unusable(message), |why, (ca, gap)| {
        // A CA that got a new key has kept its name.
        let key = if gap.kind == GapKind::MissingCa {
            String::new()
        } else {
            format!(", key {}", ca.key_hash.short())
        };
        why.fact("CA", format!("{}{key}: {}", ca.subject, gap.why))
    });
    let way = match is_vault {
        true => {
            "use a Vault token that may list MOUNT/certs of each mount. For a CA that is offline or in another namespace, let it sign a new CRL, and add that with --crl FILE"
        }
        false => {
            "add the CA's directory with --certs DIR, its database with --index FILE, or its current CRL with --crl FILE"
        }
    };
    why.hint(format!("{way}. If it has revoked nothing else, add --accept-unknown-revocations"))
}

impl CaDir {
    /// Returns the CAs that imports have seen, with the gaps that the user has accepted.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn origins(&self) -> Result<Vec<Origin>, CaDirError> {
        if !self.has(ORIGINS) {
            return Ok(Vec::new());
        }
        let path = self.file(ORIGINS);
        let bytes = read_bytes(&path)?;
        let damaged = |index: usize| {
            let why = unusable(format!("line {} of {} is damaged", index + 1, path.display()));
            why.hint("delete the file, and import again").into()
        };
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
        lines.map(|(index, line)| Origin::parse(line).ok_or_else(|| damaged(index))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(kind: Option<GapKind>) -> Origin {
        let gap = kind.map(|kind| Gap { kind, why: "a\tb".to_owned() });
        Origin { key_hash: Sha256::of(b"key"), subject: "CN=a,O=b\n".to_owned(), from: Vec::new(), gap }
    }

    #[test]
    fn every_state_is_written_and_read() {
        for origin in GapKind::ALL.map(Some).into_iter().chain([None]).map(origin) {
            assert_eq!(Origin::parse(origin.line().trim_end_matches('\n')), Some(origin));
        }
    }

    #[test]
    fn only_a_new_kind_of_gap_must_be_accepted() {
        use GapKind::{MissingDatabase, MissingRows, NoRecord};
        for (earlier, now, is_new) in [
            (None, Some(NoRecord), true),
            (Some(None), Some(NoRecord), true),
            (Some(Some(MissingRows)), Some(MissingRows), false),
            (Some(Some(MissingRows)), Some(MissingDatabase), true),
            (Some(Some(NoRecord)), None, false),
        ] {
            assert_eq!(
                origin(now).has_new_gap(earlier.map(origin).as_slice()),
                is_new,
                "{earlier:?} {now:?}"
            );
        }
    }
}
