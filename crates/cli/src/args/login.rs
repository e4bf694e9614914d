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
    after_help = "Without options, the command shows a code and waits until an operator approves it and chooses your
permission level. With --sso or --oidc, an OIDC join rule sets your id and permission level. `certus
cluster status` shows the URL of a cluster.

Examples:
  certus login certus://10.0.0.7:7443#b8ed0c1f5f4a4a3d9a0c7d2b6e1f0a9c
  certus login certus://10.0.0.7:7443#b8ed0c1f5f4a4a3d9a0c7d2b6e1f0a9c --sso
      with your company account; `certus admit list` shows the join rules
  certus login certus://10.0.0.7:7443#b8ed0c1f5f4a4a3d9a0c7d2b6e1f0a9c --oidc github
      in a CI job, without a secret
  certus login
      again, after your certificate has expired
  certus login certus://10.0.0.9:7443
      after the cluster was restored at another address: you keep your identity
  certus login certus://10.0.0.7:7443 --token-file ci.token
      with a join token, which needs no approval: for machines"
)]
pub struct Login {
    /// URL of a manager, with the root fingerprint after `#` [default: the cluster that you used last]
    #[arg(value_name = "certus://HOST:PORT#PIN")]
    pub url: Option<String>,
    /// Root fingerprint of the cluster, if the URL has none
    #[arg(long, value_name = "HEX")]
    pub pin: Option<Pin>,
    /// File with a join token for a client; `-` reads standard input [env, if no root fingerprint is given:
    /// CERTUS_TOKEN]
    #[arg(long, value_name = "FILE|-")]
    pub token_file: Option<PathBuf>,
    /// Log in with your company account, in the browser
    #[arg(long, group = "by_rule", conflicts_with_all = ["token_file", "id"])]
    pub sso: bool,
    /// With --sso: show a code, for a browser on another device
    #[arg(long, requires = "sso")]
    pub no_browser: bool,
    /// Log in with a JWT from file:PATH, env:NAME, command:LINE, github, gcp or azure. Later commands renew from
    /// the same source
    #[arg(long, group = "by_rule", value_name = "SOURCE", value_parser = SourceParser, conflicts_with_all = ["token_file", "id"])]
    pub oidc: Option<TokenSource>,
    /// Audience of the JWTs to request [default: spiffe://CLUSTER]
    #[arg(long, value_name = "AUDIENCE", requires = "oidc", conflicts_with = "sso")]
    pub oidc_audience: Option<String>,
    /// The OIDC join rule to use, if several match
    #[arg(long, value_name = "NAME", requires = "by_rule")]
    pub rule: Option<NodeId>,
    /// Your id in the cluster [default: the id in the join token, or cli-USER-MACHINE]
    #[arg(long, value_name = "ID")]
    pub id: Option<NodeId>,
    /// Replace this user's identity
    #[arg(long)]
    pub force: bool,
}

/// `certus approve`.
#[derive(Args)]
#[command(
    after_help = "An attacker may try to talk you into approving their request. So compare the key hash with the one
that the requester's terminal shows.

Examples:
  certus approve
      lists the pending requests
  certus approve KMXP-TFRT
      a worker joins; an operator gets the permission level read
  certus approve KMXP-TFRT --grant operate --key 3f9a --yes
  certus approve web-1
      a node that was offline for too long to renew
  certus approve KMXP-TFRT --refuse
  certus approve --restored
      after a restore: shows and records what nodes report, and reactivates rules and ACME accounts
  certus approve --restored ann --grant admin --key 3f9a
      an operator whose certificate is from after the backup"
)]
#[command(group(clap::ArgGroup::new("subject").args(["name", "restored"]).multiple(true)))]
pub struct Approve {
    /// The code that the machine shows, or the id that it asks for: ID or ROLE/ID
    #[arg(value_name = "CODE|ID")]
    pub name: Option<String>,
    /// Permission level of an operator [default: read, or the previous level if the operator still has the last key]
    #[arg(long, value_name = "GRANT", requires = "name")]
    pub grant: Option<GrantWord>,
    /// Prefix of the key hash, as the requester's terminal shows it
    #[arg(long, value_name = "HEX", requires = "name")]
    pub key: Option<String>,
    /// Refuse the request
    #[arg(long, requires = "name")]
    pub refuse: bool,
    /// Do not ask for confirmation; more than `read` also needs --key
    #[arg(long, requires = "subject")]
    pub yes: bool,
    /// Approve a restore, and record what nodes report from after the backup; with an id or a serial, record only
    /// that certificate. Needs the permission level admin
    #[arg(long, conflicts_with = "refuse")]
    pub restored: bool,
    /// Distrust an intermediate CA that is newer than the backup, by a prefix of its key hash; may be repeated
    #[arg(long, value_name = "ISSUER", requires = "restored", conflicts_with = "name")]
    pub distrust: Vec<String>,
    /// Show what --restored would record, and change nothing
    #[arg(long, requires = "restored")]
    pub dry_run: bool,
}

/// What an operator may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum GrantWord {
    /// See everything, change nothing
    Read,
    /// Enrol workers, renew and revoke
    Operate,
    /// Everything, including changes to operators and managers
    Admin,
}

impl GrantWord {
    pub const fn grant(self) -> Grant {
        match self {
            GrantWord::Read => Grant::Read,
            GrantWord::Operate => Grant::Operate,
            GrantWord::Admin => Grant::Admin,
        }
    }
}
