//! Checks a company's certificate for a cluster's root against what OpenSSL, GnuTLS, Java and Go enforce.
//!
//! Nodes never use that certificate, so they would not notice a bad one. Each refusal says what to ask for.

mod extensions;
mod nested;

use super::{CHAIN_MAX, ChainQuery, ParsedCertificate, accept_chain, check_name_constraints};
use crate::base::diagnostic::{Diagnostic, Explain, in_shell};
use crate::base::error_code;
use crate::base::hash::hex;
use crate::base::time::UnixTime;
use crate::names::subject::Subject;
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
/// Half of the 32 KiB that Java accepts in one handshake message. The rest is for the cluster's own certificates.
const PATH_BYTES_MAX: usize = 16 << 10;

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
            "the certificate is not for the cluster's current root: it is for a previous root, or for another key",
        )
        .fact("root", format!("{}   {}", root.key_hash().short(), root.subject))
        .hint("have the external CA sign a CSR of the current root: certus cluster root request --output FILE")
    })?;
    check_same_ca(root, answer)?;
    let (roots, others): (Vec<_>, Vec<_>) = certificates
        .iter()
        .filter(|ca| ca.public_key != root.public_key)
        .partition(|ca| ca.issuer_der == ca.subject_der);
    if roots.is_empty() {
        return Err(Diagnostic::new(error_code::UNKNOWN_AUTHORITY, "the external root CA is missing")
            .fact("signed by", &answer.issuer)
            .hint(ADD_ROOT));
    }
    let roots: Vec<&[u8]> = roots.iter().map(|ca| ca.der.as_slice()).collect();
    let intermediates: Vec<&[u8]> = others.iter().map(|ca| ca.der.as_slice()).collect();
    let query = ChainQuery { intermediates: &intermediates, ..ChainQuery::at(now, &roots) };
    let chain = accept_chain(&answer.der, &query).map_err(|error| explain_path(error.explain()))?.chain;
    let read = |ca: &Certificate| ParsedCertificate::read(&ca.der).map_err(|bad| bad.into_error().explain());
    let path: Vec<ParsedCertificate> = chain.path.iter().map(read).collect::<Result<_, _>>()?;
    check_size(&chain.path)?;
    extensions::check(root, &path)?;
    nested::check(&chain.path[..path.len() - 1])?;
    if path[0].key_usage.is_none_or(|usage| !(usage.key_cert_sign() && usage.crl_sign())) {
        return Err(refusal("the certificate may not sign both certificates and CRLs")
            .hint("ask for the key usages keyCertSign and cRLSign"));
    }
    // The root has the URI host of every identity.
    let own = read(root)?;
    check_name_constraints(&std::iter::once(&own).chain(&path).collect::<Vec<_>>()).map_err(|error| {
        Diagnostic {
            facts: error.explain().facts,
            ..refusal("the name constraints exclude the cluster's root")
        }
        .hint("ask for constraints on DNS names and IP ranges only")
    })?;
    Ok(SignedRoot { room: room_below(&chain.path)?, not_after: chain.not_after, path: chain.path })
}

/// Returns what only Java or an older Go refuses in a `path` that [`check_signed_root`] has accepted, each with its remedy.
pub fn signed_root_flaws(path: &[Vec<u8>]) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (place, ca) in
        path.iter().enumerate().filter_map(|(place, der)| Some((place, ParsedCertificate::read(der).ok()?)))
    {
        let flaws = extensions::flaws(&ca, place + 1 == path.len()).into_iter();
        found.extend(flaws.map(|flaw| {
            (format!("{} has {}", ca.cert.subject, flaw.problem), format!("ask for {}", flaw.ask))
        }));
    }
    found
}

/// Returns true if SPIFFE libraries accept an SVID with this CA in its chain. X509-SVID 4.3 demands `keyCertSign` of each,
/// which a company's CA may lack.
pub fn suits_svids(ca: &[u8]) -> bool {
    ParsedCertificate::read(ca).is_ok_and(|ca| {
        ca.key_usage.is_some_and(|usage| usage.key_cert_sign())
            && !extensions::flaws(&ca, false).iter().any(|flaw| flaw.is_unreadable)
    })
}

