//! The certificates for which a CRL with an issuing distribution point is complete (RFC 5280 5.2.5, 6.3.3).

use der::Decode;
use x509_cert::ext::pkix::CrlDistributionPoints;
use x509_cert::ext::pkix::crl::dp::{DistributionPoint, IssuingDistributionPoint};
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};

use crate::x509::cert::Certificate;

/// The scope of a CRL. The default is all certificates of its issuer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    only_leaves: bool,
    only_cas: bool,
    /// A certificate must have one of these as a distribution point.
    names: Option<Vec<GeneralName>>,
}

impl Scope {
    /// Reads the extension. Returns `None` if the CRL lacks some revocations of its certificates, or has those of others.
    pub(super) fn read(extension: &[u8]) -> Option<Scope> {
        let point = IssuingDistributionPoint::from_der(extension).ok()?;
        if point.only_some_reasons.is_some() || point.indirect_crl || point.only_contains_attribute_certs {
            return None;
        }
        let names = match point.distribution_point {
            None => None,
            Some(DistributionPointName::FullName(names)) => Some(names),
            Some(DistributionPointName::NameRelativeToCRLIssuer(_)) => return None,
        };
        Some(Scope {
            only_leaves: point.only_contains_user_certs,
            only_cas: point.only_contains_ca_certs,
            names,
        })
    }

    pub(crate) fn covers(&self, certificate: &Certificate) -> bool {
        let is_other_kind = if certificate.is_ca { self.only_leaves } else { self.only_cas };
        !is_other_kind
            && self
                .names
                .as_ref()
                .is_none_or(|names| points_of(certificate).iter().any(|name| names.contains(name)))
    }
}

/// Returns the names of the distribution points at which a certificate's own issuer publishes for all reasons.
fn points_of(certificate: &Certificate) -> Vec<GeneralName> {
    let read = || {
        x509_cert::Certificate::from_der(&certificate.der)
            .ok()?
            .tbs_certificate()
            .get_extension::<CrlDistributionPoints>()
            .ok()?
    };
    let names = |point: DistributionPoint| match point {
        DistributionPoint {
            distribution_point: Some(DistributionPointName::FullName(names)),
            reasons: None,
            crl_issuer: None,
        } => names,
        _ => Vec::new(),
    };
    read().into_iter().flat_map(|(_, points)| points.0).flat_map(names).collect()
}
