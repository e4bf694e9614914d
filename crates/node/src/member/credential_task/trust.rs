//! Puts changes of trust in force that a manager sends: bundles, and deltas between them.

use std::sync::Arc;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Bundle, Change, Delta, Root, TrustedRoots, error_code};
use certus_runtime::blocking;
use certus_tls::{CutRecord, PublishError};

use super::CredentialTask;

impl CredentialTask {
    /// Returns true if the watched manager may replace the trusted roots by these.
    fn may_replace_roots(&mut self, trusted: &TrustedRoots) -> bool {
        let current = self.publisher.current();
        let bundle = current.bundle();
        let now = (self.clock)();
        let may = bundle.may_replace_roots(trusted, self.manager.issuer.as_ref(), now);
        let is_older =
            !trusted.follow_from(bundle.roots(), now) && bundle.trusted_roots().have_replaced(&trusted.roots);
        if may && is_older {
            tracing::warn!(
                "the cluster was restored from a backup that is older than its root: trusting the previous root again"
            );
        }
        if !may {
            self.manager.is_rejected = true;
            self.enforced.send_modify(|enforced| enforced.rejected += 1);
            let why = foreign_roots(bundle, trusted);
            tracing::error!(code = %why.code, %why, hint = why.hint, "rejected other roots; keeping those in force");
            self.has_rejected_roots = true;
            self.state.send_modify(|state| _ = state.refused.count(why));
        }
        may
    }

    /// Records contact with a manager whose roots this node accepts.
    pub(super) fn record_agreement(&mut self) {
        if std::mem::take(&mut self.has_rejected_roots) {
            self.state.send_modify(|state| state.refused.accepted());
        }
        self.record_contact();
    }

    /// Records that the manager has sent all changes that the node lacked. Contact alone must admit no peer: the
    /// revocations follow the manager's first messages.
    pub(super) fn record_caught_up(&mut self) {
        if !self.has_rejected_roots && self.gate.check().is_err() {
            self.gate.open();
            self.state.send_modify(|state| state.closed = None);
            tracing::info!("a manager answered: accepting peers again");
        }
        self.state.send_if_modified(|state| std::mem::take(&mut state.is_held));
    }

    /// Applies a complete bundle. Its cluster must be the one in force, and its roots must follow from those.
    pub(super) async fn apply_bundle(&mut self, bundle: Bundle) {
        let current = self.publisher.current();
        if bundle.cluster() != current.bundle().cluster() {
            let why = foreign_roots(current.bundle(), bundle.trusted_roots());
            tracing::error!(code = %why.code, %why, "rejected a bundle; keeping the one in force");
            return;
        }
        if !self.may_replace_roots(bundle.trusted_roots()) {
            return;
        }
        self.record_agreement();
        if bundle.epoch() > current.epoch() {
            let bundle = bundle.succeeding(current.bundle(), (self.clock)());
            let published = blocking(|| self.publisher.publish_bundle(Arc::new(bundle)));
            self.finish_trust_change(published).await;
        }
    }

    pub(super) async fn apply_delta(&mut self, delta: &Delta) {
        self.record_contact();
        if delta.epoch <= self.publisher.current().epoch() {
            return;
        }
        for change in &delta.changes {
            if let Change::RootsReplaced(trusted) = change
                && !self.may_replace_roots(trusted)
            {
                return;
            }
        }
        self.record_agreement();
        // When a root ends, the peer of every connection is verified again.
        let published = blocking(|| self.publisher.apply(delta));
        self.finish_trust_change(published).await;
        for change in &delta.changes {
            match change {
                Change::Direct { node, directive } if *node == self.identity => {
                    self.follow_directive(*directive).await
                }
                _ => {}
            }
        }
    }

    /// Stores and reports a bundle that was just published. In this order a full disk cannot prevent the
    /// enforcement of a revocation; after a crash in between, a manager sends the change again.
    async fn finish_trust_change(&mut self, published: Result<Vec<CutRecord>, PublishError>) {
        let cuts = match published {
            Ok(cuts) => cuts,
            Err(error) => {
                let why = error.explain();
                tracing::error!(code = %why.code, %why, "cannot apply a trust update");
                return;
            }
        };
        let bundle = self.publisher.current().bundle().clone();
        self.renew_if_refused(&bundle);
        let epoch = bundle.epoch();
        self.save_trust().await;
        self.update_metrics();
        tracing::info!(%epoch, cut = cuts.len(), "a trust update is in force");
        let cut = cuts.len() + std::mem::take(&mut self.access.cut);
        self.enforced.send_modify(|enforced| {
            enforced.epoch = epoch;
            enforced.cut += cut as u64;
        });
    }

    /// Renews at once if the issuer of the node's certificate is distrusted, or if its chain cannot lead to the company.
    fn renew_if_refused(&mut self, bundle: &Bundle) {
        let current = self.publisher.current();
        let Some(own) = current.identity().and_then(|own| own.leaf().authority_key_id.as_deref()) else {
            return;
        };
        if bundle.distrusted().any(|issuer| issuer.key_hash.as_bytes()[..20] == *own) {
            tracing::warn!("the intermediate CA of this node's certificate is distrusted: renewing now");
            self.state.send_modify(|state| state.refused.make_next_certain());
            self.schedule.request();
        } else if current.identity().is_some_and(|own| bundle.trusted_roots().misses_company(own.chain())) {
            tracing::warn!("a restore has lost the root above this node's certificate: renewing now");
            self.schedule.request();
        }
    }
}

fn foreign_roots(ours: &Bundle, theirs: &TrustedRoots) -> Diagnostic {
    let list = |roots: &[Root]| {
        let keys: Vec<String> = roots.iter().map(|root| root.key_hash().short()).collect();
        format!("root {}", keys.join(" and "))
    };
    Diagnostic::new(
        error_code::FOREIGN_ROOTS,
        "a manager sent a bundle whose roots are not those trusted here",
    )
    .compared(list(ours.roots()), list(&theirs.roots))
    .hint(
        "if the cluster was initialised again, or restored from a backup that is older than its root, join with a \
         new token",
    )
}
