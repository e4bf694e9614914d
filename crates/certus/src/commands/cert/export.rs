//! `certus cert export`: converts certificates and keys between the formats of other programs.

use std::path::Path;

use certus_cli::args::{Export, ExportForm, ExportPart, KeyForm};
use certus_cli::context::Context;
use certus_cli::files::output_file::{self, Ending};
use certus_cli::files::{self, PUBLIC, SECRET, secret};
use certus_cli::output::terminal::{Exit, count};
use certus_pki::export::{Strength, identity_to_pkcs12, to_pkcs7, trust_to_pkcs12};
use certus_pki::inspect::{AnyPrivateKey, Details, KeyEncoding};
use certus_pki::key::{KeyError, Passphrase};
use certus_pki::reader::Contents;
use certus_pki::{Diagnostic, Explain, PrivateKey, error_code, pem};
use serde::Serialize;
use zeroize::Zeroizing;

mod form;

#[derive(Serialize)]
struct Report {
    file: String,
    certificates: u64,
    key: bool,
}

/// The certificates and the key to write.
struct Material {
    chain: Vec<Details>,
    key: Option<AnyPrivateKey>,
}

pub(crate) async fn run(context: &Context, mut export: Export) -> Result<Exit, Diagnostic> {
    let form = form::choose(&mut export)?;
    let passphrase = match (&export.passphrase_file, export.empty_passphrase) {
        (Some(file), _) => Some(secret::passphrase(file)?),
        (None, true) if form == ExportForm::Pkcs12 => Some(Passphrase::new(String::new())),
        (None, _) if form == ExportForm::Pkcs12 && context.terminal.can_ask() => {
            files::check_writable(&export.out, export.force)?;
            let asked = secret::prompt(context, &format!("passphrase for {}", export.out.display()), true);
            Some(asked.map_err(|why| why.hint("add --passphrase-file FILE, or --empty-passphrase"))?)
        }
        (None, _) => None,
    };
    if form == ExportForm::Pkcs12 && passphrase.is_none() {
        let hint = "PKCS#12 needs a passphrase, or --empty-passphrase; --format pem writes text";
        return Err(missing("--passphrase-file").hint(hint));
    }
    let key_passphrase = export.key_passphrase_file.as_deref().map(secret::passphrase_to_open).transpose()?;
    let mut material = match read(&export, form, key_passphrase.as_ref(), passphrase.as_ref()) {
        Err(why) if is_locked(&why) && key_passphrase.is_none() && context.terminal.can_ask() => {
            let asked = secret::prompt(context, "passphrase of the input", false).map_err(|_| why)?;
            read(&export, form, Some(&asked), passphrase.as_ref())?
        }
        read => read?,
    };
    let (content, has_key) = match form {
        ExportForm::Pkcs12 => pkcs12(&export, &material, passphrase.as_ref())?,
        ExportForm::Pem => (pem_text(&export, &material, passphrase.as_ref())?, material.key.is_some()),
        ExportForm::Der => der(context, &export, &mut material)?,
        ExportForm::Pkcs7 => {
            let ders: Vec<&[u8]> =
                material.chain.iter().map(|certificate| certificate.der.as_slice()).collect();
            let file = to_pkcs7(&ders)
                .map_err(|error| Diagnostic::new(error_code::BAD_ENCODING, error.to_string()))?;
            (Zeroizing::new(file), false)
        }
    };
    if export.legacy && form == ExportForm::Pkcs12 {
        context.terminal.note("--legacy encrypts weakly: anyone with the file can try passphrases quickly");
    }
    if export.legacy && export.empty_passphrase && form == ExportForm::Pkcs12 && !has_key {
        context
            .terminal
            .note("Java finds no certificate in this store: leave out --legacy, or set a passphrase");
    }
    passphrase
        .iter()
        .filter(|_| form == ExportForm::Pkcs12)
        .for_each(|passphrase| secret::note_for_java(context, passphrase));
    check_output(&export, &material, has_key, passphrase.clone())?;
    form::refuse_unused(&export, form, has_key)?;
    if export.key.is_some() && !has_key {
        context
            .terminal
            .note("the key is not in the file; a .pem or .p12 file has both key and certificates");
    }
    // A trust store has a passphrase too, so its owner may want it private.
    let mode = if has_key || form == ExportForm::Pkcs12 { SECRET } else { PUBLIC };
    files::write(context, &export.out, &content, mode, export.force)?;
    if certus_cli::input::is_stdio(&export.out) {
        return Ok(Exit::Done);
    }
    let certificates = material.chain.len() as u64;
    let report = Report { file: export.out.display().to_string(), certificates, key: has_key };
    context.terminal.report(&report, || {
        let parts = [
            has_key.then(|| "a key".to_owned()),
            (certificates > 0).then(|| count(certificates, "certificate")),
        ];
        let parts = parts.into_iter().flatten().collect::<Vec<_>>().join(" and ");
        let is_encrypted = has_key && form == ExportForm::Pem && passphrase.is_some();
        let encrypted = if is_encrypted { ", the key encrypted" } else { "" };
        format!("made  {}  {parts}, {}{encrypted}", report.file, form::name(form))
    });
    Ok(Exit::Done)
}

