//! nginx, HAProxy, PostgreSQL and Redis get their certificates from an unprivileged worker, through `certus deliver`.
//!
//! With `CERTUS_DELIVERY=full` the certificates live two minutes and are renewed by time (`.ci/nightly delivery`).

use std::fs;
use std::os::unix::fs::chown;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use test_requirements::{has_program, is_root};

use super::{
    cluster, configure, is_failing, text, unprivileged_worker, wait_for_status, wait_until_current,
    with_path_unit,
};
use crate::interop::crl::postgresql::programs;
use crate::support::agents::{run, run_with};
use crate::support::harness::{Daemon, World, port, until};

const SERVERS: [&str; 4] = ["nginx", "haproxy", "postgres", "redis"];
const RENEWALS: usize = 3;
const AS_NOBODY: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";

/// A server that is asked to stop, so that it leaves no processes behind.
struct Running(Option<Daemon>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.take().map(|server| server.end_by(Signal::INT));
    }
}

fn spawn(world: &World, line: &str) -> Daemon {
    let words: Vec<&str> = line.split_whitespace().collect();
    world.daemon_with(world.command_of(words[0].as_ref(), &words[1..]))
}

fn start_servers(
    world: &World,
    postgres_dir: &str,
    [nginx, haproxy, postgres, redis]: [u16; 4],
) -> [Running; 4] {
    let here = world.path("").display().to_string();
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path tmp;"));
    let site = format!(
        "daemon off; pid nginx.pid; error_log stderr; events {{}}
http {{ access_log off; {} server {{ listen 127.0.0.1:{nginx} ssl; ssl_certificate nginx/tls.crt; ssl_certificate_key nginx/tls.key; }} }}",
        temporary.concat()
    );
    world.write("nginx.conf", &site);
    let frontend = format!(
        "defaults\n  mode http\n  timeout client 30s\nfrontend f\n  bind 127.0.0.1:{haproxy} ssl crt {here}/haproxy/tls.pem\n  http-request return status 200\n"
    );
    world.write("haproxy.cfg", &frontend);
    fs::create_dir(world.path("db")).unwrap();
    chown(world.path("db"), Some(65_534), None).unwrap();
    let (code, said) = run(
        world,
        &format!("{AS_NOBODY} {postgres_dir}/initdb --pgdata=db --username=app --no-sync --no-locale"),
    );
    assert_eq!(code, 0, "{said}");
    world.write("db/pg_hba.conf", "hostssl all all all cert\n");
    let settings = "-c listen_addresses=127.0.0.1 -c unix_socket_directories= -c ssl=on -c ssl_cert_file=../postgres/tls.crt
        -c ssl_key_file=../postgres/tls.key -c ssl_ca_file=../postgres/ca.crt -c ssl_crl_file=../postgres/crl.pem";
    [
        format!("nginx -e stderr -p {here} -c {here}/nginx.conf"),
        "haproxy -W -db -f haproxy.cfg".to_owned(),
        format!("{AS_NOBODY} {postgres_dir}/postgres -D db -p {postgres} {settings}"),
        format!(
            "redis-server --bind 127.0.0.1 --port 0 --unixsocket redis.sock --tls-port {redis} --tls-protocols TLSv1.2
             --tls-cert-file redis/tls.crt --tls-key-file redis/tls.key --tls-ca-cert-file redis/ca.crt"
        ),
    ]
    .map(|line| Running(Some(spawn(world, &line))))
}

