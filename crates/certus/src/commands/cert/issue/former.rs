//! `certus cert issue --force`: the new certificate keeps the names and limits of the one that it replaces.

use certus_cadir::{CaDir, CaDirError, NewLeaf, Output};
use certus_cli::args::Issue;
use certus_cli::context::Context;
use certus_pki::defaults::BACKDATE;
use certus_pki::{AltName, Certificate, Diagnostic, KeyType, Lifetime, Names, Subject};

use super::usage;

/// The certificate that is replaced. The default is none.
#[derive(Default)]
pub(super) struct Former {
    names: Vec<String>,
    lifetime: Option<Lifetime>,
    /// `None` if only the ledger has it: its file is gone, or has another passphrase.
    certificate: Option<Certificate>,
}

impl Former {
    /// Finds it in the ledger. `contained` are the certificates in the PKCS#12 file that `leaf` replaces.
    pub(super) fn in_directory(
        dir: &CaDir,
        leaf: &NewLeaf,
        contained: Vec<Certificate>,
    ) -> Result<Former, CaDirError> {
        // Other files are named after their holder. A container may be reused for another person.
        let is_own = |name: &str| {
            !matches!(leaf.place, Output::Container(_))
                || leaf.subject.first_common_name().as_deref() == Some(name)
        };
        let former = dir.replaced_by(leaf)?.filter(|former| former.role == leaf.role && is_own(&former.name));
        let Some(former) = former else { return Ok(Former::default()) };
        let contained = contained.into_iter().find(|certificate| certificate.serial == former.serial);
        Ok(Former {
            lifetime: Some(dir.lifetime_of(&dir.inventory()?, &former)),
            certificate: contained.or_else(|| dir.certificate_of(&former)),
            names: former.names,
        })
    }

    /// Takes it from the `chain` in the replaced file, if the cluster has signed it for the holder of `subject`.
    pub(super) async fn of_cluster(
        context: &Context,
        issue: &Issue,
        subject: &Subject,
        chain: &[Certificate],
    ) -> Result<Former, Diagnostic> {
        let is_own = |leaf: &&Certificate| {
            let name = Subject::from_der(&leaf.subject_der).ok().and_then(|own| own.first_common_name());
            !leaf.is_ca && leaf.usage == usage(issue.role) && name == subject.first_common_name()
        };
        let Some(leaf) = chain.iter().find(is_own) else { return Ok(Former::default()) };
        let managers = context.managers().await?;
        // Anyone who can write the file could choose the names otherwise.
        let bundle = managers.bundle().await?;
        let roots =
            Vec::from_iter(bundle.roots().iter().filter_map(|root| Certificate::from_der(root.der()).ok()));
        let is_issuer = |ca: &Certificate| {
            ca.is_ca && leaf.verify_signed_by(ca) && roots.iter().any(|root| ca.verify_signed_by(root))
        };
        if !chain.iter().any(is_issuer) {
            context
                .terminal
                .note("the old certificate is not under the cluster's root, so its SANs are not kept");
            return Ok(Former::default());
        }
        let secs = u32::try_from(leaf.not_after.secs_since(leaf.not_before.plus(BACKDATE))).ok();
        let usual = managers.status().await?.leaf_lifetime_secs;
        Ok(Former {
            names: leaf.details().map(|details| details.names).unwrap_or_default(),
            lifetime: secs.filter(|secs| *secs < usual).map(Lifetime::from_secs),
            certificate: Some(leaf.clone()),
        })
    }

    /// Adds its names to `own` if `issue` gives none, because clients use them. Otherwise notes those that are dropped.
    pub(super) fn names(&self, context: &Context, issue: &Issue, own: Names) -> Result<Names, Diagnostic> {
        let names = self.names.iter().filter_map(|name| name.parse::<AltName>().ok());
        let others: Vec<AltName> = names.filter(|name| !own.iter().any(|own| own == name)).collect();
        if others.is_empty() {
            return Ok(own);
        }
        let shown = others.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        if !issue.names.is_empty() {
            context.terminal.note(&format!("these SANs of the old certificate are left out: {shown}"));
            return Ok(own);
        }
        context.terminal.note(&format!("the SANs of the old certificate are kept: {shown}"));
        Names::new(own.iter().cloned().chain(others)).map_err(Diagnostic::from)
    }

    /// Returns its subject, unless `issue` gives one, or `own` has another common name.
    pub(super) fn subject(&self, issue: &Issue, own: Subject) -> Subject {
        let former = self.certificate.as_ref().and_then(|former| Subject::from_der(&former.subject_der).ok());
        let is_kept = |former: &Subject| {
            issue.subject.is_none() && former.first_common_name() == own.first_common_name()
        };
        former.filter(is_kept).unwrap_or(own)
    }

    pub(super) const fn lifetime(&self) -> Option<Lifetime> {
        self.lifetime
    }

    pub(super) fn key_type(&self) -> Option<KeyType> {
        self.certificate.as_ref().map(|former| former.public_key.key_type())
    }

    /// Returns its CRL URLs if `issuer` has signed it. The CRL of another issuer would not have the new certificate.
    pub(super) fn crl_urls(&self, issuer: &Certificate) -> Vec<String> {
        let former = self.certificate.as_ref().filter(|former| former.verify_signed_by(issuer));
        former.and_then(|former| former.details().ok()).map(|details| details.crl_urls).unwrap_or_default()
    }
}
