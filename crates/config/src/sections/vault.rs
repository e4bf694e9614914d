//! `vault` in a `tls` section: certificate, key and roots from Vault or OpenBao.

use std::sync::Arc;

use certus_node::{ListenerSpec, Mtls, PeerSpec, TlsSpec};
use certus_pki::{AltName, Diagnostic, KeyType, Lifetime};
use certus_sources::vault::{VaultAuth, VaultSecret, VaultSpec};
use certus_sources::{MaterialSpec, Pem};

use crate::doc::Doc;
use crate::keys::{
    RawTls, RawVault, RawVaultAuth, RawVaultKv, RawVaultPki, ShownAppRole, ShownVault, ShownVaultAuth,
    ShownVaultKv, ShownVaultPki,
};
use crate::reader::Reader;
use crate::value::Text;

/// The file in which kubelet puts the token of a pod's service account.
const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

impl Reader<'_> {
    /// Reads the section. Vault replaces the certificate, key and roots of `material`, except for roots that the same
    /// `tls` section names.
    pub(super) fn vault(&self, raw: &RawTls, material: MaterialSpec) -> Result<MaterialSpec, Diagnostic> {
        let Some(vault) = &raw.vault else { return Ok(material) };
        if let Some(cert) = &raw.cert {
            return Err(
                self.error_at(cert, "cert: cannot be combined with `vault`, which provides the certificate")
            );
        }
        let address = self.value(&vault.address)?.text;
        let is_local = VaultSpec::is_local_http(&address);
        let host = address.strip_prefix(if is_local { "http://" } else { "https://" });
        let host = host.map(|rest| rest.strip_suffix('/').unwrap_or(rest));
        if host.is_none_or(|host| host.is_empty() || host.contains('/')) {
            let error = self.error_at(&vault.address, "address: not the URL of a Vault server");
            return Err(error.compared(
                "https://HOST:PORT, or http://127.0.0.1:PORT for an agent on this machine",
                address,
            ));
        }
        let mut spec = VaultSpec::new(address, self.vault_auth(vault, is_local)?, self.vault_secret(vault)?);
        spec.ca = vault.ca.as_ref().map(|ca| self.needed_file("vault.ca", ca, false)).transpose()?;
        spec.namespace = self.text_of(vault.namespace.as_ref())?;
        spec.key_type =
            self.optional("key_type", vault.pki.as_ref().and_then(|pki| pki.key_type.as_ref()))?;
        let from_vault = Pem::Vault(Arc::new(spec));
        Ok(MaterialSpec {
            cert: Some(from_vault.clone()),
            key: Some(from_vault.clone()),
            ca: material.ca.or(Some(from_vault)),
        })
    }

    fn vault_auth(&self, vault: &RawVault, is_local: bool) -> Result<VaultAuth, Diagnostic> {
        const EXPECTED: &str = "one of token_file, approle, kubernetes, jwt";
        let Some(raw) = &vault.auth else {
            if is_local {
                return Ok(VaultAuth::Agent);
            }
            let error = self.error_at(&vault.address, "vault: `auth` is missing");
            return Err(error.fact("expected", format!("auth: {EXPECTED}")));
        };
        let RawVaultAuth { token_file, approle, kubernetes, jwt, jwt_file, mount } = raw;
        let mount = |default| self.text_or(mount.as_ref(), default);
        match (token_file, approle, kubernetes, jwt) {
            (Some(file), None, None, None) => Ok(VaultAuth::TokenFile(self.token_file("token_file", file)?)),
            (None, Some(approle), None, None) => Ok(VaultAuth::AppRole {
                mount: mount("approle")?,
                role_id: self.value(&approle.role_id)?.text,
                secret_id_file: self.token_file("secret_id_file", &approle.secret_id_file)?,
            }),
            (None, None, Some(role), None) => Ok(VaultAuth::Jwt {
                mount: mount("kubernetes")?,
                role: self.value(role)?.text,
                token_file: match jwt_file {
                    Some(file) => self.token_file("jwt_file", file)?,
                    None => SERVICE_ACCOUNT_TOKEN.into(),
                },
            }),
            (None, None, None, Some(role)) => match jwt_file {
                Some(file) => Ok(VaultAuth::Jwt {
                    mount: mount("jwt")?,
                    role: self.value(role)?.text,
                    token_file: self.token_file("jwt_file", file)?,
                }),
                None => Err(self.error_at(role, "jwt: needs jwt_file, the file with the JWT")),
            },
            _ => {
                let error = self.error_at(&vault.address, "vault: `auth` needs exactly one login method");
                Err(error.fact("expected", format!("auth: {EXPECTED}")))
            }
        }
    }

    fn vault_secret(&self, vault: &RawVault) -> Result<VaultSecret, Diagnostic> {
        match (&vault.pki, &vault.kv) {
            (Some(raw), None) => self.vault_pki(vault, raw),
            (None, Some(RawVaultKv { path, cert, key, ca })) => Ok(VaultSecret::Kv {
                path: self.vault_path(path)?,
                cert: self.text_or(cert.as_ref(), "cert")?,
                key: self.text_or(key.as_ref(), "key")?,
                ca: self.text_or(ca.as_ref(), "ca")?,
            }),
            _ => {
                let error = self.error_at(&vault.address, "vault: needs exactly one of `pki` and `kv`");
                Err(error
                    .fact("expected", "either `pki`, which signs certificates, or `kv`, which holds them"))
            }
        }
    }

    fn vault_path(&self, raw: &Text) -> Result<String, Diagnostic> {
        let path = self.value(raw)?.text;
        match path.starts_with('/') || path.starts_with("v1/") {
            true => {
                Err(self.error_at(raw, "path: must begin with the mount").compared("secret/data/NAME", path))
            }
            false => Ok(path),
        }
    }

    fn vault_pki(&self, vault: &RawVault, raw: &RawVaultPki) -> Result<VaultSecret, Diagnostic> {
        let Some(tree) = &raw.names else {
            let error = self.error_at(&vault.address, "pki: the certificate has no names");
            return Err(error.hint("names: [web.example.internal]"));
        };
        let names = self.list("names", tree)?.into_iter().map(|value| {
            let name = value.text.parse::<AltName>();
            name.map_err(|error| self.invalid("names", tree, value.substituted, &error))
        });
        let ttl = raw.ttl.as_ref().map(|ttl| self.parsed::<Lifetime>("ttl", ttl)).transpose()?;
        Ok(VaultSecret::Pki {
            mount: self.text_or(raw.mount.as_ref(), "pki")?,
            role: self.value(&raw.role)?.text,
            names: names.collect::<Result<_, _>>()?,
            ttl,
        })
    }

    fn text_or(&self, raw: Option<&Text>, default: &str) -> Result<String, Diagnostic> {
        Ok(self.text_of(raw)?.unwrap_or_else(|| default.to_owned()))
    }

    fn text_of(&self, raw: Option<&Text>) -> Result<Option<String>, Diagnostic> {
        Ok(raw.map(|raw| self.value(raw)).transpose()?.map(|value| value.text))
    }
}

