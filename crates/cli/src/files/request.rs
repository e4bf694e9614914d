//! Reads a certificate signing request.

use certus_pki::csr::CsrError;
use certus_pki::csr_policy::{Request, UnusableName};
use certus_pki::inspect::RequestDetails;
use certus_pki::{Diagnostic, Explain, Subject, pem};

use crate::context::Context;

/// A request, and the names in it that cannot be issued as they are.
pub struct ParsedRequest {
    pub der: Vec<u8>,
    pub request: Request,
    pub unusable: Vec<UnusableName>,
    /// The requested extended key usages, by name.
    pub purposes: Vec<String>,
}

/// Reads the one request in a file.
pub fn read(path: &std::path::Path) -> Result<ParsedRequest, Diagnostic> {
    let contents = crate::input::contents(path, None)?;
    let is_request = |label: &str| matches!(label, pem::CERTIFICATE_REQUEST | "NEW CERTIFICATE REQUEST");
    let requests: Vec<_> = contents.blocks.iter().filter(|block| is_request(&block.label)).collect();
    let diagnostic = match (&requests[..], contents.unusable.first()) {
        ([block], _) => match Request::read(&block.der) {
            Ok(request) => {
                let purposes = RequestDetails::read(&block.der).map(|all| all.purposes).unwrap_or_default();
                return Ok(ParsedRequest {
                    der: block.der.to_vec(),
                    request,
                    unusable: UnusableName::all_in(&block.der),
                    purposes,
                });
            }
            Err(error) => error.explain(),
        },
        ([], Some(unusable)) => unusable.why.clone(),
        (several, _) => CsrError::NotOne { came: several.len() }.explain(),
    };
    Err(diagnostic.fact("file", crate::input::display_path(path)))
}

/// Returns a request's subject in a form that all applications read.
pub fn subject(context: &Context, requested: &Subject) -> Result<Subject, Diagnostic> {
    let subject = requested
        .well_formed()
        .map_err(|error| error.explain().hint("give the certificate's subject with --cn or --subject"))?;
    if subject != *requested {
        context.terminal.note(&format!("the request's subject has a value that is empty or wrongly encoded; the certificate has {subject}"));
    }
    Ok(subject)
}
