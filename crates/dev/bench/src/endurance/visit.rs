//! A *visit* creates short-lived state under keys that are never used again, so that a leak per key adds up.
//!
//! 1. A host and a guest log in with a new resource, and the guest enables push with a new token.
//! 2. The host creates a temporary room, which both join under new nicknames.
//! 3. The host uploads a file and downloads it.
//! 4. The guest loses its connection, and its session hibernates. The host sends it a message, and one to the room.
//! 5. The guest comes back in one of several ways (see [`Return`]), and must receive both messages.
//! 6. The host destroys the room, or it ends when both have logged out.

use super::pair::{Pair, Role};
use crate::client::{Accounts, Resumption, Security, Target};
use crate::hearth::{self, DOMAIN};
use crate::scan;
use crate::scenario::files::http;
use crate::scenario::files::slot::{self, Slot};
use crate::scram::client::KeyCache;
use anyhow::{Context as _, ensure};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The server's `sm.hibernation_secs`.
pub(super) const HIBERNATION: Duration = Duration::from_secs(5);
/// How long a guest stays away if its session is not meant to expire.
const ABSENCE: Duration = Duration::from_millis(300);
const FILE_BYTES: u64 = 8_000;
const DIRECT_TEXT: &str = "Are you still there?";
const ROOM_TEXT: &str = "I have uploaded the file.";

/// How a guest comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Return {
    Resumed,
    ResumedElsewhere,
    /// A new session replaces the hibernating one.
    Replaced,
    /// A new session starts after the hibernating one has expired.
    Expired,
}

impl Return {
    pub(super) const ALL: [Self; 4] = [Self::Resumed, Self::ResumedElsewhere, Self::Replaced, Self::Expired];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Resumed => "resumed in place",
            Self::ResumedElsewhere => "resumed elsewhere",
            Self::Replaced => "replaced",
            Self::Expired => "expired",
        }
    }
}

/// Returns the names of the two accounts that make the visits of one `lane`.
pub(super) fn accounts(lane: usize) -> Accounts {
    Accounts {
        user: format!("visitor{lane}-{{n}}"),
        ..Accounts::default()
    }
}

/// One visit. Those of the same lane must not overlap.
pub(super) struct Visit {
    /// Unique within the run. It selects the nodes and the variant.
    number: usize,
    target: Target,
    room: String,
}

impl Visit {
    pub(super) fn new(number: usize, lane: usize, nodes: &[SocketAddr]) -> Self {
        let mut target = hearth::target(nodes.to_vec(), Security::Plain);
        target.accounts = Accounts {
            resource: format!("phone{number}"),
            ..accounts(lane)
        };
        Self {
            number,
            target,
            room: format!("visit{number}@conference.{DOMAIN}"),
        }
    }

    /// Runs the visit, and returns how the guest came back.
    ///
    /// # Errors
    ///
    /// Fails if a client gets an error, is disconnected or misses a message.
    pub(super) fn run(&self, keys: &mut KeyCache) -> anyhow::Result<Return> {
        let mut pair = Pair::new(&self.target, keys)?;
        self.meet(&mut pair)?;
        upload(&mut pair)?;

        let disconnected_at = Instant::now();
        let resumption = pair.disconnect(Role::Guest)?;
        pair.idle(ABSENCE)?;
        pair.send(Role::Host, &self.message("chat", &self.jid(Role::Guest), DIRECT_TEXT));
        pair.send(Role::Host, &self.message("groupchat", &self.room, ROOM_TEXT));
        self.receive_message(&mut pair, Role::Host, ROOM_TEXT)?;

        let outcome = self.come_back(&mut pair, resumption, disconnected_at)?;
        self.receive_message(&mut pair, Role::Guest, DIRECT_TEXT)?;
        self.receive_message(&mut pair, Role::Guest, ROOM_TEXT)?;

        if self.round().is_multiple_of(2) {
            pair.request(Role::Host, &self.owner_request("destroy", "<destroy/>"))?;
        }
        pair.log_out(Role::Guest)?;
        pair.log_out(Role::Host)?;
        Ok(outcome)
    }

