//! Adds, lists and tests the rules that admit nodes by their tokens.

use certus_ca::{AdmissionRule, LifeCycleCommand, Login, TokenSubject};
use certus_pki::{Diagnostic, Feature, Lifetime, SpiffeId, UnixTime, defaults, error_code};
use certus_wire::status::explanation_to_wire;
use certus_wire::{Malformed, parsed, v1};
use tonic::Status;
use tracing::info;

use super::Cluster;
use super::outstanding::names;
use crate::api::refuse;
use crate::issuing::admission::{Candidate, Wish};
use crate::state::features::use_feature;

impl Cluster {
    pub(super) async fn add_rule(
        &self,
        request: v1::SetRuleRequest,
        by: SpiffeId,
    ) -> Result<v1::AdmissionRule, Status> {
        let context = &self.context;
        let rule =
            from_wire(request.rule.unwrap_or_default(), &context.identity).map_err(|error| refuse(&error))?;
        certus_ca::check_rule(&rule).map_err(|why| refuse(&why))?;
        if rule.is_for_pods() && context.admission.pods.get().is_none() {
            let why =
                Diagnostic::new(error_code::CONFIGURATION, "this manager has no keys for the tokens of pods");
            return Err(refuse(&why.hint("run the managers with `certus kubernetes manager`, or start each with --service-account-keys")));
        }
        // A typing error would otherwise show only at the first join.
        if !rule.is_for_pods()
            && rule.keys.is_empty()
            && let Some(why) = context.admission.issuer(&rule).fault().await
        {
            let message = format!("the keys of the issuer cannot be read: {}", why.message);
            let why = Diagnostic { code: error_code::CONFIGURATION, message, ..why };
            return Err(refuse(&why.hint("--issuer must be exactly the claim `iss`. --issuer-roots names the roots of a private server, and --keys a fixed JWK set")));
        }
        self.use_rules().await?;
        // Managers without this feature would admit the rule's pods by a laxer rule.
        if rule.claims.iter().any(|(name, _)| name == certus_wire::REVIEW_CLAIM) {
            use_feature(&context.managers, Feature::Withdrawals).await.map_err(|error| refuse(&error))?;
        }
        let name = rule.name.clone();
        self.propose(&LifeCycleCommand::SetRule { rule, replace: request.replace, by: by.clone() }.into())
            .await?;
        info!(rule = %name, %by, "an admission rule was set");
        Ok(self.rules().await?.into_iter().find(|rule| rule.name == name.as_str()).unwrap_or_default())
    }

    pub(super) async fn use_rules(&self) -> Result<(), Status> {
        for feature in [Feature::LifeCycle, Feature::AdmissionRules] {
            use_feature(&self.context.managers, feature).await.map_err(|error| refuse(&error))?;
        }
        Ok(())
    }

    /// Returns the rules on record, then those in this manager's options.
    pub(super) async fn rules(&self) -> Result<Vec<v1::AdmissionRule>, Status> {
        let context = &self.context;
        let now = context.state.now();
        let connected = context.view.connected_everywhere().await;
        let candidates = context.admission.candidates().map_err(|error| refuse(&error))?;
        let read = context.state.scan(|view| {
            let mut admitted = Vec::new();
            for (node, admission) in certus_ca::admitted(view)? {
                let is_there =
                    connected.contains_key(&node.identity) || node.identity.role == certus_pki::Role::Client;
                if is_there && certus_ca::cert(view, &node.newest)?.is_some_and(|cert| cert.is_live(now)) {
                    admitted.push((node.identity.id, admission));
                }
            }
            Ok((certus_ca::cluster(view)?, certus_ca::admission_rules(view)?, admitted))
        });
        let (cluster, records, admitted) = read.map_err(|error| refuse(&error))?;
        let listed = candidates.into_iter().map(|candidate| {
            let rule = candidate.rule;
            let record = records.iter().find(|record| Some(record.version) == candidate.version);
            let account: Vec<&str> = rule.claims.iter().map(|(_, value)| value.as_str()).collect();
            let account = format!("system:serviceaccount:{}", account.join(":"));
            let is_by_it = |admission: &certus_ca::Admission| match record {
                Some(_) => admission.rule.as_ref() == Some(&rule.name),
                None => admission.rule.is_none() && admission.subject.sub == account,
            };
            let own: Vec<_> = admitted.iter().filter(|(_, admission)| is_by_it(admission)).collect();
            v1::AdmissionRule {
                by: record.map(|record| record.by.to_string()).unwrap_or_default(),
                set_at: record.map_or(0, |record| record.set_at.secs()),
                suspended_at: candidate.suspended_at.map(UnixTime::secs),
                admitted: Some(names(&own, |(id, _)| id.to_string())),
                lifetime_secs: cluster.as_ref().map_or(0, |cluster| rule.lifetime_in(cluster).secs()),
                ..to_wire(rule)
            }
        });
        Ok(listed.collect())
    }

