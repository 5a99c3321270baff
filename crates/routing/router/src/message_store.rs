//! Stored messages: functions that write them to the log and read them. `message_rules` says which ones are stored.

use std::sync::Arc;

use protocol::{
    Child, Condition, Jid, Stanza, StanzaError,
    xep::stanza_id::{self, StanzaId},
};
use smallvec::SmallVec;
use storage::{LogDirection, LogId, NewEvent, ServerClock, Storage, StorageError, StoredMessage};

use crate::{
    Account, AckGuard, ClusterState, Core, Delivery, Features, FilterResult, Flow, Router, Session, TrustPolicy,
    delay::add_delay, message_rules::should_store, unavailable,
};

/// Writes messages to the log, which holds both offline messages and archives.
pub struct MessageLog {
    storage: Storage,
    cluster_state: Arc<ClusterState>,
    trust_policy: Arc<TrustPolicy>,
    features: Arc<Features>,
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

    /// Adds a message to the log of its recipient, as the row `id`. Settles `ack_guard` when the row is in the database.
    /// `is_archived`: see [`Self::is_archived`]. The events are written with the row.
    ///
    /// # Errors
    /// `resource-constraint` if too many messages wait for the database. The sender's stanza is then acknowledged, because
    /// the sender gets the error.
    pub(crate) fn append(
        &self,
        router: &Arc<Router>,
        account: &Account,
        id: LogId,
        stanza: &Stanza,
        is_archived: bool,
        (events, ack_guard): (Vec<NewEvent>, Option<AckGuard>),
    ) -> Result<(), StanzaError> {
        let peer = stanza.from.as_ref().map_or("", AsRef::as_ref);
        let sender = is_archived.then(|| self.trust_policy.sender_of(account, stanza));
        let stranger = sender.filter(|sender| sender.trust.is_stranger());
        let row = StoredMessage {
            is_archived,
            stranger: stranger
                .as_ref()
                .map(|sender| self.trust_policy.origin(&sender.jid).to_owned()),
            ..StoredMessage::received(account.id, id, peer, stored_bytes(stanza))
        };
        self.queue(row, events, ack_guard)?;
        if is_archived {
            self.announce_archived(router, account, stanza, id, stranger.is_some());
        }
        Ok(())
    }

    /// Adds a message to the archive of the account that sends it, as the row `id`. Settles `ack_guard` when the row is
    /// in the database.
    ///
    /// # Errors
    /// As `append`.
    pub(crate) fn append_sent(
        &self,
        router: &Arc<Router>,
        account: &Account,
        to: &Jid,
        stanza: &Stanza,
        (id, event): (LogId, Option<NewEvent>),
        ack_guard: Option<AckGuard>,
    ) -> Result<(), StanzaError> {
        let row = StoredMessage {
            direction: LogDirection::Sent,
            ..StoredMessage::archived(account.id, id, to.as_str(), stored_bytes(stanza))
        };
        self.queue(row, Vec::from_iter(event), ack_guard)?;
        self.announce_archived(router, account, stanza, id, false);
        Ok(())
    }

    /// Slows the sender's stream down while many messages wait for the database.
    pub fn throttle_sender(&self, flow: &Flow<'_>) {
        if let Some(sender) = flow.sender {
            sender.throttle(self.storage.log().pause(flow.stanza.size()));
        }
    }

    /// Queues a row and its events for the next commit, which settles `ack_guard`.
    ///
    /// # Errors
    ///
    /// `resource-constraint` if too many messages wait for the database.
    pub fn queue(
        &self,
        row: StoredMessage,
        events: Vec<NewEvent>,
        ack_guard: Option<AckGuard>,
    ) -> Result<(), StanzaError> {
        let queued = self.storage.log().append_then(row, events, settling(ack_guard));
        queued.map_err(|error| not_queued(&error))
    }

    /// Whether a message comes into the archive of an account that has received or sent it.
    pub fn is_archived(&self, account: &Account, stanza: &Stanza, direction: LogDirection) -> bool {
        let archive = self
            .features
            .ports()
            .archive
            .as_deref()
            .filter(|_| !account.is_anonymous);
        archive.is_some_and(|feature| feature.should_archive(account, stanza, direction))
    }

