//! `certus login` and `certus approve`.

use std::path::PathBuf;

use super::options::oidc::SourceParser;
use certus_pki::token::Pin;
use certus_pki::{Grant, NodeId};
use certus_sources::oidc::TokenSource;
use clap::{Args, ValueEnum};

/// `certus login`.
#[derive(Args)]
#[command(
    after_help = "Without options, shows a code and waits until an operator approves it and chooses your grant. With
--sso or --oidc, an admission rule gives the id and the grant. `certus cluster status` shows
the URL of a cluster.

Examples:
  certus login certus://10.0.0.7:7443#b8ed0c1f5f4a4a3d9a0c7d2b6e1f0a9c
  certus login certus://10.0.0.7:7443#b8ed0c1f5f4a4a3d9a0c7d2b6e1f0a9c --sso
      with your company account; `certus admit` has the rules
  certus login certus://10.0.0.7:7443#b8ed0c1f5f4a4a3d9a0c7d2b6e1f0a9c --oidc github
      in a CI job, without a secret
  certus login
      again, after your certificate has expired
  certus login certus://10.0.0.9:7443
      after the cluster was restored at another address: you keep your identity
  certus login certus://10.0.0.7:7443 --token-file ci.token
      without anybody's approval: for machines"
)]
pub(crate) struct Login {
    /// A manager with the pin of its cluster [default: the cluster that you used last]
    #[arg(value_name = "certus://HOST:PORT#PIN")]
    pub(crate) url: Option<String>,
    /// Pin of the cluster, if the URL has none
    #[arg(long, value_name = "HEX")]
    pub(crate) pin: Option<Pin>,
    /// File with a join token for a client; `-` reads standard input [env, if no pin is given: CERTUS_TOKEN]
    #[arg(long, value_name = "FILE|-")]
    pub(crate) token_file: Option<PathBuf>,
    /// Log in with your company account, in the browser
    #[arg(long, group = "by_rule", conflicts_with_all = ["token_file", "id"])]
    pub(crate) sso: bool,
    /// With --sso: show a code, for a browser on another device
    #[arg(long, requires = "sso")]
    pub(crate) no_browser: bool,
    /// Log in with a token from file:PATH, env:NAME, command:LINE, github, gcp or azure. Later commands renew with it
    #[arg(long, group = "by_rule", value_name = "SOURCE", value_parser = SourceParser, conflicts_with_all = ["token_file", "id"])]
    pub(crate) oidc: Option<TokenSource>,
    /// Audience of the tokens to request [default: spiffe://CLUSTER]
    #[arg(long, value_name = "AUDIENCE", requires = "oidc", conflicts_with = "sso")]
    pub(crate) oidc_audience: Option<String>,
    /// The admission rule, if several match
    #[arg(long, value_name = "NAME", requires = "by_rule")]
    pub(crate) rule: Option<NodeId>,
    /// Your id in the cluster [default: that of the token, or cli-USER-MACHINE]
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<NodeId>,
    /// Replace this user's identity
    #[arg(long)]
    pub(crate) force: bool,
}

/// `certus approve`.
#[derive(Args)]
#[command(
    after_help = "Compare the key with the one that the other terminal shows: somebody else may have talked you
into approving a stranger's request.

Examples:
  certus approve
      lists who waits
  certus approve KMXP-TFRT
      a person or machine may read from now on; a worker joins
  certus approve KMXP-TFRT --grant operate --key 3f9a --yes
  certus approve web-1
      a node that was off for too long
  certus approve KMXP-TFRT --refuse
  certus approve --restored
      after a restore: shows what nodes know, records it, and lets rules and accounts admit again
  certus approve --restored ann --grant admin --key 3f9a
      an operator whose certificate is from after the backup"
)]
#[command(group(clap::ArgGroup::new("subject").args(["name", "restored"]).multiple(true)))]
pub(crate) struct Approve {
    /// The code that the machine shows, or the id that it asks for: ID or ROLE/ID
    #[arg(value_name = "CODE|ID")]
    pub(crate) name: Option<String>,
    /// What a person may do [default: read, or as before for an operator who proves the last key]
    #[arg(long, value_name = "GRANT", requires = "name")]
    pub(crate) grant: Option<GrantWord>,
    /// The beginning of the key, as the other terminal shows it
    #[arg(long, value_name = "HEX", requires = "name")]
    pub(crate) key: Option<String>,
    /// Refuse the request
    #[arg(long, requires = "name")]
    pub(crate) refuse: bool,
    /// Do not ask for confirmation; more than `read` also needs --key
    #[arg(long, requires = "subject")]
    pub(crate) yes: bool,
    /// Approve a restore, and record what only nodes know; with an id or a serial, record only that certificate. Needs an admin
    #[arg(long, conflicts_with = "refuse")]
    pub(crate) restored: bool,
    /// Distrust an issuer from after the backup, by the beginning of its key hash, or those of a lost manager whose list lacks
    /// a revocation, by its id. Repeat the option for each
    #[arg(long, value_name = "ISSUER|ID", requires = "restored", conflicts_with = "name")]
    pub(crate) distrust: Vec<String>,
    /// Show what --restored would record, and change nothing
    #[arg(long, requires = "restored")]
    pub(crate) dry_run: bool,
}

/// What an operator may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum GrantWord {
    /// See everything, change nothing
    Read,
    /// Admit workers, renew and revoke
    Operate,
    /// Everything, also operators and managers
    Admin,
}

impl GrantWord {
    pub(crate) const fn grant(self) -> Grant {
        match self {
            GrantWord::Read => Grant::Read,
            GrantWord::Operate => Grant::Operate,
            GrantWord::Admin => Grant::Admin,
        }
    }
}
