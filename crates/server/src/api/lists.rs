//! Lists of tokens and certificates, and the details of one node.
//!
//! Every list is paged, and every page reads a bounded number of rows.

mod archive;

use certus_ca::store::{StoreError, View};
use certus_ca::{AdoptedCert, AnyToken, CertFilter, CertOrder, CertRecord, NodeState, Standings};
use certus_client::view::flows::is_called;
use certus_client::view::node::unrecorded_hint;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{SpiffeId, UnixTime, error_code};
use certus_server_core::state::view::failures_of;
use certus_wire::{cert_id_to_wire, v1};
use tonic::Status;

use super::cluster::Cluster;
use super::cluster::blocks::block_to_wire;
use super::node_list::{certificate, node_record, non_empty, role};
use super::page::{cursor, page_of};
use super::resolve_name::{self, Named};
use super::tokens::tokens_to_wire;
use super::{refuse, restored, services};

/// Valid certificates listed for one name: a healthy holder has two.
const LISTED_CERTS_MAX: usize = 100;

impl Cluster {
    /// Returns one page of tokens. Node tokens come first, then service tokens.
    pub(super) fn tokens(&self, request: &v1::ListRequest) -> Result<v1::TokenList, Status> {
        if let Some(listed) = services::tokens(&self.context, request).map_err(refuse)? {
            return Ok(listed);
        }
        let (after, limit) = page_of(&request.after, request.limit);
        let page = self.context.state.scan(|view| {
            let page = certus_ca::list_tokens(view, after.as_ref(), limit)?;
            Ok((tokens_to_wire(view, page.items.into_iter().map(AnyToken::Node))?, page.next))
        });
        let (tokens, next) = page?;
        let next = match next {
            None => services::after_tokens(&self.context).map_err(refuse)?,
            next => cursor(next),
        };
        Ok(v1::TokenList { tokens, next })
    }

    pub(super) async fn certs(&self, request: v1::ListCertsRequest) -> Result<v1::CertList, Status> {
        if request.services {
            let list = services::certs(&self.context, request).map_err(refuse)?;
            return Ok(self.with_faults(list).await);
        }
        let (after, limit) = page_of(&request.after, request.limit);
        let now = self.context.state.now();
        if request.adopted {
            let (page, untrusted) = self.context.state.scan(|view| {
                Ok((
                    certus_ca::adopted_certs(view, after.as_ref(), limit)?,
                    certus_ca::untrusted_adopted_issuers(view, now)?,
                ))
            })?;
            let adopted = page
                .items
                .into_iter()
                .map(|cert| adopted_cert(untrusted.contains(&cert.cert.issuer), cert))
                .collect();
            return Ok(v1::CertList { adopted, next: cursor(page.next), ..v1::CertList::default() });
        }
        let find = |name: &str| {
            self.find_node(name).or_else(|why| self.find_node(&name.to_lowercase()).or(Err(why)))
        };
        let node = request.node.as_deref().map(find).transpose()?;
        let issuers = match &request.issuer {
            None => None,
            Some(text) => {
                let found = self
                    .context
                    .state
                    .read(|view| resolve_name::issuers(view, text, self.context.state.now()));
                Some(found?.map_err(refuse)?)
            }
        };
        let order = request.order();
        let hides_ended = !request.all && !request.revoked && node.is_none() && request.id_prefix.is_empty();
        let filter = CertFilter {
            node,
            role: role(request.role.as_deref())?,
            id_prefix: non_empty(request.id_prefix),
            issuers,
            expiring_before: request.expiring_before.map(UnixTime::from_secs),
            // Revoked certificates that have expired are listed only with `all`.
            expiring_after: request
                .expiring_after
                .map(UnixTime::from_secs)
                .max((request.revoked && !request.all).then_some(now)),
            live_at: (!request.all && !request.revoked).then_some(now),
            newest: !request.all && !request.revoked,
            revoked: request.revoked,
            order: match order {
                v1::CertOrder::Unspecified => CertOrder::Usual,
                v1::CertOrder::Expiry => CertOrder::Expiry,
                v1::CertOrder::Node => CertOrder::Node,
            },
        };
        let read = self.context.state.scan(|view| {
            let page = certus_ca::list_certs(view, &filter, after.as_ref(), limit)?;
            let mut transient = std::collections::BTreeSet::new();
            for cert in page.items.iter().filter(|_| hides_ended) {
                transient.extend(certus_ca::is_transient(view, &cert.node)?.then(|| cert.node.clone()));
            }
            Ok((page, transient))
        });
        let (page, mut ended) = read?;
        if !ended.is_empty() {
            let connected = self.context.view.connected_everywhere().await;
            ended.retain(|node| !connected.contains_key(node));
        }
        let read = self.context.state.scan(|view| {
            let standings = Standings::read(view, now)?;
            let mut certs = Vec::with_capacity(page.items.len());
            for cert in page.items.into_iter().filter(|cert| !ended.contains(&cert.node)) {
                certs.push(cert_to_wire(view, &standings, cert, request.without_der)?);
            }
            Ok(v1::CertList { certs, next: cursor(page.next), ..v1::CertList::default() })
        });
        read.map_err(refuse)
    }

