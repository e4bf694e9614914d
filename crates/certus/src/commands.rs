//! The commands, one module each, and the dispatch to them.

mod acme;
mod admit;
mod approve;
pub(crate) mod ca;
pub(crate) mod cert;
pub(crate) mod cluster;
mod completions;
pub(crate) mod config;
pub(crate) mod csr;
mod dashboard;
pub(crate) mod dev;
mod doctor;
mod explain;
mod jwt;
pub(crate) mod key;
mod kubernetes;
pub(crate) mod login;
pub(crate) mod manager;
pub(crate) mod node;
pub(crate) mod token;
mod trust;
mod workload;

use certus_cli::args::{
    AgentCommand, AutolockCommand, CaCommand, CaSelection, CertCommand, Cli, ClusterCommand, Command,
    ConfigCommand, CsrCommand, JwtCommand, KeyCommand, KubernetesCommand, ManagerCommand, NodeCommand,
    OneNode, SshCommand, TokenCommand, WorkerCommand,
};
use certus_cli::input::is_stdio;
use certus_cli::output::log::{self, ProgramKind};
use certus_cli::output::terminal::{Exit, Terminal};
use certus_pki::Diagnostic;

pub(crate) use certus_cli::context::Context;
pub(crate) use certus_cli::output::format::duration;

/// Runs one command.
pub(crate) async fn run(cli: Cli, terminal: Terminal) -> Result<Exit, Diagnostic> {
    let log_profile = log_profile(&cli.command);
    log::start(log_profile, cli.global.log);
    if log_profile == log::ProgramKind::Daemon {
        certus_os::harden::daemon();
    }
    if prints_secret(&cli.command, terminal.json()) {
        terminal.keep_private()?;
    }
    let context = Context::new(cli.global, terminal)?;
    certus_hsm::configure(|settings| {
        settings.state_dir = context.home().ok().map(|home| home.dir().to_owned());
        settings.prompt = terminal.can_ask().then_some(certus_cli::files::secret::prompt_pin);
    });
    let delays_ssh = delays_ssh(&cli.command);
    let ca_args = ca_selection(&cli.command).cloned();
    // The future has the size of the largest command, which is too much for the stack.
    let exit = Box::pin(dispatch(&context, cli.command)).await.map_err(|mut diagnostic| {
        if let Some((hint, ca_args)) = diagnostic.hint.as_mut().zip(ca_args) {
            *hint = certus_cli::files::ca_dir::with_ca_option(hint, &ca_args);
        }
        context.for_this_user(diagnostic)
    })?;
    if !delays_ssh {
        context.remember_managers().await;
    }
    Ok(exit)
}

