//! A root that is limited to one's own names cannot vouch for others, wherever it is installed. Java ignores the limit of a
//! trusted root, so the issuer must have it too.

use std::sync::Arc;

use certus_forge::{Ca, CaSpec, Leaf, LeafSpec};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use test_requirements::{has_program, has_python_module};

use crate::support::harness::World;
use crate::support::openssl::asked;

/// Validates a chain as Java's TLS does.
const JAVA: &str = r#"
import java.io.FileInputStream;
import java.security.cert.*;
import java.util.*;
class Validate {
    public static void main(String[] files) throws Exception {
        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        X509Certificate root = (X509Certificate) factory.generateCertificate(new FileInputStream(files[0]));
        List<Certificate> chain = new ArrayList<>(factory.generateCertificates(new FileInputStream(files[1])));
        PKIXParameters parameters = new PKIXParameters(Set.of(new TrustAnchor(root, null)));
        parameters.setRevocationEnabled(false);
        CertPathValidator.getInstance("PKIX").validate(factory.generateCertPath(chain), parameters);
    }
}
"#;

/// Validates a chain by the web's profile.
const PYTHON: &str = "
import sys
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store
root, issuer, leaf = (x509.load_pem_x509_certificate(open(file, 'rb').read()) for file in sys.argv[1:4])
verifier = PolicyBuilder().store(Store([root])).build_server_verifier(x509.DNSName(sys.argv[4]))
verifier.verify(leaf, [issuer])
";

/// Whether webpki accepts a chain, as programs in Rust use it.
fn webpki_accepts(root: &Ca, leaf: &Leaf, name: &str) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add(root.der.clone().into()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
    let chain: Vec<_> = leaf.chain_der.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
    let name = ServerName::try_from(name).unwrap();
    verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).is_ok()
}

#[test]
fn names_outside_the_limits_are_refused_by_everybody() {
    let world = World::new();
    let limited = |name: &str| CaSpec { permitted_dns: vec!["internal".to_owned()], ..CaSpec::named(name) };
    let root = Ca::root_from(&limited("root"));
    world.write("root.pem", &root.pem);
    world.write("Validate.java", JAVA);
    world.write("validate.py", PYTHON);
    if has_program("certutil") {
        std::fs::create_dir(world.path("nss")).unwrap();
        for words in [&["-N", "--empty-password"][..], &["-A", "-t", "C,,", "-n", "root", "-i", "root.pem"]] {
            let (made, said) = asked(&world, "certutil", &[words, &["-d", "sql:nss"]].concat());
            assert!(made, "{said}");
        }
    }
    for (issuer, is_limited) in [(CaSpec::named("open"), false), (limited("limited"), true)] {
        let issuer = root.intermediate_from(&issuer);
        world.write("issuer.pem", &issuer.pem);
        for (name, is_inside) in [("web.internal", true), ("a.example.org", false)] {
            let leaf = issuer.leaf(&LeafSpec { dns: vec![name.to_owned()], ..LeafSpec::named(name) });
            world.write("leaf.pem", &leaf.chain_pem);
            world.write("only.pem", &leaf.pem);
            let judge = |program: &str, words: &[&str], accepts: bool| {
                if has_program(program) {
                    let (accepted, said) = asked(&world, program, words);
                    assert_eq!(accepted, accepts, "{program}: {name}, issuer limited: {is_limited}\n{said}");
                }
            };
            let openssl = ["verify", "-CAfile", "root.pem", "-untrusted", "issuer.pem", "leaf.pem"];
            judge("openssl", &openssl, is_inside);
            let gnutls = ["--verify", "--load-ca-certificate", "root.pem", "--infile", "leaf.pem"];
            judge("certtool", &gnutls, is_inside);
            if has_program("javac") {
                judge("java", &["Validate.java", "root.pem", "leaf.pem"], is_inside || !is_limited);
            }
            // NSS, whose programs are in one package.
            judge("vfychain", &["-d", "sql:nss", "-u", "1", "-a", "only.pem", "issuer.pem"], is_inside);
            // Go's verifier.
            let go = ["bundle", "-cert", "only.pem", "-ca-bundle", "root.pem", "-int-bundle", "issuer.pem"];
            judge("cfssl", &go, is_inside);
            if has_python_module("cryptography") {
                judge("python3", &["validate.py", "root.pem", "issuer.pem", "only.pem", name], is_inside);
            }
            assert_eq!(webpki_accepts(&root, &leaf, name), is_inside, "webpki: {name}");
            let said = world.run(&["cert", "verify", "--ca", "root.pem", "leaf.pem"]);
            assert_eq!(said.code == 0, is_inside, "{name}: {}", said.stderr);
        }
    }

    // So a new CA has the limits in both.
    world
        .run(&["ca", "init", "--preset", "private", "-o", "pki", "--cn", "Example", "--permit", "internal"])
        .ok();
    let issuers = std::fs::read_dir(world.path("pki")).unwrap().map(|entry| entry.unwrap().path());
    let certificates: Vec<_> =
        issuers.filter(|path| path.extension().is_some_and(|end| end == "crt")).collect();
    assert!(certificates.len() >= 2, "{certificates:?}");
    for file in certificates {
        let info = world.run(&["cert", "info", file.to_str().unwrap(), "--json"]).ok().json();
        let authorities = info["certificates"].as_array().unwrap().iter().filter(|one| one["ca"] == true);
        authorities.for_each(|one| assert!(one["permitted_names"].to_string().contains("internal"), "{one}"));
    }
}

#[test]
fn the_next_issuer_keeps_the_constraints_of_the_previous_one() {
    let world = World::new();
    world.line("ca init -o pki").ok();
    for options in ["--permit example.org", "", "--exclude secret.example.org"] {
        world.line(&format!("ca add-issuer --ca pki {options}")).ok();
        world.line("cert issue --role server web.example.org --ca pki --force").ok();
        assert_eq!(world.line("cert issue --role server web.example.com --ca pki").code, 1, "{options}");
    }
}

#[test]
fn an_intermediate_gets_the_constraints_that_it_requests() {
    if !test_requirements::has_program("openssl") {
        return;
    }
    let world = World::new();
    world.line("ca init -o pki").ok();
    world.line("key create --output team.key").ok();
    let request = "openssl req -new -key team.key -subj /CN=Team -out team.csr";
    world.shell(&format!("{request} -addext 'nameConstraints=permitted;DNS:team.example.org'")).ok();
    world.line("ca sign-intermediate team.csr --ca pki --output team.crt").ok();
    assert!(world.line("cert info --text team.crt").ok().stdout.contains("team.example.org"));
}
