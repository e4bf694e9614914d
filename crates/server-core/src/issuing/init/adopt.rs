//! Records the CA in files that a new cluster adopts.

use std::sync::Arc;

use certus_ca::limits::ADOPTED_CERTS_AT_ONCE;
use certus_ca::{AdoptCa, AdoptedCert, AdoptedIssuer, Command};
use certus_hsm::CaKey;
use certus_pki::{Certificate, Crl, Diagnostic, Explain};

use super::{InitError, NewCluster};
use crate::keys::sealing::Purpose;
use crate::keys::{KeysError, ManagerDir, list_files};
use crate::state::replicated_state::{ReplicatedState, StateError};

/// A CA in files that a new cluster adopts.
#[derive(Clone)]
pub struct CaInFiles {
    /// Its root.
    pub root: Certificate,
    /// The certificates that it issued.
    pub certs: Vec<AdoptedCert>,
    /// The CAs whose CRLs the cluster publishes.
    pub lists: Vec<AdoptedList>,
    /// Signs the cluster's root with the key of this CA.
    pub cross_sign: CrossSign,
}

/// An adopted CA whose CRL the cluster publishes.
#[derive(Clone)]
pub struct AdoptedList {
    /// The CA.
    pub ca: Certificate,
    /// The highest CRL number so far.
    pub number: u64,
    /// Where its CRLs come from.
    pub source: ListSource,
}

/// The source of an adopted CA's CRLs. No `Debug` (I7).
#[derive(Clone)]
pub enum ListSource {
    /// The managers sign them with this key.
    Key(Arc<CaKey>),
    /// An operator supplies them, beginning with this one.
    Supplied(Option<Crl>),
}

/// Signs the name and key of another root; `None` if the CA's key is not there or may not do that.
pub type CrossSign = Arc<dyn Fn(&Certificate) -> Result<Option<Certificate>, Diagnostic> + Send + Sync>;

impl CaInFiles {
    /// Stores the supplied CRLs. Managers copy them to each other and into backups, like those of former roots.
    pub(super) fn write_final_lists(&self, dir: &ManagerDir) -> Result<(), InitError> {
        let path = dir.path().join(list_files::DIR);
        for AdoptedList { ca, source, .. } in &self.lists {
            if let ListSource::Supplied(Some(list)) = source {
                let written = list_files::write(&path, &ca.key_hash(), list_files::LONG, &list.der);
                written.map_err(|error| InitError::io("write to", &path, error))?;
            }
        }
        Ok(())
    }
}

impl NewCluster {
    /// Records the CA in files and the certificates that it issued.
    pub(super) async fn adopt(&self, state: &ReplicatedState, ca: &CaInFiles) -> Result<(), StateError> {
        let by = self.operator.plan.identity.clone();
        let cross = (ca.cross_sign)(self.root.certificate()).map_err(StateError::Explained)?;
        let mut adopt = AdoptCa {
            root_der: ca.root.der.clone(),
            cross: cross.map(|cross| cross.der),
            certs: Vec::new(),
            by,
        };
        let mut left = ca.certs.chunks(ADOPTED_CERTS_AT_ONCE);
        adopt.certs = left.next().unwrap_or_default().to_vec();
        state.propose(&Command::AdoptCa(adopt.clone())).await?;
        adopt.cross = None;
        for certs in left {
            adopt.certs = certs.to_vec();
            state.propose(&Command::AdoptCa(adopt.clone())).await?;
        }
        for list in &ca.lists {
            let issuer = self.adopted_issuer(list).map_err(|error| StateError::Explained(error.explain()))?;
            state.propose(&Command::AdoptIssuer { issuer, by: adopt.by.clone() }).await?;
        }
        Ok(())
    }

    fn adopted_issuer(
        &self,
        AdoptedList { ca, number, source }: &AdoptedList,
    ) -> Result<AdoptedIssuer, KeysError> {
        let key_sealed = match source {
            ListSource::Supplied(_) => Vec::new(),
            ListSource::Key(key) => {
                let key = key.to_document().map_err(KeysError::Explained)?;
                self.cluster_key
                    .seal(Purpose::AdoptedKey, &self.genesis.cluster, &ca.key_hash(), &key)
                    .map_err(KeysError::Seal)?
            }
        };
        Ok(AdoptedIssuer { der: ca.der.clone(), key_sealed, list_number: *number })
    }
}
