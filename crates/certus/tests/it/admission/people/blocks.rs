//! Blocks of addresses, against people who choose their scopes.

use super::Company;

#[test]
fn i10_a_blocked_person_stays_out_if_her_address_is_withheld() {
    let Some(company) = Company::with("thin") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--claim roles=ops --id {sub}");
    world.line("block add ann@example.org").ok();
    company.log_in("bob", sso).unwrap();
    let (login, link) = company.begin("ann", sso);
    assert!(
        company.finish("ann", (login, link.replace("+email", ""))).unwrap_err().contains("no e-mail address")
    );
    for status in ["503", "401"] {
        world.write("userinfo.status", status);
        assert!(company.log_in("ann", sso).unwrap_err().contains(&format!("status {status}")));
    }
}

#[test]
fn i10_a_block_finds_the_address_at_userinfo_beside_another_in_the_id_token() {
    let Some(company) = Company::with("directory") else { return };
    company.rule("--claim roles=ops --id {sub}");
    let outage = company.world.write("userinfo.status", "503");
    assert!(company.log_in("ann", &company.sso).unwrap_err().contains("status 503"));
    std::fs::remove_file(outage).unwrap();
    company.world.line("block add ann@example.org").ok();
    let (login, link) = company.begin("bob", &company.sso);
    assert!(
        company.finish("bob", (login, link.replace("+profile", ""))).unwrap_err().contains("no user name")
    );
    let (login, link) = company.begin("ann", &company.sso);
    assert!(
        company.finish("ann", (login, link.replace("+email", ""))).unwrap_err().contains("no e-mail address")
    );
    assert!(company.log_in("ann", &company.sso).unwrap_err().contains("is blocked"));
    company.log_in("bob", &company.sso).unwrap();
}

#[test]
fn i10_a_person_gains_nothing_by_showing_only_her_other_address() {
    for (scope, blocked) in [("+email", "ann@example.org"), ("+profile", "u-ann@example.org")] {
        let Some(company) = Company::with("directory") else { return };
        let Company { world, sso, .. } = &company;
        company.rule("--claim roles=ops --id {sub}");
        let without_scope = |name| {
            let (login, link) = company.begin(name, sso);
            company.finish(name, (login, link.replace(scope, "")))
        };
        // Max has a user name, and no mailbox.
        let others = ["bob", "max"];
        others.iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
        without_scope("ann").unwrap();
        world.line(&format!("block add {blocked}")).ok();
        assert!(world.line("--home ann node list").stderr.contains("revoked"));
        assert!(without_scope("ann").unwrap_err().contains("blocks people by their addresses"));
        without_scope("bob").unwrap_err();
        world.line("block add eve@example.org").ok();
        world.line("block remove eve@example.org").ok();
        for name in others {
            world.line(&format!("--home {name} node list")).ok();
            company.log_in(name, sso).unwrap();
        }
        assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
        assert!(without_scope("ann").unwrap_err().contains("is blocked"));
        assert!(without_scope("ann2").unwrap_err().contains("blocks people by"), "her new account");
        without_scope("bob").expect_err("it could be a second account of hers");
    }
}

#[test]
fn i10_a_second_account_with_a_blocked_address_gains_nothing_by_withholding_it() {
    for (scope, blocked) in [("+email", "ann@example.org"), ("+profile", "u-ann@example.org")] {
        let Some(company) = Company::with("directory") else { return };
        let Company { world, sso, .. } = &company;
        company.rule("--claim roles=ops --id {sub}");
        let second = || {
            let (login, link) = company.begin("twin", sso);
            company.finish("twin", (login, link.replace(scope, "")))
        };
        ["ann", "bob", "max"].iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
        second().unwrap();
        let said = world.line(&format!("block add {blocked}")).ok();
        assert!(said.stdout.contains("twin") && !said.stdout.contains("bob"), "{}", said.stdout);
        assert!(world.line("--home twin node list").stderr.contains("revoked"));
        assert!(second().unwrap_err().contains("blocks people by their addresses"));
        assert!(company.log_in("twin", sso).unwrap_err().contains("is blocked"));
        ["bob", "max"].iter().for_each(|name| drop(world.line(&format!("--home {name} node list")).ok()));
    }
}

