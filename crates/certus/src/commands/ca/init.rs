//! `certus ca init`: creates a CA in files and certificates for hosts, and shows how to install them.

mod existing_hosts;
mod steps;

use std::path::Path;

use certus_cadir::{
    CaDir, Existing, Layout, LeafKey, MadeAuthority, NewAuthority, NewLeaf, Output, Role, Secrets,
};
use certus_cli::args::CaInit;
use certus_cli::context::Context;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::files::read_text_file;
use certus_cli::files::secret::passphrase;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_config::hosts::{self, Host};
use certus_pki::issue::IssueError;
use certus_pki::{
    AltName, Diagnostic, Explain, KeyType, NameConstraints, Names, Subject, UnixTime, Usage, error_code,
};
use serde::Serialize;

use crate::commands::ca::created::{
    CreatedCertificate, created_authority, created_leaf, created_text, note_limits, note_order,
};
use existing_hosts::Outdated;
use steps::Step;

#[derive(Serialize)]
struct Report {
    directory: String,
    preset: &'static str,
    made: Vec<CreatedCertificate>,
    skipped: Vec<String>,
    /// Skipped hosts whose certificates lack requested names.
    outdated: Vec<Outdated>,
    /// Hosts whose new certificates have no IP address.
    without_address: Vec<String>,
    /// Browsers reject the servers, because of their key type or that of the CA.
    #[serde(skip)]
    no_browser: bool,
    next: Vec<Step>,
}

pub(crate) async fn run(context: &Context, init: CaInit) -> Result<Exit, Diagnostic> {
    let file = init.hosts_file.as_deref().map(read_text_file).transpose()?;
    let hosts = hosts::all(&init.hosts, file.as_ref().map(|text| text.as_str()))?;
    check(&init, &hosts)?;
    let now = format::now();
    note_order(context, init.subject.as_ref());
    let ca_args =
        certus_cli::args::CaSelection { passphrase_file: init.passphrase_file.clone(), ..Default::default() };
    let (mut made, mut failed) = (Vec::new(), Vec::new());
    let mut dir;
    let secrets;
    if init.add_hosts {
        (dir, made) = add_only(context, &init, &ca_args, &hosts, now, &mut failed)?;
    } else {
        secrets = Secrets {
            passphrase: init.passphrase_file.as_deref().map(passphrase).transpose()?,
            ca_key: None,
        };
        // Check everything before the CA is created: an existing CA would block the corrected command.
        let leaves = leaves(&init, &hosts, init.key_type.unwrap_or(init.preset.key_type()))?;
        refuse_what_cannot_be_made(&init, &leaves)?;
        dir = CaDir::make(&init.output_dir, init.preset)?;
        refuse_other_names(&init, &dir)?;
        refuse_replacing(&init, &dir)?;
        existing_hosts::refuse_replacing(&init, &dir, &leaves)?;
        let authorities = create_authorities(&mut dir, &init, &secrets, now)?;
        if init.issuer_lifetime.is_some() && authorities.iter().any(|ca| ca.shortened) {
            context
                .terminal
                .note("shortened: the intermediate CA cannot outlive the root; see --ca-lifetime");
        }
        let dev_note = init.preset == Layout::Dev;
        made.extend(authorities.iter().map(|ca| created_authority(ca, &dir, &init.output_dir)));
        note_other_key_type(context, &init, &made);
        let signing = dir.signing(&secrets, now)?;
        let existing = if init.force { Existing::Replace } else { Existing::Refuse };
        let issued = issue(context, &mut dir, &signing, leaves, existing, now, &mut failed)?;
        made.extend(issued.iter().map(|leaf| created_leaf(leaf, &dir, &init.output_dir)));
        if dev_note {
            context.terminal.note("for development only: anyone with these files can impersonate every host");
        }
    }
    if made.is_empty() && !failed.is_empty() {
        return Ok(Exit::Failed);
    }
    let mut skipped = skipped(&hosts, &made, init.add_hosts);
    skipped.retain(|host| !failed.contains(host));
    existing_hosts::note_unusable(context, &init, &skipped, &dir, now);
    let outdated = existing_hosts::outdated(&hosts, &skipped, &dir);
    let next = if made.is_empty() { Vec::new() } else { steps::of(&init, &dir, &made) };
    let report = Report {
        directory: init.output_dir.display().to_string(),
        preset: dir.layout().as_str(),
        without_address: without_address(&hosts, &made),
        no_browser: no_browser(&dir, &made),
        made,
        skipped,
        outdated,
        next,
    };
    let text = report_text(&report, &init);
    // A step may have several lines, and the terminal would escape the line breaks of such a value.
    let next = if context.terminal.json() { report.next } else { Vec::new() };
    context.terminal.report(&Report { next, ..report }, || text);
    Ok(if failed.is_empty() { Exit::Done } else { Exit::Failed })
}

