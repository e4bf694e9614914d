//! The command line of openssl. Without it, tests are skipped with a message.

use std::path::PathBuf;
use std::process::Command;

use test_requirements::Bounded;
use test_requirements::has_program;

/// The program, with a directory for one test.
pub(crate) struct Openssl {
    directory: PathBuf,
}

impl Openssl {
    /// Returns the program, or `None` with a message. With `CERTUS_REQUIRE_INTEROP=1`, a missing program is a
    /// failure.
    pub(crate) fn find(test: &str) -> Option<Openssl> {
        if !has_program("openssl") {
            return None;
        }
        let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("pki-{test}"));
        std::fs::create_dir_all(&directory).unwrap();
        Some(Openssl { directory })
    }

    /// Runs it in the test's directory and returns its output. It must succeed.
    #[track_caller]
    pub(crate) fn run(&self, arguments: &[&str], files: &[&str]) -> String {
        let (succeeded, said) = self.ask(arguments, files);
        assert!(succeeded, "openssl {arguments:?} {files:?}\n{said}");
        said
    }

    /// Runs it in the test's directory, and returns whether it succeeded, and its output.
    pub(crate) fn ask(&self, arguments: &[&str], files: &[&str]) -> (bool, String) {
        self.ask_program("openssl", &[arguments, files].concat())
    }

    /// Runs another program there.
    pub(crate) fn ask_program(&self, program: &str, arguments: &[&str]) -> (bool, String) {
        let output =
            Command::new(program).current_dir(&self.directory).args(arguments).bounded_output().unwrap();
        let said = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&said).into_owned())
    }

    pub(crate) fn write(&self, file: &str, bytes: &[u8]) {
        std::fs::write(self.directory.join(file), bytes).unwrap();
    }

    pub(crate) fn bytes(&self, file: &str) -> Vec<u8> {
        std::fs::read(self.directory.join(file)).unwrap()
    }

    pub(crate) fn text(&self, file: &str) -> String {
        std::fs::read_to_string(self.directory.join(file)).unwrap()
    }
}
