//! The steps that install the created files, as text and as data.

use std::path::Path;

use certus_cadir::{CaDir, Layout};
use certus_cli::args::CaInit;
use certus_client::files::in_shell;
use certus_pki::Subtree;
use serde::Serialize;

use crate::commands::ca::created::CreatedCertificate;
use crate::commands::ca::crl::{command, enforcing_steps};

/// Of many hosts, the first ones show the pattern.
const SHOWN_MAX: usize = 8;

/// One step.
#[derive(Serialize)]
pub(super) struct Step {
    /// `copy`, `configure`, `restart`, `call`, `run`, `move`, `revoke`.
    action: &'static str,
    /// The files to copy or move.
    files: Vec<String>,
    /// The target machines.
    to: Vec<String>,
    /// The directory or file on the target.
    target: Option<String>,
    /// Keys of the `tls:` section of a node's configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<Tls>,
    /// The step as text.
    text: String,
}

/// The `tls:` settings of a node that verifies peers on both sides.
#[derive(Serialize)]
struct Tls {
    ca: String,
    cert: String,
    key: String,
    strict: bool,
    mtls: bool,
}

impl Tls {
    /// Uses the files of a server or client in a directory.
    fn of(dir: &str, files: &str) -> Tls {
        let file = |name: &str| format!("{dir}/{name}");
        let cert = file(&format!("{files}.crt"));
        let key = file(&format!("{files}.key"));
        Tls { ca: file("ca.crt"), cert, key, strict: true, mtls: true }
    }

    /// Formats the section as YAML.
    fn section(&self) -> String {
        let Tls { ca, cert, key, strict, mtls } = self;
        let [ca, cert, key] = [ca, cert, key].map(|path| in_yaml(path));
        format!("tls: {{ca: {ca}, cert: {cert}, key: {key}, strict: {strict}, mtls: {mtls}}}")
    }
}

/// Formats a path as a YAML scalar.
fn in_yaml(path: &str) -> String {
    let plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    if plain && path.starts_with(['/', '.']) {
        path.to_owned()
    } else {
        format!("'{}'", path.replace('\'', "''"))
    }
}

/// Returns the steps for these files.
pub(super) fn of(init: &CaInit, dir: &CaDir, made: &[CreatedCertificate]) -> Vec<Step> {
    let root = init.output_dir.join(dir.layout().root().cert).display().to_string();
    let mut steps = match dir.layout() {
        Layout::Fleet => fleet(init, &root, made),
        layout => others(init, layout, &root),
    };
    if dir.layout() == Layout::Fleet && !init.add_hosts {
        let revoke = format!(
            "to refuse a certificate later   certus cert revoke NAME --ca {}",
            in_shell(&init.output_dir)
        );
        let lines =
            [&[revoke][..], &enforcing_steps(&command(dir, &init.output_dir, false), &init.output_dir)]
                .concat();
        let text = lines.join("\n         ");
        steps.push(Step {
            action: "revoke",
            files: Vec::new(),
            to: Vec::new(),
            target: None,
            tls: None,
            text,
        });
    }
    steps
}

/// An example of what a node needs besides `tls:`.
const LISTENER: &str = "and a listener, such as   listeners: [{transport: tcp, address: '0.0.0.0:9443', forward: '127.0.0.1:8080', allow: [any]}]";

/// The machine with the client certificate.
const CALLER: &str = "the machine you work from";

fn fleet(init: &CaInit, root: &str, made: &[CreatedCertificate]) -> Vec<Step> {
    let servers: Vec<&CreatedCertificate> = made.iter().filter(|made| made.kind == "server").collect();
    let client = made.iter().find(|made| made.kind == "client");
    let target = init.host_dir.display().to_string().trim_end_matches('/').to_owned();
    let hosts: Vec<String> = servers.iter().map(|made| made.name.clone()).collect();
    let caller = client.map(|_| CALLER.to_owned());
    let step =
        |action, text| Step { action, files: Vec::new(), to: hosts.clone(), target: None, tls: None, text };
    let shown_root = in_shell(root.as_ref());
    let shown_target = quoted(&target);
    let whom = if client.is_some() { format!("every host and to {CALLER}") } else { "every host".to_owned() };
    let mut steps = vec![Step {
        files: vec![root.to_owned()],
        to: hosts.iter().cloned().chain(caller.clone()).collect(),
        target: Some(format!("{target}/ca.crt")),
        ..step("copy", format!("copy {shown_root} to {whom}   ({shown_target}/ca.crt)"))
    }];
    if !servers.is_empty() {
        let mut each: Vec<String> = servers
            .iter()
            .take(SHOWN_MAX)
            .map(|made| format!("{} to {}", both(&made.file), made.name))
            .collect();
        if servers.len() > SHOWN_MAX {
            each.push(format!("and so on for {} hosts", servers.len()));
        }
        steps.push(Step {
            files: servers.iter().flat_map(|made| files(made)).collect(),
            target: Some(target.clone()),
            ..step("copy", format!("copy {}   ({shown_target}/, keys 0600)", each.join(", ")))
        });
    }
    if let Some(client) = client {
        steps.push(Step {
            files: files(client),
            to: caller.iter().cloned().collect(),
            target: Some(target.clone()),
            ..step("copy", format!("copy {} to {CALLER}   ({shown_target}/, keys 0600)", both(&client.file)))
        });
    }
    if let Some(first) = servers.first() {
        let tls = Tls::of(&target, "server");
        let text = format!(
            "configure TLS on each, with client certificates required   {}\n         {LISTENER}",
            tls.section()
        );
        steps.push(Step { tls: Some(tls), ..step("configure", text) });
        steps.push(step("restart", "restart the application on each host".to_owned()));
        if client.is_some() {
            let tls = Tls::of(&target, "client");
            let [ca, cert, key] = [&tls.ca, &tls.cert, &tls.key].map(|path| in_shell(path.as_ref()));
            let host =
                if first.name.contains(':') { format!("[{}]", first.name) } else { first.name.clone() };
            let text = format!(
                "connect from {CALLER}   curl --cacert {ca} --cert {cert} --key {key} https://{host}:PORT/\n         \
                 or with a Certus node   {}",
                tls.section()
            );
            steps.push(Step { to: caller.into_iter().collect(), tls: Some(tls), ..step("call", text) });
        }
    }
    steps
}

