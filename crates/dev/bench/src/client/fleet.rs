//! Drives all client sessions in a scenario: logs them in, responds to server requests and dispatches their events.
//!
//! Each session negotiates up to a `Goal`, the stage of the login at which it counts as ready. Scenarios identify a
//! session by its `account` index, while the event loop (`EventLoop`) identifies it by its connection's `slot`.

use super::dial::Connector;
use super::session::{Goal, Resumption, Session, Step};
use super::sessions::Sessions;
use super::target::Target;
use super::tls;
use crate::histogram::Histogram;
use crate::scram::client::KeyCache;
use crate::wire::tls::Tls;
use crate::wire::{EventLoop, Handler, NextAction, Side, Writers};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// Callbacks through which a scenario receives session events.
pub trait SessionHandler {
    /// Called when a session reaches its goal.
    fn on_ready(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers);

    /// Called for each stanza that `account` receives once it is ready. By default, this answers IQ requests with an
    /// empty result and calls the method for the stanza's kind.
    fn on_stanza(&mut self, account: usize, stanza: &[u8], sessions: &mut Sessions, out: &mut Writers) {
        match stanza.get(1) {
            Some(b'm') => self.on_message(account, stanza, sessions, out),
            Some(b'p') => self.on_presence(account, stanza),
            _ => {
                sessions.respond(account, stanza, out);
                self.on_iq(account, stanza);
            }
        }
    }

    /// Called for each message that `account` receives.
    fn on_message(&mut self, _account: usize, _stanza: &[u8], _sessions: &mut Sessions, _out: &mut Writers) {}

    /// Called when the server acks stanzas sent by `account`.
    fn on_ack(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    /// Called when a session closes. `was_ready` is true if the session had reached its goal.
    fn on_closed(&mut self, account: usize, was_ready: bool);

    /// Called for each presence stanza that `account` receives.
    fn on_presence(&mut self, _account: usize, _stanza: &[u8]) {}

    /// Called for each IQ request or response that `account` receives.
    fn on_iq(&mut self, _account: usize, _stanza: &[u8]) {}

    /// Called when the scenario's timer fires.
    fn on_tick(&mut self, _sessions: &mut Sessions, _out: &mut Writers) {}
}

/// Summary of session failures.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    /// Number of failed sessions.
    pub count: usize,
    /// Error message from the first failure.
    pub first: Option<String>,
}

impl Failures {
    fn add(&mut self, reason: String) {
        self.count += 1;
        self.first.get_or_insert(reason);
    }
}

/// The set of client sessions that a scenario runs on.
pub struct Fleet<'a, T> {
    target: &'a Target,
    keys: &'a mut KeyCache,
    tls: Arc<ClientConfig>,
    server_name: ServerName<'static>,
    connector: Connector,
    sessions: Sessions,
    /// The scenario's event handler.
    pub handler: T,
    /// Resource binding latencies.
    pub bind_latencies: Histogram,
    /// Number of sessions that have reached their goal.
    pub ready_count: usize,
    /// Number of closed sessions, including failed ones.
    pub closed_count: usize,
    /// Failures so far.
    pub failures: Failures,
}

