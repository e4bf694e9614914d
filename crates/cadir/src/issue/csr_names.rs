//! Decides which subject alternative names the certificate for a CSR gets.
//!
//! The names that a CSR requests count only if the operator's patterns allow them.

use certus_pki::csr_policy::{NamePolicy, Request, UnusableName};
use certus_pki::{Diagnostic, Explain, Names, Subject, Usage, error_code};

/// The operator's choices for the certificate.
pub struct NameSelection<'a> {
    /// The source of its names.
    pub policy: NamePolicy,
    /// The certificate's extended key usage.
    pub usage: Usage,
    /// The certificate's subject.
    pub subject: &'a Subject,
    /// True if the subject is the operator's, not the CSR's.
    pub is_subject_given: bool,
}

impl NameSelection<'_> {
    /// Returns the names of the certificate: the given ones, or the allowed ones of the CSR. A server certificate
    /// without names gets its common name. `note` receives what the operator should be told.
    ///
    /// # Errors
    /// The CSR has a name that is not allowed or not valid, or a server certificate would have no name.
    pub fn names(
        &self,
        request: &Request,
        unusable: &[UnusableName],
        note: impl Fn(&str),
    ) -> Result<Names, Diagnostic> {
        let (names, allow) = match &self.policy {
            NamePolicy::None => (Names::none(), &[][..]),
            NamePolicy::Listed(names) => (names.clone(), &[][..]),
            NamePolicy::FromRequest { allow } => {
                (allowed_names(&self.policy, request, unusable, &note)?, &allow[..])
            }
        };
        // An agent works without names, so the common name of the request alone does not add one.
        let needs_name = self.usage.server && (!self.usage.client || self.is_subject_given);
        if names.has_server_name() || !needs_name {
            return Ok(names);
        }
        let own = self.subject.first_common_name().unwrap_or_default();
        let named = Names::of_holder(&own, names, self.usage).map_err(|error| {
            let diagnostic = error.explain();
            let requested: Vec<String> = request.claims.names.iter().map(ToString::to_string).collect();
            if requested.is_empty() || !allow.is_empty() {
                return diagnostic;
            }
            let hint = "add --allow-name NAMES to accept SANs of the CSR, or set others with --dns and --ip";
            diagnostic.fact("asked for", requested.join(", ")).hint(hint)
        })?;
        if !self.is_subject_given
            && let Some(own) = named.iter().next()
        {
            if !allow.is_empty() && !allow.iter().any(|pattern| pattern.matches(own)) {
                let allowed: Vec<String> = allow.iter().map(ToString::to_string).collect();
                let message =
                    format!("the request's common name, {own}, is not allowed, and it has no other name");
                return Err(Diagnostic::new(error_code::NAME_NOT_ALLOWED, message)
                    .compared(allowed.join(" or "), own)
                    .hint("allow it with --allow-name PATTERN, or set the names with --dns and --ip"));
            }
            note(&format!("the certificate is for {own}, the common name of the request"));
        }
        Ok(named)
    }
}

/// Returns the request's names if each is allowed. A malformed name with one possible meaning is corrected.
fn allowed_names(
    policy: &NamePolicy,
    request: &Request,
    unusable: &[UnusableName],
    note: impl Fn(&str),
) -> Result<Names, Diagnostic> {
    let mut claims = request.claims.clone();
    let mut left = Vec::new();
    for unusable in unusable {
        match &unusable.meant {
            Some(meant) if claims.names.contains(meant) => {}
            Some(meant) => {
                note(&format!("{} was corrected to {meant}", unusable.name));
                claims.names.push(meant.clone());
            }
            None => left.push(unusable),
        }
    }
    claims.other_names = left.len();
    policy.names(&claims).map_err(|error| {
        let diagnostic = error.explain();
        let of_them = |diagnostic: Diagnostic, name: &&UnusableName| {
            diagnostic.fact("expected", name.expected).fact("came", &name.name)
        };
        // The first error is about the names that cannot be issued.
        if left.is_empty() {
            diagnostic
        } else {
            left.iter().take(UNUSABLE_SHOWN_MAX).fold(diagnostic, of_them)
        }
    })
}

/// Invalid names that an error lists.
const UNUSABLE_SHOWN_MAX: usize = 5;
