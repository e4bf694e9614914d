//! Makes the next root, in memory or in a PKCS#11 token, and signs the issuers with it.

use certus_ca::IssuerPurpose;
use certus_hsm::{CaKey, KeyPlace};
use certus_pki::defaults::{BACKDATE, ROOT_LIFETIME};
use certus_pki::{
    CaPlan, Certificate, ClusterName, Diagnostic, Issuer, KeyType, Subject, UnixTime, Validity, error_code,
};
use certus_server_core::keys::fresh_serial;
use certus_server_core::keys::signing_key::SigningKey;
use certus_server_core::keys::signing_root::SigningRoot;
use certus_wire::v1;
use certus_wire::v1::rotate_root_request::Step;

use super::{NewRoot, RootRotator};

impl RootRotator {
    /// Generates a root with a unique subject: some verifiers confuse roots that have the same subject.
    pub(super) fn generate_root(
        &self,
        cluster: &ClusterName,
        former: &SigningRoot,
        request: &v1::RotateRootRequest,
    ) -> Result<NewRoot, Diagnostic> {
        let roots = self.managers.state.read(|view| certus_ca::all_roots(view))?;
        self.managers.state.check_clock()?;
        let validity = self.validity_after(former)?;
        let plan = CaPlan::root(cluster, validity);
        let plan = CaPlan { common_name: format!("{} {}", plan.common_name, roots.len() + 1), ..plan };
        let subject = (!request.subject.is_empty()).then(|| Subject::from_der(&request.subject));
        let subject = subject.transpose()?.or_else(|| following(former, &plan.common_name));
        if let Some(name) = subject.as_ref().map(Subject::to_string)
            && (name.is_empty()
                || roots.iter().any(|root| {
                    Certificate::from_der(&root.der)
                        .is_ok_and(|root| root.subject.eq_ignore_ascii_case(&name))
                }))
        {
            return Err(Diagnostic::new(
                error_code::USAGE,
                "each root of a cluster needs a subject of its own",
            )
            .hint("add a number or the year to the common name"));
        }
        let key = self.next_key(former, request)?;
        let serial = fresh_serial()?;
        let certificate = key.sign(|key| Issuer::cluster_root(&plan, subject.as_ref(), serial, key));
        Ok(NewRoot { certificate: certificate?, key, replaces: former.key_hash })
    }

    /// Returns the validity of the next root. It begins with the cluster: a root from clocks that are ahead would lock
    /// everybody out, also the operator who could replace it.
    fn validity_after(&self, former: &SigningRoot) -> Result<Validity, Diagnostic> {
        let state = &self.managers.state;
        let from_now = Validity::starting(state.now(), ROOT_LIFETIME);
        let cluster = state.read(|view| certus_ca::cluster_state(view))?;
        let Some(cluster) = cluster else { return Ok(from_now) };
        // The former root cross-signs it for the same time.
        let former = Certificate::from_der(&former.der)?;
        let not_before = cluster.founded_at.minus(BACKDATE).max(former.not_before);
        Ok(Validity { not_before: not_before.min(from_now.not_before), ..from_now })
    }

    /// Returns the key of the next root. That of a root in a token is followed by one in the same token, unless it is
    /// compromised: then the token is lost, or a thief can use it.
    fn next_key(
        &self,
        former: &SigningRoot,
        request: &v1::RotateRootRequest,
    ) -> Result<SigningKey, Diagnostic> {
        if let Some(key) = &request.token_key {
            return self.dir.root_named(key);
        }
        let same = Certificate::from_der(&former.der)?.public_key.key_type();
        let key_type = key_type(request)?.unwrap_or(same);
        if request.step() == Step::Begin && !request.in_files {
            let current = self.key_of(former)?;
            if current.location().is_some() {
                return self.dir.next_root_beside(&current, key_type);
            }
        }
        CaKey::create(&KeyPlace::File, key_type).map(SigningKey::from)
    }

    /// Signs every trusted issuer again, with the same subject, key and expiry. A compromise ends the shared ones.
    pub(super) fn sign_issuers(
        &self,
        new: &NewRoot,
        cluster: &ClusterName,
        is_compromised: bool,
    ) -> Result<Vec<Vec<u8>>, Diagnostic> {
        let state = &self.managers.state;
        let now: UnixTime = state.now();
        let issuers = state.read(|view| certus_ca::all_issuers(view, now))?;
        let ends = new.certificate.certificate().not_after;
        let url = state.public_url()?;
        let root = new.certificate.clone().published_at(url);
        let mut signed = Vec::new();
        for issuer in issuers
            .into_iter()
            .filter(|issuer| issuer.purpose == IssuerPurpose::Nodes && issuer.state.is_trusted())
            .filter(|issuer| !(is_compromised && issuer.was_shared))
        {
            let issuer = Certificate::from_der(&issuer.der)?;
            let plan = CaPlan::same_as(&issuer, cluster, ends);
            let serial = fresh_serial()?;
            let subject = Subject::from_der(&issuer.subject_der)?;
            let reissued =
                new.key.sign(|key| root.sign_ca_as(&subject, &plan, &issuer.public_key, serial, key));
            signed.push(reissued?.certificate().der.clone());
        }
        Ok(signed)
    }
}

/// Returns the subject of `former` with another common name: a company may have prescribed its other parts, and its encoding.
fn following(former: &SigningRoot, common_name: &str) -> Option<Subject> {
    let root = Certificate::from_der(&former.der).ok()?;
    let subject = Subject::from_der(&root.subject_der).ok()?;
    let whole = subject.to_string();
    let (before, after) = whole.split_once(&format!("CN={}", subject.first_common_name()?))?;
    let next: Subject = format!("{before}CN={common_name}{after}").parse().ok()?;
    // Roots with another key identifier are from versions that wrote only UTF8Strings.
    let keeps_utf8 = root.key_id() == root.public_key.sha1_key_id() && subject.printable().ok()? != subject;
    Some(if keeps_utf8 { next } else { next.printable().ok()? }).filter(|next| next.to_string() != whole)
}

fn key_type(request: &v1::RotateRootRequest) -> Result<Option<KeyType>, Diagnostic> {
    let named = Some(&request.root_key_type).filter(|named| !named.is_empty());
    named.map(|named| certus_wire::parsed("root_key_type", named)).transpose().map_err(Diagnostic::from)
}
