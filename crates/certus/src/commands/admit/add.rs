//! `certus admit add`.

use std::path::{Path, PathBuf};

use certus_cli::args::{AddRule, RuleRole};
use certus_cli::context::{Context, login_url};
use certus_cli::files::read_text_file;
use certus_cli::output::terminal::Exit;
use certus_client::operator::ManagerClient;
use certus_client::view::join_rule::{KUBERNETES, group_option, whom};
use certus_pki::diagnostic::in_shell;
use certus_pki::jwt::ServiceAccount;
use certus_pki::{Diagnostic, Grant, GroupName, Lifetime, ServiceName, error_code};
use certus_server::api::reach_of;
use certus_server::{AdmissionRule, Reach};
use certus_wire::{REVIEW_CLAIM, v1};

use super::list::{RuleData, describe, is_shared};

/// How often a replacement is derived from a rule that others change at the same time.
const ATTEMPTS_MAX: usize = 8;

pub(super) async fn run(context: &Context, args: AddRule) -> Result<Exit, Diagnostic> {
    let rule = rule_of(args.clone(), |file| Ok(read_text_file(file)?.to_string()))?;
    let managers = context.managers().await?;
    for _ in 1..ATTEMPTS_MAX {
        match set(context, &managers, &args, rule.clone()).await {
            Err(why) if args.replace && why.code == error_code::ALREADY_EXISTS => {}
            done => return done,
        }
    }
    set(context, &managers, &args, rule).await.map_err(|why| {
        match args.replace && why.code == error_code::ALREADY_EXISTS {
            true => Diagnostic::new(
                error_code::UNAVAILABLE,
                "others keep changing this rule, so it was not replaced",
            )
            .hint("see `certus admit list`, and repeat the command"),
            false => why,
        }
    })
}

