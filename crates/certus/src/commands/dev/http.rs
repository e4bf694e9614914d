//! A minimal HTTP/1.1 client: repeated requests to one service over one connection.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The service's response header is much shorter.
const HEAD_BYTES_MAX: usize = 8 << 10;
/// The service's response body is much shorter.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Requests `/` and reads the whole response: status and body. The connection stays open.
pub(super) async fn get<IO>(io: &mut IO) -> io::Result<(u16, String)>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    io.write_all(b"GET / HTTP/1.1\r\nHost: web-1\r\n\r\n").await?;
    io.flush().await?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() >= HEAD_BYTES_MAX {
            return Err(io::Error::other("the response header is too long"));
        }
        head.push(io.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head).to_ascii_lowercase();
    let status = head.split_whitespace().nth(1).and_then(|status| status.parse().ok());
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
    let (Some(status), Some(length)) = (status, length) else {
        return Err(io::Error::other("the response is not HTTP/1.1 with a length"));
    };
    let mut body = vec![0; usize::min(length, BODY_BYTES_MAX)];
    io.read_exact(&mut body).await?;
    Ok((status, String::from_utf8_lossy(&body).trim_end().to_owned()))
}
