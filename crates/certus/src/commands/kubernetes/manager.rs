//! `certus kubernetes manager`: runs a manager in a pod, with the controllers of `certus-kubernetes`.

use std::path::Path;
use std::sync::Arc;

use certus_cli::args::KubernetesManager;
use certus_cli::context::Context;
use certus_cli::daemon::Signals;
use certus_cli::files::secret;
use certus_cli::local::manager::LocalManager;
use certus_cli::output::terminal::Exit;
use certus_client::home;
use certus_kubernetes::ControllerOptions;
use certus_kubernetes::bootstrap::{BootstrapOptions, NewPod};
use certus_kubernetes::join_secret::Pod;
use certus_node::admin::{Admin, AdminPorts, serve_ports};
use certus_pki::key::Passphrase;
use certus_pki::{Diagnostic, error_code};
use certus_server::{Manager, ManagerOptions};
use serde::de::IgnoredAny;
use tokio_util::sync::CancellationToken;

use crate::commands::node::start;

pub(crate) async fn run(context: &Context, args: KubernetesManager) -> Result<Exit, Diagnostic> {
    let client = super::client(&args.service_account_dir, "certus cluster init, certus manager join")?;
    let pod = Pod::new(args.name.clone().unwrap_or_else(home::host_id))?;
    let passphrase = secret::given(args.passphrase_file.as_deref())?.map(Arc::new);
    let mut signals = Signals::listen()?;
    let controllers = ControllerOptions {
        join_secret: args.join_secret.clone(),
        operator_secret: args.operator_secret.clone(),
        roots_config_map: args.publish_roots.clone(),
        pod_signer: args.pod_signer.clone(),
        pod_certificate: args.pod_certificate.clone(),
    };
    let options = BootstrapOptions {
        data_dir: args.data_dir.clone(),
        listen: args.listen,
        advertise: args.advertise.clone(),
        cluster: args.cluster.clone(),
        passphrase: passphrase.clone(),
    };
    let new_pod = NewPod { options, controllers: &controllers, pod: &pod, client: &client };
    if !new_pod.is_complete()? {
        let probes = Probes::serve(&args).await?;
        let Some(completed) = signals.unless_stopped(new_pod.complete()).await else {
            return Ok(Exit::Done);
        };
        completed?;
        probes.close().await;
    }
    let mut options = ManagerOptions::new(args.data_dir.clone());
    options.listen = Some(args.listen);
    options.advertise = Some(args.advertise.to_string());
    options.managers.clone_from(&context.global.manager);
    options.admin_ports = admin_ports(&args);
    options.passphrase.clone_from(&passphrase);
    options.audit_log.clone_from(&args.audit_log);
    options.public = args.public_port.clone().options();
    options.service_accounts = Some(args.service_accounts.clone().options_in(&args.service_account_dir)?);
    let beside = async |manager: &Manager| {
        if let Some(passphrase) = &passphrase
            && let Err(why) = encrypt_keys(&args.data_dir, passphrase).await
        {
            tracing::error!(code = %why.code, %why, hint = why.hint, "the keys on the volume are not encrypted");
        }
        certus_kubernetes::run_controllers(&controllers, &pod, &client, manager).await
    };
    start::manager::serve_beside(options, &mut signals, beside).await.map_err(|why| match why.code {
        error_code::REVOKED => why.hint(
            "lower `replicas`, or delete this pod with its PersistentVolumeClaim so that it joins again: docs/kubernetes-managers.md",
        ),
        _ => why,
    })
}

/// Turns autolock on, in case the volume was created or restored without the passphrase.
async fn encrypt_keys(data_dir: &Path, passphrase: &Passphrase) -> Result<(), Diagnostic> {
    let manager = LocalManager::at(data_dir.to_owned())?;
    match manager.post::<IgnoredAny>("/autolock/on", passphrase.as_str().to_owned()).await {
        Err(why) if why.code != error_code::ALREADY_EXISTS => Err(why),
        _ => Ok(()),
    }
}

fn admin_ports(args: &KubernetesManager) -> AdminPorts {
    AdminPorts::new(args.metrics_listen, args.health.metrics_open, args.health.health_listen)
}

/// The liveness and readiness probes before the manager starts: the pod is live, but not ready.
struct Probes {
    stop: CancellationToken,
    serving: tokio::task::JoinHandle<()>,
}

impl Probes {
    async fn serve(args: &KubernetesManager) -> Result<Probes, Diagnostic> {
        let why = Diagnostic::new(error_code::UNAVAILABLE, "this pod has not joined its cluster yet");
        let admin = Admin {
            reasons: Arc::new(move || vec![why.clone()]),
            metrics: Arc::default(),
            refresh: Arc::new(|| {}),
        };
        let stop = CancellationToken::new();
        let serving = serve_ports(admin_ports(args), admin, stop.clone()).await;
        Ok(Probes { stop, serving: serving? })
    }

    /// Closes the ports, which the manager opens again.
    async fn close(self) {
        self.stop.cancel();
        let _ = self.serving.await;
    }
}
