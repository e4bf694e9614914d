//! Adds, lists and tests the rules that admit nodes by their tokens.

use std::collections::BTreeMap;

use certus_ca::{
    AddressClaims, AdmissionRule, Candidate, Command, Condition, CreateToken, GroupMapping, LifeCycleCommand,
    Login, NoRule, Reach, RuleIssuer, TokenSubject, Wish,
};
use certus_pki::{ClusterName, Diagnostic, Lifetime, Role, SpiffeId, UnixTime, defaults, error_code};
use certus_server_core::issuing::admission::Proof;
use certus_sources::oidc::Redirect;
use certus_wire::status::explanation_to_wire;
use certus_wire::{Malformed, parsed, v1};
use tonic::Status;
use tracing::info;

use super::Cluster;
use super::outstanding::names;
use crate::admit::{self, Tested, optional_id};
use crate::api::refuse;

impl Cluster {
    pub(super) async fn add_rule(
        &self,
        request: v1::SetRuleRequest,
        by: SpiffeId,
    ) -> Result<v1::AdmissionRule, Status> {
        let (rule, _) = self.checked_rule(&request, true).await.map_err(refuse)?;
        let name = rule.name.clone();
        let commands =
            match request.rule.map(|rule| rule.version).filter(|version| request.replace && *version > 0) {
                Some(version) => {
                    self.amending(certus_ca::Amendment::Rule { rule: Box::new(rule), version }, &by).await?
                }
                None => {
                    vec![LifeCycleCommand::SetRule { rule, replace: request.replace, by: by.clone() }.into()]
                }
            };
        self.use_safe_defaults(&commands, false).await?;
        self.amend(&commands).await?;
        info!(rule = %name, %by, "a join rule was set");
        Ok(self.rules().await?.into_iter().find(|rule| rule.name == name.as_str()).unwrap_or_default())
    }

    /// Returns the rule if this manager can use it. With `may_call`, it reads the keys of the identity provider.
    pub(super) async fn checked_rule(
        &self,
        request: &v1::SetRuleRequest,
        may_call: bool,
    ) -> Result<(AdmissionRule, Reach), Diagnostic> {
        let context = &self.context;
        let (rule, reach) = checked(request, &context.identity.cluster)?;
        if rule.is_for_pods() && context.admission.pods.get().is_none() {
            let why =
                Diagnostic::new(error_code::CONFIGURATION, "this manager has no keys for the tokens of pods");
            return Err(why.hint("run the managers with `certus kubernetes manager`, or start each with --service-account-keys"));
        }
        // A typing error would otherwise show only at the first join.
        if may_call
            && !rule.is_for_pods()
            && rule.keys.is_none()
            && let Some(why) = context.admission.issuer(&rule).fault().await
        {
            let message = format!("the identity provider's keys cannot be read: {}", why.message);
            let why = Diagnostic { code: error_code::CONFIGURATION, message, ..why };
            return Err(why.hint("--issuer must be exactly the claim `iss`. --issuer-roots names the roots of a private server, and --keys a fixed JWK set"));
        }
        Ok((rule, reach))
    }

    /// Returns the command for a token that hands its id over to `subject`.
    pub(super) fn hand_over(
        &self,
        create: CreateToken,
        v1::TokenSubject { issuer, subject: sub }: v1::TokenSubject,
    ) -> Result<Command, Status> {
        let rules = self.context.admission.candidates()?;
        if !rules.iter().any(|one| one.rule.issuer.as_str() == issuer && one.rule.role == create.role) {
            let why = Diagnostic::new(
                error_code::UNKNOWN_RULE,
                format!("no join rule for this identity provider has the role {}", create.role),
            );
            return Err(refuse(why.hint(
                "compare --issuer and --role with `certus admit list`; the issuer of pods is `kubernetes`",
            )));
        }
        Ok(LifeCycleCommand::HandOver { create, subject: TokenSubject { issuer, sub } }.into())
    }

