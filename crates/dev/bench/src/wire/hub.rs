//! The mio event loop and its callback interface.

use super::frames::Side;
use super::reader::{ReadOutcome, Reader};
use super::scratch::Scratch;
use super::tls::Tls;
use super::writer::Writers;
use mio::event::Source;
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token, Waker};
use slab::Slab;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum bytes per read from a socket.
const INPUT_LENGTH: usize = 256 << 10;
/// Maximum number of events per round.
const MAX_EVENTS: usize = 1024;
/// First mio token used for listeners. All tokens below it are connection slots.
const FIRST_LISTENER_TOKEN: usize = usize::MAX / 2;
/// The highest tokens are reserved for timers and wakers.
const FIRST_SOURCE_TOKEN: usize = usize::MAX - 16;

/// The action to take on a connection after a callback returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextAction {
    /// Keep reading.
    Continue,
    /// Flush pending output, then start TLS.
    StartTls,
    /// Flush pending output, then switch to WebSocket framing, acting as the given side.
    StartWebSocket(Side),
    /// Flush pending output, then close the connection.
    Close,
}

/// Callbacks for [`EventLoop`] events.
pub trait Handler {
    /// Called when a connection is established. `listener` is the index of the accepting listener, or `None` for
    /// connections from [`EventLoop::connect`].
    fn on_connected(&mut self, slot: usize, listener: Option<usize>, out: &mut Writers) -> NextAction;

    /// Creates the connection's TLS state in response to [`NextAction::StartTls`].
    fn create_tls(&mut self, slot: usize) -> Result<Tls, rustls::Error>;

    /// Called when the TLS handshake completes.
    fn on_tls_established(&mut self, slot: usize, out: &mut Writers);

    /// Called once [`NextAction::StartWebSocket`] has taken effect.
    fn on_websocket_started(&mut self, _slot: usize, _out: &mut Writers) {}

    /// Called for each stream header, top-level element or run of whitespace.
    fn on_item(&mut self, slot: usize, item: &[u8], out: &mut Writers) -> NextAction;

    /// Called after a connection closes. Its slot may then be reused.
    fn on_closed(&mut self, slot: usize, out: &mut Writers);

    /// Called when a source registered with [`EventLoop::watch`] becomes ready, with the ID it was registered under.
    fn on_wake(&mut self, _source_id: usize, _out: &mut Writers) {}
}

/// An event loop that owns all of a thread's connections, each identified by a slot index.
pub struct EventLoop {
    poll: Poll,
    events: Option<Events>,
    listeners: Vec<TcpListener>,
    readers: Slab<Reader>,
    writers: Writers,
    input: Vec<u8>,
    output: Scratch,
}

