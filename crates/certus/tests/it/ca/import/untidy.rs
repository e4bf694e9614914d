//! `openssl ca` builds untidy CAs from seeds. What it has revoked stays out, or the import stops.

use std::fmt::Write as _;

use test_requirements::has_program;

use super::{ACCEPT, accepted, figures, with_openssl};
use crate::support::harness::{World, port, service};
use crate::support::openssl::asked;

/// `CERTUS_IMPORT_SEEDS` sets another number.
const SEEDS: u64 = 12;

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }
}

struct Client {
    name: String,
    serial: u64,
    is_revoked: bool,
    /// True if no file of the source shows the revocation any more.
    is_forgotten: bool,
}

#[derive(Default)]
struct Source {
    script: String,
    clients: Vec<Client>,
    /// The rows that were revoked.
    revoked: u64,
    /// True if a database or a row is gone.
    has_gap: bool,
}

impl Source {
    fn of(seed: u64) -> Source {
        let mut random = Random(seed);
        let mut source = Source { script: "place old; root old\n".to_owned(), ..Source::default() };
        for number in 0..=random.below(3) {
            source.add_intermediate(&format!("i{number}"), &mut random);
        }
        source
    }

    fn run(&mut self, line: impl std::fmt::Display) {
        writeln!(self.script, "{line}").unwrap();
    }

    fn add_intermediate(&mut self, name: &str, random: &mut Random) {
        let dir = format!("old/{name}");
        let places = [
            format!("{dir}/index.txt"),
            format!("{dir}/db/index"),
            format!("old/all/{name}.db"),
            format!("far/{name}"),
        ];
        let database = &places[random.below(4) as usize];
        self.run(format!("place {dir} {database}; sub old {dir} {name}"));
        let (first, count) = (self.clients.len(), 3 + random.below(3));
        let rekey_at = random.one_in(2).then(|| 1 + random.below(count - 1));
        let mut listed = Vec::new();
        for number in 0..count {
            if rekey_at == Some(number) {
                self.run(format!("rekey old {dir} {name}"));
            }
            self.add_client(&dir, format!("{name}-{number}"), 0x1000 + number, random);
            if random.one_in(3) {
                self.revoke(&dir, first + random.below((self.clients.len() - first) as u64) as usize, first);
            }
            if random.one_in(3) {
                self.run(format!("list {dir}"));
                listed =
                    self.clients[first..].iter().filter(|one| one.is_revoked).map(|one| one.serial).collect();
            }
        }
        self.revoke(&dir, first + random.below((self.clients.len() - first) as u64) as usize, first);

        let serial = 0x1000 + random.below(count);
        let mut lose = |lost: &dyn Fn(u64) -> bool| {
            self.has_gap = true;
            for client in self.clients[first..].iter_mut().filter(|one| lost(one.serial)) {
                client.is_forgotten = client.is_revoked && !listed.contains(&client.serial);
            }
        };
        let damage = match random.below(8) {
            0 => {
                lose(&|one| one == serial);
                format!("grep -v '\t{serial:X}\t' {database} > rows; cat rows > {database}")
            }
            1 => {
                lose(&|_| true);
                format!("mv {database} {name}.away")
            }
            2 | 3 => format!("rm {dir}/newcerts/{serial:X}.pem"),
            4 | 5 if !database.starts_with("far") => format!("rm {dir}/openssl.cnf"),
            _ => ":".to_owned(),
        };
        self.run(damage);
    }

    fn add_client(&mut self, dir: &str, name: String, serial: u64, random: &mut Random) {
        self.run(format!("client {dir} {name}"));
        let twin = random.one_in(6).then(|| format!("{name}-twin"));
        twin.iter().for_each(|twin| self.run(format!("twin {dir} {twin} {serial:X}")));
        let client = |name| Client { name, serial, is_revoked: false, is_forgotten: false };
        self.clients.extend([name].into_iter().chain(twin).map(client));
    }

    /// Revokes the row of a client, and so every certificate with its serial number.
    fn revoke(&mut self, dir: &str, position: usize, first: usize) {
        let Client { ref name, serial, is_revoked, .. } = self.clients[position];
        if !is_revoked {
            self.run(format!("revoke {dir} {}", name.trim_end_matches("-twin")));
            self.revoked += 1;
            self.clients[first..]
                .iter_mut()
                .filter(|one| one.serial == serial)
                .for_each(|one| one.is_revoked = true);
        }
    }
}

/// Returns whether a listener of the cluster made from `pki` admits each client.
fn admitted(world: &World, clients: &[&Client]) -> Vec<bool> {
    let manager =
        world.start("m", &format!("cluster init --name prod --listen 127.0.0.1:{} --from-ca pki", port()));
    let at = port();
    let listener = format!(
        "transport: tcp, address: '127.0.0.1:{at}', forward: '127.0.0.1:{}', allow: 'cn:i*'",
        service()
    );
    world.write("w.yaml", &format!("listeners: [{{{listener}}}]\n"));
    world.token("token", &["--id", "w", "--san", "localhost"]);
    let join = format!("worker start --manager {} --id w --token-file token", world.manager_address());
    let worker = world.start("w", &format!("{join} --config w.yaml"));
    world.line("cluster crl -o cluster.crl").ok();
    let is_admitted = |Client { name, .. }: &&Client| {
        let call =
            format!("-s --cacert old/ca.crt --cert {name}.pem --key {name}.key https://localhost:{at}/");
        let is_admitted = asked(world, "curl", &call.split(' ').collect::<Vec<_>>()).1.contains("hello");
        let verify = format!(
            "verify -crl_check_all -CAfile old/ca.crt -untrusted {name}.pem -CRLfile cluster.crl {name}.crt"
        );
        assert_eq!(
            crate::support::openssl::openssl(world, &verify).0,
            is_admitted,
            "{name}: the cluster's lists"
        );
        is_admitted
    };
    let all = clients.iter().map(is_admitted).collect();
    assert_eq!((worker.end(), manager.end()), (0, 0));
    all
}

#[test]
fn i10_what_an_untidy_source_has_revoked_stays_out_or_the_import_stops() {
    if !has_program("curl") {
        return;
    }
    let seeds = std::env::var("CERTUS_IMPORT_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let mut stopped = 0;
    for seed in 0..seeds {
        let source = Source::of(seed);
        println!("seed {seed}:\n{}", source.script);
        let Some(world) = with_openssl(&source.script) else { return };
        let mut said = world.line("ca import old -o pki --json");
        let has_stopped = said.code != 0;
        if has_stopped {
            assert!(
                source.has_gap && said.stderr.contains(ACCEPT) && !world.path("pki").exists(),
                "{}",
                said.stderr
            );
            said = world.line(&format!("ca import old -o pki --json {ACCEPT}"));
            stopped += 1;
        }
        let report = said.ok().json();
        if !source.has_gap {
            assert_eq!(
                figures(&report, ["certificates", "revoked"]),
                [source.clients.len() as u64, source.revoked],
                "{report}"
            );
        }
        let clients: Vec<&Client> =
            source.clients.iter().filter(|one| !(has_stopped && one.is_forgotten)).collect();
        let expected: Vec<bool> = clients.iter().map(|one| !one.is_revoked).collect();
        let in_files = clients.iter().map(|one| accepted(&world, &[], [&format!("{}.crt", one.name)])[0]);
        assert_eq!(in_files.collect::<Vec<_>>(), expected, "the lists of the directory");
        assert_eq!(admitted(&world, &clients), expected, "the listener");
    }
    assert!(0 < stopped && stopped < seeds, "{stopped} of {seeds} imports have stopped");
}
