//! TXT records for the challenge dns-01: CNAME resolution, dynamic updates (RFC 2136) signed with TSIG (RFC 8945), and
//! the wait for propagation.
//!
//! The messages are encoded here, because an update is one message of 200 bytes: crates that can sign it bring 68
//! others.

mod lookup;
mod message;
mod transport;
mod tsig;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_tls::Clock;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::error::refused;
use crate::{Readers, read_text};
use message::{ALIASES_MAX, Answer, Kind, REFUSED, code_name, normalized, question, update};
use transport::exchange;
use tsig::TsigKey;

pub use lookup::{look_up_addresses, look_up_texts};

/// How long new records may take to propagate.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(120);
/// How often the propagation is polled.
const PROPAGATION_POLL: Duration = Duration::from_secs(2);
/// The most name servers of a zone that are queried. Zones have 13 at most.
const NAME_SERVERS_MAX: usize = 16;

/// The file that lists the system's resolvers.
const RESOLVERS: &str = "/etc/resolv.conf";
/// The port of name servers.
const PORT: u16 = 53;

/// A TXT record.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Record {
    /// The FQDN, with its final dot.
    pub(super) name: String,
    pub(super) value: String,
}

/// A change of one record. Other records at the same name stay, because a wildcard and its base need two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Add,
    Remove,
}

/// Checks the TSIG key in a file, if the file can be read.
///
/// # Errors
/// The file has no key, or one with an algorithm that is not supported.
pub fn check_dns_key(file: &Path) -> Result<(), Diagnostic> {
    read_text(file, Readers::Private).map_or(Ok(()), |text| TsigKey::read(&text).map(drop))
}

/// A name server or a resolver.
pub(super) struct NameServer {
    /// `HOST:PORT`.
    address: String,
    /// The TSIG key. It signs queries too, because a split-horizon server chooses the view by the key.
    key: Option<(TsigKey, Clock)>,
}

impl NameServer {
    pub(super) fn at(address: &str) -> NameServer {
        NameServer { address: address.to_owned(), key: None }
    }

    /// Returns the first resolver of the system.
    pub(super) fn of_system() -> Option<NameServer> {
        let text = std::fs::read_to_string(RESOLVERS).ok()?;
        Some(NameServer::at(&first_resolver(&text)?))
    }

    /// Returns the primary server of a zone, which accepts updates with the key in `key_file`.
    pub(super) fn primary(address: &str, key_file: &Path, clock: Clock) -> Result<NameServer, Diagnostic> {
        let text = read_text(key_file, Readers::Private)?;
        let key = TsigKey::read(&text).map_err(|why| why.fact("file", key_file.display()))?;
        Ok(NameServer { address: address.to_owned(), key: Some((key, clock)) })
    }

    /// Adds or removes a record by a signed update.
    pub(super) async fn update(&self, record: &Record, change: Change) -> Result<(), Diagnostic> {
        let Record { name, value } = record;
        let Some((key, clock)) = &self.key else { return Err(refused("there is no key for DNS updates")) };
        let zone = self.zone_of(name).await?;
        let (signed, mac) = key.sign(&update(&zone, name, value, change == Change::Add), clock());
        let answer = exchange(&self.address, &signed).await?;
        let explained =
            |why: Diagnostic| why.fact("server", &self.address).fact("zone", &zone).fact("record", name);
        key.check(&answer, &mac).map_err(explained)
    }

    /// Follows the CNAME chain of a name as far as it resolves. Returns the last name, with the final dot.
    pub(super) async fn canonical_name(&self, first: &str) -> Result<String, Diagnostic> {
        let mut name = normalized(first);
        for _ in 0..=ALIASES_MAX {
            match self.cname_target(&name).await {
                Some(target) => name = target,
                None => return Ok(name + "."),
            }
        }
        let why = refused("the CNAME records of a name form a loop, or too long a chain").fact("name", first);
        Err(why.hint(format!(
            "let at most {ALIASES_MAX} CNAME records lead to the name that gets the TXT record"
        )))
    }
    /// Returns the target of a name's own CNAME record. A wildcard CNAME does not count, because a TXT record at the
    /// name overrides it.
    async fn cname_target(&self, name: &str) -> Option<String> {
        let (_, parent) = name.split_once('.')?;
        let authority = self.authority_for(parent).await.ok()?;
        let server = authority.as_ref().unwrap_or(self);
        let target = server.query(name, Kind::Cname).await.ok()?.names(name, Kind::Cname).pop()?;
        let wildcard = format!("*.{parent}");
        let of_wildcard = server.query(&wildcard, Kind::Cname).await.ok()?.names(&wildcard, Kind::Cname);
        let is_host_name = !target.is_empty() && !target.starts_with('-') && !target.contains(['?', '*']);
        (is_host_name && !of_wildcard.contains(&target)).then_some(target)
    }

    /// Returns an authoritative server for `name`, if this server is a resolver. A resolver caches negative answers,
    /// and the CA may use the same resolver.
    async fn authority_for(&self, name: &str) -> Result<Option<NameServer>, Diagnostic> {
        if self.key.is_some() || self.query(name, Kind::Soa).await?.is_authoritative() {
            return Ok(None);
        }
        let Ok(zone) = self.zone_of(name).await else { return Ok(None) };
        let mut servers = self.name_servers(&zone).await;
        let answers =
            join_all(servers.iter().map(|server| server.query(&zone, Kind::Soa)).collect::<Vec<_>>()).await;
        let first = answers.iter().position(|answer| answer.as_ref().is_ok_and(Answer::is_authoritative));
        Ok(first.map(|index| servers.swap_remove(index)))
    }

