//! The checks of a host's sshd, for `certus ssh setup` and `certus doctor`.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use certus_client::files::admin_socket;
use certus_node::admin;
use certus_node::programs::SshSpec;
use certus_os::files::FileError;
use certus_os::{child, system};
use certus_pki::{Diagnostic, Explain, ServiceName, error_code};
use certus_runtime::clock::system_clock;
use certus_ssh::session::ROUTE;
use certus_ssh::{Kind, Settings, SshCertificate, Sshd, directives};

fn fault(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::SSH_SETUP, message)
}

/// Refuses an sshd that asks another program about keys. It uses only one such command.
pub fn check_no_other_command(settings: &Settings) -> Result<(), Diagnostic> {
    // `sshd -T` does not know the options of the running process, which have precedence.
    let options = Sshd::running(settings).map(|(_, facts)| facts.command_line);
    let in_options =
        options.as_deref().filter(|options| options.to_lowercase().contains("authorizedkeyscommand"));
    let Some(other) = settings.other_command().or(in_options) else { return Ok(()) };
    Err(fault("sshd has another AuthorizedKeysCommand, and uses only one")
        .fact("it has", other.trim())
        .hint("remove that one if nobody depends on it. For both, see `certus explain CT-3342`"))
}

/// The line by which ssh asks first for a certificate on an RSA key. Without it, ssh asks for that one last.
pub const RSA_FIRST: &str = "HostKeyAlgorithms ^rsa-sha2-512-cert-v01@openssh.com";

/// Returns the type in a file with a public key or a certificate.
fn type_in(file: impl AsRef<Path>) -> String {
    let line = std::fs::read_to_string(file).unwrap_or_default();
    line.split(' ').next().unwrap_or_default().to_owned()
}

/// Refuses a host certificate that clients without Certus would get instead of what they know.
pub fn check_other_clients(sshd: &Sshd, settings: &Settings) -> Result<(), Diagnostic> {
    let is_rsa = |path: &Path| type_in(path).starts_with("ssh-rsa");
    let own = sshd.certificate();
    let others = Vec::from_iter(settings.all("hostcertificate").map(Path::new).filter(|other| *other != own));
    if let Some(other) = others.iter().find(|other| is_rsa(other) || !is_rsa(&own)) {
        let rsa_key = sshd.0.with_file_name("ssh_host_rsa_key.pub");
        let both = match is_rsa(other) {
            true => "have that CA certify another key than the RSA key".to_owned(),
            false => format!(
                "set `ssh.host_key: {}`, reload the worker, and have people add `{RSA_FIRST}` below the lines of `certus ssh config`",
                rsa_key.display()
            ),
        };
        return Err(fault("sshd has the host certificate of another CA, and shows a client only one")
            .fact("it has", other.display())
            .hint(format!("to serve the clients of both, {both}. Or remove that `HostCertificate` line")));
    }
    // A client that knows the Ed25519 key asks for any certificate before that key.
    let has_ed25519 = settings.all("hostkey").any(|key| type_in(format!("{key}.pub")) == "ssh-ed25519");
    if others.is_empty() && has_ed25519 && !type_in(&own).starts_with("ssh-ed25519") {
        return Err(fault(
            "clients that know the Ed25519 host key would be shown another key, and refuse it",
        )
        .hint(
            "remove `ssh.host_key`, or set it to the .pub file of the Ed25519 key; then reload the worker",
        ));
    }
    Ok(())
}

/// Returns the files with an `AuthorizedKeysCommand` that `sshd -T` does not show: in a `Match` block, or after that of Certus.
fn files_with_commands(sshd: &Sshd) -> impl Iterator<Item = PathBuf> {
    let own = sshd.drop_in();
    let included = own.parent().and_then(|dir| dir.read_dir().ok()).into_iter().flatten().flatten();
    let included =
        included.map(|entry| entry.path()).filter(|path| path.extension() == Some("conf".as_ref()));
    included.filter(move |path| *path != own).chain([sshd.0.clone()]).filter(|path| {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        directives(&text).any(|(keyword, value)| keyword == "authorizedkeyscommand" && value != "none")
    })
}

