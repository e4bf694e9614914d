//! The admission rules of a manager, and the keys that verify their tokens.
//!
//! The unverified `iss` of a token only selects rules; it is never called.

mod judge;
mod redeem;
mod refusal;
mod review;
pub mod service_accounts;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use certus_ca::{AdmissionRule, Candidate};
use certus_pki::jwt::{JwtKeyError, JwtKeys};
use certus_sources::oidc::Issuer;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::keys::ManagerDir;
use crate::state::replicated_state::{ReplicatedState, StateError};
use crate::throttle::rate_limit::RateLimit;
pub use judge::{Judgement, Proof};
use service_accounts::ServiceAccounts;

/// The keys of the issuers, and the service accounts in this manager's options.
pub struct Admission {
    state: Arc<ReplicatedState>,
    /// By the URL and the roots of each issuer.
    issuers: Mutex<HashMap<(String, Option<String>), Issuer>>,
    /// The fixed keys of rules, by their text.
    fixed_keys: Mutex<BTreeMap<String, Arc<JwtKeys>>>,
    pub pods: OnceLock<ServiceAccounts>,
    dir: ManagerDir,
    /// Bound the requests to token endpoints, for each network and for all.
    code_rate: RateLimit,
    redeeming: Semaphore,
}

impl Admission {
    pub fn new(state: Arc<ReplicatedState>, dir: ManagerDir) -> Admission {
        Admission {
            state,
            issuers: Mutex::default(),
            fixed_keys: Mutex::default(),
            pods: OnceLock::new(),
            dir,
            code_rate: RateLimit::default(),
            redeeming: Semaphore::new(redeem::AT_ONCE),
        }
    }

    /// Returns the rules on record, then those in this manager's options.
    pub fn candidates(&self) -> Result<Vec<Candidate>, StateError> {
        Ok(self.candidates_of(self.state.read(|view| certus_ca::admission_rules(view))?))
    }

    /// Like [`candidates`](Self::candidates), for `records` that the caller has read together with other rows.
    pub fn candidates_of(&self, records: Vec<certus_ca::RuleRecord>) -> Vec<Candidate> {
        let recorded = records.into_iter().map(|record| Candidate {
            rule: record.rule,
            version: Some(record.version),
            suspended_at: record.suspended_at,
        });
        let all: Vec<Candidate> =
            recorded.chain(self.pods.get().into_iter().flat_map(ServiceAccounts::candidates)).collect();
        let mut issuers = self.issuers.lock();
        if issuers.len() > all.len() {
            issuers.retain(|(url, roots), _| {
                all.iter().any(|one| one.rule.issuer.as_str() == url && one.rule.roots == *roots)
            });
        }
        let mut fixed_keys = self.fixed_keys.lock();
        if fixed_keys.len() > all.len() {
            fixed_keys.clear();
        }
        all
    }

    /// Returns the fixed keys of a rule, and parses each text once.
    fn fixed_keys(&self, text: &str) -> Result<Arc<JwtKeys>, JwtKeyError> {
        if let Some(known) = self.fixed_keys.lock().get(text) {
            return Ok(known.clone());
        }
        let keys = Arc::new(JwtKeys::read(text, None)?);
        self.fixed_keys.lock().insert(text.to_owned(), keys.clone());
        Ok(keys)
    }

    /// Returns the issuer of a rule without fixed keys.
    pub fn issuer(&self, rule: &AdmissionRule) -> Issuer {
        let new = || {
            Issuer::new(
                rule.issuer.as_str(),
                rule.roots.as_deref().unwrap_or_default(),
                self.state.clock.clone(),
            )
        };
        self.issuers
            .lock()
            .entry((rule.issuer.as_str().to_owned(), rule.roots.clone()))
            .or_insert_with(new)
            .clone()
    }
}
