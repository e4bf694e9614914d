//! Floods of a node in a separate process: its resources are limited and measured.

mod attempts;
mod descriptors;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use certus_forge::{Ca, LeafSpec};
use certus_node::{
    ListenerSpec, MaterialSpec, Mtls, Node, NodeBuilder, PeerId, PeerSpec, Pem, Settings, TlsSpec, Transport,
};
use tempfile::TempDir;
use tokio::net::TcpStream;

use crate::support::authority::Authority;
use crate::support::soon;
use crate::support::world::{allow, echo, ping, tcp, to};

/// The variable with the directory of the flooded node. If it is not set, this is not its process.
const PLACE: &str = "CERTUS_TEST_BESIEGED";

/// The flooded node: a separate process with a listener for each transport. Killed on drop.
struct Besieged {
    child: Child,
    dir: TempDir,
    ca: Ca,
    ports: BTreeMap<&'static str, SocketAddr>,
}

/// Writes certificate, key and roots to files.
fn material(dir: &Path, ca: &Ca, leaf: &LeafSpec) -> MaterialSpec {
    let leaf = ca.leaf(leaf);
    let put = |name: &str, text: &str| {
        fs::write(dir.join(name), text).unwrap();
        fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o600)).unwrap();
    };
    put("tls.crt", &leaf.chain_pem);
    put("tls.key", &leaf.key_pem);
    put("ca.crt", &ca.pem);
    material_in(dir)
}

fn material_in(dir: &Path) -> MaterialSpec {
    let file = |name: &str| Some(Pem::File(dir.join(name)));
    MaterialSpec { cert: file("tls.crt"), key: file("tls.key"), ca: file("ca.crt") }
}

fn strict() -> TlsSpec {
    TlsSpec { strict: true, mtls: Mtls::Required, ..TlsSpec::mesh() }
}

impl Besieged {
    /// Starts the node, with at most `descriptors` file descriptors if that is set.
    async fn start(descriptors: Option<usize>) -> Besieged {
        let (dir, ca) = (tempfile::tempdir().unwrap(), Ca::root("mesh"));
        let leaf = LeafSpec { ips: vec!["127.0.0.1".parse().unwrap()], ..LeafSpec::named("db") };
        material(dir.path(), &ca, &leaf);
        fs::write(dir.path().join("forward"), echo().await.to_string()).unwrap();
        let limit = descriptors.map_or_else(|| "hard".to_owned(), |limit| limit.to_string());
        let mut command = Command::new("sh");
        command.args([
            "-c",
            &format!(r#"ulimit -n $([ {limit} = hard ] && ulimit -Hn || echo {limit}) && exec "$0" "$@""#),
        ]);
        command.arg(std::env::current_exe().unwrap());
        command.args(["--exact", "proxy::floods::the_besieged", "--ignored", "--nocapture"]);
        command.env(PLACE, dir.path()).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut child = command.spawn().unwrap();
        let mut ports = BTreeMap::new();
        crate::support::until("the besieged listens", || {
            assert!(child.try_wait().unwrap().is_none(), "the besieged ended");
            let Ok(said) = fs::read_to_string(dir.path().join("ports")) else { return false };
            let ports_said = said.lines().zip(Transport::ALL);
            ports = ports_said.map(|(port, over)| (over.as_str(), port.parse().unwrap())).collect();
            true
        })
        .await;
        Besieged { child, dir, ca, ports }
    }

    fn port(&self, transport: Transport) -> SocketAddr {
        self.ports[transport.as_str()]
    }

    /// Starts a client that every listener accepts.
    async fn friend(&self) -> Friend {
        let dir = tempfile::tempdir().unwrap();
        let leaf = LeafSpec { dns: vec!["web.mesh".into()], ..LeafSpec::named("web") };
        let mut options = Settings::default();
        options.material = material(dir.path(), &self.ca, &leaf);
        options.peers = Transport::ALL.iter().map(|transport| self.peer(*transport)).collect();
        Friend {
            node: NodeBuilder::agent(dir.path().join("node")).settings(options).start().await.unwrap(),
            _dir: dir,
        }
    }

    fn peer(&self, transport: Transport) -> PeerSpec {
        let mut peer = to(&Authority::new("none"), transport, "worker/none", self.port(transport));
        peer.name = transport.to_string();
        (peer.id, peer.tls) = (PeerId::ByName, strict());
        peer
    }

    /// The number of its open file descriptors.
    fn descriptors(&self) -> usize {
        fs::read_dir(self.proc("fd")).unwrap().count()
    }

    /// Its resident memory in KiB.
    fn resident(&self) -> u64 {
        let status = fs::read_to_string(self.proc("status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    }

    fn proc(&self, what: &str) -> PathBuf {
        format!("/proc/{}/{what}", self.child.id()).into()
    }

    /// The value of one of its metrics.
    fn number(&self, name: &str) -> Option<u64> {
        let mut admin = UnixStream::connect(self.dir.path().join("node/admin.sock")).unwrap();
        admin.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let mut text = String::new();
        admin.read_to_string(&mut text).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.map(|number| number.parse().unwrap())
    }
}

impl Drop for Besieged {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

struct Friend {
    node: Node,
    _dir: TempDir,
}

impl Friend {
    fn port(&self, transport: Transport) -> SocketAddr {
        self.node.bound(transport.as_str()).unwrap()
    }

    /// Connects again and again until the service answers.
    async fn is_served(&self, what: &str, transport: Transport) -> TcpStream {
        let served = served(self.port(transport));
        soon(&format!("{transport}, {what}; {:?}", self.node.failures().last().0.first()), served).await
    }
}

/// Connects again and again until the service answers. In a flood a handshake can run out of time: over QUIC
/// its datagrams are lost with the others.
async fn served(port: SocketAddr) -> TcpStream {
    loop {
        if let Ok(mut tcp) = TcpStream::connect(port).await
            && ping(&mut tcp).await.is_ok()
        {
            return tcp;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

/// The process of the flooded node. [`Besieged::start`] runs it; alone it does nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "started by the sieges, in a process of its own"]
async fn the_besieged() {
    let Some(dir) = std::env::var_os(PLACE).map(PathBuf::from) else { return };
    let forward: SocketAddr = fs::read_to_string(dir.join("forward")).unwrap().parse().unwrap();
    let mut options = Settings::default();
    options.material = material_in(&dir);
    let listener = |transport: Transport| {
        let mut spec = ListenerSpec::new(
            transport.as_str(),
            transport,
            "127.0.0.1:0",
            tcp(forward),
            allow(&["dns:web.mesh"]),
        );
        spec.tls = strict();
        spec
    };
    options.listeners = Transport::ALL.into_iter().map(listener).collect();
    let node = NodeBuilder::agent(dir.join("node")).settings(options).start().await.unwrap();
    let port = |transport: &Transport| node.bound(transport.as_str()).unwrap().to_string();
    let ports: Vec<String> = Transport::ALL.iter().map(port).collect();
    fs::write(dir.join("ports.new"), ports.join("\n")).unwrap();
    fs::rename(dir.join("ports.new"), dir.join("ports")).unwrap();
    // Until the process that started it ends.
    let gone = tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new()));
    let _ = gone.await;
}
