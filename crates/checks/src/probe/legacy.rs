//! Reads the certificates of a server with which rustls completes no handshake.
//!
//! Up to TLS 1.2 they come unencrypted, in answer to the ClientHello. So this offers every old cipher suite, reads that
//! answer and disconnects. It computes no key and sends nothing else.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::Answer;

/// More than the chain and the CA names of any server.
const ANSWER_BYTES_MAX: usize = 256 << 10;
/// How long the next record may take once the certificates are there.
const REST_WITHIN: Duration = Duration::from_secs(1);

const HANDSHAKE: u8 = 22;
const ALERT: u8 = 21;
/// The types of handshake messages (RFC 5246 7.4).
const CLIENT_HELLO: u8 = 1;
const SERVER_HELLO: u8 = 2;
const CERTIFICATE: u8 = 11;
const CERTIFICATE_REQUEST: u8 = 13;
const SERVER_HELLO_DONE: u8 = 14;

/// ECDHE, DHE and RSA key exchange with GCM, ChaCha20, CCM, CBC, Camellia, 3DES, RC4 and DES; then the signal of RFC 5746.
/// Old Windows servers read only 64.
const SUITES: [u16; 54] = [
    0xc02b, 0xc02f, 0xc02c, 0xc030, 0xcca9, 0xcca8, 0xccaa, 0x009e, 0x009f, 0x009c, 0x009d, 0xc0ac, 0xc0ad,
    0xc0ae, 0xc0af, 0xc09c, 0xc09d, 0xc09e, 0xc09f, 0xc023, 0xc027, 0xc024, 0xc028, 0xc009, 0xc013, 0xc00a,
    0xc014, 0x0067, 0x006b, 0x0033, 0x0039, 0x003c, 0x003d, 0x002f, 0x0035, 0x0032, 0x0038, 0x0040, 0x00a2,
    0x0041, 0x0084, 0x0045, 0x0088, 0xc008, 0xc012, 0x0016, 0x0013, 0x000a, 0xc007, 0xc011, 0x0005, 0x0004,
    0x0009, 0x00ff,
];
/// X25519, P-256, P-384, P-521, X448, secp256k1, P-224 and the Brainpool curves.
const GROUPS: [u16; 10] = [29, 23, 24, 25, 30, 22, 21, 26, 27, 28];
/// ECDSA, EdDSA, RSA-PSS, RSA and DSA, down to SHA-1.
const SIGNATURES: [u16; 17] = [
    0x0403, 0x0503, 0x0603, 0x0807, 0x0808, 0x0804, 0x0805, 0x0806, 0x0809, 0x080a, 0x080b, 0x0401, 0x0501,
    0x0601, 0x0402, 0x0203, 0x0201,
];

/// Returns what the server answers, if that includes a certificate. `name` is for SNI. The `oldest` hello is of TLS 1.0
/// without extensions, for servers that hang up on anything newer.
pub(super) async fn ask(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    name: Option<&str>,
    oldest: bool,
) -> Option<Answer> {
    stream.write_all(&client_hello(name, oldest)).await.ok()?;
    let (mut received, mut found) = (Vec::new(), None);
    // Warnings count too, such as that of an unknown name.
    let mut read = 0;
    while read < ANSWER_BYTES_MAX {
        let next = match found {
            Some(_) => tokio::time::timeout(REST_WITHIN, record(&mut stream)).await.ok().flatten(),
            None => record(&mut stream).await,
        };
        let Some((kind @ (HANDSHAKE | ALERT), content)) = next else { break };
        read += content.len() + 5;
        if kind == HANDSHAKE {
            received.extend(content);
            found = answer(&received);
        }
        if messages(&received).any(|(kind, _)| kind == SERVER_HELLO_DONE) {
            break;
        }
    }
    found
}

async fn record(stream: &mut (impl AsyncRead + Unpin)) -> Option<(u8, Vec<u8>)> {
    let mut header = [0; 5];
    stream.read_exact(&mut header).await.ok()?;
    let [kind, 3, _, high, low] = header else { return None };
    let mut content = vec![0; u16::from_be_bytes([high, low]).into()];
    stream.read_exact(&mut content).await.ok()?;
    Some((kind, content))
}

