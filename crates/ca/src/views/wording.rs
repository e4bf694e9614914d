//! The sentence of each effect, and its remedy.
//!
//! A sentence begins with a verb in the past tense, or says what "will" happen, so that a dry run can say "would".
//! `{}` stands for the subjects.

mod holders;

use certus_pki::escape;
use certus_subjects::nodes::HolderKind;

use super::report::{Effect, Outcome, Subject};

/// A sentence, and the operator's remedy if there is one.
type Description = (&'static str, Option<&'static str>);

impl Effect {
    /// Returns a sentence that names the subjects, and the operator's remedy if there is one.
    pub fn describe(&self) -> (String, Option<String>) {
        let (sentence, remedy) = match self.subject {
            Subject::Holder(kind) => holders::describe(kind, self.outcome),
            Subject::Verifier => describe_applications(self.outcome),
            Subject::Block => describe_block(self.outcome),
            subject => describe_other(subject, self.outcome),
        };
        let mut text = sentence.replacen("{}", &self.subjects(), 1);
        if let Some(first) = text.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        if let Some(until) = self.until {
            text += &format!(" until {}", until.date());
        }
        text.push('.');
        if (self.subject, self.outcome) == (Subject::Block, Outcome::Blocked) {
            text += &format!(" Undo: certus block remove {}", self.only_plain_name().unwrap_or("NAME"));
        }
        (text, remedy.map(|remedy| remedy.replacen("{}", self.only_plain_name().unwrap_or("ID"), 1)))
    }

    /// Returns `worker web-1`, `3 workers (web-1, web-2, web-3)` or `3 workers`.
    fn subjects(&self) -> String {
        let shown = match self.outcome {
            _ if self.subject == Subject::Certificate => 0,
            Outcome::Unchanged | Outcome::Follows => 0,
            // A confirmation names every credential that it resumes.
            Outcome::Confirmed => usize::MAX,
            Outcome::Listed | Outcome::Suspended | Outcome::OtherIncident | Outcome::Changed => {
                NAMES_TO_CHECK
            }
            Outcome::Distrusted | Outcome::Closed | Outcome::LacksList | Outcome::NamesBlocked => {
                NAMES_TO_CHECK
            }
            Outcome::StillOpen if self.subject == Subject::Block => NAMES_TO_CHECK,
            _ => NAMES_SHOWN,
        };
        // The name of an imported certificate may have line breaks.
        let mut names: Vec<_> = self.names.iter().take(shown).map(|name| escape::line(name)).collect();
        names.sort();
        let more = if names.len() < self.names.len() { ", …; --json has more" } else { "" };
        let list = names.join(", ") + more;
        match (self.subject.noun(), self.count) {
            (None, _) => list,
            (Some(noun), 0) => format!("{noun}s"),
            (Some(noun), 1) if names.is_empty() => format!("1 {noun}"),
            (Some(noun), count) if names.is_empty() => format!("{count} {noun}s"),
            (Some(noun), _) if self.subject == Subject::Issuer => format!("the {noun}s of {list}"),
            // These subjects may be known only by their join token.
            (Some(noun), _) if self.outcome == Outcome::Unrecorded => format!("some {noun}s ({list})"),
            (Some(noun), 1) => format!("{noun} {list}"),
            (Some(noun), count) => format!("{count} {noun}s ({list})"),
        }
    }

    /// Returns the name of the only subject, unless the name is unsafe to paste into a shell.
    fn only_plain_name(&self) -> Option<&str> {
        let [name] = &self.names[..] else { return None };
        let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "/-_.:@".contains(letter));
        (is_plain && !name.starts_with('-')).then_some(name)
    }
}

