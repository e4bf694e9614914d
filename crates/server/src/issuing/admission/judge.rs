//! Compares a token with all rules, and chooses the one that admits it.

use std::collections::HashMap;

use certus_ca::{AdmissionRule, Difference, Granted, Refusal, RuleRefusal, match_rule};
use certus_pki::defaults::RULE_TOKEN_BYTES_MAX;
use certus_pki::escape::shorten;
use certus_pki::jwt::{JwtKeys, JwtPolicy, JwtRejection, PodToken, TokenClaims};
use certus_pki::{Diagnostic, Explain, Lifetime, NodeId, Role, UnixTime, error_code};
use certus_wire::REVIEW_CLAIM;

use super::service_accounts::{is_of_pod, not_admitted};
use super::{Admission, Candidate, review};

/// The most claims in a refusal, and the most characters of each.
const CLAIMS_SHOWN: usize = 30;
const VALUE_CHARS_SHOWN: usize = 100;
/// The claims that differ in each token of a subject, and tell an admin nothing.
const UNTOLD: [&str; 8] = ["exp", "iat", "nbf", "jti", "nonce", "at_hash", "c_hash", "auth_time"];

/// The result of one rule.
pub(crate) struct Verdict {
    pub(crate) candidate: Candidate,
    /// Why the token does not verify with the rule's keys.
    pub(crate) fault: Option<Diagnostic>,
    pub(crate) matched: Result<Granted, Vec<Difference>>,
}

/// The results of the rules for a token's issuer.
pub(crate) struct Judgement {
    pub(crate) claims: TokenClaims,
    /// Set for the verified token of a pod of the managers' own Kubernetes.
    pub(crate) pod: Option<PodToken>,
    pub(crate) verdicts: Vec<Verdict>,
    /// Why the token of a pod does not verify, or lacks a review that a rule requires.
    pod_fault: Option<Diagnostic>,
}

/// The conditions of a request on its rule.
#[derive(Default)]
pub(crate) struct Wish<'a> {
    pub(crate) role: Option<Role>,
    /// The name of the rule; may be empty.
    pub(crate) rule: &'a str,
    pub(crate) id: Option<&'a NodeId>,
    /// The rule that has admitted the node so far.
    pub(crate) recorded: Option<&'a NodeId>,
}

impl Admission {
    /// Judges a token. If no rule admits it, this manager may only lack the newest rules.
    pub(crate) async fn judge_for(&self, token: &str, wish: &Wish<'_>) -> Result<Judgement, Diagnostic> {
        let candidates = self.candidates().map_err(|error| error.explain())?;
        let judgement = self.judge(token, &candidates).await?;
        if judgement.choose(wish).is_ok() {
            return Ok(judgement);
        }
        if !self.state.catch_up().await {
            return Err(crate::state::replicated_state::StateError::Behind.explain());
        }
        let newest = self.candidates().map_err(|error| error.explain())?;
        if newest == candidates { Ok(judgement) } else { self.judge(token, &newest).await }
    }

