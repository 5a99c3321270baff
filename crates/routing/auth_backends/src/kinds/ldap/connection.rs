//! Connections to the servers of a directory. Each request has its own one, because a password is checked by binding as
//! its owner.
//!
//! The library would buffer an answer of any size. So it talks through a relay, which checks each message first.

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
use crate::kinds::is_this_machine;

/// Timeout for one server to connect, to encrypt and to accept the account that searches.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of a message. It is enough for a group with 100,000 members.
const MESSAGE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of all answers on a connection.
const TOTAL_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// Maximum depth of a message. The library parses it by recursion.
const DEPTH_MAX: usize = 16;
/// Number of entries that a server returns together. Active Directory allows 1,000.
const PAGE_ENTRIES: i32 = 500;
/// Result codes of a search that the server has cut short: by time, by size, or by another limit.
const LIMIT_EXCEEDED: [u32; 3] = [3, 4, 11];
/// RFC 4511 §4.14.1.
const START_TLS: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";

pub(super) struct Connection {
    ldap: Ldap,
    /// The relay and the library's driver. It ends with the reason.
    task: Option<AbortOnDropHandle<String>>,
    timeout: Duration,
}

impl Directory {
    /// Connects to the first server that answers, and binds as the account that searches.
    pub(super) async fn connect(&self) -> Result<Connection, Text> {
        let (servers, mut failure) = (&self.settings.urls, Text::default());
        let limit = if servers.len() > 1 {
            CONNECT_TIMEOUT
        } else {
            self.network.timeout
        };
        let order = servers
            .iter()
            .enumerate()
            .cycle()
            .skip(self.preferred.load(Ordering::Relaxed));
        for (position, server) in order.take(servers.len()) {
            failure = match tokio::time::timeout(limit, self.log_in_at(server)).await {
                Ok(Ok(connection)) => {
                    self.preferred.store(position, Ordering::Relaxed);
                    return Ok(connection);
                }
                Ok(Err(why)) => why,
                Err(_) => text!("{server} is not responding"),
            };
        }
        Err(failure)
    }

    async fn log_in_at(&self, server: &Url) -> Result<Connection, Text> {
        let connection = self.connect_to(server).await;
        let mut connection = connection.map_err(|why| text!("cannot connect to {server}: {why}"))?;
        let dn = &self.settings.bind_dn;
        let bound = connection
            .bind(
                dn,
                if dn.is_empty() {
                    ""
                } else {
                    &self.settings.bind_password
                },
            )
            .await?;
        if bound.rc != 0 && !dn.is_empty() {
            return Err(text!("the directory refuses {dn}: {error}", error = bound));
        }
        Ok(connection)
    }

    async fn connect_to(&self, server: &Url) -> io::Result<Connection> {
        let (host, is_tls) = (
            server.host_str().unwrap_or_default().trim_matches(['[', ']']),
            server.scheme() == "ldaps",
        );
        let mut socket = TcpStream::connect((host, server.port().unwrap_or(if is_tls { 636 } else { 389 }))).await?;
        socket.set_nodelay(true)?;
        if !is_tls {
            if self.settings.encryption.is_optional || is_this_machine(server) {
                return Connection::over(socket, self.network.timeout).await;
            }
            socket.write_all(START_TLS).await?;
            // The result code 0. Whatever the answer is, nothing is sent without TLS.
            if !read_message(&mut socket)
                .await?
                .windows(3)
                .any(|part| part == b"\x0a\x01\x00")
            {
                return Err(io::Error::other("it offers no encryption (StartTLS)"));
            }
        }
        let tls = tokio_rustls::TlsConnector::from((self.network.tls)().map_err(io::Error::other)?);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Connection::over(tls.connect(name, socket).await?, self.network.timeout).await
    }
}

impl Connection {
    async fn over(server: impl AsyncRead + AsyncWrite + Send + 'static, timeout: Duration) -> io::Result<Self> {
        let (near, far) = UnixStream::pair()?;
        let settings = LdapConnSettings::new().set_std_stream(StdStream::Unix(far.into_std()?));
        let (driver, ldap) = LdapConnAsync::with_settings(settings, "ldapi:///").await?;
        let task = tokio::spawn(async move {
            let (relayed, driven) = tokio::join!(relay(server, near), driver.drive());
            relayed
                .and(driven.map_err(io::Error::from))
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default()
        });
        Ok(Self {
            ldap,
            task: Some(AbortOnDropHandle::new(task)),
            timeout,
        })
    }

