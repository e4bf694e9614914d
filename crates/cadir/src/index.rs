//! Reads the database of `openssl ca` and easy-rsa, usually `index.txt`.
//!
//! Tabs separate its six columns: state, expiry, revocation, serial, file and subject.

use std::borrow::Cow;

use certus_pki::{Reason, Serial, UnixTime, reader};

/// A row of the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexRow {
    /// The certificate's serial number.
    pub serial: Serial,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// The time and the reason of its revocation.
    pub revoked: Option<(UnixTime, Reason)>,
    /// The certificate's common name, or the whole subject if there is none.
    pub name: String,
}

/// A line that is not a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedRow {
    /// The line number, from 1.
    pub line: usize,
    /// The reason.
    pub why: &'static str,
}

/// Reads all rows of a database in any encoding. Skips blank lines and comments.
///
/// # Errors
/// The first malformed line. It may have been a revocation, so it is never skipped.
pub fn read_index(bytes: &[u8]) -> Result<Vec<IndexRow>, DamagedRow> {
    let text = decode_text(bytes);
    let lines = lines(&text).enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines.map(|(index, line)| parse_row(line).map_err(|why| DamagedRow { line: index + 1, why })).collect()
}

/// Returns true if a line begins like a row. Other texts have the name `index.txt` too.
pub(crate) fn is_index(bytes: &[u8]) -> bool {
    lines(&decode_text(bytes)).any(|line| {
        let mut words = line.split_whitespace();
        matches!(words.next(), Some("V" | "R" | "E"))
            && words.next().is_some_and(|time| time.starts_with(|c: char| c.is_ascii_digit()))
    })
}

/// Decodes the database as text. Only subjects have bytes beyond ASCII, so another encoding changes no
/// revocation.
fn decode_text(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => Cow::Borrowed(text),
        _ => reader::text(bytes)
            .map_or_else(|_| String::from_utf8_lossy(bytes), |text| text.to_string().into()),
    }
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    let end = if text.contains('\n') { '\n' } else { '\r' };
    text.split(end).map(|line| line.trim_start_matches([' ', '\t', '\u{feff}']).trim_end_matches(['\r', ' ']))
}

fn parse_row(line: &str) -> Result<IndexRow, &'static str> {
    let columns: Vec<&str> = line.splitn(7, '\t').map(str::trim).collect();
    let [state, expiry, revocation, serial, _, subject, ref more @ ..] = columns[..] else {
        return Err("it does not have six columns that tabs separate");
    };
    // Two rows without a line end between them.
    if more.iter().any(|rest| !rest.is_empty()) || subject.contains('\r') {
        return Err("it has more than six columns");
    }
    let revoked = match (state, revocation) {
        ("V" | "E", "") => None,
        ("V", _) => return Err("it is not revoked, but has a time of revocation"),
        ("R" | "E", _) => Some(parse_revocation(revocation)?),
        _ => return Err("its state is not V, R or E"),
    };
    let is_hex = serial.bytes().all(|byte| byte.is_ascii_hexdigit());
    let serial =
        serial.parse().ok().filter(|_| is_hex).ok_or("its serial is not 1 to 40 hexadecimal digits")?;
    let not_after = parse_time(expiry).ok_or("its expiry is not a time")?;
    Ok(IndexRow { serial, not_after, revoked, name: common_name_of(subject) })
}

/// Reads `TIME[,REASON[,DETAIL]]`. Reasons that a ledger cannot hold become unspecified.
fn parse_revocation(column: &str) -> Result<(UnixTime, Reason), &'static str> {
    let mut parts = column.split(',');
    let at = parts.next().and_then(parse_time).filter(|at| at.secs() >= 0);
    let reason = match parts.next().unwrap_or_default().to_ascii_lowercase().as_str() {
        "keycompromise" | "keytime" => Reason::KeyCompromise,
        "affiliationchanged" => Reason::AffiliationChanged,
        "superseded" => Reason::Superseded,
        "cessationofoperation" => Reason::CessationOfOperation,
        "privilegewithdrawn" => Reason::PrivilegeWithdrawn,
        _ => Reason::Unspecified,
    };
    Ok((at.ok_or("its time of revocation is not a time")?, reason))
}