async fn dispatch(context: &Context, command: Command) -> Result<Exit, Diagnostic> {
    match command {
        Command::Ca(CaCommand::Init(init)) => ca::init::run(context, *init).await,
        Command::Ca(CaCommand::Import(import)) => ca::import::run(context, *import).await,
        Command::Ca(CaCommand::AddIssuer(add)) => ca::add_issuer::run(context, add).await,
        Command::Ca(CaCommand::SignIntermediate(sign)) => ca::sign_intermediate::run(context, *sign).await,
        Command::Ca(CaCommand::Request(request)) => ca::request::run(context, request).await,
        Command::Ca(CaCommand::Complete(complete)) => ca::complete::run(context, complete).await,
        Command::Ca(CaCommand::Status(ca_args)) => ca::status::run(context, ca_args).await,
        Command::Ca(CaCommand::Bundle(bundle)) => ca::bundle::run(context, bundle).await,
        Command::Ca(CaCommand::Crl(crl)) => ca::crl::run(context, crl).await,
        Command::Ca(CaCommand::Rotate(rotate)) => ca::rotate::run(context, rotate).await,
        Command::Ca(CaCommand::InitContainer(init)) => ca::init_container::run(context, *init).await,
        Command::Cluster(ClusterCommand::Init(init)) => cluster::init::run(context, *init).await,
        Command::Cluster(ClusterCommand::Status) => cluster::status::run(context).await,
        Command::Cluster(ClusterCommand::Audit(audit)) => cluster::audit::run(context, audit).await,
        Command::Cluster(ClusterCommand::Connections(options)) => {
            cluster::connections::run(context, options).await
        }
        Command::Login(login) => login::run(context, login).await,
        Command::Connect(connect) => login::connect::run(context, connect).await,
        Command::Ssh(command) => login::ssh::run(context, command).await,
        Command::Approve(approve) => approve::run(context, approve).await,
        Command::Cluster(ClusterCommand::Operators(operators)) => {
            cluster::operators::run(context, operators).await
        }
        Command::Cluster(ClusterCommand::Set(set)) => cluster::policy::run(context, set).await,
        Command::Cluster(ClusterCommand::Autolock(autolock)) => {
            cluster::autolock::run(context, autolock).await
        }
        Command::Cluster(ClusterCommand::Root(root)) => cluster::root::run(context, root).await,
        Command::Cluster(ClusterCommand::Backup(backup)) => cluster::backup::run(context, backup).await,
        Command::Cluster(ClusterCommand::Restore(restore)) => cluster::restore::run(context, restore).await,
        Command::Cluster(ClusterCommand::Done(done)) => cluster::done::run(context, done).await,
        Command::Cluster(ClusterCommand::Clock(clock)) => cluster::clock::run(context, clock).await,
        Command::Cluster(ClusterCommand::Recover(recover)) => cluster::recover::run(context, recover).await,
        Command::Cluster(ClusterCommand::Bundle(bundle)) => cluster::bundle::run(context, &bundle).await,
        Command::Cluster(ClusterCommand::Crl(crl)) => cluster::crl::run(context, &crl).await,
        Command::Manager(ManagerCommand::Start(start)) => node::start::manager::run(context, *start).await,
        Command::Worker(WorkerCommand::Start(start)) => node::start::worker::run(context, &start).await,
        Command::Agent(AgentCommand::Start(start)) => node::start::agent::run(context, &start).await,
        Command::Node(NodeCommand::Unlock(unlock)) => node::unlock::run(context, unlock).await,
        Command::Node(NodeCommand::List(list)) => node::list::run(context, list).await,
        Command::Node(NodeCommand::Info { id }) => node::info::run(context, &id).await,
        Command::Node(NodeCommand::Remove(remove)) => node::remove::run(context, remove).await,
        Command::Node(NodeCommand::Failures(OneNode { id: Some(id), .. })) => {
            node::failures::run(context, &id).await
        }
        Command::Node(NodeCommand::Failures(OneNode { node, .. })) => {
            node::connections::failures(context, node).await
        }
        Command::Node(NodeCommand::Drain(drain)) => node::drain::drain(context, &drain).await,
        Command::Node(NodeCommand::Undrain(node)) => node::drain::undrain(context, &node).await,
        Command::Node(NodeCommand::Audit(audit)) => node::audit::run(context, &audit),
        Command::Node(NodeCommand::Connections(node)) => node::connections::connections(context, node).await,
        Command::Node(NodeCommand::Strict(node)) => node::connections::strict(context, node).await,
        Command::Node(NodeCommand::Reload(node)) => node::reload::run(context, node).await,
        Command::Node(NodeCommand::Shadow(shadow)) => node::connections::shadow(context, shadow).await,
        Command::Manager(ManagerCommand::Join(join)) => manager::join::run(context, *join).await,
        Command::Manager(ManagerCommand::AllowReads(args)) => manager::allow_reads::run(context, args).await,
        Command::Manager(ManagerCommand::List) => manager::list::run(context).await,
        Command::Manager(ManagerCommand::Promote { id }) => manager::promote::run(context, &id).await,
        Command::Manager(ManagerCommand::Remove(remove)) => manager::remove::run(context, remove).await,
        Command::Manager(ManagerCommand::Leave { data_dir, dry_run }) => {
            manager::leave::run(context, data_dir, dry_run).await
        }
        Command::Token(TokenCommand::Create(create)) => token::create::run(context, create).await,
        Command::Token(TokenCommand::Set(set)) => token::set::run(context, set).await,
        Command::Token(TokenCommand::List(list)) => token::list::run(context, list).await,
        Command::Token(TokenCommand::Revoke { id, .. }) => token::revoke::run(context, id).await,
        Command::Cert(CertCommand::Issue(issue)) => {
            cert::issue::run(context, *issue).await.map_err(|why| cert::name_cluster(context, why))
        }
        Command::Cert(CertCommand::Sign(sign)) => {
            cert::sign::run(context, *sign).await.map_err(|why| cert::name_cluster(context, why))
        }
        Command::Cert(CertCommand::Renew(renew)) => cert::renew::run(context, *renew).await,
        Command::Cert(CertCommand::Verify(verify)) => cert::verify::run(context, verify).await,
        Command::Cert(CertCommand::Export(export)) => cert::export::run(context, export).await,
        Command::Cert(CertCommand::Check(check)) => cert::check::run(context, check).await,
        Command::Cert(CertCommand::List(list)) => {
            cert::list::run(context, list).await.map_err(cert::name_ca_dir)
        }
        Command::Cert(CertCommand::Info(info)) => cert::info::run(context, info).await,
        Command::Cert(CertCommand::Revoke(revoke)) => {
            cert::revoke::run(context, revoke).await.map_err(cert::name_ca_dir)
        }
        Command::Cert(CertCommand::Rotate(rotate)) => cert::rotate::run(context, rotate).await,
        Command::Key(KeyCommand::Create(create)) => key::create::run(context, create).await,
        Command::Key(KeyCommand::Info(info)) => key::info::run(context, info).await,
        Command::Key(KeyCommand::ChangePassphrase(change)) => {
            key::change_passphrase::run(context, change).await
        }
        Command::Csr(CsrCommand::Create(create)) => csr::create::run(context, create).await,
        Command::Csr(CsrCommand::Info(info)) => csr::info::run(context, info).await,
        Command::Acme(command) => acme::run(context, command).await,
        Command::Apply(apply) => cluster::apply::run(context, &apply).await,
        Command::Access(command) => cluster::access::run(context, command).await,
        Command::Service(command) => node::service::run(context, command).await,
        Command::Workload(command) => workload::run(context, command).await,
        Command::Admit(command) => admit::run(context, command).await,
        Command::Block(command) => admit::block::run(context, command).await,
        Command::Kubernetes(KubernetesCommand::Inject(inject)) => kubernetes::inject::run(context, inject),
        Command::Jwt(command) => jwt::run(context, command).await,
        Command::Kubernetes(KubernetesCommand::Manager(manager)) => {
            kubernetes::manager::run(context, *manager).await
        }
        Command::Kubernetes(KubernetesCommand::Publish(publish)) => {
            kubernetes::publish::run(context, publish).await
        }
        Command::Trust(command) => trust::run(context, command).await,
        Command::Config(ConfigCommand::Check(check)) => config::check::run(context, &check),
        Command::Config(ConfigCommand::Info(document)) => config::info::run(context, &document),
        Command::Config(ConfigCommand::Schema) => Ok(config::schema::run(context)),
        Command::Deliver(deliver) => node::deliver::run(context, &deliver).await,
        Command::Init(configure) => config::init::run(context, &configure),
        Command::Doctor(options) => doctor::run(context, &options).await,
        Command::Explain(explanation) => explain::run(context, &explanation).await,
        Command::Dashboard(options) => dashboard::run(context, &options).await,
        Command::Dev(dev) => dev::run(context, dev).await,
        Command::Completions(completions) => completions::run(context, &completions),
        Command::Man(man) => completions::man::run(context, &man),
    }
}

