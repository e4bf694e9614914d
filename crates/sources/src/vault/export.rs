//! Reads everything that the PKI mounts of a server have issued and revoked. It changes nothing there.

mod listing;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use certus_pki::crl::CRL_BYTES_MAX;
use certus_pki::{Certificate, Crl, Diagnostic, Explain, UnixTime, pem};
use certus_runtime::clock::system_clock;
use futures_util::stream::{self, StreamExt};
use http::{Method, StatusCode};
use serde_json::Value;
use zeroize::Zeroizing;

use super::client::{Reason, Session, VaultClient, VaultError, refused, unlike_vault};
use super::sign::certificates;
use super::{VaultAuth, VaultSecret, VaultSpec};

/// Each certificate takes a request of its own.
const REQUESTS_AT_ONCE: usize = 8;
/// The pauses before a request is repeated, if the server is busy.
const PAUSES_SECS: [u64; 3] = [1, 3, 10];

/// The server and the mounts to read. No `Debug`: it contains a secret (I7).
#[derive(Default)]
#[non_exhaustive]
pub struct ExportRequest {
    /// The server's URL: `https://HOST:PORT`.
    pub address: String,
    /// A file with the roots that verify the server. `None` uses the system's roots.
    pub ca: Option<PathBuf>,
    /// The namespace of the mounts.
    pub namespace: Option<String>,
    /// A token that may list `MOUNT/certs`.
    pub token: Option<Zeroizing<String>>,
    /// The mount. The mounts of the CAs above and below it are read too. `None` reads all PKI mounts that the token can see.
    pub mount: Option<String>,
}

/// The content of PKI mounts. Keys never leave the server.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Export {
    /// The mounts that were read.
    pub mounts: Vec<String>,
    /// The issuers, and the CAs above them.
    pub issuers: Vec<Certificate>,
    /// The issuers whose keys a mount has. That mount has their revocations.
    pub signers: Vec<MountSigner>,
    /// The CRLs of the issuers, each with its path.
    pub lists: Vec<(String, Crl)>,
    /// The stored certificates. Roles with `no_store` have none.
    pub certificates: Vec<ExportedCertificate>,
}

/// An issuer with its key in a mount.
#[derive(Debug)]
#[non_exhaustive]
pub struct MountSigner {
    /// The issuer.
    pub issuer: Certificate,
    /// The mount.
    pub mount: String,
    /// The reason why the mount's certificates were not read.
    pub failure: Option<String>,
}

/// An issuer of a mount.
struct MountIssuer {
    id: String,
    certificate: Certificate,
    chain: Vec<Certificate>,
    has_key: bool,
}

/// A certificate that a mount has stored.
#[derive(Debug)]
#[non_exhaustive]
pub struct ExportedCertificate {
    /// The certificate.
    pub der: Vec<u8>,
    /// The time of its revocation.
    pub revoked_at: Option<UnixTime>,
}

impl ExportRequest {
    /// Reads the mounts. `progress` receives the number of certificates read from a mount, and their total.
    ///
    /// # Errors
    /// A request fails. An export is never partial, because it would lack revocations. Only a mount that was not named may
    /// be forbidden, which [`MountSigner::failure`] then says.
    pub async fn read(self, mut progress: impl FnMut(usize, usize)) -> Result<Export, Diagnostic> {
        let secret =
            VaultSecret::Pki { mount: String::new(), role: String::new(), names: Vec::new(), ttl: None };
        let mut spec = VaultSpec::new(self.address, VaultAuth::Agent, secret);
        spec.ca = self.ca;
        spec.namespace = self.namespace;
        let client = VaultClient::new(spec, Path::new(""), system_clock());
        let read = async {
            let session = client.anonymous()?.with_token(self.token, CRL_BYTES_MAX);
            let mut export = Export::default();
            let visible = session.pki_mounts().await;
            let (named, others) = match self.mount {
                // The import stops later if it lacks the mount of a CA.
                Some(mount) => (vec![mount], visible.unwrap_or_default()),
                None => (visible?, Vec::new()),
            };
            for mount in named {
                let issuers = session.issuers(&mount).await?;
                session.export_mount(&mount, issuers, true, &mut export, &mut progress).await?;
            }
            session.export_related(others, &mut export, &mut progress).await?;
            Ok::<_, VaultError>(export)
        };
        read.await.map_err(|error| *error.why)
    }
}