/// Refuses options that contradict each other.
fn check(init: &CaInit, hosts: &[Host]) -> Result<(), Diagnostic> {
    let wrong =
        |what: &str| Err(Diagnostic::new(error_code::USAGE, what).hint("run `certus ca init --help`"));
    if init.add_hosts && hosts.is_empty() {
        return wrong("--add-hosts needs hosts: add --hosts or --hosts-file");
    }
    let has_ca_lifetime = init.ca_lifetime.is_some();
    if init.add_hosts && (has_ca_lifetime || init.cn.is_some()) {
        return wrong("--add-hosts keeps the CA: --cn and --ca-lifetime are for a new one");
    }
    let has_constraints = !init.permit.is_empty() || !init.exclude.is_empty() || init.path_length.is_some();
    if init.add_hosts && (has_constraints || init.subject.is_some() || init.issuer_lifetime.is_some()) {
        return wrong(
            "--add-hosts keeps the CA: --subject, --permit, --exclude, --path-length and --issuer-lifetime are for a new one",
        );
    }
    if !has_leaves(init) && has_ca_lifetime && init.lifetime.given().is_some() {
        return wrong("--lifetime needs hosts: without them, give it to certus cert issue");
    }
    if init.client_cn != "certus-client" && (init.add_hosts || init.preset != Layout::Fleet) {
        return wrong(
            "--client-cn is for a new CA of the preset fleet: certus cert issue --role client NAME creates other clients",
        );
    }
    if init.issuer_lifetime.is_some() && init.preset != Layout::Private {
        return wrong("--issuer-lifetime needs --preset private: the other presets have no intermediate CA");
    }
    if init.issuer_key.is_some() && init.preset != Layout::Private {
        return wrong("--issuer-key needs --preset private: the other presets have no intermediate CA");
    }
    if init.hosts_file.as_deref() == Some(Path::new("-"))
        && init.passphrase_file.as_deref() == Some(Path::new("-"))
    {
        return wrong("only one of --hosts-file and --passphrase-file can be standard input");
    }
    Ok(())
}

/// Notes each CA whose key was in its token already, with another type than `--key-type`.
fn note_other_key_type(context: &Context, init: &CaInit, authorities: &[CreatedCertificate]) {
    let Some(wanted) = init.key_type.map(|key_type| key_type.to_string()) else { return };
    for ca in authorities.iter().filter(|ca| ca.key_type != wanted) {
        context.terminal.note(&format!(
            "the key of {} already exists in the PKCS#11 token: it is {}, not {wanted}",
            ca.name, ca.key_type
        ));
    }
}

/// Refuses names that cannot be file names in this layout, and names outside the CA's name constraints.
fn refuse_what_cannot_be_made(init: &CaInit, leaves: &[NewLeaf]) -> Result<(), Diagnostic> {
    let constraints = constraints(init);
    for leaf in leaves {
        if let Output::Layout(name) = &leaf.place {
            init.preset.leaf(leaf.role, name)?;
        }
        for name in &leaf.names {
            constraints.check(name).map_err(|error| IssueError::Outside(error).explain())?;
        }
    }
    Ok(())
}

fn constraints(init: &CaInit) -> NameConstraints {
    NameConstraints { permitted: init.permit.clone(), excluded: init.exclude.clone() }
}

/// Refuses another preset for an existing directory, which keeps its file names.
fn refuse_other_names(init: &CaInit, dir: &CaDir) -> Result<(), Diagnostic> {
    if dir.layout() == init.preset {
        return Ok(());
    }
    let message = format!("{} has the file names of another preset", init.output_dir.display());
    let diagnostic = Diagnostic::new(error_code::ALREADY_EXISTS, message).compared(dir.layout(), init.preset);
    Err(diagnostic.hint(format!("use --preset {}, or another --output-dir", dir.layout())))
}

