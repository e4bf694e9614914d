//! What a token keeps of the node that it replaces.

use certus_pki::{Grant, Lifetime, Role, San, SpiffeId, TokenId};
use certus_subjects::cluster;
use certus_subjects::nodes::{Inheritance, Target, inheritance};
use certus_subjects::tokens::{CreateToken, Terms};

use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{World, id, identity, key, operator, secret, worker};

fn world() -> World {
    let mut world = World::initialised();
    world.admin(1, "ann");
    world
}

fn kept(world: &World, node: &SpiffeId, by: &SpiffeId) -> Inheritance {
    let (role, id) = (node.role, Some(node.id.clone()));
    let create = CreateToken { role, id, replace: true, by: by.clone(), ..world.token(9) };
    inheritance(&world.store, world.now, &create).unwrap()
}

#[test]
fn a_replacement_keeps_the_current_names_and_no_more_than_its_creator_may_give() {
    let mut world = world();
    let ann = identity(Role::Client, "ann");
    world.apply(&Command::SetGrant { node: ann.clone(), grant: Grant::Operate, by: operator() }).unwrap();
    let name = |text: &str| vec![text.parse::<San>().unwrap()];
    world.create(CreateToken { sans: name("old.internal"), ..world.token(2) }).unwrap();
    world.join(2, "web-1", &key()).unwrap();
    let usual = cluster::cluster_state(&world.store).unwrap().unwrap().lifetime_of(Role::Worker);
    let (shorter, longer) = (Lifetime::from_hours(1), Lifetime::from_secs(usual.secs() + 1));
    for (lifetime, by, expected) in
        [(shorter, &ann, Some(shorter)), (longer, &ann, None), (longer, &operator(), Some(longer))]
    {
        let terms = Terms { leaf_lifetime: Some(lifetime), forget_after: Some(usual), ..Terms::default() };
        let (token, names) = (TokenId::from(secret(2)), name("new.internal"));
        let set =
            LifeCycleCommand::SetTerms { token, terms: terms.clone(), names: names.clone(), by: operator() };
        world.apply(&set.into()).unwrap();
        let expected =
            Inheritance { sans: names, terms: Terms { leaf_lifetime: expected, ..terms }, grant: None };
        assert_eq!(kept(&world, &worker("web-1"), by), expected);
    }
    world.revoke(Target::Node(worker("web-1"))).unwrap();
    assert_eq!(kept(&world, &worker("web-1"), &ann).sans, name("new.internal"));
    assert_eq!(kept(&world, &worker("web-2"), &ann), Inheritance::default());
    let plain = CreateToken { id: Some(id("web-1")), ..world.token(9) };
    assert_eq!(inheritance(&world.store, world.now, &plain).unwrap(), Inheritance::default());
}

#[test]
fn a_replacement_keeps_a_grant_unless_it_was_withdrawn() {
    let mut world = world();
    let ann = identity(Role::Client, "ann");
    assert_eq!(kept(&world, &ann, &operator()).grant, Some(Grant::Admin));
    world.revoke(Target::Node(ann.clone())).unwrap();
    assert_eq!(kept(&world, &ann, &operator()).grant, None);
}
