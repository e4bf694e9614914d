//! `workloads`: the sockets at which a worker serves the SPIFFE Workload API and Envoy's SDS.

use std::os::unix::net::SocketAddr;

use certus_node::WorkloadSpec;
use certus_pki::Diagnostic;
use certus_pki::defaults::{PROGRAMS_MAX, WORKLOAD_LIFETIME, WORKLOAD_LIFETIME_MIN};

use crate::choices::{KEY_TYPES, word_for};
use crate::doc::Doc;
use crate::keys::{RawConfig, RawWorkload, ShownWorkload};
use crate::reader::Reader;

impl Reader<'_> {
    /// Reads the section.
    pub(crate) fn workloads(&self, raw: &RawConfig) -> Result<Vec<WorkloadSpec>, Diagnostic> {
        let mut specs: Vec<WorkloadSpec> = Vec::new();
        for raw in raw.workloads.iter().flatten() {
            if specs.len() == PROGRAMS_MAX {
                let error = self.error_at(&raw.id, "workloads: there are too many");
                return Err(error.compared(format!("at most {PROGRAMS_MAX}"), "more"));
            }
            let spec = self.workload(raw)?;
            if specs.iter().any(|other| other.id == spec.id) {
                return Err(self.error_at(&raw.id, "two workloads have the same id"));
            }
            if specs.iter().any(|other| other.socket.parent() == spec.socket.parent()) {
                let error = self.error_at(&raw.socket, "socket: two workloads have the same directory");
                return Err(error
                    .hint("give each its own: a process that can access a directory gets every key in it"));
            }
            specs.push(spec);
        }
        Ok(specs)
    }

    fn workload(&self, raw: &RawWorkload) -> Result<WorkloadSpec, Diagnostic> {
        let id = self
            .parsed("id", &raw.id)
            .map_err(|why| why.hint("for spiffe://CLUSTER/workload/db, write `id: db`"))?;
        let mut spec = WorkloadSpec::new(id, self.path_of(&raw.socket)?);
        if !spec.socket.is_absolute() || spec.socket.file_name().is_none() {
            let error = self.error_at(&raw.socket, "socket: not the absolute path of a file");
            return Err(error.hint("socket: /run/certus/NAME/api.sock"));
        }
        if SocketAddr::from_pathname(&spec.socket).is_err() {
            let error =
                self.error_at(&raw.socket, "socket: the path does not fit into the address of a socket");
            return Err(error.hint("use a path of at most 100 bytes"));
        }
        spec.key_type = self.one_of_or("key_type", raw.key_type.as_ref(), &KEY_TYPES, spec.key_type)?;
        spec.lifetime = self.optional("lifetime", raw.lifetime.as_ref())?;
        match spec.lifetime {
            Some(lifetime) if !(WORKLOAD_LIFETIME_MIN..=WORKLOAD_LIFETIME).contains(&lifetime) => Err(self
                .error_at_key(raw.lifetime.as_ref(), "lifetime: out of range")
                .compared(format!("{WORKLOAD_LIFETIME_MIN} to {WORKLOAD_LIFETIME}"), lifetime)),
            _ => Ok(spec),
        }
    }
}

/// Returns the section as `config info` prints it.
pub(crate) fn shown(specs: &[WorkloadSpec]) -> Option<Doc> {
    let shown = |spec: &WorkloadSpec| ShownWorkload {
        id: Some(Doc::text(&spec.id)),
        socket: Some(Doc::text(spec.socket.display())),
        lifetime: Some(Doc::text(spec.lifetime.unwrap_or(WORKLOAD_LIFETIME))),
        key_type: Some(Doc::text(word_for(&KEY_TYPES, &spec.key_type))),
    };
    (!specs.is_empty()).then(|| Doc::List(specs.iter().map(|spec| shown(spec).into()).collect()))
}
