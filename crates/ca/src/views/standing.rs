//! The standing of a certificate owner. The status, listings, ARI, metrics and the effects of events all read it.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::alt_name::is_for;
use certus_pki::defaults::BACKDATE;
use certus_pki::{CertId, Certificate, Reason, Root, Sha256, SpiffeId, UnixTime};
use certus_subjects::apps::{self, CHAIN_ROOTS, ServiceCert, ServiceHolder};
use certus_subjects::issuers::{self, IssuerPurpose, IssuerState, IssuerView};
use certus_subjects::limits::PLAN_TOLERANCE;
use certus_subjects::nodes::{self, CERTS, Holder, HolderKind, NodeRecord, NodeState};
use certus_subjects::roots::{self, RootRotation};
use certus_subjects::rules::{self, AdmissionRule};
use certus_subjects::settings;
use certus_subjects::store::{StoreError, View};
use certus_subjects::suspensions::{self, Credential, Permit};

/// The state of a certificate owner: whether its certificate is accepted, and whether it can and should renew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The verdict of a relying party on the owner's newest certificate.
    pub acceptance: Acceptance,
    /// True if the owner can get another certificate without an operator.
    pub may_renew: bool,
    /// The reason to renew before the usual time.
    pub renew_now: Option<RenewReason>,
    /// How the owner learns that it should renew.
    pub notice: Notice,
    /// True if the owner's chain leads only to a root that no longer signs.
    pub needs_former_root: bool,
    /// True if the issuer of the owner's certificate is retiring, as after the removal of its manager.
    pub issuer_retires: bool,
}

/// The verdict on a certificate by a relying party with the cluster's current roots and CRLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acceptance {
    /// The certificate is accepted.
    Accepted,
    /// The certificate has expired.
    Expired,
    /// The certificate or its node was revoked.
    Revoked(Reason),
    /// The certificate's issuer or its root is no longer trusted.
    Untrusted,
    /// The managers have deleted the certificate's node.
    Forgotten,
}

/// The reason why a certificate owner should renew now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenewReason {
    /// The owner's certificate is not accepted.
    Refused,
    /// The owner's chain does not end at the signing root.
    RootReplaced,
    /// The certificate's issuer is retiring, as after the removal of its manager.
    IssuerRetires,
    /// An operator requested the renewal.
    Requested,
}

/// How a certificate owner learns that it should renew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The managers send the owner a directive.
    Directive,
    /// The owner polls ACME Renewal Information (ARI, RFC 9773), if its client supports ARI.
    RenewalInfo,
    /// The certificate belongs to a manager, which reads the replicated state.
    State,
    /// The managers tell the worker that requested the certificate.
    Parent,
    /// The owner renews when it next uses the certificate.
    AtUse,
    /// The owner cannot be notified.
    None,
}

/// The part of an application's [`Standing`] that depends on its chain alone.
pub(super) struct Chain {
    pub(super) acceptance: Acceptance,
    /// True if a renewal would give a chain to another root.
    is_replaced: bool,
    pub(super) needs_former_root: bool,
}

/// The rows that the standings of all certificate owners depend on.
pub struct Standings<'a> {
    view: &'a dyn View,
    now: UnixTime,
    /// The state of each issuer. For an issuer for applications, also the key identifier of the root that signed it
    /// last.
    issuers: BTreeMap<Sha256, (IssuerState, Vec<u8>)>,
    /// For each issuer for applications that an earlier version re-signed: the time of that signature, and the time at
    /// which the issuer was added. Those versions did not record the chains that applications present.
    signed_again: BTreeMap<Sha256, (UnixTime, UnixTime)>,
    /// `None` if the root was never replaced.
    roots: Option<Roots>,
    /// The issuers for nodes that the new root of an unfinished rotation has not signed. A restore had lost them.
    unsigned: BTreeSet<Sha256>,
    /// The issuers whose CRLs need no particular manager.
    shared: BTreeSet<Sha256>,
}

/// The roots of a cluster that has replaced its root, by key identifier.
struct Roots {
    signing: Vec<u8>,
    /// The time at which the signing root was created.
    signing_since: UnixTime,
    /// The previous root of an unfinished rotation.
    replaced: Option<Vec<u8>>,
    /// True while chains stay below the previous root, so that a renewal would change nothing.
    is_held: bool,
    /// True if the signing root's key is offline.
    is_offline: bool,
    /// The roots that a trusted root has cross-signed, such as an undone root.
    cross_signed: Vec<Vec<u8>>,
}

