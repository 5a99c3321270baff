//! Creates the rooms and drives joins and leaves.

use super::Room;
use super::conversation::Conversation;
use crate::client::{Fleet, Sessions, Target};
use crate::histogram::Histogram;
use crate::report::RoomTimes;
use crate::scan;
use crate::scenario::chat::Run;
use crate::scenario::{IN_FLIGHT, TIMEOUT};
use crate::wire::{Hub, Writers};
use anyhow::bail;
use std::time::{Duration, Instant};

/// IQ ID of the configuration request that unlocks a room.
const OPEN: &str = "open-room";
/// Number of leave and rejoin cycles to time.
const REPEATED_VISITS: usize = 20;

/// Tracks which joins, leaves and unlock requests the rooms have confirmed.
#[derive(Debug)]
pub(super) struct Entrance {
    /// Each account's `room@service/nick` JID.
    places: Vec<String>,
    /// Per account, whether its last presence is still unconfirmed.
    is_waiting: Vec<bool>,
    confirmed: usize,
    opened: usize,
    refusal: Option<String>,
}

/// Has each room's first occupant create and unlock it, then joins the remaining occupants in batches.
pub(super) fn fill(hub: &mut Hub, fleet: &mut Fleet<'_, Conversation>, options: &Room) -> anyhow::Result<()> {
    let is_owner = |account: &usize| account.is_multiple_of(options.occupants);
    let (owners, others): (Vec<usize>, Vec<usize>) = (0..options.accounts()).partition(is_owner);
    enter(hub, fleet, &owners)?;
    fleet.run_action(hub, |conversation, sessions, out| {
        for owner in &owners {
            conversation.entrance.open(*owner, options.hidden, sessions, out);
        }
    });
    wait_until(hub, fleet, |entrance| entrance.opened, owners.len())?;
    enter(hub, fleet, &others)
}

fn enter(hub: &mut Hub, fleet: &mut Fleet<'_, Conversation>, accounts: &[usize]) -> anyhow::Result<()> {
    for some in accounts.chunks(IN_FLIGHT) {
        let expected = fleet.traffic.entrance.confirmed + some.len();
        fleet.run_action(hub, |conversation, sessions, out| {
            for account in some {
                conversation.entrance.enter(*account, sessions, out);
            }
        });
        wait_until(hub, fleet, |entrance| entrance.confirmed, expected)?;
    }
    Ok(())
}

/// Has the last occupant repeatedly leave and rejoin, and records the latencies in `times`.
pub(super) fn repeat_visit(
    hub: &mut Hub,
    fleet: &mut Fleet<'_, Conversation>,
    options: &Room,
    times: &mut RoomTimes,
) -> anyhow::Result<()> {
    let account = options.accounts() - 1;
    for _ in 0..REPEATED_VISITS {
        time_presence(hub, fleet, account, Entrance::leave, &mut times.leaves)?;
        time_presence(hub, fleet, account, Entrance::enter, &mut times.joins)?;
    }
    Ok(())
}

/// Sends presence and records how long the room takes to confirm it.
fn time_presence(
    hub: &mut Hub,
    fleet: &mut Fleet<'_, Conversation>,
    account: usize,
    send: fn(&mut Entrance, usize, &mut Sessions, &mut Writers),
    latency: &mut Histogram,
) -> anyhow::Result<()> {
    let (began, expected) = (Instant::now(), fleet.traffic.entrance.confirmed + 1);
    fleet.run_action(hub, |conversation, sessions, out| {
        send(&mut conversation.entrance, account, sessions, out);
    });
    wait_until(hub, fleet, |entrance| entrance.confirmed, expected)?;
    latency.record_time(began.elapsed());
    Ok(())
}

/// Drives the event loop until `count` reaches `expected`.
fn wait_until(
    hub: &mut Hub,
    fleet: &mut Fleet<'_, Conversation>,
    count: impl Fn(&Entrance) -> usize,
    expected: usize,
) -> anyhow::Result<()> {
    let end = Instant::now() + TIMEOUT;
    while count(&fleet.traffic.entrance) < expected {
        hub.round(fleet, Some(Duration::from_millis(100)))?;
        if let Some(refusal) = &fleet.traffic.entrance.refusal {
            bail!("server rejected a room request: {refusal}");
        }
        if Instant::now() > end {
            let confirmed = fleet.traffic.entrance.confirmed;
            bail!("timed out with only {confirmed} joins and leaves confirmed");
        }
    }
    Ok(())
}

impl Entrance {
    /// Creates a tracker. Room names include the run ID because rooms from an earlier run may still exist.
    pub(super) fn new(options: &Room, target: &Target, run: &Run) -> Self {
        let place = |account: usize| {
            let (room, service) = (account / options.occupants, &options.subdomain);
            let nickname = target.accounts.user(account);
            format!("{}-{room}@{service}.{}/{nickname}", run.name(), target.domain)
        };
        Self {
            places: (0..options.accounts()).map(place).collect(),
            is_waiting: vec![false; options.accounts()],
            confirmed: 0,
            opened: 0,
            refusal: None,
        }
    }

    /// Returns the JID of the room that `account` joins.
    pub(super) fn room_of(&self, account: usize) -> &str {
        let place = self.places[account].as_str();
        place.split_once('/').map_or(place, |(room, _)| room)
    }

    fn enter(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        let content = "><x xmlns='http://jabber.org/protocol/muc'/></presence>";
        self.send_presence(account, content, sessions, out);
    }

    fn leave(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        self.send_presence(account, " type='unavailable'/>", sessions, out);
    }

    /// Sends presence to the account's occupant JID. `rest` is the XML that follows the `to` attribute.
    fn send_presence(&mut self, account: usize, rest: &str, sessions: &mut Sessions, out: &mut Writers) {
        self.is_waiting[account] = true;
        let presence = format!("<presence to='{}'{rest}", self.places[account]);
        sessions.send(account, out, |outbox| outbox.extend_from_slice(presence.as_bytes()));
    }

    /// Submits a new room's configuration so that others can join (XEP-0045 §10.1.2).
    fn open(&self, owner: usize, hides: bool, sessions: &mut Sessions, out: &mut Writers) {
        let room = self.room_of(owner);
        let shown = "<field var='muc#roomconfig_presencebroadcast'><value>moderator</value></field>";
        let shown = if hides { shown } else { "" };
        let iq = format!(
            "<iq type='set' id='{OPEN}' to='{room}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
             <x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'>\
             <value>http://jabber.org/protocol/muc#roomconfig</value></field>{shown}</x></query></iq>"
        );
        sessions.send(owner, out, |outbox| outbox.extend_from_slice(iq.as_bytes()));
    }

    /// Watches for the self-presence that confirms a pending join or leave.
    pub(super) fn presence(&mut self, account: usize, presence: &[u8]) {
        if !self.is_waiting[account] {
            return;
        }
        if is_error(presence) {
            self.refusal = Some(String::from_utf8_lossy(presence).into_owned());
        } else if scan::attribute(presence, b"from") == Some(self.places[account].as_bytes()) {
            self.is_waiting[account] = false;
            self.confirmed += 1;
        }
    }

    pub(super) fn iq(&mut self, iq: &[u8]) {
        if scan::attribute(iq, b"id") != Some(OPEN.as_bytes()) {
            return;
        }
        if is_error(iq) {
            self.refusal = Some(String::from_utf8_lossy(iq).into_owned());
        }
        self.opened += 1;
    }
}

fn is_error(stanza: &[u8]) -> bool {
    scan::attribute(stanza, b"type") == Some(b"error")
}
