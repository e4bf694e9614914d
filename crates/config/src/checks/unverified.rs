//! Refuses `tls` keys that seem to guard a listener or peer which verifies no certificate.
//!
//! An agent verifies none by default. A written `mtls: false` or `strict: false` is a decision, and the top-level
//! `tls` may then still have such keys for the other listeners and peers.

use certus_node::{ListenerSpec, Mtls, PeerSpec, TlsSpec};
use certus_pki::Diagnostic;

use super::admitted::asks_for_certificates;
use crate::keys::{RawConfig, RawTls};
use crate::reader::Reader;
use crate::sections::crl::OFF;
use crate::sections::tls::Base;
use crate::value::{Layers, Text};

const TURN_ON: &str = "write mtls: true for a listener, or strict: true for a peer; or remove the key";

impl Reader<'_> {
    /// Refuses keys without effect, and removes inherited ones from the listeners and peers that verify nothing.
    pub(crate) fn check_unverified(
        &self,
        raw: &RawConfig,
        base: &Base<'_>,
        crl: Option<&certus_sources::CrlSpec>,
        (listeners, peers): (&mut [ListenerSpec], &mut [PeerSpec]),
    ) -> Result<(), Diagnostic> {
        let file = raw.tls.as_ref();
        let all = listeners.iter().map(|spec| &spec.tls).chain(peers.iter().map(|spec| &spec.tls));
        let is_crl_unused =
            crl.is_some_and(|crl| all.flat_map(|tls| &tls.crl).all(|own| own.path != crl.path));
        for (raw, spec) in raw.listeners.iter().flatten().zip(&mut *listeners) {
            let keys = Layers { own: raw.value.tls.as_ref(), file };
            self.check_crl_outdated(&keys)?;
            if spec.plaintext || spec.tls.mtls != Mtls::Off {
                continue;
            }
            self.check_own_keys(keys.own, &mut spec.tls)?;
            let is_decided = spec.bearer.is_some() || base.has_mtls(keys.own);
            if let Some(key) = self.listener_guard(&keys, spec)?.filter(|_| !is_decided) {
                let message = format!(
                    "listener {} asks callers for no certificate, so `{key}` does not guard it",
                    spec.name
                );
                let hint = "write mtls: true in its `tls`; or mtls: false, if callers need no certificate";
                return Err(self.error_at(raw, &message).hint(hint));
            }
        }
        for (raw, spec) in raw.peers.iter().flatten().zip(&mut *peers) {
            let keys = Layers { own: raw.value.tls.as_ref(), file };
            self.check_crl_outdated(&keys)?;
            if let Some(mtls) = keys.own.and_then(|own| own.mtls.as_ref().or(own.mtls_until.as_ref())) {
                let error = self.error_at(mtls, "mtls: has no effect, because a peer has no callers");
                return Err(error.hint("remove the key; strict: true verifies the peer's certificate"));
            }
            if spec.plaintext || spec.tls.strict {
                continue;
            }
            self.check_own_keys(keys.own, &mut spec.tls)?;
            // The file's keys are not for the certificate of an intermediary.
            let keys = Layers { file: file.filter(|_| !spec.intermediary), ..keys };
            let guard = keys.own.and_then(roots_key).or(self.restriction(&keys)?);
            if let Some(key) = guard.filter(|_| keys.get(|tls| &tls.strict).is_none()) {
                let message = format!(
                    "peer {} is not verified by its certificate, so `{key}` does not guard it",
                    spec.name
                );
                let hint = "write strict: true in its `tls`; or strict: false, if its id is proof enough";
                return Err(self.error_at(raw, &message).hint(hint));
            }
        }
        // `listeners: []` must close everything at a reload, whatever else the file has.
        match file.filter(|_| !listeners.is_empty() || !peers.is_empty()) {
            Some(file) => {
                let verifies = listeners.iter().any(asks_for_certificates)
                    || peers.iter().any(|peer| !peer.plaintext && peer.tls.strict);
                let of_listeners = raw.listeners.iter().flatten().map(|raw| &raw.value.tls);
                let of_peers = raw.peers.iter().flatten().map(|raw| &raw.value.tls);
                let is_replaced = of_listeners.chain(of_peers).flatten().any(|own| own.crl.is_some());
                self.check_file_keys(file, is_crl_unused && !is_replaced, verifies)
            }
            None => Ok(()),
        }
    }

    /// Returns the first key that seems to restrict the callers of a listener.
    fn listener_guard(
        &self,
        keys: &Layers<'_, RawTls>,
        spec: &ListenerSpec,
    ) -> Result<Option<&'static str>, Diagnostic> {
        let verifying =
            |tls: &RawTls| roots_key(tls).or((tls.strict.is_some() && spec.tls.strict).then_some("strict"));
        let own = keys.own.and_then(verifying);
        if spec.forward.is_none() {
            return Ok(own);
        }
        // With agents' ids in `allow`, the file's roots may be for the peers.
        let of_file = keys.file.and_then(verifying).filter(|_| spec.allow.is_anyone());
        let deadline = keys.get(|tls| &tls.mtls_until).map(|_| "mtls_until");
        Ok(own.or(of_file).or(self.restriction(keys)?).or(deadline))
    }

    /// Returns the first key that refuses some trusted certificates.
    fn restriction(&self, keys: &Layers<'_, RawTls>) -> Result<Option<&'static str>, Diagnostic> {
        if self.unless_off(keys.get(|tls| &tls.crl))?.is_some() {
            return Ok(Some("crl"));
        }
        let names = keys.get(|tls| &tls.required_sans).map(|tree| self.list("required_sans", tree));
        Ok(names.transpose()?.filter(|names| !names.is_empty()).map(|_| "required_sans"))
    }

    /// Checks the own section of a listener or peer that verifies nothing.
    fn check_own_keys(&self, own: Option<&RawTls>, spec: &mut TlsSpec) -> Result<(), Diagnostic> {
        let without_effect = |key| format!("{key}: has no effect, because no certificate is verified here");
        let names = own.and_then(|own| own.required_sans.as_ref());
        if let Some(tree) = names.filter(|_| !spec.required_sans.is_empty()) {
            return Err(self.error_at(tree, &without_effect("required_sans")).hint(TURN_ON));
        }
        if let Some(grace) = self.unless_off(own.and_then(|own| own.allow_expired.as_ref()))? {
            return Err(self.error_at(grace, &without_effect("allow_expired")).hint(TURN_ON));
        }
        // `config info` and the reports show what is in force.
        spec.required_sans.clear();
        spec.allow_expired = None;
        Ok(())
    }

    /// Refuses top-level keys that no listener and no peer uses or replaces.
    fn check_file_keys(&self, file: &RawTls, is_crl_unused: bool, verifies: bool) -> Result<(), Diagnostic> {
        if let Some(crl) = file.crl.as_ref().filter(|_| is_crl_unused) {
            let error = self.error_at(crl, "crl: has no effect, because no listener and no peer uses it");
            return Err(
                error.hint("`crl` needs a `ca`, and a listener with mtls: true or a peer with strict: true")
            );
        }
        match &file.required_sans {
            Some(tree) if !verifies && !self.list("required_sans", tree)?.is_empty() => {
                let message =
                    "required_sans: has no effect, because no listener and no peer verifies a certificate";
                Err(self.error_at(tree, message).hint(TURN_ON))
            }
            _ => Ok(()),
        }
    }

    fn check_crl_outdated(&self, keys: &Layers<'_, RawTls>) -> Result<(), Diagnostic> {
        match keys.own.and_then(|own| own.crl_outdated.as_ref()) {
            Some(raw) if self.unless_off(keys.get(|tls| &tls.crl))?.is_none() => {
                let error = self.error_at(raw, "crl_outdated: has no effect without `crl`");
                Err(error.hint("name the file with the CRLs in `crl`, or remove the key"))
            }
            _ => Ok(()),
        }
    }

    fn unless_off<'t>(&self, raw: Option<&'t Text>) -> Result<Option<&'t Text>, Diagnostic> {
        let Some(raw) = raw else { return Ok(None) };
        Ok((self.value(raw)?.text != OFF).then_some(raw))
    }
}

/// Returns the key by which a section names trusted roots.
fn roots_key(tls: &RawTls) -> Option<&'static str> {
    tls.ca_pem.as_ref().map(|_| "ca_pem").or(tls.ca.as_ref().map(|_| "ca"))
}
