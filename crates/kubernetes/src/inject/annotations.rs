//! Reads the annotations of a workload, and turns them into the sidecar's configuration.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use certus_pki::escape::shorten;
use certus_pki::{Allow, Diagnostic, HostPort, ServiceName, error_code};
use serde_json::{Value, json};

/// The annotation in which the configuration reaches the sidecar.
pub(super) const CONFIG: &str = "certus/config";
const KNOWN: [&str; 5] = ["certus/inject", "certus/serve", "certus/member-of", "certus/allow", "certus/call"];
const RESOURCES: [&str; 4] =
    ["certus/cpu-request", "certus/cpu-limit", "certus/memory-request", "certus/memory-limit"];
/// The sidecar's port for the first served port. Further ones count up.
const FIRST_PORT: u16 = 8443;
/// The sidecar's variable with the pod's namespace. Manifests often do not name it.
const NAMESPACE: &str = "${POD_NAMESPACE}";

/// The settings in the annotations.
pub(super) struct Wishes {
    /// The sidecar's port and the application's.
    pub(super) served: Vec<(u16, u16)>,
    /// The service of each of the first served ports.
    pub(super) services: Vec<ServiceName>,
    allow: Vec<String>,
    /// The address in the pod, and that of a Service or `service:NAME`.
    pub(super) called: Vec<(SocketAddr, String)>,
    /// The annotations for requests and limits, by name.
    pub(super) resources: BTreeMap<String, String>,
}

impl Wishes {
    /// Reads the annotations of the pod template, of a job template and of the workload; the first take precedence. `None` if they ask
    /// for no sidecar.
    pub(super) fn read(places: [&Value; 3]) -> Result<Option<Wishes>, Diagnostic> {
        let mut names = places.iter().filter_map(|place| place.as_object()).flat_map(|all| all.keys());
        let known = [&KNOWN[..], &RESOURCES].concat();
        if let Some(name) = names
            .find(|name| name.starts_with("certus/") && *name != CONFIG && !known.contains(&name.as_str()))
        {
            return Err(invalid("an annotation", &known.join(", "), name));
        }
        let list = |name: &str| match places.iter().find_map(|place| place.get(name)) {
            None => Ok(Vec::new()),
            Some(Value::String(text)) => {
                Ok(text.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty()).collect())
            }
            Some(other) => {
                Err(invalid(name, "a text in quotation marks, as Kubernetes demands", &other.to_string()))
            }
        };
        let (serve, allow, call) = (list("certus/serve")?, list("certus/allow")?, list("certus/call")?);
        let member_of = list("certus/member-of")?;
        match list("certus/inject")?[..] {
            ["false"] => return Ok(None),
            [] if [&serve, &allow, &call, &member_of].iter().all(|list| list.is_empty()) => return Ok(None),
            [] | ["true"] => {}
            ref other => return Err(invalid("certus/inject", "\"true\" or \"false\"", &other.join(","))),
        }
        if serve.is_empty() != allow.is_empty() {
            let why =
                Diagnostic::new(error_code::CONFIGURATION, "certus/serve and certus/allow need each other");
            return Err(why.hint(
                "name the port, and the service accounts that may call it: certus/allow: edge, shop/*",
            ));
        }
        if member_of.len() > serve.len() {
            let why = Diagnostic::new(
                error_code::CONFIGURATION,
                "certus/member-of needs a port in certus/serve for each service",
            );
            return Err(why.hint("a pod that only calls needs no annotation; give its rule `--member-of`"));
        }
        let service = |text: &str| {
            text.parse().map_err(|_| invalid("certus/member-of", "a name such as payments", text))
        };
        let mut resources = BTreeMap::new();
        for name in RESOURCES {
            resources.insert(name.to_owned(), list(name)?.join(","));
        }
        resources.retain(|_, text| !text.is_empty());
        Ok(Some(Wishes {
            resources,
            services: member_of.into_iter().map(service).collect::<Result<_, _>>()?,
            served: (FIRST_PORT..)
                .zip(serve)
                .map(|(usual, text)| served(usual, text))
                .collect::<Result<_, _>>()?,
            allow: allow.into_iter().map(caller).collect::<Result<_, _>>()?,
            called: call.into_iter().map(called).collect::<Result<_, _>>()?,
        }))
    }

    /// Returns the content of `certus.yaml`.
    pub(super) fn config(&self, managers: &Value) -> Value {
        let listener = |(outer, inner): &(u16, u16)| {
            json!({
                "name": format!("port-{inner}"),
                "transport": "tcp",
                "address": format!("[::]:{outer}"),
                "forward": format!("127.0.0.1:{inner}"),
                "allow": self.allow,
            })
        };
        let peer = |(local, address): &(SocketAddr, String)| {
            if let Some(service) = service_in(address) {
                return json!({ "name": format!("port-{}", local.port()), "service": service.as_str(), "listen": local.to_string() });
            }
            json!({
                "name": format!("port-{}", local.port()),
                "id": "by-name",
                "transport": "tcp",
                "address": address,
                "listen": local.to_string(),
            })
        };
        let mut listeners = Vec::from_iter(self.served.iter().map(listener));
        for (listener, service) in listeners.iter_mut().zip(&self.services) {
            listener["service"] = service.as_str().into();
        }
        let peers = Value::from_iter(self.called.iter().map(peer));
        json!({ "managers": managers, "listeners": listeners, "peers": peers })
    }
}

