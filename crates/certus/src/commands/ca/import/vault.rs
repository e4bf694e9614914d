//! Reads a Vault or OpenBao server for `certus ca import`, with the settings of their own command line tools.

use std::path::PathBuf;

use certus_cadir::Source;
use certus_cli::args::CaImport;
use certus_cli::files;
use certus_pki::{Diagnostic, error_code};
use certus_sources::vault::{ExportRequest, VaultSpec};
use zeroize::Zeroizing;

use super::ProgressLine;

/// Reads the server or the mount at `url`.
pub(super) async fn read(
    url: &str,
    import: &CaImport,
    progress: &mut ProgressLine,
) -> Result<Source, Diagnostic> {
    let mut request = ExportRequest::default();
    (request.address, request.mount) = split(url)?;
    request.token = token(import)?;
    request.ca = import.vault_ca.clone().or_else(|| variable("CACERT").map(PathBuf::from));
    request.namespace = variable("NAMESPACE");
    let export = request.read(|done, all| progress.show("reading certificates", done, all)).await;
    progress.clear();
    let export = export.map_err(|why| match why.code {
        error_code::UNKNOWN_AUTHORITY => why.hint("name the root of the Vault server with --vault-ca FILE"),
        _ => why,
    })?;
    let mut source = Source::of_vault(url, export.issuers);
    export.signers.into_iter().for_each(|one| source.add_mount(&one.issuer, &one.mount, one.failure));
    export.lists.into_iter().for_each(|(path, list)| source.add_list(&path, list));
    export.certificates.into_iter().for_each(|one| source.add_sent(one.der, one.revoked_at));
    Ok(source)
}

/// Returns the server and the mount of `https://HOST:PORT[/v1][/MOUNT]`.
fn split(url: &str) -> Result<(String, Option<String>), Diagnostic> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
    let address = format!("{scheme}://{server}");
    if server.contains('@')
        || path.contains(['?', '#'])
        || scheme != "https" && !VaultSpec::is_local_http(&address)
    {
        let why = Diagnostic::new(error_code::USAGE, "the source is not the URL of a Vault server");
        return Err(why.fact("expected", "https://HOST:PORT[/MOUNT]; http:// only for this machine"));
    }
    let path = format!("/{path}/");
    let mount = path.strip_prefix("/v1/").unwrap_or(&path).trim_matches('/');
    Ok((address, Some(mount.to_owned()).filter(|mount| !mount.is_empty())))
}

fn token(import: &CaImport) -> Result<Option<Zeroizing<String>>, Diagnostic> {
    let of_variable = variable("TOKEN").filter(|_| import.token_file.is_none()).map(Zeroizing::new);
    let of_login =
        || std::env::home_dir().map(|home| home.join(".vault-token")).filter(|file| file.is_file());
    let text = match (of_variable, import.token_file.clone().or_else(of_login)) {
        (None, Some(file)) => Some(files::read_text_file(&file)?),
        (text, _) => text,
    };
    Ok(text.map(|text| Zeroizing::new(text.trim().to_owned())))
}

fn variable(name: &str) -> Option<String> {
    let value = |tool: &&str| std::env::var(format!("{tool}_{name}")).ok().filter(|value| !value.is_empty());
    ["VAULT", "BAO"].iter().find_map(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_names_the_server_and_perhaps_a_mount() {
        for (path, mount) in
            [("", None), ("/v1", None), ("/v1/pki/", Some("pki")), ("/team/pki", Some("team/pki"))]
        {
            let split = split(&format!("https://vault.internal:8200{path}")).unwrap();
            assert_eq!((split.0.as_str(), split.1.as_deref()), ("https://vault.internal:8200", mount));
        }
        assert!(split("http://127.0.0.1:8200").is_ok());
        assert!(split("http://vault.internal").is_err() && split("https://u:p@vault.internal").is_err());
    }
}
