//! `certus ca …`: a CA in files.

pub(super) mod import;
pub(super) mod init_container;
pub(super) mod intermediate;

use std::path::PathBuf;

use certus_cadir::Layout;
use certus_hsm::KeyPlace;
use certus_pki::name_constraints::Subtree;
use certus_pki::{KeyType, Lifetime, Subject};
use clap::{Args, Subcommand};

use super::options::files::{CaSelection, LifetimeArgs};
use import::CaImport;
use init_container::InitContainer;
use intermediate::{CompleteIssuer, RequestIssuer, SignIntermediate};

/// The commands of `certus ca`.
#[derive(Subcommand)]
pub enum CaCommand {
    /// Create a CA, and certificates for hosts
    Init(Box<CaInit>),
    /// Import the CA of another tool, with its certificates and revocations
    Import(Box<CaImport>),
    /// Create the next intermediate CA below the root, so that the root's key can go offline
    AddIssuer(AddIssuer),
    /// Sign the intermediate CA of another tool
    SignIntermediate(Box<SignIntermediate>),
    /// Create a key and a CSR, to become an intermediate CA below another CA
    Request(RequestIssuer),
    /// Install the certificate that was signed for `ca request`
    Complete(CompleteIssuer),
    /// Show the CA's certificates and what it issued
    #[command(after_help = "Examples:
  certus ca status --ca certs
  certus ca status --ca certs --json")]
    Status(CaSelection),
    /// Print the root certificates that hosts must trust, as PEM
    #[command(after_help = "Examples:
  certus ca bundle --ca certs --output roots.pem
  certus ca bundle --ca certs | curl --cacert /dev/stdin https://host-a")]
    Bundle(CaBundle),
    /// Create the next certificate revocation lists (CRLs)
    Crl(CaCrl),
    /// Replace the root in steps, without an interruption
    Rotate(CaRotate),
    /// Create the certificate of a Kubernetes Service, in a pod
    InitContainer(Box<InitContainer>),
}

/// `certus ca bundle`.
#[derive(Args)]
pub struct CaBundle {
    #[command(flatten)]
    pub ca_args: CaSelection,
    /// Write the roots to this file [default: standard output]
    #[arg(long, short, alias = "out", value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Replace an existing file
    #[arg(long, requires = "output")]
    pub force: bool,
}

/// `certus ca crl`.
#[derive(Args)]
#[command(
    after_help = "Writes ca.crl, intermediate.crl if there is an intermediate CA, and all.crl with all CRLs. While the
root's key is offline, the root's stored CRL is used.

Once a CRL has expired, applications reject every certificate of that CA. So run this command from a
timer, well before then. `certus ca status` and `certus cert check` report overdue CRLs.

Examples:
  certus ca crl --ca certs
  certus ca crl --ca pki --output /etc/nginx/all.crl
  certus ca crl --ca certs --lifetime 24h --output - | ssh host 'cat > /etc/certus/tls/ca.crl'
  openssl verify -CAfile certs/ca.crt -CRLfile certs/ca.crl -crl_check certs/host-a/server.crt"
)]
pub struct CaCrl {
    #[command(flatten)]
    pub ca_args: CaSelection,
    /// Time until the CRLs' next update [default: 7d]
    #[arg(long, alias = "ttl", value_name = "TIME")]
    pub lifetime: Option<Lifetime>,
    /// Time until the next update of the root's CRL [default: --lifetime; without it, until the intermediate CAs
    /// expire]
    #[arg(long, value_name = "TIME")]
    pub root_lifetime: Option<Lifetime>,
    /// Also write all CRLs that an application needs to this file; `-` is standard output
    #[arg(long = "output", short = 'o', alias = "out", value_name = "FILE|-")]
    pub out: Option<PathBuf>,
}

/// `certus ca rotate`.
#[derive(Args)]
#[command(
    after_help = "Without --activate or --finish, the command starts a rotation. If one is in progress, it lists the
certificates that still depend on the old root, and the command that renews them.