/// Checks that the cluster's issuers name `answer` as they name `root`.
fn check_same_ca(root: &Certificate, answer: &Certificate) -> Result<(), Diagnostic> {
    if !answer.is_ca {
        return Err(refusal("the certificate is not that of a CA")
            .hint("ask for a subordinate CA: basic constraints CA:TRUE, with a path length of 1 or more"));
    }
    // Go-based CAs write PrintableStrings, as new roots have them. OpenSSL and EJBCA write UTF8Strings.
    let is_printable = Subject::from_der(&answer.subject_der)
        .and_then(|subject| subject.printable())
        .is_ok_and(|subject| subject.der() == answer.subject_der);
    let rotate = |subject: &str| {
        let utf8 = if is_printable { "" } else { " --utf8" };
        format!(
            "run certus cluster root rotate --subject {}{utf8}, and send a new CSR. An offline root needs --root-key FILE for both",
            in_shell(subject)
        )
    };
    if answer.subject != root.subject {
        return Err(refusal("the external CA has changed the subject")
            .compared(&root.subject, &answer.subject)
            .hint(format!(
                "ask for the subject unchanged. If the external CA requires its own, {}",
                rotate(&answer.subject)
            )));
    }
    if answer.subject_der != root.subject_der {
        return Err(refusal(
            "the external CA has encoded the subject with other string types, which Go does not match",
        )
        .hint(format!(
            "ask for the subject byte by byte as in the CSR. Or {}",
            rotate(&root.subject.replacen("CN=", "CN=new ", 1))
        )));
    }
    let otherwise = match root.key_id() == root.public_key.sha1_key_id() {
        true => "",
        false => {
            ". Or run certus cluster root rotate, and send a new CSR: new roots have the form that most CAs give"
        }
    };
    if answer.subject_key_id != root.subject_key_id {
        return Err(refusal(
            "the certificate lacks the root's subject key identifier, which OpenSSL and GnuTLS compare",
        )
        .compared(
            hex(&root.key_id()),
            answer.subject_key_id.as_deref().map_or_else(|| "none".to_owned(), hex),
        )
        .hint(format!("ask for the subject key identifier of the CSR{otherwise}")));
    }
    Ok(())
}

fn check_size(path: &[Certificate]) -> Result<(), Diagnostic> {
    let bytes: usize = path.iter().map(|ca| ca.der.len()).sum();
    if bytes <= PATH_BYTES_MAX {
        return Ok(());
    }
    Err(refusal("the external CA's certificates are too large for a handshake")
        .compared(format!("at most {PATH_BYTES_MAX} bytes together"), bytes)
        .hint("ask for fewer name constraints, policies and names"))
}

/// Returns how many more CA certificates the path allows, beside an issuer.
fn room_below(path: &[Certificate]) -> Result<u16, Diagnostic> {
    // Nodes do not present the company's root.
    let presented = BELOW_ROOT + path.len() - 1;
    let mut room = CHAIN_MAX.checked_sub(presented).ok_or_else(|| {
        refusal("the chain of a node would be too long")
            .compared(format!("at most {CHAIN_MAX} certificates"), presented)
            .hint("ask a CA that is nearer to the external root CA")
    })?;
    for (index, ca) in path.iter().enumerate() {
        let Some(path_len) = ca.path_len else { continue };
        let needed = index + 1;
        let spare = usize::from(path_len).checked_sub(needed).ok_or_else(|| {
            refusal(format!(
                "the path length of {} leaves no room for the managers' intermediate CAs",
                ca.subject
            ))
            .compared(format!("{needed} or more"), path_len)
            .hint(match index {
                0 => "ask for a path length of 1 or more, from a CA whose own is 2 or more, or unlimited",
                1 => "ask a CA whose own path length is 2 or more, or unlimited",
                _ => "ask a CA that is nearer to the external root CA",
            })
        })?;
        room = room.min(spare);
    }
    Ok(u16::try_from(room).unwrap_or(0))
}

const ADD_ROOT: &str = "add --root FILE with the external root CA and the intermediates below it";

/// Replaces the hint of path validation, which is for `cert verify`.
fn explain_path(why: Diagnostic) -> Diagnostic {
    match why.code {
        error_code::UNKNOWN_AUTHORITY => why.hint(ADD_ROOT),
        error_code::NOT_YET_VALID => why.hint("run the command again once it is valid, and check the clocks"),
        error_code::EXPIRED => why.hint("ask the external CA for a new certificate, with its current chain"),
        _ => why.hint("ask for a certificate with what is expected above, signed with SHA-256 or better, and without requireExplicitPolicy and unknown critical extensions"),
    }
}

fn refusal(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::COMPANY_ANSWER, message)
}