    async fn judge(&self, token: &str, candidates: &[Candidate]) -> Result<Judgement, Diagnostic> {
        if token.len() > RULE_TOKEN_BYTES_MAX {
            return Err(JwtRejection::TooLarge.explain());
        }
        let claims = TokenClaims::read(token).map_err(|why| why.explain())?;
        let now = self.state.now();
        let mut judgement = Judgement { claims, pod: None, verdicts: Vec::new(), pod_fault: None };
        let claims = &judgement.claims;
        let mut faults = HashMap::new();
        for candidate in candidates
            .iter()
            .filter(|one| one.rule.issuer == claims.registered.issuer && !one.rule.is_for_pods())
        {
            let rule = &candidate.rule;
            let keys = (&rule.roots, &rule.keys);
            let fault = match faults.get(&keys) {
                Some(known) => Option::clone(known),
                None => self.verify(token, claims, rule, now).await.err(),
            };
            faults.insert(keys, fault.clone());
            judgement.verdicts.push(Verdict {
                candidate: candidate.clone(),
                fault,
                matched: match_rule(rule, claims, None, now),
            });
        }
        let Some(pods) = self.pods.get().filter(|_| is_of_pod(claims)) else { return Ok(judgement) };
        // The rule may be for a pod of another Kubernetes, which has other keys.
        if judgement.verdicts.iter().any(|verdict| verdict.fault.is_none() && verdict.matched.is_ok()) {
            return Ok(judgement);
        }
        match pods.verify(token, now).await {
            Ok((pod, unreviewed)) => {
                let claims = claims
                    .clone()
                    .with("namespace", &pod.account.namespace)
                    .with("account", &pod.account.name)
                    // Rules match whatever the review says, so that a laxer one cannot take the place of a strict one.
                    .with(REVIEW_CLAIM, "checked below");
                for candidate in candidates.iter().filter(|one| one.rule.is_for_pods()) {
                    let matched = match_rule(&candidate.rule, &claims, Some(&pod.id), now);
                    let matched = matched.map(|granted| Granted {
                        names: pods.all_names(&pod, &candidate.rule, granted.names),
                        ..granted
                    });
                    judgement.verdicts.push(Verdict { candidate: candidate.clone(), fault: None, matched });
                }
                judgement.pod = Some(pod);
                if let Some(why) = unreviewed.filter(|_| judgement.requires_review()).map(review::refusal) {
                    let matching = judgement.verdicts.iter_mut().filter(|verdict| verdict.matched.is_ok());
                    matching.for_each(|verdict| verdict.fault = Some(why.clone()));
                    judgement.pod_fault = Some(why);
                }
            }
            Err(why) => judgement.pod_fault = Some(why),
        }
        Ok(judgement)
    }

    /// Verifies the signature and the times. Audience and lifetime are the rule's values, which no error may show.
    async fn verify(
        &self,
        token: &str,
        claims: &TokenClaims,
        rule: &AdmissionRule,
        now: UnixTime,
    ) -> Result<(), Diagnostic> {
        let mut policy =
            JwtPolicy::new(&rule.issuer, claims.registered.audience.first().map_or("", String::as_str));
        policy.lifetime_max = Lifetime::from_secs(u32::MAX);
        policy.bytes_max = RULE_TOKEN_BYTES_MAX;
        let verify = |keys: &JwtKeys| keys.verify(token, &policy, now).map(drop);
        match rule.keys.is_empty() {
            true => self.issuer(rule).verify(verify).await,
            false => verify(&JwtKeys::read(&rule.keys, None).map_err(|why| why.explain())?)
                .map_err(|why| why.explain()),
        }
    }
}

impl Judgement {
    /// Returns true if any rule that matches the token requires TokenReview.
    pub(crate) fn requires_review(&self) -> bool {
        self.verdicts
            .iter()
            .any(|verdict| verdict.matched.is_ok() && review::is_required_by(&verdict.candidate.rule))
    }

