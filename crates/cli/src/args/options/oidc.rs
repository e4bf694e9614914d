//! The options by which a worker or a client joins with the token of an OpenID Connect issuer.

use certus_pki::NodeId;
use certus_sources::oidc::{OidcSource, TokenSource};

/// Returns the source that the options `--oidc`, `--oidc-audience` and `--rule` describe.
pub fn source_of(source: TokenSource, audience: Option<&String>, rule: Option<&NodeId>) -> OidcSource {
    // Later commands may run in another directory.
    let mut source = OidcSource::new(match source {
        TokenSource::File(path) => TokenSource::File(std::path::absolute(&path).unwrap_or(path)),
        other => other,
    });
    source.audience = audience.cloned();
    source.rule = rule.map(ToString::to_string);
    source
}

/// Parses `--oidc`. The error never repeats the value, which may be a token.
#[derive(Clone)]
pub(crate) struct SourceParser;

impl clap::builder::TypedValueParser for SourceParser {
    type Value = TokenSource;

    fn parse_ref(
        &self,
        command: &clap::Command,
        _: Option<&clap::Arg>,
        value: &std::ffi::OsStr,
    ) -> Result<TokenSource, clap::Error> {
        value.to_string_lossy().parse().map_err(|why| {
            command.clone().error(
                clap::error::ErrorKind::ValueValidation,
                format!("--oidc must name the source of the JWT: {why}"),
            )
        })
    }
}
