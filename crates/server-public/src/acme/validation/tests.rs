//! Tests of the validation with a network that only records: no test opens a connection.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

use async_trait::async_trait;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use super::network::TxtRecords;
use super::*;

const EXPECTED: &str = "token.thumbprint";

/// Knows some names, and answers requests with prepared texts instead of connecting.
#[derive(Default)]
struct Recorder {
    addresses: BTreeMap<&'static str, Vec<IpAddr>>,
    texts: Vec<String>,
    answers: BTreeMap<SocketAddr, String>,
    managers: Vec<IpAddr>,
    connected: Mutex<Vec<SocketAddr>>,
}

#[async_trait]
impl Network for Recorder {
    async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, String> {
        self.addresses.get(name).cloned().ok_or_else(|| format!("no address of {name}"))
    }

    async fn texts(&self, _name: &str) -> Result<TxtRecords, String> {
        Ok(TxtRecords { server: "10.0.0.53:53".to_owned(), values: self.texts.clone() })
    }

    async fn is_manager(&self, address: IpAddr) -> bool {
        self.managers.contains(&address)
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<BoxedIo> {
        self.connected.lock().unwrap().push(address);
        let answer = self.answers.get(&address).cloned();
        let answer = answer.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionRefused))?;
        let (ours, mut theirs) = duplex(4096);
        tokio::spawn(async move {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(theirs.read_u8().await.unwrap());
            }
            theirs.write_all(answer.as_bytes()).await.unwrap();
        });
        Ok(Box::new(ours))
    }
}

impl Recorder {
    fn knows(mut self, name: &'static str, addresses: &[&str]) -> Recorder {
        self.addresses.insert(name, addresses.iter().map(|address| address.parse().unwrap()).collect());
        self
    }

    fn answers(mut self, address: &str, answer: String) -> Recorder {
        self.answers.insert(address.parse().unwrap(), answer);
        self
    }

    /// Checks the challenge `http-01` for a name; returns the error's kind and text, and the connections.
    async fn check(self, name: &str) -> (Result<(), Problem>, Vec<String>) {
        let network = Arc::new(self);
        let validator = Validator::new(network.clone());
        let checked = validator.check(ChallengeKind::Http01, &name.parse().unwrap(), "token", EXPECTED).await;
        let connected = network.connected.lock().unwrap().iter().map(SocketAddr::to_string).collect();
        (checked, connected)
    }
}

fn page(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn redirect(target: &str) -> String {
    format!("HTTP/1.1 302 Found\r\nlocation: {target}\r\ncontent-length: 0\r\n\r\n")
}

#[tokio::test]
async fn a_file_with_the_key_authorization_proves_the_name() {
    let network = Recorder::default().knows("web.apps.internal", &["10.0.0.7"]);
    let network = network.answers("10.0.0.7:80", page("token.thumbprint\n"));
    let (checked, connected) = network.check("web.apps.internal").await;
    assert_eq!(checked.map_err(|problem| problem.detail), Ok(()));
    assert_eq!(connected, ["10.0.0.7:80"]);
}

#[tokio::test]
async fn forbidden_addresses_are_refused_before_a_connection() {
    for address in [
        "127.0.0.1",
        "::1",
        "169.254.169.254",
        "::ffff:169.254.169.254",
        "fd00:ec2::254",
        "fe80::1",
        "0.0.0.0",
    ] {
        // The allowed address beside it does not help.
        let network = Recorder::default().knows("web.apps.internal", &["10.0.0.7", address]);
        let (checked, connected) = network.check("web.apps.internal").await;
        let problem = checked.unwrap_err();
        assert_eq!(problem.kind, ProblemKind::Connection, "{address}");
        assert!(problem.detail.contains("managers do not connect there"), "{}", problem.detail);
        assert_eq!(connected, [""; 0], "{address}");
    }
}

#[tokio::test]
async fn the_address_of_a_manager_is_refused() {
    let mut network = Recorder::default().knows("web.apps.internal", &["10.0.0.1"]);
    network.managers = vec!["10.0.0.1".parse().unwrap()];
    let (checked, connected) = network.check("web.apps.internal").await;
    assert!(checked.unwrap_err().detail.contains("an address of a manager"));
    assert_eq!(connected, [""; 0]);
}

#[tokio::test]
async fn redirects_are_followed_and_checked_like_the_first_address() {
    let network =
        || Recorder::default().knows("web.apps.internal", &["10.0.0.7"]).knows("inner", &["127.0.0.1"]);
    let moved = network().knows("new.apps.internal", &["10.0.0.8"]);
    let moved = moved.answers("10.0.0.7:80", redirect("http://new.apps.internal/file"));
    let (checked, connected) = moved.answers("10.0.0.8:80", page(EXPECTED)).check("web.apps.internal").await;
    assert_eq!(checked.map_err(|problem| problem.detail), Ok(()));
    assert_eq!(connected, ["10.0.0.7:80", "10.0.0.8:80"]);

    for target in
        ["http://inner/", "https://inner/", "http://127.0.0.1/", "http://169.254.169.254/", "http://[::1]/"]
    {
        let network = network().answers("10.0.0.7:80", redirect(target));
        let (checked, connected) = network.check("web.apps.internal").await;
        assert!(checked.is_err(), "{target}");
        assert_eq!(connected, ["10.0.0.7:80"], "{target}");
    }

    // Another port could be that of a service that trusts the managers.
    let network = network().answers("10.0.0.7:80", redirect("http://web.apps.internal:8080/"));
    let (checked, connected) = network.check("web.apps.internal").await;
    assert_eq!(checked.unwrap_err().kind, ProblemKind::IncorrectResponse);
    assert_eq!(connected, ["10.0.0.7:80"]);
}

#[tokio::test]
async fn endless_redirects_end() {
    let network = Recorder::default().knows("web.apps.internal", &["10.0.0.7"]);
    let network = network.answers("10.0.0.7:80", redirect("/again"));
    let (checked, connected) = network.check("web.apps.internal").await;
    assert!(checked.unwrap_err().detail.contains("redirects more than"));
    assert_eq!(connected.len(), 11);
}

#[tokio::test]
async fn errors_do_not_repeat_what_a_server_sent() {
    let secret = "internal page";
    let refused = format!("HTTP/1.1 403 {secret}\r\ncontent-length: {}\r\n\r\n{secret}", secret.len());
    for answer in [page(secret), refused, format!("{secret}\r\n\r\n"), redirect("ftp://internal/page")] {
        let network = Recorder::default().knows("web.apps.internal", &["10.0.0.7"]);
        let (checked, _) = network.answers("10.0.0.7:80", answer.clone()).check("web.apps.internal").await;
        let detail = checked.unwrap_err().detail;
        assert!(!detail.contains("internal page") && !detail.contains("ftp:"), "{answer}: {detail}");
    }
}

#[tokio::test]
async fn one_of_several_records_proves_the_name() {
    let name: San = "web.apps.internal".parse().unwrap();
    let (_, expected) = dns_record("web.apps.internal", EXPECTED);
    for (texts, proven) in [(vec!["other".to_owned(), expected], true), (vec!["other".to_owned()], false)] {
        let validator = Validator::new(Arc::new(Recorder { texts, ..Recorder::default() }));
        let checked = validator.check(ChallengeKind::Dns01, &name, "token", EXPECTED).await;
        assert_eq!(checked.is_ok(), proven);
    }
}
