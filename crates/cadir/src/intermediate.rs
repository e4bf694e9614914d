//! Intermediate CAs across tools: signing those of other tools, and requesting one for this directory from
//! another CA.

use std::path::{Path, PathBuf};

use certus_hsm::KeyPlace;
use certus_pki::chain::{ChainQuery, accept_chain};
use certus_pki::csr_policy::Request;
use certus_pki::issue::IssueError;
use certus_pki::{
    AuthorityPlan, Certificate, Csr, Explain, Issuer, KeyType, Lifetime, NameConstraints, PublicKey, Serial,
    Subject, UnixTime, Validity, error_code, pem,
};

use crate::authority::{MadeAuthority, Signing};
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::issue::{Existing, MadeLeaf, is_der_name};
use crate::keys::Secrets;
use crate::layout::{Pair, Role};
use crate::ledger::{Issued, Record};
use crate::read::read_pem;
use crate::signing_path::check_urls;
use crate::transaction::Transaction;

/// An intermediate CA of another tool, which keeps its key.
pub struct NewIntermediate {
    /// The subject, which must not be empty.
    pub subject: Subject,
    /// The intermediate's public key.
    pub key: PublicKey,
    /// Its subject key identifier, unless that is derived as usual.
    pub key_id: Option<Vec<u8>>,
    /// The lifetime. It never outlives the CA that signs.
    pub lifetime: Lifetime,
    /// The path length constraint, which must be lower than that of the CA that signs.
    pub path_len: u8,
    /// The constraints on the names that it signs. Those of the CA above apply too.
    pub constraints: NameConstraints,
    /// The CRL distribution points.
    pub crl_urls: Vec<String>,
    /// The intermediate's file, or `None` to return it only to the caller.
    pub file: Option<PathBuf>,
}

/// An issuer that another CA should sign: its key, and the request.
pub struct Requested {
    /// The files of the key and of the future certificate, relative to the directory.
    pub files: Pair,
    /// The request's file, relative to the directory.
    pub request: String,
}

impl CaDir {
    /// Returns the CA that signs CAs: the newest issuer whose path length constraint allows it, or else the
    /// root.
    ///
    /// # Errors
    /// The key is missing, or cannot be opened.
    pub fn signing_cas(&self, secrets: &Secrets, at: UnixTime) -> Result<Signing, CaDirError> {
        let has_room = |signing: &Signing| signing.certificate().path_len != Some(0);
        match self.signing(secrets, at) {
            Ok(signing) if has_room(&signing) => Ok(signing),
            // A second attempt could lock the token.
            Err(error) if error.explain().code == error_code::HARDWARE_PIN => Err(error),
            _ => self.root_signing(secrets),
        }
    }

    /// Signs the intermediate CA of another tool. The ledger records it, so that it can be revoked.
    ///
    /// # Errors
    /// The path length constraint of `signing` allows no further CA, or the file exists and `existing`
    /// rejects that.
    pub fn sign_intermediate(
        &mut self,
        signing: &Signing,
        new: &NewIntermediate,
        existing: Existing,
        at: UnixTime,
        serial: Serial,
    ) -> Result<MadeLeaf, CaDirError> {
        let cert = new.file.as_deref().map(absolute).transpose()?;
        if let Some(path) = cert.as_ref().filter(|path| path.symlink_metadata().is_ok())
            && existing != Existing::Replace
        {
            return Err(CaDirError::Exists { path: path.clone() });
        }
        self.check_uncompromised(&[&new.key])?;
        let requested = Validity::starting(at, new.lifetime);
        let path = self.valid_path(signing, at)?;
        path.check_path_len(new.path_len)?;
        path.check_subtrees(&new.constraints)?;
        check_urls(&new.crl_urls)?;
        let validity = path.validity(at, new.lifetime);
        let plan = AuthorityPlan {
            constraints: new.constraints.clone(),
            crl_urls: new.crl_urls.clone(),
            ..AuthorityPlan::new(new.subject.clone(), Some(new.path_len), validity)
        };
        let made = signing
            .issuer
            .sign_authority_as(
                &plan,
                &new.key,
                new.key_id.as_deref().unwrap_or(new.key.hash().key_id()),
                serial,
                &signing.key,
            )
            .map_err(|error| CaDirError::pki(&error))?;
        let certificate = made.certificate().clone();
        let chain: String =
            std::iter::once(&certificate).chain(&signing.chain).map(Certificate::to_pem).collect();
        let mut transaction = Transaction::default();
        if let Some(path) = &cert {
            transaction.public(
                path.clone(),
                if is_der_name(path) { certificate.der.as_slice() } else { chain.as_bytes() },
            );
        }
        let short =
            |path: &PathBuf| path.strip_prefix(self.path()).unwrap_or(path).to_string_lossy().into_owned();
        transaction.record(Record::Leaf(Issued {
            at,
            serial,
            issuer: signing.issuer.key_hash(),
            role: Role::Issuer,
            not_after: validity.not_after,
            name: certificate.common_name().to_owned(),
            names: Vec::new(),
            file: cert.as_ref().map(short).unwrap_or_default(),
            key: Some(new.key.hash()),
        }));
        self.commit(transaction, at)?;
        Ok(MadeLeaf {
            certificate,
            chain,
            role: Role::Issuer,
            cert,
            key: None,
            shortened: validity != requested,
            has_excluded_name: false,
        })
    }

