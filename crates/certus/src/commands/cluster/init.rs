//! `certus cluster init`: initialises a cluster and runs its first manager.

use std::net::SocketAddr;
use std::sync::Arc;

use certus_cli::args::Init;
use certus_cli::context::{Context, login_url};
use certus_cli::daemon::Signals;
use certus_cli::files::secret;
use certus_cli::output::terminal::Exit;
use certus_client::files::NewCredentials;
use certus_client::home::{self, Home, KnownCluster};
use certus_pki::{ClusterName, Diagnostic, Explain, error_code, host_port};
use certus_runtime::clock::system_clock;
use certus_runtime::net::listen::bindable;
use certus_server::{InitOptions, InitResult, ManagerOptions, StartError};
use serde::Serialize;

use crate::commands::cluster::adopt::{AdoptedData, Adoption};
use crate::commands::cluster::autolock::{given_or_new_key, report_with_key};
use crate::commands::node::start;

#[derive(Serialize)]
struct Report {
    cluster: String,
    root_key_hash: String,
    root_expires_at: String,
    manager: String,
    address: String,
    data_dir: String,
    operator: String,
    home: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    unlock_key: Option<String>,
    /// The CA in files that the cluster adopted.
    #[serde(skip_serializing_if = "Option::is_none")]
    adopted: Option<AdoptedData>,
    /// The argument for `certus login` on other machines.
    login_url: Option<String>,
}

pub(crate) async fn run(context: &Context, init: Init) -> Result<Exit, Diagnostic> {
    init.public_port.refuse_unless(!init.no_start)?;
    let home = context.home()?;
    let data_dir = context.data_dir(init.data_dir.clone(), "manager")?;
    // Check the cluster before the identity: --force replaces an identity, never a cluster.
    certus_server::refuse_existing_manager(&data_dir)?;
    if !init.force {
        home.refuse_replacing()?;
    }
    let name = init.name.clone().map_or_else(random_name, Ok)?;
    // Check the address before anything is created: a cluster cannot be initialised twice.
    check_address(init.listen, !init.no_start)?;
    let mut options = InitOptions::new(
        name.clone(),
        data_dir.clone(),
        init.listen,
        init.id.clone().unwrap_or_else(home::host_id),
        home::operator_id(),
    );
    options.advertise.clone_from(&init.advertise);
    options.leaf_lifetime = init.leaf_lifetime;
    options.issuer_lifetime = init.issuer_lifetime;
    options.root_key_type = init.root_key_type;
    options.root_key = init.root_key.clone().unwrap_or_default();
    options.issuer_key = init.issuer_key.clone().unwrap_or_default();
    if options.root_key.uri().or(options.issuer_key.uri()).is_some() {
        certus_cli::files::secret::forbid_pin_prompt();
    }
    options.key_type = init.key_type;
    options.url.clone_from(&init.url);
    let adoption = Adoption::of(context, &init)?;
    options.adopt = adoption.as_ref().map(|adoption| adoption.ca.clone());
    let mut printed = None;
    if init.autolock {
        let (key, fresh) = given_or_new_key(secret::given(init.passphrase_file.as_deref())?)?;
        printed = fresh.then(|| key.as_str().to_owned());
        options.autolock = Some(Arc::new(key));
    }
    let address = dialable(init.listen);
    let save_identity = |created: &InitResult| keep(home, &name, created, &address);
    let created = certus_server::init_cluster_with(&options, system_clock(), save_identity).await?;
    // The manager runs in this process, and must not hold the lock of the adopted CA's directory.
    options.adopt = None;
    let (adopted, adopted_text) = adoption.map(Adoption::report).unzip();

    let report = Report {
        cluster: name.to_string(),
        root_key_hash: created.root.to_string(),
        root_expires_at: created.root_not_after.to_string(),
        manager: created.manager.to_string(),
        address: address.clone(),
        data_dir: data_dir.display().to_string(),
        operator: created.operator.identity.to_string(),
        home: home.dir().display().to_string(),
        unlock_key: printed,
        adopted,
        login_url: login_url(init.advertise.as_ref().unwrap_or(&address), &created.root),
    };
    let text = report_text(&report, &created, init.advertise.as_deref()) + &adopted_text.unwrap_or_default();
    let again = "delete the data directory and the operator's home, and create the cluster again";
    report_with_key(context, &report, text, report.unlock_key.as_deref(), again)?;
    if options.root_key.uri().is_some() {
        context.terminal.note(crate::commands::ca::created::NO_COPY);
    }
    if init.no_start {
        context.terminal.info(&format!(
            "\nnext      certus manager start --data-dir {}",
            certus_client::files::in_shell(report.data_dir.as_ref())
        ));
        return Ok(Exit::Done);
    }
    context.terminal.info(
        "\nnext      certus token create --role worker      in another terminal; ctrl-c stops this manager",
    );
    let mut manager = ManagerOptions::new(data_dir);
    manager.passphrase = options.autolock;
    manager.public = init.public_port.options();
    start::manager::serve(manager, &mut Signals::listen()?).await
}

