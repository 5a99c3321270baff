//! A client session, as seen by the router and features. Stream state is owned by the session's task in `c2s`.

mod presence;
mod rooms;
mod start;
mod viewers;

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI16, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::{Jid, Stanza, StreamError};
use storage::{AccountAccess, LogId};
use tokio::sync::Notify;

use crate::{
    Account, DeviceState, Inbox, PendingAcks, Router, SessionEntry, SessionStats, StanzaCapture,
    archive_reads::ArchiveReads,
    carbons::CopiedMessages,
    peers::{Backlog, ClusterState, SessionSnapshot, frame},
    recent_recipients::RecentRecipients,
    resend::ResendState,
    sequencer::ArchivePosition,
    slow_stanzas::SlowStanzas,
    throttled_stanzas::ThrottledStanzas,
};
use presence::UNAVAILABLE;
pub use rooms::{JoinState, JoinedRoom};
pub use viewers::Viewers;

/// Marks a session whose latest connection is unencrypted and comes from a network in `c2s.plaintext_networks`.
const PLAINTEXT_NETWORK_FLAG: &str = "plaintext network";

/// A live session: a bound resource whose stream is open or can be resumed.
#[derive(Debug)]
pub struct Session {
    /// Uniquely identifies the session on this node, distinguishing successive sessions with the same full JID.
    pub generation: u64,
    /// The generation of the session with which the account last came online on this node. Set by the session directory.
    pub(crate) online_period: AtomicU64,
    /// Full JID.
    pub jid: Jid,
    /// The account that the session belongs to.
    pub account: Arc<Account>,
    /// Connection and login details, captured at bind time.
    pub client: ClientInfo,
    /// Socket address of the current connection, which changes if the client resumes from another network.
    address: Mutex<SocketAddr>,
    /// Stanzas queued for the client.
    pub inbox: Inbox,
    /// Stored messages that must be delivered before any newer ones that peers forward.
    pub(crate) backlog: Backlog,
    /// How far the session has followed the account's archive.
    pub(crate) position: ArchivePosition,
    /// Stanzas from the client whose acks are withheld until their data is committed.
    pub pending_acks: PendingAcks,
    /// Tracks which messages the client may be resending.
    pub(crate) resends: Mutex<ResendState>,
    /// Stanzas from the client that are being processed in the background.
    pub(crate) slow_stanzas: SlowStanzas,
    /// Stanzas from the client that are waiting for a rate limit.
    pub throttled: ThrottledStanzas,
    has_moved: AtomicBool,
    /// Per-device state, created lazily. See [`Session::device_state`].
    pub(crate) device: OnceLock<Box<dyn DeviceState>>,
    /// Traffic counters and stream state.
    pub stats: SessionStats,
    /// Records the session's stanzas while an administrator is inspecting it.
    pub capture: StanzaCapture,
    /// Account data that was read at bind time.
    prefetched: Mutex<Option<start::PrefetchedData>>,
    credentials_version: AtomicI64,
    credentials_lock: tokio::sync::Mutex<()>,
    /// Details of the client that last resumed the stream on this node.
    resumed_by: Mutex<Option<Box<ClientInfo>>>,
    priority: AtomicI16,
    presence: Mutex<Option<Arc<Stanza>>>,
    /// The contacts who have been sent the session's available presence.
    pub viewers: Viewers,
    /// Directed presence recipients, mapped to the bytes charged for each (stanza size above `TYPICAL_PRESENCE_BYTES`).
    directed: Mutex<HashMap<Jid, usize>>,
    /// Entities to which the client has revealed its full JID.
    recipients: Mutex<RecentRecipients>,
    /// Recipients of the client's IQ requests.
    iq_recipients: Mutex<RecentRecipients>,
    /// Messages from the client that were carbon-copied to the account's other clients.
    pub(crate) copied_messages: Mutex<CopiedMessages>,
    /// Stored messages that the client has already received from the archive or as carbons.
    pub(crate) archive_reads: Mutex<ArchiveReads>,
    /// Flags set by features.
    flags: Mutex<BTreeSet<Cow<'static, str>>>,
    has_been_available: AtomicBool,
    is_interested: AtomicBool,
    has_carbons: AtomicBool,
    is_tentative: AtomicBool,
    /// Number of attempts by other clients to bind this resource.
    conflicts: AtomicU32,
    /// Extra bytes to charge against the client's rate limit.
    cost: AtomicUsize,
    /// Pending read pause for the stream, in microseconds.
    pause: AtomicU32,
    /// Used to publish the session's priority and state to peers.
    pub(crate) cluster_state: Arc<ClusterState>,
    /// Held from reading the session's entry until its update is queued. Locked before `flags`.
    publish_lock: Mutex<()>,
    end: EndSignal,
}

