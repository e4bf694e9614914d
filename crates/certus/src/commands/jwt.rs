//! `certus jwt`: creates and verifies JWTs, for callers without a certificate.

use std::path::Path;

use certus_cli::args::{JwtCommand, JwtCreate, JwtKeysArgs, JwtVerify};
use certus_cli::context::Context;
use certus_cli::files::{self, SECRET, secret};
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_pki::jwt::{JwtClaims, JwtKey, JwtKeys, JwtPolicy, JwtRejection, JwtSigner};
use certus_pki::key::Passphrase;
use certus_pki::{Diagnostic, Explain, PrivateKey, Signer, error_code};
use certus_runtime::clock::system_clock;
use certus_sources::bearer::{BearerSpec, jwt_keys};
use serde::Serialize;
use zeroize::Zeroizing;

#[derive(Serialize)]
struct Created {
    token: String,
    key_id: String,
    expires_at: String,
}

#[derive(Serialize)]
struct Verified {
    issuer: String,
    subject: String,
    audience: Vec<String>,
    issued_at: Option<String>,
    expires_at: String,
    id: Option<String>,
}

pub(crate) async fn run(context: &Context, command: JwtCommand) -> Result<Exit, Diagnostic> {
    match command {
        JwtCommand::Create(create) => self::create(context, &create),
        JwtCommand::Verify(verify) => self::verify(context, &verify).await,
        JwtCommand::Keys(keys) => self::keys(context, &keys),
    }
}

fn create(context: &Context, create: &JwtCreate) -> Result<Exit, Diagnostic> {
    let passphrase = create.passphrase_file.as_deref().map(secret::passphrase).transpose()?;
    let key = private_key(&create.key, passphrase.as_ref())?;
    let now = format::now();
    let claims = JwtClaims {
        audience: create.audience.clone(),
        ..JwtClaims::new(&create.issuer, &create.subject, "", now, create.ttl)
    };
    if create.ttl > JwtPolicy::LIFETIME_MAX {
        context.terminal.note(&format!(
            "most applications accept JWTs of at most {}: this one is valid for {}",
            JwtPolicy::LIFETIME_MAX,
            create.ttl
        ));
    }
    let token = claims.sign(&JwtSigner::Key(&key))?;
    if !certus_cli::input::is_stdio(&create.out) {
        let text = Zeroizing::new(format!("{}\n", *token));
        files::write(context, &create.out, text.as_bytes(), SECRET, create.force)?;
        if !context.terminal.json() {
            context.terminal.info(&format!("{} is valid until {}", create.out.display(), claims.expires_at));
            return Ok(Exit::Done);
        }
    }
    let report = Created {
        token: token.to_string(),
        key_id: JwtKey::new(key.public_key().clone()).ids()[0].clone(),
        expires_at: claims.expires_at.to_string(),
    };
    context.terminal.report(&report, || report.token.clone());
    Ok(Exit::Done)
}

async fn verify(context: &Context, verify: &JwtVerify) -> Result<Exit, Diagnostic> {
    let mut spec = BearerSpec::new(&verify.issuer, &verify.issuer, &verify.audience);
    spec.ca = verify.ca.clone();
    spec.lifetime_max = verify.max_lifetime;
    spec.bytes_max = verify.max_bytes;
    if verify.keys.is_empty() && spec.keys_url().is_none() {
        let error = Diagnostic::new(
            error_code::USAGE,
            "the issuer is not an https:// URL, so its keys cannot be fetched",
        );
        return Err(error.hint("add --keys FILE"));
    }
    let token = files::read_text_file(&verify.file)?;
    let mut keys = JwtKeys::default();
    let sources = if verify.keys.is_empty() { vec![spec.keys.clone()] } else { verify.keys.clone() };
    for source in sources {
        spec.keys = source;
        keys.extend(read_keys(context, &spec).await?);
    }
    let claims = keys.verify(token.trim(), &spec.policy(), format::now()).map_err(|error| match error {
        JwtRejection::TooLong { .. } => error.explain().hint("--max-lifetime sets the limit"),
        JwtRejection::TooLarge => error.explain().hint("--max-bytes sets the limit"),
        _ => error.explain(),
    })?;
    let report = Verified {
        issuer: claims.issuer,
        subject: claims.subject,
        audience: claims.audience,
        issued_at: claims.issued_at.map(|at| at.to_string()),
        expires_at: claims.expires_at.to_string(),
        id: claims.id,
    };
    let is_expired = claims.expires_at <= format::now();
    context.terminal.report(&report, || {
        let expiry_note = if is_expired {
            " (expired: listeners refuse it; a minute is tolerated here for clocks that differ)"
        } else {
            ""
        };
        format!("valid  {} until {}{expiry_note}, from {}", report.subject, report.expires_at, report.issuer)
    });
    Ok(Exit::Done)
}

/// Reads JWT verification keys as a listener does. A single file may also be a pipe.
async fn read_keys(context: &Context, spec: &BearerSpec) -> Result<JwtKeys, Diagnostic> {
    if spec.keys_url().is_none() && !spec.keys.is_dir() {
        let name = spec.keys.file_stem().and_then(|name| name.to_str());
        let read = JwtKeys::read(&files::read_text_file(&spec.keys)?, name);
        return read.map_err(|error| error.explain().fact("file", spec.keys.display()));
    }
    let state = jwt_keys::read_once(spec, system_clock()).await?;
    state.failure.iter().chain(&state.ignored).for_each(|why| context.terminal.warning(why));
    Ok((*state.keys).clone())
}

/// Prints the public keys as a JWKS. The output is JSON even without `--json`.
fn keys(context: &Context, keys: &JwtKeysArgs) -> Result<Exit, Diagnostic> {
    let passphrase = keys.passphrase_file.as_deref().map(secret::passphrase).transpose()?;
    let mut set = JwtKeys::default();
    for file in &keys.files {
        let text = files::read_text_file(file)?;
        let read = match JwtKeys::read(&text, None) {
            Ok(keys) => keys,
            Err(_) => {
                let key = private_key(file, passphrase.as_ref())?;
                JwtKeys::new(vec![JwtKey::new(key.public_key().clone())])
            }
        };
        set.extend(read);
    }
    let json: serde_json::Value = serde_json::from_str(&set.to_jwks())
        .map_err(|error| Diagnostic::new(error_code::BAD_ENCODING, error.to_string()))?;
    context.terminal.data(&json);
    Ok(Exit::Done)
}

fn private_key(path: &Path, passphrase: Option<&Passphrase>) -> Result<PrivateKey, Diagnostic> {
    let text = files::read_text_file(path)?;
    let key = PrivateKey::from_pem_with(&text, passphrase);
    key.map_err(|error| error.explain().fact("file", certus_cli::input::display_path(path)))
}
