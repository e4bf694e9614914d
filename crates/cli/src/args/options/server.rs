//! Options for connections to other servers, shared by `cert info`, `cert check` and `cert verify`.

use clap::{Args, ValueEnum};

/// How to connect to a server.
#[derive(Args, Clone, Default)]
pub struct ServerArgs {
    /// For servers: the name to request (SNI) [default: the host]
    #[arg(long, value_name = "NAME")]
    pub server_name: Option<String>,
    /// For servers that start in plaintext: the protocol in which TLS begins
    #[arg(long, value_name = "PROTOCOL")]
    pub starttls: Option<Starttls>,
}

/// A protocol that begins in plaintext and changes to TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Starttls {
    Smtp,
    Postgres,
    Imap,
    Pop3,
    Ftp,
    Ldap,
    Mysql,
}

impl Starttls {
    /// Returns the default port of the protocol.
    pub const fn port(self) -> u16 {
        match self {
            Starttls::Smtp => 25,
            Starttls::Postgres => 5432,
            Starttls::Imap => 143,
            Starttls::Pop3 => 110,
            Starttls::Ftp => 21,
            Starttls::Ldap => 389,
            Starttls::Mysql => 3306,
        }
    }
}
