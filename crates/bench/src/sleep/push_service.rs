//! A push service (XEP-0357) that accepts and counts notifications. It is a component (XEP-0114) of the server.

use crate::scan;
use anyhow::{Context as _, ensure};
use sha1::{Digest as _, Sha1};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Domain of the service.
pub(super) const DOMAIN: &str = "push.localhost";
/// Time in which the server has to accept the service, and the pause between two attempts.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The service. Its thread ends with the server.
pub(super) struct PushService {
    notifications: Arc<AtomicUsize>,
}

struct Stream {
    socket: TcpStream,
    unread: Vec<u8>,
}

impl PushService {
    /// Tries for some seconds, because the server applies a new secret a moment after it has stored it.
    pub(super) fn connect(address: SocketAddr, secret: &str) -> anyhow::Result<Self> {
        let began = Instant::now();
        loop {
            match Self::try_connect(address, secret) {
                Err(_) if began.elapsed() < TIMEOUT => std::thread::sleep(RETRY_DELAY),
                result => return result,
            }
        }
    }

    fn try_connect(address: SocketAddr, secret: &str) -> anyhow::Result<Self> {
        let mut stream = Stream {
            socket: TcpStream::connect(address)?,
            unread: Vec::new(),
        };
        let namespaces = "xmlns='jabber:component:accept' xmlns:stream='http://etherx.jabber.org/streams'";
        stream.send(&format!("<stream:stream {namespaces} to='{DOMAIN}'>"))?;
        let id = attribute(&stream.next(b"<stream:stream")?, b"id");
        let digest = Sha1::digest(format!("{id}{secret}"));
        let proof: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        stream.send(&format!("<handshake>{proof}</handshake>"))?;
        stream.next(b"<handshake").context("the push service was refused")?;
        let notifications = Arc::<AtomicUsize>::default();
        let count = Arc::clone(&notifications);
        std::thread::spawn(move || {
            while let Ok(request) = stream.next(b"<iq") {
                let (id, from) = (attribute(&request, b"id"), attribute(&request, b"from"));
                count.fetch_add(usize::from(scan::contains(&request, b"<publish")), Ordering::Relaxed);
                let _ = stream.send(&format!("<iq type='result' id='{id}' from='{DOMAIN}' to='{from}'/>"));
            }
        });
        Ok(Self { notifications })
    }

    /// Number of notifications so far.
    pub(super) fn notifications(&self) -> usize {
        self.notifications.load(Ordering::Relaxed)
    }
}

impl Stream {
    fn send(&mut self, xml: &str) -> std::io::Result<()> {
        self.socket.write_all(xml.as_bytes())
    }

    /// Reads up to the next item with this beginning.
    fn next(&mut self, beginning: &[u8]) -> anyhow::Result<Vec<u8>> {
        loop {
            while let Some(length) = scan::item(&self.unread) {
                let item: Vec<u8> = self.unread.drain(..length).collect();
                if item.starts_with(beginning) {
                    return Ok(item);
                }
            }
            let mut buffer = [0; 4096];
            let length = self.socket.read(&mut buffer)?;
            ensure!(length > 0, "the server has closed the connection");
            self.unread.extend_from_slice(&buffer[..length]);
        }
    }
}

fn attribute(element: &[u8], name: &[u8]) -> String {
    String::from_utf8_lossy(scan::attribute(element, name).unwrap_or_default()).into_owned()
}
