//! Features that nodes and managers implement beyond the first released version. A peer is only sent what it
//! can read.
//!
//! `docs/internals/decisions/0011-features.md` explains how to add one.

use std::collections::BTreeSet;

/// A feature that older versions do not implement. Its name is part of the protocol and of the replicated
/// state, and never gets another meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Feature {
    /// A node requests the current certificate of the holder of an older one, and a manager responds.
    Holders,
    /// The log records the start of a single manager, and the revisions that it skipped.
    Resume,
    /// The root can be replaced: a node follows to the new one, and the log records the rotation.
    RootRotation,
    /// A cluster can trust the roots of CAs outside it.
    AdoptedCa,
    /// The log can change the cluster's policy and what operators may do. Workers renew for some time after
    /// their certificate expired.
    ClusterPolicy,
    /// The log and the audit records have the address from which a change was requested.
    RequestAddress,
    /// External clients get certificates over ACME, and the log records their accounts and
    /// certificates.
    Services,
    /// Certificates contain the address at which the cluster publishes its revocation lists, and the log can change it.
    PublicUrl,
    /// No two issuers have the same name. Earlier versions cannot sign such an issuer again for another root.
    DistinctIssuers,
    /// The log records certificates that kubelet requested for a pod.
    PodCertificates,
    /// An event is one decision for all kinds of holders and credentials. The issuers of a removed manager retire,
    /// tokens have terms, and the cluster's settings can be changed.
    LifeCycle,
    /// Workers request certificates for the programs and workloads on their machines, and operators for any program.
    OtherPrograms,
    /// Nodes report their connections to managers, and the log records a webhook for alarms.
    Reports,
    /// The log has rules that admit nodes by the tokens of OpenID Connect issuers and of Kubernetes.
    AdmissionRules,
    /// Another CA can sign the cluster's root. New roots have the key identifier that such CAs compute.
    CompanyRoot,
    /// The keys of roots and issuers can be in PKCS#11 tokens.
    HardwareKeys,
    /// Workers report the CRLs and certificates that their programs have in force, and a root rotation waits for them.
    ProgramsInForce,
    /// The subject of a node can have its role. A worker that loses a name loses its programs' certificates for it. A
    /// new account of a secret URL renews the certificate of an earlier one.
    GrantedNames,
    /// Blocks are records of their own, and each suspension belongs to an incident.
    Withdrawals,
    /// Nodes keep a sealed journal of withdrawals, and receipts of their certificates. A restore waits for an approval.
    Journal,
    /// Managers publish the CRLs of an adopted CA, and keep the keys that sign them.
    AdoptedLists,
    /// A certificate that an operator requests can have e-mail addresses.
    EmailNames,
    /// The cluster's time can be set back, after clocks were ahead.
    TimeCorrection,
    /// The log records the steps that an incident or a root rotation leaves to operators.
    Checklist,
    /// An admission rule can have several values for a claim, redirect URIs, and many nodes for one subject.
    RuleOptions,
    /// A token that replaces an id can name a subject. No other new subject can use it by a rule. The former
    /// subject stays out of that id, and a receipt ends with its subject or its rule.
    HandOver,
    /// Managers record whether a login has shown all its addresses, and a block of an address ends the others. A block
    /// keeps the reason `keyCompromise`, whenever that is reported.
    StrictBlocks,
    /// A withdrawal covers all that its party could return with: other certificates, the join token, the ACME account.
    /// Every other change of the log since the release with `strict-blocks` shares this feature.
    SafeDefaults,
}

impl Feature {
    /// All features of this version, oldest first.
    pub const KNOWN: &[Feature] = &[
        Feature::Holders,
        Feature::Resume,
        Feature::RootRotation,
        Feature::AdoptedCa,
        Feature::ClusterPolicy,
        Feature::RequestAddress,
        Feature::Services,
        Feature::PublicUrl,
        Feature::DistinctIssuers,
        Feature::PodCertificates,
        Feature::LifeCycle,
        Feature::OtherPrograms,
        Feature::Reports,
        Feature::AdmissionRules,
        Feature::CompanyRoot,
        Feature::HardwareKeys,
        Feature::ProgramsInForce,
        Feature::GrantedNames,
        Feature::Withdrawals,
        Feature::Journal,
        Feature::AdoptedLists,
        Feature::EmailNames,
        Feature::TimeCorrection,
        Feature::Checklist,
        Feature::RuleOptions,
        Feature::HandOver,
        Feature::StrictBlocks,
        Feature::SafeDefaults,
    ];

    /// Returns the name.
    pub const fn name(self) -> &'static str {
        match self {
            Feature::Holders => "holders",
            Feature::Resume => "resume",
            Feature::RootRotation => "root-rotation",
            Feature::AdoptedCa => "adopted-ca",
            Feature::ClusterPolicy => "cluster-policy",
            Feature::RequestAddress => "request-address",
            Feature::Services => "services",
            Feature::PublicUrl => "public-url",
            Feature::DistinctIssuers => "distinct-issuers",
            Feature::PodCertificates => "pod-certificates",
            Feature::LifeCycle => "life-cycle",
            Feature::OtherPrograms => "other-programs",
            Feature::Reports => "reports",
            Feature::AdmissionRules => "admission-rules",
            Feature::CompanyRoot => "company-root",
            Feature::HardwareKeys => "hardware-keys",
            Feature::ProgramsInForce => "programs-in-force",
            Feature::GrantedNames => "granted-names",
            Feature::Withdrawals => "withdrawals",
            Feature::Journal => "journal",
            Feature::AdoptedLists => "adopted-lists",
            Feature::EmailNames => "email-names",
            Feature::TimeCorrection => "time-correction",
            Feature::Checklist => "checklist",
            Feature::RuleOptions => "rule-options",
            Feature::HandOver => "hand-over",
            Feature::StrictBlocks => "strict-blocks",
            Feature::SafeDefaults => "safe-defaults",
        }
    }
}

impl std::fmt::Display for Feature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The features that a peer announced. A peer of the first released version announces none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features(BTreeSet<Feature>);

impl Features {
    /// Reads names. Unknown names belong to newer versions, and are ignored.
    pub fn of_names<N: AsRef<str>>(names: &[N]) -> Features {
        let is_announced = |feature: &Feature| names.iter().any(|name| name.as_ref() == feature.name());
        Features(Feature::KNOWN.iter().copied().filter(is_announced).collect())
    }

    /// Returns the names of all features of this version, for the protocol.
    pub fn own_names() -> Vec<String> {
        Feature::KNOWN.iter().map(|feature| feature.name().to_owned()).collect()
    }

    /// Returns true if the peer announced `feature`.
    pub fn contains(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    /// Returns true if the peer announced no feature.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_features_are_ignored() {
        let mut names = Features::own_names();
        let all = Features::of_names(&names);
        assert!(Feature::KNOWN.iter().all(|feature| all.contains(*feature)));
        names.push("of a later version".to_owned());
        assert_eq!(Features::of_names(&names), all);
        assert!(Features::of_names::<&str>(&[]).is_empty());
    }
}
