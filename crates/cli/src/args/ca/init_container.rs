//! `certus ca init-container`.

use std::path::PathBuf;

use certus_pki::Lifetime;
use clap::Args;

use crate::args::options::files::{CaSelection, LifetimeArgs};

/// `certus ca init-container`.
#[derive(Args)]
#[command(
    after_help = "Writes tls.crt, tls.key and ca.crt for the other containers of the pod. The certificate is valid
for servers and clients. Its SANs are NAME, NAME.NS, NAME.NS.svc and NAME.NS.svc.DOMAIN, with
the cluster's domain from /etc/resolv.conf. If the files exist, only what is due is renewed:
after two thirds of the lifetime, or if the CA or the SANs changed.

With --jwt --jwt-issuer shop --jwt-audience db it also writes token.jwt, with which the pod calls
the service db. That file has the same mode as the key, and is renewed separately.

All files are replaced atomically through the link DIR/..data, as Kubernetes does for a Secret.
The key has mode 0600; in a volume with fsGroup, that group can read it.

The CA comes from a Secret with ca.crt and ca.key, which every pod of the service mounts. It
keeps no record of the certificates, because the mounted files are read-only. The command needs
neither root nor a writable root file system.

With --keep it renews until the pod ends, as a sidecar (restartPolicy: Always). With the
startupProbe `certus cert info DIR/tls.crt` the next containers start when the files exist.

Examples:
  certus ca init-container --output-dir /tls --service web --namespace shop --ca /ca
  certus ca init-container --output-dir /tls --service web --namespace shop --ca /ca --keep --lifetime 24h
  certus ca init-container --output-dir /tls --service db --namespace shop --ca /ca --headless
      also for the pods of a StatefulSet: *.db.shop.svc
  certus ca init-container --output-dir /tls --service web --namespace shop --ca /ca --jwt
      also writes jwt.json for listeners with `bearer:`; jwt.key is in the Secret too
  certus ca init-container --output-dir /tls --service web --namespace shop --development
      without a Secret, for a single pod: creates a CA in /tls/ca"
)]
pub struct InitContainer {
    /// Directory for the files: a volume that the containers of the pod share
    #[arg(short = 'o', long = "output-dir", alias = "out", value_name = "DIR")]
    pub out: PathBuf,
    /// Name of the Kubernetes Service
    #[arg(long, value_name = "NAME", value_parser = label)]
    pub service: String,
    /// Namespace of the Service
    #[arg(long, value_name = "NS", value_parser = label)]
    pub namespace: String,
    #[command(flatten)]
    pub ca_args: CaSelection,
    #[command(flatten)]
    pub lifetime: LifetimeArgs,
    /// Also write jwt.json: the public key of jwt.key, which is stored beside the CA and signs JWTs
    #[arg(long)]
    pub jwt: bool,
    /// Also write token.jwt, a JWT for this service (`aud`); may be repeated
    #[arg(long, value_name = "NAME", requires_all = ["jwt", "jwt_issuer"])]
    pub jwt_audience: Vec<String>,
    /// Issuer of the JWT (`iss`)
    #[arg(long, value_name = "NAME", requires = "jwt_audience")]
    pub jwt_issuer: Option<String>,
    /// Subject of the JWT (`sub`) [default: NAME.NS.svc]
    #[arg(long, value_name = "NAME", requires = "jwt_audience")]
    pub jwt_subject: Option<String>,
    /// Lifetime of the JWT; it is renewed after two thirds
    #[arg(long, value_name = "TIME", default_value = "1h", requires = "jwt_audience")]
    pub jwt_lifetime: Lifetime,
    /// Add a SAN for the pods of a headless Service: *.NAME.NS.svc
    #[arg(long)]
    pub headless: bool,
    /// Run until SIGTERM, and renew what is due; checks the CA every minute
    #[arg(long)]
    pub keep: bool,
    /// Create a CA for this pod alone if there is none; other pods do not trust it
    #[arg(long)]
    pub development: bool,
}

/// Reads a name of Kubernetes: one label of a DNS name (RFC 1123).
fn label(text: &str) -> Result<String, String> {
    let is_label = (1..=63).contains(&text.len())
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    let expected = "expected 1 to 63 lower-case letters, digits and hyphens, without a dot";
    if is_label { Ok(text.to_owned()) } else { Err(expected.to_owned()) }
}
