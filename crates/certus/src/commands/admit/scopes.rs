//! Tells an admin what a change of the scopes of rules means for the blocks of addresses.

use std::collections::BTreeSet;

use certus_client::operator::ManagerClient;
use certus_server::Login;
use certus_wire::v1;

use crate::context::Context;

/// Notes the custom scopes that a client has gained or lost since `before`, while a block requires a user name.
pub(super) async fn note_changes(context: &Context, managers: &ManagerClient, before: &[v1::AdmissionRule]) {
    if before.iter().all(|rule| !rule.for_people) {
        return;
    }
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
                "the new scope `{scope}` may have a blocked user name, so everybody else who has logged in by the client {id} must log in again, \
                 and their open join tokens are closed"
            ));
        }
        for scope in was.difference(&is) {
            context.terminal.note(&format!(
                "logins by the client {id} no longer ask for the scope `{scope}`. If it has a user name of `certus block list`, that block finds \
                 no further account: give the scope to a rule of this client"
            ));
        }
    }
}
