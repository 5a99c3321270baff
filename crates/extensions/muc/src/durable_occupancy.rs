//! Persistence for *durable* occupants, which stay in a room when the node that serves them goes down.
//!
//! Two kinds of occupants are durable:
//!
//! - *Remote* occupants, at remote servers and components, because any node can reach them.
//! - Local sessions that are stored in the database so that they can hibernate. When their node fails, a peer *adopts*
//!   them by restoring them from the database.
//!
//! The node that runs the room, its *owner node*, writes one database row per durable session, and the next owner node
//! restores the sessions from those rows. A room with remote occupants also writes a row, without presence, for every
//! other session. After a crash, this lets it inform the remote occupants of who is no longer there.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    mem,
    sync::Arc,
    time::Duration,
};

use protocol::{Children, Jid, PresenceType, Stanza, sasl::scram::Hash, xep::muc::Affiliation};
use router::Context;
use storage::{OccupantsChange, RoomId, RoomOccupant};
use tokio::{sync::oneshot, time::Instant};

use crate::{
    occupant_store::OccupantStore,
    occupants::{Occupant, Occupants},
    state::RoomState,
    wire::SessionRecord,
};

/// Time that a session stays in the room after losing its node. A peer normally adopts it within seconds.
pub(crate) const ADOPTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which presence-only changes of remote occupants are written.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(60);

/// Tracks a room's durable occupants, and keeps their database rows in sync by diffing the occupants against the rows
/// and writing the changes.
#[derive(Default)]
pub(crate) struct DurableOccupants {
    /// Local sessions that are durable.
    local_sessions: BTreeSet<Jid>,
    /// Sessions added to `local_sessions` since the last diff.
    added_sessions: BTreeSet<Jid>,
    /// Detached sessions, such as those awaiting adoption, with the deadline after which they are removed.
    adoption_deadlines: BTreeMap<Jid, Instant>,
    /// The room that the rows belong to.
    room_id: Option<RoomId>,
    /// Sessions that may have a database row, with a copy of that row. The copy is `None` if the contents are unknown,
    /// as after a failed write.
    rows: BTreeMap<Jid, Option<Row>>,
    /// Whether every session has a row, because the room has or recently had remote occupants.
    stores_all_sessions: bool,
    /// The write in flight. Writes never overlap.
    pending_write: Option<PendingWrite>,
    /// Snapshot of the occupants at the last diff. `None` forces a full diff.
    snapshot: Option<Arc<Occupants>>,
    /// Time of the next diff that includes remote occupants' presence. `None` means immediately.
    presence_due: Option<Instant>,
    /// The room password at the last diff.
    password: Option<String>,
}

/// In-memory copy of a database row.
struct Row {
    occupant: Arc<Occupant>,
    affiliation: Affiliation,
    is_durable: bool,
}

struct PendingWrite {
    done: oneshot::Receiver<()>,
    /// The rows being written. `None` marks a deletion.
    rows: Vec<(Jid, Option<Row>)>,
}

/// A session stored by the previous owner node.
pub(crate) struct StoredSession {
    pub(crate) session: SessionRecord,
    pub(crate) is_durable: bool,
}

/// Returns whether `session` belongs to a remote server or a component.
pub(crate) fn is_remote(cx: &Context, session: &Jid) -> bool {
    !cx.hosts().contains(session.domain())
}

/// Returns a digest of the room password, if one is required.
///
/// Each row stores the digest in the `id` attribute of its presence, so that a session is restored only if the password
/// has not changed since.
pub(crate) fn password_digest(state: &RoomState) -> Option<String> {
    let password = state.config.required_password()?;
    let digest = Hash::Sha256.hmac(password.as_bytes(), &[state.jid.as_str().as_bytes()]);
    Some(data_encoding::HEXLOWER.encode(&digest[..]))
}

impl DurableOccupants {
    /// Initializes the tracker from the rows left by the previous owner node.
    pub(crate) fn resume(cx: &Context, room_id: Option<RoomId>, stored: &[StoredSession]) -> Self {
        let durable = stored.iter().filter(|stored| stored.is_durable);
        let sessions = durable.map(|stored| stored.session.jid.clone());
        Self {
            local_sessions: sessions.filter(|jid| !is_remote(cx, jid)).collect(),
            room_id,
            rows: stored.iter().map(|stored| (stored.session.jid.clone(), None)).collect(),
            ..Self::default()
        }
    }

    /// Marks a local session as durable.
    pub(crate) fn add_session(&mut self, session: &Jid) {
        if self.local_sessions.insert(session.clone()) {
            self.added_sessions.insert(session.clone());
        }
    }

