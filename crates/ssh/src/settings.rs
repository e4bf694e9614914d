//! The effective settings of sshd, and those among them that keep people out.

use std::path::Path;

use certus_pki::{AccountName, Diagnostic, error_code};

/// Returns the lines of a configuration file: each keyword in lower case, and its arguments.
pub fn directives(text: &str) -> impl Iterator<Item = (String, &str)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.split_once([' ', '\t', '=']));
    pairs.map(|(keyword, value)| (keyword.to_lowercase(), value.trim_start_matches([' ', '\t', '='])))
}

/// The output of `sshd -T`, which leaves out `Match` blocks, or of `ssh -G`.
#[derive(Debug)]
pub struct Settings(pub String);

impl Settings {
    /// Returns the values of a key, which is in lower case.
    pub fn all(&self, key: &str) -> impl Iterator<Item = &str> {
        let pairs = self.0.lines().filter_map(|line| line.split_once(' '));
        pairs.filter(move |(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, value)| value)
    }

    /// Returns the value of a key, unless it is `none`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.all(key).next().filter(|value| *value != "none")
    }

    /// Returns the `AuthorizedKeysCommand`, if it is one of Certus.
    pub fn own_command(&self) -> Option<&str> {
        self.get("authorizedkeyscommand").filter(|command| command.contains(" ssh authorize "))
    }

    /// Returns the `AuthorizedKeysCommand`, if it is another program's.
    pub fn other_command(&self) -> Option<&str> {
        self.get("authorizedkeyscommand").filter(|_| self.own_command().is_none())
    }

    /// Returns the settings by which logins to `accounts`, or the certificate of the public `host_key`, would not work.
    pub fn obstacles(&self, accounts: &[&AccountName], host_key: &Path) -> Vec<Diagnostic> {
        let lacks = |key: &str, algorithm: &str| self.get(key).is_some_and(|list| !list.contains(algorithm));
        let has_root = accounts.iter().any(|account| account.as_str() == "root");
        let is_used = |private: &str| Path::new(&format!("{private}.pub")) == host_key;
        let is_shut_out = |account: &&&AccountName| {
            let may_match = |pattern: &str| pattern.contains(['*', '?', '@']) || pattern == account.as_str();
            self.all("denyusers").any(|name| name == account.as_str())
                || (self.get("allowusers").is_some() && !self.all("allowusers").any(may_match))
        };
        let obstacles = [
            (self.get("pubkeyauthentication") == Some("no"))
                .then(|| ("sshd accepts no key".to_owned(), "set `PubkeyAuthentication yes`")),
            (has_root && matches!(self.get("permitrootlogin"), Some("no" | "forced-commands-only"))).then(
                || ("sshd refuses the account root".to_owned(), "set `PermitRootLogin prohibit-password`"),
            ),
            accounts.iter().find(is_shut_out).map(|account| {
                (format!("sshd refuses the account {account}"), "change `AllowUsers` or `DenyUsers`")
            }),
            (!self.all("hostkey").any(is_used)).then(|| {
                let message = format!("sshd does not use the key of {}", host_key.display());
                (message, "add a `HostKey` line for it, or set `ssh.host_key` to the .pub file of another")
            }),
            lacks("pubkeyacceptedalgorithms", "ecdsa-sha2-nistp256-cert-").then(|| {
                let hint = "add ecdsa-sha2-nistp256-cert-v01@openssh.com to `PubkeyAcceptedAlgorithms`";
                ("sshd does not accept people's certificates".to_owned(), hint)
            }),
            lacks("casignaturealgorithms", "ecdsa-sha2-nistp256").then(|| {
                let hint = "add ecdsa-sha2-nistp256 to `CASignatureAlgorithms`";
                ("sshd does not accept the signature of people's certificates".to_owned(), hint)
            }),
        ];
        let explain = |(message, hint)| Diagnostic::new(error_code::SSH_SETUP, message).hint(hint);
        obstacles.into_iter().flatten().map(explain).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_that_keeps_a_listed_account_out_is_named() {
        let accounts = ["root", "deploy"].map(|name| name.parse().unwrap());
        for (lines, expected) in [
            ("permitrootlogin without-password", ""),
            ("pubkeyauthentication no", "accepts no key"),
            ("permitrootlogin no", "the account root"),
            ("allowusers root\nallowusers ann", "the account deploy"),
            ("allowusers root\nallowusers dep*", ""),
            ("denyusers deploy", "the account deploy"),
            ("pubkeyacceptedalgorithms ssh-ed25519,ecdsa-sha2-nistp256", "accept people's certificates"),
            ("pubkeyacceptedalgorithms ssh-ed25519,ecdsa-sha2-nistp256-cert-v01@openssh.com", ""),
            ("casignaturealgorithms ssh-ed25519,rsa-sha2-512", "the signature"),
        ] {
            let settings = Settings(format!("hostkey /rsa\nhostkey /key\n{lines}\n"));
            let found = settings.obstacles(&accounts.each_ref(), Path::new("/key.pub"));
            assert_eq!(found.len(), usize::from(!expected.is_empty()), "{lines}: {found:?}");
            assert!(found.iter().all(|why| why.message.contains(expected)), "{lines}: {found:?}");
        }
        assert_eq!(Settings("hostkey /rsa".into()).obstacles(&[], Path::new("/key.pub")).len(), 1);
    }

    #[test]
    fn directives_are_read_as_people_write_them() {
        let found = Vec::from_iter(directives("# Include a\r\n  INCLUDE\tb c\r\n\nMatch = User d\n"));
        assert_eq!(found, [("include".to_owned(), "b c"), ("match".to_owned(), "User d")]);
    }
}
