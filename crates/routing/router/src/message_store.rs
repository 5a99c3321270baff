//! Writes messages to the message log and reads them back. The log is the database table that holds offline queues and
//! archives, with one *row* per message and account. `message_rules` decides which messages are stored.

use std::sync::Arc;

use protocol::{
    Child, Condition, Jid, Stanza, StanzaError,
    xep::stanza_id::{self, StanzaId},
};
use smallvec::SmallVec;
use storage::{LogDirection, LogId, NewEvent, ServerClock, Storage, StorageError, StoredMessage};

use crate::{
    Account, AckGuard, ClusterState, Core, Delivery, Features, FilterResult, Router, RoutingState, Session,
    TrustPolicy, Turn, database_stanza_error, delay::add_delay, message_rules::should_store,
};

/// Writes messages to the log, which holds both offline messages and archives.
pub struct MessageLog {
    storage: Storage,
    cluster_state: Arc<ClusterState>,
    trust_policy: Arc<TrustPolicy>,
    features: Arc<Features>,
}

/// What accompanies a row to its commit.
#[derive(Default)]
pub(crate) struct Commit {
    pub(crate) events: Vec<NewEvent>,
    /// Settled after the commit, which lets the server acknowledge the stanza to its sender.
    pub(crate) ack_guard: Option<AckGuard>,
    /// `None` for a row that has no place in the account's order because it is never archived.
    pub(crate) turn: Option<Turn>,
}

impl Commit {
    pub(crate) fn new(flow: &RoutingState<'_>, event: Option<NewEvent>) -> Self {
        Self {
            events: Vec::from_iter(event),
            ack_guard: flow.ack_guard(),
            turn: flow.turn.clone(),
        }
    }

    fn queue(self, router: &Arc<Router>, account: &Account, row: StoredMessage) -> Result<(), StanzaError> {
        let Some(turn) = self.turn else {
            return router.message_log.queue(row, self.events, self.ack_guard);
        };
        turn.append(router, account, row, self.events, self.ack_guard)
            .map_err(|error| queue_error(&error))
    }
}

impl MessageLog {
    pub(crate) fn new(core: &Core, features: &Arc<Features>) -> Self {
        Self {
            storage: core.storage.clone(),
            cluster_state: core.cluster_state.clone(),
            trust_policy: core.trust_policy.clone(),
            features: features.clone(),
        }
    }

    /// Appends a message to the recipient's log as row `id`. `is_archived` is the result of [`Self::is_archived`].
    ///
    /// # Errors
    /// Returns `resource-constraint` if the write queue is full. The stanza is still acknowledged, because the sender
    /// receives the error.
    pub(crate) fn append(
        &self,
        router: &Arc<Router>,
        account: &Account,
        id: LogId,
        stanza: &Stanza,
        is_archived: bool,
        commit: Commit,
    ) -> Result<(), StanzaError> {
        let peer = stanza.from.as_ref().map_or("", AsRef::as_ref);
        let sender = is_archived.then(|| self.trust_policy.effective_sender(account, stanza));
        let stranger = sender.filter(|sender| sender.trust.is_stranger());
        let row = StoredMessage {
            is_archived,
            stranger_origin: stranger
                .as_ref()
                .map(|sender| self.trust_policy.origin(&sender.jid).to_owned()),
            ..StoredMessage::received(account.id, id, peer, stored_bytes(stanza))
        };
        commit.queue(router, account, row)?;
        if is_archived {
            self.notify_archived(router, account, stanza, id, stranger.is_some());
        }
        Ok(())
    }

    /// Appends a message to the sender's archive as row `id`.
    ///
    /// # Errors
    /// See `append`.
    pub(crate) fn append_sent(
        &self,
        router: &Arc<Router>,
        account: &Account,
        to: &Jid,
        stanza: &Stanza,
        id: LogId,
        commit: Commit,
    ) -> Result<(), StanzaError> {
        let row = StoredMessage {
            direction: LogDirection::Sent,
            ..StoredMessage::archived(account.id, id, to.as_str(), stored_bytes(stanza))
        };
        commit.queue(router, account, row)?;
        self.notify_archived(router, account, stanza, id, false);
        Ok(())
    }

    /// Applies backpressure to the sender's stream while the write queue is backlogged.
    pub fn throttle_sender(&self, flow: &RoutingState<'_>) {
        if let Some(sender) = flow.sender_session {
            sender.throttle(self.storage.log().backpressure_delay(flow.stanza.size()));
        }
    }

    /// Queues a row and its events for the next commit, which settles `ack_guard`.
    ///
    /// # Errors
    ///
    /// Returns `resource-constraint` if the write queue is full.
    pub fn queue(
        &self,
        row: StoredMessage,
        events: Vec<NewEvent>,
        ack_guard: Option<AckGuard>,
    ) -> Result<(), StanzaError> {
        let queued = self
            .storage
            .log()
            .append_with_callback(row, events, settle_on_commit(ack_guard));
        queued.map_err(|error| queue_error(&error))
    }

