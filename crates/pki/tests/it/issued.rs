//! Our certificates, verified by openssl and rustls-webpki.

use certus_pki::issue::IssueError;
use certus_pki::{
    Bundle, CaPlan, Certificate, ClusterName, Crl, CrlPlan, Epoch, Explain, Issuer, IssuerRef, KeyType,
    LeafPlan, Lifetime, PrivateKey, Purpose, Reason, RevokedCert, Root, Serial, Signer, Subject, UnixTime,
    Validity, verify_peer,
};

use crate::openssl::Openssl;
use crate::world::NOW;

const KEY_TYPES: [KeyType; 4] = [KeyType::P256, KeyType::P384, KeyType::Ed25519, KeyType::Rsa(2048)];

/// A root and an issuer of ours, with keys of one type.
struct OwnCas {
    root: Issuer,
    issuer: Issuer,
    key: PrivateKey,
}

impl OwnCas {
    fn new(key_type: KeyType, lifetime: Lifetime) -> OwnCas {
        let cluster = "prod".parse().unwrap();
        let validity = Validity::starting(NOW, lifetime);
        let (root_key, key) = (fresh(key_type), fresh(key_type));
        let plan = CaPlan::root(&cluster, validity);
        let root = Issuer::self_signed(&plan, serial(0x7f), &root_key).unwrap();
        let plan = CaPlan::issuer(&cluster, "issuer m1", validity);
        let issuer = root.sign_ca(&plan, key.public_key(), serial(0xff), &root_key).unwrap();
        OwnCas { root, issuer, key }
    }

    fn leaf(&self, identity: &str, key: &PrivateKey, not_after: UnixTime) -> Vec<u8> {
        let plan = LeafPlan {
            identity: identity.parse().unwrap(),
            public_key: key.public_key().clone(),
            sans: ["web.internal", "10.0.0.7", "2001:db8::1"].map(|san| san.parse().unwrap()).to_vec(),
            validity: Validity { not_after, ..Validity::starting(NOW, Lifetime::from_days(1)) },
        };
        self.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan, serial(0xc3), &self.key).unwrap()
    }

    fn trust(&self) -> Bundle {
        let issuer =
            IssuerRef { key_hash: self.issuer.key_hash(), not_after: self.issuer.certificate().not_after };
        let roots = vec![Root::from_der(&self.root.certificate().der).unwrap()];
        Bundle::new("prod".parse().unwrap(), Epoch::default(), roots, [issuer], [])
    }
}

fn fresh(key_type: KeyType) -> PrivateKey {
    PrivateKey::generate(key_type).ok().unwrap()
}

fn serial(first: u8) -> Serial {
    Serial::from_random([first, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16])
}

fn tomorrow() -> UnixTime {
    NOW.plus(Lifetime::from_days(1))
}

#[test]
fn openssl_and_webpki_accept_every_mix_of_key_types() {
    let Some(openssl) = Openssl::find("issued_mix") else { return };
    let leaf_keys = KEY_TYPES.map(fresh);
    let at = NOW.secs().to_string();
    for ca in KEY_TYPES {
        let cas = OwnCas::new(ca, Lifetime::from_days(30));
        openssl.write("root.pem", cas.root.certificate().to_pem().as_bytes());
        openssl.write("issuer.pem", cas.issuer.certificate().to_pem().as_bytes());
        for key in &leaf_keys {
            let worker = cas.leaf("spiffe://prod/worker/web-1", key, tomorrow());
            let client = cas.leaf("spiffe://prod/client/ann", key, tomorrow());
            for (der, purpose, side, accepted) in [
                (&worker, "sslserver", Purpose::Server, true),
                (&worker, "sslclient", Purpose::Client, true),
                (&client, "sslclient", Purpose::Client, true),
                (&client, "sslserver", Purpose::Server, false),
            ] {
                let what = format!("{ca} signs {}, {purpose}", key.public_key().key_type());
                openssl.write("leaf.pem", Certificate::from_der(der).unwrap().to_pem().as_bytes());
                let verify = ["verify", "-x509_strict", "-attime", &at, "-purpose", purpose];
                let files = ["-CAfile", "root.pem", "-untrusted", "issuer.pem", "leaf.pem"];
                let (verdict, said) = openssl.ask(&verify, &files);
                assert_eq!(verdict, accepted, "{what}: {said}");
                let chain = [der, &cas.issuer.certificate().der];
                let ours = verify_peer(&chain, &cas.trust(), NOW, side);
                assert_eq!(ours.is_ok(), accepted, "{what}: {ours:?}");
            }
        }
    }
}

