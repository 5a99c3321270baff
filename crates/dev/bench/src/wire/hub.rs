//! The event loop.

use super::frames::Sender;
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
const EVENTS: usize = 1024;
/// First token of the listeners; lower ones are connections.
const LISTENERS: usize = usize::MAX / 2;
const OTHER_SOURCES: usize = usize::MAX - 16;

/// Next action on a connection after a stanza.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Handle the next stanza.
    Continue,
    /// Write the pending data, then start TLS.
    Secure,
    /// Write the pending data, then use WebSocket frames in both directions. This side is the given one.
    Frames(Sender),
    /// Write the pending data, then close the connection.
    Close,
}

/// Handler for the events of a [`Hub`].
pub trait Handler {
    /// A connection is established: accepted by the listener with this number, or opened by [`Hub::connect`] (then
    /// `listener` is `None`).
    fn connected(&mut self, slot: usize, listener: Option<usize>, out: &mut Writers) -> Next;

    /// Creates the TLS state of a connection after [`Next::Secure`].
    fn tls(&mut self, slot: usize) -> Result<Tls, rustls::Error>;

    /// The TLS handshake is complete.
    fn secured(&mut self, slot: usize, out: &mut Writers);

    /// From now on the connection uses frames, after [`Next::Frames`].
    fn framed(&mut self, _slot: usize, _out: &mut Writers) {}

    /// A stanza, a stream header, another element, or whitespace.
    fn item(&mut self, slot: usize, item: &[u8], out: &mut Writers) -> Next;

    /// The connection is closed; its slot will be reused.
    fn closed(&mut self, slot: usize, out: &mut Writers);

    /// An event source other than a connection is ready; `number` is that of [`Hub::watch`].
    fn woken(&mut self, _number: usize, _out: &mut Writers) {}
}

/// All connections of a thread.
pub struct Hub {
    poll: Poll,
    events: Option<Events>,
    listeners: Vec<TcpListener>,
    readers: Slab<Reader>,
    writers: Writers,
    input: Vec<u8>,
    output: Scratch,
}

