//! Tests that a manager migrates older data before it serves.

use std::time::Duration;

use certus_ca::store::{Store, Table};
use certus_pki::Feature;
use certus_raft::storage::{Durability, Storage, StorageError};
use certus_runtime::clock::system_clock;
use certus_server_core::issuing::init::{InitOptions, init_cluster};
use certus_server_core::keys::ManagerDir;
use certus_server_core::state::features::adopt_features;
use certus_server_core::state::migration::steps;

use super::{Manager, ManagerOptions};

#[tokio::test(flavor = "multi_thread")]
async fn a_start_finishes_an_interrupted_migration_and_later_features_wait() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("m1");
    let id = |id: &str| id.parse().unwrap();
    let listen = test_requirements::free_address();
    let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
    init_cluster(&options, system_clock()).await.ok().unwrap();
    // As 28845a9 leaves it.
    let storage = Storage::open_existing(&ManagerDir::of(&data_dir).store()).unwrap();
    let forgotten = storage.write_state(|pending| {
        pending.delete(Table::Meta, b"features").unwrap();
        pending.delete(Table::Meta, b"life cycle").unwrap();
        Ok::<_, StorageError>(((), Durability::Immediate))
    });
    forgotten.unwrap();
    storage.close();
    let (state, by, lock) =
        crate::managers::recover::open_only_voter(&data_dir, system_clock()).await.unwrap();
    for step in &state.read(|view| steps(view, &by)).unwrap()[..18] {
        state.propose(step).await.unwrap();
    }
    let backup = certus_ca::LifeCycleCommand::RecordBackup { by };
    assert!(state.propose(&backup.into()).await.is_err(), "nothing is decided by the former rules");
    state.replica.shutdown().await.unwrap();
    drop((state, lock));

    let manager = Manager::start(ManagerOptions::new(data_dir)).await.ok().unwrap();
    let managers = &manager.context().managers;
    let is_used = |feature| managers.state.uses(feature).unwrap();
    assert!(Feature::KNOWN[1..27].iter().copied().all(is_used));
    assert!(!is_used(Feature::SafeDefaults), "the way back to 0.1.0 is open");
    adopt_features(managers, Duration::from_millis(1)).await;
    assert!(is_used(Feature::SafeDefaults));
    manager.shutdown().await.unwrap();
}
