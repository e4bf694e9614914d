//! Reads what `certus deliver` delivers, from files that the worker's user cannot change.
//!
//! A running worker keeps its last valid configuration. Each delivery is a new process, so it keeps a copy.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use certus_config::{CONFIG_BYTES_MAX, parse_plan};
use certus_node::programs::Plan;
use certus_os::files::directory::{Access, Directory, read_trusted};
use certus_os::files::replace::SECRET_MODE;
use certus_pki::{Diagnostic, error_code};
use zeroize::Zeroizing;

/// The default file with variables. `certus-worker.service` reads it too.
const ENV_FILE: &str = "certus.env";
/// The copy in the delivery's directory: a line of JSON with the variables that the plan uses, then the document.
const LAST_VALID: &str = "last-valid-config";

type Bytes = Zeroizing<Vec<u8>>;

/// The configuration, and the file with its variables.
pub(crate) struct PlanSource {
    pub(crate) config: PathBuf,
    pub(crate) env_file: Option<PathBuf>,
}

impl PlanSource {
    /// Returns the plan of the files, if they can be trusted and are valid.
    pub(crate) fn current(&self) -> Result<Plan, Diagnostic> {
        Ok(self.parse(&read(&self.config)?, &self.variables()?)?.0)
    }

    /// Returns the plan of the files, and keeps a copy in `dir`. If they are invalid, empty or missing, returns the plan of
    /// that copy. Files that cannot be trusted are an error.
    pub(super) fn current_or_last(&self, dir: &Directory) -> Result<Plan, Diagnostic> {
        let last = read_trusted(&dir.path().join(LAST_VALID), 2 * CONFIG_BYTES_MAX).unwrap_or_default();
        let document = match read(&self.config) {
            Err(why) if !self.config.exists() => return self.parse_copy(&last).ok_or(why),
            document => document?,
        };
        match self.parse(&document, &self.variables()?) {
            Ok((plan, _)) if document.trim_ascii().is_empty() => Ok(self.parse_copy(&last).unwrap_or(plan)),
            Ok((plan, copy)) => {
                if copy != last && dir.replace(LAST_VALID, &copy, Access::mode(SECRET_MODE)).is_err() {
                    // An older copy may have commands that were removed since.
                    let _ = dir.remove(LAST_VALID);
                }
                Ok(plan)
            }
            Err(why) => self.parse_copy(&last).ok_or(why),
        }
    }

    fn variables(&self) -> Result<Bytes, Diagnostic> {
        let beside = || Some(self.config.with_file_name(ENV_FILE)).filter(|file| file.exists());
        self.env_file.clone().or_else(beside).map_or_else(|| Ok(Bytes::default()), |file| read(&file))
    }

    /// Returns the plan, and the content of its copy.
    fn parse(&self, document: &[u8], variables: &[u8]) -> Result<(Plan, Bytes), Diagnostic> {
        let text = Zeroizing::new(String::from_utf8_lossy(variables).into_owned());
        let variables: BTreeMap<&str, &str> = text.lines().filter_map(variable).collect();
        let used = RefCell::new(BTreeMap::new());
        let lookup = |name: &str| {
            let value =
                variables.get(name).map(|value| (*value).to_owned()).or_else(|| std::env::var(name).ok())?;
            used.borrow_mut().insert(name.to_owned(), value.clone());
            Some(value)
        };
        let plan = parse_plan(document, &self.config, &lookup)?;
        let used = Zeroizing::new(serde_json::to_vec(&used.into_inner()).expect("all keys are strings"));
        Ok((plan, [used.as_slice(), b"\n", document].concat().into()))
    }

    fn parse_copy(&self, copy: &[u8]) -> Option<Plan> {
        let (variables, document) = std::str::from_utf8(copy).ok()?.split_once('\n')?;
        let variables: BTreeMap<String, String> = serde_json::from_str(variables).ok()?;
        parse_plan(document.as_bytes(), &self.config, &|name| variables.get(name).cloned()).ok()
    }
}

fn read(file: &Path) -> Result<Bytes, Diagnostic> {
    read_trusted(file, CONFIG_BYTES_MAX).map_err(|error| {
        let hint = match error.kind() {
            std::io::ErrorKind::NotFound => "create the file, or name another one",
            _ => {
                "`certus deliver` runs commands from this file, so nobody but root must be able to change \
                the file and the directories above it: chown root, chmod go-w"
            }
        };
        Diagnostic::new(error_code::CONFIGURATION, format!("`certus deliver` cannot use {}", file.display()))
            .fact("because", error)
            .hint(hint)
    })
}

/// Parses `NAME=VALUE`. The value may be in quotes. A comment gives a name that no configuration can refer to.
fn variable(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let value = value.trim();
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    Some((name.trim(), unquoted.unwrap_or(value)))
}
