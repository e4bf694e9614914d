//! The text of each effect, and its remedy.

use super::report::{Effect, Outcome, Subject};
use crate::read::HolderKind;

const RENEW_SERVICES: &str = "run each ACME client with its option to force a renewal, unless it reads ARI";
const RESTART_PODS: &str =
    "restart these pods, so that they get new certificates: kubectl delete pod -n NAMESPACE NAME";
const WITHOUT_ADOPTED: &str = "workers take its root out of the entries with `adopted_ca`, and its lists stop growing. Remove that root \
                               from all other programs, and give its holders new certificates";
const SIGN_AGAIN: &str = "for certificates by hand, issue each again, and install it: certus cert sign --cluster, or certus cert issue --cluster";
const NEW_ROOT_FILE: &str =
    "give other programs the current roots: certus cluster bundle --output ca.crt --force";

impl Effect {
    /// Returns the description, and the operator's remedy if there is one.
    pub fn describe(&self) -> (String, Option<&'static str>) {
        let (text, remedy) = match self.subject {
            Subject::Holder(kind) => describe_holder(kind, self.outcome),
            Subject::Verifier => describe_verifier(self.outcome),
            subject => describe_other(subject, self.outcome),
        };
        (self.until.map_or_else(|| text.to_owned(), |until| format!("{text} until {}", until.date())), remedy)
    }
}

type Description = (&'static str, Option<&'static str>);