    /// Returns the rule that admits the token, and what it gives. A refusal has the token's claims, and no rule's values.
    pub(crate) fn choose(&self, wish: &Wish<'_>) -> Result<(&Candidate, &Granted), Diagnostic> {
        let verified = self.verdicts.iter().filter(|verdict| verdict.fault.is_none());
        let mut matching: Vec<(&Candidate, &Granted)> = verified
            .filter_map(|verdict| Some((&verdict.candidate, verdict.matched.as_ref().ok()?)))
            .collect();
        matching.retain(|(one, granted)| {
            ["", one.rule.name.as_str()].contains(&wish.rule) && wish.id.is_none_or(|id| *id == granted.id)
        });
        let Some((first, _)) = matching.first().copied() else { return Err(self.refusal(wish)) };
        matching.retain(|(one, _)| wish.role.is_none_or(|role| role == one.rule.role));
        let Some((suspended, _)) = matching.first().copied() else {
            let hint = if first.rule.role == Role::Client {
                "certus login --oidc"
            } else {
                "certus worker start --oidc"
            };
            let why = Diagnostic::new(
                error_code::TOKEN_WRONG_ROLE,
                format!("this token admits a {}", first.rule.role),
            );
            return Err(why.hint(format!("use `{hint}`, or let an admin add a rule with the other --role")));
        };
        matching.retain(|(one, _)| one.suspended_at.is_none());
        // A pod cannot name a rule. That for its account comes before that for its namespace, and a rule before an option.
        if self.pod.is_some() {
            let claims = |rule: &AdmissionRule| rule.claims.len() - usize::from(review::is_required_by(rule));
            matching.sort_by_key(|(one, _)| (std::cmp::Reverse(claims(&one.rule)), one.version.is_none()));
            matching.truncate(1);
        }
        match matching[..] {
            [] => Err(Refusal::from(RuleRefusal::Suspended {
                since: suspended.suspended_at.unwrap_or(UnixTime::from_secs(0)),
            })
            .explain()),
            [one] => Ok(one),
            _ => matching.iter().copied().find(|(one, _)| Some(&one.rule.name) == wish.recorded).ok_or_else(
                || {
                    let names: Vec<&str> = matching.iter().map(|(one, _)| one.rule.name.as_str()).collect();
                    Diagnostic::new(error_code::NO_RULE_ADMITS, "several rules admit this token")
                        .fact("rules", names.join(", "))
                        .hint("choose one with --rule NAME")
                },
            ),
        }
    }

    fn refusal(&self, wish: &Wish<'_>) -> Diagnostic {
        if let Some(pod) = self.pod.as_ref().filter(|_| wish.rule.is_empty()) {
            return self.pod_fault.clone().unwrap_or_else(|| not_admitted(&pod.account));
        }
        let is_verified = self.pod.is_some() || self.verdicts.iter().any(|verdict| verdict.fault.is_none());
        let fault =
            self.verdicts.iter().find_map(|verdict| verdict.fault.clone()).or_else(|| self.pod_fault.clone());
        if let Some(fault) = fault.filter(|_| !is_verified) {
            return fault;
        }
        // Another rule has verified the token, but the one that matches may only lack its keys for the moment.
        let mut matching = self.verdicts.iter().filter(|verdict| verdict.matched.is_ok());
        if let Some(fault) = matching.find_map(|verdict| verdict.fault.clone()) {
            return fault;
        }
        if self.verdicts.is_empty() && self.pod.is_none() && is_of_pod(&self.claims) {
            return Diagnostic::new(error_code::PERMISSION_DENIED, "this manager admits no Kubernetes service account").hint("start each manager with --service-account-keys, or add a rule for the issuer of this Kubernetes: certus admit add --help");
        }
        let message = match (wish.rule, wish.id) {
            ("", None) => "no rule admits this token".to_owned(),
            ("", Some(id)) => format!("no rule admits this token as {id} any more"),
            (rule, _) => format!("no rule `{}` admits this token", shorten(rule, NodeId::CHARS_MAX)),
        };
        let mut claims = self.claims.listed();
        claims.retain(|(name, _)| !UNTOLD.contains(&name.as_str()));
        claims.sort_by_key(|(name, _)| !["iss", "aud", "sub"].contains(&name.as_str()));
        let facts = claims.iter().take(CLAIMS_SHOWN).map(|(name, values)| {
            format!("{}={}", shorten(name, 60), shorten(&values.join(","), VALUE_CHARS_SHOWN))
        });
        let why = facts.fold(Diagnostic::new(error_code::NO_RULE_ADMITS, message), |why, claim| {
            why.fact("claim", claim)
        });
        why.hint("an operator compares these claims with `certus admit list`, or runs `certus admit test` with the token")
    }
}