fn others(init: &CaInit, layout: Layout, root: &str) -> Vec<Step> {
    let dir = in_shell(&init.output_dir);
    let role = if layout == Layout::Private { "server" } else { "agent" };
    // A server's name is one of its DNS names, so the name constraints must permit it too.
    let names = match permitted_domain(init) {
        Some(domain) if layout == Layout::Private => format!("NAME.{domain}"),
        domain => format!("NAME --dns NAME.{}", domain.unwrap_or("example.com")),
    };
    let issue = format!("certus cert issue --role {role} {names} --ca {dir}");
    let step = |action, files: Vec<String>, text| Step {
        action,
        files,
        to: Vec::new(),
        target: None,
        tls: None,
        text,
    };
    let mut steps = vec![
        step("run", Vec::new(), format!("{issue}   creates a key and a certificate")),
        step(
            "copy",
            vec![root.to_owned()],
            format!("copy {} to every host, as the root that it trusts", in_shell(root.as_ref())),
        ),
    ];
    if layout == Layout::Private && !is_in_token(init) {
        let key = init.output_dir.join(layout.root().key).display().to_string();
        let text = format!(
            "move {} offline; it is needed only to add, sign or revoke an intermediate CA, and for `certus ca rotate`",
            in_shell(key.as_ref())
        );
        steps.push(step("move", vec![key], text));
    }
    steps
}

fn is_in_token(init: &CaInit) -> bool {
    init.ca_key.as_ref().is_some_and(|place| place.uri().is_some())
        || certus_cadir::token_of(&init.output_dir.join(init.preset.root().key)).is_some()
}

/// Returns the first domain of `--permit`.
fn permitted_domain(init: &CaInit) -> Option<&str> {
    init.permit.iter().find_map(|subtree| match subtree {
        Subtree::Dns(domain) => Some(domain.trim_start_matches('.')),
        _ => None,
    })
}

pub(super) fn report_text(steps: &[Step]) -> String {
    let line = |(index, step): (usize, &Step)| {
        let word = if index == 0 { "next" } else { "" };
        format!("{word:<4}  {}  {}", index + 1, step.text)
    };
    steps.iter().enumerate().map(line).collect::<Vec<_>>().join("\n")
}

/// Returns the last line: how to keep the root's key.
pub(super) fn keep_safe(init: &CaInit) -> String {
    let key = in_shell(&init.output_dir.join(init.preset.root().key));
    match init.preset {
        _ if is_in_token(init) => crate::commands::ca::created::NO_COPY.to_owned(),
        Layout::Private => {
            format!("keep {key} offline; the intermediate signs certificates and their CRLs")
        }
        _ => {
            format!("keep {key} safe: it signs new certificates, and the CRL once you have revoked one")
        }
    }
}
/// Quotes a directory for the shell. The root directory is empty, because a slash follows.
fn quoted(dir: &str) -> String {
    if dir.is_empty() { String::new() } else { in_shell(dir.as_ref()) }
}

/// Returns a pattern for both files of a pair: `certs/host-a/server.*`.
fn both(cert: &str) -> String {
    let path = Path::new(cert);
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    // The star must be outside of the quotes.
    format!("{}/{stem}.*", in_shell(path.parent().unwrap_or(path)))
}

fn files(made: &CreatedCertificate) -> Vec<String> {
    std::iter::once(made.file.clone()).chain(made.key_file.clone()).collect()
}
