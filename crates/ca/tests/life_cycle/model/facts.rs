//! How each fact changes the reference model.

use std::collections::BTreeSet;

use certus_pki::{Grant, UnixTime};

use super::{Cert, CertNumber, Entry, Issuers, Model, Name, Record, Right, Status};
use crate::matrix::{Cell, Forgotten, Kind, Renewal, Row};

impl Model {
    /// A certificate was signed. It is not on record yet.
    pub(crate) fn sign(&mut self, cert: Cert) -> CertNumber {
        self.certs.push(cert);
        self.certs.len() - 1
    }

    /// A certificate is on record, and its holder uses it. A known holder keeps its credential, and
    /// needs its approvals no more.
    pub(crate) fn hold(&mut self, cert: CertNumber, credential: Option<Name>) {
        let Cert { holder, kind, issuer, .. } = self.certs[cert].clone();
        let admitted_by =
            self.record.holders.get(&holder).map_or(credential, |entry| entry.admitted_by.clone());
        let entry =
            Entry { kind, cert, admitted_by, is_revoked: false, is_released: false, is_forgotten: false };
        self.record.holders.insert(holder.clone(), entry);
        self.close(|approval| approval.names.as_ref() == Some(&holder));
        self.holding.insert(holder, cert);
        self.record.certs.insert(cert);
        if kind != Kind::Adopted {
            let unknown = Issuers { retiring_since: Some(self.now), ..Issuers::default() };
            self.record.issuers.entry(issuer).or_insert(unknown);
        }
    }

    /// A joining manager has become a member.
    pub(crate) fn enlist(&mut self, name: &str) {
        self.record.holders.get_mut(name).unwrap().kind = Kind::Manager;
        self.certs[self.holding[name]].kind = Kind::Manager;
        self.record.issuers.insert(name.to_owned(), Issuers::default());
    }

    pub(crate) fn revoke_cert(&mut self, cert: CertNumber) {
        if self.now <= self.certs[cert].not_after {
            self.record.revoked.insert(cert);
            self.revoked.insert(cert);
        }
    }

    /// Revokes the certificates of a holder that the managers know, and those that it has as a parent.
    pub(crate) fn revoke_certs(&mut self, name: &str) {
        for cert in self.record.certs.clone() {
            let has_parent = self.certs[cert].kind.row().renewal == Renewal::ByParent;
            if self.certs[cert].holder == name || (has_parent && self.requesters[&cert] == name) {
                self.revoke_cert(cert);
            }
        }
    }

    /// Revokes a holder. The tokens that name it close, and those of an operator.
    pub(crate) fn revoke(&mut self, name: &str) {
        self.revoke_certs(name);
        let entry = self.record.holders.get_mut(name).unwrap();
        let row = entry.kind.row();
        entry.is_revoked = matches!(
            row.renewal,
            Renewal::Within(_) | Renewal::ByRule(_) | Renewal::ByRecord | Renewal::Enlists
        );
        if entry.kind == Kind::Operator {
            self.lower(name, Grant::None);
        }
        self.close(|token| token.names.as_deref() == Some(name));
    }

    /// Revokes a holder for a reason that is not its own.
    fn release(&mut self, name: &str) {
        self.revoke(name);
        let entry = self.record.holders.get_mut(name).unwrap();
        entry.is_released = entry.kind.is_by_rule();
    }

    /// Ends a token, an account or a rule, and revokes what it admitted.
    pub(crate) fn revoke_all(&mut self, name: &str) {
        for holder in self.active(|model, entry| model.is_admitted_by(entry, name)) {
            self.release(&holder);
        }
        for (own, right) in &mut self.record.rights {
            if own == name || right.token.as_deref() == Some(name) {
                right.status = if right.until.is_some() { Status::Closed } else { Status::Revoked };
            }
        }
    }

    /// Asks the holders of a token to renew.
    pub(crate) fn request_renewal(&mut self, token: &str) {
        for holder in self.active(|model, entry| model.is_admitted_by(entry, token)) {
            self.record.requested.insert(self.record.holders[&holder].cert);
        }
    }

    /// An operator has another grant. Her tokens close if she could not create them now.
    pub(crate) fn lower(&mut self, operator: &str, grant: Grant) {
        self.close(|token| token.by == operator && token.needs > grant);
    }

    pub(crate) fn remove_manager(&mut self, name: &str) {
        self.revoke(name);
        self.record.issuers.get_mut(name).unwrap().retiring_since = Some(self.now);
    }

