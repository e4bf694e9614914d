//! Renewal of leaves. The parameters come from the certificate's file, or from the ledger if the file is
//! elsewhere.

mod commit;
pub(crate) mod plan;
pub(crate) mod signers;
mod withdrawn;

use std::path::Path;

use certus_pki::issue::Inherited;
use certus_pki::{
    AltName, Certificate, KeyType, Lifetime, Names, PrivateKey, San, Signer, Subject, Usage, pem, reader,
};

use crate::dir::CaDir;
use crate::inventory::Inventory;
use crate::issue::{LeafKey, NewLeaf, Output, Predecessor};
use crate::layout::{Pair, Role};
use crate::ledger::Issued;
use crate::other_tools;
use crate::read::{is_encrypted, read_bytes, read_certificates};

/// The changes of a renewed certificate.
#[derive(Clone, Default)]
pub struct Renewed {
    /// Additional names.
    pub more_names: Vec<AltName>,
    /// True to keep the key.
    pub keep_key: bool,
    /// Another type of key.
    pub key_type: Option<KeyType>,
    /// Another lifetime.
    pub lifetime: Option<Lifetime>,
}

/// The renewal of a certificate.
pub struct Renewal {
    /// The parameters of the next certificate.
    pub leaf: NewLeaf,
    /// The reason for keeping the key, if the caller did not request it.
    pub same_key: Option<&'static str>,
}

/// The reason why a certificate cannot be renewed here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenewalError {
    /// The certificate belongs to another tool's CA.
    #[error("it is a CA: certus ca sign-intermediate signs its request again")]
    Authority,
    /// The certificate has an extension that cannot be copied, such as SCTs.
    #[error("{0}: renew it with the tool that made it, or replace it with certus cert issue --force")]
    Extension(certus_pki::issue::NotInherited),
    /// The certificate's file is a container, which would become PEM.
    #[error("its file is a container: certus cert export --format pem converts it")]
    Container,
    /// The certificate was issued into a PKCS#12 file, together with its key.
    #[error("it was issued as a PKCS#12 file: repeat that command with --force")]
    Pkcs12,
    /// The certificate would keep a key for which another one was revoked as compromised.
    #[error(
        "its key is compromised, according to the revocation of another certificate: certus cert issue or certus cert sign certifies a new key"
    )]
    KeyCompromised,
    /// The holder of an imported certificate got a later one, which was revoked.
    #[error("a later certificate with its name is revoked: revoke this one too, or renew it by name")]
    LaterRevoked,
    /// Another type of key was requested, but the key cannot be replaced for this reason.
    #[error(
        "--key-type needs a new key, but {0}: certus cert issue --force replaces the certificate and the key"
    )]
    KeyStays(&'static str),
    /// The certificate was written to standard output, or imported from a database: neither the certificate
    /// nor its key is here.
    #[error("its certificate is not here: name its file, or sign its request again with certus cert sign")]
    NotKept,
    /// The certificate's directory, which is outside the CA directory, does not exist.
    #[error("the directory of its file does not exist")]
    NoDirectory,
    /// The certificate's file has another certificate.
    #[error("its file now has another certificate: certus cert issue --force replaces it")]
    OtherCertificate,
    /// The certificate's file also has a private key or something else, which would be lost.
    #[error("its file has more than certificates, which would be lost: move the rest to another file")]
    MoreInFile,
    /// The certificate's file cannot be read.
    #[error("its file cannot be read")]
    Unreadable,
    /// The certificate's file is missing, and with it the public key to certify.
    #[error("its file is missing: without --keep-key it gets a new key")]
    KeyUnknown,
    /// The certificate's file is missing, and the ledger has names of kinds that are not issued here.
    #[error("its file is missing, and it has SANs of types that Certus does not issue: restore the file")]
    OtherNames,
    /// The certificate has the most names that a certificate may have.
    #[error("a certificate has 100 SANs at most")]
    TooManyNames,
}

