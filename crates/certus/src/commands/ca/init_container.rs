//! `certus ca init-container`: creates and renews the certificate of a Kubernetes service, in a pod.
//!
//! It never creates a CA unless that was requested: pods with a CA of their own do not trust each other.

use std::path::Path;
use std::time::Duration;

use certus_cadir::{Access, CaDir, Layout, NewAuthority, Secrets};
use certus_cli::args::{CaSelection, InitContainer};
use certus_cli::context::Context;
use certus_cli::daemon::Signals;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::files::{self, SECRET};
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_kubernetes::service_files::{
    CERTIFICATE, JWKS, JWT, JwtRequest, KEY, ROOTS, ServiceFiles, ServiceSpec,
};
use certus_kubernetes::service_names;
use certus_os::files::generations::Generations;
use certus_pki::jwt::JwtPolicy;
use certus_pki::{Diagnostic, KeyType, NameConstraints, PrivateKey, Subject, UnixTime, error_code};
use serde::Serialize;

use crate::commands::ca::created::{
    CreatedCertificate, created_authority, created_leaf, created_text, note_limits,
};

/// The JWT signing key, in the CA directory.
const JWT_KEY: &str = "jwt.key";

/// How often `--keep` polls for changes of the CA. Kubernetes takes a minute to replace the files of a Secret.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Serialize)]
struct Report {
    files: Vec<String>,
    /// Empty if no certificate was due.
    made: Vec<CreatedCertificate>,
    next_due: String,
}

/// The result of one check of the files.
struct Outcome {
    due: UnixTime,
    /// The certificates that were created.
    made: Vec<CreatedCertificate>,
    is_recorded: bool,
    /// The expiry of the JWT, if one was created.
    new_jwt_expiry: Option<UnixTime>,
}

pub(crate) async fn run(context: &Context, init: InitContainer) -> Result<Exit, Diagnostic> {
    if init.keep && init.ca_args.passphrase_file.as_deref().is_some_and(certus_cli::input::is_stdio) {
        let message = "--keep reads the passphrase again for each renewal: standard input has it only once";
        return Err(Diagnostic::new(error_code::USAGE, message).hint("--passphrase-file FILE"));
    }
    if init.jwt_lifetime > JwtPolicy::LIFETIME_MAX {
        context
            .terminal
            .note(&format!("most applications accept JWTs of at most {}", JwtPolicy::LIFETIME_MAX));
    }
    let signals = init.keep.then(Signals::listen).transpose()?;
    let spec = service_spec(&init)?;
    let outcome = update(context, &init, &spec)?;
    if !outcome.made.is_empty() && !outcome.is_recorded {
        context.terminal.note(
            "the CA is read-only here, and has no record of the certificate: `cert list` does not show it",
        );
    }
    let due = outcome.due;
    report(context, &init, outcome);
    match signals {
        Some(signals) => Ok(renew_until_stopped(context, &init, &spec, due, signals).await),
        None => Ok(Exit::Done),
    }
}

fn service_spec(init: &InitContainer) -> Result<ServiceSpec, Diagnostic> {
    let resolver = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let domain = service_names::domain(&resolver);
    let names = service_names::all(&init.service, &init.namespace, domain, init.headless)?;
    let common_name = format!("{}.{}.svc", init.service, init.namespace);
    let jwt = init.jwt_issuer.clone().map(|issuer| JwtRequest {
        issuer,
        subject: init.jwt_subject.clone().unwrap_or_else(|| common_name.clone()),
        audience: init.jwt_audience.clone(),
        lifetime: init.jwt_lifetime,
    });
    Ok(ServiceSpec { common_name, names, lifetime: init.lifetime.given(), jwt })
}

fn report(context: &Context, init: &InitContainer, outcome: Outcome) {
    let Outcome { due, made, new_jwt_expiry, .. } = outcome;
    let optional = [init.jwt.then_some(JWKS), init.jwt_issuer.is_some().then_some(JWT)];
    let files = [CERTIFICATE, KEY, ROOTS].into_iter().chain(optional.into_iter().flatten());
    let files = files.map(|name| init.out.join(name).display().to_string()).collect();
    let report = Report { files, made, next_due: due.to_string() };
    context.terminal.report(&report, || {
        let path = init.out.join(JWT);
        let token = new_jwt_expiry.map(|until| format!("{} is valid until {until}", path.display()));
        match (report.made.is_empty(), token) {
            (true, None) => {
                format!("kept  {}: due for renewal {}", report.files[0], due.relative_to(format::now()))
            }
            (true, Some(token)) => token,
            (false, None) => created_text(&report.made),
            (false, Some(token)) => format!("{}\n{token}", created_text(&report.made).trim_end()),
        }
    });
}