    fn meet(&self, pair: &mut Pair<'_>) -> anyhow::Result<()> {
        pair.log_in(Role::Host, self.node(0))?;
        pair.log_in(Role::Guest, self.node(1))?;
        let push = format!(
            "<iq type='set' id='push'><enable xmlns='urn:xmpp:push:0' jid='{DOMAIN}' node='token{}'/></iq>",
            self.number
        );
        pair.request(Role::Guest, &push)?;

        // Writing first makes the host a correspondent, whose messages are not limited as a stranger's are.
        pair.send(Role::Guest, &self.message("chat", &self.jid(Role::Host), "Hello"));
        self.receive_message(pair, Role::Host, "Hello")?;

        self.join(pair, Role::Host)?;
        // XEP-0045 §10.1.2: an empty form accepts the default configuration.
        let unlock = self.owner_request("unlock", "<x xmlns='jabber:x:data' type='submit'/>");
        pair.request(Role::Host, &unlock)?;
        self.join(pair, Role::Guest)
    }

    fn come_back(&self, pair: &mut Pair<'_>, resumption: Resumption, since: Instant) -> anyhow::Result<Return> {
        let mut outcome = Return::ALL[self.number % Return::ALL.len()];
        match outcome {
            Return::Resumed | Return::ResumedElsewhere => {
                let node = self.node(if outcome == Return::Resumed { 1 } else { 2 });
                if pair.resume(Role::Guest, resumption, node)? {
                    return Ok(outcome);
                }
                // On an overloaded machine, the guest can be too late.
                ensure!(
                    since.elapsed() >= HIBERNATION,
                    "the server refused to resume a session that had not expired"
                );
                outcome = Return::Expired;
            }
            Return::Replaced => {}
            Return::Expired => {
                let occupant = self.occupant(Role::Guest);
                pair.receive(Role::Host, "the departure of the expired guest", |stanza| {
                    scan::attribute(stanza, b"from") == Some(occupant.as_bytes())
                        && scan::attribute(stanza, b"type") == Some(b"unavailable")
                })?;
                ensure!(since.elapsed() >= HIBERNATION, "the guest's session expired early");
            }
        }

        pair.log_in(Role::Guest, self.node(1 + self.round()))?;
        self.join(pair, Role::Guest)?;
        Ok(outcome)
    }

    /// Joins the room and asks for its history.
    fn join(&self, pair: &mut Pair<'_>, role: Role) -> anyhow::Result<()> {
        let occupant = self.occupant(role);
        pair.send(
            role,
            &format!("<presence to='{occupant}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"),
        );
        // The subject completes a join (XEP-0045 §7.2.15).
        pair.receive(role, "the room's subject", |stanza| {
            scan::element(stanza, b"subject").is_some()
        })
        .map(drop)
    }

    fn receive_message(&self, pair: &mut Pair<'_>, role: Role, text: &str) -> anyhow::Result<()> {
        let body = self.body(text);
        pair.receive(role, &format!("{body:?}"), |stanza| {
            scan::text(stanza, b"body") == Some(body.as_bytes())
        })
        .map(drop)
    }

    fn message(&self, kind: &str, to: &str, text: &str) -> String {
        format!(
            "<message type='{kind}' to='{to}' id='{kind}{}'><body>{}</body></message>",
            self.number,
            self.body(text)
        )
    }

    fn body(&self, text: &str) -> String {
        format!("{text} ({})", self.number)
    }

    fn owner_request(&self, id: &str, payload: &str) -> String {
        format!(
            "<iq type='set' id='{id}' to='{}'><query xmlns='http://jabber.org/protocol/muc#owner'>{payload}\
             </query></iq>",
            self.room
        )
    }

    fn jid(&self, role: Role) -> String {
        self.target.bare_jid(role as usize)
    }

    fn occupant(&self, role: Role) -> String {
        format!("{}/{role:?}{}", self.room, self.number)
    }

    /// Returns the node at `offset` from the host's.
    fn node(&self, offset: usize) -> SocketAddr {
        self.target.address(self.number + offset)
    }

    /// Returns the number of earlier visits that were meant to end in the same way.
    fn round(&self) -> usize {
        self.number / Return::ALL.len()
    }
}

fn upload(pair: &mut Pair<'_>) -> anyhow::Result<()> {
    let result = pair.request(Role::Host, &slot::request_iq("slot", DOMAIN, FILE_BYTES))?;
    let slot = Slot::parse(&result).context("invalid upload slot")?;
    http::put(&slot.put, FILE_BYTES).context("the upload failed")?;
    let received = http::get(&slot.get).context("the download failed")?;
    ensure!(
        received == FILE_BYTES,
        "uploaded {FILE_BYTES} bytes, but downloaded {received}"
    );
    Ok(())
}
