//! A client's session as the router and features see it. The state of its stream belongs to the session's task in
//! `c2s`.

mod presence;
mod rooms;
mod start;

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI16, AtomicI64, AtomicU32, AtomicUsize, Ordering},
    },
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::{Jid, Stanza, StreamError};
use storage::{AccountAccess, LogId};
use tokio::sync::Notify;

use crate::{
    Account, DeviceState, Inbox, PendingAcks, SessionEntry, SessionStats, StanzaCapture,
    archive_reads::ArchiveReads,
    carbons::CopiedMessages,
    peers::{Backlog, ClusterState, SessionSnapshot, frame},
    recent_recipients::RecentRecipients,
    slow_stanzas::SlowStanzas,
};
use presence::UNAVAILABLE;
pub use rooms::{EnteredRoom, Standing};

/// A live session: a bound resource whose stream is open or can be resumed.
#[derive(Debug)]
pub struct Session {
    /// Number of the session. It distinguishes sessions that had the same full JID.
    pub generation: u64,
    /// Full JID.
    pub jid: Jid,
    /// Account of the session.
    pub account: Arc<Account>,
    /// Address, encryption and software of the client.
    pub client: ClientInfo,
    /// Address of the present connection. The client may resume its session from another network.
    address: Mutex<SocketAddr>,
    /// Stanzas for the client.
    pub inbox: Inbox,
    pub(crate) backlog: Backlog,
    /// Stanzas of the client that are not acknowledged yet, because their data is not in the database.
    pub pending_acks: PendingAcks,
    /// Stanzas of the client that wait for the database.
    pub(crate) slow_stanzas: SlowStanzas,
    /// Created on first use: see [`Session::device_state`].
    pub(crate) device: OnceLock<Box<dyn DeviceState>>,
    /// Traffic and state of the stream.
    pub stats: SessionStats,
    /// Recording of the session's stanzas, while an administrator inspects it.
    pub capture: StanzaCapture,
    start: Mutex<Option<start::Start>>,
    credentials_version: AtomicI64,
    credentials_lock: tokio::sync::Mutex<()>,
    /// The login that has last resumed the stream on this node.
    resumed_by: Mutex<Option<Box<ClientInfo>>>,
    priority: AtomicI16,
    presence: Mutex<Option<Arc<Stanza>>>,
    /// Recipients of directed presence, each with the bytes by which its presence exceeds the usual size.
    directed: Mutex<HashMap<Jid, usize>>,
    recipients: Mutex<RecentRecipients>,
    /// Recipients of the client's IQ requests.
    asked: Mutex<RecentRecipients>,
    /// Messages from the client of which the account's other clients have copies.
    pub(crate) copied: Mutex<CopiedMessages>,
    /// Stored messages that the client reads from the archive.
    pub(crate) archive_reads: Mutex<ArchiveReads>,
    /// Flags set by features.
    flags: Mutex<BTreeSet<Cow<'static, str>>>,
    has_been_available: AtomicBool,
    is_interested: AtomicBool,
    has_carbons: AtomicBool,
    conflicts: AtomicU32,
    cost: AtomicUsize,
    /// Time for which the stream must not be read, in microseconds.
    pause: AtomicU32,
    /// Informs other nodes of the session's priority and state.
    cluster_state: Arc<ClusterState>,
    end: End,
}

/// Connection of a client, as shown to administrators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientInfo {
    /// Address of the client at the resource binding: from a trusted proxy, or else from the socket. See
    /// [`Session::address`].
    pub address: SocketAddr,
    /// Whether the stream is encrypted.
    pub is_encrypted: bool,
    /// TLS version and cipher, if known.
    pub tls: Option<ClientTls>,
    /// Origin at which the client's web page and this server both are, such as `http://localhost:7070`. `None` for other
    /// clients. The client can claim any origin, so it is only for answers to this client.
    pub page_origin: Option<Box<str>>,
    /// SASL mechanism of the login.
    pub mechanism: &'static str,
    /// Id that the client keeps: from its user agent (XEP-0388), or else the resource that it has asked for. Empty if it
    /// has neither.
    pub id: Box<str>,
    /// Name of the client's software (XEP-0388 `<software/>`).
    pub software: Option<Box<str>>,
    /// Name of the device (XEP-0388 `<device/>`).
    pub device: Option<Box<str>>,
    /// Time of the resource binding.
    pub bound_at: Timestamp,
    /// Version of the account's credentials at the login; 0 for guests.
    pub credentials_version: i64,
    /// [`storage::Login::revocations_version`] at the login; 0 for guests.
    pub revocations_version: i64,
    /// Whether it binds by XEP-0386, whose answer has the state of the archive. Only the binding uses this.
    pub is_bind2: bool,
}

