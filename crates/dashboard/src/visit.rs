//! One request for a page: its parameters, the client, and the links and commands that follow from them.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use certus_client::operator::{ManagerClient, PAGE};
use certus_pki::diagnostic::in_shell;
use certus_pki::{Diagnostic, Grant, UnixTime, error_code};

use crate::address::address;
use crate::page::{Cell, Field, Form, Table};
use crate::session::Session;

/// The rows of a page, and of a file.
const PAGE_ROWS: usize = 100;
const FILE_ROWS: usize = 200_000;
/// The most calls for one page. With a filter, a call may return no row.
const PAGE_CALLS: usize = 8;

/// The parameters that are no filter.
pub(crate) const AFTER: &str = "after";
pub(crate) const FORMAT: &str = "format";
/// The label of the fact by which an error names its field. No page shows that fact.
pub(crate) const FIELD: &str = "field";

#[derive(Clone)]
pub(crate) struct Visit {
    pub(crate) session: Arc<Session>,
    pub(crate) managers: ManagerClient,
    /// `Read` unless the dashboard may write.
    pub(crate) grant: Grant,
    pub(crate) now: UnixTime,
    pub(crate) path: String,
    /// The query or the form, without empty values.
    pub(crate) params: BTreeMap<String, String>,
}

impl Visit {
    pub(crate) fn cluster(&self) -> &str {
        self.session.operator.cluster.as_str()
    }

    /// Returns a parameter; empty if it is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.params.get(name).map_or("", String::as_str)
    }

    /// Returns a parameter, if it is there.
    pub(crate) fn given(&self, name: &str) -> Option<String> {
        self.params.get(name).cloned()
    }

    pub(crate) fn parsed<T: FromStr<Err: std::fmt::Display>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, Diagnostic> {
        self.params.get(name).map(|text| text.parse().map_err(|error| invalid(name, &error))).transpose()
    }

    /// Returns a parameter that must be one of `choices`, or missing.
    pub(crate) fn choice(&self, name: &str, choices: &[&str]) -> Result<&str, Diagnostic> {
        let value = self.get(name);
        match value.is_empty() || choices.contains(&value) {
            true => Ok(value),
            false => Err(invalid(name, &format_args!("expected one of: {}", choices.join(", ")))),
        }
    }

    pub(crate) fn may(&self, grant: Grant) -> bool {
        self.grant >= grant
    }

    /// Returns the address of this page with another value of one parameter, and from the start.
    pub(crate) fn with(&self, name: &str, value: &str) -> String {
        let kept = self.params.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let kept = kept.filter(|(other, _)| ![name, AFTER, FORMAT].contains(other));
        address(&self.path, &kept.chain([(name, value)]).collect::<Vec<_>>())
    }

    /// Returns a command with the options that have a value.
    pub(crate) fn command(&self, words: &str, options: &[(&str, &str)]) -> String {
        let options = options.iter().filter(|(_, value)| !value.is_empty());
        let options = options.map(|(name, value)| match (*name, in_shell(value)) {
            ("", value) => format!(" {value}"),
            (name, value) if value.trim_start_matches('\'').starts_with('-') => format!(" {name}={value}"),
            (name, value) => format!(" {name} {value}"),
        });
        format!("{} {}{}", self.session.options.program, words.trim_end(), options.collect::<String>())
    }

    /// Returns the form that filters this page.
    pub(crate) fn filter(&self, mut fields: Vec<Field>) -> Form {
        fields.iter_mut().for_each(|field| field.value = self.get(field.name).to_owned());
        Form { action: self.path.clone(), fields, button: "Filter", ..Form::default() }
    }

    pub(crate) fn is_export(&self) -> bool {
        !self.get(FORMAT).is_empty()
    }

    /// Returns the number of rows to show, and the most calls for them.
    pub(crate) fn limits(&self) -> (usize, usize) {
        if self.is_export() { (FILE_ROWS, FILE_ROWS) } else { (PAGE_ROWS, PAGE_CALLS) }
    }

    /// Adds the links to the files of a table, to its start, and to the page after `next`.
    pub(crate) fn paged(&self, mut table: Table, next: Option<&str>) -> Table {
        table.links.extend(self.params.contains_key(AFTER).then(|| ("From the start", self.with(AFTER, ""))));
        table.links.extend(next.map(|next| ("Next page", self.with(AFTER, next))));
        table.links.extend([("CSV", self.with(FORMAT, "csv")), ("JSON", self.with(FORMAT, "json"))]);
        table.is_cut = next.is_some();
        table.is_exported = true;
        table
    }

    /// Fills a table from a list of the managers. `call` gets a cursor and a limit, and returns rows and a cursor.
    pub(crate) async fn list<F>(
        &self,
        table: Table,
        call: impl Fn(Vec<u8>, u32) -> F,
    ) -> Result<Table, Diagnostic>
    where
        F: Future<Output = Result<(Vec<Vec<Cell>>, Vec<u8>), Diagnostic>>,
    {
        let (rows, next) = self.items(self.get(AFTER), call).await?;
        Ok(self.paged(Table { rows, ..table }, next.as_deref()))
    }

    /// Returns the items of one page of a list from the cursor `after`, and the next cursor.
    pub(crate) async fn items<T, F>(
        &self,
        after: &str,
        call: impl Fn(Vec<u8>, u32) -> F,
    ) -> Result<(Vec<T>, Option<String>), Diagnostic>
    where
        F: Future<Output = Result<(Vec<T>, Vec<u8>), Diagnostic>>,
    {
        let mut after = from_hex(after).ok_or_else(no_such_page)?;
        let (rows_max, calls_max) = self.limits();
        let mut all = Vec::new();
        for number in 0..calls_max {
            let limit = if number == 0 { u32::try_from(rows_max).unwrap_or(PAGE).min(PAGE) } else { PAGE };
            let (items, next) = call(after, limit).await?;
            all.extend(items);
            after = next;
            if after.is_empty() || all.len() >= rows_max {
                break;
            }
        }
        Ok((all, (!after.is_empty()).then(|| after.iter().map(|byte| format!("{byte:02x}")).collect())))
    }
}

pub(crate) fn no_such_page() -> Diagnostic {
    invalid(AFTER, &"it does not name a page of this list")
}

pub(crate) fn invalid(name: &str, why: &dyn std::fmt::Display) -> Diagnostic {
    Diagnostic::new(error_code::USAGE, format!("the value of `{name}` is not valid"))
        .fact("because", why)
        .fact(FIELD, name)
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}
