//! `certus cluster set`: lifetimes, the key type, the policy for expired workers, the URL of the CRL distribution
//! point, and the webhook.

pub(super) mod webhook;

use certus_cli::args::{OrDefault, SetPolicy};
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::view::alarms;
use certus_pki::{Diagnostic, Lifetime, error_code};
use certus_wire::v1;
use serde::Serialize;

use webhook::WebhookData;

#[derive(Serialize)]
struct Report {
    recover_within_secs: u32,
    /// `None` if expired workers stay on record until an operator removes them.
    forget_after_secs: Option<u32>,
    /// `None` if old records stay in the database.
    archive_after_secs: Option<u32>,
    /// `None` if certificates have no CRL distribution point.
    url: Option<String>,
    /// The cluster's settings.
    settings: Option<SettingsData>,
    /// `None` if no webhook is set.
    webhook: Option<WebhookData>,
    /// The secret that signs the messages, if this command has made one.
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook_secret: Option<String>,
}

/// The lifetimes of new certificates and the key type of new issuers, as data.
#[derive(Serialize)]
pub(super) struct SettingsData {
    leaf_lifetime_secs: u32,
    operator_lifetime_secs: u32,
    issuer_lifetime_secs: u32,
    key_type: String,
    node_subject: &'static str,
}

impl SettingsData {
    pub(super) fn of(settings: &v1::Settings) -> SettingsData {
        let v1::Settings {
            leaf_lifetime_secs, issuer_lifetime_secs, operator_lifetime_secs, key_type, ..
        } = settings.clone();
        SettingsData {
            leaf_lifetime_secs,
            operator_lifetime_secs,
            issuer_lifetime_secs,
            key_type,
            node_subject: node_subject(settings),
        }
    }
}

/// The value of `--node-subject` for `worker/web-1`.
const ROLE_AND_ID: &str = "role/id";

pub(super) fn node_subject(settings: &v1::Settings) -> &'static str {
    match (settings.role_in_subject(), settings.role_in_new_subjects) {
        (true, _) => ROLE_AND_ID,
        (false, true) => "mixed",
        (false, false) => "id",
    }
}