/// Checks that a `.key` file gets a key, and that writing the output destroys no input and no private key.
fn check_output(
    export: &Export,
    material: &Material,
    has_key: bool,
    passphrase: Option<Passphrase>,
) -> Result<(), Diagnostic> {
    if !has_key && Ending::of(&export.out) == Some(Ending::Key) {
        let diagnostic = Ending::Key.misfit(&export.out, Ending::Certificate);
        return Err(diagnostic.hint("write the key with --only key, or choose a name that ends with .crt"));
    }
    let is_partial = material.chain.is_empty() && export.only == Some(ExportPart::Key);
    let inputs = [
        export.passphrase_file.as_deref(),
        export.key_passphrase_file.as_deref(),
        export.ca.as_deref(),
        export.key.as_deref().filter(|_| !has_key),
        Some(export.cert.as_path()).filter(|cert| is_partial && has_certificates(cert)),
    ];
    output_file::refuse_input(&export.out, &inputs.into_iter().flatten().collect::<Vec<_>>())?;
    let key_passphrase_file =
        export.key_passphrase_file.as_deref().filter(|file| !certus_cli::input::is_stdio(file));
    let passphrases: Vec<Passphrase> = passphrase
        .into_iter()
        .chain(key_passphrase_file.and_then(|file| secret::passphrase_to_open(file).ok()))
        .collect();
    if has_key { Ok(()) } else { output_file::refuse_losing_key(&export.out, &passphrases) }
}

/// Returns false for a file that has only a key.
fn has_certificates(path: &Path) -> bool {
    let is_file = !certus_cli::input::is_stdio(path) && path.is_file();
    is_file
        && !certus_cli::input::contents(path, None)
            .is_ok_and(|all| all.labelled(pem::CERTIFICATE).next().is_none())
}

fn is_locked(why: &Diagnostic) -> bool {
    matches!(why.code, error_code::PASSPHRASE_NEEDED | error_code::WRONG_PASSPHRASE)
}

fn missing(option: &str) -> Diagnostic {
    Diagnostic::new(error_code::USAGE, format!("{option} is missing"))
}

