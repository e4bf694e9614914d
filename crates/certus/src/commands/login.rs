//! `certus login`: an identity for this user.

pub(super) mod connect;
pub(crate) mod ssh;

use certus_cli::args::Login;
use certus_cli::args::options::oidc::source_of;
use certus_cli::context::{Context, manager_url};
use certus_cli::join_token;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::files::Stored;
use certus_client::home::Home;
use certus_client::operator::ManagerClient;
use certus_login::{ReadToken, Request, RuleMethod};
use certus_pki::{Diagnostic, GroupName, error_code};
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    cluster: String,
    identity: String,
    address: String,
    home: String,
    expires_at: String,
    groups: Vec<String>,
}

pub(crate) async fn run(context: &Context, login: Login) -> Result<Exit, Diagnostic> {
    let session = context.session()?;
    let no_url = || {
        Diagnostic::new(error_code::USAGE, "this is not the URL of a manager").hint("certus://HOST:PORT#PIN")
    };
    let (manager, pin) = login.url.map(|text| manager_url(&text)?.ok_or_else(no_url)).transpose()?.unzip();
    let terminal = context.terminal;
    let read: ReadToken<'_> = &|| join_token::of_operator(terminal, login.token_file.as_deref());
    let rule = match login.oidc {
        Some(source) => {
            Some(RuleMethod::Source(source_of(source, login.oidc_audience.as_ref(), login.rule.as_ref())))
        }
        None => login.sso.then(|| RuleMethod::Sso {
            rule: login.rule.map(|rule| rule.to_string()),
            no_browser: login.no_browser,
        }),
    };
    let request = Request {
        manager,
        pin: login.pin.or(pin.flatten()),
        rule,
        token: login.token_file.is_some().then_some(read),
        ambient_token: join_token::of_environment().map(|_| read),
        id: login.id,
        force: login.force,
    };
    let address = session.log_in(&request).await?;
    let home = session.home;
    if let Ok(managers) = ManagerClient::under(home, std::slice::from_ref(&address), home.require_identity()?)
    {
        managers.connect_and_remember(home).await;
    }
    report(context, home, address)
}

fn report(context: &Context, home: &Home, address: String) -> Result<Exit, Diagnostic> {
    let Stored { identity, leaf, .. } = home.require_identity()?;
    let report = Report {
        cluster: identity.cluster.to_string(),
        identity: identity.to_string(),
        address,
        home: home.dir().display().to_string(),
        expires_at: leaf.not_after.to_string(),
        groups: GroupName::all_in(&leaf.sans).map(|group| group.to_string()).collect(),
    };
    let text = || {
        let mut text = format!("logged in as {}   saved in {}", report.identity, report.home);
        // Other logins renew by themselves.
        let is_sso = context.has_sso(&identity);
        if is_sso || !report.groups.is_empty() {
            let groups = if report.groups.is_empty() { "none".to_owned() } else { report.groups.join(", ") };
            text += &format!("\ngroups    {groups}");
        }
        if is_sso {
            text +=
                &format!("\nexpires   {} ({})", leaf.not_after.relative_to(format::now()), leaf.not_after);
        }
        text
    };
    context.terminal.report(&report, text);
    Ok(Exit::Done)
}
