//! Hosts to issue certificates for, from the command line or a file.
//!
//! A host is `NAME`, `NAME=IP`, `NAME=IP+OTHER-NAME+…`, an address, or `[IPv6]`. A file is YAML, a list with
//! one host per line, in the format of `/etc/hosts`, or a table with separators. Ambiguous lines are refused.

use std::collections::BTreeSet;

use certus_pki::{AltName, Diagnostic, Names, error_code};

mod table;
mod yaml;

/// The limit of hosts for one command. Users copy these certificates by hand, so a longer list is a mistake.
const HOSTS_MAX: usize = 100_000;

/// One host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// The name of its directory, and the common name of its certificate.
    pub name: String,
    /// All its names and addresses, `name` first.
    pub names: Names,
}

impl Host {
    /// Parses a host of the command line.
    pub(crate) fn parse(text: &str) -> Result<Host, Diagnostic> {
        let text = text.trim();
        let (name, others) = text.split_once('=').unwrap_or((text, ""));
        Host::of(name, others.split('+').filter(|other| !other.is_empty())).map_err(|error| {
            error.fact("host", text).hint("NAME, NAME=IP, NAME=IP+OTHER-NAME, an IP, or [IPv6]")
        })
    }

    fn of<'a>(name: &str, others: impl Iterator<Item = &'a str>) -> Result<Host, Diagnostic> {
        let parse = |text: &str| text.trim().parse::<AltName>().map_err(Diagnostic::from);
        let own = parse(name).map_err(|error| match name.rsplit('.').next() {
            // RFC 1123 2.1: a name whose last label is a number is parsed as an address.
            Some(last) if !last.is_empty() && last.bytes().all(|byte| byte.is_ascii_digit()) => {
                Diagnostic::new(
                    error.code,
                    format!("`{name}` is not a host: a name cannot end with a number"),
                )
                .compared("a name such as host-7, or a whole address", name)
            }
            _ => error,
        })?;
        if !matches!(own, AltName::Dns(_) | AltName::Ip(_)) {
            let error = Diagnostic::new(error_code::BAD_NAME, format!("`{name}` is not a host"));
            return Err(error.compared("a DNS name or an address", own.kind()));
        }
        let all = std::iter::once(Ok(own.clone())).chain(others.map(parse));
        let names = Names::new(all.collect::<Result<Vec<_>, _>>()?)?;
        Ok(Host { name: own.value(), names })
    }
}

/// Returns the hosts of the command line, then those of a file's text. Refuses a host that occurs twice.
pub fn all(arguments: &[String], file: Option<&str>) -> Result<Vec<Host>, Diagnostic> {
    let mut hosts = arguments.iter().map(|host| Host::parse(host)).collect::<Result<Vec<_>, _>>()?;
    if let Some(text) = file {
        hosts.extend(if yaml::is_yaml(text) { yaml::read(text)? } else { table::read(text)? });
    }
    if file.is_some() && hosts.is_empty() {
        return Err(Diagnostic::new(error_code::CONFIGURATION, "the hosts file has no hosts")
            .hint("write one host a line: NAME or NAME=IP; for a CA without hosts, leave out --hosts-file"));
    }
    if hosts.len() > HOSTS_MAX {
        let error = Diagnostic::new(error_code::OUT_OF_BOUNDS, "too many hosts for one command");
        return Err(error.compared(format!("at most {HOSTS_MAX}"), hosts.len()));
    }
    let mut seen = BTreeSet::new();
    match hosts.iter().find(|host| !seen.insert(host.name.clone())) {
        Some(host) => {
            Err(Diagnostic::new(error_code::USAGE, format!("the host `{}` occurs twice", host.name))
                .hint("write it once with all its names: NAME=IP+OTHER-NAME"))
        }
        None => Ok(hosts),
    }
}

