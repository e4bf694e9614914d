//! Checks the certificates, keys and tokens that a configuration refers to, as a node does at its start. Each finding
//! names its line.

use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use certus_node::{ListenerSpec, Mtls, PeerId, PeerSpec};
use certus_pki::{Diagnostic, JoinToken, KeyPolicy, UnixTime, Usage, error_code, reader};
use certus_sources::bearer::BearerSpec;
use certus_sources::{Found, Look, MaterialSpec, Part, Pem, check_token_mode};
use serde_saphyr::Spanned;
use zeroize::Zeroizing;

use super::keys::{RawConfig, RawTls};
use super::reader::{FileContent, NeededFile, Reader};
use crate::checks::own_addresses::OwnAddress;
use crate::sections::crl::CrlReference;
use crate::sections::tls::Base;

/// The references of a document.
#[derive(Debug, Default)]
pub(super) struct References {
    document: PathBuf,
    /// The token's file, with the line that names it.
    token: Option<(PathBuf, u64)>,
    /// Other files that the node opens when it starts.
    files: Vec<NeededFile>,
    /// The token files of peers, with their lines. They may appear after the start.
    bearer_files: Vec<(PathBuf, u64)>,
    sections: Vec<Section>,
    /// The JWT verification keys that are in files, each with its configuration key and line.
    bearer_keys: Vec<(BearerSpec, String, u64)>,
    crls: Vec<CrlReference>,
    /// The workloads, with the lines of their sockets.
    workloads: Vec<(certus_node::WorkloadSpec, u64)>,
    addresses: Vec<OwnAddress>,
}