/// Returns the lines under a heading of `openssl x509 -text`, and whether it says `critical`.
fn section<'a>(text: &'a str, heading: &str) -> (bool, &'a str) {
    let line = text.lines().position(|line| line.trim().starts_with(heading));
    let line = line.unwrap_or_else(|| panic!("no {heading} in\n{text}"));
    let mut lines = text.lines().skip(line);
    (lines.next().unwrap().contains("critical"), lines.next().unwrap().trim())
}

#[test]
fn openssl_shows_the_planned_content() {
    let Some(openssl) = Openssl::find("issued_text") else { return };
    let cas = OwnCas::new(KeyType::P256, Lifetime::from_days(30));
    let leaf = cas.leaf("spiffe://prod/worker/web-1", &fresh(KeyType::P256), tomorrow());
    let text = |der: &[u8]| {
        openssl.write("one.der", der);
        openssl.run(&["x509", "-inform", "DER", "-noout", "-text"], &["-in", "one.der"])
    };
    let (root, issuer) = (text(&cas.root.certificate().der), text(&cas.issuer.certificate().der));
    let leaf = text(&leaf);
    for (text, first) in [(&root, "7f"), (&issuer, "ff"), (&leaf, "c3")] {
        let (_, serial) = section(text, "Serial Number:");
        assert_eq!(serial, format!("{first}:02:03:04:05:06:07:08:09:0a:0b:0c:0d:0e:0f:10"), "positive");
        assert!(text.contains("Version: 3 (0x2)"));
        assert!(text.contains("Not Before: Dec 31 23:55:00 2025 GMT"), "back-dated by five minutes\n{text}");
    }
    let constraints = "X509v3 Basic Constraints:";
    assert_eq!(section(&root, constraints), (true, "CA:TRUE"));
    assert_eq!(section(&issuer, constraints), (true, "CA:TRUE, pathlen:0"));
    assert_eq!(section(&leaf, constraints), (true, "CA:FALSE"));
    for ca in [&root, &issuer] {
        assert_eq!(section(ca, "X509v3 Key Usage:"), (true, "Certificate Sign, CRL Sign"));
        assert_eq!(section(ca, "X509v3 Subject Alternative Name:"), (false, "URI:spiffe://prod"));
        assert!(!ca.contains("Extended Key Usage"));
    }
    assert_eq!(section(&leaf, "X509v3 Key Usage:"), (true, "Digital Signature"));
    let purposes = "TLS Web Server Authentication, TLS Web Client Authentication";
    assert_eq!(section(&leaf, "X509v3 Extended Key Usage:"), (false, purposes));
    let names = "URI:spiffe://prod/worker/web-1, DNS:web.internal, IP Address:10.0.0.7, \
                 IP Address:2001:DB8:0:0:0:0:0:1";
    assert_eq!(section(&leaf, "X509v3 Subject Alternative Name:"), (false, names));
    let (own, above) = ("X509v3 Subject Key Identifier:", "X509v3 Authority Key Identifier:");
    let id = |text, heading| section(text, heading).1.trim_start_matches("keyid:").to_owned();
    assert_eq!(id(&root, above), id(&root, own));
    assert_eq!(id(&issuer, above), id(&root, own));
    assert_eq!(id(&leaf, above), id(&issuer, own));
    assert_ne!(id(&leaf, own), id(&issuer, own));
}