async fn set(
    context: &Context,
    managers: &ManagerClient,
    args: &AddRule,
    mut rule: v1::AdmissionRule,
) -> Result<Exit, Diagnostic> {
    let AddRule { replace, force, .. } = *args;
    let restore = managers.restored().await.ok().and_then(|restored| restored.restore);
    let held = restore.and_then(|state| state.held_rules).unwrap_or_default().names;
    let before = if replace { managers.rules().await? } else { managers.rules().await.unwrap_or_default() };
    // A replacement confirms a suspended or restored rule, so it must not keep what an intruder or a backup has put there.
    let is_trusted =
        |former: &&v1::AdmissionRule| former.suspended_at.is_none() && !held.contains(&former.name);
    let former = before.iter().find(|former| former.name == rule.name && !former.by.is_empty());
    if let Some(former) = former.filter(|_| replace && !args.reset).filter(is_trusted) {
        keep_unnamed(&mut rule, former, args);
        if args.grant.is_none() && rule.role == former.role && rule.grant != former.grant {
            let message = format!(
                "the changed rule matches other users, so it does not keep the permission level {}",
                former.grant
            );
            return Err(Diagnostic::new(error_code::USAGE, message).hint("add --grant GRANT"));
        }
        let lost = unnamed_groups(former, args).filter(|group| !rule.groups.contains(group));
        let options = Vec::from_iter(lost.map(|group| format!("--group {}", in_shell(&group_option(group)))));
        if rule.role == former.role && !options.is_empty() {
            let message = "the changed rule matches other users, so it does not keep its groups";
            let hint = match former.for_people && !rule.for_people {
                true => format!("add --client-id {}", in_shell(&former.audience)),
                false => format!("add {}, or --remove-group NAME", options.join(" ")),
            };
            return Err(Diagnostic::new(error_code::USAGE, message).hint(hint));
        }
    }
    let has = |name: &GroupName| {
        former.is_some_and(|former| former.groups.iter().any(|group| group.name == name.as_str()))
    };
    if let Some(name) = args.remove_group.iter().find(|name| !has(name)) {
        let message = format!("the join rule {} has no group {name}", rule.name);
        return Err(Diagnostic::new(error_code::USAGE, message).hint("certus admit list"));
    }
    let request = v1::SetRuleRequest { rule: Some(rule.clone()), replace, force };
    let doubt = (reach_of(&request, managers.cluster())? == Reach::Unknown).then(|| whom(&rule));
    // Scripts cannot answer, and get the note alone.
    let asks = !force
        && context.terminal.can_ask()
        && rule.grant.parse().is_ok_and(|grant: Grant| grant >= Grant::Operate);
    if let Some(doubt) = doubt.as_ref().filter(|_| asks) {
        context.terminal.note(doubt);
        confirm(&rule.grant)?;
    }
    let rule = managers.set_rule(request).await?;
    if let Some(doubt) = doubt.filter(|_| !asks) {
        context.terminal.note(&doubt);
    }
    note_surprises(context, &rule);
    if let Some(former) =
        former.filter(|former| former.groups.iter().any(|group| !rule.groups.contains(group)))
    {
        let lost =
            former.groups.iter().filter(|group| !rule.groups.contains(group)).map(|group| group.name.clone());
        context.terminal.note(&format!(
            "the logins with these groups are revoked, except your own: {}",
            Vec::from_iter(std::collections::BTreeSet::from_iter(lost)).join(", ")
        ));
    }
    if held.contains(&rule.name) && rule.grant == Grant::Admin.to_string() {
        context.terminal.note(
            "this confirms the rule after the restore: its admins get the permission \
            level admin back at their next login",
        );
    }
    let url = managers
        .address_for_others()
        .await
        .zip(managers.known_root())
        .and_then(|(address, root)| login_url(&address, &root));
    let url = url.unwrap_or_else(|| "certus://HOST:PORT#PIN".to_owned());
    let source = match &rule.audience {
        usual if *usual == managers.cluster().uri() => "--oidc SOURCE".to_owned(),
        other => format!("--oidc SOURCE --oidc-audience {}", in_shell(other)),
    };
    let has_rival = before.iter().any(|other| other.for_people && other.name != rule.name);
    let next = match rule.role.as_str() {
        _ if rule.issuer == KUBERNETES => "certus kubernetes inject FILE".to_owned(),
        _ if rule.for_people && has_rival => format!("certus login '{url}' --sso --rule {}", rule.name),
        _ if rule.for_people => format!("certus login '{url}' --sso"),
        "client" => format!("certus login '{url}' {source}"),
        _ => format!("certus worker start --manager '{url}' {source}"),
    };
    context.terminal.report(&RuleData::of(&rule), || {
        format!("saved     the join rule {}\n{}\nnext      {next}", rule.name, describe(&rule))
    });
    Ok(Exit::Done)
}

/// Notes the options that may not do what their user expects.
fn note_surprises(context: &Context, rule: &v1::AdmissionRule) {
    let is_repeated =
        |claim: &&v1::Claim| rule.claims.iter().filter(|other| other.name == claim.name).count() > 1;
    if let Some(v1::Claim { name, .. }) = rule.claims.iter().find(is_repeated) {
        context.terminal.note(&format!(
            "a JWT must have all of these values of {name}; if one is enough, use --claim-any {name}=A,B"
        ));
    }
    if let Some(v1::Claim { name, .. }) = rule
        .claims
        .iter()
        .find(|one| one.alternatives.is_empty() && one.value.contains(',') && !one.value.contains('='))
    {
        context.terminal.note(&format!(
            "the comma counts as a part of the value of {name}; for a list of values, use --claim-any"
        ));
    }
    let lacks_scope = !rule.scopes.is_empty() && rule.scopes.iter().all(|scope| scope != "email");
    if lacks_scope && rule.needed_claims.iter().any(|claim| claim == "email") {
        context.terminal.note("each login must have the claim `email`: add the scope `email`, or name another claim with --address-claim");
    }
    if rule.for_people && rule.needed_claims.is_empty() {
        context.terminal.note("logins need no claim with an address, so block these people by their ids");
    }
    if let Some(group) =
        rule.groups.iter().find(|group| group.value.contains(',') && !group.value.contains('='))
    {
        context.terminal.note(&format!(
            "the comma counts as a part of the value for the group {}; repeat --group for each value",
            group.name
        ));
    }
}

