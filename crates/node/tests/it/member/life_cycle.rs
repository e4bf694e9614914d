//! The life cycle of a node: join, renewal, revocations, managers that are offline, removal.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use certus_node::{Backend, Node, NodeBuilder, OnStale, Settings, Staleness, StartError, Transport};
use certus_pki::{Change, Diagnostic, Directive, Epoch, Explain, Lifetime, Sha256, error_code};
use tokio::net::TcpStream;

use crate::support::authority::Authority;
use crate::support::manager::Manager;
use crate::support::world::{End, echo, listener, ping, to};
use crate::support::{soon, until};

#[derive(Clone)]
pub(crate) struct WorkerOptions {
    pub(crate) data_dir: std::path::PathBuf,
    pub(crate) id: Option<certus_pki::NodeId>,
    pub(crate) token: Option<certus_pki::JoinToken>,
    pub(crate) clock: certus_tls::Clock,
    pub(crate) settings: Settings,
}

impl WorkerOptions {
    pub(crate) async fn start(self) -> Result<Node, StartError> {
        NodeBuilder::worker(self.data_dir)
            .id(self.id)
            .token(self.token)
            .clock(self.clock)
            .settings(self.settings)
            .start()
            .await
    }
}

pub(crate) fn options(authority: &Authority, manager: &Manager, dir: &Path) -> WorkerOptions {
    let mut settings = Settings::default();
    settings.managers = vec![manager.address.to_string()];
    let (id, token) = (Some("web-1".parse().unwrap()), Some(manager.token()));
    WorkerOptions { data_dir: dir.join("w1"), id, token, clock: authority.clock(), settings }
}

pub(crate) async fn start(options: WorkerOptions) -> Node {
    match soon("a start", options.start()).await {
        Ok(node) => node,
        Err(error) => panic!("{}", error.explain()),
    }
}

/// The options of a restart: only the data directory.
pub(crate) fn again(options: &WorkerOptions) -> WorkerOptions {
    WorkerOptions { id: None, token: None, settings: Settings::default(), ..options.clone() }
}

fn key_of(node: &Node) -> Sha256 {
    node.credentials().current().identity().unwrap().leaf().key_hash()
}

fn epoch_of(node: &Node) -> Epoch {
    node.credentials().current().epoch()
}

/// A node that serves an echo to `web-2`, that peer, and a connection through both.
async fn carrying(options: WorkerOptions, authority: &Authority) -> (Node, End, TcpStream) {
    let mut options = options;
    let forward = Backend::Tcp(echo().await.to_string());
    options.settings.listeners = vec![listener(Transport::Tcp, forward, &["spiffe://prod/worker/web-2"])];
    let node = start(options).await;
    let to_node = vec![to(authority, Transport::Tcp, "worker/web-1", node.bound("web").unwrap())];
    let two = End::new(authority.publisher("worker/web-2"), vec![], to_node).await;
    let mut tcp = TcpStream::connect(two.port()).await.unwrap();
    ping(&mut tcp).await.unwrap();
    (node, two, tcp)
}

#[tokio::test]
async fn a_node_joins_once_and_starts_again_with_what_it_kept() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    let options = options(&authority, &manager, temp.path());
    let node = start(options.clone()).await;
    assert_eq!(node.identity(), Some(&authority.id("worker/web-1")));
    assert!(node.reasons().is_empty());
    let key = key_of(&node);
    until("it watches", || manager.seen(|seen| seen.resumed_from.len()) == 1).await;
    // The directory is its own.
    let second = again(&options).start().await.err().unwrap();
    assert_eq!(second.explain().code, error_code::DIRECTORY_IN_USE);
    soon("the end", node.shutdown()).await;

    let node = start(again(&options)).await;
    assert_eq!(key_of(&node), key);
    until("it watches again", || manager.seen(|seen| seen.resumed_from.len()) == 2).await;
    assert_eq!(manager.seen(|seen| seen.joins.len()), 1);
}

#[tokio::test]
async fn a_join_whose_answer_was_lost_is_repeated_with_the_same_key() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    manager.seen(|seen| seen.lose_answer = true);
    let options = options(&authority, &manager, temp.path());
    let error = soon("a start", options.clone().start()).await.err().unwrap();
    assert!(error.is_passing(), "{}", error.explain());
    start(options).await;
    let joins = manager.seen(|seen| std::mem::take(&mut seen.joins));
    let keys: Vec<_> =
        joins.iter().map(|join| certus_pki::Csr::read(&join.csr).unwrap().public_key).collect();
    assert_eq!(keys.len(), 2);
    assert_eq!(keys[0], keys[1]);
}

