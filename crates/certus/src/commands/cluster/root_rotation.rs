//! `certus cluster root rotate`: begins, finishes or undoes a rotation of the cluster's root.

use std::time::Duration;

use certus_cli::args::{DistrustAdopted, RotateRoot};
use certus_cli::context::Context;
use certus_cli::events::enforcement::{EnforcementData, enforced, wait};
use certus_cli::events::steps::{self, StepData};
use certus_cli::events::{effects, lists};
use certus_cli::files::ca_dir::serials;
use certus_cli::files::secret;
use certus_cli::local::manager::LocalManager;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::operator::ManagerClient;
use certus_hsm::{CaKey, KeyPlace};
use certus_pki::{
    CaPlan, Certificate, ClusterName, Diagnostic, Explain, Issuer, Lifetime, Serial, error_code,
};
use certus_server::EffectReport;
use certus_wire::v1;
use certus_wire::v1::preview_request::Kind;
use certus_wire::v1::rotate_root_request::Step;
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
struct Report {
    /// `begun`, `finished`, `waiting`, `undone`, `compromised` or `adopted_distrusted`.
    step: &'static str,
    /// The key hash of the current root.
    root_key_hash: String,
    /// The key hash of the former root, while it is still trusted.
    former_key_hash: Option<String>,
    /// When the former root is no longer trusted.
    finish_at: Option<String>,
    /// True if the new root still waits for other programs to load its CRL.
    held: bool,
    /// The number of revoked tokens.
    tokens: u64,
    revision: u64,
    enforcement: EnforcementData,
    /// Notes, and then the remaining steps, as sentences.
    next: Vec<String>,
    steps: Vec<StepData>,
    /// The effects of the command.
    effects: Vec<EffectReport>,
}

/// The key of the next root in a manager's token.
#[derive(Deserialize)]
struct NextKey {
    uri: String,
    public_key: Vec<u8>,
}

pub(crate) async fn run(context: &Context, rotate: RotateRoot) -> Result<Exit, Diagnostic> {
    let step = match (rotate.finish, rotate.undo, rotate.compromised) {
        (true, ..) => Step::Finish,
        (_, true, _) => Step::Undo,
        (.., true) => Step::Compromised,
        _ => Step::Begin,
    };
    let mut managers = context.managers().await?;
    let overlap_secs = rotate.overlap.secs();
    let mut request =
        v1::RotateRootRequest { step: step.into(), overlap_secs, ..v1::RotateRootRequest::default() };
    if step == Step::Compromised {
        // Name the compromised root, so that two operators who react to one theft do not rotate twice.
        request.replaces = managers.known_root().map(|root| root.as_bytes().to_vec()).unwrap_or_default();
        // Afterwards, this user accepts the new root only from a manager whose issuer is in the saved bundle.
        managers.connect_and_remember(context.home()?).await;
        managers = context.managers().await?;
    }
    request.force = Some(rotate.force);
    request.root_key_type = rotate.root_key_type.unwrap_or_default();
    if let Some(subject) = rotate.subject {
        let subject = if rotate.utf8 { subject } else { subject.printable()? };
        request.subject = subject.der().to_vec();
    }
    request.in_files = rotate.new_root_key == Some(KeyPlace::File);
    let token = rotate.new_root_key.as_ref().and_then(KeyPlace::uri);
    if rotate.new_root_key.is_none() && (rotate.compromised || rotate.root_key.is_some()) {
        require_root_in_files(&managers, rotate.root_key.as_deref()).await?;
    }
    if rotate.dry_run {
        if token.is_some() {
            context
                .terminal
                .note("a dry run does not open the PKCS#11 token, so the new root's key is not checked");
        }
        // A dry run does not read the key. A placeholder tells the manager that there will be a cross-certificate.
        request.cross = rotate.root_key.iter().map(|_| 0).collect();
        return effects::dry_run(context, &managers, Kind::RotateRoot(request)).await;
    }
    if token.is_some() {
        // A refusal must come before a key is generated in the token.
        let cross = rotate.root_key.iter().map(|_| 0).collect();
        managers.preview(Kind::RotateRoot(v1::RotateRootRequest { cross, ..request.clone() })).await?;
    }
    let key = rotate
        .root_key
        .map(|key| secret::root_key(context, &key, rotate.passphrase_file.as_deref()))
        .transpose()?;
    if let Some(uri) = token {
        let manager = LocalManager::at(context.data_dir(rotate.data_dir, "manager")?)?;
        let NextKey { uri, public_key } =
            manager.post("/root/next-key", format!("{}\n{uri}", request.root_key_type)).await?;
        request.token_key = Some(v1::TokenKey { uri, public_key });
    }
    if let Some(key) = &key {
        request.cross = sign_next_root(&managers, key, &request).await?;
    }
    apply_step(context, &managers, step, request, rotate.timeout).await
}

