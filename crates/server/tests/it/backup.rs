//! Backups of a real manager: made under load and restored elsewhere; which nodes continue to work
//! afterwards.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use certus_node::system_clock;
use certus_pki::{Explain, Passphrase, Reason, error_code};
use certus_server::backup::{BackupOptions, RestoreOptions, backup, restore, verify};
use certus_server::{Manager, ManagerOptions};
use certus_testkit::cluster::{Cluster, eventually, leaf_of, serial_of};
use certus_wire::v1;
use test_requirements::takes_access_back;

fn passphrase() -> Passphrase {
    Passphrase::new("correct horse battery staple".to_owned())
}

pub(crate) async fn backed_up(cluster: &Cluster, name: &str) -> PathBuf {
    let file = cluster.dir().join(name);
    let options = BackupOptions::new(cluster.data_dir("m1"), file.clone(), passphrase());
    let made = backup(&options, |_| ()).await.unwrap_or_else(|error| panic!("{}", error.explain()));
    assert_eq!(verify(&file, &passphrase(), |_| ()).unwrap(), made);
    file
}

/// Restores into `place`, and runs the result at the address of the lost manager.
pub(crate) async fn restored(
    cluster: &Cluster,
    file: &Path,
    place: &str,
) -> (certus_server::backup::Restored, Manager) {
    let mut options = RestoreOptions::new(file.to_owned(), passphrase(), cluster.data_dir(place));
    (options.listen, options.operator) = (Some(cluster.address()), cluster.operator().identity());
    let done = restore(&options, system_clock(), |_| ()).await;
    let done = done.unwrap_or_else(|error| panic!("{}", error.explain()));
    let manager = Manager::start(ManagerOptions::new(cluster.data_dir(place))).await;
    (done, manager.unwrap_or_else(|error| panic!("{}", error.explain())))
}

