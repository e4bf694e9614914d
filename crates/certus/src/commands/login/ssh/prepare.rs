//! `certus ssh prepare`, which ssh runs before each connection: keeps the trust bundle and the SSH certificate current.

use std::path::PathBuf;
use std::time::Duration;

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::files::Stored;
use certus_client::home::Home;
use certus_client::operator::is_renewal_due;
use certus_os::files::{data_file, modes};
use certus_pki::{Diagnostic, KeyType, PrivateKey, Signer, error_code};
use certus_runtime::net::lookup_timeout::timeout;
use certus_ssh::{Kind, SshCertificate, SshKey};

use crate::commands::login::connect::follow::is_about_login;

/// Each connection waits this long if the managers are away.
const MANAGERS_WITHIN: Duration = Duration::from_secs(1);
/// A renewal or a first login takes several round trips.
const RENEWAL_WITHIN: Duration = Duration::from_secs(5);

/// Returns the files of the SSH key and its certificate.
pub(super) fn files(home: &Home) -> [PathBuf; 2] {
    ["key", "key-cert.pub"].map(|name| home.dir().join("ssh").join(name))
}

pub(super) async fn run(context: &Context) -> Result<Exit, Diagnostic> {
    let home = context.home()?;
    let before = home.identity()?;
    let is_due = before
        .as_ref()
        .is_none_or(|stored| is_renewal_due(&stored.leaf) && !context.has_sso(&stored.identity));
    let refreshed = timeout(if is_due { RENEWAL_WITHIN } else { MANAGERS_WITHIN }, refresh(context)).await;
    let stored = current_login(context)?;
    match refreshed {
        Ok(Ok(())) => {}
        // The host decides, and its copy of the revocations may be the older one.
        Ok(Err(why)) if is_about_login(&why) => context.terminal.warning(&context.for_this_user(why)),
        Ok(Err(_)) | Err(_) => context.terminal.note(
            "no Certus manager answers, so a host that was revoked since your last command is accepted",
        ),
    }
    if !is_certified(home, &stored) {
        certify(home)?;
    }
    Ok(Exit::Done)
}

/// Returns this user's credentials, unless they have expired.
pub(super) fn current_login(context: &Context) -> Result<Stored, Diagnostic> {
    let (stored, now) = (context.home()?.require_identity()?, format::now());
    if stored.leaf.not_after < now {
        let message = format!("your Certus login expired {}", stored.leaf.not_after.relative_to(now));
        return Err(Diagnostic::new(error_code::OWN_CERTIFICATE, message).hint(context.next_command("login")));
    }
    Ok(stored)
}

async fn refresh(context: &Context) -> Result<(), Diagnostic> {
    let (home, managers) = (context.home()?, context.managers().await?);
    let listed = managers.list().await?;
    // `keep` would give up a large bundle too early.
    if certus_wire::epoch(listed.epoch.as_ref()) > managers.snapshot().epoch() {
        return managers.update_trust(home, listed.epoch).await;
    }
    managers.keep(home, listed, format::now()).await;
    Ok(())
}

fn is_certified(home: &Home, stored: &Stored) -> bool {
    let read = || {
        let [key, certificate] = files(home).map(|path| data_file::read(&path).ok().flatten());
        let key = PrivateKey::from_pem(str::from_utf8(&key?).ok()?).ok()?;
        let certificate = SshCertificate::from_line(Kind::User, str::from_utf8(&certificate?).ok()?).ok()?;
        Some(certificate.chain == stored.chain && certificate.key == SshKey::of(key.public_key()).ok()?)
    };
    read().unwrap_or(false)
}

/// Makes a new SSH key for each X.509 certificate, so that a stolen one ends with that. The X.509 key never goes to ssh:
/// a forwarded agent would let the host sign with it.
fn certify(home: &Home) -> Result<(), Diagnostic> {
    // Ansible starts many connections at once.
    let _lock = home.lock_identity()?;
    let stored = home.require_identity()?;
    if is_certified(home, &stored) {
        return Ok(());
    }
    let key = PrivateKey::generate(KeyType::P256)?;
    let certificate =
        SshCertificate::issue(Kind::User, &SshKey::of(key.public_key())?, &stored.chain, &stored.key)?;
    let [key_file, certificate_file] = files(home);
    key_file.parent().map(modes::make_dir).transpose()?;
    data_file::write(&key_file, key.to_pem()?.as_bytes())?;
    Ok(data_file::write(&certificate_file, format!("{certificate}\n").as_bytes())?)
}
