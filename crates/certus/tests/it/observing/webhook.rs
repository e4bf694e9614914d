//! The webhook gets signed alarms through failures of its own and of the managers, and its URL stays secret.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use aws_lc_rs::hmac;
use base64ct::{Base64, Encoding};
use serde_json::{Value, json};

use super::fixture::{Dashboard, Shop, worker};
use crate::support::approvals::login_url;
use crate::support::cluster::Group;
use crate::support::harness::{World, ask, is_reached, until};

const PATH: &str = "hooks/T0-very-secret";

/// A message: the signed text, the signature, and the body.
type Message = (String, String, Value);

#[derive(Clone, Default)]
pub(crate) struct Receiver {
    messages: Arc<Mutex<Vec<Message>>>,
    hangs: Arc<AtomicBool>,
    /// A message with this text is answered with 400.
    refuses: Arc<Mutex<Option<&'static str>>>,
}

impl Receiver {
    /// Listens, sets the webhook, and returns its signing key too.
    fn of(world: &World) -> (Receiver, hmac::Key) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/{PATH}\r\n", listener.local_addr().unwrap());
        let receiver = Receiver::at(listener);
        let set = world
            .run_with(world.command(&["cluster", "set", "--notify-file", "-", "--json"]), &url)
            .ok()
            .json();
        let key =
            Base64::decode_vec(set["webhook_secret"].as_str().unwrap().trim_start_matches("whsec_")).unwrap();
        (receiver, hmac::Key::new(hmac::HMAC_SHA256, &key))
    }

    pub(crate) fn at(listener: TcpListener) -> Receiver {
        let receiver = Receiver::default();
        let serving = receiver.clone();
        std::thread::spawn(move || {
            let mut hanging = Vec::new();
            for stream in listener.incoming().map_while(Result::ok) {
                if serving.hangs.load(Ordering::SeqCst) {
                    hanging.push(stream)
                } else {
                    serving.take(&stream);
                }
            }
        });
        receiver
    }

    /// Forgets the messages so far.
    pub(crate) fn clear(&self) {
        self.messages.lock().unwrap().clear();
    }

    fn take(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        let body = std::io::read_to_string(reader.take(header("content-length")?.parse().ok()?)).ok()?;
        if self.refuses.lock().unwrap().is_some_and(|text| body.contains(text)) {
            return stream.write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n").ok();
        }
        let signed = format!("{}.{}.{body}", header("webhook-id")?, header("webhook-timestamp")?);
        let message = (signed, header("webhook-signature")?.to_owned(), serde_json::from_str(&body).ok()?);
        self.messages.lock().unwrap().push(message);
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").ok()
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, event: &str, alarm: &str) -> Value {
        let bodies =
            || self.messages.lock().unwrap().iter().map(|(_, _, body)| body.clone()).collect::<Vec<_>>();
        let find = || bodies().into_iter().find(|body| body["event"] == event && body["alarm"] == alarm);
        until(&format!("{event} of {alarm}"), || find().is_some(), || format!("{:#?}", bodies()));
        find().unwrap()
    }
}

#[test]
fn i7_a_webhook_that_hangs_holds_up_nothing_is_reported_and_is_never_shown() {
    let world = World::new();
    let manager = world.manager();
    for bad in ["http://10.0.0.1/T0-very-secret", "https://a:T0-very-secret@host/", ""] {
        world.run_with(world.command(&["cluster", "set", "--notify-file", "-"]), bad).failed(2, "CT-5101");
    }
    let (receiver, key) = Receiver::of(&world);
    receiver.hangs.store(true, Ordering::SeqCst);
    let _login = world.daemon(&["--home", "bob", "login", &login_url(&world), "--id", "bob"]);
    let status = || world.run(&["cluster", "status", "--json"]).ok();
    until(
        "the fault is reported",
        || status().json()["webhook"]["fault"]["code"] == "CT-3315",
        || manager.log(),
    );
    world.run(&["approve", "bob", "--yes"]).ok();
    let shown =
        [status(), world.run(&["doctor"]), world.run(&["cluster", "set"]), world.run(&["cluster", "audit"])];
    assert!(shown[1].stdout.contains("CT-3315") && shown[3].stdout.contains("webhook set"));

    // The message that waits outlives a restart.
    assert_eq!(manager.end(), 0);
    receiver.hangs.store(false, Ordering::SeqCst);
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    let begun = receiver.wait_for("begin", "approval_waits");
    assert!(
        begun["text"].as_str().unwrap().starts_with("Certus prod: notice: approval waits (client/bob)"),
        "{begun}"
    );
    assert_eq!(receiver.wait_for("end", "approval_waits")["subjects"][0], "client/bob");
    until("the fault has ended", || status().json()["webhook"]["fault"].is_null(), || manager.log());
    for (signed, signature, _) in receiver.messages.lock().unwrap().iter() {
        assert_eq!(
            *signature,
            format!("v1,{}", Base64::encode_string(hmac::sign(&key, signed.as_bytes()).as_ref()))
        );
    }

    assert!(
        !world.everything_said().contains("very-secret")
            && shown.iter().all(|said| !said.stdout.contains("very-secret"))
    );
    let mut grep = std::process::Command::new("grep");
    grep.args(["-r", "-l", "-a", "-D", "skip", "very-secret"]).arg(world.path("m1"));
    assert_eq!(world.run_with(grep, "").code, 1, "the URL is in the manager's files");
    assert!(world.run(&["cluster", "set", "--no-notify", "--json"]).ok().json()["webhook"].is_null());
}

