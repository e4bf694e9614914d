//! Verifies a token and compares it with each rule: the inputs of `certus_ca::choose`.

use std::collections::HashMap;

use certus_ca::{AdmissionRule, Candidate, Granted, Verdict, Wish, match_rule};
use certus_pki::defaults::RULE_TOKEN_BYTES_MAX;
use certus_pki::jwt::{JwtKeys, JwtPolicy, JwtRejection, PodToken, TokenClaims};
use certus_pki::{Diagnostic, Explain, Lifetime, UnixTime};
use certus_sources::oidc::with_userinfo;
use certus_wire::REVIEW_CLAIM;

use super::redeem::client_of;
use super::service_accounts::is_of_pod;
use super::{Admission, review};

/// The tokens of a request. No `Debug` (I7).
#[derive(Clone, Copy)]
pub struct Proof<'a> {
    pub token: &'a str,
    /// Empty unless a person logs in.
    pub access_token: &'a str,
    /// The tag of the manager that has got both tokens, or empty.
    pub tag: &'a [u8],
}

impl<'a> Proof<'a> {
    pub fn of(token: &'a str) -> Proof<'a> {
        Proof { token, access_token: "", tag: &[] }
    }
}

/// The results of the rules for a token's issuer.
pub struct Judgement {
    pub claims: TokenClaims,
    /// Set for the verified token of a pod of the managers' own Kubernetes.
    pub pod: Option<PodToken>,
    pub verdicts: Vec<Verdict>,
    /// Why the token of a pod does not verify, or lacks a review that a rule requires.
    pub(super) pod_fault: Option<Diagnostic>,
    /// Why the UserInfo endpoint gave no claims.
    pub(super) userinfo_fault: Option<Diagnostic>,
}

impl Admission {
    /// Judges a token. If no rule admits it, this manager may only lack the newest rules.
    pub async fn judge_for(&self, proof: Proof<'_>, wish: &Wish<'_>) -> Result<Judgement, Diagnostic> {
        let candidates = self.candidates()?;
        let judgement = self.judge(proof, &candidates).await?;
        if judgement.choose(wish).is_ok() {
            return Ok(judgement);
        }
        if !self.state.catch_up().await {
            return Err(crate::state::replicated_state::StateError::Behind.explain());
        }
        let newest = self.candidates()?;
        if newest == candidates { Ok(judgement) } else { self.judge(proof, &newest).await }
    }

    pub async fn judge(&self, proof: Proof<'_>, candidates: &[Candidate]) -> Result<Judgement, Diagnostic> {
        let token = proof.token;
        if token.len() > RULE_TOKEN_BYTES_MAX {
            return Err(JwtRejection::TooLarge.explain());
        }
        let claims = TokenClaims::read(token)?;
        let now = self.state.now();
        let mut judgement =
            Judgement { claims, pod: None, verdicts: Vec::new(), pod_fault: None, userinfo_fault: None };
        let claims = &judgement.claims;
        let mut faults = HashMap::new();
        for candidate in candidates
            .iter()
            .filter(|one| one.rule.issuer.as_str() == claims.registered.issuer && !one.rule.is_for_pods())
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
        if !proof.access_token.is_empty() {
            Box::pin(judgement.add_userinfo(self, candidates, proof, now)).await;
        }
        let claims = &judgement.claims;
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
        let mut policy = JwtPolicy::new(
            rule.issuer.as_str(),
            claims.registered.audience.first().map_or("", String::as_str),
        );
        policy.lifetime_max = Lifetime::from_secs(u32::MAX);
        policy.bytes_max = RULE_TOKEN_BYTES_MAX;
        let verify = |keys: &JwtKeys| keys.verify(token, &policy, now).map(drop);
        match &rule.keys {
            None => self.issuer(rule).verify(verify).await,
            Some(keys) => verify(&*self.fixed_keys(keys)?).map_err(Diagnostic::from),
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

    /// Returns true if the login has no address, or if UserInfo has failed to give its `email`.
    pub(super) fn lacks_address(&self) -> bool {
        certus_ca::addresses_in(&self.claims).is_empty()
            || self.userinfo_fault.is_some() && self.claims.values("email").is_empty()
    }

    /// Returns the rule that admits the token, and what it gives.
    pub fn choose(&self, wish: &Wish<'_>) -> Result<(&Candidate, &Granted), Diagnostic> {
        let chosen = certus_ca::choose(&self.verdicts, wish).map_err(|why| self.refusal(why, wish))?;
        self.during_outage(&chosen.0.rule, wish).map_or(Ok(chosen), Err)
    }

    /// Returns the verdicts of the rules for people, if the token is a verified one of their client.
    pub(super) fn logins(&self) -> impl Iterator<Item = &Verdict> {
        self.verdicts.iter().filter(|Verdict { candidate: Candidate { rule, .. }, fault, .. }| {
            fault.is_none()
                && rule.login.is_some()
                && self.claims.registered.audience.contains(&rule.audience)
        })
    }

    /// Asks the UserInfo endpoint for the claims of rules, and for the addresses by which blocks find the person.
    async fn add_userinfo(
        &mut self,
        admission: &Admission,
        candidates: &[Candidate],
        proof: Proof<'_>,
        now: UnixTime,
    ) {
        let asking = self.logins().find_map(|one| client_of(&one.candidate.rule, candidates));
        let Some(client) = asking else { return };
        let is_redeemed = admission.has_redeemed(&client, proof);
        match with_userinfo(client.clone(), &self.claims, proof.access_token, is_redeemed).await {
            Ok(claims) => self.claims = claims,
            Err(why) => self.userinfo_fault = Some(why),
        }
        for Verdict { candidate: Candidate { rule, .. }, matched, .. } in &mut self.verdicts {
            if client_of(rule, &[]).is_some_and(|own| (&own.id, &own.roots) == (&client.id, &client.roots)) {
                *matched = match_rule(rule, &self.claims, None, now);
            }
        }
    }
}
