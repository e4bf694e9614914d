//! Checks that this host's sshd asks a running worker about logins, and has a current host certificate.

use std::path::Path;

use certus_node::programs::SshSpec;
use certus_pki::{Diagnostic, error_code};
use certus_ssh::Sshd;

use super::{Check, Finding, Targets, failure, warning};
use crate::ssh::{
    check_no_other_command, check_other_clients, check_program, check_worker, host_certificate, warnings,
};

pub(super) async fn check(targets: &Targets) -> Check {
    let spec = targets.config.as_ref().and_then(|config| config.ssh.as_ref());
    let sshd = spec.map(|spec| spec.sshd.clone()).unwrap_or_default();
    if spec.is_none() && !sshd.drop_in().exists() {
        return Check::skipped("ssh", "this host has no SSH logins by Certus");
    }
    if certus_os::system::user_id() != 0 {
        return Check::skipped("ssh", "only root can check sshd");
    }
    let mut findings = findings(&sshd, spec).await.unwrap_or_else(|why| vec![failure(why)]);
    findings.extend((spec.is_none() && targets.config.is_some()).then(|| {
        let why = Diagnostic::new(
            error_code::SSH_SETUP,
            "the configuration has no section `ssh`, so nobody logs in by Certus",
        );
        warning(why.hint("add it again, or run `certus ssh setup --undo`"))
    }));
    Check::of("ssh", format!("the sshd of {}", sshd.0.display()), findings)
}

async fn findings(sshd: &Sshd, spec: Option<&SshSpec>) -> Result<Vec<Finding>, Diagnostic> {
    let settings = sshd.settings()?;
    check_no_other_command(&settings)?;
    let words = Vec::from_iter(settings.own_command().unwrap_or_default().split(' '));
    let [program, "ssh", "authorize", data_dir, ..] = words[..] else {
        let why = Diagnostic::new(error_code::SSH_SETUP, "sshd does not ask the worker about logins");
        return Err(why.hint("certus ssh setup"));
    };
    check_program(Path::new(program))?;
    check_worker(Path::new(data_dir)).await?;
    check_other_clients(sshd, &settings)?;
    let mut doubts = warnings(spec, &settings, &host_certificate(sshd)?);
    doubts.extend(Sshd::running(&settings).is_none().then(|| {
        Diagnostic::new(error_code::SSH_SETUP, "sshd does not run, or has no PidFile")
            .hint("without that file, Certus cannot reload sshd for a new host certificate")
    }));
    Ok(doubts.into_iter().map(warning).collect())
}
