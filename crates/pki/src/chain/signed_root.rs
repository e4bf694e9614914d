//! Checks a company's certificate for a cluster's root against what OpenSSL, GnuTLS, Java and Go enforce.
//!
//! Nodes never use that certificate, so they would not notice a bad one. Each refusal says what to ask for.

use const_oid::db::rfc5280;
use der::{AnyRef, Decode};
use x509_cert::ext::pkix::PolicyConstraints;
use x509_cert::ext::pkix::name::GeneralName;

use super::name_constraints::check_well_formed;
use super::{CHAIN_MAX, ChainQuery, ParsedCertificate, accept_chain, check_name_constraints};
use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::hex;
use crate::base::time::UnixTime;
use crate::x509::cert::Certificate;

/// A company's certificate for a cluster's root, with its path.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SignedRoot {
    /// The certificate, the company's intermediates, and the company's root.
    pub path: Vec<Certificate>,
    /// The earliest expiry in the path.
    pub not_after: UnixTime,
    /// The number of cross-certificates to later roots that fit below it.
    pub room: u16,
}

/// The certificates that a node presents below the root: its own, and its issuer's.
const BELOW_ROOT: usize = 2;

/// Finds the certificate for `root` and its path in `certificates`, which may have any order, and checks them.
///
/// # Errors
/// A common verifier would refuse the cluster's certificates below it.
pub fn check_signed_root(
    root: &Certificate,
    certificates: &[Certificate],
    now: UnixTime,
) -> Result<SignedRoot, Diagnostic> {
    let is_answer = |ca: &&Certificate| ca.public_key == root.public_key && ca.der != root.der;
    let answer = certificates.iter().filter(is_answer).max_by_key(|ca| ca.not_after).ok_or_else(|| {
        refusal(
            "the answer is not for the cluster's current root: it is for a former root, or for another key",
        )
        .fact("root", format!("{}   {}", root.key_hash().short(), root.subject))
        .hint("give the answer to a request of this root: certus cluster root request --output FILE")
    })?;
    check_same_ca(root, answer)?;
    let (roots, others): (Vec<_>, Vec<_>) = certificates
        .iter()
        .filter(|ca| ca.public_key != root.public_key)
        .partition(|ca| ca.issuer_der == ca.subject_der);
    if roots.is_empty() {
        return Err(Diagnostic::new(error_code::UNKNOWN_AUTHORITY, "the company's root is missing")
            .fact("signed by", &answer.issuer)
            .hint(ADD_ROOT));
    }
    let roots: Vec<&[u8]> = roots.iter().map(|ca| ca.der.as_slice()).collect();
    let intermediates: Vec<&[u8]> = others.iter().map(|ca| ca.der.as_slice()).collect();
    let query = ChainQuery { intermediates: &intermediates, ..ChainQuery::at(now, &roots) };
    let chain = accept_chain(&answer.der, &query).map_err(|error| explain_path(error.explain()))?.chain;
    let read = |ca: &Certificate| ParsedCertificate::read(&ca.der).map_err(|bad| bad.into_error().explain());
    let path: Vec<ParsedCertificate> = chain.path.iter().map(read).collect::<Result<_, _>>()?;
    for ca in &path {
        check_usage(ca)?;
        check_kinds_of_constraints(ca)?;
    }
    for (ca, signer) in path.iter().zip(&path[1..]) {
        check_authority(ca, signer)?;
        check_policies(ca)?;
    }
    if path[0].key_usage.is_none_or(|usage| !(usage.key_cert_sign() && usage.crl_sign())) {
        return Err(refusal("the certificate may not sign both certificates and revocation lists")
            .hint("ask for the key usages keyCertSign and cRLSign"));
    }
    // The root has the URI host of every identity.
    let own = read(root)?;
    check_name_constraints(&std::iter::once(&own).chain(&path).collect::<Vec<_>>()).map_err(|error| {
        let host = root.uris.first().map_or("", |uri| uri.trim_start_matches("spiffe://"));
        Diagnostic {
            facts: error.explain().facts,
            ..refusal("the name constraints exclude the identities of the cluster")
        }
        .hint(format!("ask for no constraints on URIs, or for one that permits the URI host {host}"))
    })?;
    Ok(SignedRoot { room: room_below(&chain.path)?, not_after: chain.not_after, path: chain.path })
}

