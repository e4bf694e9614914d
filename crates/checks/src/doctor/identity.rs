//! Checks the identities on this machine: whether they are valid, and when they renew.

use std::path::Path;

use certus_client::files::StoredInfo;
use certus_client::skew::BEHIND;
use certus_pki::verify::verify_peer;
use certus_pki::{
    Certificate, Diagnostic, Explain, Purpose, Role, SpiffeId, UnixTime, defaults, error_code, reader,
    renewal,
};
use certus_sources::{MaterialSpec, Pem};

use super::{Check, Finding, Targets, failure, warning};

pub(super) fn check(targets: &Targets) -> Check {
    let mut seen = Vec::new();
    let mut findings = Vec::new();
    for (path, stored) in &targets.identities {
        match stored {
            Ok(stored) => {
                seen.push(describe(stored, targets.now));
                findings.extend(check_stored(stored, path, targets.now));
            }
            Err(why) => findings.push(failure(why.clone())),
        }
    }
    if let Some(config) = &targets.config {
        let own = config.listeners.iter().map(|one| &one.tls).chain(config.peers.iter().map(|one| &one.tls));
        let mut materials: Vec<&MaterialSpec> = own
            .chain([&config.tls])
            .map(|tls| &tls.material)
            .filter(|material| !material.is_empty())
            .collect();
        materials.dedup();
        for material in materials {
            check_files(material, targets.now, &mut seen, &mut findings);
        }
    }
    if seen.is_empty() && findings.is_empty() {
        return Check::skipped("identity", "there is no identity on this machine");
    }
    Check::of("identity", seen.join("; "), findings)
}

fn describe(stored: &StoredInfo, now: UnixTime) -> String {
    let (_, due) = times(&stored.leaf);
    let renews = match stored.identity.role {
        Role::Client => "renewed when it is used".to_owned(),
        _ if due > now => format!("renews {}", due.relative_to(now)),
        _ => format!("its renewal was due {}", due.relative_to(now)),
    };
    let lock = if stored.key.is_none() { ", its key is encrypted at rest" } else { "" };
    match end(stored.leaf.not_after, now) {
        // An expired certificate cannot be renewed.
        expired if stored.leaf.not_after < now => format!("{} {expired}{lock}", stored.identity),
        ends => format!("{} {ends}, {renews}{lock}", stored.identity),
    }
}

/// Formats the expiry: `expires in 3 d`, or `expired 12 s ago`.
fn end(not_after: UnixTime, now: UnixTime) -> String {
    let verb = if not_after < now { "expired" } else { "expires" };
    format!("{verb} {}", not_after.relative_to(now))
}

/// Returns when the certificate was issued, and when its renewal is overdue.
fn times(leaf: &Certificate) -> (UnixTime, UnixTime) {
    let issued = leaf.not_before.plus(defaults::BACKDATE);
    (issued, renewal::overdue_at(issued, leaf.not_after))
}

fn check_stored(stored: &StoredInfo, path: &Path, now: UnixTime) -> Option<Finding> {
    let directory = path.display();
    if stored.removed {
        let diagnostic =
            Diagnostic::new(error_code::REMOVED, format!("{} was removed from the cluster", stored.identity));
        return Some(failure(
            diagnostic
                .fact("directory", directory)
                .hint(certus_client::readmission::readmission_hint(&stored.identity)),
        ));
    }
    if let Err(rejection) = verify_peer(&stored.chain, &stored.bundle, now, Purpose::Client) {
        let diagnostic = rejection.explain().fact("directory", directory);
        let by_clock = diagnostic.code == error_code::NOT_YET_VALID;
        return Some(failure(diagnostic.hint(if by_clock {
            BEHIND.to_owned()
        } else {
            recovery_hint(&stored.identity)
        })));
    }
    let (_, due) = times(&stored.leaf);
    if due >= now || stored.identity.role == Role::Client {
        return None;
    }
    let diagnostic =
        Diagnostic::new(error_code::RENEWAL_OVERDUE, format!("{} did not renew in time", stored.identity))
            .compared(format!("a renewal by {due}"), format!("none by {now}"))
            .fact("ends", stored.leaf.not_after)
            .hint("check that its daemon runs and reaches a manager, and see its log");
    Some(warning(diagnostic))
}

/// Returns the hint for an identity that managers would reject.
fn recovery_hint(identity: &SpiffeId) -> String {
    let back = certus_client::readmission::readmission_hint(identity);
    match identity.role {
        Role::Manager => "start the manager: it renews its own certificate".to_owned(),
        Role::Client => back,
        Role::Worker => format!(
            "run `certus node info {}` as an operator. If the node is connected, this is a copy of it: give \
             it its own id and join token. Otherwise {back}",
            identity.id
        ),
    }
}

/// Checks certificates in files that the configuration names.
fn check_files(material: &MaterialSpec, now: UnixTime, seen: &mut Vec<String>, findings: &mut Vec<Finding>) {
    let Some(Pem::File(path)) = &material.cert else { return };
    let read = std::fs::read(path).map_err(|error| {
        let diagnostic = Diagnostic::new(error_code::FILE, format!("cannot read {}", path.display()));
        diagnostic.fact("the system says", error)
    });
    let contents = read.and_then(|bytes| reader::read(&bytes, None).map_err(Diagnostic::from));
    let leaf = contents.and_then(|contents| contents.certificates().map_err(Diagnostic::from));
    let leaf = match leaf {
        Ok(mut all) => all.swap_remove(0),
        Err(why) => return findings.push(failure(why)),
    };
    seen.push(format!("{} {}", path.display(), end(leaf.not_after, now)));
    let ends = |code, words: &str| {
        Diagnostic::new(code, format!("{} {words}", path.display()))
            .compared(format!("valid after {now}"), leaf.not_after)
            .hint("replace the file with a new certificate: the node reloads it by itself")
    };
    if leaf.not_after < now {
        findings.push(failure(ends(error_code::EXPIRED, "has expired")));
    } else if renewal::needs_rotation(&leaf, now, defaults::RENEW_AT_PERMILLE) {
        findings.push(warning(ends(error_code::RENEWAL_OVERDUE, "is past two thirds of its lifetime")));
    }
}
