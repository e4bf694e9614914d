//! `certus manager list`: lists the managers of the cluster.

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::manager_data::{ManagerData, data, joined, with_versions};
use certus_cli::output::terminal::{Exit, count, table, thousands};
use certus_pki::{Diagnostic, UnixTime};
use certus_wire::v1;
use serde::Serialize;

/// The JSON output; its fields are stable.
#[derive(Serialize)]
struct Report {
    managers: Vec<ManagerData>,
}

pub(crate) async fn run(context: &Context) -> Result<Exit, Diagnostic> {
    let client = context.managers().await?;
    let listed = client.list_with_versions().await?;
    let mut managers = listed.managers.clone();
    // A manager of 0.1.0 has the versions only in its status.
    if managers.iter().all(|manager| manager.version.is_empty()) {
        managers = with_versions(&managers, &client.status().await.unwrap_or_default());
    }
    client.keep(context.home()?, listed, format::now()).await;
    let report = Report { managers: managers.iter().map(data).collect() };
    context.terminal.report(&report, || report_text(&managers, format::now()));
    Ok(Exit::Done)
}

fn report_text(managers: &[v1::Manager], now: UnixTime) -> String {
    let behind = |manager: &v1::Manager| match (manager.away_since, manager.behind) {
        (Some(since), _) => format!("offline, last contact {}", format::at(since).relative_to(now)),
        (None, _) if manager.away => "offline".to_owned(),
        (None, Some(behind)) => thousands(behind),
        (None, None) => "?".to_owned(),
    };
    let rows = managers.iter().map(|manager| {
        vec![
            format::short_node(&manager.node),
            manager.address.clone(),
            if manager.voter { "voter" } else { "learner" }.to_owned(),
            if manager.leader { "leader" } else { "" }.to_owned(),
            behind(manager),
            joined(manager).map_or_else(String::new, UnixTime::date),
            if manager.version.is_empty() { "?" } else { &manager.version }.to_owned(),
        ]
    });
    let table = table(&["MANAGER", "ADDRESS", "VOTE", "LEADER", "BEHIND", "JOINED", "VERSION"], rows);
    format!("{table}\n{}", count(managers.len() as u64, "manager"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_vote_leader_and_distance() {
        let manager = |id: &str, voter, behind: Option<u64>| v1::Manager {
            node: format!("spiffe://prod/manager/{id}"),
            address: "10.0.0.7:7443".into(),
            voter,
            leader: id == "m1",
            version: behind.map_or("", |_| "0.2.0").to_owned(),
            behind,
            joined_at: 1_764_000_000,
            ..v1::Manager::default()
        };
        let now = UnixTime::from_secs(1_764_000_600);
        let away = v1::Manager { away_since: Some(1_764_000_360), ..manager("m4", true, Some(7)) };
        let text = report_text(
            &[
                manager("m1", true, Some(0)),
                manager("m2", false, Some(4212)),
                manager("m3", true, None),
                away,
            ],
            now,
        );
        let expected = "\
MANAGER  ADDRESS        VOTE     LEADER  BEHIND                           JOINED      VERSION
m1       10.0.0.7:7443  voter    leader  0                                2025-11-24  0.2.0
m2       10.0.0.7:7443  learner          4,212                            2025-11-24  0.2.0
m3       10.0.0.7:7443  voter            ?                                2025-11-24  ?
m4       10.0.0.7:7443  voter            offline, last contact 4 min ago  2025-11-24  0.2.0
4 managers";
        assert_eq!(text, expected);
    }
}
