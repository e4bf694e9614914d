//! `acme` in the `tls` of a listener: a certificate that an ACME CA issues.

use std::path::PathBuf;

use certus_pki::{Diagnostic, San};
use certus_sources::acme::{AcmeBinding, AcmeChallenge, AcmeSpec, DnsHookSpec, DnsUpdateSpec, check_dns_key};

use crate::choices::{ACME_CHALLENGES, ACME_KEY_TYPES, ChallengeType, word_for};
use crate::doc::Doc;
use crate::keys::{RawAcme, RawTls, ShownAcme};
use crate::reader::Reader;
use crate::value::Text;

/// The default address for `http-01`: the CA always connects to port 80.
const HTTP_ADDRESS: &str = "0.0.0.0:80";

impl Reader<'_> {
    /// Reads the section of a listener.
    pub(super) fn acme(&self, tls: Option<&RawTls>) -> Result<Option<AcmeSpec>, Diagnostic> {
        let Some((tls, raw)) = tls.and_then(|tls| Some((tls, tls.acme.as_ref()?))) else { return Ok(None) };
        if let Some(cert) = &tls.cert {
            return Err(
                self.error_at(cert, "cert: cannot be combined with `acme`, which provides the certificate")
            );
        }
        let directory = self.value(&raw.directory)?.text;
        if !directory.starts_with("https://") {
            let error = self.error_at(&raw.directory, "directory: not the URL of an ACME CA");
            return Err(error.compared("https://…", directory));
        }
        let mut spec = AcmeSpec::new(directory, self.acme_names(raw)?);
        spec.challenge = self.acme_challenge(raw, &spec.names)?;
        if matches!(spec.challenge, AcmeChallenge::Dns01(_)) {
            spec.hook_alias = self.dns_alias(raw)?;
        }
        spec.ca = raw.ca.as_ref().map(|ca| self.needed_file("acme.ca", ca, false)).transpose()?;
        spec.email = raw.email.as_ref().map(|email| self.value(email)).transpose()?.map(|value| value.text);
        spec.profile =
            raw.profile.as_ref().map(|profile| self.value(profile)).transpose()?.map(|value| value.text);
        spec.key_type = self.one_of_or("key_type", raw.key_type.as_ref(), &ACME_KEY_TYPES, spec.key_type)?;
        spec.binding = match (&raw.eab_id, &raw.eab_key_file) {
            (Some(id), Some(key)) => Some(AcmeBinding {
                id: self.value(id)?.text,
                key_file: self.needed_file("eab_key_file", key, true)?,
            }),
            (None, None) => None,
            (Some(one), None) | (None, Some(one)) => {
                return Err(self.error_at(one, "acme: eab_id and eab_key_file need each other"));
            }
        };
        Ok(Some(spec))
    }

    fn acme_names(&self, raw: &RawAcme) -> Result<Vec<San>, Diagnostic> {
        let Some(tree) = &raw.names else {
            return Err(self
                .error_at(&raw.directory, "acme: the certificate has no names")
                .hint("names: [www.example.org]"));
        };
        let names = self.list("names", tree)?.into_iter().map(|value| {
            let name = certus_pki::AltName::dns(&value.text).map(|name| name.value());
            let name = name.unwrap_or_else(|_| value.text.clone()).parse();
            name.map_err(|error| self.invalid("names", tree, value.substituted, &error))
        });
        names.collect()
    }

    fn acme_challenge(&self, raw: &RawAcme, names: &[San]) -> Result<AcmeChallenge, Diagnostic> {
        if let (None, Some(timeout)) = (&raw.dns_hook, &raw.dns_hook_timeout) {
            return Err(self.error_at(timeout, "dns_hook_timeout: needs dns_hook"));
        }
        let update = self.dns_update(raw)?;
        let has_dns = raw.dns_hook.is_some() || update.is_some();
        let default = if has_dns { ChallengeType::Dns01 } else { ChallengeType::TlsAlpn01 };
        let word = self.one_of_or("challenge", raw.challenge.as_ref(), &ACME_CHALLENGES, default)?;
        let wildcard = names.iter().find(|name| name.to_string().starts_with("*."));
        if let Some(name) = wildcard.filter(|_| word != ChallengeType::Dns01) {
            let error = self.error_at(&raw.directory, "acme: CAs issue wildcards only with dns-01");
            return Err(error.fact("name", name).hint("dns_server: HOST:PORT, or dns_hook: PROGRAM"));
        }
        if let Some(update) = update {
            return match (word, &raw.dns_hook) {
                (ChallengeType::Dns01, None) => Ok(AcmeChallenge::Dns01Update(update)),
                (ChallengeType::Dns01, Some(hook)) => {
                    Err(self.error_at(hook, "dns_hook: not used, because dns_server sets the records"))
                }
                _ => Err(self.error_at_key(raw.dns_server.as_ref(), "dns_server: only dns-01 sets records")),
            };
        }
        match (word, &raw.dns_hook) {
            (ChallengeType::Dns01, Some(hook)) => self.dns_hook(raw, hook).map(AcmeChallenge::Dns01),
            (ChallengeType::Dns01, None) => Err(self.error_at_key(
                raw.challenge.as_ref(),
                "challenge: dns-01 needs dns_server, or dns_hook, a program that sets records",
            )),
            (_, Some(hook)) => Err(self.error_at(hook, "dns_hook: only dns-01 sets records")),
            (ChallengeType::TlsAlpn01, None) => Ok(AcmeChallenge::TlsAlpn01),
            (ChallengeType::Http01, None) => {
                let address =
                    raw.http_address.as_ref().map(|raw| self.address("http_address", raw)).transpose()?;
                Ok(AcmeChallenge::Http01 { address: address.unwrap_or_else(|| HTTP_ADDRESS.to_owned()) })
            }
        }
    }
}

