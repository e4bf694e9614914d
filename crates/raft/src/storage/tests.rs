//! The storage alone: files, locks, formats, and both implementations of the tables.

use std::fs;
use std::ops::Bound;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use certus_ca::store::{MemStore, Row, Store, Table, View};
use certus_pki::{Explain, error_code};
use redb::backends::InMemoryBackend;
use redb::{Database, ReadableTable, TableDefinition};
use tempfile::TempDir;

use super::log::LogMeta;
use super::open::{LOG_FILE, LOG_FORMAT, STATE_FILE, STATE_FORMAT};
use super::{Durability, MetaRow, Pending, Storage, StorageError};

fn in_memory() -> Storage {
    Storage::on_backends(InMemoryBackend::new(), InMemoryBackend::new()).unwrap()
}

/// A path for the storage to create, in a temporary directory.
fn directory() -> (TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("a/manager");
    (parent, directory)
}

fn change(storage: &Storage, durability: Durability, change: impl FnOnce(&mut Pending<'_>)) {
    let written = storage.write_state(|pending| {
        change(pending);
        Ok::<_, StorageError>(((), durability))
    });
    written.unwrap();
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn table_numbers_match_their_order() {
    for (index, table) in Table::ALL.into_iter().enumerate() {
        assert_eq!(table as usize, index, "{}", table.name());
    }
}

#[test]
fn rows_survive_closing_and_files_are_private() {
    let (_parent, directory) = directory();
    let storage = Storage::in_directory(&directory).unwrap();
    change(&storage, Durability::Immediate, |pending| {
        pending.put(Table::Nodes, b"web-1", b"record").unwrap();
    });
    storage.append([(0, b"entry".to_vec())], None).unwrap();
    storage.close();

    assert_eq!(mode(&directory), 0o700);
    assert_eq!(mode(&directory.join(LOG_FILE)), 0o600);
    assert_eq!(mode(&directory.join(STATE_FILE)), 0o600);
    let storage = Storage::in_directory(&directory).unwrap();
    let record = storage.view().unwrap().get(Table::Nodes, b"web-1").unwrap();
    assert_eq!(record.as_deref(), Some(&b"record"[..]));
    assert_eq!(storage.entries(..).unwrap(), [(0, b"entry".to_vec())]);
}

#[test]
fn a_second_process_is_refused_with_a_reason() {
    let (_parent, directory) = directory();
    let _first = Storage::in_directory(&directory).unwrap();
    let error = Storage::in_directory(&directory).unwrap_err();
    assert!(matches!(error, StorageError::InUse { .. }), "{error:?}");
    let message = error.to_string();
    assert!(message.contains("log.redb is in use by another process"), "{message}");
}

#[test]
fn a_lost_file_is_not_replaced_by_an_empty_one() {
    let lose: [fn(&Path); 2] = [|path| fs::write(path, []).unwrap(), |path| fs::remove_file(path).unwrap()];
    for file in [LOG_FILE, STATE_FILE] {
        let (_parent, directory) = directory();
        drop(Storage::in_directory(&directory).unwrap());
        for lose in lose {
            lose(&directory.join(file));
            for open in [Storage::in_directory, Storage::open_existing] {
                let error = open(&directory).unwrap_err();
                assert!(matches!(&error, StorageError::Damaged { file: at, .. } if at.ends_with(file)));
            }
        }
    }
    let (_parent, nothing) = directory();
    assert!(matches!(Storage::open_existing(&nothing), Err(StorageError::Damaged { .. })));
    assert!(!nothing.exists());
}

#[test]
fn the_mode_of_files_that_others_can_read_is_corrected() {
    let (_parent, directory) = directory();
    drop(Storage::in_directory(&directory).unwrap());
    let state = directory.join(STATE_FILE);
    let set = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
    // The modes that kubelet sets on a volume when its pod moves.
    set(&state, 0o660);
    set(&directory, 0o2770);
    drop(Storage::in_directory(&directory).unwrap());
    assert_eq!((mode(&state), mode(&directory)), (0o600, 0o2700));
}

#[test]
fn a_newer_format_and_a_foreign_file_are_refused() {
    let (_parent, directory) = directory();
    drop(Storage::in_directory(&directory).unwrap());
    let state = directory.join(STATE_FILE);
    set_format(&state, "state", STATE_FORMAT + 7);
    let message = Storage::in_directory(&directory).unwrap_err().to_string();
    assert!(message.ends_with("has format 9, this version knows formats up to 4"), "{message}");

    fs::remove_file(&state).unwrap();
    fs::copy(directory.join(LOG_FILE), &state).unwrap();
    let message = Storage::in_directory(&directory).unwrap_err().to_string();
    assert!(message.contains("is not a Certus state file"), "{message}");
}

fn set_format(path: &Path, kind: &str, number: u64) {
    let database = Database::open(path).unwrap();
    let txn = database.begin_write().unwrap();
    txn.open_table(TableDefinition::<&str, u64>::new("certus_format")).unwrap().insert(kind, number).unwrap();
    txn.commit().unwrap();
}

fn format_of(path: &Path, kind: &str) -> u64 {
    let database = redb::ReadOnlyDatabase::open(path).unwrap();
    let txn = redb::ReadableDatabase::begin_read(&database).unwrap();
    let table = txn.open_table(TableDefinition::<&str, u64>::new("certus_format")).unwrap();
    table.get(kind).unwrap().unwrap().value()
}

#[test]
fn a_newer_format_of_either_file_is_refused_without_changes() {
    for (file, kind) in [(LOG_FILE, "log"), (STATE_FILE, "state")] {
        let (_parent, directory) = directory();
        let storage = Storage::in_directory(&directory).unwrap();
        storage.append([(0, b"entry".to_vec())], None).unwrap();
        drop(storage);
        set_format(&directory.join(file), kind, 1000);
        let bytes = || [LOG_FILE, STATE_FILE].map(|file| fs::read(directory.join(file)).unwrap());
        let before = bytes();
        let error = Storage::in_directory(&directory).unwrap_err();
        assert!(matches!(error, StorageError::NewerFormat { found: 1000, .. }), "{error:?}");
        let diagnostic = error.explain();
        assert_eq!(diagnostic.code, error_code::NEWER_FORMAT);
        assert!(diagnostic.hint.is_some());
        assert!(bytes() == before, "{kind}: the files were changed");
    }
}

#[test]
fn a_state_has_a_format_that_versions_without_its_features_refuse() {
    for (row, features, format) in [
        (&b"\x1f\x01\0\0\0\x01\0\0\0\x06resume"[..], 1, 2),
        (b"\x1f\x02\0\0\0\x01\0\0\0\x0bwithdrawals", 1, 3),
        (b"\x1f\x03\0\0\0\x02\0\0\0\x0bwithdrawals\0\0\0\x0dsafe-defaults", 2, 4),
    ] {
        let (_parent, directory) = directory();
        let storage = Storage::in_directory(&directory).unwrap();
        change(&storage, Durability::Immediate, |pending| {
            pending.put(Table::Meta, b"features", row).unwrap()
        });
        drop(storage);
        let storage = Storage::in_directory(&directory).unwrap();
        assert_eq!(certus_ca::features(&storage.view().unwrap()).unwrap().len(), features);
        drop(storage);
        assert_eq!(format_of(&directory.join(STATE_FILE), "state"), format);
    }
}

#[test]
fn an_older_format_is_read_and_upgraded() {
    let (_parent, directory) = directory();
    let storage = Storage::in_directory(&directory).unwrap();
    change(&storage, Durability::Immediate, |pending| {
        pending.put(Table::Nodes, b"web-1", b"record").unwrap()
    });
    storage.append([(0, b"entry".to_vec())], None).unwrap();
    drop(storage);
    let files = [(LOG_FILE, "log", LOG_FORMAT), (STATE_FILE, "state", STATE_FORMAT)];
    for (file, kind, _) in files {
        set_format(&directory.join(file), kind, 1);
    }
    let storage = Storage::in_directory(&directory).unwrap();
    let record = storage.view().unwrap().get(Table::Nodes, b"web-1").unwrap();
    assert_eq!(record.as_deref(), Some(&b"record"[..]));
    assert_eq!(storage.entries(..).unwrap(), [(0, b"entry".to_vec())]);
    drop(storage);
    for (file, kind, number) in files {
        assert_eq!(format_of(&directory.join(file), kind), number);
    }
}

#[test]
fn redb_and_memory_return_the_same_rows_for_every_scan() {
    let storage = in_memory();
    let mut memory = MemStore::default();
    let keys: [&[u8]; 6] = [b"", b"a", b"a\0", b"ab", b"b", b"\xff"];
    change(&storage, Durability::None, |pending| {
        for store in [pending as &mut dyn Store, &mut memory] {
            for table in [Table::Meta, Table::Nodes, Table::Audit] {
                for key in keys {
                    store.put(table, key, &[key, table.name().as_bytes()].concat()).unwrap();
                }
                store.delete(table, b"ab").unwrap();
                store.delete(table, b"absent").unwrap();
            }
        }
    });
    let view = storage.view().unwrap();
    let mut ends = vec![Bound::Unbounded];
    for key in keys {
        ends.extend([Bound::Included(key), Bound::Excluded(key)]);
    }
    for table in Table::ALL {
        for from in &ends {
            for to in &ends {
                for limit in [0, 1, 3, 100] {
                    let found = view.scan(table, *from, *to, limit).unwrap();
                    let expected: Vec<Row> = memory.scan(table, *from, *to, limit).unwrap();
                    assert_eq!(found, expected, "{table:?} {from:?} {to:?} {limit}");
                }
            }
        }
    }
}

#[test]
fn views_keep_their_rows_while_others_are_applied_discarded_and_written() {
    let (storage, mut model, mut views) = (in_memory(), MemStore::default(), Vec::new());
    let mut seed = 1_u64;
    let mut below = |end: u8| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 40) as u8 % end
    };
    for step in 0..200_u8 {
        let mut next = model.clone();
        let applied = storage.apply(|state| {
            for _ in 0..below(5) {
                let (key, puts) = ([below(12)], below(2) == 0);
                for store in [state as &mut dyn Store, &mut next] {
                    if puts { store.put(Table::Due, &key, &[step]) } else { store.delete(Table::Due, &key) }
                        .unwrap();
                }
            }
            if below(6) == 0 { Err(StorageError::Closed { file: "here".into() }) } else { Ok(()) }
        });
        if applied.is_ok() {
            model = next;
        }
        if below(8) == 0 {
            change(&storage, Durability::None, |_| {});
        }
        views.push((storage.view().unwrap(), model.clone()));
    }
    for (view, model) in views {
        assert_eq!(view.rows(Table::Due), model.rows(Table::Due));
        for _ in 0..40 {
            let keys = [[below(12)], [below(12)]];
            let [from, to] = keys.each_ref().map(|key| {
                [Bound::Unbounded, Bound::Included(&key[..]), Bound::Excluded(&key[..])]
                    [usize::from(below(3))]
            });
            let limit = below(8).into();
            assert_eq!(view.scan(Table::Due, from, to, limit), model.scan(Table::Due, from, to, limit));
            assert_eq!(view.get(Table::Due, &keys[0]), model.get(Table::Due, &keys[0]));
        }
    }
}