/// Details of a client's connection and login, as shown to administrators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientInfo {
    /// The client's socket address at bind time, as reported by a trusted proxy or the socket itself. See
    /// [`Session::address`] for the current one.
    pub address: SocketAddr,
    /// Whether the stream is encrypted.
    pub is_encrypted: bool,
    /// TLS version and cipher, if known.
    pub tls: Option<ClientTls>,
    /// The web client's origin if it matches this server's, such as `http://localhost:7070`. The
    /// client can claim any origin, so use this only in responses to the same client.
    pub page_origin: Option<Box<str>>,
    /// The SASL mechanism used to log in.
    pub mechanism: &'static str,
    /// A stable client ID, taken from the user agent (XEP-0388) or else the requested resource. Empty if the client
    /// provided neither.
    pub id: Box<str>,
    /// Name of the client's software (XEP-0388 `<software/>`).
    pub software: Option<Box<str>>,
    /// Name of the device (XEP-0388 `<device/>`).
    pub device: Option<Box<str>>,
    /// When the resource was bound.
    pub bound_at: Timestamp,
    /// The account's credentials version at login, or 0 for guests.
    pub credentials_version: i64,
    /// The value of [`storage::Login::revocations_version`] at login, or 0 for guests.
    pub revocations_version: i64,
    /// Whether the client uses Bind 2 (XEP-0386), whose response includes the archive state. Only used during binding.
    pub is_bind2: bool,
}

/// A stream's negotiated TLS parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientTls {
    /// Protocol version, such as `TLSv1.3`.
    pub version: &'static str,
    /// IANA name of the cipher suite.
    pub cipher: &'static str,
}

#[derive(Debug, Default)]
struct EndSignal {
    has_ended: AtomicBool,
    ended: Notify,
}

impl ClientInfo {
    /// Returns whether the client has delegated access: it logged in with a device password or an OAuth token, or is an
    /// API client or component acting for the account. Such a client may chat, but must not gain control of the account
    /// (XEP-0493 §3).
    #[must_use]
    pub fn is_delegated(&self) -> bool {
        matches!(self.mechanism, "OAUTHBEARER" | crate::send_as::NO_LOGIN_MECHANISM)
            || self.id.starts_with(storage::DevicePassword::CLIENT_PREFIX)
    }
}

impl Session {
    /// Creates a session that has sent no presence yet.
    pub(crate) fn new(
        generation: u64,
        jid: Jid,
        account: Arc<Account>,
        client: ClientInfo,
        inbox: Inbox,
        cluster_state: Arc<ClusterState>,
    ) -> Arc<Self> {
        let inbox = inbox.with_shared_budget(&account.inbox_bytes);
        Arc::new(Self {
            generation,
            online_period: AtomicU64::new(generation),
            jid,
            account,
            prefetched: Mutex::default(),
            credentials_version: AtomicI64::new(client.credentials_version),
            credentials_lock: tokio::sync::Mutex::default(),
            resumed_by: Mutex::default(),
            address: Mutex::new(client.address),
            client,
            inbox,
            backlog: Backlog::default(),
            position: ArchivePosition::new(cluster_state.storage.log().next_id()),
            pending_acks: PendingAcks::default(),
            resends: Mutex::default(),
            slow_stanzas: SlowStanzas::default(),
            throttled: ThrottledStanzas::default(),
            has_moved: AtomicBool::new(false),
            device: OnceLock::new(),
            stats: SessionStats::default(),
            capture: StanzaCapture::default(),
            priority: AtomicI16::new(UNAVAILABLE),
            presence: Mutex::default(),
            viewers: Viewers::default(),
            directed: Mutex::default(),
            recipients: Mutex::default(),
            iq_recipients: Mutex::default(),
            copied_messages: Mutex::default(),
            archive_reads: Mutex::default(),
            flags: Mutex::default(),
            has_been_available: AtomicBool::new(false),
            is_interested: AtomicBool::new(false),
            has_carbons: AtomicBool::new(false),
            is_tentative: AtomicBool::new(false),
            conflicts: AtomicU32::new(0),
            cost: AtomicUsize::new(0),
            pause: AtomicU32::new(0),
            cluster_state,
            publish_lock: Mutex::default(),
            end: EndSignal::default(),
        })
    }

