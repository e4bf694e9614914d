//! Each certificate belongs to the key that signed it, and each CA's history is seen or known to be missing.

use super::{ACCEPT, OPENSSL, accepted, figures, import, listed, shell, with_openssl};
use crate::support::harness::World;
use crate::support::openssl::agrees;

const TWO_GROUPS: &str =
    "place old; root old; place old/vpn; sub old old/vpn VPN; place old/admin; sub old old/admin Admin
    client old/vpn guest; client old/admin boss";

fn issuer_of(world: &World, name: &str) -> String {
    let said = agrees(world, &format!("x509 -in pki/imported/{name}.crt -noout -issuer"));
    said.rsplit([' ', '=']).next().unwrap().trim().to_owned()
}

#[test]
fn a_renewal_stays_with_its_issuer_unless_the_user_names_another() {
    let Some(world) = with_openssl(TWO_GROUPS) else { return };
    let report = import(&world, &[]);
    let issuers = || ["guest", "boss"].map(|name| issuer_of(&world, name));
    for line in [
        "cert renew guest boss --ca pki",
        "cert renew --all --ca pki",
        "ca add-issuer --ca pki",
        "cert renew --all --ca pki",
    ] {
        world.line(line).ok();
        assert_eq!(issuers(), ["VPN", "Admin"], "{line}");
    }
    let file_of = |subject: &str| {
        let ca = report["authorities"].as_array().unwrap().iter().find(|ca| ca["subject"] == subject);
        ca.unwrap()["file"].as_str().unwrap().to_owned()
    };
    std::fs::remove_file(world.path(&file_of("CN=VPN").replace(".crt", ".key"))).unwrap();
    let said = world.line("cert renew --all --ca pki");
    assert!(said.code == 3 && said.stdout.contains("guest: its CA CN=VPN"), "{}", said.stdout);
    let said = world.line(&format!("cert renew guest --ca {}", file_of("CN=Admin"))).ok().stderr;
    assert!(said.contains("from CN=VPN to CN=Admin"), "{said}");
    assert_eq!(issuers(), ["Admin", "Admin"]);
}

#[test]
fn the_certificates_of_a_revoked_intermediate_do_not_move_to_its_sibling() {
    for (revoked, stays, is_renewed) in [("vpn", "guest", "boss"), ("admin", "boss", "guest")] {
        let Some(world) = with_openssl(&format!("{TWO_GROUPS}; revoke old old/{revoked}/ca")) else { return };
        import(&world, &[]);
        let said = world.line("cert renew --all --ca pki --json");
        let report = said.json();
        assert_eq!(
            (said.code, &report["left"][0]["name"], &report["made"][0]["name"]),
            (3, &stays.into(), &is_renewed.into())
        );
    }
}

#[test]
fn the_guard_of_an_archived_root_finds_the_database_above_it() {
    let script = "place old; root old; client old bob; revoke old bob; mkdir old/2020; mv old/ca.crt old/private/ca.key old/2020; root old";
    let Some(world) = with_openssl(script) else { return };
    world.line("ca crl --ca old/2020/ca.crt").failed(1, "CT-4108");
}

#[test]
fn no_renewal_outlasts_the_revocation_of_its_key() {
    let script = "place old; root old; client old ann; client old bob; cp bob.crt first.crt
        openssl ca -batch -config old/openssl.cnf -extensions client -days 400 -in r.csr -out bob.crt; revoke old bob";
    let Some(world) = with_openssl(script) else { return };
    import(&world, &[]);
    let said = world.line("cert renew --all --ca pki");
    assert!(said.code == 3 && said.stdout.contains("bob: its key is compromised"), "{}", said.stdout);
    shell(&world, &format!("{OPENSSL} revoke old ann"));
    assert!(import(&world, &[])["notes"].to_string().contains("renewal is revoked too: ann"));
    assert_eq!(accepted(&world, &[], ["ann.crt", "pki/imported/ann.crt"]), [false, false]);
}

