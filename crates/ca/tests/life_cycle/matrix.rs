//! What each event means for each kind of holder, as data. It uses nothing of `certus_ca`.

use certus_pki::Lifetime;

/// The kinds of holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Worker,
    Pod,
    Operator,
    Manager,
    JoiningManager,
    Service,
    PodCertificate,
    ManagerPort,
    Program,
    Workload,
    Manual,
    Adopted,
    /// A worker that an admission rule has admitted.
    RuleWorker,
    RulePod,
    RuleOperator,
}

/// What an event does to a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cell {
    /// It stays valid.
    Stays,
    /// It stays valid, and presents another chain for the same certificate.
    Follows,
    /// It stays valid, and is asked to renew.
    Renews,
    /// It stays valid below the former root, and the rotation waits for it.
    Waits,
    /// It stays, and the command names it with a remedy.
    Listed,
    /// It is refused until it has renewed.
    Refused,
    Revoked,
    /// It is revoked, and its subject may join again.
    Released,
}

/// What gives a holder its next certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// Its recorded certificate, until so long after its expiry.
    Within(Lifetime),
    /// As `Within`, with a token of its subject, while its admission rule is open.
    ByRule(Lifetime),
    /// Its recorded certificate, at any time.
    ByRecord,
    /// It enlists, while its token has not expired.
    Enlists,
    ByAccount,
    /// Its worker asks, while that worker and its rule, if it has one, are in force.
    ByParent,
    /// A manager or an admin asks on its behalf.
    Always,
    Never,
}

/// When the managers forget a node, which frees its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forgotten {
    Never,
    /// As the terms of its token say, unless it was revoked.
    ByTerms,
    /// So long after its expiry, also if it was revoked.
    After(Lifetime),
    /// At its expiry, unless a revocation blocks its subject.
    UnlessBlocked,
    /// When its token expires.
    WithToken,
}

/// The verifiers that accept a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verifiers {
    All,
    Nodes,
    /// Programs with a file of roots and the revocation lists.
    Foreign,
}

/// The outcomes for one kind. A holder below a distrusted issuer is refused, whatever its kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    /// The manager that signed its certificate is removed by plan.
    pub(crate) manager_removed: Cell,
    pub(crate) root_replaced: Cell,
    /// The reporter is exempt.
    pub(crate) manager_compromised: Cell,
    /// For a holder that the operator admitted.
    pub(crate) operator_compromised: Cell,
    pub(crate) root_compromised: Cell,
    /// Also a recovery. The manager that remains is exempt.
    pub(crate) restored: Cell,
    pub(crate) renewal: Renewal,
    pub(crate) forgotten: Forgotten,
    pub(crate) verifiers: Verifiers,
}

impl Kind {
    /// The kind of the same holder if a token had admitted it.
    pub(crate) fn plain(self) -> Kind {
        match self {
            Kind::RuleWorker => Kind::Worker,
            Kind::RulePod => Kind::Pod,
            Kind::RuleOperator => Kind::Operator,
            other => other,
        }
    }

    pub(crate) fn is_by_rule(self) -> bool {
        self != self.plain()
    }

