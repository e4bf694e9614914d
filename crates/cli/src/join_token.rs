//! Reads the token with which a node or an operator joins. It is never printed.

use std::io::Read;
use std::path::Path;

use certus_pki::{Diagnostic, Explain, JoinToken, error_code, reader};
use certus_sources::check_token_mode;
use zeroize::Zeroizing;

use crate::output::terminal::Terminal;

/// A token has 64 digits, and may be followed by white space.
const TOKEN_FILE_BYTES_MAX: u64 = 1024;

/// A token is valid for a day, for anyone who has it.
const OPEN_TO_OTHERS: &str = "keep the file at mode 0600, also when you copy it. If somebody may have read it, run `certus token revoke ID`";

/// The sources of a token.
pub struct TokenSources<'a> {
    /// `--token`.
    pub token: Option<&'a String>,
    /// `--token-file`.
    pub asked: Option<&'a Path>,
    /// `--token-file`, or else the file that the configuration names.
    pub file: Option<&'a Path>,
}

/// Returns the token from the first source that has one. Prompts for it only if it is needed.
pub fn read(
    terminal: Terminal,
    given: &TokenSources<'_>,
    has_identity: bool,
) -> Result<Option<JoinToken>, Diagnostic> {
    let text = if let Some(token) = given.token {
        terminal.note(
            "other users of this machine can see the token in the process list; use --token-file instead",
        );
        Zeroizing::new(token.clone())
    } else if given.asked.is_none()
        && let Some(token) = of_environment()
    {
        token
    } else if let Some(file) = given.file {
        if has_identity && given.asked.is_none() && is_gone(file) {
            return Ok(None);
        }
        read_token(terminal, file)?
    } else if !has_identity && terminal.can_ask() {
        ask()?
    } else {
        return Ok(None);
    };
    let parsed = text.parse().map_err(|error: certus_pki::token::TokenError| {
        Diagnostic::new(error_code::NOT_A_TOKEN, error.to_string())
            .hint("run `certus token create --role worker`")
    });
    parsed.map(Some)
}

/// Returns true if a token's file was deleted or emptied. A configuration or a unit may still name it after the join.
pub fn is_gone(file: &Path) -> bool {
    file != Path::new("-") && file.metadata().map_or(true, |found| found.is_file() && found.len() == 0)
}

/// Returns the text of `CERTUS_TOKEN`.
pub fn of_environment() -> Option<Zeroizing<String>> {
    std::env::var("CERTUS_TOKEN").ok().filter(|token| !token.is_empty()).map(Zeroizing::new)
}

/// Returns an operator's token from `file`, or else from `CERTUS_TOKEN`.
pub fn of_operator(terminal: Terminal, file: Option<&Path>) -> Result<JoinToken, Diagnostic> {
    let sources = TokenSources { token: None, asked: file, file };
    let none = || Diagnostic::new(error_code::NOT_A_TOKEN, "there is no join token");
    read(terminal, &sources, false).map_err(certus_login::for_operator)?.ok_or_else(none)
}

fn read_token(terminal: Terminal, file: &Path) -> Result<Zeroizing<String>, Diagnostic> {
    let cannot = |error: std::io::Error| {
        Diagnostic::new(error_code::FILE, format!("cannot read the join token from {}", file.display()))
            .fact("the system says", &error)
            .hint(match error.kind() {
                std::io::ErrorKind::NotFound => {
                    "run `certus token create --id ID` on an operator's machine, and copy the token here"
                }
                _ => certus_os::files::hint_of(&error),
            })
    };
    let mut bytes = Zeroizing::new(Vec::with_capacity(TOKEN_FILE_BYTES_MAX as usize + 1));
    if file == Path::new("-") {
        std::io::stdin().take(TOKEN_FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(cannot)?;
    } else {
        let opened = std::fs::File::open(file).map_err(cannot)?;
        let about = opened.metadata().map_err(cannot)?;
        // Only warn about the mode: operators may bring this file on a file system without permissions.
        if let Some(open) = check_token_mode(file, &about) {
            terminal.warning(&open.why.hint(OPEN_TO_OTHERS));
        }
        opened.take(TOKEN_FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(cannot)?;
    }
    reader::text(&bytes).map_err(|error| error.explain().fact("file", file.display()))
}

fn ask() -> Result<Zeroizing<String>, Diagnostic> {
    let question = inquire::Password::new("token:")
        .without_confirmation()
        .with_display_mode(inquire::PasswordDisplayMode::Hidden);
    question.prompt().map(Zeroizing::new).map_err(|error| {
        Diagnostic::new(error_code::NOT_ENROLLED, format!("no join token was given: {error}"))
            .hint("add --token-file FILE, or set CERTUS_TOKEN")
    })
}
