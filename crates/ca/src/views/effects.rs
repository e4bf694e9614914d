//! Finds the effects of commands by comparing the state before and after them. No event has reporting code of its own.

mod adopted;
mod credentials;
mod leftovers;
mod people;
mod roots;
mod withdrawals;
mod written;

use std::collections::BTreeSet;

use certus_pki::{Role, SpiffeId, TokenId, UnixTime};
use certus_subjects::apps;
use certus_subjects::audit::AuditRecord;
use certus_subjects::checklist::{self, Task};
use certus_subjects::decision::{Refusal, separate_refusal};
use certus_subjects::format::Document;
use certus_subjects::issuers::{
    self, ISSUERS, IssuerPurpose, IssuerState, IssuerView, SERVICE_ISSUERS, UNRECORDED_DISTRUSTED,
};
use certus_subjects::journal;
use certus_subjects::managers::MANAGERS;
use certus_subjects::nodes::{self, Holder, HolderKind, NODES, REVOKED};
use certus_subjects::roots::{ADOPTED_CA, ROOT_ROTATION, ROOT_SIGNATURES, ROOTS};
use certus_subjects::rules;
use certus_subjects::store::{StoreError, View};
use certus_subjects::suspensions::{Credential, Suspendable};
use certus_subjects::tables::{Overlay, Rows, decode};
use certus_subjects::tokens::{AnyToken, Selection};

use super::report::{Effects, Outcome, Report, Subject};
use super::standing::{Acceptance, Standing, Standings};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::decide::execute;
use withdrawals::Confirmed;

struct Comparison<'a> {
    before: &'a dyn View,
    after: &'a Overlay<'a>,
    now: UnixTime,
    report: Report,
}

/// The criteria for the certificate owners that an attacker or a removed operator may have enrolled. They remain valid.
#[derive(Default)]
struct Suspects {
    /// Owners that were enrolled at this time or later are suspect.
    since: Option<UnixTime>,
    /// Owners that these operators enrolled are suspect.
    operators: BTreeSet<SpiffeId>,
    /// True if a manager's keys may have leaked.
    has_manager: bool,
    /// True if the keys of `operators` may have leaked.
    is_compromise: bool,
    /// The nodes that a join rule enrolled while a compromised operator was its last author.
    admitted: BTreeSet<SpiffeId>,
    /// The confirmation among the commands.
    confirmed: Option<Confirmed>,
}

impl Suspects {
    /// Returns true if the attacker may have made this change.
    fn includes(&self, record: &AuditRecord) -> bool {
        self.since.is_some_and(|since| record.at >= since)
            || record.by.as_ref().is_some_and(|by| self.operators.contains(by))
    }
}