    /// Returns the rules on record, then those in this manager's options.
    pub(super) async fn rules(&self) -> Result<Vec<v1::AdmissionRule>, Status> {
        let context = &self.context;
        let now = context.state.now();
        let connected = context.view.connected_everywhere().await;
        let read = context.state.scan(|view| {
            let mut admitted = Vec::new();
            for (node, admission) in certus_ca::admitted(view)? {
                let is_there = connected.contains_key(&node.identity) || node.identity.role == Role::Client;
                if is_there && certus_ca::cert(view, &node.newest)?.is_some_and(|cert| cert.is_live(now)) {
                    admitted.push((node.identity.id, admission));
                }
            }
            let records = certus_ca::admission_rules(view)?;
            let needed = records
                .iter()
                .map(|record| Ok((record.version, certus_ca::address_claims(view, &record.rule)?)));
            let needed = needed.collect::<Result<BTreeMap<_, _>, _>>()?;
            Ok((certus_ca::cluster_state(view)?, records, admitted, needed))
        });
        let (cluster, records, admitted, needed) = read?;
        let listed = context.admission.candidates_of(records.clone()).into_iter().map(|candidate| {
            let rule = candidate.rule;
            let record = records.iter().find(|record| Some(record.version) == candidate.version);
            let account: Vec<String> = rule.claims.iter().map(Condition::expected).collect();
            let account = format!("system:serviceaccount:{}", account.join(":"));
            let is_by_it = |admission: &certus_ca::Admission| match record {
                Some(_) => admission.rule.as_ref() == Some(&rule.name),
                None => admission.rule.is_none() && admission.subject.sub == account,
            };
            let own: Vec<_> = admitted.iter().filter(|(_, admission)| is_by_it(admission)).collect();
            let needed = candidate.version.and_then(|version| needed.get(&version));
            v1::AdmissionRule {
                needed_claims: needed.iter().flat_map(|claims| claims.names()).map(str::to_owned).collect(),
                by: record.map(|record| record.by.to_string()).unwrap_or_default(),
                version: candidate.version.unwrap_or_default(),
                has_own_lifetime: rule.lifetime.is_some(),
                set_at: record.map_or(0, |record| record.set_at.secs()),
                suspended_at: candidate.suspended_at.map(UnixTime::secs),
                admitted: Some(names(&own, |(id, _)| id.to_string())),
                lifetime_secs: cluster.as_ref().map_or(0, |cluster| rule.lifetime_in(cluster).secs()),
                ..to_wire(rule)
            }
        });
        Ok(listed.collect())
    }

    /// Tries to read the keys of each issuer, and returns the failures.
    pub(super) async fn issuer_faults(&self) -> Result<Vec<v1::Explanation>, Status> {
        let admission = &self.context.admission;
        let candidates = admission.candidates()?;
        let mut by_issuer: BTreeMap<_, Vec<&AdmissionRule>> = BTreeMap::new();
        for Candidate { rule, .. } in
            candidates.iter().filter(|one| !one.rule.is_for_pods() && one.rule.keys.is_none())
        {
            by_issuer.entry((rule.issuer.as_str(), &rule.roots)).or_default().push(rule);
        }
        let mut checks = tokio::task::JoinSet::new();
        for ((url, _), rules) in by_issuer {
            let issuer = admission.issuer(rules[0]);
            let why = Diagnostic::new(error_code::UNAVAILABLE, format!("manager {} cannot read the keys of {url}", self.context.identity.id))
                .fact("rules", Vec::from_iter(rules.iter().map(|rule| rule.name.as_str())).join(", "))
                .hint("check the identity provider, and that the manager can reach it. Until then the manager verifies JWTs only with the keys that it has read since its start");
            checks
                .spawn(async move { Some(explanation_to_wire(&why.fact("because", issuer.fault().await?))) });
        }
        Ok(checks.join_all().await.into_iter().flatten().collect())
    }

