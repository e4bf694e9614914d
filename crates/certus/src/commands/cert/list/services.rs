//! The part of `certus cert list` with the certificates of services, which follow those of nodes.

use certus_cli::args::{List, SortOrder};
use certus_cli::output::cursor::{Cursor, Kind};
use certus_cli::output::format::{self, IssuedData, State};
use certus_cli::output::terminal::Listing;
use certus_client::operator::{ManagerClient, PAGE};
use certus_pki::{Diagnostic, UnixTime};
use certus_wire::v1;

use super::order::{request, selection};

/// A cursor before the first certificate: an empty one does not exist.
const BEGIN: [u8; 1] = [0];

/// Prints the certificates of services page by page, earliest expiry first. Returns the next cursor if there
/// is more.
pub(super) async fn stream(
    managers: &ManagerClient,
    list: &List,
    now: UnixTime,
    listing: &mut Listing,
) -> Result<Option<Cursor>, Diagnostic> {
    let begins_here = Cursor::is_of(list.after.as_deref(), Kind::Services);
    let mut after = match begins_here {
        true => Cursor::parse(list.after.as_deref(), Kind::Services)?,
        false => BEGIN.to_vec(),
    };
    let limit = list.limit.map_or(u64::MAX, u64::from);
    loop {
        let left = limit.saturating_sub(listing.shown());
        let wanted = u32::try_from(left).unwrap_or(PAGE).clamp(1, PAGE);
        let page_request = request(list, SortOrder::Expires, now, after.clone(), wanted);
        let mut page = managers.certs(v1::ListCertsRequest { services: true, ..page_request }).await?;
        selection(list).retain(&mut page, now);
        if left == 0 {
            let is_more = !page.services.is_empty() || !page.next.is_empty();
            return Ok(is_more.then(|| Cursor::new(Kind::Services, after)));
        }
        let has_reader =
            listing.page(&page.services, |cert| IssuedData::of_service(cert, now), |cert| row(cert, now));
        if page.next.is_empty() || !has_reader {
            return Ok(None);
        }
        after = page.next;
        if listing.shown() >= limit {
            return Ok(Some(Cursor::new(Kind::Services, after)));
        }
    }
}

fn row(service: &v1::ServiceCert, now: UnixTime) -> Vec<String> {
    let cert = format::of_service(service);
    let is_manual = !service.operator.is_empty();
    let check = if service.worker.is_empty() { "check its ACME client" } else { "check its worker" };
    let state = match State::of(&cert, now) {
        State::Ok if service.renew_now => "valid, and should renew now".to_owned(),
        State::Overdue if is_manual => "expires soon: issue it again".to_owned(),
        State::Overdue => format!("not renewed in time: {check}"),
        State::Expired if is_manual => "expired".to_owned(),
        State::Expired if cert.newest && service.pod.is_empty() => {
            format!("expired without a renewal: {check}")
        }
        state => state.text(&cert, now),
    };
    let kind = match service {
        _ if is_manual => "manual",
        _ if !service.account.is_empty() => "acme",
        _ => "application",
    };
    let mut row = vec![format::service_name(service), kind.to_owned()];
    // Serial, expiry and renewal are as for nodes.
    row.extend(super::row(&cert, now).into_iter().skip(2).take(3));
    if let Some(renews) = row.last_mut().filter(|_| is_manual || !service.pod.is_empty()) {
        if is_manual { "manually" } else { "by kubelet" }.clone_into(renews);
    }
    row.push(format!("{state}; {}", format::service_holder(service)));
    row
}
