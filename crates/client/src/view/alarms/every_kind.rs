//! Statuses that together raise every kind of alarm. The tests of each place that shows alarms include this file.

use certus_wire::v1;

const NOW: i64 = 1_000_000_000;

fn worker(id: &str) -> String {
    format!("spiffe://prod/worker/{id}")
}

fn why(code: u32) -> Option<v1::Explanation> {
    Some(v1::Explanation {
        code,
        message: format!("fault {code}"),
        hint: Some(format!("mend {code}")),
        ..Default::default()
    })
}

fn names(name: &str) -> Option<v1::Names> {
    Some(v1::Names { count: 1, names: vec![name.to_owned()] })
}

fn flow(caller: &str, code: u32) -> v1::Flow {
    let last_failure = Some(v1::Failure { why: why(code), last_at: NOW, ..Default::default() });
    let end = v1::FlowEnd {
        failing: true,
        last_failure,
        failure_by: worker("db"),
        failure_with: worker(caller),
        ..Default::default()
    };
    v1::Flow { caller: worker(caller), server: worker("db"), by_server: Some(end), ..Default::default() }
}

fn of_managers() -> v1::ClusterStatus {
    let health = v1::Health {
        clock_fault: why(4001),
        issuing_fault: why(4002),
        root_fault: why(4003),
        list_fault: why(4004),
        files_fault: why(4005),
        ..Default::default()
    };
    let manager =
        |id: &str| v1::ManagerState { node: format!("spiffe://prod/manager/{id}"), ..Default::default() };
    let soon = || vec![v1::Authority { not_after: NOW + 60, ..Default::default() }];
    let root = |is_stolen| v1::ReturnedRoot { is_stolen, ..Default::default() };
    v1::ClusterStatus {
        manager_states: vec![
            v1::ManagerState {
                answers: true,
                health: Some(health),
                review_fault: why(4006),
                ..manager("m1")
            },
            manager("m2"),
        ],
        older_data: why(4007),
        leaf_lifetime_secs: 3_600,
        roots: soon(),
        issuers: soon(),
        root_state: Some(v1::RootState {
            alert: why(4008),
            issuing_until: NOW + 60,
            company: Some(v1::CompanySignature { alert: why(4009), ..Default::default() }),
            keys: vec![v1::ManagerKeys { node: manager("m1").node, fault: why(4010), ..Default::default() }],
            ..Default::default()
        }),
        unrecorded: vec![v1::UnrecordedCert { node: worker("lost"), ..Default::default() }],
        kept: 1,
        unlisted: vec![v1::UnlistedRevocations { manager: manager("m3").node, ..Default::default() }],
        restore: Some(v1::RestoreState {
            is_pending: true,
            roots: vec![root(true), root(false)],
            former: vec![v1::FormerManager { node: manager("m4").node, ..Default::default() }],
            ..Default::default()
        }),
        last_backup_at: Some(0),
        webhook: Some(v1::WebhookStatus { fault: why(4011), ..Default::default() }),
        checklist: Some(v1::Checklist {
            steps: vec![v1::Step { text: "do it".into(), ..Default::default() }],
            is_recorded: true,
        }),
        settings: Some(v1::Settings { role_in_subject: Some(false), ..Default::default() }),
        ..Default::default()
    }
}

fn of_nodes() -> v1::ClusterStatus {
    let overdue =
        |id, left| v1::OverdueNode { node: worker(id), renew_by: NOW - 9, not_after: Some(NOW + left) };
    let connected = |id, generation| v1::Presence {
        node: worker(id),
        enforced: Some(v1::Epoch { generation, revision: 1 }),
        ..Default::default()
    };
    let service = |name: &str, up| v1::ServiceState {
        name: name.into(),
        up,
        total: 2,
        callers: names("web"),
        replicas: vec![v1::Replica { node: worker("replica"), down: why(3107), ..Default::default() }],
        ..Default::default()
    };
    v1::ClusterStatus {
        epoch: Some(v1::Epoch { generation: 2, revision: 1 }),
        connected: vec![connected("behind", 1), connected("ahead", 3)],
        overdue: vec![overdue("late", 60), overdue("expired", -1)],
        offline: vec![v1::Offline { node: worker("away"), since: Some(NOW - 5) }],
        refused: vec![v1::RefusedNode { node: worker("refused"), why: why(1105), ..Default::default() }],
        copied: vec![v1::Copied { node: worker("copied"), ..Default::default() }],
        gaps: vec![v1::Gaps {
            node: worker("gaps"),
            kept: 1,
            unsaved_trust: why(4012),
            unsaved_certificate: why(4013),
            refused_reload: why(3341),
            ..Default::default()
        }],
        program_failures: vec![v1::ProgramFailure {
            node: worker("pg"),
            name: "/tls".into(),
            why: why(3130),
            since: NOW,
        }],
        failing_routes: Some(v1::FlowList {
            flows: vec![flow("web", 1108), flow("batch", 3107)],
            ..Default::default()
        }),
        degraded_services: vec![service("down", 0), service("degraded", 1)],
        ..Default::default()
    }
}

fn of_tasks() -> v1::ClusterStatus {
    let cert = |name: &str, left| {
        vec![v1::ServiceCert { own_name: name.into(), not_after: NOW + left, ..Default::default() }]
    };
    let outstanding = v1::Outstanding {
        approvals: names("client/bob"),
        finish_waits_for: names("old.internal"),
        overdue_services: names("acme.internal"),
        suspended_accounts: names("account"),
        suspended_rules: names("shop"),
        suspended_admission_rules: names("ci"),
        lists_awaited: names("nginx"),
        adopted_lists_due: names("old CA"),
        bare_ids: names("root"),
        bare_ids_until: Some(NOW + 60),
        due_by_hand: 1,
        first_due_by_hand: cert("printer", 60),
        expired_services: 1,
        last_expired_services: cert("scanner", -1),
        ..Default::default()
    };
    v1::ClusterStatus {
        outstanding: Some(outstanding),
        rotation: Some(v1::RootRotation::default()),
        checklist: Some(v1::Checklist {
            steps: vec![v1::Step { is_planned: true, ..Default::default() }],
            is_recorded: true,
        }),
        settings: Some(v1::Settings { role_in_subject: Some(true), ..Default::default() }),
        ..Default::default()
    }
}

pub(crate) fn statuses() -> [v1::ClusterStatus; 4] {
    let without_quorum = v1::ClusterStatus { undecided: why(4014), ..Default::default() };
    [of_managers(), of_nodes(), of_tasks(), without_quorum].map(|status| v1::ClusterStatus {
        cluster: "prod".into(),
        now: NOW,
        ..status
    })
}
