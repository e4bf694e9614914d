//! The JWS payloads of requests. Fields that are not needed are ignored, whatever they contain: Caddy sends every
//! field.

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::csr_policy::Request;
use certus_pki::defaults::{BACKDATE, LEAF_LIFETIME_MIN};
use certus_pki::escape::shorten;
use certus_pki::jwt::{FlattenedJws, from_jwk};
use certus_pki::{AltName, Certificate, Lifetime, PublicKey, Reason, San, UnixTime};
use serde_json::{Map, Value};

use crate::problem::{Problem, ProblemKind};
use crate::renewal::CertName;

/// The limit for the total length of an order's names, because the order's URL contains them.
const NAMES_BYTES_MAX: usize = 2 << 10;
/// The tolerance for `notBefore` and `notAfter`, which clients compute with their own clocks.
const CLOCK_SKEW: Lifetime = Lifetime::from_minutes(1);

/// The payload of `newAccount` (RFC 8555 §7.3).
pub struct NewAccount {
    /// The contact URLs.
    pub contacts: Vec<String>,
    /// The external account binding (EAB), which names a token.
    pub eab: Option<Eab>,
}

impl NewAccount {
    /// Reads the payload.
    ///
    /// # Errors
    /// A field is malformed.
    pub fn read(payload: &Map<String, Value>) -> Result<NewAccount, Problem> {
        let eab = payload.get("externalAccountBinding").filter(|eab| !eab.is_null());
        Ok(NewAccount {
            contacts: contacts(payload)?.unwrap_or_default(),
            eab: eab.map(Eab::read).transpose()?,
        })
    }
}

/// Returns true if `onlyReturnExisting` is set: the client looks up its account, and none is created.
pub fn only_existing(payload: &Map<String, Value>) -> bool {
    payload.get("onlyReturnExisting") == Some(&Value::Bool(true))
}

/// Returns true if the client deactivates its account or an authorization (RFC 8555 §7.3.6, §7.5.2).
pub fn deactivates(payload: &Map<String, Value>) -> bool {
    payload.get("status").is_some_and(|status| status == "deactivated")
}

/// Reads the contacts of an account; `None` if the request does not change them.
///
/// # Errors
/// `contact` is not a list of `mailto` URLs.
pub fn contacts(payload: &Map<String, Value>) -> Result<Option<Vec<String>>, Problem> {
    match payload.get("contact") {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Array(list)) => list.iter().map(contact).collect::<Result<_, _>>().map(Some),
        Some(_) => Err(Problem::new(ProblemKind::InvalidContact, "`contact` is not a list")),
    }
}

/// Reads a `mailto` URL with one address and no header fields (RFC 8555 §7.3).
fn contact(json: &Value) -> Result<String, Problem> {
    let refuse = |kind| Err(Problem::new(kind, "a contact is one e-mail address, as mailto:ops@example.com"));
    let text = json.as_str().unwrap_or_default();
    let is_address = |to: &str| {
        let has_parts =
            to.split_once('@').is_some_and(|(local, domain)| !local.is_empty() && !domain.is_empty());
        has_parts && !to.contains(['?', ','])
    };
    match text.split_once(':') {
        Some((scheme, _)) if !scheme.eq_ignore_ascii_case("mailto") => {
            refuse(ProblemKind::UnsupportedContact)
        }
        Some((_, to)) if is_address(to) => Ok(text.to_owned()),
        _ => refuse(ProblemKind::InvalidContact),
    }
}

/// An external account binding (EAB, RFC 8555 §7.3.4). It binds a new account to a token.
pub struct Eab {
    jws: FlattenedJws,
    /// The EAB key id, which is the id of the token.
    pub key_id: String,
    /// The EAB as the client sent it. The account object echoes it.
    pub json: Value,
}

impl Eab {
    fn read(json: &Value) -> Result<Eab, Problem> {
        let malformed =
            |what| Problem::malformed(format!("the external account binding has no valid {what}"));
        let object = json.as_object().ok_or_else(|| malformed("JSON object"))?;
        let jws = FlattenedJws::of_object(object).map_err(malformed)?;
        let key_id =
            jws.header().get("kid").and_then(Value::as_str).ok_or_else(|| malformed("kid"))?.to_owned();
        if jws.header().contains_key("nonce") {
            return Err(Problem::malformed("the external account binding must not have a `nonce`"));
        }
        Ok(Eab { jws, key_id, json: json.clone() })
    }

