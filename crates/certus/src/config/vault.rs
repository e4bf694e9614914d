//! `vault` in a `tls` section: certificate, key and roots from Vault or OpenBao.

use std::sync::Arc;

use certus_node::vault::{VaultAuth, VaultSecret, VaultSpec};
use certus_node::{MaterialSpec, Pem};
use certus_pki::{AltName, Diagnostic, Lifetime};

use super::doc::Doc;
use super::keys::{
    RawTls, RawVault, RawVaultAuth, RawVaultKv, RawVaultPki, ShownAppRole, ShownVault, ShownVaultAuth,
    ShownVaultKv, ShownVaultPki,
};
use super::reader::Reader;
use super::value::Text;

/// Where kubelet puts the token of a pod's service account.
const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

impl Reader<'_> {
    /// Reads the section. Its certificate, key and roots replace `material`'s; roots that the same `tls` names stay.
    pub(super) fn vault(&self, raw: &RawTls, material: MaterialSpec) -> Result<MaterialSpec, Diagnostic> {
        let Some(vault) = &raw.vault else { return Ok(material) };
        if let Some(cert) = &raw.cert {
            return Err(self.error_at(cert, "cert: the certificate is already that of `vault`"));
        }
        let address = self.value(&vault.address)?.text;
        let host = address.strip_prefix("https://").map(|rest| rest.strip_suffix('/').unwrap_or(rest));
        if host.is_none_or(|host| host.is_empty() || host.contains('/')) {
            let error = self.error_at(&vault.address, "address: not the URL of a Vault server");
            return Err(error.compared("https://HOST:PORT", address));
        }
        let mut spec = VaultSpec::new(address, self.vault_auth(vault)?, self.vault_secret(vault)?);
        spec.ca = vault.ca.as_ref().map(|ca| self.needed_file("vault.ca", ca, false)).transpose()?;
        spec.namespace = self.text_of(vault.namespace.as_ref())?;
        let provided = Pem::Vault(Arc::new(spec));
        Ok(MaterialSpec {
            cert: Some(provided.clone()),
            key: Some(provided.clone()),
            ca: material.ca.or(Some(provided)),
        })
    }

    fn vault_auth(&self, vault: &RawVault) -> Result<VaultAuth, Diagnostic> {
        const EXPECTED: &str = "one of token_file, approle, kubernetes, jwt";
        let Some(raw) = &vault.auth else {
            let error = self.error_at(&vault.address, "vault: it does not say how to log in");
            return Err(error.fact("expected", format!("auth: {EXPECTED}")));
        };
        let RawVaultAuth { token_file, approle, kubernetes, jwt, jwt_file, mount } = raw;
        let mount = |usual| self.text_or(mount.as_ref(), usual);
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
                None => Err(self.error_at(role, "jwt: needs jwt_file, the file with the token")),
            },
            _ => {
                let error = self.error_at(&vault.address, "vault: there must be one way to log in");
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
                let error = self.error_at(&vault.address, "vault: it does not say what to ask for");
                Err(error
                    .fact("expected", "either `pki`, which signs certificates, or `kv`, which holds them"))
            }
        }
    }

    fn vault_path(&self, raw: &Text) -> Result<String, Diagnostic> {
        let path = self.value(raw)?.text;
        match path.starts_with('/') || path.starts_with("v1/") {
            true => {
                Err(self.error_at(raw, "path: it begins with the mount").compared("secret/data/NAME", path))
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

    fn text_or(&self, raw: Option<&Text>, usual: &str) -> Result<String, Diagnostic> {
        Ok(self.text_of(raw)?.unwrap_or_else(|| usual.to_owned()))
    }

    fn text_of(&self, raw: Option<&Text>) -> Result<Option<String>, Diagnostic> {
        Ok(raw.map(|raw| self.value(raw)).transpose()?.map(|value| value.text))
    }
}

/// The section as `config show` prints it.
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
            (auth.approle, auth.mount) = (Some(approle.into()), Some(Doc::text(mount)));
        }
        VaultAuth::Jwt { mount, role, token_file } => {
            let role = Some(Doc::text(role));
            // The mount tells the server the method; both are the same to it.
            if token_file.as_os_str() == SERVICE_ACCOUNT_TOKEN {
                auth.kubernetes = role
            } else {
                auth.jwt = role
            }
            (auth.jwt_file, auth.mount) = (path(token_file), Some(Doc::text(mount)));
        }
        _ => {}
    }
    let (mut pki, mut kv) = (None, None);
    match &spec.secret {
        VaultSecret::Pki { mount, role, names, ttl } => {
            let shown = ShownVaultPki {
                mount: Some(Doc::text(mount)),
                role: Some(Doc::text(role)),
                names: Some(Doc::texts(names)),
                ttl: ttl.as_ref().map(Doc::text),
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
        auth: Some(auth.into()),
        pki,
        kv,
    };
    Some(shown.into())
}