fn refuse_replacing(init: &CaInit, dir: &CaDir) -> Result<(), Diagnostic> {
    if !dir.has_root() || init.force {
        return Ok(());
    }
    let file = init.output_dir.join(dir.layout().root().cert);
    let diagnostic =
        Diagnostic::new(error_code::ALREADY_EXISTS, format!("a CA already exists: {}", file.display()));
    let diagnostic = match dir.root() {
        Ok(root) => diagnostic.fact("it is", &root.subject).fact("valid until", root.not_after),
        Err(_) => diagnostic,
    };
    Err(diagnostic.hint("add --add-hosts for certificates of more hosts, or --force to replace the CA"))
}

fn create_authorities(
    dir: &mut CaDir,
    init: &CaInit,
    secrets: &Secrets,
    now: UnixTime,
) -> Result<Vec<MadeAuthority>, Diagnostic> {
    let layout = init.preset;
    let name = init.cn.clone().unwrap_or_else(|| "Certus CA".to_owned());
    let subject = match &init.subject {
        Some(subject) => subject.clone(),
        None => Subject::common_name(&name)?,
    };
    let issuer_name = format!("{} issuer", subject.first_common_name().unwrap_or(name));
    // Without certificates, `--lifetime` is for the CA.
    let alone = if has_leaves(init) { None } else { init.lifetime.given() };
    let lifetime = init.ca_lifetime.or(alone);
    let key_type = init.key_type.unwrap_or(layout.key_type());
    let constraints = constraints(init);
    let root = NewAuthority {
        place: init.ca_key.clone(),
        subject,
        key_type,
        lifetime: lifetime.unwrap_or(layout.root_lifetime()),
        path_len: init.path_length,
        constraints: constraints.clone(),
    };
    let issuer = (layout == Layout::Private).then(|| {
        Ok::<_, Diagnostic>(NewAuthority {
            place: init.issuer_key.clone(),
            subject: Subject::common_name(&issuer_name)?,
            key_type,
            lifetime: init.issuer_lifetime.unwrap_or(layout.issuer_lifetime()),
            path_len: Some(0),
            constraints,
        })
    });
    let issuer = issuer.transpose()?;
    dir.init(&root, issuer.as_ref(), secrets, init.force, now, &mut serials()).map_err(Diagnostic::from)
}

fn has_leaves(init: &CaInit) -> bool {
    !init.hosts.is_empty() || init.hosts_file.is_some() || init.preset == Layout::Fleet
}

/// Creates the missing certificates below the existing CA.
fn add_only(
    context: &Context,
    init: &CaInit,
    ca_args: &certus_cli::args::CaSelection,
    hosts: &[Host],
    now: UnixTime,
    failed: &mut Vec<String>,
) -> Result<(CaDir, Vec<CreatedCertificate>), Diagnostic> {
    let ca_args = certus_cli::args::CaSelection { ca: Some(init.output_dir.clone()), ..ca_args.clone() };
    let (mut dir, signing) = ca_dir::open_to_sign(context, &ca_args, None, now)?;
    let mut wanted = leaves(init, hosts, signing.key_type())?;
    // The client certificate was created with the first hosts.
    wanted.retain(|leaf| leaf.role == Role::Server);
    let existing = if init.force { Existing::Replace } else { Existing::Skip };
    let issued = issue(context, &mut dir, &signing, wanted, existing, now, failed)?;
    let made = issued.iter().map(|leaf| created_leaf(leaf, &dir, &init.output_dir)).collect();
    Ok((dir, made))
}

/// Issues the leaves. Prints the error of each whose files cannot be written, and adds its name to `failed`.
fn issue(
    context: &Context,
    dir: &mut CaDir,
    signing: &certus_cadir::Signing,
    leaves: Vec<NewLeaf>,
    existing: Existing,
    now: UnixTime,
    failed: &mut Vec<String>,
) -> Result<Vec<certus_cadir::MadeLeaf>, Diagnostic> {
    let mut issued = Vec::new();
    for outcome in dir.issue_each(signing, leaves, existing, now, &mut serials())? {
        match outcome {
            Ok(leaf) => issued.push(leaf),
            Err((name, error)) => {
                context.terminal.error(&error.explain().fact("not made", &name));
                failed.push(name);
            }
        }
    }
    note_limits(context, &issued);
    Ok(issued)
}

