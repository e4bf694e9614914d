//! Selects and opens the CA directory of a command, with the secrets that its keys need.

use std::path::{Path, PathBuf};

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use certus_cadir::{Access, CaDir, CaDirError, Inventory, Issued, Origin, Secrets, Signing};
use certus_pki::key::Passphrase;
use certus_pki::{Diagnostic, Explain, Serial, UnixTime, error_code};

use crate::args::CaSelection;
use crate::context::Context;
use crate::files::secret::passphrase;
use crate::files::{certificates, parent};

/// The directories that are searched for a CA if none is given.
const DEFAULT_DIRS: [&str; 2] = [".", "certs"];

/// Returns a generator of serial numbers with 128 random bits (I5).
pub fn serials() -> impl FnMut() -> Serial {
    let random = SystemRandom::new();
    move || {
        let mut bytes = [0; 16];
        random.fill(&mut bytes).expect("the system has randomness, or no key could be made either");
        Serial::from_random(bytes)
    }
}

/// Returns the path of the CA: from the option, the environment, the output directory or the defaults.
pub fn ca_path(ca_args: &CaSelection, output: Option<&Path>) -> PathBuf {
    if let Some(ca) = &ca_args.ca {
        return ca.clone();
    }
    let usual = output.into_iter().chain(DEFAULT_DIRS.iter().map(Path::new));
    let found = usual.into_iter().find(|dir| has_ca(dir)).or(output);
    found.unwrap_or(Path::new(DEFAULT_DIRS[0])).to_owned()
}

fn has_ca(dir: &Path) -> bool {
    ["ca.crt", "ca-cert.pem"].iter().any(|name| dir.join(name).exists())
}

fn open_at(path: &Path, ca_args: &CaSelection, access: Access) -> Result<CaDir, CaDirError> {
    let mut dir = if path.is_file() { CaDir::open_by_file(path, access) } else { CaDir::open(path, access) }?;
    // The certificate may be a link or a copy, as OpenVPN has one.
    let root = dir.file(&dir.root_files().cert);
    ca_args.ca_key.iter().chain([&root]).for_each(|file| dir.search_around(file));
    Ok(dir)
}

/// Opens the CA directory, and the CA in it that signs.
pub fn open_to_sign(
    context: &Context,
    ca_args: &CaSelection,
    output: Option<&Path>,
    now: UnixTime,
) -> Result<(CaDir, Signing), Diagnostic> {
    open_to_sign_with(context, ca_args, output, Access::Change, now)
}

/// Opens the CA as [`open_to_sign`] does, with this access. A read-only CA directory does not record what it signs.
pub fn open_to_sign_with(
    context: &Context,
    ca_args: &CaSelection,
    output: Option<&Path>,
    access: Access,
    now: UnixTime,
) -> Result<(CaDir, Signing), Diagnostic> {
    let ca_location = ca_path(ca_args, output);
    let (dir, signing) = with_secrets(context, ca_args, |secrets| {
        let dir = open_at(&ca_location, ca_args, access)?;
        let signing = signing_at(&dir, &ca_location, secrets, now)?;
        Ok((dir, signing))
    })?;
    note_open_keys(context, &dir, ca_args);
    Ok((dir, signing))
}

/// Returns true if `--ca` names the file of an issuer. That issuer signs, even if it is not the newest.
pub fn names_issuer(dir: &CaDir, ca_location: &Path) -> bool {
    ca_location.is_file() && ca_location.file_name() != Some(dir.root_files().cert.as_ref())
}

/// Opens the CA that signs if the user names `ca_location`.
pub fn signing_at(
    dir: &CaDir,
    ca_location: &Path,
    secrets: &Secrets,
    now: UnixTime,
) -> Result<Signing, CaDirError> {
    if !names_issuer(dir, ca_location) {
        return dir.signing(secrets, now);
    }
    let key = secrets.ca_key.clone().unwrap_or_else(|| certus_cadir::key_beside(ca_location));
    Signing::of_files(ca_location, &key, secrets)
}

/// Notes which keys of the CA others can read. They are accepted because they are encrypted.
pub fn note_open_keys(context: &Context, dir: &CaDir, ca_args: &CaSelection) {
    let own = std::iter::once(dir.root_files()).chain(dir.issuers().into_iter().map(|(_, files)| files));
    let own = own.map(|files| dir.file(&files.key));
    for key in ca_args
        .ca_key
        .clone()
        .into_iter()
        .chain(own)
        .filter(|key| certus_cadir::is_open_to_others(key) && certus_cadir::token_of(key).is_none())
    {
        context.terminal.note(&format!("others can read {}: only its passphrase protects it", key.display()));
    }
}

/// Warns if another tool has revoked certificates of this CA.
pub fn note_unrecorded(context: &Context, inventory: &Inventory) {
    if let Err(error) = inventory.check_complete() {
        context.terminal.warning(&error.explain());
    }
}

/// Notes the CAs that were imported without their revocations.
pub fn note_unknown_revocations(context: &Context, dir: &CaDir) -> Result<(), Diagnostic> {
    for Origin { subject, gap, .. } in dir.origins()? {
        if let Some(gap) = gap {
            context.terminal.note(&format!("{subject} was imported with unknown revocations: {}", gap.why));
        }
    }
    Ok(())
}

