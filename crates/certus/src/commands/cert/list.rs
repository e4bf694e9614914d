//! `certus cert list`: lists issued certificates and their status.

mod adopted;
mod archived;
mod ca_directory;
mod order;
mod services;
mod unknown;

use certus_cli::args::{List, SortOrder};
use certus_cli::context::Context;
use certus_cli::output::cursor::{Cursor, Kind};
use certus_cli::output::format::{self, IssuedData, State};
use certus_cli::output::terminal::{Exit, Listing, count, thousands};
use certus_client::operator::{ManagerClient, PAGE};
use certus_pki::{Diagnostic, UnixTime};
use certus_wire::v1;
use serde::Serialize;

use self::order::{Collected, request, selection};

/// The last part of the document.
#[derive(Serialize)]
struct ListEnd {
    /// True if `--limit` left out certificates.
    more: bool,
    /// The cursor for `--after`.
    next: Option<String>,
    /// The number of nodes; each has one newest certificate.
    nodes: u64,
}

const HEADINGS: &[&str] = &["NAME", "ROLE", "SERIAL", "EXPIRES", "RENEWS", "STATE"];

pub(crate) async fn run(context: &Context, list: List) -> Result<Exit, Diagnostic> {
    if context.is_offline(&list.ca_args) {
        return ca_directory::run(context, &list);
    }
    let managers = context.managers().await?;
    let now = format::now();
    if list.unknown {
        return Ok(unknown::show(context, &managers.status().await?.unrecorded, now));
    }
    if list.adopted {
        return adopted::show(context, &managers, now).await;
    }
    if let Some(name) = &list.archived {
        return archived::show(context, &managers, name, now).await;
    }
    let selected = selection(&list);
    // The managers have an index for the default.
    let order = list.sort.unwrap_or(if selected.is_by_node() { SortOrder::Node } else { SortOrder::Expires });
    let mut listing = Listing::new(context.terminal, "certificates", HEADINGS);
    let mut next = if !selected.has_nodes() || Cursor::is_of(list.after.as_deref(), Kind::Services) {
        None
    } else if order::has_index(order, &list) {
        stream(&managers, &list, order, now, &mut listing).await?
    } else {
        let (certs, next) = Collected::fetch(&managers, &list, order, now).await?;
        print(&mut listing, &certs, now);
        next
    };
    let of_nodes = listing.shown();
    if next.is_none() && selected.has_services() {
        next = services::stream(&managers, &list, now, &mut listing).await?;
    }
    let nodes = managers.status().await?.nodes;
    let next = next.map(|next| next.to_string());
    let rest = ListEnd { more: next.is_some(), next, nodes };
    let of_services = listing.shown() - of_nodes;
    listing.end(&rest, || footer(&list, of_nodes, of_services, &rest));
    Ok(Exit::Done)
}

/// Prints page by page. Returns the next cursor if there is more.
async fn stream(
    managers: &ManagerClient,
    list: &List,
    order: SortOrder,
    now: UnixTime,
    listing: &mut Listing,
) -> Result<Option<Cursor>, Diagnostic> {
    let kind = Kind::of(order);
    let mut after = Cursor::parse(list.after.as_deref(), kind)?;
    let limit = list.limit.map_or(u64::MAX, u64::from);
    loop {
        let wanted = u32::try_from(limit - listing.shown()).unwrap_or(PAGE).min(PAGE);
        let mut page = managers.certs(request(list, order, now, after, wanted)).await?;
        selection(list).retain(&mut page, now);
        let has_reader = print(listing, &page.certs, now);
        if page.next.is_empty() || !has_reader {
            return Ok(None);
        }
        if listing.shown() >= limit {
            return Ok(Some(Cursor::new(kind, page.next)));
        }
        after = page.next;
    }
}

/// Prints a page. Returns false if no reader is left.
fn print(listing: &mut Listing, certs: &[v1::Cert], now: UnixTime) -> bool {
    listing.page(certs, |cert| IssuedData::of(cert, now), |cert| row(cert, now))
}

fn row(cert: &v1::Cert, now: UnixTime) -> Vec<String> {
    let state = State::of(cert, now);
    let renews = match state {
        State::Ok => format::at(cert.renew_by).relative_to(now),
        State::Overdue => {
            format::at(now.secs()).relative_to(format::at(cert.renew_by)).replace("in ", "overdue ")
        }
        State::Failing | State::Replaced | State::Untrusted | State::Revoked | State::Expired => {
            "-".to_owned()
        }
    };
    vec![
        format::short_node(&cert.node),
        format::role(&cert.node),
        format::serial(cert).map(|serial| serial.short()).unwrap_or_default(),
        format::at(cert.not_after).relative_to(now),
        renews,
        state.text(cert, now),
    ]
}

fn footer(list: &List, shown: u64, of_services: u64, rest: &ListEnd) -> String {
    let filtered = list.node.is_some()
        || list.role.is_some()
        || list.prefix.is_some()
        || list.name.is_some()
        || list.issuer.is_some()
        || list.expiring.or(list.expiring_after).is_some()
        || list.after.is_some()
        || rest.more;
    let all = list.all || list.revoked;
    let last = match (all, filtered) {
        (false, true) => format!("{} of {}", thousands(shown), thousands(rest.nodes)),
        (true, true) if rest.more => format!("the first {}", thousands(shown)),
        _ => count(shown, "certificate"),
    };
    let last = match of_services {
        _ if !selection(list).has_nodes() => count(of_services, "certificate"),
        0 => last,
        _ => format!("{last}, and {} of applications", thousands(of_services)),
    };
    match &rest.next {
        Some(next) => format!("{last}\nmore      --after {next}"),
        None => last,
    }
}
