//! LDAP connections. Each request opens its own connection, because verifying a password requires binding as the user.
//!
//! The `ldap3` crate buffers responses of any size, so a faulty server could exhaust memory. To prevent this, `ldap3`
//! is connected to a local socket pair instead of the server, and `relay` checks the size and nesting depth of each
//! response before forwarding it.

use std::{io, sync::atomic::Ordering, time::Duration};

use i18n::{Text, text};
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, Scope, SearchEntry, StdStream,
    adapters::{Adapter, EntriesOnly, PagedResults},
};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::{TcpStream, UnixStream},
};
use tokio_util::task::AbortOnDropHandle;
use url::Url;

use super::Directory;
use crate::kinds::is_loopback;

/// Per-server timeout for connecting, negotiating TLS and binding as the search account.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum message size, enough for a group with 100,000 members.
const MAX_MESSAGE_BYTES: usize = 8 * 1024 * 1024;
/// Maximum total size of all responses on a connection.
const MAX_TOTAL_BYTES: u64 = 512 * 1024 * 1024;
/// Maximum nesting depth of a message, since `ldap3` parses recursively.
const MAX_DEPTH: usize = 16;
/// Page size for searches. Active Directory allows up to 1,000.
const PAGE_SIZE: i32 = 500;
/// Result codes for a search that was truncated by a time, size or administrative limit.
const LIMIT_EXCEEDED_CODES: [u32; 3] = [3, 4, 11];
/// A BER-encoded StartTLS request (RFC 4511 §4.14.1).
const START_TLS: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";

pub(super) struct Connection {
    ldap: Ldap,
    /// Runs the relay and the `ldap3` driver, and returns the error that closed the connection.
    task: Option<AbortOnDropHandle<String>>,
    timeout: Duration,
}

impl Directory {
    /// Connects to the first server that responds, and binds as the search account.
    pub(super) async fn connect(&self) -> Result<Connection, Text> {
        let servers = &self.settings.urls;
        let mut failure = Text::default();
        let limit = if servers.len() > 1 {
            CONNECT_TIMEOUT
        } else {
            self.options.timeout
        };
        let order = servers
            .iter()
            .enumerate()
            .cycle()
            .skip(self.preferred_server.load(Ordering::Relaxed));
        for (position, server) in order.take(servers.len()) {
            failure = match tokio::time::timeout(limit, self.connect_and_bind(server)).await {
                Ok(Ok(connection)) => {
                    self.preferred_server.store(position, Ordering::Relaxed);
                    return Ok(connection);
                }
                Ok(Err(reason)) => reason,
                Err(_) => text!("{server} is not responding"),
            };
        }
        Err(failure)
    }

    async fn connect_and_bind(&self, server: &Url) -> Result<Connection, Text> {
        let connection = self.connect_to(server).await;
        let mut connection = connection.map_err(|reason| text!("failed to connect to {server}: {reason}"))?;
        let dn = &self.settings.bind_dn;
        let bind_result = connection
            .bind(
                dn,
                if dn.is_empty() {
                    ""
                } else {
                    &self.settings.bind_password
                },
            )
            .await?;
        if bind_result.rc != 0 && !dn.is_empty() {
            return Err(text!("failed to bind as {dn}: {error}", error = bind_result));
        }
        Ok(connection)
    }

    async fn connect_to(&self, server: &Url) -> io::Result<Connection> {
        let host = server.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_tls = server.scheme() == "ldaps";
        let mut socket = TcpStream::connect((host, server.port().unwrap_or(if is_tls { 636 } else { 389 }))).await?;
        socket.set_nodelay(true)?;
        if !is_tls {
            if self.settings.encryption.is_optional || is_loopback(server) {
                return Connection::from_stream(socket, self.options.timeout).await;
            }
            socket.write_all(START_TLS).await?;
            // Scan the response for result code 0 (success) instead of parsing it. A false match is harmless: the TLS
            // handshake then fails, and nothing is sent unencrypted.
            if !read_message(&mut socket)
                .await?
                .windows(3)
                .any(|part| part == b"\x0a\x01\x00")
            {
                return Err(io::Error::other("the server does not support StartTLS"));
            }
        }
        let tls = tokio_rustls::TlsConnector::from((self.options.tls)().map_err(io::Error::other)?);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Connection::from_stream(tls.connect(name, socket).await?, self.options.timeout).await
    }
}

impl Connection {
    async fn from_stream(server: impl AsyncRead + AsyncWrite + Send + 'static, timeout: Duration) -> io::Result<Self> {
        let (relay_socket, library_socket) = UnixStream::pair()?;
        let settings = LdapConnSettings::new().set_std_stream(StdStream::Unix(library_socket.into_std()?));
        let (driver, ldap) = LdapConnAsync::with_settings(settings, "ldapi:///").await?;
        let task = tokio::spawn(async move {
            let (relay_result, driver_result) = tokio::join!(relay(server, relay_socket), driver.drive());
            relay_result
                .and(driver_result.map_err(io::Error::from))
                .err()
                .map_or_default(|error| error.to_string())
        });
        Ok(Self {
            ldap,
            task: Some(AbortOnDropHandle::new(task)),
            timeout,
        })
    }

    pub(super) async fn bind(&mut self, dn: &str, password: &str) -> Result<LdapResult, Text> {
        let result = self.ldap.simple_bind(dn, password).await;
        self.explain_error(result).await
    }

