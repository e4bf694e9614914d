//! Admission rules: rights, tokens, ids, logins, and the end of records. The life-cycle test has the events.

use std::collections::BTreeSet;
use std::ops::Bound::Unbounded;

use certus_pki::{CertId, Feature, Grant, Lifetime, Role, Serial, Sha256, Signer, SpiffeId, defaults};
use certus_subjects::decision::{IssueDecision, Issued, Refusal, RenewalDenied, Reply, RuleRefusal};
use certus_subjects::nodes::{self, Target};
use certus_subjects::roots;
use certus_subjects::rules::{self, AdmissionRule, Condition, Login, RuleRequest};
use certus_subjects::store::{Table, View};
use certus_subjects::tokens::{self, CreateToken};

use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{World, id, identity, key, manager, operator, worker};
use crate::views::effects;
use crate::views::steps::{self, Presence};

const HOUR: Lifetime = Lifetime::from_hours(1);

pub(super) fn rule(name: &str, role: Role, grant: Grant) -> AdmissionRule {
    AdmissionRule {
        name: id(name),
        issuer: if name == "pods" { "kubernetes" } else { "https://login.example.org" }.into(),
        roots: None,
        keys: None,
        audience: "spiffe://prod".into(),
        login: None,
        claims: vec![Condition::new("groups", name)],
        token_lifetime_max: defaults::RULE_TOKEN_LIFETIME_MAX,
        role,
        grant,
        id: Some("{sub}".into()),
        names: Vec::new(),
        groups: Vec::new(),
        lifetime: Some(HOUR),
    }
}

/// A cluster with the rules `vms`, `pods` and `staff`.
pub(super) fn world() -> World {
    world_with(|_| true)
}

pub(super) fn use_feature(world: &mut World, feature: Feature) {
    let feature = feature.name().to_owned();
    world.apply(&Command::UseFeature { feature, members: Vec::new(), by: manager("m1") }).unwrap();
}

pub(super) fn world_with(has: impl Fn(&Feature) -> bool) -> World {
    let mut world = World::without_features();
    Feature::KNOWN.iter().copied().filter(has).for_each(|feature| use_feature(&mut world, feature));
    set(&mut world, rule("vms", Role::Worker, Grant::None));
    set(&mut world, rule("pods", Role::Worker, Grant::None));
    set(&mut world, rule("staff", Role::Client, Grant::Admin));
    world
}

pub(super) fn set(world: &mut World, rule: AdmissionRule) {
    world.apply(&LifeCycleCommand::SetRule { rule, replace: true, by: operator() }.into()).unwrap();
}

/// A join with a new token and a new key.
pub(super) fn request(world: &World, rule: &str, name: &str) -> RuleRequest {
    let record = rules::admission_rule(&world.store, &id(rule)).unwrap().unwrap();
    let public_key = key().public_key().clone();
    RuleRequest {
        rule: Some((id(rule), record.version)),
        subject: record.rule.issuer.subject(name),
        token: public_key.hash(),
        token_expires_at: world.now.plus(Lifetime::from_minutes(5)),
        node: identity(record.rule.role, name),
        names: Vec::new(),
        public_key,
        from: None,
    }
}

pub(super) fn sign(world: &World, request: &RuleRequest) -> Result<Vec<u8>, Refusal> {
    let serial = Serial::from_random(*request.public_key.hash().as_bytes().first_chunk().unwrap());
    Ok(match rules::plan_by_rule(&world.store, world.now, request).unwrap()? {
        IssueDecision::New(plan) => world
            .issuer
            .sign_leaf(certus_pki::NodeSubject::RoleAndId, &plan, serial, &world.issuer_key)
            .unwrap(),
        IssueDecision::Existing { der } => der,
    })
}

pub(super) fn admit(world: &mut World, request: &RuleRequest) -> Result<Issued, Refusal> {
    let (der, request) = (sign(world, request)?, request.clone());
    let command = LifeCycleCommand::AdmitByRule { request, planned_at: world.now, der, by: manager("m1") };
    match world.apply(&command.into())? {
        Reply::Admitted(issued) => Ok(issued),
        other => panic!("{other:?}"),
    }
}

pub(super) fn join(world: &mut World, rule: &str, name: &str) -> Result<Issued, Refusal> {
    admit(world, &request(world, rule, name))
}

pub(super) fn is_live(world: &World, cert: CertId) -> bool {
    nodes::cert(&world.store, &cert).unwrap().unwrap().is_live(world.now)
}

pub(super) fn is_on_record(world: &World, node: &SpiffeId) -> bool {
    nodes::node(&world.store, node).unwrap().is_some()
}

pub(super) fn is_blocked(joined: Result<Issued, Refusal>) -> bool {
    matches!(joined, Err(Refusal::Rule(RuleRefusal::Blocked { .. })))
}

