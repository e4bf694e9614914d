//! Joins: a refusal for each cause, retries, concurrent joins, ids in use.

use certus_pki::{
    Explain, Grant, Lifetime, Reason, Role, San, Serial, Sha256, Signer, UnixTime, defaults, error_code,
};
use certus_subjects::decision::{IssueDecision, Refusal, RenewalDenied, Reply};
use certus_subjects::issuers::{self, IssuerRecord};
use certus_subjects::nodes::{DueNode, Target, cert, due, latest_cert, node, plan_join};
use certus_subjects::store::{Store, Table};
use certus_subjects::tokens::token;
use certus_subjects::{cluster, roots};

use crate::command::Command;
use crate::format::encode_issuer;
use crate::tests::{World, id, key, operator, secret, worker};

#[test]
fn a_node_joins_with_the_properties_of_its_token() {
    let mut world = World::initialised();
    let mut create = world.token(1);
    create.sans = vec!["web-1.internal".parse().unwrap(), "10.0.0.7".parse().unwrap()];
    create.id = Some(id("web-1"));
    let sans: Vec<San> = create.sans.clone();
    let token_id = world.create(create).unwrap();
    let issued = world.join(1, "web-1", &key()).unwrap();
    assert!(!issued.existing);
    let record = node(&world.store, &worker("web-1")).unwrap().unwrap();
    assert_eq!((record.sans, record.grant, record.newest), (sans, Grant::None, issued.cert));
    assert_eq!(record.admitted_by, Some(token_id));
    assert_eq!(token(&world.store, &token_id).unwrap().unwrap().used, 1);
    let held = latest_cert(&world.store, &worker("web-1")).unwrap().unwrap();
    assert_eq!(held.der, issued.der);
    assert_eq!(held.not_after, world.now.plus(defaults::LEAF_LIFETIME));
    assert_eq!(held.renew_by.secs_since(world.now) / 86_400, 60);
    let renew_by = |before| {
        due(&world.store, before, 10, |due| Ok((due.node == worker("web-1")).then_some(due.renew_by)))
            .unwrap()
    };
    assert_eq!(renew_by(UnixTime::from_secs(i64::MAX)), [held.renew_by]);
    assert!(renew_by(held.renew_by).is_empty());
}

#[test]
fn overdue_nodes_are_found_behind_many_others() {
    let mut world = World::initialised();
    for (token, name) in [(1, "web-1"), (2, "web-2"), (3, "web-3"), (4, "web-4")] {
        world.worker(token, name);
        world.wait(Lifetime::from_hours(1));
    }
    let sought = [worker("web-3"), worker("web-4")];
    let overdue = |limit| {
        let select = |due: DueNode| Ok(sought.contains(&due.node).then_some(due.node));
        due(&world.store, UnixTime::from_secs(i64::MAX), limit, select).unwrap()
    };
    assert_eq!(overdue(1), sought[..1]);
    assert_eq!(overdue(10), sought);
    assert!(overdue(0).is_empty());
}

#[test]
fn each_cause_has_its_own_refusal() {
    let mut world = World::initialised();
    let mut named = world.token(1);
    named.id = Some(id("web-1"));
    let token_id = world.create(named).unwrap();
    let spare = world.token(2);
    let spare = world.create(spare).unwrap();

    let codes = |world: &mut World, token, name: &str| world.join(token, name, &key()).unwrap_err().code();
    assert_eq!(codes(&mut world, 9, "web-1"), error_code::UNKNOWN_TOKEN);
    assert_eq!(codes(&mut world, 1, "web-2"), error_code::TOKEN_WRONG_ID);
    let mut request = world.request(1, "web-1", &key());
    request.role = Role::Client;
    assert_eq!(world.admit(&request).unwrap_err().code(), error_code::TOKEN_WRONG_ROLE);
    world.join(1, "web-1", &key()).unwrap();
    assert_eq!(codes(&mut world, 1, "web-1"), error_code::TOKEN_USED_UP);
    world.apply(&Command::RevokeToken { token: spare, by: operator() }).unwrap();
    assert_eq!(codes(&mut world, 2, "web-2"), error_code::TOKEN_REVOKED);
    let second_reply = world.apply(&Command::RevokeToken { token: spare, by: operator() });
    assert!(matches!(second_reply, Err(Refusal::TokenRevoked { .. })));
    world.wait(defaults::TOKEN_TTL);
    assert_eq!(codes(&mut world, 1, "web-1"), error_code::TOKEN_EXPIRED);
    assert_eq!(token(&world.store, &token_id).unwrap().unwrap().used, 1);
}