    /// Returns up to `max` entries under `base`, and whether the result is complete.
    pub(super) async fn search(
        &mut self,
        base: &str,
        filter: &str,
        attributes: &[String],
        max: usize,
    ) -> Result<(Vec<SearchEntry>, bool), Text> {
        let search = async {
            let adapters: Vec<Box<dyn Adapter<_, _>>> =
                vec![Box::new(EntriesOnly::new()), Box::new(PagedResults::new(PAGE_SIZE))];
            let ldap = self.ldap.with_timeout(self.timeout);
            let mut search = ldap
                .streaming_search_with(adapters, base, Scope::Subtree, filter, attributes.to_vec())
                .await?;
            let mut entries = Vec::new();
            while let Some(entry) = search.next().await? {
                if entries.len() == max {
                    return Ok((entries, false));
                }
                entries.push(SearchEntry::construct(entry));
            }
            match search.finish().await {
                result if LIMIT_EXCEEDED_CODES.contains(&result.rc) && !entries.is_empty() => Ok((entries, false)),
                result => result.success().map(|_| (entries, true)),
            }
        };
        let result = search.await;
        let result = self.explain_error(result).await;
        result.map_err(|error| text!("the search under {base} failed: {error}"))
    }

    /// Converts an LDAP error to a message. For a broken connection `ldap3` only reports a closed channel, so the
    /// underlying cause is taken from the connection task.
    async fn explain_error<T>(&mut self, result: Result<T, LdapError>) -> Result<T, Text> {
        let error = match result {
            Ok(value) => return Ok(value),
            Err(LdapError::Timeout { .. }) => return Err(crate::backend::timeout_error(self.timeout)),
            Err(error) => error,
        };
        let is_broken = matches!(
            error,
            LdapError::ResultRecv { .. } | LdapError::OpSend { .. } | LdapError::EndOfStream
        );
        let reason = match self.task.take_if(|_| is_broken) {
            Some(task) => match tokio::time::timeout(CONNECT_TIMEOUT, task).await {
                // `ldap3` panics on some malformed responses.
                Ok(Err(_)) => return Err(text!("failed to parse the response")),
                task_result => task_result.ok().and_then(Result::ok),
            },
            None => None,
        };
        Err(Text::untranslated(
            reason
                .filter(|reason| !reason.is_empty())
                .unwrap_or_else(|| error.to_string()),
        ))
    }
}

/// Forwards traffic between the LDAP server and `ldap3`, which is at the other end of `library`. Fails on a response
/// that is malformed or exceeds a limit.
async fn relay(server: impl AsyncRead + AsyncWrite, mut library: UnixStream) -> io::Result<()> {
    let (from_server, mut to_server) = tokio::io::split(server);
    let (mut from_library, mut to_library) = library.split();
    let mut from_server = BufReader::new(from_server.take(MAX_TOTAL_BYTES));
    let responses = async {
        loop {
            to_library.write_all(&read_message(&mut from_server).await?).await?;
        }
    };
    tokio::select! {
        result = responses => result,
        result = tokio::io::copy(&mut from_library, &mut to_server) => result.map(drop),
    }
}

/// Reads one LDAP message, which is a BER sequence (RFC 4511 §5.1).
async fn read_message(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let invalid_response = || io::Error::other("the response is not valid LDAP or is too large");
    let mut message = vec![reader.read_u8().await?, reader.read_u8().await?];
    // 0x30 is the SEQUENCE tag. A length byte of 0x80 + n means that the length follows in the next n bytes.
    if message[0] != 0x30 || message[1] > 0x84 {
        return Err(invalid_response());
    }
    for _ in 0x80..message[1] {
        message.push(reader.read_u8().await?);
    }
    let (start, length) = parse_header(&message)
        .filter(|(_, length)| *length <= MAX_MESSAGE_BYTES)
        .ok_or_else(invalid_response)?;
    message.resize(start + length, 0);
    reader.read_exact(&mut message[start..]).await?;
    check_depth(&message, MAX_DEPTH).ok_or_else(invalid_response)?;
    Ok(message)
}

/// Parses a BER header, returning the offset and length of the value's contents.
fn parse_header(bytes: &[u8]) -> Option<(usize, usize)> {
    match usize::from(*bytes.get(1)?) {
        short @ ..=0x7f => Some((2, short)),
        long @ 0x81..=0x84 => {
            let digits = bytes.get(2..2 + long - 0x80)?;
            Some((
                2 + digits.len(),
                digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)),
            ))
        }
        _ => None,
    }
}

/// Returns `None` if the BER `values` are malformed or nested more than `depth` levels deep.
fn check_depth(mut values: &[u8], depth: usize) -> Option<()> {
    const CONSTRUCTED: u8 = 0x20;
    while let Some(tag) = values.first() {
        let (start, length) = parse_header(values)?;
        let (contents, rest) = values[start..].split_at_checked(length)?;
        if tag & CONSTRUCTED != 0 {
            check_depth(contents, depth.checked_sub(1)?)?;
        }
        values = rest;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn malformed_oversized_and_deeply_nested_messages_are_rejected() {
        let deep: Vec<u8> = (0..20).rev().flat_map(|inside| [0x30, 2 * inside]).collect();
        for (mut bytes, is_accepted) in [
            (START_TLS, true),
            (b"\x30\x84\0\0\0\x03\x02\x01\x01", true),
            (&deep[20..], true),
            (&deep, false),
            (b"HTTP/1.1 400 Bad Request", false),
            (b"\x30\x84\x7f\xff\xff\xff", false),
            (b"\x30\x03\x02\x05\x01", false),
            (b"\x30\x80", false),
        ] {
            let expected = is_accepted.then(|| bytes.to_vec());
            assert_eq!(read_message(&mut bytes).await.ok(), expected);
        }
    }
}