fn describe_holder(kind: HolderKind, outcome: Outcome) -> Description {
    use HolderKind::{
        Adopted, JoiningManager, Manager, ManagerPort, Manual, Operator, Pod, PodCertificate, Program,
        Service, Worker, Workload,
    };
    match (outcome, kind) {
        (Outcome::Revoked, Manager) => (
            "revoked; each node refuses them once it learns of that",
            Some(
                "give another manager's address to whatever knows only this one: sleeping nodes, idle operators, ACME clients, `cluster set --url`",
            ),
        ),
        (Outcome::Revoked, Worker | Pod | Operator | JoiningManager | Adopted) => {
            ("revoked; each node refuses them once it learns of that", None)
        }
        (Outcome::Revoked, Service | PodCertificate | ManagerPort | Program | Manual) => ("revoked", None),
        (Outcome::Revoked, Workload) => ("revoked; nodes refuse them", None),
        (Outcome::Distrusted, Workload) => {
            ("may be refused until their workers renew them, which needs a rule that is not suspended", None)
        }
        (Outcome::Distrusted, Program) => (
            "refused until they use renewed certificates; their workers renew them at once, or when they are back, unless their entries were removed",
            None,
        ),
        (Outcome::Distrusted, Manual) => ("refused", Some(SIGN_AGAIN)),
        (Outcome::BelowFormerRoot, Program | Workload) => (
            "valid; their workers renew them at once, or when they are back; finishing waits until the programs use the new ones; removed entries do not count",
            None,
        ),
        (Outcome::Renews, Program | Workload) => {
            ("valid; their workers renew them at once, or when they are back", None)
        }
        (Outcome::BelowFormerRoot, Manual) => (
            "valid below the former root; finishing waits until they are revoked or expire",
            Some(
                "issue each again with --cluster, install it, then revoke the former one: certus cert revoke SERIAL (certus cluster status)",
            ),
        ),
        (Outcome::Suspended, Program | Workload) => {
            ("valid until they expire; they get no new certificates", None)
        }
        (Outcome::Distrusted, Worker | Pod | Manager) => {
            ("renew at once, or when they are back; until then nodes refuse them", None)
        }
        (Outcome::Distrusted, Operator | JoiningManager) => ("renew at their next use", None),
        (Outcome::Distrusted, Service) => ("refused until they renew; ARI says now", Some(RENEW_SERVICES)),
        (Outcome::Distrusted, PodCertificate) => ("refused until they renew", Some(RESTART_PODS)),
        (Outcome::Distrusted, Adopted) => ("refused", None),
        (Outcome::Distrusted | Outcome::BelowFormerRoot | Outcome::Renews, ManagerPort) => {
            ("renewed by the managers that remain", None)
        }
        (Outcome::Suspended, Worker | Pod | Operator) => {
            ("valid until they expire; their admission rule gives no new certificates", None)
        }
        (Outcome::Suspended, _) => ("valid until they expire; their accounts get no new ones", None),
        (Outcome::BelowFormerRoot, Service) => {
            ("valid below the former root; ARI says now; finishing waits for them", Some(RENEW_SERVICES))
        }
        (Outcome::BelowFormerRoot, _) => {
            ("valid below the former root; finishing waits until they renew or expire", None)
        }
        (Outcome::Renews, Worker | Pod | Manager) => {
            ("renew at once, or when they are back; connections stay", None)
        }
        (Outcome::Renews, Operator | JoiningManager) => ("valid; renew when they are used", None),
        (Outcome::Renews, Service) => ("valid; ARI says now", None),
        (Outcome::Renews, Manual) => (
            "valid, but a CA in their chain is replaced: it may expire first, or its list may take no further revocation",
            Some(SIGN_AGAIN),
        ),
        (Outcome::Renews, PodCertificate | Adopted) => ("valid until they expire", None),
        (Outcome::Listed, Worker | Pod) => (
            "stay; check that you know them",
            Some(
                "remove a worker that you do not know: certus node remove NAME, or all of a token: certus cert revoke --token ID",
            ),
        ),
        (Outcome::Listed, Operator) => (
            "stay; check that you know them",
            Some("remove an operator that you do not know: certus cluster operators remove NAME"),
        ),
        (Outcome::Listed, Manager | JoiningManager) => (
            "stay; check that you know them",
            Some("remove a manager that you do not know: certus manager remove NAME --compromised"),
        ),
        (Outcome::Listed, Service | PodCertificate | ManagerPort | Program | Workload | Manual | Adopted) => {
            (
                "stay valid; check that you know them",
                Some(
                    "revoke a certificate that you do not know: certus cert revoke SERIAL (certus cert list --services)",
                ),
            )
        }
        (Outcome::StillOpen, Operator) => (
            "may have the id or the origin of a revoked one, but still have a valid certificate and can get more",
            Some("if one of them must stay out: certus cluster operators remove ID"),
        ),
        (Outcome::StillOpen, _) => (
            "still have a valid certificate with this id or name, and can get more",
            Some("if such a node must stay out: certus cert revoke ROLE/ID"),
        ),
        (Outcome::Unrecorded, HolderKind::Program) => (
            "their workers have not returned since the restore, so any certificates from after the backup are not revoked yet. They are valid at the latest",
            Some(
                "a forbidden workload or a removed name is revoked when its worker returns; repeat a `certus cert revoke NAME` then. If you have such a certificate: certus cert revoke FILE",
            ),
        ),
        (Outcome::Unrecorded, Operator) => (
            "a restore has lost any certificates from after the backup. They have no grant, but peers accept them at the latest",
            Some(
                "certus cert list --unknown shows those that managers have seen; then certus cert revoke SERIAL or FILE. To end all of them, distrust their issuers: certus manager remove ID --compromised, for each manager from before the restore",
            ),
        ),
        (Outcome::Unrecorded, _) => (
            "a restore has lost any certificates that they and their programs got after the backup. A worker's are revoked when it returns; others are valid for their lifetime, at the latest",
            Some(
                "if you have such a certificate: certus cert revoke FILE. If you cannot wait for its expiry, distrust its issuer, which a new root does not: certus manager remove ID --compromised, for each manager from before the restore, also a lost one. The restored one needs a successor first",
            ),
        ),
        (Outcome::GrantChanged, _) => ("have another grant", None),
        (Outcome::Follows, Operator) => (
            "follow at their next command; until then their files have the former chain, which other programs may refuse",
            None,
        ),
        (Outcome::Follows, _) => ("follow, also when they are back; connections stay", None),
        _ => ("not affected", None),
    }
}