fn confirm(grant: &str) -> Result<(), Diagnostic> {
    match inquire::Confirm::new(&format!("Give all of them the permission level {grant}?"))
        .with_default(false)
        .prompt()
    {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(Diagnostic::new(error_code::USAGE, "the rule was not set")
            .hint("add a --claim that only your own users have; --force skips this question")),
    }
}

fn claim(name: &str, value: &str) -> v1::Claim {
    v1::Claim { name: name.to_owned(), value: value.to_owned(), alternatives: Vec::new() }
}

/// Returns one condition for each name in the options `--claim-any`.
fn claims_with_alternatives(options: &[(String, String)]) -> Vec<v1::Claim> {
    let mut claims: Vec<v1::Claim> = Vec::new();
    for (name, list) in options {
        // No argument has a NUL.
        for value in list.replace("\\,", "\0").split(',').map(|value| value.trim().replace('\0', ",")) {
            match claims.iter_mut().find(|known| known.name == *name) {
                Some(known) => known.alternatives.push(value),
                None => claims.push(claim(name, &value)),
            }
        }
    }
    claims
}

/// Returns the rule that the options describe. `read` returns the text of a file.
pub(in crate::commands) fn rule_of(
    args: AddRule,
    read: impl Fn(&Path) -> Result<String, Diagnostic>,
) -> Result<v1::AdmissionRule, Diagnostic> {
    let read = |file: Option<PathBuf>| file.map_or(Ok(String::new()), |file| read(&file));
    let for_people = args.client_id.is_some();
    let is_client = args.role.map_or(for_people || args.grant.is_some() || !args.group.is_empty(), |role| {
        role == RuleRole::Client
    });
    let grant = args
        .grant
        .map_or(if is_client && args.group.is_empty() { Grant::Read } else { Grant::None }, |grant| {
            grant.grant()
        });
    let mut rule = v1::AdmissionRule {
        name: args.name.to_string(),
        issuer: args.issuer.unwrap_or_default(),
        roots: read(args.issuer_roots)?,
        keys: read(args.keys)?,
        audience: args.client_id.or(args.audience).unwrap_or_default(),
        for_people,
        client_secret: args.public_client_secret.unwrap_or_default(),
        scopes: args.scope,
        claims: args
            .claim
            .iter()
            .map(|(name, value)| claim(name, value))
            .chain(claims_with_alternatives(&args.claim_any))
            .collect(),
        address_claims: args.address_claim,
        groups: args.group,
        redirects: args.redirect_uri,
        token_lifetime_max_secs: args.max_token_lifetime.map_or(0, Lifetime::secs),
        role: if is_client { "client" } else { "worker" }.to_owned(),
        grant: grant.to_string(),
        id: args.id.unwrap_or_else(|| match (for_people, args.shared) {
            (true, _) => "{email}".to_owned(),
            (_, true) => args.name.to_string(),
            _ => format!("{}-{{sub}}", args.name),
        }),
        names: [args.san, args.member_of].concat(),
        lifetime_secs: args.lifetime.map_or(0, Lifetime::secs),
        ..Default::default()
    };
    match (args.shared, is_shared(&rule)) {
        (true, false) => rule.id += AdmissionRule::SHARED,
        (false, true) => {
            return Err(Diagnostic::new(error_code::USAGE, "an id that ends in `_*` needs --shared"));
        }
        _ => {}
    }
    match args.service_account {
        Some(account) => for_pods(&mut rule, &account, &args.service)?,
        None if rule.issuer == KUBERNETES => {
            return Err(Diagnostic::new(
                error_code::USAGE,
                "`kubernetes` is not the URL of an identity provider",
            )
            .hint("for pods: --service-account NAMESPACE/NAME"));
        }
        None => {}
    }
    rule.claims.extend(args.require_review.then(|| claim(REVIEW_CLAIM, "*")));
    Ok(rule)
}