    /// Starts the adoption timeout for a session that lost its node. Returns `false` if the session is not durable and
    /// so will never be adopted.
    pub(crate) fn await_adoption(&mut self, session: &Jid) -> bool {
        let is_durable = self.local_sessions.contains(session);
        if is_durable {
            let until = Instant::now() + ADOPTION_TIMEOUT;
            self.adoption_deadlines.entry(session.clone()).or_insert(until);
        }
        is_durable
    }

    /// Detaches a session that may have missed messages. It is removed unless it recovers within `timeout`.
    pub(crate) fn detach(&mut self, session: &Jid, timeout: Duration) {
        let until = Instant::now() + timeout;
        let deadline = self.adoption_deadlines.entry(session.clone()).or_insert(until);
        *deadline = until.min(*deadline);
    }

    pub(crate) fn is_detached(&self, session: &Jid) -> bool {
        self.adoption_deadlines.contains_key(session)
    }

    pub(crate) fn has_detached(&self) -> bool {
        !self.adoption_deadlines.is_empty()
    }

    /// Cancels the session's adoption timeout. Returns whether one was running.
    pub(crate) fn mark_adopted(&mut self, session: &Jid) -> bool {
        self.adoption_deadlines.remove(session).is_some()
    }

    /// Removes and returns the sessions whose adoption timeout has expired.
    pub(crate) fn take_overdue(&mut self) -> Vec<Jid> {
        let now = Instant::now();
        let overdue = self.adoption_deadlines.extract_if(.., |_, until| *until <= now);
        overdue.map(|(session, _)| session).collect()
    }

    /// Forces the next diff to include remote occupants' presence.
    pub(crate) fn include_presence(&mut self) {
        self.presence_due = None;
    }

    /// Diffs the occupants against their rows and starts writing the changes, unless a write is already in flight.
    pub(crate) fn store(&mut self, cx: &Context, store: &OccupantStore, room: RoomId, state: &RoomState) {
        if self.room_id.replace(room) != Some(room) {
            (self.rows, self.pending_write, self.snapshot) = (BTreeMap::new(), None, None);
        }
        let password = state.config.required_password();
        if self.pending_write.is_none() && self.password.as_deref() != password {
            (self.password, self.snapshot) = (password.map(str::to_owned), None);
            self.rows.values_mut().for_each(|row| *row = None);
        }

        let is_presence_due = self.presence_due.is_none_or(|due| due <= Instant::now());
        let is_unchanged = (self.snapshot.as_ref()).is_some_and(|snapshot| Arc::ptr_eq(snapshot, &state.occupants));
        if self.pending_write.is_some() || is_unchanged && self.added_sessions.is_empty() && !is_presence_due {
            return;
        }
        if is_presence_due {
            self.presence_due = Some(Instant::now() + PRESENCE_INTERVAL);
        }

        let sessions = self.take_dirty_sessions(cx, &state.occupants, is_presence_due);
        for departed_session in sessions
            .iter()
            .filter(|session| state.occupants.by_session(session).is_none())
        {
            self.local_sessions.remove(departed_session);
            self.adoption_deadlines.remove(departed_session);
        }
        let rows = self.changed_rows(cx, state, sessions, is_presence_due);
        if rows.is_empty() {
            return;
        }

        let mut put = Vec::new();
        let mut removed = Vec::new();
        let password = password_digest(state);
        for (jid, row) in &rows {
            self.rows.insert(jid.clone(), None);
            match row {
                Some(row) => put.push(row.encode(jid, password.as_deref())),
                None => removed.push(jid.to_string()),
            }
        }
        let done = store.write(cx.storage(), OccupantsChange { room, put, removed });
        self.pending_write = Some(PendingWrite { done, rows });
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.pending_write.is_some()
    }

    /// Waits for the write in flight, or forever if there is none. Cancel-safe.
    ///
    /// Returns `false` if the write failed, in which case the next [`DurableOccupants::store`] retries it.
    pub(crate) async fn finish_write(&mut self) -> bool {
        let Some(in_flight) = &mut self.pending_write else {
            return pending().await;
        };
        let is_stored = (&mut in_flight.done).await.is_ok();
        let rows = self.pending_write.take().map(|write| write.rows);
        if !is_stored {
            self.snapshot = None;
            return false;
        }

        for (jid, row) in rows.into_iter().flatten() {
            match row {
                Some(row) => _ = self.rows.insert(jid, Some(row)),
                None => _ = self.rows.remove(&jid),
            }
        }
        true
    }