#[test]
fn the_refusal_of_an_expired_token_names_its_creator_and_the_next_command() {
    let mut world = World::initialised();
    let create = world.token(1);
    world.create(create).unwrap();
    world.wait(Lifetime::from_hours(27));
    let explained = world.join(1, "web-3", &key()).unwrap_err().explain();
    assert_eq!(
        explained.to_string(),
        "CT-2103: the token expired 3 h ago (now 2026-11-23T03:00:00Z; expired 2026-11-23T00:00:00Z, \
         created by spiffe://prod/client/operator with --lifetime 1d)"
    );
    assert_eq!(explained.hint.as_deref(), Some("certus token create --role worker --id web-3"));
}

#[test]
fn the_same_token_and_key_get_the_same_certificate() {
    let mut world = World::initialised();
    let create = world.token(1);
    let token_id = world.create(create).unwrap();
    let key = key();
    let first = world.join(1, "web-1", &key).unwrap();
    world.wait(Lifetime::from_days(3));
    let state = world.store.clone();
    let request = world.request(1, "web-1", &key);
    let der = first.der.clone();
    assert_eq!(plan_join(&world.store, world.now, &request).unwrap(), Ok(IssueDecision::Existing { der }));
    let second = world.join(1, "web-1", &key).unwrap();
    assert!(second.existing);
    assert_eq!((second.cert, second.der), (first.cert, first.der));
    assert_eq!(world.store, state, "a retry writes nothing");
    assert_eq!(token(&world.store, &token_id).unwrap().unwrap().used, 1);
    // Not under another id, and not after it has expired.
    assert_eq!(world.join(1, "web-2", &key).unwrap_err().code(), error_code::TOKEN_EXPIRED);
    world.wait(defaults::LEAF_LIFETIME);
    assert_eq!(world.join(1, "web-1", &key).unwrap_err().code(), error_code::TOKEN_EXPIRED);
}

#[test]
fn of_two_concurrent_joins_with_a_single_use_token_one_succeeds() {
    let mut world = World::initialised();
    let create = world.token(1);
    world.create(create).unwrap();
    let (one, other) = (world.request(1, "web-1", &key()), world.request(1, "web-2", &key()));
    // Both are planned and signed before either is applied.
    let (one, other) = (world.admit(&one).unwrap(), world.admit(&other).unwrap());
    let (one, other) = (world.apply(&one), world.apply(&other));
    assert!(matches!(one, Ok(Reply::Admitted(_))));
    assert!(matches!(other, Err(Refusal::TokenUsedUp { uses: 1, .. })), "{other:?}");
    assert_eq!(node(&world.store, &worker("web-2")).unwrap(), None);
}

#[test]
fn two_concurrent_joins_with_one_key_get_the_same_certificate() {
    let mut world = World::initialised();
    let create = world.token(1);
    world.create(create).unwrap();
    let request = world.request(1, "web-1", &key());
    let (one, other) = (world.admit(&request).unwrap(), world.admit(&request).unwrap());
    let Ok(Reply::Admitted(one)) = world.apply(&one) else { panic!() };
    let Ok(Reply::Admitted(other)) = world.apply(&other) else { panic!() };
    assert!(other.existing && other.cert == one.cert && other.der == one.der);
}

