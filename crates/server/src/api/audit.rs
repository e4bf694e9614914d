//! The cluster's audit records, converted to protocol messages.

mod life_cycle;

use certus_ca::store::{StoreError, View};
use certus_ca::{
    AuditRecord, AuthorizationOutcome, Event, LifeCycleEvent, ServiceEvent, ServiceHolder, Setting, TokenName,
};
use certus_pki::{CertId, Diagnostic, Directive, Grant, SpiffeId, UnixTime};
use certus_wire::v1;

use super::cluster::Cluster;
use super::page::page_of;
use crate::archive::audit::{self, AuditPage};
use crate::archive::files::Files;

impl Cluster {
    pub(super) fn audit(&self, request: &v1::ListAuditRequest) -> Result<v1::AuditList, Diagnostic> {
        let (_, limit) = page_of(&request.after, request.limit);
        // A cursor is the number of the last record that was sent.
        let cursor = request.after.first_chunk().map(|number| u64::from_be_bytes(*number));
        self.context.state.scan(|view| {
            let end = certus_ca::audit_end(view)?.map(|(number, hash)| (number, hash.as_bytes().to_vec()));
            let (last_number, last_hash) = end.unwrap_or_default();
            let (after, skipped) = match (request.after_number, request.last, cursor, request.since) {
                (Some(number), ..) | (None, 0, Some(number), _) => (number, 0),
                (None, 0, None, None) => (0, 0),
                (None, 0, None, Some(since)) => {
                    let older = certus_ca::archive::audit_records_before(view, UnixTime::from_secs(since))?;
                    (older, older)
                }
                (None, last, ..) => (last_number.saturating_sub(last), 0),
            };
            let AuditPage { absent_through, records, has_more } =
                match audit::page(view, &Files::of(&self.context.dir), after, limit) {
                    Ok(page) => page,
                    Err(why) => return Ok(Err(why)),
                };
            let next = records.last().filter(|_| has_more).map(|last| last.number.to_be_bytes().to_vec());
            let (entries, next) = (entries(view, records)?, next.unwrap_or_default());
            Ok(Ok(v1::AuditList { entries, next, last_number, last_hash, skipped, absent_through }))
        })?
    }
}

/// Converts audit records.
pub(crate) fn entries(view: &dyn View, records: Vec<AuditRecord>) -> Result<Vec<v1::AuditEntry>, StoreError> {
    records.iter().map(|record| Ok(entry(record, subject_of(view, record)?))).collect()
}

/// Looks up the subject of a record that has only a member number, an issuer's key or a serial.
fn subject_of(view: &dyn View, record: &AuditRecord) -> Result<life_cycle::Facts, StoreError> {
    let (node, names) = match &record.event {
        Event::IssuersDistrusted { member } => {
            let manager =
                certus_ca::all_managers(view)?.into_iter().find(|manager| manager.member == *member);
            (manager.map(|manager| manager.node), Vec::new())
        }
        Event::LifeCycle(LifeCycleEvent::IssuerEnded { issuer, .. }) => {
            let found =
                certus_ca::all_issuers(view, record.at)?.into_iter().find(|one| one.key_hash == *issuer);
            (found.and_then(|one| one.manager), Vec::new())
        }
        Event::CertRevoked { cert, .. }
        | Event::Service(ServiceEvent::CertRevoked { cert, .. } | ServiceEvent::RenewalRequested { cert }) => {
            match certus_ca::service_cert(view, cert)? {
                Some(record) => record.owner(),
                None => (certus_ca::cert(view, cert)?.map(|record| record.node), Vec::new()),
            }
        }
        _ => (None, Vec::new()),
    };
    Ok(life_cycle::owner(&node, &names))
}

fn entry(record: &AuditRecord, subject: life_cycle::Facts) -> v1::AuditEntry {
    let (event, facts) = describe(&record.event);
    let facts = subject.into_iter().chain(facts);
    let fact = |(label, value): (&str, String)| v1::Fact { label: label.to_owned(), value };
    v1::AuditEntry {
        number: record.number,
        at: record.at.secs(),
        by: record.by.as_ref().map(ToString::to_string).unwrap_or_default(),
        from: record.from.map(|address| address.to_string()).unwrap_or_default(),
        event: event.to_owned(),
        facts: facts.map(fact).collect(),
        refused: record.refused.map(|code| code.number().into()),
        previous: record.previous.as_bytes().to_vec(),
        hash: certus_ca::audit_hash(record).as_bytes().to_vec(),
    }
}

