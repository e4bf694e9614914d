//! Grants temporary access, and ends it: finds whom an admin means, and says where the change has no effect.

use std::collections::BTreeSet;

use certus_ca::access::{self, AccessGrant, NewGrant};
use certus_ca::store::{StoreError, View};
use certus_ca::{LifeCycleCommand, Reply};
use certus_client::view::format::{named, short_node};
use certus_pki::escape::shorten;
use certus_pki::{
    AccessRule, AccessTarget, Allow, ClusterName, Diagnostic, Lifetime, Role, SpiffeId, UnixTime, error_code,
};
use certus_wire::access::rule_to_wire;
use certus_wire::traffic::condition_from_wire;
use certus_wire::{epoch_to_wire, parsed, v1};
use tonic::Status;
use tracing::info;

use super::{Cluster, callers, logins};
use crate::api::cluster::unexpected_reply;
use crate::api::{refuse, resolve_name};

impl Cluster {
    pub(in crate::api::cluster) async fn change_grants(
        &self,
        request: &v1::GrantAccessRequest,
        by: SpiffeId,
    ) -> Result<v1::GrantAccessReply, Status> {
        let (state, cluster) = (&self.context.state, &self.context.identity.cluster);
        if state.read(|view| access::is_withheld(view))? {
            let why = Diagnostic::new(
                error_code::CONFIGURATION,
                "since a restore, workers keep their own rules and grants",
            );
            return Err(refuse(why.hint("`certus apply FILE` replaces the rules, and ends all grants")));
        }
        let from = state.scan(|view| callers_named(view, cluster, request.from.trim()))?.map_err(refuse)?;
        let is_for_all = request.to.is_empty() && request.lifetime_secs.is_none();
        let to = (!is_for_all).then(|| parsed::<AccessTarget>("to", &request.to)).transpose()?;
        let (command, grants) = match request.lifetime_secs.map(Lifetime::from_secs).zip(to.clone()) {
            Some((lifetime, to)) => {
                let grant = NewGrant { to, from: from.clone(), lifetime, reason: request.reason.clone() };
                (LifeCycleCommand::GrantAccess { grant, by: by.clone() }, Vec::new())
            }
            None => {
                let ended = self.grants_for(&from, |of| access::is_covered(of, to.as_ref()))?;
                (LifeCycleCommand::RevokeAccess { from: from.clone(), to: to.clone(), by: by.clone() }, ended)
            }
        };
        let services = BTreeSet::from_iter(
            to.iter().chain(grants.iter().map(|grant| &grant.to)).map(|to| to.service.to_string()),
        );
        let mut notes = Vec::new();
        let mut listeners = self.listeners(services.into_iter().collect(), false, &mut notes).await;
        listeners.retain(|listener| !listener.service.is_empty());
        if let LifeCycleCommand::GrantAccess { grant, .. } = &command {
            notes.extend(state.scan(|view| doubts(view, grant, &listeners))?.map_err(refuse)?);
            let earlier = self.grants_for(&from, |of| *of == grant.to)?;
            notes
                .extend(earlier.iter().map(|earlier| format!("it replaces a grant until {}", earlier.until)));
        } else if grants.is_empty() {
            let to = to.map(|to| format!(" to service:{to}")).unwrap_or_default();
            let why = Diagnostic::new(error_code::UNKNOWN_RULE, format!("{from} has no grant{to}"));
            return Err(refuse(
                why.hint("certus access list shows the grants; `certus apply` removes the other rules"),
            ));
        }
        let Reply::Done { revision } = self.propose(&command.into()).await? else {
            return Err(unexpected_reply());
        };
        info!(%by, %from, to = request.to, lifetime_secs = request.lifetime_secs, "an access grant was changed");
        let grants =
            if grants.is_empty() { self.grants_for(&from, |of| Some(of) == to.as_ref())? } else { grants };
        for grant in &grants {
            notes.extend(state.scan(|view| other_access(view, cluster, grant, &listeners, state.now()))?);
        }
        let (epoch, grants) =
            (Some(epoch_to_wire(self.epoch_at(revision))), grants.iter().map(to_wire).collect());
        Ok(v1::GrantAccessReply { epoch, grants, notes })
    }

