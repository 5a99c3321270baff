//! Resource binding (RFC 6120 §7) and the resolution of resource conflicts.
//!
//! A full JID belongs to at most one session in the whole cluster. If a client requests a resource that is in use, the
//! conflict policy either rejects the request or *displaces* (closes) the existing session. A session that
//! is still sending a throttled backlog is never displaced, because that would lose the backlog.

use base::settings::{Slot, Value};
use std::{sync::Arc, time::Duration};

use protocol::{Condition, Jid, StanzaError, StreamCondition, StreamError};
use storage::{Clock, SessionData, SystemClock};
use tokio::time::timeout;

use crate::{
    Account, ClientInfo, Router, Session, SessionEntry, hosts::host_gone, session_directory::InsertError,
    throttled_stanzas::is_sending_backlog,
};

/// Determines what happens when a client binds a resource that is already in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConflictPolicy {
    /// Close the existing session.
    Kick,
    /// Reject the new session.
    Reject,
    /// Reject the new session this many times, then close the existing one.
    KickAfter(u32),
}

/// Uses Openfire's encoding: the number of rejections before the existing session is closed, or −1 to always reject.
impl Slot for ConflictPolicy {
    fn get(&self) -> Value {
        Value::Int(match self {
            Self::Kick => 0,
            Self::Reject => -1,
            Self::KickAfter(rejections) => i64::from(*rejections),
        })
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self = match value.as_int()? {
            -1 => Self::Reject,
            0 => Self::Kick,
            rejections => Self::KickAfter(u32::try_from(rejections).ok()?),
        };
        Some(())
    }
}

/// Time allowed for a displaced session to end and send its unavailable presence.
pub(crate) const DISPLACE_TIMEOUT: Duration = Duration::from_secs(5);

/// Age in microseconds from which a pending bind yields to newer sessions. A prompt bind never does, so that clock skew
/// between nodes cannot reject an ordinary reconnect.
const STALLED_BIND_MICROS: i64 = 1_000_000;

/// Maximum number of bind attempts when clients race for the same resource.
const MAX_ATTEMPTS: usize = 8;

impl Router {
    /// Binds a new session of `account` to the JID `full_jid`. If the account is at its session limit, the session that
    /// has been disconnected the longest is closed.
    ///
    /// # Errors
    /// - `conflict` if the resource is in use and `policy` keeps the existing session, or if this bind has stalled and
    ///   a later one has taken the resource.
    /// - [`backlog_conflict`] if the existing session is still sending throttled stanzas.
    /// - `resource-constraint` if the account is at its session limit and all sessions are connected.
    /// - `not-authorized` if the login is no longer valid. See
    ///   [`AccessControl::is_login_valid`](crate::AccessControl::is_login_valid).
    pub async fn bind(
        self: &Arc<Self>,
        account: &Arc<Account>,
        full_jid: Jid,
        client: ClientInfo,
        policy: ConflictPolicy,
    ) -> Result<Arc<Session>, StanzaError> {
        let session = self.session_table.new_session(full_jid, account, client);
        let mut binding = Binding::new(self, session);
        for attempts_left in (0..MAX_ATTEMPTS).rev() {
            let (blocker, policy) = match binding.attempt().await {
                Ok(()) => {
                    let session = binding.finish();
                    // The host may have been removed during login.
                    if !self.hosts().contains(session.jid.domain()) {
                        session.close(host_gone());
                    }
                    return Ok(session);
                }
                Err(BindFailure::Rejected(error)) => return Err(error),
                Err(BindFailure::Conflict(blocker)) if binding.is_superseded_by(&blocker) => break,
                Err(BindFailure::Conflict(blocker)) => (blocker, policy),
                Err(BindFailure::TooManySessions) => {
                    let suspended = self.session_table.longest_suspended(&account.jid).await;
                    (suspended.ok_or_else(too_many_sessions)?, ConflictPolicy::Kick)
                }
            };

            // A client with an outdated password must not be able to displace a session.
            if !std::mem::take(&mut binding.is_login_checked) {
                self.access.check_login(&binding.session).await?;
            }
            // Only displace a session if another attempt will follow, so that one of the racing clients gets the
            // resource.
            if attempts_left == 0 || binding.session.inbox.is_closed() {
                break;
            }
            match blocker {
                BlockingSession::Local(other) => _ = displace(&other, policy).await?,
                BlockingSession::Remote(other) => {
                    self.session_table.displace_remote(&other, policy).await?;
                    binding.displaced.push(*other);
                }
            }
        }
        Err(StanzaError::with_text(
            Condition::Conflict,
            "multiple clients are trying to bind this resource at the same time",
        ))
    }

