//! Session records, which persist everything that another node needs to restore (*adopt*) a push-enabled session after
//! its own node stops or fails.
//!
//! One background task writes the records in batches. The same task stores the room messages buffered for hibernating
//! sessions (see `room_buffer`) and this node's *wake progress*: the time up to which the node has sent push
//! notifications for room messages, plus fingerprints (hashes) of the last few messages. After a failover, the adopting
//! node uses the wake progress to catch up without notifying a device twice for the same message.

use std::{
    collections::VecDeque,
    mem,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use base::limits::{Batcher, Batches, Bound, Limit, Permit, Unit};
use jiff::Timestamp;
use parking_lot::Mutex;
use router::{
    Account, ClientInfo, Core, HibernatedStream, Router, Session, SessionDirectory, SessionEntry, SessionSnapshot,
    frame,
};
use serde::{Deserialize, Serialize};
use storage::{Clock, HibernationChange, LogId, PersistedSession, Storage, StorageError, SystemClock, WakeProgress};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{EndReason, JoinedRooms, ResumableStream, hibernation_state};
use crate::Devices;

pub(super) const MAX_PENDING_WRITES: usize = 1_000_000;
/// Maximum number of changes per transaction.
const MAX_CHANGES_PER_COMMIT: usize = 100;
/// Delay after each batch of writes. A client joins all of its rooms in one burst, and this delay lets the resulting
/// changes coalesce into one write.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time that a message's fingerprint stays in the wake progress. This allows for clock skew, and for rooms whose
/// history timestamps have one-second resolution.
const FINGERPRINT_TTL: Duration = Duration::from_secs(5);
const MAX_RECENT_FINGERPRINTS: usize = 256;
/// Maximum time a login or hibernating session waits for a database read.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) const PENDING_RECORD_WRITES: Limit = Limit {
    name: "sleep_unwritten",
    subject: "Changes to push-enabled sessions awaiting a database write",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(MAX_PENDING_WRITES))],
    when_exceeded: "The change is not stored, and is lost if the node fails before the session changes again.",
};

/// Versioned encoding of a record. Nodes running different releases share the database, so any format change needs a
/// new variant.
#[derive(Serialize, Deserialize)]
enum VersionedRecord {
    First(Record),
}

/// The persisted state of one session.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) entry: SessionEntry,
    pub(super) snapshot: SessionSnapshot,
    pub(super) stream: ResumableStream,
    pub(super) rooms: JoinedRooms,
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    pub(super) written_at: Timestamp,
    /// Whether this is the final record, written during a graceful shutdown. If not, stanzas in flight to the node may
    /// have been lost.
    pub(super) is_graceful_shutdown: bool,
    address: SocketAddr,
    is_encrypted: bool,
    client_id: Box<str>,
    software: Option<Box<str>>,
    device: Option<Box<str>>,
    credentials_version: i64,
}

impl Record {
    /// Encodes a session's record. Returns `None` if the session has no resumable stream.
    pub(super) fn encode(session: &Session) -> Option<Vec<u8>> {
        let stream = hibernation_state(session).lock().stream.clone()?;
        let client = &session.client;
        let is_graceful_shutdown = hibernation_state(session).lock().end_reason == EndReason::OutlivesNode;
        let entry = session.entry();
        let mut snapshot = session.snapshot();
        // Omit the list of entities that know the session's full JID. It is large, and is only used to decide which
        // non-contacts may send IQs to the session.
        snapshot.recipients.clear();
        let rooms = hibernation_state(session).lock().rooms.clone();
        let record = Self {
            entry,
            snapshot,
            stream: *stream,
            rooms,
            written_at: SystemClock.now(),
            is_graceful_shutdown,
            address: session.address(),
            is_encrypted: client.is_encrypted,
            client_id: client.id.clone(),
            software: client.software.clone(),
            device: client.device.clone(),
            credentials_version: session.credentials_version(),
        };
        Some(frame::encode(&VersionedRecord::First(record)).into())
    }