/// Encryption of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientTls {
    /// Version, as in `TLSv1.3`.
    pub version: &'static str,
    /// IANA name of the cipher suite.
    pub cipher: &'static str,
}

#[derive(Debug, Default)]
struct End {
    has_ended: AtomicBool,
    ended: Notify,
}

impl ClientInfo {
    /// Whether the client has logged in with a device password or with the token of an issuer, or is a program that acts
    /// for the account. It may chat, but not take the account over (XEP-0493 §3).
    #[must_use]
    pub fn is_delegated(&self) -> bool {
        matches!(self.mechanism, "OAUTHBEARER" | crate::on_behalf::NO_LOGIN)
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
        let inbox = inbox.sharing(&account.inbox_bytes);
        Arc::new(Self {
            generation,
            jid,
            account,
            start: Mutex::default(),
            credentials_version: AtomicI64::new(client.credentials_version),
            credentials_lock: tokio::sync::Mutex::default(),
            resumed_by: Mutex::default(),
            address: Mutex::new(client.address),
            client,
            inbox,
            backlog: Backlog::default(),
            pending_acks: PendingAcks::default(),
            slow_stanzas: SlowStanzas::default(),
            device: OnceLock::new(),
            stats: SessionStats::default(),
            capture: StanzaCapture::default(),
            priority: AtomicI16::new(UNAVAILABLE),
            presence: Mutex::default(),
            directed: Mutex::default(),
            recipients: Mutex::default(),
            asked: Mutex::default(),
            copied: Mutex::default(),
            archive_reads: Mutex::default(),
            flags: Mutex::default(),
            has_been_available: AtomicBool::new(false),
            is_interested: AtomicBool::new(false),
            has_carbons: AtomicBool::new(false),
            conflicts: AtomicU32::new(0),
            cost: AtomicUsize::new(0),
            pause: AtomicU32::new(0),
            cluster_state,
            end: End::default(),
        })
    }

    /// Resourcepart.
    #[must_use]
    pub fn resource(&self) -> &str {
        self.jid.resource().unwrap_or_default()
    }

    /// Version of the account's credentials that the client knows. After a change by somebody else, it may not change
    /// the password.
    #[must_use]
    pub fn credentials_version(&self) -> i64 {
        self.credentials_version.load(Ordering::Acquire)
    }

    /// Records that the client has changed the password, or has logged in again to resume its stream.
    pub fn set_credentials_version(&self, version: i64) {
        self.credentials_version.store(version, Ordering::Release);
    }

    /// Records the login that resumes the stream (XEP-0198 §5), so that the session also ends with that device.
    pub fn set_resumed_by(&self, client: &ClientInfo) {
        *self.resumed_by.lock() = Some(Box::new(client.clone()));
    }

    /// Whether the device that opened or resumed the session has been logged out since.
    pub(crate) fn is_device_revoked(&self, access: &AccountAccess) -> bool {
        let is_revoked =
            |client: &ClientInfo| access.is_device_revoked(&client.id, self.resource(), client.revocations_version);
        is_revoked(&self.client) || self.resumed_by.lock().as_deref().is_some_and(is_revoked)
    }

