//! Finds the root of a source, the CAs below it, and their keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use certus_pki::{Certificate, Sha256};

use super::source::{Source, is_self_signed};
use super::{NAMED_MAX, Progress, unusable};
use crate::error::CaDirError;
use crate::other_tools::{home_of, key_names};

/// A CA of the source.
pub(super) struct Authority {
    pub(super) certificate: Certificate,
    /// The hash of the key that signed it.
    pub(super) issuer: Sha256,
    /// The CAs above it, without the root.
    pub(super) above: Vec<Certificate>,
    /// The files that begin with its certificate.
    pub(super) files: Vec<PathBuf>,
    /// The files that may have its key.
    pub(super) keys: Vec<PathBuf>,
    /// The other certificates of its key.
    pub(super) renewed: Vec<Certificate>,
}

impl Authority {
    /// Returns all certificates of the key. They may have different names.
    pub(super) fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        [&self.certificate].into_iter().chain(&self.renewed)
    }

    /// Returns the certificate of this CA that is above `certificate`.
    pub(super) fn signer_of(&self, certificate: &Certificate) -> Option<&Certificate> {
        let named = self.certificates().find(|ca| ca.subject_der == certificate.issuer_der);
        named.filter(|ca| certificate.verify_signed_by(ca))
    }
}

/// The CAs of a source.
pub(super) struct Authorities {
    /// The root first. Each of the others follows the CA that signed it.
    pub(super) own: Vec<Authority>,
    /// The CAs that do not lead to the root.
    pub(super) others: Vec<Authority>,
}

impl Authorities {
    /// Reads all items for their CAs, and adds the CRLs in them to the source.
    pub(super) fn find(source: &mut Source, progress: Progress<'_>) -> Result<Authorities, CaDirError> {
        let mut all = BTreeMap::new();
        let mut problem = None;
        for (done, item) in source.items.iter().enumerate() {
            progress("looking for CAs", done, source.items.len());
            let objects = item.read();
            let is_old_root = |one: &&Certificate| !one.is_ca && one.issuer_der == one.subject_der;
            let old_root = objects.certificates.iter().find(is_old_root).map(|one| {
                format!("{}: it lacks basicConstraints CA:true, as certificates of version 1 do", one.subject)
            });
            problem = problem.or(objects.problem).or(old_root);
            let origin = item.path().map(|path| path.display().to_string()).unwrap_or_default();
            source.lists.extend(objects.lists.into_iter().map(|list| (origin.clone(), list)));
            for (position, certificate) in
                objects.certificates.into_iter().enumerate().filter(|(_, one)| one.is_ca)
            {
                add(&mut all, certificate, item.path().filter(|_| position == 0));
            }
        }
        source.issuers.iter().for_each(|issuer| add(&mut all, issuer.clone(), None));
        for ca in all.values_mut() {
            let configured = source.found.keys.iter().filter(|(file, _)| ca.files.contains(file));
            ca.keys.extend(configured.map(|(_, key)| key.clone()).collect::<Vec<_>>());
        }
        // A CA from outside counts only if it is above a CA of the source.
        let mut above: Vec<&Certificate> = source.above.iter().filter(|ca| ca.is_ca).collect();
        while let Some(position) = above.iter().position(|ca| {
            all.values()
                .any(|one| one.certificate.public_key == ca.public_key || is_below(&one.certificate, ca))
        }) {
            add(&mut all, above.swap_remove(position).clone(), None);
        }
        // The source may have nothing but leaves.
        if all.is_empty() && source.root.is_some() {
            above.into_iter().for_each(|ca| add(&mut all, ca.clone(), None));
        }
        let mut others: Vec<Authority> = all.into_values().collect();
        // A CA that was renewed with its key has several certificates. The one that expires last represents the
        // CA.
        others.sort_by_key(|one| std::cmp::Reverse(one.certificate.not_after));
        let root = choose_root(source, &others, problem)?;
        let mut own = vec![take(&mut others, root)];
        while let Some((below, above)) = next_below(&own, &others) {
            let mut issuer = take(&mut others, below);
            let above = &own[above];
            issuer.issuer = above.certificate.key_hash();
            if issuer.issuer != own[0].certificate.key_hash() {
                issuer.above = [std::slice::from_ref(&above.certificate), &above.above].concat();
            }
            own.push(issuer);
        }
        Ok(Authorities { own, others })
    }

    /// Returns the position of the CA that has signed a certificate.
    pub(super) fn signer_of(&self, certificate: &Certificate) -> Option<usize> {
        self.own.iter().position(|ca| ca.signer_of(certificate).is_some())
    }

    /// Lets a certificate that `is_usable` represent each intermediate whose first choice is not.
    pub(super) fn prefer(&mut self, is_usable: impl Fn(Sha256, &Certificate) -> bool) {
        for position in 1..self.own.len() {
            let ca = &self.own[position];
            let is_alike = |other: &Certificate| self.signer_of(other) == self.signer_of(&ca.certificate);
            let better = ca.renewed.iter().position(|other| is_alike(other) && is_usable(ca.issuer, other));
            let Some(better) = better.filter(|_| !is_usable(ca.issuer, &ca.certificate)) else { continue };
            let Authority { certificate, renewed, .. } = &mut self.own[position];
            std::mem::swap(certificate, &mut renewed[better]);
            let chosen = certificate.clone();
            let copies = self.own.iter_mut().flat_map(|below| &mut below.above);
            copies
                .filter(|above| above.public_key == chosen.public_key)
                .for_each(|above| above.clone_from(&chosen));
        }
    }
}