Examples:
  certus ca rotate --ca certs
      creates ca-next.crt, cross-signed both ways, and ca-bundle.crt: copy it to every host
  certus ca rotate --ca certs --activate
      signs with the next root; hosts that trust only the old root accept its certificates too
  certus ca rotate --ca certs --finish
      removes the old root from the bundle, once no certificate in use depends on it
  certus ca rotate --ca certs --compromised --yes
      replaces a compromised root at once; the old root's certificates become invalid"
)]
pub struct CaRotate {
    #[command(flatten)]
    pub ca_args: CaSelection,
    /// Sign with the next root from now on
    #[arg(long, conflicts_with_all = ["finish", "emergency"])]
    pub activate: bool,
    /// Remove the old root
    #[arg(long, conflicts_with = "emergency")]
    pub finish: bool,
    /// Replace the root at once, because its key is compromised
    #[arg(long = "compromised", alias = "emergency", requires = "yes")]
    pub emergency: bool,
    /// Key type of the next root [default: that of the current root]
    #[arg(long, value_name = "TYPE")]
    pub key_type: Option<KeyType>,
    /// PKCS#11 URI of the new root's key, or the word `file` [default: where the current one is]
    #[arg(long, value_name = "URI|file", conflicts_with_all = ["activate", "finish"])]
    pub new_root_key: Option<KeyPlace>,
    /// With --activate or --compromised: PKCS#11 URI of the new intermediate CA's key, or the word `file` [default:
    /// where the previous key is]
    #[arg(long, value_name = "URI|file", conflicts_with = "finish")]
    pub issuer_key: Option<KeyPlace>,
    #[command(flatten)]
    pub lifetime: LifetimeArgs,
    /// Finish, or start another rotation, although certificates in use depend on the old root
    #[arg(long)]
    pub force: bool,
    /// Confirm that all certificates must be issued again
    #[arg(long)]
    pub yes: bool,
}

/// The description and the examples of `certus tls init`.
pub(super) const TLS_INIT: (&str, &str) = (
    "Create a CA, a server certificate for each host, and a client certificate",
    "Writes ca.crt, HOST/server.crt and client/client.crt with their keys, and prints what to copy where.
The CA is valid for 10 years, the others for 1 year. Keys are Ed25519, which browsers do not accept.
It is the same as `certus ca init --preset fleet`.

Examples:
  certus tls init --output-dir certs --hosts host-a=192.168.1.10,host-b=192.168.1.11+alt.name,host-c
  certus tls init --output-dir certs --hosts host-d --add-hosts
      only creates what does not exist yet
  certus tls init --hosts localhost=127.0.0.1 --key-type p256
      for browsers

File for --hosts-file:
  hosts:
    - name: host-a
      names: [192.168.1.10, alt.name]
    - host-b=192.168.1.11",
);

/// `certus ca init`.
#[derive(Args)]
#[command(after_help = "`certus tls init` is the same as `certus ca init --preset fleet`, `certus cert ca`
the same as `certus ca init --preset mesh`.

Presets:
  fleet     ca.crt, HOST/server.crt, client/client.crt; CA 10 years, others 1 year; Ed25519
  mesh      ca.crt, NAME.crt; CA 365 days, others 90 days; P-256
  private   ca.crt signs intermediate.crt, which signs the others; 10 years, 5 years, 90 days; P-256
  dev       ca-cert.pem, ID-cert.pem; CA 365 days, others 90 days; P-256; development only

Browsers do not accept Ed25519: if a browser opens the hosts, add --key-type p256.

Examples:
  certus ca init
  certus ca init --preset mesh --cn 'My Mesh CA' -o certs
  certus ca init --preset private --cn 'Example' -o pki --permit example.com --passphrase-file -")]
