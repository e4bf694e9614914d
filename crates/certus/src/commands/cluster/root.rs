//! `certus cluster root`: exports the root's key to a file or a PKCS#11 token and
//! deletes it from the cluster, or imports it again.
//!
//! The key is deleted from the cluster only after the file was read back and decrypted.

use std::path::Path;

use certus_cli::args::{BringOnline, RootCommand, TakeOffline};
use certus_cli::context::Context;
use certus_cli::files::ca_dir::serials;
use certus_cli::files::{self, SECRET, output_file, secret};
use certus_cli::local::manager::LocalManager;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_hsm::{KeyUri, TokenKey};
use certus_pki::key::Passphrase;
use certus_pki::{Diagnostic, Explain, PrivateKey, Sha256, Signer, error_code};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::commands::cluster::{company, root_rotation};

#[derive(Serialize)]
struct Report {
    file: String,
    root_key_hash: String,
    offline: bool,
    issuing_until: String,
    /// Managers that have not confirmed that they deleted the data key of the root's key.
    key_left_at: Vec<String>,
}

#[derive(Deserialize)]
struct Exported {
    root: String,
    /// Empty if the key is in a PKCS#11 token.
    #[serde(default)]
    key: String,
    #[serde(default)]
    uri: Option<String>,
    /// The key hash of the former root, if `rotate --undo` can restore that root and its key is offline.
    #[serde(default)]
    former_offline: Option<String>,
}

#[derive(Deserialize)]
struct RootState {
    root: String,
    offline: bool,
    issuing_until: String,
    #[serde(default)]
    key_left_at: Vec<String>,
}

pub(crate) async fn run(context: &Context, command: RootCommand) -> Result<Exit, Diagnostic> {
    match command {
        RootCommand::TakeOffline(take) => take_offline(context, take).await,
        RootCommand::BringOnline(bring) => bring_online(context, bring).await,
        RootCommand::Rotate(rotate) => root_rotation::run(context, rotate).await,
        RootCommand::Request(request) => company::request(context, request).await,
        RootCommand::Complete(complete) => company::complete(context, complete).await,
        RootCommand::RemoveSignature(remove) => company::remove_signature(context, &remove).await,
        RootCommand::DistrustAdopted(distrust) => root_rotation::distrust_adopted(context, &distrust).await,
    }
}

async fn take_offline(context: &Context, take: TakeOffline) -> Result<Exit, Diagnostic> {
    let manager = LocalManager::of(context, take.manager)?;
    let left: Vec<String> = take.leave_key_at.iter().map(ToString::to_string).collect();
    let uri = take.file.as_deref().map(KeyUri::of_path).transpose()?.flatten();
    let Some(file) = take.file.filter(|_| uri.is_none()) else {
        return take_into_token(context, &manager, uri, &left).await;
    };
    refuse_output(&file, manager.data_dir(), take.force)?;
    output_file::refuse_input(&file, take.passphrase_file.as_deref().as_slice())?;
    // Check that the key can go offline before prompting for a passphrase and writing the file.
    let _: IgnoredAny = manager.post("/root/ready-to-leave", left.join("\n")).await?;
    let question = "passphrase for the root's key:";
    let passphrase = secret::given_or_new(context, take.passphrase_file.as_deref(), question)?;
    let exported: Exported = manager.post("/root/export", passphrase.as_str().to_owned()).await?;
    if let Some(uri) = &exported.uri {
        return Err(stays_in(uri));
    }
    let root: Sha256 = exported
        .root
        .parse()
        .map_err(|_| Diagnostic::new(error_code::BAD_MESSAGE, "the manager's reply is invalid"))?;
    if let Some(former) = &exported.former_offline {
        refuse_former_key(&file, &passphrase, root, former)?;
    }
    files::write(context, &file, exported.key.as_bytes(), SECRET, take.force)?;
    verify_key_file(&file, &passphrase, root)?;
    let body = [&[exported.root][..], &left].concat().join("\n");
    let answered = manager.post("/root/take-offline", body).await;
    let answer: RootState = answered.map_err(|why| with_key_outcome(&file, why))?;
    report(context, &file, answer, offline_text);
    Ok(Exit::Done)
}

