//! Searches the archive for certificates.

use certus_ca::archive::{self, Segment};
use certus_ca::{CertRecord, ServiceCert, Standings};
use certus_pki::{CertId, Diagnostic, Serial, SerialPart};
use certus_server_core::state::replicated_state::StateError;
use certus_wire::v1;

use crate::api::cluster::Cluster;
use crate::api::node_list::certificate;
use crate::api::services::cert_to_wire;
use crate::archive::files::Files;

/// The number of files that one call reads at most. It ends earlier at the first file with a match.
const FILES_AT_ONCE: usize = 32;

/// A name or a serial, as an operator types it; empty for all certificates.
struct Wanted<'a> {
    text: &'a str,
    serial: Option<Serial>,
    part: Option<SerialPart>,
}

impl Wanted<'_> {
    fn is_among(&self, id: &CertId, mut names: impl Iterator<Item = String>) -> bool {
        self.text.is_empty()
            || self.serial == Some(id.serial)
            || self.part.as_ref().is_some_and(|part| part.is_of(&id.serial))
            || names.any(|name| name.eq_ignore_ascii_case(self.text))
    }

    fn pick(
        &self,
        segment: &Segment,
    ) -> Result<(Vec<CertRecord>, Vec<ServiceCert>), certus_ca::format::Malformed> {
        let (mut of_nodes, mut of_services) = (segment.node_certs()?, segment.service_certs()?);
        of_nodes.retain(|CertRecord { cert, node, .. }| {
            let names = [node.id.to_string(), format!("{}/{}", node.role, node.id), node.to_string()];
            self.is_among(cert, names.into_iter())
        });
        of_services.retain(|cert| self.is_among(&cert.cert, cert.all_names()));
        Ok((of_nodes, of_services))
    }
}

impl Cluster {
    pub(in crate::api) fn search(
        &self,
        request: &v1::SearchArchiveRequest,
    ) -> Result<v1::ArchivedCerts, Diagnostic> {
        let (state, text) = (&self.context.state, request.name.trim());
        let wanted = Wanted { text, serial: text.parse().ok(), part: SerialPart::read(text) };
        let (files, mut reply) = (Files::of(&self.context.dir), v1::ArchivedCerts::default());
        let segments = state.scan(|view| {
            let all = archive::segments_after(view, request.after);
            let with_certs = all.filter(|segment| !segment.as_ref().is_ok_and(|segment| segment.certs == 0));
            with_certs.take(FILES_AT_ONCE).collect::<Result<Vec<_>, _>>()
        })?;
        for segment in segments {
            reply.next = Some(segment.number);
            let picked =
                state.scan(|view| Ok(files.read(view, &segment, |segment| wanted.pick(segment))))??;
            let Some((of_nodes, of_services)) = picked else {
                reply.absent += segment.certs;
                continue;
            };
            if !of_nodes.is_empty() || !of_services.is_empty() {
                let converted: Result<(), StateError> = state.scan(|view| {
                    let standings = Standings::read(view, state.now())?;
                    let convert = |cert| certificate(&standings, cert, false, request.without_der);
                    reply.certs = of_nodes.into_iter().map(convert).collect();
                    let convert = |cert| cert_to_wire(&standings, cert, request.without_der);
                    reply.services = of_services.into_iter().map(convert).collect::<Result<_, _>>()?;
                    Ok(())
                });
                converted?;
                break;
            }
        }
        Ok(reply)
    }
}
