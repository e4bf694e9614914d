//! `tls` sections: each key of a listener or peer overrides the top-level key. Only `cert` and `key` are replaced
//! together.

use std::path::PathBuf;
use std::time::Duration;

use certus_node::{Mtls, TlsSpec};
use certus_pki::accept::GRACE_MAX;
use certus_pki::{Diagnostic, KeyPolicy, KeyType, Lifetime, NamePattern};
use certus_sources::acme::AcmeSpec;
use certus_sources::{CrlSpec, MaterialSpec, Pem};
use certus_tls::{Action, Lifecycle};

use super::{acme, material, vault};
use crate::choices::{CLOSE_NOTIFY, CRL_OUTDATED, MtlsWord, VERSIONS, word_for};
use crate::doc::Doc;
use crate::keys::{RawConfig, RawLimits, RawTls, ShownTls};
use crate::node_kind::NodeKind;
use crate::reader::Reader;
use crate::value::{Layers, Text, Tree};

/// The top-level settings, which listeners and peers inherit.
pub(crate) struct Base<'a> {
    pub(super) node: NodeKind,
    pub(super) limits: Option<&'a RawLimits>,
    tls: Option<&'a RawTls>,
    /// The certificate, key and roots of `tls`.
    pub(crate) material: MaterialSpec,
    /// `mtls` of `--enable-mtls` or of `tls`.
    mtls: Option<MtlsWord>,
    /// `--ca-bundle`, for servers whose URL names no roots.
    pub(super) ca_bundle: Option<PathBuf>,
}

/// The scope of a `tls` section.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// Every listener and peer.
    Node,
    /// A listener.
    Listener,
    /// A peer.
    Peer,
    /// A peer whose address is a URL, which says how it is verified.
    PeerByUrl,
    /// A peer behind an intermediary that terminates TLS, while an end-to-end session proves the peer's
    /// identity. The file's requirements for certificates of the mesh do not apply to the intermediary's
    /// certificate.
    Intermediary,
}