impl Subject {
    /// Returns the noun for one subject, or `None` if the sentence already contains the noun.
    fn noun(self) -> Option<&'static str> {
        Some(match self {
            Subject::Holder(HolderKind::Worker) => "worker",
            Subject::Holder(HolderKind::Pod) => "pod",
            Subject::Holder(HolderKind::Operator) => "operator",
            Subject::Holder(HolderKind::Manager) => "manager",
            Subject::Holder(HolderKind::JoiningManager) => "joining manager",
            Subject::Holder(HolderKind::Service) => "ACME certificate",
            Subject::Holder(HolderKind::PodCertificate) => "pod certificate",
            Subject::Holder(HolderKind::ManagerPort) => "public port certificate",
            Subject::Holder(HolderKind::Program) => "application certificate",
            Subject::Holder(HolderKind::Workload) => "workload",
            Subject::Holder(HolderKind::Manual) => "manually issued certificate",
            Subject::Holder(HolderKind::Adopted) => "imported certificate",
            Subject::Token => "join token",
            Subject::ServiceToken => "EAB credential",
            Subject::Account => "ACME account",
            Subject::Rule => "workload rule",
            Subject::AdmissionRule => "join rule",
            Subject::AccessRule => "access rule",
            Subject::AccessGrant => "access grant",
            Subject::Issuer => "intermediate CA",
            Subject::AdoptedCa => "imported CA",
            Subject::Setting => "setting",
            Subject::Certificate => "certificate",
            Subject::Block | Subject::Verifier => return None,
        })
    }
}

/// The maximum number of names in a sentence. The JSON output has more.
const NAMES_SHOWN: usize = 5;

/// The maximum number of names for subjects that the operator should check.
const NAMES_TO_CHECK: usize = 20;

const WITHOUT_IMPORTED: &str = "remove the imported CA's root from your applications, and replace the certificates that it issued. \
                                Workers remove it from entries with `adopted_ca`. Its CRLs are no longer updated";

const NEW_ROOT_FILE: &str =
    "give your applications the current roots: certus cluster bundle --output ca.crt --force";

fn describe_applications(outcome: Outcome) -> Description {
    match outcome {
        Outcome::Revoked => {
            ("Applications that check CRLs or OCSP will refuse the revoked certificates", None)
        }
        Outcome::Distrusted => (
            "Applications that check the root's CRL will refuse all certificates of the distrusted intermediate CAs. OCSP will answer `unauthorized`",
            None,
        ),
        Outcome::LosesWorker => (
            "The applications of a revoked worker ({}) will get no more CRLs or roots, so they will miss later revocations",
            Some(
                "stop the applications of the revoked worker, or let it join again: certus token create --id ID --replace",
            ),
        ),
        Outcome::ReplacesRoot => {
            ("Applications will trust the compromised root until they get the new one", Some(NEW_ROOT_FILE))
        }
        Outcome::ReplacesFormerRoot => (
            "Applications that trust a previous root will accept the distrusted intermediate CAs, because that root's CRL can no longer be updated",
            Some(NEW_ROOT_FILE),
        ),
        Outcome::NeedsNewRoot => (
            "Applications will accept the distrusted intermediate CAs below an undone, lost or offline previous root, because its CRL can no longer be updated",
            Some(
                "do the task replace-root or finish in certus cluster status, then give your applications the new root: certus cluster bundle --output ca.crt --force",
            ),
        ),
        Outcome::RootOffline => (
            "Applications will accept the distrusted intermediate CAs until the offline root signs a new CRL",
            Some("let the root sign its CRL: certus cluster root bring-online FILE --data-dir DIR"),
        ),
        Outcome::ManagerUnlisted => (
            "Applications that read only CRLs will accept a removed manager's own certificate until the offline root signs a new CRL",
            Some("let the root sign its CRL: certus cluster root bring-online FILE --data-dir DIR"),
        ),
        Outcome::ListCannotGrow => (
            "Applications that read only CRLs, such as nginx, will accept revoked certificates until they expire, because the key of their intermediate CA is gone ({})",
            Some(
                "revoke the intermediate CA, with all its certificates: certus cert revoke --intermediate {}",
            ),
        ),
        Outcome::LosesRoot => (
            "Applications will refuse the cluster if they trust only one of these roots: {}",
            Some(NEW_ROOT_FILE),
        ),
        Outcome::TrustsSignature => (
            "Applications that trust the external root CA will accept the compromised keys until that CA revokes its certificates for them ({})",
            Some(
                "once the cluster no longer trusts those roots, have the external CA revoke all its certificates for them",
            ),
        ),
        Outcome::NoList => (
            "Applications will not learn of the revocation, because the cluster lacks the key that signs the CRL",
            Some(
                "revoke the certificate at the imported CA too, and publish its new CRL: certus cluster crl --add FILE",
            ),
        ),
        Outcome::LacksList => (
            "Some applications lack the CRL of a new CA ({}). If they check CRLs, they will refuse its certificates until their workers deliver it",
            Some(
                "start the workers that are offline, and fix the `certificates` entries that fail: certus cluster status",
            ),
        ),
        Outcome::Follows => (
            "Applications will keep working with the roots that they have. If no worker delivers their CRLs, download the CRLs again",
            None,
        ),
        _ => ("Applications will not be affected; CRLs and OCSP will keep working", None),
    }
}

