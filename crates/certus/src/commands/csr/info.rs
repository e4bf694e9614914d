//! `certus csr info`: shows a certificate signing request, and checks its signature.

use certus_cli::args::CsrInfo;
use certus_cli::context::Context;
use certus_cli::output::format::{UnreadableData, key_text};
use certus_cli::output::terminal::Exit;
use certus_pki::csr::CsrError;
use certus_pki::inspect::{Proof, RequestDetails};
use certus_pki::{Diagnostic, Explain, pem};
use serde::Serialize;

/// A request as data.
#[derive(Serialize)]
pub(crate) struct RequestData {
    subject: String,
    names: Vec<String>,
    other_names: usize,
    names_not_issued: Vec<String>,
    wants_to_be_ca: bool,
    key_usage: Vec<&'static str>,
    purposes: Vec<String>,
    key_type: String,
    key_hash: String,
    key_accepted: bool,
    signature_algorithm: String,
    proof: &'static str,
    extensions: Vec<String>,
    unreadable: Vec<UnreadableData>,
}

impl RequestData {
    pub(crate) fn of(request: &RequestDetails) -> RequestData {
        RequestData {
            subject: request.subject.clone(),
            names: request.names.clone(),
            other_names: request.other_names.len(),
            names_not_issued: request.other_names.clone(),
            wants_to_be_ca: request.is_ca,
            key_usage: request.key_usage.clone(),
            purposes: request.purposes.clone(),
            key_type: request.key.kind.clone(),
            key_hash: request.key.hash.to_string(),
            key_accepted: request.key.is_accepted,
            signature_algorithm: request.signature_algorithm.clone(),
            proof: match request.proof {
                Proof::Accepted => "accepted",
                Proof::NotAccepted => "not_accepted",
                Proof::Wrong => "wrong",
                _ => "unknown",
            },
            extensions: request.extensions.clone(),
            unreadable: request.unreadable.iter().map(UnreadableData::from).collect(),
        }
    }
}

/// Formats a request as text.
pub(crate) fn report_text(request: &RequestDetails) -> String {
    let subject = if request.subject.is_empty() { "no subject" } else { &request.subject };
    let mut lines = vec![format!("request for {subject}")];
    let mut line = |label: &str, value: String| lines.push(format!("  {label:<11}  {value}"));
    if !request.names.is_empty() {
        line("SANs", request.names.join(", "));
    }
    if !request.other_names.is_empty() {
        line("not issued", request.other_names.join(", "));
    }
    if request.is_ca {
        line("type", "CA certificate".to_owned());
    }
    if !request.purposes.is_empty() {
        line("purposes", request.purposes.join(", "));
    }
    line("key", key_text(&request.key));
    line("proof", proof(request));
    for unreadable in &request.unreadable {
        line("unreadable", format!("{}: {}", unreadable.part, unreadable.why));
    }
    lines.join("\n")
}

fn proof(request: &RequestDetails) -> String {
    let algorithm = &request.signature_algorithm;
    match request.proof {
        Proof::Accepted => "the requester holds this key; check the names yourself".to_owned(),
        Proof::NotAccepted if !request.key.is_accepted => format!("signed with this key ({algorithm})"),
        Proof::NotAccepted => {
            format!("signed with this key ({algorithm}), but the algorithm is not accepted")
        }
        Proof::Wrong => "invalid: not signed with this key, or changed later".to_owned(),
        _ => format!("not checked: the algorithm {algorithm} is not supported"),
    }
}

pub(crate) async fn run(context: &Context, info: CsrInfo) -> Result<Exit, Diagnostic> {
    let shown = certus_cli::input::display_path(&info.file);
    let diagnostic = |error: CsrError| error.explain().fact("file", &shown);
    let contents = certus_cli::input::contents(&info.file, None)?;
    let blocks: Vec<_> = contents.labelled(pem::CERTIFICATE_REQUEST).collect();
    let [block] = blocks[..] else {
        let came = blocks.len();
        // Report the error of a damaged request, if there is one.
        let damaged = contents.unusable.into_iter().find(|block| block.label.contains("REQUEST"));
        let none = || diagnostic(CsrError::NotOne { came });
        return Err(damaged.map_or_else(none, |block| block.why.fact("file", &shown)));
    };
    let request = RequestDetails::read(&block.der).map_err(diagnostic)?;
    context.terminal.report(&RequestData::of(&request), || report_text(&request));
    // Fail if the signature is invalid, for scripts.
    if request.proof == Proof::Wrong { Err(diagnostic(CsrError::NotProven)) } else { Ok(Exit::Done) }
}