/// Returns an error in a line of a hosts file, with the correct form as the hint.
fn invalid_line(line: u64, reason: &str, correct: &str) -> Diagnostic {
    Diagnostic::new(error_code::CONFIGURATION, format!("the hosts file is not valid: {reason}"))
        .fact("line", line)
        .hint(correct)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(host: &Host) -> String {
        let names: Vec<String> = host.names.iter().map(ToString::to_string).collect();
        format!("{}: {}", host.name, names.join(" "))
    }

    #[test]
    fn hosts_are_parsed_in_every_form() {
        for (text, expected) in [
            ("host-a", "host-a: dns:host-a"),
            ("Host-A=192.168.1.10", "host-a: dns:host-a ip:192.168.1.10"),
            ("b=192.168.1.11+alt.name", "b: dns:b ip:192.168.1.11 dns:alt.name"),
            ("c=[2001:db8::7]", "c: dns:c ip:2001:db8::7"),
            ("10.0.0.7", "10.0.0.7: ip:10.0.0.7"),
            ("[::1]", "::1: ip:::1"),
            ("*.x.org", "*.x.org: dns:*.x.org"),
        ] {
            assert_eq!(shown(&Host::parse(text).unwrap()), expected);
        }
        for text in ["", "a b", "a=b c", "=10.0.0.1", "ann@example.com", "10.0.0.256"] {
            assert!(Host::parse(text).is_err(), "{text}");
        }
    }

    fn read(file: &str) -> Vec<String> {
        all(&[], Some(file)).unwrap_or_else(|error| panic!("{file}\n{error}")).iter().map(shown).collect()
    }

    /// The line of the error, and its message with the correct form.
    fn refused(file: &str) -> (String, String) {
        let error = all(&[], Some(file)).expect_err(file);
        let line = error.facts.iter().find(|(label, _)| label == "line").map(|(_, line)| line.clone());
        (line.unwrap_or_default(), format!("{} | {}", error.message, error.hint.unwrap_or_default()))
    }

    #[test]
    fn a_yaml_file_and_arguments_are_combined() {
        let yaml = "hosts:\n  - name: host-a\n    names: [192.168.1.10, alt.name]\n  - host-b=10.0.0.1\n";
        let hosts = all(&["host-c".into()], Some(yaml)).unwrap();
        let shown: Vec<String> = hosts.iter().map(shown).collect();
        let expected = ["host-c: dns:host-c", "host-a: dns:host-a ip:192.168.1.10 dns:alt.name"];
        assert_eq!(shown[..2], expected);
        for bad in ["hosts: 7", "hosts:\n  - name: a\n    nams: [b]", "hosts:\n  - a b", "x: []"] {
            assert!(all(&[], Some(bad)).is_err(), "{bad}");
        }
        assert!(all(&["a".into(), "A=10.0.0.1".into()], None).is_err());
    }

    #[test]
    fn every_format_of_a_file_gives_the_same_hosts() {
        let expected = ["a: dns:a ip:10.0.0.1", "b.example.com: dns:b.example.com ip:10.0.0.2 dns:b"];
        for file in [
            "hosts:\n  - a=10.0.0.1\n  - name: b.example.com\n    names: [10.0.0.2, b]\n",
            "{\"hosts\": [\"a=10.0.0.1\", {\"name\": \"b.example.com\", \"names\": [\"10.0.0.2\", \"b\"]}]}",
            "- a=10.0.0.1\n- b.example.com=10.0.0.2+b\n",
            "# ours\na=10.0.0.1\n\nb.example.com=10.0.0.2+b  # the second\n",
            "a=10.0.0.1,b.example.com=10.0.0.2+b\n",
            "10.0.0.1\ta\n10.0.0.2\tb.example.com  b # as in /etc/hosts\n",
            "name,ip,aliases\r\na,10.0.0.1,\r\nb.example.com,10.0.0.2,b\r\n",
            "sep=;\r\nHostname;IP Address;Alias\r\n\"a\";\"10.0.0.1\";\r\nb.example.com;10.0.0.2;b\r\n",
            "IP\tName\tAlias\n10.0.0.1\ta\t\n10.0.0.2\tb.example.com\tb\n",
        ] {
            assert_eq!(read(file), expected, "{file}");
        }
        let both = ["localhost: dns:localhost ip:127.0.0.1 ip:::1 dns:ip6-localhost"];
        assert_eq!(read("127.0.0.1 localhost\n::1 localhost ip6-localhost\n"), both);
        assert_eq!(read("a,10.0.0.1\nb,10.0.0.2\n"), ["a: dns:a ip:10.0.0.1", "b: dns:b ip:10.0.0.2"]);
        // YAML parses `1e5` as a number, but the host's name is the text.
        assert_eq!(read("hosts: [1e5, no]\n"), ["1e5: dns:1e5", "no: dns:no"]);
    }

    #[test]
    fn errors_have_the_line_and_the_correct_form() {
        for (file, line, correct) in [
            ("hosts:\n  - name: a\n    names: 192.168.1.10\n", "3", "names: [192.168.1.10]"),
            ("hosts:\n  - name: a\n    ip: 192.168.1.10\n", "3", "names: [192.168.1.10]"),
            ("hosts:\n  - name: a\n    address: [10.0.0.1, b]\n", "3", "names: [10.0.0.1, b]"),
            ("hosts:\n  - a: 192.168.1.10\n", "2", "- a=192.168.1.10"),
            ("hosts:\n  a: 192.168.1.10\n  b: 192.168.1.11\n", "2", "- a=192.168.1.10"),
            ("a: 192.168.1.10\n", "1", "hosts:"),
            ("hosts: a,b\n", "1", "- a"),
            ("hosts:\n  - names: [a]\n", "2", "name"),
            ("hosts:\n  - [a, b]\n", "2", "- a"),
            ("hosts:\n  - a\n  - b c\n", "3", ""),
            ("hosts:\n  - a\n - b\n", "3", ""),
            ("a\nb c\n", "2", "a line of its own"),
            ("a,b\n", "1", "a line of its own"),
            ("name,owner\na,ann\n", "1", "`owner`"),
            ("hostname\na\nb\n", "1", "title"),
            ("name,ip\n,10.0.0.1\n", "2", "name"),
            ("[web]\na\n", "1", ""),
            ("a ip=10.0.0.1\n", "1", "a line of its own"),
            ("a\nb_c.\u{fffd}\n", "2", ""),
        ] {
            let (found, message) = refused(file);
            assert!(found == line && message.contains(correct), "{file}\nline {found}: {message}");
        }
    }
}