/// Copies the root's key into a token, unless it is in one already, and takes it from the managers.
async fn take_into_token(
    context: &Context,
    manager: &LocalManager,
    target: Option<KeyUri>,
    left: &[String],
) -> Result<Exit, Diagnostic> {
    let _: IgnoredAny = manager.post("/root/ready-to-leave", left.join("\n")).await?;
    // 128 random bits encrypt the key on its way from the manager to this process.
    let passphrase = Passphrase::new(Zeroizing::new(serials()().to_string()));
    let exported: Exported = manager.post("/root/export", passphrase.as_str().to_owned()).await?;
    let uri = match (exported.uri, target) {
        (Some(uri), Some(target)) if target.location().to_string() != uri => return Err(stays_in(&uri)),
        (Some(uri), _) => uri,
        (None, Some(target)) => {
            let key = PrivateKey::from_pem_with(&exported.key, Some(&passphrase))?;
            TokenKey::import(&target, &key).map_err(|why| why.fact("root", "it stays online"))?;
            context.terminal.note("earlier backups still contain the root's key; `root rotate --new-root-key URI` makes one that was never in a file");
            target.location().to_string()
        }
        (None, None) => {
            return Err(Diagnostic::new(
                error_code::USAGE,
                "the root's key needs a place outside the cluster",
            )
            .hint("give a FILE or a PKCS#11 URI"));
        }
    };
    let answered = manager
        .post("/root/take-offline", [&[exported.root, uri.clone()][..], left].concat().join("\n"))
        .await;
    report(context, uri.as_ref(), answered.map_err(|why| with_key_outcome(uri.as_ref(), why))?, offline_text);
    Ok(Exit::Done)
}

fn stays_in(uri: &str) -> Diagnostic {
    Diagnostic::new(error_code::HARDWARE_KEY, "the root's key is in a PKCS#11 token, and cannot be copied")
        .fact("key", uri)
        .hint("leave out FILE|URI: the managers then stop using that token")
}

/// Adds what happened to the key after a failed request. Only a refusal proves that it still exists in the
/// cluster; after a timeout or an error of the log the outcome is unknown.
fn with_key_outcome(file: &Path, why: Diagnostic) -> Diagnostic {
    let refused = [
        error_code::MANAGER_AWAY,
        error_code::KEY_MISMATCH,
        error_code::ROOT_OFFLINE,
        error_code::ROOT_ROTATION,
    ]
    .contains(&why.code);
    let outcome = match refused {
        true => "it still exists in the cluster",
        false => "keep it, because the root may be offline now: run `certus cluster status`",
    };
    why.fact("file", format!("{} contains the root's key; {outcome}", file.display()))
}

fn offline_text(report: &Report) -> String {
    let nowhere_else = if report.key_left_at.is_empty() { ", and no manager has it" } else { "" };
    let advice = if KeyUri::is_one(report.file.as_bytes()) {
        "store the PKCS#11 token and its PIN separately"
    } else {
        "store the file and its passphrase separately"
    };
    let mut lines = vec![
        format!(
            "offline   root {}   its key is in {}{nowhere_else}: {advice}",
            short(&report.root_key_hash),
            report.file,
        ),
        format!("issuing   possible until {}", report.issuing_until),
    ];
    for manager in &report.key_left_at {
        let id = format::short_node(manager);
        lines.push(format!(
            "not yet   {id} has not confirmed that it deleted the key that decrypts the root's key; it does \
             so when it reconnects. To check, run `certus cluster status`"
        ));
    }
    lines.join("\n")
}

async fn bring_online(context: &Context, bring: BringOnline) -> Result<Exit, Diagnostic> {
    let manager = LocalManager::of(context, bring.manager)?;
    if let Some(uri) = KeyUri::of_path(&bring.file)? {
        let answer: RootState = manager.post("/root/bring-online", uri.to_string()).await?;
        report(context, uri.location().to_string().as_ref(), answer, |report| {
            format!(
                "online    root {}   this manager signs with {} for all managers\nissuing   possible until \
                 {} if the root key goes offline again",
                short(&report.root_key_hash),
                report.file,
                report.issuing_until
            )
        });
        return Ok(Exit::Done);
    }
    if certus_cli::input::is_stdio(&bring.file)
        && bring.passphrase_file.as_deref().is_some_and(certus_cli::input::is_stdio)
    {
        let diagnostic =
            Diagnostic::new(error_code::USAGE, "key and passphrase cannot both come from standard input");
        return Err(diagnostic.hint("use a file for one of them, or CERTUS_PASSPHRASE"));
    }
    let key = Zeroizing::new(files::read_text(&bring.file)?);
    let question = "passphrase of the root's key:";
    let passphrase = secret::given_or_prompt(context, bring.passphrase_file.as_deref(), question)?;
    // Earlier releases parsed passphrase files differently. Try that form here, because the manager accepts only one
    // passphrase.
    let older = passphrase.older().filter(|older| PrivateKey::from_pem_with(&key, Some(older)).is_ok());
    let body = format!("{}\n{}", older.unwrap_or(passphrase).as_str(), key.as_str());
    let answer: RootState = manager.post("/root/bring-online", body).await?;
    report(context, &bring.file, answer, |report| {
        format!(
            "online    root {}\nissuing   possible until {} if the root key goes offline again\n\
             file      {} contains the same key: keep it",
            short(&report.root_key_hash),
            report.issuing_until,
            report.file,
        )
    });
    Ok(Exit::Done)
}

