//! The `certus` program: parses the arguments, runs one command, and prints its result.
//!
//! It makes no decisions about certificates; the other crates do. To embed Certus, use `certus-node`.

mod commands;

use std::process::ExitCode;

use certus_cli::args::{self, ParseExit};
use certus_cli::output::terminal::{Exit, Terminal};
use certus_cli::{daemon, output};
use certus_pki::{Diagnostic, error_code};

/// Runs the command that the arguments of the process name. `is_static` says that the C library is linked in.
pub fn run(is_static: bool) -> ExitCode {
    certus_os::harden::process();
    let argv: Vec<_> = std::env::args_os().collect();
    if let Some(result) = commands::login::ssh::run_for_sshd(&argv) {
        return result.map_or_else(|why| failure_code(Terminal::new(false), &why), exit_code);
    }
    output::terminal::find_secrets(&argv);
    let json = args::wants_json(&argv);
    let log = args::wanted_log(&argv);
    let shows_token = argv.iter().filter_map(|word| word.to_str()).any(certus_pki::endpoint_url::shows_token);
    let module = std::env::var_os("CERTUS_PKCS11_MODULE").filter(|path| !path.is_empty());
    certus_hsm::configure(|settings| {
        settings.module = module.map(Into::into);
        settings.is_static = is_static;
    });
    let cli = match args::parse(argv) {
        Ok(cli) => cli,
        Err(ParseExit::Requested(text)) => {
            Terminal::new(json).result(text.trim_end());
            return exit_code(Exit::Done);
        }
        Err(ParseExit::Incomplete(text)) => {
            Terminal::new(json).info(text.trim_end());
            return ExitCode::from(Exit::failure(error_code::USAGE));
        }
        Err(ParseExit::Invalid(diagnostic)) => {
            return failure_code(Terminal::new(json).with_log_format(log), &diagnostic);
        }
    };
    let terminal = Terminal::new(cli.global.json).with_log_format(cli.global.log);
    let terminal = terminal.with_errors_in_result(cli.command.has_errors_in_result());
    if commands::runs_manager(&cli.command)
        && let Err(diagnostic) = daemon::allocator::restart_with_one_arena()
    {
        return failure_code(terminal, &diagnostic);
    }
    if shows_token {
        terminal
            .note("other users of this machine can see the token in the process list; use ?jwt-file=FILE");
    }
    let mut runtime = match commands::delays_ssh(&cli.command) {
        true => tokio::runtime::Builder::new_current_thread(),
        false => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let diagnostic =
                Diagnostic::new(error_code::UNAVAILABLE, format!("cannot start threads: {error}"));
            return failure_code(terminal, &diagnostic);
        }
    };
    let is_service = commands::is_daemon(&cli.command) && std::env::var_os("NOTIFY_SOCKET").is_some();
    let code = match runtime.block_on(commands::run(cli, terminal)) {
        Ok(exit) => exit_code(exit),
        Err(diagnostic) if is_service => {
            terminal.error(&diagnostic);
            ExitCode::from(Exit::service_failure(&diagnostic))
        }
        Err(diagnostic) => failure_code(terminal, &diagnostic),
    };
    // A task that still ran would log in again.
    drop(runtime);
    certus_hsm::close();
    code
}

/// Returns the exit code. If output could not be written, this is a failure.
fn exit_code(exit: Exit) -> ExitCode {
    ExitCode::from(if output::terminal::output_failed() {
        Exit::failure(error_code::FILE)
    } else {
        exit.number()
    })
}

fn failure_code(terminal: Terminal, diagnostic: &Diagnostic) -> ExitCode {
    terminal.error(diagnostic);
    ExitCode::from(Exit::failure(diagnostic.code))
}
