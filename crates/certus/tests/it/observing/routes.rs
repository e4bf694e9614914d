//! `explain` and the map agree with real calls, for generated pairs of a peer entry and a listener.
//!
//! `CERTUS_SEED` chooses other pairs.

use std::time::Duration;

use certus_testkit::rng::SeededRng;
use serde_json::{Value, json};

use super::fixture::worker;
use crate::support::cluster::Group;
use crate::support::harness::{Daemon, answers, open, port, service, until};

/// The number of callers, and of servers. Each caller has one route to each server.
const SIDE: usize = 8;
/// A listener without a service never answers.
const NO_ANSWER: Duration = Duration::from_secs(3);

struct Pair {
    caller: String,
    server: String,
    entry: Value,
    listener: Value,
    /// True if no report can tell the result before the call.
    is_hidden: bool,
    entrance: u16,
}

impl Pair {
    fn over(&mut self, transport: &str) -> &mut Pair {
        self.entry["transport"] = transport.into();
        self.listener["transport"] = transport.into();
        self
    }

    fn not_over(&mut self, transport: &str) -> &mut Pair {
        if self.listener["transport"] == transport { self.over("h2") } else { self }
    }

    fn by_name(&mut self, name: &str) {
        self.entry["id"] = "by-name".into();
        self.entry["server_name"] = name.into();
    }

    fn with_tokens(&mut self) -> &mut Pair {
        self.not_over("tcp").listener["bearer"] =
            json!({"keys": "keys.json", "issuer": "i", "audience": "a"});
        self.listener["tls"]["mtls"] = false.into();
        self.listener["allow"] = "jwt:me".into();
        self
    }

    /// A node does not start with `required_sans` where it verifies no certificate.
    fn without_mtls(&mut self) {
        self.listener["tls"]["mtls"] = false.into();
        self.listener["tls"].as_object_mut().unwrap().remove("required_sans");
    }

    fn id(name: &str) -> String {
        format!("spiffe://prod/worker/{name}")
    }
}

type Change = fn(&mut Pair);

/// Changes that any pair may have beside another one.
const COMBINED: [Change; 19] = [
    |_| {},
    |pair| pair.listener["allow"] = "spiffe://prod/worker/other".into(),
    |pair| pair.listener["allow"] = json!({"all": ["spiffe://prod/*", {"not": Pair::id(&pair.caller)}]}),
    |pair| pair.listener["allow"] = json!({"all": ["spiffe://prod/worker/*", {"not": Pair::id("other")}]}),
    |pair| pair.listener["allow"] = format!("dns:{}.internal", pair.caller).into(),
    |pair| pair.listener["allow"] = format!("cn:{}", pair.caller).into(),
    |pair| pair.listener["allow"] = format!("agent:{}", "ab".repeat(32)).into(),
    |pair| drop(pair.listener.as_object_mut().unwrap().remove("allow")),
    |pair| drop(pair.listener.as_object_mut().unwrap().remove("forward")),
    |pair| pair.listener["tls"]["required_sans"] = "*.internal".into(),
    |pair| pair.listener["tls"]["required_sans"] = "*.elsewhere".into(),
    |pair| pair.entry["tls"]["required_sans"] = "*.internal".into(),
    |pair| pair.entry["tls"]["required_sans"] = "*.elsewhere".into(),
    |pair| pair.by_name(&format!("{}.internal", pair.server)),
    |pair| pair.by_name("other.internal"),
    |pair| pair.entry["server_name"] = "other.internal".into(),
    |pair| pair.entry["id"] = Pair::id("other").into(),
    |pair| pair.listener["tls"]["versions"] = "1.2+".into(),
    |pair| pair.listener["e2e"] = "auto".into(),
];

