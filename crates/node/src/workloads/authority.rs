//! Overwrites the `:authority` of HTTP/2 requests before `h2` reads them.
//!
//! gRPC clients in Python, C++ and Java send the path of a Unix socket there, with `/` or `%2F`. `h2` resets such
//! streams, and has no option to accept them. Nothing here uses the value.
//!
//! The fuzz target `hpack` includes this file, so it uses no other module of the crate.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// RFC 9113 3.4.
const PREFACE_BYTES: usize = 24;
/// The largest frame that the server accepts: the initial `SETTINGS_MAX_FRAME_SIZE`.
pub(super) const FRAME_BYTES_MAX: u32 = 1 << 14;
/// The frame type and its flags (RFC 9113 6.2).
const HEADERS: u8 = 0x1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;
/// The flag of a string in Huffman code.
const HUFFMAN: u8 = 0x80;

/// Copies the frames of a client until its connection ends.
pub(super) async fn copy_frames(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut preface = [0; PREFACE_BYTES];
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    loop {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [high, middle, low, kind, flags, ..] = head;
        let length = u32::from_be_bytes([0, high, middle, low]);
        if length > FRAME_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0; length as usize];
        from.read_exact(&mut payload).await?;
        if kind == HEADERS {
            let start = usize::from(flags & PADDED != 0) + if flags & PRIORITY == 0 { 0 } else { 5 };
            // `h2` decides about a block that has no such field, or is malformed.
            let _ = overwrite(&mut payload, start);
        }
        to.write_all(&head).await?;
        to.write_all(&payload).await?;
    }
}

/// Replaces the first literal value of `:authority` in the HPACK block at `at` by letters (RFC 7541 6). The value
/// does not grow, so the server's dynamic table keeps every entry that the client's has.
fn overwrite(block: &mut [u8], mut at: usize) -> Option<()> {
    loop {
        let (prefix_bits, is_literal) = match *block.get(at)? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(block, &mut at, prefix_bits)?;
        if !is_literal {
            continue;
        }
        let is_authority = match index {
            0 => string(block, &mut at)? == b":authority",
            _ => index == AUTHORITY_INDEX,
        };
        let value_at = at;
        let value = string(block, &mut at)?;
        if is_authority {
            value.fill(b'x');
            block[value_at] &= !HUFFMAN;
            return Some(());
        }
    }
}

/// Reads a string, without decoding it (RFC 7541 5.2).
fn string<'a>(block: &'a mut [u8], at: &mut usize) -> Option<&'a mut [u8]> {
    let length = integer(block, at, 7)?;
    let start = *at;
    *at += length;
    block.get_mut(start..*at)
}

/// Reads an integer (RFC 7541 5.1). Three further bytes hold more than the size of a frame.
fn integer(block: &[u8], at: &mut usize, prefix_bits: u8) -> Option<usize> {
    let mut next = || block.get(*at).map(|byte| usize::from(*byte)).inspect(|_| *at += 1);
    let prefix_max = (1 << prefix_bits) - 1;
    let mut value = next()? & prefix_max;
    if value < prefix_max {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
