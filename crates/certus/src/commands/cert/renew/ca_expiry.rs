//! The expiry of the signing CA. No certificate can outlive its CA, so the CA must be replaced in time.

use certus_cadir::{CaDir, CaReplacement, Phase, RenewedBy, Signing, SigningPath, is_due_for_replacement};
use certus_cli::args::CaSelection;
use certus_cli::files::{self, ca_dir};
use certus_client::files::in_shell;
use certus_pki::{Certificate, Diagnostic, UnixTime, error_code};

/// The CA that expires first in the path from the signing CA to the root.
pub(super) struct CaExpiry {
    pub(super) path: SigningPath,
    ca: Certificate,
    /// The command that replaces it.
    pub(super) next_step: String,
}

impl CaExpiry {
    /// Finds the first expiry above `signing`. Without `signing`, uses the CA of `by`, or the one that the options select.
    pub(super) fn of(
        dir: &CaDir,
        ca_args: &CaSelection,
        by: &RenewedBy,
        signing: Option<&Signing>,
        phase: Option<Phase>,
        now: UnixTime,
    ) -> Result<CaExpiry, Diagnostic> {
        let place = ca_dir::ca_path(ca_args, None);
        let root = dir.root()?;
        let is_issuer = ca_dir::names_issuer(dir, &place);
        let path = match (signing, by) {
            (Some(signing), _) => dir.path_of_signing(signing),
            (None, RenewedBy::Own(file)) => {
                dir.certificates(file).and_then(|chain| dir.path_of(&chain[0], &chain))
            }
            _ if is_issuer => {
                let chain = files::certificates(&place)?;
                dir.path_of(&chain[0], &chain)
            }
            // The key may be that of the root, which expires last.
            _ if ca_args.ca_key.is_some() => dir.path_of(&root, &[]),
            _ => dir.usual_path(now),
        };
        let path = path?;
        let ca = path.first_to_end().clone();
        let option =
            format!("--ca {}", in_shell(&if is_issuer { ca_dir::given_dir(ca_args) } else { place }));
        let command = match CaReplacement::of(&ca, &root, phase, now) {
            CaReplacement::Request => None,
            CaReplacement::ActivateRoot => Some(format!("certus ca rotate {option} --activate")),
            CaReplacement::ReplaceExpiredRoot => {
                Some(format!("certus ca rotate {option} --compromised --yes"))
            }
            CaReplacement::RotateRoot => Some(format!("certus ca rotate {option}")),
            CaReplacement::AddIssuer => Some(format!("certus ca add-issuer {option}")),
        };
        let has_key = dir.has(&dir.root_files().key) || ca_args.ca_key.is_some();
        let next_step = match command {
            None => "get a new certificate from the CA above it: certus ca request".to_owned(),
            Some(command) if has_key && matches!(by, RenewedBy::Own(_)) => {
                format!(
                    "run `{command} --subject {}`, then renew again",
                    in_shell(path.signer().subject.as_ref())
                )
            }
            Some(command) if has_key => format!("run `{command}`, then renew again"),
            Some(command) => format!(
                "run `{command}` with the root's key, then renew again; below the root of another CA: certus ca \
                 request"
            ),
        };
        Ok(CaExpiry { path, ca, next_step })
    }

    /// Returns true if it is time to replace the CA.
    pub(super) fn is_near(&self, now: UnixTime) -> bool {
        is_due_for_replacement(&self.ca, now)
    }

    pub(super) fn explain(&self, now: UnixTime) -> Diagnostic {
        let (code, verb) = match self.ca.not_after < now {
            true => (error_code::EXPIRED, "expired"),
            false => (error_code::ISSUER_TOO_SHORT, "expires"),
        };
        let name = &self.ca.subject;
        let when = self.ca.not_after.relative_to(now);
        Diagnostic::new(code, format!("the CA {name} {verb} {when}, and no renewal can outlive it"))
            .fact("not after", self.ca.not_after)
            .hint(&self.next_step)
    }
}