#[test]
fn a_failed_change_is_rolled_back() {
    let storage = in_memory();
    let failed = storage.write_state(|pending| -> Result<((), Durability), StorageError> {
        pending.put(Table::Nodes, b"web-1", b"record").unwrap();
        assert!(pending.get(Table::Nodes, b"web-1").unwrap().is_some());
        Err(StorageError::Closed { file: "here".into() })
    });
    failed.unwrap_err();
    let found = storage.view().unwrap().get(Table::Nodes, b"web-1").unwrap();
    assert_eq!(found, None);
}

#[test]
fn a_view_is_consistent_and_a_closed_storage_has_none() {
    let storage = in_memory();
    let before = storage.view().unwrap();
    change(&storage, Durability::None, |pending| {
        pending.put(Table::Nodes, b"web-1", b"record").unwrap();
    });
    assert_eq!(before.get(Table::Nodes, b"web-1").unwrap(), None);
    storage.close();
    assert!(matches!(storage.view(), Err(StorageError::Closed { .. })));
}

#[test]
fn the_log_can_be_truncated_and_purged_but_never_past_what_is_durable() {
    let storage = in_memory();
    let entries = (0..10).map(|index| (index, vec![index as u8]));
    storage.append(entries, Some(b"committed")).unwrap();
    assert_eq!(storage.log_meta(LogMeta::Committed).unwrap().as_deref(), Some(&b"committed"[..]));
    storage.truncate(8).unwrap();
    assert_eq!(storage.last_entry().unwrap(), Some((7, vec![7])));

    storage.purge(3, b"id").unwrap_err();
    assert_eq!(storage.entries(..).unwrap().len(), 8);
    change(&storage, Durability::None, |pending| {
        pending.put_meta(MetaRow::AppliedNext, &6_u64.to_be_bytes()).unwrap();
    });
    assert_eq!(storage.durable_next(), 0);
    storage.purge(3, b"id").unwrap();
    assert_eq!(storage.durable_next(), 6, "a purge is preceded by a barrier");
    let left: Vec<u64> = storage.entries(2..7).unwrap().into_iter().map(|(i, _)| i).collect();
    assert_eq!(left, [4, 5, 6]);
    assert_eq!(storage.log_meta(LogMeta::Purged).unwrap().as_deref(), Some(&b"id"[..]));
}
