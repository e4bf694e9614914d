//! Checks what nodes present after a restore: certificates and issuers that are not in the database.

use certus_pki::defaults::BACKDATE;
use certus_pki::verify::CHAIN_MAX;
use certus_pki::{
    CertId, Certificate, Feature, Issuer, IssuerRef, KeptTrust, Reason, Revocation, Role, SpiffeId, UnixTime,
};
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::cluster::replay;
use certus_subjects::decision::{Abort, Refusal, RuleRefusal, initialised_cluster, separate_refusal};
use certus_subjects::issuers::{self, IssuerPurpose, IssuerView};
use certus_subjects::journal::{self, CertOrigin, Receipt, unconfirmed};
use certus_subjects::nodes::{self, IssueReason, NodeRecord, NodeState, check_key_not_revoked};
use certus_subjects::store::{StoreError, View};
use certus_subjects::{apps, roots, rules};

use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;

/// A valid certificate of the cluster that is neither recorded nor revoked.
pub(crate) struct VerifiedUnrecorded {
    pub(crate) cert: CertId,
    pub(crate) leaf: Certificate,
    /// The certificate's node; `None` if the certificate has no node identity.
    pub(crate) node: Option<SpiffeId>,
    /// The certificate's issuer, if the issuer is not in the database either.
    pub(crate) new_issuer: Option<Certificate>,
}

/// Checks whether [`RecordChain`](crate::command::life_cycle::LifeCycleCommand::RecordChain) would record `chain` at `at`.
pub fn check_chain(
    view: &dyn View,
    at: UnixTime,
    chain: &[Vec<u8>],
) -> Result<Result<(), Refusal>, StoreError> {
    separate_refusal(recordable(view, at, chain).map(drop))
}

/// Returns the command that follows the report of a compromised manager, if nodes accept issuers that are
/// not in the database.
///
/// Such an issuer may be that manager's, and nodes would accept it until it expires. A false report distrusts no known issuer.
pub fn distrust_unknown(
    view: &dyn View,
    at: UnixTime,
    accepted: Vec<IssuerRef>,
    by: &SpiffeId,
) -> Result<Option<Command>, StoreError> {
    let distrusted = unconfirmed(view, at, &KeptTrust::default().with_accepted(accepted))?.accepted;
    let revocations = Vec::new();
    let by = by.clone();
    Ok((!distrusted.is_empty()).then(|| LifeCycleCommand::ConfirmKept { revocations, distrusted, by }.into()))
}

/// Verifies a chain that begins with its leaf. The chain may omit an issuer that is in the database.
///
/// Checks signatures only, and no profile: a replica of any later version must decide the same (I2).
pub(crate) fn unrecorded(
    view: &dyn View,
    at: UnixTime,
    chain: &[Vec<u8>],
) -> Result<VerifiedUnrecorded, Abort> {
    let parse = |der: &Vec<u8>| {
        Certificate::from_der(der).map_err(|error| Refusal::mismatch("chain", "certificates", error))
    };
    let chain = chain.iter().take(CHAIN_MAX).map(parse).collect::<Result<Vec<_>, _>>()?;
    let Some((leaf, above)) = chain.split_first().filter(|(leaf, _)| !leaf.is_ca) else {
        return Err(Refusal::mismatch("first certificate", "a leaf", "none, or a CA").into());
    };
    if leaf.not_after < at {
        return Err(Refusal::mismatch(
            "certificate",
            "a valid one",
            format!("one that expired {}", leaf.not_after),
        )
        .into());
    }
    let is_named = |issuer: &IssuerView| leaf.authority_key_id.as_deref() == Some(issuer.key_hash.key_id());
    let known = issuers::all_issuers(view, at)?.into_iter().find(is_named);
    let issuer = match &known {
        Some(known) => Some(parse(&known.der)?),
        None => {
            let roots = roots::all_roots(view)?.into_iter().filter(|root| root.active);
            let roots = roots.map(|root| parse(&root.der)).collect::<Result<Vec<_>, _>>()?;
            let is_issuer = |ca: &&Certificate| {
                ca.path_len == Some(0) && leaf.verify_signed_by(ca) && leads_to(&roots, ca, above)
            };
            above.iter().find(is_issuer).cloned()
        }
    };
    let Some(issuer) = issuer.filter(|issuer| leaf.verify_signed_by(issuer)) else {
        let actual = format!("a certificate of {}", leaf.issuer);
        return Err(Refusal::mismatch("chain", "one that leads to the cluster's root", actual).into());
    };
    let cert = CertId { issuer: issuer.key_hash(), serial: leaf.serial };
    let is_distrusted = match &known {
        Some(known) => !known.state.is_trusted(),
        None => issuers::unrecorded_distrusted(view, at)?.iter().any(|ended| ended.key_hash == cert.issuer),
    };
    if is_distrusted {
        return Err(Refusal::IssuerNotActive { actual: cert.issuer.short() }.into());
    }
    let what = format!("certificate {}", cert.serial);
    if let Some(Revocation { at: since, reason, .. }) = nodes::revocation(view, &cert)? {
        return Err(Refusal::AlreadyRevoked { what, since, reason }.into());
    }
    if nodes::cert(view, &cert)?.is_some() || apps::service_cert(view, &cert)?.is_some() {
        return Err(Refusal::AlreadyExists { what }.into());
    }
    let is_for_nodes = match &known {
        Some(known) => known.purpose == IssuerPurpose::Nodes,
        None => Issuer::from_der(&issuer.der).is_ok_and(|issuer| !issuer.is_for_services()),
    };
    let cluster = initialised_cluster(view)?.name;
    let node = leaf.identity().ok().filter(|node| is_for_nodes && node.cluster == cluster);
    Ok(VerifiedUnrecorded { cert, leaf: leaf.clone(), node, new_issuer: known.is_none().then_some(issuer) })
}