impl Reader<'_> {
    /// Reads the top-level sections. `mtls` is the value of `--enable-mtls`, which overrides the file.
    pub(crate) fn base<'r>(
        &self,
        node: NodeKind,
        raw: &'r RawConfig,
        mtls: Option<MtlsWord>,
        ca_bundle: Option<PathBuf>,
    ) -> Result<Base<'r>, Diagnostic> {
        let tls = raw.tls.as_ref();
        self.check_no_acme(tls)?;
        let material = tls.map(|tls| self.material(tls)).transpose()?.unwrap_or_default();
        let mtls = mtls.or(self.mtls_word(tls)?);
        Ok(Base { node, limits: raw.limits.as_ref(), tls, material, mtls, ca_bundle })
    }

    /// Reads the `tls` section `own` merged with the top-level section, or the top-level section alone.
    pub(crate) fn tls(
        &self,
        base: &Base<'_>,
        own: Option<&RawTls>,
        endpoint: Endpoint,
    ) -> Result<TlsSpec, Diagnostic> {
        if endpoint != Endpoint::Listener {
            self.check_no_acme(own)?;
        }
        let material = own.map(|raw| self.material(raw)).transpose()?.unwrap_or_default();
        let mut default = base.node.tls();
        if vault::asks_for_rsa(if material.cert.is_some() { &material } else { &base.material }) {
            default.keys = KeyPolicy::any();
        }
        let keys = Layers { own, file: base.tls };
        // Requirements for certificates of the mesh, and whether any certificate is verified.
        let mut of_mesh = Layers { own, file: base.tls };
        let mut verified = Layers { own, file: base.tls };
        if endpoint == Endpoint::Intermediary {
            of_mesh.file = None;
            default.keys = KeyPolicy::any();
            if material.ca.is_none() {
                verified.file = None;
                default.strict = false;
            }
        }
        let spec = TlsSpec {
            // Set when the roots of all sections are known.
            crl: None,
            strict: self.flag("strict", verified.get(|tls| &tls.strict), default.strict)?,
            mtls: self.mtls(base, &keys, default.mtls)?,
            keys: match of_mesh.get(|tls| &tls.key_types) {
                Some(tree) => self.key_types(tree)?,
                None => default.keys,
            },
            required_sans: match of_mesh.get(|tls| &tls.required_sans) {
                Some(tree) => self.required_sans(tree)?,
                None => default.required_sans,
            },
            allow_expired: match keys.get(|tls| &tls.allow_expired) {
                Some(raw) => self.allow_expired(raw)?,
                None => default.allow_expired,
            },
            versions: self.one_of_or(
                "versions",
                keys.get(|tls| &tls.versions),
                &VERSIONS,
                default.versions,
            )?,
            close_notify: self.one_of_or(
                "close_notify",
                keys.get(|tls| &tls.close_notify),
                &CLOSE_NOTIFY,
                default.close_notify,
            )?,
            lifecycle: self.lifecycle(&keys, default.lifecycle)?,
            material: base.inherited(&material, endpoint),
        };
        self.check_tls(base, &keys, endpoint, &spec, &material)?;
        Ok(spec)
    }

    /// Refuses `acme` outside of a listener: such a certificate proves a host name, and is not a mesh identity.
    fn check_no_acme(&self, raw: Option<&RawTls>) -> Result<(), Diagnostic> {
        match raw.and_then(|tls| tls.acme.as_ref()) {
            Some(acme) => {
                let error =
                    self.error_at(&acme.directory, "acme: only a listener can have such a certificate");
                Err(error.hint("move it to the `tls` of the listener that external clients call"))
            }
            None => Ok(()),
        }
    }

    fn mtls_word(&self, raw: Option<&RawTls>) -> Result<Option<MtlsWord>, Diagnostic> {
        let raw = raw.and_then(|tls| tls.mtls.as_ref());
        raw.map(|raw| self.one_of("mtls", raw, &MtlsWord::WORDS)).transpose()
    }

    fn mtls(&self, base: &Base<'_>, keys: &Layers<'_, RawTls>, default: Mtls) -> Result<Mtls, Diagnostic> {
        let until = self.optional("mtls_until", keys.get(|tls| &tls.mtls_until))?;
        match (self.mtls_word(keys.own)?.or(base.mtls), until) {
            (None, _) => Ok(default),
            (Some(MtlsWord::Required), _) => Ok(Mtls::Required),
            (Some(MtlsWord::Off), _) => Ok(Mtls::Off),
            (Some(MtlsWord::Permissive), Some(until)) => Ok(Mtls::Permissive { until }),
            (Some(MtlsWord::Permissive), None) => {
                let message = "mtls: permissive needs mtls_until, the time when plaintext ends";
                let error = self.error_at_key(keys.get(|tls| &tls.mtls), message);
                Err(error.hint("mtls_until: YYYY-MM-DD, the first day without plaintext"))
            }
        }
    }

    fn key_types(&self, tree: &Tree) -> Result<KeyPolicy, Diagnostic> {
        let types = self.list("key_types", tree)?;
        let is_substituted = types.iter().any(|value| value.substituted);
        let policy = KeyPolicy::from_names(types.iter().map(|value| value.text.as_str()));
        policy.map_err(|error| self.invalid("key_types", tree, is_substituted, &error))
    }

    fn required_sans(&self, tree: &Tree) -> Result<Vec<NamePattern>, Diagnostic> {
        let patterns = self.list("required_sans", tree)?.into_iter().map(|value| {
            let parsed = value.text.parse();
            parsed.map_err(|error| self.invalid("required_sans", tree, value.substituted, &error))
        });
        patterns.collect()
    }

    fn allow_expired(&self, raw: &Text) -> Result<Option<Lifetime>, Diagnostic> {
        if raw.value == "off" {
            return Ok(None);
        }
        let grace: Lifetime = self.parsed("allow_expired", raw)?;
        if grace > GRACE_MAX {
            let error = self.error_at(raw, "allow_expired: too long: it is meant to bridge an outage");
            return Err(error.compared(format!("at most {GRACE_MAX}"), grace));
        }
        Ok(Some(grace))
    }

    fn lifecycle(&self, keys: &Layers<'_, RawTls>, default: Lifecycle) -> Result<Lifecycle, Diagnostic> {
        let action = |key, raw: Option<&Text>, default| raw.map_or(Ok(default), |raw| self.action(key, raw));
        Ok(Lifecycle {
            on_expiry: action("on_expiry", keys.get(|tls| &tls.on_expiry), default.on_expiry)?,
            on_rotation: action("on_rotation", keys.get(|tls| &tls.on_rotation), default.on_rotation)?,
            on_revocation: action(
                "on_revocation",
                keys.get(|tls| &tls.on_revocation),
                default.on_revocation,
            )?,
            on_policy_change: action(
                "on_policy_change",
                keys.get(|tls| &tls.on_policy_change),
                default.on_policy_change,
            )?,
        })
    }

    fn action(&self, key: &str, raw: &Text) -> Result<Action, Diagnostic> {
        let value = self.value(raw)?;
        let drain = value.text.strip_prefix("drain(").and_then(|rest| rest.strip_suffix(')'));
        match (value.text.as_str(), drain) {
            ("keep", _) => Ok(Action::Keep),
            ("cut", _) => Ok(Action::Cut),
            ("follow", _) if key == "on_expiry" => Ok(Action::Follow),
            (_, Some(time)) => {
                let time: Lifetime =
                    time.parse().map_err(|error| self.invalid(key, raw, value.substituted, &error))?;
                self.check_drain(key, raw, time)?;
                Ok(Action::Drain(Duration::from_secs(time.secs().into())))
            }
            _ => {
                let follow = if key == "on_expiry" { "follow, " } else { "" };
                let error = self.error_at(raw, &format!("{key}: invalid value"));
                Err(error.fact("expected", format!("{follow}keep, cut or drain(30s)")))
            }
        }
    }

    /// Refuses keys that contradict each other, or need something that is not configured.
    fn check_tls(
        &self,
        base: &Base<'_>,
        keys: &Layers<'_, RawTls>,
        endpoint: Endpoint,
        spec: &TlsSpec,
        own_material: &MaterialSpec,
    ) -> Result<(), Diagnostic> {
        if let Some(raw) = keys.own.and_then(|own| own.mtls_until.as_ref())
            && !matches!(spec.mtls, Mtls::Permissive { .. })
        {
            return Err(self.error_at(raw, "mtls_until: only `mtls: permissive` has an end"));
        }
        let is_worker = base.node == NodeKind::Worker;
        if !is_worker && spec.lifecycle.on_expiry == Action::Follow {
            let message = "on_expiry: follow needs a cluster: only managers know which peers have renewed";
            let error = self.error_at_key(keys.get(|tls| &tls.on_expiry), message);
            return Err(error.hint("keep, cut or drain(30s)"));
        }
        let has_roots = is_worker
            || endpoint == Endpoint::PeerByUrl
            || own_material.ca.is_some()
            || base.material.ca.is_some();
        let has_callers = matches!(endpoint, Endpoint::Node | Endpoint::Listener);
        if has_roots || !(spec.strict || has_callers && spec.mtls != Mtls::Off) {
            return Ok(());
        }
        let (key, raw) = match spec.strict {
            true => ("strict", keys.get(|tls| &tls.strict)),
            false => ("mtls", keys.get(|tls| &tls.mtls)),
        };
        let message = format!("{key}: needs a ca: no trusted roots are configured");
        Err(self
            .error_at_key(raw, &message)
            .compared("ca or ca_pem in the same `tls`, or in the file's", "neither"))
    }
}

