//! Creates and revokes join tokens.

use certus_client::view::blocks::target_text;
use certus_client::view::format::{at, count};
use certus_client::view::records::token_id;
use certus_pki::{
    Diagnostic, Grant, Lifetime, NodeId, Role, San, ServiceName, TokenId, defaults, error_code,
};
use certus_wire::v1;

use super::{confirmation, done, dry_run, is_confirmed, require};
use crate::page::{Block, Cell, Form, Message, Page, Table, Tone};
use crate::pages::tokens::{HEADINGS, row};
use crate::visit::{Visit, invalid};

const LIST: (&str, &str) = ("Tokens", "/tokens");

pub(super) async fn create(visit: &Visit) -> Result<Page, Diagnostic> {
    let role = visit.parsed("role")?.unwrap_or(Role::Worker);
    let id = visit.parsed::<NodeId>("node")?.map(|id| id.to_string());
    let lifetime = visit.parsed::<Lifetime>("lifetime")?.unwrap_or(defaults::TOKEN_TTL);
    let uses = visit
        .parsed("uses")
        .map_err(|_| invalid("uses", &"expected a number"))?
        .unwrap_or(defaults::TOKEN_USES);
    match (uses, &id) {
        (1, _) | (2..=defaults::TOKEN_USES_MAX, None) => {}
        (_, Some(_)) => return Err(invalid("uses", &"a token for one id has one use")),
        (_, None) => {
            return Err(invalid("uses", &format_args!("expected 1 to {}", defaults::TOKEN_USES_MAX)));
        }
    }
    require(visit, if role == Role::Worker { Grant::Operate } else { Grant::Admin })?;
    let grant = visit.parsed("grant")?.unwrap_or(Grant::Read);
    let names = visit.get("names").split([',', ' ']).filter(|name| !name.is_empty());
    let names = names.map(|name| {
        name.parse::<San>().map(|name| name.to_string()).map_err(|error| invalid("names", &error))
    });
    let sans: Vec<String> = names.collect::<Result<_, _>>()?;
    let services = visit.get("services").split([',', ' ']).filter(|name| !name.is_empty());
    let services =
        services.map(|name| name.parse::<ServiceName>().map_err(|error| invalid("services", &error)));
    let services: Vec<ServiceName> = services.collect::<Result<_, _>>()?;
    if role != Role::Worker && !services.is_empty() {
        return Err(invalid("services", &"only a worker can be a member"));
    }
    let members = Vec::from_iter(services.iter().map(ToString::to_string));
    let replace = !visit.choice("replace", &["yes"])?.is_empty();
    if id.is_none() && (role == Role::Manager || replace) {
        return Err(invalid("node", &"a token for a manager, or one that replaces a node, needs an id"));
    }
    if role != Role::Client && grant != Grant::Read {
        return Err(invalid("grant", &format_args!("it is for clients, and this token is for a {role}")));
    }
    if lifetime > defaults::TOKEN_TTL_MAX {
        return Err(invalid("lifetime", &format_args!("a token lives {} at most", defaults::TOKEN_TTL_MAX)));
    }
    let grant = if role == Role::Client { grant.to_string() } else { String::new() };
    let whom =
        id.as_ref().map_or_else(|| count(uses.into(), &role.to_string()), |id| format!("only {role} `{id}`"));
    let role = role.to_string();
    let mut options = vec![("--role", role.as_str()), ("--id", visit.get("node")), ("--grant", &grant)];
    options.extend([("--lifetime", visit.get("lifetime")), ("--uses", visit.get("uses"))]);
    options.extend(sans.iter().map(|name| ("--san", name.as_str())));
    options.extend(members.iter().map(|name| ("--member-of", name.as_str())));
    let command = visit.command(if replace { "token create --replace" } else { "token create" }, &options);
    let obstacle = match &id {
        Some(id) => obstacle(visit, &format!("{role}/{id}")).await?,
        None => None,
    };
    if let Some(obstacle) = obstacle.as_ref().filter(|_| !replace) {
        return Err(invalid(
            "replace",
            &format_args!("{obstacle}, so no new key could join with this token unless you choose yes"),
        ));
    }
    if !is_confirmed(visit) {
        let message = Message::new(
            "new token",
            Tone::Quiet,
            &format!("The token would enrol {whom}, and expire after {lifetime}."),
        )
        .detail((!sans.is_empty()).then(|| format!("Certificates get the SANs {}.", sans.join(", "))))
        .detail((!members.is_empty()).then(|| format!("It becomes a member of {}.", members.join(", "))))
        .detail((!grant.is_empty()).then(|| format!("The client gets the permission level `{grant}`.")))
        .detail(obstacle.map(|obstacle| {
            format!("Now {obstacle}. The join revokes its certificates, and removes any block.")
        }));
        let kept = ["role", "node", "replace", "names", "services", "lifetime", "uses", "grant"];
        let blocks =
            vec![dry_run(vec![message]), Block::Form(confirmation(visit, "Create now", &kept, LIST.1))];
        return Ok(Page { title: "Create a token?".to_owned(), command, blocks });
    }
    let join = join_command(
        &role,
        id.as_deref(),
        visit.managers.address_for_others().await.as_deref().unwrap_or("HOST:PORT"),
    );
    let request = v1::CreateTokenRequest {
        role,
        id,
        sans: sans.into_iter().chain(services.iter().map(|service| service.san().to_string())).collect(),
        ttl_secs: lifetime.secs(),
        uses,
        replace,
        grant,
        subject: None,
        keeps_grant: false,
    };
    let reply = visit.managers.create_token(request).await?;
    let text =
        format!("The token enrols {whom}; it expires {}.", at(reply.expires_at).relative_to(visit.now));
    let mut page =
        done("Created a token".to_owned(), command, vec![Message::new("created", Tone::Good, &text)], LIST);
    let steps = vec![
        ("Save as join.token, with mode 0600", Cell::copied(&reply.token)),
        ("Then run", Cell::copied(join)),
    ];
    page.blocks.push(Block::Facts("On the new machine. Copy the token now: it is stored nowhere", steps));
    Ok(page)
}