    /// Adds to the current certificates of programs and workloads the failures that their workers report.
    pub(super) async fn with_faults(&self, mut list: v1::CertList) -> v1::CertList {
        if list.services.iter().all(|cert| cert.worker.is_empty()) {
            return list;
        }
        let connected = self.context.view.connected_everywhere().await;
        for cert in list.services.iter_mut().filter(|cert| !cert.replaced) {
            let Some(worker) = cert.worker.parse::<SpiffeId>().ok().and_then(|worker| connected.get(&worker))
            else {
                continue;
            };
            let name = if cert.program.is_empty() { &cert.own_name } else { &cert.program };
            cert.fault =
                failures_of(worker).find(|failure| failure.name == *name).and_then(|failure| failure.why);
        }
        list
    }

    /// Returns the certificate with a serial, or the newest one of a name and then its other valid ones.
    pub(super) fn cert(&self, name: &str) -> Result<v1::CertList, Status> {
        let now = self.context.state.now();
        let same = self.context.state.scan(|view| resolve_name::same_name(view, name, now));
        let mut services = same?.services;
        let mut node = None;
        let mut certs = Vec::new();
        let newest = match self.find(name) {
            found if services.is_empty() => Some(found?),
            found => found.ok().filter(|found| matches!(found, Named::Service(_))),
        };
        match newest {
            None => {}
            Some(Named::Service(cert)) => {
                services.retain(|other| other.cert != cert.cert);
                services.insert(0, *cert);
            }
            Some(Named::Cert(cert)) => certs.push(*cert),
            Some(Named::Node(record)) => node = Some(record),
            Some(Named::Adopted(cert)) => {
                let message = format!("the cluster has no copy of the certificate of `{}`", cert.name);
                let diagnostic = Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, message)
                    .fact("issued by", "the imported CA")
                    .hint("certus cert info FILE; certus cert list --adopted shows the record");
                return Err(refuse(&diagnostic));
            }
        }
        let read = self.context.state.scan(|view| {
            if let Some(node) = node {
                certs.extend(certus_ca::cert(view, &node.newest)?);
                let live = certus_ca::live_certs(view, &node.identity, now)?.into_iter().rev();
                certs.extend(live.filter(|cert| cert.cert != node.newest));
            }
            let standings = Standings::read(view, now)?;
            let certs = certs
                .into_iter()
                .take(LISTED_CERTS_MAX)
                .map(|cert| cert_to_wire(view, &standings, cert, false));
            let services = services.into_iter().take(LISTED_CERTS_MAX);
            let services = services.map(|cert| services::cert_to_wire(&standings, cert, false));
            Ok(v1::CertList {
                certs: certs.collect::<Result<_, _>>()?,
                services: services.collect::<Result<_, _>>()?,
                ..v1::CertList::default()
            })
        });
        read.map_err(refuse)
    }

    pub(super) async fn node(&self, name: &str) -> Result<v1::NodeDetail, Status> {
        let found = self.context.state.read(|view| resolve_name::node(view, name));
        let (seen, restored) =
            tokio::join!(self.context.view.seen_everywhere(), restored::everywhere(&self.context));
        let unrecorded = restored.map_err(refuse)?.certs;
        let node = found?.map_err(|why| refuse(self.explain_missing(name, &unrecorded, why)))?;
        let now = self.context.state.now();
        let identity = node.identity.clone();
        let read = self.context.state.scan(|view| {
            let standings = Standings::read(view, now)?;
            let record = node_record(view, &standings, &node, &seen, true)?;
            let all = certus_ca::live_certs(view, &identity, now)?;
            let more = all.len() > LISTED_CERTS_MAX;
            let live = all
                .into_iter()
                .rev()
                .take(LISTED_CERTS_MAX)
                .map(|cert| cert_to_wire(view, &standings, cert, true));
            Ok((record, live.collect::<Result<Vec<_>, StoreError>>()?, more))
        });
        let (record, live, more) = read?;
        let managers = self.context.managers.on_record()?;
        let lifetimes = self.context.state.read(|view| {
            let terms = node.admitted_by.map(|token| certus_ca::terms(view, &token)).transpose()?.flatten();
            let of_cluster =
                certus_ca::cluster_state(view)?.map(|cluster| cluster.lifetime_of(identity.role));
            Ok((terms.and_then(|terms| terms.leaf_lifetime), of_cluster))
        });
        let (of_token, of_cluster) = lifetimes?;
        let (revoked_at, reason) = match node.state {
            NodeState::Active => (None, 0),
            NodeState::Revoked { at, reason } => (Some(at.secs()), reason.number().into()),
        };
        let (admission, of_rule) = self.admission_of(&identity)?.unzip();
        let blocks = self.context.state.read(|view| {
            let origin = certus_ca::admission(view, &identity)?;
            let blocks =
                certus_ca::blocks_on(view, &identity, origin.as_ref().map(|one| (&one.subject, false)))?;
            blocks.into_iter().map(|block| block_to_wire(view, block)).collect()
        });
        let enforced = seen.connected.get(&identity).and_then(|presence| presence.enforced);
        let epoch = self.context.state.read(|view| certus_ca::epoch(view))?;
        Ok(v1::NodeDetail {
            blocks: blocks?,
            admission,
            has_unrecorded_cert: unrecorded.iter().any(|cert| cert.node == identity.to_string()),
            lifetime_secs: of_rule
                .flatten()
                .or(of_token)
                .or(of_cluster)
                .map_or(0, certus_pki::Lifetime::secs),
            lifetime_by_token: of_token.is_some(),
            revoked_at,
            reason,
            admitted_by: node.admitted_by.map(|token| token.as_bytes().to_vec()).unwrap_or_default(),
            enforced,
            is_behind: enforced.is_some() && certus_wire::epoch(enforced.as_ref()) < epoch,
            departed_at: self.context.presence.departed_at(&identity).map(UnixTime::secs),
            node: Some(record),
            live,
            more,
            manager: managers.into_iter().find(|manager| manager.node == identity.to_string()),
        })
    }

    /// Improves the error for a node without a record, if it calls all the same or is blocked.
    fn explain_missing(&self, name: &str, unrecorded: &[v1::UnrecordedCert], why: Diagnostic) -> Diagnostic {
        if why.code != error_code::UNKNOWN_NODE {
            return why;
        }
        if let Some(cert) = unrecorded.iter().find(|cert| is_called(&cert.node, name)) {
            let message =
                format!("a restore has lost the record of {}; other nodes accept its certificate", cert.node);
            return Diagnostic::new(why.code, message).hint(unrecorded_hint(&cert.node));
        }
        match self.context.state.read(|view| resolve_name::blocked(view, name)) {
            Ok(Some(node)) => why.fact("blocked", node).hint("certus block list"),
            _ => why,
        }
    }
}

/// Converts a certificate record to the protocol's message.
fn cert_to_wire(
    view: &dyn View,
    standings: &Standings<'_>,
    cert: CertRecord,
    without_der: bool,
) -> Result<v1::Cert, StoreError> {
    let newest = certus_ca::node(view, &cert.node)?.is_some_and(|node| node.newest == cert.cert);
    Ok(certificate(standings, cert, newest, without_der))
}

fn adopted_cert(untrusted: bool, cert: AdoptedCert) -> v1::AdoptedCert {
    v1::AdoptedCert {
        untrusted,
        id: Some(cert_id_to_wire(cert.cert)),
        name: cert.name,
        names: cert.names,
        issued_at: cert.issued_at.secs(),
        not_after: cert.not_after.secs(),
        revoked_at: cert.revoked.map(|(at, _)| at.secs()),
        reason: cert.revoked.map_or(0, |(_, reason)| reason.number().into()),
    }
}
