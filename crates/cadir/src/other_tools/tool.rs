//! Recognises the tool that has made a CA by the names of its files.

use std::path::Path;

/// The tool that has made a CA.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tool {
    /// easy-rsa.
    EasyRsa,
    /// `openssl ca`.
    Openssl,
    /// cfssl.
    Cfssl,
    /// mkcert.
    Mkcert,
    /// step-ca.
    StepCa,
    /// Caddy's local CA.
    Caddy,
    /// Vault or OpenBao.
    Vault,
    /// Any other.
    #[default]
    Files,
}

impl Tool {
    /// The files by which a tool is recognised, the most specific first.
    const SIGNS: [(&str, Tool); 8] = [
        ("openssl-easyrsa.cnf", Tool::EasyRsa),
        ("certs_by_serial", Tool::EasyRsa),
        ("root_ca.crt", Tool::StepCa),
        ("root.crt", Tool::Caddy),
        ("rootCA.pem", Tool::Mkcert),
        ("index.txt", Tool::Openssl),
        ("newcerts", Tool::Openssl),
        ("ca-key.pem", Tool::Cfssl),
    ];

    /// Returns the tool's name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Tool::EasyRsa => "easy-rsa",
            Tool::Openssl => "openssl",
            Tool::Cfssl => "cfssl",
            Tool::Mkcert => "mkcert",
            Tool::StepCa => "step-ca",
            Tool::Caddy => "caddy",
            Tool::Vault => "vault",
            Tool::Files => "files",
        }
    }

    /// Returns the tool of a sign. Any database of OpenSSL is one too.
    pub(super) fn of_sign(sign: Option<usize>, has_index: bool) -> Tool {
        match sign.map_or(Tool::Files, |sign| Tool::SIGNS[sign].1) {
            Tool::Files if has_index => Tool::Openssl,
            tool => tool,
        }
    }

    /// Returns the rank of a file among the signs.
    pub(super) fn sign_of(path: &Path) -> Option<usize> {
        let is_caddy = || path.ancestors().nth(2).is_some_and(|dir| dir.ends_with("authorities"));
        Tool::SIGNS
            .iter()
            .position(|(name, tool)| path.ends_with(name) && (*tool != Tool::Caddy || is_caddy()))
    }
}
