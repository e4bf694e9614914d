//! `ssh-keygen` reads what is made here, and the parser refuses what belongs to another holder.

use certus_pki::alt_name::{AltName, Names};
use certus_pki::{
    AuthorityPlan, CertPlan, Issuer, KeyType, Lifetime, PrivateKey, Serial, Subject, UnixTime, Usage,
    Validity,
};

use super::*;

const ANN: &str = "spiffe://prod/client/ann";

fn holder(uri: &str, key_type: KeyType) -> (PrivateKey, Vec<Vec<u8>>) {
    let [ca_key, key] =
        [KeyType::P256, key_type].map(|key_type| PrivateKey::generate(key_type).ok().unwrap());
    let validity = Validity::starting(UnixTime::from_secs(1_800_000_000), Lifetime::from_days(1));
    let subject = || Subject::common_name("test").unwrap();
    let plan = AuthorityPlan::new(subject(), Some(0), validity);
    let ca = Issuer::new_root(&plan, Serial::from_random([7; 16]), &ca_key).unwrap();
    let names =
        [format!("uri:{uri}"), "db-1.internal".to_owned()].map(|name| name.parse::<AltName>().unwrap());
    let plan = CertPlan::new(subject(), Names::new(names).unwrap(), Usage::ANY, validity);
    let leaf = ca.sign_cert(&plan, key.public_key(), Serial::from_random([8; 16]), &ca_key).unwrap();
    (key, vec![leaf, ca.certificate().der.clone()])
}

fn ssh_key() -> SshKey {
    SshKey::of(PrivateKey::generate(KeyType::P256).ok().unwrap().public_key()).unwrap()
}

#[test]
fn ssh_keygen_accepts_the_signature_of_each_type_of_key() {
    if !test_requirements::has_program("ssh-keygen") {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    for key_type in [KeyType::P256, KeyType::P384, KeyType::Ed25519, KeyType::Rsa(2048)] {
        for (kind, uri, lines) in [
            (Kind::User, ANN, ["user certificate", "  certus\n", "permit-pty"]),
            (Kind::Host, "spiffe://prod/worker/db-1", ["host certificate", "  db-1.internal\n", CHAIN]),
        ] {
            let (key, chain) = holder(uri, key_type);
            let made =
                SshCertificate::issue(kind, &SshKey::of(key.public_key()).unwrap(), &chain, &key).unwrap();
            std::fs::write(&file, format!("{made}\n")).unwrap();
            let output =
                certus_os::child::command("ssh-keygen").arg("-Lf").arg(file.path()).output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(
                lines.iter().all(|line| text.contains(line)) && text.contains(uri),
                "{key_type}: {output:?}"
            );
            assert_eq!(SshCertificate::from_line(kind, &made.to_string()).unwrap().chain, chain);
        }
    }
}

#[test]
fn a_certificate_must_be_signed_and_named_by_its_leaf() {
    let ((ann, of_ann), (bob, _)) =
        (holder(ANN, KeyType::P256), holder("spiffe://prod/client/bob", KeyType::P256));
    let issue = |kind, chain: &[Vec<u8>], signer| SshCertificate::issue(kind, &ssh_key(), chain, signer);
    assert_eq!(issue(Kind::User, &of_ann, &bob).unwrap_err(), FormatError::OtherHolder);
    assert_eq!(issue(Kind::Host, &of_ann, &ann).unwrap_err(), FormatError::Role);

    let mut bytes = issue(Kind::User, &of_ann, &ann).unwrap().bytes;
    assert_eq!(SshCertificate::from_bytes(Kind::Host, bytes.clone()).unwrap_err(), FormatError::Role);
    let key_id = bytes.windows(ANN.len()).position(|window| window == ANN.as_bytes()).unwrap();
    bytes[key_id..][..ANN.len()].copy_from_slice(b"spiffe://prod/client/bob");
    assert_eq!(SshCertificate::from_bytes(Kind::User, bytes).unwrap_err(), FormatError::OtherHolder);

    for uri in ["spiffe://prod/worker/ann", "spiffe://prod/workload/ann", "https://example.org/ann"] {
        let (key, chain) = holder(uri, KeyType::P256);
        let made = SshCertificate::issue(Kind::User, &ssh_key(), &chain, &key);
        assert_eq!(made.unwrap_err(), FormatError::Role, "{uri}");
    }
}

#[test]
fn other_input_is_refused() {
    let (key, chain) = holder(ANN, KeyType::P256);
    let bytes = SshCertificate::issue(Kind::User, &ssh_key(), &chain, &key).unwrap().bytes;
    for length in 0..bytes.len() {
        assert!(SshCertificate::from_bytes(Kind::User, bytes[..length].to_vec()).is_err(), "{length}");
    }
    for (line, expected) in [
        (ssh_key().to_string(), FormatError::Foreign),
        (format!("type {}", "A".repeat(TEXT_BYTES_MAX + 4)), FormatError::TooLarge),
        (format!("type {}", Base64::encode_string(&[&bytes[..], b"\0"].concat())), FormatError::Malformed),
        ("type ////////".to_owned(), FormatError::Malformed),
        (String::new(), FormatError::Malformed),
    ] {
        assert_eq!(SshCertificate::from_line(Kind::User, &line).unwrap_err(), expected);
    }
}