    /// Returns the sessions whose rows may be stale. These are normally just the few that changed since the last diff.
    /// If `is_presence_due` is set or there is no snapshot, all sessions are returned.
    fn take_dirty_sessions(
        &mut self,
        cx: &Context,
        occupants: &Arc<Occupants>,
        is_presence_due: bool,
    ) -> BTreeSet<Jid> {
        let all = || occupants.sessions().map(|(_, session)| session.jid.clone());
        let mut sessions = mem::take(&mut self.added_sessions);
        match self.snapshot.replace(Arc::clone(occupants)) {
            Some(before) if !is_presence_due => {
                let changes = occupants.changes_since(&before).into_iter();
                let changed = changes.flat_map(|(old, new)| old.into_iter().chain(new));
                sessions.extend(changed.flat_map(|occupant| occupant.jids()));
            }
            _ => sessions.extend(all().chain(self.rows.keys().chain(&self.local_sessions).cloned())),
        }
        let has_remote =
            (sessions.iter()).any(|session| is_remote(cx, session) && occupants.by_session(session).is_some());
        if has_remote && !self.stores_all_sessions {
            sessions.extend(all());
        }
        // Clear the flag only at the periodic presence diff. Otherwise a single remote user who keeps joining and
        // leaving would cause every row to be written and deleted each time.
        self.stores_all_sessions = has_remote || self.stores_all_sessions && !is_presence_due;
        sessions
    }

    /// Returns the rows that must be rewritten for `sessions`, with `None` marking a deletion. A change to a remote
    /// occupant's presence counts only if `with_presence` is set.
    fn changed_rows(
        &self,
        cx: &Context,
        state: &RoomState,
        sessions: BTreeSet<Jid>,
        with_presence: bool,
    ) -> Vec<(Jid, Option<Row>)> {
        let mut changed = Vec::new();
        for jid in sessions {
            let is_durable_local = self.local_sessions.contains(&jid);
            let needs_row = is_durable_local || self.stores_all_sessions;
            let occupant = if needs_row {
                state.occupants.by_session(&jid)
            } else {
                None
            };
            let Some(occupant) = occupant else {
                if self.rows.contains_key(&jid) {
                    changed.push((jid, None));
                }
                continue;
            };
            let row = Row {
                occupant: Arc::clone(occupant),
                affiliation: state.affiliations.effective(&jid),
                is_durable: is_durable_local || is_remote(cx, &jid),
            };
            // Always keep local presence current: an adopted session rejoins with it, and that must not look like a
            // change to the other occupants.
            let is_same = |stored: &Row| {
                stored.is_durable == row.is_durable
                    && stored.has_same_nick_and_privileges(&row)
                    && (!is_durable_local && !with_presence || stored.presence(&jid) == row.presence(&jid))
            };
            if !self.rows.get(&jid).and_then(Option::as_ref).is_some_and(is_same) {
                changed.push((jid, Some(row)));
            }
        }
        changed
    }
}

impl Row {
    fn has_same_nick_and_privileges(&self, other: &Self) -> bool {
        let ours = &self.occupant;
        let theirs = &other.occupant;
        ours.nick == theirs.nick && ours.role == theirs.role && self.affiliation == other.affiliation
    }

    /// Returns the session's presence payloads, or `None` if it is not durable.
    fn presence(&self, jid: &Jid) -> Option<&Children> {
        if !self.is_durable {
            return None;
        }
        let session = self.occupant.sessions.iter().find(|session| session.jid == *jid);
        session.map(|session| &session.presence)
    }

    fn encode(&self, jid: &Jid, password_digest: Option<&str>) -> RoomOccupant {
        let presence = self.presence(jid).map(|children| Stanza {
            id: password_digest.map(Into::into),
            children: children.clone(),
            ..Stanza::presence(PresenceType::Available)
        });
        RoomOccupant {
            jid: jid.to_string(),
            nick: self.occupant.nick.as_str().to_owned(),
            role: self.occupant.role.as_str().to_owned(),
            affiliation: self.affiliation.as_str().to_owned(),
            version: self.occupant.version,
            presence: presence.map_or_default(|stanza| stanza.to_xml().into_bytes()),
        }
    }
}

impl StoredSession {
    /// Decodes a row, or returns `None` if it is corrupt. Only durable sessions are stored with a presence.
    pub(crate) fn decode(row: RoomOccupant) -> Option<Self> {
        let is_durable = !row.presence.is_empty();
        let presence = match is_durable {
            true => Stanza::parse(&row.presence).ok()?,
            false => Stanza::presence(PresenceType::Available),
        };
        let session = SessionRecord {
            jid: row.jid.parse().ok()?,
            id: None,
            nick: row.nick,
            role: row.role,
            affiliation: row.affiliation,
            version: row.version,
            is_present: false,
            is_detached: false,
            presence,
        };
        Some(Self { session, is_durable })
    }
}
