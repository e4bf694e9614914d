//! Reads the roots and the revocations of a PKI mount. These paths need no token.

use std::collections::BTreeMap;

use bytes::Bytes;
use certus_pki::{CertId, Certificate, Crl, Revocation, Root, Sha256, UnixTime};
use http::Method;
use serde_json::Value;

use super::client::{Reason, Session, VaultError, refused};
use super::sign::{certificates, is_root};

/// Vault's manual advises fewer than 100 issuers in a mount. Each takes four requests.
const ISSUERS_MAX: usize = 100;

/// The roots and revocations that the issuers of a mount publish.
#[derive(Default)]
pub(super) struct Published {
    /// The roots of all issuers, without expired and revoked ones.
    pub(super) roots: Vec<Certificate>,
    /// The revocations of each issuer whose CRL was read, by the hash of its key.
    pub(super) revocations: BTreeMap<Sha256, Vec<Revocation>>,
    /// Why a CRL was not read.
    pub(super) failure: Option<VaultError>,
}

impl Session<'_> {
    /// Returns the ids of the issuers of a mount.
    pub(super) async fn issuer_ids(&self, mount: &str) -> Result<Vec<String>, VaultError> {
        let answer = self.call(Method::GET, &format!("{mount}/issuers?list=true"), None).await?;
        let ids = answer["data"]["keys"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let ids: Vec<String> = ids.map(str::to_owned).collect();
        if !(1..=ISSUERS_MAX).contains(&ids.len()) {
            let why = refused("the issuers of the mount cannot be used");
            return Err(why.compared(format!("1 to {ISSUERS_MAX} issuers"), ids.len()).into());
        }
        Ok(ids)
    }

    /// Reads the roots and revocations of these issuers.
    pub(super) async fn published(&self, mount: &str, ids: &[String]) -> Result<Published, VaultError> {
        let mut published = Published::default();
        let now = (self.client.clock)();
        for id in ids {
            let answer = self.call(Method::GET, &format!("{mount}/issuer/{id}/json"), None).await?;
            let chain =
                [certificates(&answer["data"]["certificate"]), certificates(&answer["data"]["ca_chain"])];
            if let Some(issuer) = chain[0].first() {
                match self.revocations(&format!("{mount}/issuer/{id}"), issuer).await {
                    Ok(list) => published.revocations.extend(list.map(|list| (issuer.key_hash(), list))),
                    Err(error) => published.failure = Some(error),
                }
            }
            for root in chain.concat() {
                let is_usable = is_root(&root) && now <= root.not_after && Root::from_der(&root.der).is_ok();
                let is_known = published.roots.iter().any(|known| known.der == root.der);
                if is_usable && !is_known && !self.is_revoked(mount, &root).await? {
                    published.roots.push(root);
                }
            }
        }
        Ok(published)
    }

    /// Returns `None` if the issuer has no CRL, because the mount lacks its key.
    async fn revocations(
        &self,
        path: &str,
        issuer: &Certificate,
    ) -> Result<Option<Vec<Revocation>>, VaultError> {
        // With `auto_rebuild`, the delta CRL has what was revoked since the last full one. It is read first, so that a
        // rebuild between the requests loses nothing.
        let delta = match self.entries(&format!("{path}/crl/delta/der"), issuer).await {
            Err(error) if error.status.is_some() && !error.is_transient() => None,
            delta => delta?,
        };
        let mut full = self.entries(&format!("{path}/crl/der"), issuer).await?;
        if let Some((full, delta)) = full.as_mut().zip(delta) {
            full.extend(delta);
            full.sort_by_key(|revocation| revocation.cert);
            full.dedup_by_key(|revocation| revocation.cert);
        }
        Ok(full)
    }

    async fn entries(&self, path: &str, issuer: &Certificate) -> Result<Option<Vec<Revocation>>, VaultError> {
        let der = match self.fetch(Method::GET, path, Bytes::new()).await {
            Ok(der) if der.is_empty() => return Ok(None),
            Err(VaultError { reason: Reason::NoCrl, .. }) => return Ok(None),
            der => der?,
        };
        let list = Crl::from_der(&der).and_then(|list| list.check_signed_by(issuer).map(|()| list));
        let list = list.map_err(|error| refused("a CRL cannot be used").fact("because", error))?;
        let revocations = list.entries().map(|entry| Revocation {
            cert: CertId { issuer: issuer.key_hash(), serial: entry.serial },
            at: entry.at,
            reason: entry.reason,
            not_after: UnixTime::NO_END,
        });
        Ok(Some(revocations.collect()))
    }

    /// Returns true if the mount has revoked `root`. A revoked root is on no CRL, but its record has a
    /// revocation time.
    async fn is_revoked(&self, mount: &str, root: &Certificate) -> Result<bool, VaultError> {
        let serial: Vec<String> =
            root.serial.significant().iter().map(|byte| format!("{byte:02x}")).collect();
        match self.call(Method::GET, &format!("{mount}/cert/{}", serial.join("-")), None).await {
            Ok(answer) => Ok(answer["data"]["revocation_time"].as_i64().is_some_and(|time| time > 0)),
            Err(error) if error.is_transient() => Err(error),
            // An imported root has no record.
            Err(_) => Ok(false),
        }
    }
}
