//! Tells a caller why no rule admits its token. A refusal has the token's claims, and no rule's values.

use certus_ca::{AddressClaims, AdmissionRule, Difference, NoRule, Refusal, RuleRefusal, Wish};
use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, Explain, NodeId, Role, error_code};

use super::Judgement;
use super::service_accounts::{is_of_pod, not_admitted};

/// The most claims in a refusal, and the most characters of each. A refusal travels in an HTTP/2 header.
const CLAIMS_SHOWN: usize = 30;
const VALUE_CHARS_SHOWN: usize = 100;
/// The most characters of the first claim, which is a person's groups if they differ.
const FIRST_VALUE_CHARS_SHOWN: usize = 800;
/// The claims that differ in each token of a subject, and tell an admin nothing.
const UNTOLD: [&str; 9] = ["exp", "iat", "nbf", "jti", "nonce", "at_hash", "c_hash", "auth_time", "sid"];

const INCOMPLETE: &str = "the managers did not get all your claims from the identity provider";
const ASK_AGAIN: &str = "log in again. If that fails too, an admin checks that the provider's token and UserInfo endpoints answer the managers, and that UserInfo is not signed";

impl Judgement {
    pub(super) fn refusal(&self, why: NoRule, wish: &Wish<'_>) -> Diagnostic {
        match (why, self.pod.as_ref().filter(|_| wish.rule.is_none())) {
            (NoRule::Unverified(_) | NoRule::NoMatch, Some(pod)) => {
                self.pod_fault.clone().unwrap_or_else(|| not_admitted(&pod.account))
            }
            (NoRule::Unverified(fault), None) => fault,
            (NoRule::NoMatch, None)
                if self.verdicts.is_empty() && self.pod.is_none() && is_of_pod(&self.claims) =>
            {
                self.pod_fault.clone().unwrap_or_else(no_pods)
            }
            (NoRule::NoMatch, None) => self.no_match(wish),
            (NoRule::OtherRole(role), _) => {
                let command = if role == Role::Client { "login" } else { "worker start" };
                Diagnostic::new(error_code::TOKEN_WRONG_ROLE, format!("this JWT is for a {role}")).hint(
                    format!(
                        "use `certus {command} --oidc`, or let an admin add a rule with the other --role"
                    ),
                )
            }
            (NoRule::Suspended(since), _) => Refusal::from(RuleRefusal::Suspended { since }).explain(),
            (NoRule::Several(names), _) => {
                Diagnostic::new(error_code::NO_RULE_ADMITS, "several join rules match this JWT")
                    .fact("rules", Vec::from_iter(names.iter().map(NodeId::as_str)).join(", "))
                    .hint("choose one with --rule NAME")
            }
        }
    }

    /// Refuses a login while UserInfo is down, if it might show a blocked address, give a group, or choose another rule.
    pub(super) fn during_outage(&self, rule: &AdmissionRule, wish: &Wish<'_>) -> Option<Diagnostic> {
        self.userinfo_fault.as_ref().filter(|fault| fault.code == error_code::UNREACHABLE)?;
        let mut others = self.logins().filter_map(|verdict| verdict.matched.as_ref().err());
        // A login with fewer groups would revoke her other logins.
        let lacks_groups =
            rule.groups.iter().any(|group| self.claims.values(&group.condition.claim).is_empty());
        let hint = if self.lacks_address() || lacks_groups {
            ASK_AGAIN.to_owned()
        } else if wish.rule.is_none() && others.any(|all| all.iter().all(|one| one.actual.is_empty())) {
            format!("{ASK_AGAIN}. A rule that needs no claim from there works with --rule NAME")
        } else {
            return None;
        };
        Some(self.with_userinfo_fault(Diagnostic::new(error_code::NO_RULE_ADMITS, INCOMPLETE)).hint(hint))
    }

    /// Refuses a person whose login lacks address claims of her rule: a block could not find her.
    pub fn without_address(&self, missing: AddressClaims, rule: &NodeId) -> Diagnostic {
        let why =
            Diagnostic::new(error_code::NO_RULE_ADMITS, "this login lacks a claim with your e-mail address")
                .fact("missing", missing.names().join(", "));
        self.with_userinfo_fault(why).hint(match self.userinfo_fault {
            Some(_) => ASK_AGAIN.to_owned(),
            None => format!(
                "verify your address at the provider, and grant all scopes. If your account has no such claim, an admin \
                 names another: certus admit add {rule} --replace --address-claim CLAIM …"
            ),
        })
    }

