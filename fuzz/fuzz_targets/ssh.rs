//! SSH certificates, as sshd passes them from unauthenticated clients, and the messages of a guard: any input is parsed
//! or refused, and a parsed certificate has the identity and the key of its X.509 leaf.
#![no_main]

use base64ct::{Base64, Encoding};
use certus_ssh::session::{Message, Request};
use certus_ssh::{Kind, SshCertificate, SshKey};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let text = Base64::encode_string(bytes);
    for kind in [Kind::User, Kind::Host] {
        if let Ok(certificate) = SshCertificate::from_base64(kind, &text) {
            assert_eq!(certificate.leaf.identity().ok(), Some(certificate.identity.clone()));
            assert_eq!(SshKey::of(&certificate.leaf.public_key).as_ref(), Ok(&certificate.signing_key));
            assert!(certificate.to_string().ends_with(&text));
        }
    }
    if let Ok(key) = format!("type {text}").parse::<SshKey>() {
        assert_eq!(key.to_string().parse().as_ref(), Ok(&key));
    }
    let line = String::from_utf8_lossy(bytes);
    if let Some(message) = Message::parse(&line) {
        assert!(!message.to_string().contains(['\n', '"', ',']));
    }
    if let Some(request) = Request::parse(&line) {
        assert_eq!(Request::parse(&request.to_string()), Some(request));
    }
});