/// Returns the stable name of an event, and its facts.
fn describe(event: &Event) -> (&'static str, Vec<(&'static str, String)>) {
    let serial = |cert: &CertId| ("certificate", cert.serial.to_string());
    let node = |node: &SpiffeId| ("node", node.to_string());
    match event {
        Event::Initialised { cluster, root } => {
            ("cluster_founded", vec![("cluster", cluster.to_string()), ("root", root.to_string())])
        }
        Event::TokenCreated { token, role, id, grant, uses } => {
            let mut facts = vec![("token", token.to_string()), ("role", role.to_string())];
            facts.extend(id.as_ref().map(|id| ("id", id.to_string())));
            if *grant != Grant::None {
                facts.push(("grant", grant.to_string()));
            }
            facts.push(("uses", uses.to_string()));
            ("token_created", facts)
        }
        Event::TokenRevoked { token } => ("token_revoked", vec![("token", token.to_string())]),
        Event::Joined { node: who, token, cert, replaced } => {
            let mut facts = vec![node(who), ("token", token.to_string()), serial(cert)];
            if *replaced > 0 {
                facts.push(("certificates revoked with it", replaced.to_string()));
            }
            ("node_joined", facts)
        }
        Event::Renewed { from, cert } => {
            let mut facts = vec![("with", from.serial.to_string())];
            facts.extend(cert.as_ref().map(serial));
            ("node_renewed", facts)
        }
        Event::NodeRevoked { node: who, reason } => {
            ("node_revoked", vec![node(who), ("reason", reason.to_string())])
        }
        Event::CertRevoked { cert, reason } => {
            ("certificate_revoked", vec![serial(cert), ("reason", reason.to_string())])
        }
        Event::ManagerRegistered { node: who, member } => {
            ("manager_joined", vec![node(who), ("member", member.to_string())])
        }
        Event::ManagerAddressSet { node: who } => ("manager_moved", vec![node(who)]),
        Event::ManagerPromoted { node: who } => ("manager_promoted", vec![node(who)]),
        Event::ManagerRemoved { node: who, compromised } => {
            ("manager_removed", vec![node(who), ("compromised", compromised.to_string())])
        }
        Event::IssuersDistrusted { member } => ("issuers_distrusted", vec![("member", member.to_string())]),
        Event::Directed { node: who, directive } => {
            let name = match directive {
                Directive::RenewNow => "renew now",
                Directive::Removed => "removed",
            };
            ("node_directed", vec![node(who), ("order", name.to_owned())])
        }
        Event::IssuerAdded { fingerprint } => {
            ("issuer_added", vec![("fingerprint", fingerprint.to_string())])
        }
        Event::RootTakenOffline { root } => ("root_taken_offline", vec![("root", root.to_string())]),
        Event::RootBroughtOnline { root } => ("root_brought_online", vec![("root", root.to_string())]),
        Event::RootReplaced { from, to, compromised } => {
            let reason = if *compromised { "compromised" } else { "planned" };
            let roots =
                vec![("from", from.to_string()), ("to", to.to_string()), ("reason", reason.to_owned())];
            ("root_replaced", roots)
        }
        Event::RootRotationFinished { root } => ("root_rotation_finished", vec![("root", root.to_string())]),
        Event::RootRotationUndone { root } => ("root_rotation_undone", vec![("root", root.to_string())]),
        Event::RenewedAfterExpiry { from, cert, expired_at } => {
            let facts =
                vec![("with", from.serial.to_string()), serial(cert), ("expired", expired_at.to_string())];
            ("node_renewed_after_expiry", facts)
        }
        Event::PolicyChanged { recover_within, forget_after } => (
            "policy_changed",
            vec![Setting::RecoverWithin(*recover_within).fact(), Setting::ForgetAfter(*forget_after).fact()],
        ),
        Event::PolicySet(settings) => ("policy_changed", settings.iter().map(Setting::fact).collect()),
        Event::PublicUrlChanged { url } => {
            ("public_url_changed", vec![Setting::PublicUrl(url.clone()).fact()])
        }
        Event::GrantChanged { node: who, grant } => {
            ("grant_changed", vec![node(who), ("grant", grant.to_string())])
        }
        Event::CaAdopted { root, certs } => {
            ("ca_adopted", vec![("root", root.to_string()), ("certificates", certs.to_string())])
        }
        Event::AdoptedListPublished { ca, has_key } => {
            let key = if *has_key { "in the cluster" } else { "elsewhere" };
            ("adopted_list_published", vec![("ca", ca.to_string()), ("key", key.to_owned())])
        }
        Event::AdoptedCaDistrusted { root } => {
            ("adopted_ca_distrusted", root.iter().map(|root| ("root", root.to_string())).collect())
        }
        Event::Restored { made_at, from, to, tokens } => {
            let epochs = epochs(from, to);
            let made = ("backup of", UnixTime::to_string(made_at));
            ("cluster_restored", vec![made, epochs, ("tokens voided", tokens.to_string())])
        }
        Event::Recovered { from, to } => ("cluster_recovered", vec![epochs(from, to)]),
        Event::FeatureUsed { feature } => ("feature_used", vec![("feature", feature.clone())]),
        Event::Resumed { from, to } => ("manager_resumed", vec![epochs(from, to)]),
        Event::Service(event) => describe_service(event),
        Event::LifeCycle(event) => life_cycle::describe(event),
        Event::UnrecordedRevoked { cert, node: who, reason } => {
            ("unknown_certificate_revoked", vec![serial(cert), node(who), ("reason", reason.to_string())])
        }
    }
}

