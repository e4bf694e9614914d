//! The ledger: an append-only text file with one line for each action of a certificate authority.
//!
//! Tabs separate the columns. The last column is a checksum of the others, so that an incomplete line is
//! detected.

use std::fmt::Write as _;
use std::str::FromStr;

use certus_pki::{Certificate, Reason, Serial, Sha256, Subject, UnixTime, Usage};

use crate::layout::{Layout, Pair, Role};

/// The first column of the first line. The version of the format follows.
const MAGIC: &str = "certus-ca";
const VERSION: &str = "1";
/// The digits of the SHA-256 at the end of a line. A damaged line passes once in 2^32.
const CHECK_DIGITS: usize = 8;

/// A record of the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The first line: when the ledger was created, and the layout of file names.
    Begun {
        /// The time.
        at: UnixTime,
        /// The layout.
        layout: Layout,
    },
    /// A CA certificate: a root, an issuer, or a cross-certificate between two roots.
    Authority(Issued),
    /// A leaf certificate.
    Leaf(Issued),
    /// A revocation.
    Revoked(Revoked),
    /// A key that was reported as compromised. It is never certified again.
    Compromised {
        /// The time of the report.
        at: UnixTime,
        /// The SHA-256 of the key.
        key: Sha256,
    },
    /// A cluster has adopted the CA without a cross-certificate.
    Adopted {
        /// The time.
        at: UnixTime,
    },
    /// A revocation list. Its number is never used again.
    List {
        /// The time of issue.
        at: UnixTime,
        /// The SHA-256 of the issuer's key.
        issuer: Sha256,
        /// The CRL number (RFC 5280 5.2.3).
        number: u64,
        /// The CRL's nextUpdate.
        next_update: UnixTime,
    },
    /// A step of a root rotation.
    Rotation {
        /// The time.
        at: UnixTime,
        /// The completed step.
        phase: Phase,
    },
}

/// An issued certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issued {
    /// The time of issue.
    pub at: UnixTime,
    /// The certificate's serial number.
    pub serial: Serial,
    /// The SHA-256 of the issuer's key.
    pub issuer: Sha256,
    /// The certificate's role.
    pub role: Role,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// The subject's common name.
    pub name: String,
    /// The alternative names: `dns:…`, `ip:…`, `email:…`, `uri:…`.
    pub names: Vec<String>,
    /// The certificate's file, relative if it is in the directory. Empty if it was written to standard
    /// output.
    pub file: String,
    /// The SHA-256 of the certified key, if the record has it.
    pub key: Option<Sha256>,
}

/// A revoked certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revoked {
    /// The time of the revocation.
    pub at: UnixTime,
    /// The certificate's serial number.
    pub serial: Serial,
    /// The SHA-256 of the issuer's key.
    pub issuer: Sha256,
    /// The reason.
    pub reason: Reason,
    /// The end of the certificate's validity.
    pub not_after: UnixTime,
}

/// The steps of a root rotation in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The next root was created and cross-signed. Peers should trust both roots.
    Prepared,
    /// The next root signs.
    Activated,
    /// The old root was removed from the bundle.
    Finished,
}

impl Phase {
    const ALL: [Phase; 3] = [Phase::Prepared, Phase::Activated, Phase::Finished];

    /// Returns the step as text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Phase::Prepared => "prepared",
            Phase::Activated => "activated",
            Phase::Finished => "finished",
        }
    }
}

impl Record {
    /// Returns the record of a CA certificate.
    pub(crate) fn authority(
        role: Role,
        certificate: &Certificate,
        issuer: Sha256,
        files: &Pair,
        at: UnixTime,
    ) -> Record {
        Record::Authority(Issued {
            at,
            serial: certificate.serial,
            issuer,
            role,
            not_after: certificate.not_after,
            name: certificate.common_name().to_owned(),
            names: Vec::new(),
            file: files.cert.clone(),
            key: Some(certificate.key_hash()),
        })
    }

