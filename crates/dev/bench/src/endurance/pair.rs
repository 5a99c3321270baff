//! Two clients with a blocking interface, so that a visit can be written as a script.

use crate::client::{Fleet, Goal, Resumption, SessionHandler, Sessions, Target};
use crate::scan;
use crate::scenario::ensure_no_failure;
use crate::scram::client::KeyCache;
use crate::wire::{EventLoop, Writers};
use anyhow::{Context as _, bail, ensure};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long the server may take to respond.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One of the two clients. Its value is the session number.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Host = 0,
    Guest = 1,
}

/// Both clients stay responsive while one of them waits. Every wait fails if either gets an error or is disconnected.
pub(super) struct Pair<'a> {
    event_loop: EventLoop,
    fleet: Fleet<'a, Inboxes>,
}

#[derive(Default)]
struct Inboxes {
    is_online: [bool; 2],
    /// The stanzas that no wait has consumed.
    stanzas: [Vec<Vec<u8>>; 2],
    first_error: Option<String>,
}

impl<'a> Pair<'a> {
    /// Creates disconnected clients for the sessions 0 and 1 of `target`.
    pub(super) fn new(target: &'a Target, keys: &'a mut KeyCache) -> anyhow::Result<Self> {
        Ok(Self {
            event_loop: EventLoop::new()?,
            fleet: Fleet::new(target, keys, 2, 1, Inboxes::default())?,
        })
    }

    /// Logs in with stream management, and sends initial presence. Forgets what an earlier session has received.
    pub(super) fn log_in(&mut self, role: Role, node: SocketAddr) -> anyhow::Result<()> {
        let session = role as usize;
        self.fleet.handler.stanzas[session].clear();
        self.fleet
            .connect_to(&mut self.event_loop, session, Goal::Managed, node)?;
        self.wait_until_online(role, true)
            .with_context(|| format!("{role:?} failed to log in"))?;
        self.send(role, "<presence/>");
        Ok(())
    }

    pub(super) fn log_out(&mut self, role: Role) -> anyhow::Result<()> {
        self.fleet.run_action(&mut self.event_loop, |_, sessions, out| {
            sessions.close(role as usize, out);
        });
        self.wait_until_online(role, false)
            .with_context(|| format!("{role:?} failed to log out"))
    }

    /// Drops the connection without closing the stream.
    pub(super) fn disconnect(&mut self, role: Role) -> anyhow::Result<Resumption> {
        let mut resumption = None;
        self.fleet.run_action(&mut self.event_loop, |_, sessions, out| {
            resumption = sessions.disconnect(role as usize, out);
        });
        let resumption = resumption.context("the server has not enabled resumption")?;
        self.wait_until_online(role, false)?;
        Ok(resumption)
    }

    /// Tries to resume a stream, and returns whether the server still knew it.
    pub(super) fn resume(&mut self, role: Role, resumption: Resumption, node: SocketAddr) -> anyhow::Result<bool> {
        self.fleet
            .resume(&mut self.event_loop, role as usize, resumption, node)?;
        let result = self.wait_until_online(role, true);
        let failures = std::mem::take(&mut self.fleet.failures);
        if failures.count == 1 && failures.first.is_some_and(|reason| reason.contains("<failed")) {
            return Ok(false);
        }
        result.with_context(|| format!("{role:?} failed to resume"))?;
        Ok(true)
    }

    pub(super) fn send(&mut self, role: Role, stanza: &str) {
        self.fleet.run_action(&mut self.event_loop, |_, sessions, out| {
            sessions.send_text(role as usize, stanza, out);
        });
    }

    /// Sends an IQ request and returns its result.
    pub(super) fn request(&mut self, role: Role, iq: &str) -> anyhow::Result<Vec<u8>> {
        let id = scan::attribute(iq.as_bytes(), b"id");
        self.send(role, iq);
        self.receive(role, &format!("the result of {iq}"), |stanza| {
            stanza.starts_with(b"<iq") && scan::attribute(stanza, b"id") == id
        })
    }

    /// Waits for a stanza that `matches`, which may have arrived already, and consumes it.
    pub(super) fn receive(
        &mut self,
        role: Role,
        what: &str,
        matches: impl Fn(&[u8]) -> bool,
    ) -> anyhow::Result<Vec<u8>> {
        let result = self.wait_for(|inboxes| {
            let stanzas = &mut inboxes.stanzas[role as usize];
            let index = stanzas.iter().position(|stanza| matches(stanza))?;
            Some(stanzas.remove(index))
        });
        result.with_context(|| format!("{role:?} did not receive {what}"))
    }

    /// Keeps the clients responsive for `duration`.
    pub(super) fn idle(&mut self, duration: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + duration;
        while Instant::now() < deadline {
            self.step()?;
        }
        Ok(())
    }

    fn wait_until_online(&mut self, role: Role, is_online: bool) -> anyhow::Result<()> {
        self.wait_for(|inboxes| (inboxes.is_online[role as usize] == is_online).then_some(()))
    }

    fn wait_for<T>(&mut self, poll: impl Fn(&mut Inboxes) -> Option<T>) -> anyhow::Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(value) = poll(&mut self.fleet.handler) {
                return Ok(value);
            }
            ensure!(Instant::now() < deadline, "timed out");
            self.step()?;
        }
    }

    fn step(&mut self) -> anyhow::Result<()> {
        self.event_loop.run_once(&mut self.fleet, Some(POLL_INTERVAL))?;
        if let Some(error) = &self.fleet.handler.first_error {
            bail!("the server sent {error}");
        }
        ensure_no_failure(&self.fleet.failures)
    }
}

impl SessionHandler for Inboxes {
    fn on_ready(&mut self, session: usize, _sessions: &mut Sessions, _out: &mut Writers) {
        self.is_online[session] = true;
    }

    fn on_stanza(&mut self, session: usize, stanza: &[u8], sessions: &mut Sessions, out: &mut Writers) {
        // A client that resumes can get the response to a request that the server made for its hibernating session.
        if stanza.starts_with(b"<iq") && scan::attribute(stanza, b"id").is_some_and(|id| id.starts_with(b"sleep-")) {
            return;
        }
        if scan::attribute(stanza, b"type") == Some(b"error") {
            self.first_error
                .get_or_insert_with(|| String::from_utf8_lossy(stanza).into_owned());
        } else if stanza.starts_with(b"<iq") {
            sessions.respond(session, stanza, out);
        }
        self.stanzas[session].push(stanza.to_vec());
    }

    fn on_closed(&mut self, session: usize, _was_ready: bool) {
        self.is_online[session] = false;
    }
}