#[test]
fn an_id_in_use_is_refused() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let mut create = world.token(2);
    create.id = Some(id("web-1"));
    world.create(create).unwrap();
    let refusal = world.join(2, "web-1", &key()).unwrap_err();
    assert_eq!(refusal.code(), error_code::ID_IN_USE);
    let hint = refusal.explain().hint.unwrap();
    assert_eq!(hint, "certus token create --role worker --id web-1 --replace");
    // Also if the join was planned before the other node took the id.
    let create = world.token(3);
    world.create(create).unwrap();
    let request = world.request(3, "web-7", &key());
    let late = world.admit(&request).unwrap();
    world.worker(4, "web-7");
    assert!(matches!(world.apply(&late), Err(Refusal::IdInUse { .. })));
    assert_eq!(cert(&world.store, &held.cert).unwrap().unwrap().revoked, None);
}

#[test]
fn a_replacing_token_starts_a_new_key_lineage_and_revokes_the_old_one() {
    let mut world = World::initialised();
    let first = key();
    let create = world.token(1);
    world.create(create).unwrap();
    let old = world.join(1, "web-1", &first).unwrap();
    world.wait(Lifetime::from_days(60));
    let newer = world.renew(&old.node, old.cert, &key()).unwrap();
    let mut create = world.token(2);
    (create.id, create.replace) = (Some(id("web-1")), true);
    world.create(create).unwrap();
    let before = cluster::revision(&world.store).unwrap();
    let kept = key();
    let issued = world.join(2, "web-1", &kept).unwrap();
    assert_eq!(cluster::revision(&world.store).unwrap(), before + 1);
    for ended in [old.cert, newer.cert] {
        let record = cert(&world.store, &ended).unwrap().unwrap();
        assert_eq!(record.revoked, Some((world.now, Reason::Superseded)));
    }
    let bundle = roots::bundle(&world.store).unwrap().unwrap();
    assert_eq!(bundle.revocations().len(), 2);
    let record = node(&world.store, &worker("web-1")).unwrap().unwrap();
    assert_eq!((record.newest, record.previous), (issued.cert, None));
    // The old key is refused, even with a token for the id.
    let mut create = world.token(3);
    (create.id, create.replace) = (Some(id("web-1")), true);
    world.create(create).unwrap();
    let refusal = world.join(3, "web-1", &first).unwrap_err();
    assert!(
        matches!(refusal, Refusal::RenewalRefused { why: RenewalDenied::KeyRevoked { .. }, .. }),
        "{refusal:?}"
    );
    // The node cannot replace itself with its current key either.
    let refusal = world.join(3, "web-1", &kept).unwrap_err();
    assert!(matches!(refusal, Refusal::RenewalRefused { why: RenewalDenied::KeyReused, .. }), "{refusal:?}");
}

#[test]
fn a_certificate_that_differs_from_its_plan_is_refused() {
    let mut world = World::initialised();
    let create = world.token(1);
    world.create(create).unwrap();
    let mine = key();
    let request = world.request(1, "web-1", &mine);
    let Ok(IssueDecision::New(plan)) = plan_join(&world.store, world.now, &request).unwrap() else {
        panic!()
    };
    let planned_at = world.now;
    let state = world.store.clone();
    let mut try_with = |change: &dyn Fn(&mut certus_pki::LeafPlan)| {
        let mut plan = plan.clone();
        change(&mut plan);
        let serial = world.serial();
        let der = world
            .issuer
            .sign_leaf(certus_pki::NodeSubject::RoleAndId, &plan, serial, &world.issuer_key)
            .unwrap();
        world.apply(&Command::Admit { request: request.clone(), planned_at, der }).unwrap_err()
    };
    let wrong = [
        try_with(&|plan| plan.identity = worker("web-2")),
        try_with(&|plan| plan.identity.role = Role::Manager),
        try_with(&|plan| plan.public_key = key().public_key().clone()),
        try_with(&|plan| plan.sans = vec!["evil.internal".parse().unwrap()]),
        try_with(&|plan| plan.validity.not_after = plan.validity.not_after.plus(Lifetime::from_secs(1))),
    ];
    for refusal in wrong {
        assert!(matches!(refusal, Refusal::PlanMismatch { .. }), "{refusal:?}");
    }
    let mut foreign = World::empty();
    let serial = foreign.serial();
    let der = foreign
        .issuer
        .sign_leaf(certus_pki::NodeSubject::RoleAndId, &plan, serial, &foreign.issuer_key)
        .unwrap();
    let refusal = world.apply(&Command::Admit { request: request.clone(), planned_at, der }).unwrap_err();
    assert!(matches!(refusal, Refusal::IssuerNotActive { .. }), "{refusal:?}");
    assert_eq!(world.store, state);
}

