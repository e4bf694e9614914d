//! `certus cert …`.

pub(super) mod offline;
pub(super) mod renew;

use std::path::PathBuf;

use certus_pki::{Lifetime, Reason, Role, TokenId};
use certus_wire::v1;
use clap::{Args, Subcommand, ValueEnum};

use super::options::files::CaSelection;
use super::options::server::ServerArgs;
use offline::{CertCheck, Export, Issue, Sign, Verify};
use renew::Renew;

/// The commands of `certus cert`.
#[derive(Subcommand)]
pub enum CertCommand {
    /// Create a key and a certificate, signed by a file-based CA or the cluster
    Issue(Box<Issue>),
    /// Sign a certificate signing request (CSR) with a file-based CA or the cluster
    Sign(Box<Sign>),
    /// Renew certificates of a file-based CA, with the same SANs and lifetime
    Renew(Box<Renew>),
    /// Verify a certificate against trusted roots, and explain why it fails
    Verify(Verify),
    /// Convert certificates and keys: PEM, DER, PKCS#7, PKCS#12
    Export(Export),
    /// Find certificates that expire soon, in files, in a CA directory or on servers
    Check(CertCheck),
    /// List issued certificates and their status
    List(List),
    /// Show what a certificate contains
    #[command(aliases = ["inspect", "show"])]
    Info(Info),
    /// Revoke a certificate, or all certificates of a node or a name; revoking a node also blocks its id
    Revoke(Revoke),
    /// Renew certificates of a cluster now, with new keys: yours, one node's or all
    Rotate(Rotate),
}

/// `certus cert list`.
#[derive(Args)]
#[command(
    after_help = "Shows the newest certificate of each node that is neither revoked nor expired, then the application
certificates. Options select others. Pages are printed as they arrive. With --limit, the last line
has the cursor of the next page, which stays valid when certificates are added or removed.

Examples:
  certus cert list
  certus cert list --expiring 30d
  certus cert list --prefix web- --role worker
  certus cert list --node web-1 --all
      also replaced, revoked and expired ones
  certus cert list --revoked
      those that are rejected now
  certus cert list --issuer m2
      signed by this manager, or by the key with this prefix, as `certus cluster status` shows it
  certus cert list --sort issued --limit 20
      the last 20
  certus cert list --limit 100 --json | jq -r .next
      prints the cursor for --after
  certus cert list --ca certs
      what a file-based CA issued
  certus cert list --services --expiring 7d
      application certificates, with the accounts of ACME clients
  certus cert list --archived web-1
      its certificates that expired long ago
  certus cert list --unknown
      after a restore; to reject one of them, run `certus cert revoke SERIAL`

With --ca DIR (or CERTUS_CA) the list comes from a CA directory and no manager is contacted."
)]
pub struct List {
    #[command(flatten)]
    pub ca_args: CaSelection,
    /// Only certificates of this node: an id, or ROLE/ID
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Only certificates with this role: manager, worker, client, or service (the same as --services)
    #[arg(long, value_name = "ROLE")]
    pub role: Option<Role>,
    /// Only certificates with a node's id or a name that begins with this text; ignores case
    #[arg(long, value_name = "TEXT", conflicts_with = "node")]
    pub prefix: Option<String>,
    /// Only certificates with this whole id or name; ignores case
    #[arg(long, value_name = "NAME", conflicts_with_all = ["node", "prefix", "unknown", "adopted", "archived"])]
    pub name: Option<String>,
    /// Only certificates that expire within this time
    #[arg(long, alias = "within", value_name = "TIME")]
    pub expiring: Option<Lifetime>,
    /// Only certificates that do not expire within this time
    #[arg(long, value_name = "TIME", conflicts_with_all = ["unknown", "adopted"])]
    pub expiring_after: Option<Lifetime>,
    /// Only revoked certificates; with --all also those that have expired
    #[arg(long)]
    pub revoked: bool,
    /// Only certificates signed by this intermediate CA: a manager's id, or a prefix of the CA's key hash
    #[arg(long, value_name = "ISSUER")]
    pub issuer: Option<String>,
    /// Include revoked, replaced and expired certificates, until they move to the archive
    #[arg(long)]
    pub all: bool,
    /// Sort by time of expiry, by time of issue (newest first), or by node [default: node where --node,
    /// --role or --prefix is given, else expires]
    #[arg(long, value_name = "ORDER", hide_default_value = true)]
    pub sort: Option<SortOrder>,
    /// Print at most this many
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Continue after this cursor of an earlier list with the same options
    #[arg(long, value_name = "CURSOR")]
    pub after: Option<String>,
    /// Certificates that are in use but not in the database, because they are newer than a restored backup
    #[arg(long, conflicts_with_all = ["node", "role", "prefix", "expiring", "revoked", "issuer", "all", "sort",
        "limit", "after"])]
    pub unknown: bool,
    /// Certificates of the CA that `cluster init --from-ca` imported
    #[arg(long, conflicts_with_all = ["node", "role", "prefix", "expiring", "revoked", "issuer", "all", "sort",
        "limit", "after", "unknown"])]
    pub adopted: bool,
    /// Only application certificates: issued over ACME, delivered by a worker, or manually issued
    #[arg(long, conflicts_with_all = ["node", "role", "issuer", "sort", "unknown", "adopted"])]
    pub services: bool,
    /// Only application certificates that are renewed by an ACME client (service), a worker, or manually (person)
    #[arg(long, value_name = "WHO", value_parser = certus_client::view::selection::HELD_BY,
        conflicts_with_all = ["node", "role", "issuer", "sort", "unknown", "adopted"])]
    pub held_by: Option<String>,
    /// Search the archive, which has the certificates that expired long ago; without a value, list them all
    #[arg(long, value_name = "NAME|SERIAL", num_args = 0..=1, default_missing_value = "",
        conflicts_with_all = ["node", "role", "prefix", "expiring", "expiring_after", "revoked", "issuer", "all", "sort",
        "limit", "after", "unknown", "adopted", "services", "held_by"])]
    pub archived: Option<String>,
}

