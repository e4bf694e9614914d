//! Resolves a name that an operator typed, over holders of all kinds. Never chooses among several valid
//! matches.

use certus_ca::store::{StoreError, View};
use certus_ca::{AdoptedCert, BlockTarget, CertRecord, NodeRecord, NodeState, ServiceCert, ServiceHolder};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::escape::shorten;
use certus_pki::{
    ClusterName, NodeId, Role, San, Serial, SerialPart, Sha256, SpiffeId, UnixTime, error_code,
};

/// The object that a name refers to.
pub(crate) enum Named {
    Node(Box<NodeRecord>),
    Cert(Box<CertRecord>),
    Adopted(Box<AdoptedCert>),
    Service(Box<ServiceCert>),
}

impl Named {
    /// Returns true if `name` matches something that can still be revoked.
    fn is_live(&self, view: &dyn View, name: &str, now: UnixTime) -> Result<bool, StoreError> {
        Ok(match self {
            Named::Node(node) => node.state == NodeState::Active,
            Named::Cert(cert) => cert.is_live(now),
            Named::Adopted(cert) => cert.revoked.is_none() && now <= cert.not_after,
            Named::Service(cert) => {
                cert.is_live(now) || !certus_ca::service_certs_called(view, name, now)?.is_empty()
            }
        })
    }

    /// Returns an unambiguous name of the match, and its kind.
    fn describe(&self) -> String {
        match self {
            Named::Node(node) => format!("{}/{}", node.identity.role, node.identity.id),
            Named::Cert(cert) => format!("{}, a certificate of {}", cert.cert.serial, cert.node.id),
            Named::Adopted(cert) => {
                let certus_pki::CertId { issuer, serial } = cert.cert;
                format!(
                    "{serial}, the certificate of `{}` from the imported CA with the key {}",
                    cert.name,
                    issuer.short()
                )
            }
            Named::Service(cert) => format!("{}, an application certificate", cert.cert.serial),
        }
    }
}

/// Returns everything that `name` matches: `web-1`, `worker/web-1`, `spiffe://prod/worker/web-1`, a serial,
/// a name in the certificate of a service or of the adopted CA, or else a name of a worker. Revoked and expired matches are returned
/// only if there are no others.
fn matches(view: &dyn View, name: &str) -> Result<Result<Vec<Named>, Diagnostic>, StoreError> {
    let node = match find_node(view, name)? {
        Ok(node) => node,
        Err(several) => return Ok(Err(several)),
    };
    let name = without_cluster_of_workload(view, name)?;
    let name = name.strip_prefix(SERVICE).unwrap_or(name);
    let own = node.as_ref().map(|node| node.identity.clone());
    let mut found: Vec<Named> = node.map(Named::Node).into_iter().collect();
    found.extend(certs(view, name)?.into_iter().map(|cert| Named::Cert(Box::new(cert))));
    let is_unique = !found.is_empty() && (name.contains('/') || name.len() >= SERIAL_DIGITS && own.is_none());
    if !is_unique {
        let mut services = certus_ca::find_service_certs(view, name, MATCHES_MAX)?;
        // The id of a node is often a name of its public port or of its programs too.
        services.retain(|cert| match &cert.holder {
            ServiceHolder::Manager(node)
            | ServiceHolder::Program { node, .. }
            | ServiceHolder::Workload { node, .. } => Some(node) != own.as_ref(),
            _ => true,
        });
        found.extend(services.into_iter().map(|cert| Named::Service(Box::new(cert))));
        let adopted = certus_ca::find_adopted_certs(view, name, MATCHES_MAX)?;
        found.extend(adopted.into_iter().map(|cert| Named::Adopted(Box::new(cert))));
    }
    if let (true, Ok(san)) = (found.is_empty(), name.parse::<San>()) {
        let workers = certus_ca::active_of_role(view, Role::Worker)?.into_iter();
        let with_name = workers.filter(|worker| worker.sans.contains(&san)).take(MATCHES_MAX);
        found.extend(with_name.map(|worker| Named::Node(Box::new(worker))));
    }
    // A serial with too few digits is ambiguous in any case, and so is a list that was cut off.
    if (2..MATCHES_MAX).contains(&found.len()) && SerialPart::read(name).is_none() {
        // The time of the last change is never ahead of the clock, so no valid certificate is taken for
        // expired.
        let now = certus_ca::cluster_state(view)?.map(|cluster| cluster.last_at).unwrap_or_default();
        let mut live = Vec::new();
        let mut ended = Vec::new();
        for one in found {
            if one.is_live(view, name, now)? { live.push(one) } else { ended.push(one) }
        }
        ended.truncate(1);
        found = if live.is_empty() { ended } else { live };
    }
    Ok(Ok(found))
}

/// Returns `workload/web` for `spiffe://prod/workload/web` in the cluster `prod`, and any other name as it is.
fn without_cluster_of_workload<'a>(view: &dyn View, name: &'a str) -> Result<&'a str, StoreError> {
    let path = certus_ca::cluster_state(view)?
        .and_then(|cluster| name.strip_prefix(&format!("{}/", cluster.name.uri())));
    Ok(path.filter(|path| path.starts_with("workload/")).unwrap_or(name))
}