fn describe_verifier(outcome: Outcome) -> Description {
    match outcome {
        Outcome::Revoked => ("refuse the revoked certificates, if they read the lists or ask by OCSP", None),
        Outcome::Distrusted => (
            "refuse all certificates of the distrusted issuers by the root's list; OCSP answers `unauthorized`",
            None,
        ),
        Outcome::LosesWorker => (
            "get no further lists or roots from a revoked worker, so they accept certificates that are revoked later",
            Some(
                "stop the programs of a revoked worker, or let it join again: certus token create --id ID --replace",
            ),
        ),
        Outcome::ReplacesRoot => ("trust the stolen root until they get the new one", Some(NEW_ROOT_FILE)),
        Outcome::ReplacesFormerRoot => (
            "accept the distrusted issuers if they have a former root: its list cannot grow",
            Some(NEW_ROOT_FILE),
        ),
        Outcome::NeedsNewRoot => (
            "accept the distrusted issuers below an undone, lost or offline former root: its list cannot grow",
            Some(
                "take the step replace-root or finish of certus cluster status, then give other programs the new root: certus cluster bundle --output ca.crt --force",
            ),
        ),
        Outcome::RootOffline => (
            "accept the distrusted issuers until the root signs a new list",
            Some("let the root sign its list: certus cluster root bring-online FILE"),
        ),
        Outcome::ListCannotGrow => (
            "learn of the revocation by OCSP only: the issuer's manager was removed, or its PKCS#11 token is away, so its list cannot grow",
            None,
        ),
        Outcome::LosesRoot => {
            ("refuse the cluster if they have only one of these roots", Some(NEW_ROOT_FILE))
        }
        Outcome::TrustsSignature => (
            "accept the stolen keys if they trust the company, until it revokes its signatures",
            Some("once those roots have ended, have the company revoke all its certificates for them"),
        ),
        Outcome::NoList => (
            "are not told: the cluster lacks the key that signs the list",
            Some(
                "for an adopted CA, revoke it there too, and publish the new list: certus cluster crl --add FILE",
            ),
        ),
        Outcome::LacksList => (
            "refuse chains below a newer CA if they check lists, until their workers deliver its list",
            Some("start the workers that are away, and mend the entries that fail: certus cluster status"),
        ),
        Outcome::Follows => (
            "go on with the file of roots that they had before the rotation; a file of lists that no worker keeps must be fetched again",
            None,
        ),
        _ => ("not affected; lists and OCSP go on", None),
    }
}