/// Returns true if `ca` chains to one of `roots`, directly or through `others`.
fn leads_to(roots: &[Certificate], ca: &Certificate, others: &[Certificate]) -> bool {
    let mut reached: Vec<&Certificate> = roots.iter().collect();
    let mut next = 0;
    while let Some(signer) = reached.get(next).copied() {
        if ca.is_ca && ca.verify_signed_by(signer) {
            return true;
        }
        for other in others.iter().filter(|other| other.is_ca && other.path_len != Some(0)) {
            if !reached.iter().any(|known| known.der == other.der) && other.verify_signed_by(signer) {
                reached.push(other);
            }
        }
        next += 1;
    }
    false
}

/// Refuses a certificate whose key a command has revoked or replaced. Refuses one of unknown origin with less than the
/// cluster's lifetime: a rule or a token has set that limit, and recording the certificate would lift it. Refuses one
/// without a receipt if it may come from a token whose nodes were revoked.
fn check_origin(view: &dyn View, node: &SpiffeId, found: &VerifiedUnrecorded) -> Result<(), Abort> {
    if journal::head(view)?.is_none() {
        return Ok(());
    }
    let cluster = initialised_cluster(view)?;
    let issued_at = found.leaf.not_before.plus(BACKDATE);
    // A certificate is planned a moment before its command.
    let receipt = journal::recorded_receipt(view, node, &found.cert)?;
    let recorded_at = receipt.as_ref().map_or(issued_at, |receipt| receipt.issued_at);
    if let Some((since, reason)) = journal::past_withdrawal(view, node, recorded_at)? {
        return Err(Refusal::AlreadyRevoked { what: node.to_string(), since, reason }.into());
    }
    if receipt.is_none()
        && let Some(token) = journal::possible_revoked_token(view, node, issued_at)?
    {
        return Err(RuleRefusal::HoldersRevoked { node: node.clone(), token }.into());
    }
    let is_short = found.leaf.not_after < issued_at.plus(cluster.lifetime_of(node.role));
    if is_short && !journal::is_origin_known(view, node, &found.cert)? {
        return Err(RuleRefusal::OriginUnknown { node: node.clone() }.into());
    }
    Ok(())
}

/// Checks that a chain may become the newest certificate of its node. Returns it with that node and the node's record.
pub(super) fn recordable(
    view: &dyn View,
    at: UnixTime,
    chain: &[Vec<u8>],
) -> Result<(VerifiedUnrecorded, SpiffeId, Option<NodeRecord>), Abort> {
    let found = unrecorded(view, at, chain)?;
    let Some(node) = found.node.clone().filter(|node| node.role != Role::Manager) else {
        return Err(
            Refusal::mismatch("certificate", "that of a worker or an operator", &found.leaf.subject).into()
        );
    };
    check_key_not_revoked(view, &node, &found.leaf.public_key)?;
    let issued_at = found.leaf.not_before.plus(BACKDATE);
    check_origin(view, &node, &found)?;
    let admission = match journal::recorded_receipt(view, &node, &found.cert)? {
        Some(Receipt { origin: CertOrigin::Rule(admission), .. }) => Some(admission),
        _ => rules::admission(view, &node)?,
    };
    let subject = admission.map(|admission| admission.subject);
    if let Some(Receipt { origin: CertOrigin::Rule(own), .. }) =
        journal::recorded_receipt(view, &node, &found.cert)?
        && blocks::has_lost_id(view, &node, &own.subject)?
    {
        return Err(RuleRefusal::OfAnother { node }.into());
    }
    for block in blocks::blocks_on(view, &node, subject.as_ref().map(|subject| (subject, false)))? {
        // A certificate that is newer than the block of its id shows that the block was removed after the backup.
        if block.at >= issued_at || block.target != BlockTarget::Id(node.clone()) {
            return Err(Refusal::AlreadyRevoked {
                what: node.to_string(),
                since: block.at,
                reason: block.reason,
            }
            .into());
        }
    }
    let Some(record) = nodes::node(view, &node)? else { return Ok((found, node, None)) };
    if let NodeState::Revoked { at: since, reason } = record.state
        && since >= issued_at
    {
        return Err(Refusal::AlreadyRevoked { what: node.to_string(), since, reason }.into());
    }
    // An approval does not take an id away from a newer key.
    let newest = nodes::cert(view, &record.newest)?;
    let is_later =
        |der: &[u8]| Certificate::from_der(der).is_ok_and(|newest| newest.not_before > found.leaf.not_before);
    // An operator's key may have been replaced after the backup. The old key renews until an admin records the new key.
    let is_renewal = node.role == Role::Client
        && replay::has(view, Feature::Journal)?
        && rules::admission(view, &node)?.is_none()
        && record.admitted_at < issued_at
        && nodes::live_certs(view, &node, at)?
            .iter()
            .all(|cert| cert.how == IssueReason::Renewed || !is_later(&cert.der))
        && nodes::revocation(view, &record.newest)?.is_none_or(|ended| ended.reason == Reason::Superseded);
    // A subject that had lost the id may have joined again before the journal was recovered.
    let holder = rules::admission(view, &node)?;
    let has_lost_it = holder.map_or(Ok(false), |holder| blocks::has_lost_id(view, &node, &holder.subject))?;
    if let Some(newest) = newest.filter(|newest| is_later(&newest.der) && !is_renewal && !has_lost_it) {
        return Err(Refusal::IdInUse { node, since: newest.issued_at, key: newest.key_hash }.into());
    }
    Ok((found, node, Some(record)))
}
