//! The null relay: a minimal server that only forwards messages between clients and fans them out to rooms. Its
//! resource usage is the baseline for real servers.
//!
//! The relay uses one thread, one epoll instance and the same TLS library as Hearth. It forwards stanzas byte for byte,
//! with no `from` stamping, validation, storage or rosters.

mod carbons;
mod certificate;
mod directory;
mod login;
mod peer;
mod rooms;
mod uploads;

use crate::scan;
use crate::scram::server::Password;
use crate::wire::tls::Tls;
use crate::wire::{EventLoop, Handler, NextAction, Writers};
use anyhow::Context as _;
use carbons::Carbons;
use directory::Directory;
use mio::Waker;
use mio::net::TcpListener;
use peer::{Peer, Stage};
use rooms::Rooms;
use rustls::ServerConfig;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// Index of the direct TLS listener. Listener 0 offers STARTTLS.
const DIRECT_TLS: usize = 1;
const BACKLOG: i32 = 4096;

/// The socket addresses that a relay listens on.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// Plaintext listener with optional STARTTLS.
    pub starttls: SocketAddr,
    /// Direct TLS listener, which accepts both XMPP and WebSocket.
    pub tls: SocketAddr,
}

/// A relay that is bound but not yet running.
pub struct Relay {
    event_loop: EventLoop,
    handler: RelayHandler,
    /// The bound addresses, including any ports assigned by the OS.
    pub addresses: Addresses,
}

impl Relay {
    /// Binds both listeners. Any user on any domain can log in with `password`.
    pub fn bind(starttls: SocketAddr, tls: SocketAddr, password: &str) -> anyhow::Result<Self> {
        let mut event_loop = EventLoop::new()?;
        let starttls = listen(&mut event_loop, starttls)?;
        let tls = listen(&mut event_loop, tls)?;
        Ok(Self {
            event_loop,
            handler: RelayHandler::new(password)?,
            addresses: Addresses { starttls, tls },
        })
    }

    /// Sets the base URL of the HTTP server that upload slots (XEP-0363) point to.
    #[must_use]
    pub fn with_upload_url(mut self, upload_url: String) -> Self {
        self.handler.upload_url = upload_url;
        self
    }

    /// Serves on the current thread, returning only on error.
    pub fn run(mut self) -> anyhow::Result<()> {
        loop {
            self.event_loop.run_once(&mut self.handler, None)?;
        }
    }

    /// Serves on a new thread until the handle is dropped.
    pub fn spawn(mut self) -> anyhow::Result<RunningRelay> {
        let shutdown = Arc::new(AtomicBool::new(false));
        let waker = self.event_loop.waker(0)?;
        let should_stop = Arc::clone(&shutdown);
        let thread = std::thread::spawn(move || {
            while !should_stop.load(Ordering::Acquire) {
                if self.event_loop.run_once(&mut self.handler, None).is_err() {
                    return;
                }
            }
        });
        Ok(RunningRelay {
            shutdown,
            waker,
            thread: Some(thread),
        })
    }
}

/// Handle to a background relay, which stops when the handle is dropped.
#[derive(Debug)]
pub struct RunningRelay {
    shutdown: Arc<AtomicBool>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Drop for RunningRelay {
    fn drop(&mut self) {
        self.shutdown.store(true, Ordering::Release);
        if self.waker.wake().is_ok()
            && let Some(thread) = self.thread.take()
        {
            // If the relay panicked, the panic has already been printed.
            let _ = thread.join();
        }
    }
}

fn listen(event_loop: &mut EventLoop, address: SocketAddr) -> anyhow::Result<SocketAddr> {
    let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit `TCP_NODELAY`.
    socket.set_tcp_nodelay(true)?;
    socket.set_nonblocking(true)?;
    socket
        .bind(&address.into())
        .with_context(|| format!("failed to listen on {address}"))?;
    socket.listen(BACKLOG)?;
    let index = event_loop.listen(TcpListener::from_std(socket.into()))?;
    Ok(event_loop.address(index)?)
}

/// Tracks connected clients and routes their stanzas.
struct RelayHandler {
    tls: Arc<ServerConfig>,
    password: Password,
    /// Base URL for upload slots.
    upload_url: String,
    rooms: Rooms,
    peers: Vec<Peer>,
    directory: Directory,
    carbons: Carbons,
}

impl RelayHandler {
    fn new(password: &str) -> anyhow::Result<Self> {
        Ok(Self {
            tls: certificate::config()?,
            password: Password::new(password),
            upload_url: String::new(),
            rooms: Rooms::default(),
            peers: Vec::new(),
            directory: Directory::default(),
            carbons: Carbons::default(),
        })
    }

