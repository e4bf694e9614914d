//! Arguments of the `certus cert` commands that work on files.

use std::path::PathBuf;

use certus_pki::csr_policy::NamePattern;
use certus_pki::{AltName, KeyType, Lifetime, Subject, UnixTime};
use clap::{Args, ValueEnum};

use crate::args::options::files::{CaSelection, LifetimeArgs, SanArgs};
use crate::args::options::server::ServerArgs;

/// What a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CertificateUse {
    /// TLS server
    Server,
    /// TLS client
    Client,
    /// Both
    Agent,
}

/// `certus cert issue`.
#[derive(Args)]
#[command(after_help = "`certus cert agent` is the same as `certus cert issue --role agent`, `certus ca
create-server-cert` as --role server, `certus ca create-client-cert` as --role client.

Examples:
  certus cert issue --role server web-1 --dns web-1.internal --ip 10.0.0.7 --ca certs
  certus cert issue --role agent --cn agent-1 --dns agent1.example.com --ip 192.168.1.10 -o certs
      finds the CA in the output directory
  certus cert issue --role client ann --ca certs --lifetime 12h -o /run/ann
  certus cert issue --role server web-1 --ca /etc/pki/ca.crt --ca-key /media/usb/ca.key -o .
  certus cert issue --cluster --role client ann --lifetime 365d
      the cluster signs: ann.crt and ann.key, for the database user ann
  certus cert issue --role client ann --email ann@example.com --ca certs -o ann.p12
      one file for a browser, a phone or OpenVPN; it asks for the file's passphrase")]
pub struct Issue {
    /// Purpose of the certificate
    #[arg(long)]
    pub role: CertificateUse,
    /// Common name; also added as a DNS SAN if it is a DNS name [default for an agent: the host name]
    #[arg(value_name = "NAME", conflicts_with = "cn")]
    pub object: Option<String>,
    /// The same as NAME
    #[arg(long, visible_aliases = ["name", "id"], value_name = "NAME")]
    pub cn: Option<String>,
    /// Whole subject, as `CN=web-1,O=Example`
    #[arg(long, value_name = "SUBJECT", conflicts_with = "cn")]
    pub subject: Option<Subject>,
    #[command(flatten)]
    pub names: SanArgs,
    /// Let the cluster sign instead of a file-based CA; --lifetime may be up to a year
    #[arg(long, conflicts_with_all = ["ca_key", "passphrase_file", "crl_url"])]
    pub cluster: bool,
    #[command(flatten)]
    pub ca_args: CaSelection,
    #[command(flatten)]
    pub lifetime: LifetimeArgs,
    /// Key type: p256, p384, ed25519, rsa2048, rsa3072, rsa4096 [default: that of the CA; p256 with --cluster]
    #[arg(long, value_name = "TYPE")]
    pub key_type: Option<KeyType>,
    /// Directory for NAME.crt and NAME.key, or a PKCS#12 file that ends with .p12 or .pfx [default: in the CA directory; `.` with --cluster]
    #[arg(short = 'o', long, visible_alias = "output", value_name = "DIR")]
    pub output_dir: Option<PathBuf>,
    /// File with the passphrase of the PKCS#12 file; `-` reads standard input [default: ask]
    #[arg(long, value_name = "FILE|-", requires = "output_dir")]
    pub p12_passphrase_file: Option<PathBuf>,
    /// Use weak encryption for the PKCS#12 file, which older macOS, iOS, Android and Windows need
    #[arg(long, requires = "output_dir")]
    pub legacy: bool,
    /// URL of the CRL to put into the certificate, http://…
    #[arg(long, value_name = "URL", value_parser = crl_url)]
    pub crl_url: Vec<String>,
    /// Replace existing files
    #[arg(long)]
    pub force: bool,
}

/// `certus cert check`.
#[derive(Args)]
#[command(
    after_help = "`certus ca check-expiry` is the same; `certus cert needs-renewal` is `certus cert check
