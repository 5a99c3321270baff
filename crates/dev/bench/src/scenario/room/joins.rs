//! Creates the rooms and drives joins and leaves.

use super::Room;
use super::conversation::Conversation;
use crate::client::{Fleet, Sessions, Target};
use crate::histogram::Histogram;
use crate::report::RoomTimes;
use crate::scan;
use crate::scenario::chat::RunId;
use crate::scenario::{SETUP_CONCURRENCY, TIMEOUT};
use crate::wire::{EventLoop, Writers};
use anyhow::bail;
use std::time::{Duration, Instant};

/// IQ ID of the configuration request that unlocks a room.
const UNLOCK_ID: &str = "open-room";
/// Number of leave and rejoin cycles to time.
const REJOIN_CYCLES: usize = 20;

/// Tracks which joins, leaves and unlock requests the rooms have confirmed.
#[derive(Debug)]
pub(super) struct JoinTracker {
    /// Each account's `room@service/nick` JID.
    occupant_jids: Vec<String>,
    /// Per account, whether its last presence is still unconfirmed.
    is_waiting: Vec<bool>,
    confirmed_presences: usize,
    unlocked_rooms: usize,
    error: Option<String>,
}

/// Has each room's first occupant create and unlock it, then joins the remaining occupants in batches.
pub(super) fn fill(
    event_loop: &mut EventLoop,
    fleet: &mut Fleet<'_, Conversation>,
    options: &Room,
) -> anyhow::Result<()> {
    let is_owner = |account: &usize| account.is_multiple_of(options.occupants);
    let (owners, others): (Vec<usize>, Vec<usize>) = (0..options.accounts()).partition(is_owner);
    join_all(event_loop, fleet, &owners)?;
    fleet.run_action(event_loop, |conversation, sessions, out| {
        for owner in &owners {
            conversation.joins.unlock(*owner, options.hidden, sessions, out);
        }
    });
    wait_until(event_loop, fleet, |tracker| tracker.unlocked_rooms, owners.len())?;
    join_all(event_loop, fleet, &others)
}

fn join_all(event_loop: &mut EventLoop, fleet: &mut Fleet<'_, Conversation>, accounts: &[usize]) -> anyhow::Result<()> {
    for batch in accounts.chunks(SETUP_CONCURRENCY) {
        let expected = fleet.handler.joins.confirmed_presences + batch.len();
        fleet.run_action(event_loop, |conversation, sessions, out| {
            for account in batch {
                conversation.joins.join(*account, sessions, out);
            }
        });
        wait_until(event_loop, fleet, |tracker| tracker.confirmed_presences, expected)?;
    }
    Ok(())
}

/// Has the last occupant repeatedly leave and rejoin, and records the latencies in `times`.
pub(super) fn measure_rejoins(
    event_loop: &mut EventLoop,
    fleet: &mut Fleet<'_, Conversation>,
    options: &Room,
    times: &mut RoomTimes,
) -> anyhow::Result<()> {
    let account = options.accounts() - 1;
    for _ in 0..REJOIN_CYCLES {
        time_presence(event_loop, fleet, account, JoinTracker::leave, &mut times.leaves)?;
        time_presence(event_loop, fleet, account, JoinTracker::join, &mut times.joins)?;
    }
    Ok(())
}

/// Sends presence and records how long the room takes to confirm it.
fn time_presence(
    event_loop: &mut EventLoop,
    fleet: &mut Fleet<'_, Conversation>,
    account: usize,
    send: fn(&mut JoinTracker, usize, &mut Sessions, &mut Writers),
    latency: &mut Histogram,
) -> anyhow::Result<()> {
    let started = Instant::now();
    let expected = fleet.handler.joins.confirmed_presences + 1;
    fleet.run_action(event_loop, |conversation, sessions, out| {
        send(&mut conversation.joins, account, sessions, out);
    });
    wait_until(event_loop, fleet, |tracker| tracker.confirmed_presences, expected)?;
    latency.record_time(started.elapsed());
    Ok(())
}