impl<'a, T: SessionHandler> Fleet<'a, T> {
    /// Creates a fleet for accounts `0..accounts`, all initially disconnected.
    pub fn new(
        target: &'a Target,
        keys: &'a mut KeyCache,
        accounts: usize,
        ack_interval: u32,
        handler: T,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            tls: tls::config(target.security)?,
            server_name: ServerName::try_from(target.domain.clone())?,
            connector: Connector::default(),
            sessions: Sessions::new(accounts, ack_interval),
            target,
            keys,
            handler,
            bind_latencies: Histogram::default(),
            ready_count: 0,
            closed_count: 0,
            failures: Failures::default(),
        })
    }

    /// Opens a connection for `account` and starts negotiating toward `goal`.
    pub fn connect(&mut self, event_loop: &mut EventLoop, account: usize, goal: Goal) -> io::Result<()> {
        self.connect_to(event_loop, account, goal, self.target.address(account))
    }

    /// Like [`Self::connect`], but to `address` instead of the one that the target assigns.
    pub fn connect_to(
        &mut self,
        event_loop: &mut EventLoop,
        account: usize,
        goal: Goal,
        address: SocketAddr,
    ) -> io::Result<()> {
        self.open(event_loop, Session::new(account, goal), address)
    }

    /// Connects to `address` and resumes a stream that [`Sessions::disconnect`] has interrupted. A refusal counts as a
    /// failure.
    pub fn resume(
        &mut self,
        event_loop: &mut EventLoop,
        account: usize,
        resumption: Resumption,
        address: SocketAddr,
    ) -> io::Result<()> {
        let mut session = Session::new(account, Goal::Managed);
        session.resumption = Some(resumption);
        self.open(event_loop, session, address)
    }

    fn open(&mut self, event_loop: &mut EventLoop, session: Session, address: SocketAddr) -> io::Result<()> {
        let slot = event_loop.connect(self.connector.connect(self.target, address)?)?;
        self.sessions.insert(slot, session);
        Ok(())
    }

    /// Runs `action` with access to the sessions from outside an event callback.
    pub fn run_action(&mut self, event_loop: &mut EventLoop, action: impl FnOnce(&mut T, &mut Sessions, &mut Writers)) {
        action(&mut self.handler, &mut self.sessions, event_loop.writers());
    }

    fn log_in(&mut self, slot: usize, item: &[u8], out: &mut Writers) -> NextAction {
        let Some(session) = self.sessions.get(slot) else {
            return NextAction::Close;
        };
        let step = session.handle_item(item, self.target, self.keys, out.outbox(slot));
        if let Some(latency) = session.bind_latency.take() {
            self.bind_latencies.record_time(latency);
        }
        if item.starts_with(b"<enabled") {
            // A session that is not ready yet has just sent its presence and roster request.
            self.sessions.enable_acks(slot, if step == Step::Ready { 0 } else { 2 });
        } else if item.starts_with(b"<resumed") {
            self.sessions.resume_acks(slot, item);
        }
        self.handle_step(slot, step, out)
    }

    fn handle_step(&mut self, slot: usize, step: Step, out: &mut Writers) -> NextAction {
        match step {
            Step::Wait => NextAction::Continue,
            Step::StartTls => NextAction::StartTls,
            Step::StartWebSocket => NextAction::StartWebSocket(Side::Client),
            Step::Failed(reason) => {
                self.failures.add(reason);
                if let Some(session) = self.sessions.remove(slot) {
                    self.closed_count += 1;
                    self.handler.on_closed(session.account, false);
                }
                NextAction::Close
            }
            Step::Ready => {
                self.ready_count += 1;
                if let Some(session) = self.sessions.get(slot) {
                    let account = session.account;
                    self.handler.on_ready(account, &mut self.sessions, out);
                }
                NextAction::Continue
            }
        }
    }
}

impl<T: SessionHandler> Handler for Fleet<'_, T> {
    fn on_connected(&mut self, slot: usize, _listener: Option<usize>, out: &mut Writers) -> NextAction {
        let Some(session) = self.sessions.get(slot) else {
            return NextAction::Close;
        };
        let step = session.on_connected(self.target, out.outbox(slot));
        self.handle_step(slot, step, out)
    }

    fn create_tls(&mut self, _slot: usize) -> Result<Tls, rustls::Error> {
        Tls::client(&self.tls, self.server_name.clone())
    }

    fn on_tls_established(&mut self, slot: usize, out: &mut Writers) {
        if let Some(session) = self.sessions.get(slot) {
            session.on_tls_established(self.target, out.outbox(slot));
        }
    }

    fn on_websocket_started(&mut self, slot: usize, out: &mut Writers) {
        if let Some(session) = self.sessions.get(slot) {
            session.open_stream(self.target, out.outbox(slot));
        }
    }

    fn on_item(&mut self, slot: usize, item: &[u8], out: &mut Writers) -> NextAction {
        if item.starts_with(b"</") || item.starts_with(b"<close") {
            return NextAction::Close;
        }
        let acknowledged = self.sessions.track_incoming(slot, item, out);
        let Some(session) = self.sessions.get(slot) else {
            return NextAction::Close;
        };
        let account = session.account;
        if !session.is_ready() {
            // Contacts' presence arrives before the response that completes the login.
            if item.starts_with(b"<presence") {
                self.handler.on_presence(account, item);
            }
            return self.log_in(slot, item, out);
        }
        // The first letter of the element name distinguishes `message`, `presence`, `iq` and `stream:error`.
        match item.get(1) {
            _ if acknowledged => self.handler.on_ack(account, &mut self.sessions, out),
            Some(b'm' | b'p' | b'i') => self.handler.on_stanza(account, item, &mut self.sessions, out),
            Some(b's') => self.failures.add(format!(
                "account {account} got an error from the server: {}",
                String::from_utf8_lossy(item)
            )),
            _ => {}
        }
        NextAction::Continue
    }

    fn on_closed(&mut self, slot: usize, _out: &mut Writers) {
        let Some(session) = self.sessions.remove(slot) else {
            return;
        };
        if !session.is_closing {
            let stage = session.stage_name();
            self.failures.add(format!("closed by the server in stage {stage}"));
        }
        self.closed_count += 1;
        self.handler.on_closed(session.account, session.is_ready());
    }

    fn on_wake(&mut self, _source_id: usize, out: &mut Writers) {
        self.handler.on_tick(&mut self.sessions, out);
    }
}
