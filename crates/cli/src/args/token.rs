//! `certus token …`.

use std::str::FromStr;

use certus_client::view::selection::{TOKEN_ROLES, TOKEN_STATES};
use certus_pki::{Lifetime, NodeId, ServiceName, TokenId};
use certus_server::TokenName;
use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use super::login::GrantWord;

/// The commands of `certus token`.
#[derive(Subcommand)]
pub enum TokenCommand {
    /// Create a join token, or EAB credentials for ACME clients, on standard output
    #[command(alias = "new")]
    Create(Create),
    /// Change a token's settings; its nodes or ACME accounts get them at their next renewal
    Set(SetToken),
    /// List the join tokens and EAB credentials
    #[command(after_help = "Examples:
  certus token list
  certus token list --state ok --role worker
      those with which a worker can still join
  certus token list --json")]
    List(ListTokens),
    /// Revoke a join token or EAB credentials; nodes that joined stay valid, but ACME accounts are deactivated
    #[command(after_help = "Examples:
  certus token revoke 3f09c1a2b4d5")]
    Revoke {
        /// Id of the token, as `certus token list` shows it
        #[arg(value_name = "ID")]
        id: TokenId,
        #[command(flatten)]
        no_question: super::options::withdrawal::NoQuestion,
    },
}

/// `certus token list`.
#[derive(Args)]
pub struct ListTokens {
    /// Only tokens in this state
    #[arg(long, value_name = "STATE", value_parser = TOKEN_STATES)]
    pub state: Option<String>,
    /// Only tokens for this role
    #[arg(long, value_name = "ROLE", value_parser = TOKEN_ROLES)]
    pub role: Option<String>,
    /// Only tokens whose id begins with this text
    #[arg(long, value_name = "TEXT")]
    pub prefix: Option<String>,
}

/// The roles for which a token can be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TokenRole {
    Worker,
    Manager,
    /// An operator, or an application that operates the cluster
    Client,
}

/// `certus token create`.
#[derive(Args)]
#[command(
    after_help = "--lifetime is how long the token can be used, and --leaf-lifetime how long each certificate is
valid. Neither limits a worker's access, because the worker keeps renewing its certificate. To end
that access, use `certus node remove`.

Examples:
  certus token create > web-1.token
      one worker can join
  certus token create --role worker --id web-1 --san web-1.internal --san 10.0.0.21
      only web-1 can join, with these SANs in its certificate
  certus token create --member-of payments --uses 10
      for the replicas of the service `payments`
  certus token create --role worker --uses 50 --lifetime 2h
      for many nodes at once
  certus token create --role worker --id web-1 --replace
      a re-installed web-1 can join again, with a new key and the same SANs
  certus token create --uses 1000 --lifetime 30d --leaf-lifetime 1d --forget-after 1d
      for short-lived machines: they are removed automatically
  certus token create --role manager --id m2 > m2.token
      for `certus manager join`
  certus token create --role client --id ci --grant operate > ci.token
      for `certus login --token-file`
  certus token create --id dana --group dba > dana.token
      for a person who only uses `certus connect`
  certus token create --service --san '*.apps.internal'
      prints the directory URL and EAB credentials for certbot, Caddy, cert-manager and others
  certus token create --service --secret-url --san '*.printers.internal' --san 10.0.8.0/24
      for appliances and acme-tiny, which take only a directory URL"
)]
pub struct Create {
    /// Role of the node that joins
    #[arg(
        long,
        default_value = "worker",
        default_value_if("group", clap::builder::ArgPredicate::IsPresent, "client")
    )]
    pub role: TokenRole,
    /// Create EAB credentials instead of a join token: ACME clients get application certificates for the SANs in --san
    #[arg(long, requires = "san", conflicts_with_all = ["role", "id", "grant", "replace"])]
    pub service: bool,
    /// With --service: issue without ACME challenges, for clients that the managers cannot reach
    #[arg(long, requires = "service")]
    pub proven: bool,
    /// With --service: print a secret directory URL instead of EAB credentials, for ACME clients that do not
    /// support EAB
    #[arg(long, requires = "service", conflicts_with_all = ["role", "id", "grant", "replace"])]
    pub secret_url: bool,
    /// With --service: the EAB credentials do not expire
    #[arg(long, requires = "service", conflicts_with_all = ["role", "id", "grant", "replace", "ttl"])]
    pub until_revoked: bool,
    /// The only id that can join [default: any free id]
    #[arg(long, visible_alias = "name", value_name = "ID")]
    pub id: Option<NodeId>,
    /// DNS or IP SAN of the certificate; with --service also a range such as 10.0.0.0/24; may be repeated
    #[arg(long, value_name = "NAME|IP", value_delimiter = ',')]
    pub san: Vec<TokenName>,
    /// Make the worker a member of this service; may be repeated
    #[arg(long, value_name = "SERVICE", value_delimiter = ',', conflicts_with_all = ["service", "subject"])]
    pub member_of: Vec<ServiceName>,
    /// Make the client a member of this group; implies --role client; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with_all = ["service", "subject"])]
    pub group: Vec<certus_pki::GroupName>,
    /// How long the token itself can be used; for the certificates, see --leaf-lifetime [default: 1d; with
    /// --secret-url, until it is revoked]
    #[arg(long = "lifetime", alias = "ttl", value_name = "TIME")]
    pub ttl: Option<Lifetime>,
    /// How many nodes can join with it, or how many ACME accounts can be created [default: 1; with --secret-url or
    /// --until-revoked, 100000]
    #[arg(long, value_name = "N")]
    pub uses: Option<u32>,
    /// With --role client: the permission level [default: none with --group, else read; with --replace, the operator's
    /// current level unless revoked]
    #[arg(long, value_name = "GRANT")]
    pub grant: Option<GrantWord>,
    /// Let a node join with an id that exists or is blocked. That join revokes the previous key and removes the
    /// block. The node keeps its SANs and token settings, unless you give others
    #[arg(long, requires = "id")]
    pub replace: bool,
    /// With --replace: only a node whose JWT has exactly this `sub` claim may take the id, through its join rule.
    /// No secret is printed
    #[arg(long, value_name = "TEXT", requires_all = ["replace", "issuer"], conflicts_with_all = ["service", "san", "grant", "leaf_lifetime", "forget_after"], allow_hyphen_values = true)]
    pub subject: Option<String>,
    /// With --subject: the identity provider, as in `certus admit list`; for pods, `kubernetes`
    #[arg(long, value_name = "URL", requires = "subject", conflicts_with = "service")]
    pub issuer: Option<String>,
    #[command(flatten)]
    pub terms: TokenTerms,
}

