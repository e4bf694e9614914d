//! Unfinished work of operators and certificate owners, for the status and the metrics.

use std::collections::BTreeSet;

use certus_pki::{Lifetime, UnixTime};
use certus_subjects::apps::{self, AccountId, ServiceCert, ServiceHolder, WorkloadRule};
use certus_subjects::nodes::Holder;
use certus_subjects::store::{StoreError, View};
use certus_subjects::suspensions::{self, Credential, Permit};
use certus_subjects::{roots, rules};

use super::finishing::{Usage, each_waited_for};
use super::standing::{Acceptance, RenewReason, Standings};

/// The unfinished parts of the life cycle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outstanding {
    /// The time at which the root rotation is due to finish, if a rotation is unfinished.
    pub finish_at: Option<UnixTime>,
    /// The name of each certificate that this rotation waits for, sorted.
    pub finish_waits_for: Vec<String>,
    /// The certificates that ACME accounts have not renewed in time or that are no longer trusted. Earliest expiry first,
    /// and the expired ones last.
    pub overdue_services: Vec<Holder>,
    /// The names of the ACME and manually issued certificates that are no longer trusted and have no successor.
    pub refused_services: Vec<String>,
    /// The names of the manually issued certificates that outlive the external root CA's signature in their chain.
    pub outdated_chains: Vec<String>,
    /// The accounts that wait for a confirmation.
    pub suspended_accounts: Vec<AccountId>,
    /// The certificates that a person must renew: they expire soon, or their issuer no longer signs. Ordered as above.
    pub due_by_hand: Vec<ServiceCert>,
    /// The expired, never replaced certificates of `overdue_services` and `due_by_hand` with a SAN that no valid one has.
    /// Latest expiry first.
    pub expired_services: Vec<ServiceCert>,
    /// The workload rules that wait for a confirmation.
    pub suspended_rules: Vec<WorkloadRule>,
    /// The join rules that wait for a confirmation.
    pub suspended_admission_rules: Vec<certus_pki::NodeId>,
}

/// How long an application's expired certificate is still reported: an alert must not end when the outage begins.
const COUNTS_AFTER_EXPIRY: Lifetime = Lifetime::from_days(7);

/// Returns the unfinished work at `now`.
pub fn outstanding(view: &dyn View, usage: &Usage, now: UnixTime) -> Result<Outstanding, StoreError> {
    Outstanding::without_certs(view, now)?.with_certs(view, usage, now)
}

impl Outstanding {
    /// Returns the part that needs no application's certificate: the rotation, and the suspended credentials.
    pub fn without_certs(view: &dyn View, now: UnixTime) -> Result<Outstanding, StoreError> {
        let rotation = roots::root_rotation(view)?.filter(|rotation| rotation.replaced.is_some());
        let mut found =
            Outstanding { finish_at: rotation.map(|rotation| rotation.finish_at), ..Outstanding::default() };
        found.suspended_rules = apps::workload_rules(view, None)?;
        found.suspended_rules.retain(|rule| rule.suspended_at.is_some());
        let rules = rules::admission_rules(view)?.into_iter();
        found.suspended_admission_rules =
            rules.filter(|rule| rule.suspended_at.is_some()).map(|record| record.rule.name).collect();
        for account in apps::suspended_accounts(view)? {
            if suspensions::permits(view, Credential::Account(account), now)? != Permit::Ended {
                found.suspended_accounts.push(account);
            }
        }
        Ok(found)
    }

    /// Adds the certificates. During a rotation, that reads every valid one.
    pub fn with_certs(
        mut self,
        view: &dyn View,
        usage: &Usage,
        now: UnixTime,
    ) -> Result<Outstanding, StoreError> {
        if self.finish_at.is_some() {
            let names = each_waited_for(view, usage, now)?.map(|holder| Ok(holder?.name()));
            self.finish_waits_for = names.collect::<Result<_, StoreError>>()?;
            self.finish_waits_for.sort_unstable();
        }
        let standings = Standings::read(view, now)?;
        let permit = |account| suspensions::permits(view, Credential::Account(account), now);
        let certs = apps::possibly_due(view, now.minus(COUNTS_AFTER_EXPIRY), now, |issuer| {
            standings.is_in_order(issuer)
        })?;
        let (expired, valid) = certs.split_at(certs.partition_point(|cert| cert.not_after < now));
        // The status shows only the start of each list, and a week of expired certificates must not hide the next expiry.
        for cert in valid.iter().chain(expired) {
            let is_expected = match cert.holder {
                ServiceHolder::Account { account, .. } => {
                    cert.replaced_by.is_none() && permit(account)? != Permit::Ended
                }
                ServiceHolder::Manual { .. } if cert.is_temporary() && cert.not_after < now => false,
                ServiceHolder::Manual { .. } => !apps::has_successor(view, cert)?,
                // Workers and managers report their own failures, and most pods are gone.
                _ => false,
            };
            if !is_expected {
                continue;
            }
            let holder = Holder::Service(cert.clone());
            let standing = standings.of(&holder)?;
            if standing.acceptance == Acceptance::Untrusted && cert.is_live(now) {
                self.refused_services.push(holder.name());
            }
            if matches!(cert.holder, ServiceHolder::Manual { .. })
                && standing.renew_now == Some(RenewReason::Requested)
            {
                self.outdated_chains.push(holder.name());
            }
            // No CRL can list this certificate's revocation, and only a person can replace the certificate.
            let is_stranded = standing.issuer_retires && matches!(cert.holder, ServiceHolder::Manual { .. });
            if cert.warns_at() < now || standing.acceptance == Acceptance::Untrusted || is_stranded {
                match cert.holder {
                    ServiceHolder::Manual { .. } => self.due_by_hand.push(cert.clone()),
                    _ => self.overdue_services.push(holder),
                }
            }
            self.expired_services
                .extend((cert.not_after < now && cert.replaced_by.is_none()).then(|| cert.clone()));
        }
        if !self.expired_services.is_empty() {
            // An ACME client that was reinstalled has another account.
            let others = apps::with_any_name(
                view,
                self.expired_services.iter().flat_map(ServiceCert::all_names),
                now,
            )?;
            let served: BTreeSet<String> = others.iter().flat_map(ServiceCert::all_names).collect();
            self.expired_services.retain(|cert| cert.all_names().any(|name| !served.contains(&name)));
            self.expired_services.reverse();
        }
        Ok(self)
    }
}
