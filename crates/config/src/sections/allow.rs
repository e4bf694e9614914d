//! `allow`: a condition, a list of which any suffices, or conditions combined by `all`, `any` and `not`.

use certus_pki::{Allow, Diagnostic};

use crate::doc::Doc;
use crate::reader::Reader;
use crate::spelling::nearest;
use crate::value::{Branch, Text, Tree};

/// The limit of nesting. A deeper policy cannot be reviewed.
const DEPTH_MAX: usize = certus_pki::AccessRule::DEPTH_MAX;

const OPERATORS: [&str; 3] = ["all", "any", "not"];

impl Reader<'_> {
    /// Reads the conditions under `key`.
    pub(crate) fn allow(&self, key: &str, tree: &Tree) -> Result<Allow, Diagnostic> {
        self.allow_at(key, tree, 0)
    }

    fn allow_at(&self, key: &str, tree: &Tree, depth: usize) -> Result<Allow, Diagnostic> {
        if depth > DEPTH_MAX {
            let error = self.error_at(tree, &format!("{key}: the conditions are nested too deeply"));
            return Err(error.compared(format!("at most {DEPTH_MAX} levels"), "more"));
        }
        match &tree.value {
            Branch::Scalar(text) => {
                let value = self.expanded(tree, text)?;
                value.text.parse().map_err(|error| self.invalid(key, tree, value.substituted, &error))
            }
            Branch::List(list) => self.conditions(key, list, depth).map(Allow::Any),
            Branch::Map(pairs) => match &pairs[..] {
                [(operator, operand)] => self.combined(key, operator, operand, depth),
                _ => Err(self
                    .error_at(tree, &format!("{key}: a map must have exactly one key"))
                    .compared("one of all, any, not", format!("{} keys", pairs.len()))),
            },
        }
    }

    fn combined(
        &self,
        key: &str,
        operator: &Text,
        operand: &Tree,
        depth: usize,
    ) -> Result<Allow, Diagnostic> {
        match (operator.value.as_str(), &operand.value) {
            ("not", _) => Ok(Allow::Not(Box::new(self.allow_at(key, operand, depth + 1)?))),
            ("all" | "any", Branch::List(list)) if list.is_empty() => {
                Err(self.error_at(operator, &format!("{key}: `{}` has no conditions", operator.value)))
            }
            ("all", Branch::List(list)) => self.conditions(key, list, depth).map(Allow::All),
            ("any", Branch::List(list)) => self.conditions(key, list, depth).map(Allow::Any),
            ("all" | "any", _) => {
                Err(self
                    .error_at(operator, &format!("{key}: `{}` needs a list of conditions", operator.value)))
            }
            (kind @ ("service" | "group"), _) => Err(self
                .error_at(operator, &format!("{key}: a condition is one word"))
                .hint(format!("write {kind}:NAME, without a space"))),
            (given, _) => {
                let error =
                    self.error_at(operator, &format!("{key}: conditions cannot be combined like this"));
                let error = error.fact("expected", OPERATORS.join(", "));
                Err(nearest(given, OPERATORS)
                    .into_iter()
                    .fold(error, |error, word| error.fact("meant", word)))
            }
        }
    }

    fn conditions(&self, key: &str, list: &[Tree], depth: usize) -> Result<Vec<Allow>, Diagnostic> {
        list.iter().map(|item| self.allow_at(key, item, depth + 1)).collect()
    }
}

/// Returns the conditions as `config info` prints them.
pub(super) fn shown(allow: &Allow) -> Doc {
    let list = |conditions: &[Allow]| Doc::List(conditions.iter().map(nested).collect());
    match allow {
        Allow::Any(conditions) => list(conditions),
        Allow::All(conditions) => Doc::Map(vec![("all", list(conditions))]),
        Allow::Not(condition) => Doc::Map(vec![("not", nested(condition))]),
        condition => Doc::text(condition),
    }
}

/// Formats a condition within `all`, `any` or `not`. There, a list needs an explicit `any`.
pub(crate) fn nested(allow: &Allow) -> Doc {
    match shown(allow) {
        Doc::List(conditions) => Doc::Map(vec![("any", Doc::List(conditions))]),
        shown => shown,
    }
}