impl<'a> Standings<'a> {
    /// Reads the issuers and the roots.
    pub fn read(view: &'a dyn View, now: UnixTime) -> Result<Standings<'a>, StoreError> {
        let mut issuers = BTreeMap::new();
        let mut signed_again = BTreeMap::new();
        let (mut unsigned, mut shared) = (BTreeSet::new(), BTreeSet::new());
        let rotation = roots::root_rotation(view)?;
        for issuer in issuers::all_issuers(view, now)? {
            if rotation.as_ref().is_some_and(|rotation| is_unsigned(&issuer, rotation)) {
                unsigned.insert(issuer.key_hash);
            }
            shared.extend(issuer.is_shared.then_some(issuer.key_hash));
            let is_needed = issuer.purpose == IssuerPurpose::Services && issuer.not_after >= now;
            let certificate = is_needed.then(|| Certificate::from_der(&issuer.der).ok()).flatten();
            if let Some(signed_at) =
                certificate.as_ref().map(|certificate| certificate.not_before.plus(BACKDATE))
                && issuer.added_at < signed_at
                && issuers::further_certs(view, &issuer.key_hash)?.is_empty()
            {
                signed_again.insert(issuer.key_hash, (signed_at, issuer.added_at));
            }
            let root_id = certificate.and_then(|certificate| certificate.authority_key_id);
            issuers.insert(issuer.key_hash, (issuer.state, root_id.unwrap_or_default()));
        }
        let is_held = roots::held_root(view, now)?.is_some();
        let is_offline = roots::signing_root(view)?.is_some_and(|root| root.is_offline());
        let roots = rotation.map(|rotation| {
            let trusted = &rotation.trusted;
            let key_id = |key: Sha256| {
                trusted.roots.iter().find(|root| root.key_hash() == key).map(|root| root.key_id().to_vec())
            };
            let is_below_trusted = |ca: &&Certificate| {
                let signer = ca.authority_key_id.as_deref();
                ca.path_len != Some(0) && trusted.roots.iter().any(|root| signer == Some(root.key_id()))
            };
            let signing = trusted.roots.iter().find(|root| root.key_hash() == rotation.signing);
            Roots {
                signing: key_id(rotation.signing).unwrap_or_default(),
                signing_since: signing.map_or(rotation.began_at, |root| {
                    // The validity of a later root is backdated to the creation of the cluster.
                    let by_expiry =
                        root.not_after().minus(certus_pki::defaults::ROOT_LIFETIME).min(rotation.began_at);
                    root.not_before().plus(BACKDATE).max(by_expiry)
                }),
                replaced: rotation.replaced.and_then(key_id),
                is_held,
                is_offline,
                cross_signed: trusted
                    .intermediates
                    .iter()
                    .filter(is_below_trusted)
                    .map(Certificate::key_id)
                    .collect(),
            }
        });
        Ok(Standings { view, now, issuers, signed_again, roots, unsigned, shared })
    }

    /// Returns the active nodes whose certificates chain only to the previous root.
    pub(super) fn nodes_below_former_root(&self) -> Result<Vec<Holder>, StoreError> {
        let mut found = Vec::new();
        if self.unsigned.is_empty() {
            return Ok(found);
        }
        for holder in nodes::holders(self.view, self.now)? {
            if matches!(&holder, Holder::Node(_, node) if self.unsigned.contains(&node.newest.issuer))
                && self.of(&holder)?.acceptance == Acceptance::Accepted
            {
                found.push(holder);
            }
        }
        Ok(found)
    }

    /// Returns the standing of `holder`.
    pub fn of(&self, holder: &Holder) -> Result<Standing, StoreError> {
        let notice = match holder.kind() {
            HolderKind::Worker | HolderKind::Pod | HolderKind::Manager => Notice::Directive,
            HolderKind::Operator | HolderKind::JoiningManager => Notice::AtUse,
            HolderKind::Service => Notice::RenewalInfo,
            HolderKind::ManagerPort => Notice::State,
            HolderKind::Program | HolderKind::Workload => Notice::Parent,
            HolderKind::PodCertificate | HolderKind::Manual | HolderKind::Adopted => Notice::None,
        };
        match holder {
            Holder::Node(_, node) => self.of_node(node, notice),
            Holder::Service(cert) => self.of_service(cert, notice),
            Holder::Adopted(cert) => {
                let acceptance = match roots::adopted_cert(self.view, &cert.cert)? {
                    Some(cert) => self.acceptance(cert.revoked, cert.not_after, true),
                    None => Acceptance::Untrusted,
                };
                Ok(Standing {
                    acceptance,
                    may_renew: false,
                    renew_now: None,
                    notice,
                    needs_former_root: false,
                    issuer_retires: false,
                })
            }
        }
    }

    /// Returns true if the certificates of this issuer are accepted.
    pub fn trusts(&self, issuer: &Sha256) -> bool {
        self.issuer(issuer).0.is_trusted()
    }

    /// Returns true if this issuer for applications signs, and the chains that it gives out lead to the signing root.
    pub(super) fn is_in_order(&self, issuer: &Sha256) -> Result<bool, StoreError> {
        let (state, root) = self.issuer(issuer);
        Ok(state == IssuerState::Signing
            && self
                .roots
                .as_ref()
                .is_none_or(|roots| root == roots.signing && !self.signed_again.contains_key(issuer))
            && issuers::above_undone(self.view, root)?.is_none())
    }

    /// Returns the standing of a node. A node's certificate stays valid under every root that signs its issuer.
    fn of_node(&self, node: &NodeRecord, notice: Notice) -> Result<Standing, StoreError> {
        let newest = CERTS.at(node.newest).required(self.view)?;
        let issuer = self.issuer(&newest.cert.issuer).0;
        let acceptance = match node.state {
            NodeState::Revoked { .. } if nodes::is_forgotten(self.view, &node.identity)? => {
                Acceptance::Forgotten
            }
            NodeState::Revoked { reason, .. } => Acceptance::Revoked(reason),
            NodeState::Active => self.acceptance(newest.revoked, newest.not_after, issuer.is_trusted()),
        };
        let may_renew = match acceptance {
            Acceptance::Accepted | Acceptance::Untrusted => true,
            Acceptance::Expired => {
                let window = settings::recovery_window(self.view, node.identity.role)?;
                window.is_none_or(|window| self.now <= newest.not_after.plus(window))
            }
            Acceptance::Revoked(_) | Acceptance::Forgotten => false,
        };
        let rule = rules::admission(self.view, &node.identity)?.and_then(|admission| admission.rule);
        let permit = rule.map(|rule| {
            suspensions::permits(self.view, Credential::Admission(AdmissionRule::id_of(&rule)), self.now)
        });
        let may_renew = may_renew && permit.transpose()?.is_none_or(|permit| permit == Permit::Open);
        let renew_now = renew_reason(acceptance, issuer, false, false).filter(|_| may_renew);
        Ok(Standing {
            acceptance,
            may_renew,
            renew_now,
            notice,
            needs_former_root: self.unsigned.contains(&newest.cert.issuer),
            issuer_retires: matches!(issuer, IssuerState::Retiring { .. }),
        })
    }

    /// Judges the chain that an application got with its certificate, and still presents.
    pub(super) fn chain_of(&self, cert: &ServiceCert) -> Result<Chain, StoreError> {
        let (issuer, issuer_root) = self.issuer(&cert.cert.issuer);
        let mut has_root = true;
        let mut is_replaced = false;
        let mut needs_former_root = false;
        if let Some(roots) = &self.roots {
            let recorded = CHAIN_ROOTS.at(cert.cert).get(self.view)?;
            let is_before_new_root =
                self.signed_again.get(&cert.cert.issuer).is_some_and(|(signed_at, added_at)| {
                    cert.issued_at <= *signed_at && *added_at <= roots.signing_since
                });
            let root = match &recorded {
                Some(recorded) => Some(&recorded.root_id[..]),
                None if issuer_root == roots.signing && is_before_new_root => roots.replaced.as_deref(),
                None => Some(issuer_root),
            };
            is_replaced =
                root != Some(&roots.signing[..]) && !(roots.is_held && root == roots.replaced.as_deref());
            // A chain through an undone root continues to the root that cross-signed it.
            let above = root.map(|root| issuers::above_undone(self.view, root)).transpose()?.flatten();
            // Until the issuer is signed again, a renewal would give the same chain.
            is_replaced &= !(above.is_some()
                && root == Some(issuer_root)
                && issuer == IssuerState::Signing
                && (roots.is_offline || roots.is_held));
            let root = above.as_deref().or(root);
            needs_former_root = root != Some(&roots.signing[..])
                && !roots.cross_signed.iter().any(|signed| root == Some(&signed[..]));
            let is_trusted = root.is_some() && root == roots.replaced.as_deref();
            needs_former_root |= is_trusted;
            has_root = !needs_former_root || is_trusted;
        }
        let acceptance = self.acceptance(cert.revoked, cert.not_after, issuer.is_trusted() && has_root);
        Ok(Chain { acceptance, is_replaced, needs_former_root })
    }

    /// Returns the standing of an application's certificate.
    fn of_service(&self, cert: &ServiceCert, notice: Notice) -> Result<Standing, StoreError> {
        let Chain { acceptance, is_replaced, needs_former_root } = self.chain_of(cert)?;
        let issuer = self.issuer(&cert.cert.issuer).0;
        let may_renew = match &cert.holder {
            ServiceHolder::Account { account, .. } => {
                suspensions::permits(self.view, Credential::Account(*account), self.now)? == Permit::Open
            }
            ServiceHolder::Program { node, .. } => apps::active_parent(self.view, node)?.is_some(),
            ServiceHolder::Workload { node, workload } => {
                apps::active_parent(self.view, node)?.is_some()
                    && apps::workload_permit(self.view, workload, &node.id)? == Permit::Open
            }
            ServiceHolder::Manager(_) | ServiceHolder::Pod { .. } | ServiceHolder::Manual { .. } => true,
        };
        // Nobody has to replace a manually issued certificate whose issuer and CRL outlast it.
        let is_outlasted = matches!(cert.holder, ServiceHolder::Manual { .. })
            && self.shared.contains(&cert.cert.issuer)
            && matches!(issuer, IssuerState::Retiring { until } if cert.not_after <= until);
        let issuer = if is_outlasted { IssuerState::Signing } else { issuer };
        let renew_now = renew_reason(acceptance, issuer, is_replaced, cert.renewal_requested_at.is_some());
        Ok(Standing {
            acceptance,
            may_renew,
            renew_now,
            notice,
            needs_former_root,
            issuer_retires: matches!(issuer, IssuerState::Retiring { .. }),
        })
    }

    fn issuer(&self, key_hash: &Sha256) -> (IssuerState, &[u8]) {
        self.issuers.get(key_hash).map_or((IssuerState::Distrusted, &[]), |(state, root)| (*state, root))
    }

    fn acceptance(
        &self,
        revoked: Option<(UnixTime, Reason)>,
        not_after: UnixTime,
        is_trusted: bool,
    ) -> Acceptance {
        match revoked {
            Some((_, reason)) => Acceptance::Revoked(reason),
            None if not_after < self.now => Acceptance::Expired,
            None if is_trusted => Acceptance::Accepted,
            None => Acceptance::Untrusted,
        }
    }
}

/// Returns the standing of `holder` at `now`.
pub fn standing(view: &dyn View, holder: &Holder, now: UnixTime) -> Result<Standing, StoreError> {
    Standings::read(view, now)?.of(holder)
}

/// Returns the certificates in `kept`, which `worker` holds for applications and workloads, that it should renew now.
/// These include certificates that the database does not attribute to the worker, as after a restore.
pub fn dependents_to_renew(
    view: &dyn View,
    worker: &SpiffeId,
    kept: &[CertId],
    now: UnixTime,
) -> Result<Vec<CertId>, StoreError> {
    let standings = Standings::read(view, now)?;
    let own_names = nodes::node(view, worker)?.map(|record| record.sans).unwrap_or_default();
    let end = apps::dependents_end(view, worker, now)?;
    let mut due = Vec::new();
    for id in kept {
        let is_due = match apps::service_cert(view, id)?.filter(|cert| cert.holder.parent() == Some(worker)) {
            // The renewal will be refused, which makes the status name the application.
            Some(cert) if cert.names.iter().any(|name| !is_for(&own_names, name)) => true,
            // An earlier version has issued this certificate.
            Some(cert) if end.is_some_and(|end| cert.not_after > end.plus(PLAN_TOLERANCE)) => true,
            Some(cert) => standings.of(&Holder::Service(cert))?.renew_now.is_some(),
            None => true,
        };
        due.extend(is_due.then_some(*id));
    }
    Ok(due)
}

/// Returns true for an issuer for nodes that was recorded during `rotation`, with a certificate from another root.
fn is_unsigned(issuer: &IssuerView, rotation: &RootRotation) -> bool {
    let trusted = &rotation.trusted;
    let signing = trusted.roots.iter().find(|root| root.key_hash() == rotation.signing);
    rotation.replaced.is_some()
        && issuer.purpose == IssuerPurpose::Nodes
        && matches!(issuer.state, IssuerState::Retiring { .. })
        && trusted.intermediates.iter().all(|ca| ca.key_hash() != issuer.key_hash)
        && Certificate::from_der(&issuer.der)
            .is_ok_and(|ca| ca.authority_key_id.as_deref() != signing.map(Root::key_id))
}

/// Returns the most urgent reason to renew.
fn renew_reason(
    acceptance: Acceptance,
    issuer: IssuerState,
    is_root_replaced: bool,
    is_requested: bool,
) -> Option<RenewReason> {
    match issuer {
        _ if acceptance != Acceptance::Accepted => Some(RenewReason::Refused),
        _ if is_root_replaced => Some(RenewReason::RootReplaced),
        IssuerState::Retiring { .. } => Some(RenewReason::IssuerRetires),
        _ => is_requested.then_some(RenewReason::Requested),
    }
}