/// A planned rotation: a client that trusts only the old root accepts certificates below the new one, which
/// the old one signed. openssl enforces the path length constraint of the anchor too.
#[test]
fn a_root_can_cross_sign_the_next_one() {
    let Some(openssl) = Openssl::find("issued_rotation") else { return };
    let (cluster, validity) = ("prod".parse().unwrap(), Validity::starting(NOW, Lifetime::from_days(30)));
    for (path_len, accepted) in [(CaPlan::root(&cluster, validity).path_len, true), (Some(1), false)] {
        let [old_key, new_key, key] = [(); 3].map(|()| fresh(KeyType::P256));
        let plan = CaPlan { path_len, ..CaPlan::root(&cluster, validity) };
        let old = Issuer::self_signed(&plan, serial(1), &old_key).unwrap();
        let plan = CaPlan { common_name: "prod root 2".to_owned(), ..CaPlan::root(&cluster, validity) };
        let bridge = old.sign_ca(&plan, new_key.public_key(), serial(2), &old_key).unwrap();
        let root = Issuer::self_signed(&plan, serial(3), &new_key).unwrap();
        let plan = CaPlan::issuer(&cluster, "issuer m1", validity);
        let issuer = root.sign_ca(&plan, key.public_key(), serial(4), &new_key).unwrap();
        let cas = OwnCas { root, issuer, key };
        let leaf = cas.leaf("spiffe://prod/worker/web-1", &fresh(KeyType::P256), tomorrow());
        openssl.write("old.pem", old.certificate().to_pem().as_bytes());
        let above = bridge.certificate().to_pem() + &cas.issuer.certificate().to_pem();
        openssl.write("above.pem", above.as_bytes());
        openssl.write("leaf.pem", certus_pki::pem::encode("CERTIFICATE", &leaf).as_bytes());
        let at = NOW.secs().to_string();
        let words = ["verify", "-attime", &at, "-CAfile", "old.pem", "-untrusted", "above.pem"];
        let (verified, said) = openssl.ask(&words, &["leaf.pem"]);
        assert_eq!(verified, accepted, "{said}");
        assert_eq!(said.contains("path length constraint exceeded"), !accepted, "{said}");
    }
}

/// Some programs find the revocation list of an issuer by its name alone.
#[test]
fn successive_issuers_of_a_manager_have_different_names() {
    let cluster: ClusterName = "prod".parse().unwrap();
    let validity = Validity::starting(NOW, Lifetime::from_days(30));
    let [root_key, next_key] = [(); 2].map(|()| fresh(KeyType::P256));
    let root = Issuer::self_signed(&CaPlan::root(&cluster, validity), serial(1), &root_key).unwrap();
    let next = CaPlan { common_name: "prod root 2".to_owned(), ..CaPlan::root(&cluster, validity) };
    let next = Issuer::self_signed(&next, serial(2), &next_key).unwrap();
    let manager = "m1".parse().unwrap();
    let cas = [false, true, true].map(|is_distinct| {
        let plan = CaPlan::issuer(&cluster, &CaPlan::issuer_tag(&manager), validity);
        let key = fresh(KeyType::P256);
        let subject = match is_distinct {
            true => Subject::of_ca(&plan.common_name, &key.public_key().hash()),
            false => Subject::common_name(&plan.common_name),
        };
        let subject = subject.unwrap();
        let issuer = root.sign_ca_as(&subject, &plan, key.public_key(), serial(3), &root_key).unwrap();
        OwnCas { root: root.clone(), issuer, key }
    });
    for (place, cas) in cas.iter().enumerate() {
        let issuer = cas.issuer.certificate();
        // Nodes recognise the issuers of a manager by this.
        assert_eq!(issuer.common_name(), CaPlan::issuer_name(&cluster, &manager));
        assert_eq!(issuer.subject == "CN=prod issuer m1", place == 0, "{}", issuer.subject);
        let again = CaPlan::same_as(issuer, &cluster, next.certificate().not_after);
        let subject = Subject::from_der(&issuer.subject_der).unwrap();
        let again = next.sign_ca_as(&subject, &again, &issuer.public_key, serial(4), &next_key).unwrap();
        assert_eq!(again.certificate().subject_der, issuer.subject_der);
    }
    let [_, former, present] = cas;
    assert_ne!(former.issuer.certificate().subject_der, present.issuer.certificate().subject_der);

    let revoked = RevokedCert { serial: serial(0xc3), at: NOW, reason: Reason::Superseded };
    let list = |ca: &Issuer, key: &PrivateKey, revoked: &[RevokedCert]| {
        let (previous, next_update, revoked) = (None, validity.not_after, revoked.to_vec());
        let plan = CrlPlan { number: 1, previous, this_update: NOW, next_update, revoked };
        Crl::from_der(&ca.sign_crl(&plan, key).unwrap()).unwrap()
    };
    let of_former = list(&former.issuer, &former.key, &[revoked]);
    let of_present = list(&present.issuer, &present.key, &[]);
    of_former.check_signed_by(former.issuer.certificate()).unwrap();
    assert!(!of_former.names(present.issuer.certificate()) && !of_present.names(former.issuer.certificate()));
    let Some(openssl) = Openssl::find("issued_successive") else { return };
    let lists = [list(&root, &root_key, &[]), of_former, of_present].map(|list| list.to_pem()).concat();
    openssl.write("lists.pem", lists.as_bytes());
    openssl.write("root.pem", root.certificate().to_pem().as_bytes());
    for (cas, is_valid) in [(former, false), (present, true)] {
        let leaf = cas.leaf("spiffe://prod/worker/web-1", &fresh(KeyType::P256), tomorrow());
        openssl.write("leaf.pem", certus_pki::pem::encode("CERTIFICATE", &leaf).as_bytes());
        openssl.write("issuer.pem", cas.issuer.certificate().to_pem().as_bytes());
        let at = NOW.secs().to_string();
        let words =
            ["verify", "-attime", &at, "-crl_check_all", "-CRLfile", "lists.pem", "-CAfile", "root.pem"];
        let (verified, said) = openssl.ask(&words, &["-untrusted", "issuer.pem", "leaf.pem"]);
        assert_eq!(verified, is_valid, "{said}");
        assert_eq!(said.contains("certificate revoked"), !is_valid, "{said}");
    }
}

