//! Servers for `cert info` and `cert check`: by address, by name, with STARTTLS, and without TLS. All are
//! mocks on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ResolvesServerCertUsingSni;
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, ServerConnection};

use crate::support::harness::World;

/// The part of a mock before the handshake.
type Dialogue = fn(&mut TcpStream);

fn fleet() -> World {
    let world = World::new();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "host-a,host-b", "--days", "20"]).ok();
    world
}

/// Serves the certificate of the requested host after a dialogue; returns the port.
fn serve(world: &World, dialogue: Dialogue) -> u16 {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let mut names = ResolvesServerCertUsingSni::new();
    for host in ["host-a", "host-b"] {
        let file = |ending: &str| world.path(&format!("certs/{host}/server.{ending}"));
        let chain = CertificateDer::pem_file_iter(file("crt")).unwrap().map(Result::unwrap).collect();
        let key = PrivateKeyDer::from_pem_file(file("key")).unwrap();
        names.add(host, CertifiedKey::from_der(chain, key, &provider).unwrap()).unwrap();
    }
    let config = ServerConfig::builder_with_provider(Arc::new(provider));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_cert_resolver(Arc::new(names)));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    // It runs until the test process exits.
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            dialogue(&mut stream);
            let mut connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            let _ = connection.complete_io(&mut stream);
            let _ = connection.complete_io(&mut stream);
        }
    });
    port
}

fn line(stream: &TcpStream) -> String {
    let mut line = String::new();
    // The client waits for a reply after each line, so the buffer loses no bytes.
    let _ = BufReader::new(stream).read_line(&mut line);
    line
}

fn smtp(stream: &mut TcpStream) {
    stream.write_all(b"220-mail ESMTP\r\n220 ready\r\n").unwrap();
    if !line(stream).starts_with("EHLO") {
        return;
    }
    stream.write_all(b"250-mail\r\n250 STARTTLS\r\n").unwrap();
    assert_eq!(line(stream), "STARTTLS\r\n");
    stream.write_all(b"220 go ahead\r\n").unwrap();
}

fn postgres(stream: &mut TcpStream) {
    let mut request = [0; 8];
    stream.read_exact(&mut request).unwrap();
    stream.write_all(if request == [0, 0, 0, 8, 4, 210, 22, 47] { b"S" } else { b"E" }).unwrap();
}

fn imap(stream: &mut TcpStream) {
    stream.write_all(b"* OK IMAP4rev1 ready\r\n").unwrap();
    assert_eq!(line(stream), "a STARTTLS\r\n");
    stream.write_all(b"* one more line\r\na OK begin\r\n").unwrap();
}

fn pop3(stream: &mut TcpStream) {
    stream.write_all(b"+OK ready\r\n").unwrap();
    assert_eq!(line(stream), "STLS\r\n");
    stream.write_all(b"+OK begin\r\n").unwrap();
}

fn ftp(stream: &mut TcpStream) {
    stream.write_all(b"220 FTP ready\r\n").unwrap();
    assert_eq!(line(stream), "AUTH TLS\r\n");
    stream.write_all(b"234 begin\r\n").unwrap();
}

fn ldap(stream: &mut TcpStream) {
    let mut request = [0; 31];
    stream.read_exact(&mut request).unwrap();
    assert!(request.ends_with(b"1.3.6.1.4.1.1466.20037"));
    // ExtendedResponse: success, no name, no message.
    stream.write_all(&[0x30, 12, 2, 1, 1, 0x78, 7, 10, 1, 0, 4, 0, 4, 0]).unwrap();
}

fn mysql(stream: &mut TcpStream) {
    stream.write_all(b"\x16\0\0\0\x0a8.4.0\0\x01\0\0\0abcdefgh\0\0\x0a").unwrap();
    let mut request = [0; 36];
    stream.read_exact(&mut request).unwrap();
    assert_eq!((&request[..4], request[5] & 0x08), (&[32, 0, 0, 1][..], 0x08), "an SSLRequest");
}

fn http(stream: &mut TcpStream) {
    let mut some = [0; 16];
    let _ = stream.read(&mut some);
    let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
}

#[test]
fn the_server_name_can_be_chosen() {
    let world = fleet();
    let port = serve(&world, |_| {});
    for name in ["host-a", "host-b"] {
        let address = format!("https://127.0.0.1:{port}/login");
        let said = world.run(&["cert", "info", &address, "--server-name", name, "--json"]).ok().json();
        assert_eq!(said["certificates"][0]["subject"], format!("CN={name}"));
        assert_eq!(said["server"]["address"], format!("127.0.0.1:{port}"));
    }
}

#[test]
fn starttls_works_for_every_protocol() {
    let world = fleet();
    let protocols: [(&str, Dialogue); 7] = [
        ("smtp", smtp),
        ("postgres", postgres),
        ("imap", imap),
        ("pop3", pop3),
        ("ftp", ftp),
        ("ldap", ldap),
        ("mysql", mysql),
    ];
    for (protocol, dialogue) in protocols {
        let address = format!("127.0.0.1:{}", serve(&world, dialogue));
        let options = ["--server-name", "host-a", "--starttls", protocol];
        let said = world.run(&[&["cert", "info", &address], &options[..]].concat()).ok().stdout;
        assert!(said.contains("TLS 1.3") && said.contains("host-a"), "{said}");
        assert_eq!(world.run(&[&["cert", "check", &address], &options[..]].concat()).code, 3, "{protocol}");
    }
}

#[test]
fn a_port_without_tls_is_reported_and_other_servers_are_checked() {
    let world = fleet();
    let mail = format!("127.0.0.1:{}", serve(&world, smtp));
    let said = world.run(&["cert", "info", &mail]).failed(1, "CT-1115").stderr;
    assert!(said.contains("does not speak TLS") && said.contains("--starttls smtp"), "{said}");
    let web = format!("127.0.0.1:{}", serve(&world, http));
    let said = world.run(&["cert", "info", &web]).failed(1, "CT-1115").stderr;
    assert!(said.contains("HTTP/1.1 400") && !said.contains("--starttls"), "{said}");
    let refused = world.run(&["cert", "info", &web, "--starttls", "postgres"]).failed(1, "CT-1115").stderr;
    assert!(refused.contains("does not accept STARTTLS"), "{refused}");
    let said = world.run(&["cert", "check", &web, "certs/host-a/server.crt", &mail]);
    assert_eq!(said.code, 1, "{}", said.stderr);
    for part in ["host-a", "expires soon", "2 could not be checked", "--starttls smtp"] {
        assert!(said.stdout.contains(part), "{part}\n{}", said.stdout);
    }
}

#[test]
fn a_secret_in_a_url_is_not_repeated() {
    let world = World::new();
    for (verb, address) in [
        ("info", "certus://5ec4e7@127.0.0.1:1"),
        ("check", "certus://5ec4e7@127.0.0.1:1"),
        ("info", "https://a:5ec4e7@"),
    ] {
        let said = world.run(&["cert", verb, address]).failed(2, "CT-5101");
        assert!(!said.stderr.contains("5ec4e7"), "{}", said.stderr);
    }
}