    /// Returns the holders that the command must list. Issuers that a restore has lost may be the thief's.
    pub(crate) fn compromise_manager(&mut self, name: &str, reporter: &str) -> Vec<Name> {
        self.revoke(name);
        for cert in self.certs.iter().filter(|cert| cert.kind != Kind::Adopted) {
            let issuers = self.record.issuers.entry(cert.issuer.clone()).or_default();
            if cert.issuer == name || issuers.listed_at.is_none() {
                issuers.is_distrusted = true;
                self.distrusted.insert(cert.issuer.clone());
            }
        }
        self.close(|_| true);
        self.suspend(|_| true);
        self.apply(|row| row.manager_compromised, |_, _| true, reporter)
    }

    /// A certificate is on record that its holder does not have.
    pub(crate) fn forge(&mut self, cert: CertNumber) {
        self.record.certs.insert(cert);
    }

    /// The reporter of a compromised manager keeps only the certificate that she uses.
    pub(crate) fn report(&mut self, reporter: &str) {
        for cert in self.record.certs.clone() {
            if self.certs[cert].holder == reporter && cert != self.holding[reporter] {
                self.revoke_cert(cert);
            }
        }
    }

    /// Also revokes the operators whom she may have admitted in a lost time. Returns the holders to be listed.
    pub(crate) fn report_operator(&mut self, name: &str, reporter: &str) -> Vec<Name> {
        for (operator, creators) in self.record.may_be_from.clone() {
            if creators.contains(name) && operator != reporter {
                self.revoke(&operator);
            }
        }
        self.compromise_operator(name)
    }

    /// Returns the holders that the command must list.
    fn compromise_operator(&mut self, name: &str) -> Vec<Name> {
        self.revoke(name);
        self.stolen.insert(name.to_owned());
        self.suspend(|account| account.by == name);
        let is_hers = |model: &Model, entry: &Entry| {
            entry.admitted_by.as_ref().is_some_and(|token| model.record.rights[token].by == name)
                || model.requesters.get(&entry.cert).is_some_and(|by| by == name)
        };
        self.apply(|row| row.operator_compromised, is_hers, name)
    }

    /// A thief has made an issuer with a stolen root. Nodes do not know it.
    pub(crate) fn forge_issuer(&mut self, name: &str) {
        self.distrusted.insert(name.to_owned());
        let issuers = Issuers { listed_at: Some(self.now), ..Issuers::default() };
        self.record.issuers.insert(name.to_owned(), issuers);
    }

    /// A new root signs. By plan, the former one stays trusted until `finish_at`; `None` if it is the first one, or
    /// if the former one was stolen.
    pub(crate) fn replace_root(&mut self, finish_at: Option<UnixTime>) {
        self.record.former = finish_at.map(|at| (self.record.signing, at));
        self.record.signing = self.parents.len();
        self.sign_issuers_again();
        self.record.roots.insert(self.record.signing);
        self.parents.push(self.record.former.map(|(root, _)| root));
        if finish_at.is_none() {
            self.close(|_| true);
            self.apply(|row| row.root_compromised, |_, _| true, "");
        }
    }

    pub(crate) fn undo(&mut self) {
        let undone = self.record.signing;
        self.record.signing = self.record.former.take().unwrap().0;
        self.record.undone.insert(undone);
        self.close(|token| token.pins == Some(undone));
        self.sign_issuers_again();
    }

    fn sign_issuers_again(&mut self) {
        self.record.signed_again = self.record.issuers.keys().cloned().collect();
        self.record.unsigned.clear();
    }

    /// Programs get a file with the roots that nodes trust.
    pub(crate) fn replace_files(&mut self) {
        let trusted = self.trusted();
        self.replaced_files.extend((0..self.parents.len()).filter(|root| !trusted.contains(root)));
    }

    /// The manager `keeper` goes on with the record of a backup, and with its certificate from then.
    pub(crate) fn go_back(&mut self, record: Record, keeper: &str, made_at: UnixTime) {
        self.holding.insert(keeper.to_owned(), record.holders[keeper].cert);
        let signed = self.signed_root();
        for cert in &mut self.certs {
            if cert.follows && self.record.issuers.contains_key(&cert.issuer) {
                cert.company_at = signed.map(|root| root.min(cert.root));
            }
        }
        self.record = record;
        for (name, token) in &self.record.rights {
            if name.contains("-client") && token.status == Status::Valid && Some(made_at) < token.until {
                self.record.with_lost_tokens.insert(token.by.clone());
            }
        }
    }

    /// An admin records a certificate after a restore. Nothing says which token has admitted a new operator.
    pub(crate) fn approve(&mut self, cert: CertNumber, is_below_signing_root: bool) {
        let Cert { holder, kind, issuer, .. } = &self.certs[cert];
        if !is_below_signing_root && !self.record.issuers.contains_key(issuer) {
            self.record.unsigned.insert(issuer.clone());
        }
        if *kind == Kind::Operator && !self.record.holders.contains_key(holder) {
            self.record.may_be_from.insert(holder.clone(), self.record.with_lost_tokens.clone());
        }
        self.hold(cert, None);
    }