impl CaDir {
    /// Returns the parameters for renewing a certificate.
    pub fn renewal(
        &self,
        inventory: &Inventory,
        old: &Issued,
        new: &Renewed,
    ) -> Result<Renewal, RenewalError> {
        if matches!(old.role, Role::Root | Role::Issuer | Role::Bridge) {
            return Err(RenewalError::Authority);
        }
        if old.file.is_empty() {
            return Err(RenewalError::NotKept);
        }
        if [".p12", ".pfx"].iter().any(|ending| old.file.to_ascii_lowercase().ends_with(ending)) {
            return Err(RenewalError::Pkcs12);
        }
        let cert = self.file(&old.file);
        let exists = cert.try_exists().map_err(|_| RenewalError::Unreadable)?;
        let (current, predecessor) = exists.then(|| self.read_predecessor(&cert, old)).transpose()?.unzip();
        if !cert.parent().is_some_and(|dir| dir.starts_with(self.path()) || dir.is_dir()) {
            return Err(RenewalError::NoDirectory);
        }
        let (key_file, same_key) = match &current {
            Some(current) if new.key_type.is_none() && !can_generate(current.public_key.key_type()) => {
                (None, Some("Certus generates no keys of its size; --key-type chooses another"))
            }
            Some(current) => own_key(&cert, current),
            None if new.keep_key => return Err(RenewalError::KeyUnknown),
            None => (None, None),
        };
        if let (Some(current), Some(why), Some(wanted)) = (&current, same_key, new.key_type)
            && current.public_key.key_type() != wanted
        {
            return Err(RenewalError::KeyStays(why));
        }
        let key_type = || current.as_ref().or(self.root().ok().as_ref()).map(|c| c.public_key.key_type());
        let key = match &current {
            Some(current) if new.keep_key || same_key.is_some() => {
                LeafKey::Theirs(current.public_key.clone())
            }
            _ => LeafKey::New(new.key_type.or_else(key_type).unwrap_or(self.layout().key_type())),
        };
        let usual_key = || other_tools::key_names(&old.file).swap_remove(0);
        let named = Subject::common_name(&old.name).unwrap_or_else(|_| Subject::empty());
        let names = match &predecessor {
            Some(predecessor) => Ok(predecessor.inherited.names().to_vec()),
            None => old.names.iter().map(|name| name.parse::<AltName>()).collect(),
        };
        let mut names = names.map_err(|_| RenewalError::OtherNames)?;
        // Clients ignore the common name once there are alternative names.
        if names.is_empty() && !new.more_names.is_empty() && old.role != Role::Client {
            names.extend(old.name.parse::<San>().ok().map(AltName::from));
        }
        let names = names.into_iter().chain(new.more_names.clone());
        let names = Names::new(names).map_err(|_| RenewalError::TooManyNames)?;
        Ok(Renewal {
            leaf: NewLeaf {
                role: old.role,
                subject: current
                    .and_then(|current| Subject::from_der(&current.subject_der).ok()?.well_formed().ok())
                    .unwrap_or(named),
                names,
                lifetime: new.lifetime.unwrap_or_else(|| self.lifetime_of(inventory, old)),
                key,
                place: Output::Files(Pair {
                    cert: old.file.clone(),
                    key: key_file.unwrap_or_else(usual_key),
                }),
                crl_urls: Vec::new(),
                predecessor,
            },
            same_key: same_key.filter(|_| !new.keep_key),
        })
    }