/// Waits, and applies the leader's steps.
pub(super) fn pass(world: &mut World, hours: u32) {
    let (leader, leads_since, none) = (manager("m1"), world.now, BTreeSet::new);
    let presence = Presence {
        leader,
        leads_since,
        connected: none(),
        waiting: none(),
        directed: none(),
        usage: Default::default(),
    };
    world.wait(Lifetime::from_hours(hours));
    for _ in 0..10 {
        for step in steps::next_steps(&world.store, &presence, world.now).unwrap() {
            world.apply(&step).unwrap();
        }
    }
}

#[test]
fn only_an_admin_changes_rules_and_no_rule_admits_a_manager() {
    let mut world = world();
    set(&mut world, rule("ci", Role::Client, Grant::Operate));
    let by = join(&mut world, "ci", "job").unwrap().node;
    let add = |rule, by| LifeCycleCommand::SetRule { rule, replace: false, by };
    for command in [
        add(rule("more", Role::Worker, Grant::None), by.clone()),
        LifeCycleCommand::RemoveRule { name: id("vms"), revoke: false, by: by.clone() },
        LifeCycleCommand::ConfirmRules { unchanged_since: world.now, by },
    ] {
        assert!(matches!(world.apply(&command.into()), Err(Refusal::NotPermitted { .. })));
    }
    let long =
        AdmissionRule { lifetime: Some(Lifetime::from_days(91)), ..rule("a", Role::Worker, Grant::None) };
    for command in [
        add(rule("a", Role::Manager, Grant::None), operator()),
        add(rule("a", Role::Worker, Grant::Read), operator()),
        add(long, operator()),
        LifeCycleCommand::ConfirmRules { unchanged_since: world.now.plus(HOUR), by: operator() },
    ] {
        assert!(matches!(world.apply(&command.into()), Err(Refusal::OutOfBounds { .. })));
    }
    let other = add(rule("ci", Role::Client, Grant::Admin), operator());
    assert_eq!(world.apply(&other.into()), Err(RuleRefusal::Exists { name: id("ci") }.into()));
    for rule in [request(&world, "pods", "m2").rule, None] {
        let request = RuleRequest { node: manager("m2"), rule, ..request(&world, "pods", "m2") };
        assert_eq!(admit(&mut world, &request), Err(RuleRefusal::Outdated.into()));
    }
}

#[test]
fn a_token_admits_one_key_until_it_expires_or_its_rule_changes() {
    let mut world = world();
    for rule in ["vms", "pods", "staff"] {
        let first = request(&world, rule, rule);
        let issued = admit(&mut world, &first).unwrap();
        assert_eq!(admit(&mut world, &first), Ok(Issued { existing: true, ..issued }));
        let copy = RuleRequest { public_key: key().public_key().clone(), ..first };
        assert_eq!(admit(&mut world, &copy), Err(RuleRefusal::TokenUsed.into()));
    }
    let matched = request(&world, "vms", "a");
    set(&mut world, rule("vms", Role::Worker, Grant::None));
    assert_eq!(admit(&mut world, &matched), Err(RuleRefusal::Outdated.into()));
    let late = request(&world, "vms", "a");
    world.wait(HOUR);
    assert_eq!(admit(&mut world, &late), Err(RuleRefusal::Outdated.into()));
}

#[test]
fn an_id_stays_with_its_subject_and_a_join_replaces_a_worker() {
    let mut world = world();
    let first = join(&mut world, "vms", "a").unwrap();
    for node in [first.node.clone(), world.worker(1, "web-1").identity] {
        let other = RuleRequest { node: node.clone(), ..request(&world, "vms", "b") };
        assert_eq!(admit(&mut world, &other), Err(RuleRefusal::OfAnother { node: node.clone() }.into()));
        let renewal = RuleRequest { from: Some(first.cert), ..other };
        assert_eq!(admit(&mut world, &renewal), Err(RuleRefusal::NeedsToken { node }.into()));
    }
    let second = join(&mut world, "vms", "a").unwrap();
    assert!(!is_live(&world, first.cert) && is_live(&world, second.cert));
}

#[test]
fn a_login_keeps_earlier_certificates_unless_the_rule_differs_or_the_grant_rises() {
    let mut world = world();
    let mut last = join(&mut world, "staff", "ann").unwrap();
    for (name, grant, is_kept) in [
        ("staff", Grant::Admin, true),
        ("staff", Grant::Read, true),
        ("staff", Grant::Operate, false),
        ("guests", Grant::Operate, false),
    ] {
        set(&mut world, rule(name, Role::Client, grant));
        let next = join(&mut world, name, "ann").unwrap();
        assert_eq!(is_live(&world, last.cert), is_kept, "{name} with {grant}");
        assert_eq!(nodes::grant_of(&world.store, &next.node).unwrap(), grant);
        last = next;
    }
}