/// Changes of which a pair has at most one.
const SINGLE: [Change; 19] = [
    |pair| pair.over("ws").listener["path"] = "/a".into(),
    |pair| (pair.over("ws").listener["path"], pair.entry["path"]) = ("/a".into(), "/a?b".into()),
    |pair| pair.not_over("quic").listener["proxy_protocol"] = json!({"accept": true}),
    |pair| pair.over("tcp").listener["transport"] = "h2".into(),
    |pair| pair.over("h2").listener["transport"] = "tcp".into(),
    |pair| pair.over("ws").listener["transport"] = "h2".into(),
    |pair| pair.over("tcp").listener["transport"] = "quic".into(),
    |pair| pair.over("tcp").listener["transport"] = "postgres".into(),
    |pair| {
        pair.not_over("quic").listener["plaintext"] = true.into();
        pair.listener.as_object_mut().unwrap().remove("tls");
    },
    |pair| pair.without_mtls(),
    |pair| {
        pair.without_mtls();
        (pair.listener["e2e"], pair.listener["allow"]) = ("never".into(), "any".into());
    },
    |pair| {
        pair.not_over("quic").listener["tls"]["mtls"] = "permissive".into();
        pair.listener["tls"]["mtls_until"] = UNTIL.with(Clone::clone).into();
    },
    |pair| _ = pair.with_tokens(),
    |pair| (pair.with_tokens().entry["bearer_file"], pair.is_hidden) = ("me.jwt".into(), true),
    |pair| (pair.with_tokens().entry["bearer_file"], pair.is_hidden) = ("you.jwt".into(), true),
    |pair| (pair.entry["tls"]["ca"], pair.is_hidden) = ("roots.pem".into(), true),
    |pair| (pair.listener["tls"]["ca"], pair.is_hidden) = ("other/ca.crt".into(), true),
    |pair| (pair.listener["forward"], pair.is_hidden) = (format!("127.0.0.1:{}", port()).into(), true),
    |pair| {
        (pair.listener["tls"]["cert"], pair.listener["tls"]["key"]) =
            ("other/own.crt".into(), "other/own.key".into());
        pair.listener["tls"]["key_types"] = "ed25519".into();
        pair.is_hidden = true;
    },
];

thread_local! {
    static UNTIL: String = certus_node::system_clock()().plus(certus_pki::Lifetime::from_days(1)).to_string();
}

fn pairs(seed: u64) -> Vec<Pair> {
    let (mut rng, forward) = (SeededRng::new(seed), service());
    let mut pick = |count: usize| usize::try_from(rng.below(count as u64)).unwrap();
    let pair = |number: usize| {
        let (caller, server) = (format!("web-{}", number % SIDE), format!("db-{}", number / SIDE));
        let (name, address, entrance) = (format!("route{number}"), format!("127.0.0.1:{}", port()), port());
        let entry = json!({"name": name, "id": Pair::id(&server), "address": address, "listen": format!("127.0.0.1:{entrance}")});
        let listener = json!({"name": name, "address": address, "forward": format!("127.0.0.1:{forward}"), "allow": Pair::id(&caller)});
        let mut pair = Pair { caller, server, entry, listener, is_hidden: false, entrance };
        pair.over(["tcp", "h2", "ws", "quic"][pick(4)]);
        // Each change alone, and then random ones together.
        match COMBINED.iter().chain(&SINGLE).nth(number) {
            Some(change) => change(&mut pair),
            None => {
                COMBINED[pick(COMBINED.len())](&mut pair);
                COMBINED[13 * pick(2)](&mut pair);
                SINGLE.get(pick(2 * SINGLE.len())).into_iter().for_each(|change| change(&mut pair));
            }
        }
        pair
    };
    (0..SIDE * SIDE).map(pair).collect()
}

