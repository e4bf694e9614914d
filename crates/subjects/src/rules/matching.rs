//! Compares the claims of a JWT with a join rule, and derives a node's id and SANs from them.

use std::collections::BTreeSet;

use certus_pki::jwt::TokenClaims;
use certus_pki::{GroupName, Lifetime, NodeId, San, Sha256, UnixTime};

use super::{AdmissionRule, Condition, GroupMapping, STEM_CHARS_MAX, new_id, stem_of};

/// A claim that prevents a rule from accepting a JWT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub claim: String,
    /// The rule's value. Only operators may see it.
    pub expected: String,
    /// The JWT's values.
    pub actual: Vec<String>,
}

/// The id and the SANs that a rule gives for a JWT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// The node's id; for a shared rule, the stem of its nodes' ids.
    pub id: NodeId,
    /// True for a shared rule.
    pub is_shared: bool,
    /// A worker's DNS names and addresses, or the SANs of a client's groups.
    pub names: Vec<San>,
}

impl Granted {
    /// Returns true if a node with this JWT may have `id`.
    pub fn covers(&self, id: &NodeId) -> bool {
        if self.is_shared { stem_of(id).as_ref() == Some(&self.id) } else { *id == self.id }
    }

    /// Returns the id of a node with the key hash `key`. `name` is the node's current id, or else its host name.
    pub fn id_for(&self, name: &NodeId, key: &Sha256) -> NodeId {
        match self.is_shared {
            false => self.id.clone(),
            true if self.covers(name) => name.clone(),
            true => new_id(&self.id, name, key),
        }
    }
}

/// The number of hash digits in an id that cannot contain a claim's value verbatim.
const HASH_DIGITS: usize = 16;

/// The claim that tells whether the identity provider has checked `email`. Many providers let users type any address.
pub(super) const EMAIL_VERIFIED: &str = "email_verified";

/// Returns what `rule` gives for a JWT with these claims, or all differences. `pod` is the id of a pod, whose
/// audience the caller has checked.
pub fn match_rule(
    rule: &AdmissionRule,
    claims: &TokenClaims,
    pod: Option<&NodeId>,
    now: UnixTime,
) -> Result<Granted, Vec<Difference>> {
    let differs = |claim: &str, expected: &str| Difference {
        claim: claim.to_owned(),
        expected: expected.to_owned(),
        actual: claims.values(claim),
    };
    let token = &claims.registered;
    let mut differences = Vec::new();
    if pod.is_none() {
        differences.extend(
            (token.issuer != rule.issuer.as_str() || rule.is_for_pods())
                .then(|| differs("iss", rule.issuer.as_str())),
        );
        differences
            .extend((!token.audience.contains(&rule.audience)).then(|| differs("aud", &rule.audience)));
    }

    if rule.login.is_some()
        && token.audience.contains(&rule.audience)
        && is_of_other_client(claims, &rule.audience)
    {
        differences.push(differs("azp", &rule.audience));
    }
    let lifetime = token.expires_at.secs_since(token.issued_at.unwrap_or(now).min(now));
    if lifetime > rule.token_lifetime_max.secs().into() {
        let actual = Lifetime::from_secs(u32::try_from(lifetime).unwrap_or(u32::MAX));
        differences.push(Difference {
            actual: vec![actual.to_string()],
            ..differs("lifetime of the token", &format!("at most {}", rule.token_lifetime_max))
        });
    }
    let pattern = rule.id.as_deref().unwrap_or_default();
    let mut used = rule.claims.iter().map(|condition| condition.claim.as_str()).chain(claims_in(pattern));
    let verified = used.any(is_email).then(|| Condition::new(EMAIL_VERIFIED, "true"));
    for condition in rule.claims.iter().chain(&verified) {
        if !holds(condition, claims) {
            differences.push(differs(&condition.claim, &condition.expected()));
        }
    }
    let id = pod
        .cloned()
        .map_or_else(|| id_of(pattern, claims), Ok)
        .map_err(|claim| differs(claim, "one value for the id"));
    differences.extend(id.clone().err());
    let mut names = groups_of(rule, claims);
    for pattern in &rule.names {
        match name_of(pattern, claims) {
            Ok(name) => names.push(name),
            // A service account's name need not be a valid name for a Kubernetes Service.
            Err(_) if pod.is_some() => {}
            Err(claim) => differences.push(differs(claim, &format!("one DNS label for {pattern}"))),
        }
    }
    match id {
        Ok(id) if differences.is_empty() => Ok(Granted { id, is_shared: rule.is_shared(), names }),
        _ => Err(differences),
    }
}