fn for_pods(rule: &mut v1::AdmissionRule, text: &str, services: &[String]) -> Result<(), Diagnostic> {
    let all = text.strip_suffix("/*");
    let account =
        all.map_or_else(|| text.to_owned(), |namespace| format!("{namespace}/any")).parse::<ServiceAccount>();
    let account = account.ok().filter(|account| !account.namespace.contains('.')).ok_or_else(|| {
        Diagnostic::new(error_code::USAGE, "this is not a service account")
            .compared("NAMESPACE/NAME, or NAMESPACE/*", certus_pki::escape::shorten(text, 100))
    })?;
    if let Some(service) = services.iter().find(|service| service.contains('.')) {
        let why = Diagnostic::new(
            error_code::USAGE,
            "--service takes the name of a Service in the account's namespace",
        );
        return Err(why.compared("web", service).hint("--san takes any DNS name"));
    }
    rule.issuer = KUBERNETES.to_owned();
    rule.id.clear();
    rule.claims = vec![claim("namespace", &account.namespace)];
    rule.claims.extend(all.is_none().then(|| claim("account", &account.name)));
    let usual = [if all.is_some() { "{account}".to_owned() } else { account.name }];
    let services = if services.is_empty() { &usual[..] } else { services };
    rule.names.extend(services.iter().map(|service| format!("{service}.{}.svc", account.namespace)));
    Ok(())
}

/// Returns the groups of `former` that `args` neither replace nor remove.
fn unnamed_groups<'a>(
    former: &'a v1::AdmissionRule,
    args: &AddRule,
) -> impl Iterator<Item = &'a v1::GroupMapping> {
    let replaced = args.group.iter().map(|group| group.name.as_str());
    let named = Vec::from_iter(replaced.chain(args.remove_group.iter().map(GroupName::as_str)));
    former.groups.iter().filter(move |group| !named.contains(&group.name.as_str()))
}

