//! `certus kubernetes publish`: writes files of a pod to ConfigMaps and Secrets, for readers that share no volume
//! with it.

use std::path::Path;

use certus_cli::args::KubernetesPublish;
use certus_cli::context::Context;
use certus_cli::output::terminal::Exit;
use certus_kubernetes::publish::{self, FileContent};
use certus_pki::Diagnostic;
use serde::Serialize;
use zeroize::Zeroizing;

#[derive(Serialize)]
struct Report {
    namespace: String,
    published: Vec<PublishedObject>,
}

#[derive(Serialize)]
struct PublishedObject {
    kind: String,
    name: String,
    keys: Vec<String>,
}

pub(crate) async fn run(context: &Context, args: KubernetesPublish) -> Result<Exit, Diagnostic> {
    let objects = publish::objects(&args.config_map, &args.secret, read)?;
    let client = super::client(&args.service_account_dir, "kubectl create configmap, kubectl create secret")?;
    let mut report = Report { namespace: client.namespace().to_owned(), published: Vec::new() };
    for (name, data) in objects {
        client.publish(&name, &data).await?;
        report.published.push(PublishedObject { kind: data.kind().to_string(), name, keys: data.keys() });
    }
    let line = |object: &PublishedObject| {
        format!("published  {} {}: {}", object.kind, object.name, object.keys.join(", "))
    };
    context.terminal.report(&report, || report.published.iter().map(line).collect::<Vec<_>>().join("\n"));
    Ok(Exit::Done)
}

fn read(path: &Path) -> Result<FileContent, Diagnostic> {
    let bytes = Zeroizing::new(certus_cli::input::read(path)?);
    Ok(FileContent { display_path: certus_cli::input::display_path(path), bytes })
}