fn add(all: &mut BTreeMap<Sha256, Authority>, certificate: Certificate, file: Option<&Path>) {
    let known = all.entry(certificate.fingerprint()).or_insert_with(|| {
        let issuer = certificate.key_hash();
        let (above, files, keys, renewed) = Default::default();
        Authority { certificate, issuer, above, files, keys, renewed }
    });
    known.keys.extend(file.map(keys_beside).unwrap_or_default());
    known.files.extend(file.map(Path::to_owned));
}

/// Removes a CA from `all`, and merges into it the other certificates of its key.
fn take(all: &mut Vec<Authority>, position: usize) -> Authority {
    let mut taken = all.remove(position);
    for same in all.extract_if(.., |other| other.certificate.public_key == taken.certificate.public_key) {
        taken.files.extend(same.files);
        taken.keys.extend(same.keys);
        taken.renewed.push(same.certificate);
    }
    taken
}

/// Returns the positions of a CA in `others`, and of the CA in `own` that signed it.
fn next_below(own: &[Authority], others: &[Authority]) -> Option<(usize, usize)> {
    others.iter().enumerate().find_map(|(position, below)| {
        Some((position, own.iter().position(|above| above.signer_of(&below.certificate).is_some())?))
    })
}

pub(super) fn is_below(certificate: &Certificate, ca: &Certificate) -> bool {
    certificate.issuer_der == ca.subject_der && certificate.verify_signed_by(ca)
}

/// Returns the existing files that may have the key of a certificate file.
pub(super) fn keys_beside(file: &Path) -> Vec<PathBuf> {
    let dir = file.parent().unwrap_or(Path::new(""));
    let names = key_names(&file.file_name().unwrap_or_default().to_string_lossy());
    let home = home_of(dir);
    let paths =
        names.iter().flat_map(|name| [dir.join(name), home.join(name), home.join("secrets").join(name)]);
    let mut paths: Vec<PathBuf> = paths.filter(|path| path.is_file()).collect();
    paths.dedup();
    paths
}

/// Returns the position of the root: the one that the user has named, or the only one that has a key itself or below it, or the
/// only one at all.
fn choose_root(source: &Source, all: &[Authority], problem: Option<String>) -> Result<usize, CaDirError> {
    // An intermediate that is used where it is stands for the root.
    if let Some(top) = source.root.as_ref().filter(|top| !is_self_signed(top))
        && let Some(position) = all.iter().position(|one| one.certificate.der == top.der)
    {
        return Ok(position);
    }
    let mut roots: Vec<usize> = Vec::new();
    for (position, one) in all.iter().enumerate().filter(|(_, one)| is_self_signed(&one.certificate)) {
        let is_wanted = source.root.as_ref().is_none_or(|root| root.der == one.certificate.der);
        if is_wanted
            && roots.iter().all(|known| all[*known].certificate.public_key != one.certificate.public_key)
        {
            roots.push(position);
        }
    }
    let with_keys: Vec<&Certificate> =
        all.iter().filter(|one| !one.keys.is_empty()).map(|one| &one.certificate).collect();
    let signs = |position: &usize| {
        let root = &all[*position].certificate;
        with_keys.iter().any(|ca| ca.public_key == root.public_key || is_below(ca, root))
    };
    if roots.iter().any(signs) {
        roots.retain(signs);
    }
    let described = |one: &Authority| {
        let file = one.files.first().map(|file| format!(" in {}", file.display())).unwrap_or_default();
        format!("{}, key {}{file}", one.certificate.subject, one.certificate.key_hash().short())
    };
    let why = match (&roots[..], all.first()) {
        ([only], _) => return Ok(*only),
        ([], Some(ca)) if source.root.is_some() => {
            unusable(format!("the given root has signed no CA of {}", source.name))
                .fact("it has", described(ca))
        }
        ([], Some(ca)) => unusable(format!("{} has an intermediate CA, but not its root", source.name))
            .fact("intermediate", described(ca))
            .fact("its issuer", &ca.certificate.issuer)
            .hint("add --root FILE with the root, and with the CAs between them if there are any"),
        ([], None) => match problem {
            Some(problem) => unusable(format!("{} has no certificate authority that can be imported", source.name))
                .fact("not read", problem)
                .hint("if that is the CA, keep its tool for its certificates, and create another CA with certus ca init"),
            None => unusable(format!("there is no certificate authority in {}", source.name)).hint(
                "name the directory of easy-rsa (pki), openssl ca, cfssl, mkcert (mkcert -CAROOT), step-ca (step path) or \
                 Caddy, or the URL of Vault",
            ),
        },
        (several, _) => {
            let why =
                unusable(format!("{} has {} roots, and a CA directory has one", source.name, several.len()));
            let why = several
                .iter()
                .take(NAMED_MAX)
                .fold(why, |why, position| why.fact("root", described(&all[*position])));
            why.hint("choose one with --root FILE, and import the other into another directory")
        }
    };
    Err(why.into())
}
