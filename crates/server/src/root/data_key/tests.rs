//! A record that may be out of date deletes no key.

use certus_ca::Command;
use certus_raft::make_three;
use certus_raft::storage::Storage;
use certus_runtime::clock::system_clock;
use certus_server_core::issuing::init::{InitOptions, init_cluster};
use certus_server_core::keys::ManagerDir;
use certus_server_core::keys::sealing::SealingKey;

use crate::{Manager, ManagerOptions};

#[tokio::test(flavor = "multi_thread")]
async fn the_root_data_key_is_kept_until_the_root_is_known_to_be_offline_still() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("m1");
    let id = |id: &str| id.parse().unwrap();
    let listen = test_requirements::free_address();
    let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
    let initialized = init_cluster(&options, system_clock()).await.ok().unwrap();
    let (root, by) = (initialized.root, initialized.manager);
    let start = async || Manager::start(ManagerOptions::new(data_dir.clone())).await.ok().unwrap();

    let manager = start().await;
    manager.context().state.propose(&Command::TakeRootOffline { root, by }).await.unwrap();
    manager.shutdown().await.unwrap();
    // As if the root came back here a moment ago, which this manager's own state does not have yet, while the
    // managers that know it are away.
    let manager_dir = ManagerDir::of(&data_dir);
    let (cluster_key, fresh) = (manager_dir.cluster_key().unwrap(), SealingKey::generate().unwrap());
    manager_dir.write_root_data_key(&options.cluster, &cluster_key, &root, &fresh).unwrap();
    make_three(&Storage::open_existing(&manager_dir.store()).unwrap()).unwrap();

    let manager = start().await;
    let data_key = &manager.context().root_data_key;
    assert!(data_key.is_root_offline().unwrap());
    data_key.delete_if_offline().await.unwrap();
    assert!(manager_dir.has_root_data_key());
    manager.shutdown().await.unwrap();
}