impl Base<'_> {
    /// Returns true if `mtls` is set in `own`, in the top-level section or by `--enable-mtls`.
    pub(crate) fn has_mtls(&self, own: Option<&RawTls>) -> bool {
        self.mtls.is_some() || own.is_some_and(|own| own.mtls.is_some())
    }

    /// Returns true if `key_types` is set in `own` or in the top-level section.
    pub(super) fn has_key_types(&self, own: Option<&RawTls>) -> bool {
        Layers { own, file: self.tls }.get(|tls| &tls.key_types).is_some()
    }

    /// Returns the material of a listener or peer. On a worker it inherits from the top-level section, because the node
    /// itself uses the cluster's certificate. On an agent the top-level section already applies to the whole node.
    fn inherited(&self, own: &MaterialSpec, endpoint: Endpoint) -> MaterialSpec {
        let mut material = own.clone();
        if self.node == NodeKind::Worker && endpoint != Endpoint::Node {
            if own.cert.is_none() {
                material.cert = self.material.cert.clone();
                material.key = self.material.key.clone();
            }
            // Roots from Vault are inherited only together with the certificate from Vault.
            let inherited_ca =
                self.material.ca.clone().filter(|ca| own.cert.is_none() || !matches!(ca, Pem::Vault(_)));
            material.ca = material.ca.or(inherited_ca);
        }
        material
    }
}

