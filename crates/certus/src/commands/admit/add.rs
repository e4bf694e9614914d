//! `certus admit add`.

use std::path::PathBuf;

use certus_pki::jwt::ServiceAccount;
use certus_pki::{Diagnostic, Grant, Lifetime, error_code};
use certus_wire::{REVIEW_CLAIM, v1};

use super::list::{RuleData, describe};
use crate::args::{AddRule, RuleRole};
use crate::context::{Context, login_url};
use crate::files::read_text_file;
use crate::output::terminal::Exit;

/// The issuer of rules for pods, in the protocol.
pub(super) const KUBERNETES: &str = "kubernetes";

pub(super) async fn run(context: &Context, args: AddRule) -> Result<Exit, Diagnostic> {
    let (replace, requires_review) = (args.replace, args.require_review);
    let rule = rule_of(args)?;
    let managers = context.managers().await?;
    if requires_review {
        // A manager without blocks would store the rule, and not enforce it.
        managers.blocks().await?;
    }
    let restore = managers.restored().await.ok().and_then(|restored| restored.restore);
    let held = restore.and_then(|state| state.held_rules).unwrap_or_default().names;
    let rule = managers.set_rule(v1::SetRuleRequest { rule: Some(rule), replace }).await?;
    if held.contains(&rule.name) && rule.grant == Grant::Admin.to_string() {
        context.terminal.note("this confirms the rule after the restore: each of its admins has the grant admin again at the next login");
    }
    let url =
        managers.working().zip(managers.known_root()).and_then(|(address, root)| login_url(&address, &root));
    let url = url.unwrap_or_else(|| "certus://HOST:PORT#PIN".to_owned());
    let next = match rule.role.as_str() {
        _ if rule.issuer == KUBERNETES => "certus kubernetes inject FILE".to_owned(),
        _ if rule.for_people => format!("certus login '{url}' --sso"),
        "client" => format!("certus login '{url}' --oidc SOURCE"),
        _ => format!("certus worker start --manager '{url}' --oidc SOURCE"),
    };
    context.terminal.report(&RuleData::of(&rule), || format!("{}\nnext      {next}", describe(&rule)));
    Ok(Exit::Done)
}

fn rule_of(args: AddRule) -> Result<v1::AdmissionRule, Diagnostic> {
    let read = |file: Option<PathBuf>| {
        file.map(|file| read_text_file(&file).map(|text| text.to_string()))
            .transpose()
            .map(Option::unwrap_or_default)
    };
    let for_people = args.client_id.is_some();
    let is_client = args.role.map_or(for_people || args.grant.is_some(), |role| role == RuleRole::Client);
    let grant = args.grant.map_or(if is_client { Grant::Read } else { Grant::None }, |grant| grant.grant());
    let mut rule = v1::AdmissionRule {
        name: args.name.to_string(),
        issuer: args.issuer.unwrap_or_default(),
        roots: read(args.issuer_roots)?,
        keys: read(args.keys)?,
        audience: args.client_id.or(args.audience).unwrap_or_default(),
        for_people,
        client_secret: args.public_client_secret.unwrap_or_default(),
        scopes: args.scope,
        claims: args.claim.into_iter().map(|(name, value)| v1::Claim { name, value }).collect(),
        token_lifetime_max_secs: args.max_token_lifetime.map_or(0, Lifetime::secs),
        role: if is_client { "client" } else { "worker" }.to_owned(),
        grant: grant.to_string(),
        id: args.id.unwrap_or_else(|| {
            if for_people { "{email}".to_owned() } else { format!("{}-{{sub}}", args.name) }
        }),
        names: args.san,
        lifetime_secs: args.lifetime.map_or(0, Lifetime::secs),
        ..Default::default()
    };
    match args.service_account {
        Some(account) => for_pods(&mut rule, &account, &args.service)?,
        None if rule.issuer == KUBERNETES => {
            return Err(Diagnostic::new(error_code::USAGE, "`kubernetes` is not the URL of an issuer")
                .hint("for pods: --service-account NAMESPACE/NAME"));
        }
        None => {}
    }
    rule.claims.extend(
        args.require_review.then(|| v1::Claim { name: REVIEW_CLAIM.to_owned(), value: "*".to_owned() }),
    );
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
    let claim = |name: &str, value: &str| v1::Claim { name: name.to_owned(), value: value.to_owned() };
    rule.issuer = KUBERNETES.to_owned();
    rule.id.clear();
    rule.claims = vec![claim("namespace", &account.namespace)];
    rule.claims.extend(all.is_none().then(|| claim("account", &account.name)));
    let usual = [if all.is_some() { "{account}".to_owned() } else { account.name }];
    let services = if services.is_empty() { &usual[..] } else { services };
    rule.names.extend(services.iter().map(|service| format!("{service}.{}.svc", account.namespace)));
    Ok(())
}