/// Says why only a token that replaces can enrol a new key as `name`.
async fn obstacle(visit: &Visit, name: &str) -> Result<Option<String>, Diagnostic> {
    if visit.managers.blocks().await?.iter().any(|block| target_text(block.target.as_ref()) == name) {
        return Ok(Some(format!("{name} is blocked")));
    }
    let is_active = visit.managers.node(name).await.is_ok_and(|holder| holder.revoked_at.is_none());
    Ok(is_active.then(|| format!("{name} already exists")))
}

/// Returns the command that joins with a token. That is in a file, because other users can see arguments.
fn join_command(role: &str, id: Option<&str>, manager: &str) -> String {
    let id = id.map(|id| format!(" --id {id}")).unwrap_or_default();
    match role {
        "client" => format!("certus login certus://{manager} --token-file join.token{id}"),
        "manager" => {
            format!("certus manager join --manager {manager} --token-file join.token{id} --listen IP:7443")
        }
        _ => format!("certus worker start --manager {manager} --token-file join.token{id}"),
    }
}

pub(super) async fn revoke(visit: &Visit) -> Result<Page, Diagnostic> {
    let id: TokenId = visit.parsed("name")?.ok_or_else(|| invalid("name", &"it is missing"))?;
    let command = visit.command("token revoke", &[("", &id.to_string())]);
    if is_confirmed(visit) {
        visit.managers.revoke_token(id).await?;
        let message = Message::new("revoked", Tone::Good, "The token can no longer be used.");
        return Ok(done(format!("Revoked token {id}"), command, vec![message], LIST));
    }
    let tokens = visit.managers.tokens().await?;
    let token = tokens.iter().find(|token| token_id(token) == id.to_string());
    let token =
        token.ok_or_else(|| Diagnostic::new(error_code::UNKNOWN_TOKEN, format!("there is no token {id}")))?;
    let text = match token.role.as_str() {
        "service" => {
            "The token can no longer be used, and its ACME accounts are deactivated. Their certificates stay valid."
        }
        _ => "The token can no longer be used. The nodes that joined with it stay.",
    };
    let mut cells = row(visit, token);
    cells.pop();
    let table = Table { rows: vec![cells], ..Table::new("The token", &HEADINGS[..HEADINGS.len() - 1], "") };
    let form = Form { tone: Tone::Bad, ..confirmation(visit, "Revoke now", &["name"], LIST.1) };
    let blocks =
        vec![dry_run(vec![Message::new("revoked", Tone::Bad, text)]), Block::Table(table), Block::Form(form)];
    Ok(Page { title: format!("Revoke token {id}?"), command, blocks })
}
