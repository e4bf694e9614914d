//! A line of a CA directory's ledger: any columns are read or rejected, and a record is written as a line that reads the
//! same.
#![no_main]

use certus_cadir::Record;
use certus_pki::Sha256;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|columns: &str| {
    let _ = Record::parse(columns);
    let checksum = &Sha256::of(columns.as_bytes()).to_string()[..8];
    if let Ok(record) = Record::parse(&format!("{columns}\t{checksum}")) {
        let line = record.line();
        assert_eq!(line.find('\n'), Some(line.len() - 1));
        assert_eq!(Record::parse(line.trim_end()), Ok(record));
    }
});
