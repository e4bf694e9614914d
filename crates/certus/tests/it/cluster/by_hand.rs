//! `cert sign --cluster` and `cert issue --cluster`: certificates that a person installs and renews.

use serde_json::Value;
use test_requirements::has_program;

use crate::support::approvals::login_url;
use crate::support::harness::{Said, World, until};
use crate::support::openssl::{agrees, mode, openssl};
use crate::support::process::number;

fn run(world: &World, line: &str) -> Said {
    world.run(&line.split(' ').collect::<Vec<_>>())
}

fn by_hand(world: &World) -> Vec<Value> {
    let listed = run(world, "cert list --services --json").ok().json();
    listed["certificates"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|cert| cert["how"] == "manual")
        .cloned()
        .collect()
}

#[test]
fn an_appliance_gets_a_year_for_its_rsa_request_without_names() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    agrees(
        &world,
        "req -new -newkey rsa:2048 -nodes -keyout ilo.key -subj /C=DE/O=Example/CN=ilo -out ilo.csr",
    );
    let sign = "cert sign ilo.csr --role server --dns ilo.internal --lifetime 365d --output ilo.crt";
    assert!(run(&world, sign).failed(1, "CT-4105").stderr.contains("add --cluster"));
    run(&world, &format!("{sign} --cluster")).ok();
    run(&world, "cluster bundle --output ca.crt").ok();
    let verify = "verify -CAfile ca.crt -untrusted ilo.crt -purpose sslserver -verify_hostname ilo.internal";
    agrees(&world, &format!("{verify} ilo.crt"));
    agrees(&world, &format!("x509 -in ilo.crt -noout -checkend {}", 364 * 86_400));
    let subject = agrees(&world, "x509 -in ilo.crt -noout -subject -nameopt RFC2253");
    assert!(subject.contains("CN=ilo,O=Example,C=DE"), "{subject}");
    assert!(!openssl(&world, "verify -CAfile ca.crt -untrusted ilo.crt -purpose sslclient ilo.crt").0);

    let listed = run(&world, "cert list").ok().stdout;
    assert!(
        listed.lines().any(|line| line.starts_with("ilo.internal") && line.contains("manually")),
        "{listed}"
    );
    run(&world, "cert rotate ilo.internal").failed(2, "CT-5101");
    run(&world, "cert revoke ilo.internal").ok();
    let is_listed = || {
        run(&world, "cluster crl --output crl.pem --force").ok();
        openssl(&world, &format!("{verify} -crl_check_all -CRLfile crl.pem ilo.crt"))
            .1
            .contains("certificate revoked")
    };
    until("OpenSSL finds it in the list", is_listed, String::new);
}

#[test]
fn the_status_warns_a_week_ahead_of_a_short_certificate_that_is_not_overdue_yet() {
    let world = World::new();
    let _manager = world.manager();
    run(&world, "cert issue --cluster --role server app.internal --lifetime 5d").ok();
    let said = run(&world, "cluster status").ok().stdout + &run(&world, "cert info app.internal").ok().stdout;
    assert!(said.contains("app.internal: expires in ") && !said.contains("\noverdue"), "{said}");
}

#[test]
fn the_status_warns_in_the_last_third_until_the_certificate_is_issued_again() {
    let Some(world) = World::with_clock() else { return };
    let manager = world.manager();
    let issue = "cert issue --cluster --role client app_user --output-dir users";
    run(&world, &format!("{issue} --lifetime 20d")).ok();
    assert_eq!(mode(&world.path("users/app_user.key")), 0o600);
    let fresh = run(&world, "cluster status").ok().stdout + &run(&world, "cert info app_user").ok().stdout;
    assert!(!fresh.contains("app_user: expires") && !fresh.contains("\noverdue"), "{fresh}");
    world.advance_clock("14d");
    let status = run(&world, "cluster status").ok().stdout;
    assert!(status.contains("app_user: expires in "), "{status}");
    let doctor = run(&world, "doctor").stdout;
    assert!(doctor.contains("CT-3328: the certificate of app_user"), "{doctor}");
    // The manager counts at its start, and then rarely.
    assert_eq!(manager.end(), 0);
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    let is_counted = || number(&world.path("m1"), "certus_manager_manual_certificates_due") == Some(1.0);
    until("the metric counts it", is_counted, || manager.log());

    // A certificate that cannot be saved must not end the warning.
    run(&world, issue).failed(1, "CT-4101");
    #[cfg(target_os = "linux")]
    {
        run(&world, "csr create --key users/app_user.key --cn app_user --output app.csr").ok();
        let sign = "cert sign app.csr --cluster --role client --output - > /dev/full";
        let said = world.shell(&format!("{} {sign}", env!("CARGO_BIN_EXE_certus")));
        assert!(said.code == 1 && said.stderr.contains("the new certificate is revoked"), "{}", said.stderr);
    }
    let due =
        || run(&world, "cluster status --json").ok().json()["outstanding"]["due_by_hand"]["count"].as_u64();
    assert_eq!(due(), Some(1));
    run(&world, &format!("{issue} --force")).ok();
    assert_eq!(due(), Some(0));
    assert_eq!(by_hand(&world).len(), 2, "the former one is still valid");
    let revoked = run(&world, "cert revoke app_user").ok().stdout;
    assert!(revoked.contains("2 certificates") && by_hand(&world).is_empty(), "{revoked}");
}