    /// A restore, or a recovery, which keeps the tokens.
    pub(crate) fn begin_generation(&mut self, keeper: &str, is_restore: bool) {
        for name in self.active(|_, entry| entry.kind == Kind::Manager) {
            if name != keeper {
                self.remove_manager(&name);
            }
        }
        self.apply(|row| row.restored, |_, _| true, keeper);
        self.close(|_| is_restore);
    }

    /// An admin confirms what nodes have kept: each revocation until its expiry.
    pub(crate) fn confirm_kept(&mut self) {
        for name in self.stolen.clone() {
            let is_lost = |entry: &Entry| {
                let is_kept =
                    self.revoked.contains(&entry.cert) && self.now <= self.certs[entry.cert].not_after;
                is_kept && !self.record.revoked.contains(&entry.cert)
            };
            if self.record.holders.get(&name).is_some_and(is_lost) {
                self.compromise_operator(&name);
            }
        }
        self.revoked.clone().into_iter().for_each(|cert| self.revoke_cert(cert));
        for manager in &self.distrusted {
            self.record.issuers.entry(manager.clone()).or_default().is_distrusted = true;
        }
    }

    /// A manager signs the lists of its issuers.
    pub(crate) fn sign_lists(&mut self, manager: &str) {
        self.record.issuers.get_mut(manager).unwrap().listed_at = Some(self.now);
        let own = self.record.revoked.iter().filter(|cert| self.certs[**cert].issuer == manager);
        self.record.listed.extend(own);
    }

    /// The leader does what is due. In its first hour it forgets nobody.
    pub(crate) fn lead(&mut self, is_first_hour: bool, connected: &BTreeSet<Name>) {
        if self.record.former.is_some_and(|(_, due)| due <= self.now)
            && self.waited_for().is_empty()
            && self.held_root().is_none()
        {
            self.record.former = None;
        }
        for (name, entry) in self.record.holders.clone() {
            let token = entry.admitted_by.as_ref().map(|token| &self.record.rights[token]);
            let expires = self.certs[entry.cert].not_after;
            let due = match entry.kind.row().forgotten {
                Forgotten::After(after) => Some(expires.plus(after)),
                _ if entry.is_revoked && !entry.is_released => None,
                Forgotten::UnlessBlocked => Some(expires),
                Forgotten::ByTerms => {
                    token.and_then(|token| token.forget_after).map(|after| expires.plus(after))
                }
                Forgotten::WithToken => token.and_then(|token| token.until),
                Forgotten::Never => None,
            };
            if due.is_some_and(|due| due < self.now) && !is_first_hour && !connected.contains(&name) {
                self.revoke_certs(&name);
                self.record.holders.insert(name, Entry { is_forgotten: true, ..entry });
            }
        }
    }

    /// Applies a column of the matrix to the holders that match, apart from `exempt`. Returns those to be listed.
    fn apply(
        &mut self,
        column: fn(Row) -> Cell,
        matches: impl Fn(&Model, &Entry) -> bool,
        exempt: &str,
    ) -> Vec<Name> {
        let mut listed = Vec::new();
        for name in self.active(matches).into_iter().filter(|name| name != exempt) {
            let entry = &self.record.holders[&name];
            match column(entry.kind.row()) {
                Cell::Revoked => self.revoke(&name),
                Cell::Released => self.release(&name),
                Cell::Listed if self.status(entry).is_accepted() => listed.push(name),
                _ => {}
            }
        }
        listed
    }

    /// The holders that match, and are neither revoked nor forgotten.
    fn active(&self, matches: impl Fn(&Model, &Entry) -> bool) -> Vec<Name> {
        let holders =
            self.record.holders.iter().filter(|(_, entry)| !entry.is_revoked && !entry.is_forgotten);
        holders.filter(|(_, entry)| matches(self, entry)).map(|(name, _)| name.clone()).collect()
    }

    fn is_admitted_by(&self, entry: &Entry, name: &str) -> bool {
        let is_below = |own: &Name| self.record.rights[own].token.as_deref() == Some(name);
        entry.admitted_by.as_ref().is_some_and(|own| own == name || is_below(own))
    }

    /// Closes the tokens that match.
    fn close(&mut self, matches: impl Fn(&Right) -> bool) {
        let tokens = self.record.rights.values_mut().filter(|right| right.until.is_some());
        tokens.filter(|token| matches(token)).for_each(|token| token.status = Status::Closed);
    }

    /// Suspends the open accounts and rules that match.
    fn suspend(&mut self, matches: impl Fn(&Right) -> bool) {
        let open = self.record.rights.values_mut().filter(|right| right.status == Status::Valid);
        let accounts = open.filter(|right| right.until.is_none() && matches(right));
        accounts.for_each(|account| account.status = Status::Suspended);
    }
}