/// Renews what is due until a signal stops it. After an error it keeps the current files and retries.
async fn renew_until_stopped(
    context: &Context,
    init: &InitContainer,
    spec: &ServiceSpec,
    mut due: UnixTime,
    mut signals: Signals,
) -> Exit {
    signals.ready("the certificate is written");
    let mut failed = false;
    loop {
        let left = Duration::from_secs(u64::try_from(due.secs_since(format::now())).unwrap_or(0));
        let wait = if failed { POLL_INTERVAL } else { left.clamp(Duration::from_secs(1), POLL_INTERVAL) };
        tokio::select! {
            signal = signals.stopped() => {
                tracing::info!(signal, "stopped");
                signals.stopping();
                return Exit::Done;
            }
            () = tokio::time::sleep(wait) => {}
        }
        match update(context, init, spec) {
            Ok(outcome) => {
                due = outcome.due;
                failed = false;
                if let Some(leaf) = outcome.made.last() {
                    let serial = &leaf.serial;
                    let expires_at = &leaf.expires_at;
                    tracing::info!(%serial, %expires_at, "the certificate was renewed");
                }
                if let Some(expires_at) = outcome.new_jwt_expiry {
                    tracing::info!(%expires_at, "the JWT was renewed");
                }
            }
            Err(diagnostic) => {
                failed = true;
                context.terminal.warning(&diagnostic);
            }
        }
    }
}

/// Checks the files, and replaces them if something is due.
fn update(context: &Context, init: &InitContainer, spec: &ServiceSpec) -> Result<Outcome, Diagnostic> {
    let now = format::now();
    // Lock the output before the CA: a fixed order of the two locks prevents deadlocks.
    let out = Generations::open(&init.out)?;
    let mut ca_args = init.ca_args.clone();
    if init.development && ca_args.ca.is_none() {
        ca_args.ca = Some(init.out.join("ca"));
    }
    // Most checks find nothing to renew, and then the CA's key is not needed.
    let (dir, mut made) = open(context, init, &ca_args, now)?;
    let is_recorded = dir.is_writable();
    let jwt_key = init.jwt.then(|| jwt_key(context, &ca_args, &dir)).transpose()?;
    let mut files = ServiceFiles::check(out, spec, &dir, jwt_key.as_ref(), now)?;
    if let Some(kept) = files.keep_certificate()? {
        return Ok(Outcome { due: kept.due, made, is_recorded, new_jwt_expiry: kept.new_jwt_expiry });
    }
    drop(dir);
    let access = if is_recorded { Access::Change } else { Access::Read };
    let (mut dir, signing) = ca_dir::open_to_sign_with(context, &ca_args, None, access, now)?;
    let updated = files.issue_certificate(spec, &mut dir, &signing, now, &mut serials())?;
    note_limits(context, updated.issued.as_slice());
    made.extend(updated.issued.iter().map(|leaf| created_leaf(leaf, &dir, &init.out)));
    Ok(Outcome { due: updated.due, made, is_recorded, new_jwt_expiry: updated.new_jwt_expiry })
}

/// Opens the CA for reading. If there is none, creates one if that was requested.
fn open(
    context: &Context,
    init: &InitContainer,
    ca_args: &CaSelection,
    now: UnixTime,
) -> Result<(CaDir, Vec<CreatedCertificate>), Diagnostic> {
    let mut made = Vec::new();
    let mut opened = ca_dir::open(ca_args, None, Access::Read);
    let is_missing = opened.as_ref().is_err_and(|diagnostic| diagnostic.code == error_code::NO_CA_HERE);
    if is_missing && init.development {
        made = create_ca(&ca_dir::ca_path(ca_args, None), now)?;
        context.terminal.note("for development only: pods with a CA of their own do not trust each other");
        opened = ca_dir::open(ca_args, None, Access::Read);
    }
    let opened = opened.map_err(|diagnostic| match is_missing {
        true => diagnostic.hint(
            "mount a Secret with the certificates and the signing key of a CA, and give its directory with --ca DIR; for a single pod, \
             --development creates a CA",
        ),
        false => diagnostic,
    });
    Ok((opened?, made))
}

fn create_ca(path: &Path, now: UnixTime) -> Result<Vec<CreatedCertificate>, Diagnostic> {
    let layout = Layout::Mesh;
    let root = NewAuthority {
        place: None,
        subject: Subject::common_name("Certus development CA")?,
        key_type: layout.key_type(),
        lifetime: layout.root_lifetime(),
        path_len: Some(0),
        constraints: NameConstraints::default(),
    };
    let mut dir = CaDir::make(path, layout)?;
    if dir.has_root() {
        // Another process was faster.
        return Ok(Vec::new());
    }
    let made = dir.init(&root, None, &Secrets::default(), false, now, &mut serials())?;
    Ok(made.iter().map(|ca| created_authority(ca, &dir, path)).collect())
}

/// Returns the key that signs JWTs. It belongs to the CA directory, because all pods of the service must accept
/// the same tokens.
fn jwt_key(context: &Context, ca_args: &CaSelection, dir: &CaDir) -> Result<PrivateKey, Diagnostic> {
    let path = dir.file(JWT_KEY);
    if !path.exists() {
        if !dir.is_writable() {
            let message = format!("there is no key for JWTs: {}", path.display());
            let hint =
                "create it with `certus key create --output jwt.key`, and add it to the Secret of the CA";
            return Err(Diagnostic::new(error_code::FILE, message).hint(hint));
        }
        let key = PrivateKey::generate(KeyType::P256)?;
        let text = key.to_pem()?;
        match files::write(context, &path, text.as_bytes(), SECRET, false) {
            // Another process was faster.
            Err(diagnostic) if diagnostic.code == error_code::ALREADY_EXISTS => {}
            written => written?,
        }
    }
    ca_dir::with_secrets(context, ca_args, |secrets| secrets.open_file(&path))
}
