//! Describes the audit records of the feature `life-cycle`.

use certus_ca::{
    Block, BlockTarget, Event, LifeCycleEvent, Selection, ServiceEvent, Setting, Suspendable, Terms,
    TokenName,
};
use certus_pki::TokenId;

pub(super) type Facts = Vec<(&'static str, String)>;

/// Returns the name of an event, and its facts.
pub(super) fn describe(event: &LifeCycleEvent) -> (&'static str, Facts) {
    match event {
        LifeCycleEvent::WithdrawalRecovered { entry, reporter } => (
            "withdrawal_recovered",
            vec![
                ("withdrawal", entry.withdrawal.to_string()),
                ("made", entry.at.to_string()),
                ("returned by", reporter.to_string()),
            ],
        ),
        LifeCycleEvent::WitnessRecorded { node, receipts } => {
            ("journal_returned", [fact("node", node), vec![("receipts", receipts.to_string())]].concat())
        }
        LifeCycleEvent::ReportRecorded { node, withdrawals } => (
            "withdrawals_reported",
            vec![("node", node.to_string()), ("withdrawals", withdrawals.to_string())],
        ),
        LifeCycleEvent::RestoreApproved => ("restore_approved", Vec::new()),
        LifeCycleEvent::OperatorsHeld { except } => {
            ("operators_held", except.iter().map(|one| ("except", one.to_string())).collect())
        }
        LifeCycleEvent::AdminConfirmed { node } => ("admin_confirmed", vec![("node", node.to_string())]),
        LifeCycleEvent::TimeSetBack { from } => ("time_set_back", vec![("from", from.to_string())]),
        LifeCycleEvent::StepEnded { name, is_skipped } => {
            (if *is_skipped { "step_skipped" } else { "step_done" }, vec![("step", name.clone())])
        }
        LifeCycleEvent::DataUnconfirmed { after, since } => {
            ("data_unconfirmed", vec![("revision", after.to_string()), ("since", since.to_string())])
        }
        LifeCycleEvent::RootDoubted => ("root_doubted", Vec::new()),
        LifeCycleEvent::DrillBegun => ("drill_begun", Vec::new()),
        LifeCycleEvent::IssuerEnded { issuer, distrusted } => (
            if *distrusted { "issuer_distrusted" } else { "issuer_retired" },
            vec![("issuer", issuer.to_string())],
        ),
        LifeCycleEvent::CompromiseReported { node } => {
            ("compromise_reported", vec![("node", node.to_string())])
        }
        LifeCycleEvent::AccountsConfirmed { account, unchanged_since } => (
            "accounts_confirmed",
            [fact("account", account), fact("unchanged since", unchanged_since)].concat(),
        ),
        LifeCycleEvent::Forgotten { node } => ("node_forgotten", vec![("node", node.to_string())]),
        LifeCycleEvent::TermsChanged { token, terms, names } => {
            token_changed(token, terms, &TokenName::join(names, &[]))
        }
        LifeCycleEvent::TermsAndRangesChanged { token, terms, names, ranges } => {
            token_changed(token, terms, &TokenName::join(names, ranges))
        }
        LifeCycleEvent::SettingsChanged { leaf_lifetime, issuer_lifetime, operator_lifetime, key_type } => {
            let mut settings =
                vec![Setting::LeafLifetime(*leaf_lifetime), Setting::IssuerLifetime(*issuer_lifetime)];
            settings.extend(operator_lifetime.map(Some).map(Setting::OperatorLifetime));
            settings.extend(key_type.map(Setting::KeyType));
            ("settings_changed", settings.iter().map(Setting::fact).collect())
        }
        LifeCycleEvent::AllRevoked { selection, reason, certs } => (
            "holders_revoked",
            vec![selected(*selection), ("reason", reason.to_string()), ("certificates", certs.to_string())],
        ),
        LifeCycleEvent::AllAskedToRenew { selection } => ("holders_directed", vec![selected(*selection)]),
        LifeCycleEvent::ChainRecorded { subject, serial, grant } => {
            let facts = vec![("holder", subject.clone()), ("grant", grant.to_string())];
            ("certificate_recorded", [facts, fact("serial", serial)].concat())
        }
        LifeCycleEvent::ChainRevoked { subject, serial, reason } => {
            let facts = vec![("holder", subject.clone()), ("reason", reason.to_string())];
            ("unrecorded_certificate_revoked", [facts, fact("serial", serial)].concat())
        }
        LifeCycleEvent::KeptConfirmed { revocations, issuers } => {
            let serials = revocations.iter().map(|serial| ("serial", serial.to_string()));
            (
                "node_reports_confirmed",
                serials.chain(issuers.iter().map(|issuer| ("issuer", issuer.to_string()))).collect(),
            )
        }
        LifeCycleEvent::NodeSubjectSet { has_role } => {
            ("node_subject_set", vec![Setting::RoleInSubject(*has_role).fact()])
        }
        LifeCycleEvent::WebhookChanged { is_set: true } => ("webhook_set", Vec::new()),
        LifeCycleEvent::WebhookChanged { is_set: false } => ("webhook_removed", Vec::new()),
        LifeCycleEvent::RootSigned { root, signer, serial } => {
            let mut facts = vec![("root", root.to_string()), ("signer", signer.clone())];
            facts.extend(serial.map(|serial| ("serial", serial.to_string())));
            ("root_signed", facts)
        }
        LifeCycleEvent::RootSignatureRemoved => ("root_signature_removed", Vec::new()),
        LifeCycleEvent::SignatureValidityChanged => ("root_signature_validity_changed", Vec::new()),
        LifeCycleEvent::RootPlaced { place } => {
            ("root_key_in_token", vec![("root", place.root.to_string()), ("uri", place.uri.clone())])
        }
        LifeCycleEvent::IssuerAbandoned { issuer } => {
            ("issuer_abandoned", vec![("issuer", issuer.to_string())])
        }
        LifeCycleEvent::IssuerKeyShared { issuer } => {
            ("issuer_key_shared", vec![("issuer", issuer.to_string())])
        }
        LifeCycleEvent::RootHeld { root, is_held: true } => ("root_held", vec![("root", root.to_string())]),
        LifeCycleEvent::RootHeld { root, is_held: false } => {
            ("root_released", vec![("root", root.to_string())])
        }
        LifeCycleEvent::RootFollowed { root, workers } => {
            ("root_followed", vec![("root", root.to_string()), ("workers", workers.to_string())])
        }
        LifeCycleEvent::RuleSet { rule } => {
            let mut facts =
                vec![("rule", rule.name.to_string()), ("issuer", rule.issuer.as_str().to_owned())];
            facts
                .extend(rule.claims.iter().map(|one| ("claim", format!("{}={}", one.claim, one.expected()))));
            facts.extend((!rule.audience.is_empty()).then(|| ("audience", rule.audience.clone())));
            facts.extend(rule.id.clone().map(|id| ("id", id)));
            facts.extend(rule.names.iter().map(|name| ("name", name.clone())));
            facts.extend(
                rule.login.iter().flat_map(|login| &login.redirects).map(|uri| ("redirect", uri.clone())),
            );
            facts.extend(rule.groups.iter().map(|group| {
                ("group", format!("{}:{}={}", group.name, group.condition.claim, group.condition.expected()))
            }));
            facts.extend(
                rule.named_address_claims().map(|claims| ("address claims", claims.names().join(", "))),
            );
            facts.extend(rule.has_all_user_names().then(|| ("all_user_names", "true".to_owned())));
            let files = [("roots", &rule.roots), ("keys", &rule.keys)]
                .into_iter()
                .filter_map(|(label, text)| Some((label, text.as_ref()?)));
            facts.extend(
                files.map(|(label, text)| (label, certus_pki::Sha256::of(text.as_bytes()).to_string())),
            );
            facts.extend([("role", rule.role.to_string()), ("grant", rule.grant.to_string())]);
            ("rule_set", [facts, fact("lifetime", &rule.lifetime)].concat())
        }
        LifeCycleEvent::RuleRemoved { name, revoke } => {
            ("rule_removed", vec![("rule", name.to_string()), ("nodes revoked", revoke.to_string())])
        }
        LifeCycleEvent::RulesConfirmed { unchanged_since } => {
            ("admission_rules_confirmed", vec![("unchanged since", unchanged_since.to_string())])
        }
        LifeCycleEvent::AdmittedByRule { node, rule, subject, serial, is_renewal } => {
            let origin = vec![("issuer", subject.issuer.clone()), ("subject", subject.sub.clone())];
            let facts =
                [vec![("node", node.to_string())], fact("rule", rule), origin, fact("certificate", serial)];
            (if *is_renewal { "node_renewed" } else { "node_joined" }, facts.concat())
        }
        LifeCycleEvent::Blocked { target, reason, message } => {
            let message = Some(message).filter(|message| !message.is_empty());
            (
                "block_set",
                [party(target), vec![("reason", reason.to_string())], fact("message", &message)].concat(),
            )
        }
        LifeCycleEvent::BlockEnded { block: Block { target, .. } }
        | LifeCycleEvent::UnblockRequested { target } => ("block_ended", party(target)),
        LifeCycleEvent::HandOverAllowed { token, subject } => (
            "hand_over_allowed",
            [vec![("token", token.to_string())], party(&BlockTarget::Subject(subject.clone()))].concat(),
        ),
        LifeCycleEvent::HandedOver { node, subject } => (
            "id_handed_over",
            [vec![("node", node.to_string())], party(&BlockTarget::Subject(subject.clone()))].concat(),
        ),
        LifeCycleEvent::AddressesRecorded { subject, addresses } => (
            "addresses_recorded",
            [party(&BlockTarget::Subject(subject.clone())), list("addresses", addresses.iter())].concat(),
        ),
        LifeCycleEvent::NameSourceRecorded { source } => {
            ("user_names_recorded", vec![("source", source.to_string())])
        }
        LifeCycleEvent::IncidentsConfirmed { kind, incidents, unchanged_since } => {
            let (name, facts) = match kind {
                Suspendable::Accounts => describe(&LifeCycleEvent::AccountsConfirmed {
                    account: None,
                    unchanged_since: Some(*unchanged_since),
                }),
                Suspendable::WorkloadRules => {
                    super::describe(&Event::Service(ServiceEvent::RulesConfirmed {
                        unchanged_since: *unchanged_since,
                    }))
                }
                Suspendable::AdmissionRules => {
                    describe(&LifeCycleEvent::RulesConfirmed { unchanged_since: *unchanged_since })
                }
            };
            (name, [facts, list("incidents", incidents.iter())].concat())
        }
        LifeCycleEvent::CertRevoked { cert, reason, node, names } => {
            let (name, facts) = super::describe(&Event::CertRevoked { cert: *cert, reason: *reason });
            (name, [owner(node, names), facts].concat())
        }
        LifeCycleEvent::AccessChanged(certus_pki::AccessChange { to, removed, added }) => {
            let service = vec![("service", to.to_string())];
            (
                "access_changed",
                [service, list("removed", removed.iter()), list("added", added.iter())].concat(),
            )
        }
        LifeCycleEvent::AccessGranted(certus_ca::access::AccessGrant { to, from, until, reason, .. }) => {
            let rule =
                [("service", to.to_string()), ("from", from.to_string()), ("until", until.to_string())];
            ("access_granted", [&rule[..], &[("reason", reason.clone())]].concat())
        }
        LifeCycleEvent::AccessRevoked { to, from } => {
            ("access_revoked", [fact("service", to), vec![("from", from.to_string())]].concat())
        }
        LifeCycleEvent::FileApplied { services } => {
            ("file_applied", vec![("services with changed access", services.to_string())])
        }
        LifeCycleEvent::RootKeyDeleted => ("root_key_deleted", Vec::new()),
        LifeCycleEvent::NodesRevoked { nodes } => ("nodes_revoked", list("nodes", nodes.iter())),
        LifeCycleEvent::BackupMade => ("backup_made", Vec::new()),
        LifeCycleEvent::CallRefused { call, why } => {
            ("call_refused", vec![("call", call.clone()), ("why", why.clone())])
        }
        LifeCycleEvent::ApprovalRefused { node, key } => {
            ("approval_refused", vec![("node", node.to_string()), ("key", key.short())])
        }
        LifeCycleEvent::TokenCreated { token, role, id, grant, uses, replace, names } => {
            let token = *token;
            let role = *role;
            let id = id.clone();
            let grant = *grant;
            let uses = *uses;
            let (name, facts) = super::describe(&Event::TokenCreated { token, role, id, grant, uses });
            (name, [facts, fact("replace", &replace.then_some(true)), list("names", names.iter())].concat())
        }
        LifeCycleEvent::FinishRequested { root } => {
            ("root_rotation_finish_requested", vec![("root", root.to_string())])
        }
    }
}

/// Returns the facts about the owner of a certificate.
pub(super) fn owner(node: &Option<certus_pki::SpiffeId>, names: &[String]) -> Facts {
    [fact("node", node), list("name", names.iter())].concat()
}

fn party(target: &BlockTarget) -> Facts {
    match target {
        BlockTarget::Id(node) => vec![("node", node.to_string())],
        BlockTarget::Subject(subject) => {
            vec![("issuer", subject.issuer.clone()), ("subject", subject.sub.clone())]
        }
        BlockTarget::Address(address) => vec![("address", address.clone())],
    }
}

fn token_changed(token: &TokenId, terms: &Terms, names: &[TokenName]) -> (&'static str, Facts) {
    let facts = [
        vec![("token", token.to_string())],
        fact("leaf lifetime", &terms.leaf_lifetime),
        fact("forget after", &terms.forget_after),
        list("profiles", terms.profiles.iter().map(|profile| profile.name())),
        list("names", names.iter()),
    ];
    ("token_changed", facts.concat())
}

fn selected(selection: Selection) -> (&'static str, String) {
    match selection {
        Selection::Token(token) => ("token", token.to_string()),
        Selection::Account(account) => ("account", account.to_string()),
        Selection::Services => ("services", "all".to_owned()),
    }
}

/// Returns a fact, or none if there is no value.
fn fact(label: &'static str, value: &Option<impl ToString>) -> Facts {
    value.iter().map(|value| (label, value.to_string())).collect()
}

/// Returns one fact that lists the values, or none if there are no values.
fn list(label: &'static str, values: impl Iterator<Item = impl ToString>) -> Facts {
    let values: Vec<String> = values.map(|value| value.to_string()).collect();
    fact(label, &(!values.is_empty()).then(|| values.join(", ")))
}
