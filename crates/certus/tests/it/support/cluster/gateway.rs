//! An nginx that checks CRLs, and a curl that calls it all the time. The workers `edge` and `app` keep their files.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::Group;
use crate::support::harness::{Daemon, port, until};

/// The chains and keys of the callers: a program, and a node.
const CALLERS: [[&str; 2]; 2] = [
    ["app-tls/tls.pem", "app-tls/tls.pem"],
    ["app/certs/worker-app/node.crt", "app/certs/worker-app/node.key"],
];
/// The exit code of curl if it refuses the server's certificate.
const SERVER_REFUSED: i32 = 60;

pub(crate) struct Gateway {
    pub(crate) edge: Option<Daemon>,
    _app: Daemon,
    nginx: Nginx,
    caller: Caller,
    /// Dropping it ends the calls.
    calling: mpsc::Sender<()>,
    calls: JoinHandle<Vec<Result<(), String>>>,
}

/// Stops nginx in order: its worker process would outlive SIGKILL.
struct Nginx(Option<Daemon>);

impl Drop for Nginx {
    fn drop(&mut self) {
        self.0.take().map(Daemon::end);
    }
}

#[derive(Clone)]
struct Caller {
    dir: PathBuf,
    port: u16,
    /// The options with which curl verifies nginx.
    trust: &'static str,
}

impl Gateway {
    /// Starts the programs. Each reload of nginx first runs the shell command `before_reload`.
    pub(crate) fn start(group: &Group, before_reload: &str) -> Gateway {
        let then = format!("test -s edge.pid || exit 0; {before_reload}");
        Gateway::trusting(
            group,
            &then,
            ["edge-tls/ca.crt", "edge-tls/crl.pem"],
            "--cacert app-tls/ca.crt --crlfile app-tls/crl.pem",
        )
    }

    /// Starts programs that have only the root `company.pem`. nginx also gets its list, `company.crl`.
    pub(crate) fn of_company(group: &Group) -> Gateway {
        let then = "cat edge-tls/crl.pem company.crl >next.crl && mv next.crl all.crl; test -s edge.pid || exit 0; true";
        Gateway::trusting(group, then, ["company.pem", "all.crl"], "--cacert company.pem")
    }

    fn trusting(
        group: &Group,
        before_reload: &str,
        [roots, lists]: [&str; 2],
        trust: &'static str,
    ) -> Gateway {
        let (world, port) = (&group.world, port());
        let worker = |id: &str, keys: &str| {
            world.token("gateway.token", &["--id", id, "--san", &format!("{id}.internal")]);
            let config = format!("{id}.yaml");
            world.write(&config, &format!("certificates: [{{names: {id}.internal, dir: {id}-tls, {keys}}}]"));
            let worker = group.start_worker(id, &["--config", &config, "--token-file", "gateway.token"]);
            until("it has files", || world.path(&format!("{id}-tls/crl.pem")).exists(), || worker.log());
            worker
        };
        let app = worker("app", "profile: client, also: [pem]");
        let then = format!("{before_reload} && kill -HUP `cat edge.pid`");
        let edge = worker("edge", &format!("then: '{then}', check: {{address: '127.0.0.1:{port}'}}"));
        until("nginx has its lists", || world.path(lists).exists(), || edge.log());
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path edge-{kind};"));
        let config = format!(
            "daemon off; pid edge.pid; error_log stderr info; events {{}}
http {{ {} access_log off; server {{
  listen 127.0.0.1:{port} ssl; ssl_certificate edge-tls/tls.crt; ssl_certificate_key edge-tls/tls.key;
  ssl_client_certificate {roots}; ssl_crl {lists}; ssl_verify_client on; ssl_verify_depth 10;
  return 200;
}} }}
",
            paths.concat()
        );
        let (config, dir) = (world.write("edge.conf", &config), world.path(""));
        let words = ["-e", "stderr", "-p", dir.to_str().unwrap(), "-c", config.to_str().unwrap()];
        let nginx = Nginx(Some(world.daemon_with(world.command_of(Path::new("nginx"), &words))));
        edge.wait_for_log("has its current files");
        let caller = Caller { dir, port, trust };
        let accepts = || CALLERS.iter().all(|files| caller.call(*files) == Some(Ok(())));
        until("nginx accepts the callers", accepts, || world.everything_said());
        let (calling, stopped) = mpsc::channel();
        let own = caller.clone();
        let calls = std::thread::spawn(move || {
            let goes_on =
                |_: &_| stopped.recv_timeout(Duration::from_millis(150)) == Err(RecvTimeoutError::Timeout);
            CALLERS.into_iter().cycle().take_while(goes_on).filter_map(|files| own.call(files)).collect()
        });
        Gateway { edge: Some(edge), _app: app, nginx, caller, calling, calls }
    }

    /// Fails unless nginx accepts `NAME.crt` and `NAME.key` at the first attempt that it answers.
    #[track_caller]
    pub(crate) fn require_accepted(&self, name: &str) {
        let mut verdict = None;
        let has_answered = || {
            verdict = self.caller.call([&format!("{name}.crt"), &format!("{name}.key")]);
            verdict.is_some()
        };
        until("nginx answers", has_answered, || self.nginx.refusals());
        assert_eq!(verdict, Some(Ok(())), "{}", self.nginx.refusals());
    }

    /// Ends the calls, and fails if either side has refused one.
    pub(crate) fn require_no_refusal(self) {
        drop(self.calling);
        let calls = self.calls.join().unwrap();
        let refused = Vec::from_iter(calls.iter().filter(|call| call.is_err()));
        assert!(refused.is_empty(), "of {} calls: {refused:#?}\n{}", calls.len(), self.nginx.refusals());
        assert!(calls.len() > CALLERS.len());
        eprintln!("nginx has refused none of {} calls", calls.len());
    }
}

impl Nginx {
    fn refusals(&self) -> String {
        let log = self.0.as_ref().unwrap().log();
        Vec::from_iter(log.lines().filter(|line| line.contains("SSL"))).join("\n")
    }
}

impl Caller {
    /// Returns the verdict on the certificates. `None` if there is none: a reload has closed the connection, or the
    /// files have changed while curl read them.
    fn call(&self, [chain, key]: [&str; 2]) -> Option<Result<(), String>> {
        let Caller { port, trust, .. } = self;
        let line = format!(
            "-sS -m 20 --noproxy * -o /dev/null -w %{{http_code}} {trust} \
             --cert {chain} --key {key} --resolve edge.internal:{port}:127.0.0.1 https://edge.internal:{port}/"
        );
        let said = Command::new("curl").current_dir(&self.dir).args(line.split(' ')).output().ok()?;
        match &said.stdout[..] {
            b"200" => Some(Ok(())),
            b"000" if said.status.code() != Some(SERVER_REFUSED) => None,
            _ => Some(Err(format!("{} {chain}: {said:?}", certus_node::system_clock()()))),
        }
    }
}