/// Checks that sshd would run `program`, and that this can guard a session.
pub fn check_program(program: &Path) -> Result<(), Diagnostic> {
    const WRITE_BY_OTHERS: u32 = 0o022;
    let is_unsafe = |path: &&Path| {
        !path.metadata().is_ok_and(|meta| meta.uid() == 0 && meta.mode() & WRITE_BY_OTHERS == 0)
    };
    if let Some(path) = program.ancestors().find(is_unsafe) {
        return Err(fault(format!("sshd refuses to run {}", program.display()))
            .fact("because", format!("{} is missing, or others than root can change it", path.display()))
            .hint("install certus in /usr/bin or /usr/local/bin, and run `certus ssh setup` from there"));
    }
    system::open_process(std::process::id()).map(drop).map_err(|error| {
        fault("this system cannot guard SSH sessions")
            .fact("the system says", error)
            .hint("a host needs Linux 5.3 or later")
    })
}

/// Checks that a worker answers about logins.
pub async fn check_worker(data_dir: &Path) -> Result<(), Diagnostic> {
    match admin::post(&admin_socket(data_dir), ROUTE, String::new()).await {
        Ok((status, _)) if status != 404 => Ok(()),
        Ok(_) => Err(fault(format!("the node in {} does not know SSH", data_dir.display()))
            .hint("it must be a worker of this version: restart it")),
        Err(error) => Err(fault(format!("no worker answers in {}", data_dir.display()))
            .fact("the system says", error.error)
            .hint("start the worker, or give its --data-dir")),
    }
}

/// Returns the delivered host certificate, unless it has expired.
pub fn host_certificate(sshd: &Sshd) -> Result<SshCertificate, Diagnostic> {
    let (path, now) = (sshd.certificate(), system_clock()());
    let text = std::fs::read_to_string(&path).map_err(|error| FileError::io("read", &path, error).explain());
    let certificate = text.and_then(|text| match SshCertificate::from_line(Kind::Host, &text)? {
        old if old.leaf.not_after < now => {
            Err(fault(format!("it expired {}", old.leaf.not_after.relative_to(now))))
        }
        current => Ok(current),
    });
    certificate.map_err(|why| {
        fault("the worker has delivered no current host certificate")
            .fact("because", why.message)
            .hint("reload the worker if `ssh` is new in its configuration. Its log and `certus deliver` show other causes")
    })
}

/// Returns the names by which people can reach the host.
pub fn host_names(certificate: &SshCertificate) -> Vec<String> {
    let names = certificate.leaf.sans.iter().map(ToString::to_string);
    names.filter(|name| !name.ends_with(ServiceName::DOMAIN)).collect()
}

/// Returns the reasons why some logins would fail.
pub fn warnings(
    spec: Option<&SshSpec>,
    settings: &Settings,
    certificate: &SshCertificate,
) -> Vec<Diagnostic> {
    let (id, mut warnings) = (&certificate.identity.id, Vec::new());
    let how = |option: &str| {
        format!(
            "find its join token with `certus node info {id}`, then run `certus token set TOKEN {option}` and `certus cert rotate {id}`"
        )
    };
    if host_names(certificate).is_empty() {
        warnings.push(
            fault("the worker's certificate has no host name, so ssh refuses this host")
                .hint(how("--san NAME")),
        );
    }
    let Some(spec) = spec else { return warnings };
    if spec.accounts().is_none() && ServiceName::all_in(&certificate.leaf.sans).next().is_none() {
        warnings.push(
            fault("the worker is a member of no service, so no rule is for it")
                .hint(how("--member-of SERVICE")),
        );
    }
    let accounts = spec.accounts().unwrap_or_default();
    // `id` also knows the accounts of a directory service.
    let is_missing =
        |name: &str| child::command("id").arg(name).output().is_ok_and(|output| !output.status.success());
    warnings.extend(accounts.iter().filter(|account| is_missing(account.as_str())).map(|account| {
        fault(format!("this host has no account {account}"))
            .hint(format!("Certus creates none: useradd --create-home {account}"))
    }));
    warnings.extend(settings.obstacles(&accounts, &spec.host_key));
    let algorithm = type_in(spec.sshd.certificate()).replace("ssh-rsa-", "rsa-sha2-512-");
    if settings.get("hostkeyalgorithms").is_some_and(|list| !list.contains(&algorithm)) {
        warnings.push(
            fault("sshd does not show the host certificate")
                .hint(format!("add {algorithm} to `HostKeyAlgorithms`")),
        );
    }
    warnings.extend(files_with_commands(&spec.sshd).map(|file| {
        fault(format!("{} has another AuthorizedKeysCommand, and sshd uses only one for a login", file.display()))
            .hint("one in a `Match` block keeps Certus out there, and any other is ignored. For both, see `certus explain CT-3342`")
    }));
    warnings
}