/// The valid certificates with one name whose holders are no nodes, and the logins with that e-mail address.
#[derive(Default)]
pub(crate) struct SameName {
    /// The name as certificates have it.
    pub(crate) name: String,
    /// The newest first.
    pub(crate) services: Vec<ServiceCert>,
    pub(crate) adopted: Vec<AdoptedCert>,
    /// Those that a restore has lost.
    pub(crate) receipts: Vec<certus_ca::Receipt>,
    pub(crate) logins: Vec<SpiffeId>,
}

/// Returns all valid certificates with this name, as a CA directory does. Returns none if the name may mean an active
/// node or a serial, unless it begins with `service/`.
pub(crate) fn same_name(view: &dyn View, name: &str, now: UnixTime) -> Result<SameName, StoreError> {
    let logins = if name.contains('@') { certus_ca::clients_with_address(view, name)? } else { Vec::new() };
    let name = match name.strip_prefix(SERVICE) {
        Some(name) => name,
        None if find_node(view, name)?
            .is_ok_and(|node| node.is_none_or(|node| node.state != NodeState::Active))
            && certs(view, name)?.is_empty() =>
        {
            without_cluster_of_workload(view, name)?
        }
        None => return Ok(SameName::default()),
    };
    let services = certus_ca::service_certs_meant_by(view, name, now)?;
    let mut adopted = certus_ca::find_adopted_certs(view, name, usize::MAX)?;
    adopted.retain(|cert| cert.has_name(name) && cert.revoked.is_none() && now <= cert.not_after);
    Ok(SameName {
        name: name.to_owned(),
        services,
        adopted,
        receipts: certus_ca::journal::receipts_called(view, name, now)?,
        logins,
    })
}

/// Tells the name in certificates from the id of a node.
const SERVICE: &str = "service/";

/// Returns the identities with the id or the `ROLE/ID` `name` that have had a certificate or have a block.
pub(crate) fn ever_known(view: &dyn View, name: &str) -> Result<Vec<SpiffeId>, StoreError> {
    let Some(cluster) = certus_ca::cluster_state(view)? else { return Ok(Vec::new()) };
    let names = Role::ALL.map(|role| format!("{role}/{name}")).into_iter().chain([name.to_owned()]);
    let mut known = Vec::new();
    for node in names.filter_map(|name| identity(&cluster.name, &name)) {
        if certus_ca::last_cert_of(view, &node)?.is_some()
            || certus_ca::journal::has_receipts(view, &node)?
            || certus_ca::block(view, &BlockTarget::Id(node.clone()))?.is_some()
        {
            known.push(node);
        }
    }
    Ok(known)
}

/// Returns the only identity with the id or the `ROLE/ID` `name`, if it is blocked.
pub(crate) fn blocked(view: &dyn View, name: &str) -> Result<Option<SpiffeId>, StoreError> {
    let [node] = &ever_known(view, name)?[..] else { return Ok(None) };
    Ok(certus_ca::block(view, &BlockTarget::Id(node.clone()))?.map(|_| node.clone()))
}

/// Finds the only object called `name`.
pub(crate) fn find(view: &dyn View, name: &str) -> Result<Result<Named, Diagnostic>, StoreError> {
    let mut found = match matches(view, name)? {
        Ok(found) => found,
        Err(several) => return Ok(Err(several)),
    };
    let shown = shorten(name, 80);
    if found.len() > 1 {
        let several =
            Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, format!("`{shown}` has several matches"))
                .hint("use ROLE/ID, a whole serial, the certificate's file, or service/NAME for all certificates with that name");
        return Ok(Err(found.iter().fold(several, |several, one| several.fact("match", one.describe()))));
    }
    Ok(found.pop().ok_or_else(|| {
        Diagnostic::new(error_code::UNKNOWN_NODE, format!("no node and no certificate is called `{shown}`"))
            .compared(
                "a node's id, ROLE/ID, or a serial: in full, its first 8 digits, or as `certus cert list` shows it",
                shown,
            )
            .hint("certus cert list --all, or --archived NAME if it expired long ago; to keep out an id that is not in the database: certus block add ROLE/ID")
    }))
}

/// Finds the node with this id or identity, for commands that accept only nodes.
pub(crate) fn find_node(
    view: &dyn View,
    name: &str,
) -> Result<Result<Option<Box<NodeRecord>>, Diagnostic>, StoreError> {
    let Some(cluster) = certus_ca::cluster_state(view)? else {
        return Ok(Err(Diagnostic::new(error_code::NOT_FOUNDED, "the cluster is not initialised yet")));
    };
    let mut nodes = match identity(&cluster.name, name) {
        Some(identity) => certus_ca::node(view, &identity)?.into_iter().collect(),
        None => match name.parse::<NodeId>() {
            Ok(id) => certus_ca::find_node(view, &id)?,
            Err(_) => Vec::new(),
        },
    };
    if nodes.len() > 1 {
        let names: Vec<String> =
            nodes.iter().map(|node| format!("{}/{}", node.identity.role, node.identity.id)).collect();
        return Ok(Err(Diagnostic::new(
            error_code::UNKNOWN_NODE,
            format!("`{name}` is the id of several nodes"),
        )
        .fact("nodes", names.join(", "))
        .hint("use ROLE/ID")));
    }
    Ok(Ok(nodes.pop().map(Box::new)))
}