    /// Held from before a client changes its password until [`Self::set_credentials_version`], so that a resync does not
    /// mistake the change for somebody else's.
    pub async fn credentials_lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.credentials_lock.lock().await
    }

    /// Address of the client's present connection, or of the last one.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        *self.address.lock()
    }

    /// Records the address from which the client has resumed the session.
    pub fn set_address(&self, address: SocketAddr) {
        *self.address.lock() = address;
    }

    /// The session's entry in the tables of other nodes.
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

    /// Sends the session's priority and state to other nodes.
    fn publish_change(&self) {
        // A program that acts for an account has no resource, and is in no table.
        if !self.cluster_state.is_standalone() && !self.jid.is_bare() {
            self.cluster_state.peers().update(self.entry());
        }
    }

    /// Whether the client requested its roster and so gets roster pushes (RFC 6121 §2.2).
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

    /// Whether the client gets copies of messages that others of the account send and receive (XEP-0280).
    #[must_use]
    pub fn has_carbons(&self) -> bool {
        self.has_carbons.load(Ordering::Acquire)
    }

    /// Sets whether the client gets copies of messages.
    pub fn set_carbons(&self, has_carbons: bool) {
        if self.has_carbons.swap(has_carbons, Ordering::AcqRel) != has_carbons {
            self.publish_change();
        }
    }

    /// Sets a flag. It is kept when the session is resumed, on any node.
    pub fn set_flag(&self, flag: &'static str) {
        self.flags.lock().insert(Cow::Borrowed(flag));
    }

    /// Whether the flag is set.
    #[must_use]
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.lock().contains(flag)
    }

    /// Presence and flags of the session, for the node that takes it over.
    pub fn snapshot(&self) -> SessionSnapshot {
        SessionSnapshot {
            presence: self.presence().map(|presence| frame::bytes(&presence)),
            directed: self
                .directed
                .lock()
                .iter()
                .map(|(to, excess)| (to.to_string(), *excess))
                .collect(),
            recipients: self.informed(),
            flags: self.flags.lock().iter().map(|flag| flag.clone().into_owned()).collect(),
        }
    }

    /// Restores a session from another node, before it is published. `entry` is its entry on that node.
    pub fn restore(&self, entry: &SessionEntry, snapshot: SessionSnapshot) {
        self.has_been_available
            .store(entry.has_been_available, Ordering::Release);
        self.is_interested.store(entry.is_interested, Ordering::Release);
        self.has_carbons.store(entry.has_carbons, Ordering::Release);
        let presence = snapshot.presence.and_then(|bytes| frame::stanza(entry.node, &bytes));
        if let (Some(presence), Some(priority)) = (presence, entry.priority) {
            *self.presence.lock() = Some(Arc::new(presence));
            self.priority.store(i16::from(priority), Ordering::Release);
        }
        let directed = snapshot.directed.iter();
        let directed = directed.filter_map(|(to, excess)| Some((to.parse().ok()?, *excess)));
        self.directed.lock().extend(directed);
        let recipients: Vec<Jid> = snapshot.recipients.iter().filter_map(|to| to.parse().ok()).collect();
        let mut known = self.recipients.lock();
        recipients.iter().for_each(|to| known.add(to));
        drop(known);
        self.flags.lock().extend(snapshot.flags.into_iter().map(Cow::Owned));
    }

    /// Counts a client that wanted this session's resource. Returns the number so far.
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

    /// Records that the client has acknowledged the message of this row. If the message came from another node, that
    /// node gets a notice once the acknowledgement is in the database.
    pub fn release_message(&self, id: LogId) {
        self.cluster_state
            .release_acknowledged(&self.account, self.generation, id);
    }

    /// Records that the client has a connection: a new one, or one that continues its stream.
    pub fn set_connected(&self) {
        self.stats.set_connected(true);
        if let Some(device) = self.device.get() {
            device.reconnected();
        }
        self.account.in_flight().reconnect(self.generation);
        self.inbox.set_away(false);
    }

    /// Whether so many stanzas of the client wait for the database that its next ones must wait, too. The session is
    /// notified when that ends. Meanwhile it must go on to take stanzas from its inbox: some of the others may wait for
    /// room there.
    #[must_use]
    pub fn has_too_many_stanzas(&self) -> bool {
        self.slow_stanzas.is_full()
    }

    /// Waits until all stanzas of the client are handled, also those that wait for the database.
    pub async fn stanzas_handled(&self) {
        self.slow_stanzas.all_finished().await;
    }

    /// Pauses reading of the client's stream, because it sends faster than a recipient can read.
    pub fn throttle(&self, pause: Duration) {
        let micros = u32::try_from(pause.as_micros()).unwrap_or(u32::MAX);
        if micros > 0 {
            self.pause.fetch_max(micros, Ordering::Relaxed);
        }
    }

    /// Returns and resets the time for which the stream must not be read. Called for each stanza.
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

    /// Marks the session as ended. Called once everybody is informed.
    pub(crate) fn set_ended(&self) {
        self.end.has_ended.store(true, Ordering::Release);
        self.end.ended.notify_waiters();
    }

    /// Whether the session has ended and everybody is informed.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.end.has_ended.load(Ordering::Acquire)
    }

    /// Waits until the session has ended and everybody is informed.
    pub async fn ended(&self) {
        let notified = self.end.ended.notified();
        tokio::pin!(notified);
        notified.as_mut().enable();
        if !self.has_ended() {
            notified.await;
        }
    }
}