#[test]
fn the_signature_is_verified_not_only_the_name() {
    for key_type in KEY_TYPES {
        let cas = OwnCas::new(key_type, Lifetime::from_days(30));
        let (root, issuer) = (cas.root.certificate(), cas.issuer.certificate());
        assert!(root.verify_signed_by(root) && issuer.verify_signed_by(root));
        assert!(!root.verify_signed_by(issuer) && !issuer.verify_signed_by(issuer));
        // The same names with another key.
        let other = OwnCas::new(key_type, Lifetime::from_days(30));
        assert!(!issuer.verify_signed_by(other.root.certificate()));
        let mut altered = issuer.clone();
        *altered.der.last_mut().unwrap() ^= 1;
        assert!(!altered.verify_signed_by(root));
    }
}

/// RFC 5280 4.1.2.5: UTCTime through 2049, GeneralizedTime from 2050 on.
#[test]
fn times_from_2050_on_are_generalized_time() {
    let Some(openssl) = Openssl::find("issued_times") else { return };
    let cas = OwnCas::new(KeyType::P256, Lifetime::from_days(100 * 365));
    let year_2050 = UnixTime::from_secs(2_524_608_000);
    let key = fresh(KeyType::P256);
    for (not_after, form) in [
        (year_2050.minus(Lifetime::from_secs(1)), "UTCTIME           :491231235959Z"),
        (year_2050, "GENERALIZEDTIME   :20500101000000Z"),
    ] {
        let leaf = cas.leaf("spiffe://prod/worker/web-1", &key, not_after);
        openssl.write("leaf.der", &leaf);
        let said = openssl.run(&["asn1parse", "-inform", "DER"], &["-in", "leaf.der"]);
        assert!(said.contains("UTCTIME           :251231235500Z") && said.contains(form), "{said}");
        assert_eq!(Certificate::from_der(&leaf).unwrap().not_after, not_after);
    }
}

