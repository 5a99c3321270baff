//! The subset of the SOCKS5 handshake (RFC 1928) that XMPP clients use.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const VERSION: u8 = 5;
const NO_AUTHENTICATION: u8 = 0;
const NO_ACCEPTABLE_METHOD: u8 = 0xff;
const CONNECT: u8 = 1;
const DOMAIN_NAME: u8 = 3;
const SUCCEEDED: u8 = 0;
const NOT_ALLOWED: u8 = 2;

/// Performs the server side of the handshake and returns the requested destination, a hash that identifies the
/// bytestream.
///
/// # Errors
/// Fails if the connection closes or the client makes any other kind of request.
pub(super) async fn accept(stream: &mut (impl AsyncRead + AsyncWrite + Unpin + Send)) -> io::Result<String> {
    let [version, count] = read(stream).await?;
    let methods = read_bytes(stream, count).await?;
    if version != VERSION || !methods.contains(&NO_AUTHENTICATION) {
        stream.write_all(&[VERSION, NO_ACCEPTABLE_METHOD]).await?;
        return Err(io::ErrorKind::InvalidData.into());
    }
    stream.write_all(&[VERSION, NO_AUTHENTICATION]).await?;

    let [_, command, _, kind, length] = read(stream).await?;
    let name = match (command, kind) {
        (CONNECT, DOMAIN_NAME) => read_bytes(stream, length).await?,
        _ => Vec::new(),
    };
    if !is_hash(&name) {
        let rejection = [VERSION, NOT_ALLOWED, 0, DOMAIN_NAME, 0, 0, 0];
        stream.write_all(&rejection).await?;
        return Err(io::ErrorKind::InvalidData.into());
    }
    let _port: [u8; 2] = read(stream).await?;
    let response: [&[u8]; 3] = [&[VERSION, SUCCEEDED, 0, DOMAIN_NAME, length], &name, &[0, 0]];
    stream.write_all(&response.concat()).await?;
    Ok(String::from_utf8_lossy(&name).to_ascii_lowercase())
}

async fn read<const N: usize>(stream: &mut (impl AsyncRead + Unpin + Send)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

async fn read_bytes(stream: &mut (impl AsyncRead + Unpin + Send), count: u8) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::from(count)];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Returns whether `name` is a hex-encoded SHA-1 hash. Anything else is an attempt to reach another machine through the
/// proxy.
fn is_hash(name: &[u8]) -> bool {
    name.len() == 40 && name.iter().all(u8::is_ascii_hexdigit)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::io::duplex;

    use super::*;

    const HASH: &str = "A9993E364706816ABA3E25717850C26C9CD0D89D";

    fn request(command: u8, kind: u8, name: &str) -> Vec<u8> {
        let length = u8::try_from(name.len()).unwrap();
        let parts: [&[u8]; 3] = [&[5, 1, 0, 5, command, 0, kind, length], name.as_bytes(), &[0, 0]];
        parts.concat()
    }

    /// Runs the handshake on `sent`, returning the destination and everything the proxy wrote.
    async fn handshake(sent: &[u8]) -> (Option<String>, Vec<u8>) {
        let (mut client, mut server) = duplex(1024);
        client.write_all(sent).await.unwrap();
        let destination = accept(&mut server).await.ok();
        drop(server);
        let mut responses = Vec::new();
        client.read_to_end(&mut responses).await.unwrap();
        (destination, responses)
    }

    #[tokio::test]
    async fn accepts_hash_destination() {
        let (destination, responses) = handshake(&request(CONNECT, DOMAIN_NAME, HASH)).await;
        assert_eq!(destination, Some(HASH.to_ascii_lowercase()));
        let expected: [&[u8]; 3] = [&[5, 0, 5, 0, 0, 3, 40], HASH.as_bytes(), &[0, 0]];
        assert_eq!(responses, expected.concat());
    }

    #[tokio::test]
    async fn rejects_non_bytestream_requests() {
        for sent in [
            request(CONNECT, DOMAIN_NAME, "example.org"),
            request(CONNECT, 1, HASH),
            request(2, DOMAIN_NAME, HASH),
        ] {
            let (destination, responses) = handshake(&sent).await;
            assert_eq!(
                (destination, &responses[..4]),
                (None, &[5, 0, 5, NOT_ALLOWED][..]),
                "{sent:?}"
            );
        }
        let (destination, responses) = handshake(&[5, 1, 2]).await;
        assert_eq!((destination, responses), (None, vec![5, NO_ACCEPTABLE_METHOD]));
    }
}