/// Checks that the cluster's issuers name `answer` as they name `root`.
fn check_same_ca(root: &Certificate, answer: &Certificate) -> Result<(), Diagnostic> {
    if !answer.is_ca {
        return Err(refusal("the certificate is not that of a CA")
            .hint("ask for a subordinate CA: basic constraints CA:TRUE, with a path length of 1 or more"));
    }
    if answer.subject != root.subject {
        return Err(refusal("the company has changed the subject").compared(&root.subject, &answer.subject).hint(format!(
            "ask for the subject unchanged. If the company requires its own, run certus cluster root rotate --subject {}, and send a new request",
            crate::base::diagnostic::in_shell(&answer.subject)
        )));
    }
    let otherwise = match root.key_id() == root.public_key.sha1_key_id() {
        true => "",
        false => {
            ". Or run certus cluster root rotate, and send a new request: new roots have the form that most CAs give"
        }
    };
    if answer.subject_der != root.subject_der {
        return Err(refusal(
            "the company has encoded the subject with other string types, which Go does not match",
        )
        .hint(format!("ask for the subject byte by byte as in the request{otherwise}")));
    }
    if answer.subject_key_id != root.subject_key_id {
        return Err(refusal(
            "the certificate lacks the root's subject key identifier, which OpenSSL and GnuTLS compare",
        )
        .compared(
            hex(&root.key_id()),
            answer.subject_key_id.as_deref().map_or_else(|| "none".to_owned(), hex),
        )
        .hint(format!("ask for the subject key identifier of the request{otherwise}")));
    }
    Ok(())
}

/// Checks that a CA allows TLS on both sides, for certificates without a policy.
fn check_usage(ca: &ParsedCertificate) -> Result<(), Diagnostic> {
    let name = &ca.cert.subject;
    let both = [rfc5280::ID_KP_SERVER_AUTH, rfc5280::ID_KP_CLIENT_AUTH];
    if ca.purposes.as_ref().is_some_and(|purposes| !both.iter().all(|one| purposes.contains(one))) {
        return Err(refusal(format!("the extended key usage of {name} does not allow both sides of TLS"))
            .compared("serverAuth and clientAuth", ca.purposes_text())
            .hint("ask for no extended key usage, or for both serverAuth and clientAuth"));
    }
    if !ca
        .extension::<PolicyConstraints>()
        .is_ok_and(|found| found.is_none_or(|found| found.require_explicit_policy.is_none()))
    {
        return Err(refusal(format!(
            "{name} requires a certificate policy, and the cluster's certificates have none"
        ))
        .hint("ask for a chain without requireExplicitPolicy"));
    }
    Ok(())
}

/// Checks that `ca` names its signer. OpenSSL, GnuTLS and Java look for the signer by this extension.
fn check_authority(ca: &ParsedCertificate, signer: &ParsedCertificate) -> Result<(), Diagnostic> {
    let serial = ca.authority.as_ref().and_then(|named| named.authority_cert_serial_number.as_ref());
    let digits = |serial: String| serial.trim_start_matches('0').to_owned();
    let has_key =
        signer.cert.subject_key_id.is_none() || signer.cert.subject_key_id == ca.cert.authority_key_id;
    if has_key
        && serial
            .is_none_or(|serial| digits(hex(serial.as_bytes())) == digits(signer.cert.serial.to_string()))
    {
        return Ok(());
    }
    let message = format!(
        "the authority key identifier of {} is missing, or does not match {}",
        ca.cert.subject, signer.cert.subject
    );
    Err(refusal(message)
        .hint("ask for an authority key identifier that has only the signer's subject key identifier"))
}