#[test]
fn a_copy_of_the_certificate_or_a_link_to_it_undoes_no_revocation() {
    let script = "place old; root old; client old bob; revoke old bob; list old
        mkdir copy link usb; cp old/ca.crt copy; ln -s ../old/ca.crt link; cp old/private/ca.key usb";
    let Some(world) = with_openssl(script) else { return };
    world.line("cert verify bob.crt --ca link/ca.crt").failed(1, "CT-1105");
    world.line("ca crl --ca copy/ca.crt --ca-key old/private/ca.key").failed(1, "CT-4108");
    assert!(
        world
            .line("cert renew bob.crt --ca copy/ca.crt --ca-key old/private/ca.key")
            .stderr
            .contains("revoked")
    );
    world.line("ca crl --ca copy/ca.crt --ca-key usb/ca.key --output old/ca.crl").failed(1, "CT-4108");
}

#[test]
fn certificates_with_one_serial_are_all_kept_and_revoked_together() {
    let script =
        "place old; root old; client old git; twin old mail 1000; twin old wiki 1000; client old other";
    let Some(world) = with_openssl(script) else { return };
    assert!(import(&world, &[])["notes"].to_string().contains("share a serial number"));
    assert_eq!(figures(&import(&world, &[]), ["certificates", "new_certificates"]), [4, 0]);
    let said = world.line("cert revoke mail.crt --ca pki --reason keyCompromise").ok();
    assert!(
        said.stdout.contains("revoked   mail") && said.stderr.contains("git"),
        "{}{}",
        said.stdout,
        said.stderr
    );
    assert_eq!(listed(&world), ["git revoked", "mail revoked", "other ok", "wiki revoked"]);
}

#[test]
fn an_intermediate_that_keeps_its_database_elsewhere_stops_the_import_and_the_adoption() {
    let script =
        "place old; root old; place far; sub old far Staff; client far ann; client far bob; revoke far bob";
    let Some(world) = with_openssl(script) else { return };
    let said = world.line("ca import old -o pki").failed(1, "CT-4109").stderr;
    assert!(said.contains("CN=Staff") && said.contains(ACCEPT) && !world.path("pki").exists(), "{said}");
    let init = "cluster init --name prod --data-dir m --no-start --from-ca";
    assert!(world.line(&format!("{init} old")).failed(1, "CT-4108").stderr.contains("CN=Staff"));

    world.line(&format!("ca import old -o gap {ACCEPT}")).ok();
    assert_eq!(
        world.line(&format!("{init} gap --json")).ok().json()["adopted"]["unknown_revocations"][0],
        "CN=Staff"
    );
    let from = &import(&world, &["--certs", "far"])["revocations_from"][1];
    assert!(
        from["from"][0].as_str().unwrap().ends_with("far/index.txt") && from["unknown"].is_null(),
        "{from}"
    );
    assert_eq!(accepted(&world, &[], ["ann.crt", "bob.crt"]), [true, false]);
}

#[test]
fn the_guard_finds_every_database_that_the_import_finds() {
    for (database, afterwards) in [
        ("old/db/index", "rm old/openssl.cnf"),
        ("old/a/b/root-ca.db", "rm old/openssl.cnf old/a/b/*.attr"),
        ("far/issued.list", ":"),
    ] {
        let script = format!(
            "place old {database}; root old; client old ann; client old bob; revoke old bob; {afterwards}"
        );
        let Some(world) = with_openssl(&script) else { return };
        world.line("ca crl --ca old/ca.crt").failed(1, "CT-4108");
        world.line("cert verify bob.crt --ca old/ca.crt").failed(1, "CT-1105");
        world.line("cert verify ann.crt --ca old/ca.crt").ok();
        assert!(world.line("cert renew bob.crt --ca old/ca.crt").stderr.contains("revoked"), "{database}");
        assert_eq!(figures(&import(&world, &[]), ["certificates", "revoked"]), [2, 1]);
        // Without the database, nothing is known.
        shell(&world, &format!("rm {database}"));
        world.line("ca crl --ca old/ca.crt").failed(1, "CT-4108");
        world.line("ca import old -o pki").failed(1, "CT-4109");
    }
}

#[test]
fn a_second_import_gives_a_row_to_the_key_that_signed_it() {
    let script = "place old; root old; place old/int; sub old old/int Issuing; client old/int a; client old/int b
        rekey old old/int Issuing; client old/int ann; client old/int bob; revoke old/int bob; mv old/int/newcerts/100[23].pem .";
    let Some(world) = with_openssl(script) else { return };
    assert_eq!(figures(&import(&world, &[]), ["certificates", "without_file", "revoked"]), [4, 2, 1]);
    assert_eq!(accepted(&world, &[], ["a.crt", "ann.crt", "bob.crt"]), [true, true, false]);
    shell(&world, &format!("{OPENSSL} mv 100?.pem old/int/newcerts; revoke old/int a; list old/int"));
    assert_eq!(figures(&import(&world, &[]), ["certificates", "without_file", "revoked"]), [4, 0, 2]);
    assert_eq!(listed(&world), ["a revoked", "ann ok", "b ok", "bob revoked"]);
    assert_eq!(accepted(&world, &[], ["a.crt", "b.crt", "ann.crt", "bob.crt"]), [false, true, true, false]);
}