pub struct CaInit {
    /// Set of file names, lifetimes and key types: fleet, mesh, private, dev
    #[arg(long, value_name = "PRESET", default_value = "private")]
    pub preset: Layout,
    /// Directory for all files [default: certs]
    #[arg(short = 'o', long, value_name = "DIR", default_value = "certs", hide_default_value = true)]
    pub output_dir: PathBuf,
    /// Common name of the CA [default: `Certus CA`]
    #[arg(long, visible_alias = "name", value_name = "NAME", conflicts_with = "subject")]
    pub cn: Option<String>,
    /// Whole subject of the CA, as `CN=Example Root,O=Example`
    #[arg(long, value_name = "SUBJECT")]
    pub subject: Option<Subject>,
    /// Hosts that get a server certificate: NAME, NAME=IP, NAME=IP+OTHER-NAME, an IP, [IPv6]
    #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
    pub hosts: Vec<String>,
    /// The same from a file: YAML, a list, CSV or the format of /etc/hosts; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub hosts_file: Option<PathBuf>,
    /// Keep the existing CA and only create missing certificates
    #[arg(long)]
    pub add_hosts: bool,
    /// Common name of the client certificate
    #[arg(long, value_name = "NAME", default_value = "certus-client")]
    pub client_cn: String,
    /// Type of all keys: p256, p384, ed25519, rsa2048, rsa3072, rsa4096 [default: by preset]
    #[arg(long, value_name = "TYPE")]
    pub key_type: Option<KeyType>,
    /// PKCS#11 URI of the root's key; it is generated unless it exists
    #[arg(long, value_name = "URI", alias = "root-key", conflicts_with = "add_hosts")]
    pub ca_key: Option<KeyPlace>,
    /// PKCS#11 URI of the intermediate CA's key; it is generated unless it exists
    #[arg(long, value_name = "URI", conflicts_with = "add_hosts")]
    pub issuer_key: Option<KeyPlace>,
    #[command(flatten)]
    pub lifetime: LifetimeArgs,
    /// Lifetime of the CA
    #[arg(long, value_name = "TIME")]
    pub ca_lifetime: Option<Lifetime>,
    /// Lifetime of the first intermediate CA of the preset `private`
    #[arg(long, help_heading = "Preset private", value_name = "TIME")]
    pub issuer_lifetime: Option<Lifetime>,
    /// Number of CAs allowed in a chain below the root (path length) [default: no limit]
    #[arg(long, value_name = "N")]
    pub path_length: Option<u8>,
    /// Limit the CA to these names (name constraints): example.com, .example.com, ip:10.0.0.0/8,
    /// email:example.com
    #[arg(long, value_name = "NAMES,…", value_delimiter = ',')]
    pub permit: Vec<Subtree>,
    /// Forbid these names (name constraints)
    #[arg(long, value_name = "NAMES,…", value_delimiter = ',')]
    pub exclude: Vec<Subtree>,
    /// Encrypt the CA's keys with the passphrase in this file; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Directory for the files on the hosts; used only in the printed steps
    #[arg(long, value_name = "DIR", default_value = "/etc/certus/tls")]
    pub host_dir: PathBuf,
    /// Replace existing files
    #[arg(long)]
    pub force: bool,
}

/// `certus ca add-issuer`.
#[derive(Args)]
#[command(after_help = "`certus ca create-intermediate` is the same.

Examples:
  certus ca add-issuer --ca certs
      needs the root's key; from now on this intermediate signs, and the root's key can go offline
  certus ca add-issuer --ca certs --ca-key /media/usb/ca.key --cn 'Example issuer 2027'")]
pub struct AddIssuer {
    #[command(flatten)]
    pub ca_args: CaSelection,
    /// Common name [default: the root's, followed by `issuer` and a number]
    #[arg(long, visible_alias = "name", value_name = "NAME", conflicts_with = "subject")]
    pub cn: Option<String>,
    /// Whole subject
    #[arg(long, value_name = "SUBJECT")]
    pub subject: Option<Subject>,
    /// Key type [default: that of the root]
    #[arg(long, value_name = "TYPE")]
    pub key_type: Option<KeyType>,
    /// PKCS#11 URI of the new intermediate CA's key, or the word `file` [default: where the previous key is]
    #[arg(long, value_name = "URI|file")]
    pub issuer_key: Option<KeyPlace>,
    #[command(flatten)]
    pub lifetime: LifetimeArgs,
    /// Number of CAs allowed in a chain below it (path length)
    #[arg(long, value_name = "N", default_value = "0")]
    pub path_length: u8,
    /// Limit it to these names (name constraints) [default: those of the previous intermediate CA]
    #[arg(long, value_name = "NAMES,…", value_delimiter = ',')]
    pub permit: Vec<Subtree>,
    /// Forbid these names (name constraints) [default: those of the previous intermediate CA]
    #[arg(long, value_name = "NAMES,…", value_delimiter = ',')]
    pub exclude: Vec<Subtree>,
}
