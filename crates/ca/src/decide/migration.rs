//! Migrations: when a feature is enabled, they derive its rows from the data that earlier versions have recorded.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Certificate, Feature, Sha256, SpiffeId, UnixTime};
use certus_subjects::apps::{self, SERIES, SERVICE_CERTS, ServiceCert, series_key};
use certus_subjects::audit::{Event, LifeCycleEvent, each_change};
use certus_subjects::blocks::{self, put_block};
use certus_subjects::cluster::{LIFE_CYCLE, LifeCycleState};
use certus_subjects::decision::{Abort, ChangeSet};
use certus_subjects::history::History;
use certus_subjects::journal::{JOURNAL_HEAD, JournalHead};
use certus_subjects::limits::LISTED_AFTER_EXPIRY;
use certus_subjects::nodes::{self, REVOKED_BY_EXPIRY};
use certus_subjects::store::{StoreError, View};
use certus_subjects::suspensions::{
    self, Credential, Incident, Suspendable, Suspension, put_suspension, suspended,
};
use certus_subjects::tokens::{self, AnyToken};
use certus_subjects::{issuers, roots};

/// The incidents, and each suspended credential with the number of an incident that suspends it.
type Implied = (Vec<Incident>, Vec<(Credential, u64)>);

/// Runs once, when `feature` comes into use.
pub(super) fn migrate(change_set: &mut ChangeSet<'_>, feature: &str) -> Result<(), Abort> {
    match Feature::KNOWN.iter().find(|known| known.name() == feature) {
        Some(Feature::LifeCycle) => begin_life_cycle(change_set)?,
        Some(Feature::Withdrawals) => {
            blocks::implied_blocks(change_set.view, change_set.at)?
                .iter()
                .for_each(|block| put_block(change_set, block));
            begin_incidents(change_set)?;
        }
        Some(Feature::Journal) => {
            let head = JournalHead { bytes: 0, complete_from: change_set.cluster.epoch, revocations: 0 };
            change_set.put(JOURNAL_HEAD, &head);
        }
        Some(Feature::StrictBlocks) => {
            for (node, thief) in blocks::replaced_after_theft(change_set.view)? {
                blocks::take_id(change_set, &node, &thief);
            }
        }
        Some(Feature::SafeDefaults) => {
            change_set.write(History::of(change_set.view)?.into_writes());
            apps::begin_indexes(change_set)?;
        }
        _ => {}
    }
    Ok(())
}

/// Writes the indexes of revocations, open tokens, series and issuers.
fn begin_life_cycle(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let revocations = nodes::revocations_from(
        change_set.view,
        &change_set.cluster,
        change_set.cluster.last_at.minus(LISTED_AFTER_EXPIRY),
    )?;
    let longest_lifetime = change_set.cluster.longest_lifetime();
    let state =
        LifeCycleState { operator_lifetime: None, key_type: None, longest_lifetime, salts: Vec::new() };
    change_set.put(LIFE_CYCLE, &state);
    change_set.cluster.life_cycle = Some(state);
    for revocation in revocations {
        change_set.put(REVOKED_BY_EXPIRY.at((revocation.not_after, revocation.cert)), &revocation);
    }
    for token in tokens::open_tokens(change_set.view, change_set.at)? {
        match token {
            _ if token.withdrawn_since(change_set.view)?.is_some() => tokens::close(change_set, token),
            AnyToken::Node(token) => change_set.index_token(token.expires_at, &token.token, true),
            AnyToken::Service(token) => change_set.index_token(token.expires_at, &token.token, true),
        }
    }
    begin_series(change_set)?;
    let Some(rotation) = roots::root_rotation(change_set.view)? else { return Ok(()) };
    let before = rotation.before.into_iter().flat_map(|before| before.intermediates);
    for issuer in rotation.trusted.intermediates.into_iter().chain(before).filter(|ca| ca.path_len == Some(0))
    {
        issuers::remember_issuer_cert(change_set, &issuer);
    }
    Ok(())
}