#[test]
fn an_inactive_or_short_lived_issuer_is_refused() {
    let mut world = World::initialised();
    let create = world.token(1);
    world.create(create).unwrap();
    let request = world.request(1, "web-1", &key());
    let command = world.admit(&request).unwrap();
    let good = issuers::node_issuers(&world.store).unwrap().pop().unwrap();
    let mut with = |change: &dyn Fn(&mut IssuerRecord)| {
        let mut issuer = good.clone();
        change(&mut issuer);
        let row = encode_issuer(&issuer);
        world.store.put(Table::Issuers, issuer.key_hash.as_bytes(), &row).unwrap();
        world.apply(&command)
    };
    assert!(matches!(with(&|issuer| issuer.active = false), Err(Refusal::IssuerNotActive { .. })));
    assert!(matches!(with(&|issuer| issuer.subject_der.clear()), Err(Refusal::IssuerNotActive { .. })));
    let soon = with(&|issuer| issuer.not_after = UnixTime::from_secs(0));
    assert!(matches!(soon, Err(Refusal::SignerExpiresFirst { .. })), "{soon:?}");
    with(&|_| ()).unwrap();
}

#[test]
fn an_old_plan_is_refused() {
    let mut world = World::initialised();
    let create = world.token(1);
    world.create(create).unwrap();
    let request = world.request(1, "web-1", &key());
    let command = world.admit(&request).unwrap();
    world.wait(Lifetime::from_secs(121));
    assert!(matches!(world.apply(&command), Err(Refusal::StalePlan { .. })));
    world.now = world.now.minus(Lifetime::from_secs(1));
    world.apply(&command).unwrap();
}

#[test]
fn i5_serials_never_repeat() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let create = world.token(2);
    world.create(create).unwrap();
    let request = world.request(2, "web-2", &key());
    let Ok(IssueDecision::New(plan)) = plan_join(&world.store, world.now, &request).unwrap() else {
        panic!()
    };
    let sign = |world: &World, serial: Serial| {
        let der = world
            .issuer
            .sign_leaf(certus_pki::NodeSubject::RoleAndId, &plan, serial, &world.issuer_key)
            .unwrap();
        Command::Admit { request: request.clone(), planned_at: world.now, der }
    };
    let command = sign(&world, held.cert.serial);
    assert_eq!(world.apply(&command), Err(Refusal::SerialInUse { cert: held.cert }));
    // Also under another issuer.
    let (issuer, issuer_key) = world.add_issuer(defaults::ISSUER_LIFETIME).unwrap();
    (world.issuer, world.issuer_key) = (issuer, issuer_key);
    let command = sign(&world, held.cert.serial);
    assert_eq!(world.apply(&command), Err(Refusal::SerialInUse { cert: held.cert }));
    let fresh = world.serial();
    let command = sign(&world, fresh);
    world.apply(&command).unwrap();
    // Revisions and times do not repeat either.
    let before = cluster::cluster_state(&world.store).unwrap().unwrap();
    world.revoke(Target::Cert(held.cert)).unwrap();
    let after = cluster::cluster_state(&world.store).unwrap().unwrap();
    assert!(after.epoch > before.epoch && after.last_at >= before.last_at);
}

#[test]
fn a_secret_that_matches_only_partly_is_unknown() {
    let mut world = World::initialised();
    let create = world.token(1);
    world.create(create).unwrap();
    let mut bytes = *secret(1).as_bytes();
    bytes[31] ^= 1;
    let mut request = world.request(1, "web-1", &key());
    request.secret_hash = Sha256::from_bytes(bytes);
    assert!(matches!(world.admit(&request), Err(Refusal::UnknownToken { .. })));
}
