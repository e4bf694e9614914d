//! Two machines with the same identity are detected; a restart is not mistaken for a second machine.

use std::path::Path;

use certus_testkit::cluster::{Cluster, eventually};
use certus_wire::v1;

async fn copied(cluster: &Cluster) -> Vec<v1::Copied> {
    let status =
        cluster.operator().api().cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await;
    status.unwrap().copied
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap() {
            kind if kind.is_dir() => copy(&entry.path(), &to),
            kind if kind.is_file() => drop(std::fs::copy(entry.path(), to).unwrap()),
            _ => {}
        }
    }
    std::fs::set_permissions(to, std::fs::metadata(from).unwrap().permissions()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identity_in_use_twice_is_reported_until_the_copy_stops() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.voters(2).await;
    cluster.worker("web-1").await.shutdown().await;
    copy(&cluster.data_dir("web-1"), &cluster.data_dir("clone"));
    let original = cluster.try_worker("web-1", None).await.unwrap();
    let mut options = cluster.worker_options("web-1", None);
    options.data_dir = cluster.data_dir("clone");
    let clone = options.start().await.unwrap();
    // Each one has a watch stream to either manager.
    eventually("the copy is reported", async || copied(&cluster).await.len() == 1).await;
    let found = copied(&cluster).await.remove(0);
    assert_eq!((found.node.as_str(), found.addresses.len()), ("spiffe://prod/worker/web-1", 2));
    let request = v1::GetNodeRequest { name: "web-1".to_owned() };
    let node = cluster.operator().api().cluster(async |mut c| c.get_node(request).await).await.unwrap();
    assert_eq!(node.node.unwrap().copied.unwrap().addresses, found.addresses);
    clone.shutdown().await;
    eventually("the report has ended", async || copied(&cluster).await.is_empty()).await;
    drop(original);
}