#[test]
fn what_a_cluster_cannot_sign_is_refused_with_the_reason() {
    let world = &World::new();
    let _manager = world.manager();
    run(world, "cluster set --leaf-lifetime 1d --operator-lifetime 1d --issuer-lifetime 30d").ok();
    for (options, exit, reason) in [
        ("--lifetime 2y", 1, "at most 366d"),
        ("--lifetime 100d", 1, "would outlive the intermediate CA"),
        ("--san uri:spiffe://prod/worker/web-1", 1, "only DNS names, IP addresses and e-mail addresses"),
        ("--ca certs", 2, "two CAs"),
    ] {
        let said = run(world, &format!("cert issue --cluster --role server web.internal {options}"));
        assert!(said.code == exit && said.stderr.contains(reason), "{options}: {}", said.stderr);
    }
    assert!(by_hand(world).is_empty() && !world.path("web.internal.key").exists());
}

#[test]
fn a_lesser_grant_is_refused_and_the_audit_log_says_so() {
    let world = World::new();
    let _manager = world.manager();
    for grant in ["read", "operate"] {
        let token =
            run(&world, &format!("token create --role client --id {grant} --grant {grant}")).ok().stdout;
        world.write("token", &token);
        run(&world, &format!("--home {grant} login {} --token-file token", login_url(&world))).ok();
        let refused = run(&world, &format!("--home {grant} cert issue --cluster --role client postgres"));
        assert!(refused.code == 1 && refused.stderr.contains("permission level"), "{}", refused.stderr);
        let audit = run(&world, "cluster audit").ok().stdout;
        assert!(audit.lines().any(|line| line.contains(grant) && line.contains("Sign")), "{audit}");
    }
    assert!(by_hand(&world).is_empty());
}

#[test]
fn a_rotation_waits_until_the_former_certificate_is_revoked() {
    let world = World::new();
    let _manager = world.manager();
    let issue = "cert issue --cluster --role client ann --force --json";
    let former = run(&world, issue).ok().json()["made"][0]["serial"].as_str().unwrap().to_owned();
    run(&world, "cluster root rotate").ok();
    run(&world, issue).ok();
    assert_eq!(run(&world, "cluster root rotate --finish --json").ok().json()["step"], "waiting");
    let status = || run(&world, "cluster status").ok().stdout;
    assert!(status().contains(&format!("ann with serial {former}")), "{}", status());
    for step in ["--finish --force", "--compromised"] {
        let said = run(&world, &format!("cluster root rotate {step} --dry-run --json")).ok().json();
        let mut effects = said["effects"].as_array().unwrap().iter();
        let names_it = |effect: &&serde_json::Value| effect["names"].to_string().contains(&former);
        assert_eq!(effects.find(names_it).expect(step)["outcome"], "distrusted", "{said}");
    }
    run(&world, &format!("cert revoke {former}")).ok();
    until("the rotation has finished", || !status().contains("was replaced and stays trusted"), status);
}

#[test]
fn a_request_cannot_add_a_user_or_a_host_by_its_common_name() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    for (requested, options, expected) in [
        ("/CN=postgres", "--role agent --dns printer.internal", "CN=printer.internal"),
        ("/CN=printer/CN=postgres", "--role client --dns printer", "CN=printer"),
        ("/CN=db.internal", "--role server --ip 10.0.0.9", "CN=10.0.0.9"),
        ("/CN=10.0.0.9", "--role server --dns printer.internal", "CN=printer.internal"),
        ("/CN=*.0.0.9", "--role server --dns printer.internal", "CN=printer.internal"),
        ("/CN=web.apps.internal", "--role client --allow-name *.apps.internal", "CN=web.apps.internal"),
        ("/O=Example/CN=printer", "--role server --dns printer", "CN=printer,O=Example"),
        ("/O=Example/CN=printer", "--role agent --dns printer", "CN=printer"),
        ("/CN=postgres", "--role client --dns printer --cn ann", "CN=ann"),
    ] {
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout a.key";
        agrees(&world, &format!("req -new {key} -subj {requested} -out a.csr"));
        run(&world, &format!("cert sign a.csr --cluster {options} --output a.crt --force")).ok();
        let subject = agrees(&world, "x509 -in a.crt -noout -subject -nameopt RFC2253");
        assert_eq!(subject.trim(), format!("subject={expected}"));
    }
    run(&world, "cert sign a.csr --cluster --role client --allow-name *.apps.internal --output b.crt")
        .failed(1, "CT-1212");
}
