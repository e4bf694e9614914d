//! Refuses the extensions of a company's CAs that are valid, or ignored here, but that Go, OpenSSL or GnuTLS refuses.
//! Names those that only Java or an older Go refuses.

use const_oid::ObjectIdentifier;
use const_oid::db::rfc5280;
use der::{AnyRef, Decode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{AuthorityInfoAccessSyntax, CrlDistributionPoints, PolicyConstraints};

use super::refusal;
use crate::base::diagnostic::Diagnostic;
use crate::base::hash::hex;
use crate::chain::ParsedCertificate;
use crate::chain::name_constraints::is_malformed;
use crate::issue::NO_HOST;
use crate::x509::cert::Certificate;

/// RFC 7633.
const TLS_FEATURE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.24");
/// RFC 3820.
const PROXY_CERT_INFO: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.14");

/// Checks the `path` from the company's certificate for `root` to the company's root.
pub(super) fn check(root: &Certificate, path: &[ParsedCertificate]) -> Result<(), Diagnostic> {
    for ca in path {
        check_usage(ca)?;
        check_kinds_of_constraints(ca)?;
        check_uri_constraints(root, ca)?;
    }
    for (ca, signer) in path.iter().zip(&path[1..]) {
        check_authority(ca, signer)?;
        check_policies(ca)?;
        check_others(root, ca)?;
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

/// Refuses the extensions for policies that Go or GnuTLS cannot process.
fn check_policies(ca: &ParsedCertificate) -> Result<(), Diagnostic> {
    let limits = [rfc5280::ID_CE_POLICY_CONSTRAINTS, rfc5280::ID_CE_POLICY_MAPPINGS];
    let (problem, ask) = match policies(ca) {
        None => ("a policy that Go cannot parse", "well-formed certificate policies"),
        Some(all)
            if all.iter().enumerate().any(|(at, one)| all[..at].iter().any(|other| other[0] == one[0])) =>
        {
            ("the same policy twice, which Go refuses", "each certificate policy once")
        }
        _ if limits.into_iter().any(|oid| ca.has_critical(oid)) => (
            "a critical limit on policies, which GnuTLS refuses",
            "no critical policyConstraints or policyMappings",
        ),
        _ if maps_any_policy(ca) => ("a mapping of anyPolicy, which Go and Java refuse", "no policyMappings"),
        _ => return Ok(()),
    };
    Err(refusal(format!("{} has {problem}", ca.cert.subject)).hint(format!("ask for {ask}")))
}

/// Returns the policies. Each is an identifier, and perhaps qualifiers.
fn policies(ca: &ParsedCertificate) -> Option<Vec<Vec<AnyRef<'_>>>> {
    sequences(ca, rfc5280::ID_CE_CERTIFICATE_POLICIES).filter(|all| all.iter().all(|one| !one.is_empty()))
}

/// A property of a company's CA with which only some applications fail.
pub(super) struct Flaw {
    /// What it is, and who fails.
    pub(super) problem: &'static str,
    /// The remedy, after "ask for".
    pub(super) ask: &'static str,
    /// True if they fail to parse the certificate, even if they do not need it.
    pub(super) is_unreadable: bool,
}

/// Returns the flaws of a CA. The company's root is not sent, and verifiers apply only its name constraints.
pub(super) fn flaws(ca: &ParsedCertificate, is_root: bool) -> Vec<Flaw> {
    let (policies, hosts) = (policies(ca).unwrap_or_default(), uri_hosts(ca));
    let is_critical = |oid| !is_root && ca.has_critical(oid);
    let flaw =
        |has_it: bool, problem, ask, is_unreadable| has_it.then_some(Flaw { problem, ask, is_unreadable });
    let all = [
        flaw(
            !is_root && policies.iter().any(|one| !has_small_arcs(&one[0])),
            "a policy that older versions of Go cannot parse",
            "policy identifiers whose numbers have at most 31 bits",
            true,
        ),
        flaw(
            is_critical(rfc5280::ID_CE_CERTIFICATE_POLICIES) && policies.iter().any(|one| one.len() > 1),
            "critical policies with qualifiers, which Java refuses",
            "certificate policies that are not critical",
            false,
        ),
        flaw(
            is_critical(rfc5280::ID_CE_INHIBIT_ANY_POLICY),
            "a critical inhibitAnyPolicy, which older versions of Go refuse",
            "no inhibitAnyPolicy",
            false,
        ),
        flaw(
            is_critical(rfc5280::ID_CE_CRL_DISTRIBUTION_POINTS),
            "critical CRL distribution points, which Java refuses",
            "CRL distribution points that are not critical",
            false,
        ),
        flaw(
            hosts.iter().any(|host| host.contains('_')),
            "a constraint with a URI host that Java cannot parse",
            "no constraints on URIs",
            true,
        ),
        // Java fails if the constraints of two CAs have no URI in common.
        flaw(
            !hosts.is_empty() && !hosts.iter().any(|host| host == NO_HOST),
            "constraints on URIs with which Java refuses application certificates",
            "no constraints on URIs, or also for the URI host none.invalid",
            false,
        ),
    ];
    all.into_iter().flatten().collect()
}

/// RFC 5280 4.2.1.5 forbids mappings from and to anyPolicy.
fn maps_any_policy(ca: &ParsedCertificate) -> bool {
    sequences(ca, rfc5280::ID_CE_POLICY_MAPPINGS)
        .is_none_or(|all| all.iter().flatten().any(|policy| policy.value() == rfc5280::ANY_POLICY.as_bytes()))
}

/// Decodes an extension that is a list of sequences; `None` if it is malformed. The policies of Active Directory can be too
/// long for `ObjectIdentifier`.
fn sequences(ca: &ParsedCertificate, oid: ObjectIdentifier) -> Option<Vec<Vec<AnyRef<'_>>>> {
    let extension = ca.extensions().iter().find(|one| one.extn_id == oid);
    extension.map_or(Ok(Vec::new()), |one| Vec::from_der(one.extn_value.as_bytes())).ok()
}

/// Returns true if no number of an object identifier has more than 31 bits. Each byte has seven.
fn has_small_arcs(oid: &AnyRef<'_>) -> bool {
    oid.value().split_inclusive(|byte| *byte < 0x80).all(|arc| (arc.len(), arc[0]) <= (5, 0x87))
}

/// Refuses name constraints that Go cannot process, or that the cluster's subjects cannot meet.
fn check_kinds_of_constraints(ca: &ParsedCertificate) -> Result<(), Diagnostic> {
    use GeneralName::{DirectoryName, DnsName, IpAddress, Rfc822Name, UniformResourceIdentifier};
    let name = &ca.cert.subject;
    let permitted = ca.constraints.iter().flat_map(|all| all.permitted_subtrees.iter().flatten());
    let mut excluded = ca.constraints.iter().flat_map(|all| all.excluded_subtrees.iter().flatten());
    let are_known = ca.subtrees().all(|subtree| {
        matches!(subtree.base, DnsName(_) | IpAddress(_) | Rfc822Name(_) | UniformResourceIdentifier(_))
    });
    let subjects = Vec::from_iter(
        permitted
            .filter_map(|subtree| if let DirectoryName(name) = &subtree.base { Some(name) } else { None }),
    );
    // The empty name permits every subject.
    let problem = if !subjects.is_empty() && !subjects.iter().any(|name| name.is_empty()) {
        "limit subjects, and those of nodes have only a common name"
    } else if excluded.any(|subtree| matches!(subtree.base, UniformResourceIdentifier(_))) {
        "exclude URIs, and GnuTLS then refuses every certificate that has one"
    } else if ca.subtrees().any(is_malformed) {
        let message = format!("the name constraints of {name} have a malformed entry, which Go refuses");
        return Err(refusal(message)
            .hint("ask for domains without `*` and without a final dot, and for IP ranges with a prefix"));
    } else if !are_known && ca.has_critical(rfc5280::ID_CE_NAME_CONSTRAINTS) {
        "have an entry that Go cannot process, such as a directory name"
    } else {
        return Ok(());
    };
    Err(refusal(format!("the name constraints of {name} {problem}"))
        .hint("ask for constraints on DNS names and IP ranges only"))
}

/// Returns the hosts that the constraints on URIs permit.
fn uri_hosts(ca: &ParsedCertificate) -> Vec<String> {
    let permitted = ca.constraints.iter().flat_map(|all| all.permitted_subtrees.iter().flatten());
    Vec::from_iter(permitted.filter_map(|subtree| match &subtree.base {
        GeneralName::UniformResourceIdentifier(host) => Some(host.as_str().to_ascii_lowercase()),
        _ => None,
    }))
}

/// Checks that constraints on URIs permit the host of identities.
fn check_uri_constraints(root: &Certificate, ca: &ParsedCertificate) -> Result<(), Diagnostic> {
    let hosts = uri_hosts(ca);
    let own = root.uris.first().map_or("", |uri| uri.trim_start_matches("spiffe://"));
    if hosts.is_empty() || hosts.iter().any(|one| one == own || one.starts_with('.') && own.ends_with(one)) {
        return Ok(());
    }
    Err(refusal(format!("the name constraints of {} exclude the identities of the cluster", ca.cert.subject))
        .hint(format!("ask for no constraints on URIs, or for both the URI host {own} and {NO_HOST}")))
}

/// Refuses the remaining extensions with which a chain fails.
fn check_others(root: &Certificate, ca: &ParsedCertificate) -> Result<(), Diagnostic> {
    let uris = &ca.cert.uris;
    let (problem, ask) = if ca.extension::<CrlDistributionPoints>().is_err()
        || ca.extension::<AuthorityInfoAccessSyntax>().is_err()
    {
        (
            "malformed URLs, which Go refuses",
            "well-formed CRL distribution points and authority information access",
        )
    } else if ca.has(TLS_FEATURE) {
        (
            "a TLS feature, which GnuTLS then requires of every certificate",
            "no TLS feature (OCSP must-staple)",
        )
    } else if ca.has(PROXY_CERT_INFO) {
        ("the extension of a proxy certificate, which OpenSSL refuses", "no proxyCertInfo")
    } else if uris.iter().any(|uri| !uri.bytes().all(|byte| byte.is_ascii_graphic())) {
        ("a URI that Go cannot parse", "no subject alternative name")
    } else if uris.iter().any(|uri| root.uris.contains(uri)) {
        ("the cluster's URI, by which nodes recognise their own CAs", "no subject alternative name")
    } else {
        return Ok(());
    };
    Err(refusal(format!("{} has {problem}", ca.cert.subject)).hint(format!("ask for {ask}")))
}