    /// Binds a session that this node is adopting, that is, restoring from the database after the session's original
    /// node went down. The session limit does not apply, because the session already existed.
    ///
    /// # Errors
    /// Returns `conflict` if another session has the same full JID. See also [`Self::bind`].
    pub async fn bind_adopted(self: &Arc<Self>, session: &Arc<Session>) -> Result<(), StanzaError> {
        // The device may have logged in on a peer while its record was being read. Reserving the full JID here would
        // divert that session's IQs until the cluster rejects the duplicate.
        if self.session_table.is_bound(&session.jid) {
            return Err(Condition::Conflict.into());
        }

        // The record does not list the viewers, so assume only those who may see the session now.
        if session.visible_presence().is_some() {
            session.viewers.add(&self.context().watchers(&session.account));
        }

        let mut binding = Binding::new(self, session.clone());
        match binding.reserve(usize::MAX).await {
            Ok(_) => binding.is_bound = true,
            Err(BindFailure::Rejected(error)) => return Err(error),
            Err(BindFailure::Conflict(_) | BindFailure::TooManySessions) => return Err(Condition::Conflict.into()),
        }
        Ok(())
    }
}

/// A bind in progress. If it fails or is canceled, dropping this value releases the resource.
struct Binding<'a> {
    router: &'a Arc<Router>,
    session: Arc<Session>,
    /// Whether the session has claimed its full JID in this node's session directory.
    is_reserved: bool,
    /// Whether the bind has succeeded, in which case dropping this value does nothing.
    is_bound: bool,
    /// Whether the last attempt validated the login.
    is_login_checked: bool,
    /// Remote sessions that this bind has displaced. The cluster may keep listing them for a short time.
    displaced: Vec<SessionEntry>,
}

/// The reason a bind attempt failed.
enum BindFailure {
    Conflict(BlockingSession),
    /// The account is at its session limit.
    TooManySessions,
    Rejected(StanzaError),
}

/// A session that must end before another one can be bound.
pub(crate) enum BlockingSession {
    Local(Arc<Session>),
    Remote(Box<SessionEntry>),
}

impl<'a> Binding<'a> {
    fn new(router: &'a Arc<Router>, session: Arc<Session>) -> Self {
        Self {
            router,
            session,
            is_reserved: false,
            is_bound: false,
            is_login_checked: false,
            displaced: Vec::new(),
        }
    }

    /// Returns whether a later bind overtook this stalled one, whose client has presumably given up and reconnected.
    fn is_superseded_by(&self, blocker: &BlockingSession) -> bool {
        let requested_at = self.session.client.bound_at;
        let other_bound_at = match blocker {
            BlockingSession::Local(other) => other.client.bound_at,
            BlockingSession::Remote(other) => other.bound_at,
        };
        let age_micros = SystemClock.now().as_microsecond() - requested_at.as_microsecond();
        other_bound_at > requested_at && age_micros >= STALLED_BIND_MICROS
    }

    /// Counts the account's other sessions on peers.
    fn count_remote_sessions(&self) -> usize {
        let jid = &self.session.jid;
        let remote_sessions = &self.router.cluster_state().remote_sessions;
        let entries = remote_sessions.sessions(jid.bare_str());
        let has_ended = |entry: &SessionEntry| self.displaced.iter().any(|ended| ended.is_same(entry));
        entries
            .iter()
            .filter(|entry| entry.jid != *jid && !has_ended(entry))
            .count()
    }

    /// Reserves the resource and notifies the features.
    async fn attempt(&mut self) -> Result<(), BindFailure> {
        let max = self.router.settings().sessions_per_account;
        let data = self.reserve(max.saturating_sub(self.count_remote_sessions())).await?;
        let cx = self.router.context();
        for feature in self.router.features().iter() {
            feature.session_bound(&cx, &self.session, data.as_ref()).await;
        }
        Ok(())
    }