fn describe_other(subject: Subject, outcome: Outcome) -> Description {
    match (subject, outcome) {
        (Subject::AdoptedCa, Outcome::Distrusted) => (
            "distrusted, because the managers had its key, or it has signed the stolen root",
            Some(WITHOUT_ADOPTED),
        ),
        (Subject::AdoptedCa, Outcome::Closed) => ("no longer trusted", Some(WITHOUT_ADOPTED)),
        (Subject::Block, Outcome::StillOpen) => (
            "these accounts may have the address without having shown it, and the changes that they have made stay",
            Some(
                "look up each account at the provider; `certus cluster audit --node ID` has its subject and its changes. If it is that person's: certus cluster operators remove ID --compromised",
            ),
        ),
        (Subject::Block, Outcome::Listed) => (
            "these logins lack a claim that could have the blocked address. They end, except that of the admin who blocks, and new ones need that claim",
            Some(
                "these people log in again. If they have no such claim, repeat the block with --as and only the claims that have the address, or replace it by a block of the person's id",
            ),
        ),
        (Subject::Block, Outcome::Closed) => (
            "these ids renew, but none joins: the blocked machine has the same tokens as a new one",
            Some(
                "delete the blocked machine, and end its block when its last token has expired: certus block remove NAME",
            ),
        ),
        (_, Outcome::Closed) => ("closed: they admit nobody new", None),
        (Subject::Block, Outcome::Blocked) => {
            ("set: they stay out until you let them back (certus block remove)", None)
        }
        (Subject::Block, Outcome::Unblocked) => {
            ("ended: they may join again; revoked certificates stay revoked", None)
        }
        (Subject::Block, Outcome::StillBlocked) => (
            "others still keep the same party out",
            Some(
                "if that party is to come back, check these blocks (certus block list) and end them too: certus block remove NAME",
            ),
        ),
        (Subject::Block, _) => (
            "the intruder may have ended them",
            Some("block again whom you have not let back yourself: certus block add NAME"),
        ),
        (_, Outcome::OtherIncident) => (
            "stay suspended by another incident",
            Some(
                "remove those that an intruder has made. For the others, repeat this with --incident NUMBER and the time of that intrusion",
            ),
        ),
        (Subject::Account, Outcome::StillOpen) => (
            "can order new certificates",
            Some("if that client must stay out, end its account: certus cert revoke --account ID"),
        ),
        (Subject::Rule, Outcome::StillOpen) => {
            ("give new certificates", Some("if that workload must stay out: certus workload forbid NAME"))
        }
        (Subject::AdmissionRule, Outcome::StillOpen) => (
            "admit the holder again with a fresh token",
            Some("if that holder must stay out: certus block add ROLE/ID"),
        ),
        (Subject::Account, Outcome::Revoked) => ("ended; their clients need a new token", None),
        (Subject::Rule | Subject::AdmissionRule, Outcome::Revoked) => ("removed", None),
        (Subject::AdmissionRule, Outcome::Suspended) => (
            "suspended: nobody joins or renews by them",
            Some(
                "check the rules (certus admit list), then: certus admit confirm --unchanged-since TIME, or certus admit remove NAME --revoke",
            ),
        ),
        (Subject::AdmissionRule, Outcome::Confirmed) => ("admit again", None),
        (Subject::AdmissionRule, Outcome::Listed) => (
            "stay; check that you know them",
            Some("remove a rule that you do not know: certus admit remove NAME --revoke"),
        ),
        (Subject::Rule, Outcome::Suspended) => (
            "suspended: their workloads get no certificates",
            Some(
                "check the rules (certus workload list), then: certus workload confirm --unchanged-since TIME, or certus workload forbid NAME --on PATTERN",
            ),
        ),
        (Subject::Rule, Outcome::Confirmed) => ("give certificates again", None),
        (Subject::Rule, Outcome::Listed) => (
            "stay; check that you know them",
            Some("remove a rule that you do not know: certus workload forbid NAME --on PATTERN"),
        ),
        (Subject::Setting, _) => {
            ("the intruder may have changed them", Some("check the settings: certus cluster set"))
        }
        (_, Outcome::Changed) => (
            "the intruder may have changed their names or terms, which apply at each renewal",
            Some("check these tokens (certus token list), and correct them: certus token set ID"),
        ),
        (Subject::Token, Outcome::StillOpen) => (
            "still admit nodes, and a revoked node has had them",
            Some("if that machine is in other hands, close its token: certus token revoke ID"),
        ),
        (_, Outcome::StillOpen) => (
            "still admit accounts, and an ended account has had them",
            Some(
                "if that client is in other hands, end its token with all its accounts and certificates: certus cert revoke --token ID --reason key-compromise",
            ),
        ),
        (_, Outcome::Revoked) => ("revoked", None),
        (_, Outcome::Suspended) => (
            "suspended: they get no certificates",
            Some(
                "check the accounts (certus acme accounts). End one whose machine was stolen: certus cert revoke --account ID. Let the others order again: certus acme confirm --unchanged-since TIME, or certus acme confirm ID",
            ),
        ),
        (_, Outcome::Confirmed) => ("get certificates again", None),
        (Subject::Account, Outcome::Listed) => (
            "stay; check that you know them",
            Some(
                "end an account that you do not know (certus acme accounts): certus cert revoke --account ID",
            ),
        ),
        (Subject::AdoptedCa, _) => (
            "stays; check that you adopted it",
            Some("if you adopted no CA: certus cluster root distrust-adopted"),
        ),
        (_, Outcome::Listed) => (
            "of removed managers, or in a former place of keys; stay trusted",
            Some(
                "distrust the issuers of a removed manager that you do not know: certus manager remove NAME --compromised",
            ),
        ),
        (_, Outcome::Retires) => ("retire: they sign nothing, and stay trusted", None),
        (_, Outcome::Distrusted) => ("distrusted", None),
        _ => ("not affected", None),
    }
}