    fn with_userinfo_fault(&self, why: Diagnostic) -> Diagnostic {
        match &self.userinfo_fault {
            Some(fault) => why.fact("userinfo", shorten(&fault.to_string(), 3 * VALUE_CHARS_SHOWN)),
            None if self.logins().all(|one| one.candidate.rule.keys.is_some()) => {
                why.fact("userinfo", "not asked: the rule has fixed keys")
            }
            None => why,
        }
    }

    fn no_match(&self, wish: &Wish<'_>) -> Diagnostic {
        let message = match (wish.rule, wish.id) {
            (None, None) => "no join rule matches this JWT".to_owned(),
            (None, Some(id)) => format!("no join rule matches this JWT as {id} any more"),
            (Some(rule), _) => format!("no join rule `{rule}` matches this JWT"),
        };
        let why = Diagnostic::new(error_code::NO_RULE_ADMITS, message);
        let named = self.logins().filter(|one| wish.rule.is_none_or(|name| *name == one.candidate.rule.name));
        let closest = named.filter_map(|verdict| verdict.matched.as_ref().err()).min_by_key(|all| all.len());
        let why = match closest {
            Some(_) if self.logins().any(|one| one.matched.is_ok()) => why.hint("another join rule matches you: certus login --sso"),
            Some(differences) => self.for_person(why, differences),
            None if wish.id.is_some() && wish.rule.is_none() && self.verdicts.iter().any(|one| one.matched.is_ok()) => why.hint("the matching rule gives another id: log in again, or start the worker with an empty data directory"),
            None => why.hint("an operator compares these claims with `certus admit list`, or runs `certus admit test` with the JWT"),
        };
        let differs = |name: &str| closest.into_iter().flatten().any(|one| one.claim == name);
        let mut claims = self.claims.listed();
        claims.retain(|(name, _)| !UNTOLD.contains(&name.as_str()));
        claims.sort_by_key(|(name, _)| (!differs(name), !["iss", "aud", "sub"].contains(&name.as_str())));
        claims.iter().take(CLAIMS_SHOWN).enumerate().fold(why, |why, (at, (name, values))| {
            let chars = if at == 0 { FIRST_VALUE_CHARS_SHOWN } else { VALUE_CHARS_SHOWN };
            why.fact("claim", format!("{}={}", shorten(name, 60), shorten(&values.join(","), chars)))
        })
    }

    /// Adds the names of the claims that keep a person out, and her next step. She never sees her token.
    fn for_person(&self, mut why: Diagnostic, differences: &[Difference]) -> Diagnostic {
        let names = |is_missing: bool| {
            let mut names: Vec<&str> = differences
                .iter()
                .filter(|one| one.actual.is_empty() == is_missing)
                .map(|one| one.claim.as_str())
                .collect();
            names.sort_unstable();
            names.dedup();
            names
        };
        let (missing, other) = (names(true), names(false));
        for (label, names) in [("missing", &missing), ("differs", &other)] {
            if !names.is_empty() {
                why = why.fact(label, shorten(&names.join(", "), VALUE_CHARS_SHOWN));
            }
        }
        if !missing.is_empty() {
            why = self.with_userinfo_fault(why);
        }
        // Entra ID sends one of these instead of more than 200 groups.
        let has_too_many =
            ["_claim_names.groups", "hasgroups"].iter().any(|name| !self.claims.values(name).is_empty());
        let hint = match (&missing[..], &other[..]) {
            (_, ["email_verified"]) => "verify your e-mail address at the provider, and log in again",
            (_, [_, ..]) => {
                "ask an admin for access, and send these lines. The admin compares them with `certus admit list`"
            }
            _ if has_too_many && missing.contains(&"groups") => {
                "you are in too many groups for a token. An admin lets the provider send only the groups that are assigned to the application"
            }
            _ if self.userinfo_fault.is_some() => {
                why.message = INCOMPLETE.to_owned();
                ASK_AGAIN
            }
            (["email_verified"], _) => {
                "the provider does not say that your address is verified. An admin lets it send email_verified, or uses another claim than email in the rule: --id '{sub}'"
            }
            _ => {
                "send these lines to an admin. You may lack a group or role, or the provider sends that claim only with a mapper or a --scope in the rule"
            }
        };
        why.hint(hint)
    }
}

fn no_pods() -> Diagnostic {
    Diagnostic::new(error_code::PERMISSION_DENIED, "this manager lets no Kubernetes service account join")
        .hint("start each manager with --service-account-keys, or add a rule for the issuer of this Kubernetes: certus admit add --help")
}