    /// Decodes a record. Returns `None` if it was written by a newer version.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes)
            .ok()
            .map(|VersionedRecord::First(record)| record)
    }

    pub(super) fn client(&self) -> ClientInfo {
        ClientInfo {
            address: self.address,
            is_encrypted: self.is_encrypted,
            tls: None,
            page_origin: None,
            mechanism: "",
            id: self.client_id.clone(),
            software: self.software.clone(),
            device: self.device.clone(),
            bound_at: self.entry.bound_at,
            credentials_version: self.credentials_version,
            // Skip the revocation check: logging the device out deletes its push registration, which ends an adopted
            // session anyway.
            revocations_version: i64::MAX,
            is_bind2: false,
        }
    }
}

/// The most recent room messages for which this node has woken devices.
#[derive(Default)]
pub(super) struct ProgressTracker {
    /// Timestamps and fingerprints, newest first.
    recent: VecDeque<(Timestamp, u64)>,
    /// Whether a `Write::Progress` command is already queued.
    is_queued: bool,
}

impl ProgressTracker {
    fn take(&mut self) -> WakeProgress {
        let until = SystemClock.now();
        self.is_queued = false;
        self.recent.retain(|(at, _)| until < *at + FINGERPRINT_TTL);
        let recent = self.recent.iter().map(|(_, message)| *message).collect();
        WakeProgress { until, recent }
    }
}

