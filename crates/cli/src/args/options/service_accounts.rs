//! Options for managers that admit Kubernetes pods by their service accounts.

use std::path::Path;

use certus_kubernetes::api::{SERVICE_ACCOUNT, api_server};
use certus_pki::{Diagnostic, EndpointUrl, error_code};
use certus_server::{AdmittedAccount, ServiceAccountOptions};
use certus_sources::bearer::service_account_keys::KeySetSource;
use clap::Args;

/// The service accounts whose pods may join.
#[derive(Args, Clone)]
pub struct ServiceAccounts {
    /// Kubernetes service accounts whose pods may join as workers without a join token, optionally with a SAN for
    /// their certificates: shop/web=web.shop.svc
    #[arg(long, value_name = "NS/NAME[=DNS]", value_delimiter = ',')]
    service_account: Vec<AdmittedAccount>,
    /// Keys that verify service account JWTs, also for `certus admit add`: a JWK set, or the API server as
    /// certus://HOST:PORT?ca-bundle=FILE&jwt-file=FILE [default: the API server of this pod]
    #[arg(long, value_name = "FILE|URL")]
    service_account_keys: Option<String>,
}

/// The API server, for a process that has lost the variables of its container.
const API_SERVER: &str = "kubernetes.default.svc:443";

impl ServiceAccounts {
    /// Returns whether an option was given.
    fn is_given(&self) -> bool {
        !self.service_account.is_empty() || self.service_account_keys.is_some()
    }

    /// Returns the options for the manager; `None` if no pod may join.
    ///
    /// # Errors
    /// The URL of the keys is not valid.
    pub fn options(self) -> Result<Option<ServiceAccountOptions>, Diagnostic> {
        self.is_given().then(|| self.options_in(Path::new(SERVICE_ACCOUNT))).transpose()
    }

    /// Returns the options for a manager in a pod, whose own service account is in the folder `account`.
    pub fn options_in(self, account: &Path) -> Result<ServiceAccountOptions, Diagnostic> {
        let resolver = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let domain = certus_kubernetes::service_names::domain(&resolver).to_owned();
        let Some(text) = self.service_account_keys.as_deref() else {
            let server = api_server(|name| std::env::var(name).ok())
                .unwrap_or_else(|_| API_SERVER.parse().expect("a valid address"));
            let mut url = EndpointUrl::plain(server);
            url.ca_bundle = Some(account.join("ca.crt"));
            url.token_file = Some(account.join("token"));
            let keys = KeySetSource::ApiServer(url);
            return Ok(ServiceAccountOptions { allowed: self.service_account, keys, domain });
        };
        let keys = match EndpointUrl::read(text)? {
            Some(url) if url.is_plaintext || url.token.is_some() || url.pin.is_some() => {
                let message = "the URL of the Kubernetes API server may name only roots and a JWT file";
                return Err(Diagnostic::new(error_code::USAGE, message).hint("certus manager start --help"));
            }
            Some(url) => KeySetSource::ApiServer(url),
            None => KeySetSource::File(text.into()),
        };
        Ok(ServiceAccountOptions { allowed: self.service_account, keys, domain })
    }
}