/// Drives the event loop until `count` reaches `expected`.
fn wait_until(
    event_loop: &mut EventLoop,
    fleet: &mut Fleet<'_, Conversation>,
    count: impl Fn(&JoinTracker) -> usize,
    expected: usize,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while count(&fleet.handler.joins) < expected {
        event_loop.run_once(fleet, Some(Duration::from_millis(100)))?;
        if let Some(error) = &fleet.handler.joins.error {
            bail!("server rejected a room request: {error}");
        }
        if Instant::now() > deadline {
            let confirmed = fleet.handler.joins.confirmed_presences;
            bail!("timed out with only {confirmed} joins and leaves confirmed");
        }
    }
    Ok(())
}

impl JoinTracker {
    /// Creates a tracker. Room names include the run ID because rooms from an earlier run may still exist.
    pub(super) fn new(options: &Room, target: &Target, run: &RunId) -> Self {
        let occupant_jid = |account: usize| {
            let room = account / options.occupants;
            let service = &options.subdomain;
            let nickname = target.accounts.user(account);
            format!("{}-{room}@{service}.{}/{nickname}", run.name(), target.domain)
        };
        Self {
            occupant_jids: (0..options.accounts()).map(occupant_jid).collect(),
            is_waiting: vec![false; options.accounts()],
            confirmed_presences: 0,
            unlocked_rooms: 0,
            error: None,
        }
    }

    /// Returns the JID of the room that `account` joins.
    pub(super) fn room_jid(&self, account: usize) -> &str {
        let jid = self.occupant_jids[account].as_str();
        jid.split_once('/').map_or(jid, |(room, _)| room)
    }

    fn join(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        let content = "><x xmlns='http://jabber.org/protocol/muc'/></presence>";
        self.send_presence(account, content, sessions, out);
    }

    fn leave(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        self.send_presence(account, " type='unavailable'/>", sessions, out);
    }

    /// Sends presence to the account's occupant JID. `rest` is the XML that follows the `to` attribute.
    fn send_presence(&mut self, account: usize, rest: &str, sessions: &mut Sessions, out: &mut Writers) {
        self.is_waiting[account] = true;
        let presence = format!("<presence to='{}'{rest}", self.occupant_jids[account]);
        sessions.send(account, out, |outbox| outbox.extend_from_slice(presence.as_bytes()));
    }

    /// Submits a new room's configuration so that others can join (XEP-0045 §10.1.2).
    fn unlock(&self, owner: usize, hide_occupants: bool, sessions: &mut Sessions, out: &mut Writers) {
        let room = self.room_jid(owner);
        let broadcast = "<field var='muc#roomconfig_presencebroadcast'><value>moderator</value></field>";
        let broadcast = if hide_occupants { broadcast } else { "" };
        let iq = format!(
            "<iq type='set' id='{UNLOCK_ID}' to='{room}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
             <x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'>\
             <value>http://jabber.org/protocol/muc#roomconfig</value></field>{broadcast}</x></query></iq>"
        );
        sessions.send(owner, out, |outbox| outbox.extend_from_slice(iq.as_bytes()));
    }

    /// Watches for the self-presence that confirms a pending join or leave.
    pub(super) fn on_presence(&mut self, account: usize, presence: &[u8]) {
        if !self.is_waiting[account] {
            return;
        }
        if is_error(presence) {
            self.error = Some(String::from_utf8_lossy(presence).into_owned());
        } else if scan::attribute(presence, b"from") == Some(self.occupant_jids[account].as_bytes()) {
            self.is_waiting[account] = false;
            self.confirmed_presences += 1;
        }
    }

    pub(super) fn on_iq(&mut self, iq: &[u8]) {
        if scan::attribute(iq, b"id") != Some(UNLOCK_ID.as_bytes()) {
            return;
        }
        if is_error(iq) {
            self.error = Some(String::from_utf8_lossy(iq).into_owned());
        }
        self.unlocked_rooms += 1;
    }
}

fn is_error(stanza: &[u8]) -> bool {
    scan::attribute(stanza, b"type") == Some(b"error")
}