    /// Creates the key of the next issuer, and a request for another CA.
    ///
    /// # Errors
    /// A previous request is not completed, and `force` is not set.
    pub fn request_issuer(
        &mut self,
        subject: &Subject,
        key_type: KeyType,
        place: Option<&KeyPlace>,
        secrets: &Secrets,
        force: bool,
        at: UnixTime,
    ) -> Result<Requested, CaDirError> {
        if subject.is_empty() {
            return Err(CaDirError::pki(&IssueError::Nameless));
        }
        let requested = self.next_request();
        let key = self.create_key(&self.issuer_place(place)?, key_type)?;
        let der = Csr::make_for_authority(&key, subject).map_err(|error| CaDirError::pki(&error))?;
        let mut transaction = Transaction::default();
        transaction.secret(self.file(&requested.files.key), &secrets.close(&key)?);
        transaction.public(self.file(&requested.request), &pem::encode(pem::CERTIFICATE_REQUEST, &der));
        if !force && let Some(path) = transaction.existing_file() {
            return Err(CaDirError::Exists { path: path.to_owned() });
        }
        self.commit(transaction, at)?;
        Ok(requested)
    }

    /// Adds the certificate that the other CA signed, and signs with this issuer from now on. `certificates`
    /// are the issuer's, the intermediates and the root, in any order. The root may be in the directory
    /// already.
    ///
    /// # Errors
    /// There is no request, no certificate has the requested key, it is not a CA certificate, or the chain
    /// does not lead to a root.
    pub fn complete_issuer(
        &mut self,
        certificates: &[Certificate],
        at: UnixTime,
    ) -> Result<Vec<MadeAuthority>, CaDirError> {
        let Requested { files, request } = self.next_request();
        let path = self.file(&request);
        if !path.exists() {
            let what = "this directory has no pending certificate request";
            return Err(CaDirError::Order { what, hint: "certus ca request --output-dir DIR --cn NAME" });
        }
        let requested =
            Request::from_pem(&read_pem(&path)?).map_err(|error| CaDirError::pki_in(&path, &error))?;
        let own = certificates.iter().find(|certificate| certificate.public_key == requested.public_key);
        let own = own.ok_or_else(|| {
            let actual =
                certificates.first().map_or_else(|| requested.public_key.hash(), Certificate::key_hash);
            CaDirError::pki_in(
                &path,
                &IssueError::WrongKey { expected: requested.public_key.hash(), came: actual },
            )
        })?;
        Issuer::from_der(&own.der).map_err(|error| CaDirError::pki(&error))?;
        let known = if self.has_root() { vec![self.root()?] } else { Vec::new() };
        let is_root = |certificate: &&Certificate| certificate.issuer_der == certificate.subject_der;
        let roots: Vec<&[u8]> = match &known[..] {
            [] => certificates.iter().filter(is_root).map(|root| root.der.as_slice()).collect(),
            known => known.iter().map(|root| root.der.as_slice()).collect(),
        };
        let between: Vec<&[u8]> = certificates.iter().map(|certificate| certificate.der.as_slice()).collect();
        let query = ChainQuery { intermediates: &between, ..ChainQuery::at(at, &roots) };
        let path = accept_chain(&own.der, &query).map_err(|error| CaDirError::pki(&error))?.chain.path;
        let [_, above @ .., root] = &path[..] else {
            // A root with the requested key is not an intermediate.
            return Err(CaDirError::pki(&IssueError::NotACa));
        };
        let mut transaction = Transaction::default();
        let mut made = Vec::new();
        if known.is_empty() {
            let files = self.layout().root();
            transaction.public(self.file(&files.cert), &root.to_pem());
            transaction.record(Record::authority(Role::Root, root, root.key_hash(), &files, at));
            made.push(MadeAuthority { certificate: root.clone(), files, shortened: false });
        }
        let chain: String = std::iter::once(own).chain(above).map(Certificate::to_pem).collect();
        transaction.public(self.file(&files.cert), &chain);
        transaction.remove(self.file(&request));
        let issuer = above.first().unwrap_or(root).key_hash();
        transaction.record(Record::authority(Role::Issuer, own, issuer, &files, at));
        self.commit(transaction, at)?;
        made.push(MadeAuthority { certificate: own.clone(), files, shortened: false });
        Ok(made)
    }

    /// Returns the file of a request that is not completed. The next issuer would replace its key.
    pub fn pending_request(&self) -> Option<String> {
        let Requested { files, request } = self.next_request();
        (self.has(&request) && self.has(&files.key)).then_some(request)
    }

    pub(crate) fn next_request(&self) -> Requested {
        let number = self.issuers().last().map_or(0, |(number, _)| *number) + 1;
        let files = self.layout().issuer(number);
        let request = Path::new(&files.cert).with_extension("csr").to_string_lossy().into_owned();
        Requested { files, request }
    }
}

fn absolute(path: &Path) -> Result<PathBuf, CaDirError> {
    std::path::absolute(path).map_err(|error| CaDirError::io("find", path, error))
}