    fn grants_for(
        &self,
        from: &Allow,
        is_wanted: impl Fn(&AccessTarget) -> bool,
    ) -> Result<Vec<AccessGrant>, Status> {
        let mut grants = self.context.state.read(|view| access::all_grants(view))?;
        let now = self.context.state.now();
        grants.retain(|grant| grant.from == *from && now < grant.until && is_wanted(&grant.to));
        Ok(grants)
    }
}

pub(super) fn to_wire(grant: &AccessGrant) -> v1::AccessGrant {
    let rule = Some(rule_to_wire((&grant.to, &grant.rule())));
    v1::AccessGrant { rule, reason: grant.reason.clone(), by: grant.by.to_string() }
}

/// Returns the condition for what an admin has typed.
fn callers_named(
    view: &dyn View,
    cluster: &ClusterName,
    typed: &str,
) -> Result<Result<Allow, Diagnostic>, StoreError> {
    if typed.contains(':') {
        let condition = typed.parse::<Allow>().map_err(|error| error.to_string());
        let condition = condition.and_then(|from| AccessRule::fault_of(&from).map_or(Ok(from), Err));
        return Ok(condition.map_err(|why| Diagnostic::new(error_code::BAD_NAME, why)));
    }
    let (found, similar) = match resolve_name::identity(cluster, typed) {
        Some(node) => (vec![node], Vec::new()),
        None if certus_ca::is_address(typed) => ids_of_address(view, cluster, typed)?,
        None => {
            let clients =
                certus_ca::active_of_role(view, Role::Client)?.into_iter().map(|client| client.identity);
            let similar = clients.filter(|client| client.id.as_str().starts_with(&format!("{typed}-")));
            (resolve_name::ever_known(view, typed)?, similar.collect())
        }
    };
    let typed = shorten(typed, 80);
    let (message, candidates) = match &found[..] {
        [only] => return Ok(Ok(only.clone().into())),
        [] if typed.contains('@') => (format!("no id belongs to the verified address {typed}"), similar),
        [] => (format!("nobody has the id `{typed}`"), similar),
        _ => (format!("`{typed}` stands for several ids"), found),
    };
    let why = Diagnostic::new(error_code::UNKNOWN_NODE, message)
        .hint("give the e-mail address of a person with single sign-on, client/ID from `certus cluster operators`, or group:NAME");
    Ok(Err(candidates
        .iter()
        .take(5)
        .fold(why, |why, node| why.fact("perhaps", format!("{}/{}", node.role, node.id)))))
}

/// Returns the ids that join rules derive from `address`, which the provider has verified, and the other ids that have logged
/// in with it. Those may have chosen the address themselves.
fn ids_of_address(
    view: &dyn View,
    cluster: &ClusterName,
    address: &str,
) -> Result<(Vec<SpiffeId>, Vec<SpiffeId>), StoreError> {
    let rules = certus_ca::admission_rules(view)?.into_iter().map(|record| record.rule);
    let patterns = rules.filter(|rule| rule.login.is_some()).filter_map(|rule| rule.id);
    let known = certus_ca::clients_with_address(view, address)?;
    let spellings =
        [address.to_owned(), if known.is_empty() { address.to_owned() } else { address.to_lowercase() }];
    let ids = patterns
        .flat_map(|pattern| spellings.clone().map(|address| certus_ca::id_for_address(&pattern, &address)));
    let derived = BTreeSet::from_iter(ids.flatten().map(|id| SpiffeId {
        cluster: cluster.clone(),
        role: Role::Client,
        id,
    }));
    Ok(match known.is_empty() {
        true => (derived.into_iter().collect(), known),
        false => known.into_iter().partition(|client| derived.contains(client)),
    })
}