/// The CRL settings of a section, and whether the top-level `tls` has any.
pub(super) type ShownCrl<'a> = (Option<&'a CrlSpec>, bool);

/// Returns the section as `config info` prints it. Material that is absent is the node's own. Only a listener
/// has callers, to whom `mtls` applies.
pub(crate) fn shown(spec: &TlsSpec, has_callers: bool, acme: Option<&AcmeSpec>, crl: ShownCrl<'_>) -> Doc {
    let MaterialSpec { ca, cert, key } = &spec.material;
    let secret = true;
    let (ca, ca_pem) = material::shown(ca.as_ref(), !secret);
    let (cert, cert_pem) = material::shown(cert.as_ref(), !secret);
    let (key, key_pem) = material::shown(key.as_ref(), secret);
    let mtls_until = match spec.mtls {
        Mtls::Permissive { until } if has_callers => Some(Doc::text(until)),
        _ => None,
    };
    let shown = ShownTls {
        ca,
        ca_pem,
        crl: crl
            .0
            .map(|crl| Doc::text(crl.path.display()))
            .or_else(|| crl.1.then(|| Doc::text(super::crl::OFF))),
        crl_outdated: crl.0.map(|crl| Doc::text(word_for(&CRL_OUTDATED, &crl.on_outdated))),
        cert,
        cert_pem,
        key,
        key_pem,
        acme: acme.map(acme::shown),
        vault: vault::shown(&spec.material),
        strict: Some(Doc::Flag(spec.strict)),
        mtls: has_callers.then(|| Doc::text(mtls_word(spec))),
        mtls_until,
        key_types: Some(Doc::texts(key_types(spec.keys))),
        required_sans: Some(Doc::texts(&spec.required_sans)),
        allow_expired: Some(spec.allow_expired.map_or(Doc::text("off"), Doc::text)),
        versions: Some(Doc::text(word_for(&VERSIONS, &spec.versions))),
        close_notify: Some(Doc::text(word_for(&CLOSE_NOTIFY, &spec.close_notify))),
        on_expiry: Some(shown_action(spec.lifecycle.on_expiry)),
        on_rotation: Some(shown_action(spec.lifecycle.on_rotation)),
        on_revocation: Some(shown_action(spec.lifecycle.on_revocation)),
        on_policy_change: Some(shown_action(spec.lifecycle.on_policy_change)),
    };
    shown.into()
}

/// Returns the value of `mtls` for these settings.
pub(super) fn mtls_word(tls: &TlsSpec) -> &'static str {
    match tls.mtls {
        Mtls::Required => "true",
        Mtls::Off => "false",
        Mtls::Permissive { .. } => "permissive",
    }
}

/// Returns the values of `key_types` for this policy.
fn key_types(keys: KeyPolicy) -> Vec<&'static str> {
    let is_accepted = |key_type| keys.check(key_type).is_ok();
    let rsa = [(2048, "rsa"), (3072, "rsa3072"), (4096, "rsa4096")];
    let rsa = rsa.into_iter().find(|(bits, _)| is_accepted(KeyType::Rsa(*bits))).map(|(_, word)| word);
    let ecdsa = is_accepted(KeyType::P256).then_some("ecdsa");
    let ed25519 = is_accepted(KeyType::Ed25519).then_some("ed25519");
    [ecdsa, ed25519, rsa].into_iter().flatten().collect()
}

fn shown_action(action: Action) -> Doc {
    match action {
        Action::Keep => Doc::text("keep"),
        Action::Cut => Doc::text("cut"),
        Action::Follow => Doc::text("follow"),
        Action::Drain(time) => Doc::Text(format!("drain({}s)", time.as_secs())),
    }
}