/// Returns whether each connection of ssh waits for the command.
pub(crate) fn delays_ssh(command: &Command) -> bool {
    matches!(command, Command::Ssh(SshCommand::Prepare | SshCommand::KnownHost { .. }))
}

/// Returns whether the command runs until it is stopped.
pub(crate) fn is_daemon(command: &Command) -> bool {
    log_profile(command) == ProgramKind::Daemon
}

/// Returns whether the command runs a manager until it is stopped.
pub(crate) fn runs_manager(command: &Command) -> bool {
    match command {
        Command::Manager(ManagerCommand::Start(_)) | Command::Kubernetes(KubernetesCommand::Manager(_)) => {
            true
        }
        Command::Cluster(ClusterCommand::Init(init)) => !init.no_start,
        Command::Manager(ManagerCommand::Join(join)) => !join.no_start,
        _ => false,
    }
}

/// Returns whether the result of the command may have a secret. This is decided first, so that a refusal changes nothing.
/// `files::write` decides for the secrets of `--output -`.
fn prints_secret(command: &Command, is_json: bool) -> bool {
    match command {
        // The link to a dashboard has its token.
        Command::Token(TokenCommand::Create(_)) | Command::Dashboard(_) => true,
        Command::Dev(dev) => !dev.tour,
        Command::Cluster(ClusterCommand::Init(init)) => init.autolock && init.passphrase_file.is_none(),
        Command::Manager(ManagerCommand::Join(join)) => join.autolock && join.passphrase_file.is_none(),
        Command::Cluster(ClusterCommand::Autolock(
            AutolockCommand::On(lock) | AutolockCommand::Rotate(lock),
        )) => lock.passphrase_file.is_none() && !lock.ask,
        Command::Cluster(ClusterCommand::Set(set)) => set.notify_file.is_some(),
        Command::Jwt(JwtCommand::Create(create)) => is_json || is_stdio(&create.out),
        Command::Key(KeyCommand::ChangePassphrase(change)) => is_stdio(&change.file),
        _ => false,
    }
}

