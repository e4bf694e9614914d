//! Reads the history, and derives its rows from audit records.

use certus_pki::{Feature, NodeId, Role, Sha256, SpiffeId, TokenId};

use super::{ENROLLED, Enrolment, PAST_CHANGES, PastChange, TENURES, Tenure, Topic};
use crate::audit::{AuditRecord, Event, LifeCycleEvent, ServiceEvent, each_change};
use crate::cluster::uses;
use crate::nodes::{NODES, NodeRecord};
use crate::rules::AdmissionRule;
use crate::store::{StoreError, View};
use crate::tables::{Key, Nul, Overlay, Slash, Span, Write};

/// What decisions need of the past.
pub struct History<'a>(Overlay<'a>);

impl<'a> History<'a> {
    /// Returns the history in `view`. Before the feature `safe-defaults` it has no rows, and is derived from the audit log.
    pub fn of(view: &'a dyn View) -> Result<History<'a>, StoreError> {
        let mut history = History(Overlay::new(view));
        if !uses(view, Feature::SafeDefaults)? {
            let mut noted = Ok(());
            each_change(view, |record| noted = noted.clone().and_then(|()| history.note(&record)))?;
            noted?;
        }
        Ok(history)
    }

    /// Returns the rows that were derived or noted.
    pub fn into_writes(self) -> Vec<Write> {
        self.0.into_writes()
    }

    /// Returns the tenures of an id, newest first.
    pub fn tenures(&self, node: &SpiffeId) -> Result<Vec<Tenure>, StoreError> {
        TENURES.under(Nul(node)).all(&self.0)
    }

    /// Returns the tenures of all ids, or of those with one role. Those of one id are adjacent, newest first.
    pub fn all_tenures(&self, role: Option<Role>) -> Result<Vec<Tenure>, StoreError> {
        role.map_or_else(|| TENURES.span(), |role| TENURES.under(Slash(role.as_str()))).all(&self.0)
    }

    /// Returns true if `token` has ever enrolled `node`.
    pub(crate) fn has_enrolled(&self, token: &TokenId, node: &SpiffeId) -> Result<bool, StoreError> {
        ENROLLED.at((token, node)).exists(&self.0)
    }

    /// Returns the present records of the ids that `token` has ever enrolled.
    pub fn enrolled_by(&self, token: &TokenId) -> Result<Vec<NodeRecord>, StoreError> {
        let mut nodes = Vec::new();
        for row in ENROLLED.under(token).keys(&self.0) {
            nodes.extend(NODES.raw(&row?.suffix()[token.as_bytes().len()..]).get(&self.0)?);
        }
        Ok(nodes)
    }

    /// Returns the changes of a topic, oldest first.
    pub fn changes(&self, topic: Topic<'_>) -> Result<Vec<PastChange>, StoreError> {
        let mut changes = topic.span().all(&self.0)?;
        changes.sort_by_key(|change| change.number);
        Ok(changes)
    }

    /// Returns the last change of one rule, token, account or node.
    pub fn last_change(&self, topic: Topic<'_>) -> Result<Option<PastChange>, StoreError> {
        topic.span().first(&self.0)
    }

    /// Returns the join rule by which a tenure began, as it was then.
    pub(crate) fn rule_of(&self, tenure: &Tenure) -> Result<Option<AdmissionRule>, StoreError> {
        let Enrolment::Rule { name: Some(name), version, .. } = &tenure.enrolment else { return Ok(None) };
        let change = PAST_CHANGES.at((Nul(Topic::Rule(name).name()), !version)).get(&self.0)?;
        Ok(match change.map(|change| change.event) {
            Some(Event::LifeCycle(LifeCycleEvent::RuleSet { rule })) => Some(rule),
            _ => None,
        })
    }

    /// Adds what decisions need of a change that was carried out.
    pub fn note(&mut self, record: &AuditRecord) -> Result<(), StoreError> {
        let AuditRecord { number, at, event, .. } = record;
        if let Some(topic) = Topic::of(event) {
            let place = if matches!(topic, Topic::Account(_) | Topic::Compromise(_)) { 0 } else { !number };
            let change = PastChange { number: *number, at: *at, event: event.clone() };
            self.0.put(PAST_CHANGES.at((Nul(topic.name()), place)), &change);
        }
        match event {
            Event::Joined { node, token, .. } => {
                self.0.mark(ENROLLED.at((token, node)));
                return self.enrol(record, node, Enrolment::Token(*token), false);
            }
            Event::LifeCycle(LifeCycleEvent::AdmittedByRule { node, rule, subject, is_renewal, .. }) => {
                let version = rule.as_ref().map_or(Ok(0), |name| self.version_of(name))?;
                let enrolment = Enrolment::Rule { name: rule.clone(), version, subject: subject.clone() };
                return self.enrol(record, node, enrolment, *is_renewal);
            }
            Event::Renewed { .. } => return Ok(()),
            Event::LifeCycle(LifeCycleEvent::Forgotten { node }) => {
                self.change_tenure(record, node, None, |tenure| tenure.forgotten_at = Some(*at))?
            }
            _ => {}
        }
        let Some(operator) = record.by.as_ref().filter(|by| by.role == Role::Client) else { return Ok(()) };
        self.change_tenure(record, operator, None, |tenure| tenure.acted_at = Some(*at))
    }

    fn version_of(&self, rule: &NodeId) -> Result<u64, StoreError> {
        Ok(self.last_change(Topic::Rule(rule))?.map_or(0, |change| change.number))
    }

    fn enrol(
        &mut self,
        record: &AuditRecord,
        node: &SpiffeId,
        enrolment: Enrolment,
        is_renewal: bool,
    ) -> Result<(), StoreError> {
        self.change_tenure(record, node, Some(enrolment), |tenure| {
            (tenure.number, tenure.enrolled_at) = (record.number, record.at);
            tenure.joined_at = if is_renewal { tenure.joined_at } else { Some(record.at) };
        })
    }

    /// Changes the newest tenure of `node`. Begins a new one if there is none, or if `enrolment` is by another rule or
    /// subject. A join token does not tell who uses it, so it always begins one.
    fn change_tenure(
        &mut self,
        record: &AuditRecord,
        node: &SpiffeId,
        enrolment: Option<Enrolment>,
        change: impl FnOnce(&mut Tenure),
    ) -> Result<(), StoreError> {
        let continues = |tenure: &Tenure| match &enrolment {
            Some(Enrolment::Token(_)) => false,
            Some(enrolment) => *enrolment == tenure.enrolment,
            None => true,
        };
        let newest = TENURES.under(Nul(node)).first(&self.0)?.filter(continues);
        let mut tenure = newest.unwrap_or_else(|| Tenure {
            node: node.clone(),
            enrolment: enrolment.unwrap_or(Enrolment::None),
            first_number: record.number,
            number: record.number,
            enrolled_at: record.at,
            joined_at: None,
            acted_at: None,
            forgotten_at: None,
        });
        change(&mut tenure);
        self.0.put(TENURES.at((Nul(node), !tenure.first_number)), &tenure);
        Ok(())
    }
}

impl<'a> Topic<'a> {
    fn of(event: &'a Event) -> Option<Topic<'a>> {
        let event = match event {
            Event::Service(ServiceEvent::AccountChanged { account }) => return Some(Topic::Account(account)),
            Event::LifeCycle(event) => event,
            _ => return None,
        };
        Some(match event {
            LifeCycleEvent::RuleSet { rule } => Topic::Rule(&rule.name),
            LifeCycleEvent::RuleRemoved { name, .. } => Topic::Rule(name),
            LifeCycleEvent::TermsChanged { token, .. }
            | LifeCycleEvent::TermsAndRangesChanged { token, .. } => Topic::Terms(token),
            LifeCycleEvent::BlockEnded { block } => Topic::BlockEnd(Some(&block.target)),
            LifeCycleEvent::ChainRecorded { .. } => Topic::RecordedChain,
            LifeCycleEvent::CompromiseReported { node } => Topic::Compromise(node),
            _ => return None,
        })
    }

    /// Returns the key, or the start of all keys. Part of the persisted format.
    fn name(self) -> String {
        match self {
            Topic::Rule(name) => format!("rule {name}"),
            Topic::AllRules => "rule ".to_owned(),
            Topic::Terms(token) => format!("terms {token}"),
            Topic::BlockEnd(None) => "block end ".to_owned(),
            Topic::BlockEnd(Some(target)) => format!("block end {}", Sha256::of(&target.encode())),
            Topic::RecordedChain => "recorded chain".to_owned(),
            Topic::Account(account) => format!("account {account}"),
            Topic::Compromise(node) => format!("compromise {}/{}", node.role, node.id),
        }
    }

    fn span(self) -> Span<PastChange> {
        match self {
            Topic::AllRules | Topic::BlockEnd(None) => PAST_CHANGES.under(self.name()),
            _ => PAST_CHANGES.under(Nul(self.name())),
        }
    }
}