#[test]
fn a_client_renews_only_with_a_valid_certificate_of_its_own() {
    let mut world = world();
    let (ann, bob) = (join(&mut world, "staff", "ann").unwrap(), join(&mut world, "staff", "bob").unwrap());
    let renew = |world: &mut World, from| {
        let request = RuleRequest { from: Some(from), ..request(world, "staff", "ann") };
        match admit(world, &request) {
            Err(Refusal::RenewalRefused { why, .. }) => Some(why),
            other => other.map(|_| None).unwrap(),
        }
    };
    assert_eq!(renew(&mut world, ann.cert), None);
    assert_eq!(renew(&mut world, bob.cert), Some(RenewalDenied::CertOfOtherNode));
    world.revoke(Target::Cert(ann.cert)).unwrap();
    assert!(matches!(renew(&mut world, ann.cert), Some(RenewalDenied::CertRevoked { .. })));
}

#[test]
fn a_removal_blocks_an_id_until_the_subject_of_a_replace_token_joins() {
    for ((number, rule), has_blocks) in
        [(1, "vms"), (2, "pods"), (3, "staff")].into_iter().flat_map(|one| [(one, true), (one, false)])
    {
        let mut world = world_with(|feature| has_blocks || *feature != Feature::Withdrawals);
        let node = join(&mut world, rule, rule).unwrap().node;
        let reason = certus_pki::Reason::CessationOfOperation;
        world.apply(&Command::Revoke { target: Target::Node(node.clone()), reason, by: operator() }).unwrap();
        assert!(is_blocked(join(&mut world, rule, rule)));
        let create =
            CreateToken { role: node.role, id: Some(id(rule)), replace: true, ..world.token(number) };
        world.create(CreateToken { secret_hash: Sha256::of(b"for its holder"), ..create.clone() }).unwrap();
        assert!(is_blocked(join(&mut world, rule, rule)));
        let (token, subject) = (create.secret_hash.into(), request(&world, rule, rule).subject);
        world.apply(&LifeCycleCommand::HandOver { create, subject }.into()).unwrap();
        join(&mut world, rule, rule).unwrap();
        assert!(!tokens::token(&world.store, &token).unwrap().unwrap().is_live(world.now));
        world.revoke(Target::Node(node)).unwrap();
        pass(&mut world, 2);
        assert_eq!(is_blocked(join(&mut world, rule, rule)), has_blocks || rule != "pods");
    }
}

#[test]
fn an_admin_by_rule_is_no_substitute_for_the_last_admin_and_keeps_the_grant_of_the_rule() {
    let mut world = world();
    let ann = join(&mut world, "staff", "ann").unwrap().node;
    let lower = |node, by| Command::SetGrant { node, grant: Grant::Operate, by };
    assert!(matches!(world.apply(&lower(operator(), ann.clone())), Err(Refusal::LastNode { .. })));
    assert!(matches!(world.apply(&lower(ann, operator())), Err(Refusal::OutOfBounds { .. })));
}

#[test]
fn a_replaced_rule_lowers_grants_at_once_and_keeps_the_ids_of_workers() {
    let mut world = world();
    let ann = join(&mut world, "staff", "ann").unwrap().node;
    set(&mut world, rule("staff", Role::Client, Grant::Read));
    assert_eq!(nodes::grant_of(&world.store, &ann).unwrap(), Grant::Read);
    set(&mut world, rule("staff", Role::Client, Grant::Admin));
    assert_eq!(nodes::grant_of(&world.store, &ann).unwrap(), Grant::Read);

    join(&mut world, "vms", "db").unwrap();
    let rule = AdmissionRule { id: Some("new-{sub}".into()), ..rule("vms", Role::Worker, Grant::None) };
    let replace = LifeCycleCommand::SetRule { rule, replace: true, by: operator() };
    assert!(matches!(world.apply(&replace.into()), Err(Refusal::OutOfBounds { .. })));
}

#[test]
fn a_removed_person_is_blocked_under_every_id_also_after_the_login_has_ended() {
    let mut world = world();
    let login = Some(Login::default());
    set(&mut world, AdmissionRule { login, ..rule("staff", Role::Client, Grant::Read) });
    let ann = join(&mut world, "staff", "ann").unwrap().node;
    pass(&mut world, 2);
    assert!(!is_on_record(&world, &ann));
    let reason = certus_pki::Reason::PrivilegeWithdrawn;
    world.apply(&Command::Revoke { target: Target::Node(ann.clone()), reason, by: operator() }).unwrap();
    pass(&mut world, 2);
    let renamed = |world: &mut World| {
        let request = RuleRequest { node: identity(Role::Client, "anne"), ..request(world, "staff", "ann") };
        admit(world, &request)
    };
    assert!(is_blocked(join(&mut world, "staff", "ann")) && is_blocked(renamed(&mut world)));

    let consent = CreateToken {
        secret_hash: Sha256::of(b"consent"),
        root: roots::signing_root(&world.store).unwrap().unwrap().key_hash,
        role: Role::Client,
        id: Some(ann.id),
        sans: Vec::new(),
        ttl: HOUR,
        uses: 1,
        replace: true,
        grant: Grant::Read,
        by: operator(),
    };
    let subject = request(&world, "staff", "ann").subject;
    world.apply(&LifeCycleCommand::HandOver { create: consent, subject }.into()).unwrap();
    renamed(&mut world).unwrap();
    pass(&mut world, 2);
    renamed(&mut world).unwrap();
}