/// Gives `rule` the claims, id, groups, names and limits of `former` that `args` do not name. A rule for another issuer or another
/// kind of node keeps nothing.
fn keep_unnamed(rule: &mut v1::AdmissionRule, former: &v1::AdmissionRule, args: &AddRule) {
    let names_role = args.role.is_some() || args.grant.is_some() || !args.group.is_empty();
    if rule.issuer != former.issuer
        || rule.for_people != former.for_people
        || (names_role && rule.role != former.role)
    {
        return;
    }
    rule.version = former.version;
    rule.role.clone_from(&former.role);
    // `--service-account NAMESPACE/*` names the account too.
    let is_named = |claim: &v1::Claim| {
        rule.claims.iter().any(|own| own.name == claim.name)
            || (rule.issuer == KUBERNETES && !is_review(claim))
    };
    let unnamed: Vec<v1::Claim> = former.claims.iter().filter(|claim| !is_named(claim)).cloned().collect();
    rule.claims.extend(unnamed);
    let has_all = |one: &v1::AdmissionRule, other: &v1::AdmissionRule| {
        other.claims.iter().all(|claim| one.claims.contains(claim))
    };
    // The former grant, memberships and Services must not pass to parties that the former rule did not admit.
    let admits_no_others = has_all(rule, former);
    if args.grant.is_none() && rule.role == "client" {
        let keeps_it = admits_no_others || former.grant == Grant::None.as_str();
        rule.grant = if keeps_it { former.grant.clone() } else { Grant::Read.to_string() };
    }
    if admits_no_others {
        rule.groups.splice(..0, unnamed_groups(former, args).cloned());
    }
    if args.address_claim.is_empty() {
        rule.address_claims.clone_from(&former.address_claims);
    }
    if args.id.is_none() && (!args.shared || is_shared(former)) {
        rule.id.clone_from(&former.id);
    }
    let is_service = |name: &&String| rule.issuer == KUBERNETES && name.ends_with(".svc");
    let (services, sans): (Vec<_>, Vec<_>) = former.names.iter().partition(is_service);
    let (memberships, sans): (Vec<_>, Vec<_>) =
        sans.into_iter().partition(|name| name.ends_with(ServiceName::DOMAIN));
    let (own_sans, own_services) = rule.names.split_at(args.san.len());
    let (own_memberships, own_services) = own_services.split_at(args.member_of.len());
    let memberships = match args.member_of.is_empty() && admits_no_others {
        true => memberships,
        false => own_memberships.iter().collect(),
    };
    let sans = if args.san.is_empty() { sans } else { own_sans.iter().collect() };
    let services =
        if args.service.is_empty() && admits_no_others { services } else { own_services.iter().collect() };
    let mut names = Vec::new();
    for name in sans.into_iter().chain(memberships).chain(services) {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    rule.names = names;
    if args.keys.is_none() && args.issuer_roots.is_none() {
        rule.keys.clone_from(&former.keys);
        rule.roots.clone_from(&former.roots);
    }
    if rule.audience.is_empty() {
        rule.audience.clone_from(&former.audience);
    }
    if args.lifetime.is_none() && former.has_own_lifetime {
        rule.lifetime_secs = former.lifetime_secs;
    }
    if args.max_token_lifetime.is_none() {
        rule.token_lifetime_max_secs = former.token_lifetime_max_secs;
    }
}

fn is_review(claim: &v1::Claim) -> bool {
    claim.name == REVIEW_CLAIM
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: AddRule,
    }

    fn parsed(options: &str) -> (v1::AdmissionRule, AddRule) {
        let line = format!("add rule {options}").replace("ISSUER", "--issuer https://login.example.org");
        let Line { args } = Line::parse_from(line.split_whitespace());
        (rule_of(args.clone(), |_| unreachable!()).unwrap(), args)
    }

    #[test]
    fn a_replacement_keeps_what_it_does_not_name() {
        const VMS: &str =
            "ISSUER --claim a=1 --id vm-{sub} --san vm.internal --audience own --max-token-lifetime 1h";
        const JOBS: &str = "ISSUER --claim a=1 --grant admin";
        const PODS: &str =
            "--service-account shop/web --service front --san shop.example.org --require-review";
        for (former, replacement, expected) in [
            (VMS, "ISSUER --lifetime 2h", format!("{VMS} --lifetime 2h")),
            (VMS, "ISSUER --claim a=2 --san db.internal", VMS.replace("a=1", "a=2").replace("vm.", "db.")),
            (VMS, "ISSUER --grant read", "ISSUER --grant read".to_owned()),
            (VMS, "--issuer https://other.example.org", "--issuer https://other.example.org".to_owned()),
            (
                "ISSUER --claim a=1 --shared --lifetime 2h",
                "ISSUER",
                "ISSUER --claim a=1 --shared --lifetime 2h".to_owned(),
            ),
            (JOBS, "ISSUER --claim a=1 --claim b=2", format!("{JOBS} --claim b=2")),
            (JOBS, "ISSUER --claim b=2", "ISSUER --claim b=2 --claim a=1 --grant admin".to_owned()),
            (JOBS, "ISSUER --claim a=2", "ISSUER --claim a=2 --grant read".to_owned()),
            (
                "ISSUER --claim a=1 --claim b=1",
                "ISSUER --claim a=2",
                "ISSUER --claim a=2 --claim b=1".to_owned(),
            ),
            (JOBS, "ISSUER --grant operate", JOBS.replace("admin", "operate")),
            (
                "ISSUER --claim a=1 --group dba:g=x",
                "ISSUER --claim b=1",
                "ISSUER --claim b=1 --claim a=1 --group dba:g=x".to_owned(),
            ),
            (
                "ISSUER --claim a=1 --group dba:g=x",
                "ISSUER --group sre",
                "ISSUER --claim a=1 --group dba:g=x --group sre".to_owned(),
            ),
            (
                "ISSUER --claim a=1 --group dba:g=x --group dba:g=y --group qa --group sre",
                "ISSUER --group dba:g=z --replace --remove-group qa",
                "ISSUER --claim a=1 --group sre --group dba:g=z".to_owned(),
            ),
            (
                "ISSUER --claim a=1 --group dba:g=x",
                "ISSUER --claim a=2",
                "ISSUER --claim a=2 --grant none".to_owned(),
            ),
            (PODS, "--service-account shop/web", PODS.to_owned()),
            (PODS, "--service-account shop/web --service back", PODS.replace("front", "back")),
            (PODS, "--service-account bank/web", PODS.replace("shop/web --service front", "bank/web")),
        ] {
            let (former, _) = parsed(former);
            let former = v1::AdmissionRule { has_own_lifetime: former.lifetime_secs > 0, ..former };
            let (mut rule, args) = parsed(replacement);
            keep_unnamed(&mut rule, &former, &args);
            assert_eq!(rule, parsed(&expected).0, "{replacement}");
        }
    }
}