    pub(super) async fn test_token(&self, token: &str) -> Result<v1::RuleTest, Status> {
        let context = &self.context;
        let wish = Wish::default();
        let judgement = context.admission.judge_for(token, &wish).await.map_err(|why| refuse(&why))?;
        let mut rules = Vec::new();
        for verdict in &judgement.verdicts {
            let rule = &verdict.candidate.rule;
            let mut fault = verdict.fault.clone();
            if fault.as_ref().is_some_and(|why| why.code == error_code::UNAVAILABLE) {
                fault = context.admission.issuer(rule).fault().await.or(fault);
            }
            let suspended = verdict.candidate.suspended_at.map(|since| {
                certus_pki::Explain::explain(&certus_ca::Refusal::from(certus_ca::RuleRefusal::Suspended {
                    since,
                }))
            });
            let granted = verdict.matched.as_ref().ok();
            let differences = verdict.matched.clone().err().unwrap_or_default().into_iter();
            rules.push(v1::RuleVerdict {
                rule: rule.name.to_string(),
                fault: fault.or(suspended).as_ref().map(explanation_to_wire),
                differences: differences
                    .map(|one| v1::ClaimDifference {
                        claim: one.claim,
                        expected: one.expected,
                        actual: one.actual,
                    })
                    .collect(),
                node: granted
                    .map(|granted| {
                        SpiffeId { role: rule.role, id: granted.id.clone(), ..context.identity.clone() }
                            .to_string()
                    })
                    .unwrap_or_default(),
                names: granted
                    .into_iter()
                    .flat_map(|granted| &granted.names)
                    .map(ToString::to_string)
                    .collect(),
            });
        }
        let refusal = match judgement.choose(&wish) {
            Err(why) => Some(why),
            Ok((Candidate { rule, .. }, granted)) => {
                let node = SpiffeId { role: rule.role, id: granted.id.clone(), ..context.identity.clone() };
                let subject = TokenSubject {
                    issuer: rule.issuer.clone(),
                    sub: judgement.claims.registered.subject.clone(),
                };
                let (addresses, now) = (certus_ca::addresses_in(&judgement.claims), context.state.now());
                let refusal = context.state.read(|view| {
                    certus_ca::refusal_by_blocks(
                        view,
                        now,
                        &node,
                        (&subject, rule.login.is_some()),
                        &addresses,
                    )
                });
                refusal.map_err(|error| refuse(&error))?.as_ref().map(certus_pki::Explain::explain)
            }
        };
        Ok(v1::RuleTest { rules, refusal: refusal.as_ref().map(explanation_to_wire) })
    }

    /// Returns the origin of a node that a rule has admitted, and the lifetime that the rule gives now.
    pub(in crate::api) fn admission_of(
        &self,
        node: &SpiffeId,
    ) -> Result<Option<(v1::Admission, Option<Lifetime>)>, Status> {
        let read = self
            .context
            .state
            .read(|view| Ok(certus_ca::admission(view, node)?.zip(certus_ca::cluster(view)?)));
        let Some((admission, cluster)) = read.map_err(|error| refuse(&error))? else { return Ok(None) };
        let candidates = self.context.admission.candidates().map_err(|error| refuse(&error))?;
        let account = admission.subject.sub.split(':').skip(2);
        let own = candidates.iter().find(|one| match &admission.rule {
            Some(name) => one.version.is_some() && one.rule.name == *name,
            None => {
                one.version.is_none()
                    && one.rule.claims.iter().map(|(_, value)| value.as_str()).eq(account.clone())
            }
        });
        let converted = v1::Admission {
            rule: admission.rule.as_ref().map(ToString::to_string).unwrap_or_default(),
            may_renew: own.is_some_and(|one| one.suspended_at.is_none()),
            issuer: admission.subject.issuer.clone(),
            subject: admission.subject.sub.clone(),
        };
        Ok(Some((converted, own.map(|one| one.rule.lifetime_in(&cluster)))))
    }
}

fn from_wire(rule: v1::AdmissionRule, own: &SpiffeId) -> Result<AdmissionRule, Malformed> {
    let given = |secs: u32| (secs > 0).then(|| Lifetime::from_secs(secs));
    let has_default_audience = rule.audience.is_empty() && rule.issuer != AdmissionRule::KUBERNETES;
    Ok(AdmissionRule {
        name: parsed("name", &rule.name)?,
        issuer: rule.issuer,
        roots: rule.roots,
        keys: rule.keys,
        audience: if has_default_audience { own.cluster.uri() } else { rule.audience },
        login: rule.for_people.then_some(Login { client_secret: rule.client_secret, scopes: rule.scopes }),
        claims: rule.claims.into_iter().map(|claim| (claim.name, claim.value)).collect(),
        token_lifetime_max: given(rule.token_lifetime_max_secs).unwrap_or(defaults::RULE_TOKEN_LIFETIME_MAX),
        role: parsed("role", &rule.role)?,
        grant: parsed("grant", &rule.grant)?,
        id: rule.id,
        names: rule.names,
        lifetime: given(rule.lifetime_secs),
    })
}

fn to_wire(rule: AdmissionRule) -> v1::AdmissionRule {
    let for_people = rule.login.is_some();
    let Login { client_secret, scopes } = rule.login.unwrap_or_default();
    v1::AdmissionRule {
        name: rule.name.to_string(),
        issuer: rule.issuer,
        roots: rule.roots,
        keys: rule.keys,
        audience: rule.audience,
        for_people,
        client_secret,
        scopes,
        claims: rule.claims.into_iter().map(|(name, value)| v1::Claim { name, value }).collect(),
        token_lifetime_max_secs: rule.token_lifetime_max.secs(),
        role: rule.role.to_string(),
        grant: rule.grant.to_string(),
        id: rule.id,
        names: rule.names,
        ..Default::default()
    }
}
