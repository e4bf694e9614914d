//! Options that several commands share: the CA, the lifetime and the names of a certificate.

use std::path::PathBuf;

use certus_pki::{AltName, Lifetime};
use clap::Args;

/// The CA that signs.
#[derive(Args, Clone, Default)]
pub struct CaSelection {
    /// CA directory, or its ca.crt [env: CERTUS_CA; default: the output directory, `.` or `certs`]
    #[arg(long, value_name = "DIR|FILE", env = "CERTUS_CA", hide_env = true)]
    pub ca: Option<PathBuf>,
    /// Key of the CA, as a file or a PKCS#11 URI, if it is not in the CA directory
    #[arg(long, value_name = "FILE|URI")]
    pub ca_key: Option<PathBuf>,
    /// File with the passphrase of the CA's key; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
}

/// The lifetime of a certificate.
#[derive(Args, Clone, Copy, Default)]
pub struct LifetimeArgs {
    /// Lifetime of the certificate: 90d, 36h, 10y
    #[arg(long, alias = "ttl", value_name = "TIME", conflicts_with = "days")]
    lifetime: Option<Lifetime>,
    /// Lifetime in days
    #[arg(long, hide = true, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: Option<u32>,
}

impl LifetimeArgs {
    /// Returns the lifetime, if an option gave one.
    pub fn given(self) -> Option<Lifetime> {
        self.lifetime.or(self.days.map(Lifetime::from_days))
    }
}

/// The names of a certificate besides its common name.
#[derive(Args, Clone, Default)]
pub struct SanArgs {
    /// SANs: web.internal, 10.0.0.7, or with their type dns:X, ip:X, email:X, uri:X
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub san: Vec<AltName>,
    /// DNS SANs
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub dns: Vec<String>,
    /// IP address SANs
    #[arg(long, value_name = "IP,…", value_delimiter = ',')]
    pub ip: Vec<String>,
    /// E-mail address SANs
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',')]
    pub email: Vec<String>,
}

impl SanArgs {
    /// Returns all names, in the order of the options.
    pub fn all(&self) -> Result<Vec<AltName>, certus_pki::alt_name::AltNameError> {
        let dns = self.dns.iter().map(|name| AltName::dns(name));
        let ip = self.ip.iter().map(|ip| AltName::ip(ip));
        let email = self.email.iter().map(|address| AltName::email(address));
        self.san.iter().cloned().map(Ok).chain(dns).chain(ip).chain(email).collect()
    }

    /// Returns whether no name was given.
    pub fn is_empty(&self) -> bool {
        self.san.is_empty() && self.dns.is_empty() && self.ip.is_empty() && self.email.is_empty()
    }
}
