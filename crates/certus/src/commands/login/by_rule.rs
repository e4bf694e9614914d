//! `certus login --sso` and `--oidc`, and the renewal of such a login by later commands.

use std::process::Stdio;

use certus_client::api::greet;
use certus_client::home::{Home, RuleLogin};
use certus_client::operator::{ManagerClient, is_renewal_due};
use certus_pki::{Diagnostic, Explain, Lifetime, PrivateKey, Role, Signer, error_code};
use certus_runtime::clock::system_clock;
use certus_sources::oidc::{OidcSource, Provider, ProviderClient};
use certus_wire::v1;
use zeroize::Zeroizing;

use super::target;
use crate::args::Login;
use crate::args::options::oidc::source_of;
use crate::commands::dashboard::OPENERS;
use crate::context::Context;
use crate::join_token;
use crate::oidc::{self, Joining, no_pin};
use crate::output::format;

/// A manager reads the new key of an issuer within ten seconds.
const PATIENCE: Lifetime = Lifetime::from_secs(20);

/// Logs in by a rule, if the options or the last login say so. Returns the address of the manager.
pub(super) async fn log_in(
    context: &Context,
    home: &Home,
    login: &Login,
) -> Result<Option<String>, Diagnostic> {
    let last = home.identity().ok().flatten().and_then(|stored| home.rule_login(&stored.identity));
    let is_plain = login.url.is_none() && login.token_file.is_none() && login.id.is_none() && !login.force;
    let wanted = match &login.oidc {
        None if !login.sso => last.clone().filter(|_| is_plain),
        source => {
            let source = source.clone().map(|source| source_of(source, None, None).source.to_string());
            Some(RuleLogin {
                identity: String::new(),
                source,
                audience: login.oidc_audience.clone(),
                rule: login.rule.as_ref().map(ToString::to_string),
            })
        }
    };
    let Some(wanted) = wanted else { return Ok(None) };
    // A login by a rule can be repeated at any time, so nothing is lost with it.
    let is_expired =
        home.identity().ok().flatten().is_some_and(|stored| stored.leaf.not_after < format::now());
    if last.is_none() && !is_expired && !login.force {
        home.refuse_replacing()?;
    }
    let _lock = home.lock_identity()?;
    // The token may be the one that this user has joined with, which admits no other key.
    if let (Some(source), Some(last)) = (source(&wanted)?, &last)
        && *last == (RuleLogin { identity: last.identity.clone(), ..wanted.clone() })
        && is_same_cluster(context, home, login)
        && let Ok(address) = renew(context, home, &source).await
    {
        return Ok(Some(address));
    }
    join(context, home, login, wanted).await.map(Some)
}

fn is_same_cluster(context: &Context, home: &Home, login: &Login) -> bool {
    let known = home.last_known().ok().flatten().and_then(|known| known.root.parse().ok());
    target(context, home, login).is_ok_and(|target| target.pin == known)
}

fn source(login: &RuleLogin) -> Result<Option<OidcSource>, Diagnostic> {
    let Some(text) = &login.source else { return Ok(None) };
    let invalid = |why| {
        Diagnostic::new(error_code::USAGE, "the source of the last login is not valid").fact("because", why)
    };
    let mut source = source_of(text.parse().map_err(invalid)?, login.audience.as_ref(), None);
    source.rule.clone_from(&login.rule);
    Ok(Some(source))
}

async fn join(
    context: &Context,
    home: &Home,
    login: &Login,
    wanted: RuleLogin,
) -> Result<String, Diagnostic> {
    let target = target(context, home, login)?;
    let pin = target.pin.ok_or_else(|| no_pin("certus login "))?;
    let current = home.identity().ok().flatten().map(|stored| stored.leaf.public_key);
    let key = home.identity_dir().pending_key(current.as_ref()).map_err(|error| error.explain())?;
    let joining = Joining { managers: &target.managers, pin, role: Role::Client, key: &key, limit: PATIENCE };
    let (address, joined) = match source(&wanted)? {
        Some(source) => joining.with_source(&source).await?,
        None => {
            let (_, providers) =
                greet(&target.managers, pin, true, &system_clock()).await.map_err(oidc::explain)?;
            let token =
                id_token(context, choose(providers, wanted.rule.as_ref())?, login.no_browser, &key).await?;
            joining.with_token(&token, wanted.rule.as_deref()).await?
        }
    };
    join_token::save(home, &address, &joined, &key).map_err(super::not_saved)?;
    home.keep_rule_login(&RuleLogin { identity: joined.identity.to_string(), ..wanted })
        .map_err(super::not_saved)?;
    Ok(address)
}

