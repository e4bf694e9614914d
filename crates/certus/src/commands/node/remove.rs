//! `certus node remove`: removes a node from the cluster, and explains the consequences.

mod expired;

use certus_cli::args::RemoveNode;
use certus_cli::context::Context;
use certus_cli::events::effects;
use certus_cli::events::enforcement::{EnforcementData, enforced, exit_of, serials, wait_for_withdrawal};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Terminal, count};
use certus_client::operator::ManagerClient;
use certus_pki::{Diagnostic, Reason, SpiffeId, error_code};
use certus_server::EffectReport;
use certus_wire::v1;
use certus_wire::v1::preview_request::Kind;
use inquire::Confirm;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    removed: String,
    serials: Vec<String>,
    reason: String,
    revision: u64,
    /// Tokens that named the node and are now invalid.
    tokens: u32,
    /// Offline managers whose CRL lacks this revocation until they are back.
    lists_behind: Vec<String>,
    /// Removed managers whose CRL will never have this revocation.
    lists_final: Vec<String>,
    /// The effects of the command.
    effects: Vec<EffectReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enforcement: Option<EnforcementData>,
}

pub(crate) async fn run(context: &Context, remove: RemoveNode) -> Result<Exit, Diagnostic> {
    let id = match (&remove.id, remove.expired) {
        (_, Some(since)) => return expired::run(context, &remove, since).await,
        (id, None) => id.as_deref().unwrap_or_default(),
    };
    let managers = context.managers().await?;
    let request =
        |name: &str| v1::RevokeRequest { name: name.to_owned(), reason: remove.reason.number().into() };
    let (identity, detail) = match managers.node(id).await {
        Ok(detail) => (detail.node.as_ref().map(|node| node.identity.clone()).unwrap_or_default(), detail),
        Err(why) if why.code == error_code::UNKNOWN_NODE => {
            (deleted_node(&managers, id, why, request).await?, v1::NodeDetail::default())
        }
        Err(why) => return Err(why),
    };
    // Check this before the prompt.
    refuse_manager(&detail)?;
    if remove.dry_run {
        return match effects::dry_run(context, &managers, Kind::Revoke(request(&identity))).await {
            Err(why) if why.code == error_code::ALREADY_REVOKED => Ok(effects::report_dry_run(context, &[])),
            done => done,
        };
    }
    if !remove.yes && detail.node.is_some() && detail.revoked_at.is_none() {
        confirm(context.terminal, id, &detail)?;
    }
    let (reply, reason) = block(context, &managers, &identity, &detail, remove.reason).await?;
    let epoch = reply.epoch.unwrap_or_default();
    let enforcement =
        wait_for_withdrawal(&managers, epoch, &reply.certs, remove.wait.then_some(remove.timeout)).await?;
    let report = Report {
        removed: identity.clone(),
        serials: serials(&reply),
        reason,
        revision: epoch.revision,
        tokens: reply.tokens,
        effects: effects::of(&reply.effects),
        lists_behind: reply.lists_behind.iter().map(|manager| format::short_node(manager)).collect(),
        lists_final: reply.lists_final.iter().map(|manager| format::short_node(manager)).collect(),
        enforcement: enforcement.as_ref().map(EnforcementData::of),
    };
    context.terminal.report(&report, || {
        let is_by_rule = detail.node.as_ref().is_some_and(|node| node.rule.is_some());
        let mut text = report_text(&identity, is_by_rule, report.serials.len() as u64);
        if let Some(enforcement) = &enforcement {
            text.push('\n');
            text.push_str(&enforced(enforcement, format::now()));
        }
        text + &effects::lines(&report.effects)
    });
    Ok(exit_of(enforcement.as_ref(), &report.effects))
}

/// Returns the identity of a node that a rule has admitted, and whose record was deleted after its expiry.
async fn deleted_node(
    managers: &ManagerClient,
    id: &str,
    unknown: Diagnostic,
    request: impl Fn(&str) -> v1::RevokeRequest,
) -> Result<String, Diagnostic> {
    let cluster = managers.cluster().uri();
    let candidates = [
        format!("{cluster}/worker/{id}"),
        format!("{cluster}/client/{id}"),
        format!("{cluster}/{id}"),
        id.to_owned(),
    ];
    let candidates: Vec<SpiffeId> = candidates.iter().filter_map(|name| name.parse().ok()).collect();
    let mut found = Vec::new();
    for node in candidates.iter().map(SpiffeId::to_string) {
        if managers.node(&node).await.is_ok() {
            // Several nodes on record have this id.
            return Err(unknown);
        }
        match managers.preview(Kind::Revoke(request(&node))).await {
            Err(why) if why.code == error_code::UNKNOWN_NODE => {}
            Err(why) if why.code != error_code::ALREADY_REVOKED && managers.blocks().await.is_ok() => {
                return Err(why);
            }
            Err(why) if why.code != error_code::ALREADY_REVOKED => {}
            _ => found.push(node),
        }
    }
    match (found.pop(), candidates.first()) {
        (Some(node), _) if found.is_empty() => Ok(node),
        (Some(_), _) => {
            Err(Diagnostic::new(error_code::UNKNOWN_NODE, format!("`{id}` is the id of several nodes"))
                .hint("use ROLE/ID"))
        }
        (None, Some(node)) => Err(unknown.hint(format!(
            "certus node list; to block an id that is not in the database: certus block add worker/{0} for \
             a machine, or client/{0} for a job or a person",
            node.id
        ))),
        (None, _) => Err(unknown),
    }
}

