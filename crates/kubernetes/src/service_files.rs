//! Decides which files of `certus ca init-container` are due, and replaces them.
//!
//! The files are named as in a Secret of the type `kubernetes.io/tls`.

mod jwt;

use certus_cadir::{CaDir, Existing, LeafKey, MadeLeaf, NewLeaf, Output, Role, Signing};
use certus_os::files::generations::{Generations, NewFile};
use certus_pki::defaults::BACKDATE;
use certus_pki::renewal::overdue_at;
use certus_pki::{
    AltName, Certificate, Diagnostic, Lifetime, Names, PrivateKey, Serial, Signer, Subject, UnixTime,
};

use self::jwt::Jwt;
pub use self::jwt::JwtRequest;

/// The certificate and its chain.
pub const CERTIFICATE: &str = "tls.crt";
/// The certificate's private key.
pub const KEY: &str = "tls.key";
/// The roots.
pub const ROOTS: &str = "ca.crt";
/// The key set that verifies JWTs.
pub const JWKS: &str = "jwt.json";
/// The pod's own JWT.
pub const JWT: &str = "token.jwt";

/// The files that a service needs.
pub struct ServiceSpec {
    /// The common name of the certificate.
    pub common_name: String,
    /// The alternative names of the certificate.
    pub names: Names,
    /// The lifetime of the certificate; by default that of the CA's layout.
    pub lifetime: Option<Lifetime>,
    /// The pod's JWT, if it needs one.
    pub jwt: Option<JwtRequest>,
}

/// The next generation of a service's files, except for the certificate and its key.
pub struct ServiceFiles {
    out: Generations,
    files: Vec<NewFile>,
    /// The time at which the existing certificate is due. `None` if it must be replaced now.
    certificate_due: Option<UnixTime>,
    jwt_due: Option<UnixTime>,
    new_jwt_expiry: Option<UnixTime>,
}

/// The result of an update.
pub struct Updated {
    /// The time at which the next file is due.
    pub due: UnixTime,
    /// The new certificate, if one was due.
    pub issued: Option<MadeLeaf>,
    /// The expiry of the new JWT, if one was due.
    pub new_jwt_expiry: Option<UnixTime>,
}

impl ServiceFiles {
    /// Compares the files in `out` with `spec` and the CA. This does not need the CA's key.
    pub fn check(
        out: Generations,
        spec: &ServiceSpec,
        dir: &CaDir,
        jwt_key: Option<&PrivateKey>,
        now: UnixTime,
    ) -> Result<ServiceFiles, Diagnostic> {
        let mut files = vec![NewFile::public(ROOTS, roots_pem(dir)?)];
        files.extend(jwt_key.map(|key| NewFile::public(JWKS, jwt::verification_keys(key).to_jwks())));
        let jwt = spec.jwt.as_ref().zip(jwt_key).map(|(request, key)| Jwt::current(request, &out, key, now));
        let jwt = jwt.transpose()?;
        let leaf = usable_leaf(&out, dir, &spec.names).filter(|_| files.iter().all(|file| out.has(file)));
        let certificate_due = leaf.map(|leaf| due_at(&leaf)).filter(|due| *due > now);
        let jwt_due = jwt.as_ref().map(|jwt| jwt.due);
        let new_jwt_expiry = jwt.as_ref().filter(|jwt| jwt.is_new).map(|jwt| jwt.expires_at);
        files.extend(jwt.map(|jwt| jwt.file));
        Ok(ServiceFiles { out, files, certificate_due, jwt_due, new_jwt_expiry })
    }

