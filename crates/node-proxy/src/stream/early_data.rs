//! Early data: what the client sent before the tunnel was open. It can travel with the request that opens a
//! stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Waker};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

/// The maximum size of early data: enough for most requests, and no more than fits beside the request that
/// opens a stream.
const EARLY_BYTES_MAX: usize = 4 << 10;

/// The first bytes that a client sent.
#[derive(Default)]
pub(crate) struct EarlyData {
    pub(crate) bytes: Bytes,
    /// True if the peer has received the bytes.
    pub(crate) is_sent: bool,
}

impl EarlyData {
    /// Reads what has arrived. The result is empty if the client has sent nothing yet.
    pub(crate) fn read(plain: &mut (impl AsyncRead + Unpin)) -> io::Result<EarlyData> {
        let mut buffer = [0; EARLY_BYTES_MAX];
        let mut buffer = ReadBuf::new(&mut buffer);
        let _ = Pin::new(plain).poll_read(&mut Context::from_waker(Waker::noop()), &mut buffer)?;
        Ok(EarlyData { bytes: Bytes::copy_from_slice(buffer.filled()), is_sent: false })
    }

    /// Writes the bytes, unless the peer has received them. Returns their number.
    pub(crate) async fn write_to(self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<usize> {
        if !self.is_sent {
            to.write_all(&self.bytes).await?;
            to.flush().await?;
        }
        Ok(self.bytes.len())
    }
}