#[test]
fn a_cluster_without_a_quorum_raises_its_alarm_and_ends_it() {
    let mut group = Group::of_three();
    let (receiver, _) = Receiver::of(&group.world);
    let left = group.follower();
    let lost: Vec<&str> = ["m1", "m2", "m3"].into_iter().filter(|id| *id != left).collect();
    lost.iter().for_each(|id| group.kill(id));
    assert_eq!(receiver.wait_for("begin", "no_quorum")["manager"], left.as_str());
    lost.iter().for_each(|id| group.start_with(id, &[]));
    receiver.wait_for("end", "no_quorum");
}

#[test]
fn a_refused_message_holds_up_no_other_and_nothing_is_resolved_that_is_not_well() {
    let group = Group::of_one(&[]);
    let world = &group.world;
    let (receiver, _) = Receiver::of(world);
    *receiver.refuses.lock().unwrap() = Some("renewal_by_hand");
    world.line("cert issue --cluster --role server printer.internal --lifetime 5d --output-dir out").ok();
    drop(worker(&group, "web-1", "listeners: []", &["--leaf-lifetime", "50s"]));
    receiver.wait_for("begin", "renewal_overdue");
    receiver.wait_for("begin", "node_expired");
    let metrics = ask(&world.path("m1"), "/metrics");
    assert!(
        metrics.contains("certus_manager_alarms{alarm=\"node_expired\",severity=\"critical\"} 1"),
        "{metrics}"
    );
    assert_eq!(world.line("cluster status --json").json()["webhook"]["fault"]["code"], "CT-3315");

    // By the end of this alarm, that of the overdue renewal would have come too.
    world.line("cert issue --cluster --role server printer.internal --lifetime 80d --output-dir new").ok();
    *receiver.refuses.lock().unwrap() = None;
    assert_eq!(receiver.wait_for("end", "renewal_by_hand")["outcome"], "resolved");
    world.line("node remove web-1 --yes").ok();
    for alarm in ["renewal_overdue", "node_expired"] {
        assert_eq!(receiver.wait_for("end", alarm)["outcome"], "withdrawn");
    }
}

#[test]
fn a_certificate_by_hand_that_expires_is_critical_until_it_is_replaced_or_revoked() {
    let Some(world) = World::with_clock() else { return };
    let _manager = world.manager();
    let (receiver, _) = Receiver::of(&world);
    let issue = |name: &str, options: &str| {
        world.line(&format!("cert issue --cluster --role server {name}.internal {options} --force")).ok();
    };
    ["printer", "scanner", "twin"].iter().for_each(|name| issue(name, "--lifetime 10m"));
    issue("twin", "--lifetime 80d --san other.internal");
    world.advance_clock("7m");
    receiver.wait_for("begin", "renewal_by_hand");
    world.advance_clock("4m");
    let begun = receiver.wait_for("begin", "service_expired");
    assert_eq!(
        [&begun["severity"], &begun["subjects"]],
        [&json!("critical"), &json!(["printer.internal", "scanner.internal"])]
    );
    assert!(world.line("doctor").stdout.contains("CT-3340"));
    let dashboard = Dashboard::start(&world, &[]).entered();
    for (address, text) in [
        ("/", "CT-3340"),
        ("/", "Applications, not renewed"),
        ("/", "certificate of twin.internal has expired"),
        ("/search?q=printer", "printer.internal"),
    ] {
        assert!(dashboard.get(address).1.contains(text), "{text}: {}", dashboard.get(address).1);
    }

    issue("printer", "--lifetime 80d");
    for alarm in ["service_expired", "renewal_by_hand"] {
        let ended = receiver.wait_for("end", alarm);
        assert_eq!(
            [&ended["outcome"], &ended["subjects"]],
            [&json!("resolved"), &json!(["printer.internal"])]
        );
    }
    let status = world.line("cluster status").stdout;
    let serial = status.split(", serial ").nth(1).unwrap().lines().next().unwrap();
    world.line(&format!("cert revoke {serial}")).ok();
    // The end of a service that was renewed is no outage.
    world.line("cert revoke printer.internal").ok();
    assert_eq!(world.line("cluster status --json").json()["outstanding"]["expired_services"]["count"], 0);
}