fn describe_block(outcome: Outcome) -> Description {
    match outcome {
        Outcome::Blocked => ("Blocked {}", None),
        Outcome::Unblocked => ("Unblocked {}. That does not undo any revocation", None),
        Outcome::StillBlocked => (
            "Other blocks will still keep the same machine or person out: {}",
            Some(
                "to let them back in, check these blocks (certus block list) and remove them too: certus block remove NAME",
            ),
        ),
        Outcome::StillOpen => (
            "These accounts may have the blocked address without having presented it, and their changes will stay: {}",
            Some(
                "look up each account at the identity provider; `certus cluster audit --node ID` shows its subject and its changes. If it belongs to the blocked person: certus cluster operators remove ID --compromised",
            ),
        ),
        Outcome::Listed => (
            "These logins lack a claim that could contain the blocked address: {}. They will be revoked, except your own",
            Some(
                "ask these people to log in again. Once all managers are upgraded, a block logs nobody else out",
            ),
        ),
        Outcome::Closed => (
            "These ids will still renew, but cannot join, because the blocked machine gets the same JWTs as a new one: {}",
            Some(
                "delete the blocked machine, and remove its block when its last JWT has expired: certus block remove NAME",
            ),
        ),
        _ => (
            "The attacker may have removed these blocks: {}",
            Some("restore each block that you did not remove yourself: certus block add NAME"),
        ),
    }
}

