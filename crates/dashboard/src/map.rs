//! The drawing of who talks to whom: which flows it has, and their boxes and lines.

mod layout;

use std::cmp::Reverse;
use std::collections::HashMap;

use certus_client::view::flows::{FlowState, Party, Row, STRANGERS, is_called, is_stranger};
use certus_client::view::format::count;

use crate::address::address;
pub(crate) use layout::{BOX_HEIGHT, BOX_WIDTH};

/// The most boxes and lines that can be read.
const BOXES_MAX: usize = 48;
const LINES_MAX: usize = 96;
/// The most lines on the word of one party alone, so that a node that lies cannot fill the drawing.
const UNCONFIRMED_MAX: usize = 10;
/// The characters that fit into a box. One that is not ASCII may be twice as wide.
const LABEL_CHARS_MAX: usize = 20;
/// A wider drawing scrolls, because its text would shrink too much.
const FITTED_WIDTH_MAX: u32 = 1_500;

pub(crate) struct Drawing {
    pub(crate) width: u32,
    pub(crate) height: u32,
    pub(crate) boxes: Vec<Shape>,
    pub(crate) lines: Vec<Line>,
    /// The sentence about flows that are not drawn.
    pub(crate) omitted: String,
}

pub(crate) struct Shape {
    pub(crate) x: i32,
    pub(crate) y: i32,
    pub(crate) name: String,
    pub(crate) label: String,
    pub(crate) detail: String,
    /// `node`, `service`, `other` or `revoked`.
    pub(crate) kind: &'static str,
    pub(crate) is_focus: bool,
    pub(crate) href: String,
}

pub(crate) struct Line {
    pub(crate) path: String,
    pub(crate) state: &'static str,
    pub(crate) is_confirmed: bool,
    pub(crate) title: String,
    /// The place of the cross on a line that fails.
    pub(crate) mark: Option<(i32, i32)>,
}

impl Drawing {
    /// Draws `rows`. `has_more` is true if the managers have further ones.
    pub(crate) fn of(rows: &[Row<'_>], has_more: bool, focus: &str) -> Drawing {
        let rows = &with_one_stranger(rows);
        let mut drawn = select(rows, focus);
        // The worst lines lie on top.
        drawn.sort_by_key(|row| (row.state, &row.caller.name, &row.server.name));
        let mut parties: Vec<&Party> = drawn.iter().flat_map(|row| [&row.caller, &row.server]).collect();
        parties.sort_by_key(|party| &party.name);
        parties.dedup_by_key(|party| &party.name);
        let index = |party: &Party| parties.partition_point(|other| other.name < party.name);
        let edges: Vec<[usize; 2]> =
            drawn.iter().map(|row| [index(&row.caller), index(&row.server)]).collect();
        let layout = layout::arrange(parties.len(), &edges);
        let shape = |(party, (x, y)): (&&Party, (i32, i32))| shape(party, x, y, focus);
        let omitted = match (rows.len() - drawn.len(), has_more) {
            (0, false) => String::new(),
            (left, false) => format!(
                "Only in the table: {}. Choose a box to see all of its own.",
                count(left as u64, "row")
            ),
            (_, true) => "The table has more rows. Choose a box to see all of its own.".to_owned(),
        };
        Drawing {
            width: layout.width,
            height: layout.height,
            boxes: parties.iter().zip(layout.boxes).map(shape).collect(),
            lines: drawn.iter().zip(layout.routes).map(|(row, route)| line(row, route)).collect(),
            omitted,
        }
    }

    pub(crate) const fn class(&self) -> &'static str {
        match self.width {
            ..=640 => "small",
            641..=FITTED_WIDTH_MAX => "fitted",
            _ => "wide",
        }
    }
}