/// Reads the chain with the roots of `--ca`, and the key, which must belong to the first certificate.
fn read(
    export: &Export,
    form: ExportForm,
    key_passphrase: Option<&Passphrase>,
    passphrase: Option<&Passphrase>,
) -> Result<Material, Diagnostic> {
    let input_passphrase = key_passphrase.or(passphrase);
    let open = |path: &Path| {
        certus_cli::input::contents(path, input_passphrase).map_err(|diagnostic| match diagnostic.code {
            error_code::PASSPHRASE_NEEDED => diagnostic.hint("add --key-passphrase-file FILE"),
            error_code::WRONG_PASSPHRASE if key_passphrase.is_none() => {
                diagnostic.hint("add --key-passphrase-file FILE")
            }
            _ => diagnostic,
        })
    };
    let takes_key = match form {
        ExportForm::Pkcs12 => !export.trust,
        ExportForm::Pem => !export.trust,
        ExportForm::Der => export.only == Some(ExportPart::Key),
        ExportForm::Pkcs7 => false,
    };
    let takes_key = takes_key && export.only != Some(ExportPart::Certs);
    let select = |contents: &mut Contents, path: &Path| {
        contents
            .select(export.name.as_deref())
            .map_err(|error| error.fact("file", certus_cli::input::display_path(path)))
    };
    let mut contents = open(&export.cert)?;
    if takes_key && export.key.is_none() || export.name.is_some() && !export.trust {
        select(&mut contents, &export.cert)?;
    }
    let wants_certificates = export.only != Some(ExportPart::Key);
    let mut chain = if wants_certificates { certificates(&contents, &export.cert)? } else { Vec::new() };
    if let Some(ca) = export.ca.as_ref().filter(|_| wants_certificates) {
        for root in certificates(&certus_cli::input::contents(ca, None)?, ca)? {
            // The chain may contain this root already.
            if !chain.iter().any(|certificate| certificate.der == root.der) {
                chain.push(root);
            }
        }
    }
    if !takes_key {
        return Ok(Material { chain, key: None });
    }
    let diagnostic = |error: KeyError, path: &Path| {
        let guessed = error == KeyError::WrongPassphrase && key_passphrase.is_none();
        let diagnostic = if guessed { KeyError::PassphraseNeeded.explain() } else { error.explain() };
        let needed = diagnostic.code == error_code::PASSPHRASE_NEEDED;
        let diagnostic = diagnostic.fact("file", certus_cli::input::display_path(path));
        if needed { diagnostic.hint("add --key-passphrase-file FILE") } else { diagnostic }
    };
    let key = match &export.key {
        Some(path) => {
            let mut contents = open(path)?;
            select(&mut contents, path)?;
            Some(key_in(&contents, input_passphrase).map_err(|error| diagnostic(error, path))?)
        }
        None => match key_in(&contents, input_passphrase) {
            Err(KeyError::NotOne { came: 0 }) => None,
            found => Some(found.map_err(|error| diagnostic(error, &export.cert))?),
        },
    };
    if let Some((key, first)) = key.as_ref().zip(chain.first()) {
        check_key_matches(key, first, &chain)?;
    }
    Ok(Material { chain, key })
}

fn certificates(contents: &Contents, path: &Path) -> Result<Vec<Details>, Diagnostic> {
    let diagnostic = |error: certus_pki::cert::CertificateError| {
        error.explain().fact("file", certus_cli::input::display_path(path))
    };
    let read = contents.labelled(pem::CERTIFICATE).map(|block| Details::read(&block.der));
    let certificates = read.collect::<Result<Vec<_>, _>>().map_err(diagnostic)?;
    if certificates.is_empty() {
        Err(diagnostic(certus_pki::cert::CertificateError::None))
    } else {
        Ok(certificates)
    }
}

fn key_in(contents: &Contents, passphrase: Option<&Passphrase>) -> Result<AnyPrivateKey, KeyError> {
    let keys: Vec<_> =
        contents.blocks.iter().filter(|block| block.label.ends_with(pem::PRIVATE_KEY)).collect();
    match keys[..] {
        [block] => AnyPrivateKey::from_block(block, passphrase),
        _ => Err(KeyError::NotOne { came: keys.len() }),
    }
}

/// Checks that the key belongs to the first certificate. If it belongs to another one, the file is in the
/// wrong order.
fn check_key_matches(key: &AnyPrivateKey, first: &Details, chain: &[Details]) -> Result<(), Diagnostic> {
    // For some key types the public key is not known: they are accepted unchecked.
    let Some(public) = key.public().filter(|public| public.hash != first.key.hash) else { return Ok(()) };
    let diagnostic =
        Diagnostic::new(error_code::KEY_MISMATCH, "the key does not belong to the first certificate")
            .compared(first.key.hash, public.hash);
    match chain.iter().position(|certificate| certificate.key.hash == public.hash) {
        Some(index) => Err(diagnostic
            .fact("fits", format!("certificate {} of the file, {}", index + 1, chain[index].subject))
            .hint("reorder the file: first the certificate of the key, then its issuers")),
        None => Err(diagnostic),
    }
}

fn pkcs12(
    export: &Export,
    material: &Material,
    passphrase: Option<&Passphrase>,
) -> Result<(Zeroizing<Vec<u8>>, bool), Diagnostic> {
    let passphrase = passphrase.ok_or_else(|| missing("--passphrase-file"))?;
    let strength = if export.legacy { Strength::Older } else { Strength::Present };
    let chain = &material.chain;
    let made = if export.trust || export.only == Some(ExportPart::Certs) {
        let name = |(index, certificate): (usize, &Details)| {
            let name = export.name.as_deref().unwrap_or(certificate.common_name());
            format!("{name}-{}", index + 1)
        };
        let named = chain.iter().enumerate().map(|one| (name(one), one.1.der.as_slice()));
        trust_to_pkcs12(&named.collect::<Vec<_>>(), passphrase, strength)
    } else {
        let key = material
            .key
            .as_ref()
            .ok_or_else(|| missing("--key").hint("add --key FILE, or --trust for a store of certificates"))?;
        let first = chain
            .first()
            .ok_or_else(|| Diagnostic::new(error_code::USAGE, "PKCS#12 needs the certificate of the key"))?;
        let name = export.name.as_deref().unwrap_or(first.common_name());
        let ders: Vec<&[u8]> = chain.iter().map(|certificate| certificate.der.as_slice()).collect();
        identity_to_pkcs12(name, key, &ders, passphrase, strength)
    };
    made.map(|file| (Zeroizing::new(file), material.key.is_some())).map_err(Diagnostic::from)
}

