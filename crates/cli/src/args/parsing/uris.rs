//! Checks PKCS#11 URIs among the arguments: none is taken for a path, and no error repeats a PIN (I7).

use std::ffi::OsString;

use certus_hsm::KeyUri;
use certus_pki::{Diagnostic, error_code};

/// Refuses a malformed URI before clap would print it. Returns true if there is a URI.
pub(crate) fn check_syntax(argv: &[OsString]) -> Result<bool, Diagnostic> {
    let mut has_uri = false;
    for word in argv.iter().chain(&std::env::var_os("CERTUS_ISSUER_KEY")).map(|word| word.to_string_lossy()) {
        let value = word.split_once('=').filter(|_| word.starts_with('-')).map_or(&*word, |(_, value)| value);
        if KeyUri::is_one(value.as_bytes()) || value.contains("pin-value=") {
            value.parse::<KeyUri>().map_err(|why| Diagnostic { code: error_code::USAGE, ..why })?;
            has_uri = true;
        }
    }
    Ok(has_uri)
}

/// Refuses a URI for an option that takes only a path.
pub(crate) fn check_places(command: &clap::Command, matches: &clap::ArgMatches) -> Result<(), Diagnostic> {
    for argument in command.get_arguments() {
        let mut values = matches.try_get_raw(argument.get_id().as_str()).ok().flatten().into_iter().flatten();
        let takes_uri =
            argument.get_value_names().unwrap_or_default().iter().any(|name| name.contains("URI"));
        if !takes_uri && values.any(|value| KeyUri::is_one(value.as_encoded_bytes())) {
            let name =
                argument.get_long().map_or_else(|| "this argument".to_owned(), |long| format!("--{long}"));
            return Err(Diagnostic::new(error_code::USAGE, format!("{name} cannot be a PKCS#11 URI"))
                .hint("only the keys of roots and intermediate CAs can be in an HSM: see --ca-key, --root-key and --issuer-key"));
        }
    }
    let below =
        matches.subcommand().and_then(|(name, matches)| Some((command.find_subcommand(name)?, matches)));
    below.map_or(Ok(()), |(command, matches)| check_places(command, matches))
}
