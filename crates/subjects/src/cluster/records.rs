//! The records of the cluster as a whole.

use certus_pki::defaults::ISSUER_OVER_LEAF;
use certus_pki::{
    ClusterName, Epoch, Feature, KeyType, LeafPlan, Lifetime, PublicKey, PublicUrl, Role, San, Sha256,
    SpiffeId, UnixTime, Validity,
};

use crate::format::{Document, Malformed, Persist};
use crate::limits::ITEMS_MAX;
use crate::settings::Settings;
use crate::tokens::Terms;

/// The constants of a cluster, set when it is initialised.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x19, fixed(founded_at))]
pub struct ClusterConstants {
    pub name: ClusterName,
    pub settings: Settings,
    pub founded_at: UnixTime,
}

/// The counters that grow with every change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x1a, fixed(last_at))]
pub struct Counters {
    pub epoch: Epoch,
    pub last_at: UnixTime,
}

/// The head of the audit log's hash chain. Separate from [`Counters`], because a refusal changes only this row (I8).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x1b)]
pub struct AuditHead {
    pub count: u64,
    pub hash: Sha256,
}

/// The features that the log and the state may use, in order of their names.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct FeaturesInUse {
    pub names: Vec<String>,
}

/// An older version would ignore the rows of blocks, and apply log entries by its own rules. So `withdrawals`, and each
/// feature after the baseline, raises this row's version. An older version then cannot read the row, even in a backup.
impl Document for FeaturesInUse {
    const KIND: u8 = 0x1f;
    const VERSION: u8 = 3;

    fn version(&self) -> u8 {
        let raises =
            |feature: &&Feature| **feature == Feature::Withdrawals || **feature > Feature::LAST_OF_BASELINE;
        let is_used = |feature: &&Feature| self.names.iter().any(|name| name == feature.name());
        Feature::KNOWN.iter().filter(raises).filter(is_used).fold(1, |version, _| version + 1)
    }
}

impl FeaturesInUse {
    /// Returns true if an encoded row contains `name`. Does not allocate, because each command calls it several times.
    pub(crate) fn has(row: &[u8], name: &str) -> Result<bool, Malformed> {
        let (_, mut from) = FeaturesInUse::fields(row)?;
        let mut is_found = false;
        for _ in 0..from.length("a list", ITEMS_MAX)? {
            is_found |= from.bytes("text")? == name.as_bytes();
        }
        from.end().map(|()| is_found)
    }
}

/// The cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    pub name: ClusterName,
    /// The lifetimes of the cluster's certificates.
    pub settings: Settings,
    /// The URLs at which the cluster publishes its CRLs.
    pub urls: PublicUrls,
    /// The time at which the cluster was initialised.
    pub founded_at: UnixTime,
    /// The current epoch.
    pub epoch: Epoch,
    /// The time of the last change. Later commands never get an earlier time.
    pub last_at: UnixTime,
    /// `None` until the cluster uses the feature `life-cycle`.
    pub life_cycle: Option<LifeCycleState>,
}

/// The base URLs at which the cluster publishes what applications need to check its certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
#[record(kind = 0x24)]
pub struct PublicUrls {
    /// The URL in certificates that are signed now.
    pub current: Option<PublicUrl>,
    /// The previous URL: a manager may have signed a certificate just before it applied the change.
    pub former: Option<PublicUrl>,
}

impl PublicUrls {
    /// Returns the URLs that a new certificate may contain, the current one first.
    pub(crate) fn accepted(&self) -> [Option<&PublicUrl>; 2] {
        [self.current.as_ref(), self.former.as_ref()]
    }
}

/// The state of a cluster that uses the feature `life-cycle`.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x50)]
pub struct LifeCycleState {
    /// The lifetime of operators' certificates, if an admin has set it.
    pub operator_lifetime: Option<Lifetime>,
    /// The key type of new issuers, if an admin has set it.
    pub key_type: Option<KeyType>,
    /// The longest lifetime that the cluster's settings or a token's terms ever allowed.
    pub longest_lifetime: Lifetime,
    /// One random value for each compromised manager, oldest first. That manager never received it, so it cannot
    /// compute secrets that are derived from the cluster key and the salt.
    pub salts: Vec<Sha256>,
}

impl ClusterState {
    /// Returns the certificate lifetime for `role`. A token's terms can override it.
    pub fn lifetime_of(&self, role: Role) -> Lifetime {
        let of_operators = self.life_cycle.as_ref().and_then(|state| state.operator_lifetime);
        of_operators.filter(|_| role == Role::Client).unwrap_or_else(|| self.settings.lifetime_of(role))
    }

    /// Returns the upper bound on the lifetime of the cluster's leaf certificates. The bound still holds
    /// after the settings were shortened.
    pub fn longest_lifetime(&self) -> Lifetime {
        let now = self.lifetime_of(Role::Client).max(self.lifetime_of(Role::Worker));
        self.life_cycle.as_ref().map_or(now, |state| state.longest_lifetime.max(now))
    }

    /// Returns the longest leaf lifetime that issuers are planned for. After the issuer lifetime was shortened, earlier and
    /// longer leaf lifetimes no longer count.
    pub fn signed_lifetime(&self) -> Lifetime {
        self.longest_lifetime()
            .min(Lifetime::from_secs(self.settings.issuer_lifetime.secs() / ISSUER_OVER_LEAF))
    }

    /// Returns the time at which to replace an issuer for nodes that expires at `not_after`: two leaf lifetimes earlier.
    pub fn issuer_due(&self, not_after: UnixTime) -> UnixTime {
        UnixTime::from_secs(not_after.secs() - 2 * i64::from(self.signed_lifetime().secs()))
    }

    /// Returns the key type of new issuers; `None` if each inherits the key type of the issuer that it replaces.
    pub fn key_type(&self) -> Option<KeyType> {
        self.life_cycle.as_ref().and_then(|state| state.key_type)
    }

    /// Returns [`LifeCycleState::salts`].
    pub fn salts(&self) -> &[Sha256] {
        self.life_cycle.as_ref().map_or(&[], |state| &state.salts)
    }

    /// Plans the certificate of a node at `at`.
    pub(crate) fn plan(
        &self,
        identity: SpiffeId,
        public_key: PublicKey,
        sans: Vec<San>,
        terms: &Terms,
        at: UnixTime,
    ) -> LeafPlan {
        let lifetime = terms.leaf_lifetime.unwrap_or_else(|| self.lifetime_of(identity.role));
        LeafPlan { identity, public_key, sans, validity: Validity::starting(at, lifetime) }
    }
}

/// A correction that set the cluster's time back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x6a, fixed(from, to))]
pub struct TimeCorrection {
    pub from: UnixTime,
    pub to: UnixTime,
    /// The number of the correction's entry in the audit log.
    pub audit: u64,
}

/// The value of a row that holds only a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x55, events(at))]
pub struct Since {
    pub at: UnixTime,
}

/// The value of a row that holds only a deadline. Encoded like [`Since`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x55, fixed(at))]
pub struct Until {
    pub(crate) at: UnixTime,
}