#[test]
fn i10_a_user_name_is_blocked_before_anybody_has_shown_one() {
    for has_keys in [false, true] {
        let Some(company) = Company::with("unlisted") else { return };
        let Company { world, sso, .. } = &company;
        let keys = if has_keys { company.keys() } else { String::new() };
        company.rule(&format!("--claim roles=ops {keys}"));
        let without_profile = || {
            let (login, link) = company.begin("ann", sso);
            company.finish("ann", (login, link.replace("+profile", "")))
        };
        without_profile().unwrap();
        assert!(world.line("block add u-ann@example.org").stderr.contains("--as user-name"));
        world.line("block add u-ann@example.org --as user-name").ok();
        assert!(world.line("block list").ok().stdout.contains("no login has had it"));
        assert!(world.line("--home ann node list").stderr.contains("revoked"));
        assert!(without_profile().unwrap_err().contains("no user name"));
        company.log_in("bob", sso).unwrap();
        assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
        assert!(!world.line("block list").ok().stdout.contains("no login has had it"));
    }
}

#[test]
fn a_block_as_an_email_serves_a_provider_without_user_names() {
    let Some(company) = Company::with("") else { return };
    let Company { world, sso, .. } = &company;
    company.rule(&format!("--claim groups=ops {}", company.keys()));
    ["ann", "bob"].iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
    assert!(world.line("block add ann@example.org").ok().stderr.contains("blocked as an `email` only"));
    world.line("--home bob node list").ok();
    company.log_in("bob", sso).unwrap();
    // Either default would be wrong: this may be a user name, and nobody here could show one.
    let unknown = world.line("cluster operators remove max@example.org");
    assert!(unknown.code == 1 && unknown.stderr.contains("max@example.org --as email"), "{}", unknown.stderr);
    world.line("--home bob node list").ok();
    world.line("block add max@example.org --as both").ok();
    assert!(company.log_in("bob", sso).unwrap_err().contains("with --as email"));
    world.line("block add max@example.org --as email").ok();
    company.log_in("bob", sso).unwrap();
    assert!(company.log_in("max", sso).unwrap_err().contains("is blocked"));
    for wrong in ["client/ann@example.org", "client/bob --as email"] {
        assert_ne!(world.line(&format!("block add {wrong}")).code, 0);
    }
}

#[test]
fn a_block_as_a_user_name_serves_accounts_without_a_mailbox() {
    let Some(company) = Company::with("entra") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--redirect-uri http://localhost --claim roles=ops --id {oid}");
    ["ann", "max"].iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
    assert!(world.line("block add u-ann@example.org").ok().stdout.contains("oid-max"));
    assert!(company.log_in("max", sso).unwrap_err().contains("with --as user-name"));
    assert!(
        world
            .line("block add ann@example.org --as user-name")
            .stderr
            .contains("her user name if that is an address")
    );
    world.line("block add u-ann@example.org --as user-name").ok();
    company.log_in("max", sso).unwrap();
    for name in ["ann", "twin"] {
        assert!(company.log_in(name, sso).unwrap_err().contains("is blocked"));
    }
    // A colleague's logout is no success.
    let typo = world.line("cluster operators remove anne@example.org");
    assert!(typo.code == 3 && typo.stderr.contains("Check its spelling"), "{}", typo.stderr);
}

#[test]
fn a_compromise_by_an_address_that_nobody_has_shown_asks_for_the_id() {
    let Some(company) = Company::with("thin") else { return };
    company.rule("--claim roles=ops --id {sub} --grant admin");
    company.log_in("bob", &company.sso).unwrap();
    let (login, link) = company.begin("ann", &company.sso);
    company.finish("ann", (login, link.replace("+email", ""))).unwrap();
    let report = |name| company.world.line(&format!("cluster operators remove {name} --compromised"));
    report("bob@example.org").ok();
    let unknown = report("ann@example.org");
    assert!(unknown.code != 0 && unknown.stderr.contains("remove ID --compromised"), "{}", unknown.stderr);
    report("ann").ok();
}
