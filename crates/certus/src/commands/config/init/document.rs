//! The configuration that `certus init` writes. It is parsed again before it is saved.

use std::path::Path;

use certus_cadir::mesh::Pems;
use certus_config::{Config, NodeKind, Overrides};
use certus_pki::Diagnostic;
use zeroize::Zeroizing;

/// The content of the configuration.
pub(super) struct Plan {
    pub(super) transport: String,
    pub(super) address: String,
    pub(super) name: Option<String>,
    pub(super) pems: Option<Pems>,
}

/// Returns the text of the configuration.
pub(super) fn write(plan: &Plan, output: &Path) -> Result<Zeroizing<String>, Diagnostic> {
    // One allocation: a growing buffer would leave copies of the key in memory.
    let pems = plan.pems.as_ref().map_or(0, |pems| pems.ca.len() + pems.cert.len() + pems.key.len());
    let mut text = Zeroizing::new(String::with_capacity(2 * pems + 4096));
    text.push_str("# Configuration of an agent. Run it: certus agent start --config FILE. All keys: certus config info FILE.\n");
    if pems > 0 {
        text.push_str("# Contains a private key: only its user may read this file.\n");
    }
    text.push_str("agent:\n  id: \"");
    text.push_str(plan.name.as_deref().unwrap_or("auto"));
    text.push_str("\"\n\n");
    if let Some(pems) = &plan.pems {
        text.push_str("tls:\n");
        for (key, pem) in [("ca_pem", pems.ca.as_str()), ("cert_pem", &pems.cert), ("key_pem", &pems.key)] {
            text.push_str("  ");
            text.push_str(key);
            text.push_str(": |\n");
            for line in pem.lines().map(str::trim).filter(|line| !line.is_empty()) {
                text.push_str("    ");
                text.push_str(line);
                text.push('\n');
            }
        }
        text.push_str("  strict: true\n  mtls: true\n\n");
    }
    text.push_str("listeners:\n  - transport: ");
    text.push_str(&plan.transport);
    text.push_str("\n    address: \"");
    text.push_str(&plan.address);
    text.push_str("\"\n");
    Config::parse(
        &text,
        output,
        &|_| None,
        Overrides { node: Some(NodeKind::Agent), mtls: None, ca_bundle: None },
    )?;
    Ok(text)
}
