//! The `certus` binary. Its code is in the library of this package.

fn main() -> std::process::ExitCode {
    certus::run()
}