/// Returns a random name, so that the clusters of one user differ.
fn random_name() -> Result<ClusterName, Diagnostic> {
    let mut bytes = [0; 3];
    let no_randomness = |_| Diagnostic::new(error_code::UNAVAILABLE, "the system's random generator failed");
    aws_lc_rs::rand::fill(&mut bytes).map_err(no_randomness)?;
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(format!("cluster-{digits}").parse().expect("letters, digits and a hyphen"))
}

/// Refuses an address that a manager cannot use. The port must be free only if the manager starts `now`.
fn check_address(listen: SocketAddr, now: bool) -> Result<(), Diagnostic> {
    if listen.port() == 0 {
        let text = "the manager needs a fixed port, which other machines can know";
        let diagnostic = Diagnostic::new(error_code::LISTEN, text).compared("a port from 1 to 65535", listen);
        return Err(diagnostic.hint("use --listen 127.0.0.1:7443"));
    }
    if now {
        let tried = std::net::TcpListener::bind(bindable(listen));
        tried.map_err(|error| StartError::Listen { address: listen, error }.explain())?;
    }
    Ok(())
}

/// Saves the operator's identity and the manager's address for later commands.
pub(crate) fn keep(
    home: &Home,
    name: &ClusterName,
    created: &InitResult,
    address: &str,
) -> Result<(), Diagnostic> {
    let operator = &created.operator;
    let fresh = NewCredentials { key: &operator.key, chain: &operator.chain, bundle: &operator.bundle };
    home.keep(&fresh, KnownCluster::new(name, address.to_owned(), created.root))
}

/// Returns the address at which this machine reaches a manager with this listen address.
pub(crate) fn dialable(listen: SocketAddr) -> String {
    host_port::of_listener(listen, if bindable(listen).is_ipv4() { "127.0.0.1" } else { "::1" })
}

fn report_text(report: &Report, created: &InitResult, advertise: Option<&str>) -> String {
    let is_local = advertise
        .unwrap_or(&report.address)
        .parse()
        .is_ok_and(|address: SocketAddr| address.ip().is_loopback());
    let only_here = if is_local {
        "\n          this URL works on this machine only; for other machines, give the manager --listen or \
         --advertise"
    } else {
        ""
    };
    let login = report.login_url.as_ref().map(|url| format!("\nnew users certus login {url}{only_here}"));
    format!(
        "created   {}   root {}, until {}\nmanager   {}   {}, data in {}\noperator  {}   saved in {}{}",
        report.cluster,
        created.root.short(),
        created.root_not_after.date(),
        report.manager,
        advertise.unwrap_or(&report.address),
        report.data_dir,
        report.operator,
        report.home,
        login.unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listen_address_can_be_reached_from_this_machine() {
        let dialed = |text: &str| dialable(text.parse().unwrap());
        assert_eq!(dialed("0.0.0.0:7443"), "127.0.0.1:7443");
        assert_eq!(dialed("[::]:7443"), "[::1]:7443");
        assert_eq!(dialed("10.0.0.7:7443"), "10.0.0.7:7443");
    }
}