    /// Forwards a stanza unchanged to its recipient and to both accounts' other carbon-enabled devices.
    fn forward(&self, sender: usize, stanza: &[u8], out: &mut Writers) {
        if let Some(to) = scan::attribute(stanza, b"to")
            && let Some(recipient) = self.directory.find(to)
        {
            out.outbox(recipient).extend_from_slice(stanza);
            for slot in [sender, recipient] {
                for other in self.carbons.others(slot, &self.peers[slot].jid) {
                    out.outbox(other).extend_from_slice(stanza);
                }
            }
        }
    }

    /// Handles an element from a client that has bound a resource. The first character of the tag name is enough to
    /// distinguish `message`, `r`, `iq`, `presence`, `enable` and the end of the stream (`/stream:stream` or `close`).
    fn handle_bound(&mut self, slot: usize, element: &[u8], out: &mut Writers) -> NextAction {
        let peer = &mut self.peers[slot];
        match element.get(1) {
            Some(b'm') if rooms::is_groupchat(element) => {
                peer.handled += 1;
                self.rooms.forward(element, out);
            }
            Some(b'm') => {
                peer.handled += 1;
                self.forward(slot, element, out);
            }
            Some(b'r') => peer.acknowledge(out.outbox(slot)),
            Some(b'i') if uploads::is_request(element) => {
                peer.handled += 1;
                uploads::respond(&self.upload_url, element, out.outbox(slot));
            }
            Some(b'i') => {
                peer.handled += 1;
                peer.respond(element, out.outbox(slot));
                if scan::contains(element, b"<enable xmlns='urn:xmpp:carbons:2'") {
                    self.carbons.enable(slot, &peer.jid);
                }
            }
            Some(b'p') => {
                peer.handled += 1;
                self.rooms.handle_presence(slot, element, out.outbox(slot));
            }
            Some(b'e') => peer.enable_stream_management(out.outbox(slot)),
            Some(b'/' | b'c') => {
                out.outbox(slot).extend_from_slice(b"</stream:stream>");
                return NextAction::Close;
            }
            _ => {}
        }
        NextAction::Continue
    }
}

impl Handler for RelayHandler {
    fn on_connected(&mut self, slot: usize, listener: Option<usize>, _out: &mut Writers) -> NextAction {
        if self.peers.len() <= slot {
            self.peers.resize_with(slot + 1, Peer::default);
        }
        self.peers[slot] = Peer::default();
        if listener == Some(DIRECT_TLS) {
            NextAction::StartTls
        } else {
            NextAction::Continue
        }
    }

    fn create_tls(&mut self, slot: usize) -> Result<Tls, rustls::Error> {
        self.peers[slot].is_secure = true;
        Tls::server(&self.tls)
    }

    fn on_tls_established(&mut self, _slot: usize, _out: &mut Writers) {}

    fn on_item(&mut self, slot: usize, element: &[u8], out: &mut Writers) -> NextAction {
        if matches!(self.peers[slot].stage, Stage::Bound) {
            return self.handle_bound(slot, element, out);
        }
        self.log_in(slot, element, out)
    }

    fn on_closed(&mut self, slot: usize, _out: &mut Writers) {
        self.rooms.leave(slot);
        let peer = std::mem::take(&mut self.peers[slot]);
        self.directory.remove(slot, &peer.jid);
        self.carbons.disable(slot, &peer.jid);
    }
}
