//! Sort orders for which the managers have no index: fetches all certificates, sorts them locally, and keeps the first.

use certus_cli::args::{List, SortOrder};
use certus_cli::output::cursor::{Cursor, Kind};
use certus_client::operator::{ManagerClient, PAGE};
use certus_client::view::selection::Certs;
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_wire::v1;

/// Limit of certificates that are sorted here: about 30 MB, with 300 bytes each.
const SORTED_MAX: usize = 100_000;

/// Returns whether the managers can list in this order.
pub(super) fn has_index(order: SortOrder, list: &List) -> bool {
    match order {
        SortOrder::Node => true,
        // One node has few certificates: sorting them is cheaper than reading the whole index.
        SortOrder::Expires => list.node.is_none(),
        SortOrder::Issued => false,
    }
}

/// The sort key, smallest first.
type Rank = (i64, Vec<u8>);

/// The first certificates in sort order, of all that were read.
pub(super) struct Collected {
    order: SortOrder,
    ranked: Vec<(Rank, v1::Cert)>,
    /// The number of requested certificates, if limited.
    limit: Option<usize>,
    /// The last entry of the previous list.
    after: Option<Rank>,
    left_out: bool,
}

impl Collected {
    /// Reads all matching certificates. Returns the first ones and the next cursor.
    pub(super) async fn fetch(
        managers: &ManagerClient,
        list: &List,
        order: SortOrder,
        now: UnixTime,
    ) -> Result<(Vec<v1::Cert>, Option<Cursor>), Diagnostic> {
        let kind = if order == SortOrder::Issued { Kind::Issued } else { Kind::NodeExpires };
        let after = Cursor::parse(list.after.as_deref(), kind)?;
        let after =
            after.split_first_chunk::<8>().map(|(time, rest)| (i64::from_be_bytes(*time), rest.to_vec()));
        let limit = list.limit.map(|limit| limit as usize);
        let mut all = Collected { order, ranked: Vec::new(), limit, after, left_out: false };
        let read_by = if list.node.is_some() { SortOrder::Node } else { SortOrder::Expires };
        let mut at = Vec::new();
        loop {
            let mut page = managers.certs(request(list, read_by, now, at, PAGE)).await?;
            selection(list).retain(&mut page, now);
            all.add_page(page.certs)?;
            at = page.next;
            if at.is_empty() {
                return Ok(all.finish(kind));
            }
        }
    }

    fn rank(&self, cert: &v1::Cert) -> Rank {
        let time = match self.order {
            SortOrder::Issued => cert.issued_at.saturating_neg(),
            SortOrder::Expires | SortOrder::Node => cert.not_after,
        };
        (time, cert.id.as_ref().map(|id| id.serial.clone()).unwrap_or_default())
    }

    fn add_page(&mut self, certs: Vec<v1::Cert>) -> Result<(), Diagnostic> {
        for cert in certs {
            let rank = self.rank(&cert);
            if self.after.as_ref().is_none_or(|after| rank > *after) {
                self.ranked.push((rank, cert));
            }
        }
        match self.limit {
            // Sort only after the number has doubled.
            Some(limit) if self.ranked.len() > limit.saturating_mul(2).max(SORTED_MAX / 10) => {
                self.keep_first(limit)
            }
            _ => {}
        }
        if self.ranked.len() <= SORTED_MAX {
            return Ok(());
        }
        Err(Diagnostic::new(error_code::OUT_OF_BOUNDS, "too many certificates to sort")
            .compared(format!("at most {SORTED_MAX}"), "more")
            .hint("add --limit N, or use --sort expires or --sort node"))
    }

    fn keep_first(&mut self, limit: usize) {
        self.ranked.sort_by(|(one, _), (other, _)| one.cmp(other));
        self.left_out |= self.ranked.len() > limit;
        self.ranked.truncate(limit);
    }

    fn finish(mut self, kind: Kind) -> (Vec<v1::Cert>, Option<Cursor>) {
        self.keep_first(self.limit.unwrap_or(usize::MAX));
        let last = self.ranked.last().filter(|_| self.left_out).map(|((time, serial), _)| {
            let bytes = [&time.to_be_bytes()[..], serial].concat();
            Cursor::new(kind, bytes)
        });
        (self.ranked.into_iter().map(|(_, cert)| cert).collect(), last)
    }
}

/// Returns the request for a page of certificates.
pub(super) fn request(
    list: &List,
    order: SortOrder,
    now: UnixTime,
    after: Vec<u8>,
    limit: u32,
) -> v1::ListCertsRequest {
    let order = match order {
        SortOrder::Node => v1::CertOrder::Node,
        SortOrder::Expires | SortOrder::Issued => v1::CertOrder::Expiry,
    };
    v1::ListCertsRequest { after, limit, order: order.into(), ..selection(list).request(now) }
}

/// Returns the certificates that the options select.
pub(super) fn selection(list: &List) -> Certs {
    Certs {
        node: list.node.clone(),
        role: list.role.map(|role| role.to_string()),
        issuer: list.issuer.clone(),
        prefix: list.prefix.clone(),
        name: list.name.clone(),
        expiring: list.expiring,
        expiring_after: list.expiring_after,
        revoked: list.revoked,
        all: list.all,
        services: list.services,
        held_by: list.held_by.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cert(issued_at: i64, serial: u8) -> v1::Cert {
        let id = Some(v1::CertId { issuer: vec![0; 32], serial: vec![serial] });
        v1::Cert { issued_at, id, ..v1::Cert::default() }
    }

    fn collected(limit: Option<usize>, after: Option<Rank>) -> Collected {
        Collected { order: SortOrder::Issued, ranked: Vec::new(), limit, after, left_out: false }
    }

    #[test]
    fn the_newest_come_first_and_pages_are_continuous() {
        let certs = || vec![cert(5, 1), cert(9, 2), cert(9, 3), cert(1, 4)];
        let serials = |certs: &[v1::Cert]| -> Vec<u8> {
            certs.iter().map(|cert| cert.id.as_ref().unwrap().serial[0]).collect()
        };
        let mut all = collected(Some(2), None);
        all.add_page(certs()).unwrap();
        let (first, next) = all.finish(Kind::Issued);
        assert_eq!(serials(&first), [2, 3]);
        let bytes = Cursor::parse(Some(&next.unwrap().to_string()), Kind::Issued).unwrap();
        let (time, rest) = bytes.split_first_chunk::<8>().unwrap();
        let mut all = collected(None, Some((i64::from_be_bytes(*time), rest.to_vec())));
        all.add_page(certs()).unwrap();
        let (rest, next) = all.finish(Kind::Issued);
        assert_eq!((serials(&rest), next.is_none()), (vec![1, 4], true));
    }

    #[test]
    fn i6_the_sorted_certificates_are_bounded() {
        let mut all = collected(None, None);
        let many = (0..=SORTED_MAX).map(|_| cert(1, 1)).collect();
        assert_eq!(all.add_page(many).unwrap_err().code, error_code::OUT_OF_BOUNDS);
        let mut all = collected(Some(3), None);
        for _ in 0..3 {
            all.add_page((0..SORTED_MAX).map(|_| cert(1, 1)).collect()).unwrap();
        }
        assert_eq!(all.finish(Kind::Issued).0.len(), 3);
    }
}