fn client_hello(name: Option<&str>, oldest: bool) -> Vec<u8> {
    let numbers = |all: &[u16]| prefixed(2, &Vec::from_iter(all.iter().flat_map(|one| one.to_be_bytes())));
    let extension = |kind: u8, content: &[u8]| [&[0, kind][..], &prefixed(2, content)].concat();
    let sni =
        name.map(|name| extension(0, &prefixed(2, &[&[0][..], &prefixed(2, name.as_bytes())].concat())));
    // Uncompressed points and the extended master secret follow the groups. An empty extension must not come last.
    let extensions = [
        sni.unwrap_or_default(),
        extension(10, &numbers(&GROUPS)),
        extension(11, &[1, 0]),
        extension(23, &[]),
        extension(13, &numbers(&SIGNATURES)),
    ];
    let (version, extensions) =
        if oldest { ([3, 1], Vec::new()) } else { ([3, 3], prefixed(2, &extensions.concat())) };
    // The random bytes, no session, the suites, and no compression.
    let body = [&version[..], &[0x5a; 32], &[0], &numbers(&SUITES), &[1, 0], &extensions].concat();
    [&[HANDSHAKE, 3, 1][..], &prefixed(2, &[&[CLIENT_HELLO][..], &prefixed(3, &body)].concat())].concat()
}

/// Returns `content` after its length in `width` bytes.
fn prefixed(width: usize, content: &[u8]) -> Vec<u8> {
    [&content.len().to_be_bytes()[size_of::<usize>() - width..], content].concat()
}

/// Takes what [`prefixed`] returns from the start of `bytes`.
fn take<'a>(bytes: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = bytes.split_off(..width)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    bytes.split_off(..length)
}

fn list(mut bytes: &[u8], width: usize) -> Option<Vec<Vec<u8>>> {
    let mut items = take(&mut bytes, width)?;
    Some(std::iter::from_fn(|| take(&mut items, width).map(<[u8]>::to_vec)).collect())
}

/// Iterates over the complete handshake messages.
fn messages(mut received: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || Some((*received.split_off_first()?, take(&mut received, 3)?)))
}

fn answer(received: &[u8]) -> Option<Answer> {
    let message = |wanted| messages(received).find_map(|(kind, content)| (kind == wanted).then_some(content));
    let mut hello = message(SERVER_HELLO)?;
    let version = u16::from_be_bytes(*hello.split_off(..34)?.first_chunk()?).into();
    take(&mut hello, 1)?;
    let authorities = |mut request: &[u8]| {
        take(&mut request, 1)?;
        if version == rustls::ProtocolVersion::TLSv1_2 {
            take(&mut request, 2)?;
        }
        list(request, 2)
    };
    Some(Answer {
        chain: list(message(CERTIFICATE)?, 3).filter(|chain| !chain.is_empty())?,
        version: Some(version),
        suite: Some(u16::from_be_bytes(*hello.first_chunk()?).into()),
        authorities: message(CERTIFICATE_REQUEST).map(|request| authorities(request).unwrap_or_default()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_of_an_answer_is_read_as_far_as_it_is_complete() {
        let hello = [&[2, 0, 0, 38, 3, 1][..], &[7; 32], &[0, 0, 0x2f, 0]].concat();
        let chain = [11, 0, 0, 12, 0, 0, 9, 0, 0, 1, b'a', 0, 0, 2, b'b', b'c'];
        let request = [13, 0, 0, 7, 1, 1, 0, 3, 0, 1, b'n'];
        let whole = [&hello[..], &chain, &request].concat();
        for end in 0..=whole.len() {
            let found = answer(&whole[..end]).map(|found| (found.chain, found.authorities));
            let names = (end == whole.len()).then(|| vec![b"n".to_vec()]);
            assert_eq!(
                found,
                (end >= hello.len() + chain.len()).then(|| (vec![b"a".to_vec(), b"bc".to_vec()], names))
            );
        }
    }
}