    /// Returns the resourcepart, which is empty for a session that sends on behalf of an account.
    #[must_use]
    pub fn resource(&self) -> &str {
        self.jid.resource().unwrap_or_default()
    }

    /// Returns the credentials version as of this client's last authentication or password change. If the credentials
    /// have since been changed elsewhere, the client may not change the password.
    #[must_use]
    pub fn credentials_version(&self) -> i64 {
        self.credentials_version.load(Ordering::Acquire)
    }

    /// Records that the client has changed the password, or has logged in again to resume its stream.
    pub fn set_credentials_version(&self, version: i64) {
        self.credentials_version.store(version, Ordering::Release);
    }

    /// Records the client that resumes the stream (XEP-0198 §5), so that logging out that device also ends the session.
    pub fn set_resumed_by(&self, client: &ClientInfo) {
        *self.resumed_by.lock() = Some(Box::new(client.clone()));
    }

    /// Describes the session's latest connection, which differs from [`client`](Self::client) after a resumption.
    #[must_use]
    pub fn latest_client(&self) -> ClientInfo {
        self.resumed_by.lock().as_deref().unwrap_or(&self.client).clone()
    }

    /// Returns whether the latest connection is encrypted or comes from a network in `c2s.plaintext_networks`.
    #[must_use]
    pub fn may_send_password(&self) -> bool {
        self.latest_client().is_encrypted || self.has_flag(PLAINTEXT_NETWORK_FLAG)
    }

    /// Records whether the latest connection comes from a network in `c2s.plaintext_networks`.
    pub fn set_plaintext_network(&self, is_plaintext_network: bool) {
        if is_plaintext_network {
            self.set_flag(PLAINTEXT_NETWORK_FLAG);
        } else {
            self.clear_flag(PLAINTEXT_NETWORK_FLAG);
        }
    }

    /// Returns whether the device that opened or resumed the session has since been logged out.
    pub(crate) fn is_device_revoked(&self, access: &AccountAccess) -> bool {
        let is_revoked =
            |client: &ClientInfo| access.is_device_revoked(&client.id, self.resource(), client.revocations_version);
        is_revoked(&self.client) || self.resumed_by.lock().as_deref().is_some_and(is_revoked)
    }

