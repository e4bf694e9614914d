//! Builds the extensions (RFC 5280 4.2) of the certificates that a file-based CA issues. An extension is
//! critical where the RFC requires it.

use const_oid::AssociatedOid;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{
    AuthorityInfoAccessSyntax, AuthorityKeyIdentifier, BasicConstraints, CrlDistributionPoints, KeyUsage,
    KeyUsages, SubjectAltName, SubjectKeyIdentifier,
};

use super::plan::{AuthorityPlan, CertPlan, KeyUses};
use crate::issue::encode::encoding;
use crate::issue::error::IssueError;
use crate::issue::extensions::{add, add_extended_key_usage, add_key_ids, extensions_of};
use crate::issue::urls::CertUrls;
use crate::key::PublicKey;
use crate::names::alt_name::{AltName, Names};
use crate::names::subject::Subject;
use crate::x509::cert::Certificate;
use crate::x509::public_url::PublicUrl;

pub(super) fn cert_extensions(
    plan: &CertPlan,
    public_key: &PublicKey,
    authority_key_id: &[u8],
    url: Option<&PublicUrl>,
) -> Result<Vec<Extension>, IssueError> {
    let mut list = Vec::new();
    add(&mut list, true, &BasicConstraints { ca: false, path_len_constraint: None })?;
    let uses = plan.key_usage.unwrap_or_else(|| KeyUses::tls(public_key.key_type()));
    let mut bits = der::flagset::FlagSet::<KeyUsages>::default();
    for (is_set, bit) in [
        (uses.digital_signature, KeyUsages::DigitalSignature),
        (uses.content_commitment, KeyUsages::NonRepudiation),
        (uses.key_encipherment, KeyUsages::KeyEncipherment),
        (uses.key_agreement, KeyUsages::KeyAgreement),
    ] {
        if is_set {
            bits |= bit;
        }
    }
    // RFC 5280 4.2.1.3: the extension has at least one bit.
    if !bits.is_empty() {
        add(&mut list, true, &KeyUsage(bits))?;
    }
    add_extended_key_usage(&mut list, plan.usage)?;
    add_names(&mut list, &plan.names, &plan.subject)?;
    add_key_ids(&mut list, public_key.hash().key_id(), authority_key_id)?;
    CertUrls::of_leaf(url, authority_key_id).with(&plan.crl_urls, &plan.issuer_urls).add_to(&mut list)?;
    Ok(list)
}

pub(super) fn authority_extensions(
    plan: &AuthorityPlan,
    key_id: &[u8],
    authority_key_id: &[u8],
    url: Option<&PublicUrl>,
) -> Result<Vec<Extension>, IssueError> {
    // RFC 5280 4.1.2.6: the subject of a CA is not empty.
    if plan.subject.is_empty() {
        return Err(IssueError::Nameless);
    }
    let mut list = Vec::new();
    add(&mut list, true, &BasicConstraints { ca: true, path_len_constraint: plan.path_len })?;
    add(&mut list, true, &KeyUsage(KeyUsages::KeyCertSign | KeyUsages::CRLSign))?;
    add_names(&mut list, &plan.names, &plan.subject)?;
    if !plan.constraints.is_empty() {
        add(&mut list, true, &plan.constraints.to_extension().map_err(encoding)?)?;
    }
    add_key_ids(&mut list, key_id, authority_key_id)?;
    CertUrls::of_ca(url, authority_key_id).with(&plan.crl_urls, &plan.issuer_urls).add_to(&mut list)?;
    Ok(list)
}

pub(super) fn cross_extensions(
    subject_ca: &Certificate,
    path_len: Option<u8>,
    authority_key_id: &[u8],
) -> Result<Vec<Extension>, IssueError> {
    let not_copied = [
        BasicConstraints::OID,
        AuthorityKeyIdentifier::OID,
        SubjectKeyIdentifier::OID,
        CrlDistributionPoints::OID,
        AuthorityInfoAccessSyntax::OID,
    ];
    let mut list = Vec::new();
    add(&mut list, true, &BasicConstraints { ca: true, path_len_constraint: path_len })?;
    let copied = extensions_of(&subject_ca.der).map_err(encoding)?;
    list.extend(copied.into_iter().filter(|extension| !not_copied.contains(&extension.extn_id)));
    let subject_key_id =
        subject_ca.subject_key_id.clone().unwrap_or_else(|| subject_ca.key_hash().key_id().to_vec());
    add_key_ids(&mut list, &subject_key_id, authority_key_id)?;
    Ok(list)
}

fn add_names(list: &mut Vec<Extension>, names: &Names, subject: &Subject) -> Result<(), IssueError> {
    if names.is_empty() {
        return Ok(());
    }
    names.iter().try_for_each(AltName::check_readable).map_err(IssueError::Unreadable)?;
    let names = names.iter().map(AltName::to_general_name).collect::<Result<Vec<_>, _>>();
    // RFC 5280 4.2.1.6: critical if the subject is empty.
    add(list, subject.is_empty(), &SubjectAltName(names.map_err(encoding)?))
}