/// Returns the certificates whose serial is or matches `name`: `7c01f0a2`, or `7c01…e9` as in lists.
fn certs(view: &dyn View, name: &str) -> Result<Vec<CertRecord>, StoreError> {
    if let Ok(serial) = name.parse::<Serial>() {
        let whole = certus_ca::certs_by_serial(view, &serial)?;
        if !whole.is_empty() {
            return Ok(whole);
        }
    }
    SerialPart::read(name)
        .map_or_else(|| Ok(Vec::new()), |part| certus_ca::certs_like(view, &part, MATCHES_MAX))
}

/// The maximum number of matches that are read: enough to show that the name is ambiguous.
const MATCHES_MAX: usize = 5;
/// The hexadecimal digits of a whole serial: the cluster's serials have 128 bits.
const SERIAL_DIGITS: usize = 32;

/// Finds the node called `name`; a serial is an error here.
pub(crate) fn node(view: &dyn View, name: &str) -> Result<Result<Box<NodeRecord>, Diagnostic>, StoreError> {
    if let Some(node) = find_node(view, name)?.transpose() {
        return Ok(node);
    }
    Ok(match find(view, name)? {
        Ok(Named::Node(node)) => Ok(node),
        Ok(Named::Cert(cert)) => {
            let message = format!("`{name}` is the serial of a certificate of {}", cert.node.id);
            Err(Diagnostic::new(error_code::UNKNOWN_NODE, message)
                .compared("a node's id, or ROLE/ID", "a serial")
                .hint(format!("certus node info {}/{}", cert.node.role, cert.node.id)))
        }
        Ok(Named::Adopted(cert)) => Err(not_a_node(&cert.name)),
        Ok(Named::Service(_)) => Err(not_a_node(name)),
        Err(unknown) => Err(unknown.hint("certus node list")),
    })
}

/// Returns the error for a certificate of the adopted CA or of a service where a node is needed.
pub(crate) fn not_a_node(name: &str) -> Diagnostic {
    let message = format!("`{name}` is the name of a certificate, not of a node");
    Diagnostic::new(error_code::UNKNOWN_NODE, message)
        .hint("`certus cert info NAME` shows a certificate, and `certus node list` the nodes")
}

/// Returns the issuers that `text` refers to: those of a manager, or those whose key hash begins with `text`.
/// The short form of a hash, `5f1c…a2`, works too.
pub(crate) fn issuers(
    view: &dyn View,
    text: &str,
    now: certus_pki::UnixTime,
) -> Result<Result<Vec<Sha256>, Diagnostic>, StoreError> {
    let issuers = certus_ca::all_issuers(view, now)?;
    let id = text.strip_prefix("manager/").unwrap_or(text);
    let of_manager = issuers
        .iter()
        .filter(|issuer| issuer.manager.as_ref().is_some_and(|manager| manager.id.as_str() == id));
    let mut found: Vec<Sha256> = of_manager.map(|issuer| issuer.key_hash).collect();
    let (begins, ends) = text.split_once('…').unwrap_or((text, ""));
    if found.is_empty() && begins.len() >= HASH_DIGITS_MIN {
        let hashes = issuers.iter().map(|issuer| issuer.key_hash);
        let begins = begins.to_ascii_lowercase();
        found = hashes
            .filter(|hash| {
                let hash = hash.to_string();
                hash.starts_with(&begins) && hash.ends_with(ends)
            })
            .collect();
    }
    if found.is_empty() {
        let shown = shorten(text, 80);
        return Ok(Err(Diagnostic::new(
            error_code::UNKNOWN_CERTIFICATE,
            format!("no intermediate CA is called `{shown}`"),
        )
        .compared("the beginning of an intermediate CA's key hash, or a manager's id", shown)
        .hint("certus cluster status lists the intermediate CAs")));
    }
    Ok(Ok(found))
}

/// The shortest accepted prefix of a key hash. With fewer digits, several issuers of a cluster with nine
/// managers would match by chance.
const HASH_DIGITS_MIN: usize = 4;

pub(crate) fn identity(cluster: &ClusterName, name: &str) -> Option<SpiffeId> {
    if name.starts_with("spiffe://") {
        return name.parse().ok();
    }
    let (role, id) = name.split_once('/')?;
    let role = role.parse::<Role>().ok()?;
    let id = id.parse().ok()?;
    Some(SpiffeId { cluster: cluster.clone(), role, id })
}