fn leaves(init: &CaInit, hosts: &[Host], ca_key_type: KeyType) -> Result<Vec<NewLeaf>, Diagnostic> {
    let lifetime = init.lifetime.given().unwrap_or(init.preset.leaf_lifetime());
    let leaf = |role, name: &str, names: Names, place| {
        let subject = Subject::of_holder(name, &names)?;
        let key = LeafKey::New(init.key_type.unwrap_or(ca_key_type));
        Ok(NewLeaf { role, subject, names, lifetime, key, place, crl_urls: Vec::new(), predecessor: None })
    };
    let servers = hosts.iter().map(|host| {
        let names = Names::of_holder(&host.name, host.names.clone(), Usage::SERVER)?;
        leaf(Role::Server, &host.name, names, Output::Layout(host.name.clone()))
    });
    let client = (init.preset == Layout::Fleet)
        .then(|| leaf(Role::Client, &init.client_cn, Names::none(), Output::FirstClient));
    servers.chain(client).collect()
}

fn skipped(hosts: &[Host], made: &[CreatedCertificate], add: bool) -> Vec<String> {
    if !add {
        return Vec::new();
    }
    let made: std::collections::BTreeSet<&str> = made.iter().map(|made| made.name.as_str()).collect();
    hosts.iter().filter(|host| !made.contains(host.name.as_str())).map(|host| host.name.clone()).collect()
}

/// Returns the new hosts that have no IP address.
fn without_address(hosts: &[Host], made: &[CreatedCertificate]) -> Vec<String> {
    let made: std::collections::BTreeSet<&str> = made.iter().map(|made| made.name.as_str()).collect();
    let new = hosts.iter().filter(|host| made.contains(host.name.as_str()));
    let named = new.filter(|host| !host.names.iter().any(|name| matches!(name, AltName::Ip(_))));
    named.map(|host| host.name.clone()).collect()
}

/// Returns whether browsers reject the servers: they do not support Ed25519, not even in the CA's signature.
fn no_browser(dir: &CaDir, made: &[CreatedCertificate]) -> bool {
    let ed25519 = KeyType::Ed25519.to_string();
    let mut servers = made.iter().filter(|made| made.kind == "server").peekable();
    let by_ca = || dir.root().is_ok_and(|root| root.public_key.key_type() == KeyType::Ed25519);
    servers.peek().is_some() && (servers.any(|made| made.key_type == ed25519) || by_ca())
}

/// Returns notes for the user of the certificates.
fn remarks(report: &Report) -> Vec<String> {
    /// Of many hosts, the first ones are named.
    const SHOWN_MAX: usize = 5;
    let mut remarks = Vec::new();
    if let Some(first) = report.without_address.first() {
        let shown: Vec<&str> = report.without_address.iter().take(SHOWN_MAX).map(String::as_str).collect();
        let more = report.without_address.len() - shown.len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        remarks.push(format!(
            "no IP address in the certificate of {}{more}: clients that connect by address reject it. To add one: --hosts {first}=192.168.1.10",
            shown.join(", ")
        ));
    }
    if report.no_browser {
        remarks
            .push("browsers do not accept Ed25519: for them, create the CA with --key-type p256".to_owned());
    }
    remarks
}

fn report_text(report: &Report, init: &CaInit) -> String {
    let mut parts = Vec::new();
    if !report.made.is_empty() {
        parts.push(created_text(&report.made));
    }
    if !report.skipped.is_empty() {
        parts.push(format!("kept  {}: exists already", report.skipped.join(", ")));
    }
    parts.extend(report.outdated.iter().map(|host| host.text(init)));
    parts.extend(remarks(report).iter().map(|remark| format!("note  {remark}")));
    if !report.next.is_empty() {
        parts.push(String::new());
        parts.push(steps::report_text(&report.next));
    }
    if !init.add_hosts {
        parts.push(steps::keep_safe(init));
    }
    parts.join("\n")
}