/// Returns the rows with one caller in the place of all networks of strangers, and its worst row for each server.
fn with_one_stranger<'a>(rows: &[Row<'a>]) -> Vec<Row<'a>> {
    let (mut strangers, known): (Vec<_>, Vec<_>) =
        rows.iter().cloned().partition(|row| is_stranger(&row.caller.name));
    strangers.sort_by_cached_key(|row| (row.server.name.clone(), Reverse(row.state)));
    strangers.dedup_by(|one, other| one.server.name == other.server.name);
    let caller = Party { name: STRANGERS.to_owned(), label: STRANGERS.to_owned(), ..Party::default() };
    known.into_iter().chain(strangers.into_iter().map(|row| Row { caller: caller.clone(), ..row })).collect()
}

/// Returns the rows that fit: the worst first, and among equal ones those that both ends report.
fn select<'a, 'b>(rows: &'a [Row<'b>], focus: &str) -> Vec<&'a Row<'b>> {
    let mut ranked: Vec<&Row<'_>> = rows.iter().collect();
    ranked.sort_by_key(|row| (row.rank(), Reverse(row.is_confirmed())));
    let mut parties: Vec<&str> = Vec::new();
    let mut unconfirmed: HashMap<&str, usize> = HashMap::new();
    let mut drawn = Vec::new();
    for row in ranked {
        let is_callers = row.flow.by_caller.is_some() || row.caller.name == STRANGERS;
        let reporter = if is_callers { &row.caller.name } else { &row.server.name };
        let claims = unconfirmed.entry(reporter).or_default();
        let is_limited = !row.is_confirmed() && !is_called(reporter, focus);
        let new: Vec<&str> = [&*row.caller.name, &row.server.name]
            .into_iter()
            .filter(|name| !parties.contains(name))
            .collect();
        if drawn.len() < LINES_MAX
            && parties.len() + new.len() <= BOXES_MAX
            && (!is_limited || *claims < UNCONFIRMED_MAX)
        {
            *claims += usize::from(is_limited);
            parties.extend(new);
            drawn.push(row);
        }
    }
    drawn
}

fn shape(party: &Party, x: i32, y: i32, focus: &str) -> Shape {
    let (kind, detail) = match party.reporting {
        _ if party.is_revoked => ("revoked", "revoked".to_owned()),
        0 if party.name == STRANGERS => ("other", "no trusted certificate".to_owned()),
        0 if party.label.starts_with("workload/") => ("other", "does its own TLS".to_owned()),
        0 => ("other", "sends no report".to_owned()),
        1 => ("node", "worker".to_owned()),
        nodes => ("service", count(nodes, "node")),
    };
    let short = party.name.strip_prefix("spiffe://").and_then(|_| party.name.splitn(4, '/').nth(3));
    let href = address("/map", &[("node", short.filter(|_| party.reporting > 0).unwrap_or(&party.name))]);
    Shape {
        x,
        y,
        name: party.name.clone(),
        label: fitted(&party.label),
        detail,
        kind,
        is_focus: is_called(&party.name, focus),
        href,
    }
}

/// Shortens a label in its middle: names often differ only at their end.
fn fitted(label: &str) -> String {
    let letters = Vec::from_iter(certus_pki::escape::line(label).chars());
    let room = if label.is_ascii() { LABEL_CHARS_MAX } else { LABEL_CHARS_MAX / 2 };
    if letters.len() <= room {
        return String::from_iter(letters);
    }
    String::from_iter(
        letters[..room / 2].iter().chain(&['…']).chain(&letters[letters.len() + 1 - room / 2..]),
    )
}

fn line(row: &Row<'_>, route: layout::Route) -> Line {
    let has_failed = row.state >= FlowState::Failing;
    let why = row
        .failure
        .as_ref()
        .filter(|_| has_failed)
        .map(|(why, _, by)| format!("; {} {}, reported by {by}", why.code, why.message));
    let title = format!(
        "{} → {}: {}, {} live; reported by {}{}",
        row.caller.label,
        row.server.label,
        row.state.as_str(),
        row.number(|end| end.live),
        row.reported_by(),
        why.unwrap_or_default()
    );
    let mark = has_failed.then_some(route.middle);
    Line { path: route.path, state: row.state.as_str(), is_confirmed: row.is_confirmed(), title, mark }
}
