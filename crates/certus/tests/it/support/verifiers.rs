//! Other programs that verify a worker's listener with a file of roots.

use std::process::{Command, Stdio};

use test_requirements::{Bounded, has_program, skipped};

use crate::support::harness::{Daemon, World, service};

/// A program that verifies the server at `localhost` with the roots in a file.
#[derive(Clone, Copy)]
pub(crate) struct Verifier {
    pub(crate) name: &'static str,
    pub(crate) program: &'static str,
    arguments: &'static [&'static str],
    /// What it says if it accepts the server. If empty, it ends with success.
    accepts: &'static str,
}

const fn program(
    program: &'static str,
    arguments: &'static [&'static str],
    accepts: &'static str,
) -> Verifier {
    Verifier { name: program, program, arguments, accepts }
}

pub(crate) const OPENSSL: Verifier = program(
    "openssl",
    &["s_client", "-connect", "localhost:PORT", "-CAfile", "ROOTS", "-verify_return_error", "-brief"],
    "Verification: OK",
);

pub(crate) const GNUTLS: Verifier = program(
    "gnutls-cli",
    &["--x509cafile", "ROOTS", "-p", "PORT", "localhost"],
    "The certificate is trusted",
);

/// Those that need no preparation.
const PROGRAMS: [Verifier; 5] = [
    OPENSSL,
    GNUTLS,
    program(
        "curl",
        &["-sS", "--cacert", "ROOTS", "--cert", "CERT", "--key", "KEY", "https://localhost:PORT/"],
        "",
    ),
    program("node", &["-e", NODE, "PORT", "ROOTS"], ""),
    program("python3", &["-c", PYTHON, "PORT", "ROOTS"], ""),
];

const GO: Verifier = Verifier { name: "go", program: "./probe", arguments: &["PORT", "ROOTS"], accepts: "" };
const JAVA: Verifier = program("java", &["-cp", ".", "Probe", "PORT", "ROOTS"], "");

const NODE: &str = "const [port, roots] = process.argv.slice(1);
const ca = require('fs').readFileSync(roots);
const socket = require('tls').connect({ host: 'localhost', port, ca }, () => process.exit(socket.authorized ? 0 : 1));
socket.on('error', () => process.exit(1));";

const PYTHON: &str = "import socket, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[2])
context.wrap_socket(socket.create_connection(('localhost', int(sys.argv[1]))), server_hostname='localhost')";

const JAVA_SOURCE: &str = "import java.security.*; import java.security.cert.*; import javax.net.ssl.*; import java.io.*;
public class Probe {
  public static void main(String[] args) throws Exception {
    KeyStore roots = KeyStore.getInstance(KeyStore.getDefaultType());
    roots.load(null, null);
    int number = 0;
    try (InputStream file = new BufferedInputStream(new FileInputStream(args[1]))) {
      for (java.security.cert.Certificate root : CertificateFactory.getInstance(\"X.509\").generateCertificates(file))
        roots.setCertificateEntry(\"root\" + number++, root);
    }
    TrustManagerFactory trust = TrustManagerFactory.getInstance(\"PKIX\");
    trust.init(roots);
    SSLContext context = SSLContext.getInstance(\"TLS\");
    context.init(null, trust.getTrustManagers(), null);
    ((SSLSocket) context.getSocketFactory().createSocket(\"localhost\", Integer.parseInt(args[0]))).startHandshake();
  }
}";

/// `.ci/nightly verifiers` installs the compiler, which is too large for every run.
const GO_SOURCE: &str = "package main

import (
	\"crypto/tls\"
	\"crypto/x509\"
	\"os\"
)

func main() {
	pem, err := os.ReadFile(os.Args[2])
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM(pem) {
		panic(\"no roots\")
	}
	if _, err := tls.Dial(\"tcp\", \"localhost:\"+os.Args[1], &tls.Config{RootCAs: roots}); err != nil {
		panic(err)
	}
}
";

/// Returns the verifiers that are installed. Compiles the programs for Go and Java.
pub(crate) fn verifiers(world: &World) -> Vec<Verifier> {
    let mut all: Vec<Verifier> = PROGRAMS.into_iter().filter(|one| has_program(one.program)).collect();
    let compile = |command: &mut Command| {
        let built = command.current_dir(world.path("")).bounded_status().unwrap();
        assert!(built.success(), "{command:?}");
    };
    if has_program("java") && has_program("javac") {
        world.write("Probe.java", JAVA_SOURCE);
        compile(Command::new("javac").arg("Probe.java"));
        all.push(JAVA);
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|dir| dir.join("go").is_file()) {
        world.write("probe.go", GO_SOURCE);
        let mut build = Command::new("go");
        build.env("GOTOOLCHAIN", "local").env("GO111MODULE", "off");
        build.env("GOCACHE", world.path("cache")).env("GOPATH", world.path("gopath"));
        compile(build.args(["build", "-o", "probe", "probe.go"]));
        all.push(GO);
    } else {
        skipped("go is not installed");
    }
    all
}

impl Verifier {
    pub(crate) fn accepts(&self, world: &World, at: u16, roots: &str) -> bool {
        let (cert, key) = ("home/certs/cli/node.crt", "home/certs/cli/node.key");
        let fill = |word: &&str| {
            let port = at.to_string();
            word.replace("PORT", &port).replace("ROOTS", roots).replace("CERT", cert).replace("KEY", key)
        };
        let words: Vec<String> = self.arguments.iter().map(fill).collect();
        let mut command = Command::new(self.program);
        command.args(words).current_dir(world.path("")).stdin(Stdio::null());
        let output = command.bounded_output().unwrap();
        if self.accepts.is_empty() {
            return output.status.success();
        }
        // Some end with an error because the listener wants a certificate.
        let all = [output.stdout, output.stderr].concat();
        String::from_utf8_lossy(&all).contains(self.accepts)
    }
}

/// Checks that every verifier accepts the listener with each of these files.
#[track_caller]
pub(crate) fn all_accept(world: &World, verifiers: &[Verifier], at: u16, files: &[&str]) {
    for file in files {
        let refuse: Vec<&str> = std::thread::scope(|scope| {
            // Most of them wait for their own start.
            let started: Vec<_> = verifiers
                .iter()
                .map(|one| (one.name, scope.spawn(move || one.accepts(world, at, file))))
                .collect();
            let ended = started.into_iter().map(|(name, accepts)| (name, accepts.join().unwrap()));
            ended.filter(|(_, accepts)| !accepts).map(|(name, _)| name).collect()
        });
        assert!(refuse.is_empty(), "refused with {file} by {refuse:?}");
    }
}

pub(crate) fn worker(world: &World, at: u16) -> Daemon {
    let tls = "tls: {mtls: permissive, mtls_until: 2099-01-01}";
    let forward = format!("transport: tcp, forward: '127.0.0.1:{}'", service());
    let listener =
        format!("{{name: web, {forward}, address: '127.0.0.1:{at}', allow: [plaintext, any], {tls}}}");
    world.write("web-1.yaml", &format!("listeners: [{listener}]\n"));
    world.token("token", &["--id", "web-1", "--san", "localhost"]);
    let address = world.manager_address();
    let words = ["worker", "start", "--manager", &address, "--id", "web-1", "--data-dir", "web-1"];
    let node = world.daemon(&[&words[..], &["--token-file", "token", "--config", "web-1.yaml"]].concat());
    node.ready(&world.path("web-1"));
    node
}
