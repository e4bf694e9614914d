//! `certus cert issue`: creates a key and a certificate, signed by a CA in files or by the cluster.

mod former;
mod pkcs12;

use certus_cadir::{Existing, Layout, LeafKey, NewLeaf, Output, Role};
use certus_cli::args::{CertificateUse, Issue};
use certus_cli::context::Context;
use certus_cli::files;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::files::output_file::{self, Ending};
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::home;
use certus_pki::{Csr, Diagnostic, KeyType, Names, PrivateKey, Subject, Usage, error_code};
use serde::Serialize;

use self::former::Former;
use self::pkcs12::Pkcs12;
use crate::commands::ca::created::{CreatedCertificate, created_leaf, created_text, note_limits, note_order};
use crate::commands::cert::by_cluster::{self, Order};

#[derive(Serialize)]
struct Report {
    made: Vec<CreatedCertificate>,
}

pub(crate) async fn run(context: &Context, issue: Issue) -> Result<Exit, Diagnostic> {
    let now = format::now();
    note_order(context, issue.subject.as_ref());
    let holder = holder_name(&issue)?;
    let others = Names::new(issue.names.all()?)?;
    // Check the names before the prompt for a passphrase. A directory for development adds local names.
    let named = names(&holder, others.clone(), issue.role);
    if issue.cluster {
        return issue_by_cluster(context, &issue, &holder, named?).await;
    }
    let container = Pkcs12::of(context, &issue)?;
    let output = issue.output_dir.as_deref().filter(|_| container.is_none());
    let (mut dir, signing) = ca_dir::open_to_sign(context, &issue.ca_args, output, now)?;
    let names = match dir.layout() {
        Layout::Dev => names(&holder, with_local(others)?, issue.role)?,
        _ => named?,
    };
    note_nameless(context, issue.role, &names);
    let subject = subject(&issue, &holder, &names)?;
    let place = match (&container, output) {
        (Some(container), _) => Output::Container(container.path.to_owned()),
        (_, Some(output)) if !is_same_path(output, dir.path()) => Output::Dir(output.to_owned(), holder),
        _ => Output::Layout(holder),
    };
    let leaf = NewLeaf {
        role: role(issue.role),
        subject,
        names,
        lifetime: dir.layout().leaf_lifetime(),
        key: LeafKey::New(signing.key_type()),
        place,
        crl_urls: issue.crl_url.clone(),
        predecessor: None,
    };
    let former = match issue.force {
        true => Former::in_directory(&dir, &leaf, container.iter().flat_map(Pkcs12::replaced).collect()),
        false => Ok(Former::default()),
    };
    let former = former?;
    let key_type = issue.key_type.or(former.key_type());
    let shorter = former.lifetime().filter(|former| *former < leaf.lifetime);
    let leaf = NewLeaf {
        subject: former.subject(&issue, leaf.subject),
        names: former.names(context, &issue, leaf.names)?,
        lifetime: issue.lifetime.given().or(shorter).unwrap_or(leaf.lifetime),
        key: key_type.map_or(leaf.key, LeafKey::New),
        crl_urls: if leaf.crl_urls.is_empty() {
            former.crl_urls(signing.certificate())
        } else {
            leaf.crl_urls
        },
        ..leaf
    };
    if let Some(container) = container {
        let made = container.issue_in_files(context, &mut dir, &signing, leaf, key_type, now)?;
        let report = Report { made: vec![made] };
        context.terminal.report(&report, || created_text(&report.made));
        return Ok(Exit::Done);
    }
    let existing = if issue.force { Existing::Replace } else { Existing::Refuse };
    let made = dir.issue(&signing, vec![leaf], existing, now, &mut serials())?;
    dir.inventory().iter().for_each(|inventory| ca_dir::note_adopted(context, inventory));
    note_limits(context, &made);
    let named = ca_dir::ca_path(&issue.ca_args, output);
    let named = if named.is_file() { named.parent().unwrap_or(&named).to_owned() } else { named };
    let report = Report { made: made.iter().map(|leaf| created_leaf(leaf, &dir, &named)).collect() };
    context.terminal.report(&report, || created_text(&report.made));
    Ok(Exit::Done)
}