/// Returns notes on where a new grant has no effect, or an error if it can have none.
fn doubts(
    view: &dyn View,
    NewGrant { to, from, .. }: &NewGrant,
    listeners: &[v1::ListenerUse],
) -> Result<Result<Vec<String>, Diagnostic>, StoreError> {
    if let Some(fault) = to.account.as_ref().and_then(|_| AccessRule::fault_for_account(from)) {
        return Ok(Err(Diagnostic::new(error_code::CONFIGURATION, fault)));
    }
    let of_target = listeners.iter().filter(|listener| listener.service == to.to_string());
    let (following, own): (Vec<_>, Vec<_>) = of_target.partition(|listener| listener.follows_rules);
    let own = Vec::from_iter(own.iter().flat_map(|listener| &listener.nodes).map(|node| short_node(node)));
    let mut notes = Vec::from_iter(logins::without_host(to, listeners));
    match (following.is_empty(), own.is_empty()) {
        (true, false) => {
            let message =
                format!("a grant would have no effect: the listeners of service:{to} have their own `allow`");
            let why = Diagnostic::new(error_code::CONFIGURATION, message).fact("workers", named(&own));
            return Ok(Err(
                why.hint("move their `allow` into the cluster's rules: certus access suggest --help")
            ));
        }
        (true, true)
            if !certus_ca::active_of_role(view, Role::Worker)?
                .iter()
                .any(|worker| to.service.is_in(&worker.sans)) =>
        {
            let why = Diagnostic::new(
                error_code::NO_REPLICA,
                format!("no worker is a member of service:{}", to.service),
            );
            return Ok(Err(why.hint("name a service, not a worker: `certus service list` has them, and `certus node info ID` has those of a worker")));
        }
        (false, false) => {
            notes.push(format!("the replicas with their own `allow` ignore the grant: {}", named(&own)))
        }
        (_, true) => {}
    }
    if let Allow::Group(group, ..) = from
        && !certus_ca::active_of_role(view, Role::Client)?.iter().any(|client| group.is_in(&client.sans))
    {
        notes.push(format!("nobody with the group {group} is logged in; check the spelling"));
    }
    if let Ok(node) = from.to_string().parse::<SpiffeId>() {
        let subject = certus_ca::admission(view, &node)?.map(|admission| admission.subject);
        let blocks = certus_ca::blocks_on(view, &node, subject.as_ref().map(|subject| (subject, true)))?;
        if !blocks.is_empty() {
            notes.push(format!("{} is blocked, and cannot use the grant: certus block list", node.id));
        } else if certus_ca::last_cert_of(view, &node)?.is_none() {
            notes.push(format!(
                "{} has never logged in; check the spelling, and upper and lower case",
                node.id
            ));
        }
    }
    Ok(Ok(notes))
}

/// Returns a note if something else than `grant` admits its callers to the service.
fn other_access(
    view: &dyn View,
    cluster: &ClusterName,
    grant: &AccessGrant,
    listeners: &[v1::ListenerUse],
    now: UnixTime,
) -> Result<Option<String>, StoreError> {
    let AccessGrant { to, from, .. } = grant;
    let caller = callers::find(view, cluster, &from.to_string(), now)?;
    let rules = access::enforced(view, std::slice::from_ref(&to.service))?;
    let rules = rules.of(to).iter().filter(|rule| rule.is_valid_at(now) && **rule != grant.rule());
    let own =
        listeners.iter().filter(|listener| listener.service == to.to_string() && !listener.follows_rules);
    let mut others = rules
        .map(|rule| rule.from.clone())
        .chain(own.filter_map(|own| condition_from_wire(own.allow.as_ref()?)));
    let other = others
        .find(|other| other == from || caller.as_ref().is_some_and(|caller| caller.matches(other, cluster)));
    Ok(other.map(|other| format!("the rule `{other}` admits them to service:{to} too")))
}
