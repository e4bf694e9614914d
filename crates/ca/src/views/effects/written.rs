//! Finds the certificate owners and credentials that commands can have affected, so that a small change reads little.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{SpiffeId, TokenId};
use certus_subjects::apps::{self, ACCOUNTS, SERVICE_CERTS, SUSPENDED_ACCOUNTS, WORKLOAD_RULES};
use certus_subjects::format::Document;
use certus_subjects::nodes::{self, CERTS, Holder, NODES};
use certus_subjects::roots::{self, ADOPTED_CERTS};
use certus_subjects::rules::{self, ADMISSION_RULES};
use certus_subjects::store::StoreError;
use certus_subjects::tables::Rows;
use certus_subjects::tokens::SERVICE_TOKENS;

use super::Comparison;

impl Comparison<'_> {
    /// Returns the certificate owners whose rows the commands have written, or the rows of the credential by which they
    /// renew. They have their state before the commands.
    pub(super) fn written_holders(&self) -> Result<Vec<Holder>, StoreError> {
        let (before, now) = (self.before, self.now);
        let mut nodes: BTreeSet<SpiffeId> =
            self.written(NODES)?.into_iter().map(|node| node.identity).collect();
        nodes.extend(self.written(CERTS)?.into_iter().map(|cert| cert.node));
        nodes.extend(self.confirmed_admins()?);
        if self.after.has_written(ADMISSION_RULES.span()) {
            nodes.extend(rules::admitted(before)?.into_iter().map(|(node, _)| node.identity));
        }

        let mut certs = apps::ordered_with(before, &self.written_tokens(), now)?;
        // The key of a workload rule begins with the workload and a slash.
        let rules = self.written_keys(WORKLOAD_RULES);
        let workloads = rules.iter().filter_map(|key| str::from_utf8(key).ok()?.split_once('/'));
        if !rules.is_empty() {
            certs.extend(apps::with_any_name(
                before,
                workloads.map(|(id, _)| format!("workload/{id}")),
                now,
            )?);
        }
        for cert in self.written(SERVICE_CERTS)? {
            certs.extend(apps::service_cert(before, &cert.cert)?);
        }

        let certs = BTreeMap::from_iter(certs.into_iter().map(|cert| (cert.cert, cert)));
        let mut holders = Vec::from_iter(certs.into_values().map(Holder::Service));
        for node in nodes {
            holders.extend(nodes::node_holder(before, &node)?);
        }
        for cert in self.written(ADOPTED_CERTS)? {
            holders.extend(roots::adopted_cert(before, &cert.cert)?.map(Holder::Adopted));
        }
        Ok(holders)
    }

    /// Returns the former values of what the commands have written to `rows` or deleted.
    pub(super) fn former_values<K, V: Document>(&self, rows: Rows<K, V>) -> Result<Vec<V>, StoreError> {
        self.after.written(rows.span()).filter_map(|(row, _)| row.get(self.before).transpose()).collect()
    }

    /// Returns the tokens for ACME whose rows, or whose accounts' rows, the commands have written.
    pub(super) fn written_tokens(&self) -> BTreeSet<TokenId> {
        // The key of an account begins with its token.
        let keys = [
            self.written_keys(SERVICE_TOKENS),
            self.written_keys(ACCOUNTS),
            self.written_keys(SUSPENDED_ACCOUNTS),
        ];
        keys.iter().flatten().filter_map(|key| key.first_chunk().copied().map(TokenId::from_bytes)).collect()
    }

    /// Returns the keys that the commands have written to `rows` or deleted, without their prefix.
    fn written_keys<K, V>(&self, rows: Rows<K, V>) -> Vec<Vec<u8>> {
        self.after.written(rows.span()).map(|(row, _)| row.suffix().to_vec()).collect()
    }
}
