//! `certificates`: keys and certificates that a worker keeps in files for other programs.

use certus_node::programs::{CheckSpec, Format, ProgramSpec, THEN_TIMEOUT_MAX};
use certus_pki::defaults::PROGRAMS_MAX;
use certus_pki::escape::is_unprintable;
use certus_pki::{Diagnostic, Lifetime, San};

use crate::choices::{KEY_TYPES, PROGRAM_FORMATS, PROGRAM_PROFILES, STARTTLS, word_for};
use crate::doc::Doc;
use crate::keys::{RawCertificate, RawCheck, RawConfig, ShownCertificate, ShownCheck};
use crate::reader::Reader;
use crate::value::{Text, Tree};

/// The longest name of an entry that managers accept.
const DIR_BYTES_MAX: usize = 256;
/// The shortest lifetime that managers issue.
const LIFETIME_MIN: Lifetime = Lifetime::from_secs(10);
const GROUP_MODE: u32 = 0o640;
/// The modes of a key: the owner reads it, and other users than its group cannot.
const MODES: [u32; 4] = [0o400, 0o440, 0o600, GROUP_MODE];

impl Reader<'_> {
    /// Reads the section.
    pub(crate) fn certificates(&self, raw: &RawConfig) -> Result<Vec<ProgramSpec>, Diagnostic> {
        let mut specs: Vec<ProgramSpec> = Vec::new();
        for raw in raw.certificates.iter().flatten() {
            if specs.len() == PROGRAMS_MAX {
                return Err(
                    self.error_at(&raw.dir, &format!("certificates: more than {PROGRAMS_MAX} entries"))
                );
            }
            let spec = self.certificate(raw)?;
            if specs.iter().any(|other| other.dir == spec.dir) {
                let why = self.error_at(&raw.dir, "dir: two entries have the same directory");
                return Err(why.hint("give each entry its own, or put all names into one entry"));
            }
            specs.push(spec);
        }
        Ok(specs)
    }

    fn certificate(&self, raw: &RawCertificate) -> Result<ProgramSpec, Diagnostic> {
        let mut spec = ProgramSpec::new(self.path_of(&raw.dir)?, self.program_names(raw)?);
        if spec.name().len() > DIR_BYTES_MAX || spec.name().contains(is_unprintable) {
            let message = format!("dir: at most {DIR_BYTES_MAX} bytes of printable text are expected");
            return Err(self.error_at(&raw.dir, &message));
        }
        let text = |raw: &Option<Text>| {
            raw.as_ref().map(|raw| Ok::<_, Diagnostic>(self.value(raw)?.text)).transpose()
        };
        spec.profile = self.one_of_or("profile", raw.profile.as_ref(), &PROGRAM_PROFILES, spec.profile)?;
        spec.key_type = self.one_of_or("key_type", raw.key_type.as_ref(), &KEY_TYPES, spec.key_type)?;
        spec.lifetime = self.optional("lifetime", raw.lifetime.as_ref())?;
        if spec.lifetime.is_some_and(|lifetime| lifetime < LIFETIME_MIN) {
            return Err(self.error_at_key(
                raw.lifetime.as_ref(),
                &format!("lifetime: at least {LIFETIME_MIN} is expected"),
            ));
        }
        spec.owner = text(&raw.owner)?;
        spec.group = text(&raw.group)?;
        // PostgreSQL refuses a key of its own user that the group can read.
        let is_postgres = spec.owner.as_deref() == Some("postgres") && spec.group == spec.owner;
        let usual = if spec.group.is_some() && !is_postgres { GROUP_MODE } else { spec.mode };
        spec.mode = raw.mode.as_ref().map_or(Ok(usual), |mode| self.key_mode(mode))?;
        spec.also = raw.also.as_ref().map_or(Ok(Vec::new()), |also| self.formats(also))?;
        spec.password_file = raw.password_file.as_ref().map(|file| self.path_of(file)).transpose()?;
        if spec.password_file.is_some() && spec.also.iter().all(|format| *format == Format::Pem) {
            let why = self
                .error_at_key(raw.password_file.as_ref(), "password_file: this entry writes no PKCS#12 file");
            return Err(why.hint("also: [pkcs12, truststore]"));
        }
        spec.has_crl = self.flag("crl", raw.crl.as_ref(), spec.has_crl)?;
        spec.trusts_adopted = self.flag("adopted_ca", raw.adopted_ca.as_ref(), spec.trusts_adopted)?;
        spec.then = text(&raw.then)?;
        spec.then_timeout =
            self.optional("then_timeout", raw.then_timeout.as_ref())?.unwrap_or(spec.then_timeout);
        if !(1..=THEN_TIMEOUT_MAX.secs()).contains(&spec.then_timeout.secs()) {
            let message = format!("then_timeout: 1s to {THEN_TIMEOUT_MAX} is expected");
            return Err(self.error_at_key(raw.then_timeout.as_ref(), &message));
        }
        spec.check = raw.check.as_ref().map(|check| self.program_check(check, &spec)).transpose()?;
        Ok(spec)
    }

    fn program_names(&self, raw: &RawCertificate) -> Result<Vec<San>, Diagnostic> {
        let mut names = Vec::new();
        if let Some(tree) = &raw.names {
            for value in self.list("names", tree)? {
                let name = value
                    .text
                    .parse()
                    .map_err(|error| self.invalid("names", tree, value.substituted, &error))?;
                if names.len() == San::PER_CERTIFICATE_MAX {
                    return Err(
                        self.error_at(tree, &format!("names: more than {}", San::PER_CERTIFICATE_MAX))
                    );
                }
                if !names.contains(&name) {
                    names.push(name);
                }
            }
        }
        if names.is_empty() {
            return Err(self
                .error_at(&raw.dir, "certificates: this entry has no names")
                .hint("names: [db.internal]"));
        }
        Ok(names)
    }

    fn key_mode(&self, raw: &Text) -> Result<u32, Diagnostic> {
        let text = self.value(raw)?.text;
        let mode =
            u32::from_str_radix(text.trim_start_matches("0o"), 8).ok().filter(|mode| MODES.contains(mode));
        mode.ok_or_else(|| {
            self.error_at(raw, "mode: 0400, 0440, 0600 or 0640 is expected")
                .hint("`owner` and `group` say who reads the key")
        })
    }

    fn formats(&self, raw: &Tree) -> Result<Vec<Format>, Diagnostic> {
        let words = self.list("also", raw)?;
        if words.iter().any(|word| PROGRAM_FORMATS.iter().all(|(known, _)| *known != word.text)) {
            return Err(self
                .error_at(raw, "also: invalid value")
                .fact("expected", "pem, pkcs12, truststore"));
        }
        let named = PROGRAM_FORMATS.iter().filter(|(known, _)| words.iter().any(|word| word.text == *known));
        Ok(named.map(|(_, format)| *format).collect())
    }

    fn program_check(&self, raw: &RawCheck, spec: &ProgramSpec) -> Result<CheckSpec, Diagnostic> {
        if spec.profile == "client" {
            let why =
                self.error_at(&raw.address, "check: no server presents a certificate of the profile client");
            return Err(why.hint("leave out `check`, or set `profile: mutual`"));
        }
        let given = self.optional::<San>("server_name", raw.server_name.as_ref())?;
        let first = spec.names.iter().find(|name| matches!(name, San::Dns(_))).or(spec.names.first());
        // SNI cannot be a wildcard.
        let name = given.as_ref().or(first).map(|name| name.to_string().replace('*', "certus-check"));
        let mut check = CheckSpec::new(self.address("address", &raw.address)?, name.unwrap_or_default());
        check.starttls =
            raw.starttls.as_ref().map(|word| self.one_of("starttls", word, &STARTTLS)).transpose()?;
        Ok(check)
    }
}

