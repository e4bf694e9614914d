//! The log: one line for each event on standard error, as text or JSON.

mod standard_error;

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::args::LogForm;
use standard_error::StandardError;

/// The default filter of a daemon: information from Certus' own crates, warnings from others.
/// openraft repeats an error while a manager is unreachable; `server` logs it once.
/// h2 warns of each connection that resets too many streams, so strangers could fill the log.
/// Audit events have their own file, and each failure has a log line too.
const DAEMON: &str = "warn,certus=info,certus_node=info,certus_server=info,certus_tls=info,openraft=off,h2=error,certus::audit=off";

/// The default filter of a command.
const COMMAND: &str = "error,certus=warn,certus_node=warn,certus_server=warn,certus_tls=warn";

/// The kind of program, which decides the default filter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ProgramKind {
    /// Runs until it is stopped, and reports by its log.
    Daemon,
    /// Prints its result, and logs only warnings.
    Command,
    /// Prints or expects its failures itself, and logs nothing.
    Quiet,
}

/// Logs each panic; with `RUST_BACKTRACE` also prints the backtrace. A panic in the hook would end the
/// process, but neither [`StandardError`] nor the standard library's hook panics if standard error cannot be
/// written.
fn log_panics() {
    let print_backtrace = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let payload = panic.payload();
        let message = payload.downcast_ref::<&str>().copied();
        let message = message.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        let what = message.unwrap_or("no message");
        let at = panic.location().map(ToString::to_string).unwrap_or_default();
        tracing::error!(
            at,
            what,
            "internal error: please report it; dmesg shows whether the disk has errors"
        );
        if std::env::var_os("RUST_BACKTRACE").is_some_and(|wanted| wanted != "0") {
            print_backtrace(panic);
        }
    }));
}

/// Starts the log of this process.
pub fn start(program: ProgramKind, form: LogForm) {
    let default = match program {
        ProgramKind::Daemon => DAEMON,
        ProgramKind::Command => COMMAND,
        ProgramKind::Quiet => "off",
    };
    let wanted = std::env::var("CERTUS_LOG").unwrap_or_default();
    let (filter, unknown) = filter(&wanted, default);
    // The library reports its own errors by `eprintln!`, which panics if standard error cannot be written.
    let lines =
        tracing_subscriber::fmt::layer().with_writer(move || StandardError(form)).log_internal_errors(false);
    if program == ProgramKind::Daemon {
        log_panics();
    }
    let subscriber = tracing_subscriber::registry().with(filter);
    // Tests start several logs in one process. The first one stays.
    let _ = match form {
        LogForm::Text => subscriber.with(lines.with_target(false).with_ansi(false)).try_init(),
        LogForm::Json => subscriber.with(lines.json().flatten_event(true)).try_init(),
    };
    if !unknown.is_empty() {
        let expected = "off, error, warn, info, debug or trace, or TARGET=LEVEL";
        tracing::warn!(
            unknown = unknown.join(", "),
            expected,
            "CERTUS_LOG has invalid parts, which are ignored"
        );
    }
}

/// Parses a filter: levels and `target=level`, separated by commas. Also returns the invalid parts. Without a
/// valid part the filter is `default`.
fn filter(text: &str, default: &str) -> (Targets, Vec<String>) {
    let words = text.split(',').map(str::trim).filter(|word| !word.is_empty());
    let (known, unknown): (Vec<&str>, Vec<&str>) = words.partition(|word| is_directive(word));
    let known = if known.is_empty() { default.split(',').collect() } else { known };
    // The manual names the proxy as programs see it, as a module of `certus_node`.
    let targets = known.into_iter().map(|word| word.replace("certus_node::proxy", "certus_node_proxy"));
    let directives = targets.filter_map(|word| word.parse::<Targets>().ok());
    let filter = directives.fold(Targets::new(), |filter, directive| {
        let level = directive.default_level();
        let filter = filter.with_targets(directive);
        level.into_iter().fold(filter, Targets::with_default)
    });
    (filter, unknown.into_iter().map(str::to_owned).collect())
}

/// Returns true if a part of the filter is valid: a level, `target=level`, or a target alone, which means all
/// its levels. Targets are modules, so another word is a misspelt level, such as `warning`.
fn is_directive(word: &str) -> bool {
    let is_level = word.parse::<LevelFilter>().is_ok();
    let is_target = word.contains("::") || word.contains('_') || KNOWN_TARGETS.contains(&word);
    let is_pair = word.split_once('=').is_some_and(|(target, level)| !target.is_empty() && !level.is_empty());
    (is_level || is_target || is_pair) && word.parse::<Targets>().is_ok()
}

/// Targets without `::` or `_`.
const KNOWN_TARGETS: [&str; 9] =
    ["certus", "h2", "hyper", "openraft", "quinn", "rustls", "tokio", "tonic", "tower"];

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::{Targets, filter};

    fn of(text: &str) -> Targets {
        filter(text, "warn,certus=info").0
    }

    #[test]
    fn filters_take_levels_and_targets() {
        let quiet = of("warn, certus_node=info,certus::audit=off,certus_tls=loud");
        assert!(quiet.would_enable("h2", &Level::WARN) && !quiet.would_enable("h2", &Level::INFO));
        assert!(quiet.would_enable("certus_node::watch", &Level::INFO));
        assert!(!quiet.would_enable("certus::audit", &Level::ERROR));
        assert!(
            quiet.would_enable("certus_tls", &Level::WARN) && !quiet.would_enable("certus_tls", &Level::INFO)
        );
        let one = of("certus_node=debug");
        assert!(one.would_enable("certus_node", &Level::DEBUG) && !one.would_enable("h2", &Level::ERROR));
        assert!(of("certus_node").would_enable("certus_node", &Level::TRACE));
    }

    #[test]
    fn invalid_parts_are_ignored() {
        for wrong in ["warning", "verbose", "=,=", "certus_tls=loud"] {
            let (filter, unknown) = filter(wrong, "warn,certus=info");
            assert!(!unknown.is_empty(), "{wrong}");
            assert!(filter.would_enable("certus", &Level::INFO) && filter.would_enable("h2", &Level::WARN));
        }
        for blank in ["", " ", "info ", ","] {
            assert!(filter(blank, "info").1.is_empty() && of(blank).would_enable("h2", &Level::WARN));
        }
    }
}
