//! Lasting occupants: those who stay in a room when their node ends. These are the occupants at other servers and
//! components, and the sessions of this server that have a record in the database, because they may sleep.
//!
//! The owner of a room keeps them in the database, and the next owner restores them. A room with remote occupants also
//! stores the nicknames of all others. So it can tell them who has vanished in a crash.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    mem,
    sync::Arc,
    time::Duration,
};

use protocol::{Children, Jid, PresenceType, Stanza, sasl::scram::Hash, xep::muc::Affiliation};
use router::Context;
use storage::{OccupantsChange, RoomNumber, RoomOccupant};
use tokio::{sync::oneshot, time::Instant};

use crate::{
    occupant_store::OccupantStore,
    occupants::{Occupant, Occupants},
    state::RoomState,
    wire::SessionRecord,
};

/// Time for which a session that was lost with its node stays in the room. Another node adopts it within seconds.
pub(crate) const ADOPTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for storing the presence of remote occupants whose nickname and role are as they were.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(60);

/// The lasting occupants of one room, and the state of their rows.
#[derive(Default)]
pub(crate) struct Lasting {
    /// Sessions of this server among them.
    local: BTreeSet<Jid>,
    /// Those that were added since the last comparison with the rows.
    added: BTreeSet<Jid>,
    /// Those that no node has now, with the time at which they leave.
    awaited: BTreeMap<Jid, Instant>,
    /// The room that the rows belong to.
    number: Option<RoomNumber>,
    /// Sessions that may have a row. `None` if its content is not known.
    rows: BTreeMap<Jid, Option<Row>>,
    /// Whether all sessions have rows, because the room has remote occupants or has just had some.
    has_all_rows: bool,
    /// The write under way. There is one at a time.
    writing: Option<Writing>,
    /// The occupants as they were last compared with the rows.
    compared: Option<Arc<Occupants>>,
    /// Time from which the presence of remote occupants is compared, too. `None`: at once.
    presence_due: Option<Instant>,
    /// Password of the room when the occupants were last compared with the rows.
    password: Option<String>,
}

/// Content of a row.
struct Row {
    occupant: Arc<Occupant>,
    affiliation: Affiliation,
    is_lasting: bool,
}

struct Writing {
    done: oneshot::Receiver<()>,
    /// `None` for a row that is deleted.
    rows: Vec<(Jid, Option<Row>)>,
}

/// A session as the former owner of the room has stored it.
pub(crate) struct StoredSession {
    pub(crate) session: SessionRecord,
    pub(crate) is_lasting: bool,
}

/// Whether an occupant is at another server or at a component.
pub(crate) fn is_remote(cx: &Context, session: &Jid) -> bool {
    !cx.hosts().contains(session.domain())
}

/// Digest of the password that a room asks for. It is the ID of the presence in each row, so that a row admits its session
/// only while the password is the same.
pub(crate) fn password_digest(state: &RoomState) -> Option<String> {
    let password = state.config.required_password()?;
    let digest = Hash::Sha256.hmac(password.as_bytes(), &[state.address.as_str().as_bytes()]);
    Some(data_encoding::HEXLOWER.encode(&digest[..]))
}

impl Lasting {
    /// Continues with the rows of a former owner.
    pub(crate) fn resume(cx: &Context, number: Option<RoomNumber>, stored: &[StoredSession]) -> Self {
        let lasting = stored.iter().filter(|stored| stored.is_lasting);
        let sessions = lasting.map(|stored| stored.session.jid.clone());
        Self {
            local: sessions.filter(|jid| !is_remote(cx, jid)).collect(),
            number,
            rows: stored.iter().map(|stored| (stored.session.jid.clone(), None)).collect(),
            ..Self::default()
        }
    }

    /// Notes that a session in the room has a record.
    pub(crate) fn add_session(&mut self, session: &Jid) {
        if self.local.insert(session.clone()) {
            self.added.insert(session.clone());
        }
    }

    /// Begins to wait for the adoption of a lost session. Returns false if it has no record, and so will not come.
    pub(crate) fn begin_waiting(&mut self, session: &Jid) -> bool {
        let is_lasting = self.local.contains(session);
        if is_lasting {
            let until = Instant::now() + ADOPTION_TIMEOUT;
            self.awaited.entry(session.clone()).or_insert(until);
        }
        is_lasting
    }

    /// Notes that a node has a session. Returns whether the room has waited for that.
    pub(crate) fn end_waiting(&mut self, session: &Jid) -> bool {
        self.awaited.remove(session).is_some()
    }

    /// Takes the sessions that no node has adopted in time.
    pub(crate) fn take_overdue(&mut self) -> Vec<Jid> {
        let now = Instant::now();
        let overdue = self.awaited.extract_if(.., |_, until| *until <= now);
        overdue.map(|(session, _)| session).collect()
    }

    /// Lets the next comparison include the presence of remote occupants.
    pub(crate) fn include_presence(&mut self) {
        self.presence_due = None;
    }