    /// Returns the line with its line end.
    pub fn line(&self) -> String {
        let mut line = String::new();
        match self {
            Record::Begun { at, layout } => {
                let columns = [MAGIC, VERSION, &at.to_string(), layout.as_str()];
                line.push_str(&columns.join("\t"));
            }
            Record::Authority(issued) => issued.write("ca", &mut line),
            Record::Leaf(issued) => issued.write("cert", &mut line),
            Record::Revoked(revoked) => {
                let Revoked { at, serial, issuer, reason, not_after } = revoked;
                let _ = write!(line, "revoked\t{at}\t{serial}\t{issuer}\t{reason}\t{not_after}");
            }
            Record::Compromised { at, key } => {
                let _ = write!(line, "compromised\t{at}\t{key}");
            }
            Record::Adopted { at } => {
                let _ = write!(line, "adopted\t{at}");
            }
            Record::List { at, issuer, number, next_update } => {
                let _ = write!(line, "crl\t{at}\t{issuer}\t{number}\t{next_update}");
            }
            Record::Rotation { at, phase } => {
                let _ = write!(line, "rotation\t{at}\t{}", phase.as_str());
            }
        }
        let check = checksum(&line);
        let _ = writeln!(line, "\t{check}");
        line
    }

    /// Parses a line without its line end.
    ///
    /// # Errors
    /// The line is damaged, or of a newer format.
    pub fn parse(line: &str) -> Result<Record, BadLine> {
        let (body, actual) = line.rsplit_once('\t').ok_or(BadLine::Damaged("it has no columns"))?;
        let columns: Vec<&str> = body.split('\t').collect();
        if let [MAGIC, version, ..] = columns[..]
            && version != VERSION
        {
            return Err(BadLine::Newer(version.to_owned()));
        }
        if checksum(body) != actual {
            return Err(BadLine::Damaged("its checksum is wrong"));
        }
        read(&columns).ok_or(BadLine::Damaged("a column has an invalid value"))
    }
}

impl Issued {
    /// Returns the record of a certificate that another tool issued, without a file.
    pub(crate) fn of(cert: &Certificate, issuer: Sha256) -> Issued {
        let names = cert.details().map(|details| details.names).unwrap_or_default();
        let common_name =
            Subject::from_der(&cert.subject_der).ok().and_then(|subject| subject.first_common_name());
        let first_name = || Some(names.first()?.split_once(':')?.1.to_owned());
        Issued {
            at: cert.not_before,
            serial: cert.serial,
            issuer,
            role: match cert.usage {
                _ if cert.key_hash() == issuer => Role::Root,
                _ if cert.is_ca => Role::Issuer,
                Usage { server: true, client: false } => Role::Server,
                Usage { server: false, client: true } => Role::Client,
                _ => Role::Agent,
            },
            not_after: cert.not_after,
            name: common_name.or_else(first_name).unwrap_or_else(|| cert.subject.clone()),
            names,
            file: String::new(),
            key: Some(cert.key_hash()),
        }
    }

    /// Returns true if both records describe one certificate. Other tools may repeat a serial number.
    pub fn is_same(&self, other: &Issued) -> bool {
        (self.issuer, self.serial, self.not_after, &self.name, &self.names)
            == (other.issuer, other.serial, other.not_after, &other.name, &other.names)
    }

    /// Returns true if this is the record of `ca`, and Certus has made its key. The record of another tool's CA has the time
    /// of notBefore, which Certus backdates.
    pub(crate) fn is_creation_of(&self, ca: &Certificate) -> bool {
        (self.serial, self.not_after) == (ca.serial, ca.not_after) && self.at != ca.not_before
    }

    fn write(&self, kind: &str, line: &mut String) {
        let Issued { at, serial, issuer, role, not_after, name, names, file, key } = self;
        let names: Vec<String> = names.iter().map(|name| escaped(name)).collect();
        let name = escaped(name);
        let names = names.join(",");
        let file = escaped(file);
        let role = role.as_str();
        let _ =
            write!(line, "{kind}\t{at}\t{serial}\t{issuer}\t{role}\t{not_after}\t{name}\t{names}\t{file}");
        if let Some(key) = key {
            let _ = write!(line, "\t{key}");
        }
    }

