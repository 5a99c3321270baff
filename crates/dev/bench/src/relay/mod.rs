//! The null relay: a minimal server that only forwards messages between logged-in clients, and to everybody in a chat
//! room. Its cost is the baseline that other servers are compared with.
//!
//! It uses one thread, one epoll instance and the same TLS library as Hearth. It adds no `from`, checks nothing, stores
//! nothing, has no rosters, and forwards the bytes of a stanza unchanged.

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
use crate::wire::{Handler, Hub, Next, Writers};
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

/// Number of the listener for direct TLS; the other one offers STARTTLS.
const DIRECT_TLS: usize = 1;
const BACKLOG: i32 = 4096;

/// Addresses of a relay.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// Address for plain connections, with optional STARTTLS.
    pub starttls: SocketAddr,
    /// TLS from the first byte, then XMPP or WebSocket.
    pub tls: SocketAddr,
}

/// The relay, bound to its addresses but not yet running.
pub struct Relay {
    hub: Hub,
    handler: RelayHandler,
    /// Addresses of the listeners.
    pub addresses: Addresses,
}

impl Relay {
    /// Binds both listeners. Every user of every domain can log in with `password`.
    pub fn bind(starttls: SocketAddr, tls: SocketAddr, password: &str) -> anyhow::Result<Self> {
        let mut hub = Hub::new()?;
        let starttls = listen(&mut hub, starttls)?;
        let tls = listen(&mut hub, tls)?;
        Ok(Self {
            hub,
            handler: RelayHandler::new(password)?,
            addresses: Addresses { starttls, tls },
        })
    }

    /// Gives clients addresses for uploads (XEP-0363) that begin with `files`, on a server for HTTP.
    #[must_use]
    pub fn with_files(mut self, files: String) -> Self {
        self.handler.files = files;
        self
    }

    /// Serves until the process ends.
    pub fn run(mut self) -> anyhow::Result<()> {
        loop {
            self.hub.round(&mut self.handler, None)?;
        }
    }

    /// Serves on a new thread until the handle is dropped.
    pub fn spawn(mut self) -> anyhow::Result<Running> {
        let ends = Arc::new(AtomicBool::new(false));
        let waker = self.hub.waker(0)?;
        let seen = Arc::clone(&ends);
        let thread = std::thread::spawn(move || {
            while !seen.load(Ordering::Acquire) {
                if self.hub.round(&mut self.handler, None).is_err() {
                    return;
                }
            }
        });
        Ok(Running {
            ends,
            waker,
            thread: Some(thread),
        })
    }
}

/// A relay on its own thread.
#[derive(Debug)]
pub struct Running {
    ends: Arc<AtomicBool>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Release);
        if self.waker.wake().is_ok()
            && let Some(thread) = self.thread.take()
        {
            // A panic of the relay was printed already.
            let _ = thread.join();
        }
    }
}

fn listen(hub: &mut Hub, address: SocketAddr) -> anyhow::Result<SocketAddr> {
    let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit it.
    socket.set_tcp_nodelay(true)?;
    socket.set_nonblocking(true)?;
    socket
        .bind(&address.into())
        .with_context(|| format!("cannot listen on {address}"))?;
    socket.listen(BACKLOG)?;
    let number = hub.listen(TcpListener::from_std(socket.into()))?;
    Ok(hub.address(number)?)
}

/// Connected clients and the routing of their stanzas.
struct RelayHandler {
    tls: Arc<ServerConfig>,
    password: Password,
    /// Start of the addresses for uploads.
    files: String,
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
            files: String::new(),
            rooms: Rooms::default(),
            peers: Vec::new(),
            directory: Directory::default(),
            carbons: Carbons::default(),
        })
    }

    /// Forwards a stanza unchanged to the client in its `to`, and to other devices of both accounts that want copies.
    fn forward(&self, sender: usize, stanza: &[u8], out: &mut Writers) {
        if let Some(to) = scan::attribute(stanza, b"to")
            && let Some(recipient) = self.directory.find(to)
        {
            out.to(recipient).extend_from_slice(stanza);
            for slot in [sender, recipient] {
                for other in self.carbons.others(slot, &self.peers[slot].address) {
                    out.to(other).extend_from_slice(stanza);
                }
            }
        }
    }

    fn bound(&mut self, slot: usize, item: &[u8], out: &mut Writers) -> Next {
        let peer = &mut self.peers[slot];
        match item.get(1) {
            Some(b'm') if rooms::is_for_room(item) => {
                peer.handled += 1;
                self.rooms.forward(item, out);
            }
            Some(b'm') => {
                peer.handled += 1;
                self.forward(slot, item, out);
            }
            Some(b'r') => peer.acknowledge(out.to(slot)),
            Some(b'i') if uploads::is_request(item) => {
                peer.handled += 1;
                uploads::answer(&self.files, item, out.to(slot));
            }
            Some(b'i') => {
                peer.handled += 1;
                peer.answer(item, out.to(slot));
                if scan::contains(item, b"<enable xmlns='urn:xmpp:carbons:2'") {
                    self.carbons.enable(slot, &peer.address);
                }
            }
            Some(b'p') => {
                peer.handled += 1;
                self.rooms.handle_presence(slot, item, out.to(slot));
            }
            Some(b'e') => peer.enable(out.to(slot)),
            Some(b'/' | b'c') => {
                out.to(slot).extend_from_slice(b"</stream:stream>");
                return Next::Close;
            }
            _ => {}
        }
        Next::Continue
    }
}

impl Handler for RelayHandler {
    fn connected(&mut self, slot: usize, listener: Option<usize>, _out: &mut Writers) -> Next {
        if self.peers.len() <= slot {
            self.peers.resize_with(slot + 1, Peer::default);
        }
        self.peers[slot] = Peer::default();
        if listener == Some(DIRECT_TLS) {
            Next::Secure
        } else {
            Next::Continue
        }
    }

    fn tls(&mut self, slot: usize) -> Result<Tls, rustls::Error> {
        self.peers[slot].is_secure = true;
        Tls::server(&self.tls)
    }

    fn secured(&mut self, _slot: usize, _out: &mut Writers) {}

    fn item(&mut self, slot: usize, item: &[u8], out: &mut Writers) -> Next {
        if matches!(self.peers[slot].stage, Stage::Bound) {
            return self.bound(slot, item, out);
        }
        self.log_in(slot, item, out)
    }

    fn closed(&mut self, slot: usize, _out: &mut Writers) {
        self.rooms.leave(slot);
        let peer = std::mem::take(&mut self.peers[slot]);
        self.directory.remove(slot, &peer.address);
        self.carbons.disable(slot, &peer.address);
    }
}