/// Refuses the extensions for policies that Java or Go cannot process.
fn check_policies(ca: &ParsedCertificate) -> Result<(), Diagnostic> {
    // Each is an identifier, and perhaps qualifiers. Those of Active Directory can be too long for `ObjectIdentifier`.
    let extension = ca.extensions().iter().find(|one| one.extn_id == rfc5280::ID_CE_CERTIFICATE_POLICIES);
    let policies =
        extension.map_or(Ok(Vec::new()), |one| Vec::<Vec<AnyRef<'_>>>::from_der(one.extn_value.as_bytes()));
    let policies = policies.ok().filter(|all| all.iter().all(|one| one.first().is_some_and(has_small_arcs)));
    let limits = [
        rfc5280::ID_CE_INHIBIT_ANY_POLICY,
        rfc5280::ID_CE_POLICY_CONSTRAINTS,
        rfc5280::ID_CE_POLICY_MAPPINGS,
    ];
    let (problem, ask) = match policies {
        None => ("a policy that Go cannot parse", "policy identifiers whose numbers have at most 31 bits"),
        Some(all)
            if ca.has_critical(rfc5280::ID_CE_CERTIFICATE_POLICIES)
                && all.iter().any(|one| one.len() > 1) =>
        {
            (
                "critical policies with qualifiers, which Java refuses",
                "certificate policies that are not critical",
            )
        }
        _ if limits.into_iter().any(|oid| ca.has_critical(oid)) => (
            "a critical limit on policies, which older versions of Go refuse",
            "no critical inhibitAnyPolicy, policyConstraints or policyMappings",
        ),
        _ => return Ok(()),
    };
    Err(refusal(format!("{} has {problem}", ca.cert.subject)).hint(format!("ask for {ask}")))
}

/// Returns true if no number of an object identifier has more than 31 bits. Each byte has seven.
fn has_small_arcs(oid: &AnyRef<'_>) -> bool {
    oid.value().split_inclusive(|byte| *byte < 0x80).all(|arc| (arc.len(), arc[0]) <= (5, 0x87))
}

/// Refuses name constraints that Go cannot process, or that the cluster's subjects cannot meet.
fn check_kinds_of_constraints(ca: &ParsedCertificate) -> Result<(), Diagnostic> {
    use GeneralName::{DirectoryName, DnsName, IpAddress, Rfc822Name, UniformResourceIdentifier};
    let name = &ca.cert.subject;
    let mut permitted = ca.constraints.iter().flat_map(|all| all.permitted_subtrees.iter().flatten());
    let mut excluded = ca.constraints.iter().flat_map(|all| all.excluded_subtrees.iter().flatten());
    let are_known = ca.subtrees().all(|subtree| {
        matches!(subtree.base, DnsName(_) | IpAddress(_) | Rfc822Name(_) | UniformResourceIdentifier(_))
    });
    let problem = if permitted.any(|subtree| matches!(subtree.base, DirectoryName(_))) {
        "limit subjects, and those of nodes have only a common name"
    } else if excluded.any(|subtree| matches!(subtree.base, UniformResourceIdentifier(_))) {
        "exclude URIs, and GnuTLS then refuses every certificate that has one"
    } else if check_well_formed(ca, name).is_err()
        || (!are_known && ca.has_critical(rfc5280::ID_CE_NAME_CONSTRAINTS))
    {
        "have an entry that Go cannot process, such as a directory name"
    } else {
        return Ok(());
    };
    Err(refusal(format!("the name constraints of {name} {problem}"))
        .hint("ask for constraints on DNS names and IP ranges only"))
}

/// Returns how many more CA certificates the path allows, beside an issuer.
fn room_below(path: &[Certificate]) -> Result<u16, Diagnostic> {
    // Nodes do not present the company's root.
    let presented = BELOW_ROOT + path.len() - 1;
    let mut room = CHAIN_MAX.checked_sub(presented).ok_or_else(|| {
        refusal("the chain of a node would be too long")
            .compared(format!("at most {CHAIN_MAX} certificates"), presented)
            .hint("ask a CA that is nearer to the company's root")
    })?;
    for (index, ca) in path.iter().enumerate() {
        let Some(path_len) = ca.path_len else { continue };
        let needed = index + 1;
        let spare = usize::from(path_len).checked_sub(needed).ok_or_else(|| {
            refusal(format!(
                "the path length of {} leaves no room for the issuers of the managers",
                ca.subject
            ))
            .compared(format!("{needed} or more"), path_len)
            .hint(match index {
                0 => "ask for a path length of 1 or more, from a CA whose own is 2 or more, or unlimited",
                1 => "ask a CA whose own path length is 2 or more, or unlimited",
                _ => "ask a CA that is nearer to the company's root",
            })
        })?;
        room = room.min(spare);
    }
    Ok(u16::try_from(room).unwrap_or(0))
}

const ADD_ROOT: &str = "add --root FILE with the company's root and the intermediates below it";

/// Replaces the hint of path validation, which is for `cert verify`.
fn explain_path(why: Diagnostic) -> Diagnostic {
    match why.code {
        error_code::UNKNOWN_AUTHORITY => why.hint(ADD_ROOT),
        error_code::NOT_YET_VALID => why.hint("run the command again once it is valid, and check the clocks"),
        error_code::EXPIRED => why.hint("ask for a new answer, with the company's current CA certificates"),
        _ => why.hint("ask for a certificate with what is expected above, signed with SHA-256 or better, and without requireExplicitPolicy and unknown critical extensions"),
    }
}

fn refusal(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::COMPANY_ANSWER, message)
}