    fn read(columns: &[&str]) -> Option<Issued> {
        let [at, serial, issuer, role, not_after, name, names, file, ref key @ ..] = *columns else {
            return None;
        };
        let key = match key {
            [] => None,
            [key] => Some(key.parse().ok()?),
            _ => return None,
        };
        let names = names.split(',').filter(|name| !name.is_empty()).map(unescaped);
        Some(Issued {
            at: parse_time(at)?,
            serial: serial.parse().ok()?,
            issuer: issuer.parse().ok()?,
            role: role.parse().ok()?,
            not_after: parse_time(not_after)?,
            name: unescaped(name)?,
            names: names.collect::<Option<Vec<_>>>()?,
            file: unescaped(file)?,
            key,
        })
    }
}

/// A line that cannot be parsed.
#[derive(Debug, PartialEq, Eq)]
pub enum BadLine {
    /// The ledger has this newer version.
    Newer(String),
    /// The line has this flaw.
    Damaged(&'static str),
}

/// Parses all records of a ledger. A last line without a line end was not completed, and is ignored.
pub(crate) fn records(text: &str) -> impl Iterator<Item = (usize, Result<Record, BadLine>)> {
    let whole = text.rfind('\n').map_or("", |end| &text[..=end]);
    // Git may check the file out with CRLF.
    let lines = whole.lines().enumerate().filter(|(_, line)| !line.is_empty());
    lines.map(|(index, line)| (index + 1, Record::parse(line)))
}

fn read(columns: &[&str]) -> Option<Record> {
    match *columns {
        [MAGIC, _, at, layout] => Some(Record::Begun { at: parse_time(at)?, layout: layout.parse().ok()? }),
        ["ca", ref rest @ ..] => Issued::read(rest).map(Record::Authority),
        ["cert", ref rest @ ..] => Issued::read(rest).map(Record::Leaf),
        ["revoked", at, serial, issuer, reason, not_after] => Some(Record::Revoked(Revoked {
            at: parse_time(at)?,
            serial: serial.parse().ok()?,
            issuer: issuer.parse().ok()?,
            reason: Reason::from_str(reason).ok()?,
            not_after: parse_time(not_after)?,
        })),
        ["compromised", at, key] => Some(Record::Compromised { at: parse_time(at)?, key: key.parse().ok()? }),
        ["adopted", at] => Some(Record::Adopted { at: parse_time(at)? }),
        ["crl", at, issuer, number, next_update] => Some(Record::List {
            at: parse_time(at)?,
            issuer: issuer.parse().ok()?,
            number: number.parse().ok()?,
            next_update: parse_time(next_update)?,
        }),
        ["rotation", at, phase] => {
            let phase = Phase::ALL.into_iter().find(|known| known.as_str() == phase)?;
            Some(Record::Rotation { at: parse_time(at)?, phase })
        }
        _ => None,
    }
}

fn checksum(body: &str) -> String {
    let mut digits = Sha256::of(body.as_bytes()).to_string();
    digits.truncate(CHECK_DIGITS);
    digits
}

/// Escapes tabs, line ends and commas, so that a text fits into a column or a list.
pub(crate) fn escaped(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() || matches!(c, '%' | ',') {
            let mut bytes = [0; 4];
            for byte in c.encode_utf8(&mut bytes).bytes() {
                let _ = write!(safe, "%{byte:02x}");
            }
        } else {
            safe.push(c);
        }
    }
    safe
}

pub(crate) fn unescaped(text: &str) -> Option<String> {
    if !text.contains('%') {
        return Some(text.to_owned());
    }
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        if *first == b'%' {
            let digits = std::str::from_utf8(after.get(..2)?).ok()?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            rest = &after[2..];
        } else {
            bytes.push(*first);
            rest = after;
        }
    }
    String::from_utf8(bytes).ok()
}