fn start(group: &Group, pairs: &[Pair]) -> Vec<Daemon> {
    let world = &group.world;
    world.write("roots.pem", &world.line("cluster bundle").ok().stdout);
    world.line("ca init --preset mesh -o other").ok();
    world.line("cert issue --role server own --key-type ed25519 --ca other -o other").ok();
    world.line("key new --out k.key").ok();
    world.write("keys.json", &world.line("jwt keys k.key").ok().stdout);
    for subject in ["me", "you"] {
        world
            .line(&format!(
                "jwt create --key k.key --issuer i --audience a --subject {subject} --out {subject}.jwt"
            ))
            .ok();
    }
    let ids = (0..SIDE).flat_map(|number| [format!("db-{number}"), format!("web-{number}")]);
    let of = |id: String| {
        let listeners =
            Vec::from_iter(pairs.iter().filter(|pair| pair.server == id).map(|pair| &pair.listener));
        let peers = Vec::from_iter(pairs.iter().filter(|pair| pair.caller == id).map(|pair| &pair.entry));
        let config = json!({"listeners": listeners, "peers": peers}).to_string();
        let started = worker(group, &id, &config, &["--san", &format!("{id}.internal")]);
        until(
            "it reports",
            || world.line(&format!("node info {id} --json")).json()["reported"].is_object(),
            || started.log(),
        );
        started
    };
    ids.map(of).collect()
}

#[test]
fn explain_and_the_map_agree_with_the_real_call() {
    let pairs = pairs(std::env::var("CERTUS_SEED").map_or(1, |seed| seed.parse().unwrap()));
    let group = Group::of_one(&[]);
    let _workers = start(&group, &pairs);
    let explain = |pair: &Pair| group.world.run(&["explain", &pair.caller, &pair.server, "--json"]);
    let describe = |pair: &Pair| format!("{}\n{}\n{}", pair.entry, pair.listener, explain(pair).stdout);
    let before = Vec::from_iter(pairs.iter().map(|pair| explain(pair).json()["verdict"].clone()));

    let call = |pair: &Pair| {
        let mut stream = open(pair.entrance);
        if pair.listener["forward"].is_null() {
            stream.set_read_timeout(Some(NO_ANSWER)).unwrap();
        }
        answers(&mut stream)
    };
    let works: Vec<bool> = std::thread::scope(|scope| {
        let calls = Vec::from_iter(pairs.iter().map(|pair| scope.spawn(|| call(pair))));
        calls.into_iter().map(|call| call.join().unwrap()).collect()
    });
    assert!((SIDE..SIDE * (SIDE - 1)).contains(&works.iter().filter(|works| **works).count()), "{works:?}");

    for ((pair, before), works) in pairs.iter().zip(before).zip(works) {
        let verdict = if works { "yes" } else { "no" };
        // Before the first call, a service that is down cannot be known.
        assert!(before == verdict || pair.is_hidden && before != "no", "{before} before: {}", describe(pair));
        let agrees = || {
            let said = explain(pair);
            said.json()["verdict"] == verdict && (said.code == 0) == works
        };
        until(&format!("explain says {verdict}"), agrees, || describe(pair));
        let states = || {
            let listed = group.world.line("cluster connections --by node --json").ok().json();
            let has = |row: &&Value| {
                let names = ["by_caller", "by_server"].iter().filter_map(|end| row[end]["names"].as_array());
                names.flatten().any(|name| *name == pair.entry["name"])
            };
            Vec::from_iter(listed["connections"].as_array().unwrap().iter().filter(has).cloned())
        };
        let shows = || {
            let rows = states();
            let has_failed = |row: &Value| row["state"] == "refused" || row["state"] == "failing";
            let of_both = |row: &Value| row["by_server"].is_object() && row["by_caller"].is_object();
            match works {
                // A caller without a certificate is another party to its server: a stranger, or the subject of its token.
                true if pair.listener["tls"]["mtls"] == false => {
                    rows.iter().any(|row| row["by_caller"]["accepted"] == 1 && !has_failed(row))
                        && rows.iter().any(|row| row["by_server"]["accepted"].as_u64() > Some(0))
                }
                true => rows.len() == 1 && of_both(&rows[0]) && !has_failed(&rows[0]),
                false => rows.iter().any(has_failed),
            }
        };
        until(&format!("the map agrees with {verdict}"), shows, || {
            format!("{}\n{:#?}", describe(pair), states())
        });
    }
}

