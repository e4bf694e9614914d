//! `certus login`, `certus connect` and `certus approve`.

pub(super) mod ssh;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::options::oidc::SourceParser;
use certus_node::Transport;
use certus_pki::token::Pin;
use certus_pki::{Grant, NodeId, ServiceName};
use certus_sources::oidc::TokenSource;
use clap::builder::{PossibleValuesParser, TypedValueParser};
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

/// `certus connect`.
#[derive(Args)]
#[command(
    after_help = "The command authenticates with your login, and needs no configuration. It keeps running when you log in again. Without --listen, it relays standard input and output for one connection.

Every user of this machine can connect to a port as you. Only you can connect to a Unix socket.

Examples:
  certus connect
      lists what you may connect to
  certus connect db --listen 5433
      then: psql -h 127.0.0.1 -p 5433
  certus connect db --listen ~/.certus/.s.PGSQL.5432
      then: psql -h ~/.certus
  certus connect db.internal:6432 --listen 5433
      a listener without a service; its worker must have that name
  ssh -o ProxyCommand='certus connect bastion' deploy@bastion"
)]
pub struct Connect {
    /// A service, or the address of a listener
    #[arg(value_name = "SERVICE|HOST:PORT", value_parser = destination)]
    pub to: Option<Destination>,
    /// Local port on loopback, or the path of a Unix socket; port 0 takes a free one
    #[arg(long, value_name = "PORT|PATH", requires = "to", value_parser = local_end)]
    pub listen: Option<LocalEnd>,
    /// Transport of the listener [default: found out for what `certus connect` lists, else tcp]
    #[arg(long, value_name = "TRANSPORT", requires = "to")]
    #[arg(value_parser = PossibleValuesParser::new(Transport::ALL.map(Transport::as_str)).try_map(|name| transport_named(&name).ok_or("unknown")))]
    pub transport: Option<Transport>,
}

/// The server side of `certus connect`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// The replicas that the managers list.
    Service(ServiceName),
    /// `HOST:PORT` of a listener.
    Address(String),
}

impl std::fmt::Display for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Destination::Service(name) => name.fmt(f),
            Destination::Address(address) => address.fmt(f),
        }
    }
}

/// The local side of `certus connect`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocalEnd {
    /// An address on loopback.
    Port(SocketAddr),
    /// A Unix socket.
    Socket(PathBuf),
}

/// Returns the transport with this name in a configuration.
pub fn transport_named(name: &str) -> Option<Transport> {
    Transport::ALL.into_iter().chain([Transport::Postgres]).find(|transport| transport.as_str() == name)
}

fn destination(text: &str) -> Result<Destination, String> {
    let text = text.trim().to_lowercase();
    let name =
        text.strip_prefix(ServiceName::PREFIX).filter(|name| name.parse::<u16>().is_err()).unwrap_or(&text);
    match name.parse() {
        Ok(service) => Ok(Destination::Service(service)),
        Err(_) if certus_config::is_address(&text) => Ok(Destination::Address(text)),
        Err(_) => Err("expected the name of a service, or HOST:PORT; `certus connect` lists them".to_owned()),
    }
}

fn local_end(text: &str) -> Result<LocalEnd, &'static str> {
    if let Some(path) = text.strip_prefix("unix:").or(text.contains('/').then_some(text)) {
        return std::path::absolute(path).map(LocalEnd::Socket).or(Err("expected the path of a socket"));
    }
    let port = text.strip_prefix("localhost:").or(text.strip_prefix(':')).unwrap_or(text).parse::<u16>();
    match port.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))).or(text.parse()) {
        Ok(address) if address.ip().is_loopback() => Ok(LocalEnd::Port(address)),
        Ok(_) => Err("only loopback is possible, because whoever reaches this port connects as you"),
        Err(_) => Err("expected a port such as 5433, an address on loopback, or a path such as ./db.sock"),
    }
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
    /// Only log in, and use `certus connect`
    None,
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
            GrantWord::None => Grant::None,
            GrantWord::Read => Grant::Read,
            GrantWord::Operate => Grant::Operate,
            GrantWord::Admin => Grant::Admin,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_listens_only_where_other_machines_cannot_reach_it() {
        let port = |address: &str| Some(LocalEnd::Port(address.parse().unwrap()));
        for (text, expected) in [
            ("5433", port("127.0.0.1:5433")),
            (":5433", port("127.0.0.1:5433")),
            ("localhost:5433", port("127.0.0.1:5433")),
            ("[::1]:5433", port("[::1]:5433")),
            ("/run/db.sock", Some(LocalEnd::Socket("/run/db.sock".into()))),
            ("unix:/run/db.sock", Some(LocalEnd::Socket("/run/db.sock".into()))),
            ("0.0.0.0:5433", None),
            ("[::]:5433", None),
            ("laptop.internal:5433", None),
            ("65536", None),
            ("unix:", None),
        ] {
            assert_eq!(local_end(text).ok(), expected, "{text}");
        }
    }
}