/// Parses a time in the format of [`UnixTime`], `2026-11-22T14:03:10Z`, and no other.
fn parse_time(text: &str) -> Option<UnixTime> {
    // The last days of 9999, which mean "no expiry" (RFC 5280 4.1.2.5), are written in seconds.
    if let Some(secs) = text.strip_suffix("s after 1970") {
        return secs.parse().ok().map(UnixTime::from_secs);
    }
    let bytes = text.as_bytes();
    let shape = bytes.len() == 20
        && [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':'), (19, b'Z')]
            .iter()
            .all(|(at, sign)| bytes[*at] == *sign);
    if !shape {
        return None;
    }
    let number = |range: std::ops::Range<usize>| {
        bytes[range]
            .iter()
            .try_fold(0i64, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0')))
    };
    let year = number(0..4)?;
    let month = number(5..7)?;
    let day = number(8..10)?;
    let hour = number(11..13)?;
    let minute = number(14..16)?;
    let second = number(17..19)?;
    let sane =
        (1..=12).contains(&month) && (1..=31).contains(&day) && hour < 24 && minute < 60 && second < 61;
    sane.then(|| {
        UnixTime::from_secs(days_since_epoch(year, month, day) * 86_400 + hour * 3600 + minute * 60 + second)
    })
}

/// Returns the days since 1970-01-01. Years begin in March, so that the leap day is the last.
fn days_since_epoch(year: i64, month: i64, day: i64) -> i64 {
    let year = if month > 2 { year } else { year - 1 };
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issued() -> Issued {
        Issued {
            at: UnixTime::from_secs(1_800_000_000),
            serial: Serial::from_random([7; 16]),
            issuer: Sha256::of(b"issuer"),
            role: Role::Server,
            not_after: UnixTime::from_secs(4_102_444_800),
            name: "Ünï, a\tb 100%\n".into(),
            names: vec!["dns:a.b".into(), "uri:x,y".into()],
            file: "host-a/server.crt".into(),
            key: Some(Sha256::of(b"key")),
        }
    }

    fn all() -> Vec<Record> {
        let at = UnixTime::from_secs(951_782_400);
        let (serial, issuer) = (Serial::from_random([9; 16]), Sha256::of(b"x"));
        vec![
            Record::Begun { at, layout: Layout::Fleet },
            Record::Authority(issued()),
            Record::Leaf(Issued { names: Vec::new(), file: String::new(), key: None, ..issued() }),
            Record::Compromised { at, key: issuer },
            Record::Adopted { at },
            Record::Revoked(Revoked { at, serial, issuer, reason: Reason::KeyCompromise, not_after: at }),
            Record::List { at, issuer, number: 3, next_update: at },
            Record::Rotation { at, phase: Phase::Activated },
        ]
    }

    #[test]
    fn every_record_is_written_and_read() {
        for record in all() {
            let line = record.line();
            assert_eq!(line.matches('\n').count(), 1, "{line}");
            assert_eq!(Record::parse(line.trim_end_matches('\n')), Ok(record));
        }
    }

    #[test]
    fn damaged_lines_are_rejected() {
        for record in all() {
            let line = record.line();
            let line = line.trim_end_matches('\n');
            for end in (0..line.len()).filter(|end| line.is_char_boundary(*end)) {
                assert!(Record::parse(&line[..end]).is_err(), "{}", &line[..end]);
            }
            assert!(Record::parse(&line.replacen("20", "19", 1)).is_err(), "{line}");
        }
        let newer = "certus-ca\t2\tand something else";
        assert_eq!(Record::parse(newer), Err(BadLine::Newer("2".into())));
    }

    #[test]
    fn an_incomplete_last_line_is_ignored() {
        let lines: String = all().iter().map(Record::line).collect();
        let text = format!("{lines}cert\t2026");
        assert_eq!(records(&text).filter(|(_, record)| record.is_ok()).count(), all().len());
        assert!(records(&format!("x\n{lines}")).next().is_some_and(|(line, bad)| line == 1 && bad.is_err()));
    }

    #[test]
    fn times_use_the_printed_format() {
        for secs in
            [0, 951_782_400, 951_868_799, 1_709_164_800, 1_800_000_000, 4_102_444_799, 253_402_300_799]
        {
            let at = UnixTime::from_secs(secs);
            assert_eq!(parse_time(&at.to_string()), Some(at), "{at}");
        }
        for text in ["", "2026-11-22", "2026-11-22T14:03:10+", "2026-13-22T14:03:10Z", "２026-11-22T14:03:1"]
        {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}