    /// Verifies the EAB with the token's MAC key.
    ///
    /// # Errors
    /// The MAC is invalid, or the EAB is for another account key or URL.
    pub fn check(&self, secret: &[u8], url: &str, account_key: &PublicKey) -> Result<(), Problem> {
        let unauthorized = |detail: &str| Problem::new(ProblemKind::Unauthorized, detail);
        if !self.jws.is_signed_with(secret) {
            return Err(unauthorized(
                "the external account binding is not signed with the HMAC key of its key id (HS256, HS384 or HS512), or those EAB credentials were revoked after a compromise",
            ));
        }
        let payload: Option<Value> = serde_json::from_slice(self.jws.payload()).ok();
        let bound = payload.as_ref().and_then(Value::as_object).and_then(from_jwk);
        let is_for_this = self.jws.header().get("url").and_then(Value::as_str) == Some(url);
        match is_for_this && bound.as_ref() == Some(account_key) {
            true => Ok(()),
            false => Err(unauthorized("the external account binding is for another URL or account key")),
        }
    }
}

/// The payload of `newOrder` (RFC 8555 §7.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewOrder {
    /// The names, in order and without duplicates.
    pub names: Vec<San>,
    /// The certificate profile, if one is requested.
    pub profile: Option<String>,
    /// The requested expiry of the certificate.
    pub not_after: Option<UnixTime>,
    /// The certificate that the order replaces (ARI, RFC 9773 §5).
    pub replaces: Option<CertName>,
}

impl NewOrder {
    /// Reads the payload.
    ///
    /// # Errors
    /// A name is malformed, there are too many names, or `notBefore` is not now.
    pub fn read(payload: &Map<String, Value>, now: UnixTime) -> Result<NewOrder, Problem> {
        let list = payload.get("identifiers").and_then(Value::as_array);
        let list = list.ok_or_else(|| Problem::malformed("the order has no `identifiers`"))?;
        if !(1..=San::PER_CERTIFICATE_MAX).contains(&list.len()) {
            let detail = format!("an order has 1 to {} names, not {}", San::PER_CERTIFICATE_MAX, list.len());
            return Err(Problem::malformed(detail));
        }
        let mut names = Vec::new();
        for name in list {
            let name = read_identifier(name)?;
            if !names.contains(&name) {
                names.push(name);
            }
        }
        let bytes: usize = names.iter().map(|name| name.to_string().len()).sum();
        if bytes > NAMES_BYTES_MAX {
            let detail = format!(
                "the names of an order have {NAMES_BYTES_MAX} bytes at most, not {bytes}: order several"
            );
            return Err(Problem::malformed(detail));
        }
        let begins = now.minus(BACKDATE).minus(CLOCK_SKEW)..=now.plus(CLOCK_SKEW);
        if let Some(requested) = time(payload, "notBefore")?.filter(|requested| !begins.contains(requested)) {
            let detail = format!(
                "a certificate begins when it is issued, now {now}, not at {requested}: leave out `notBefore`"
            );
            return Err(Problem::malformed(detail));
        }
        let text = |name: &str| payload.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
        let replaces = text("replaces").map(|text| {
            CertName::read(text).ok_or_else(|| Problem::malformed("`replaces` does not name a certificate"))
        });
        Ok(NewOrder {
            names,
            profile: text("profile").map(str::to_owned),
            not_after: time(payload, "notAfter")?,
            replaces: replaces.transpose()?,
        })
    }

    /// Returns the requested expiry, for certificates that live at most `longest`. An expiry that exceeds this limit by
    /// no more than the clock skew is clamped to it.
    ///
    /// # Errors
    /// The requested expiry is out of range.
    pub fn end(&self, now: UnixTime, longest: Lifetime) -> Result<Option<UnixTime>, Problem> {
        let earliest = now.plus(LEAF_LIFETIME_MIN);
        let latest = now.plus(longest);
        match self.not_after {
            Some(requested) if requested < earliest || requested > latest.plus(CLOCK_SKEW) => {
                Err(Problem::malformed(format!(
                    "`notAfter` is {requested}, expected {earliest} to {latest}: \
                     certificates live {longest} at most"
                )))
            }
            requested => Ok(requested.map(|requested| requested.min(latest))),
        }
    }
}