impl Reader<'_> {
    fn dns_hook(&self, raw: &RawAcme, hook: &Text) -> Result<DnsHookSpec, Diagnostic> {
        let mut spec = DnsHookSpec::new(self.program("dns_hook", hook)?);
        if let Some(timeout) = &raw.dns_hook_timeout {
            spec.timeout = self.parsed("dns_hook_timeout", timeout)?;
        }
        spec.server = raw.dns_server.as_ref().map(|raw| self.address("dns_server", raw)).transpose()?;
        Ok(spec)
    }

    fn dns_alias(&self, raw: &RawAcme) -> Result<Option<String>, Diagnostic> {
        self.optional("dns_alias", raw.dns_alias.as_ref())
    }

    /// Reads the path of the TSIG key, and checks the key. A file that is missing is reported with the other needed
    /// files.
    fn dns_key_file(&self, raw: &Text) -> Result<PathBuf, Diagnostic> {
        let path = self.needed_file("dns_key_file", raw, true)?;
        match check_dns_key(&path) {
            Err(why) => {
                let mut error = self.error_at(raw, &format!("dns_key_file: {}", why.message));
                error.facts.extend(why.facts);
                Err(Diagnostic { hint: why.hint, ..error })
            }
            Ok(()) => Ok(path),
        }
    }

    fn dns_update(&self, raw: &RawAcme) -> Result<Option<DnsUpdateSpec>, Diagnostic> {
        match (&raw.dns_server, &raw.dns_key_file) {
            // The hook changes the DNS record, so no TSIG key is needed.
            (_, None) if raw.dns_hook.is_some() => Ok(None),
            (Some(server), Some(key)) => Ok(Some(DnsUpdateSpec {
                server: self.address("dns_server", server)?,
                key_file: self.dns_key_file(key)?,
                alias: self.dns_alias(raw)?,
            })),
            (None, None) => match &raw.dns_alias {
                Some(alias) => Err(self.error_at(alias, "dns_alias: needs dns_server or dns_hook")),
                None => Ok(None),
            },
            (Some(one), None) | (None, Some(one)) => {
                Err(self.error_at(one, "acme: dns_server and dns_key_file need each other"))
            }
        }
    }
}

/// Returns the section as `config info` prints it.
pub(super) fn shown(spec: &AcmeSpec) -> Doc {
    let update = match &spec.challenge {
        AcmeChallenge::Dns01Update(update) => Some(update),
        _ => None,
    };
    let (http_address, hook) = match &spec.challenge {
        AcmeChallenge::Http01 { address } => (Some(Doc::text(address)), None),
        AcmeChallenge::Dns01(hook) => (None, Some(hook)),
        _ => (None, None),
    };
    let dns_server = update.map(|update| &update.server).or(hook.and_then(|hook| hook.server.as_ref()));
    let shown = ShownAcme {
        directory: Some(Doc::text(&spec.directory)),
        names: Some(Doc::texts(&spec.names)),
        challenge: Some(Doc::text(spec.challenge.as_str())),
        http_address,
        dns_hook: hook.map(|hook| Doc::text(hook.program.display())),
        dns_hook_timeout: hook.map(|hook| Doc::text(hook.timeout)),
        dns_server: dns_server.map(Doc::text),
        dns_key_file: update.map(|update| Doc::text(update.key_file.display())),
        dns_alias: update
            .and_then(|update| update.alias.as_ref())
            .or(spec.hook_alias.as_ref())
            .map(Doc::text),
        ca: spec.ca.as_ref().map(|ca| Doc::text(ca.display())),
        email: spec.email.as_ref().map(Doc::text),
        eab_id: spec.binding.as_ref().map(|binding| Doc::text(&binding.id)),
        eab_key_file: spec.binding.as_ref().map(|binding| Doc::text(binding.key_file.display())),
        profile: spec.profile.as_ref().map(Doc::text),
        key_type: Some(Doc::text(word_for(&ACME_KEY_TYPES, &spec.key_type))),
    };
    shown.into()
}