#[test]
fn no_handshake_fails_through_renewals_and_a_root_rotation() {
    let others = ["setpriv", "nginx", "haproxy", "redis-server", "python3", "openssl"];
    if !is_root("programs of several users") || !others.into_iter().all(has_program) {
        return;
    }
    let Some(postgres_dir) = programs().map(|dir| dir.display().to_string()) else { return };
    let is_full = std::env::var_os("CERTUS_DELIVERY").is_some_and(|value| value == "full");
    let (world, _manager) = cluster();
    let ports = SERVERS.map(|_| port());
    let [nginx, haproxy, postgres, redis] = ports;
    let common = format!("names: [db.internal, 127.0.0.1], lifetime: {}", if is_full { "2m" } else { "1d" });
    let config = format!(
        "certificates:
  - {{{common}, dir: nginx, then: 'kill -HUP $(cat nginx.pid)', check: {{address: '127.0.0.1:{nginx}'}}}}
  - {{{common}, dir: haproxy, also: pem, then: 'kill -USR2 $(cat haproxy.pid)', check: {{address: '127.0.0.1:{haproxy}'}}}}
  - {{{common}, dir: postgres, owner: 65534, then: 'kill -HUP $(head -1 db/postmaster.pid)',
     check: {{address: '127.0.0.1:{postgres}', starttls: postgres}}}}
  - {{{common}, dir: redis, then: 'redis-cli -e -s redis.sock config set tls-cert-file redis/tls.crt',
     check: {{address: '127.0.0.1:{redis}'}}}}
  - {{names: app, dir: app, profile: client, also: pem}}"
    );
    configure(&world, &config);
    with_path_unit(&world, || {
        let node = unprivileged_worker(&world);
        node.ready(&world.path("w"));
        node.wait_for_log("does not seem to run");
        assert!(!SERVERS.iter().any(|name| is_failing(&world, name)), "{}", node.log());
        let servers = start_servers(&world, &postgres_dir, ports);
        let pid = servers[1].0.as_ref().unwrap().pid().as_raw_nonzero().to_string();
        // HAProxy dies of the signal until it has started.
        until(
            "HAProxy listens",
            || std::net::TcpStream::connect(("127.0.0.1", haproxy)).is_ok(),
            || world.everything_said(),
        );
        world.write("haproxy.pid", &pid);
        SERVERS.iter().for_each(|name| wait_until_current(&node, name, 1));

        let options = "sslmode=verify-full&sslrootcert=app/ca.crt&sslcert=app/tls.crt&sslkey=app/tls.key";
        let psql =
            format!("{postgres_dir}/psql -wAt postgresql://app@127.0.0.1:{postgres}/postgres?{options}");
        let login = || run_with(&world, &psql, "SELECT current_user");
        until("the client certificate logs in", || login() == (0, "app\n".to_owned()), || login().1);

        world.write("client.py", include_str!("client.py"));
        let client = spawn(
            &world,
            &format!("python3 client.py nginx={nginx} haproxy={haproxy} postgres={postgres} redis={redis}"),
        );
        let said = || client.out() + &client.log() + &node.log();
        let has_seen = |count| {
            SERVERS.iter().all(|name| client.out().matches(&format!("{name} serves")).count() >= count)
        };
        for count in 1..=RENEWALS + 1 {
            let begin = Instant::now();
            while is_full && !has_seen(count) && begin.elapsed() < Duration::from_secs(120) {
                std::thread::sleep(Duration::from_secs(1));
            }
            if !is_full && count > 1 {
                for name in SERVERS {
                    let served = client.out();
                    let serial =
                        served.lines().rev().find_map(|line| line.strip_prefix(&format!("{name} serves ")));
                    world.run(&["cert", "rotate", &serial.unwrap().to_lowercase()]).ok();
                }
            }
            until("every server has the next certificate", || has_seen(count), said);
        }

        let old_root = text(&world, "app/ca.crt");
        world.run(&["cluster", "root", "rotate"]).ok();
        wait_for_status(&world, &["1 of 1 connected nodes have the new root"]);
        for name in SERVERS {
            let roots = text(&world, &format!("{name}/ca.crt"));
            assert_eq!(
                roots.matches("BEGIN").count(),
                2,
                "a worker follows only once {name} has the new root"
            );
        }
        until("every server has a certificate below the new root", || has_seen(RENEWALS + 2), said);
        let finish = || world.run(&["cluster", "root", "rotate", "--finish"]);
        until("the rotation finishes", || finish().code == 0, || finish().stderr);
        until("the old root is gone", || !text(&world, "app/ca.crt").contains(&old_root), said);
        until("the client certificate still logs in", || login().0 == 0, || login().1);
        assert!(!client.out().contains("failed") && client.log().is_empty(), "{}", said());

        world.run(&["cert", "revoke", "db-1"]).ok();
        let verify = "openssl verify -crl_check -CRLfile all.crl -CAfile app/ca.crt -untrusted nginx/tls.crt nginx/tls.crt";
        let is_revoked = || {
            world.run(&["cluster", "crl", "--output", "all.crl", "--force"]).ok();
            run(&world, verify).1.contains("certificate revoked")
        };
        until("the worker's certificates are revoked", is_revoked, || run(&world, verify).1);
    });
}