/// Reads an identifier object.
fn read_identifier(json: &Value) -> Result<San, Problem> {
    let text = |name: &str| json.get(name).and_then(Value::as_str);
    let (Some(kind), Some(value)) = (text("type"), text("value")) else {
        return Err(Problem::malformed("an identifier needs `type` and `value`"));
    };
    let shown = shorten(value, 80);
    match (kind, value.parse::<San>()) {
        // RFC 8555 §7.1.4: A-labels must decode.
        ("dns", Ok(San::Dns(name))) => match AltName::dns(&name) {
            Ok(_) => Ok(San::Dns(name)),
            Err(error) => Err(Problem::malformed(error.to_string())),
        },
        ("ip", Ok(name @ San::Ip(_))) => Ok(name),
        ("dns" | "ip", _) => Err(Problem::malformed(format!("`{shown}` is not a name of the type `{kind}`"))),
        _ => Err(Problem::new(ProblemKind::UnsupportedIdentifier, "the types are `dns` and `ip`")),
    }
}

/// Reads a timestamp. Go's zero time counts as absent.
fn time(payload: &Map<String, Value>, name: &str) -> Result<Option<UnixTime>, Problem> {
    match payload.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => {
            let time = value.as_str().and_then(|text| text.parse::<UnixTime>().ok());
            let time =
                time.ok_or_else(|| Problem::malformed(format!("`{name}` is not a time of RFC 3339")))?;
            Ok(Some(time).filter(|time| time.secs() > 0))
        }
    }
}

/// Reads the CSR of a finalize request (RFC 8555 §7.4). Returns its key, and the order's names with the requested
/// common name first.
///
/// # Errors
/// The CSR is malformed, or its names are not exactly those of the order.
pub fn csr(payload: &Map<String, Value>, names: &[San]) -> Result<(PublicKey, Vec<San>), Problem> {
    let bad = |detail: String| Problem::new(ProblemKind::BadCsr, detail);
    let csr =
        payload.get("csr").and_then(Value::as_str).and_then(|text| Base64UrlUnpadded::decode_vec(text).ok());
    let csr = csr.ok_or_else(|| Problem::malformed("the request has no `csr` in base64url"))?;
    let request = Request::read(&csr).map_err(|error| bad(error.to_string()))?;
    let claims = &request.claims;
    let mut requested: Vec<San> = Vec::new();
    for name in &claims.names {
        match name {
            AltName::Dns(name) => requested.push(San::Dns(name.clone())),
            AltName::Ip(ip) => requested.push(San::Ip(*ip)),
            AltName::Email(_) | AltName::Uri(_) => {
                return Err(bad(format!("an application certificate cannot have a name like {name}")));
            }
        }
    }
    if claims.is_ca {
        return Err(bad("the request is for a CA".to_owned()));
    }
    if claims.other_names > 0 {
        return Err(bad(
            "the request has a name that is malformed, or neither a DNS name nor an address".to_owned()
        ));
    }
    // Old clients put their name only into the common name.
    let common_name = claims.subject.first_common_name().and_then(|name| name.parse::<San>().ok());
    requested.extend(common_name.clone());
    let missing = names.iter().find(|name| !requested.contains(name));
    let excess = requested.iter().find(|name| !names.contains(name));
    match (missing, excess) {
        (None, None) => {
            let mut names = names.to_vec();
            names.sort_by_key(|name| (matches!(name, San::Ip(_)), Some(name) != common_name.as_ref()));
            Ok((request.public_key, names))
        }
        (Some(name), _) => Err(bad(format!("the request lacks the name {name} of the order"))),
        (None, Some(name)) => Err(bad(format!("the order does not have the requested name {name}"))),
    }
}

/// The payload of `revokeCert` (RFC 8555 §7.6).
pub struct Revocation {
    /// The certificate.
    pub certificate: Certificate,
    /// The reason.
    pub reason: Reason,
}

impl Revocation {
    /// Reads the payload.
    ///
    /// # Errors
    /// The certificate is malformed, or the reason is unknown.
    pub fn read(payload: &Map<String, Value>) -> Result<Revocation, Problem> {
        let der = payload.get("certificate").and_then(Value::as_str);
        let der = der.and_then(|text| Base64UrlUnpadded::decode_vec(text).ok());
        let certificate = der.and_then(|der| Certificate::from_der(&der).ok());
        let reason = match payload.get("reason") {
            None | Some(Value::Null) => Some(Reason::Unspecified),
            Some(number) => {
                number.as_u64().and_then(|number| Reason::from_number(u8::try_from(number).ok()?))
            }
        };
        let unknown = || {
            Problem::new(ProblemKind::BadRevocationReason, "the reasons are 0, 1, 3, 4, 5 and 9 of RFC 5280")
        };
        Ok(Revocation {
            certificate: certificate
                .ok_or_else(|| Problem::malformed("the request has no valid `certificate`"))?,
            reason: reason.ok_or_else(unknown)?,
        })
    }
}

#[cfg(test)]
mod tests;