#[tokio::test]
async fn who_cannot_start_is_told_what_to_do() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    let told = options(&authority, &manager, temp.path());
    let explain = async |options: WorkerOptions| -> (Diagnostic, bool) {
        let error: StartError = soon("a start", options.start()).await.err().unwrap();
        (error.explain(), error.is_passing())
    };
    let nobody = explain(WorkerOptions { token: None, ..told.clone() }).await.0;
    assert_eq!(nobody.code, error_code::NOT_ENROLLED);
    assert!(nobody.hint.unwrap().contains("certus token create --role worker --id web-1"));
    let unnamed = explain(WorkerOptions { id: None, ..told.clone() }).await.0;
    assert_eq!(
        (unnamed.code, unnamed.hint.unwrap()),
        (error_code::NOT_ENROLLED, "select one with --id ID".into())
    );
    let lost = explain(WorkerOptions { settings: Settings::default(), ..told.clone() }).await.0;
    assert_eq!(lost.code, error_code::UNREACHABLE);
    manager.seen(|seen| seen.refuse = Some(Diagnostic::new(error_code::TOKEN_USED_UP, "used up")));
    let (refused, passing) = explain(told.clone()).await;
    assert_eq!((refused.code, passing), (error_code::TOKEN_USED_UP, false));

    soon("the end", start(told.clone()).await.shutdown()).await;
    let machine = authority.clock();
    let behind = Arc::new(move || certus_pki::UnixTime::from_secs(machine().secs() - 86_400));
    // It runs, because the clock may be corrected, or a manager may replace a certificate from the future.
    let node = start(WorkerOptions { clock: behind, ..again(&told) }).await;
    let early = node.reasons().remove(0);
    soon("the end", node.shutdown()).await;
    assert_eq!(early.code, error_code::OWN_CERTIFICATE);
    assert!(early.hint.unwrap().contains("compare `date -u`"));
    authority.pass(Lifetime::from_days(91));
    // An expired node runs, and waits for a manager that renews its certificate.
    let node = start(again(&told)).await;
    let expired = node.reasons().remove(0);
    assert_eq!(expired.code, error_code::OWN_CERTIFICATE);
    assert!(expired.hint.unwrap().contains("certus approve web-1"));
    soon("the end", node.shutdown()).await;
    // With a token it becomes somebody again; the manager of those days has expired too.
    let manager = Manager::start(&authority);
    // But not with the token of its first start: then it goes on with what it has, and renews.
    manager.seen(|seen| seen.refuse = Some(Diagnostic::new(error_code::TOKEN_USED_UP, "used up")));
    let node = start(options(&authority, &manager, temp.path())).await;
    assert_eq!(node.reasons().remove(0).code, error_code::OWN_CERTIFICATE);
    soon("the end", node.shutdown()).await;
    let node = start(options(&authority, &manager, temp.path())).await;
    assert!(node.reasons().is_empty(), "{:?}", node.reasons());
}

/// Nothing is wrong with the clocks, and asking again helps nobody.
#[tokio::test]
async fn a_node_that_expired_while_it_ran_says_what_admits_it_again() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    let node = start(options(&authority, &manager, temp.path())).await;
    authority.pass(Lifetime::from_days(91));
    let expired = soon("a renewal", node.renew_now()).await.err().unwrap().explain();
    assert_eq!(expired.code, error_code::OWN_CERTIFICATE);
    assert!(expired.message.contains("the certificate of web-1 expired"), "{expired}");
    let hint = expired.hint.unwrap();
    assert!(hint.contains("certus approve web-1"), "{hint}");
}

#[tokio::test]
async fn a_renewal_has_a_fresh_key_and_leaves_live_connections_up() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    let options = options(&authority, &manager, temp.path());
    let (node, two, mut lives) = carrying(options.clone(), &authority).await;
    let old = key_of(&node);
    soon("a renewal", node.renew_now()).await.unwrap();
    let new = key_of(&node);
    assert_ne!(old, new);
    ping(&mut lives).await.unwrap();
    let mut fresh = TcpStream::connect(two.port()).await.unwrap();
    ping(&mut fresh).await.unwrap();
    let keys: Vec<_> = two
        .publisher
        .registry()
        .connections()
        .into_iter()
        .filter_map(|connection| Some(connection.peer?.peer.key_hash))
        .collect();
    assert_eq!(keys, [old, new]);
    // The managers too are met under the new key: the stream is opened anew.
    until("it watches under the new key", || manager.seen(|seen| seen.resumed_from.len()) >= 2).await;
    drop((lives, fresh));
    soon("the end", node.shutdown()).await;
    assert_eq!(key_of(&start(again(&options)).await), new);
}