/// Fails if the root is in a token. The managers cannot make the next key beside one that is offline or compromised,
/// and it must not go into files unasked.
async fn require_root_in_files(
    managers: &ManagerClient,
    given: Option<&std::path::Path>,
) -> Result<(), Diagnostic> {
    let is_given_by_uri =
        given.is_some_and(|key| certus_hsm::KeyUri::is_one(key.as_os_str().as_encoded_bytes()));
    if !is_given_by_uri && managers.status().await?.root_state.is_none_or(|root| root.key_uri.is_empty()) {
        return Ok(());
    }
    Err(Diagnostic::new(
        error_code::USAGE,
        "the root's key is in a PKCS#11 token: say where the new root's key goes",
    )
    .hint(
        "add --new-root-key URI --data-dir DIR, on the machine of a manager with an HSM that you \
            trust; or --new-root-key file",
    ))
}

/// Runs `certus cluster root distrust-adopted`.
pub(crate) async fn distrust_adopted(
    context: &Context,
    distrust: &DistrustAdopted,
) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let step = Step::DistrustAdopted;
    let request = v1::RotateRootRequest { step: step.into(), ..v1::RotateRootRequest::default() };
    apply_step(context, &managers, step, request, distrust.timeout).await
}

/// Requests the step, and waits until the connected nodes have applied the new bundle.
async fn apply_step(
    context: &Context,
    managers: &ManagerClient,
    step: Step,
    request: v1::RotateRootRequest,
    timeout: Lifetime,
) -> Result<Exit, Diagnostic> {
    let mut reply = match managers.rotate_root(request).await {
        // The operator's bundle was outdated. Update it, so that the next attempt names the current root.
        Err(why) if why.code == error_code::ROOT_ROTATION && step == Step::Compromised => {
            managers.update_trust(context.home()?, managers.list().await?.epoch).await?;
            return Err(why);
        }
        reply => reply?,
    };
    let timeout = Duration::from_secs(timeout.secs().into());
    if reply.is_held
        && step == Step::Begin
        && let Some(released) = lists::wait_for_root(context, managers, timeout).await
    {
        reply.is_held = false;
        reply.epoch = Some(released);
    }
    let epoch = reply.epoch.unwrap_or_default();
    // Store the new bundle, so that the next command accepts managers that chain to the new root.
    managers.keep_trust(context.home()?, reply.epoch).await;
    let enforcement = wait(managers, epoch, timeout).await?;
    let hash = |der: &[u8]| Certificate::from_der(der).map(|root| root.key_hash().to_string());
    let begun = step == Step::Begin;
    let checklist = steps::fetch(managers).await;
    let sentence = |step: &v1::Step| format!("{}: {}", step.text, step.commands.join(", then "));
    let report = Report {
        step: if reply.waits_for > 0 { "waiting" } else { step_name(step) },
        root_key_hash: hash(&reply.root).unwrap_or_default(),
        former_key_hash: hash(&reply.former).ok().filter(|_| begun),
        finish_at: begun.then(|| format::rfc3339(reply.finish_at)),
        held: reply.is_held,
        tokens: reply.tokens,
        revision: epoch.revision,
        enforcement: EnforcementData::of(&enforcement),
        next: notes(step, &reply).into_iter().chain(checklist.steps.iter().map(sentence)).collect(),
        steps: steps::data(&checklist.steps),
        effects: effects::of(&reply.effects),
    };
    context
        .terminal
        .report(&report, || text(step, &reply, &enforcement) + &steps::after(&report.effects, &checklist));
    Ok(if enforcement.pending.is_empty() { Exit::Done } else { Exit::Problems })
}

/// Returns the value of `step` in the JSON output.
fn step_name(step: Step) -> &'static str {
    match step {
        Step::Finish => "finished",
        Step::Undo => "undone",
        Step::Compromised => "compromised",
        Step::DistrustAdopted => "adopted_distrusted",
        _ => "begun",
    }
}

