//! The status of the cluster, from the tables and from all managers that answer.

use std::sync::Arc;

use certus_ca::{Circumstances, IssuerPurpose, RootRecord, RootRotation};
use certus_client::view::restore::waits;
use certus_pki::{Certificate, Epoch, UnixTime};
use certus_server_core::issuing::overdue::overdue;
use certus_server_core::keys::signing_key::without_root_token;
use certus_server_core::state::poll::ManagerPoll;
use certus_server_core::state::view::Connected;
use certus_wire::{epoch_to_wire, v1};
use tonic::Status;

use super::settings::policy_to_wire;
use super::{Cluster, not_initialised, outstanding};
use crate::api::enforcement::{self, NAMED_MAX};
use crate::api::{refuse, reports, restored};
use crate::context::ManagerContext;
use crate::root::followers::Followers;
use crate::root::forecast::Forecast;

impl Cluster {
    /// Returns the status. Polls the managers again if the leader or the voters have changed during the first poll.
    pub(crate) async fn current_status(&self) -> Result<v1::ClusterStatus, Status> {
        let state = &self.context.state;
        let status = self.gather_status().await?;
        if status.undecided.is_some() && !state.fails_to_catch_up() && state.catch_up().await {
            return Box::pin(self.gather_status()).await;
        }
        Ok(status)
    }