/// A `tls` section that names certificates.
#[derive(Debug)]
struct Section {
    /// The prefix of its keys: `tls`, `listeners.web.tls`.
    prefix: String,
    /// The keys for roots, certificate and private key, with their lines.
    keys: [Option<(&'static str, u64)>; 3],
    material: MaterialSpec,
    inherited_ca: Option<Pem>,
    verifiers: Verifiers,
}

/// The known requirements of the peers that verify a certificate.
#[derive(Debug)]
struct Verifiers {
    /// The key policies of the listeners and peers that use the certificate.
    key_policies: Vec<KeyPolicy>,
    /// The purposes for which the certificate is verified: server, client, or both.
    usage: Usage,
}

impl Verifiers {
    const NONE: Verifiers = Verifiers { key_policies: Vec::new(), usage: Usage::NONE };

    /// Returns the verifiers of a listener's certificate: its callers, if `strict` is set.
    fn of_listener(spec: &ListenerSpec) -> Verifiers {
        if spec.plaintext {
            return Verifiers::NONE;
        }
        let usage = Usage { server: spec.tls.strict, client: false };
        Verifiers { key_policies: vec![spec.tls.keys], usage }
    }

    /// Returns the verifiers of the client certificate for a peer: the peer, if it uses mutual TLS. Nothing is known
    /// about external servers.
    fn of_peer(spec: &PeerSpec) -> Verifiers {
        if spec.plaintext {
            return Verifiers::NONE;
        }
        let mutual = spec.tls.strict && spec.tls.mtls == Mtls::Required;
        let usage = Usage { server: false, client: mutual && spec.id != PeerId::ByName };
        Verifiers { key_policies: vec![spec.tls.keys], usage }
    }

    fn add(&mut self, other: &Verifiers) {
        for policy in &other.key_policies {
            if !self.key_policies.contains(policy) {
                self.key_policies.push(*policy);
            }
        }
        self.usage.server |= other.usage.server;
        self.usage.client |= other.usage.client;
    }
}

/// An error or a warning about a reference.
#[derive(Debug)]
pub struct Finding {
    /// True if the node would not start.
    pub is_error: bool,
    /// The key with the reference.
    pub key: String,
    /// The key's line.
    pub line: u64,
    /// The reason.
    pub diagnostic: Diagnostic,
}

/// The options of a check of references.
#[derive(Clone, Copy, Debug)]
pub struct CheckOptions {
    /// True if files are opened.
    pub files: bool,
    /// True if the node has joined its cluster. Then it needs no token.
    pub has_joined: bool,
    /// The time at which certificates are checked.
    pub now: UnixTime,
}

impl Reader<'_> {
    /// Collects the references of the document.
    pub(super) fn references(
        &self,
        raw: &RawConfig,
        base: &Base<'_>,
        listeners: &[ListenerSpec],
        peers: &[PeerSpec],
        crls: Vec<CrlReference>,
    ) -> Result<References, Diagnostic> {
        let bearer_files = raw.peers.iter().flatten().zip(peers).filter_map(|(raw, spec)| {
            let of_url = || raw.value.address.as_ref().map(|address| address.referenced.line());
            let line = raw.value.bearer_file.as_ref().map(|file| file.referenced.line()).or_else(of_url)?;
            Some((spec.bearer_file.clone()?, line))
        });
        let bearer_files = bearer_files.collect();
        let bearer_keys = raw.listeners.iter().flatten().zip(listeners).filter_map(|(raw, spec)| {
            let line = raw.value.bearer.as_ref()?.keys.as_ref()?.referenced.line();
            let bearer = spec.bearer.clone().filter(|bearer| bearer.keys_url().is_none())?;
            Some((bearer, format!("listeners.{}.bearer.keys", spec.name), line))
        });
        let bearer_keys = bearer_keys.collect();
        let addresses = OwnAddress::all(raw, listeners, peers);
        let listeners = raw.listeners.iter().flatten().zip(listeners).map(|(raw, spec)| {
            let prefix = format!("listeners.{}.tls", spec.name);
            (prefix, raw.value.tls.as_ref(), spec.tls.mtls != Mtls::Off, Verifiers::of_listener(spec))
        });
        let peers = raw.peers.iter().flatten().zip(peers).map(|(raw, spec)| {
            let prefix = format!("peers.{}.tls", spec.name);
            (prefix, raw.value.tls.as_ref(), spec.tls.strict, Verifiers::of_peer(spec))
        });
        let mut sections = Vec::new();
        let mut of_node = Verifiers::NONE;
        for (prefix, raw, verifies_peers, verifiers) in listeners.chain(peers) {
            if !raw.is_some_and(has_certificate) {
                of_node.add(&verifiers);
            }
            let Some(raw) = raw else { continue };
            let mut section = self.section(prefix, raw, verifiers)?;
            section.inherited_ca = base.material.ca.clone().filter(|_| verifies_peers);
            sections.push(section);
        }
        if let Some(raw) = &raw.tls {
            sections.insert(0, self.section("tls".to_owned(), raw, of_node)?);
        }
        let token = match &raw.token_file {
            Some(raw) => Some((self.path_of(raw)?, raw.referenced.line())),
            None => None,
        };
        let socket_lines = raw.workloads.iter().flatten().map(|raw| raw.socket.referenced.line());
        Ok(References {
            addresses,
            workloads: self.workloads(raw)?.into_iter().zip(socket_lines).collect(),
            document: self.path.to_owned(),
            token,
            files: self.files.take(),
            bearer_files,
            sections,
            bearer_keys,
            crls,
        })
    }

    fn section(&self, prefix: String, raw: &RawTls, verifiers: Verifiers) -> Result<Section, Diagnostic> {
        fn line<T>(key: &'static str, raw: Option<&Spanned<T>>) -> Option<(&'static str, u64)> {
            raw.map(|raw| (key, raw.referenced.line()))
        }
        let keys = [
            line("ca_pem", raw.ca_pem.as_ref()).or_else(|| line("ca", raw.ca.as_ref())),
            line("cert_pem", raw.cert_pem.as_ref()).or_else(|| line("cert", raw.cert.as_ref())),
            line("key_pem", raw.key_pem.as_ref()).or_else(|| line("key", raw.key.as_ref())),
        ];
        Ok(Section { prefix, keys, material: self.material(raw)?, inherited_ca: None, verifiers })
    }
}

fn has_certificate(raw: &RawTls) -> bool {
    raw.cert.is_some() || raw.cert_pem.is_some()
}

impl References {
    /// Checks every reference. Returns errors and warnings by line. Blocks.
    pub(super) fn check(&self, options: CheckOptions) -> Vec<Finding> {
        let sections = self.sections.iter();
        let mut findings: Vec<Finding> =
            sections.flat_map(|section| section.check(&self.document, options)).collect();
        let token = self.token.as_ref().filter(|(file, _)| options.files && file != Path::new("-"));
        if let Some((file, line)) = token
            && let Some((is_error, diagnostic)) = check_token(file, options.has_joined)
        {
            findings.push(finding(is_error, "token_file".to_owned(), &self.document, *line, diagnostic));
        }
        for file in self.files.iter().filter(|_| options.files) {
            findings.extend(check_file(file).map(|(is_error, why)| {
                finding(is_error, file.key.to_owned(), &self.document, file.line, why)
            }));
        }
        for (file, line) in self.bearer_files.iter().filter(|_| options.files) {
            let open = std::fs::metadata(file).ok().and_then(|metadata| check_token_mode(file, &metadata));
            findings.extend(open.map(|open| {
                finding(open.is_refused, "bearer_file".to_owned(), &self.document, *line, open.why)
            }));
        }
        for (bearer, key, line) in self.bearer_keys.iter().filter(|_| options.files) {
            let found = |is_error, why| finding(is_error, key.clone(), &self.document, *line, why);
            match certus_sources::bearer::jwt_keys::read_files(bearer) {
                Ok(state) => findings
                    .extend(state.failure.into_iter().chain(state.ignored).map(|why| found(false, why))),
                Err(why) => findings.push(found(true, why)),
            }
        }
        for CrlReference { crl, material, key, line, users } in self.crls.iter().filter(|_| options.files) {
            let found = |is_error, why| finding(is_error, key.clone(), &self.document, *line, why);
            match certus_node::proxy::check_crl(crl, material, options.now) {
                Ok(warnings) => findings.extend(
                    warnings.into_iter().map(|why| found(false, why.fact("used by", users.join(", ")))),
                ),
                Err(why) => findings.push(found(true, why)),
            }
        }
        for (workload, line) in self.workloads.iter().filter(|_| options.files) {
            let key = format!("workloads.{}.socket", workload.id);
            findings.extend(
                workload.check_for_owner().err().map(|why| finding(true, key, &self.document, *line, why)),
            );
        }
        for address in self.addresses.iter().filter(|_| options.files) {
            let error = address.check().err().map(|why| (true, why));
            let found = error.or_else(|| address.needs_privileges().map(|why| (false, why)));
            findings.extend(found.map(|(is_error, why)| {
                finding(is_error, address.key.clone(), &self.document, address.line, why)
            }));
        }
        findings.sort_by_key(|finding| finding.line);
        findings
    }
}

impl Section {
    fn check(&self, document: &Path, CheckOptions { files, now, .. }: CheckOptions) -> Vec<Finding> {
        let inherited_ca = self.inherited_ca.as_ref();
        let Verifiers { key_policies, usage } = &self.verifiers;
        let found =
            Look { spec: &self.material, inherited_ca, keys: key_policies, verified: *usage, files, now }
                .check();
        let findings = found.into_iter().map(|Found { part, stops, why, .. }| {
            let [ca, cert, key] = self.keys;
            let key = match part {
                Part::Roots => ca,
                Part::Key => key,
                Part::Chain | Part::Bundle => cert,
            };
            let (key, line) = key.unwrap_or(("cert", 0));
            finding(stops, format!("{}.{key}", self.prefix), document, line, why)
        });
        findings.collect()
    }
}

fn finding(is_error: bool, key: String, document: &Path, line: u64, mut diagnostic: Diagnostic) -> Finding {
    let location = format!("{}, line {line}: {key}", document.display());
    diagnostic.facts.insert(0, ("named in".to_owned(), location));
    if diagnostic.code == error_code::FILE && diagnostic.hint.is_none() {
        let hint = "check the path with ls -l as the node's user. Relative paths start at the node's working directory. \
                    If the files are on another machine, add --no-files";
        diagnostic.hint = Some(hint.to_owned());
    }
    Finding { is_error, key, line, diagnostic }
}

/// Checks a file. Returns the problem, and whether it keeps the node from using the file.
fn check_file(file: &NeededFile) -> Option<(bool, Diagnostic)> {
    let metadata = match std::fs::File::open(&file.path).and_then(|opened| opened.metadata()) {
        Ok(metadata) => metadata,
        Err(error) => {
            let message = format!("cannot read {}", file.path.display());
            return Some((true, Diagnostic::new(error_code::FILE, message).fact("the system says", error)));
        }
    };
    if file.content == FileContent::Token {
        return check_token_mode(&file.path, &metadata).map(|open| (open.is_refused, open.why));
    }
    if file.content == FileContent::Program
        && (!metadata.is_file() || metadata.permissions().mode() & 0o111 == 0)
    {
        let why =
            Diagnostic::new(error_code::FILE_MODE, format!("{} is not executable", file.path.display()));
        return Some((true, why.hint(format!("chmod +x {}", file.path.display()))));
    }
    let open = certus_os::files::modes::mode_of(&file.path, &metadata).check_secret().err();
    let open = open.filter(|_| file.content == FileContent::Key && metadata.is_file())?;
    let message = format!("other users can read or change {}", file.path.display());
    let why = Diagnostic::new(error_code::FILE_MODE, message);
    Some((true, open.explain_at(&file.path.display().to_string(), why)))
}

/// A token has 64 digits. The file may end with white space.
const TOKEN_FILE_BYTES_MAX: u64 = 1024;

/// Checks the token's file. Returns the reason, and whether it keeps the node from starting.
fn check_token(path: &Path, has_joined: bool) -> Option<(bool, Diagnostic)> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(TOKEN_FILE_BYTES_MAX as usize + 1));
    let read = std::fs::File::open(path).and_then(|file| {
        let metadata = file.metadata()?;
        file.take(TOKEN_FILE_BYTES_MAX).read_to_end(&mut bytes).map(|_| metadata)
    });
    let metadata = match read {
        Ok(metadata) => metadata,
        // A node that has joined no longer needs its token.
        Err(error) if error.kind() == io::ErrorKind::NotFound && has_joined => return None,
        Err(error) => {
            let message = format!("cannot read the token from {}", path.display());
            return Some((true, Diagnostic::new(error_code::FILE, message).fact("the system says", error)));
        }
    };
    // Bytes that are not text are not a token either.
    let text = reader::text(&bytes).unwrap_or_default();
    if let Err(error) = text.parse::<JoinToken>() {
        let error = Diagnostic::new(error_code::NOT_A_TOKEN, error.to_string()).fact("file", path.display());
        return Some((true, error.hint("certus token create --role worker")));
    }
    // Another user who reads the token can join instead of the node.
    check_token_mode(path, &metadata).map(|open| (false, open.why))
}