/// Notes the valid certificates that a revocation of `certs` ends too.
pub fn note_shared_serials(context: &Context, inventory: &Inventory, certs: &[Issued], now: UnixTime) {
    let names: Vec<&str> =
        inventory.sharing_serial(certs, now).iter().map(|cert| cert.name.as_str()).collect();
    if !names.is_empty() {
        context.terminal.note(&format!(
            "this also revokes the certificates with the same serial number: {}",
            names.join(", ")
        ));
    }
}

/// Notes that a change does not reach the cluster that has adopted this CA.
pub fn note_adopted(context: &Context, inventory: &Inventory) {
    if inventory.is_adopted() {
        context.terminal.note(ADOPTED);
    }
}

pub const ADOPTED: &str = "a cluster has imported this CA, and does not see changes to this \
    directory. Repeat each revocation in the cluster, without --ca. The cluster cannot revoke certificates \
    that are issued or imported here later";

/// Runs an action that needs the CA's key. If the key needs a passphrase and there is a terminal, prompts for
/// it.
pub fn with_secrets<T>(
    context: &Context,
    ca_args: &CaSelection,
    mut act: impl FnMut(&Secrets) -> Result<T, CaDirError>,
) -> Result<T, Diagnostic> {
    let passphrase = ca_args.passphrase_file.as_deref().map(passphrase).transpose()?;
    let can_prompt = passphrase.is_none() && context.terminal.can_ask();
    let mut secrets = Secrets { passphrase, ca_key: ca_args.ca_key.clone() };
    match act(&secrets).map_err(Diagnostic::from) {
        Err(diagnostic) if diagnostic.code == error_code::PASSPHRASE_NEEDED && can_prompt => {
            secrets.passphrase = Some(prompt_passphrase("passphrase of the CA's key")?);
            act(&secrets).map_err(Diagnostic::from)
        }
        done => done,
    }
}

fn prompt_passphrase(what: &str) -> Result<Passphrase, Diagnostic> {
    let answer = inquire::Password::new(what).without_confirmation().prompt();
    let diagnostic =
        |_| Diagnostic::new(error_code::USAGE, "no passphrase was given").hint("add --passphrase-file FILE");
    answer.map(Passphrase::new).map_err(diagnostic)
}

/// Returns a file of the CA directory relative to the path that the user gave.
pub fn relative_to_given(path: &Path, dir: &CaDir, named: &Path) -> PathBuf {
    path.strip_prefix(dir.path()).map_or_else(|_| path.to_owned(), |inside| named.join(inside))
}

/// Returns the file or the pipe that `object` names, here or in the CA directory.
pub fn file_named(object: &str, dir: &CaDir) -> Option<PathBuf> {
    [PathBuf::from(object), dir.file(object)].into_iter().find(|path| path.exists() && !path.is_dir())
}

/// Returns the record of the certificate in the file that `object` names, if it names one.
pub fn record_in_file(
    object: &str,
    dir: &CaDir,
    inventory: &Inventory,
) -> Result<Option<Issued>, Diagnostic> {
    let Some(path) = &file_named(object, dir) else { return Ok(None) };
    let record = dir.record_of(inventory, &certificates(path)?[0]);
    record.map(Some).map_err(|error| error.explain().fact("file", path.display()))
}

/// Returns the CA directory as the user gave it.
pub fn given_dir(ca_args: &CaSelection) -> PathBuf {
    let ca_location = ca_path(ca_args, None);
    if ca_location.is_file() { parent(&ca_location).to_owned() } else { ca_location }
}

/// Opens the CA of a directory, or the one whose certificate file is given.
pub fn open(ca_args: &CaSelection, output: Option<&Path>, access: Access) -> Result<CaDir, Diagnostic> {
    open_at(&ca_path(ca_args, output), ca_args, access).map_err(Diagnostic::from)
}

/// If no CA was found, names the command that does the same in a cluster.
pub fn with_cluster_command(diagnostic: Diagnostic, command: &str) -> Diagnostic {
    if diagnostic.code == error_code::NO_CA_HERE {
        diagnostic.fact("in a cluster", command)
    } else {
        diagnostic
    }
}

/// The commands that find a CA by themselves if `--ca` is missing, perhaps another one.
const COMMANDS_WITH_CA: [&str; 9] = [
    "ca add-issuer",
    "ca crl",
    "ca rotate",
    "ca sign-intermediate",
    "ca status",
    "cert check",
    "cert issue",
    "cert renew",
    "cert sign",
];

/// Adds the user's `--ca` to the commands in an advice, unless the advice names a CA itself.
pub fn with_ca_option(advice: &str, ca_args: &CaSelection) -> String {
    let names_ca = advice.contains("--ca ") || advice.contains("--help");
    if ca_args.ca.is_none() || names_ca {
        return advice.to_owned();
    }
    let dir = certus_client::files::in_shell(&given_dir(ca_args));
    COMMANDS_WITH_CA.iter().fold(advice.to_owned(), |advice, command| {
        advice.replace(&format!("certus {command}"), &format!("certus {command} --ca {dir}"))
    })
}