async fn status(cluster: &Cluster) -> v1::ClusterStatus {
    let api = cluster.operator().api();
    api.cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn i5_a_backup_made_under_load_is_restored_elsewhere_and_known_nodes_go_on() {
    let mut cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    let cluster_ref = &cluster;
    // Meanwhile other nodes join.
    let done = Arc::new(AtomicBool::new(false));
    let joining = async {
        let mut joined = 0;
        while !done.load(Ordering::Relaxed) || joined < 3 {
            cluster_ref.worker(&format!("other-{joined}")).await.shutdown().await;
            joined += 1;
        }
        joined
    };
    let backing = async {
        eventually("some nodes have joined", async || cluster_ref.certs().await.len() > 3).await;
        let file = backed_up(cluster_ref, "prod.backup").await;
        done.store(true, Ordering::Relaxed);
        file
    };
    let (joined, file) = tokio::join!(joining, backing);
    let made = verify(&file, &passphrase(), |_| ()).unwrap();
    assert!((4..=joined + 3).contains(&(made.tables["certs"] as usize)), "{made:?}");
    assert_eq!(made.tables["certs"], made.tables["by_node"], "the tables are of the same moment");
    assert_eq!(made.tables["certs"], made.tables["by_expiry"]);

    let before = node.credentials().current().epoch();
    let serials: Vec<Vec<u8>> = cluster.certs().await.into_iter().map(|c| c.id.unwrap().serial).collect();
    cluster.stop_manager().await;
    let (done, manager) = restored(&cluster, &file, "m2").await;
    assert!(done.epoch.generation > before.generation);
    assert!(!done.new_issuer);
    eventually("the worker has the new log generation", async || {
        node.credentials().current().epoch() >= done.epoch
    })
    .await;
    let serial = serial_of(&node);
    eventually("it renews", async || node.renew_now().await.is_ok()).await;
    assert_ne!(serial_of(&node), serial);
    assert!(!serials.contains(&serial_of(&node).significant().to_vec()));
    // The manager's own certificate is new, and differs from that of the manager in the backup.
    let own = leaf_of(&manager.credentials());
    assert!(!serials.contains(&own.serial.significant().to_vec()));
    // New changes belong to the next generation, and reach the worker.
    let token = cluster.token(|request| request.id = Some("late".into())).await;
    let late = cluster.try_worker("late", Some(token)).await.unwrap();
    assert_eq!(late.credentials().current().epoch().generation, done.epoch.generation);
    manager.shutdown().await.unwrap();
    // After the restore it starts like any manager.
    let again = Manager::start(ManagerOptions::new(cluster.data_dir("m2"))).await.ok().unwrap();
    assert_eq!(status(&cluster).await.epoch.unwrap().generation, done.epoch.generation);
    again.shutdown().await.unwrap();
}

/// The backup contains the second manager as a trusted one; later it was found to be compromised.
#[tokio::test(flavor = "multi_thread")]
async fn i10_a_manager_distrusted_after_the_backup_is_not_trusted_after_the_restore() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.voters(2).await;
    let node = cluster.worker("web-1").await;
    let second = leaf_of(&cluster.other("m2").credentials());
    let issuers = |bundle: &certus_pki::Bundle| {
        let of_second = |known: &&certus_pki::IssuerRef| {
            second.authority_key_id.as_deref() == Some(&known.key_hash.as_bytes()[..20])
        };
        (bundle.issuers().filter(of_second).count(), bundle.distrusted().filter(of_second).count())
    };
    let file = backed_up(&cluster, "prod.backup").await;
    let request = v1::RemoveManagerRequest { name: "m2".into(), compromised: true, unrecorded: false };
    let api = cluster.operator_at(&cluster.address().to_string());
    api.cluster(async |mut c| c.remove_manager(request).await).await.unwrap();
    let knows = async || issuers(node.credentials().current().bundle()) == (0, 1);
    eventually("the worker distrusts its issuer", knows).await;
    cluster.stop_other("m2").await;
    cluster.stop_manager().await;

    let (done, manager) = restored(&cluster, &file, "restored").await;
    assert_eq!(done.other_managers, ["spiffe://prod/manager/m2".parse().unwrap()]);
    assert_eq!(done.retiring, ["m2".parse().unwrap()]);
    eventually("the worker has the new log generation", async || {
        node.credentials().current().epoch() >= done.epoch
    })
    .await;
    assert_eq!(issuers(node.credentials().current().bundle()).0, 0, "the node remembers");
    eventually("its journal tells the manager", async || {
        issuers(manager.credentials().current().bundle()) == (0, 1)
    })
    .await;
    manager.shutdown().await.unwrap();

    let mut options = RestoreOptions::new(file, passphrase(), cluster.data_dir("distrusting"));
    (options.listen, options.distrust) = (Some(cluster.address()), vec!["m2".parse().unwrap()]);
    assert!(restore(&options, system_clock(), |_| ()).await.unwrap().retiring.is_empty());
    let manager = Manager::start(ManagerOptions::new(cluster.data_dir("distrusting"))).await.ok().unwrap();
    // Checked before any node can have called it.
    assert_eq!(issuers(manager.credentials().current().bundle()), (0, 1));
    manager.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_after_the_backup_are_reported_refused_and_revocable() {
    let mut cluster = Cluster::start().await;
    let known = cluster.worker("known").await;
    let renewed = cluster.worker("renewed").await;
    let spare = cluster.token(|_| ()).await;
    let file = backed_up(&cluster, "prod.backup").await;
    renewed.renew_now().await.unwrap();
    let unknown = cluster.worker("unknown").await;
    cluster.stop_manager().await;
    // A certificate counts as unrecorded only when its record could no longer be on its way. The time stays
    // within the back-dating of certificates, so that nodes with correct clocks accept the manager's.
    let ahead = certus_pki::Lifetime::from_minutes(3);
    let options = || {
        let mut options = ManagerOptions::new(cluster.data_dir("m2"));
        let now = system_clock();
        options.clock = Arc::new(move || now().plus(ahead));
        options
    };
    let mut restoring = RestoreOptions::new(file, passphrase(), cluster.data_dir("m2"));
    (restoring.listen, restoring.operator) = (Some(cluster.address()), cluster.operator().identity());
    let done = restore(&restoring, options().clock, |_| ()).await.unwrap();
    assert!(done.tokens_voided >= 3, "{done:?}");
    let manager = Manager::start(options()).await.ok().unwrap();

    eventually("known renews", async || known.renew_now().await.is_ok()).await;
    let error = unknown.renew_now().await.unwrap_err().explain();
    assert_eq!(error.code, error_code::UNKNOWN_NODE, "{error}");
    assert!(error.hint.unwrap().contains("certus token create --role worker --id unknown"));
    let error = renewed.renew_now().await.unwrap_err().explain();
    assert_eq!(error.code, error_code::RENEWAL_BARRED, "{error}");
    let hint = error.hint.unwrap();
    assert!(hint.contains("certus token create --role worker --id renewed --replace"), "{hint}");
    let late = cluster.try_worker("late", Some(spare)).await.err().unwrap().explain();
    assert_eq!(late.code, error_code::TOKEN_REVOKED, "{late}");

    let seen = status(&cluster).await.unrecorded;
    let mut nodes: Vec<&str> = seen.iter().map(|cert| cert.node.as_str()).collect();
    nodes.dedup();
    assert_eq!(nodes, ["spiffe://prod/worker/renewed", "spiffe://prod/worker/unknown"]);
    let serial = serial_of(&unknown);
    let listed = seen.iter().find(|cert| cert.id.as_ref().unwrap().serial == serial.significant()).unwrap();
    assert_eq!(listed.fingerprint, leaf_of(&unknown.credentials()).fingerprint().as_bytes());

    let request =
        v1::RevokeRequest { name: serial.to_string(), reason: Reason::KeyCompromise.number().into() };
    let api = cluster.operator().api();
    takes_access_back();
    let reply = api.cluster(async |mut c| c.revoke(request).await).await.unwrap();
    assert_eq!((reply.node, reply.certs.len()), (None, 1));
    eventually("other nodes refuse it", async || {
        let bundle = known.credentials().current().bundle().clone();
        bundle.revocations().any(|revocation| revocation.cert.serial == serial)
    })
    .await;
    eventually("its node has been notified", async || {
        let error = unknown.renew_now().await.unwrap_err().explain();
        [error_code::REMOVED, error_code::REVOKED, error_code::PEER_REJECTED_US].contains(&error.code)
    })
    .await;
    let remaining = status(&cluster).await.unrecorded;
    assert!(remaining.iter().all(|cert| cert.node.ends_with("/renewed")), "{remaining:?}");
    let all = cluster.certs().await;
    assert!(all.iter().any(|cert| cert.how == "unrecorded" && cert.revoked_at.is_some()));
    manager.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_an_expired_issuer_restores_with_a_new_one_that_nodes_accept() {
    let mut cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    let file = backed_up(&cluster, "prod.backup").await;
    cluster.stop_manager().await;
    // After 300 days, the issuer with a lifetime of one year can no longer sign for 90 days, but its successor can.
    // After 700 days, both have expired.
    for (days, is_new, issuers) in [(300, false, 2), (700, true, 1)] {
        let (now, dir) = (system_clock(), cluster.data_dir(&format!("day-{days}")));
        let later: certus_tls::Clock = Arc::new(move || now().plus(certus_pki::Lifetime::from_days(days)));
        let mut options = RestoreOptions::new(file.clone(), passphrase(), dir.clone());
        options.listen = Some(cluster.address());
        let done = restore(&options, later.clone(), |_| ()).await.unwrap();
        assert_eq!(done.new_issuer, is_new, "day {days}");
        let mut start = ManagerOptions::new(dir);
        start.clock = later;
        let manager = Manager::start(start).await.unwrap_or_else(|error| panic!("{}", error.explain()));
        assert_eq!(manager.credentials().current().bundle().issuers().len(), issuers, "day {days}");
        manager.shutdown().await.unwrap();
    }
    drop(node);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_and_backup_overwrite_nothing() {
    let cluster = Cluster::start().await;
    let file = backed_up(&cluster, "prod.backup").await;
    let code_of = |error: certus_pki::Diagnostic| error.code;
    let options = BackupOptions::new(cluster.data_dir("m1"), file.clone(), passphrase());
    let bytes = fs::read(&file).unwrap();
    assert_eq!(code_of(backup(&options, |_| ()).await.err().unwrap().explain()), error_code::ALREADY_EXISTS);
    assert!(fs::read(&file).unwrap() == bytes);
    let mut forced = options.clone();
    forced.force = true;
    backup(&forced, |_| ()).await.unwrap();

    let target = RestoreOptions::new(file.clone(), passphrase(), cluster.data_dir("m1"));
    let error = restore(&target, system_clock(), |_| ()).await.err().unwrap().explain();
    assert_eq!(error.code, error_code::ALREADY_EXISTS);
    let used = cluster.dir().join("used");
    fs::create_dir(&used).unwrap();
    fs::write(used.join("file"), "x").unwrap();
    let target = RestoreOptions::new(file.clone(), passphrase(), used.clone());
    let error = restore(&target, system_clock(), |_| ()).await.err().unwrap().explain();
    assert_eq!(error.code, error_code::ALREADY_EXISTS);
    assert_eq!(fs::read_dir(&used).unwrap().count(), 1);

    // A wrong passphrase and a truncated file create nothing either.
    let fresh = cluster.dir().join("fresh");
    let wrong = Passphrase::new("wrong".to_owned());
    let options = RestoreOptions::new(file.clone(), wrong, fresh.clone());
    let error = restore(&options, system_clock(), |_| ()).await.err().unwrap().explain();
    assert_eq!(error.code, error_code::WRONG_PASSPHRASE);
    let whole = fs::read(&file).unwrap();
    fs::write(&file, &whole[..whole.len() - 1]).unwrap();
    let options = RestoreOptions::new(file.clone(), passphrase(), fresh.clone());
    let error = restore(&options, system_clock(), |_| ()).await.err().unwrap().explain();
    assert_eq!(error.code, error_code::BACKUP_DAMAGED);
    assert!(!fresh.exists());
    fs::write(&file, &whole).unwrap();
    // The remains of an interrupted restore do not disturb the next one.
    fs::create_dir_all(fresh.join("manager.unfinished/store")).unwrap();
    fs::create_dir_all(fresh.join("certs")).unwrap();
    restore(&options, system_clock(), |_| ()).await.unwrap();
    assert!(certus_server::has_manager(&fresh));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_manager_has_nothing_to_recover_from() {
    let mut cluster = Cluster::start().await;
    let running = certus_server::managers::recover::preview(&cluster.data_dir("m1")).err().unwrap().explain();
    assert_eq!(running.code, error_code::DIRECTORY_IN_USE);
    cluster.stop_manager().await;
    let alone = certus_server::managers::recover::preview(&cluster.data_dir("m1")).err().unwrap().explain();
    assert_eq!(alone.code, error_code::NOT_RECOVERABLE, "{alone}");
    let nothing = certus_server::managers::recover::preview(&cluster.data_dir("m9")).err().unwrap().explain();
    assert_eq!(nothing.code, error_code::NO_MANAGER_DATA);
    cluster.start_manager().await;
}

/// The daemon refuses a store of a newer version before it changes anything.
#[tokio::test(flavor = "multi_thread")]
async fn a_newer_store_is_refused_and_not_changed() {
    use redb::{Database, TableDefinition};
    let mut cluster = Cluster::start().await;
    cluster.stop_manager().await;
    let store = cluster.data_dir("m1").join("manager/store");
    let set = |number: u64| {
        let database = Database::open(store.join("state.redb")).unwrap();
        let txn = database.begin_write().unwrap();
        let format = TableDefinition::<&str, u64>::new("certus_format");
        txn.open_table(format).unwrap().insert("state", number).unwrap();
        txn.commit().unwrap();
    };
    set(99);
    let bytes = || ["log.redb", "state.redb"].map(|file| fs::read(store.join(file)).unwrap());
    let before = bytes();
    let options = ManagerOptions::new(cluster.data_dir("m1"));
    let error = Manager::start(options).await.err().unwrap().explain();
    assert_eq!(error.code, error_code::NEWER_FORMAT, "{error}");
    assert!(error.facts.iter().any(|(_, came)| came == "format 99"), "{error}");
    assert!(error.hint.is_some());
    assert!(bytes() == before, "the store was changed");
    // The version that wrote the store can still open it.
    set(2);
    cluster.start_manager().await;
}