impl Comparison<'_> {
    fn compare(&mut self, commands: &[Command]) -> Result<(), StoreError> {
        let suspects = self.suspects(commands)?;
        let directed = commands.iter().find_map(|command| match command {
            Command::LifeCycle(LifeCycleCommand::RenewAll { selection, .. }) => Some(*selection),
            _ => None,
        });
        let after = self.after;
        let concerns_all = suspects.since.is_some()
            || after.has_written(ISSUERS.span())
            || after.has_written(SERVICE_ISSUERS.span())
            || after.has_written(MANAGERS.span())
            || after.has_written(ROOTS.span())
            || after.has_written(ROOT_ROTATION.span())
            || after.has_written(ROOT_SIGNATURES.span())
            || after.has_written(ADOPTED_CA.span());
        let concerns_any = concerns_all || !suspects.operators.is_empty() || suspects.confirmed.is_some();
        let holders = match concerns_any || directed.is_some() {
            true => nodes::holders(self.before, self.now)?,
            false => self.written_holders()?,
        };
        self.holders(&holders, &suspects, directed, concerns_all)?;
        self.tokens()?;
        self.open_tokens_of_revoked()?;
        self.former_holders_of_revoked(commands)?;
        self.sources_of_revoked()?;
        if !concerns_all {
            self.nodes_with_revoked_names()?;
        }
        self.programs_of_revoked()?;
        self.lost_certificates_of_revoked(commands)?;
        self.blocks(&suspects)?;
        self.access_of_people(&suspects)?;
        self.changes_of_intruder(&suspects)?;
        self.accounts_and_rules(&suspects, concerns_any)?;
        self.authorities(&suspects, concerns_all)
    }

    fn suspects(&self, commands: &[Command]) -> Result<Suspects, StoreError> {
        let mut suspects = Suspects::default();
        for command in commands {
            match command {
                Command::RemoveManager { compromised: true, .. }
                | Command::LifeCycle(LifeCycleCommand::ReportCompromise { .. }) => {
                    suspects.since = Some(UnixTime::from_secs(i64::MIN));
                    suspects.has_manager = true;
                }
                Command::RotateRoot(rotate) => suspects.has_manager |= rotate.cross.is_none(),
                Command::LifeCycle(LifeCycleCommand::ReportOperator { node, .. }) => {
                    suspects.operators.insert(node.clone());
                    suspects.is_compromise = true;
                }
                _ => {}
            }
            if let Some(confirmed) = Confirmed::of(self.before, command)? {
                suspects.since = (confirmed.kind == Suspendable::Accounts).then_some(confirmed.since);
                suspects.confirmed = Some(confirmed);
            }
        }
        for node in self.written(NODES)? {
            let identity = node.identity;
            if identity.role == Role::Client
                && nodes::grant_of(self.after, &identity)? < nodes::grant_of(self.before, &identity)?
            {
                suspects.operators.insert(identity);
            }
        }
        for block in self.new_blocks()? {
            suspects.operators.extend(certus_subjects::blocks::blocked_clients(self.before, &block)?);
        }
        if suspects.is_compromise {
            suspects.admitted = self.admitted_by_rules_of(&suspects.operators)?;
        }
        Ok(suspects)
    }

    /// Returns the values that the commands have written to `rows`.
    fn written<K, V: Document>(&self, rows: Rows<K, V>) -> Result<Vec<V>, StoreError> {
        self.after.written(rows.span()).filter_map(|(row, value)| Some(decode(row.table, value?))).collect()
    }

    /// Returns the admins that were confirmed after a restore.
    fn confirmed_admins(&self) -> Result<Vec<SpiffeId>, StoreError> {
        let of = |view: &dyn View| {
            let hold = journal::last_restore(view)?.and_then(|restore| restore.hold);
            Ok::<_, StoreError>(hold.map(|hold| hold.confirmed).unwrap_or_default())
        };
        let before = of(self.before)?;
        Ok(of(self.after)?.into_iter().filter(|admin| !before.contains(admin)).collect())
    }

    fn holders(
        &mut self,
        holders: &[Holder],
        suspects: &Suspects,
        directed: Option<Selection>,
        concerns_all: bool,
    ) -> Result<(), StoreError> {
        let before = Standings::read(self.before, self.now)?;
        let after = Standings::read(self.after, self.now)?;
        let confirmed = self.confirmed_admins()?;
        let has_new_chains = self.after.has_written(ROOT_SIGNATURES.span());
        let has_new_roots = self.after.has_written(ROOTS.span());
        let is_about_roots = self.after.has_written(ROOT_ROTATION.span());
        let ends_adopted = certus_subjects::roots::adopted_ca(self.before)?.is_some()
            && certus_subjects::roots::adopted_ca(self.after)?.is_none();
        for holder in holders {
            let later = match holder {
                Holder::Node(kind, node) => {
                    nodes::node(self.after, &node.identity)?.map(|node| Holder::Node(*kind, node))
                }
                Holder::Service(cert) => apps::service_cert(self.after, &cert.cert)?.map(Holder::Service),
                Holder::Adopted(_) => None,
            };
            let later = later.as_ref().unwrap_or(holder);
            let was = before.of(holder)?;
            let is = after.of(later)?;
            let outcome = match (outcome_of_change(was, is), holder, later) {
                (Some(outcome), ..) => Some(outcome),
                (None, Holder::Node(_, was), Holder::Node(_, is))
                    if was.grant != is.grant || confirmed.contains(&is.identity) =>
                {
                    Some(Outcome::GrantChanged)
                }
                _ if directed.is_some_and(|selection| holder.is_selected(selection)) => Some(Outcome::Renews),
                (None, Holder::Node(..), _) if has_new_roots || has_new_chains => Some(Outcome::Follows),
                _ if is_about_roots && is.needs_former_root && is.acceptance == Acceptance::Accepted => {
                    Some(Outcome::BelowFormerRoot)
                }
                _ if is.acceptance == Acceptance::Untrusted => concerns_all.then_some(Outcome::Distrusted),
                // A more urgent reason to renew hides the request in the standing.
                (None, Holder::Service(before), Holder::Service(after))
                    if is.acceptance == Acceptance::Accepted
                        && before.renewal_requested_at != after.renewal_requested_at =>
                {
                    Some(Outcome::Renews)
                }
                // The application's certificate stays valid, but the application may lose the imported root.
                _ if ends_adopted && holder.kind() == HolderKind::Program => None,
                _ => concerns_all.then_some(Outcome::Unchanged),
            };
            let outcome = outcome.filter(|outcome| is_of_interest(holder, was, *outcome));
            let is_suspect = self.is_suspect(holder, suspects)?
                && (is.acceptance == Acceptance::Accepted
                    || (is.may_renew && matches!(holder, Holder::Node(..))));
            let subject = Subject::Holder(holder.kind());
            let outcome = outcome.filter(|outcome| !(is_suspect && *outcome == Outcome::Unchanged));
            for outcome in outcome.into_iter().chain(is_suspect.then_some(Outcome::Listed)) {
                self.report.add(subject, outcome, holder.name(), holder.since());
            }
        }
        Ok(())
    }

    fn is_suspect(&self, holder: &Holder, suspects: &Suspects) -> Result<bool, StoreError> {
        let is_later = suspects.since.is_some_and(|since| holder.since() >= since);
        Ok(match (holder.kind(), holder.credential()) {
            (HolderKind::Manual, _) => {
                is_later
                    || matches!(holder, Holder::Service(cert) if cert.holder.requester().is_some_and(|by| suspects.operators.contains(by)))
            }
            // After a compromise of a manager, only the reporter has a grant.
            (HolderKind::Operator, _) if suspects.since.is_some() => {
                is_later && matches!(holder, Holder::Node(_, node) if node.grant == certus_pki::Grant::None)
            }
            (HolderKind::PodCertificate | HolderKind::ManagerPort, _) => {
                is_later && holder.kind() == HolderKind::PodCertificate
            }
            (_, Some(Credential::Token(token) | Credential::ServiceToken(token))) => {
                is_later || self.is_suspect_token(token, suspects)?
            }
            (_, Some(Credential::Account(account))) => {
                is_later || self.is_suspect_token(account.token, suspects)?
            }
            // The first manager, and nodes that were approved after a restore. A manager can approve in any name.
            (kind, None | Some(Credential::Rule(_) | Credential::Admission(_))) => {
                (is_later && kind != HolderKind::Adopted) || self.has_suspect_rule(holder, suspects)?
            }
        })
    }

    /// Returns true if a compromised operator has set the join rule of `holder`.
    fn has_suspect_rule(&self, holder: &Holder, suspects: &Suspects) -> Result<bool, StoreError> {
        let (Holder::Node(_, node), true) = (holder, suspects.is_compromise) else { return Ok(false) };
        if suspects.admitted.contains(&node.identity) {
            return Ok(true);
        }
        let Some(name) = rules::admission(self.before, &node.identity)?.and_then(|admission| admission.rule)
        else {
            return Ok(false);
        };
        Ok(rules::admission_rule(self.before, &name)?
            .is_some_and(|rule| suspects.operators.contains(&rule.by)))
    }

    /// Returns true if one of the operators in `suspects` created `token`, and could not do so now.
    fn is_suspect_token(&self, token: TokenId, suspects: &Suspects) -> Result<bool, StoreError> {
        if suspects.operators.is_empty() {
            return Ok(false);
        }
        let Some(token) = AnyToken::read(self.before, &token)? else { return Ok(false) };
        Ok(suspects.operators.contains(token.by())
            && nodes::grant_of(self.after, token.by())? < token.needed_grant())
    }

    /// Reports the effects on issuers and revoked certificates, and what applications learn of them.
    fn authorities(&mut self, suspects: &Suspects, concerns_all: bool) -> Result<(), StoreError> {
        let before = issuers::all_issuers(self.before, self.now)?;
        let after = issuers::all_issuers(self.after, self.now)?;
        let mut verifiers = BTreeSet::new();
        for issuer in &after {
            let was = before.iter().find(|was| was.key_hash == issuer.key_hash).map(|was| was.state);
            let outcome = match (was, issuer.state) {
                (Some(IssuerState::Signing), IssuerState::Retiring { .. }) => Outcome::Retires,
                (Some(was), IssuerState::Distrusted) if was.is_trusted() => Outcome::Distrusted,
                (_, IssuerState::Retiring { .. })
                    if suspects.since.is_some_and(|since| issuer.added_at >= since) =>
                {
                    Outcome::Listed
                }
                _ => continue,
            };
            let keeps_others =
                after.iter().any(|other| other.manager == issuer.manager && other.state.is_trusted());
            let name = match &issuer.manager {
                Some(manager) if outcome == Outcome::Distrusted && keeps_others => match issuer.purpose {
                    IssuerPurpose::Nodes => format!("{} (for nodes)", manager.id),
                    IssuerPurpose::Services => format!("{} (for applications)", manager.id),
                },
                Some(manager) => manager.id.to_string(),
                None => issuer.key_hash.short(),
            };
            self.report.add(Subject::Issuer, outcome, name, issuer.added_at);
            match issuer.state {
                IssuerState::Retiring { until } => self.report.extend_until(Subject::Issuer, outcome, until),
                _ => verifiers.extend(self.after_distrust(Some(issuer))?),
            }
        }
        for unknown in self.written(UNRECORDED_DISTRUSTED)? {
            self.report.add(Subject::Issuer, Outcome::Distrusted, unknown.key_hash.short(), self.now);
            // A root's CRL can list only the issuer certificates that a worker has reported from its journal.
            if !issuers::issuer_certs(self.after, &unknown.key_hash, self.now)?.is_empty() {
                verifiers.extend(self.after_distrust(None)?);
            }
        }
        let ends_adopted = self.adopted_ca(suspects)?;
        for revocation in self.written(REVOKED)? {
            self.report.revoked(revocation.cert);
            if self.is_new_root_signature(&revocation.cert)? {
                continue;
            }
            self.report.add(
                Subject::Certificate,
                Outcome::Revoked,
                revocation.cert.serial,
                revocation.not_after,
            );
            let issuer = after.iter().find(|issuer| issuer.key_hash == revocation.cert.issuer);
            verifiers.extend(match issuer.map(|issuer| issuer.state) {
                Some(IssuerState::Signing) => Some(Outcome::Revoked),
                _ if issuer.is_some_and(|issuer| issuer.signs_lists) => Some(Outcome::Revoked),
                // The root's CRL invalidates a removed manager's own certificate.
                Some(IssuerState::Retiring { .. })
                    if nodes::cert(self.after, &revocation.cert)?
                        .is_some_and(|cert| cert.node.role == Role::Manager) =>
                {
                    let is_offline = certus_subjects::roots::signing_root(self.after)?
                        .is_some_and(|root| root.is_offline());
                    is_offline.then_some(Outcome::ManagerUnlisted)
                }
                Some(IssuerState::Distrusted) => checklist::open_tasks(self.after)?
                    .iter()
                    .any(|open| open.task == Task::SignList)
                    .then_some(Outcome::RootOffline),
                Some(IssuerState::Retired) => None,
                None if let Some(adopted) =
                    certus_subjects::roots::adopted_issuer(self.after, &revocation.cert.issuer)? =>
                {
                    Some(if adopted.key_sealed.is_empty() { Outcome::NoList } else { Outcome::Revoked })
                }
                None if certus_subjects::roots::adopted_cert(self.after, &revocation.cert)?.is_some() => {
                    Some(Outcome::NoList)
                }
                // The issuer's manager was removed, or a restore has lost the issuer.
                Some(IssuerState::Retiring { .. }) | None => {
                    let id = revocation.cert.issuer.prefix();
                    self.report.add(Subject::Verifier, Outcome::ListCannotGrow, id, self.now);
                    None
                }
            });
        }
        let has_other_roots = self.roots(suspects)?;
        // A compromised manager affects applications even if none of its issuers is known or still trusted.
        if verifiers.is_empty() && concerns_all && !ends_adopted && !has_other_roots && !suspects.has_manager
        {
            verifiers.insert(Outcome::Unchanged);
        }
        verifiers.into_iter().for_each(|outcome| self.report.note(Subject::Verifier, outcome));
        Ok(())
    }

    /// Returns the outcomes of distrusting `issuer`; `None` is an unrecorded issuer. A root's CRL lists a distrusted issuer
    /// only if the managers have the root's key.
    fn after_distrust(&self, issuer: Option<&IssuerView>) -> Result<Vec<Outcome>, StoreError> {
        let is_offline =
            certus_subjects::roots::signing_root(self.after)?.is_some_and(|root| root.is_offline());
        let mut outcomes = vec![if is_offline { Outcome::RootOffline } else { Outcome::Distrusted }];
        if issuer.map_or(Ok(false), |issuer| issuers::has_unlisted_chain(self.after, issuer))? {
            outcomes.push(Outcome::NeedsNewRoot);
        }
        if !issuers::former_roots(self.after, self.now)?.is_empty() {
            outcomes.push(Outcome::ReplacesFormerRoot);
        }
        Ok(outcomes)
    }
}