fn describe_other(subject: Subject, outcome: Outcome) -> Description {
    let listed = |remedy| ("{} will stay in force, and should be checked", Some(remedy));
    match (subject, outcome) {
        (Subject::AdoptedCa, Outcome::Distrusted) => (
            "Distrusted {}, because the managers had its key, or because it signed the compromised root",
            Some(WITHOUT_IMPORTED),
        ),
        (Subject::AdoptedCa, Outcome::Closed) => ("Distrusted {}", Some(WITHOUT_IMPORTED)),
        (_, Outcome::NamesBlocked) => (
            "{} will still name the blocked person, and apply again if the block is removed",
            Some(match subject {
                Subject::AccessGrant => "end the person's access grants: certus access revoke ID",
                Subject::AccessRule => {
                    "take the person out of the cluster's file, and run: certus apply FILE"
                }
                _ => "take the person out of the join rule: certus admit add NAME --replace",
            }),
        ),
        (Subject::AccessGrant, Outcome::Listed) => {
            listed("end each access grant that is no longer needed: certus access revoke ID --to SERVICE")
        }
        (_, Outcome::Closed) => ("Revoked {}, so that nobody else can use it to join", None),
        (_, Outcome::OtherIncident) => (
            "{} will stay suspended because of another incident",
            Some(
                "remove those that an attacker made. For the others, repeat this with --incident NUMBER and the time of that intrusion",
            ),
        ),
        (Subject::Account, Outcome::StillOpen) => (
            "{} can still order new certificates",
            Some("to keep that ACME client out, deactivate its account: certus cert revoke --account ID"),
        ),
        (Subject::Rule, Outcome::StillOpen) => (
            "{} will still issue new certificates",
            Some("to keep that workload out: certus workload forbid NAME"),
        ),
        (Subject::AdmissionRule, Outcome::StillOpen) => (
            "{} will let the certificate's owner join again with a new JWT",
            Some("to keep that owner out: certus block add ROLE/ID"),
        ),
        (Subject::Account, Outcome::Revoked) => {
            ("Deactivated {}. A new account will need new EAB credentials", None)
        }
        (Subject::Rule | Subject::AdmissionRule, Outcome::Revoked) => ("Removed {}", None),
        (Subject::AdmissionRule, Outcome::Suspended) => (
            "Suspended {}. Nobody can join or renew by a suspended rule",
            Some(
                "check the join rules (certus admit list), then: certus admit confirm --unchanged-since TIME, or certus admit remove NAME --revoke",
            ),
        ),
        (Subject::AdmissionRule, Outcome::Listed) => {
            listed("remove each join rule that you do not recognise: certus admit remove NAME --revoke")
        }
        (Subject::Rule, Outcome::Suspended) => (
            "Suspended {}. A suspended rule issues no certificates",
            Some(
                "check the workload rules (certus workload list), then: certus workload confirm --unchanged-since TIME, or certus workload forbid NAME --on PATTERN",
            ),
        ),
        (Subject::Rule, Outcome::Listed) => listed(
            "remove each workload rule that you do not recognise: certus workload forbid NAME --on PATTERN",
        ),
        (Subject::Setting, _) => {
            ("The attacker may have changed {}", Some("check the settings: certus cluster set"))
        }
        (_, Outcome::Changed) => (
            "The attacker may have changed the SANs or settings of {}, which apply at each renewal",
            Some("check these tokens (certus token list), and correct them: certus token set ID"),
        ),
        (Subject::Token, Outcome::StillOpen) => (
            "{} can still be used to join, and a revoked node knows the secret",
            Some("if that machine is compromised, revoke its join token: certus token revoke ID"),
        ),
        (_, Outcome::StillOpen) => (
            "{} can still create ACME accounts, and the owner of a deactivated account knows the secret",
            Some(
                "if that ACME client is compromised, revoke its EAB credentials with all their accounts and certificates: certus cert revoke --token ID --reason key-compromise",
            ),
        ),
        (_, Outcome::Revoked) => ("Revoked {}", None),
        (_, Outcome::Suspended) => (
            "Suspended {}. A suspended account gets no certificates",
            Some(
                "check the ACME accounts (certus acme accounts). Deactivate each one on a compromised machine: certus cert revoke --account ID. Let the others order again: certus acme confirm --unchanged-since TIME, or certus acme confirm ID",
            ),
        ),
        (_, Outcome::Confirmed) => ("Resumed {}", None),
        (Subject::Account, Outcome::Listed) => listed(
            "deactivate each ACME account that you do not recognise (certus acme accounts): certus cert revoke --account ID",
        ),
        (Subject::AdoptedCa, _) => listed("if you imported no CA: certus cluster root distrust-adopted"),
        (_, Outcome::Listed) => (
            "{} will stay trusted, although the manager was removed or its keys have moved",
            Some(
                "if you do not recognise a removed manager, distrust its intermediate CAs: certus manager remove NAME --compromised",
            ),
        ),
        (_, Outcome::Retires) => ("Retired {}. They will sign no more certificates, and stay trusted", None),
        (_, Outcome::Distrusted) => ("Distrusted {}", None),
        _ => ("{} will not be affected", None),
    }
}

#[cfg(test)]
mod tests {
    use certus_subjects::nodes::HolderKind;

    use crate::views::report::{Effect, Outcome, Subject};

    #[test]
    fn a_sentence_names_its_subjects() {
        let worker = Subject::Holder(HolderKind::Worker);
        let many = ["a", "b", "c", "d", "e", "f"];
        let cases: [(_, _, &[&str], _); 7] = [
            (
                Subject::Block,
                Outcome::Blocked,
                &["worker/web-2"],
                "Blocked worker/web-2. Undo: certus block remove worker/web-2",
            ),
            (
                Subject::Block,
                Outcome::Blocked,
                &["a; rm b"],
                "Blocked a; rm b. Undo: certus block remove NAME",
            ),
            (Subject::Token, Outcome::Revoked, &["a\nb"], "Revoked join token a\\nb."),
            (
                Subject::Rule,
                Outcome::Revoked,
                &many,
                "Removed 6 workload rules (a, b, c, d, e, …; --json has more).",
            ),
            (worker, Outcome::Unchanged, &["a", "b"], "2 workers will not be affected."),
            (Subject::Issuer, Outcome::Distrusted, &["m2"], "Distrusted the intermediate CAs of m2."),
            (
                Subject::Rule,
                Outcome::StillOpen,
                &["db"],
                "Workload rule db will still issue new certificates.",
            ),
        ];
        for (subject, outcome, names, text) in cases {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            let effect = Effect { subject, outcome, count: names.len() as u64, names, until: None };
            assert_eq!(effect.describe().0, text);
        }
    }
}