    #[rustfmt::skip]
    pub(crate) fn row(self) -> Row {
        use Cell::{Follows, Listed, Refused, Released, Renews, Revoked, Stays, Waits};
        use Forgotten::{After, ByTerms, Never, UnlessBlocked, WithToken};
        use Renewal::{Always, ByAccount, ByParent, ByRecord, ByRule, Enlists, Within};
        use Verifiers::{All, Foreign, Nodes};
        let days = Lifetime::from_days;
        let (cells, renewal, forgotten, verifiers) = match self {
            //                        manager root     compromised:               restored
            //                        removed replaced manager  operator root
            Kind::Worker =>         ([Renews, Follows, Listed,  Listed,  Follows, Stays],   Within(days(30)), ByTerms,        All),
            Kind::Pod =>            ([Renews, Follows, Listed,  Listed,  Follows, Stays],   Within(days(30)), After(days(1)), All),
            Kind::Operator =>       ([Renews, Follows, Revoked, Revoked, Follows, Stays],   Within(days(0)),  Never,          All),
            Kind::Manager =>        ([Renews, Follows, Listed,  Listed,  Follows, Revoked], ByRecord,         Never,          All),
            Kind::JoiningManager => ([Stays,  Follows, Revoked, Revoked, Revoked, Revoked], Enlists,          WithToken,      All),
            Kind::Service =>        ([Renews, Waits,   Stays,   Stays,   Refused, Stays],   ByAccount,        Never,          Foreign),
            Kind::PodCertificate => ([Stays,  Waits,   Listed,  Stays,   Refused, Stays],   Always,           Never,          Foreign),
            Kind::ManagerPort =>    ([Stays,  Renews,  Stays,   Stays,   Refused, Stays],   Always,           Never,          Foreign),
            Kind::Program =>        ([Renews, Waits,   Listed,  Stays,   Refused, Stays],   ByParent,         Never,          Foreign),
            Kind::Workload =>       ([Renews, Waits,   Listed,  Stays,   Refused, Stays],   ByParent,         Never,          All),
            Kind::Manual =>         ([Stays,  Waits,   Listed,  Listed,  Refused, Stays],   Always,           Never,          Foreign),
            Kind::Adopted =>        ([Stays,  Stays,   Stays,   Stays,   Stays,   Stays],   Renewal::Never,   Never,          Nodes),
            Kind::RuleWorker =>     ([Renews, Follows, Listed,  Listed,  Follows, Stays],   ByRule(days(30)), UnlessBlocked,  All),
            Kind::RulePod =>        ([Renews, Follows, Listed,  Listed,  Follows, Stays],   ByRule(days(30)), After(days(0)), All),
            Kind::RuleOperator =>   ([Renews, Follows, Released, Released, Follows, Stays], ByRule(days(0)),  UnlessBlocked,  All),
        };
        let [manager_removed, root_replaced, manager_compromised, operator_compromised, root_compromised, restored] = cells;
        Row {
            manager_removed, root_replaced, manager_compromised, operator_compromised, root_compromised, restored,
            renewal, forgotten, verifiers,
        }
    }
}

/// The events. Each first does what it needs: `Undo` begins a rotation if none is unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    JoinManager,
    RemoveManager,
    CompromiseManager,
    /// The keys of a manager that was removed by plan are stolen.
    CompromiseRemoved,
    Rotate,
    Finish,
    ForceFinish,
    Undo,
    CompromiseRoot,
    RootOffline,
    /// A company signs the root. The seed chooses its path length, and whether it expires during the run.
    SignRoot,
    /// A rotation begins below a company, and waits for its signature.
    AwaitSignature,
    /// That rotation is finished without an answer. The path length decides whether chains still lead to the company.
    FinishUnsigned,
    ExpireSignature,
    RemoveSignature,
    /// Revokes a holder of each kind.
    Revoke,
    /// Revokes all holders of a token of each kind, of an account, and of a rule. Removes admission rules.
    RevokeAll,
    RemoveOperator,
    LowerOperator,
    CompromiseOperator,
    ChangeTerms,
    /// Everything is off for 55 days.
    Outage,
    /// 31 days pass, and with them the deadlines of tokens and rotations.
    Month,
    Restore,
    Recover,
}

impl Event {
    pub(crate) const ALL: [Event; 25] = [
        Event::JoinManager,
        Event::RemoveManager,
        Event::CompromiseManager,
        Event::CompromiseRemoved,
        Event::Rotate,
        Event::Finish,
        Event::ForceFinish,
        Event::Undo,
        Event::CompromiseRoot,
        Event::RootOffline,
        Event::SignRoot,
        Event::AwaitSignature,
        Event::FinishUnsigned,
        Event::ExpireSignature,
        Event::RemoveSignature,
        Event::Revoke,
        Event::RevokeAll,
        Event::RemoveOperator,
        Event::LowerOperator,
        Event::CompromiseOperator,
        Event::ChangeTerms,
        Event::Outage,
        Event::Month,
        Event::Restore,
        Event::Recover,
    ];
}
