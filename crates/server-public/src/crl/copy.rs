//! Copies the other managers' CRLs: each CRL has one signer.

use std::collections::BTreeSet;
use std::time::Duration;

use certus_ca::ListingCa;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{CertId, Crl, Sha256, SpiffeId, error_code};
use certus_raft::MemberId;
use certus_server_core::state::poll::ManagerPoll;
use certus_wire::v1;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::RevocationLists;
use super::answer::signer_of;
use super::catalogue::Catalogue;
use super::store::SignedList;

/// The timeout of the long poll. A manager replies at once if it has a newer CRL.
const WAIT: Duration = Duration::from_secs(30);
/// The pause after a failed call.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often to check for new managers.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The managers whose CRLs lack a revocation. Nobody else has the keys of their issuers.
#[derive(Default)]
pub struct WithoutSigner {
    /// Unreachable managers, and those whose token does not sign. They add the revocation when they are back.
    pub away: Vec<String>,
    /// Removed managers. Their issuers are retiring, and sign no more CRLs.
    pub removed: Vec<String>,
    /// The issuers of the managers in `away`.
    pub waiting: Vec<Sha256>,
}

impl RevocationLists {
    /// Fetches each new CRL of the other managers; runs until the manager stops.
    pub async fn copy(&self) {
        let mut polls = FuturesUnordered::new();
        // The managers with a call in flight.
        let mut waiting = BTreeSet::new();
        loop {
            for other in self.managers.others() {
                if waiting.insert(other.member) {
                    polls.push(self.poll(other.member));
                }
            }
            tokio::select! {
                Some(member) = polls.next() => {
                    waiting.remove(&member);
                }
                () = tokio::time::sleep(CHECK_EVERY) => {}
            }
        }
    }

    /// Long-polls one manager once for newer CRLs.
    async fn poll(&self, member: MemberId) -> MemberId {
        let client = self.managers.state.clients().and_then(|clients| clients.cluster_client(member));
        let Some(mut client) = client else {
            tokio::time::sleep(RETRY_AFTER).await;
            return member;
        };
        let wait_secs = u32::try_from(WAIT.as_secs()).unwrap_or(u32::MAX);
        self.discard_damaged();
        let request = v1::RevocationListsRequest { have: self.numbers(), wait_secs };
        let answer = tokio::time::timeout(WAIT * 2, client.revocation_lists(request)).await;
        let Ok(Ok(answer)) = answer else {
            self.away.lock().insert(member);
            tokio::time::sleep(RETRY_AFTER).await;
            return member;
        };
        self.away.lock().remove(&member);
        let accepted = self.accept(&answer.into_inner()).await.unwrap_or_else(|why| {
            tracing::warn!(member, code = %why.code, %why, "a manager sent a CRL that cannot be used");
            false
        });
        if !accepted {
            // Without a pause, the manager would send the same reply again at once.
            tokio::time::sleep(RETRY_AFTER).await;
        }
        member
    }

    /// Works like [`without_signer`](Self::without_signer), but asks the signers first: a long poll takes seconds to
    /// notice a manager that hangs.
    pub async fn without_signer_now(&self, certs: &[CertId]) -> WithoutSigner {
        let Ok(catalogue) = self.catalogue() else { return WithoutSigner::default() };
        let cas = catalogue
            .cas
            .iter()
            .filter(|ca| !ca.is_shared && certs.iter().any(|cert| cert.issuer == ca.key_hash));
        let signers: Vec<_> = cas.clone().filter_map(|ca| ca.manager.as_ref()).collect();
        let mut asked = self.managers.others();
        asked.retain(|one| signers.contains(&&one.node) && !self.away.lock().contains(&one.member));
        let have_answered = |poll: &ManagerPoll| {
            asked.iter().all(|one| poll.present.iter().any(|present| present.member == one.member))
        };
        let poll =
            self.managers.poll_until(v1::RollCallRequest::default(), have_answered).await.unwrap_or_default();
        self.away.lock().extend(poll.away.iter().map(|away| away.member));
        // A token may have failed since its last check, so only the new list shows that it signs.
        let in_tokens: Vec<Sha256> =
            cas.filter(|ca| self.is_in_token(&catalogue, ca, &poll)).map(|ca| ca.key_hash).collect();
        if !in_tokens.is_empty() {
            self.settle().await;
            let mut known = self.in_tokens.lock();
            known.retain(|ca| catalogue.ca(ca).is_some());
            known.extend(in_tokens);
        }
        self.without_signer(certs)
    }

