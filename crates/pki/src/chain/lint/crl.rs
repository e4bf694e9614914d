//! Rules of RFC 5280 5.1 and 5.2 for revocation lists, beyond those that make a CRL unusable.

use const_oid::AssociatedOid;
use const_oid::db::rfc5280::ID_AD_CA_ISSUERS;
use x509_cert::ext::pkix::{
    AuthorityInfoAccessSyntax, AuthorityKeyIdentifier, CrlNumber, FreshestCrl, IssuerAltName,
};

use super::rfc5280::{bad_accesses, bad_issuer_names, bad_points};
use super::rule::{Breach, Check, Extensions, List, Rule, repeated, when};
use crate::cert_status::crl::Crl;
use crate::inspect::extension_name;

const fn rule(
    source: &'static str,
    part: &'static str,
    expected: &'static str,
    check: fn(&List<'_>) -> Breach,
) -> Rule {
    Rule { source, part, expected, check: Check::List(check) }
}

pub(super) const RULES: &[Rule] = &[
    rule("RFC 5280 5.1.2.1", "version", "version 2", |list| when(!list.has_version, "version 1")),
    rule("RFC 5280 5.1.2.5", "next update", "present", |list| when(list.crl.next_update.is_none(), "none")),
    rule("RFC 5280 5.2", "extensions", "each extension once", |list| {
        let twice = repeated(list.list().iter().map(|extension| extension.extn_id))?;
        Some(format!("{} twice", extension_name(twice)))
    }),
    rule("RFC 5280 5.2", "extensions", "the ASN.1 type of each standard extension", |list| {
        list.malformed::<IssuerAltName>()
            .or_else(|| list.malformed::<FreshestCrl>())
            .or_else(|| list.malformed::<AuthorityInfoAccessSyntax>())
    }),
    rule("RFC 5280 5.2.1", "authority key identifier", "a key identifier, not critical", |list| {
        when(list.crl.authority_key_id.is_none(), "none")
            .or_else(|| list.critical(&[AuthorityKeyIdentifier::OID]))
    }),
    rule("RFC 5280 5.2.2", "issuer's alternative names", "one name at least, all well-formed", |list| {
        bad_issuer_names(list)
    }),
    rule("RFC 5280 5.2.3", "CRL number", "not critical", |list| list.critical(&[CrlNumber::OID])),
    rule("RFC 5280 5.2.3", "CRL number", "at most 20 bytes", |list| {
        // Without the tag and the length.
        when(list.raw(CrlNumber::OID)?.extn_value.as_bytes().len() > 22, "a longer number")
    }),
    rule(
        "RFC 5280 5.2.3",
        "CRL number",
        "greater than in the CA's earlier CRLs, if they are given",
        |list| {
            let number = |crl: &Crl| crl.number.clone().map(|hex| (hex.len(), hex));
            let mut earlier = list.siblings.iter().filter(|other| other.this_update < list.crl.this_update);
            let other = earlier.find(|other| number(other) >= number(list.crl))?;
            Some(format!("no greater than in the CRL of {}", other.this_update))
        },
    ),
    rule(
        "RFC 5280 5.2.6",
        "freshest CRL",
        "one point at least, each with a well-formed name and nothing else",
        |list| {
            let points = list.get::<FreshestCrl>()?.0;
            let has_more = points.iter().any(|point| point.reasons.is_some() || point.crl_issuer.is_some());
            when(has_more, "reasons or a CRL issuer").or_else(|| bad_points(&points))
        },
    ),
    rule(
        "RFC 5280 5.2.7",
        "authority information access",
        "one well-formed location at least, and only caIssuers",
        |list| {
            let accesses = list.get::<AuthorityInfoAccessSyntax>()?.0;
            let other = accesses.iter().find(|access| access.access_method != ID_AD_CA_ISSUERS);
            other
                .map(|access| format!("the method {}", access.access_method))
                .or_else(|| bad_accesses(&accesses))
        },
    ),
];
