//! Certificates, keys and trusted roots of a `tls` section: paths, or PEM text, which is checked here.

use certus_pki::{Certificate, Diagnostic, PrivateKey, PublicKey, Sha256, Signer, error_code};
use certus_sources::{MaterialSpec, Pem, Texts, read_texts};
use zeroize::Zeroizing;

use crate::doc::Doc;
use crate::keys::RawTls;
use crate::reader::Reader;
use crate::value::{Hidden, Text};

impl Reader<'_> {
    /// Reads the certificate, key and roots of a section. PEM text takes precedence over a path. A certificate requires
    /// a key, and a key a certificate.
    pub(crate) fn material(&self, raw: &RawTls) -> Result<MaterialSpec, Diagnostic> {
        let ca = self.pem("ca_pem", raw.ca_pem.as_ref(), raw.ca.as_ref(), &check_roots)?;
        let check_chain = |text: &str| certificates(text).map(drop);
        let cert = self.pem("cert_pem", raw.cert_pem.as_ref(), raw.cert.as_ref(), &check_chain)?;
        let certified = match &cert {
            Some(Pem::Text(text)) => certificates(text)?.into_iter().next().map(|leaf| leaf.public_key),
            _ => None,
        };
        let check_key = |text: &str| check_key(text, certified.as_ref());
        let key = self.pem("key_pem", raw.key_pem.as_ref(), raw.key.as_ref(), &check_key)?;
        let replaced = "they are replaced together";
        match (&cert, &key) {
            (Some(_), None) => {
                let message = format!("a certificate without its key: {replaced}");
                Err(self.error_at_either(raw.cert_pem.as_ref(), raw.cert.as_ref(), &message))
            }
            (None, Some(_)) => {
                let message = format!("a key without its certificate: {replaced}");
                Err(self.error_at_either(raw.key_pem.as_ref(), raw.key.as_ref(), &message))
            }
            _ => self.vault(raw, MaterialSpec { cert, key, ca }),
        }
    }

    /// Reads PEM text, which must pass `check`, or a path.
    fn pem(
        &self,
        name: &str,
        text: Option<&Hidden>,
        path: Option<&Text>,
        check: &dyn Fn(&str) -> Result<(), Diagnostic>,
    ) -> Result<Option<Pem>, Diagnostic> {
        let Some(raw) = text else {
            return path.map(|path| self.path_of(path).map(Pem::File)).transpose();
        };
        let text = Zeroizing::new(self.secret(raw)?.text);
        check(&text).map_err(|reason| {
            let mut error = self.error_at(raw, &format!("{name}: {}", reason.message));
            error.facts.extend(reason.facts);
            error
        })?;
        Ok(Some(Pem::Text(text)))
    }

    fn error_at_either(&self, text: Option<&Hidden>, path: Option<&Text>, message: &str) -> Diagnostic {
        match text {
            Some(text) => self.error_at(text, message),
            None => self.error_at_key(path, message),
        }
    }
}

/// Refuses PEM text without a usable root. Unusable roots are ignored if there is a usable one.
fn check_roots(text: &str) -> Result<(), Diagnostic> {
    let texts = Texts { roots: Some(text), ..Texts::default() };
    certificates(text).map(drop).or_else(|error| read_texts(texts).map(drop).map_err(|_| error))
}

/// Refuses a key that does not belong to the certificate.
fn check_key(text: &str, certified: Option<&PublicKey>) -> Result<(), Diagnostic> {
    let key = PrivateKey::from_pem(text)?;
    match certified {
        Some(certified) if certified != key.public_key() => {
            let message = "the key is not the certificate's";
            Err(Diagnostic::new(error_code::CONFIGURATION, message)
                .compared(format!("a key with SHA-256 {}", certified.hash()), key.public_key().hash()))
        }
        _ => Ok(()),
    }
}

fn certificates(text: &str) -> Result<Vec<Certificate>, Diagnostic> {
    Certificate::many_from_pem(text).map_err(Diagnostic::from)
}

/// Returns the values of `X` and `X_pem` for `config info`. A secret text is not printed (I7).
pub(super) fn shown(pem: Option<&Pem>, is_secret: bool) -> (Option<Doc>, Option<Doc>) {
    match pem {
        Some(Pem::File(path)) => (Some(Doc::text(path.display())), None),
        Some(Pem::Text(_)) if is_secret => (None, Some(Doc::text("(set)"))),
        Some(Pem::Text(text)) => {
            (None, Some(Doc::Text(format!("(inline, sha256 {})", Sha256::of(text.as_bytes())))))
        }
        // Vault is shown in its own section.
        Some(Pem::Vault(_)) | None => (None, None),
    }
}