impl Hub {
    /// Creates a hub without connections.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            poll: Poll::new()?,
            events: Some(Events::with_capacity(EVENTS)),
            listeners: Vec::new(),
            readers: Slab::new(),
            writers: Writers::default(),
            input: vec![0; INPUT_LENGTH],
            output: Scratch::default(),
        })
    }

    /// Accepts connections at `listener`; returns its number.
    pub fn listen(&mut self, mut listener: TcpListener) -> io::Result<usize> {
        let number = self.listeners.len();
        let token = Token(LISTENERS + number);
        self.poll
            .registry()
            .register(&mut listener, token, Interest::READABLE)?;
        self.listeners.push(listener);
        Ok(number)
    }

    /// Also waits for `source` to become readable; `number` must be below 16.
    pub fn watch(&mut self, source: &mut impl Source, number: usize) -> io::Result<()> {
        let token = Token(OTHER_SOURCES + number);
        self.poll.registry().register(source, token, Interest::READABLE)
    }

    /// Creates a handle that wakes the hub from another thread.
    pub fn waker(&self, number: usize) -> io::Result<Waker> {
        Waker::new(self.poll.registry(), Token(OTHER_SOURCES + number))
    }

    /// Adds a socket that is still connecting; returns its slot.
    pub fn connect(&mut self, mut socket: TcpStream) -> io::Result<usize> {
        let entry = self.readers.vacant_entry();
        let slot = entry.key();
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut socket, Token(slot), interest)?;
        entry.insert(Reader::new(socket, None, false));
        self.writers.open(slot);
        Ok(slot)
    }

    /// Write buffers, for data that is not an answer to a stanza.
    pub fn writers(&mut self) -> &mut Writers {
        &mut self.writers
    }

    /// Number of connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.readers.len()
    }

    /// Waits for events (at most `timeout`), handles them and writes the answers.
    pub fn round(&mut self, handler: &mut impl Handler, timeout: Option<Duration>) -> io::Result<()> {
        self.flush(handler);
        let mut events = self.events.take().expect("rounds are not nested");
        let polled = self.poll.poll(&mut events, timeout);
        for event in &events {
            match event.token().0 {
                slot if slot < LISTENERS => {
                    if event.is_writable() {
                        self.writable(handler, slot);
                    }
                    if event.is_readable() {
                        self.readable(handler, slot);
                    }
                }
                token if token < OTHER_SOURCES => self.accept(handler, token - LISTENERS),
                token => handler.woken(token - OTHER_SOURCES, &mut self.writers),
            }
        }
        self.events = Some(events);
        self.flush(handler);
        match polled {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            polled => polled,
        }
    }

    fn accept(&mut self, handler: &mut impl Handler, listener: usize) {
        // An error means that no connection is waiting, or that a client has gone. The next event continues here.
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
            let next = handler.connected(slot, Some(listener), &mut self.writers);
            self.apply_next(handler, slot, next);
        }
    }

    fn writable(&mut self, handler: &mut impl Handler, slot: usize) {
        let Some(reader) = self.readers.get_mut(slot) else {
            return;
        };
        if reader.connected {
            // Every event reports a writable socket; it matters only if the last write was incomplete.
            if self.writers.get(slot).is_blocked {
                self.writers.get(slot).is_blocked = false;
                self.writers.mark_dirty(slot);
            }
            return;
        }
        if matches!(reader.socket.take_error(), Ok(None)) && reader.socket.peer_addr().is_ok() {
            reader.connected = true;
            let next = handler.connected(slot, None, &mut self.writers);
            self.apply_next(handler, slot, next);
        } else {
            self.remove(handler, slot);
        }
    }

    /// Reads all available data.
    fn readable(&mut self, handler: &mut impl Handler, slot: usize) {
        loop {
            let Some(reader) = self.readers.get_mut(slot) else {
                return;
            };
            let writers = &mut self.writers;
            self.output.clear();
            let read = reader.read(&mut self.input, &mut self.output, |item| {
                handler.item(slot, item, writers)
            });
            let Ok((read, next)) = read else {
                return self.remove(handler, slot);
            };
            self.after_handshake(handler, slot);
            self.apply_next(handler, slot, next);
            match read {
                ReadOutcome::Nothing | ReadOutcome::All => return,
                ReadOutcome::Some => {}
                ReadOutcome::End => return self.remove(handler, slot),
            }
        }
    }

    /// Sends TLS handshake messages, and reports the end of the handshake.
    fn after_handshake(&mut self, handler: &mut impl Handler, slot: usize) {
        if !self.output.as_slice().is_empty() {
            let writer = self.writers.get(slot);
            writer.unsent.extend_from_slice(self.output.as_slice());
            self.writers.mark_dirty(slot);
        }
        let reader = &mut self.readers[slot];
        if reader.secured || reader.tls.as_ref().is_none_or(Tls::is_handshaking) {
            return;
        }
        reader.secured = true;
        handler.secured(slot, &mut self.writers);
    }

    fn apply_next(&mut self, handler: &mut impl Handler, slot: usize, next: Next) {
        match next {
            Next::Continue => {}
            Next::Close => self.writers.close(slot),
            Next::Frames(sender) => {
                self.flush_one(handler, slot);
                let Some(reader) = self.readers.get_mut(slot) else {
                    return;
                };
                reader.start_frames();
                self.writers.get(slot).frames = Some(sender);
                handler.framed(slot, &mut self.writers);
            }
            Next::Secure => {
                self.flush_one(handler, slot);
                let Some(reader) = self.readers.get_mut(slot) else {
                    return;
                };
                match handler.tls(slot) {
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
        if flushed.is_err() || (writer.closes && !writer.is_blocked) {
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
        // Dropping the socket also removes it from the poll.
        self.readers.remove(slot);
        self.writers.reset(slot);
        handler.closed(slot, &mut self.writers);
    }

    /// The address of a listener.
    pub fn address(&self, listener: usize) -> io::Result<SocketAddr> {
        self.listeners[listener].local_addr()
    }
}