impl Session<'_> {
    async fn pki_mounts(&self) -> Result<Vec<String>, VaultError> {
        // Unlike `sys/mounts`, this path needs no policy.
        let answer = self.get_json("sys/internal/ui/mounts").await?;
        let mounts = answer["data"]["secret"].as_object().into_iter().flatten();
        let mounts = mounts.filter(|(_, mount)| mount["type"] == "pki");
        let mounts: Vec<String> = mounts.map(|(path, _)| path.trim_matches('/').to_owned()).collect();
        if mounts.is_empty() {
            let why = refused("the server shows no PKI mount").fact("server", &self.client.spec.address);
            return Err(why
                .hint("set VAULT_TOKEN to a token that may list MOUNT/certs, or add /MOUNT to the URL")
                .into());
        }
        Ok(mounts)
    }

    /// Reads those of `mounts` that have the key of a CA in the export, or of one above or below it.
    async fn export_related(
        &self,
        mounts: Vec<String>,
        export: &mut Export,
        progress: &mut impl FnMut(usize, usize),
    ) -> Result<(), VaultError> {
        let mut left = Vec::new();
        for mount in mounts.into_iter().filter(|mount| !export.mounts.contains(mount)) {
            left.push((self.issuers(&mount).await?, mount));
        }
        let has_signed = |above: &Certificate, below: &Certificate| {
            above.subject_der == below.issuer_der && below.verify_signed_by(above)
        };
        let is_related = |one: &Certificate, other: &Certificate| {
            one.public_key == other.public_key || has_signed(one, other) || has_signed(other, one)
        };
        while let Some(position) = left.iter().position(|(issuers, _)| {
            let mut signers = issuers.iter().filter(|issuer| issuer.has_key);
            signers.any(|issuer| export.issuers.iter().any(|known| is_related(known, &issuer.certificate)))
        }) {
            let (issuers, mount) = left.remove(position);
            self.export_mount(&mount, issuers, false, export, progress).await?;
        }
        Ok(())
    }

    /// Returns the issuers of a mount. This needs no token, so no policy cuts the listing.
    async fn issuers(&self, mount: &str) -> Result<Vec<MountIssuer>, VaultError> {
        let Some(page) = self.page(&format!("{mount}/issuers?list=true")).await? else {
            return Ok(Vec::new());
        };
        let mut issuers = Vec::new();
        for id in page.keys {
            let path = format!("{mount}/issuer/{id}/json");
            let answer = self.get_json(&path).await?;
            let certificate =
                certificates(&answer["data"]["certificate"]).into_iter().next().ok_or_else(|| {
                    refused("an issuer of the mount cannot be read, or has a key of an unsupported type")
                        .fact("path", &path)
                })?;
            let has_key = page.info[&id]["key_id"] != "";
            issuers.push(MountIssuer {
                id,
                certificate,
                chain: certificates(&answer["data"]["ca_chain"]),
                has_key,
            });
        }
        Ok(issuers)
    }

    async fn export_mount(
        &self,
        mount: &str,
        issuers: Vec<MountIssuer>,
        is_named: bool,
        export: &mut Export,
        progress: &mut impl FnMut(usize, usize),
    ) -> Result<(), VaultError> {
        for issuer in &issuers {
            export.lists.extend(self.lists(&format!("{mount}/issuer/{}", issuer.id)).await?);
            export.certificates.extend(self.revoked_issuer(mount, issuer).await?);
        }
        let failure = match self.serials(mount).await {
            Err(error) if !is_named && error.status == Some(StatusCode::FORBIDDEN) => {
                Some(format!("the token may not list {mount}/certs"))
            }
            serials => self.export_certificates(mount, &serials?, export, progress).await.map(|()| None)?,
        };
        for MountIssuer { certificate, chain, has_key, .. } in issuers {
            let signer = MountSigner {
                issuer: certificate.clone(),
                mount: mount.to_owned(),
                failure: failure.clone(),
            };
            export.signers.extend(has_key.then_some(signer));
            export.issuers.extend(chain.into_iter().chain([certificate]));
        }
        export.mounts.push(mount.to_owned());
        Ok(())
    }

    /// Returns the CRLs of an issuer, each with its path. Only the unified ones of Vault Enterprise have the revocations
    /// of its other clusters.
    async fn lists(&self, issuer: &str) -> Result<Vec<(String, Crl)>, VaultError> {
        let mut lists = Vec::new();
        for (name, is_optional) in [("crl", false), ("unified-crl", true), ("unified-crl/delta", true)] {
            let path = format!("{issuer}/{name}/der");
            match self.get(&path).await {
                Ok(der) if der.is_empty() => {}
                Ok(der) => {
                    let list = Crl::from_der(&der).map_err(|error| error.explain().fact("path", &path))?;
                    lists.push((path, list));
                }
                Err(VaultError { reason: Reason::NoCrl, .. }) => {}
                Err(error) if is_optional && error.status.is_some() && !error.is_transient() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(lists)
    }

    /// Returns an issuer that `issuer/ID/revoke` has revoked. If another mount has signed it, no record and no CRL shows that.
    async fn revoked_issuer(
        &self,
        mount: &str,
        issuer: &MountIssuer,
    ) -> Result<Option<ExportedCertificate>, VaultError> {
        let answer = match self.get_json(&format!("{mount}/issuer/{}", issuer.id)).await {
            Err(VaultError { status: Some(StatusCode::FORBIDDEN), .. }) => return Ok(None),
            answer => answer?,
        };
        let at = answer["data"]["revocation_time"].as_i64().filter(|_| answer["data"]["revoked"] == true);
        Ok(at.map(|at| ExportedCertificate {
            der: issuer.certificate.der.clone(),
            revoked_at: Some(UnixTime::from_secs(at)),
        }))
    }

    async fn export_certificates(
        &self,
        mount: &str,
        serials: &[String],
        export: &mut Export,
        progress: &mut impl FnMut(usize, usize),
    ) -> Result<(), VaultError> {
        let mut gone = Vec::new();
        let paths = serials.iter().map(|serial| format!("{mount}/cert/{serial}"));
        let answers = stream::iter(paths).map(async |path| self.get_json(&path).await);
        let mut answers = std::pin::pin!(answers.buffered(REQUESTS_AT_ONCE).enumerate());
        while let Some((done, answer)) = answers.next().await {
            progress(done, serials.len());
            let answer = match answer {
                // `tidy` has removed an expired certificate since the listing.
                Err(VaultError { status: Some(StatusCode::NOT_FOUND), reason: Reason::None, .. }) => {
                    gone.push(&serials[done]);
                    continue;
                }
                answer => answer?,
            };
            let blocks = pem::decode(answer["data"]["certificate"].as_str().unwrap_or_default());
            let block = blocks.ok().and_then(|blocks| blocks.into_iter().next());
            let block = block
                .ok_or_else(|| refused("Vault's answer has no certificate").fact("serial", &serials[done]))?;
            let revoked_at = answer["data"]["revocation_time"].as_i64();
            let revoked_at =
                revoked_at.ok_or_else(|| unlike_vault(&format!("{mount}/cert/{}", serials[done])))?;
            let revoked_at = (revoked_at > 0).then(|| UnixTime::from_secs(revoked_at));
            export.certificates.push(ExportedCertificate { der: block.der.to_vec(), revoked_at });
        }
        let still_listed = if gone.is_empty() { Vec::new() } else { self.serials(mount).await? };
        match gone.into_iter().find(|serial| still_listed.binary_search(serial).is_ok()) {
            Some(serial) => {
                Err(refused("Vault lists a certificate that it does not send").fact("serial", serial).into())
            }
            None => Ok(()),
        }
    }

    async fn get_json(&self, path: &str) -> Result<Value, VaultError> {
        let answer = serde_json::from_slice(&self.get(path).await?);
        answer.map_err(|_| unlike_vault(path).into())
    }

    async fn get(&self, path: &str) -> Result<Bytes, VaultError> {
        let mut pauses = PAUSES_SECS.into_iter();
        loop {
            match (self.fetch(Method::GET, path, Bytes::new()).await, pauses.next()) {
                (Err(error), Some(pause)) if error.is_transient() && error.status.is_some() => {
                    tokio::time::sleep(error.retry_after.max(Duration::from_secs(pause))).await;
                }
                (outcome, _) => return outcome,
            }
        }
    }
}