    /// Returns the certificate in the file of an issued one, if it is the only content.
    fn read_predecessor(
        &self,
        path: &Path,
        old: &Issued,
    ) -> Result<(Certificate, Predecessor), RenewalError> {
        let bytes = read_bytes(path).map_err(|_| RenewalError::Unreadable)?;
        let contents = certus_pki::reader::read(&bytes, None).map_err(|_| RenewalError::Unreadable)?;
        if contents.blocks.iter().any(|block| block.label != pem::CERTIFICATE)
            || !contents.unusable.is_empty()
        {
            return Err(RenewalError::MoreInFile);
        }
        let first = read_certificates(path).map_err(|_| RenewalError::Unreadable)?.remove(0);
        if first.serial != old.serial {
            return Err(RenewalError::OtherCertificate);
        }
        if first.is_ca {
            return Err(RenewalError::Authority);
        }
        let is_der = bytes.starts_with(&first.der);
        if !is_der && is_binary(&bytes) {
            return Err(RenewalError::Container);
        }
        let inherited = Inherited::of(&first).map_err(RenewalError::Extension)?;
        let states_purposes = first.details().is_ok_and(|details| !details.purposes.is_empty());
        let usage = if states_purposes { first.usage } else { Usage::NONE };
        Ok((first, Predecessor { inherited, usage, is_der }))
    }

    /// Returns the lifetime with which a certificate was requested. If the certificate expires with its CA, its
    /// lifetime was capped, and the default applies if that is longer.
    pub fn lifetime_of(&self, inventory: &Inventory, old: &Issued) -> Lifetime {
        let actual =
            Lifetime::from_secs(u32::try_from(old.not_after.secs_since(old.at).max(1)).unwrap_or(u32::MAX));
        let recorded = inventory.authorities.iter().any(|ca| ca.not_after == old.not_after);
        let ends_with_ca = recorded || self.root().is_ok_and(|root| root.not_after == old.not_after);
        if ends_with_ca { actual.max(self.layout().leaf_lifetime()) } else { actual }
    }

    /// Returns the certificate of a record, while its file still has it.
    pub fn certificate_of(&self, issued: &Issued) -> Option<Certificate> {
        self.first_in(&issued.file).filter(|found| found.serial == issued.serial)
    }

    /// Returns the path of a file as the ledger records it.
    pub fn recorded_path(&self, path: &Path) -> String {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        path.strip_prefix(self.path()).unwrap_or(&path).to_string_lossy().into_owned()
    }
}

/// Returns the file of a certificate's key, if it can be replaced, and otherwise the reason.
fn own_key(cert: &Path, current: &Certificate) -> (Option<String>, Option<&'static str>) {
    let dir = cert.parent().unwrap_or(Path::new("."));
    let name = cert.file_name().unwrap_or_default().to_string_lossy();
    let mut why = "its private key is not beside it";
    for key in other_tools::key_names(&name).into_iter().map(|key| dir.join(key)).filter(|key| key.is_file())
    {
        let Ok(bytes) = read_bytes(&key) else {
            why = "its key cannot be read";
            continue;
        };
        if is_encrypted(&bytes) {
            why = "its key is encrypted";
            continue;
        }
        let Ok(text) = reader::pem_text(&bytes, None) else { continue };
        if !PrivateKey::from_pem(&text).is_ok_and(|key| key.public_key().hash() == current.key_hash()) {
            continue;
        }
        if is_binary(&bytes) {
            why = "its key is not in PEM";
            continue;
        }
        let is_part =
            |block: &pem::Block| block.label.ends_with(pem::PRIVATE_KEY) || block.label == EC_PARAMETERS;
        if pem::decode(&text).is_ok_and(|blocks| blocks.iter().all(is_part)) {
            return (Some(key.to_string_lossy().into_owned()), None);
        }
        why = "its key file contains more than the key";
    }
    (None, Some(why))
}

fn can_generate(key_type: KeyType) -> bool {
    !matches!(key_type, KeyType::Rsa(bits) if ![2048, 3072, 4096].contains(&bits))
}

/// Returns true if a file begins with an ASN.1 sequence and is not text.
fn is_binary(bytes: &[u8]) -> bool {
    bytes.first() == Some(&0x30) && bytes.iter().take(8).any(|byte| *byte < b'\t' || !byte.is_ascii())
}

/// The block that openssl writes before an elliptic-curve key.
const EC_PARAMETERS: &str = "EC PARAMETERS";
