//! The bytes of everything that an issuer signs. Managers of different versions compare certificates with their
//! plans, so the encoding must not change. Ed25519 signatures are deterministic.

use certus_pki::issue::{Inherited, acme_challenge};
use certus_pki::{
    AuthorityPlan, CaPlan, CertPlan, Certificate, CrlPlan, Csr, Issuer, KeyUses, LeafPlan, Lifetime, Names,
    PrivateKey, Reason, RevokedCert, Serial, Sha256, Signer, Subject, UnixTime, Usage, Validity,
};

const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);

/// Each case, with the first 64 bits of the SHA-256 of its encodings.
const EXPECTED: &str = "\
36b2da0201f8e0e0 ACME challenge
8946ac3f2686f37b CRL
03905b0c91e0515b CSR
323881671f1f9aeb OCSP responder
824bf551ba67f2ba cluster root
607b3005095ba9bb cross certificate
e419d247d8c86d85 issuer
7323b98a94086e4b issuer with a subject
4a7c12dca593a01a leaf
c935de8a13542e3b node
e6e41f853dabcb63 offline root
1194acd430d617c5 service issuer
1b9e24eaba849f70 subordinate CA
bfdaab88cb42ea60 successor
";

#[test]
fn encodings_do_not_change() {
    let mut cases = Cases::default();
    // The first serial number needs a leading zero byte, the second loses its zero bytes.
    for serial in [Serial::from_random([0x80; 16]), Serial::from_be_bytes(&[0, 0, 5]).unwrap()] {
        // UTCTime, and GeneralizedTime after 2049.
        for days in [90, 9000] {
            for url in [None, Some("http://ca.example.org")] {
                let validity = Validity::starting(NOW, Lifetime::from_days(days));
                let inputs = Inputs { serial, validity, url };
                cluster_certificates(&mut cases, inputs);
                offline_certificates(&mut cases, inputs);
                lists_and_requests(&mut cases, inputs);
            }
        }
    }
    let digest = |der: &[u8]| Sha256::of(der).to_string();
    let lines: Vec<String> =
        cases.0.iter().map(|(name, der)| format!("{:.16} {name}\n", digest(der))).collect();
    assert!(lines.concat() == EXPECTED, "the digests are:\n{}", lines.concat());
}

#[derive(Clone, Copy)]
struct Inputs {
    serial: Serial,
    validity: Validity,
    url: Option<&'static str>,
}