#[test]
fn untidy_places_lose_no_revocation_and_add_none() {
    let issuing = "place old; root old; place old/int; sub old old/int Issuing";
    let revoke = "client old/int ann; client old/int bob; revoke old/int bob";
    for script in [
        // A link to the directory, and an old list in the source.
        format!("{issuing}; list old/int; cp old/int/ca.crl old/int.crl; {revoke}; mv old/int far; ln -s ../far old/int"),
        // The database was begun anew.
        format!("{issuing}; {revoke}; mv old/int/index.txt old/int/index.txt.2025; grep ann old/int/index.txt.2025 > old/int/index.txt"),
        // The database was restored from before the revocation.
        format!("{issuing}; {revoke}; cp old/int/index.txt old/int/index.txt.bak; cp old/int/index.txt.old old/int/index.txt"),
        // The source is an earlier copy, whose configuration names the original.
        "place $PWD/live; root $PWD/live; client live ann; client live bob; cp -a live old; revoke live bob".to_owned(),
        // The configuration includes the path of the database. An old copy lies beside the CA.
        format!(
            "place old; root old; place old/int far/db; sub old old/int Issuing; : > old/int/index.txt; {revoke}
            mv old/int/openssl.cnf far/included; echo .include far/included > old/int/openssl.cnf"
        ),
        // The database began as a copy of the root's, and ann's serial number is that of the intermediate.
        "place old; root old; client old first; place old/int; sub old old/int Issuing; head -1 old/index.txt > old/int/index.txt
            echo 1001 > old/int/serial; client old/int bob; revoke old/int bob; client old/int ann; rm old/int/newcerts/1001.pem".to_owned(),
        // The key has a second certificate, which lasts longer and is revoked.
        format!(
            "{issuing}; openssl ca -batch -config old/openssl.cnf -extensions sub -days 5000 -in r.csr -out second.crt
            revoke old second; {revoke}"
        ),
    ] {
        let Some(world) = with_openssl(&script) else { return };
        println!("{script}\n{}", import(&world, &[]));
        assert_eq!(accepted(&world, &[], ["ann.crt", "bob.crt"]), [true, false]);
        world.line("cert renew ann --ca pki").ok();
    }
}

#[test]
fn a_configured_database_that_is_missing_is_not_replaced_by_a_copy() {
    let script =
        "place old far/db; root old; client old bob; cp far/db old/index.txt; revoke old bob; mv far away";
    let Some(world) = with_openssl(script) else { return };
    assert!(world.line("ca import old -o pki").failed(1, "CT-4109").stderr.contains("far/db"));
    world.line("ca crl --ca old").failed(1, "CT-4108");
    world.line("cert renew bob.crt --ca old").failed(1, "CT-4108");
    assert_eq!(import(&world, &["--index", "away/db"])["revoked"], 1);
}

#[test]
fn a_key_with_two_names_keeps_the_revocations_of_both() {
    let script =
        "place old; root old; place old/int; sub old old/int First; client old/int bob; revoke old/int bob
        openssl req -new -key old/int/private/ca.key -subj /CN=Second -out r.csr
        openssl ca -batch -config old/openssl.cnf -extensions sub -days 5000 -in r.csr -out old/int/ca.crt";
    let Some(world) = with_openssl(script) else { return };
    assert!(import(&world, &[])["left_out"].to_string().contains("CN=First"));
    world.line("cert verify bob.pem --ca pki").failed(1, "CT-1105");
}

#[test]
fn an_unsupported_key_is_named() {
    let Some(world) = with_openssl("KEY=$(echo $KEY | sed s/256/521/); place old; root old") else { return };
    let said = world.line("ca import old -o pki").failed(1, "CT-4109").stderr;
    assert!(said.contains("P-521") && said.contains("P-256"), "{said}");
}