/// Selects what is logged: daemons log everything, and refusals are expected in the tour.
fn log_profile(command: &Command) -> ProgramKind {
    match command {
        _ if runs_manager(command) => ProgramKind::Daemon,
        Command::Worker(_) | Command::Agent(_) => ProgramKind::Daemon,
        Command::Ca(CaCommand::InitContainer(init)) if init.keep => ProgramKind::Daemon,
        Command::Dev(dev) if dev.tour => ProgramKind::Quiet,
        Command::Connect(_) | Command::Ssh(_) => ProgramKind::Quiet,
        _ => ProgramKind::Command,
    }
}

/// Returns the options that select a CA in files, if the command has them.
fn ca_selection(command: &Command) -> Option<&CaSelection> {
    Some(match command {
        Command::Ca(CaCommand::AddIssuer(args)) => &args.ca_args,
        Command::Ca(CaCommand::SignIntermediate(args)) => &args.ca_args,
        Command::Ca(CaCommand::Status(ca_args)) => ca_args,
        Command::Ca(CaCommand::Bundle(args)) => &args.ca_args,
        Command::Ca(CaCommand::Crl(args)) => &args.ca_args,
        Command::Ca(CaCommand::Rotate(args)) => &args.ca_args,
        Command::Ca(CaCommand::InitContainer(args)) => &args.ca_args,
        Command::Cert(CertCommand::Issue(args)) => &args.ca_args,
        Command::Cert(CertCommand::Sign(args)) => &args.ca_args,
        Command::Cert(CertCommand::Renew(args)) => &args.ca_args,
        Command::Cert(CertCommand::Check(args)) => &args.ca_args,
        Command::Cert(CertCommand::Revoke(args)) => &args.ca_args,
        _ => return None,
    })
}