#[test]
fn a_failing_route_is_an_alarm_under_the_names_of_its_parties_until_it_is_mended() {
    let group = Group::of_one(&[]);
    let (world, address, entrance) = (&group.world, port(), port());
    let db = |forward: u16| {
        format!(
            "listeners: [{{transport: tcp, address: '127.0.0.1:{address}', forward: '127.0.0.1:{forward}', allow: 'spiffe://prod/*'}}]"
        )
    };
    let web = format!(
        "peers: [{{transport: tcp, id: '{}', address: '127.0.0.1:{address}', listen: '127.0.0.1:{entrance}'}}]",
        Pair::id("db-1")
    );
    let (server, _caller) = (worker(&group, "db-1", &db(port()), &[]), worker(&group, "web-1", &web, &[]));
    let status = || world.line("cluster status --json").ok().json();
    let rows = || world.line("cluster connections --json").ok().json()["connections"].clone();
    assert!(!answers(&mut open(entrance)));
    let is_reported = || ["by_caller", "by_server"].iter().all(|end| rows()[0][end]["failures"] == 1);
    until("both report the failure", is_reported, || rows().to_string());
    assert_eq!(rows().as_array().unwrap().len(), 1, "the caller's probe is no stranger: {}", rows());
    assert_eq!(
        (&status()["routes"][0]["why"]["code"], &status()["healthy"]),
        (&json!("CT-3326"), &json!(false))
    );
    assert!(world.line("doctor").stdout.contains("certus explain web-1 db-1"));

    world.write("db-1.yaml", &db(service()));
    server.signal(rustix::process::Signal::HUP);
    until("a call succeeds", || answers(&mut open(entrance)), || server.log());
    until("the alarm has ended", || status()["routes"] == json!([]), || status().to_string());
    assert_eq!(rows()[0]["state"], "live", "a short connection counts");
    let failed = world.line("cluster connections --failed --json").ok().json()["connections"][0].clone();
    assert!(failed["by_caller"]["accepted"].is_u64() && failed["by_server"]["accepted"].is_u64(), "{failed}");
}

#[test]
fn each_pair_of_a_small_cluster_has_its_alarm_and_a_server_known_by_name_fails_under_its_id() {
    let group = Group::of_one(&[]);
    let (world, address, entrances) = (&group.world, port(), [port(), port()]);
    let db = format!(
        "listeners: [{{transport: tcp, address: '127.0.0.1:{address}', forward: '127.0.0.1:{}', allow: '{}'}}]",
        service(),
        Pair::id("web-1")
    );
    let web = |id: &str, entrance| {
        format!(
            "peers: [{{transport: tcp, {id}, address: '127.0.0.1:{address}', listen: '127.0.0.1:{entrance}'}}]"
        )
    };
    let server = worker(&group, "db-1", &db, &["--san", "db.internal"]);
    let _callers = [
        worker(&group, "web-1", &web("id: by-name, server_name: db.internal", entrances[0]), &[]),
        worker(&group, "web-2", &web(&format!("id: '{}'", Pair::id("db-1")), entrances[1]), &[]),
    ];
    until("web-1 reaches db-1", || answers(&mut open(entrances[0])), || server.log());
    assert!(!answers(&mut open(entrances[1])));
    assert_eq!(server.end(), 0);
    assert!(!answers(&mut open(entrances[0])));
    let status = || world.line("cluster status").stdout;
    let has_both =
        || ["web-1 to db-1 failed", "web-2 to db-1 was refused"].iter().all(|one| status().contains(one));
    until("the status has both", has_both, status);
}