/// Returns an entry as `config info` prints it.
pub(crate) fn shown(spec: &ProgramSpec) -> Doc {
    let check = |check: &CheckSpec| ShownCheck {
        address: Some(Doc::text(&check.address)),
        starttls: check.starttls.map(Doc::text),
        server_name: Some(Doc::text(&check.server_name)),
    };
    let shown = ShownCertificate {
        names: Some(Doc::texts(&spec.names)),
        dir: Some(Doc::text(spec.name())),
        profile: Some(Doc::text(spec.profile)),
        key_type: Some(Doc::text(word_for(&KEY_TYPES, &spec.key_type))),
        lifetime: spec.lifetime.map(Doc::text),
        owner: spec.owner.as_ref().map(Doc::text),
        group: spec.group.as_ref().map(Doc::text),
        mode: Some(Doc::text(format!("{:04o}", spec.mode))),
        also: Some(Doc::texts(spec.also.iter().map(|format| word_for(&PROGRAM_FORMATS, format)))),
        password_file: spec.password_file.as_ref().map(|file| Doc::text(file.display())),
        crl: Some(Doc::Flag(spec.has_crl)),
        adopted_ca: Some(Doc::Flag(spec.trusts_adopted)),
        then: spec.then.as_ref().map(Doc::text),
        then_timeout: Some(Doc::text(spec.then_timeout)),
        check: spec.check.as_ref().map(|spec| check(spec).into()),
    };
    shown.into()
}
