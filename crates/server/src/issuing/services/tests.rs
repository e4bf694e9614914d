//! The issuer for services across an upgrade.

use certus_ca::store::{Store, Table};
use certus_pki::Feature;
use certus_raft::storage::{Durability, Storage, StorageError};
use certus_runtime::clock::system_clock;

use super::*;
use crate::issuing::init::{InitOptions, init_cluster};
use crate::state::features::use_feature;
use crate::{Manager, ManagerOptions};

#[tokio::test(flavor = "multi_thread")]
async fn an_issuer_loses_its_critical_constraint_once_all_managers_accept_that() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("m1");
    let listen = test_requirements::free_address();
    let id = |id: &str| id.parse().unwrap();
    let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
    init_cluster(&options, system_clock()).await.ok().unwrap();
    // As a released version leaves it.
    let storage = Storage::open_existing(&ManagerDir::of(&data_dir).store()).unwrap();
    let forgotten = storage.write_state(|pending| {
        pending.delete(Table::Meta, b"features").unwrap();
        pending.delete(Table::Meta, b"life cycle").unwrap();
        Ok::<_, StorageError>(((), Durability::Immediate))
    });
    forgotten.unwrap();
    storage.close();

    let mut options = ManagerOptions::new(data_dir);
    options.public.listen = Some(crate::PublicListen::Off);
    let manager = Manager::start(options).await.ok().unwrap();
    let services = &manager.context().services;
    let issuer_with = async |feature| {
        use_feature(&services.managers, feature).await.unwrap();
        services.ensure().await.unwrap();
        let issuer = services.key.read().as_ref().unwrap().issuer.clone();
        (issuer.key_hash(), issuer.has_critical_name_constraints())
    };
    let (key, is_critical) = issuer_with(Feature::Services).await;
    assert!(is_critical);
    assert_eq!(issuer_with(Feature::LifeCycle).await, (key, false));
    manager.shutdown().await.unwrap();
}
