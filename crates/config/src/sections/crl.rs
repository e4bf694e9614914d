//! `crl` and `crl_outdated` of `tls` sections: the CRLs of each listener and peer.

use certus_node::{ListenerSpec, Mtls, PeerSpec, TlsSpec};
use certus_pki::{Diagnostic, OnOutdated};
use certus_sources::{CrlSpec, MaterialSpec};

use super::tls::Base;
use crate::choices::CRL_OUTDATED;
use crate::keys::{RawConfig, RawTls};
use crate::node_kind::NodeKind;
use crate::reader::Reader;
use crate::value::Layers;

/// The value of `crl` that turns off the top-level CRLs for one listener or peer.
pub(crate) const OFF: &str = "off";

/// A CRL file, as `config check` reads it.
#[derive(Debug)]
pub(crate) struct CrlReference {
    pub(crate) crl: CrlSpec,
    /// The certificates and roots of the same `tls` section.
    pub(crate) material: MaterialSpec,
    pub(crate) key: String,
    pub(crate) line: u64,
    /// The listeners and peers that use the file.
    pub(crate) users: Vec<String>,
}

impl Reader<'_> {
    /// Reads the CRL settings of all listeners and peers that verify certificates by roots other than a cluster's.
    /// Returns those of the top-level `tls`.
    pub(crate) fn crls(
        &self,
        raw: &RawConfig,
        base: &Base<'_>,
        listeners: &mut [ListenerSpec],
        peers: &mut [PeerSpec],
    ) -> Result<(Option<CrlSpec>, Vec<CrlReference>), Diagnostic> {
        let file = raw.tls.as_ref();
        let of_file = self.crl(&Layers { own: file, file: None })?;
        let mut references: Vec<CrlReference> = Vec::new();
        let mut read = |kind: &str, name: &str, own: Option<&RawTls>, tls: &TlsSpec, verifies: bool| {
            let keys = Layers { own, file };
            let (Some(crl), Some(named)) = (self.crl(&keys)?, keys.get(|tls| &tls.crl)) else {
                return Ok(None);
            };
            let is_own = own.is_some_and(|own| own.crl.is_some());
            let material = effective(&tls.material, base);
            if !verifies || material.ca.is_none() {
                return if is_own { Err(self.without_effect(named, verifies)) } else { Ok(None) };
            }
            let key = if is_own { format!("{kind}s.{name}.tls.crl") } else { "tls.crl".to_owned() };
            let user = format!("{kind} {name}");
            let line = named.referenced.line();
            match references
                .iter_mut()
                .find(|one| (&one.crl, &one.material, &one.key) == (&crl, &material, &key))
            {
                Some(same) => same.users.push(user),
                None => {
                    references.push(CrlReference { crl: crl.clone(), material, key, line, users: vec![user] })
                }
            }
            Ok(Some(crl))
        };
        for (raw, spec) in raw.listeners.iter().flatten().zip(listeners) {
            let verifies = !spec.plaintext && spec.tls.mtls != Mtls::Off;
            spec.tls.crl = read("listener", &spec.name, raw.value.tls.as_ref(), &spec.tls, verifies)?;
        }
        for (raw, spec) in raw.peers.iter().flatten().zip(peers) {
            let verifies = !spec.plaintext && spec.tls.strict;
            spec.tls.crl = read("peer", &spec.name, raw.value.tls.as_ref(), &spec.tls, verifies)?;
        }
        Ok((of_file, references))
    }

    fn crl(&self, keys: &Layers<'_, RawTls>) -> Result<Option<CrlSpec>, Diagnostic> {
        let word = keys.get(|tls| &tls.crl_outdated);
        let on_outdated = self.one_of_or("crl_outdated", word, &CRL_OUTDATED, OnOutdated::default())?;
        let Some(raw) = keys.get(|tls| &tls.crl) else { return Ok(None) };
        if self.value(raw)?.text == OFF {
            return Ok(None);
        }
        Ok(Some(CrlSpec::new(self.path_of(raw)?).on_outdated(on_outdated)))
    }

    fn without_effect(&self, raw: &crate::value::Text, verifies: bool) -> Diagnostic {
        match verifies {
            true => {
                self.error_at(raw, "crl: needs a ca: the cluster's own revocations come from the managers")
            }
            false => self
                .error_at(raw, "crl: has no effect, because no certificate is verified here")
                .hint("mtls: true for a listener, strict: true for a peer"),
        }
    }
}

/// Returns the material of a listener or peer, completed by an agent's top-level material. A worker's is already
/// complete.
fn effective(own: &MaterialSpec, base: &Base<'_>) -> MaterialSpec {
    if base.node == NodeKind::Worker {
        return own.clone();
    }
    let pair = if own.cert.is_some() { own } else { &base.material };
    MaterialSpec { ca: own.ca.clone().or_else(|| base.material.ca.clone()), ..pair.clone() }
}