#[tokio::test]
async fn renewal_comes_when_it_is_due_and_when_a_manager_asks() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    let node = start(options(&authority, &manager, temp.path())).await;
    until("it watches", || manager.seen(|seen| seen.resumed_from.len()) == 1).await;
    let first = key_of(&node);
    // A machine that slept: the clock jumps, and whatever wakes the node makes it look.
    authority.pass(Lifetime::from_days(61));
    manager.beat();
    until("it renewed by itself", || node.metrics().renewals() == (1, 0)).await;
    until("it watches under the new key", || manager.seen(|seen| seen.resumed_from.len()) == 2).await;
    let second = key_of(&node);
    assert_ne!(first, second);
    let another = Change::Direct { node: authority.id("worker/web-9"), directive: Directive::RenewNow };
    let this = Change::Direct { node: authority.id("worker/web-1"), directive: Directive::RenewNow };
    manager.commit(vec![another]);
    manager.commit(vec![this]);
    until("it renewed when asked", || node.metrics().renewals() == (2, 0)).await;
    assert_ne!(key_of(&node), second);
}

#[tokio::test]
async fn the_shortest_life_there_is_is_renewed_in_time() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    authority.leaf_lifetime.store(certus_pki::defaults::LEAF_LIFETIME_MIN.secs(), Ordering::Relaxed);
    let node = start(options(&authority, &manager, temp.path())).await;
    until("it renewed by itself", || node.metrics().renewals().0 >= 1).await;
    assert_eq!(node.metrics().renewals().1, 0);
    assert!(node.reasons().is_empty());
}

#[tokio::test]
async fn i9_without_a_manager_a_node_serves_backs_off_and_recovers() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let mut manager = Manager::start(&authority);
    let (node, two, mut lives) = carrying(options(&authority, &manager, temp.path()), &authority).await;
    until("it watches", || manager.seen(|seen| seen.resumed_from.len()) == 1).await;
    let old = key_of(&node);
    authority.pass(Lifetime::from_days(61));
    manager.kill();
    until("renewals fail", || node.metrics().renewals().1 >= 2).await;
    assert_eq!(key_of(&node), old);
    assert!(node.reasons().is_empty());
    ping(&mut lives).await.unwrap();
    let mut fresh = TcpStream::connect(two.port()).await.unwrap();
    ping(&mut fresh).await.unwrap();
    manager.restart();
    until("it renewed", || node.metrics().renewals().0 == 1).await;
    assert_ne!(key_of(&node), old);
    ping(&mut lives).await.unwrap();
}

#[tokio::test]
async fn i9_what_a_manager_answers_wrongly_replaces_nothing() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    let options = options(&authority, &manager, temp.path());
    let (node, _two, mut lives) = carrying(options.clone(), &authority).await;
    let old = key_of(&node);
    manager.seen(|seen| seen.wrong_key = true);
    let error = soon("a renewal", node.renew_now()).await.unwrap_err();
    assert_eq!(error.explain().code, error_code::KEY_MISMATCH, "{}", error.explain());
    assert_eq!(key_of(&node), old);
    ping(&mut lives).await.unwrap();

    // Nor does a bundle whose roots are another's, however new it says it is.
    until("it watches", || manager.seen(|seen| seen.resumed_from.len()) >= 1).await;
    let before = epoch_of(&node);
    let newer = |authority: &Authority, revision| {
        let bundle = authority.bundle();
        let epoch = Epoch { generation: 0, revision };
        let (cluster, roots) = (bundle.cluster().cloned().unwrap(), bundle.roots().to_vec());
        certus_pki::Bundle::new(cluster, epoch, roots, bundle.issuers().copied(), [])
    };
    let watched = manager.seen(|seen| seen.resumed_from.len());
    manager.push_bundle(&newer(&Authority::new("prod"), 900));
    until("it leaves that manager", || manager.seen(|seen| seen.resumed_from.len()) > watched).await;
    assert_eq!(epoch_of(&node), before);
    // A renewal may replace the stream at any time, and this manager repeats nothing by itself.
    let is_in_force = || {
        manager.push_bundle(&newer(&authority, 500));
        epoch_of(&node).revision == 500
    };
    until("the next bundle is in force", is_in_force).await;
    assert!(before.revision < 500);
    ping(&mut lives).await.unwrap();
    drop(lives);
    // It may have renewed at last.
    let old = key_of(&node);
    soon("the end", node.shutdown()).await;
    let node = start(again(&options)).await;
    assert_eq!((key_of(&node), epoch_of(&node).revision), (old, 500));
}