/// Sorts the valid certificates of earlier versions into series. Those versions grouped them by the first SAN alone.
fn begin_series(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let mut series: BTreeMap<Sha256, Vec<ServiceCert>> = BTreeMap::new();
    for cert in apps::live_service_certs(change_set.view, change_set.at)? {
        if let Ok(certificate) = Certificate::from_der(&cert.der) {
            series
                .entry(series_key(&cert.holder, &cert.names, certificate.public_key.key_type()))
                .or_default()
                .push(cert);
        }
    }
    for (key, mut certs) in series {
        // Of two certificates from the same second, the replaced certificate is the earlier.
        certs.sort_by_key(|cert| (cert.issued_at, cert.replaced_by.is_none()));
        let Some(last) = certs.pop() else { continue };
        change_set.put(SERIES.at(key), &last.cert);
        for cert in certs.into_iter().filter(|cert| cert.replaced_by.is_none()) {
            change_set
                .put(SERVICE_CERTS.at(cert.cert), &ServiceCert { replaced_by: Some(last.cert), ..cert });
        }
        let successor =
            last.replaced_by.map(|id| apps::service_cert(change_set.view, &id)).transpose()?.flatten();
        let type_of = |cert: &ServiceCert| {
            Certificate::from_der(&cert.der).ok().map(|parsed| parsed.public_key.key_type())
        };
        if successor.is_some_and(|successor| type_of(&successor) != type_of(&last)) {
            change_set.put(SERVICE_CERTS.at(last.cert), &ServiceCert { replaced_by: None, ..last });
        }
    }
    Ok(())
}

/// Writes the incidents of earlier versions.
fn begin_incidents(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let (incidents, suspensions) = implied_incidents(change_set.view)?;
    incidents.iter().for_each(|incident| suspensions::put_incident(change_set, incident));
    for (credential, incident) in suspensions {
        put_suspension(change_set, credential, Suspension { incident, confirmed: None });
    }
    Ok(())
}

/// Returns the incidents in the audit log of earlier versions. Those versions recorded only the start of a suspension,
/// so a suspension belongs to the incident of that time and to all later incidents.
fn implied_incidents(view: &dyn View) -> Result<Implied, StoreError> {
    let kinds = [Suspendable::Accounts, Suspendable::WorkloadRules, Suspendable::AdmissionRules];
    let all = kinds.into_iter().map(|kind| suspended(view, kind)).collect::<Result<Vec<_>, _>>()?.concat();
    let Some(first) = all.iter().map(|(_, since)| *since).min() else { return Ok(Implied::default()) };
    let mut incidents: Vec<Incident> = Vec::new();
    let mut reported: BTreeSet<SpiffeId> = BTreeSet::new();
    each_change(view, |record| {
        let name = match record.event {
            _ if record.at < first => None,
            Event::ManagerRemoved { node, compromised: true }
            | Event::LifeCycle(LifeCycleEvent::CompromiseReported { node }) => {
                let is_start = |(_, since): &(Credential, UnixTime)| *since == record.at;
                let is_last = incidents.last().is_some_and(|last| last.at == record.at);
                let name = format!("{}/{}", node.role, node.id);
                (reported.insert(node) || (all.iter().any(is_start) && !is_last)).then_some(name)
            }
            Event::LifeCycle(LifeCycleEvent::KeptConfirmed { .. }) => {
                all.iter().any(|(_, since)| *since == record.at).then(|| "restore".to_owned())
            }
            Event::Joined { node, .. } => {
                reported.remove(&node);
                None
            }
            _ => None,
        };
        let number = incidents.len() as u64 + 1;
        incidents.extend(name.map(|name| Incident { number, name, at: record.at, audit: record.number }));
    })?;
    let of = |(credential, since): (Credential, UnixTime)| {
        incidents
            .iter()
            .filter(move |incident| since <= incident.at)
            .map(move |incident| (credential, incident.number))
    };
    let suspensions = all.into_iter().flat_map(of).collect();
    Ok((incidents, suspensions))
}