/// A command for the writer task.
pub(super) enum Write {
    /// Save the session's state as of the time of the write.
    Save(Arc<Session>),
    /// Apply a prepared change, such as the final record of a session that has ended on this node. The permit reserves
    /// the memory that the change occupies until it is written.
    Change(
        HibernationChange,
        #[expect(dead_code, reason = "held only to be dropped")] Option<Permit<()>>,
    ),
    /// Store this node's wake progress as of the time of the write.
    Progress,
    /// A barrier. The sender is dropped once all earlier commands have been written.
    Flush(#[expect(dead_code, reason = "held only to be dropped")] oneshot::Sender<()>),
}

/// Returns the fields that identify the session's record, or `None` if the session has no resumable stream.
fn record_key(session: &Session) -> Option<PersistedSession> {
    Some(PersistedSession {
        account: session.account.id,
        resource: session.resource().to_owned(),
        jid: session.jid.to_string(),
        stream_id: hibernation_state(session).lock().stream.as_ref()?.id.clone(),
    })
}

/// Reads and writes the records of sessions that can hibernate.
pub struct Records {
    storage: Storage,
    directory: Arc<SessionDirectory>,
    /// This node's key in the cluster registry. If unset, records are stored under the empty key.
    node_key: OnceLock<String>,
    writes: Batcher<Write>,
    progress: Mutex<ProgressTracker>,
}

impl Records {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            storage: core.storage.clone(),
            directory: core.directory.clone(),
            node_key: OnceLock::new(),
            writes: Batcher::new(&PENDING_RECORD_WRITES, MAX_PENDING_WRITES),
            progress: Mutex::default(),
        }
    }

    /// Queues a write of the session's record, or its deletion if the session can no longer hibernate.
    pub(crate) fn update_record(&self, router: &Arc<Router>, session: &Arc<Session>) {
        if !session.can_hibernate() {
            return self.delete_record(router, session);
        }
        let mut state = hibernation_state(session).lock();
        state.is_recorded = true;
        if !mem::replace(&mut state.is_write_queued, true) {
            drop(state);
            self.write(router, Write::Save(session.clone()));
        }
    }

    fn delete_record(&self, router: &Arc<Router>, session: &Session) {
        let was_recorded = mem::take(&mut hibernation_state(session).lock().is_recorded);
        if let Some(session) = was_recorded.then(|| record_key(session)).flatten() {
            self.write_change(router, HibernationChange::Delete(session), None);
        }
    }

    /// Saves or deletes the record of a session that is ending on this node. Returns `true` if the session lives on
    /// through its record, in which case its end must not be announced.
    pub(crate) fn end_or_keep_record(&self, router: &Arc<Router>, session: &Session) -> bool {
        let end_reason = hibernation_state(session).lock().end_reason;
        if end_reason == EndReason::AdoptedElsewhere {
            return true;
        }
        let survives = end_reason == EndReason::OutlivesNode && session.can_hibernate();
        match survives
            .then(|| record_key(session).zip(Record::encode(session)))
            .flatten()
        {
            Some((session, record)) => self.write_change(router, HibernationChange::Save(session, record), None),
            None => self.delete_record(router, session),
        }
        survives
    }

    /// Looks up the hibernating session for a stream that the client failed to resume. Messages covered by `h`, the
    /// client's handled count, are acked so that its next session does not receive them again.
    pub(crate) async fn find_hibernated(
        &self,
        router: &Arc<Router>,
        account: &Account,
        id: &str,
        h: u32,
    ) -> Option<HibernatedStream> {
        if account
            .loaded_profile()
            .is_some_and(|profile| profile.push_registrations().is_empty())
        {
            return None;
        }
        let record = self.flush_and_read(router, self.storage.hibernation().find_record(account.id, id));
        let record = record.await??;
        let Record { entry, stream, .. } = Record::decode(&record)?;

        let unacked = stream
            .disconnection
            .iter()
            .flat_map(|disconnection| &disconnection.unacked);
        // Sequence numbers wrap around (XEP-0198 §4).
        let received = unacked.filter(|(seq, _)| h.wrapping_sub(*seq) < u32::MAX / 2);
        let received: Vec<LogId> = received.map(|(_, id)| LogId::from_raw(*id)).collect();
        if !received.is_empty() {
            self.storage.log().acknowledge(account.id, received.iter().copied());
            self.write_change(router, HibernationChange::Discard(account.id, received), None);
        }
        Some(HibernatedStream {
            resource: entry.jid.resource()?.to_owned(),
            handled: stream.disconnection.and_then(|disconnection| disconnection.handled),
        })
    }

    /// Flushes pending writes and then runs `read`, so that it sees the data from a session that has only just ended.
    /// Returns `None` on an error or timeout.
    pub(super) async fn flush_and_read<T>(
        &self,
        router: &Arc<Router>,
        read: impl Future<Output = Result<T, StorageError>>,
    ) -> Option<T> {
        let read = timeout(READ_TIMEOUT, async {
            self.flush_records(router).await;
            read.await
        });
        let result = read.await.ok().and_then(Result::ok);
        if result.is_none() {
            tracing::warn!(target: "router", "failed to read hibernated session data");
        }
        result
    }

    pub(super) fn write_change(&self, router: &Arc<Router>, change: HibernationChange, memory: Option<Permit<()>>) {
        self.write(router, Write::Change(change, memory));
    }

    /// Records that devices have been woken for all room messages so far. If this node fails, the nodes that adopt its
    /// sessions request only later messages from the rooms. Updates from all sessions are coalesced into one write.
    pub(super) fn record_progress(&self, router: &Arc<Router>, fingerprint: Option<u64>) {
        let mut progress = self.progress.lock();
        if let Some(message) = fingerprint.filter(|new| progress.recent.iter().all(|(_, existing)| existing != new)) {
            progress.recent.truncate(MAX_RECENT_FINGERPRINTS - 1);
            progress.recent.push_front((SystemClock.now(), message));
        }
        if !mem::replace(&mut progress.is_queued, true) {
            drop(progress);
            self.write(router, Write::Progress);
        }
    }

    /// Waits until all currently queued records and buffered messages have been written.
    pub(crate) async fn flush_records(&self, router: &Arc<Router>) {
        let (done, written) = oneshot::channel();
        self.write(router, Write::Flush(done));
        let _ = written.await;
    }

    fn write(&self, router: &Arc<Router>, write: Write) {
        if let Some(batches) = self.writes.add(write, 1) {
            let router = router.clone();
            tokio::spawn(async move {
                Devices::from_router(&router)
                    .records
                    .write_batches(&router, batches)
                    .await;
            });
        }
    }

    async fn write_batches(&self, router: &Arc<Router>, batches: Batches<Write>) {
        for batch in batches {
            let has_work = batch.iter().any(|write| !matches!(write, Write::Flush(_)));
            if !has_work {
                continue;
            }
            for writes in batch.chunks(MAX_CHANGES_PER_COMMIT) {
                self.commit(router, writes).await;
            }
            drop(batch);
            sleep(WRITE_INTERVAL).await;
        }
    }

    /// Applies `writes` in one transaction, retrying for as long as the database is unavailable.
    async fn commit(&self, router: &Arc<Router>, writes: &[Write]) {
        loop {
            let mut changes = Vec::new();
            let mut saved = Vec::new();
            for write in writes {
                match write {
                    Write::Save(session) => {
                        let save = self.prepare_save(router, session);
                        saved.extend(save.is_some().then_some(session));
                        changes.extend(save);
                    }
                    Write::Change(change, _) => changes.push(change.clone()),
                    Write::Progress => changes.push(HibernationChange::Progress(self.progress.lock().take())),
                    Write::Flush(_) => {}
                }
            }

            let Err(error) = self.storage.hibernation().apply(self.node_key(), &changes).await else {
                let cx = router.context();
                for session in saved {
                    for feature in router.features().iter() {
                        feature.session_persisted(&cx, session).await;
                    }
                }
                return;
            };
            tracing::warn!(target: "router", %error, "failed to store push-enabled sessions");
            if !matches!(error, StorageError::Unavailable(_)) {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Builds the change that saves the session's current state. Returns `None` if the session has since ended or
    /// moved.
    fn prepare_save(&self, router: &Router, session: &Arc<Session>) -> Option<HibernationChange> {
        let is_recorded = {
            let mut state = hibernation_state(session).lock();
            state.is_write_queued = false;
            state.is_recorded
        };
        let current = self.directory.find(&session.jid)?;
        if !router.is_active() || !is_recorded || !Arc::ptr_eq(&current, session) || session.inbox.is_closed() {
            return None;
        }

        let record = Record::encode(session)?;
        // Every presence from the client causes a write, so charge it to the client's rate limit.
        session.add_cost(record.len());
        Some(HibernationChange::Save(record_key(session)?, record))
    }

    pub(super) fn node_key(&self) -> &str {
        self.node_key.get().map_or("", String::as_str)
    }

    /// Sets this node's registry key, under which its records are stored. Must be called before serving clients.
    pub fn set_node_key(&self, key: &str) {
        self.node_key.get_or_init(|| key.to_owned());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// A record in the first format version, with one room and one unacked message.
    const V1_RECORD: &[u8] = b"\0\x05b@h/p\x01\x02\x06\x01\0\x01\x01\x01\x0a\
        \x01\x0b<presence/>\x01\x05r@c/b\0\0\x01\x01f\
        \x01s\x3c\x01\x0c\x01\x07\x01\x08\x12\
        \x01\x05r@c/b\x01\x04<x/>\x01\0\x01\x01\0\x02\
        \x0e\x01\0\x7f\0\0\x01\x50\x01\x01i\x01\x01w\0\x04";

    #[test]
    fn stored_records_remain_readable() {
        let record = Record::decode(V1_RECORD).expect("a new field needs a new variant of `VersionedRecord`");
        assert_eq!(
            (record.entry.jid.as_str(), record.stream.hibernation_secs),
            ("b@h/p", 60)
        );
        assert_eq!(
            (record.written_at, record.client().address.port()),
            (storage::time(7), 80)
        );
        assert_eq!(frame::encode(&VersionedRecord::First(record)), V1_RECORD);
    }
}