/// The order of a list of certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SortOrder {
    /// Earliest expiry first
    Expires,
    /// Newest first; slower, because the manager has no index for it
    Issued,
    /// By role and id
    Node,
}

/// `certus cert info`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus cert info
      this user's own certificate
  certus cert info --data-dir w1
      the certificate of a node on this machine
  certus cert info w1/certs/worker-web-1/node.crt
      a file; no manager is contacted
  certus cert info web-1
  certus cert info 7c01f0…e9
  certus cert info host-a --ca certs
      from a file-based CA
  certus cert info https://host-a.example.com
      the certificate of a server, and what it requests from clients; also HOST:PORT
  certus cert info mail.example.com:587 --starttls smtp
  certus cert info web.crt --key web.key
      also compares the key with the certificate; exits with 3 if they do not match
  certus cert info web.crt --text
      every field, one per line, for diff
  openssl req -new -key web.key -subj /CN=web | certus cert info -

Files: certificates, bundles, CSRs, CRLs, keys, PKCS#7, PKCS#12; PEM or DER. All kinds of
certificates are shown, also those that Certus would not accept. If one object cannot be read, the
others are still shown and the exit code is 1.")]
pub struct Info {
    /// File, HOST:PORT, serial, node id or name in an application certificate; `-` reads standard input [default:
    /// this user's certificate]
    #[arg(value_name = "FILE|HOST:PORT|SERIAL|NODE")]
    pub object: Option<String>,
    /// Show all fields of each certificate
    #[arg(long)]
    pub text: bool,
    /// Check whether this private key belongs to the certificate
    #[arg(long, value_name = "FILE", requires = "object")]
    pub key: Option<PathBuf>,
    #[command(flatten)]
    pub server: ServerArgs,
    /// Show the certificates in this data directory of a node
    #[arg(long, value_name = "DIR", conflicts_with = "object")]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub ca_args: CaSelection,
}

/// `certus cert revoke`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus cert revoke web-2 --reason key-compromise --wait
      all certificates of web-2; returns when all connected nodes reject them
  certus cert revoke 7c01f0…e9 --reason superseded
      one certificate; the whole node if this is its newest, or with --reason key-compromise
  certus cert revoke shop.apps.internal
      all valid application certificates with this name; if a node has the same id, write
      service/NAME to mean the application certificates
  certus cert revoke shop.crt --reason key-compromise
      revokes this certificate's owner; an ACME client's account is suspended too
  certus cert revoke --account 3f09c1a2b4d5-1 --reason key-compromise
      all certificates of an ACME account; also deactivates the account
  certus cert revoke --token 3f09c1a2b4d5 --dry-run
      shows who joined with this token; without --dry-run, revokes them and the token
  certus cert revoke --intermediate 4ca1e07b95d2f3c8 --dry-run
      shows who has certificates from this intermediate CA; without --dry-run, revokes it
  certus cert revoke host-a --ca certs
      in a file-based CA, also its previous certificates; updates all.crl, which the hosts need

