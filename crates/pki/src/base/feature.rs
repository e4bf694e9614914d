//! The features that nodes and managers implement. The log uses one only when all managers know it.
//!
//! `docs/internals/decisions/0011-features.md` explains how to add one.

use std::collections::BTreeSet;

/// Declares each feature once, with its name. The order is that in which the log enables them.
macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident = $name:literal,)*) => {
        /// A feature that older versions do not implement. Its name is part of the protocol and of the replicated
        /// state, and never gets another meaning.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            /// All features of this version, oldest first.
            pub const KNOWN: &[Feature] = &[$(Feature::$feature,)*];

            /// Returns the name.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Feature::$feature => $name,)*
                }
            }
        }
    };
}

features! {
    /// A node requests the current certificate of the holder of an older one, and a manager responds.
    Holders = "holders",
    /// The log records the start of a single manager, and the revisions that it skipped.
    Resume = "resume",
    /// The root can be replaced: a node follows to the new one, and the log records the rotation.
    RootRotation = "root-rotation",
    /// A cluster can trust the roots of CAs outside it.
    AdoptedCa = "adopted-ca",
    /// The log can change the cluster's policy and what operators may do. Workers renew for some time after
    /// their certificate expired.
    ClusterPolicy = "cluster-policy",
    /// The log and the audit records have the address from which a change was requested.
    RequestAddress = "request-address",
    /// External clients get certificates over ACME, and the log records their accounts and
    /// certificates.
    Services = "services",
    /// Certificates contain the address at which the cluster publishes its revocation lists, and the log can change it.
    PublicUrl = "public-url",
    /// No two issuers have the same name. Earlier versions cannot sign such an issuer again for another root.
    DistinctIssuers = "distinct-issuers",
    /// The log records certificates that kubelet requested for a pod.
    PodCertificates = "pod-certificates",
    /// An event is one decision for all kinds of holders and credentials. The issuers of a removed manager retire,
    /// tokens have terms, and the cluster's settings can be changed.
    LifeCycle = "life-cycle",
    /// Workers request certificates for the programs and workloads on their machines, and operators for any program.
    OtherPrograms = "other-programs",
    /// Nodes report their connections to managers, and the log records a webhook for alarms.
    Reports = "reports",
    /// The log has rules that admit nodes by the tokens of OpenID Connect issuers and of Kubernetes.
    AdmissionRules = "admission-rules",
    /// Another CA can sign the cluster's root. New roots have the key identifier that such CAs compute.
    CompanyRoot = "company-root",
    /// The keys of roots and issuers can be in PKCS#11 tokens.
    HardwareKeys = "hardware-keys",
    /// Workers report the CRLs and certificates that their programs have in force, and a root rotation waits for them.
    ProgramsInForce = "programs-in-force",
    /// The subject of a node can have its role. A worker that loses a name loses its programs' certificates for it. A
    /// new account of a secret URL renews the certificate of an earlier one.
    GrantedNames = "granted-names",
    /// Blocks are records of their own, and each suspension belongs to an incident.
    Withdrawals = "withdrawals",
    /// Nodes keep a sealed journal of withdrawals, and receipts of their certificates. A restore waits for an approval.
    Journal = "journal",
    /// Managers publish the CRLs of an adopted CA, and keep the keys that sign them.
    AdoptedLists = "adopted-lists",
    /// A certificate that an operator requests can have e-mail addresses.
    EmailNames = "email-names",
    /// The cluster's time can be set back, after clocks were ahead.
    TimeCorrection = "time-correction",
    /// The log records the steps that an incident or a root rotation leaves to operators.
    Checklist = "checklist",
    /// An admission rule can have several values for a claim, redirect URIs, and many nodes for one subject.
    RuleOptions = "rule-options",
    /// A token that replaces an id can name a subject. No other new subject can use it by a rule. The former
    /// subject stays out of that id, and a receipt ends with its subject or its rule.
    HandOver = "hand-over",
    /// Managers record whether a login has shown all its addresses, and a block of an address ends the others. A block
    /// keeps the reason `keyCompromise`, whenever that is reported.
    StrictBlocks = "strict-blocks",
    /// A withdrawal covers all that its party could return with: other certificates, the join token, the ACME account.
    /// Every other change of the log since the release with `strict-blocks` shares this feature.
    SafeDefaults = "safe-defaults",
}

/// The oldest version that runs beside this one: that of [`Feature::LAST_OF_BASELINE`].
pub const OLDEST_SUPPORTED_VERSION: &str = "0.1.0 (92e5d544)";

impl Feature {
    /// Every supported version has the features up to this one: the baseline.
    pub const LAST_OF_BASELINE: Feature = Feature::StrictBlocks;
}

impl std::fmt::Display for Feature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The features that a peer announced.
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

    /// Returns true if the peer is of a supported version.
    pub fn has_baseline(&self) -> bool {
        Feature::KNOWN.iter().all(|feature| *feature > Feature::LAST_OF_BASELINE || self.contains(*feature))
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
    }

    #[test]
    fn a_supported_peer_has_the_first_27_features() {
        let names = Features::own_names();
        for (count, is_supported) in [(0, false), (26, false), (27, true), (names.len(), true)] {
            assert_eq!(Features::of_names(&names[..count]).has_baseline(), is_supported, "{count}");
        }
    }
}
