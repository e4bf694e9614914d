//! Logins that lack a user name which another client or scope gets.

use certus_pki::Grant;
use certus_subjects::blocks::{self, Absence, AddressClaims, BlockTarget, NameSource, NameSources};
use certus_subjects::rules::LoginClient;
use certus_subjects::{journal, nodes};

use super::addresses::world_with_people;
use super::{ANN, block, client, run};
use crate::command::life_cycle::LifeCycleCommand;
use crate::decide::tests::journal::{admit_admin, approve, give_back, lose};
use crate::decide::tests::rules::{is_live, join, request};
use crate::tests::{World, manager, operator};

const NONE: AddressClaims = AddressClaims::NONE;

const UPN: AddressClaims = AddressClaims::UPN;

/// Reads `ISSUER CLIENT SCOPE…`.
fn client_of(text: &str) -> LoginClient {
    let mut words = text.split(' ').map(str::to_owned);
    LoginClient { issuer: words.next().unwrap(), id: words.next().unwrap(), scopes: words.collect() }
}

fn seen(client: &str, claims: AddressClaims) -> NameSource {
    NameSource { client: client_of(client), claims, is_presumed: false }
}

fn record_source(world: &mut World) {
    run(world, LifeCycleCommand::RecordNameSource { source: seen("i a dir", UPN), by: manager("m1") })
        .unwrap();
}

/// Logs in with all claims, of which the manager has taken `absent` as proven absent.
fn log_in(world: &mut World, name: &str, client: &str, absent: AddressClaims) -> Option<certus_pki::CertId> {
    let login = LifeCycleCommand::RecordLogin {
        subject: request(world, "staff", name).subject,
        shown: AddressClaims::ALL,
        absence: Absence { client: client_of(client), claims: absent },
        by_claim: Vec::new(),
        by: manager("m1"),
    };
    run(world, login).unwrap();
    join(world, "staff", name).ok().map(|issued| issued.cert)
}

#[test]
fn i10_a_proof_needs_the_client_and_the_scopes_of_each_source() {
    let presumed = |client| NameSource { is_presumed: true, ..seen(client, UPN) };
    for (sources, client, expected) in [
        (vec![seen("i a dir", UPN)], "i a dir", NONE),
        (vec![seen("i a dir", UPN)], "i a dir more", NONE),
        (vec![seen("i a dir", UPN)], "other a", NONE),
        (vec![seen("i a dir", UPN)], "i a", UPN),
        (vec![seen("i a dir", UPN)], "i b dir", UPN),
        (vec![seen("i a dir", UPN), seen("i a", UPN)], "i a", UPN),
        (vec![seen("i a dir", UPN), seen("i b dir", UPN)], "i a dir", NONE),
        (vec![presumed("i a dir")], "i a", UPN),
        (vec![presumed("i a dir")], "i b", NONE),
        (vec![presumed("i a dropped")], "i b", UPN),
        (vec![presumed("i a dropped")], "i b dropped", NONE),
    ] {
        let sources = NameSources { all: sources, clients: vec![client_of("i a dir")] };
        assert_eq!(sources.unproven(&client_of(client)), expected, "{sources:?}, {client}");
    }
}

#[test]
fn i10_a_source_ends_and_refuses_the_logins_that_could_not_get_its_claim() {
    for is_blocked_first in [false, true] {
        let mut world = world_with_people(Grant::Read);
        let logins = [("a", "i a", UPN), ("b", "i b", UPN), ("c", "i b", NONE), ("d", "i a dir", UPN)];
        let certs = logins.map(|(name, client, absent)| log_in(&mut world, name, client, absent).unwrap());
        for sets_block in [is_blocked_first, !is_blocked_first] {
            assert!(certs.iter().all(|cert| is_live(&world, *cert)));
            match sets_block {
                true => drop(run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap()),
                false => record_source(&mut world),
            }
        }
        let expected = [false, false, true, true];
        assert_eq!(certs.map(|cert| is_live(&world, cert)), expected);
        assert_eq!(
            logins.map(|(name, client, absent)| log_in(&mut world, name, client, absent).is_some()),
            expected
        );
    }
}

#[test]
fn i10_a_lost_source_undoes_the_changes_of_logins_that_it_would_have_refused() {
    for case in ["block in the backup", "source first", "block first", "seen again"] {
        let mut world = world_with_people(Grant::Admin);
        let mut backup = world.store.clone();
        run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap();
        if ["block in the backup", "seen again"].contains(&case) {
            backup = world.store.clone();
        }
        record_source(&mut world);
        let mut kept = lose(&mut world, &backup);
        approve(&mut world);
        let mut certs = Vec::new();
        for (secret, (name, absent)) in (1..).zip([("twin", UPN), ("renamed", UPN), ("bob", NONE)]) {
            certs.extend(log_in(&mut world, name, "i a", absent));
            admit_admin(&mut world, secret, name, &format!("by-{name}"));
        }
        log_in(&mut world, "renamed", "i a", NONE).unwrap();
        match case {
            "source first" => kept.reverse(),
            "seen again" => record_source(&mut world),
            _ => {}
        }
        give_back(&mut world, &kept);
        let grants =
            ["by-twin", "by-renamed", "by-bob"].map(|id| nodes::grant_of(&world.store, &client(id)).unwrap());
        assert_eq!(grants, [Grant::None, Grant::None, Grant::Admin], "{case}");
        assert!(!is_live(&world, certs[0]) && is_live(&world, certs[2]), "{case}");
        assert_eq!(log_in(&mut world, "new", "i a", UPN), None, "{case}");
    }
}

#[test]
fn a_lost_source_that_concerns_nobody_needs_no_approval() {
    let mut world = world_with_people(Grant::Read);
    let backup = world.store.clone();
    record_source(&mut world);
    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    assert_eq!(blocks::name_sources(&world.store).unwrap().all, [seen("i a dir", UPN)]);
    assert!(journal::after(&world.store, 0).unwrap().iter().all(|row| row.returned_by.is_none()));
}
