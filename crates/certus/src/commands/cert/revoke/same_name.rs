//! Finds the service certificates that are valid after their name was revoked: those that were issued meanwhile.

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::count;
use certus_client::operator::ManagerClient;
use certus_pki::{Diagnostic, San, UnixTime, error_code};
use certus_wire::v1;
use serde::Serialize;

/// The limit of certificates that are listed. A client that renews each hour can leave thousands.
const NAMED_MAX: usize = 100;

/// A certificate that is still valid.
#[derive(Serialize)]
pub(super) struct StillValid {
    serial: String,
    /// The ACME account that holds the certificate; `None` for other holders.
    account: Option<String>,
    expires_at: String,
    /// The command that revokes the certificate.
    revoke: String,
    #[serde(skip)]
    not_after: UnixTime,
    #[serde(skip)]
    holder: String,
}

/// Returns the valid certificates with this name, earliest expiry first. Returns none if the argument is a serial.
///
/// The newest certificate is revoked already. So an error here is only printed, with the command that lists
/// the others.
pub(super) async fn still_valid(context: &Context, managers: &ManagerClient, name: &str) -> Vec<StillValid> {
    find(context, managers, name).await.unwrap_or_else(|error| {
        context.terminal.warning(&error);
        let list = context.next_command("cert list --services --all");
        context.terminal.note(&format!("other certificates with this name may still be valid: {list}"));
        Vec::new()
    })
}

async fn find(
    context: &Context,
    managers: &ManagerClient,
    name: &str,
) -> Result<Vec<StillValid>, Diagnostic> {
    // Lists name a workload by the path of its SPIFFE ID.
    let name =
        name.strip_prefix("spiffe://").and_then(|id| id.split_once('/')).map_or(name, |(_, path)| path);
    let name = name.parse::<San>().map_or_else(|_| name.to_owned(), |name| name.to_string());
    let now = format::now();
    let mut certs = match managers.find_certs(&format!("service/{name}")).await {
        Err(error) if is_unknown(&error) => Vec::new(),
        found => found?.services,
    };
    certs.retain(|cert| cert.revoked_at.is_none() && format::at(cert.not_after) > now);
    certs.retain(|cert| cert.names.contains(&name) || cert.own_name == name);
    certs.sort_by_key(|cert| cert.not_after);
    Ok(certs.iter().take(NAMED_MAX).map(|cert| StillValid::of(context, cert)).collect())
}

/// Returns true if the managers know no single node or certificate by the name.
pub(super) fn is_unknown(error: &Diagnostic) -> bool {
    [error_code::UNKNOWN_NODE, error_code::UNKNOWN_CERTIFICATE].contains(&error.code)
}

impl StillValid {
    fn of(context: &Context, cert: &v1::ServiceCert) -> StillValid {
        let serial = format::serial(&format::of_service(cert)).map(|serial| serial.to_string());
        let serial = serial.unwrap_or_default();
        StillValid {
            account: Some(cert.account.clone()).filter(|account| !account.is_empty()),
            expires_at: format::rfc3339(cert.not_after),
            revoke: context.next_command(&format!("cert revoke {serial}")),
            serial,
            not_after: format::at(cert.not_after),
            holder: format::service_holder(cert),
        }
    }

    /// Formats the command that revokes the certificate, and its holder.
    pub(super) fn text(&self, now: UnixTime) -> String {
        format!("{}   {}, expires {}", self.revoke, self.holder, self.not_after.relative_to(now))
    }
}

/// Formats the certificates as lines of the result.
pub(super) fn lines(all: &[StillValid], now: UnixTime) -> String {
    let at_least = if all.len() < NAMED_MAX { "" } else { "at least " };
    let others = count(all.len() as u64, "other certificate");
    let mut text = format!("\nvalid     {at_least}{others} with this name. To revoke:");
    for cert in all {
        text += &format!("\n          {}", cert.text(now));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_the_command_that_revokes_it() {
        let cert = |serial: &str, account: Option<&str>| StillValid {
            holder: account.map_or_else(|| "port of m1".to_owned(), |account| format!("account {account}")),
            serial: serial.to_owned(),
            account: account.map(str::to_owned),
            expires_at: String::new(),
            revoke: format!("certus cert revoke {serial}"),
            not_after: format::at(7_200),
        };
        let text = lines(&[cert("7c01", Some("3f09-1")), cert("a2e9", None)], format::at(0));
        let expected = "\nvalid     2 other certificates with this name. To revoke:\
            \n          certus cert revoke 7c01   account 3f09-1, expires in 2 h\
            \n          certus cert revoke a2e9   port of m1, expires in 2 h";
        assert_eq!(text, expected);
    }
}
