//! Predicts whether a person can log in to an account with SSH. The host's worker decides.

use certus_ca::access;
use certus_ca::store::{StoreError, View};
use certus_pki::alt_name::is_for;
use certus_pki::{AccessRule, AccessTarget, AccountName, Diagnostic, Role, San, error_code};
use certus_wire::traffic::{SSH, SSH_ACCOUNT};
use certus_wire::v1;

use super::callers::rules_of;

/// Returns the verdict of `judge` on the rules for `account` at the workers that have the name `host`.
pub(super) fn target(
    view: &dyn View,
    judge: impl Fn(&[AccessRule]) -> v1::Target,
    account: &AccountName,
    host: &San,
    listeners: &[v1::ListenerUse],
) -> Result<Result<v1::Target, Diagnostic>, StoreError> {
    let mut workers = certus_ca::active_of_role(view, Role::Worker)?;
    workers.retain(|worker| is_for(&worker.sans, host));
    let Some(first) = workers.first() else {
        let why = Diagnostic::new(
            error_code::UNKNOWN_NODE,
            format!("no worker has the name {host}, or it was revoked"),
        );
        return Ok(Err(why.hint("use a name in the certificate of the host's worker; an operator can add one: certus token set --san")));
    };
    let (name, is_withheld) = (format!("{SSH_ACCOUNT}{account}"), access::is_withheld(view)?);
    let nodes = Vec::from_iter(workers.iter().map(|worker| worker.identity.to_string()));
    let (mut rules, mut followed, mut has_ssh) = (Vec::new(), None, false);
    for listener in listeners.iter().filter(|one| one.nodes.iter().any(|node| nodes.contains(node))) {
        let service = AccessTarget::service_of_accounts(&listener.service).and_then(|name| name.parse().ok());
        if service.is_none() && listener.transport != SSH {
            continue;
        }
        has_ssh = true;
        if listener.name == name && (is_withheld || service.is_none()) {
            rules.extend(rules_of(listener));
        }
        if let Some(service) = service.filter(|_| listener.name == SSH) {
            let to = AccessTarget { service, account: Some(account.clone()) };
            if !is_withheld {
                rules.extend_from_slice(access::enforced(view, std::slice::from_ref(&to.service))?.of(&to));
            }
            followed.get_or_insert(to.to_string());
        }
    }
    let id = &first.identity.id;
    if !has_ssh {
        let why = Diagnostic::new(error_code::SSH_SETUP, format!("the worker {id} reports no SSH account"));
        return Ok(Err(why.hint(format!(
            "it may be stopped, or lack the section `ssh`. An operator can check that: certus node info {id}"
        ))));
    }
    let follows_rules = followed.is_some();
    Ok(Ok(v1::Target { to: followed.unwrap_or_else(|| id.to_string()), follows_rules, ..judge(&rules) }))
}

/// Returns a note if `to` is an account whose rules no connected worker follows, or a service that has only accounts.
pub(super) fn without_host(to: &AccessTarget, listeners: &[v1::ListenerUse]) -> Option<String> {
    let has = |service: String| listeners.iter().any(|listener| listener.service == service);
    let service = &to.service;
    match (&to.account, has(AccessTarget::all_accounts(service))) {
        (Some(_), false) => Some(format!(
            "no connected member of service:{service} has `ssh: {{users: cluster}}`, so nobody logs in by this yet"
        )),
        (None, true) if !has(service.to_string()) => Some(format!(
            "service:{service} has no listener, and this opens no SSH account: name one with `as` in a rule, or --as in a grant"
        )),
        _ => None,
    }
}