    fn announce_archived(
        &self,
        router: &Arc<Router>,
        account: &Account,
        stanza: &Stanza,
        row: LogId,
        is_stranger: bool,
    ) {
        if let Some(feature) = self.features.ports().archive.as_deref() {
            feature.message_archived(&router.context(), account, stanza, row, is_stranger);
        }
    }

    /// Stores a message that its client may not have received, and that has no row yet. The row gets the ID from the
    /// time at which the message was sent. So the message keeps its time, and its place among the others. Nothing is
    /// stored if the message must not be, or if the account's quota is full.
    pub async fn store_delivery(&self, router: &Arc<Router>, session: &Session, delivery: &mut Delivery) {
        let account = &session.account;
        let id = delivery.storable_id(self.storage.clock());
        if delivery.log_id.is_some() || account.is_anonymous || !should_store(&delivery.stanza) {
            return;
        }
        if let Some(feature) = self.features.ports().message_store.as_deref() {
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
                // If it belonged in the archive, it would have a row already.
                self.append(router, account, id, &delivery.stanza, false, (Vec::new(), None))
            });
        if stored.is_ok() {
            add_stanza_id(account, &mut delivery.stanza, id);
            delivery.log_id = Some(id);
        }
    }

    /// Deletes a message that a session has locked, also from the archive, because its sender is blocked.
    pub fn discard_message(&self, session: &Session, row: LogId) {
        let storage = self.storage.clone();
        self.cluster_state.spawn(async move {
            if let Err(error) = storage.waiting().delete_messages(&[row]).await {
                tracing::warn!(target: "router", %error, "could not delete a message of a blocked sender");
            }
        });
        session.release_message(row);
    }
}

/// Serialises a stanza for the message log.
pub fn stored_bytes(stanza: &Stanza) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(stanza.size());
    stanza.write_standalone(&mut bytes);
    bytes
}

/// A function for the end of a commit, which allows the acknowledgement.
pub(crate) fn settling(ack_guard: Option<AckGuard>) -> impl FnOnce(Result<(), StorageError>) + Send + 'static {
    move |result| match (result, ack_guard) {
        (Ok(()), Some(ack_guard)) => ack_guard.settle(),
        (Ok(()), None) => {}
        // The guard is dropped. So the stanza is never acknowledged, and its sender sends it again.
        (Err(error), _) => tracing::error!(target: "router", %error, "could not store a message"),
    }
}

/// The error for the sender of a message that the log has not taken.
pub(crate) fn not_queued(error: &StorageError) -> StanzaError {
    match error {
        StorageError::Full | StorageError::Closed => queue_full(),
        error => unavailable("storing a message", error),
    }
}

/// Adds the stanza ID (XEP-0359), which is the number of the row. So the ID is the same however the message is
/// delivered.
///
/// A message that is neither shown nor archived gets none, such as a key of OMEMO. Clients ask the archive for the
/// messages after the last ID that they have seen, and that fails if the archive does not have it (XEP-0313 §4.3.2).
pub(crate) fn add_stanza_id(account: &Account, stanza: &mut Stanza, id: LogId) {
    if !crate::has_readable_content(stanza) && !crate::should_archive(stanza) && should_store(stanza) {
        return;
    }
    let id = StanzaId {
        id: id.to_string(),
        by: account.jid.clone(),
    };
    stanza.children.push(Child::from_element(&id.to_element()));
}

/// Parses the message of a row, and adds its stanza ID and the time at which it was sent (XEP-0160 §2). Returns `None`
/// and logs an error if the stanza is damaged.
#[must_use]
pub fn read_stored(account: &Account, row: &StoredMessage, clock: &ServerClock) -> Option<Stanza> {
    let mut stanza = Stanza::parse(&row.stanza)
        .inspect_err(|error| tracing::error!(target: "router", id = %row.id, ?error, "a stored message is damaged"))
        .ok()?;
    // An imported message may have the stanza ID of the account's old server.
    stanza_id::strip(&mut stanza, &account.jid);
    add_stanza_id(account, &mut stanza, row.id);
    add_delay(
        &mut stanza,
        account.jid.to_domain(),
        clock.time_of(row.id),
        Some("Offline Storage"),
    );
    Some(stanza)
}

fn queue_full() -> StanzaError {
    base::metrics::MESSAGES_REFUSED_FOR_STORAGE.increment();
    StanzaError::with_text(
        Condition::ResourceConstraint,
        "the server's database is too slow at the moment; send the message again later",
    )
}
