//! `ssh`: who may log in to which account of a worker's host.

use certus_node::programs::{SshSpec, SshUsers, Sshd};
use certus_pki::{Allow, Diagnostic};
use certus_tls::Lifecycle;

use super::allow;
use crate::doc::Doc;
use crate::keys::{RawSsh, ShownSsh};
use crate::reader::Reader;
use crate::value::{Branch, Text, Tree};

/// The value of `users` by which the cluster's rules decide.
const CLUSTER: &str = "cluster";
/// Each account is a listener in the worker's report, which has a limit.
const ACCOUNTS_MAX: usize = 100;
const EXAMPLE: &str =
    "write `users: {deploy: group:dev}` for each account and its people, or `users: cluster`";

impl Reader<'_> {
    /// Reads the section.
    pub(crate) fn ssh(
        &self,
        raw: &serde_saphyr::Spanned<RawSsh>,
        lifecycle: Lifecycle,
    ) -> Result<SshSpec, Diagnostic> {
        let Some(users) = &raw.value.users else {
            return Err(self.error_at(raw, "ssh: `users` is missing").hint(EXAMPLE));
        };
        let users = match &users.value {
            Branch::Scalar(text) if self.expanded(users, text)?.text == CLUSTER => SshUsers::Cluster,
            Branch::Map(pairs) if pairs.len() > ACCOUNTS_MAX => {
                let error = self.error_at(users, "users: there are too many accounts");
                return Err(error.compared(format!("at most {ACCOUNTS_MAX}"), pairs.len()));
            }
            Branch::Map(pairs) => {
                let account =
                    |(name, allow): &(Text, Tree)| Ok((self.parsed("users", name)?, self.people(allow)?));
                SshUsers::Listed(pairs.iter().map(account).collect::<Result<_, Diagnostic>>()?)
            }
            _ => return Err(self.error_at(users, "users: a map of accounts is expected here").hint(EXAMPLE)),
        };
        let path = |key: &str, raw: &Text| match self.path_of(raw)? {
            path if path.is_absolute() => Ok(path),
            _ => Err(self.error_at(raw, &format!("{key}: not an absolute path"))),
        };
        let sshd = raw.value.sshd_config.as_ref().map(|raw| path("sshd_config", raw)).transpose()?;
        let sshd = sshd.map(Sshd).unwrap_or_default();
        let host_key = match &raw.value.host_key {
            // sshd's own `HostKey` names the private key.
            Some(raw) => match path("host_key", raw)? {
                public if public.extension().is_some_and(|end| end == "pub") => public,
                private => private.with_added_extension("pub"),
            },
            None => sshd.default_host_key(),
        };
        Ok(SshSpec { users, lifecycle, sshd, host_key })
    }

    fn people(&self, raw: &Tree) -> Result<Allow, Diagnostic> {
        let allow = self.allow("users", raw)?;
        match certus_pki::AccessRule::fault_for_account(&allow) {
            Some(fault) => Err(self.error_at(raw, &format!("users: {fault}"))),
            None => Ok(allow),
        }
    }
}

/// Returns the section as `config info` prints it.
pub(crate) fn shown(spec: &SshSpec) -> Doc {
    let users = match &spec.users {
        SshUsers::Cluster => Doc::text(CLUSTER),
        SshUsers::Listed(users) => Doc::Named(
            users.iter().map(|(account, people)| (account.to_string(), allow::shown(people))).collect(),
        ),
    };
    let [sshd_config, host_key] = [&spec.sshd.0, &spec.host_key].map(|path| Some(Doc::text(path.display())));
    ShownSsh { users: Some(users), sshd_config, host_key }.into()
}