impl EventLoop {
    /// Creates an event loop with no listeners or connections.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            poll: Poll::new()?,
            events: Some(Events::with_capacity(MAX_EVENTS)),
            listeners: Vec::new(),
            readers: Slab::new(),
            writers: Writers::default(),
            input: vec![0; INPUT_LENGTH],
            output: Scratch::default(),
        })
    }

    /// Starts accepting connections on `listener` and returns its index.
    pub fn listen(&mut self, mut listener: TcpListener) -> io::Result<usize> {
        let index = self.listeners.len();
        let token = Token(FIRST_LISTENER_TOKEN + index);
        self.poll
            .registry()
            .register(&mut listener, token, Interest::READABLE)?;
        self.listeners.push(listener);
        Ok(index)
    }

    /// Registers an additional event source, such as a timer. `source_id` must be less than 16.
    pub fn watch(&mut self, source: &mut impl Source, source_id: usize) -> io::Result<()> {
        let token = Token(FIRST_SOURCE_TOKEN + source_id);
        self.poll.registry().register(source, token, Interest::READABLE)
    }

    /// Creates a handle that wakes the event loop from another thread.
    pub fn waker(&self, source_id: usize) -> io::Result<Waker> {
        Waker::new(self.poll.registry(), Token(FIRST_SOURCE_TOKEN + source_id))
    }

    /// Registers a socket that is still connecting and returns its slot.
    pub fn connect(&mut self, mut socket: TcpStream) -> io::Result<usize> {
        let entry = self.readers.vacant_entry();
        let slot = entry.key();
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut socket, Token(slot), interest)?;
        entry.insert(Reader::new(socket, None, false));
        self.writers.open(slot);
        Ok(slot)
    }

    /// Returns the write buffers, for sending from outside a callback.
    pub fn writers(&mut self) -> &mut Writers {
        &mut self.writers
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.readers.len()
    }

    /// Runs one iteration: waits up to `timeout` for events, dispatches them and flushes the output.
    pub fn run_once(&mut self, handler: &mut impl Handler, timeout: Option<Duration>) -> io::Result<()> {
        self.flush(handler);
        let mut events = self.events.take().expect("event loop is not reentrant");
        let poll_result = self.poll.poll(&mut events, timeout);
        for event in &events {
            match event.token().0 {
                slot if slot < FIRST_LISTENER_TOKEN => {
                    if event.is_writable() {
                        self.on_writable(handler, slot);
                    }
                    if event.is_readable() {
                        self.on_readable(handler, slot);
                    }
                    // A short read ends `on_readable` before it sees an end of file that arrived with the data.
                    if event.is_read_closed() {
                        self.on_readable(handler, slot);
                    }
                }
                token if token < FIRST_SOURCE_TOKEN => self.accept(handler, token - FIRST_LISTENER_TOKEN),
                token => handler.on_wake(token - FIRST_SOURCE_TOKEN, &mut self.writers),
            }
        }
        self.events = Some(events);
        self.flush(handler);
        match poll_result {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            poll_result => poll_result,
        }
    }

    fn accept(&mut self, handler: &mut impl Handler, listener: usize) {
        // An error means that the backlog is empty or a client aborted. Accepting resumes on the next event.
        while let Ok((socket, _)) = self.listeners[listener].accept() {
            let entry = self.readers.vacant_entry();
            let slot = entry.key();
            let reader = entry.insert(Reader::new(socket, None, true));
            let registered = self
                .poll
                .registry()
                .register(&mut reader.socket, Token(slot), Interest::READABLE);
            self.writers.open(slot);
            if registered.is_err() {
                self.readers.remove(slot);
                continue;
            }
            let next = handler.on_connected(slot, Some(listener), &mut self.writers);
            self.apply_next(handler, slot, next);
        }
    }

    fn on_writable(&mut self, handler: &mut impl Handler, slot: usize) {
        let Some(reader) = self.readers.get_mut(slot) else {
            return;
        };
        if reader.connected {
            // Every event reports writability, which matters only after a partial write.
            if self.writers.get(slot).is_blocked {
                self.writers.get(slot).is_blocked = false;
                self.writers.mark_dirty(slot);
            }
            return;
        }
        if matches!(reader.socket.take_error(), Ok(None)) && reader.socket.peer_addr().is_ok() {
            reader.connected = true;
            let next = handler.on_connected(slot, None, &mut self.writers);
            self.apply_next(handler, slot, next);
        } else {
            self.remove(handler, slot);
        }
    }

    /// Reads all available data.
    fn on_readable(&mut self, handler: &mut impl Handler, slot: usize) {
        loop {
            let Some(reader) = self.readers.get_mut(slot) else {
                return;
            };
            let writers = &mut self.writers;
            self.output.clear();
            let read = reader.read(&mut self.input, &mut self.output, |item| {
                handler.on_item(slot, item, writers)
            });
            let Ok((read, next)) = read else {
                return self.remove(handler, slot);
            };
            self.advance_handshake(handler, slot);
            self.apply_next(handler, slot, next);
            match read {
                ReadOutcome::WouldBlock | ReadOutcome::Drained => return,
                ReadOutcome::BufferFull => {}
                ReadOutcome::Eof => return self.remove(handler, slot),
            }
        }
    }

    /// Queues outgoing TLS handshake messages and notifies the handler once the handshake completes.
    fn advance_handshake(&mut self, handler: &mut impl Handler, slot: usize) {
        if !self.output.as_slice().is_empty() {
            let writer = self.writers.get(slot);
            writer.unsent.extend_from_slice(self.output.as_slice());
            self.writers.mark_dirty(slot);
        }
        let reader = &mut self.readers[slot];
        if reader.is_handshake_reported || reader.tls.as_ref().is_none_or(Tls::is_handshaking) {
            return;
        }
        reader.is_handshake_reported = true;
        handler.on_tls_established(slot, &mut self.writers);
    }

    fn apply_next(&mut self, handler: &mut impl Handler, slot: usize, next: NextAction) {
        match next {
            NextAction::Continue => {}
            NextAction::Close => self.writers.close(slot),
            NextAction::StartWebSocket(sender) => {
                self.flush_one(handler, slot);
                let Some(reader) = self.readers.get_mut(slot) else {
                    return;
                };
                reader.start_websocket();
                self.writers.get(slot).websocket_side = Some(sender);
                handler.on_websocket_started(slot, &mut self.writers);
            }
            NextAction::StartTls => {
                self.flush_one(handler, slot);
                let Some(reader) = self.readers.get_mut(slot) else {
                    return;
                };
                match handler.create_tls(slot) {
                    Ok(tls) => {
                        reader.start_tls(tls);
                        // The client sends the first TLS message.
                        self.writers.mark_dirty(slot);
                    }
                    Err(_) => self.remove(handler, slot),
                }
            }
        }
    }

    fn flush(&mut self, handler: &mut impl Handler) {
        while let Some(slot) = self.writers.next_dirty() {
            self.flush_one(handler, slot);
        }
    }

    fn flush_one(&mut self, handler: &mut impl Handler, slot: usize) {
        let Some(reader) = self.readers.get_mut(slot) else {
            return;
        };
        if !reader.connected || self.writers.get(slot).is_blocked {
            return;
        }
        let flushed = self
            .writers
            .flush(slot, &mut reader.socket, reader.tls.as_mut(), &mut self.output);
        let writer = self.writers.get(slot);
        if flushed.is_err() || (writer.close_after_flush && !writer.is_blocked) {
            return self.remove(handler, slot);
        }
        if writer.is_blocked {
            let interest = Interest::READABLE | Interest::WRITABLE;
            let registry = self.poll.registry();
            if registry.reregister(&mut reader.socket, Token(slot), interest).is_err() {
                self.remove(handler, slot);
            }
        }
    }

    fn remove(&mut self, handler: &mut impl Handler, slot: usize) {
        // Dropping the socket also deregisters it.
        self.readers.remove(slot);
        self.writers.reset(slot);
        handler.on_closed(slot, &mut self.writers);
    }

    /// Returns a listener's local address.
    pub fn address(&self, listener: usize) -> io::Result<SocketAddr> {
        self.listeners[listener].local_addr()
    }
}