/// Makes the key here, and sends only a request for it (I12).
async fn issue_by_cluster(
    context: &Context,
    issue: &Issue,
    holder: &str,
    names: Names,
) -> Result<Exit, Diagnostic> {
    by_cluster::refuse_ca(&issue.ca_args)?;
    let container = Pkcs12::of(context, issue)?;
    let dir = issue.output_dir.clone().unwrap_or_default();
    let pair = || {
        let pair = Layout::Mesh.leaf(role(issue.role), holder)?;
        Ok::<_, Diagnostic>((dir.join(pair.cert), dir.join(pair.key)))
    };
    let replaced = match &container {
        _ if !issue.force => Vec::new(),
        Some(container) => container.replaced(),
        None => files::certificates(&pair()?.0).unwrap_or_default(),
    };
    let subject = subject(issue, holder, &names)?;
    let former = Former::of_cluster(context, issue, &subject, &replaced).await?;
    let key_type = issue.key_type.or(former.key_type()).unwrap_or(KeyType::P256);
    let key = PrivateKey::generate(key_type)?;
    let order = Order {
        role: issue.role,
        subject: former.subject(issue, subject),
        names: former.names(context, issue, names)?,
        lifetime: issue.lifetime.given().or(former.lifetime()),
        csr: Csr::make(&key, "certus")?,
    };
    note_nameless(context, issue.role, &order.names);
    if let Some(container) = container {
        let (signed, made) = container.issue_by_cluster(context, order, &key).await?;
        let report = Report { made: vec![made] };
        context.terminal.report(&report, || signed.text(context, &report.made));
        return Ok(Exit::Done);
    }
    let (cert_file, key_file) = pair()?;
    output_file::check(&cert_file, Ending::Certificate, &[])?;
    output_file::check(&key_file, Ending::Key, &[])?;
    std::fs::create_dir_all(&dir).map_err(|error| files::cannot_write(&dir, &error))?;
    let key_pem = key.to_pem()?;
    let signed = by_cluster::sign(context, order, &[&cert_file, &key_file], issue.force).await?;
    let saved =
        files::write(context, &key_file, key_pem.as_bytes(), files::SECRET, issue.force).and_then(|()| {
            files::write(context, &cert_file, signed.chain.as_bytes(), files::PUBLIC, issue.force).map_err(
                |why| {
                    why.after(
                        format!("{} has the new key, which no certificate fits", key_file.display()),
                        "repeat the command with --force",
                    )
                },
            )
        });
    signed.revoke_unsaved(context, saved).await?;
    let report = Report { made: vec![signed.created(Some(&cert_file), Some(&key_file))] };
    context.terminal.report(&report, || signed.text(context, &report.made));
    Ok(Exit::Done)
}

fn subject(issue: &Issue, holder: &str, names: &Names) -> Result<Subject, Diagnostic> {
    match &issue.subject {
        Some(subject) => Ok(subject.clone()),
        None => Subject::of_holder(holder, names).map_err(Diagnostic::from),
    }
}

/// Returns the name of the certificate's holder. The default for an agent is the host name.
fn holder_name(issue: &Issue) -> Result<String, Diagnostic> {
    let given = issue.object.clone().or(issue.cn.clone());
    match (given, &issue.subject) {
        (Some(name), _) => Ok(name),
        (None, Some(subject)) => Ok(subject.first_common_name().unwrap_or_default()),
        (None, None) if issue.role == CertificateUse::Agent => Ok(home::host_id().to_string()),
        (None, None) => Err(Diagnostic::new(error_code::USAGE, "the certificate needs a name")
            .compared("NAME, --cn NAME or --subject SUBJECT", "none")
            .hint("run `certus cert issue --help`")),
    }
}

fn names(holder: &str, others: Names, role: CertificateUse) -> Result<Names, Diagnostic> {
    Names::of_holder(holder, others, usage(role)).map_err(Diagnostic::from)
}

/// Adds the names by which clients on the same machine connect.
fn with_local(names: Names) -> Result<Names, Diagnostic> {
    let local = ["localhost", "127.0.0.1", "::1"].iter().filter_map(|name| name.parse().ok());
    Names::new(names.iter().cloned().chain(local)).map_err(Diagnostic::from)
}

/// Returns the role in a CA directory.
pub(crate) const fn role(role: CertificateUse) -> Role {
    match role {
        CertificateUse::Server => Role::Server,
        CertificateUse::Client => Role::Client,
        CertificateUse::Agent => Role::Agent,
    }
}

/// Returns the purposes of a certificate with this role.
pub(crate) const fn usage(role: CertificateUse) -> Usage {
    match role {
        CertificateUse::Server => Usage::SERVER,
        CertificateUse::Client => Usage::CLIENT,
        CertificateUse::Agent => Usage::ANY,
    }
}

/// Notes that an agent's certificate has no name: the agent can connect to others, but not accept them by
/// name.
pub(crate) fn note_nameless(context: &Context, role: CertificateUse, names: &Names) {
    if role == CertificateUse::Agent && !names.has_server_name() {
        context.terminal.note(
            "the certificate has no SAN: the agent can connect to others, but clients that connect to it by name \
             reject it. To add one, use --dns NAME or --ip ADDRESS",
        );
    }
}

fn is_same_path(one: &std::path::Path, other: &std::path::Path) -> bool {
    match (one.canonicalize(), other.canonicalize()) {
        (Ok(one), Ok(other)) => one == other,
        _ => false,
    }
}
