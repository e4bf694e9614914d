//! The bearer tokens of a listener: admits their callers, and cuts their streams when their key is withdrawn.

use std::sync::{Arc, Weak};

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_sources::bearer::BearerSpec;
use certus_sources::bearer::check::BearerCheck;
use certus_sources::bearer::jwt_keys::{IssuerKeys, KeyCache, KeySource};
use certus_tls::{Admission, BearerCaller, Server};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::context::ProxyContext;

/// The keys that the listeners of a proxy use. Listeners with the same source share them, also across a
/// reload.
#[derive(Clone, Default)]
pub struct SharedKeys {
    pub cache: Option<KeyCache>,
    followed: Arc<Mutex<Vec<Weak<IssuerKeys>>>>,
}

/// Returns the check for the tokens of `spec`, after a first poll of its keys. An unreachable issuer is not
/// an error.
///
/// # Errors
/// The path of the keys is wrong.
pub(crate) async fn open_check(
    spec: &BearerSpec,
    context: &ProxyContext,
) -> Result<Arc<BearerCheck>, Diagnostic> {
    let source = KeySource::of(spec);
    let shared = &context.bearer_keys;
    let known = shared.followed.lock().iter().filter_map(Weak::upgrade).find(|keys| keys.source == source);
    if let Some(keys) = known {
        return Ok(Arc::new(BearerCheck::new(spec, keys)));
    }
    let metrics = context.metrics.clone();
    let label = source.to_string();
    let keys = IssuerKeys::open(source, context.wallet.own().clock().clone())?;
    let keys = Arc::new(shared.cache.iter().fold(keys, IssuerKeys::cached_in));
    keys.refresh().await;
    keys.follow(move |is_failing| metrics.source_failing(&label, is_failing));
    let mut followed = shared.followed.lock();
    followed.retain(|keys| keys.strong_count() > 0);
    followed.push(Arc::downgrade(&keys));
    Ok(Arc::new(BearerCheck::new(spec, keys)))
}

/// The check of one listener, if it has one, with the task that enforces changes of its keys.
#[derive(Default)]
pub(crate) struct Tokens(Mutex<Option<(Arc<BearerCheck>, DropGuard)>>);

impl Tokens {
    pub(crate) fn check(&self) -> Option<Arc<BearerCheck>> {
        self.0.lock().as_ref().map(|(check, _)| check.clone())
    }

    /// Uses `check` for the streams of `server` from now on. Returns how many streams that cuts.
    pub(crate) fn set(&self, check: Option<Arc<BearerCheck>>, server: &Arc<Server>) -> usize {
        *self.0.lock() = check.map(|check| {
            let stop = CancellationToken::new();
            let mut state = check.keys.state();
            let stopped = stop.clone();
            let followed = check.clone();
            let server = server.clone();
            tokio::spawn(async move {
                while let Some(Ok(())) = stopped.run_until_cancelled(state.changed()).await {
                    server.retain_bearers(&followed.key_ids());
                }
            });
            (check, stop.drop_guard())
        });
        server.retain_bearers(&self.check().map(|check| check.key_ids()).unwrap_or_default()).len()
    }

    /// Returns the admission of a stream whose request showed `token`. The error has the caller's name if the token is
    /// valid.
    pub(crate) async fn admit(
        &self,
        token: Option<&str>,
        is_e2e: bool,
        admission: &Admission,
        server: &Server,
    ) -> Result<Admission, (Diagnostic, Option<String>)> {
        let Some((check, token)) = self.check().zip(token) else { return Ok(admission.clone()) };
        let (claims, key) = check.check(token, server.now()).await.map_err(|why| (why, None))?;
        let name = format!("jwt:{}", claims.subject);
        let caller = BearerCaller { subject: claims.subject.into(), expires_at: claims.expires_at };
        let admission = admission
            .for_bearer_of_key(caller, key, is_e2e)
            .map_err(|rejection| (rejection.explain(), Some(name)))?;
        // A later key change finds the stream in the registry. A change since the check is enforced here.
        let keys = self.check().map(|check| check.key_ids()).unwrap_or_default();
        if !keys.contains(&key) {
            return Err((certus_pki::jwt::JwtRejection::UnknownKey { kid: String::new() }.explain(), None));
        }
        Ok(admission)
    }
}
