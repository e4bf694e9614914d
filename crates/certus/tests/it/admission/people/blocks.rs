//! Blocks of addresses, against people who choose their scopes.

use super::Company;

/// Returns the claims that a refusal names as missing.
fn missing(login: Result<String, String>) -> String {
    let refusal = login.unwrap_err();
    let claims = refusal.lines().find_map(|line| line.trim().strip_prefix("missing"));
    claims.expect(&refusal).trim_start_matches(':').trim().to_owned()
}

#[test]
fn i10_a_blocked_person_stays_out_if_her_address_is_withheld() {
    let Some(company) = Company::with("thin") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--claim roles=ops --id {sub}");
    world.line("block add ann@example.org").ok();
    company.log_in("bob", sso).unwrap();
    let (login, link) = company.begin("ann", sso);
    assert_eq!(
        missing(company.finish("ann", (login, link.replace("+email", "")))),
        "email, preferred_username, upn"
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
    assert_eq!(
        missing(company.finish("bob", (login, link.replace("+profile", "")))),
        "preferred_username, upn"
    );
    let (login, link) = company.begin("ann", &company.sso);
    assert_eq!(
        missing(company.finish("ann", (login, link.replace("+email", "")))),
        "email, preferred_username"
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
        assert!(without_scope("ann").unwrap_err().contains("blocks people by e-mail address"));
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
        assert!(second().unwrap_err().contains("blocks people by e-mail address"));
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
        assert!(world.line("block add u-ann@example.org").stderr.contains("--as CLAIM"));
        world.line("block add u-ann@example.org --as upn").ok();
        assert!(world.line("block list").ok().stdout.contains("no login with this address so far"));
        assert!(world.line("--home ann node list").stderr.contains("revoked"));
        assert_eq!(missing(without_profile()), "upn");
        company.log_in("bob", sso).unwrap();
        assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
        assert!(!world.line("block list").ok().stdout.contains("no login with this address so far"));
    }
}

#[test]
fn a_block_as_an_email_serves_a_provider_without_user_names() {
    let Some(company) = Company::with("") else { return };
    let Company { world, sso, .. } = &company;
    company.rule(&format!("--claim groups=ops {}", company.keys()));
    ["ann", "bob"].iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
    assert!(world.line("block add ann@example.org").stderr.contains("nothing was blocked"));
    world.line("block add ann@example.org --as email").ok();
    world.line("--home bob node list").ok();
    company.log_in("bob", sso).unwrap();
    // Either default would be wrong: this may be a user name, and nobody here could show one.
    let unknown = world.line("cluster operators remove max@example.org");
    assert!(unknown.code == 1 && unknown.stderr.contains("max@example.org --as CLAIM"), "{}", unknown.stderr);
    world.line("--home bob node list").ok();
    world.line("block add max@example.org --as all").ok();
    assert_eq!(missing(company.log_in("bob", sso)), "preferred_username, upn");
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
    assert_eq!(missing(company.log_in("max", sso)), "email");
    assert!(
        world
            .line("block add ann@example.org --as preferred_username")
            .stderr
            .contains("--as email, the claims in which logins")
    );
    world.line("block add u-ann@example.org --as preferred_username").ok();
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

#[test]
fn i10_one_user_name_does_not_stand_for_the_other() {
    for (provider, has_keys) in [("scoped", false), ("scoped", true), ("split", false)] {
        let Some(company) = Company::with(provider) else { return };
        let Company { world, sso, .. } = &company;
        let keys = if has_keys { company.keys() } else { String::new() };
        let scopes = if provider == "scoped" { "--scope email,profile,directory" } else { "" };
        company.rule(&format!("--claim roles=ops {scopes} {keys}"));
        let without_upn = || {
            let refusing = (provider == "split").then(|| world.write("userinfo.status", "401"));
            let (login, link) = company.begin("ann", sso);
            let outcome = company.finish("ann", (login, link.replace("+directory", "")));
            refusing.into_iter().for_each(|file| std::fs::remove_file(file).unwrap());
            outcome
        };
        without_upn().unwrap();
        company.log_in("bob", sso).unwrap();
        world.line("block add u-ann@example.org").ok();
        assert!(world.line("--home ann node list").stderr.contains("revoked"), "{provider}");
        assert_eq!(missing(without_upn()), "upn");
        assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
        world.line("--home bob node list").ok();
        company.log_in("bob", sso).unwrap();
    }
}

#[test]
fn i10_the_only_login_on_record_does_not_limit_its_block() {
    let Some(company) = Company::with("directory") else { return };
    company.rule("--claim roles=ops --id {sub}");
    let without_profile = |name| {
        let (login, link) = company.begin(name, &company.sso);
        company.finish(name, (login, link.replace("+profile", "")))
    };
    without_profile("ann").unwrap();
    company.world.line("block add ann@example.org").ok();
    assert_eq!(missing(without_profile("ann2")), "preferred_username, upn");
    company.log_in("bob", &company.sso).unwrap();
}

#[test]
fn a_compromise_is_not_held_up_by_the_question_about_claims() {
    let Some(company) = Company::with("") else { return };
    let Company { world, sso, .. } = &company;
    company.rule(&format!("--claim groups=ops {}", company.keys()));
    ["ann", "bob"].iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
    assert!(
        world.line("cluster operators remove ann@example.org --compromised").ok().stdout.contains("--as")
    );
    world.line("block add ann@example.org --as email").ok();
    company.log_in("bob", sso).unwrap();
    assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
}

#[test]
fn i10_a_login_from_before_a_new_scope_proves_nothing_about_it() {
    for is_blocked_first in [false, true] {
        let Some(company) = Company::with("scoped") else { return };
        let Company { world, sso, issuer, .. } = &company;
        company.rule("--claim roles=ops");
        company.log_in("ann", sso).unwrap();
        if is_blocked_first {
            world.line("block add u-ann@example.org").ok();
        }
        let added = world
            .line(&format!(
                "admit add more --issuer {issuer} --client-id certus --claim roles=sre --scope directory"
            ))
            .ok();
        assert_eq!(added.stderr.contains("must log in again"), is_blocked_first);
        company.log_in("bob", sso).unwrap();
        if !is_blocked_first {
            world.line("--home ann node list").ok();
            world.line("block add u-ann@example.org").ok();
        }
        assert!(world.line("--home ann node list").stderr.contains("revoked"));
        assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
        assert!(world.line("admit remove more").ok().stderr.contains("are refused unless they have"));
        assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
        world.line("--home bob node list").ok();
    }
}

#[test]
fn i10_a_dropped_scope_does_not_weaken_a_block() {
    for first in [Some("ann"), Some("bob"), None] {
        let Some(company) = Company::with("scoped") else { return };
        let Company { world, sso, issuer, .. } = &company;
        company.rule("--claim roles=ops --id {sub}");
        let more = format!(
            "admit add more --issuer {issuer} --client-id certus --claim roles=sre --scope email,profile,directory"
        );
        world.line(&more).ok();
        first.into_iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
        world.line("block add u-ann@example.org").ok();
        assert!(world.line("admit remove more --dry-run").ok().stderr.contains("the scope `directory`"));
        world.line("admit remove more").ok();
        let refused = company.log_in("twin", sso);
        assert!(refused.as_ref().unwrap_err().contains("the scope directory"), "{refused:?}");
        assert_eq!(missing(refused), "upn");
        assert!(world.line("block add eve@example.org").stderr.contains("nothing was blocked"));
        world.line(&more).ok();
        assert!(company.log_in("twin", sso).unwrap_err().contains("is blocked"));
        company.log_in("bob", sso).unwrap();
    }
}

#[test]
fn only_an_admin_says_that_a_dropped_scope_had_no_user_name() {
    let Some(company) = Company::with("") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--claim groups=ops");
    world.line("block add eve@example.org").ok();
    // The default scopes have `groups` too.
    for scopes in ["--scope email,profile,groups", ""] {
        company.rule(&format!("--claim groups=ops {scopes}"));
        company.log_in("bob", sso).unwrap();
    }
    let fewer = "--claim groups=ops --scope email,profile";
    company.rule(fewer);
    assert!(world.line("admit list").ok().stdout.contains("preferred_username and upn in each login"));
    assert!(company.log_in("ann", sso).unwrap_err().contains("--all-user-names"));
    company.rule(&format!("{fewer} --all-user-names"));
    company.log_in("ann", sso).unwrap();
    world.line("block add max@example.org").ok();
    world.line("--home ann node list").ok();
    company.rule(fewer);
    assert!(world.line("--home ann node list").stderr.contains("revoked"));
    world
        .line(&format!(
            "admit add more --issuer {} --client-id certus {fewer} --all-user-names",
            company.issuer
        ))
        .ok();
    company.log_in("ann", &format!("{sso} --rule more")).unwrap();
    world.line("admit remove more").ok();
    assert!(world.line("--home ann node list").stderr.contains("revoked"));
}

#[test]
fn i10_a_user_name_in_the_default_scope_groups_cannot_be_withheld() {
    let Some(company) = Company::with("grouped") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--claim roles=ops --id {sub}");
    company.log_in("bob", sso).unwrap();
    world.line("block add u-ann@example.org").ok();
    let (login, link) = company.begin("twin", sso);
    assert_eq!(missing(company.finish("twin", (login, link.replace("+groups", "")))), "upn");
    company.rule("--claim roles=ops --id {sub} --scope email,profile");
    assert_eq!(missing(company.log_in("twin", sso)), "upn");
}

#[test]
fn i10_a_second_client_is_no_way_around_a_block() {
    let Some(company) = Company::with("scoped") else { return };
    let Company { world, sso, issuer, .. } = &company;
    let rule = |name, more| {
        let line = format!(
            "admit add {name} --issuer {issuer} --client-id {name} --claim roles=ops --id {{sub}} {more}"
        );
        world.line(&line).ok();
        format!("{sso} --rule {name}")
    };
    let (first, second) = (rule("certus", ""), rule("wiki", ""));
    world.line("block add u-ann@example.org").ok();
    company.log_in("twin", &second).unwrap();
    // A scope that a person adds by hand locks nobody out.
    let (login, link) = company.begin("bob", &first);
    company.finish("bob", (login, link.replace("+profile", "+profile+directory"))).unwrap();
    world.line("--home twin node list").ok();
    rule("certus", "--replace --scope email,profile,directory");
    company.log_in("bob", &first).unwrap();
    assert!(world.line("--home twin node list").stderr.contains("revoked"));
    assert_eq!(missing(company.log_in("twin", &second)), "upn");
}

#[test]
fn i10_a_block_as_upn_refuses_a_client_that_has_never_got_one() {
    let Some(company) = Company::with("scoped") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--claim roles=ops");
    company.log_in("ann", sso).unwrap();
    assert!(
        world
            .line("block add u-ann@example.org --as upn")
            .ok()
            .stderr
            .contains("refused unless they have upn")
    );
    assert!(world.line("--home ann node list").stderr.contains("revoked"));
    assert_eq!(missing(company.log_in("ann", sso)), "upn");
    company.rule("--claim roles=ops --scope email,profile,directory");
    company.log_in("bob", sso).unwrap();
    assert!(!world.line("admit list").ok().stdout.contains("in each login"));
    assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
}
