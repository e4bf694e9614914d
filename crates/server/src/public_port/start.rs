//! Opens the public port when the manager starts, and attaches its routers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use certus_acme::document::Urls;
use certus_pki::defaults::PUBLIC_PORT;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{San, error_code, host_port};
use certus_server_core::issuing::port_certificate::{PortCertificate, names_of};
use certus_server_core::keys::{KeysError, ManagerDir};
use certus_server_public::acme::{self, AcmeServer};
use certus_server_public::public_port_options::{PublicListen, PublicPortOptions};
use tokio::net::TcpListener;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use super::{PublicPort, serve};
use crate::context::ManagerContext;
use crate::error::StartError;

/// How often a failed bind is retried. An attempt is one system call.
const TRY_EVERY: Duration = Duration::from_secs(5);

/// Opens the port and serves it until the manager stops. `api` is where the API listens.
///
/// Without a setting, the port opens only when a client needs it. Until then, another manager on the same
/// machine may use that port for its API.
pub(crate) async fn start(
    options: PublicPortOptions,
    api: SocketAddr,
    context: &Arc<ManagerContext>,
    tasks: &TaskTracker,
) -> Result<(), StartError> {
    let options = merge_with_stored(&context.dir, options).map_err(StartError::Keys)?;
    let listen = options.listen;
    let port = Port { options, context: context.clone(), tasks: tasks.clone() };
    let address = match listen {
        Some(PublicListen::Off) => {
            let _ = context.acme.set(None);
            return Ok(());
        }
        // Bind now, so that the port is usually open before the manager reports that it serves.
        Some(PublicListen::At(address)) if port.open(address).await => return Ok(()),
        Some(PublicListen::At(address)) => address,
        None => SocketAddr::new(api.ip(), port.options.default_port.unwrap_or(PUBLIC_PORT)),
    };
    let stopping = context.stopping.clone();
    tasks.spawn(async move {
        let opened = async {
            if listen.is_none() {
                wait_until_needed(&port.context).await;
            }
            while !port.open(address).await {
                tokio::time::sleep(TRY_EVERY).await;
            }
        };
        tokio::select! {
            () = opened => {}
            () = stopping.cancelled() => {}
        }
    });
    Ok(())
}

/// Waits until the port is needed: the cluster has applications or ACME clients, or certificates point to the port.
async fn wait_until_needed(context: &ManagerContext) {
    let state = &context.state;
    let for_applications = async {
        context.services.ready().await;
        // Taking the root offline makes the issuers before anything needs them.
        state.until(|| state.read(|view| certus_ca::serves_services(view)).unwrap_or(false)).await;
    };
    tokio::select! {
        () = for_applications => {}
        () = state.until(|| matches!(state.public_url(), Ok(Some(_)))) => {}
    }
}

/// The options and handles with which the port is opened and served.
struct Port {
    options: PublicPortOptions,
    context: Arc<ManagerContext>,
    tasks: TaskTracker,
}

impl Port {
    /// Opens the port. Returns false on failure; the manager continues, because the cluster does not need the
    /// port.
    async fn open(&self, address: SocketAddr) -> bool {
        let opened = certus_runtime::net::listen::listen(address).await;
        match opened.and_then(|listener| listener.local_addr().map(|address| (listener, address))) {
            Ok((listener, address)) => {
                *self.context.public_port_fault.lock() = None;
                self.serve(listener, address);
                true
            }
            Err(error) => {
                let fault = why_closed(address, &error);
                let before = self.context.public_port_fault.lock().replace(fault.clone());
                if before.is_none() {
                    warn!(code = %fault.code, %address, %error, hint = fault.hint, "{}", fault.message);
                }
                false
            }
        }
    }

    fn serve(&self, listener: TcpListener, address: SocketAddr) {
        let Port { options, context, tasks } = self;
        let managers = context.managers.clone();
        let services = context.services.clone();
        let credentials = context.publisher.current();
        let own: &[San] = credentials.identity().map_or(&[], |own| &own.leaf().sans);
        let advertised = &context.announcement.address;
        let host = match options.names.first() {
            Some(name) => name.to_string(),
            None => host_port::split(advertised)
                .map_or_else(|_| address.ip().to_string(), |(host, _)| host.to_owned()),
        };
        let names = names_of(&options.names, own, advertised, address.ip());
        let acme = AcmeServer::new(managers.clone(), services.clone(), options);
        let _ = acme.directory.set(Urls::new(&host_port::join(&host, address.port())).of("directory"));
        let acme = Arc::new(acme);
        let _ = context.acme.set(Some(acme.clone()));
        let certificate = Arc::new(PortCertificate::new(managers, services, names));
        let keeping = certificate.clone();
        let stopping = context.stopping.clone();
        tasks.spawn(async move {
            tokio::select! {
                () = keeping.keep() => {}
                () = stopping.cancelled() => {}
            }
        });
        let stopping = context.stopping.clone();
        // CRLs and OCSP responses are signed, and some clients cannot fetch them over TLS (RFC 5280 8).
        let plain = crate::public_port::crl_routes::router(context.clone());
        let port = PublicPort {
            certificate,
            secure: acme::router(acme).merge(plain.clone()),
            plain,
            pacer: Arc::default(),
            stopping,
        };
        tasks.spawn(serve(listener, port));
        info!(%address, "the port for ACME clients is open");
    }
}

/// Explains why the port is closed.
fn why_closed(address: SocketAddr, error: &std::io::Error) -> Diagnostic {
    let message = "the manager goes on without its port for ACME clients, and tries again to open it";
    Diagnostic::new(error_code::LISTEN, message).fact("address", address).fact("because", error).hint(
        format!(
            "{}: certus manager start --public-listen IP:PORT, or --public-listen off",
            certus_runtime::net::listen::listen_hint(&address.to_string(), error)
        ),
    )
}

/// Returns the options for this start. Those that are not given are taken from the last start.
fn merge_with_stored(dir: &ManagerDir, given: PublicPortOptions) -> Result<PublicPortOptions, KeysError> {
    let former = PublicPortOptions::stored(dir)?;
    let options = PublicPortOptions {
        listen: given.listen.or(former.listen),
        names: if given.names.is_empty() { former.names.clone() } else { given.names },
        resolver: given.resolver.or_else(|| former.resolver.clone()),
        ..given
    };
    if options != former {
        options.store(dir)?;
    }
    Ok(options)
}