    /// Reserves the resource locally, then cluster-wide. `max` limits the account's sessions on this node.
    async fn reserve(&mut self, max: usize) -> Result<Option<SessionData>, BindFailure> {
        let router = self.router;
        let session = &self.session;
        session.set_tentative(true);
        match router.directory().insert(session, max) {
            Ok(()) => self.is_reserved = true,
            Err(InsertError::TooManySessions) => return Err(BindFailure::TooManySessions),
            Err(InsertError::Conflict(other)) => return Err(BindFailure::Conflict(BlockingSession::Local(other))),
        }

        router.sequencer.add_session(router, session);

        // Validate the login after the insertion, so that any later revocation finds the session and closes it.
        let data = router.access.start_session(session).await.map_err(|rejection| {
            router.directory().remove(session);
            self.is_reserved = false;
            // The account may have been deleted, in which case messages to its JID must not find it in the cache.
            if rejection.condition == Condition::NotAuthorized
                && !router.directory().contains(session.account.jid.as_str())
            {
                router.accounts().invalidate_local(&session.account.jid);
            }
            BindFailure::Rejected(rejection)
        })?;
        self.is_login_checked = true;

        if let Err(failure) = router.session_table.publish(session).await {
            router.directory().remove(session);
            self.is_reserved = false;
            if failure.is_err() {
                // The session may still have been published if this node joined a cluster in the meantime.
                let peers = router.cluster_state().peers();
                peers.withdraw(session.jid.clone(), session.generation).await;
            }
            return Err(match failure {
                Ok(other) => BindFailure::Conflict(BlockingSession::Remote(Box::new(other))),
                Err(error) => BindFailure::Rejected(error),
            });
        }
        session.set_tentative(false);
        Ok(data)
    }

    fn finish(mut self) -> Arc<Session> {
        self.is_bound = true;
        self.session.clone()
    }
}

impl Drop for Binding<'_> {
    fn drop(&mut self) {
        if self.is_bound {
            return;
        }
        let router = self.router.clone();
        let session = self.session.clone();
        router.directory().remove(&session);
        session.set_ended(&router);
        let is_published = self.is_reserved && !router.cluster_state().is_standalone();
        let peers = router.cluster_state().peers();
        let withdrawal = is_published.then(|| peers.withdraw(session.jid.clone(), session.generation));
        // Stanzas for the full JID may have arrived already.
        let queued = session.inbox.close_and_take();
        if withdrawal.is_none() && queued.is_empty() {
            return;
        }
        self.router.cluster_state().spawn(async move {
            if let Some(withdrawal) = withdrawal {
                withdrawal.await;
            }
            router.reroute_queued(&session, queued, 0).await;
        });
    }
}

/// Closes a session whose resource another client wants, if `policy` allows. Returns whether it ended in time.
pub(crate) async fn displace(other: &Session, policy: ConflictPolicy) -> Result<bool, StanzaError> {
    let is_kicked = match policy {
        ConflictPolicy::Kick => true,
        // A hibernating session is being kept for a disconnected device. That device has now reconnected but could not
        // resume its stream, so it may replace its old session regardless of the policy.
        _ if other.is_hibernating() => true,
        ConflictPolicy::Reject => false,
        ConflictPolicy::KickAfter(rejections) => other.count_conflict() > rejections,
    };
    if !is_kicked {
        return Err(StanzaError::with_text(
            Condition::Conflict,
            "the resource is in use by another client of this account",
        ));
    }
    if is_sending_backlog(other) {
        return Err(backlog_conflict());
    }

    other.close(StreamError::with_text(
        StreamCondition::Conflict,
        "replaced by a new session with the same resource",
    ));
    let has_ended = timeout(DISPLACE_TIMEOUT, other.ended()).await.is_ok();
    if !has_ended {
        tracing::warn!(target: "router", domain = other.jid.domain(), "timed out waiting for displaced session to end");
    }
    Ok(has_ended)
}

/// Returns the error for a resource whose session must first finish sending its throttled stanzas. The caller can bind
/// a different resource instead.
#[must_use]
pub fn backlog_conflict() -> StanzaError {
    StanzaError::with_text(
        Condition::Conflict,
        "the session with this resource is still sending throttled stanzas",
    )
}

/// Returns the error for a bind that the cluster did not confirm in time.
pub(crate) fn cluster_unavailable() -> StanzaError {
    StanzaError::with_text(
        Condition::ResourceConstraint,
        "the cluster is not responding; try again later",
    )
}

fn too_many_sessions() -> StanzaError {
    let limit = protocol::Element::new("resource-limit-exceeded", "urn:xmpp:errors");
    StanzaError::with_text(
        Condition::ResourceConstraint,
        "the account has reached its session limit; close another session first",
    )
    .with_application(limit)
}
