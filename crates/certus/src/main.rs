//! Starts the program. Its code is a library, because Cargo compiles a binary only after all other crates are finished.

fn main() -> std::process::ExitCode {
    // `.ci/release` sets this for the binary alone.
    certus::run(cfg!(target_feature = "crt-static"))
}
