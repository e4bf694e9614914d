//! `certus service`: the services in the managers' directory.

use certus_cli::args::ServiceCommand;
use certus_cli::context::Context;
use certus_cli::output::format::{self, DiagnosticData};
use certus_cli::output::terminal::{Exit, count, table};
use certus_client::view::replicas::{ReplicaState, callers_text, state_text};
use certus_pki::{Diagnostic, ServiceName};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct List {
    services: Vec<Service>,
}

#[derive(Serialize)]
struct Service {
    name: String,
    /// The number of replicas that accept calls, and of all.
    up: u32,
    total: u32,
    /// The first callers, and the number of all.
    callers: Vec<String>,
    callers_total: u64,
}

#[derive(Serialize)]
struct Info {
    #[serde(flatten)]
    service: Service,
    replicas: Vec<Replica>,
    /// Without replicas: the services with a similar name.
    similar: Vec<String>,
}

#[derive(Serialize)]
struct Replica {
    node: String,
    address: String,
    transport: String,
    state: ReplicaState,
    /// When a state other than `up` began.
    since: Option<String>,
    why: Option<DiagnosticData>,
    connections: u32,
}

pub(crate) async fn run(context: &Context, command: ServiceCommand) -> Result<Exit, Diagnostic> {
    match command {
        ServiceCommand::List => list(context).await,
        ServiceCommand::Info { name } => info(context, &name).await,
    }
}

async fn list(context: &Context) -> Result<Exit, Diagnostic> {
    let services = context.managers().await?.services(v1::ListServicesRequest::default()).await?;
    context.terminal.report(&List { services: services.iter().map(Service::of).collect() }, || {
        if services.is_empty() {
            return "no connected worker offers or calls a service; see: certus service list --help"
                .to_owned();
        }
        let row = |one: &v1::ServiceState| {
            vec![one.name.clone(), format!("{} of {}", one.up, one.total), callers_text(one)]
        };
        let rows = table(&["SERVICE", "REPLICAS", "CALLERS"], services.iter().map(row));
        format!("{rows}\n{}", count(services.len() as u64, "service"))
    });
    Ok(Exit::Done)
}

/// Shows one service, which may have the prefix `service:`.
pub(crate) async fn info(context: &Context, name: &str) -> Result<Exit, Diagnostic> {
    let name = name.strip_prefix(ServiceName::PREFIX).unwrap_or(name);
    let service = context.managers().await?.service(name).await?;
    let replicas = service.replicas.iter().map(Replica::of).collect();
    let report = Info { service: Service::of(&service), replicas, similar: service.similar.clone() };
    context.terminal.report(&report, || text(&service));
    Ok(if service.up == 0 { Exit::Problems } else { Exit::Done })
}

fn text(service: &v1::ServiceState) -> String {
    let v1::ServiceState { name, up, total, replicas, similar, .. } = service;
    let mut lines = vec![format!(
        "{name}: {up} of {} up; callers: {}",
        count((*total).into(), "replica"),
        callers_text(service)
    )];
    let row = |one: &v1::Replica| {
        vec![
            format::short_node(&one.node),
            one.address.clone(),
            one.transport.clone(),
            state_text(one, format::now()),
        ]
    };
    if replicas.is_empty() {
        lines.extend((!similar.is_empty()).then(|| format!("its callers may mean {}", similar.join(" or "))));
        lines.push(format!(
            "a replica needs a token or rule with `--member-of {name}`, and a listener with `service: {name}`"
        ));
    } else {
        lines.push(table(&["REPLICA", "ADDRESS", "TRANSPORT", "STATE"], replicas.iter().map(row)));
    }
    let down = replicas.iter().find(|one| ReplicaState::of(one) == ReplicaState::Down);
    lines.extend(down.and_then(|one| {
        Some(format!("on {}: {}", format::short_node(&one.node), one.down.as_ref()?.hint.as_ref()?))
    }));
    lines.join("\n")
}

impl Service {
    fn of(service: &v1::ServiceState) -> Service {
        let v1::Names { count, names } = service.callers.clone().unwrap_or_default();
        Service {
            name: service.name.clone(),
            up: service.up,
            total: service.total,
            callers: names,
            callers_total: count,
        }
    }
}

impl Replica {
    fn of(replica: &v1::Replica) -> Replica {
        Replica {
            node: replica.node.clone(),
            address: replica.address.clone(),
            transport: replica.transport.clone(),
            state: ReplicaState::of(replica),
            since: replica.left_at.or(replica.down.as_ref().map(|_| replica.down_since)).map(format::rfc3339),
            why: replica.down.clone().and_then(explanation_from_wire).as_ref().map(DiagnosticData::from),
            connections: replica.connections,
        }
    }
}