#[test]
fn a_client_stays_on_record_until_its_tokens_have_expired() {
    let mut world = world();
    let ann = join(&mut world, "staff", "ann").unwrap().node;
    world.create(CreateToken { by: ann.clone(), uses: 2, ..world.token(1) }).unwrap();
    pass(&mut world, 2);
    world.join(1, "web-1", &key()).unwrap();
    pass(&mut world, 24);
    assert!(!is_on_record(&world, &ann) && is_on_record(&world, &worker("web-1")));
}

/// A theft is often noticed after the stolen certificate has expired, or after all operators were revoked.
#[test]
fn a_compromised_client_is_traced_and_blocked_after_its_deletion_or_release() {
    for is_deleted in [true, false] {
        let mut world = world();
        let ann = join(&mut world, "staff", "ann").unwrap().node;
        let door = rule("door", Role::Client, Grant::Admin);
        world
            .apply(&LifeCycleCommand::SetRule { rule: door, replace: false, by: ann.clone() }.into())
            .unwrap();
        if is_deleted {
            pass(&mut world, 2);
        } else {
            let remove = LifeCycleCommand::RemoveRule { name: id("staff"), revoke: true, by: operator() };
            world.apply(&remove.into()).unwrap();
            set(&mut world, rule("staff", Role::Client, Grant::Admin));
        }
        let thief = join(&mut world, "door", "thief").unwrap();
        let report = [LifeCycleCommand::ReportOperator { node: ann, by: operator() }.into()];
        let effects = effects::preview(&world.store, world.now, &report).unwrap().unwrap();
        assert_eq!(effects.revoked, [thief.cert]);
        world.apply(&report[0]).unwrap();
        pass(&mut world, 2);
        assert!(matches!(
            join(&mut world, "door", "thief"),
            Err(Refusal::Rule(RuleRefusal::Suspended { .. }))
        ));
        assert!(is_blocked(join(&mut world, "staff", "ann")));
    }
}

#[test]
fn an_approval_after_a_restore_does_not_free_a_node_from_its_rule() {
    let mut world = world();
    let node = join(&mut world, "vms", "a").unwrap().node;
    world.wait(Lifetime::from_minutes(30));
    let chain = vec![sign(&world, &request(&world, "vms", "a")).unwrap()];
    world.apply(&LifeCycleCommand::RecordChain { chain, grant: Grant::None, by: operator() }.into()).unwrap();
    let newest = nodes::node(&world.store, &node).unwrap().unwrap().newest;
    assert_eq!(
        world.renew(&node, newest, &key()),
        Err(RuleRefusal::NeedsToken { node: node.clone() }.into())
    );
    pass(&mut world, 2);
    assert!(!is_on_record(&world, &node));
}

#[test]
fn short_jobs_leave_no_rows() {
    let mut world = world();
    let rows = |world: &World| {
        let all = |table| world.store.scan(table, Unbounded, Unbounded, usize::MAX).unwrap();
        let meta = all(Table::Meta);
        let count = |prefix| meta.iter().filter(|(row, _)| row.starts_with(prefix)).count();
        let prefixes = ["admission/", "admitted until/", "revoked pod/", "used token/"].map(str::as_bytes);
        (all(Table::Nodes).len(), all(Table::Due).len(), prefixes.map(count))
    };
    let before = rows(&world);
    for job in 0..500 {
        let (rule, name) = (["vms", "pods", "staff"][job % 3], format!("job-{job}"));
        let from = Some(join(&mut world, rule, &name).unwrap().cert);
        world.wait(Lifetime::from_secs(1));
        if job % 10 == 0 {
            let again = RuleRequest { from: from.filter(|_| job % 20 == 0), ..request(&world, rule, &name) };
            admit(&mut world, &RuleRequest { token: Sha256::of(name.as_bytes()), ..again }).unwrap();
        }
    }
    world
        .apply(&LifeCycleCommand::RemoveRule { name: id("pods"), revoke: true, by: operator() }.into())
        .unwrap();
    pass(&mut world, 2);
    assert_eq!(rows(&world), before);
}
