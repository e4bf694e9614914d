//! `certus cert verify`: verifies a certificate against trusted roots, and explains a failure.

mod trust;

use std::path::{Path, PathBuf};

use certus_checks::probe::Target;
use certus_cli::args::{Side, Verify};
use certus_cli::context::Context;
use certus_cli::output::format::{self, CertificateData};
use certus_cli::output::terminal::Exit;
use certus_pki::chain::{
    ChainQuery, ChainRejection, VerifiedChain, accept_chain, check_order, verify_public_chain,
};
use certus_pki::verify::accept_self_signed;
use certus_pki::{AltName, Diagnostic, Explain, Purpose, UnixTime, pem};
use serde::Serialize;

use self::trust::Trust;

#[derive(Serialize)]
struct Report {
    valid: bool,
    at: String,
    chain_expires_at: String,
    path: Vec<CertificateData>,
    /// The source of the trusted roots: `url`, `option`, `environment` or `system`.
    roots_by: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    remark: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unusable_roots: Vec<String>,
}

/// The certificate to verify.
struct Subject {
    /// The file or server, for the output.
    shown: String,
    /// DER, the certificate to verify first.
    chain: Vec<Vec<u8>>,
    purpose: Option<Purpose>,
    names: Vec<AltName>,
    /// The file with roots that the server's URL names.
    ca_bundle: Option<PathBuf>,
    is_server: bool,
}

pub(crate) async fn run(context: &Context, verify: Verify) -> Result<Exit, Diagnostic> {
    let Subject { shown, chain, purpose, names, ca_bundle, is_server } = subject(&verify).await?;
    let trust = Trust::read(&verify, ca_bundle.as_deref(), is_server)?;
    let Some((leaf, behind)) = chain.split_first() else { return Err(ChainRejection::Empty.explain()) };
    let mut between: Vec<Vec<u8>> = behind.to_vec();
    for file in &verify.intermediates {
        between.extend(certificates(file)?);
    }
    let mut crls = Vec::new();
    for file in &verify.crl {
        crls.extend(trust::lists(file)?);
    }
    let roots = slices(&trust.roots);
    let between = slices(&between);
    let at = verify.at.unwrap_or_else(format::now);
    let query = ChainQuery {
        intermediates: &between,
        crls: &crls,
        purpose,
        names: &names,
        max_depth: verify.max_depth,
        ..ChainQuery::at(at, &roots)
    };
    let verified = check_order(&slices(&chain)).and_then(|()| {
        if verify.strict {
            return verify_public_chain(leaf, &query).map(|chain| (chain, None));
        }
        accept_self_signed(leaf, &query)
            .unwrap_or_else(|| accept_chain(leaf, &query))
            .map(|accepted| (accepted.chain, accepted.remark))
    });
    if !context.terminal.json() {
        trust.unusable.iter().for_each(|diagnostic| context.terminal.note(diagnostic));
    }
    let (chain, remark) = verified
        .and_then(|(chain, remark)| trust.check_revocations(&chain.path).map(|()| (chain, remark)))
        .map_err(|error| error.explain().fact("file", &shown))?;
    let is_checked = !crls.is_empty() || trust.has_revocations();
    let unchecked = if is_checked { "" } else { "\nnote    revocation was not checked: add --crl FILE" };
    let report = Report {
        valid: true,
        at: at.to_string(),
        chain_expires_at: chain.not_after.to_string(),
        path: chain.path.iter().map(CertificateData::of).collect(),
        roots_by: trust.named_by,
        remark: remark.as_ref().map(|remark| remark.explain().to_string()),
        unusable_roots: trust.unusable,
    };
    context
        .terminal
        .report(&report, || report_text(&shown, &chain, remark.as_ref(), at, trust.named_by) + unchecked);
    Ok(Exit::Done)
}

/// Reads the chain of a file, or fetches that of a server. For a server, the dialed name is verified too.
async fn subject(verify: &Verify) -> Result<Subject, Diagnostic> {
    let side = verify.purpose.map(|side| match side {
        Side::Server => Purpose::Server,
        Side::Client => Purpose::Client,
    });
    let names = verify.name.clone();
    let object = verify.leaf.to_str().unwrap_or_default();
    let Some(target) = Target::of(object, &verify.server)? else {
        let asked = verify.server.server_name.as_deref().map(str::parse::<AltName>).transpose();
        let names = names.into_iter().chain(asked?).collect();
        let shown = certus_cli::input::display_path(&verify.leaf);
        let chain = certificates(&verify.leaf)?;
        return Ok(Subject { shown, chain, purpose: side, names, ca_bundle: None, is_server: false });
    };
    let served = certus_checks::probe::fetch(&target).await?;
    let dialed = || target.server_name.parse::<AltName>().map(|name| vec![name]).map_err(Diagnostic::from);
    Ok(Subject {
        chain: served.chain.into_iter().map(|certificate| certificate.der).collect(),
        purpose: side.or(Some(Purpose::Server)),
        names: if names.is_empty() { dialed()? } else { names },
        shown: target.address,
        ca_bundle: target.ca_bundle,
        is_server: true,
    })
}

/// Returns the certificates in a file as DER, at least one. They may be invalid.
fn certificates(path: &Path) -> Result<Vec<Vec<u8>>, Diagnostic> {
    let contents = certus_cli::input::contents(path, None)?;
    let ders: Vec<Vec<u8>> = contents.labelled(pem::CERTIFICATE).map(|block| block.der.to_vec()).collect();
    if ders.is_empty() {
        let error = certus_pki::cert::CertificateError::None;
        return Err(error.explain().fact("file", certus_cli::input::display_path(path)));
    }
    Ok(ders)
}

fn slices(ders: &[Vec<u8>]) -> Vec<&[u8]> {
    ders.iter().map(Vec::as_slice).collect()
}

fn report_text(
    shown: &str,
    chain: &VerifiedChain,
    remark: Option<&ChainRejection>,
    at: UnixTime,
    roots_by: &str,
) -> String {
    let mut lines = vec![format!("valid   {shown}")];
    for (index, cert) in chain.path.iter().enumerate() {
        let word = match index {
            0 => "is",
            last if last + 1 == chain.path.len() => "root",
            _ => "via",
        };
        lines.push(format!("{word:<6}  {}, until {}", cert.subject, format::expiry(cert.not_after, at)));
    }
    lines.push(format!("expires {}, {}", chain.not_after, chain.not_after.relative_to(at)));
    match roots_by {
        "environment" => lines.push("roots   those that CERTUS_CA_BUNDLE names".to_owned()),
        "system" => lines.push("roots   those of this machine".to_owned()),
        _ => {}
    }
    if let Some(remark) = remark {
        lines.push(format!("remark  other applications may refuse it. {}", remark.explain()));
    }
    lines.join("\n")
}
