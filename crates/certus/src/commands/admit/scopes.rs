//! Tells an admin what a change of the scopes of rules means for the blocks of addresses.

use std::collections::BTreeSet;

use certus_cli::context::Context;
use certus_client::operator::ManagerClient;
use certus_server::Login;
use certus_wire::v1;

/// Notes whom the changes since `before` log out or refuse, while a block requires a user name.
pub(super) async fn note_changes(context: &Context, managers: &ManagerClient, before: &[v1::AdmissionRule]) {
    let Some(after) = rules_under_blocks(managers).await else { return };
    let clients = after.iter().filter(|rule| rule.for_people).map(|rule| (&rule.issuer, &rule.audience));
    for client @ (issuer, id) in BTreeSet::from_iter(clients) {
        let [was, is] = [before, &after].map(|rules| {
            let own = rules.iter().filter(|rule| (&rule.issuer, &rule.audience) == client);
            BTreeSet::from_iter(own.flat_map(|rule| Login::custom_scopes(&rule.scopes)))
        });
        for scope in is.difference(&was) {
            context.terminal.note(&format!(
                "the new scope `{scope}` may reveal a blocked user name. So all other users of the client \
                 {id} who logged in without this scope must log in again, and their usable join tokens are \
                 revoked"
            ));
        }
        let is_new = !before.iter().any(|rule| (&rule.issuer, &rule.audience) == client);
        let others = after
            .iter()
            .filter(|rule| rule.issuer == *issuer && rule.audience != *id && relies_on_proof(rule));
        for other in others.filter(|_| is_new || !is.is_subset(&was)) {
            context.terminal.note(&format!(
                "if the client {id} gets a user name that the rule {} does not get, the first such login \
                 logs out the users of that rule, and Certus then refuses them. Give both rules the same \
                 scopes and claims",
                other.name
            ));
        }
    }
    for former in before.iter().filter(|former| former.has_all_user_names) {
        if !after.iter().any(|rule| rule.name == former.name && rule.has_all_user_names) {
            context.terminal.note(&format!(
                "without --all-user-names, all other users of the rule {} must log in again",
                former.name
            ));
        }
    }
    for rule in &after {
        let former = before.iter().find(|former| former.name == rule.name);
        if former.is_none_or(|former| former.needed_claims != rule.needed_claims) {
            note_needed_claims(context, rule);
        }
    }
}

/// Notes the rules whose logins the removal of `name` could refuse.
pub(super) async fn note_removal(context: &Context, managers: &ManagerClient, name: &str) {
    let Some(mut rules) = rules_under_blocks(managers).await else { return };
    let Some(removed) = rules.iter().position(|rule| rule.name == name).map(|at| rules.remove(at)) else {
        return;
    };
    rules.retain(|rule| rule.issuer == removed.issuer);
    for rule in rules.iter().filter(|rule| relies_on_proof(rule)) {
        let of_client = rules.iter().filter(|other| other.audience == rule.audience);
        let kept = BTreeSet::from_iter(of_client.flat_map(|other| Login::custom_scopes(&other.scopes)));
        if let Some(scope) = Login::custom_scopes(&removed.scopes).find(|scope| !kept.contains(scope)) {
            context.terminal.note(&format!(
                "an address is blocked, so logins by the rule {} may then be refused for lack of the scope \
                 `{scope}`. First give that rule the scope. If the scope contains no user name, \
                 --all-user-names is enough",
                rule.name
            ));
        }
    }
}

/// Returns the rules, if a block requires a user name.
async fn rules_under_blocks(managers: &ManagerClient) -> Option<Vec<v1::AdmissionRule>> {
    let blocks = managers.blocks().await.ok()?;
    blocks.iter().flat_map(|block| &block.claims).find(|claim| *claim != "email")?;
    managers.rules().await.ok()
}

fn relies_on_proof(rule: &v1::AdmissionRule) -> bool {
    rule.for_people && rule.keys.is_empty() && !rule.has_all_user_names
}

/// Notes the claims without which the logins by `rule` are refused.
pub(super) fn note_needed_claims(context: &Context, rule: &v1::AdmissionRule) {
    if !rule.needed_claims.is_empty() {
        context.terminal.note(&format!(
            "logins by the rule {} are refused unless they have {}: an address is blocked, and {}. Make the \
             identity provider send the same for this rule. If the rule already gets every user name, add \
             it again with --replace --all-user-names",
            rule.name,
            rule.needed_claims.join(" and "),
            rule.needed_because
        ));
    }
}