    async fn gather_status(&self) -> Result<v1::ClusterStatus, Status> {
        let context = &self.context;
        let now = context.state.now();
        let read = context.state.scan(|view| {
            Ok((
                certus_ca::cluster_state(view)?,
                certus_ca::all_roots(view)?,
                (certus_ca::root_rotation(view)?, certus_ca::adopted_ca(view)?, certus_ca::policy(view)?),
                certus_ca::all_issuers(view, now)?,
                Forecast::read(view, now)?,
                certus_ca::last_backup(view)?,
            ))
        });
        let (cluster, roots, (rotation, adopted, policy), issuers, forecast, last_backup) = read?;
        let cluster = cluster.ok_or_else(|| refuse(not_initialised()))?;
        let managers = context.managers.on_record()?;
        let trusted = context.state.read(|view| certus_ca::current_roots(view, now))?;
        let rotation =
            rotation.map(|rotation| rotation_state(&RootRotation { trusted, ..rotation }, &roots, now));
        let roots = roots.iter().filter(|root| root.active).map(|root| authority(&root.der));
        let issuers = |for_nodes| {
            let all = issuers
                .iter()
                .filter(|one| (one.purpose == IssuerPurpose::Nodes) == for_nodes && one.ended_at.is_none());
            all.map(|issuer| authority(&issuer.der)).collect()
        };
        let (seen, poll, restored, waiting, failing) = tokio::join!(
            context.view.seen_everywhere(),
            context.managers.poll_with(v1::RollCallRequest { try_health: true, ..Default::default() }),
            restored::everywhere(context),
            crate::approvals::waiting(context),
            reports::failing(context)
        );
        let is_held = context.root_rotation.is_held()?;
        let restored = restored.map_err(refuse)?;
        let poll = poll?;
        let root_state = forecast.map(|forecast| root_state(&forecast, now, context, &poll));
        let restore = restored::state(context, |node| seen.connected.contains_key(node)).map_err(refuse)?;
        let kept = restored::count_kept(&restored.reports);
        let circumstances = Circumstances {
            moved_to: None,
            is_root_in_token: root_state.as_ref().is_some_and(|root| !root.key_uri.is_empty()),
            has_reports: kept > 0 || !restored.certs.is_empty() || restore.as_ref().and_then(waits).is_some(),
        };
        let waiting = waiting.map_err(refuse)?.waiting;
        let (outstanding, checklist) = self.outstanding(&waiting, &seen.connected, circumstances).await?;
        let followers = context.state.scan(|view| Followers::read(view, &seen.connected))?;
        let own = v1::ManagerState {
            node: context.identity.to_string(),
            answers: true,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            heard: None,
            review_fault: context.admission.review_fault(),
            health: Some(crate::life_cycle::trials::run(context).to_wire()),
        };
        let leader = managers.iter().find(|manager| manager.leader).map(|manager| manager.node.clone());
        let undecided = context.managers.undecided(&poll);
        let (programs_failing, program_failures) = outstanding::program_failures(&seen.connected);
        let (offline, ended) = enforcement::offline(context, &seen.connected)?;
        let (overdue, active) = context.state.scan(|view| {
            Ok((
                overdue(view, now, NAMED_MAX, |node| seen.connected.contains_key(node))?,
                certus_ca::active_nodes(view)?,
            ))
        })?;
        let gaps = enforcement::gaps(context, &seen.connected)?;
        let cut = v1::CutLists {
            overdue: overdue.len() >= NAMED_MAX,
            offline: offline.len() >= NAMED_MAX,
            refused: seen.refused.len() > NAMED_MAX,
            copied: seen.copied.len() > NAMED_MAX,
            gaps: gaps.len() >= NAMED_MAX,
        };
        let overdue = overdue.into_iter().map(|node| v1::OverdueNode {
            node: node.node.to_string(),
            renew_by: node.renew_by.secs(),
            not_after: node.not_after.map(UnixTime::secs),
        });
        let (service_count, degraded_services) = crate::api::directory::degraded(context);
        Ok(v1::ClusterStatus {
            service_count,
            degraded_services,
            webhook: context.webhook.status()?,
            cluster: cluster.name.to_string(),
            epoch: Some(epoch_to_wire(cluster.epoch)),
            founded_at: cluster.founded_at.secs(),
            now: now.secs(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            leaf_lifetime_secs: cluster.settings.leaf_lifetime.secs(),
            roots: roots.collect(),
            issuers: issuers(true),
            issuers_for_services: issuers(false),
            failing_routes: Some(failing?),
            cut: Some(cut),
            restore,
            unlisted: context.revocation_lists.never_listed().map_err(refuse)?,
            checklist: Some(checklist),
            gaps,
            connected_count: seen.connected.len() as u64,
            connected: first_connected(seen.connected, cluster.epoch),
            programs_failing,
            program_failures,
            nodes: active.saturating_sub(ended),
            overdue: overdue.collect(),
            managers: managers.into_iter().map(|manager| manager.node).collect(),
            root_state,
            unrecorded: restored
                .certs
                .into_iter()
                .map(|cert| v1::UnrecordedCert { chain: Vec::new(), ..cert })
                .collect(),
            older_data: context.older_data.explain().as_ref().map(certus_wire::status::explanation_to_wire),
            manager_states: std::iter::once(own).chain(poll.states()).collect(),
            copied: seen.copied.into_values().take(NAMED_MAX).collect(),
            leader: leader.filter(|_| undecided.is_none()).unwrap_or_default(),
            undecided: undecided.as_ref().map(certus_wire::status::explanation_to_wire),
            refused: seen.refused.into_values().take(NAMED_MAX).collect(),
            offline,
            last_backup_at: Some(last_backup.map_or(0, UnixTime::secs)),
            kept,
            rotation: rotation.map(|rotation| followers.added_to(v1::RootRotation { is_held, ..rotation })),
            adopted: adopted.map(|adopted| authority(&adopted.root_der)),
            outstanding: Some(outstanding),
            settings: Some(self.settings(&cluster)?),
            policy: Some(policy_to_wire(policy, &cluster)),
        })
    }
}

/// Returns the first connected nodes. If not all fit, those that do not enforce `epoch` come first.
fn first_connected(connected: Connected, epoch: Epoch) -> Vec<v1::Presence> {
    let mut all = Vec::from_iter(connected.into_values());
    if all.len() > NAMED_MAX {
        all.sort_by_key(|node| {
            let enforced = certus_wire::epoch(node.enforced.as_ref());
            (enforced.generation <= epoch.generation, enforced >= epoch)
        });
    }
    let first = all.into_iter().take(NAMED_MAX).map(Arc::unwrap_or_clone);
    first.map(|one| v1::Presence { dependents: None, gaps: None, metrics: None, ..one }).collect()
}

fn root_state(
    forecast: &Forecast,
    now: UnixTime,
    context: &ManagerContext,
    poll: &ManagerPoll,
) -> v1::RootState {
    let kept = poll.key_storage(&context.identity, context.dir.autolock());
    let [key_uri, former_key_uri] = context.offline_root.key_uris();
    let mut keys: Vec<_> = poll
        .present
        .iter()
        .filter_map(|manager| manager.keys.clone())
        .chain([crate::life_cycle::key_places::report(context)])
        .collect();
    keys.sort_by(|one, other| one.node.cmp(&other.node));
    let lacks_token =
        !forecast.offline && !key_uri.is_empty() && !keys.iter().any(|keys| keys.has_root_token);
    let alert = forecast.explain_alert(now).or_else(|| lacks_token.then(|| without_root_token(&key_uri)));
    v1::RootState {
        key_uri,
        former_key_uri,
        keys,
        company: context
            .state
            .scan(|view| certus_server_core::state::company::status(view, now))
            .ok()
            .flatten(),
        offline: forecast.offline,
        issuing_until: forecast.issuing_until.secs(),
        alert: alert.map(|alert| certus_wire::status::explanation_to_wire(&alert)),
        autolock: context.dir.autolock(),
        unconfirmed: if forecast.offline { context.root_data_key.unconfirmed(poll) } else { Vec::new() },
        locked: kept.locked,
        in_clear: kept.plain,
        lock_unknown: kept.unknown,
    }
}

fn rotation_state(rotation: &RootRotation, roots: &[RootRecord], now: UnixTime) -> v1::RootRotation {
    let replaced = rotation.replaced.and_then(|key| roots.iter().find(|root| root.key_hash == key));
    // External clients with an old root file follow the cross-certificates, which expire with the root that
    // signed them.
    let trusted = rotation.trusted.without_expired(now);
    let mut crosses = trusted.roots.first().map_or_else(Vec::new, |root| trusted.crosses_above(root));
    // A company's certificates lack the cluster's URI, and are reported apart.
    crosses.retain(|ca| !ca.uris.is_empty());
    v1::RootRotation {
        replaced: replaced.map(|root| authority(&root.der)),
        began_at: rotation.began_at.secs(),
        finish_at: rotation.finish_at.secs(),
        old_files_until: crosses.iter().map(|ca| ca.not_after.secs()).min(),
        old_files_roots: crosses.iter().map(|ca| ca.issuer.clone()).collect(),
        ..v1::RootRotation::default()
    }
}

fn authority(der: &[u8]) -> v1::Authority {
    let certificate = Certificate::from_der(der).ok();
    v1::Authority {
        key_hash: certificate.as_ref().map(|c| c.key_hash().as_bytes().to_vec()).unwrap_or_default(),
        not_after: certificate.as_ref().map(|c| c.not_after.secs()).unwrap_or_default(),
        subject: certificate.map(|c| c.subject).unwrap_or_default(),
    }
}
