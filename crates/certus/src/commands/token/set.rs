//! `certus token set`: changes the terms and the names of a token.

use certus_cli::args::{OrDefault, SetToken, TokenTerms};
use certus_cli::context::Context;
use certus_cli::events::effects;
use certus_cli::events::enforcement::exit_of;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::operator::ManagerClient;
use certus_client::view::alarms::named;
use certus_pki::{Diagnostic, ServiceName, TokenId};
use certus_server::TokenName;
use certus_wire::v1;

use super::list;

pub(crate) async fn run(context: &Context, mut set: SetToken) -> Result<Exit, Diagnostic> {
    let memberships =
        |services: &[ServiceName]| Vec::from_iter(services.iter().map(|one| TokenName::San(one.san())));
    set.san.extend(memberships(&set.member_of));
    set.remove_san.extend(memberships(&set.remove_member_of));
    let names = |names: &[TokenName]| names.iter().map(TokenName::to_string).collect();
    let add_sans = names(&set.san);
    let remove_sans = names(&set.remove_san);
    let request = v1::SetTermsRequest { add_sans, remove_sans, ..request(set.id, &set.terms) };
    let managers = context.managers().await?;
    let token = managers.set_terms(request).await?;
    context.terminal.report(&list::data(&token, format::now()), || {
        let or = |text: String, otherwise: &str| if text.is_empty() { otherwise.to_owned() } else { text };
        let removed = match set.remove_san.is_empty() {
            true => "applies   ",
            false if !token.revokes_removed => {
                "removed   the SANs, but certificates of ACME clients and of \
                the workers themselves are not revoked while a manager runs 0.1.0 or is \
                unreachable\napplies   "
            }
            false => {
                "removed   certificates with these SANs are revoked. Each worker renews its own certificate first\napplies   other changes "
            }
        };
        format!(
            "changed   token {id}\nSANs      {}\nsettings  {}\n{removed}at the next renewal of each \
             certificate; to renew now: {}",
            or(token.sans.join(", "), "none"),
            or(certus_client::view::records::token_terms(&token), "those of the cluster"),
            context.next_command(&format!("cert rotate --token {}", set.id)),
            id = set.id,
        )
    });
    if !set.member_of.is_empty() {
        context.terminal.note(&format!(
            "all workers of this token become members: {} joined with it so far, and later ones too. To undo: {}",
            count(token.used.into(), "worker"),
            context.next_command(&format!("token set {} --remove-member-of {}", set.id, set.member_of.iter().map(ServiceName::as_str).collect::<Vec<_>>().join(",")))
        ));
    }
    if let Some(revoked) = &token.revoked_programs {
        context.terminal.note(&format!(
            "revoked {} with a removed SAN: {}. These applications get no new ones until you remove the SAN \
             from `certificates`",
            count(revoked.count, "certificate"),
            named(&revoked.names)
        ));
    }
    note_absent_workers(context, &managers, &set.remove_san).await?;
    let effects = effects::of(&token.effects);
    effects::lines(&effects).trim().lines().for_each(|line| context.terminal.note(line));
    Ok(exit_of(None, &effects))
}

/// Names the workers that cannot renew now, and have one of the `removed` names. Revoking their certificates would lock
/// them out, which is the operator's decision.
async fn note_absent_workers(
    context: &Context,
    managers: &ManagerClient,
    removed: &[TokenName],
) -> Result<(), Diagnostic> {
    if removed.is_empty() {
        return Ok(());
    }
    let is_removed =
        |name: &String| name.parse().is_ok_and(|name| removed.iter().any(|own| own.permits(&name)));
    let (mut absent, mut after) = (Vec::new(), Vec::new());
    loop {
        let (role, revoked, connected) = (Some("worker".to_owned()), Some(false), Some(false));
        let request =
            v1::ListNodesRequest { after, role, revoked, connected, without_der: true, ..Default::default() };
        let page = managers.nodes(request).await?;
        let with_name = page.nodes.iter().filter(|node| node.sans.iter().any(is_removed));
        absent.extend(with_name.map(|node| format::short_node(&node.identity)));
        after = page.next;
        if after.is_empty() {
            break;
        }
    }
    if let Some(first) = absent.first() {
        context.terminal.note(&format!(
            "these workers are offline, and their certificates keep a removed SAN until they renew: {}. To \
             lock one out now: {}",
            named(&absent),
            context.next_command(&format!("cert revoke {first} --reason superseded"))
        ));
    }
    Ok(())
}

/// Records the terms of a token that has not been printed yet. If that fails, the token is revoked and must not be
/// printed.
pub(super) async fn of_new(
    managers: &ManagerClient,
    id: TokenId,
    terms: &TokenTerms,
) -> Result<(), Diagnostic> {
    if terms.leaf_lifetime.is_none() && terms.forget_after.is_none() && terms.profile.is_empty() {
        return Ok(());
    }
    let Err(why) = managers.set_terms(request(id, terms)).await else { return Ok(()) };
    // Ignore errors: the secret was never printed, so the token cannot be used.
    let _ = managers.revoke_token(id).await;
    Err(why)
}

fn request(id: TokenId, terms: &TokenTerms) -> v1::SetTermsRequest {
    v1::SetTermsRequest {
        id: id.as_bytes().to_vec(),
        leaf_lifetime_secs: terms.leaf_lifetime.map(OrDefault::secs),
        forget_after_secs: terms.forget_after.map(OrDefault::secs),
        profiles: terms.profile.clone(),
        ..v1::SetTermsRequest::default()
    }
}
