//! Clients without external account binding get certificates through a secret directory URL.

use serde_json::Value;
use test_requirements::invariant;

use super::Stage;
use crate::support::harness::ask;

const TINY: [&str; 4] = ["acme-tiny", "openssl", "python3", "curl"];

/// Creates a token with a secret URL, and returns the lines for acme-tiny with the test's web root.
fn acme_tiny(stage: &Stage, options: &[&str]) -> (String, Value) {
    let (lines, created) = stage.lines_with("acme-tiny", &[&["--secret-url"], options].concat());
    (lines.replace("/var/www/html", "www"), created)
}

fn secret(created: &Value) -> &str {
    created["directory"].as_str().unwrap().rsplit('/').nth(1).unwrap()
}

fn audit(stage: &Stage) -> String {
    stage.world.run(&["cluster", "audit", "--all", "--json"]).ok().stdout
}

/// Runs `lines` with another account key, and checks that it is refused and leaves no record.
#[track_caller]
fn refuses_a_new_account(stage: &Stage, lines: &str, why: &str) {
    let before = audit(stage);
    let said = stage.shell(&lines.replace("account.key", "stranger.key"));
    assert!(said.code != 0 && said.stderr.contains(why), "{}", said.stderr);
    assert_eq!(audit(stage), before);
}

#[test]
fn acme_tiny_gets_certificates_with_old_and_new_accounts_until_the_token_is_revoked() {
    let Some(stage) = Stage::new(&TINY) else { return };
    let _web = stage.web_server();
    let (lines, created) = acme_tiny(&stage, &[]);
    assert_eq!((&created["hmac_key"], &created["until_revoked"]), (&Value::Null, &Value::Bool(true)));
    stage.run(&lines);
    stage.verify(&format!("{}.crt", stage.name));
    stage.renews(&lines);
    stage.renews(&lines.replace("account.key", "second.key"));

    let directory = created["directory"].as_str().unwrap();
    let document = stage.run(&format!("curl -fsS --cacert prod-roots.pem {directory}"));
    assert!(!document.contains("externalAccountRequired"), "{document}");
    assert_eq!(document.matches(secret(&created)).count(), 1, "only newAccount has it");

    stage.world.run(&["token", "revoke", created["id"].as_str().unwrap()]).ok();
    let ended = stage.shell(&lines);
    assert!(ended.code != 0 && ended.stderr.contains("it was revoked"), "{}", ended.stderr);
    refuses_a_new_account(&stage, &lines, "it was revoked");

    let listed = [["token", "list"], ["acme", "accounts"]]
        .map(|words| stage.world.run(&[&words[..], &["--json"]].concat()).ok().stdout);
    let metrics = ask(&stage.world.path("m1"), "/metrics");
    assert!(metrics.contains("certus_"), "{metrics}");
    for text in [stage.log(), audit(&stage), listed.concat(), metrics] {
        invariant!(!text.contains(secret(&created)), "{text}");
    }
    assert_eq!(stage.shell(&format!("grep -rqF -e '{}' m1", secret(&created))).code, 1, "it is not stored");
}

#[test]
fn i6_a_wrong_or_used_up_url_admits_nobody_and_writes_nothing() {
    let Some(stage) = Stage::new(&TINY) else { return };
    let (lines, created) = acme_tiny(&stage, &["--proven", "--uses", "1"]);
    let (_, with_binding) = stage.lines_for("certbot");
    let text = |token: &Value, name: &str| token[name].as_str().unwrap().to_owned();
    for (from, to, why) in [
        (secret(&created).to_owned(), "A".repeat(22), "cannot create an account"),
        (secret(&created).to_owned(), secret(&created)[1..].to_owned(), "incomplete or mistyped"),
        (text(&created, "id"), text(&with_binding, "id"), "cannot create an account"),
        (text(&created, "directory"), text(&with_binding, "directory"), "--secret-url"),
    ] {
        refuses_a_new_account(&stage, &lines.replace(&from, &to), why);
    }
    stage.run(&lines);
    refuses_a_new_account(&stage, &lines, "already used");
    stage.renews(&lines);
}

#[test]
fn after_a_compromise_the_url_serves_confirmed_accounts_only() {
    let Some(mut stage) = Stage::prepared(2, &TINY) else { return };
    stage.start_manager(&[], 0);
    let (lines, created) = acme_tiny(&stage, &["--proven"]);
    stage.run(&lines);
    stage.join_manager(&[]);
    let first = format!("{}:7443", stage.network.manager_address(1));
    stage.world.run(&["--manager", &first, "manager", "remove", "m2", "--compromised", "--yes"]).ok();
    drop(stage.managers.pop());

    let account = format!("{}-1", created["id"].as_str().unwrap());
    let suspended = stage.shell(&lines);
    assert!(suspended.stderr.contains(&format!("certus acme confirm {account}")), "{}", suspended.stderr);
    stage.world.run(&["acme", "confirm", &account]).ok();
    stage.renews(&lines);
    refuses_a_new_account(&stage, &lines, "cannot create an account");
    let tokens = stage.world.run(&["token", "list", "--json"]).ok().json();
    let token =
        tokens["tokens"].as_array().unwrap().iter().find(|token| token["id"] == created["id"]).unwrap();
    assert_eq!((&token["state"], &token["until_revoked"]), (&"expired".into(), &Value::Bool(false)));

    let (lines, _) = acme_tiny(&stage, &["--proven"]);
    stage.renews(&lines.replace("account.key", "second.key"));
}

#[test]
fn certbot_renews_after_the_token_is_used_up() {
    let Some(stage) = Stage::new(&["certbot", "openssl"]) else { return };
    let (lines, created) = stage.lines_with("certbot", &["--secret-url", "--lifetime", "1h", "--uses", "1"]);
    assert_eq!(created["until_revoked"], false);
    let own = "-n --config-dir certbot --work-dir certbot --logs-dir certbot";
    stage.run(&lines.replace("certbot certonly", &format!("certbot certonly {own}")));
    stage.renews(&format!(
        "REQUESTS_CA_BUNDLE=prod-roots.pem certbot renew {own} --force-renewal --no-random-sleep-on-renew"
    ));
}

#[test]
fn lego_uacme_and_dehydrated_need_no_binding() {
    let Some(stage) = Stage::new(&["lego", "uacme", "dehydrated", "openssl", "python3", "curl"]) else {
        return;
    };
    let (lines, created) = stage.lines_with("lego", &["--secret-url"]);
    stage.run(&lines);
    stage.verify(&format!(".lego/certificates/{}.crt", stage.name));

    let _web = stage.web_server();
    let config = format!(
        "CA={}\nBASEDIR=$PWD\nWELLKNOWN=$PWD/www/.well-known/acme-challenge\nCURL_OPTS=\"--cacert $PWD/prod-roots.pem\"\nKEYSIZE=2048\n",
        created["directory"].as_str().unwrap()
    );
    stage.world.write("dehydrated.conf", &config);
    stage.renews(&format!(
        "dehydrated --config dehydrated.conf --accept-terms --cron --domain {}",
        stage.name
    ));

    stage.network.trust(&stage.world.path("prod-roots.pem"));
    let (lines, _) = stage.lines_with("uacme", &["--secret-url"]);
    // The roots are trusted in the namespace only.
    let (_, lines) = lines.split_once('\n').unwrap();
    let path = "export UACME_CHALLENGE_PATH=\"$PWD/www/.well-known/acme-challenge\"";
    stage.renews(&format!("{path}\n{}", lines.replace("uacme -", "uacme -c uacme -")));
}