    /// Returns the zone of `name`: its longest suffix that has a SOA record.
    async fn zone_of(&self, name: &str) -> Result<String, Diagnostic> {
        let mut rest = name.trim_end_matches('.');
        let mut first_code = None;
        loop {
            let answer = self.query(rest, Kind::Soa).await?;
            if answer.has(rest, Kind::Soa) {
                return Ok(rest.to_owned());
            }
            let code = *first_code.get_or_insert(answer.code);
            let Some((_, above)) = rest.split_once('.') else {
                let why = refused("the name server has no zone for this name").fact("server", &self.address);
                let why = why.fact("name", name).fact("response code", code_name(code));
                return Err(why.hint("dns_server: the primary server of the zone"));
            };
            rest = above;
        }
    }

    /// Waits until all name servers of their zones have `records`. `polls_self` is false for a resolver.
    pub(super) async fn wait_until_served(&self, records: &[Record], polls_self: bool) {
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        let mut zones: Vec<(String, Vec<&Record>)> = Vec::new();
        for record in records {
            match self.zone_of(&record.name).await {
                Ok(zone) => match zones.iter_mut().find(|(known, _)| *known == zone) {
                    Some((_, of_zone)) => of_zone.push(record),
                    None => zones.push((zone, vec![record])),
                },
                Err(why) => tracing::debug!(code = %why.code, %why, "does not wait for a new DNS record"),
            }
        }
        for (zone, records) in &zones {
            let others = self.name_servers(zone).await;
            // Queries to this server are signed, so that the answer comes from the view that was changed.
            let others = others.iter().filter(|other| !polls_self || other.address != self.address);
            let servers = others.chain(polls_self.then_some(self));
            join_all(servers.map(|server| server.wait_for(records, deadline)).collect::<Vec<_>>()).await;
        }
    }

    /// Waits until this server has the records. Skips a server that does not respond, because it may answer the CA.
    async fn wait_for(&self, records: &[&Record], deadline: Instant) {
        for Record { name, value } in records.iter().copied() {
            loop {
                let answer = self.query(name, Kind::Txt).await.ok().filter(|answer| answer.code != REFUSED);
                let Some(answer) = answer else { return };
                if answer.texts(&answer.end_of_aliases(name)).contains(value) {
                    break;
                }
                if Instant::now() >= deadline {
                    let server = &self.address;
                    return tracing::warn!(
                        name,
                        server,
                        "a name server lacks a new record; the CA may refuse it"
                    );
                }
                tokio::time::sleep(PROPAGATION_POLL).await;
            }
        }
    }

    /// Returns the name servers of a zone, as this server knows them.
    async fn name_servers(&self, zone: &str) -> Vec<NameServer> {
        let names = self.query(zone, Kind::Ns).await.map(|answer| answer.names(zone, Kind::Ns));
        let mut all = Vec::new();
        for name in names.unwrap_or_default().into_iter().take(NAME_SERVERS_MAX) {
            // The server knows the addresses in its own zone. The system resolves the others.
            let addresses = lookup::addresses(self, &name).await.unwrap_or_default();
            if addresses.is_empty() {
                all.push(format!("{name}:{PORT}"));
            }
            // Both families lead to the same server, and many machines have only IPv4.
            let has_ipv4 = addresses.iter().any(IpAddr::is_ipv4);
            let addresses = addresses.into_iter().filter(|address| address.is_ipv4() == has_ipv4);
            all.extend(addresses.map(|address| SocketAddr::new(address, PORT).to_string()));
        }
        all.iter().take(NAME_SERVERS_MAX).map(|address| NameServer::at(address)).collect()
    }

    /// Queries the records of a name.
    async fn query(&self, name: &str, kind: Kind) -> Result<Answer, Diagnostic> {
        if let Some((key, clock)) = &self.key {
            let answer = self.send(&key.sign(&question(name, kind), clock()).0).await?;
            // If the signed query fails, the key may be for updates only. The update reports a wrong key.
            if answer.is_conclusive() {
                return Ok(answer);
            }
        }
        self.send(&question(name, kind)).await
    }

    async fn send(&self, message: &[u8]) -> Result<Answer, Diagnostic> {
        let answer = Answer::read(exchange(&self.address, message).await?);
        answer.ok_or_else(|| refused("the name server's answer cannot be read").fact("server", &self.address))
    }
}

/// Returns the address of the first name server in a file like `resolv.conf` (resolv.conf(5)).
fn first_resolver(text: &str) -> Option<String> {
    let addresses =
        text.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
    let address = addresses.filter_map(|address| address.parse::<IpAddr>().ok()).next();
    address.map(|address| SocketAddr::new(address, PORT).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_usable_resolver_is_found() {
        let text =
            "# nameserver 192.0.2.1\nsearch example.org\nnameserver fe80::1%eth0\nnameserver\t192.0.2.2 \n";
        assert_eq!(first_resolver(text).as_deref(), Some("192.0.2.2:53"));
        assert_eq!(first_resolver("nameserver 2001:db8::1\n").as_deref(), Some("[2001:db8::1]:53"));
        assert_eq!(first_resolver("search example.org\n"), None);
    }
}