    fn is_in_token(&self, catalogue: &Catalogue, ca: &ListingCa, poll: &ManagerPoll) -> bool {
        let mut reported =
            poll.present.iter().flat_map(|present| &present.keys).flat_map(|keys| &keys.issuers);
        reported.any(|key| key.key_hash == ca.key_hash.as_bytes() && !key.uri.is_empty())
            || matches!(self.key_of(catalogue.cluster(), ca), Ok(Some(own)) if own.key.in_memory().is_none())
    }

    /// Returns the managers whose issuers signed one of `certs`, and that cannot add it to their CRLs now.
    pub fn without_signer(&self, certs: &[CertId]) -> WithoutSigner {
        let mut without = WithoutSigner::default();
        let Ok(catalogue) = self.catalogue() else { return without };
        let others = self.managers.others();
        let away = self.away.lock().clone();
        let is_away =
            |node: &SpiffeId| others.iter().any(|one| one.node == *node && away.contains(&one.member));
        let waits_for_token = |ca: &ListingCa| {
            self.in_tokens.lock().contains(&ca.key_hash)
                && self.awaited(&catalogue).any(|one| one.key_hash == ca.key_hash)
        };
        for ca in catalogue.cas.iter().filter(|ca| certs.iter().any(|cert| cert.issuer == ca.key_hash)) {
            let names = match &ca.manager {
                _ if ca.is_shared || ca.adopted_after.is_some() => continue,
                _ if ca.is_frozen => &mut without.removed,
                Some(manager) if is_away(manager) || waits_for_token(ca) => {
                    without.waiting.push(ca.key_hash);
                    &mut without.away
                }
                _ => continue,
            };
            names.extend(Some(signer_of(ca)).filter(|name| !names.contains(name)));
        }
        without
    }

    /// Returns the revoked certificates that the CRLs of `manager` lack because it is away.
    pub fn unlisted_by(&self, manager: &SpiffeId) -> Vec<CertId> {
        let Ok(catalogue) = self.catalogue() else { return Vec::new() };
        let mut unlisted = Vec::new();
        let is_own = |ca: &&ListingCa| ca.manager.as_ref() == Some(manager) && !ca.is_frozen && !ca.is_shared;
        for ca in catalogue.cas.iter().filter(is_own) {
            let Some(list) = self.store.list(&ca.key_hash) else { continue };
            unlisted.extend(
                certus_ca::unlisted(ca, &list.long)
                    .map(|one| CertId { issuer: ca.key_hash, serial: one.serial }),
            );
        }
        if self.without_signer(&unlisted).away.is_empty() { Vec::new() } else { unlisted }
    }

    /// Discards the CRLs from this manager's disk whose signature is bad.
    fn discard_damaged(&self) {
        let Ok(catalogue) = self.last_catalogue() else { return };
        for list in self.store.lists().iter().filter(|list| list.is_from_disk) {
            let Some(ca) = catalogue.ca(&list.ca) else { continue };
            if list.short.iter().chain([&list.long]).any(|crl| crl.check_signed_by(&ca.certificate).is_err())
            {
                tracing::warn!(ca = %list.ca, "a stored CRL is damaged, and is fetched again");
                self.store.discard(list);
            }
        }
    }

    fn numbers(&self) -> Vec<v1::RevocationListNumber> {
        let lists = self.store.lists().into_iter();
        lists
            .map(|list| v1::RevocationListNumber { ca: list.ca.as_bytes().to_vec(), number: list.number })
            .collect()
    }

    /// Stores the CRLs and responder certificates that the cluster's CAs signed. Returns false if a CRL is
    /// from an unknown CA.
    async fn accept(&self, answer: &v1::RevocationListSet) -> Result<bool, Diagnostic> {
        if answer.lists.is_empty() {
            return Ok(true);
        }
        // The sender may have applied an entry that adds a CA, or changes the responder's key.
        self.managers.state.catch_up().await;
        let catalogue = self.catalogue()?;
        let mut knows_all = true;
        for list in &answer.lists {
            let Some(ca) = catalogue.cas.iter().find(|ca| ca.key_hash.as_bytes()[..] == list.ca) else {
                knows_all = false;
                continue;
            };
            let verified = |der: &[u8]| {
                let crl = Crl::from_der(der)?;
                crl.check_signed_by(&ca.certificate)?;
                Ok::<Crl, Diagnostic>(crl)
            };
            let short = (!list.short_der.is_empty()).then(|| verified(&list.short_der)).transpose()?;
            let signed = SignedList::new(ca.key_hash, verified(&list.der)?, short);
            let no_number = || Diagnostic::new(error_code::BAD_MESSAGE, "a CRL without a number");
            self.accept_responder(&catalogue, &list.responder);
            self.store.put_list(signed.ok_or_else(no_number)?);
        }
        Ok(knows_all)
    }
}
