//! `certus cluster crl`: prints the cluster's CRLs, for external clients and servers.

use std::collections::BTreeSet;
use std::path::Path;

use certus_cli::args::ClusterCrl;
use certus_cli::context::Context;
use certus_cli::files;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::view::effects::revoke_intermediates;
use certus_pki::{Crl, Diagnostic, Explain, Sha256, error_code};
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    lists: Vec<ListData>,
    /// Offline managers whose CRL lacks a revocation.
    behind: Vec<String>,
    /// Removed managers whose CRL will never have a later revocation.
    removed: Vec<String>,
    /// The output file.
    file: Option<String>,
}

#[derive(Serialize)]
struct ListData {
    issuer: String,
    key_hash: String,
    number: u64,
    issued_at: String,
    next_update: Option<String>,
    revoked: usize,
    pem: String,
}

pub(crate) async fn run(context: &Context, args: &ClusterCrl) -> Result<Exit, Diagnostic> {
    if let Some(file) = &args.add {
        return add(context, file).await;
    }
    let answer = context.managers().await?.revocation_lists().await?;
    refuse_without_root(&answer)?;
    let lists: Vec<ListData> = answer.lists.iter().map(data).collect::<Result<_, _>>()?;
    let file = args.output.as_deref().filter(|file| !certus_cli::input::is_stdio(file));
    let managers = |retiring: bool| {
        let cas = answer.incomplete.iter().filter(|ca| !ca.manager.is_empty() && ca.retiring == retiring);
        let names: BTreeSet<String> = cas.map(|ca| format::short_node(&ca.manager)).collect();
        Vec::from_iter(names)
    };
    let report = Report {
        lists,
        behind: managers(false),
        removed: managers(true),
        file: file.map(|file| file.display().to_string()),
    };
    let content: String = report.lists.iter().map(|list| list.pem.as_str()).collect();
    match file {
        None if context.terminal.json() => context.terminal.data(&report),
        None => context.terminal.bytes(content.as_bytes())?,
        Some(file) => {
            files::write(context, file, content.as_bytes(), files::PUBLIC, args.force)?;
            let revoked: usize = report.lists.iter().map(|list| list.revoked).sum();
            let lists = count(report.lists.len() as u64, "CRL");
            let revoked = count(revoked as u64, "revoked certificate");
            context.terminal.report(&report, || format!("written   {}   {lists}, {revoked}", file.display()));
        }
    }
    if !report.behind.is_empty() {
        context.terminal.note(&format!(
            "the CRL of {} lacks the latest revocations: only that manager can sign the CRL, and the \
             manager or its HSM does not answer",
            report.behind.join(", ")
        ));
    }
    if answer.incomplete.iter().any(|ca| ca.manager.is_empty() && !ca.retiring) {
        context
            .terminal
            .note("a CRL lacks the latest revocations: the root's key is offline, or the managers have no leader. `certus cluster status` shows which");
    }
    let frozen = answer.incomplete.iter().filter(|ca| ca.retiring && !ca.missing);
    let frozen = Vec::from_iter(frozen.filter_map(|ca| format::full_hash(&ca.ca)));
    if !frozen.is_empty() {
        context.terminal.note(&format!(
            "a CRL of {} lacks a revocation, and its key is gone. To make applications refuse that certificate, {}",
            report.removed.join(", "),
            revoke_intermediates(&frozen)
        ));
    }
    Ok(Exit::Done)
}

#[derive(Serialize)]
struct Added {
    published: Vec<String>,
    revoked: u64,
    unknown: u64,
}

async fn add(context: &Context, file: &Path) -> Result<Exit, Diagnostic> {
    let lists = certus_cli::input::contents(file, None)?
        .lists()
        .map_err(|error| error.explain().fact("file", file.display()))?;
    let reply = context.managers().await?.add_revocation_lists(&lists).await?;
    let report = Added { published: reply.cas, revoked: reply.revoked, unknown: reply.unknown };
    context.terminal.report(&report, || {
        let line = |list: &Crl| {
            let until =
                list.next_update.map(|end| format!(", until {}: add the next one before then", end.date()));
            format!("published  {}{}\n", list.issuer, until.unwrap_or_default())
        };
        let published = lists.iter().filter(|list| report.published.contains(&list.issuer.to_string()));
        format!(
            "{}revoked    {} more",
            published.map(line).collect::<String>(),
            count(report.revoked, "certificate")
        )
    });
    if report.unknown > 0 {
        let unknown = count(report.unknown, "certificate");
        context.terminal.note(&format!(
            "{unknown} on the CRLs had expired before the import, or were issued after it: nodes do not \
             enforce those revocations"
        ));
    }
    Ok(Exit::Done)
}

/// Refuses a set without the root's CRL: verifiers that check the whole chain would reject every certificate.
fn refuse_without_root(answer: &v1::RevocationListSet) -> Result<(), Diagnostic> {
    if !answer.incomplete.iter().any(|ca| ca.manager.is_empty() && ca.missing) {
        return Ok(());
    }
    let message = "the cluster's root has not signed a CRL yet";
    Err(Diagnostic::new(error_code::UNAVAILABLE, message)
        .fact("without it", "nginx and others refuse every client")
        .hint(
            "if the root's key is offline: certus cluster root bring-online FILE, then take it offline again",
        ))
}

fn data(list: &v1::RevocationList) -> Result<ListData, Diagnostic> {
    let crl = Crl::from_der(&list.der)?;
    let key_hash = certus_wire::hash("revocation list", &list.ca)?;
    Ok(ListData {
        issuer: crl.issuer.to_string(),
        key_hash: Sha256::to_string(&key_hash),
        number: list.number,
        issued_at: crl.this_update.to_string(),
        next_update: crl.next_update.map(|time| time.to_string()),
        revoked: crl.entries().len(),
        pem: crl.to_pem(),
    })
}