    /// Keeps the existing certificate, and writes a JWT that was due. Returns `None`, and writes nothing, if the
    /// certificate is due.
    pub fn keep_certificate(&mut self) -> Result<Option<Updated>, Diagnostic> {
        let Some(due) = self.certificate_due else { return Ok(None) };
        if self.new_jwt_expiry.is_some() {
            // A generation has all files, so the certificate and its key move into the new one.
            self.files.push(NewFile::public(CERTIFICATE, self.out.read(CERTIFICATE)?.as_str().to_owned()));
            self.files.push(NewFile::secret(KEY, self.out.read(KEY)?));
            self.out.replace(&self.files)?;
        }
        Ok(Some(self.updated(due, None)))
    }

    /// Issues a certificate with a new key, and replaces all files. A read-only CA directory does not record the
    /// certificate.
    pub fn issue_certificate(
        mut self,
        spec: &ServiceSpec,
        dir: &mut CaDir,
        signing: &Signing,
        now: UnixTime,
        serials: &mut impl FnMut() -> Serial,
    ) -> Result<Updated, Diagnostic> {
        let key = PrivateKey::generate(signing.key_type())?;
        let leaf = NewLeaf {
            role: Role::Agent,
            subject: Subject::of_holder(&spec.common_name, &spec.names)?,
            names: spec.names.clone(),
            lifetime: spec.lifetime.unwrap_or(dir.layout().leaf_lifetime()),
            key: LeafKey::Theirs(key.public_key().clone()),
            place: Output::Nowhere,
            crl_urls: Vec::new(),
            predecessor: None,
        };
        let issued = match dir.is_writable() {
            true => {
                dir.issue(signing, vec![leaf], Existing::Refuse, now, serials).map(|mut all| all.remove(0))
            }
            false => dir.issue_unrecorded(signing, &leaf, now, serials()),
        };
        let mut issued = issued?;
        issued.cert = Some(self.out.file(CERTIFICATE));
        issued.key = Some(self.out.file(KEY));
        self.files.push(NewFile::public(CERTIFICATE, issued.chain.clone()));
        self.files.push(NewFile::secret(KEY, key.to_pem()?));
        self.out.replace(&self.files)?;
        Ok(self.updated(due_at(&issued.certificate), Some(issued)))
    }

    fn updated(&self, certificate_due: UnixTime, issued: Option<MadeLeaf>) -> Updated {
        let due = self.jwt_due.map_or(certificate_due, |jwt_due| jwt_due.min(certificate_due));
        Updated { due, issued, new_jwt_expiry: self.new_jwt_expiry }
    }
}

/// Returns the roots that other pods must trust. For an intermediate CA, cert-manager writes the root to `ca.crt`
/// in the CA's Secret.
fn roots_pem(dir: &CaDir) -> Result<String, Diagnostic> {
    let read = || {
        let root = dir.root()?;
        let is_intermediate = root.issuer_der != root.subject_der && dir.has(ROOTS);
        if is_intermediate { dir.certificates(ROOTS) } else { dir.bundle() }
    };
    let roots = read()?;
    Ok(roots.iter().map(Certificate::to_pem).collect())
}

/// Returns the certificate in `out` if it has these names, matches its key file, is not revoked, and its issuer is
/// current.
fn usable_leaf(out: &Generations, dir: &CaDir, names: &Names) -> Option<Certificate> {
    let chain = certus_pki::reader::read(out.read(CERTIFICATE).ok()?.as_bytes(), None).ok()?.certificates();
    let leaf = chain.ok()?.into_iter().next()?;
    let has_names = leaf.sans.iter().map(ToString::to_string).eq(names.iter().map(AltName::value));
    let key = PrivateKey::from_pem(&out.read(KEY).ok()?).ok()?;
    let inventory = dir.inventory().ok()?;
    let issued = dir.record_of(&inventory, &leaf).ok()?;
    let is_accepted = inventory.is_current(&issued.issuer) && inventory.revocation(&issued).is_none();
    (has_names && is_accepted && key.public_key().hash() == leaf.key_hash()).then_some(leaf)
}

fn due_at(leaf: &Certificate) -> UnixTime {
    overdue_at(leaf.not_before.plus(BACKDATE), leaf.not_after)
}
