//! OpenSSL as the program that is no node: it has a file of roots, and the lists that the managers serve.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use certus_pki::{CrlPlan, Sha256, pem};
use test_requirements::Bounded;

use crate::Checked;
use crate::matrix::Verifiers;
use crate::model::{CertNumber, LONGEST, RootNumber};
use crate::world::World;

/// Certificates whose chains can share one file of intermediates without changing a verdict.
#[derive(Default)]
struct Batch<'a> {
    crosses: &'a [Vec<u8>],
    issuers: Vec<(Sha256, &'a [u8])>,
    /// With the expected verdict.
    certs: Vec<(CertNumber, bool)>,
}

impl World {
    /// Verifies with the current file of roots, and with the oldest one that programs may still have.
    pub(crate) fn check_openssl(&self) -> Checked {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("lists"), self.lists_with_thiefs()).unwrap();
        let (current, oldest) = (self.model.trusted(), vec![self.model.oldest_file()]);
        for file in BTreeSet::from([current, oldest]) {
            let roots = file.iter().map(|root| pem::encode(pem::CERTIFICATE, &self.roots[*root].0.der()));
            fs::write(dir.path().join("roots"), roots.collect::<String>()).unwrap();
            self.batches(&file).iter().try_for_each(|batch| self.verify(dir.path(), &file, batch))?;
        }
        Ok(())
    }

    /// A thief signs the lists of stolen issuers. Without them, a missing list would hide a missing revocation.
    fn lists_with_thiefs(&self) -> String {
        let mut lists: String = self.lists.values().map(|list| list.to_pem()).collect();
        let mut signed: BTreeSet<Sha256> = self.lists.keys().copied().collect();
        for ca in &self.issuers {
            let is_distrusted =
                self.model.record.issuers.get(&ca.owner).is_some_and(|issuers| issuers.is_distrusted);
            if (is_distrusted || ca.owner.starts_with(crate::thief::LOOT))
                && signed.insert(ca.issuer.key_hash())
            {
                let (this_update, next_update) = (self.now(), self.now().plus(LONGEST));
                let plan =
                    CrlPlan { number: 1, previous: None, this_update, next_update, revoked: Vec::new() };
                lists += &pem::encode(pem::X509_CRL, &ca.issuer.sign_crl(&plan, &*ca.key).unwrap());
            }
        }
        lists
    }

    /// All that must be refused for a revocation, and one certificate for each other chain and verdict.
    fn batches(&self, file: &[RootNumber]) -> Vec<Batch<'_>> {
        let (mut batches, mut seen) = (Vec::<Batch>::new(), BTreeSet::new());
        for (number, cert) in self.model.certs.iter().enumerate() {
            let is_live = cert.kind.row().verifiers != Verifiers::Nodes && self.now() <= cert.not_after;
            let Some(verdict) = self.model.programs_accept(number, file).filter(|_| is_live) else {
                continue;
            };
            let held = &self.certs[number];
            let revoked = self.bundle.revocation(&held.id).map(|_| number);
            if !seen.insert((&held.chain[1..], verdict, revoked)) {
                continue;
            }
            let (issuer, crosses) = ((held.id.issuer, &held.chain[1][..]), &held.chain[2..]);
            let fits = |batch: &Batch| {
                batch.crosses == crosses
                    && batch.issuers.iter().all(|known| known.0 != issuer.0 || *known == issuer)
            };
            let place = batches.iter().position(fits).unwrap_or_else(|| {
                batches.push(Batch { crosses, ..Batch::default() });
                batches.len() - 1
            });
            if !batches[place].issuers.contains(&issuer) {
                batches[place].issuers.push(issuer);
            }
            batches[place].certs.push((number, verdict));
        }
        batches
    }

    fn verify(&self, dir: &std::path::Path, file: &[RootNumber], batch: &Batch) -> Checked {
        let above = batch.issuers.iter().map(|(_, der)| *der).chain(batch.crosses.iter().map(Vec::as_slice));
        fs::write(dir.join("above"), above.map(|der| pem::encode(pem::CERTIFICATE, der)).collect::<String>())
            .unwrap();
        let mut openssl = Command::new("openssl");
        openssl.current_dir(dir).args([
            "verify",
            "-attime",
            &self.now().secs().to_string(),
            "-crl_check_all",
        ]);
        openssl.args(["-trusted", "roots", "-CRLfile", "lists", "-untrusted", "above"]);
        for (number, _) in &batch.certs {
            let leaf = pem::encode(pem::CERTIFICATE, &self.certs[*number].chain[0]);
            fs::write(dir.join(number.to_string()), leaf).unwrap();
            openssl.arg(number.to_string());
        }
        let output = openssl.bounded_output().unwrap();
        let (accepted, errors) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        for (number, expected) in &batch.certs {
            let is_accepted = accepted.lines().any(|line| line == format!("{number}: OK"));
            let before =
                errors.split_once(&format!("error {number}: verification failed")).map(|(before, _)| before);
            ensure!(is_accepted != before.is_some(), "OpenSSL gives no verdict: {accepted}{errors}");
            if is_accepted != *expected {
                let (holder, signers) = (&self.model.certs[*number].holder, self.signers(*number));
                let verdict = before.and_then(|before| before.lines().last()).unwrap_or("accepted");
                return Err(format!(
                    "OpenSSL with the roots {file:?} on {holder} below {signers:?}: {verdict}"
                ));
            }
        }
        Ok(())
    }
}