/// Reads a UTCTime, whose years are 1950 to 2049, or a GeneralizedTime (RFC 5280 4.1.2.5).
fn parse_time(text: &str) -> Option<UnixTime> {
    let digits = text.strip_suffix('Z').filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    let century = match digits.len() {
        12 if digits < "50" => "20",
        12 => "19",
        14 => "",
        _ => return None,
    };
    let (year, rest) = digits.split_at(digits.len() - 10);
    let [month, day, hour, minute, second] = [0, 2, 4, 6, 8].map(|at| &rest[at..at + 2]);
    format!("{century}{year}-{month}-{day}T{hour}:{minute}:{second}Z").parse().ok()
}

/// Returns the last common name of a subject such as `/C=DE/CN=J\xC3\xBCrgen`.
fn common_name_of(subject: &str) -> String {
    let value = subject.rsplit_once("/CN=").map_or(subject, |(_, rest)| {
        let begins_attribute = |after: &str| {
            let label = after.split_once('=').map_or("", |(label, _)| label);
            !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.')
        };
        let is_end = |at: &usize| !rest[..*at].ends_with('\\') && begins_attribute(&rest[at + 1..]);
        &rest[..rest.match_indices('/').map(|(at, _)| at).find(is_end).unwrap_or(rest.len())]
    });
    let mut bytes = Vec::new();
    let mut rest = value.as_bytes();
    while let [first, after @ ..] = rest {
        let digit = |digit: &u8| u8::try_from(char::from(*digit).to_digit(16)?).ok();
        let escaped = match (first, after) {
            (b'\\', [b'x', high, low, after @ ..]) => {
                digit(high).zip(digit(low)).map(|(high, low)| (high * 16 + low, after))
            }
            (b'\\', [sign @ (b'/' | b'+'), after @ ..]) => Some((*sign, after)),
            _ => None,
        };
        let (byte, after) = escaped.unwrap_or((*first, after));
        bytes.push(byte);
        rest = after;
    }
    // A BMPString has a control character in every other byte of most scripts.
    if bytes.iter().step_by(2).any(|byte| *byte < b' ') && bytes.len().is_multiple_of(2) {
        return String::from_utf16be_lossy(&bytes);
    }
    // A T61String is Latin-1 in practice.
    String::from_utf8(bytes)
        .unwrap_or_else(|error| error.as_bytes().iter().copied().map(char::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "V\t290330064306Z\t\tBEC1\tunknown\t/C=DE/CN=J\\xC3\\xBCrgen/emailAddress=j@example.org\n\
                        R\t20600101000000Z\t261226064310Z,keyTime,20261201000000Z\t01\tunknown\t/CN=東京/x\n\
                        E\t991231235959Z\t\t02\tunknown\t\n";

    #[test]
    fn rows_are_read_with_their_centuries_reasons_and_names() {
        let shown = |row: &IndexRow| {
            let revoked = row.revoked.map(|(at, reason)| format!("{at} {reason}")).unwrap_or_default();
            format!("{} {} [{revoked}] {}", row.serial, row.not_after, row.name)
        };
        assert_eq!(
            read_index(TEXT.as_bytes()).unwrap().iter().map(shown).collect::<Vec<_>>(),
            [
                "bec1 2029-03-30T06:43:06Z [] Jürgen",
                "01 2060-01-01T00:00:00Z [2026-12-26T06:43:10Z key-compromise] 東京/x",
                "02 1999-12-31T23:59:59Z [] ",
            ]
        );
    }

    #[test]
    fn editors_do_not_change_the_result() {
        let wide: Vec<u8> = format!("\u{feff}{TEXT}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let texts = [
            TEXT.replace('\n', "\r\n"),
            TEXT.replace('\n', "\r"),
            TEXT.replace('\n', " \n\n\t\n# a comment\n"),
            format!("\u{feff}{}", TEXT.trim_end_matches('\n')),
        ];
        for bytes in texts.into_iter().map(String::into_bytes).chain([wide]) {
            assert_eq!(read_index(&bytes), read_index(TEXT.as_bytes()), "{bytes:?}");
            assert!(is_index(&bytes));
        }
        assert_eq!(common_name_of(r"/CN=\x04\x18\x042\x040\x04="), "Иван");
        assert!(!is_index(b"R is for readme"));
    }

    #[test]
    fn a_damaged_line_is_never_skipped() {
        for (good, bad) in [
            ("R\t2060", "X\t2060"),
            ("R\t2060", "V\t2060"),
            ("R\t2060", "R 2060"),
            ("20600101", "20601301"),
            ("261226064310Z", ""),
            ("\t01\t", "\t0x1\t"),
            ("/x\nE", "/xE"),
        ] {
            let error = read_index(TEXT.replace(good, bad).as_bytes()).unwrap_err();
            assert_eq!(error.line, 2, "{bad}: {error:?}");
        }
    }
}