/// Returns the effects of `commands` at `now`, in their order, or the first refusal. Changes nothing.
pub fn preview(
    view: &dyn View,
    now: UnixTime,
    commands: &[Command],
) -> Result<Result<Effects, Refusal>, StoreError> {
    let mut after = Overlay::new(view);
    for command in commands {
        match separate_refusal(execute(&after, now, command, None, true))? {
            Ok((_, writes)) => after.write(writes),
            Err(refusal) => return Ok(Err(refusal)),
        }
    }
    let mut comparison = Comparison { before: view, after: &after, now, report: Report::default() };
    comparison.compare(commands)?;
    Ok(Ok(comparison.report.finish()))
}

/// Returns false for most outcomes of a certificate that has a successor. A manually issued certificate may still be in
/// use, because a person installs the successor.
fn is_of_interest(holder: &Holder, was: Standing, outcome: Outcome) -> bool {
    let is_replaced = matches!(holder, Holder::Service(cert) if cert.replaced_by.is_some());
    let may_be_in_use = holder.kind() == HolderKind::Manual && was.acceptance == Acceptance::Accepted;
    match outcome {
        Outcome::Revoked => true,
        Outcome::Distrusted | Outcome::BelowFormerRoot => !is_replaced || may_be_in_use,
        _ => !is_replaced,
    }
}

/// Returns the outcome for a certificate owner, if its standing has changed.
fn outcome_of_change(was: Standing, is: Standing) -> Option<Outcome> {
    match is.acceptance {
        Acceptance::Revoked(_) | Acceptance::Forgotten if was.acceptance != is.acceptance => {
            Some(Outcome::Revoked)
        }
        Acceptance::Untrusted if was.acceptance != is.acceptance => Some(Outcome::Distrusted),
        Acceptance::Accepted if was.may_renew && !is.may_renew => Some(Outcome::Suspended),
        Acceptance::Accepted if is.needs_former_root && !was.needs_former_root => {
            Some(Outcome::BelowFormerRoot)
        }
        Acceptance::Accepted if is.issuer_retires && !was.issuer_retires => Some(Outcome::Renews),
        Acceptance::Accepted if is.renew_now.is_some() && is.renew_now != was.renew_now => {
            Some(Outcome::Renews)
        }
        _ => None,
    }
}