    pub(super) async fn bind(&mut self, dn: &str, password: &str) -> Result<LdapResult, Text> {
        let result = self.ldap.simple_bind(dn, password).await;
        self.explained(result).await
    }

    /// Reads at most `max` entries below a DN. Also returns whether these are all.
    pub(super) async fn search(
        &mut self,
        base: &str,
        filter: &str,
        attributes: &[String],
        max: usize,
    ) -> Result<(Vec<SearchEntry>, bool), Text> {
        let search = async {
            let adapters: Vec<Box<dyn Adapter<_, _>>> =
                vec![Box::new(EntriesOnly::new()), Box::new(PagedResults::new(PAGE_ENTRIES))];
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
                result if LIMIT_EXCEEDED.contains(&result.rc) && !entries.is_empty() => Ok((entries, false)),
                result => result.success().map(|_| (entries, true)),
            }
        };
        let result = search.await;
        let result = self.explained(result).await;
        result.map_err(|error| text!("the search under {base} failed: {error}"))
    }

    /// If the connection has broken, the library only says that a channel is closed. The task has the reason.
    async fn explained<T>(&mut self, result: Result<T, LdapError>) -> Result<T, Text> {
        let error = match result {
            Ok(value) => return Ok(value),
            Err(LdapError::Timeout { .. }) => return Err(crate::source::too_slow(self.timeout)),
            Err(error) => error,
        };
        let is_broken = matches!(
            error,
            LdapError::ResultRecv { .. } | LdapError::OpSend { .. } | LdapError::EndOfStream
        );
        let why = match self.task.take_if(|_| is_broken) {
            Some(task) => match tokio::time::timeout(CONNECT_TIMEOUT, task).await {
                // The library panics at some answers.
                Ok(Err(_)) => return Err(text!("the response cannot be read")),
                ended => ended.ok().and_then(Result::ok),
            },
            None => None,
        };
        Err(Text::untranslated(
            why.filter(|why| !why.is_empty()).unwrap_or_else(|| error.to_string()),
        ))
    }
}

async fn relay(server: impl AsyncRead + AsyncWrite, mut library: UnixStream) -> io::Result<()> {
    let ((from_server, mut to_server), (mut from_library, mut to_library)) =
        (tokio::io::split(server), library.split());
    let mut from_server = BufReader::new(from_server.take(TOTAL_BYTES_MAX));
    let answers = async {
        loop {
            to_library.write_all(&read_message(&mut from_server).await?).await?;
        }
    };
    tokio::select! {
        ended = answers => ended,
        ended = tokio::io::copy(&mut from_library, &mut to_server) => ended.map(drop),
    }
}

/// Reads one message: a sequence in BER (RFC 4511 §5.1).
async fn read_message(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let garbage = || io::Error::other("the answer is not LDAP, or is too large");
    let mut message = vec![from.read_u8().await?, from.read_u8().await?];
    if message[0] != 0x30 || message[1] > 0x84 {
        return Err(garbage());
    }
    for _ in 0x80..message[1] {
        message.push(from.read_u8().await?);
    }
    let (start, length) = header(&message)
        .filter(|(_, length)| *length <= MESSAGE_BYTES_MAX)
        .ok_or_else(garbage)?;
    message.resize(start + length, 0);
    from.read_exact(&mut message[start..]).await?;
    check_depth(&message, DEPTH_MAX).ok_or_else(garbage)?;
    Ok(message)
}

/// Position and length of the contents of the first value.
fn header(bytes: &[u8]) -> Option<(usize, usize)> {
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

fn check_depth(mut values: &[u8], depth: usize) -> Option<()> {
    const CONSTRUCTED: u8 = 0x20;
    while let Some(tag) = values.first() {
        let (start, length) = header(values)?;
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
    async fn only_messages_of_a_usual_size_and_depth_reach_the_library() {
        let deep: Vec<u8> = (0..20).rev().flat_map(|inside| [0x30, 2 * inside]).collect();
        for (mut bytes, is_passed) in [
            (START_TLS, true),
            (b"\x30\x84\0\0\0\x03\x02\x01\x01", true),
            (&deep[20..], true),
            (&deep, false),
            (b"HTTP/1.1 400 Bad Request", false),
            (b"\x30\x84\x7f\xff\xff\xff", false),
            (b"\x30\x03\x02\x05\x01", false),
            (b"\x30\x80", false),
        ] {
            let expected = is_passed.then(|| bytes.to_vec());
            assert_eq!(read_message(&mut bytes).await.ok(), expected);
        }
    }
}