/// `certus token set`.
#[derive(Args)]
#[command(after_help = "It also works after the token has expired or is used up. `certus node info NODE` shows the token
with which a node joined.

Examples:
  certus token set 3f09c1a2b4d5 --leaf-lifetime 1d --forget-after 7d
  certus token set 3f09c1a2b4d5 --san db.internal --remove-san db-old.internal
      also revokes the application certificates for db-old.internal that its workers deliver
  certus token set 3f09c1a2b4d5 --profile short
      its ACME accounts can order only this profile
  certus token set 3f09c1a2b4d5 --leaf-lifetime default --profile all
      the cluster's lifetime applies, and its accounts can order client certificates too",
    group = ArgGroup::new("change").required(true).multiple(true)
        .args(["san", "remove_san", "member_of", "remove_member_of", "leaf_lifetime", "forget_after", "profile"]))]
pub struct SetToken {
    /// Id of the token, as `certus token list` shows it
    #[arg(value_name = "ID")]
    pub id: TokenId,
    /// Add this DNS or IP SAN; for ACME clients also a range such as 10.0.0.0/24; may be repeated
    #[arg(long, alias = "add-san", value_name = "NAME|IP", value_delimiter = ',')]
    pub san: Vec<TokenName>,
    /// Remove this SAN or range; may be repeated
    #[arg(long, value_name = "NAME|IP", value_delimiter = ',')]
    pub remove_san: Vec<TokenName>,
    /// Make its workers members of this service; may be repeated
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    pub member_of: Vec<ServiceName>,
    /// End their membership of this service; may be repeated
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    pub remove_member_of: Vec<ServiceName>,
    #[command(flatten)]
    pub terms: TokenTerms,
}

/// The terms of a token.
#[derive(Args)]
pub struct TokenTerms {
    /// Lifetime of the certificates issued through this token, instead of the cluster's; a longer one needs the
    /// permission level admin
    #[arg(long, value_name = "TIME|default")]
    pub leaf_lifetime: Option<OrDefault>,
    /// How long after its certificate expires a worker is removed, instead of the cluster's setting
    #[arg(long, value_name = "TIME|default")]
    pub forget_after: Option<OrDefault>,
    /// For ACME accounts: the only profiles that they may order; may be repeated [default for a new token: server, short]
    #[arg(long, value_name = "PROFILE", value_delimiter = ',', value_parser = ["server", "mutual", "short", "all"])]
    pub profile: Vec<String>,
}

/// A time, or the word `default`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrDefault(Option<Lifetime>);

impl OrDefault {
    /// The time as requests have it: zero for the default.
    pub fn secs(self) -> u32 {
        self.0.map_or(0, Lifetime::secs)
    }
}

impl FromStr for OrDefault {
    type Err = certus_pki::time::LifetimeError;

    fn from_str(text: &str) -> Result<OrDefault, Self::Err> {
        (text != "default").then(|| text.parse()).transpose().map(OrDefault)
    }
}