    /// Acquires the credentials lock. Hold it from before a password change until after
    /// [`Self::set_credentials_version`], so that the periodic login check (see `resync`) does not mistake the client's
    /// own change for an external one and close the session.
    pub async fn credentials_lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.credentials_lock.lock().await
    }

    /// Returns the socket address of the client's current or most recent connection.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        *self.address.lock()
    }

    /// Records the socket address from which the client resumed the session.
    pub fn set_address(&self, address: SocketAddr) {
        *self.address.lock() = address;
    }

    /// Builds the session's entry for the cluster-wide session table.
    pub fn entry(&self) -> SessionEntry {
        SessionEntry {
            jid: self.jid.clone(),
            node: self.cluster_state.me(),
            generation: self.generation,
            account: self.account.id.get(),
            priority: self.priority(),
            has_been_available: self.has_been_available(),
            is_interested: self.is_interested(),
            has_carbons: self.has_carbons(),
            is_invisible: self.is_invisible(),
            bound_at: self.client.bound_at,
        }
    }

    /// Publishes the session's priority and state to peers.
    pub(crate) fn publish_change(&self) {
        // A session that sends on behalf of an account has no resource and is never published.
        if !self.cluster_state.is_standalone() && !self.jid.is_bare() {
            // Background stanzas run concurrently and the last update wins, so it must not carry an older entry.
            let _guard = self.publish_lock.lock();
            self.cluster_state.peers().update(self.entry());
        }
    }

    /// Returns whether the client has requested its roster, and so receives roster pushes (RFC 6121 §2.2).
    #[must_use]
    pub fn is_interested(&self) -> bool {
        self.is_interested.load(Ordering::Acquire)
    }

    /// Records that the client requested its roster.
    pub fn set_interested(&self) {
        if !self.is_interested.swap(true, Ordering::AcqRel) {
            self.publish_change();
        }
    }

    /// Returns whether the client has enabled carbons (XEP-0280).
    #[must_use]
    pub fn has_carbons(&self) -> bool {
        self.has_carbons.load(Ordering::Acquire)
    }

    /// Enables or disables carbons, and publishes the change to peers.
    pub fn set_carbons(&self, has_carbons: bool) {
        if self.has_carbons.swap(has_carbons, Ordering::AcqRel) != has_carbons {
            self.publish_change();
        }
    }

    /// Sets a flag. Flags survive resumption, even on another node.
    pub fn set_flag(&self, flag: &'static str) {
        self.flags.lock().insert(Cow::Borrowed(flag));
    }

    /// Clears a flag.
    pub fn clear_flag(&self, flag: &str) {
        let mut flags = self.flags.lock();
        flags.remove(flag);
        if flags.is_empty() {
            // An emptied set keeps its allocation.
            *flags = BTreeSet::new();
        }
    }

    /// Returns whether a flag is set.
    #[must_use]
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.lock().contains(flag)
    }

    /// Replaces all flags that start with `prefix` by one flag per value. The caller must bound the number of values.
    pub fn set_flag_values(&self, prefix: &'static str, values: impl IntoIterator<Item = String>) {
        let mut flags = self.flags.lock();
        flags.retain(|flag| !flag.starts_with(prefix));
        for value in values {
            flags.insert(Cow::Owned(format!("{prefix}{value}")));
        }
    }

    /// Returns the values that were last [set](Self::set_flag_values) for `prefix`.
    #[must_use]
    pub fn flag_values(&self, prefix: &str) -> Vec<String> {
        let flags = self.flags.lock();
        let values = flags.iter().filter_map(|flag| flag.strip_prefix(prefix));
        values.map(str::to_owned).collect()
    }

    /// Captures the session's presence and flags for handover to another node.
    pub fn snapshot(&self) -> SessionSnapshot {
        SessionSnapshot {
            presence: self.presence().map(|presence| frame::encode_stanza(&presence)),
            directed: self
                .directed
                .lock()
                .iter()
                .map(|(to, excess)| (to.to_string(), *excess))
                .collect(),
            recipients: self.revealed_to(),
            flags: self.flags.lock().iter().map(|flag| flag.clone().into_owned()).collect(),
        }
    }

    /// Restores state from another node before the session is published. `entry` is the session's entry on that node.
    pub fn restore(&self, entry: &SessionEntry, snapshot: SessionSnapshot) {
        self.has_been_available
            .store(entry.has_been_available, Ordering::Release);
        self.is_interested.store(entry.is_interested, Ordering::Release);
        self.has_carbons.store(entry.has_carbons, Ordering::Release);

        let presence = snapshot
            .presence
            .and_then(|bytes| frame::decode_stanza(entry.node, &bytes));
        if let (Some(presence), Some(priority)) = (presence, entry.priority) {
            *self.presence.lock() = Some(Arc::new(presence));
            self.priority.store(i16::from(priority), Ordering::Release);
        }
        let directed = snapshot.directed.iter();
        let directed = directed.filter_map(|(to, excess)| Some((to.parse().ok()?, *excess)));
        self.directed.lock().extend(directed);

        let recipients: Vec<Jid> = snapshot.recipients.iter().filter_map(|to| to.parse().ok()).collect();
        let mut current = self.recipients.lock();
        recipients.iter().for_each(|to| current.add(to));
        drop(current);
        self.flags.lock().extend(snapshot.flags.into_iter().map(Cow::Owned));
    }

    /// Returns whether one of these remote sessions has the same full JID and takes precedence, because this one is still
    /// binding it or is about to end. A session that is moving takes precedence itself, and forwards its stanzas.
    pub(crate) fn yields_to(&self, entries: &[Arc<SessionEntry>]) -> bool {
        entries.iter().any(|entry| entry.jid == self.jid)
            && (self.is_tentative.load(Ordering::Acquire) || self.inbox.is_closed() || self.inbox.is_ending())
    }

    pub(crate) fn set_tentative(&self, is_tentative: bool) {
        self.is_tentative.store(is_tentative, Ordering::Release);
    }

    /// Counts another client's attempt to bind this resource, and returns the total so far.
    pub(crate) fn count_conflict(&self) -> u32 {
        self.conflicts.fetch_add(1, Ordering::AcqRel) + 1
    }

    /// Charges the client for extra work caused by a stanza, such as a presence broadcast. The cost counts as bytes
    /// against its rate limit.
    pub fn add_cost(&self, bytes: usize) {
        self.cost.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns and resets the extra cost, in bytes.
    #[must_use]
    pub fn take_cost(&self) -> usize {
        self.cost.swap(0, Ordering::Relaxed)
    }

    /// Stops tracking a stored message as in flight, because the client has acknowledged it. If a peer forwarded the
    /// message, that peer is notified once the ack is committed.
    pub fn release_message(&self, id: LogId) {
        self.cluster_state
            .release_acknowledged(&self.account, self.generation, id);
    }

    /// Marks the client as connected, on either a new or a resumed stream.
    pub fn set_connected(&self) {
        self.stats.set_connected(true);
        if let Some(device) = self.device.get() {
            device.reconnected();
        }
        self.account.in_flight().reconnect(self.generation);
        self.inbox.set_disconnected(false);
    }

    /// Returns whether the client has reached its limit of in-progress stanzas.
    ///
    /// The session is notified when this clears. It must keep draining its inbox in the meantime, because the pending
    /// stanzas may be waiting for space there.
    #[must_use]
    pub fn has_too_many_pending_stanzas(&self) -> bool {
        self.slow_stanzas.is_full()
    }

    /// Waits until all of the client's stanzas have been handled, including those running in the background.
    pub async fn stanzas_handled(&self) {
        self.slow_stanzas.all_finished().await;
    }

    /// Applies backpressure by pausing reads from a client that is outpacing a recipient.
    pub fn throttle(&self, pause: Duration) {
        let micros = u32::try_from(pause.as_micros()).unwrap_or(u32::MAX);
        if micros > 0 {
            self.pause.fetch_max(micros, Ordering::Relaxed);
        }
    }

    /// Returns and resets the pending read pause. Called for every stanza.
    #[must_use]
    pub fn take_throttle(&self) -> Duration {
        match self.pause.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            _ => Duration::from_micros(self.pause.swap(0, Ordering::Relaxed).into()),
        }
    }

    /// Asks the session's task to close the stream with this error.
    pub fn close(&self, reason: StreamError) {
        self.inbox.close(reason);
    }

    /// Marks the session as ended. Called once teardown or handover is complete.
    pub(crate) fn set_ended(&self, router: &Arc<Router>) {
        router.sequencer.remove_session(router, self);
        self.end.has_ended.store(true, Ordering::Release);
        self.end.ended.notify_waiters();
    }

    /// Returns whether the session's teardown or handover is complete.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.end.has_ended.load(Ordering::Acquire)
    }

    /// Waits until the session's teardown or handover is complete.
    pub async fn ended(&self) {
        let notified = self.end.ended.notified();
        tokio::pin!(notified);
        notified.as_mut().enable();
        if !self.has_ended() {
            notified.await;
        }
    }
}