--due`.

Every object is checked, even if another one fails. Exit codes, for a timer or cron:
  0  nothing expires soon
  3  something expires soon or has expired, or a CRL is overdue
  1  an object could not be checked; it is listed with the reason
Files without a certificate, such as keys, are skipped. With --json the lists are `near` and
`failed`.

Examples:
  certus cert check --expiring 30d --ca certs
      the CA itself, and everything that it issued
  certus cert check --expiring 14d /etc/nginx/tls /etc/letsencrypt/live
      all certificates in these directories and below
  certus cert check web.crt host-a.example.com:443 https://host-b.example.com
  certus cert check --starttls smtp mail.example.com:587
  certus cert check --due web-1.crt
      checks whether two thirds of its lifetime have passed"
)]
pub struct CertCheck {
    /// Files, directories or servers [default: the CA directory]
    #[arg(value_name = "FILE|DIR|HOST:PORT")]
    pub objects: Vec<String>,
    /// Report certificates that expire within this many days
    #[arg(long, hide = true, value_name = "N", default_value = "30", conflicts_with_all = ["within", "due"])]
    pub days: u32,
    /// Report certificates that expire within this time [default: 30d]
    #[arg(long = "expiring", alias = "within", value_name = "TIME", conflicts_with = "due")]
    pub within: Option<Lifetime>,
    /// Report certificates past two thirds of their lifetime instead
    #[arg(long)]
    pub due: bool,
    #[command(flatten)]
    pub server: ServerArgs,
    #[command(flatten)]
    pub ca_args: CaSelection,
}

/// `certus cert sign`.
#[derive(Args)]
#[command(after_help = "`certus ca sign` is the same.

The certificate gets these values:
  public key  from the CSR
  SANs        from the CSR if --allow-name permits them, otherwise from --san, --dns and --ip.
              Without any of these options, a server certificate gets its common name as SAN.
  subject     from --cn or --subject, otherwise from the CSR. The CSR's subject is not copied if
              its common name could pass for a user or a host that is not among the SANs.
              A client certificate keeps only the common name of the CSR's subject.

Examples:
  certus cert sign web.csr --role server --dns web.example.com --ca certs
  certus cert sign web.csr --role server --allow-name '*.example.com,10.0.0.0/8' --ca certs --output web.crt
  ssh host openssl req -new -key web.key -subj /CN=web | certus cert sign - --role server --dns web --ca certs
  certus cert sign printer.csr --cluster --role server --dns printer.internal --lifetime 365d -o printer.crt
      the cluster signs, and `certus cluster status` warns 30 days before the certificate expires")]
pub struct Sign {
    /// CSR, as PEM or DER; `-` reads standard input
    #[arg(value_name = "CSR|-")]
    pub csr: PathBuf,
    /// Purpose of the certificate
    #[arg(long)]
    pub role: CertificateUse,
    /// Common name that replaces the CSR's subject
    #[arg(long, visible_aliases = ["name", "id"], value_name = "NAME", conflicts_with = "subject")]
    pub cn: Option<String>,
    /// Whole subject that replaces the CSR's
    #[arg(long, value_name = "SUBJECT")]
    pub subject: Option<Subject>,
    #[command(flatten)]
    pub names: SanArgs,
    /// Copy the CSR's SANs if each matches one of these: web.example.com, *.example.com, 10.0.0.0/8
    #[arg(long, value_name = "NAMES,…", value_delimiter = ',', conflicts_with_all = ["san", "dns", "ip"])]
    pub allow_name: Vec<NamePattern>,
    /// Let the cluster sign instead of a file-based CA; --lifetime may be up to a year
    #[arg(long, conflicts_with_all = ["ca_key", "passphrase_file", "crl_url"])]
    pub cluster: bool,
    #[command(flatten)]
    pub ca_args: CaSelection,
    #[command(flatten)]
    pub lifetime: LifetimeArgs,
    /// File for the certificate and its chain [default: standard output]
    #[arg(
        long = "output",
        short = 'o',
        alias = "out",
        value_name = "FILE|-",
        default_value = "-",
        hide_default_value = true
    )]
    pub out: PathBuf,
    /// URL of the CRL to put into the certificate, http://…
    #[arg(long, value_name = "URL", value_parser = crl_url)]
    pub crl_url: Vec<String>,
    /// Replace existing files
    #[arg(long)]
    pub force: bool,
}

/// A side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Side {
    /// TLS server
    Server,
    /// TLS client
    Client,
}

/// `certus cert verify`.
#[derive(Args)]
#[command(
    after_help = "Exits with 0 if the certificate is valid, with 1 if it is not, with 2 if the command was
wrong.

Examples:
  certus cert verify --ca certs/ca.crt certs/host-a/server.crt
  certus cert verify --ca certs --purpose server --name dns:host-a certs/host-a/server.crt
      --ca also accepts a CA directory: its bundle and its revocations
  certus cert verify --system www.example.com:443
      the chain of a server, against the roots that this machine trusts
  certus cert verify --ca root.pem --intermediates chain.pem --crl root.crl --crl issuer.crl leaf.pem
  certus cert verify --ca root.pem --at 2027-01-01 leaf.pem"
)]
pub struct Verify {
    /// Certificate, PEM or DER, with or without intermediates; `-` reads standard input. For a server, its
    /// chain is fetched, and its name and purpose are checked too
    #[arg(value_name = "FILE|HOST:PORT|-")]
    pub leaf: PathBuf,
    /// Trusted roots: PEM files, or CA directories, whose revocations count too [env: CERTUS_CA_BUNDLE; default
    /// for servers: the system's]
    #[arg(long, visible_alias = "ca-bundle", value_name = "FILE|DIR")]
    pub ca: Vec<PathBuf>,
    /// Trust the roots of this machine: SSL_CERT_FILE and SSL_CERT_DIR, or those of the system
    #[arg(long)]
    pub system: bool,
    /// Files with intermediate certificates
    #[arg(long, value_name = "FILE")]
    pub intermediates: Vec<PathBuf>,
    /// CRL files; if you give any, one of them must cover the certificate
    #[arg(long, value_name = "FILE")]
    pub crl: Vec<PathBuf>,
    /// Check that the certificate may be used on this side of a connection
    #[arg(long)]
    pub purpose: Option<Side>,
    /// Check that the certificate has this SAN: dns:X, ip:X, email:X, uri:X
    #[arg(long, value_name = "NAME")]
    pub name: Vec<AltName>,
    /// Verify at this time [default: now]
    #[arg(long, value_name = "TIME")]
    pub at: Option<UnixTime>,
    /// Maximum number of intermediate CAs in the chain, up to 6
    #[arg(long, value_name = "N")]
    pub max_depth: Option<u8>,
    /// Also check the rules that CAs must follow: RFC 5280 sections 4 and 5, and the CA/Browser Forum's
    #[arg(long)]
    pub strict: bool,
    #[command(flatten)]
    pub server: ServerArgs,
}

/// `certus cert export`.
#[derive(Args)]
#[command(
    after_help = "Reads PEM, DER, PKCS#7 and PKCS#12. Without --format, the extension of --output selects the format:
.pem, .crt (only the certificates), .key (only the key), .der, .p12 or .p7b.

Examples:
  certus cert export certs/host-a/server.crt --key certs/host-a/server.key --passphrase-file p --output host-a.p12
      key and chain as PKCS#12, for Java, Windows and browsers; with --ca also the root
  certus cert export --trust certs/ca.crt --passphrase-file p --output trust.p12
      a trust store for Java
  certus cert export host-a.p12 --key-passphrase-file p --format pem --output host-a.pem
      from PKCS#12 to PEM: the chain, then the key
  certus cert export host-a.p12 --key-passphrase-file p --format pem --only key --key-form pkcs1 --output host-a.key
  certus cert export windows.p7b --format pem --output chain.pem
  certus cert export certs/host-a/server.crt --der --output host-a.der"
)]
pub struct Export {
    /// Certificate with its chain, or a PKCS#7 or PKCS#12 file
    #[arg(value_name = "FILE")]
    pub cert: PathBuf,
    /// Private key, if the file does not contain it; it must belong to the certificate
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// File with the passphrase of the input [default: --passphrase-file]
    #[arg(long, value_name = "FILE|-")]
    pub key_passphrase_file: Option<PathBuf>,
    /// File with roots to add
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Output format [default: by the extension of --output, otherwise pkcs12]
    #[arg(long, value_name = "FORM")]
    pub format: Option<ExportForm>,
    /// The same as --format der: only the first certificate
    #[arg(long, conflicts_with_all = ["key", "format"])]
    pub der: bool,
    /// Write only the certificates, marked as trusted
    #[arg(long, conflicts_with_all = ["key", "der", "only"])]
    pub trust: bool,
    /// Write only this part
    #[arg(long, value_name = "PART")]
    pub only: Option<ExportPart>,
    /// Encoding of a key in PEM or DER
    #[arg(long, value_name = "FORM", default_value = "pkcs8")]
    pub key_form: KeyForm,
    /// Name of the key in PKCS#12; selects one of several keys [default: the common name]
    #[arg(long, visible_alias = "alias", value_name = "NAME")]
    pub name: Option<String>,
    /// Encrypt PKCS#12 with 3DES and SHA-1, for older macOS, Windows and Android. This is weak: use a long
    /// passphrase
    #[arg(long)]
    pub legacy: bool,
    /// File with the passphrase for the output: PKCS#12, or a key in PEM
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Write PKCS#12 with an empty passphrase, which protects nothing
    #[arg(long, conflicts_with = "passphrase_file")]
    pub empty_passphrase: bool,
    /// Output file, mode 0600 if it contains a key; `-` is standard output
    #[arg(long = "output", short = 'o', alias = "out", value_name = "FILE|-")]
    pub out: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    pub force: bool,
}

/// A format for certificates and keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ExportForm {
    /// Key and chain, or trusted certificates, encrypted with a passphrase
    Pkcs12,
    /// Text: all certificates, then the key
    Pem,
    /// The first certificate, or the key with --only key
    Der,
    /// All certificates, for Windows: .p7b
    Pkcs7,
}

/// A part of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ExportPart {
    /// The certificates
    Certs,
    /// The private key
    Key,
}

/// The encoding of a private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum KeyForm {
    /// PRIVATE KEY, for all key types
    Pkcs8,
    /// RSA PRIVATE KEY
    Pkcs1,
    /// EC PRIVATE KEY
    Sec1,
}

fn crl_url(text: &str) -> Result<String, &'static str> {
    let expected =
        "expected an absolute URL, as http://ca.example.com/ca.crl; with ldap, an entry and ?attribute";
    certus_pki::chain::is_crl_url(text).then(|| text.to_owned()).ok_or(expected)
}
