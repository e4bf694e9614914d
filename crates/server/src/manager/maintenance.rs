//! The background tasks of a manager. Each one is a method of a component, and runs until the manager stops.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use certus_server_core::issuing::list_gate::LOOK_MIN;
use certus_server_core::issuing::overdue::watch_deadlines;
use certus_server_core::state::directory::follow_others;
use certus_server_core::state::features::{FEATURE_POLL_INTERVAL, adopt_features};
use certus_server_core::state::migration;
use certus_tls::sweep_each_second;
use tokio_util::task::TaskTracker;
use tracing::error;

use crate::api::Cluster;
use crate::context::ManagerContext;
use crate::managers::membership_sync::MembershipSync;

type Task = fn(Arc<ManagerContext>) -> Pin<Box<dyn Future<Output = ()> + Send>>;

const TASKS: &[Task] = &[
    |context| Box::pin(async move { migration::run(&context.managers).await }),
    |context| Box::pin(async move { sweep(&context).await }),
    |context| Box::pin(async move { context.trust.follow().await }),
    // Separate from the issuers' task: an offline root must not keep the manager from renewing its own
    // certificate.
    |context| Box::pin(async move { context.own_certificate.keep().await }),
    // From a manager with an expired certificate, the others accept only a renewal.
    |context| {
        Box::pin(async move {
            context.own_certificate.usable().await;
            context.issuers.keep().await;
        })
    },
    |context| {
        Box::pin(async move {
            context.own_certificate.usable().await;
            context.announcement.announce().await;
            context.announcement.announce_to_known().await;
        })
    },
    |context| {
        Box::pin(async move {
            context.own_certificate.usable().await;
            context.offline_root.watch().await;
        })
    },
    |context| Box::pin(async move { publish_new_issuers(&context).await }),
    |context| Box::pin(async move { context.root_data_key.delete_in_time().await }),
    |context| Box::pin(async move { context.revocation_lists.keep(&context.contact).await }),
    |context| Box::pin(async move { context.revocation_lists.copy().await }),
    |context| Box::pin(async move { context.contact.watch(&context.managers, &context.removed).await }),
    |context| Box::pin(async move { context.former_managers.watch().await }),
    |context| Box::pin(async move { stop_when_removed(&context).await }),
    |context| Box::pin(async move { context.copies.watch(&context.managers).await }),
    |context| Box::pin(async move { context.addresses.run().await }),
    |context| Box::pin(MembershipSync::new(context.managers.clone(), context.removal.clone()).run()),
    |context| Box::pin(async move { watch_deadlines(&context.view, &context.metrics).await }),
    |context| Box::pin(async move { sweep_reports(&context).await }),
    |context| Box::pin(async move { context.access_log.keep(&context.managers).await }),
    |context| {
        Box::pin(async move {
            context.own_certificate.usable().await;
            follow_others(&context.directory, &context.managers).await;
        })
    },
    |context| Box::pin(async move { context.admission.watch_reviews().await }),
    |context| {
        Box::pin(async move {
            let cluster = Cluster { context: context.clone() };
            context.webhook.run(&cluster, &context.metrics).await;
        })
    },
];

/// The tasks whose commands would be refused before the migration.
const AFTER_MIGRATION: &[Task] = &[
    |context| {
        Box::pin(async move {
            context.own_certificate.usable().await;
            context.services.keep().await;
        })
    },
    |context| Box::pin(async move { context.issuers.keeper.keep_shared().await }),
    |context| Box::pin(async move { context.services.keeper.keep_shared().await }),
    |context| Box::pin(async move { context.root_rotation.release_in_time().await }),
    |context| Box::pin(async move { crate::life_cycle::key_places::keep(&context).await }),
    |context| Box::pin(async move { crate::life_cycle::run(&context).await }),
    |context| Box::pin(async move { crate::archive::run(&context).await }),
    |context| Box::pin(async move { adopt_features(&context.managers, FEATURE_POLL_INTERVAL).await }),
];

/// How often the reports of nodes that have left are dropped.
const REPORT_SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// Starts all background tasks.
pub(crate) fn start(context: &Arc<ManagerContext>, tasks: &TaskTracker) {
    let all = TASKS.iter().map(|task| (task, false)).chain(AFTER_MIGRATION.iter().map(|task| (task, true)));
    for (task, waits) in all {
        let (work, state) = (task(context.clone()), context.state.clone());
        let work = async move {
            state.until(|| !waits || state.is_migrated()).await;
            work.await;
        };
        let stopping = context.stopping.clone();
        tasks.spawn(async move {
            tokio::select! {
                () = work => {}
                () = stopping.cancelled() => {}
            }
        });
    }
}

/// Ends the wait of a new manager for other programs to load the CRLs of its issuers.
async fn publish_new_issuers(context: &ManagerContext) {
    context.own_certificate.usable().await;
    while context.issuance.gate.require(context.issuance.key().issuer.certificate()).await.is_err() {
        tokio::time::sleep(LOOK_MIN).await;
    }
    context.services.until_published().await;
    context.has_new_issuers.store(false, Ordering::Relaxed);
}

/// Cuts connections whose certificates expired.
async fn sweep(context: &ManagerContext) {
    let metrics = context.node_metrics.clone();
    sweep_each_second(context.publisher.credentials(), move |cuts| metrics.cut(cuts.len())).await;
}

async fn sweep_reports(context: &ManagerContext) {
    loop {
        tokio::time::sleep(REPORT_SWEEP_INTERVAL).await;
        context.reports.sweep(context.state.now());
        context.directory.sweep(context.state.now());
    }
}

async fn stop_when_removed(context: &ManagerContext) {
    context.removal_notice.confirmed().await;
    error!("this manager was removed: the others reject its certificate");
    context.removed.cancel();
}