    /// Returns whether a message that `account` sent or received belongs in its archive.
    pub fn is_archived(&self, account: &Account, stanza: &Stanza, direction: LogDirection) -> bool {
        if account.is_anonymous {
            return false;
        }
        let archive = self.features.providers().archive.as_deref();
        archive.is_some_and(|feature| feature.should_archive(account, stanza, direction))
    }

    fn notify_archived(&self, router: &Arc<Router>, account: &Account, stanza: &Stanza, row: LogId, is_stranger: bool) {
        if let Some(feature) = self.features.providers().archive.as_deref() {
            feature.message_archived(&router.context(), account, stanza, row, is_stranger);
        }
    }

    /// Stores a message that has no row yet and that the client may not have received.
    ///
    /// The row ID is derived from the send time, which preserves the message's timestamp and order. Does nothing if the
    /// message is not storable or the account is over quota.
    pub async fn store_delivery(&self, router: &Arc<Router>, session: &Session, delivery: &mut Delivery) {
        let account = &session.account;
        let id = delivery.storable_id(self.storage.clock());
        if delivery.log_id.is_some() || account.is_anonymous || !should_store(&delivery.stanza) {
            return;
        }
        if let Some(feature) = self.features.providers().message_store.as_deref() {
            let allowed = feature
                .check_quota(&router.context(), account, &delivery.stanza, None)
                .await;
            if !matches!(allowed, FilterResult::Continue) {
                return;
            }
        }

        let bytes = delivery.stanza.size();
        let stored = account
            .in_flight()
            .start_and_store(id, &[session.generation], SmallVec::new(), bytes, || {
                // Not archived: a message that belongs in the archive would already have a row.
                self.append(router, account, id, &delivery.stanza, false, Commit::default())
            });
        if stored.is_ok() {
            add_stanza_id(account, &mut delivery.stanza, id);
            delivery.log_id = Some(id);
        }
    }

    /// Deletes a blocked sender's message from both the offline queue and the archive. The row must have been locked
    /// for delivery to `session`.
    pub fn discard_message(&self, session: &Session, row: LogId) {
        let storage = self.storage.clone();
        self.cluster_state.spawn(async move {
            if let Err(error) = storage.pending_deliveries().delete_messages(&[row]).await {
                tracing::warn!(target: "router", %error, "failed to delete message from blocked sender");
            }
        });
        session.release_message(row);
    }
}

/// Serializes a stanza for the message log.
pub fn stored_bytes(stanza: &Stanza) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(stanza.size());
    stanza.write_standalone(&mut bytes);
    bytes
}

/// Returns a commit callback that settles `ack_guard` on success.
pub(crate) fn settle_on_commit(ack_guard: Option<AckGuard>) -> impl FnOnce(Result<(), StorageError>) + Send + 'static {
    move |result| match (result, ack_guard) {
        (Ok(()), Some(ack_guard)) => ack_guard.settle(),
        (Ok(()), None) => {}
        // Dropping the guard leaves the stanza unacknowledged, so the sender will retransmit it.
        (Err(error), _) => tracing::error!(target: "router", %error, "failed to store message"),
    }
}

/// Converts a failure to queue a message for the log into an error for its sender.
pub(crate) fn queue_error(error: &StorageError) -> StanzaError {
    match error {
        StorageError::Full | StorageError::Closed => queue_full(),
        error => database_stanza_error("storing a message", error),
    }
}

/// Adds the row ID as the stanza ID (XEP-0359), so that the ID is the same on every delivery path.
///
/// Messages that are neither displayed nor archived, such as OMEMO key exchanges, get no ID. Clients query the archive
/// starting from the last ID they saw, which fails if that ID is not in the archive (XEP-0313 §4.3.2).
pub(crate) fn add_stanza_id(account: &Account, stanza: &mut Stanza, id: LogId) {
    if !crate::has_user_content(stanza) && !crate::should_archive(stanza) && should_store(stanza) {
        return;
    }
    let id = StanzaId {
        id: id.to_string(),
        by: account.jid.clone(),
    };
    stanza.children.push(Child::from_element(&id.to_element()));
}

/// Parses a stored message and adds its stanza ID and send time (XEP-0160 §2). Logs an error and returns `None` if the
/// stanza is corrupt.
#[must_use]
pub fn read_stored(account: &Account, row: &StoredMessage, clock: &ServerClock) -> Option<Stanza> {
    let mut stanza = Stanza::parse(&row.stanza)
        .inspect_err(|error| tracing::error!(target: "router", id = %row.id, ?error, "stored message is corrupt"))
        .ok()?;
    // An imported message may carry a stanza ID from the account's previous server.
    stanza_id::strip(&mut stanza, &account.jid);
    add_stanza_id(account, &mut stanza, row.id);
    add_delay(
        &mut stanza,
        account.jid.to_domain(),
        clock.id_to_time(row.id),
        Some("Offline Storage"),
    );
    Some(stanza)
}

fn queue_full() -> StanzaError {
    base::metrics::MESSAGES_REJECTED_FOR_STORAGE.increment();
    StanzaError::with_text(
        Condition::ResourceConstraint,
        "the server's database is overloaded; resend the message later",
    )
}
