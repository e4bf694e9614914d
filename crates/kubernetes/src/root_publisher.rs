//! Keeps a ConfigMap with the pin and the roots in each namespace whose pods are admitted.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use certus_pki::{Explain, pem};
use certus_server::Manager;

use crate::api::{KubernetesClient, ObjectData};

/// How often leadership, rules and roots are checked.
const INTERVAL: Duration = Duration::from_secs(1);
/// A ConfigMap is written again after this time, in case it was deleted or changed.
const REPUBLISH: Duration = Duration::from_secs(60);
/// The pause after a failure. A namespace may be admitted before it exists.
const RETRY: Duration = Duration::from_secs(5);

/// The last attempt in one namespace.
struct Attempt {
    data: BTreeMap<String, String>,
    at: Instant,
    has_failed: bool,
}

/// Runs beside the manager. Only the leader writes, and nothing without a `name`.
pub(crate) async fn run(name: Option<&str>, client: &KubernetesClient, manager: &Manager) -> ! {
    let Some(name) = name else { std::future::pending::<!>().await };
    let mut attempts: HashMap<String, Attempt> = HashMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let mut namespaces =
            if manager.leads() { manager.namespaces().unwrap_or_default() } else { Default::default() };
        // The name becomes a part of a URL.
        namespaces
            .retain(|namespace| namespace.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'));
        attempts.retain(|namespace, _| namespaces.contains(namespace));
        let current = manager.credentials().current();
        let roots = current.bundle().roots().iter().map(|root| pem::encode(pem::CERTIFICATE, root.der()));
        let data = BTreeMap::from([
            ("pin".to_owned(), manager.pin().to_string()),
            ("ca.crt".to_owned(), roots.collect()),
        ]);
        for namespace in namespaces {
            let last = attempts.get(&namespace);
            if last.is_some_and(|last| {
                last.data == data && last.at.elapsed() < if last.has_failed { RETRY } else { REPUBLISH }
            }) {
                continue;
            }
            let failure = client
                .in_namespace(&namespace)
                .publish(name, &ObjectData::ConfigMap(data.clone()))
                .await
                .err();
            if let Some(why) =
                failure.as_ref().filter(|_| last.is_none_or(|last| !last.has_failed)).map(Explain::explain)
            {
                let hint = "the namespace must exist, and a ClusterRole must allow `create` and `patch` on this \
                            ConfigMap; in the chart: publishRoots=true";
                tracing::warn!(code = %why.code, %why, hint, namespace, "the roots do not reach this namespace; trying again");
            }
            attempts.insert(
                namespace,
                Attempt { data: data.clone(), at: Instant::now(), has_failed: failure.is_some() },
            );
        }
    }
}