fn holds(condition: &Condition, claims: &TokenClaims) -> bool {
    claims.values(&condition.claim).iter().any(|value| condition.allows(value))
}

/// Returns the SANs of the groups that `rule` gives for these claims.
fn groups_of(rule: &AdmissionRule, claims: &TokenClaims) -> Vec<San> {
    let is_verified = holds(&Condition::new(EMAIL_VERIFIED, "true"), claims);
    let given = rule.groups.iter().filter(|GroupMapping { condition, .. }| {
        holds(condition, claims) && (is_verified || !is_email(&condition.claim))
    });
    BTreeSet::from_iter(given.map(|group| &group.name)).into_iter().map(GroupName::san).collect()
}

/// Returns true if the JWT names another OIDC client, which may add `client` to its audience (OpenID Connect Core 3.1.3.7).
fn is_of_other_client(claims: &TokenClaims, client: &str) -> bool {
    let party = claims.values("azp");
    let named = if party.is_empty() { &claims.registered.audience } else { &party };
    named.iter().any(|other| other != client)
}

fn is_email(claim: &str) -> bool {
    claim.trim_start_matches('/') == "email"
}

/// Returns the names of the claims in a pattern.
pub(super) fn claims_in(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.split(['{', '}']).skip(1).step_by(2)
}

/// Returns the value of each claim in a pattern, or the first claim that does not have exactly one value.
fn values_for<'a>(pattern: &'a str, claims: &TokenClaims) -> Result<Vec<String>, &'a str> {
    let one = |name| {
        <[String; 1]>::try_from(claims.values(name))
            .ok()
            .map(|[value]| value)
            .filter(|value| !value.is_empty())
            .ok_or(name)
    };
    claims_in(pattern).map(one).collect()
}

pub(super) fn fill(pattern: &str, values: &[String]) -> String {
    let literals = pattern.split(['{', '}']).step_by(2);
    literals.zip(values.iter().map(String::as_str).chain([""])).flat_map(<[&str; 2]>::from).collect()
}

fn id_of<'a>(pattern: &'a str, claims: &TokenClaims) -> Result<NodeId, &'a str> {
    id_from(pattern, &values_for(pattern, claims)?)
}

/// Returns the id that a pattern gives for an e-mail address, if it has no other claim.
pub fn id_for_address(pattern: &str, address: &str) -> Option<NodeId> {
    let values: Option<Vec<String>> =
        claims_in(pattern).map(|name| is_email(name).then(|| address.to_owned())).collect();
    id_from(pattern, &values.filter(|values| !values.is_empty())?).ok()
}

/// Different values never give the same id. An ambiguous id gets an underscore and a hash; plain values have no underscore.
fn id_from<'a>(pattern: &'a str, values: &[String]) -> Result<NodeId, &'a str> {
    let (pattern, chars_max) = pattern
        .strip_suffix(AdmissionRule::SHARED)
        .map_or((pattern, NodeId::CHARS_MAX), |stem| (stem, STEM_CHARS_MAX));
    let text = fill(pattern, values);
    let is_inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    // Only the last value may have a separator: `a-b` and `c` must differ from `a` and `b-c`.
    let is_plain = values.split_last().is_none_or(|(last, others)| {
        last.chars().all(is_inner) && others.concat().chars().all(|c| c.is_ascii_alphanumeric())
    });
    if let Some(id) = text.parse().ok().filter(|_| is_plain && text.len() <= chars_max) {
        return Ok(id);
    }
    let hashes: Vec<[u8; 32]> =
        [&text].into_iter().chain(values).map(|value| *Sha256::of(value.as_bytes()).as_bytes()).collect();
    let hash = Sha256::of(&hashes.concat()).to_string();
    let readable =
        text.chars().skip_while(|c| !c.is_ascii_alphanumeric()).map(|c| if is_inner(c) { c } else { '-' });
    let readable: String = readable.take(chars_max - HASH_DIGITS - 1).collect();
    format!("{}_{}", if readable.is_empty() { "id" } else { &readable }, &hash[..HASH_DIGITS])
        .parse()
        .map_err(|_| pattern)
}

/// Each value is at most one label, so the name stays below the pattern's domain.
fn name_of<'a>(pattern: &'a str, claims: &TokenClaims) -> Result<San, &'a str> {
    let values = values_for(pattern, claims)?;
    let is_label =
        |value: &str| value.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    match claims_in(pattern).zip(&values).find(|(_, value)| !is_label(value)) {
        Some((claim, _)) => Err(claim),
        None => fill(pattern, &values).parse().map_err(|_| claims_in(pattern).next().unwrap_or(pattern)),
    }
}