/// Returns whether `key_type` names RSA, which `key_types` then accepts by default.
pub(super) fn asks_for_rsa(material: &MaterialSpec) -> bool {
    matches!(&material.cert, Some(Pem::Vault(spec)) if matches!(spec.key_type, Some(KeyType::Rsa(_))))
}

/// Demands roots from Vault only where a listener or a peer verifies certificates with them.
pub(crate) fn drop_unused_roots(node: &mut TlsSpec, listeners: &mut [ListenerSpec], peers: &mut [PeerSpec]) {
    let listeners = listeners.iter_mut().map(|one| (one.tls.mtls != Mtls::Off, &mut one.tls));
    let peers = peers.iter_mut().map(|one| (one.tls.strict, &mut one.tls));
    let mut users: Vec<(bool, &mut TlsSpec)> = listeners.chain(peers).collect();
    let is_inherited = users.iter().any(|(verifies, tls)| *verifies && tls.material.ca.is_none());
    users.push((is_inherited, node));
    for (verifies, tls) in users {
        tls.material.ca.take_if(|ca| !verifies && matches!(ca, Pem::Vault(_)));
    }
}

/// Returns the section as `config info` prints it.
pub(super) fn shown(material: &MaterialSpec) -> Option<Doc> {
    let Some(Pem::Vault(spec)) = &material.cert else { return None };
    let path = |path: &std::path::Path| Some(Doc::text(path.display()));
    let mut auth = ShownVaultAuth {
        token_file: None,
        approle: None,
        kubernetes: None,
        jwt: None,
        jwt_file: None,
        mount: None,
    };
    match &spec.auth {
        VaultAuth::TokenFile(file) => auth.token_file = path(file),
        VaultAuth::AppRole { mount, role_id, secret_id_file } => {
            let approle =
                ShownAppRole { role_id: Some(Doc::text(role_id)), secret_id_file: path(secret_id_file) };
            auth.approle = Some(approle.into());
            auth.mount = Some(Doc::text(mount));
        }
        VaultAuth::Jwt { mount, role, token_file } => {
            let role = Some(Doc::text(role));
            // Vault's `kubernetes` and `jwt` methods have the same login request; only the mount differs.
            if token_file.as_os_str() == SERVICE_ACCOUNT_TOKEN {
                auth.kubernetes = role
            } else {
                auth.jwt = role
            }
            auth.jwt_file = path(token_file);
            auth.mount = Some(Doc::text(mount));
        }
        _ => {}
    }
    let mut pki = None;
    let mut kv = None;
    match &spec.secret {
        VaultSecret::Pki { mount, role, names, ttl } => {
            let shown = ShownVaultPki {
                mount: Some(Doc::text(mount)),
                role: Some(Doc::text(role)),
                names: Some(Doc::texts(names)),
                ttl: ttl.as_ref().map(Doc::text),
                key_type: spec
                    .key_type
                    .map(|key_type| Doc::text(key_type.to_string().to_lowercase().replace('-', ""))),
            };
            pki = Some(shown.into());
        }
        VaultSecret::Kv { path, cert, key, ca } => {
            let [path, cert, key, ca] = [path, cert, key, ca].map(|text| Some(Doc::text(text)));
            kv = Some(ShownVaultKv { path, cert, key, ca }.into());
        }
        _ => {}
    }
    let shown = ShownVault {
        address: Some(Doc::text(&spec.address)),
        ca: spec.ca.as_deref().and_then(path),
        namespace: spec.namespace.as_ref().map(Doc::text),
        auth: (spec.auth != VaultAuth::Agent).then(|| auth.into()),
        pki,
        kv,
    };
    Some(shown.into())
}