/// Returns the sidecar's port and the application's for each listener of a [`Wishes::config`].
pub(super) fn served_in(config: &Value) -> Vec<(u16, u16)> {
    let port_of = |address: &Value| port(address.as_str()?.rsplit_once(':')?.1);
    let listeners = config["listeners"].as_array().into_iter().flatten();
    listeners
        .filter_map(|listener| port_of(&listener["address"]).zip(port_of(&listener["forward"])))
        .collect()
}

pub(super) fn invalid(what: &str, expected: &str, actual: &str) -> Diagnostic {
    Diagnostic::new(error_code::CONFIGURATION, format!("{what} is not valid"))
        .compared(expected, shorten(actual, 100))
        .hint("certus kubernetes inject --help")
}

fn port(text: &str) -> Option<u16> {
    text.trim().parse().ok().filter(|port| *port > 0)
}

fn served(usual: u16, text: &str) -> Result<(u16, u16), Diagnostic> {
    let ports =
        text.split_once('=').map_or((Some(usual), port(text)), |(outer, inner)| (port(outer), port(inner)));
    ports
        .0
        .zip(ports.1)
        .ok_or_else(|| invalid("certus/serve", "8080, or with the sidecar's port: 9443=8080", text))
}

fn caller(text: &str) -> Result<String, Diagnostic> {
    let condition = match text {
        _ if text.contains(':') => text.to_owned(),
        _ if text.contains('/') => format!("serviceaccount:{text}"),
        _ => format!("serviceaccount:{NAMESPACE}/{text}"),
    };
    match condition.replace(NAMESPACE, "default").parse::<Allow>() {
        Ok(_) => Ok(condition),
        Err(_) => Err(invalid(
            "certus/allow",
            "ACCOUNT, NAMESPACE/ACCOUNT, NAMESPACE/*, or a condition of `allow`",
            text,
        )),
    }
}

/// Returns the service in `service:NAME`. A Service of Kubernetes that is called `service` has a port there.
fn service_in(address: &str) -> Option<ServiceName> {
    address.trim().strip_prefix(ServiceName::PREFIX).filter(|name| port(name).is_none())?.parse().ok()
}

fn called(text: &str) -> Result<(SocketAddr, String), Diagnostic> {
    let read = || {
        let (local, address) = text.split_once('=')?;
        let local = match port(local) {
            Some(port) => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            None => local.trim().parse().ok().filter(|local: &SocketAddr| local.port() > 0)?,
        };
        if service_in(address).is_some() {
            return Some((local, address.trim().to_owned()));
        }
        let (host, remote) = address.trim().parse::<HostPort>().ok().and(address.trim().rsplit_once(':'))?;
        port(remote)?;
        // Only the name with the namespace says whose Service it is.
        let address = if host.contains(['.', '[']) {
            address.trim().to_owned()
        } else {
            format!("{host}.{NAMESPACE}.svc:{remote}")
        };
        Some((local, address))
    };
    read().ok_or_else(|| {
        invalid(
            "certus/call",
            "LOCAL_PORT=SERVICE:PORT, as 9080=web:80 or 9080=web.shop.svc:80; or LOCAL_PORT=service:NAME",
            text,
        )
    })
}
