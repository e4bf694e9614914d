//! Tells an admin what a change of the scopes of rules means for the blocks of addresses.

use std::collections::BTreeSet;

use certus_client::operator::ManagerClient;
use certus_server::Login;
use certus_wire::v1;

use crate::context::Context;

/// Notes whom the changes since `before` log out or refuse, while a block requires a user name.
pub(super) async fn note_changes(context: &Context, managers: &ManagerClient, before: &[v1::AdmissionRule]) {
    let (Ok(after), Ok(blocks)) = (managers.rules().await, managers.blocks().await) else { return };
    if blocks.iter().flat_map(|block| &block.claims).all(|claim| claim == "email") {
        return;
    }
    let clients = after.iter().filter(|rule| rule.for_people).map(|rule| (&rule.issuer, &rule.audience));
    for client @ (_, id) in BTreeSet::from_iter(clients) {
        let [was, is] = [before, &after].map(|rules| {
            let own = rules.iter().filter(|rule| (&rule.issuer, &rule.audience) == client);
            BTreeSet::from_iter(own.flat_map(|rule| Login::custom_scopes(&rule.scopes)))
        });
        for scope in is.difference(&was) {
            context.terminal.note(&format!(
                "the new scope `{scope}` may have a blocked user name, so everybody else who has logged in by the client {id} without it must log in again, \
                 and their open join tokens are closed"
            ));
        }
    }
    for rule in &after {
        let former = before.iter().find(|former| former.name == rule.name);
        if former.is_some_and(|former| former.has_all_user_names) && !rule.has_all_user_names {
            context.terminal.note(&format!(
                "without --all-user-names, everybody else who has logged in by {} must log in again",
                rule.name
            ));
        }
        if former.is_none_or(|former| former.needed_claims != rule.needed_claims) {
            note_needed_claims(context, rule);
        }
    }
}

/// Notes the claims without which the logins by `rule` are refused.
pub(super) fn note_needed_claims(context: &Context, rule: &v1::AdmissionRule) {
    if !rule.needed_claims.is_empty() {
        context.terminal.note(&format!(
            "logins by the rule {} are refused unless they have {}: an address is blocked, and {}. Let the rule get that too. \
             If it lacks no user name, add it again with --replace --all-user-names",
            rule.name,
            rule.needed_claims.join(" and "),
            rule.needed_because
        ));
    }
}
