//! Blocks of addresses, against people who choose their scopes.

use super::Company;

/// Returns the claims that a refusal names as missing.
fn missing(login: Result<String, String>) -> String {
    let refusal = login.unwrap_err();
    let claims = refusal.lines().find_map(|line| line.trim().strip_prefix("missing"));
    claims.expect(&refusal).trim_start_matches(':').trim().to_owned()
}

#[test]
fn i10_no_login_can_withhold_the_address_and_a_block_concerns_nobody_else() {
    let Some(company) = Company::with("thin") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--claim roles=ops --id {sub}");
    let without_email = |name| {
        let (login, link) = company.begin(name, sso);
        company.finish(name, (login, link.replace("+email", "")))
    };
    assert_eq!(missing(without_email("ann")), "email");
    ["ann", "twin", "bob"].iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
    world.line("block add Ann@Example.org").ok();
    for name in ["ann", "twin"] {
        assert!(world.line(&format!("--home {name} node list")).stderr.contains("revoked"));
        assert!(company.log_in(name, sso).unwrap_err().contains("is blocked"));
    }
    world.line("--home bob node list").ok();
    company.log_in("max", sso).unwrap();
    for status in ["503", "401"] {
        world.write("userinfo.status", status);
        assert!(company.log_in("ann2", sso).unwrap_err().contains(&format!("status {status}")));
    }
}

#[test]
fn i10_a_rule_can_require_a_user_name_for_accounts_without_a_mailbox() {
    let Some(company) = Company::with("directory") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--claim roles=ops --id {sub}");
    let refusal = company.log_in("max", sso);
    assert!(refusal.as_ref().unwrap_err().contains("--address-claim") && missing(refusal) == "email");
    company.rule("--address-claim upn");
    company.log_in("max", sso).unwrap();
    company.rule("--lifetime 1h");
    let (login, link) = company.begin("ann", sso);
    assert_eq!(missing(company.finish("ann", (login, link.replace("+profile", "")))), "upn");
    // A block compares each claim that a login has, whether it is required or not.
    for address in ["u-ann@example.org", "ann@example.org"] {
        world.line(&format!("block add {address} --as upn")).ok();
        assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
        world.line(&format!("block remove {address}")).ok();
    }
    world.line("--home max node list").ok();
}

#[test]
fn the_removal_of_an_address_that_nobody_has_shown_is_no_success() {
    let Some(company) = Company::with("") else { return };
    company.rule("--claim groups=ops --grant admin");
    company.log_in("bob", &company.sso).unwrap();
    let report = |name| company.world.line(&format!("cluster operators remove {name} --compromised"));
    let unknown = report("anne@example.org");
    assert!(unknown.code != 0 && unknown.stderr.contains("remove ID --compromised"), "{}", unknown.stderr);
    company.world.line("--home bob node list").ok();
    report("bob@example.org").ok();
    assert!(company.world.line("--home bob node list").stderr.contains("revoked"));
}
