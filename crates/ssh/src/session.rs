//! The messages between a worker and the guard of an SSH session, which runs as root.
//!
//! The guard posts a [`Request`] to the admin socket. The response is a stream of lines, and lasts as long as the session.

use std::fmt;

use certus_pki::{AccountName, UnixTime};

use crate::SshKey;

/// The route at the admin socket. The status 403 refuses the login.
pub const ROUTE: &str = "/ssh/session";

/// A key that a client has offered to sshd.
#[derive(Debug, PartialEq, Eq)]
pub struct Request<'a> {
    /// sshd's process for the connection.
    pub pid: u32,
    /// When that process started.
    pub started: u64,
    /// The account.
    pub account: AccountName,
    /// The key in base64, which only the worker parses.
    pub key: &'a str,
}

impl<'a> Request<'a> {
    /// Reads the text of a request.
    pub fn parse(text: &'a str) -> Option<Request<'a>> {
        let [pid, started, account, key] = Vec::from_iter(text.splitn(4, ' ')).try_into().ok()?;
        Some(Request {
            pid: pid.parse().ok()?,
            started: started.parse().ok()?,
            account: account.parse().ok()?,
            key,
        })
    }
}

impl fmt::Display for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.pid, self.started, self.account, self.key)
    }
}

/// A line of the response.
#[derive(Debug, PartialEq, Eq)]
pub enum Message {
    /// sshd may trust this key as a CA, and this guard watches the session. The time is the certificate's expiry.
    Admitted(SshKey, UnixTime),
    /// sshd may trust this key as a CA, and another guard watches the session.
    Guarded(SshKey),
    /// The worker still runs.
    Heartbeat,
    /// The session must end.
    End,
}

impl Message {
    /// Reads a line without its end.
    pub fn parse(line: &str) -> Option<Message> {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        Some(match word {
            "admitted" => {
                let (until, key) = rest.split_once(' ')?;
                Message::Admitted(key.parse().ok()?, UnixTime::from_secs(until.parse().ok()?))
            }
            "guarded" => Message::Guarded(rest.parse().ok()?),
            "heartbeat" => Message::Heartbeat,
            "end" => Message::End,
            _ => return None,
        })
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Admitted(key, until) => write!(f, "admitted {} {key}", until.secs()),
            Message::Guarded(key) => write!(f, "guarded {key}"),
            Message::Heartbeat => f.write_str("heartbeat"),
            Message::End => f.write_str("end"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_but_a_key_passes_from_the_worker_to_sshd() {
        let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";
        for line in [format!("admitted 5 {key}"), format!("guarded {key}"), "heartbeat".into(), "end".into()]
        {
            assert_eq!(Message::parse(&line).unwrap().to_string(), line);
        }
        let (_, base64) = key.split_once(' ').unwrap();
        let with_option = Message::parse(&format!("guarded command=\"sh\" {base64} comment")).unwrap();
        assert_eq!(with_option.to_string(), format!("guarded {key}"));
        assert_eq!(Message::parse(&format!("guarded command=\"sh\" {key}")), None);
    }
}
