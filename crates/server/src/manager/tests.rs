//! A cluster with one manager, for tests that need its components.

use certus_pki::SpiffeId;
use certus_runtime::clock::system_clock;
use certus_server_core::issuing::init::{InitOptions, init_cluster};
use tempfile::TempDir;

use super::{Manager, ManagerOptions};

/// The only manager of a new cluster.
pub(crate) struct SingleManager {
    pub(crate) manager: Manager,
    /// Its identity, for commands.
    pub(crate) identity: SpiffeId,
    _dir: TempDir,
}

impl SingleManager {
    pub(crate) async fn start() -> SingleManager {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("m1");
        let id = |id: &str| id.parse().unwrap();
        let listen = test_requirements::free_address();
        let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
        let initialised = init_cluster(&options, system_clock()).await.ok().unwrap();
        let manager = Manager::start(ManagerOptions::new(data_dir)).await.ok().unwrap();
        SingleManager { manager, identity: initialised.manager, _dir: dir }
    }
}