fn choose(mut providers: Vec<v1::Provider>, rule: Option<&String>) -> Result<v1::Provider, Diagnostic> {
    let rules = providers.iter().flat_map(|provider| provider.rules.clone()).collect::<Vec<_>>().join(", ");
    providers.retain(|provider| rule.is_none_or(|rule| provider.rules.contains(rule)));
    let why = |message| Diagnostic::new(error_code::NO_RULE_ADMITS, message);
    match <[_; 1]>::try_from(providers) {
        Ok([provider]) => Ok(provider),
        Err(_) if rules.is_empty() => Err(why("this cluster has no rule for people")
            .hint("an admin adds one: certus admit add NAME --issuer URL --client-id ID --claim NAME=VALUE")),
        Err(_) if rule.is_some() => Err(why("no rule for people has this name")
            .fact("rules", rules)
            .hint("choose one with --rule NAME")),
        Err(_) => Err(why("which rule?").fact("rules", rules).hint("choose one with --rule NAME")),
    }
}

/// Lets the person log in at the provider.
async fn id_token(
    context: &Context,
    provider: v1::Provider,
    no_browser: bool,
    key: &PrivateKey,
) -> Result<Zeroizing<String>, Diagnostic> {
    let v1::Provider { issuer, client_id, client_secret, scopes, roots, .. } = provider;
    let provider =
        Provider::discover(ProviderClient { issuer, roots, id: client_id, secret: client_secret, scopes })
            .await?;
    // Also with --json: the person must see it.
    let show = |text: String| context.terminal.note(&text);
    if no_browser {
        let login = provider.at_device().await?;
        show(format!("log in with the code {} at {}", login.code, login.url));
        return login.token().await;
    }
    // The token is then of no use with another key.
    let login = provider.in_browser(&format!("certus-{}", key.public_key().hash())).await?;
    show(format!("log in at {}", login.url));
    let start = |program: &&str| {
        certus_os::child::command(program)
            .arg(&login.url)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .is_ok()
    };
    if std::env::var_os("SSH_CONNECTION").is_some() || !OPENERS.iter().any(start) {
        show(
            "open that address in a browser on this machine, or end this command and add --no-browser"
                .to_owned(),
        );
    }
    login.token().await
}

async fn renew(context: &Context, home: &Home, source: &OidcSource) -> Result<String, Diagnostic> {
    let managers = ManagerClient::under(home, &context.global.manager, home.require_identity()?)?;
    let token = source.token(managers.cluster()).await?;
    managers.renew_with(home, &token, source.rule.as_deref().unwrap_or_default()).await?;
    Ok(managers.working().unwrap_or_default())
}

/// Renews a login of `--oidc` that is due, or repeats one that has expired.
///
/// # Errors
/// The login by a rule has expired, and there is no new one.
pub(crate) async fn renew_if_due(context: &Context, home: &Home) -> Result<(), Diagnostic> {
    let due = || {
        let stored = home.identity().ok()?.filter(|stored| is_renewal_due(&stored.leaf))?;
        Some((home.rule_login(&stored.identity)?, stored.leaf.not_after))
    };
    if due().is_none() {
        return Ok(());
    }
    // Another command may renew at this moment.
    let _lock = home.lock_identity()?;
    let Some((last, end)) = due() else { return Ok(()) };
    let now = format::now();
    match source(&last)? {
        Some(_) if end < now => match join(context, home, &Login::default(), last).await {
            Err(why) if why.code == error_code::TOKEN_USED_UP => {
                let message =
                    format!("this login expired {}, and its token is used up", end.relative_to(now));
                Err(Diagnostic::new(why.code, message)
                    .hint("put a new token into its source, or give the rule a longer --lifetime"))
            }
            joined => joined.map(drop),
        },
        Some(source) => {
            if let Err(why) = renew(context, home, &source).await {
                context.terminal.note(&format!(
                    "this login ends {}, and was not renewed: {}",
                    end.relative_to(now),
                    why.message
                ));
            }
            Ok(())
        }
        None if end < now => Err(Diagnostic::new(
            error_code::OWN_CERTIFICATE,
            format!("your login expired {}", end.relative_to(now)),
        )
        .hint(context.next_command("login --sso"))),
        None => Ok(()),
    }
}