/// Revokes a node in any state, and makes sure that it is blocked. Returns the reason on record too.
async fn block(
    context: &Context,
    managers: &ManagerClient,
    identity: &str,
    detail: &v1::NodeDetail,
    reason: Reason,
) -> Result<(v1::RevokeReply, String), Diagnostic> {
    let is_revoked = |why: &Diagnostic| why.code == error_code::ALREADY_REVOKED;
    let mut reply = match managers.revoke(identity, reason).await {
        Err(why) if is_revoked(&why) => {
            // An earlier manager gives this answer also for a node that its rule admits again.
            if detail.admission.is_some() {
                managers.blocks().await?;
            }
            let id = format::short_node(identity);
            let Some(since) = detail.revoked_at else {
                context.terminal.note(&format!("{id} was already blocked"));
                let epoch = managers.status().await?.epoch;
                return Ok((v1::RevokeReply { epoch, ..Default::default() }, reason.to_string()));
            };
            let (since, reason) =
                (format::at(since).relative_to(format::now()), format::reason(detail.reason));
            context.terminal.note(&format!("{id} was already revoked {since} ({reason})"));
            return Ok((managers.revoked(identity).await?, reason));
        }
        reply => reply?,
    };
    // For the sake of `--expired`, the first revocation of a pod that has expired sets no block.
    let newest =
        detail.node.as_ref().and_then(|node| node.newest.as_ref()).filter(|_| detail.revoked_at.is_none());
    if newest.is_some()
        && reply.certs.is_empty()
        && reply.effects.iter().all(|effect| effect.subject != "block")
    {
        match managers.revoke(identity, reason).await {
            Err(why) if is_revoked(&why) => {}
            second => reply.effects.extend(
                second
                    .map_err(|why| why.after("the node is revoked, and not blocked", "repeat the command"))?
                    .effects,
            ),
        }
    }
    Ok((reply, reason.to_string()))
}

fn refuse_manager(detail: &v1::NodeDetail) -> Result<(), Diagnostic> {
    let Some(manager) = &detail.manager else { return Ok(()) };
    let id = format::short_node(&manager.node);
    Err(Diagnostic::new(error_code::PERMISSION_DENIED, format!("{id} is one of the cluster's managers"))
        .compared("a node that is not a manager", &manager.node)
        .hint(format!("run `certus manager remove {id}`")))
}

fn confirm(terminal: Terminal, id: &str, detail: &v1::NodeDetail) -> Result<(), Diagnostic> {
    let not_removed = |message: &str| {
        let diagnostic = Diagnostic::new(error_code::USAGE, message.to_owned()).fact("node", id);
        diagnostic.hint(certus_cli::context::with_yes())
    };
    if !terminal.can_ask() {
        return Err(not_removed("removing a node needs a confirmation, and this is not a terminal"));
    }
    let certs = count(detail.live.len() as u64, "certificate");
    let question = format!("Remove {id}? This revokes its {certs}, and blocks its id.");
    match Confirm::new(&question).with_default(false).prompt() {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(not_removed("not removed")),
    }
}

fn report_text(identity: &str, is_by_rule: bool, certs: u64) -> String {
    let node = format::short_node(identity);
    let pad = 10usize.saturating_sub(node.chars().count()).max(2);
    let live = match certs {
        0 => String::new(),
        _ => format!(
            "nodes     reject it once they receive the revocation, and terminate its connections unless \
             `on_revocation` keeps them\n{node}{:<pad$}stops once it receives the revocation\n",
            ""
        ),
    };
    let certs = count(certs, "certificate");
    let back = identity.parse::<SpiffeId>().map(|node| match is_by_rule {
        true => format!(
            "certus block remove {}/{}; the node can then join with a fresh JWT that matches a join rule, \
             and so can an attacker with such a JWT",
            node.role, node.id
        ),
        false => certus_client::readmission::readmission_hint(&node),
    });
    format!("removed   {node}   {certs} revoked\n{live}to rejoin {}", back.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_consequences_are_explained() {
        let text = report_text("spiffe://prod/worker/web-2", false, 2);
        assert!(text.starts_with("removed   web-2   2 certificates revoked\nnodes     reject"));
        assert!(text.contains("\nweb-2     stops once it receives the revocation"), "{text}");
        assert!(text.contains("to rejoin certus token create --id web-2 --replace, then start"), "{text}");
        assert!(
            report_text("spiffe://prod/client/ann", false, 1)
                .contains("certus cluster operators create --id ann")
        );
        let by_rule = report_text("spiffe://prod/worker/vm-7", true, 1);
        assert!(by_rule.contains("to rejoin certus block remove worker/vm-7;"), "{by_rule}");
    }

    #[test]
    fn managers_are_refused() {
        let manager = v1::Manager { node: "spiffe://prod/manager/m2".into(), ..v1::Manager::default() };
        let detail = v1::NodeDetail { manager: Some(manager), ..v1::NodeDetail::default() };
        let diagnostic = refuse_manager(&detail).unwrap_err();
        assert_eq!(diagnostic.hint.as_deref(), Some("run `certus manager remove m2`"));
        assert!(refuse_manager(&v1::NodeDetail::default()).is_ok());
    }
}
