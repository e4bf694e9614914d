//! Requests a certificate from the PKI engine with a CSR for a new key. The key never leaves this process.

use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{
    AltName, Certificate, Csr, KeyType, Lifetime, Names, PrivateKey, Subject, UnixTime, pem, reader,
};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::client::{Issued, Reason, Session, VaultError, refused};
use crate::CHAIN_MAX;

/// The most changes of the key type: a role rejects the algorithm first, and then the size.
const KEY_CHANGES_MAX: usize = 2;
/// The pause after an unusable certificate, because each request signs and stores another one.
const UNUSABLE_PAUSE: Duration = Duration::from_secs(300);
/// RFC 5280, ub-common-name.
const COMMON_NAME_BYTES_MAX: usize = 64;

impl Session<'_> {
    /// Generates a key, and requests a certificate for it. Without a configured key type, it begins with `last_key`.
    pub(super) async fn sign(
        &self,
        path: &str,
        names: &[AltName],
        ttl: Option<Lifetime>,
        last_key: Option<KeyType>,
    ) -> Result<Issued, VaultError> {
        let configured = self.client.spec.key_type;
        let mut key_type = configured.or(last_key).unwrap_or(KeyType::P256);
        let mut changes = 0;
        loop {
            let key = spawn_blocking(move || PrivateKey::generate(key_type)).await;
            let key = key.map_err(|_| refused("no key was made"))?.map_err(Diagnostic::from)?;
            let mut error = match self.call(Method::POST, path, Some(request(&key, names, ttl)?)).await {
                Ok(answer) => {
                    let issued = parse_issued(&key, names, &answer["data"], (self.client.clock)());
                    return issued.map_err(|why| VaultError { retry_after: UNUSABLE_PAUSE, ..why.into() });
                }
                Err(error) => error,
            };
            let demanded = demanded_key(error.reason, key_type);
            let Some(demanded) = demanded.filter(|_| error.status == Some(StatusCode::BAD_REQUEST)) else {
                return Err(error);
            };
            if configured.is_some() || changes == KEY_CHANGES_MAX {
                error.why.hint =
                    Some(format!("the role demands {demanded}: change `key_type` in `pki`, or the role"));
                return Err(error);
            }
            key_type = demanded;
            changes += 1;
        }
    }
}

/// Returns the body of a signing request. The names are in the CSR and in the other fields, because a role
/// takes them from either (`use_csr_sans`, `use_csr_common_name`).
fn request(key: &PrivateKey, names: &[AltName], ttl: Option<Lifetime>) -> Result<Value, Diagnostic> {
    // Most roles demand a common name.
    let common_name = names.iter().find_map(|name| match name {
        AltName::Dns(name) if name.len() <= COMMON_NAME_BYTES_MAX => Some(name),
        _ => None,
    });
    let subject = common_name.and_then(|name| Subject::common_name(name).ok()).unwrap_or_else(Subject::empty);
    let all = Names::new(names.to_vec())?;
    let csr = Csr::make_for(key, &subject, &all)?;
    let mut body = json!({ "csr": pem::encode(pem::CERTIFICATE_REQUEST, &csr) });
    for name in names {
        let field = match name {
            AltName::Dns(_) | AltName::Email(_) => "alt_names",
            AltName::Ip(_) => "ip_sans",
            AltName::Uri(_) => "uri_sans",
        };
        let list =
            body[field].as_str().map_or_else(|| name.value(), |list| format!("{list},{}", name.value()));
        body[field] = json!(list);
    }
    if let Some(name) = common_name {
        body["common_name"] = json!(name);
    }
    if let Some(ttl) = ttl {
        body["ttl"] = json!(format!("{}s", ttl.secs()));
    }
    Ok(body)
}

/// Returns the key type that the role requires instead of `refused`. Policies seldom allow reading the role itself.
fn demanded_key(reason: Reason, refused: KeyType) -> Option<KeyType> {
    match (reason, refused) {
        (Reason::KeyAlgorithm(key_type), _) => Some(key_type),
        (Reason::KeyBits(384), KeyType::P256) => Some(KeyType::P384),
        (Reason::KeyBits(bits), KeyType::Rsa(_)) => format!("rsa{bits}").parse().ok(),
        _ => None,
    }
}

fn parse_issued(
    key: &PrivateKey,
    names: &[AltName],
    data: &Value,
    now: UnixTime,
) -> Result<Issued, Diagnostic> {
    let leaf = certificates(&data["certificate"]).into_iter().next();
    let leaf = leaf.ok_or_else(|| refused("Vault's answer has no certificate"))?;
    check_names(&leaf, names)?;
    let issuers = [certificates(&data["ca_chain"]), certificates(&data["issuing_ca"])].concat();
    let (roots, intermediates): (Vec<_>, Vec<_>) = issuers.into_iter().partition(is_root);
    // With cross-signed issuers, `ca_chain` has several paths. A TLS handshake sends one.
    let mut chain = vec![leaf];
    while let Some(above) = intermediates.iter().find(|above| {
        let has_signed = chain.last().is_some_and(|below| is_issued_by(below, above));
        has_signed
            && now <= above.not_after
            && !chain.iter().any(|known| known.key_hash() == above.key_hash())
    }) && chain.len() < CHAIN_MAX
    {
        chain.push(above.clone());
    }
    let certificates = chain.iter().chain(&roots).map(Certificate::to_pem).collect();
    Ok(Issued { key: key.to_pem()?, certificates })
}

/// Checks that a certificate has all of `names`.
pub(super) fn check_names(leaf: &Certificate, names: &[AltName]) -> Result<(), Diagnostic> {
    let leaf_names = leaf.details().map(|details| details.names).unwrap_or_default();
    let is_in_leaf =
        |name: &AltName| leaf_names.iter().any(|one| one.eq_ignore_ascii_case(&name.to_string()));
    let Some(missing) = names.iter().find(|name| !is_in_leaf(name)) else { return Ok(()) };
    Err(refused("Vault issued a certificate for other names")
        .compared(missing, leaf_names.join(", "))
        .hint("allow the name in the role, or remove it from `names`"))
}

/// Returns the certificates in a field of an answer: a PEM text, or a list of them.
pub(super) fn certificates(field: &Value) -> Vec<Certificate> {
    let texts =
        field.as_array().map_or(std::slice::from_ref(field), Vec::as_slice).iter().filter_map(Value::as_str);
    texts.filter_map(|text| reader::read(text.as_bytes(), None).ok()?.certificates().ok()).flatten().collect()
}

pub(super) fn is_issued_by(below: &Certificate, above: &Certificate) -> bool {
    above.is_ca && below.issuer_der == above.subject_der && below.verify_signed_by(above)
}

pub(super) fn is_root(certificate: &Certificate) -> bool {
    is_issued_by(certificate, certificate)
}