#[test]
fn a_restore_is_announced_and_the_workers_that_it_has_lost_are_explained() {
    let mut group = Group::of_one(&[]);
    let (receiver, _) = Receiver::of(&group.world);
    drop(group.worker("back"));
    group.world.line("cert revoke back").ok();
    group.world.write("pass", "correct horse\n");
    group.world.line("cluster backup b --data-dir m1 --passphrase-file pass").ok();
    std::fs::remove_dir_all(group.world.path("back")).unwrap();
    let _workers = [group.worker("late"), worker(&group, "back", "listeners: []", &["--replace"])];
    group.kill("m1");
    std::fs::remove_dir_all(group.world.path("m1")).unwrap();
    group.world.line("cluster restore b --data-dir m1 --passphrase-file pass").ok();
    group.start("m1");

    for id in ["late", "back"] {
        let explain = || {
            let said = group.world.run(&["explain", id]);
            said.stdout + &said.stderr
        };
        until("its certificate is named", || explain().contains("a restore has lost"), explain);
    }
    let refused = receiver.wait_for("begin", "node_refused");
    assert!(refused["hint"].as_str().unwrap().contains("approve --restored"), "{refused}");
    group.world.line("block add worker/late").ok();
    assert_eq!(receiver.wait_for("end", "node_refused")["outcome"], "withdrawn");
    let messages = receiver.messages.lock().unwrap();
    let restored = messages.iter().filter(|(_, _, body)| body["event"] == "restored");
    assert_eq!(Vec::from_iter(restored.map(|(_, _, body)| &body["open"])), [&json!([])]);
}

#[test]
fn the_success_of_another_node_of_a_service_resolves_no_route() {
    let mut group = Group::nobody();
    if !group.world.shift_clock(0) {
        return;
    }
    let shop = Shop::in_group(group.start_first(&[]));
    let (receiver, _) = Receiver::of(&shop.group.world);
    shop.reported();
    // By this alarm the leader has seen the refusal, which must last a minute.
    shop.group.world.line("cert issue --cluster --role server printer.internal --lifetime 5d").ok();
    receiver.wait_for("begin", "renewal_by_hand");
    shop.group.world.advance_clock("55s");
    assert_eq!(receiver.wait_for("begin", "route_refused")["subjects"], json!(["web-* → db-*"]));
    // Only web-2 was refused. After a restart of all, only web-1 calls.
    let Shop { workers, group, .. } = shop;
    drop(workers);
    let _workers =
        ["db-1", "web-1", "web-2"].map(|id| group.start_worker(id, &["--config", &format!("{id}.yaml")]));
    until("web-1 reaches db-1", || is_reached(shop.entrance), || group.logs());
    assert_eq!(receiver.wait_for("end", "route_refused")["outcome"], "over");
}

#[test]
fn each_chat_service_gets_its_own_form() {
    let world = World::new();
    let _manager = world.manager();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    world.write("url", &format!("http://{}/{PATH}", listener.local_addr().unwrap()));
    let receiver = Receiver::at(listener);
    let text = json!("Certus prod: the alarms of this cluster arrive here");
    for (format, keys, pointer) in [
        ("slack", &["text", "unfurl_links"][..], "/text"),
        ("google-chat", &["text"], "/text"),
        ("teams", &["attachments", "type"], "/attachments/0/content/body/0/inlines/0/text"),
    ] {
        let set =
            world.line(&format!("cluster set --notify-file url --notify-format {format} --json")).ok().json();
        let (_, _, body) = receiver.messages.lock().unwrap().pop().unwrap();
        let mut found = Vec::from_iter(body.as_object().unwrap().keys());
        found.sort();
        assert!(
            found.iter().map(|key| key.as_str()).eq(keys.iter().copied())
                && body.pointer(pointer) == Some(&text)
                && set["webhook"]["format"] == format,
            "{body}"
        );
    }
}