Reasons: unspecified, key-compromise, affiliation-changed, superseded, cessation-of-operation,
privilege-withdrawn (RFC 5280 5.3.1)")]
pub struct Revoke {
    #[command(flatten)]
    pub ca_args: CaSelection,
    /// Node id, ROLE/ID, name in an application certificate (also as service/NAME), serial, or a file with the
    /// certificate and its chain
    #[arg(
        value_name = "NODE|SERIAL|FILE",
        required_unless_present_any = ["selection", "intermediate"],
        conflicts_with = "selection"
    )]
    pub object: Option<String>,
    #[command(flatten)]
    pub selection: Selection,
    /// An intermediate CA of the cluster, with all its certificates; for revocations that its own CRL cannot list
    #[arg(long, value_name = "ID", conflicts_with_all = ["object", "selection", "reason"])]
    pub intermediate: Option<String>,
    /// Reason of the revocation
    #[arg(long, value_name = "REASON", default_value = "unspecified")]
    pub reason: Reason,
    /// Wait until every connected node reports that it rejects the certificate
    #[arg(long)]
    pub wait: bool,
    /// Longest time to wait
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
    /// Show what it would do, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub(crate) no_question: super::options::withdrawal::NoQuestion,
}

/// Several holders of a cluster.
#[derive(Args)]
#[group(id = "selection", multiple = false)]
pub struct Selection {
    /// All nodes or ACME accounts that used this join token or these EAB credentials; `certus token list` shows the ids
    #[arg(long, value_name = "ID")]
    pub token: Option<TokenId>,
    /// All certificates of this ACME account; `certus acme accounts` shows the ids
    #[arg(long, value_name = "ID")]
    pub account: Option<String>,
    /// All certificates of all ACME accounts; `cert rotate` also renews those that workers deliver to applications
    #[arg(long)]
    pub services: bool,
}

impl Selection {
    /// The holders that the options select, if any does.
    pub fn to_wire(&self) -> Option<v1::Selection> {
        let token = self.token.map(|token| v1::selection::Kind::Token(token.as_bytes().to_vec()));
        let account = self.account.clone().map(v1::selection::Kind::Account);
        let kind = token.or(account).or(self.services.then_some(v1::selection::Kind::Services(true)));
        kind.map(|kind| v1::Selection { kind: Some(kind) })
    }
}

/// `certus cert rotate`.
#[derive(Args)]
#[command(
    after_help = "Replaces key and certificate without closing connections. Without options, it renews this user's own
certificate and revokes the previous ones. A node's previous certificate stays valid for its open
connections, so use `certus cert revoke` instead if a node's key may be compromised.

With --all, workers renew first and then managers, a few at a time: the next one starts when
another has its new certificate in use. Nodes that are offline renew when they are back, clients
when they are next used. Exits with 3 if a node did not renew in time.

Examples:
  certus cert rotate
      this user's own certificate
  certus cert rotate --data-dir w1
      the certificate of the running node with this data directory
  certus cert rotate --node web-1
  certus cert rotate shop.apps.internal
      an application certificate: its ACME client renews at its next check
  certus cert rotate --services
      the same for all application certificates; --account and --token select some
  certus cert rotate --all
  certus cert rotate --all --at-once 50 --json"
)]
pub struct Rotate {
    /// Renew this node or application certificate: an id, ROLE/ID, or a name in the certificate
    #[arg(value_name = "NAME", conflicts_with_all = ["node", "all", "data_dir", "selection"])]
    pub name: Option<String>,
    /// Renew one node: an id, or ROLE/ID
    #[arg(long, value_name = "NODE", conflicts_with_all = ["all", "data_dir", "selection"])]
    pub node: Option<String>,
    #[command(flatten)]
    pub selection: Selection,
    /// Renew every node of the cluster, and request the renewal of application certificates
    #[arg(long, conflicts_with_all = ["data_dir", "selection"])]
    pub all: bool,
    /// Renew the running node with this data directory, over its admin socket
    #[arg(long, value_name = "DIR", conflicts_with = "selection")]
    pub data_dir: Option<PathBuf>,
    /// With --all: number of nodes that renew at the same time
    #[arg(long, value_name = "N", default_value_t = 10, requires = "all",
        value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub at_once: u16,
    /// With --all: longest time to wait for each node
    #[arg(long, value_name = "TIME", default_value = "60s", requires = "all")]
    pub timeout: Lifetime,
}
