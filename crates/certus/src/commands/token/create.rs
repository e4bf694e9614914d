//! `certus token create`: creates a token; standard output has nothing else.

use certus_cli::args::{Create, TokenRole};
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::view::blocks::target_text;
use certus_pki::{Diagnostic, Grant, JoinToken, Reason, defaults, error_code};
use certus_wire::v1;
use serde::Serialize;
use zeroize::Zeroizing;

use super::{service, set};

#[derive(Serialize)]
struct Report<'a> {
    /// Empty for a hand-over, whose secret admits nobody.
    token: &'a str,
    id: String,
    role: &'a str,
    node_id: Option<String>,
    expires_at: String,
    uses: u32,
    replace: bool,
}

pub(crate) async fn run(context: &Context, create: Create) -> Result<Exit, Diagnostic> {
    if create.service {
        return service::run(context, create).await;
    }
    let role = match create.role {
        TokenRole::Worker => "worker",
        // A manager has every permission, so its token is for one id.
        TokenRole::Manager if create.id.is_none() => {
            return Err(Diagnostic::new(
                error_code::USAGE,
                "a join token for a manager needs the manager's id",
            )
            .compared("--id ID", "none")
            .hint("run `certus token create --role manager --id m2`"));
        }
        TokenRole::Manager => "manager",
        TokenRole::Client => "client",
    };
    if create.role != TokenRole::Client && !create.group.is_empty() {
        let message = format!("--group is for clients, and this join token is for a {role}");
        return Err(Diagnostic::new(error_code::USAGE, message)
            .hint("leave out --role; a worker's option is --member-of"));
    }
    let usual = if create.group.is_empty() { Grant::Read } else { Grant::None };
    let grant = create.grant.map_or(usual, |grant| grant.grant());
    if create.role != TokenRole::Client && grant > Grant::Read {
        let message = format!("--grant is for operators, and this join token is for a {role}");
        return Err(Diagnostic::new(error_code::USAGE, message).hint("add --role client"));
    }
    if let Some(range) = create.san.iter().find(|name| name.is_range()) {
        let message = format!("{range} is a range, and a node's certificate has single addresses");
        return Err(Diagnostic::new(error_code::USAGE, message)
            .hint("name each address, or add --service for ACME clients"));
    }
    if create.role != TokenRole::Worker && !create.member_of.is_empty() {
        let message = format!("--member-of is for workers, and this join token is for a {role}");
        return Err(Diagnostic::new(error_code::USAGE, message).hint("leave out --role"));
    }
    let memberships = create.member_of.iter().map(|service| service.san());
    let memberships =
        memberships.chain(create.group.iter().map(|group| group.san())).map(|name| name.to_string());
    let uses = create.uses.unwrap_or(defaults::TOKEN_USES);
    let request = v1::CreateTokenRequest {
        role: role.to_owned(),
        id: create.id.as_ref().map(ToString::to_string),
        sans: create.san.iter().map(ToString::to_string).chain(memberships).collect(),
        ttl_secs: create.ttl.unwrap_or(defaults::TOKEN_TTL).secs(),
        uses,
        replace: create.replace,
        grant: if role == "client" { grant.to_string() } else { String::new() },
        keeps_grant: create.grant.is_none(),
        subject: create
            .issuer
            .clone()
            .zip(create.subject.clone())
            .map(|(issuer, subject)| v1::TokenSubject { issuer, subject }),
    };
    let managers = context.managers().await?;
    let reply = managers.create_token(request).await?;
    let token = Zeroizing::new(reply.token);
    let id = token
        .parse::<JoinToken>()
        .map_err(|error| Diagnostic::new(error_code::BAD_MESSAGE, error.to_string()))?
        .id();
    set::of_new(&managers, id, &create.terms).await?;
    let expires = format::at(reply.expires_at);
    let report = Report {
        token: if create.subject.is_some() { "" } else { &token },
        id: id.to_string(),
        role,
        node_id: create.id.as_ref().map(ToString::to_string),
        expires_at: expires.to_string(),
        uses,
        replace: create.replace,
    };
    if create.subject.is_none() || context.terminal.json() {
        context.terminal.try_report(&report, report.token).map_err(|why| not_shown(why, &report.id))?;
    }
    if let Some(id) = create.id.as_ref().filter(|_| !create.replace) {
        let holder = managers.node(&format!("{role}/{id}")).await;
        if holder.is_ok_and(|holder| holder.revoked_at.is_none()) {
            context.terminal.note(&format!(
                "{role} {id} already exists, and only its own key can join with this token; for a new key, add --replace"
            ));
        }
    }
    if let Some(id) = create.id.as_ref().filter(|_| create.replace && !create.group.is_empty())
        && managers.node(&format!("client/{id}")).await.is_ok_and(|holder| holder.revoked_at.is_none())
    {
        context.terminal.note(&format!(
            "{id} keeps the present groups until the login with this token. To end them now, run `certus block add client/{id}`, and then this command again"
        ));
    }
    if let Some(name) = create.id.as_ref().map(|id| format!("{role}/{id}"))
        && let Ok(blocks) = managers.blocks().await
        && let Some(block) = blocks.iter().find(|block| target_text(block.target.as_ref()) == name)
    {
        context.terminal.note(&block_note(&create, &name, block));
    }
    if !context.terminal.json() {
        let whom = match (&create.id, uses) {
            (Some(id), _) => format!("{id} only"),
            (None, 1) => format!("one {role}"),
            (None, uses) => format!("{uses} {role}s"),
        };
        let until = expires.relative_to(format::now());
        context.terminal.info(&format!("created join token {id} for {whom}; it expires {until} ({expires})"));
        if !reply.kept_sans.is_empty() {
            context.terminal.info(&format!("the {role} keeps its SANs: {}", reply.kept_sans.join(", ")));
        }
        if !reply.kept_grant.is_empty() {
            context.terminal.info(&format!("the {role} keeps its permission level: {}", reply.kept_grant));
        }
        if create.subject.is_some() {
            context.terminal.info(&format!(
                "this token has no secret: it is used up when the subject joins as this {role} by a join rule"
            ));
        }
    }
    Ok(Exit::Done)
}

/// Says who can end the `block` of the node `name` with the new token.
fn block_note(create: &Create, name: &str, block: &v1::Block) -> String {
    let is_stolen = block.reason == u32::from(Reason::KeyCompromise.number());
    match (create.subject.is_some(), is_stolen) {
        _ if !create.replace => {
            format!(
                "{name} is blocked, so nobody can join with this token until you run: certus block remove {name}"
            )
        }
        _ if create.role == TokenRole::Manager => {
            format!("{name} is blocked; its next join removes the block")
        }
        (true, false) => format!("{name} is blocked; the next join of this subject removes the block"),
        (true, true) => format!(
            "{name} is blocked as compromised; the next join of this subject removes the block. If the \
             attacker can get JWTs of this subject, revoke this token now"
        ),
        (false, _) => format!(
            "{name} is blocked{} until it joins with this token. If the new node joins by OIDC instead, add --issuer and --subject",
            if is_stolen { " as compromised" } else { "" }
        ),
    }
}

/// Returns the error for a token whose secret could not be printed.
pub(super) fn not_shown(why: Diagnostic, id: &str) -> Diagnostic {
    Diagnostic { hint: None, ..why }.after(
        "the token is created",
        format!("its secret is lost: certus token revoke {id}, and create another"),
    )
}
