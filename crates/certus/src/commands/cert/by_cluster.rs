//! The part of `certus cert issue` and `certus cert sign` in which a cluster signs.

use std::path::Path;

use certus_cli::args::{CaSelection, CertificateUse};
use certus_cli::context::Context;
use certus_cli::files;
use certus_cli::output::format;
use certus_pki::renewal::{is_temporary, warning_by_hand_at};
use certus_pki::{AltName, Certificate, Diagnostic, Lifetime, Names, Reason, Subject, error_code, pem};
use certus_wire::v1;

use crate::commands::ca::created::{CreatedCertificate, created_elsewhere, created_text, note_wildcard};

/// An operator's request for a certificate of the cluster.
pub(super) struct Order {
    pub(super) role: CertificateUse,
    pub(super) subject: Subject,
    pub(super) names: Names,
    pub(super) lifetime: Option<Lifetime>,
    /// The request as DER, which proves the possession of the key.
    pub(super) csr: Vec<u8>,
}

/// A certificate that the cluster has recorded.
pub(super) struct Signed {
    role: CertificateUse,
    pub(super) leaf: Certificate,
    /// The leaf and its issuers as PEM.
    pub(super) chain: String,
}

/// Refuses `--ca` beside `--cluster`. `CERTUS_CA` is only a default, which the option overrides.
pub(super) fn refuse_ca(ca_args: &CaSelection) -> Result<(), Diagnostic> {
    if ca_args.ca.as_ref().is_none_or(|ca| Some(ca.as_os_str()) == std::env::var_os("CERTUS_CA").as_deref()) {
        return Ok(());
    }
    Err(Diagnostic::new(error_code::USAGE, "--ca and --cluster name two CAs").hint("leave out one of them"))
}

/// Lets the cluster sign. `outputs` are checked first, so that few certificates need [`Signed::revoke_unsaved`].
pub(super) async fn sign(
    context: &Context,
    order: Order,
    outputs: &[&Path],
    force: bool,
) -> Result<Signed, Diagnostic> {
    let name = |name: &AltName| match name {
        AltName::Dns(_) | AltName::Ip(_) => Ok(name.value()),
        AltName::Email(_) => Ok(format!("email:{}", name.value())),
        _ => Err(Diagnostic::new(
            error_code::NAME_NOT_ALLOWED,
            "a cluster signs only DNS names, IP addresses and e-mail addresses",
        )
        .fact("name", name)
        .hint("leave it out; for a SPIFFE ID see `certus workload --help`")),
    };
    let request = v1::SignRequest {
        csr: order.csr,
        subject: order.subject.der().to_vec(),
        names: order.names.iter().map(name).collect::<Result<_, _>>()?,
        profile: match order.role {
            CertificateUse::Server => "server",
            CertificateUse::Client => "client",
            CertificateUse::Agent => "mutual",
        }
        .to_owned(),
        lifetime_secs: order.lifetime.map_or(0, |lifetime| lifetime.secs().max(1)),
    };
    let managers = context.managers().await?;
    outputs.iter().try_for_each(|output| files::check_writable(output, force))?;
    let chain = managers.sign(request).await?.chain;
    let leaf = Certificate::from_der(chain.first().map_or(&[], Vec::as_slice))?;
    note_wildcard(context, leaf.sans.iter());
    Ok(Signed {
        role: order.role,
        leaf,
        chain: chain.iter().map(|der| pem::encode(pem::CERTIFICATE, der)).collect(),
    })
}

impl Signed {
    /// Revokes the certificate if `saved` is an error. It would otherwise count as the successor of the one in use, and
    /// end the warning of that one's expiry.
    pub(super) async fn revoke_unsaved(
        &self,
        context: &Context,
        saved: Result<(), Diagnostic>,
    ) -> Result<(), Diagnostic> {
        let Err(why) = saved else { return Ok(()) };
        let serial = self.leaf.serial.to_string();
        let revoked = async { context.managers().await?.revoke(&serial, Reason::CessationOfOperation).await };
        let state = match revoked.await {
            Ok(_) => "the new certificate is revoked; an earlier one stays valid".to_owned(),
            Err(_) => format!(
                "the new certificate is valid, but was not saved. Revoke it: {}",
                context.next_command(&format!("cert revoke {serial}"))
            ),
        };
        Err(why.fact("state", state))
    }

    /// Returns the report entry. `file` is `None` for standard output.
    pub(super) fn created(&self, file: Option<&Path>, key_file: Option<&Path>) -> CreatedCertificate {
        created_elsewhere(&self.leaf, super::issue::role(self.role), file, key_file)
    }

    /// Formats the files that were made, and the operator's next steps.
    pub(super) fn text(&self, context: &Context, made: &[CreatedCertificate]) -> String {
        let now = format::now();
        let from = warning_by_hand_at(now, self.leaf.not_after).max(now).date();
        let from = if from == now.date() { "today".to_owned() } else { from };
        let roots = context.next_command("cluster bundle --output ca.crt");
        let key = made.iter().filter_map(|made| made.key_file.as_ref()).map(|key| format!("\n      {key}"));
        let expiry = match is_temporary(!self.leaf.sans.is_empty(), now, self.leaf.not_after) {
            true => "it is temporary: nothing renews it, and its expiry raises no alarm".to_owned(),
            false => format!(
                "it is not renewed automatically: `certus cluster status` warns of its expiry, starting {from}"
            ),
        };
        format!(
            "{}{}\nnext  install the certificate; its peers need the roots: {roots}\n      {expiry}",
            created_text(made),
            key.collect::<String>()
        )
    }
}
