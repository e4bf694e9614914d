//! What each party keeps on its disk, and so what an operator means by naming it. It reads no table.

use std::collections::BTreeMap;

use certus_ca::AccountId;
use certus_pki::{CertId, Reason, Role, TokenId};

use super::events::{NODES, node_name};

#[derive(Clone, Default)]
pub(super) struct Disks {
    nodes: BTreeMap<usize, Disk>,
    /// The certificates of each ACME client.
    accounts: BTreeMap<AccountId, Vec<CertId>>,
    /// The tokens made with `--replace`, each with its party.
    replacements: BTreeMap<TokenId, usize>,
}

/// The disk of a node since its last join.
#[derive(Clone)]
struct Disk {
    /// `None` if a rule has admitted it.
    token: Option<TokenId>,
    /// The oldest first.
    certs: Vec<CertId>,
}

impl Disks {
    pub(super) fn joined(&mut self, n: usize, token: Option<TokenId>, cert: CertId) {
        self.nodes.insert(n, Disk { token, certs: vec![cert] });
    }

    pub(super) fn renewed(&mut self, n: usize, cert: CertId) {
        self.nodes.entry(n).and_modify(|disk| disk.certs.push(cert));
    }

    pub(super) fn ordered(&mut self, account: AccountId, cert: CertId) {
        self.accounts.entry(account).or_default().push(cert);
    }

    pub(super) fn add_replacement(&mut self, token: TokenId, n: usize) {
        self.replacements.insert(token, n);
    }

    pub(super) fn is_replacement(&self, token: &TokenId) -> bool {
        self.replacements.contains_key(token)
    }

    /// Returns the names that a withdrawal of the party `n` covers: its id, its certificates and its tokens.
    pub(super) fn of_party(&self, n: usize) -> Vec<String> {
        let disk = self.nodes.get(&n);
        let replacements = self.replacements.iter().filter(|(_, own)| **own == n).map(|(token, _)| *token);
        let tokens = disk.and_then(|disk| disk.token).into_iter().chain(replacements);
        let certs = disk.into_iter().flat_map(|disk| &disk.certs).map(certificate);
        tokens
            .map(|token| format!("token {token}"))
            .chain(certs)
            .chain([format!("block {}", node_name(n))])
            .collect()
    }

    /// Returns the node that an operator means by `cert revoke` with the file or the serial of `cert`.
    pub(super) fn node_with(&self, cert: &CertId, reason: Reason) -> Option<usize> {
        let is_meant = |disk: &Disk| match reason {
            Reason::KeyCompromise => disk.certs.contains(cert),
            _ => disk.certs.last() == Some(cert),
        };
        self.nodes.iter().find(|(_, disk)| is_meant(disk)).map(|(n, _)| *n)
    }

    /// Returns the names that `cert revoke` with the file or the serial of `cert` covers.
    pub(super) fn of_certificate(&self, cert: &CertId, reason: Reason) -> Vec<String> {
        let mut names = self.node_with(cert, reason).map_or_else(Vec::new, |n| self.of_party(n));
        for (account, certs) in &self.accounts {
            if reason == Reason::KeyCompromise && certs.contains(cert) {
                names.extend(self.of_account(account));
            }
        }
        names.push(certificate(cert));
        names
    }

    /// Returns the names that the withdrawal of an ACME client covers.
    pub(super) fn of_account(&self, account: &AccountId) -> Vec<String> {
        let certs = self.accounts.get(account).into_iter().flatten().map(certificate);
        certs.chain([format!("account {account}"), format!("service_token {}", account.token)]).collect()
    }

    /// Returns the certificates that the removal of a rule ends: those of its operators, and with `--revoke` all.
    pub(super) fn of_rule(&self, number: usize, revoke: bool) -> Vec<String> {
        let is_ended = |n: usize| NODES[n].rule == Some(number) && (revoke || NODES[n].role == Role::Client);
        let disks = self.nodes.iter().filter(|(n, disk)| is_ended(**n) && disk.token.is_none());
        disks.flat_map(|(_, disk)| &disk.certs).map(certificate).collect()
    }
}

fn certificate(cert: &CertId) -> String {
    format!("certificate {}", cert.serial)
}