/// Formats the settings, as labels and values.
pub(super) fn settings_text(settings: &v1::Settings) -> [(&'static str, String); 3] {
    let [leaf, operator, issuer] =
        [settings.leaf_lifetime_secs, settings.operator_lifetime_secs, settings.issuer_lifetime_secs]
            .map(Lifetime::from_secs);
    let subject = match settings.role_in_new_subjects {
        true => format!("{ROLE_AND_ID} for new nodes and operators; those that have a bare id keep it"),
        false => format!("{} for nodes and operators", node_subject(settings)),
    };
    [
        (
            "lifetimes",
            format!(
                "{leaf} for nodes and applications, {operator} for operators, {issuer} for intermediate CAs"
            ),
        ),
        ("key type", format!("{} for intermediate CAs and managers", settings.key_type)),
        ("subject", subject),
    ]
}

/// Returns the options that change certificates.
fn issuance(set: &SetPolicy) -> v1::SetSettingsRequest {
    v1::SetSettingsRequest {
        leaf_lifetime_secs: set.leaf_lifetime.map(Lifetime::secs),
        issuer_lifetime_secs: set.issuer_lifetime.map(Lifetime::secs),
        operator_lifetime_secs: set.operator_lifetime.map(OrDefault::secs),
        key_type: set.key_type.clone(),
        role_in_subject: set.node_subject.as_ref().map(|form| form == ROLE_AND_ID),
        ..Default::default()
    }
}

/// Returns all options except those of the webhook.
pub(super) fn request(set: &SetPolicy) -> v1::SetSettingsRequest {
    v1::SetSettingsRequest {
        recover_within_secs: set.recover_within.map(Lifetime::secs),
        forget_after_secs: set.forget_after.and_then(|after| after.0).map(Lifetime::secs),
        never_forgets: set.forget_after.is_some_and(|after| after.0.is_none()),
        public_url: set.url.as_ref().map(|url| url.0.as_ref().map(ToString::to_string).unwrap_or_default()),
        archive_after_secs: set.archive_after.map(|after| after.0.map_or(0, |after| after.secs().max(1))),
        ..issuance(set)
    }
}

pub(crate) async fn run(context: &Context, set: SetPolicy) -> Result<Exit, Diagnostic> {
    let notify = set.notify_file.as_deref().map(webhook::read).transpose()?;
    let format = set.notify_format.clone().unwrap_or_default();
    let notify = notify.map(|request| v1::SetWebhookRequest { format, ..request });
    let notify = notify.or(set.no_notify.then(v1::SetWebhookRequest::default));
    let managers = context.managers().await?;
    let mut status = managers.status().await?;
    let mut policy = status.policy.unwrap_or_default();
    let mut settings = status.settings;
    let (issuance, change) = (issuance(&set), request(&set));
    let needs_renewal = issuance != v1::SetSettingsRequest::default();
    let is_changed = change != v1::SetSettingsRequest::default();
    if is_changed {
        let changed = settings.insert(managers.set_settings(change.clone()).await?);
        match changed.policy.take() {
            Some(new) => policy = new,
            // A manager of 0.1.0 has ignored the policy.
            None if change.archive_after_secs.is_some_and(|secs| secs > 0) => {
                let why =
                    Diagnostic::new(error_code::VERSIONS_DIFFER, "this manager's version has no archive");
                return Err(after(needs_renewal, why.hint("upgrade all managers first")));
            }
            None if change != issuance => {
                let set = managers.set_policy(patched(policy, &change)).await;
                policy = set.map_err(|why| after(needs_renewal, why))?;
            }
            None => {}
        }
    }
    let may_make_issuers = needs_renewal || change.public_url.is_some();
    let mut bare_ids = None;
    if set.node_subject.is_some() {
        bare_ids = managers.status().await.ok().and_then(|status| alarms::bare_ids(&status));
    }
    if may_make_issuers && status.rotation.as_ref().is_some_and(|rotation| rotation.is_held) {
        context.terminal.note(&format!(
            "new intermediate CAs wait for the new root, which {}",
            certus_cli::events::lists::HELD
        ));
    } else if may_make_issuers {
        certus_cli::events::lists::wait_for_issuers(context, &managers, &status.issuers).await;
    }
    // Last, so that no error follows the secret, which is shown once.
    let mut notified = v1::SetWebhookReply::default();
    if let Some(request) = notify {
        notified = managers.set_webhook(request).await.map_err(|why| after(is_changed, why))?;
        status.webhook = managers.status().await.ok().and_then(|status| status.webhook);
    }
    let v1::Policy { recover_within_secs, forget_after_secs, archive_after_secs, public_url } = policy;
    let url = public_url.filter(|url| !url.is_empty());
    let report = Report {
        recover_within_secs,
        forget_after_secs,
        archive_after_secs,
        url,
        settings: settings.as_ref().map(SettingsData::of),
        webhook: status.webhook.as_ref().map(WebhookData::of),
        webhook_secret: Some(notified.secret).filter(|secret| !secret.is_empty()),
    };
    context.terminal.report(&report, || {
        let forget = match forget_after_secs {
            Some(after) => {
                format!("a worker is deleted {} after its certificate expired", Lifetime::from_secs(after))
            }
            None => "never; to remove expired workers: certus node remove --expired TIME".to_owned(),
        };
        let recover = match recover_within_secs {
            0 => "a worker whose certificate expired needs `certus approve`".to_owned(),
            secs => {
                format!("a worker can renew for {} after its certificate expired", Lifetime::from_secs(secs))
            }
        };
        let archive = match archive_after_secs.map(Lifetime::from_secs) {
            Some(after) => {
                format!("audit entries and expired certificates move to the archive after {after}")
            }
            None => "never: the database keeps every audit entry and certificate".to_owned(),
        };
        let url = match &report.url {
            Some(url) => format!("{url}, which new certificates contain"),
            None => "none: certificates contain no CRL URL".to_owned(),
        };
        let lines = settings.iter().flat_map(settings_text).chain([
            ("recover", recover),
            ("forget", forget),
            ("archive", archive),
            ("url", url),
            (
                "webhook",
                status
                    .webhook
                    .as_ref()
                    .map_or_else(|| webhook::NONE.to_owned(), |set| webhook::text(set, format::now())),
            ),
        ]);
        let secret = report
            .webhook_secret
            .iter()
            .map(|secret| ("secret", format!("{secret}   signs the messages; shown once")));
        let is_set = is_changed || set.notify_file.is_some() || set.no_notify;
        let verdict = is_set.then(|| ("saved", "the cluster now has these settings".to_owned()));
        let lines = verdict.into_iter().chain(lines).chain(secret);
        lines.map(|(label, value)| format!("{label:<9} {value}")).collect::<Vec<_>>().join("\n")
    });
    let fault = notified.fault.and_then(certus_wire::status::explanation_from_wire);
    match &fault {
        Some(why) => context
            .terminal
            .warning(&why.clone().fact("state", "the webhook is set, but its test message failed")),
        None if set.notify_file.is_some() => context.terminal.info("the webhook accepted a test message"),
        None => {}
    }
    if set.key_type.is_some() && status.root_state.is_some_and(|root| root.offline) {
        context.terminal.note(
            "the root's key is offline: intermediate CAs get this key type after `certus cluster root bring-online`",
        );
    }
    if needs_renewal {
        let renew = context.next_command("cert rotate --all");
        context.terminal.info(&format!(
            "certificates get the new settings at their next renewal; to renew the nodes now: {renew}"
        ));
    }
    if let Some((_, why)) = bare_ids {
        context.terminal.warning(&why);
    }
    Ok(if fault.is_some() { Exit::Problems } else { Exit::Done })
}

fn patched(policy: v1::Policy, change: &v1::SetSettingsRequest) -> v1::Policy {
    v1::Policy {
        recover_within_secs: change.recover_within_secs.unwrap_or(policy.recover_within_secs),
        forget_after_secs: change
            .forget_after_secs
            .or(policy.forget_after_secs)
            .filter(|_| !change.never_forgets),
        public_url: change.public_url.clone(),
        archive_after_secs: None,
    }
}

fn after(is_changed: bool, why: Diagnostic) -> Diagnostic {
    match is_changed {
        true => why.after(
            "some of the settings are changed",
            "repeat the command; `certus cluster set` shows the current settings",
        ),
        false => why,
    }
}