fn report(context: &Context, file: &Path, answer: RootState, text: impl FnOnce(&Report) -> String) {
    let report = Report {
        file: certus_cli::input::display_path(file),
        root_key_hash: answer.root,
        offline: answer.offline,
        issuing_until: answer.issuing_until,
        key_left_at: answer.key_left_at,
    };
    context.terminal.report(&report, || text(&report));
}

/// Refuses standard output, an existing file, and a file in the manager's data directory.
fn refuse_output(file: &Path, data_dir: &Path, force: bool) -> Result<(), Diagnostic> {
    if certus_cli::input::is_stdio(file) {
        let diagnostic =
            Diagnostic::new(error_code::USAGE, "the root's key needs a regular file, which is read back");
        return Err(diagnostic.compared("a file", "-"));
    }
    if file.exists() && !force {
        let message = format!("{} already exists", file.display());
        return Err(Diagnostic::new(error_code::ALREADY_EXISTS, message)
            .hint("choose another name, or add --force to replace it"));
    }
    let parent = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let inside = parent.canonicalize().ok().zip(data_dir.canonicalize().ok());
    if inside.is_some_and(|(parent, data_dir)| parent.starts_with(data_dir)) {
        let diagnostic =
            Diagnostic::new(error_code::USAGE, "a file in the manager's data directory is not offline");
        return Err(diagnostic.compared("a file on another disk or machine", file.display()));
    }
    Ok(())
}

/// Refuses to replace a file that may have the key of the former root: `rotate --undo` would then restore a root whose
/// key is lost.
fn refuse_former_key(
    file: &Path,
    passphrase: &Passphrase,
    root: Sha256,
    former: &str,
) -> Result<(), Diagnostic> {
    if !file.exists() || verify_key_file(file, passphrase, root).is_ok() {
        return Ok(());
    }
    let message = format!("{} may have the only key of the previous root {}", file.display(), short(former));
    Err(Diagnostic::new(error_code::ALREADY_EXISTS, message)
        .fact(
            "needed",
            "after `certus cluster root rotate --undo`, which is possible until the rotation finishes",
        )
        .hint("keep that file, and choose another name for the key of the new root"))
}

/// Checks that the file can be decrypted and contains the key that is about to be deleted.
fn verify_key_file(file: &Path, passphrase: &Passphrase, root: Sha256) -> Result<(), Diagnostic> {
    let text = Zeroizing::new(files::read_text(file)?);
    let key = PrivateKey::from_pem_with(&text, Some(passphrase)).map_err(|error| {
        error.explain().fact("file", file.display()).hint("nothing was deleted: try another file")
    })?;
    if key.public_key().hash() == root {
        return Ok(());
    }
    let diagnostic =
        Diagnostic::new(error_code::KEY_MISMATCH, "the written file does not contain the root's key");
    Err(diagnostic
        .compared(root.short(), key.public_key().hash().short())
        .hint("nothing was deleted: try another file"))
}

fn short(hash: &str) -> String {
    hash.parse::<Sha256>().map_or_else(|_| hash.to_owned(), |hash| hash.short().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_proves_that_the_key_still_exists() {
        let says =
            |code| with_key_outcome(Path::new("root.key"), Diagnostic::new(code, "it failed")).to_string();
        assert!(says(error_code::MANAGER_AWAY).contains("it still exists"));
        for open in [error_code::LISTEN, error_code::UNAVAILABLE] {
            assert!(says(open).contains("`certus cluster status`"));
        }
    }
}
