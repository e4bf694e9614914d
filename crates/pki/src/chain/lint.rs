//! Rules for the content of certificates and revocation lists, as tables: RFC 5280 4.2 and 5.2, and 7.1.2 of the
//! CA/Browser Forum's Baseline Requirements.
//!
//! No handshake applies them. A test breaks each rule, and writes `docs/reference/certificate-rules.md`.

mod baseline_requirements;
mod crl;
mod names;
mod public_ca;
mod rfc5280;
mod rule;

use der::asn1::Ia5String;
use x509_cert::ext::pkix::name::GeneralName;

use self::rule::{Check, List, Member, Rule};
use super::error::{BrokenRule, ChainRejection};
use super::parsed_certificate::ParsedCertificate;
use super::validation::display_name;
use crate::base::time::UnixTime;
use crate::cert_status::crl::Crl;

/// The effect of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    /// A violation causes a remark, or a rejection on request.
    Remark,
    /// A violation causes a rejection on request.
    Strict,
    /// A violation causes a rejection on request, but only in a chain that claims to follow the Baseline
    /// Requirements. Private CAs have good reasons to break it.
    Public,
}

/// All rules, in the order in which they are checked.
const TABLES: [(Level, &[Rule]); 4] = [
    (Level::Remark, rfc5280::RULES),
    (Level::Remark, crl::RULES),
    (Level::Strict, baseline_requirements::RULES),
    (Level::Public, public_ca::RULES),
];

/// 2023-09-15, when the profiles of the Baseline Requirements took effect. Older CA certificates are still in use.
const PROFILES_SINCE: UnixTime = UnixTime::from_secs(1_694_736_000);

/// Returns an error for the first rule of RFC 5280 that a path or its CRLs break. The path begins with the
/// leaf.
pub(super) fn rfc5280(path: &[&ParsedCertificate], crls: &[Crl]) -> Result<(), ChainRejection> {
    check(path, crls, Level::Remark)
}

/// Returns an error for the first rule of all tables that a path or its CRLs break.
pub(super) fn all(path: &[&ParsedCertificate], crls: &[Crl]) -> Result<(), ChainRejection> {
    check(path, crls, Level::Public)
}

/// Returns true if a certificate may name `text` as the location of its revocation list (RFC 5280 4.2.1.13).
pub fn is_crl_url(text: &str) -> bool {
    Ia5String::new(text)
        .is_ok_and(|url| !names::is_bad_location(&GeneralName::UniformResourceIdentifier(url)))
}

fn check(path: &[&ParsedCertificate], crls: &[Crl], up_to: Level) -> Result<(), ChainRejection> {
    let members: Vec<Member<'_>> = (0..path.len()).map(|index| Member::of(path, index)).collect();
    let is_public = members.iter().any(|member| !member.reserved_policies().is_empty());
    let lists: Vec<List<'_>> = path.iter().skip(1).flat_map(|ca| List::all_of(ca, crls)).collect();
    for (level, rules) in TABLES.into_iter().filter(|(level, _)| *level <= up_to) {
        let is_bound = |member: &&Member<'_>| {
            level < Level::Public || is_public && member.view.cert.not_before >= PROFILES_SINCE
        };
        for rule in rules {
            let breach = match rule.check {
                Check::Certificate(scope, check) => {
                    let mut bound = members.iter().filter(is_bound).filter(|member| member.is(scope));
                    bound.find_map(|member| {
                        check(member).map(|actual| (display_name(path, member.index), actual))
                    })
                }
                Check::List(check) => lists.iter().find_map(|list| {
                    check(list).map(|actual| (format!("the CRL of {}", list.crl.issuer), actual))
                }),
            };
            if let Some((which, actual)) = breach {
                let rejection = BrokenRule::new(&which, rule.part, rule.source, rule.expected, &actual);
                return Err(if level == Level::Remark { rejection } else { rejection.hint(HINT) });
            }
        }
    }
    Ok(())
}

const HINT: &str = "only --strict checks this rule; docs/reference/certificate-rules.md lists all rules";

#[cfg(test)]
mod tests;
