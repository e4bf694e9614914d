//! Reports the effects on what obtains certificates: tokens, ACME accounts, and rules.

use certus_pki::UnixTime;
use certus_subjects::apps::{self, WORKLOAD_RULES};
use certus_subjects::nodes;
use certus_subjects::rules::{self, ADMISSION_RULES, AdmissionRule};
use certus_subjects::store::StoreError;
use certus_subjects::suspensions::{self, Credential, Permit, Suspendable};
use certus_subjects::tokens::{AnyToken, SERVICE_TOKENS, TOKENS};

use super::{Comparison, Suspects};
use crate::views::report::{Outcome, Subject};

impl Comparison<'_> {
    pub(super) fn tokens(&mut self) -> Result<(), StoreError> {
        let mut tokens: Vec<AnyToken> = self.written(TOKENS)?.into_iter().map(AnyToken::Node).collect();
        tokens.extend(self.written(SERVICE_TOKENS)?.into_iter().map(AnyToken::Service));
        for token in tokens {
            let credential = token.credential();
            let was_open = suspensions::permits(self.before, credential, self.now)? == Permit::Open;
            if was_open && suspensions::permits(self.after, credential, self.now)? != Permit::Open {
                match token {
                    AnyToken::Node(token) => {
                        self.report.add(Subject::Token, Outcome::Closed, token.token, token.created_at)
                    }
                    AnyToken::Service(token) => {
                        self.report.add(Subject::ServiceToken, Outcome::Closed, token.token, token.created_at)
                    }
                }
            }
        }
        Ok(())
    }

    /// Reports the effects on the credentials that obtain certificates repeatedly: ACME accounts, and rules. Unless the
    /// commands can concern any of them, reads only those whose rows they have written.
    pub(super) fn accounts_and_rules(
        &mut self,
        suspects: &Suspects,
        concerns_any: bool,
    ) -> Result<(), StoreError> {
        let (accounts, workload_rules, admission_rules) = match concerns_any {
            true => (
                apps::accounts(self.before)?,
                apps::workload_rules(self.before, None)?,
                rules::admission_rules(self.before)?,
            ),
            false => (
                apps::accounts_of(self.before, &self.written_tokens())?,
                self.former_values(WORKLOAD_RULES)?,
                self.former_values(ADMISSION_RULES)?,
            ),
        };
        let mut all = Vec::new();
        for account in accounts {
            let is_suspect = self.is_suspect_token(account.id.token, suspects)?;
            let kind = (Suspendable::Accounts, Subject::Account);
            all.push((
                kind,
                Credential::Account(account.id),
                account.id.to_string(),
                account.created_at,
                is_suspect,
            ));
        }
        for rule in workload_rules {
            let is_suspect = suspects.operators.contains(&rule.by)
                && nodes::grant_of(self.after, &rule.by)? < certus_pki::Grant::Operate;
            let kind = (Suspendable::WorkloadRules, Subject::Rule);
            all.push((kind, Credential::Rule(rule.id()), rule.to_string(), rule.allowed_at, is_suspect));
        }
        for record in admission_rules {
            let is_suspect = suspects.operators.contains(&record.by);
            let credential = Credential::Admission(AdmissionRule::id_of(&record.rule.name));
            let kind = (Suspendable::AdmissionRules, Subject::AdmissionRule);
            all.push((kind, credential, record.rule.name.to_string(), record.set_at, is_suspect));
        }
        for (kind, credential, name, created_at, is_suspect) in all {
            if !self.other_incidents(kind, credential, &name, suspects)?
                && let Some(outcome) = self.outcome_of(credential, created_at, is_suspect, suspects)?
            {
                self.report.add(kind.1, outcome, name, created_at);
            }
        }
        Ok(())
    }

    /// Returns the outcome for an account or a rule. `is_suspect` is true if its creator is among `suspects`.
    fn outcome_of(
        &self,
        credential: Credential,
        created_at: UnixTime,
        is_suspect: bool,
        suspects: &Suspects,
    ) -> Result<Option<Outcome>, StoreError> {
        let was = suspensions::permits(self.before, credential, self.now)?;
        let is_later = suspects.since.is_some_and(|since| created_at >= since);
        let has_new_incident = suspects.is_compromise
            && suspensions::open_incidents(self.after, credential)?
                != suspensions::open_incidents(self.before, credential)?;
        let is_left_out = matches!(credential, Credential::Rule(_))
            && suspects
                .confirmed
                .as_ref()
                .is_some_and(|confirmed| confirmed.kind == Suspendable::WorkloadRules);
        Ok(match (was, suspensions::permits(self.after, credential, self.now)?) {
            (Permit::Ended, _) => None,
            (_, Permit::Ended) => Some(Outcome::Revoked),
            (Permit::Suspended { .. }, Permit::Open) => Some(Outcome::Confirmed),
            (_, Permit::Suspended { .. })
                if was == Permit::Open || suspects.since.is_some() || has_new_incident || is_left_out =>
            {
                Some(Outcome::Suspended)
            }
            (_, Permit::Open) if is_later || is_suspect => Some(Outcome::Listed),
            _ => None,
        })
    }
}