/// The concatenated encodings of each case.
#[derive(Default)]
struct Cases(std::collections::BTreeMap<&'static str, Vec<u8>>);

impl Cases {
    fn add(&mut self, name: &'static str, der: &[u8]) {
        self.0.entry(name).or_default().extend_from_slice(der);
    }

    fn add_ca(&mut self, name: &'static str, ca: &Issuer) {
        self.add(name, &ca.certificate().der);
    }
}

fn cluster_certificates(cases: &mut Cases, inputs: Inputs) {
    let Inputs { serial, validity, url } = inputs;
    let signer = key(1);
    let public_key = key(2).public_key().clone();
    let cluster = "prod".parse().unwrap();
    let root = Issuer::self_signed(&CaPlan::root(&cluster, validity), serial, &signer).unwrap();
    let root = root.published_at(url.map(|url| url.parse().unwrap()));
    cases.add_ca("cluster root", &root);

    let plan = CaPlan::issuer(&cluster, "issuer m1", validity);
    cases.add_ca("issuer", &root.sign_ca(&plan, &public_key, serial, &signer).unwrap());
    let subject = Subject::of_ca("prod issuer m1", &public_key.hash()).unwrap();
    for subject in [&subject, &Subject::empty()] {
        let issuer = root.sign_ca_as(subject, &plan, &public_key, serial, &signer).unwrap();
        cases.add_ca("issuer with a subject", &issuer);
    }
    let issuer = root.sign_service_issuer(&subject, &public_key, validity, serial, &signer);
    cases.add_ca("service issuer", &issuer.unwrap());
    let issuer = root.sign_noncritical_service_issuer(&subject, &public_key, validity, serial, &signer);
    cases.add_ca("service issuer", &issuer.unwrap());
    cases.add("OCSP responder", &root.sign_ocsp_responder(&public_key, validity, serial, &signer).unwrap());

    let sans = vec!["web.internal".parse().unwrap(), "10.0.0.7".parse().unwrap(), "::1".parse().unwrap()];
    for san in &sans {
        cases.add("ACME challenge", &acme_challenge(san, "a.b", &signer, serial, validity).unwrap());
    }
    for role in ["manager", "worker", "client"] {
        for sans in [Vec::new(), sans.clone()] {
            let identity = format!("spiffe://prod/{role}/n1").parse().unwrap();
            let plan = LeafPlan { identity, public_key: public_key.clone(), sans, validity };
            cases.add("node", &root.sign_leaf(certus_pki::NodeSubject::Id, &plan, serial, &signer).unwrap());
        }
    }
}

fn offline_certificates(cases: &mut Cases, inputs: Inputs) {
    let Inputs { serial, validity, .. } = inputs;
    let signer = key(1);
    let public_key = key(2).public_key().clone();
    let root = offline_root(inputs);
    cases.add_ca("offline root", &root);

    let mut plan = AuthorityPlan::new("CN=sub,O=Example".parse().unwrap(), Some(0), validity);
    plan.names = Names::new(["uri:spiffe://prod".parse().unwrap()]).unwrap();
    plan.constraints.permitted = vec!["dns:example.org".parse().unwrap()];
    plan.crl_urls = vec!["http://example.org/ca.crl".to_owned()];
    plan.issuer_urls = vec!["http://example.org/ca.crt".to_owned()];
    cases.add_ca("subordinate CA", &root.sign_authority(&plan, &public_key, serial, &signer).unwrap());
    let other = Issuer::new_root(&plan, serial, &key(3)).unwrap();
    cases.add_ca(
        "cross certificate",
        &root.cross_sign(other.certificate(), validity, serial, &signer).unwrap(),
    );

    let all_uses = KeyUses {
        digital_signature: true,
        content_commitment: true,
        key_encipherment: true,
        key_agreement: true,
    };
    let usages =
        [(Usage::ANY, None), (Usage::CLIENT, Some(all_uses)), (Usage::NONE, Some(KeyUses::default()))];
    for (usage, key_usage) in usages {
        for subject in [Subject::empty(), "CN=Zoë,O=Example".parse().unwrap()] {
            let mut leaf = CertPlan::new(subject, names(), usage, validity);
            leaf.key_usage = key_usage;
            leaf.crl_urls.clone_from(&plan.crl_urls);
            leaf.issuer_urls.clone_from(&plan.issuer_urls);
            let der = root.sign_cert(&leaf, &public_key, serial, &signer).unwrap();
            cases.add("leaf", &der);
            let inherited = Inherited::of(&Certificate::from_der(&der).unwrap()).unwrap();
            let successor = root.sign_successor(&leaf, Some(&inherited), &public_key, serial, &signer);
            cases.add("successor", &successor.unwrap());
        }
    }
}

fn lists_and_requests(cases: &mut Cases, inputs: Inputs) {
    let Inputs { serial, validity, .. } = inputs;
    let signer = key(1);
    let revoked =
        [Reason::Unspecified, Reason::KeyCompromise].map(|reason| RevokedCert { serial, at: NOW, reason });
    for revoked in [Vec::new(), revoked.to_vec()] {
        let plan =
            CrlPlan { number: 7, previous: None, this_update: NOW, next_update: validity.not_after, revoked };
        cases.add("CRL", &offline_root(inputs).sign_crl(&plan, &signer).unwrap());
    }
    let subject = "CN=web,O=Example".parse().unwrap();
    cases.add("CSR", &Csr::make(&signer, "web-1").unwrap());
    cases.add("CSR", &Csr::make_for(&signer, &subject, &names()).unwrap());
    cases.add("CSR", &Csr::make_for(&signer, &subject, &Names::none()).unwrap());
    cases.add("CSR", &Csr::make_for_authority(&signer, &subject).unwrap());
}

fn offline_root(inputs: Inputs) -> Issuer {
    let plan = AuthorityPlan::new("CN=root,O=Example,C=DE".parse().unwrap(), Some(2), inputs.validity);
    let root = Issuer::new_root(&plan, inputs.serial, &key(1)).unwrap();
    root.published_at(inputs.url.map(|url| url.parse().unwrap()))
}

fn names() -> Names {
    let names = ["web.example.org", "10.0.0.7", "email:web@example.org", "uri:https://example.org/"];
    Names::new(names.map(|name| name.parse().unwrap())).unwrap()
}

/// Returns the Ed25519 key whose seed repeats this byte.
fn key(byte: u8) -> PrivateKey {
    // RFC 8410 §7: PKCS#8 up to the seed.
    const HEADER: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    PrivateKey::from_pkcs8_der(&[&HEADER[..], &[byte; 32]].concat()).ok().unwrap()
}
