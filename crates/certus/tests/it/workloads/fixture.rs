//! A cluster with workloads, and a client of their sockets.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use certus_pki::{Certificate, PrivateKey, pem};
use certus_wire::rpc::Incoming;
use certus_wire::spiffe::spiffe_workload_api_client::SpiffeWorkloadApiClient;
use certus_wire::spiffe::{X509svid, X509svidRequest, X509svidResponse};
use test_requirements::Bounded;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::support::harness::{DEADLINE, Daemon, Said, World, until};

/// The cluster `prod`, without its daemons.
pub(crate) struct Site {
    pub(crate) world: World,
    runtime: Runtime,
}

impl Site {
    pub(crate) fn new() -> Site {
        Site::of(World::new())
    }

    pub(crate) fn of(world: World) -> Site {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let site = Site { world, runtime: runtime.unwrap() };
        site.chmod("", 0o755);
        site
    }

    pub(crate) fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.world.path(name), Permissions::from_mode(mode)).unwrap();
    }

    /// Runs a command whose words have no spaces.
    pub(crate) fn run(&self, line: &str) -> Said {
        self.world.run(&line.split(' ').collect::<Vec<_>>())
    }

    pub(crate) fn socket(&self, workload: &str) -> PathBuf {
        self.world.path(workload).join("api.sock")
    }

    /// Makes the directories of workloads, and returns their section of the configuration.
    pub(crate) fn section(&self, workloads: &[&str]) -> String {
        let item = |name: &&str| {
            fs::create_dir_all(self.world.path(name)).unwrap();
            self.chmod(name, 0o750);
            format!("{{id: {name}, socket: '{}', lifetime: 1h}}", self.socket(name).display())
        };
        format!("workloads: [{}]\n", workloads.iter().map(item).collect::<Vec<_>>().join(", "))
    }

    /// Writes the configuration and the token of a worker. Returns the words that start it.
    pub(crate) fn configure(&self, id: &str, config: &str) -> String {
        self.world.token(&format!("{id}.token"), &["--id", id]);
        self.world.write(&format!("{id}.yaml"), config);
        let manager = self.world.manager_address();
        format!(
            "worker start --data-dir {id} --id {id} --manager {manager} --token-file {id}.token --config {id}.yaml"
        )
    }

    pub(crate) fn daemon(&self, line: &str) -> Daemon {
        self.world.daemon(&line.split(' ').collect::<Vec<_>>())
    }

    pub(crate) fn worker(&self, id: &str, config: &str) -> Daemon {
        let worker = self.daemon(&self.configure(id, config));
        worker.ready(&self.world.path(id));
        worker
    }

    /// Starts another program. Its output is in `NAME.out` and in its log.
    pub(crate) fn program(&self, name: &str, mut command: Command) -> Daemon {
        let out = File::create(self.world.path(&format!("{name}.out"))).unwrap();
        command
            .current_dir(self.world.path(""))
            .stdin(Stdio::piped())
            .stderr(out.try_clone().unwrap())
            .stdout(out);
        self.world.daemon_logging_elsewhere(command)
    }

    pub(crate) fn output(&self, name: &str) -> String {
        fs::read_to_string(self.world.path(&format!("{name}.out"))).unwrap()
    }

    #[track_caller]
    pub(crate) fn until(&self, what: &str, so: impl FnMut() -> bool) {
        until(what, so, || self.world.everything_said());
    }

    #[track_caller]
    pub(crate) fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        let outcome = self.runtime.block_on(async { tokio::time::timeout(DEADLINE, future).await });
        outcome.unwrap_or_else(|_| panic!("no answer\n{}", self.world.everything_said()))
    }

    pub(crate) fn channel(&self, workload: &str) -> Channel {
        let socket = self.socket(workload);
        self.until("the socket answers", || UnixStream::connect(&socket).is_ok());
        self.wait(Endpoint::try_from(format!("unix://{}", socket.display())).unwrap().connect()).unwrap()
    }

    pub(crate) fn svids(&self, workload: &str) -> Svids<'_> {
        let mut client = SpiffeWorkloadApiClient::new(self.channel(workload));
        let stream = self.wait(client.fetch_x509svid(with_header(X509svidRequest {}))).unwrap().into_inner();
        Svids { site: self, stream }
    }

    /// Waits until the workload has a certificate, and writes it with its key to `NAME.pem`.
    pub(crate) fn save(&self, workload: &str) -> X509svid {
        self.until("the workload has a certificate", || self.svids(workload).next().is_ok());
        let svid = self.svids(workload).next().unwrap();
        let key = PrivateKey::from_pkcs8_der(&svid.x509_svid_key).unwrap().to_pem().unwrap();
        let chain =
            certificates(&svid.x509_svid).into_iter().map(|one| pem::encode(pem::CERTIFICATE, &one.der));
        self.world.write_secret(&format!("{workload}.pem"), &(chain.collect::<String>() + &key));
        svid
    }

    /// Returns what curl prints. It does not verify servers, because a workload has no host name.
    pub(crate) fn curl(&self, options: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-sSk", "--noproxy", "*", "--max-time", "30"])
            .args(options.split(' '))
            .current_dir(self.world.path(""));
        let output = curl.bounded_output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }
}

/// A call of `FetchX509SVID`.
pub(crate) struct Svids<'a> {
    site: &'a Site,
    stream: Incoming<X509svidResponse>,
}

impl Svids<'_> {
    #[track_caller]
    pub(crate) fn next(&mut self) -> Result<X509svid, Status> {
        let mut response = self.site.wait(self.stream.message())?.expect("a stream ends only with an error");
        assert_eq!(response.svids.len(), 1);
        Ok(response.svids.remove(0))
    }

    #[track_caller]
    pub(crate) fn end(&mut self) -> Code {
        self.next().unwrap_err().code()
    }
}

pub(crate) fn with_header<M>(message: M) -> Request<M> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("workload.spiffe.io", "true".parse().unwrap());
    request
}

/// Splits concatenated certificates. Each has between 256 and 65,535 bytes.
pub(crate) fn certificates(mut der: &[u8]) -> Vec<Certificate> {
    let mut all = Vec::new();
    while let [0x30, 0x82, high, low, ..] = *der {
        let (first, rest) = der.split_at(4 + usize::from(u16::from_be_bytes([high, low])));
        all.push(Certificate::from_der(first).unwrap());
        der = rest;
    }
    assert!(der.is_empty());
    all
}

pub(crate) fn leaf(svid: &X509svid) -> Certificate {
    certificates(&svid.x509_svid).remove(0)
}
