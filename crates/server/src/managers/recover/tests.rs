//! The last of three voters serves after its recovery.

use std::sync::Arc;

use certus_ca::{Command, CreateToken};
use certus_pki::{Explain, Grant, JoinToken, Lifetime, Role, error_code};
use certus_raft::make_three;
use certus_runtime::clock::system_clock;
use certus_server_core::issuing::init::{InitOptions, init_cluster};

use super::*;
use crate::{Manager, ManagerOptions};

async fn initialized(dir: &Path) -> PathBuf {
    let data_dir = dir.join("m1");
    let id = |id: &str| id.parse().unwrap();
    let listen = test_requirements::free_address();
    let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
    init_cluster(&options, system_clock()).await.ok().unwrap();
    data_dir
}

/// Creates a token directly in the manager's log.
async fn token(data_dir: &Path) -> certus_pki::TokenId {
    let storage = Storage::in_directory(&ManagerDir::of(data_dir).store()).unwrap();
    let replica = Replica::<CaMachine>::open(storage, Arc::new(|| system_clock()().secs())).await.unwrap();
    let state = ReplicatedState::alone(replica, system_clock());
    let root = state.read(|view| certus_ca::all_roots(view)).unwrap()[0].key_hash;
    let token = JoinToken::new([7; JoinToken::HALF], &root);
    let create = CreateToken {
        secret_hash: token.secret_hash(),
        root,
        role: Role::Worker,
        id: None,
        sans: Vec::new(),
        ttl: Lifetime::from_hours(1),
        uses: 1,
        replace: false,
        grant: Grant::None,
        by: "spiffe://prod/manager/m1".parse().unwrap(),
    };
    state.propose(&Command::CreateToken(create)).await.unwrap();
    state.replica.shutdown().await.unwrap();
    certus_pki::TokenId::from(token.secret_hash())
}

#[tokio::test(flavor = "multi_thread")]
async fn i5_the_last_of_three_managers_continues_the_cluster_with_its_state() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = initialized(dir.path()).await;
    let token = token(&data_dir).await;
    let store = ManagerDir::of(&data_dir).store();
    make_three(&Storage::in_directory(&store).unwrap()).unwrap();

    let preview = preview(&data_dir).unwrap();
    assert_eq!((preview.manager.to_string().as_str(), preview.voters), ("spiffe://prod/manager/m1", 3));
    assert_eq!(preview.others, [(2, "m2:7443".to_owned()), (3, "m3:7443".to_owned())]);
    let recovered = recover(&data_dir, system_clock()).await.unwrap();
    assert_eq!(recovered.preview, preview);
    assert!(recovered.epoch.generation > preview.epoch.generation);
    assert!(recovered.epoch.revision > preview.epoch.revision);

    let mut options = ManagerOptions::new(data_dir.clone());
    options.listen = Some("127.0.0.1:0".parse().unwrap());
    let manager = Manager::start(options).await.unwrap_or_else(|error| panic!("{}", error.explain()));
    assert_eq!(manager.credentials().current().epoch(), recovered.epoch);
    let storage = dir.path().join("m1");
    assert!(super::preview(&storage).err().unwrap().explain().code == error_code::DIRECTORY_IN_USE);
    manager.shutdown().await.unwrap();

    let storage = Storage::in_directory(&store).unwrap();
    let view = storage.view().unwrap();
    let kept = certus_ca::token(&view, &token).unwrap().unwrap();
    assert!(kept.is_live(system_clock()()), "tokens stay valid");
    let audits = certus_ca::list_audit(&view, None, 100).unwrap().items;
    assert!(audits.iter().any(|record| matches!(record.event, certus_ca::Event::Recovered { .. })));
    drop((view, storage));
    let again = super::preview(&data_dir).err().unwrap().explain();
    assert_eq!(again.code, error_code::NOT_RECOVERABLE);
}