/// Returns the name and the facts of an event about services.
fn describe_service(event: &ServiceEvent) -> (&'static str, Vec<(&'static str, String)>) {
    let serial = |cert: &CertId| ("certificate", cert.serial.to_string());
    let account = |account: &certus_ca::AccountId| ("account", account.to_string());
    let name = |name: &certus_pki::San| ("name", name.to_string());
    match event {
        ServiceEvent::TokenCreated { token, names, proven } => {
            let names: Vec<String> = names.iter().map(ToString::to_string).collect();
            let facts = vec![("token", token.to_string()), ("names", names.join(", "))];
            ("service_token_created", [facts, vec![("proven", proven.to_string())]].concat())
        }
        ServiceEvent::TokenCreatedWith { token, names, proven, options, until_revoked } => {
            let names: Vec<String> =
                TokenName::join(names, &options.ranges).iter().map(ToString::to_string).collect();
            let facts = vec![
                ("token", token.to_string()),
                ("names", names.join(", ")),
                ("proven", proven.to_string()),
                ("secret url", options.has_secret_url.to_string()),
                ("until revoked", until_revoked.to_string()),
            ];
            ("service_token_created", facts)
        }
        ServiceEvent::IssuerAdded { fingerprint } => {
            ("service_issuer_added", vec![("fingerprint", fingerprint.to_string())])
        }
        ServiceEvent::AccountCreated { token, account: created } => {
            let mut facts = vec![("token", token.to_string())];
            facts.extend(created.as_ref().map(account));
            ("account_created", facts)
        }
        ServiceEvent::AccountChanged { account: who } => ("account_changed", vec![account(who)]),
        ServiceEvent::AccountDeactivated { account: who } => ("account_deactivated", vec![account(who)]),
        ServiceEvent::NameChecked { account: who, name: checked, proven } => {
            let facts = vec![account(who), name(checked)];
            (if *proven { "name_proven" } else { "name_not_proven" }, facts)
        }
        ServiceEvent::AuthorizationDecided { account: who, name: checked, outcome } => {
            let (event, facts) = match outcome.clone() {
                AuthorizationOutcome::Proven { challenge, .. } => {
                    ("name_proven", vec![("challenge", challenge)])
                }
                AuthorizationOutcome::Failed { challenge, why, .. } => {
                    ("name_not_proven", vec![("challenge", challenge), ("why", why)])
                }
                AuthorizationOutcome::Deactivated => ("authorization_deactivated", Vec::new()),
            };
            (event, [vec![account(who), name(checked)], facts].concat())
        }
        ServiceEvent::CertIssued { holder, name: first, cert } => {
            let mut facts = match holder {
                ServiceHolder::Account { account: who, .. } => vec![account(who)],
                ServiceHolder::Manager(manager) => vec![("node", manager.to_string())],
                ServiceHolder::Pod { pod, service_account } => {
                    vec![("pod", pod.clone()), ("service_account", service_account.clone())]
                }
                ServiceHolder::Program { node, entry } => {
                    vec![("node", node.to_string()), ("program", entry.clone())]
                }
                ServiceHolder::Workload { node, workload } => {
                    vec![("node", node.to_string()), ("workload", workload.to_string())]
                }
                ServiceHolder::Manual { subject, .. } => {
                    vec![(
                        "subject",
                        certus_pki::Subject::from_der(subject)
                            .map(|subject| subject.to_string())
                            .unwrap_or_default(),
                    )]
                }
            };
            facts.extend(first.as_ref().map(name));
            facts.extend(cert.as_ref().map(serial));
            ("service_certificate_issued", facts)
        }
        ServiceEvent::WorkloadAllowed { workload, nodes } => {
            ("workload_allowed", vec![("workload", workload.to_string()), ("on", nodes.join(", "))])
        }
        ServiceEvent::RulesConfirmed { unchanged_since } => {
            ("workload_rules_confirmed", vec![("unchanged_since", unchanged_since.to_string())])
        }
        ServiceEvent::WorkloadForbidden { workload, nodes } => {
            let on = (!nodes.is_empty()).then(|| ("on", nodes.join(", ")));
            ("workload_forbidden", [("workload", workload.to_string())].into_iter().chain(on).collect())
        }
        ServiceEvent::RenewalRequested { cert } => ("service_renewal_requested", vec![serial(cert)]),
        ServiceEvent::CertRevoked { cert, account: who, reason } => {
            let mut facts = vec![serial(cert), ("reason", reason.to_string())];
            facts.extend(who.as_ref().map(account));
            ("service_certificate_revoked", facts)
        }
    }
}

fn epochs(from: &certus_pki::Epoch, to: &certus_pki::Epoch) -> (&'static str, String) {
    ("epoch", format!("{from} to {to}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn the_filter_offers_exactly_the_events_that_are_written() {
        let source = [include_str!("audit.rs"), include_str!("audit/life_cycle.rs")];
        let product = source.map(|file| file.split("#[cfg(test)]").next().unwrap());
        let literals = product.iter().flat_map(|file| file.split('"').skip(1).step_by(2));
        let labels = ["unchanged_since", "service_account", "all_user_names"];
        let events =
            BTreeSet::from_iter(literals.filter(|text| text.contains('_') && !labels.contains(text)));
        assert_eq!(Vec::from_iter(events), certus_client::view::audit::EVENTS);
    }
}