    /// Begins to write what has changed, unless a write is under way.
    pub(crate) fn store(&mut self, cx: &Context, store: &OccupantStore, room: RoomNumber, state: &RoomState) {
        if self.number.replace(room) != Some(room) {
            (self.rows, self.writing, self.compared) = (BTreeMap::new(), None, None);
        }
        let password = state.config.required_password();
        if self.writing.is_none() && self.password.as_deref() != password {
            (self.password, self.compared) = (password.map(str::to_owned), None);
            self.rows.values_mut().for_each(|row| *row = None);
        }
        let is_due = self.presence_due.is_none_or(|due| due <= Instant::now());
        let is_compared = (self.compared.as_ref()).is_some_and(|compared| Arc::ptr_eq(compared, &state.occupants));
        if self.writing.is_some() || is_compared && self.added.is_empty() && !is_due {
            return;
        }
        if is_due {
            self.presence_due = Some(Instant::now() + PRESENCE_INTERVAL);
        }
        let sessions = self.take_sessions_to_compare(cx, &state.occupants, is_due);
        for left in sessions.iter().filter(|session| state.occupants.of(session).is_none()) {
            self.local.remove(left);
            self.awaited.remove(left);
        }
        let rows = self.changed_rows(cx, state, sessions, is_due);
        if rows.is_empty() {
            return;
        }
        let (mut put, mut removed, password) = (Vec::new(), Vec::new(), password_digest(state));
        for (jid, row) in &rows {
            self.rows.insert(jid.clone(), None);
            match row {
                Some(row) => put.push(row.encode(jid, password.as_deref())),
                None => removed.push(jid.to_string()),
            }
        }
        let done = store.write(cx.storage(), OccupantsChange { room, put, removed });
        self.writing = Some(Writing { done, rows });
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Waits for the end of the write under way, and for ever if there is none. Returns false if it has failed: the next
    /// [`Lasting::store`] repeats it. May be cancelled.
    pub(crate) async fn finish_write(&mut self) -> bool {
        let Some(writing) = &mut self.writing else {
            return pending().await;
        };
        let is_stored = (&mut writing.done).await.is_ok();
        let rows = self.writing.take().filter(|_| is_stored).map(|writing| writing.rows);
        for (jid, row) in rows.into_iter().flatten() {
            match row {
                Some(row) => _ = self.rows.insert(jid, Some(row)),
                None => _ = self.rows.remove(&jid),
            }
        }
        if !is_stored {
            self.compared = None;
        }
        is_stored
    }

    /// Sessions whose rows may be out of date. In a large room these are few, unless a comparison of all is due.
    fn take_sessions_to_compare(&mut self, cx: &Context, occupants: &Arc<Occupants>, is_due: bool) -> BTreeSet<Jid> {
        let all = || occupants.sessions().map(|(_, session)| session.jid.clone());
        let mut sessions = mem::take(&mut self.added);
        match self.compared.replace(Arc::clone(occupants)).filter(|_| !is_due) {
            Some(before) => {
                let changes = occupants.changes_since(&before).into_iter();
                let changed = changes.flat_map(|(old, new)| old.into_iter().chain(new));
                sessions.extend(changed.flat_map(|occupant| occupant.jids()));
            }
            None => sessions.extend(all().chain(self.rows.keys().chain(&self.local).cloned())),
        }
        let has_remote = (sessions.iter()).any(|session| is_remote(cx, session) && occupants.of(session).is_some());
        if has_remote && !self.has_all_rows {
            sessions.extend(all());
        }
        // Otherwise one stranger who comes and goes would have all rows written and deleted each time.
        self.has_all_rows = has_remote || self.has_all_rows && !is_due;
        sessions
    }

    /// Rows of these sessions that are not as they should be. `None` for those that have to be deleted.
    fn changed_rows(
        &self,
        cx: &Context,
        state: &RoomState,
        sessions: BTreeSet<Jid>,
        with_presence: bool,
    ) -> Vec<(Jid, Option<Row>)> {
        let mut changed = Vec::new();
        for jid in sessions {
            let is_session = self.local.contains(&jid);
            let Some(occupant) = state.occupants.of(&jid).filter(|_| is_session || self.has_all_rows) else {
                if self.rows.contains_key(&jid) {
                    changed.push((jid, None));
                }
                continue;
            };
            let row = Row {
                occupant: Arc::clone(occupant),
                affiliation: state.affiliations.of(&jid),
                is_lasting: is_session || is_remote(cx, &jid),
            };
            // An adopted session enters again with its presence, which must be no news to the others.
            let is_same = |stored: &Row| {
                stored.is_lasting == row.is_lasting
                    && stored.has_position_of(&row)
                    && (!is_session && !with_presence || stored.presence(&jid) == row.presence(&jid))
            };
            if !self.rows.get(&jid).and_then(Option::as_ref).is_some_and(is_same) {
                changed.push((jid, Some(row)));
            }
        }
        changed
    }
}

impl Row {
    fn has_position_of(&self, other: &Self) -> bool {
        let (one, two) = (&self.occupant, &other.occupant);
        one.nick == two.nick && one.role == two.role && self.affiliation == other.affiliation
    }

    /// Payloads of a session's presence; `None` unless it is lasting.
    fn presence(&self, jid: &Jid) -> Option<&Children> {
        let session = self.occupant.sessions.iter().find(|session| session.jid == *jid);
        session.filter(|_| self.is_lasting).map(|session| &session.presence)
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
            presence: presence.map(|stanza| stanza.to_xml().into_bytes()).unwrap_or_default(),
        }
    }
}

impl StoredSession {
    /// Reads a row; `None` if it is damaged. Only lasting sessions have a presence.
    pub(crate) fn decode(row: RoomOccupant) -> Option<Self> {
        let is_lasting = !row.presence.is_empty();
        let presence = match is_lasting {
            true => Stanza::parse(&row.presence).ok()?,
            false => Stanza::presence(PresenceType::Available),
        };
        let session = SessionRecord {
            jid: row.jid.parse().ok()?,
            nick: row.nick,
            role: row.role,
            affiliation: row.affiliation,
            version: row.version,
            presence,
        };
        Some(Self { session, is_lasting })
    }
}
