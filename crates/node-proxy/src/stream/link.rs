//! Links: streams that carry no data, and show whether a peer is reachable.

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_tls::Admission;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::context::CLOSE_TIMEOUT;
use crate::shutdown::ShutdownSignal;
use crate::stream::errors::explain_tunnel_error;
use crate::stream::transport_stream::TransportStream;

/// Keeps a link open until the peer closes it, it is cut, or this node shuts down. Returns why it broke, if
/// it did. Data is dropped, and `got_data` is called for the first of it.
pub(crate) async fn hold(
    mut tunnel: TransportStream,
    admission: &Admission,
    shutdown: &ShutdownSignal,
    got_data: impl FnOnce(),
) -> Option<Diagnostic> {
    let cut = admission.cancelled();
    let draining = admission.draining();
    let mut ignored = [0; 512];
    let mut got_data = Some(got_data);
    loop {
        let read = tokio::select! {
            biased;
            () = cut.cancelled() => {
                let why = admission.cut().map(|cut| cut.explain())?;
                tunnel.abort(&why).await;
                return Some(why);
            }
            () = shutdown.ending.cancelled() => break,
            () = shutdown.closing.cancelled() => break,
            () = draining.cancelled() => break,
            read = tunnel.read(&mut ignored) => read,
        };
        match read {
            Ok(0) => break,
            Ok(_) => got_data.take().into_iter().for_each(|got_data| got_data()),
            Err(error) => {
                return Some(explain_tunnel_error(&error).unwrap_or_else(|| {
                    Diagnostic::new(error_code::PEER_UNREACHABLE, "the link broke")
                        .fact("the system says", error)
                }));
            }
        }
    }
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, tunnel.shutdown()).await;
    None
}
