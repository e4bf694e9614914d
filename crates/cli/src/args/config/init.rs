//! `certus init`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::args::options::files::LifetimeArgs;

/// `certus init`: writes the configuration of an agent.
#[derive(Args)]
#[command(after_help = "On a terminal and without options it asks what you need. It writes one file of mode
0600, with certificates and key in it.

With --ca-key alone, the CA's certificate is derived from its key: agents with the same CA key
trust each other, also those of `certus cert issue`. With --ca-pem too, the CA's existing
certificate is used, which applications can verify.

Examples:
  certus init --wizard
  certus init --self-signed --output certus.yaml
      no CA: each start makes a new certificate, and the agent's id is a key in its data directory
  certus init --ca-pem ca.crt --cert-pem web-1.crt --key-pem web-1.key
  certus init --ca-key mesh-ca.key --cn web-1 --dns web-1.internal --ip 10.0.0.7
  certus init --ca-key certs/ca.key --ca-pem certs/ca.crt --cn web-2
  certus agent start --config certus.yaml
      then run the agent")]
pub struct InitAgent {
    /// Ask questions, step by step
    #[arg(long, conflicts_with_all = ["self_signed", "ca_pem", "cert_pem", "key_pem", "ca_key"])]
    pub wizard: bool,
    /// Output file; `-` is standard output
    #[arg(long, alias = "out", short = 'o', value_name = "FILE|-", default_value = "certus.yaml")]
    pub output: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    pub force: bool,
    /// Transport of connections
    #[arg(long, value_name = "TRANSPORT", default_value = "quic")]
    pub transport: InitTransport,
    /// Address to listen on
    #[arg(long, value_name = "HOST:PORT", default_value = "0.0.0.0:4433")]
    pub address: String,
    /// Name of the agent, and the common name of its certificate
    #[arg(long, visible_aliases = ["name", "id"], value_name = "NAME")]
    pub cn: Option<String>,
    /// Use no CA: a certificate is made at each start, and agents are known by their ids
    #[arg(long, conflicts_with_all = ["ca_pem", "cert_pem", "key_pem", "ca_key"])]
    pub self_signed: bool,
    /// CA certificate to put into the configuration
    #[arg(long, value_name = "FILE")]
    pub ca_pem: Option<PathBuf>,
    /// Certificate of the agent, followed by its chain
    #[arg(long, value_name = "FILE", requires_all = ["ca_pem", "key_pem"], conflicts_with = "ca_key")]
    pub cert_pem: Option<PathBuf>,
    /// Private key of the agent
    #[arg(long, value_name = "FILE", requires_all = ["ca_pem", "cert_pem"])]
    pub key_pem: Option<PathBuf>,
    /// Private key of the CA: creates the agent's certificate, and derives the CA's unless --ca-pem is given
    #[arg(long, value_name = "FILE|URI", requires = "cn")]
    pub ca_key: Option<PathBuf>,
    /// File with the passphrase of the CA's key; `-` reads standard input
    #[arg(long, value_name = "FILE|-", requires = "ca_key")]
    pub passphrase_file: Option<PathBuf>,
    /// DNS SANs of the agent's certificate [default: its name, if it is a DNS name]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', requires = "ca_key")]
    pub dns: Vec<String>,
    /// IP SANs of the agent's certificate
    #[arg(long, value_name = "IP,…", value_delimiter = ',', requires = "ca_key")]
    pub ip: Vec<String>,
    #[command(flatten)]
    pub lifetime: LifetimeArgs,
}

/// The transport of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum InitTransport {
    Tcp,
    H2,
    Ws,
    Quic,
}

impl InitTransport {
    /// Returns the value of `transport` in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            InitTransport::Tcp => "tcp",
            InitTransport::H2 => "h2",
            InitTransport::Ws => "ws",
            InitTransport::Quic => "quic",
        }
    }
}
