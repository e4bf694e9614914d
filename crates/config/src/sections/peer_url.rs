//! Peers whose `address` is a URL: the URL also selects how the peer is verified, and which bearer token is sent.

use certus_node::{PeerId, PeerSpec};
use certus_pki::{Diagnostic, EndpointUrl};
use certus_sources::Pem;

use super::tls::Base;
use crate::keys::RawPeer;
use crate::reader::Reader;
use crate::trusted_roots;
use crate::value::{Branch, Tree};

impl Reader<'_> {
    /// Returns the URL in a peer's `address`, if it is one.
    pub(super) fn peer_url(&self, address: &Tree) -> Result<Option<EndpointUrl>, Diagnostic> {
        let Branch::Scalar(text) = &address.value else { return Ok(None) };
        let text = self.expanded(address, text)?.text;
        let url = EndpointUrl::read(&text).map_err(|why| {
            let mut error = self.error_at(address, &format!("address: {}", why.message));
            error.facts.extend(why.facts);
            error
        })?;
        if let Some(url) = url.as_ref().filter(|url| url.pin.is_some()) {
            return Err(self
                .error_at(address, "address: only a manager's URL has a root fingerprint")
                .fact("url", url));
        }
        Ok(url)
    }

    /// Applies the URL's scheme, token and parameters to the peer.
    pub(super) fn apply_url(
        &self,
        raw: &RawPeer,
        address: &Tree,
        url: EndpointUrl,
        base: &Base<'_>,
        spec: &mut PeerSpec,
    ) -> Result<(), Diagnostic> {
        spec.address = url.address.to_string();
        if url.is_plaintext {
            let host = url.address.host();
            let is_local =
                host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
            if !is_local && !spec.plaintext {
                let error = self.error_at(address, "address: plaintext to another machine");
                return Err(error.hint("plaintext: true, if unencrypted traffic is acceptable"));
            }
            if raw.tls.is_some() {
                return Err(self.error_at(address, "address: plaintext, so the `tls` section has no effect"));
            }
            spec.plaintext = true;
            return Ok(());
        }
        if let Some(raw) = raw.plaintext.as_ref().filter(|_| spec.plaintext) {
            return Err(self.error_at(raw, "plaintext: true, but the URL in `address` asks for TLS"));
        }
        if let Some(raw) = raw.tls.as_ref().and_then(|tls| tls.strict.as_ref()).filter(|_| !spec.tls.strict) {
            return Err(
                self.error_at(raw, "strict: false, but the URL in `address` asks for a verified server")
            );
        }
        spec.tls.strict = true;
        if let Some(file) = url.ca_bundle {
            if let Some(raw) = raw.tls.as_ref().and_then(|tls| tls.ca.as_ref()) {
                return Err(self.error_at(raw, "ca: the URL in `address` names the roots already"));
            }
            self.needs("ca-bundle", address, &file, false);
            spec.tls.material.ca = Some(Pem::File(file));
        } else if spec.id == PeerId::ByName && spec.tls.material.ca.is_none() && base.material.ca.is_none() {
            // Never use the cluster's roots: this server is verified by its host name only.
            let of_environment = || trusted_roots::from_environment(self.lookup);
            let file = base.ca_bundle.clone().or_else(of_environment);
            let file = file.map_or_else(|| trusted_roots::of_system(self.lookup), Ok)?;
            spec.tls.material.ca = Some(Pem::File(file));
        }
        if url.token.is_some() || url.token_file.is_some() {
            if let Some(raw) = &raw.bearer_file {
                return Err(self.error_at(raw, "bearer_file: the URL in `address` names a token already"));
            }
            spec.bearer = url.token;
            spec.bearer_file = url.token_file;
        }
        Ok(())
    }
}
