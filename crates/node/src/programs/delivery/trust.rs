//! The roots and CRLs that a delivery reads once for all entries.

use certus_pki::{Certificate, Crl, Diagnostic, error_code};

use crate::programs::ProgramSpec;
use crate::programs::outcome::digest;
use crate::programs::staging::Staged;

/// The staged roots and CRLs.
pub(super) struct Trust {
    pub(super) roots: Result<Option<Vec<Certificate>>, Diagnostic>,
    pub(super) lists: Result<Option<Lists>, Diagnostic>,
    adopted: Result<Vec<Certificate>, Diagnostic>,
}

/// The staged CRLs.
pub(super) struct Lists {
    /// Encoded anew.
    pub(super) pem: String,
    pub(super) key_ids: Vec<Vec<u8>>,
    /// The digest of their entries.
    pub(super) revoked: String,
    crls: Vec<Crl>,
}

impl Trust {
    pub(super) fn read(staged: &Staged) -> Trust {
        Trust {
            lists: staged.lists().map(|crls| crls.map(Lists::of)),
            roots: staged.roots(),
            adopted: staged.adopted(),
        }
    }

    /// Returns the adopted roots that an entry gets. With `crl`, it gets a root only together with its CRL: OpenVPN accepts
    /// every certificate of a CA whose list is missing.
    pub(super) fn adopted_for(&self, spec: &ProgramSpec) -> Result<Vec<Certificate>, Diagnostic> {
        if !spec.trusts_adopted {
            return Ok(Vec::new());
        }
        let adopted = self.adopted.clone()?;
        if !spec.has_crl {
            return Ok(adopted);
        }
        let Some(lists) = self.lists.as_ref().map_err(Clone::clone)? else { return Ok(Vec::new()) };
        match adopted.iter().find(|root| !lists.crls.iter().any(|crl| crl.names(root))) {
            None => Ok(adopted),
            Some(root) => Err(Diagnostic::new(error_code::DELIVERY, "the cluster lacks a CRL of the imported root, or of a CA below it")
                .fact("CA", &root.subject)
                .hint("publish it with `certus cluster crl --add FILE`; `certus cluster status` names the CA. If that CA has no CRLs, add `crl: false`")),
        }
    }
}

impl Lists {
    fn of(crls: Vec<Crl>) -> Lists {
        let serials: String =
            crls.iter().flat_map(Crl::entries).map(|entry| entry.serial.to_string()).collect();
        Lists {
            pem: crls.iter().map(Crl::to_pem).collect(),
            revoked: digest(&[&serials]),
            key_ids: crls.iter().filter_map(|crl| crl.authority_key_id.clone()).collect(),
            crls,
        }
    }
}