/// Common names may contain the separators of names, but never become a second name.
#[test]
fn separators_in_common_names_are_kept() {
    let cluster = "prod".parse().unwrap();
    let validity = Validity::starting(NOW, Lifetime::from_days(1));
    let key = fresh(KeyType::P256);
    for name in [
        "plain",
        "a,O=evil",
        r"a\,O=evil",
        r"a\\,O=evil",
        "a+CN=b",
        "#0500",
        " led and trailed ",
        "a=b/c;<d>\"e\"",
        "ünï",
        "line\nbreak",
        "=",
        "\\",
    ] {
        let plan = CaPlan { common_name: name.into(), ..CaPlan::root(&cluster, validity) };
        let root = Issuer::self_signed(&plan, serial(1), &key).unwrap();
        let certificate = root.certificate();
        // SEQUENCE, SET, SEQUENCE, the identifier of the common name, UTF8String.
        let n = u8::try_from(name.len()).unwrap();
        let expected =
            [&[0x30, n + 11, 0x31, n + 9, 0x30, n + 7, 6, 3, 0x55, 4, 3, 0x0c, n], name.as_bytes()];
        assert_eq!(certificate.subject_der, expected.concat(), "{name:?}");
        assert_eq!(certificate.issuer_der, certificate.subject_der);
        assert_eq!(format!("CN={}", certificate.common_name()), certificate.subject, "{name:?}");
        let below = CaPlan::issuer(&cluster, "issuer", validity);
        let below = root.sign_ca(&below, fresh(KeyType::P256).public_key(), serial(2), &key).unwrap();
        assert_eq!(below.certificate().issuer_der, certificate.subject_der, "{name:?}");
    }
    for name in ["", &"x".repeat(65)] {
        let plan = CaPlan { common_name: name.into(), ..CaPlan::root(&cluster, validity) };
        let refused = Issuer::self_signed(&plan, serial(1), &key).unwrap_err();
        assert!(matches!(refused, IssueError::Encoding { .. }), "{refused:?}");
    }
    let long = CaPlan::issuer(&"c".repeat(50).parse().unwrap(), &"m".repeat(64), validity);
    assert!(Issuer::self_signed(&long, serial(1), &key).is_ok());
}

#[test]
fn an_issuer_rejects_plans_beyond_its_limits() {
    let cas = OwnCas::new(KeyType::P256, Lifetime::from_days(30));
    let key = fresh(KeyType::P256);
    let plan = |not_after| LeafPlan {
        identity: "spiffe://prod/worker/web-1".parse().unwrap(),
        public_key: key.public_key().clone(),
        sans: Vec::new(),
        validity: Validity { not_before: NOW, not_after },
    };
    let end = cas.issuer.certificate().not_after;
    assert!(cas.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan(end), serial(1), &cas.key).is_ok());
    let asked = end.plus(Lifetime::from_secs(1));
    let refused =
        cas.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan(asked), serial(1), &cas.key).unwrap_err();
    assert_eq!(refused, IssueError::IssuerTooShort { issuer: end, asked });
    assert_eq!(refused.explain().code.number(), 2205);

    let refused = cas.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan(end), serial(1), &key).unwrap_err();
    let (expected, came) = (cas.issuer.key_hash(), key.public_key().hash());
    assert_eq!(refused, IssueError::WrongKey { expected, came });

    let sans = (0..101).map(|n| format!("n{n}.internal").parse().unwrap()).collect();
    let many = LeafPlan { sans, ..plan(end) };
    let refused = cas.issuer.sign_leaf(certus_pki::NodeSubject::Id, &many, serial(1), &cas.key).unwrap_err();
    assert_eq!(refused, IssueError::TooManyNames { came: 101 });

    let before = UnixTime::from_secs(-1);
    let early = LeafPlan { validity: Validity { not_before: before, not_after: end }, ..plan(end) };
    let refused = cas.issuer.sign_leaf(certus_pki::NodeSubject::Id, &early, serial(1), &cas.key).unwrap_err();
    assert_eq!(refused, IssueError::Time { at: before });

    let leaf = cas.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan(end), serial(1), &cas.key).unwrap();
    assert_eq!(Issuer::from_der(&leaf), Err(IssueError::NotACa));
    assert_eq!(Issuer::from_der(&leaf).unwrap_err().explain().facts.len(), 2);
}
