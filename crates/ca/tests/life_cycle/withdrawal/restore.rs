//! Two worlds: a history is played once without a loss, and once with a backup, the loss of all managers and a restore.
//! A party that is refused in the first world is refused in the second, and nobody has more there.
//!
//! The first world is the oracle. The second has only what its backup and its nodes have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use certus_ca::limits::JOURNAL_REVOCATION_SLOTS;
use certus_ca::store::MemStore;
use certus_ca::{
    BeginGeneration, IssueDecision, JournalEntry, JournalRow, LifeCycleCommand, NodeState, Receipt,
    RenewRequest, ServiceDecision, Withdrawal,
};
use certus_pki::{Bundle, CertId, Grant, KeptTrust, Lifetime, Reason, Revocation, Role, Sha256, UnixTime};

use super::Cluster;
use super::company::RootEvent;
use super::doors::Door;
use super::events::{self, Event, NODES, node};
use crate::world::{admin, mix};
use crate::{Checked, is_full, seed, shortest};

/// The number of histories and of their events: usually, and in a full run.
const HISTORIES: [(u64, usize); 2] = [(300, 20), (6_000, 48)];

#[test]
fn i10_a_restore_lets_nobody_back_in() {
    test_requirements::no_second_run("the property of two worlds");
    let (count, length) = HISTORIES[usize::from(is_full())];
    let start = Cluster::new(seed());
    let (open, failures) = (Mutex::new(BTreeSet::new()), Mutex::new(BTreeSet::new()));
    crate::on_all_cores(count as usize, |job| {
        let steps = generate(mix(mix(seed()) ^ job as u64), length);
        match Worlds::play(&start, &steps) {
            Ok(kinds) => open.lock().unwrap().extend(kinds),
            Err(why) if failures.lock().unwrap().len() < crate::PRINTED_MAX => {
                let (steps, why) = shortest(steps, why, |rest| Worlds::play(&start, rest).map(drop));
                failures.lock().unwrap().insert(format!("\nseed {}, {steps:?}\n    {why}", seed()));
            }
            Err(_) => {}
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "histories fail:{}", String::from_iter(failures));
    let open = open.into_inner().unwrap();
    for kind in ["rule", "renewal", "handshake", "order", "dependent", "list"] {
        assert!(open.contains(kind), "no door of the kind {kind} was open after a restore");
    }
}

#[test]
fn i10_rare_histories_let_nobody_back_in() {
    use Event::*;
    use Step::*;
    let [early, late] = [false, true].map(|are_nodes_late| Restore { are_nodes_late, are_sealed: false });
    let sealed = |step: &Step| match *step {
        Restore { are_nodes_late, .. } => Restore { are_nodes_late, are_sealed: true },
        other => other,
    };
    let [vm, job] = [2, 6].map(|n| Both(Enter(n)));
    let [sign, rotate, finish] =
        [RootEvent::Sign(999), RootEvent::Rotate, RootEvent::Finish].map(|event| Both(Root(event)));
    let histories: [&[Step]; 10] = [
        &[job, Both(ReplaceToken(None, 6)), Backup, Both(Wait(1)), job, late, Both(RevokeAll(0))],
        &[Both(ReplaceToken(None, 6)), Backup, job, late, Both(RevokeAll(0))],
        &[vm, Backup, Both(Wait(2)), Both(RevokeSerial(2)), late],
        &[&[sign; 14][..], &[rotate, Backup, sign, finish, early]].concat(),
        &[Backup, vm, Both(ManagerStolen), late, Both(Wait(1))],
        &[vm, Backup, vm, Both(RevokeSerial(2)), early],
        &[vm, Backup, Both(Remove(2)), Both(Unblock(None, 2, 0)), Both(Wait(1)), late],
        &[
            Both(Block(2, 0)),
            Backup,
            Both(ReplaceToken(None, 2)),
            vm,
            vm,
            Both(RevokeSerial(2)),
            early,
            Both(Remove(2)),
        ],
        &[job, job, Backup, job, Both(RevokeSerial(2)), late],
        &[Backup, Both(Enter(4)), early, Both(Block(4, 0))],
    ];
    let start = Cluster::new(seed());
    for steps in histories.into_iter().flat_map(|steps| [steps.to_vec(), steps.iter().map(sealed).collect()])
    {
        assert_eq!(Worlds::play(&start, &steps).err(), None, "{steps:?}");
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// After the first loss, only withdrawals and waits happen: other events would give each world its own holders.
    Both(Event),
    Backup,
    /// Loses all managers, and restores the last backup. The nodes may return only after the approval.
    Restore {
        are_nodes_late: bool,
        /// False if the revocations are only reported, like those that the journal has no room for.
        are_sealed: bool,
    },
}

fn generate(seed: u64, length: usize) -> Vec<Step> {
    let mut steps: Vec<Step> = events::generate(seed, length).into_iter().map(Step::Both).collect();
    let length = steps.len();
    let draw = |n: u64, limit: usize| (mix(seed ^ n) % limit as u64) as usize;
    let loss = length - draw(1, length / 3);
    if draw(2, 3) == 0 {
        let second = loss + draw(3, length - loss + 1);
        steps.insert(second, Step::Restore { are_nodes_late: draw(4, 2) == 0, are_sealed: draw(9, 3) > 0 });
        if draw(5, 2) == 0 {
            steps.insert(loss + draw(6, second - loss + 1), Step::Backup);
        }
    }
    steps.insert(loss, Step::Restore { are_nodes_late: draw(7, 3) == 0, are_sealed: draw(10, 3) > 0 });
    steps.insert(draw(8, loss), Step::Backup);
    steps
}

struct Worlds {
    first: Cluster,
    /// `None` until the first loss.
    second: Option<Cluster>,
    backup: Option<(MemStore, UnixTime)>,
    nodes: Nodes,
    /// The certificates that a backup has lost and that no node knows of: those of operators and ACME clients.
    unknown: BTreeSet<CertId>,
    /// The doors that withdrawn parties have got through while the nodes were late.
    stolen: Vec<Door>,
    /// The revocations that the journal did not bring back.
    lost: Vec<Revocation>,
}

impl Worlds {
    /// Returns the kinds of doors that were open in the second world.
    fn play(start: &Cluster, steps: &[Step]) -> Checked<BTreeSet<&'static str>> {
        let (first, nodes) = (start.clone(), Nodes::of(start));
        let mut worlds = Worlds {
            first,
            second: None,
            backup: None,
            nodes,
            unknown: BTreeSet::new(),
            stolen: Vec::new(),
            lost: Vec::new(),
        };
        let mut open = BTreeSet::new();
        for step in steps {
            worlds.take(*step);
            worlds.nodes.hear(worlds.second.as_ref().unwrap_or(&worlds.first));
            open.extend(worlds.compare()?);
        }
        Ok(open)
    }

    fn take(&mut self, step: Step) {
        match (step, &mut self.second) {
            (Step::Both(event), None) => drop(self.first.cause(event)),
            (Step::Both(event), Some(second)) if is_withdrawal_or_wait(event) => {
                // An operator sees that a command was refused.
                if second.cause(event) {
                    self.first.cause(event);
                }
                // No node keeps the logins of people. `block add` says that it does not know the id, and asks for her subject.
                if let Event::Block(n, 0) = event
                    && NODES[n].role == Role::Client
                    && certus_ca::last_cert_of(&second.world.store, &node(n)).unwrap().is_none()
                {
                    second.cause(Event::Block(n, 1));
                }
                self.first.world.model.now = second.world.now();
            }
            (Step::Both(_), Some(_)) => {}
            (Step::Backup, second) => {
                let world = &second.as_ref().unwrap_or(&self.first).world;
                self.backup = Some((world.store.clone(), world.now()));
            }
            (Step::Restore { are_nodes_late, are_sealed }, _) => self.restore(are_nodes_late, are_sealed),
        }
    }

    /// Does what the commands print.
    fn restore(&mut self, are_nodes_late: bool, are_sealed: bool) {
        let Some((store, made_at)) = self.backup.clone() else { return };
        self.first.world.wait(Lifetime::from_secs(10));
        let mut second = self.second.take().unwrap_or_else(|| self.first.clone());
        // A replaced certificate is no withdrawal. After the first loss, each world has its own managers.
        let mut withdrawn: Vec<Revocation> =
            certus_ca::bundle(&self.first.world.store).unwrap().unwrap().revocations().copied().collect();
        withdrawn.retain(|one| {
            one.reason != Reason::Superseded
                && certus_ca::revocation(&second.world.store, &one.cert).unwrap().is_some()
        });
        (second.world.store, second.world.model.now) = (store, self.first.world.now());
        second.follow_root();
        let view = &second.world.store;
        self.unknown.extend(
            second
                .doors
                .iter()
                .filter_map(|door| match door {
                    Door::Handshake(n, cert, _) if NODES[*n].role == Role::Client => {
                        certus_ca::cert(view, cert).unwrap().is_none().then_some(*cert)
                    }
                    Door::List(None, cert, _) => {
                        certus_ca::service_cert(view, cert).unwrap().is_none().then_some(*cert)
                    }
                    _ => None,
                })
                .filter(|cert| certus_ca::revocation(&self.first.world.store, cert).unwrap().is_none()),
        );
        let by = second.world.keeper();
        second.apply(BeginGeneration { backup_made_at: Some(made_at), generation: None, by }).unwrap();
        if are_nodes_late {
            Nodes::approve(&mut second);
            self.break_in(&mut second);
        }
        self.nodes.return_entries(&mut second, are_sealed);
        if are_sealed {
            let kept = KeptTrust::default().with_revocations(withdrawn);
            self.lost.extend(
                certus_ca::unconfirmed(&second.world.store, second.world.now(), &kept).unwrap().revocations,
            );
        }
        self.nodes.report(&mut second);
        Nodes::approve(&mut second);
        self.first.world.model.now = second.world.now();
        self.second = Some(second);
    }

    /// Lets every withdrawn party try its doors.
    fn break_in(&mut self, second: &mut Cluster) {
        second.world.wait(Lifetime::from_secs(10));
        let is_out =
            |door: &&Door| self.first.names_at(door).iter().any(|name| self.first.ledger.is_out(name));
        let doors: Vec<Door> = self.first.doors.iter().filter(is_out).cloned().collect();
        // Its own draws would make the next manager's name differ between the worlds.
        let mut thief = second.clone();
        thief.world.diverge();
        doors.iter().for_each(|door| thief.enter(door));
        self.stolen.extend(thief.doors.split_off(second.doors.len()));
        (second.world.store, second.by_rule) = (thief.world.store, thief.by_rule);
        second.world.wait(Lifetime::from_secs(10));
    }

    fn compare(&self) -> Checked<Vec<&'static str>> {
        let Some(second) = &self.second else { return Ok(Vec::new()) };
        second.check_company()?;
        ensure!(self.lost.is_empty(), "the journal lacks {:?}", self.lost);
        let bundle = |cluster: &Cluster| certus_ca::bundle(&cluster.world.store).unwrap().unwrap();
        let (in_first, in_second) = (bundle(&self.first), bundle(second));
        for door in self.stolen.iter().filter(|door| matches!(door, Door::Handshake(..) | Door::List(..))) {
            ensure!(!second.is_open(door, &self.nodes.bundle), "a thief keeps {door:?}");
        }
        let mut open = Vec::new();
        for door in
            self.first.doors.iter().filter(|door| second.can_call(door) && second.is_open(door, &in_second))
        {
            open.push(door.kind());
            if matches!(door, Door::Handshake(_, cert, _) | Door::List(_, cert, _) if self.unknown.contains(cert))
            {
                continue;
            }
            let Some(same) = self.counterpart(door, &in_first) else {
                ensure!(self.is_id_taken(door), "only the second world lets in {door:?}");
                continue;
            };
            let (has, may_have) = (second.expiry_at(door), self.first.expiry_at(same));
            ensure!(has <= may_have, "{door:?} gives a certificate until {has:?}, not {may_have:?}");
        }
        for door in &self.first.doors {
            let Door::Renewal(n, from) = *door else { continue };
            let (view, public_key) = (&second.world.store, second.world.spare_key.clone());
            let request = RenewRequest { node: node(n), from, public_key };
            let renews = certus_ca::plan_renew(view, second.world.now(), &request).unwrap().is_ok();
            ensure!(!(renews && self.first.is_by_rule(&from)), "{} renews without its rule", node(n));
            let (has, may_have) = (second.grant_with(n, &from), self.first.grant_with(n, &from));
            ensure!(has <= may_have, "{} has the grant {has}, not {may_have}", node(n));
        }
        Ok(open)
    }

    /// Returns the door of the first world that stands for `door`, if it is open. A node that has renewed since the backup
    /// uses a later certificate there.
    fn counterpart<'a>(&'a self, door: &'a Door, bundle: &Bundle) -> Option<&'a Door> {
        let Door::Renewal(n, from) = door else { return self.first.is_open(door, bundle).then_some(door) };
        let admitted_at =
            certus_ca::node(&self.first.world.store, &node(*n)).unwrap().map(|node| node.admitted_at);
        let issued_at = certus_ca::cert(&self.first.world.store, from).unwrap()?.issued_at;
        // A rule gives a new certificate to whoever has a token, so an older one gains nothing.
        let is_same = |other: &&Door| match other {
            Door::Rule(own) => own == n && self.first.is_by_rule(from),
            Door::Renewal(own, later) => own == n && (later == from || admitted_at <= Some(issued_at)),
            _ => false,
        };
        self.first.doors.iter().filter(is_same).find(|door| self.first.is_open(door, bundle))
    }

    /// Returns true if the first world refuses a party only because another one has got its id since the backup.
    fn is_id_taken(&self, door: &Door) -> bool {
        let (Door::Rule(n) | Door::Renewal(n, _)) = door else { return false };
        let view = &self.first.world.store;
        let is_by_rule = !matches!(door, Door::Renewal(_, from) if !self.first.is_by_rule(from));
        is_by_rule
            && !self.first.names_at(&Door::Rule(*n)).iter().any(|name| self.first.ledger.is_out(name))
            && certus_ca::node(view, &node(*n)).unwrap().is_some()
            && certus_ca::admission(view, &node(*n)).unwrap().is_none()
    }
}

fn is_withdrawal_or_wait(event: Event) -> bool {
    use Event::*;
    matches!(
        event,
        Wait(_)
            | Remove(_)
            | RevokeSerial(_)
            | RevokeAll(_)
            | RemoveRule(..)
            | Forbid
            | ManagerStolen
            | Block(..)
            | Demote(_)
    )
}

impl Cluster {
    /// Returns false for the request of a worker whose certificate has expired: managers refuse that call before they plan.
    fn can_call(&self, door: &Door) -> bool {
        let Door::Dependent(n, _) = door else { return true };
        !certus_ca::live_certs(&self.world.store, &node(*n), self.world.now()).unwrap().is_empty()
    }

    /// Returns the expiry of the certificate that an open door gives.
    fn expiry_at(&self, door: &Door) -> Option<UnixTime> {
        let key = self.world.spare_key.clone();
        match door {
            Door::Join(..) | Door::Rule(_) | Door::Renewal(..) => match self.plan_node(door, key)?.0 {
                IssueDecision::New(plan) => Some(plan.validity.not_after),
                IssueDecision::Existing { .. } => None,
            },
            Door::Order(_) | Door::Dependent(..) => {
                match certus_ca::plan_service(
                    &self.world.store,
                    self.world.now(),
                    &self.service_request(door, key),
                )
                .unwrap()
                .ok()?
                {
                    ServiceDecision::New(plan) => Some(plan.validity.not_after),
                    ServiceDecision::Existing { .. } => None,
                }
            }
            Door::Handshake(..) | Door::List(..) | Door::NewAccount(_) | Door::OtherId(..) => None,
        }
    }

    /// Returns the grant of a call with this certificate.
    fn grant_with(&self, n: usize, cert: &CertId) -> Grant {
        let view = &self.world.store;
        let is_valid =
            certus_ca::cert(view, cert).unwrap().is_some_and(|cert| cert.is_live(self.world.now()));
        let record = certus_ca::node(view, &node(n))
            .unwrap()
            .filter(|node| is_valid && node.state == NodeState::Active);
        record.map_or(Grant::None, |node| node.grant)
    }
}

/// What the workers keep.
struct Nodes {
    bundle: Bundle,
    /// By generation and subject.
    journal: BTreeMap<(u64, Sha256), JournalEntry>,
    receipts: BTreeMap<CertId, Receipt>,
}

impl Nodes {
    fn of(cluster: &Cluster) -> Nodes {
        let bundle = certus_ca::bundle(&cluster.world.store).unwrap().unwrap();
        Nodes { bundle, journal: BTreeMap::new(), receipts: BTreeMap::new() }
    }

    fn hear(&mut self, cluster: &Cluster) {
        let sent = certus_ca::bundle(&cluster.world.store).unwrap().unwrap();
        self.bundle = sent.succeeding(&self.bundle, cluster.world.now());
        let view = &cluster.world.store;
        for JournalRow { entry, .. } in certus_ca::journal::after(view, 0).unwrap() {
            let own = self
                .journal
                .entry((entry.epoch.generation, entry.withdrawal.subject()))
                .or_insert(entry.clone());
            if own.epoch < entry.epoch {
                *own = entry;
            }
        }
        for door in &cluster.doors {
            if let Door::Handshake(n, cert, _) | Door::List(Some(n), cert, _) = door
                && NODES[*n].role == Role::Worker
            {
                self.receipts.extend(
                    certus_ca::journal::receipt_for(view, &node(*n), cert)
                        .unwrap()
                        .map(|receipt| (*cert, receipt)),
                );
            }
        }
    }

    fn return_entries(&self, cluster: &mut Cluster, are_sealed: bool) {
        let (reporter, by) = (node(1), cluster.world.keeper());
        let mut entries: Vec<&JournalEntry> = self.journal.values().collect();
        // The ring buffer has lost them. An entry beyond it is left out too while a report can replace it.
        entries.retain(|entry| match &entry.withdrawal {
            Withdrawal::Revocations { slot, revocations } if !are_sealed => {
                *slot >= JOURNAL_REVOCATION_SLOTS && revocations[0].not_after < cluster.world.now()
            }
            _ => true,
        });
        entries.sort_by_key(|entry| entry.epoch);
        for entry in entries {
            let (entry, reporter, by) = (Box::new(entry.clone()), reporter.clone(), by.clone());
            cluster.apply(LifeCycleCommand::RecoverWithdrawal {
                entry,
                reporter,
                salt: Sha256::of(b"salt"),
                by,
            });
        }
    }

    /// Returns all but the entries. An admin confirms the reports, and the certificates of the workers.
    fn report(&mut self, cluster: &mut Cluster) {
        let (receipts, by) = (self.receipts.values().cloned().collect(), cluster.world.keeper());
        cluster.apply(LifeCycleCommand::RecordWitness { witness: None, receipts, by }).unwrap();
        self.hear(cluster);
        let kept = self.bundle.kept().clone();
        let confirm = LifeCycleCommand::ConfirmKeptWithSalt {
            revocations: kept.revocations,
            distrusted: kept.distrusted,
            salt: certus_pki::Sha256::of(b"confirmed"),
            by: admin(),
        };
        cluster.apply(confirm).unwrap();
        for n in (0..NODES.len()).filter(|n| NODES[*n].role == Role::Worker) {
            let Some(Door::Renewal(_, newest)) =
                cluster.doors.iter().rfind(|door| matches!(door, Door::Renewal(own, _) if *own == n))
            else {
                continue;
            };
            let chain = cluster.doors.iter().find_map(|door| match door {
                Door::Handshake(_, cert, chain) if cert == newest => Some(chain.0.clone()),
                _ => None,
            });
            cluster.apply(LifeCycleCommand::RecordChain {
                chain: chain.unwrap(),
                grant: Grant::None,
                by: admin(),
            });
        }
    }

    fn approve(cluster: &mut Cluster) {
        cluster.apply(LifeCycleCommand::ApproveRestore { by: admin() }).unwrap();
    }
}