    pub(super) async fn test_token(&self, request: v1::TestRulesRequest) -> Result<v1::RuleTest, Status> {
        let context = &self.context;
        let token = zeroize::Zeroizing::new(request.token);
        let rule = optional_id("rule", &request.rule)?;
        let roles = match request.role.as_str() {
            "" => vec![Role::Worker, Role::Client],
            role => vec![parsed("role", role)?],
        };
        let wish = |role| Wish { rule: rule.as_ref(), ..Wish::of(role) };
        let candidates = context.admission.candidates()?;
        let judgement = context.admission.judge(Proof::of(&token), &candidates).await.map_err(refuse)?;
        let mut test =
            v1::RuleTest { rules: self.verdicts(&judgement.verdicts).await, ..v1::RuleTest::default() };
        for wish in roles.into_iter().map(wish) {
            let choice = certus_ca::choose(&judgement.verdicts, &wish);
            match admit::test(context, &judgement, &wish).await {
                Ok(tested) => {
                    let chosen = choice.map(|(one, _)| one.rule.name.to_string()).unwrap_or_default();
                    return Ok(v1::RuleTest {
                        refusal: None,
                        chosen,
                        only_renews: tested == Tested::OnlyRenews,
                        ..test
                    });
                }
                Err(_) if test.refusal.is_some() && matches!(choice, Err(NoRule::OtherRole(_))) => {}
                Err(why) => test.refusal = Some(explanation_to_wire(&why)),
            }
        }
        Ok(test)
    }