fn text(step: Step, reply: &v1::RotateRootReply, enforcement: &v1::EnforcementReply) -> String {
    let now = format::now();
    let verdict = match step {
        Step::Finish if reply.waits_for > 0 || reply.is_held => "requested the end of the root rotation",
        Step::Finish => "finished  the root rotation",
        Step::Undo => "undid     the root rotation",
        Step::Compromised => "replaced  the compromised root",
        Step::DistrustAdopted => "distrusted the imported CA",
        _ => "started   a root rotation",
    };
    let mut lines = vec![verdict.to_owned()];
    let mut line = |label: &str, value: String| lines.push(format!("{label:<9} {value}"));
    if let Ok(root) = Certificate::from_der(&reply.root) {
        let key = root.key_hash().short();
        let end = root.not_after;
        let signs = match step {
            Step::DistrustAdopted => "still signs",
            _ if reply.is_held => lists::HELD,
            _ if is_awaited(reply) => "waits for the signature of the external CA",
            _ => "signs from now on",
        };
        line("root", format!("{key}   {}, until {}; it {signs}", root.subject, end.date()));
    }
    if !reply.key_uri.is_empty() {
        line("key", reply.key_uri.clone());
    }
    let former = Certificate::from_der(&reply.former).ok();
    if let Some(former) = former.as_ref().filter(|_| step == Step::Begin) {
        let end = format::at(reply.finish_at);
        let key = former.key_hash().short();
        let and = if is_awaited(reply) { ", and until the external CA has signed the new root" } else { "" };
        line("previous", format!("{key}   trusted until {} ({}){and}", end.date(), end.relative_to(now)));
    }
    if reply.waits_for > 0 {
        let certs =
            if reply.is_held { "all chains".to_owned() } else { count(reply.waits_for, "certificate") };
        line("waiting", format!("not finished yet: the previous root stays trusted for {certs}"));
    }
    lines.push(enforced(enforcement, now));
    let mut line = |label: &str, value: String| lines.push(format!("{label:<9} {value}"));
    if reply.tokens > 0 {
        line("invalidated", format!("{}: create new ones", count(reply.tokens, "token")));
    }
    let labels = std::iter::once("note").chain(std::iter::repeat(""));
    labels.zip(notes(step, reply)).for_each(|(label, step)| line(label, step));
    lines.join("\n")
}

fn is_awaited(reply: &v1::RotateRootReply) -> bool {
    reply.company.as_ref().is_some_and(|company| company.is_awaited)
}

/// Returns what the operator should know after a step, beside the steps that the status keeps.
fn notes(step: Step, reply: &v1::RotateRootReply) -> Vec<String> {
    let mut notes: Vec<String> = Vec::new();
    let mut add = |text: &str| notes.push(text.to_owned());
    if reply.is_held {
        add("first see which workers the new root waits for, and fix their `certificates` entries: certus \
             cluster status. Until then, renewals stay below the previous root");
    }
    match step {
        Step::Finish if reply.is_held => {
            add("after that the rotation finishes by itself, once no certificate needs the previous root")
        }
        Step::Begin => {
            if is_awaited(reply) {
                add(
                    "wait with renewals until `root complete`: before that, they still use the previous root",
                );
            }
            for root in &reply.unreachable_roots {
                add(&format!(
                    "applications and offline nodes that trust only `{root}` refuse the cluster from now on: give \
                     them the new root, or --undo"
                ));
            }
        }
        Step::Finish if reply.waits_for > 0 => {
            add("the rotation finishes by itself once those certificates are replaced or have expired; \
                 `certus cluster status` lists them");
            add(
                "to finish now and invalidate those certificates: certus cluster root rotate --finish --force",
            );
        }
        Step::Compromised if reply.key_uri.is_empty() && !reply.former_key_uri.is_empty() => {
            add("the new root's key is in the managers' files; to move to an HSM again: certus cluster root \
             rotate --new-root-key URI")
        }
        _ => {}
    }
    notes
}

/// Cross-signs the next root with the current root's key, which never leaves this machine.
async fn sign_next_root(
    managers: &ManagerClient,
    key: &CaKey,
    request: &v1::RotateRootRequest,
) -> Result<Vec<u8>, Diagnostic> {
    let prepare = v1::RotateRootRequest { step: Step::Prepare.into(), copies_root: true, ..request.clone() };
    let prepared = managers.rotate_root(prepare).await?;
    let next = Certificate::from_der(&prepared.root)?;
    let cluster: ClusterName = managers.cluster().clone();
    let former = Issuer::from_der(&prepared.former);
    let serial = serials()();
    let former = former?;
    cross_sign(&former, &next, &cluster, serial, key)
}

fn cross_sign(
    former: &Issuer,
    next: &Certificate,
    cluster: &ClusterName,
    serial: Serial,
    key: &CaKey,
) -> Result<Vec<u8>, Diagnostic> {
    let plan = CaPlan::same_as(next, cluster, former.certificate().not_after);
    let signed = former.cross_sign(next, plan.validity, serial, key).map_err(|error| {
        let why = error.explain();
        match why.code {
            error_code::KEY_MISMATCH => why.hint("this is the key of another root: certus cluster status"),
            _ => why,
        }
    })?;
    Ok(signed.certificate().der.clone())
}
