//! Options for a manager's public port, which serves external clients.

use certus_pki::{Diagnostic, San, error_code};
use certus_server::{PublicListen, PublicPortOptions, Resolver};
use clap::Args;

/// Options for a manager's public port, which serves external clients.
#[derive(Args, Clone)]
pub struct PublicPort {
    /// Address of the port for ACME clients and CRLs, or `off` [default: the API's address, port
    /// 7444, once a client needs it]
    #[arg(long, value_name = "IP:PORT|off")]
    public_listen: Option<PublicListen>,
    /// DNS name or IP address by which ACME clients reach that port; may be repeated [default: that of
    /// the API]
    #[arg(long, value_name = "NAME|IP", value_delimiter = ',')]
    public_name: Vec<San>,
    /// DNS server for the validation of ACME challenges, or `system` for those of this
    /// machine [default: system]
    #[arg(long, value_name = "HOST:PORT|system")]
    acme_resolver: Option<Resolver>,
}

impl PublicPort {
    /// Returns the first option that was given.
    fn first_given(&self) -> Option<&'static str> {
        let given = [
            ("--public-listen", self.public_listen.is_some()),
            ("--public-name", !self.public_name.is_empty()),
            ("--acme-resolver", self.acme_resolver.is_some()),
        ];
        given.into_iter().find_map(|(option, given)| given.then_some(option))
    }

    /// Returns an error if an option was given to a command that does not start the manager.
    pub fn refuse_unless(&self, starts: bool) -> Result<(), Diagnostic> {
        match self.first_given().filter(|_| !starts) {
            Some(option) => {
                Err(Diagnostic::new(error_code::USAGE, format!("{option} is for a manager that starts now"))
                    .hint("give it to `certus manager start`, or leave out --no-start"))
            }
            None => Ok(()),
        }
    }

    /// Returns the options for the manager.
    pub fn options(self) -> PublicPortOptions {
        PublicPortOptions {
            listen: self.public_listen,
            names: self.public_name,
            resolver: self.acme_resolver,
            refused_nonces: for_tests("CERTUS_TEST_REFUSED_NONCES").unwrap_or(0),
            default_port: for_tests("CERTUS_TEST_PUBLIC_PORT"),
        }
    }
}

/// Returns a setting for tests from the environment. A release build has none.
fn for_tests<T: std::str::FromStr>(variable: &str) -> Option<T> {
    std::env::var(variable).ok().filter(|_| cfg!(debug_assertions))?.parse().ok()
}