fn pem_text(
    export: &Export,
    material: &Material,
    passphrase: Option<&Passphrase>,
) -> Result<Zeroizing<Vec<u8>>, Diagnostic> {
    let mut text = Zeroizing::new(String::new());
    let key = material.key.as_ref().map(|key| key_text(export, key, passphrase)).transpose()?;
    // One allocation: a growing buffer would leave copies of the key in memory.
    let certificates: Vec<String> =
        material.chain.iter().map(|certificate| pem::encode(pem::CERTIFICATE, &certificate.der)).collect();
    text.reserve(
        certificates.iter().map(String::len).sum::<usize>() + key.as_ref().map_or(0, |key| key.len()),
    );
    certificates.iter().for_each(|certificate| text.push_str(certificate));
    if let Some(key) = &key {
        text.push_str(key);
    }
    if text.is_empty() {
        return Err(KeyError::NotOne { came: 0 }
            .explain()
            .fact("file", certus_cli::input::display_path(&export.cert)));
    }
    Ok(Zeroizing::new(text.as_bytes().to_vec()))
}

fn key_text(
    export: &Export,
    key: &AnyPrivateKey,
    passphrase: Option<&Passphrase>,
) -> Result<Zeroizing<String>, Diagnostic> {
    let Some(passphrase) = passphrase else {
        let (label, der) = key_der(export, key)?;
        return Ok(Zeroizing::new(pem::encode(label, &der)));
    };
    if export.key_form != KeyForm::Pkcs8 {
        return Err(Diagnostic::new(error_code::USAGE, "only a key in PKCS#8 can be encrypted").hint(
            "use --key-form pkcs8. If the passphrase is for the input file, use --key-passphrase-file FILE",
        ));
    }
    let key = PrivateKey::from_pkcs8_der(key.pkcs8_der())?;
    key.to_encrypted_pem(passphrase).map(Zeroizing::new).map_err(Diagnostic::from)
}

fn key_der(export: &Export, key: &AnyPrivateKey) -> Result<(&'static str, Zeroizing<Vec<u8>>), Diagnostic> {
    let (encoding, name) = match export.key_form {
        KeyForm::Pkcs8 => (KeyEncoding::Pkcs8, "PKCS#8"),
        KeyForm::Pkcs1 => (KeyEncoding::Pkcs1, "PKCS#1, which is for RSA keys"),
        KeyForm::Sec1 => (KeyEncoding::Sec1, "SEC1, which is for elliptic-curve keys"),
    };
    key.encode(encoding).ok_or_else(|| {
        Diagnostic::new(error_code::BAD_KEY, format!("the key cannot be written as {name}"))
            .fact("the key is", key.kind())
    })
}

/// Returns one object, because DER files contain only one.
fn der(
    context: &Context,
    export: &Export,
    material: &mut Material,
) -> Result<(Zeroizing<Vec<u8>>, bool), Diagnostic> {
    if export.only == Some(ExportPart::Key) {
        let key = material.key.as_ref().ok_or_else(|| KeyError::NotOne { came: 0 }.explain())?;
        return Ok((key_der(export, key)?.1, true));
    }
    let leaf = material.chain.iter().find(|certificate| !certificate.is_ca);
    if let Some(leaf) = leaf.filter(|_| material.chain[0].is_ca) {
        context.terminal.note(&format!(
            "only the first certificate was written: the CA {}. The file also contains {}",
            material.chain[0].subject, leaf.subject
        ));
    }
    if leaf.is_none() && material.chain.len() > 1 {
        context.terminal.note("only the first of the CA certificates was written: a DER file has one object");
    }
    material.chain.truncate(1);
    Ok((Zeroizing::new(material.chain[0].der.clone()), false))
}