#[tokio::test]
async fn i10_a_node_that_is_told_of_a_revocation_cuts_and_reports_it() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    let (node, two, mut lives) = carrying(options(&authority, &manager, temp.path()), &authority).await;
    until("it watches", || manager.seen(|seen| seen.resumed_from.len()) == 1).await;
    let leaf = two.publisher.current().identity().unwrap().leaf().clone();
    let epoch = manager.commit(vec![Change::Revoked(authority.revocation(&leaf))]);
    until("it reported", || manager.seen(|seen| seen.reports.contains(&(epoch, 1)))).await;
    assert!(ping(&mut lives).await.is_err());
    let mut again = TcpStream::connect(two.port()).await.unwrap();
    assert!(ping(&mut again).await.is_err());
    assert_eq!(node.registry().connections().iter().filter(|c| c.purpose == SERVED).count(), 0);
}

const SERVED: certus_pki::Purpose = certus_pki::Purpose::Client;

#[tokio::test]
async fn a_watch_resumes_from_what_is_in_force_also_after_a_restart() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let mut manager = Manager::start(&authority);
    let options = options(&authority, &manager, temp.path());
    let node = start(options.clone()).await;
    until("it watches", || manager.seen(|seen| seen.resumed_from.len()) == 1).await;
    let other = authority.publisher("worker/web-2").current().identity().unwrap().leaf().clone();
    let second = manager.commit(vec![Change::Revoked(authority.revocation(&other))]);
    until("it reported", || manager.seen(|seen| seen.reports.contains(&(second, 0)))).await;
    manager.kill();
    // Committed while nobody hears it.
    let third = manager.commit(vec![]);
    manager.restart();
    until("it caught up", || epoch_of(&node) == third).await;
    until("it reported", || manager.seen(|seen| seen.reports.contains(&(third, 0)))).await;
    soon("the end", node.shutdown()).await;
    let fourth = manager.commit(vec![]);
    let node = start(again(&options)).await;
    until("it caught up", || epoch_of(&node) == fourth).await;
    let resumed = manager.seen(|seen| seen.resumed_from.clone());
    assert_eq!(resumed, [Epoch { generation: 0, revision: 1 }, second, third]);
    assert_eq!(node.credentials().current().bundle().revocations().len(), 1);
}

#[tokio::test]
async fn a_removed_node_says_so_and_asks_no_more() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let manager = Manager::start(&authority);
    let told = options(&authority, &manager, temp.path());
    let node = start(told.clone()).await;
    until("it watches", || manager.seen(|seen| seen.resumed_from.len()) == 1).await;
    let leaf = node.credentials().current().identity().unwrap().leaf().clone();
    // The manager cuts the stream before anything is said on it; it is the next handshake that tells.
    manager.commit(vec![Change::Revoked(authority.revocation(&leaf))]);
    let why = soon("the end", node.failed()).await;
    assert_eq!(why.code, error_code::REMOVED);
    assert!(node.reasons().iter().any(|reason| reason.code == error_code::REMOVED));
    let error = soon("a renewal", node.renew_now()).await.unwrap_err();
    assert_eq!(error.explain().code, error_code::REMOVED);
    assert_eq!(manager.seen(|seen| seen.renewals.len()), 0);
    soon("the end", node.shutdown()).await;
    // Started again it knows, and a new token admits it again.
    let error = soon("a start", again(&told).start()).await.err().unwrap();
    assert_eq!(error.explain().code, error_code::REMOVED);
    start(told).await;
}

/// When trust is stale, and where managers are, is taken over while the node runs and they are away.
#[tokio::test]
async fn i9_another_rule_for_stale_trust_holds_at_once() {
    let (authority, temp) = (Arc::new(Authority::new("prod")), tempfile::tempdir().unwrap());
    let mut manager = Manager::start(&authority);
    let options = options(&authority, &manager, temp.path());
    let node = start(options.clone()).await;
    until("it watches", || manager.seen(|seen| seen.resumed_from.len()) == 1).await;
    // In force only after the stream's opening was heard, which must not happen two hours later.
    let epoch = manager.commit(vec![]);
    until("it heard of a change", || epoch_of(&node) == epoch).await;
    manager.kill();
    authority.pass(Lifetime::from_hours(2));
    let by = |then, managers: &[&str]| {
        let mut settings = Settings::default();
        settings.staleness = Staleness { then, ..Staleness::default() };
        settings.managers = managers.iter().map(ToString::to_string).collect();
        settings
    };
    let is_closed = || node.reasons().iter().any(|why| why.code == error_code::TRUST_STALE);
    assert!(!is_closed());
    node.apply(by(OnStale::Closed, &["127.0.0.1:1"])).await.unwrap();
    until("nobody is accepted", is_closed).await;
    node.apply(by(OnStale::Open, &[])).await.unwrap();
    until("they are again", || !is_closed()).await;
    soon("the end", node.shutdown()).await;
    assert_eq!(certus_node::NodeDir::open(&options.data_dir).unwrap().managers().unwrap(), ["127.0.0.1:1"]);
}
