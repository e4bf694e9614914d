//! Formats certificates and diagnostics for the terminal. The formats that the dashboard shares are in `certus_client`.

mod certificate;

pub use certificate::{CertificateData, UnreadableData, certificate, key_text};
pub use certus_client::view::format::*;
use certus_pki::Diagnostic;

/// Formats a diagnostic on one line.
pub fn diagnostic_line(diagnostic: &Diagnostic) -> String {
    let mut text = diagnostic.message.clone();
    // The caller has printed the name of the object already.
    for (label, value) in
        diagnostic.facts.iter().filter(|(label, _)| !matches!(label.as_str(), "file" | "line" | "server"))
    {
        text.push_str(&format!("; {}: {value}", super::terminal::shown_label(label)));
    }
    if let Some(hint) = &diagnostic.hint {
        text.push_str(&format!("; hint: {hint}"));
    }
    text
}
