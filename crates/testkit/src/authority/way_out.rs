//! The commands by which a node joins after the last fault, whatever the clocks have written.

use certus_ca::limits::PLAN_TOLERANCE;
use certus_ca::store::View;
use certus_ca::{Command, IssueDecision, JoinRequest, LifeCycleCommand, plan_join};
use certus_pki::verify::verify_peer;
use certus_pki::{Certificate, Crl, Issuer, NodeSubject, PrivateKey, Purpose, Role, Signer, UnixTime};

use super::{Authority, active_issuers, key, secret, serial, unreadable};
use crate::rng::SeededRng;
use crate::sim::Workload;
use crate::sim::{Broken, Invariant};

const LAST: &str = "last";

impl Authority {
    pub(super) fn next_toward_join(
        &mut self,
        rng: &mut SeededRng,
        known: &dyn View,
        now: UnixTime,
        log_time: UnixTime,
    ) -> Result<Option<Command>, Broken> {
        let node = self.identity(Role::Worker, LAST.parse().expect("an id"));
        if let Some(joined) = certus_ca::latest_cert(known, &node).map_err(unreadable)? {
            return self.verify_with_list(known, &joined, now).map(|()| None);
        }
        if log_time > now.plus(PLAN_TOLERANCE) {
            return Ok(Some(self.set_time_back(known, log_time)));
        }
        if now < self.signing_root(known).0.certificate().not_before {
            return Ok(Some(self.replace_root(rng, known, now, true)));
        }
        let Some((issuer, issuer_key)) = self.usable_issuer(known, now) else {
            return Ok(Some(self.add_issuer(rng, known, now)));
        };
        let public_key = key(rng).public_key().clone();
        let request =
            JoinRequest { secret_hash: secret(self.tokens), role: Role::Worker, id: node.id, public_key };
        Ok(Some(match plan_join(known, now, &request).map_err(unreadable)? {
            Ok(IssueDecision::New(plan)) => {
                let der =
                    issuer.sign_leaf(NodeSubject::RoleAndId, &plan, serial(rng), issuer_key).expect("a leaf");
                Command::Admit { request, planned_at: now, der }
            }
            _ => self.create_token(rng, known),
        }))
    }

    fn set_time_back(&self, known: &dyn View, from: UnixTime) -> Command {
        let by = self.identity(Role::Manager, "m1".parse().expect("an id"));
        self.setup(known)
            .into_iter()
            .next()
            .unwrap_or_else(|| LifeCycleCommand::SetTimeBack { from, by }.into())
    }

    /// Returns an issuer of the signing root that a manager would sign with at `now`.
    fn usable_issuer(&self, known: &dyn View, now: UnixTime) -> Option<&(Issuer, PrivateKey)> {
        let active = active_issuers(known);
        let root = self.signing_root(known).0.certificate();
        self.issuers.iter().find(|(issuer, _)| {
            let ca = issuer.certificate();
            active.iter().any(|record| record.key_hash == issuer.key_hash())
                && ca.verify_signed_by(root)
                && ca.not_before <= now
                && now.plus(self.genesis.settings.leaf_lifetime) <= ca.not_after
        })
    }

    fn verify_with_list(
        &self,
        known: &dyn View,
        joined: &certus_ca::CertRecord,
        now: UnixTime,
    ) -> Result<(), Broken> {
        let broken = |what: String| (Invariant::WayOut, what);
        let (issuer, issuer_key) = self
            .issuers
            .iter()
            .find(|(issuer, _)| issuer.key_hash() == joined.cert.issuer)
            .expect("its issuer");
        let bundle = certus_ca::bundle(known).map_err(unreadable)?.expect("a cluster");
        let chain = bundle.trusted_roots().chain_for(&[joined.der.clone(), issuer.certificate().der.clone()]);
        verify_peer(&chain, &bundle, now, Purpose::Client)
            .map_err(|why| broken(format!("the last node: {why}")))?;
        let cluster = certus_ca::cluster_state(known).map_err(unreadable)?.expect("a cluster");
        let cas = certus_ca::listing_cas(known, now).map_err(unreadable)?;
        let ca = cas.iter().find(|ca| ca.key_hash == issuer.key_hash());
        let ca = ca.ok_or_else(|| broken("the last node's issuer has no list".to_owned()))?;
        let der = issuer.sign_crl(&certus_ca::plan_lists(ca, &cluster, None, now).long, issuer_key);
        let list = Crl::from_der(&der.map_err(|why| broken(why.to_string()))?).expect("a list");
        let leaf = Certificate::from_der(&joined.der).expect("a certificate on record");
        let is_valid = list.this_update <= now && Some(now) < list.next_update;
        let has_future_entry = ca.revoked.iter().any(|entry| entry.at > now.plus(PLAN_TOLERANCE));
        match is_valid && !has_future_entry && list.entry(&leaf.serial).is_none() {
            true => Ok(()),
            false => Err(broken(format!("the list does not accept the last node at {now}: {ca:?}"))),
        }
    }
}