    async fn verdicts(&self, verdicts: &[certus_ca::Verdict]) -> Vec<v1::RuleVerdict> {
        let context = &self.context;
        let mut rules = Vec::new();
        for verdict in verdicts {
            let rule = &verdict.candidate.rule;
            let mut fault = verdict.fault.clone();
            if fault.as_ref().is_some_and(|why| why.code == error_code::UNAVAILABLE) {
                fault = context.admission.issuer(rule).fault().await.or(fault);
            }
            let suspended = verdict.candidate.suspended_at.filter(|_| verdict.matched.is_ok()).map(|since| {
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
                        let node =
                            SpiffeId { role: rule.role, id: granted.id.clone(), ..context.identity.clone() };
                        format!("{node}{}", if granted.is_shared { AdmissionRule::SHARED } else { "" })
                    })
                    .unwrap_or_default(),
                names: granted
                    .into_iter()
                    .flat_map(|granted| &granted.names)
                    .map(ToString::to_string)
                    .collect(),
            });
        }
        rules
    }

    /// Returns the origin of a node that a rule has admitted, and the lifetime that the rule gives now.
    pub(in crate::api) fn admission_of(
        &self,
        node: &SpiffeId,
    ) -> Result<Option<(v1::Admission, Option<Lifetime>)>, Status> {
        let read = self
            .context
            .state
            .read(|view| Ok(certus_ca::admission(view, node)?.zip(certus_ca::cluster_state(view)?)));
        let Some((admission, cluster)) = read? else { return Ok(None) };
        let candidates = self.context.admission.candidates()?;
        let account = admission.subject.sub.split(':').skip(2);
        let own = candidates.iter().find(|one| match &admission.rule {
            Some(name) => one.version.is_some() && one.rule.name == *name,
            None => {
                one.version.is_none() && one.rule.claims.iter().map(Condition::expected).eq(account.clone())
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

/// Checks a rule as a manager of `cluster` does, and returns whom it admits. With `force`, a rule that seems to admit
/// everybody has an unknown reach.
///
/// # Errors
/// The rule is malformed, or admits everybody.
pub fn reach_of(request: &v1::SetRuleRequest, cluster: &ClusterName) -> Result<Reach, Diagnostic> {
    checked(request, cluster).map(|(_, reach)| reach)
}

fn checked(
    request: &v1::SetRuleRequest,
    cluster: &ClusterName,
) -> Result<(AdmissionRule, Reach), Diagnostic> {
    let rule = from_wire(request.rule.clone().unwrap_or_default(), cluster)?;
    certus_ca::check_rule(&rule)?;
    for uri in rule.login.iter().flat_map(|login| &login.redirects) {
        let invalid = |form| {
            Diagnostic::new(error_code::USAGE, format!("a redirect URI of the rule is not valid: {form}"))
        };
        uri.parse::<Redirect>().map_err(|form| invalid(form).fact("actual", uri))?;
    }
    let reach =
        certus_ca::check_reach(&rule).or_else(|why| request.force.then_some(Reach::Unknown).ok_or(why))?;
    Ok((rule, reach))
}

pub(super) fn from_wire(rule: v1::AdmissionRule, cluster: &ClusterName) -> Result<AdmissionRule, Malformed> {
    let given = |secs: u32| (secs > 0).then(|| Lifetime::from_secs(secs));
    let text = |text: String| (!text.is_empty()).then_some(text);
    let condition = |claim: v1::Claim| Condition {
        claim: claim.name,
        values: [vec![claim.value], claim.alternatives].concat(),
    };
    let group = |v1::GroupMapping { name, claim, value }| {
        Ok(GroupMapping {
            name: parsed("group", &name)?,
            condition: Condition { claim, values: vec![value] },
        })
    };
    let address_claims =
        rule.address_claims.iter().map(|name| address_claim(name)).collect::<Result<Vec<_>, _>>()?;
    let issuer = RuleIssuer::from(rule.issuer.as_str());
    let has_default_audience = rule.audience.is_empty() && issuer != RuleIssuer::Pods;
    Ok(AdmissionRule {
        name: parsed("name", &rule.name)?,
        issuer,
        roots: text(rule.roots),
        keys: text(rule.keys),
        audience: if has_default_audience { cluster.uri() } else { rule.audience },
        login: rule.for_people.then_some(Login {
            client_secret: rule.client_secret,
            scopes: rule.scopes,
            redirects: rule.redirects,
            address_claims: address_claims.into_iter().reduce(AddressClaims::with),
            has_all_user_names: false,
        }),
        claims: rule.claims.into_iter().map(condition).collect(),
        token_lifetime_max: given(rule.token_lifetime_max_secs).unwrap_or(defaults::RULE_TOKEN_LIFETIME_MAX),
        role: parsed("role", &rule.role)?,
        grant: parsed("grant", &rule.grant)?,
        id: text(rule.id),
        names: rule.names,
        groups: rule.groups.into_iter().map(group).collect::<Result<_, Malformed>>()?,
        lifetime: given(rule.lifetime_secs),
    })
}

/// The address claim of a rule that requires none.
const NO_CLAIM: &str = "none";

fn address_claim(name: &str) -> Result<AddressClaims, Malformed> {
    let mut known = AddressClaims::NAMED.into_iter().chain([(NO_CLAIM, AddressClaims::NONE)]);
    let unknown =
        || Malformed::Field { field: "address_claims", why: "no such claim has addresses".to_owned() };
    known.find(|(own, _)| *own == name).map(|(_, claim)| claim).ok_or_else(unknown)
}

pub(super) fn to_wire(rule: AdmissionRule) -> v1::AdmissionRule {
    let for_people = rule.login.is_some();
    let Login { client_secret, scopes, redirects, address_claims, .. } = rule.login.unwrap_or_default();
    let address_claims = match address_claims {
        Some(AddressClaims::NONE) => vec![NO_CLAIM],
        named => named.map(AddressClaims::names).unwrap_or_default(),
    };
    let groups = rule.groups.into_iter().flat_map(|GroupMapping { name, condition }| {
        let group =
            move |value| v1::GroupMapping { name: name.to_string(), claim: condition.claim.clone(), value };
        condition.values.into_iter().map(group)
    });
    let claim = |Condition { claim, values }| {
        let mut values = values.into_iter();
        v1::Claim { name: claim, value: values.next().unwrap_or_default(), alternatives: values.collect() }
    };
    v1::AdmissionRule {
        name: rule.name.to_string(),
        issuer: rule.issuer.as_str().to_owned(),
        roots: rule.roots.unwrap_or_default(),
        keys: rule.keys.unwrap_or_default(),
        audience: rule.audience,
        for_people,
        client_secret,
        scopes,
        redirects,
        address_claims: address_claims.into_iter().map(str::to_owned).collect(),
        groups: groups.collect(),
        claims: rule.claims.into_iter().map(claim).collect(),
        token_lifetime_max_secs: rule.token_lifetime_max.secs(),
        role: rule.role.to_string(),
        grant: rule.grant.to_string(),
        id: rule.id.unwrap_or_default(),
        names: rule.names,
        ..Default::default()
    }
}
