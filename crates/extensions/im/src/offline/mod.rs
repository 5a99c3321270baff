//! XEP-0160: Offline Messages.
//!
//! A message that no session accepts is stored as an undelivered row in the account's message log. When a session
//! becomes available, the stored messages are delivered to it one page at a time, which is called a replay. The session
//! locks each row before sending it, so that the account's other sessions do not replay the same message.

mod partitions;
mod quota;

use std::{sync::Arc, time::Duration};

use protocol::{Condition, Kind, MessageType, Stanza, StanzaError, ns};
use push::mark_replayed;
use router::{
    Account, AckGuard, Context, Delivery, Disco, Feature, FilterResult, LockError, LogCursor, MessageStore, Providers,
    ReplayAction, ReplayOutcome, Session, Step, UndeliveredMessage, Xep, async_trait, read_stored, should_store,
};
use storage::{LogId, StoredMessage};

use crate::{LiveSettings, OfflinePolicy, OfflineSettings};
pub(crate) use partitions::OFFLINE_MESSAGES;
pub(crate) use quota::OfflineQuota;

/// Maximum number of messages replayed to a session before it requests more. This is well below the capacity of its
/// inbox, the queue of stanzas waiting to be written to the client.
const PAGE_ROWS: usize = 200;
/// Maximum total size of one page of replayed messages.
const PAGE_BYTES: usize = 1024 * 1024;
/// Maximum per-message delay imposed on a sender when the recipient's clients are slow to ack.
const MAX_BACKPRESSURE_DELAY: Duration = Duration::from_millis(100);

/// Stores messages for offline accounts, and replays them when a session becomes available.
pub(crate) struct Offline {
    settings: LiveSettings,
    quota: Arc<OfflineQuota>,
}

impl Offline {
    pub(crate) fn new(settings: &LiveSettings, quota: &Arc<OfflineQuota>) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            quota: quota.clone(),
        })
    }
}

#[async_trait]
impl Feature for Offline {
    fn name(&self) -> &'static str {
        "offline"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(160, "1.0.1"), Xep(203, "2.0")]
    }

    fn disco(&self) -> Disco {
        Disco {
            host: &["msgoffline"],
            ..Disco::default()
        }
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.message_store = Some(self);
    }
}

#[async_trait]
impl MessageStore for Offline {
    fn store_message(
        &self,
        cx: &Context,
        account: Option<&Arc<Account>>,
        message: UndeliveredMessage,
    ) -> Result<Option<LogId>, StanzaError> {
        handle_undelivered(self, cx, account, message)
    }

    async fn reserve_quota(&self, cx: &Context, account: &Account, message: &Stanza) -> Result<bool, StanzaError> {
        let settings = self.settings.load().offline.clone();
        if account.is_anonymous || decide(settings.policy, message) != Decision::StoreWithinQuota {
            return Ok(true);
        }
        self.quota.reserve(cx, account, message, &settings).await
    }

    async fn check_quota(
        &self,
        cx: &Context,
        account: &Arc<Account>,
        message: &Stanza,
        sender: Option<&Arc<Session>>,
    ) -> FilterResult {
        let settings = self.settings.load().offline.clone();
        if settings.policy == OfflinePolicy::Always {
            return FilterResult::Continue;
        }
        if self.quota.reserve_live(cx, account, message, &settings).await {
            if let Some(sender) = sender {
                sender.throttle(backpressure_delay(account, &settings));
            }
            return FilterResult::Continue;
        }
        cx.tracer().trace(message, Step::QuotaFull);
        match settings.policy {
            OfflinePolicy::StoreOrDrop | OfflinePolicy::Drop => {
                base::metrics::OFFLINE_MESSAGES_DROPPED.increment();
                FilterResult::Drop
            }
            _ => FilterResult::Reject(quota_full_error(message)),
        }
    }

    fn backpressure_delay(&self, account: &Account) -> Duration {
        let settings = &self.settings.load().offline;
        match settings.policy {
            OfflinePolicy::Always => Duration::ZERO,
            _ => backpressure_delay(account, settings),
        }
    }

    async fn replay_messages(&self, cx: &Context, session: &Arc<Session>, after: Option<LogId>) -> ReplayOutcome {
        self.send_page(cx, session, after).await
    }
}

/// Returns how long to throttle the sender, which keeps a burst of messages from exhausting the quota. The delay starts
/// when the recipient's unacked messages reach a quarter of the quota, and grows linearly to its maximum at half.
fn backpressure_delay(account: &Account, settings: &OfflineSettings) -> Duration {
    let used = account.in_flight_usage().rows;
    let quarter = settings.max_messages / 4;
    let excess = used.saturating_sub(quarter).min(quarter);
    match quarter {
        0 => Duration::ZERO,
        _ => MAX_BACKPRESSURE_DELAY.mul_f64(excess as f64 / quarter as f64),
    }
}

/// The action to take for an undelivered message.
#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Store,
    StoreWithinQuota,
    Bounce,
    Drop,
}

/// Applies `policy` to a storable message (XEP-0160 §3, XEP-0334 §4.2). Any other message is bounced if it has a body,
/// and dropped if not.
fn decide(policy: OfflinePolicy, stanza: &Stanza) -> Decision {
    // Groupchat messages count as storable here. The router only hands over those that are not in any archive, which
    // the recipient has no other way to get.
    if !should_store(stanza) && stanza.kind != Kind::Message(MessageType::Groupchat) {
        return if stanza.has("body", ns::CLIENT) {
            Decision::Bounce
        } else {
            Decision::Drop
        };
    }
    match policy {
        OfflinePolicy::Always => Decision::Store,
        OfflinePolicy::StoreOrBounce | OfflinePolicy::StoreOrDrop => Decision::StoreWithinQuota,
        OfflinePolicy::Bounce => Decision::Bounce,
        OfflinePolicy::Drop => Decision::Drop,
    }
}

/// Stores, bounces or drops a message that no session accepted, returning its log ID if it was stored. The sender sees
/// the same outcome whether or not the account exists.
fn handle_undelivered(
    feature: &Offline,
    cx: &Context,
    account: Option<&Arc<Account>>,
    message: UndeliveredMessage,
) -> Result<Option<LogId>, StanzaError> {
    let settings = feature.settings.load().offline.clone();
    let decision = decide(settings.policy, &message.stanza);
    let quota = &feature.quota;
    let stanza = &message.stanza;
    if matches!(decision, Decision::Bounce | Decision::Drop) || account.is_some_and(|account| account.is_anonymous) {
        cx.tracer().trace(stanza, Step::NotStored);
    }

    let fits = match (decision, account) {
        (Decision::Bounce, _) => return Err(bounce()),
        (Decision::Drop, _) => return drop_message(message.ack_guard),
        (_, Some(account)) if account.is_anonymous => return Err(bounce()),
        (Decision::Store, _) => true,
        (_, Some(_)) => message.fits_quota,
        (_, None) => (stanza.to.as_ref()).is_none_or(|to| quota.reserve_for_missing_account(cx, to, stanza, &settings)),
    };
    if !fits && account.is_some() {
        cx.tracer().trace(stanza, Step::QuotaFull);
    }

    match account {
        Some(account) if fits => {
            let row = cx.append(account, message)?;
            account.mark_queued_offline(row);
            base::metrics::OFFLINE_MESSAGES_STORED.increment();
            Ok(Some(row))
        }
        _ if fits || settings.policy == OfflinePolicy::StoreOrDrop => drop_message(message.ack_guard),
        _ => Err(quota_full_error(stanza)),
    }
}

fn drop_message(ack_guard: Option<AckGuard>) -> Result<Option<LogId>, StanzaError> {
    if let Some(ack_guard) = ack_guard {
        ack_guard.settle();
    }
    base::metrics::OFFLINE_MESSAGES_DROPPED.increment();
    Ok(None)
}

/// Counts a bounced message and returns the error for its sender.
fn bounce() -> StanzaError {
    base::metrics::OFFLINE_MESSAGES_BOUNCED.increment();
    Condition::ServiceUnavailable.into()
}

/// Like [`bounce`], but for an over-quota message. Rooms get a different error, because the usual one would make them
/// kick the occupant.
fn quota_full_error(message: &Stanza) -> StanzaError {
    base::metrics::OFFLINE_MESSAGES_BOUNCED.increment();
    let is_from_occupant = message.from.as_ref().is_some_and(|from| !from.is_bare());
    let is_private = is_from_occupant && message.kind != Kind::Message(MessageType::Groupchat);
    let condition = match message.has("x", ns::MUC_USER) {
        true if is_private => return router::over_quota_error(),
        true => Condition::ResourceConstraint,
        false => Condition::ServiceUnavailable,
    };
    StanzaError::with_text(
        condition,
        "the recipient has too many undelivered messages; try again later",
    )
}

impl Offline {
    /// Replays up to one page of the messages following `after`, in order.
    async fn send_page(&self, cx: &Context, session: &Session, after: Option<LogId>) -> ReplayOutcome {
        let replay = session.begin_replay(after);
        let account = &session.account;
        if account.is_anonymous {
            session.replay_done_up_to(&replay, None);
            return ReplayOutcome::Complete;
        }

        self.quota.invalidate(account.id);
        // Leave half of the inbox free for live traffic.
        let page_rows = PAGE_ROWS.min(session.inbox.capacity() / 2).max(1);
        let mut sent = 0;
        let mut bytes = 0;
        let mut cursor = LogCursor::starting_after(after);
        while !cursor.is_at_end() {
            let rows = match cx.lock_messages(session, &mut cursor).await {
                Ok(rows) => rows,
                Err(error) => return lock_failed(session, &error),
            };
            let mut rows = rows.into_iter();
            while let Some((id, row)) = rows.next() {
                session.inbox.replayed_up_to(id);
                let Some(row) = row else { continue };
                let size = row.stanza.len();
                match send_row(cx, session, &row) {
                    SendResult::Sent => (sent, bytes) = (sent + 1, bytes + size),
                    SendResult::Skipped => {}
                    SendResult::SessionEnded => {
                        unlock_messages(cx, session, rows);
                        return ReplayOutcome::Complete;
                    }
                }
                if sent >= page_rows || bytes >= PAGE_BYTES {
                    unlock_messages(cx, session, rows);
                    session.replay_done_up_to(&replay, Some(id));
                    return ReplayOutcome::Partial(id);
                }
            }
            session.replay_done_up_to(&replay, cursor.last_read());
        }
        session.replay_done_up_to(&replay, None);
        ReplayOutcome::Complete
    }
}

/// Unlocks rows that were locked for this page but will not be sent.
fn unlock_messages(cx: &Context, session: &Session, rows: impl Iterator<Item = (LogId, Option<StoredMessage>)>) {
    let locked: Vec<LogId> = rows.filter_map(|(id, row)| row.map(|_| id)).collect();
    cx.unlock_messages(session, &locked);
}

/// Handles a failure to lock rows. The rows stay in the log for the next replay.
fn lock_failed(session: &Session, error: &LockError) -> ReplayOutcome {
    match error {
        LockError::RetryLater(flush_status) => {
            session.note_flush_status(*flush_status);
            ReplayOutcome::AwaitingPeer
        }
        LockError::Storage(error) => {
            tracing::warn!(target: "offline", %error, "failed to read offline messages; retrying in 2 s");
            base::metrics::DATABASE_ERRORS.increment();
            ReplayOutcome::Failed
        }
    }
}

/// Result of sending one row.
enum SendResult {
    Sent,
    /// The message is corrupt, its sender is blocked, or the client gets it from the archive or as a carbon.
    Skipped,
    SessionEnded,
}

fn send_row(cx: &Context, session: &Session, row: &StoredMessage) -> SendResult {
    let account = &session.account;
    // Leave a corrupt message locked so that it is not retried endlessly.
    let Some(stanza) = read_stored(account, row, cx.storage().clock()) else {
        return SendResult::Skipped;
    };
    if cx.blocklist().rejects_stanza(&stanza) {
        cx.tracer().trace(&stanza, Step::BlockedByServer);
        cx.discard_message(session, row.id);
        return SendResult::Skipped;
    }
    let action = session.claim_for_replay(row);
    if action == ReplayAction::AwaitCarbon {
        if session.inbox.is_closed() {
            cx.unlock_messages(session, &[row.id]);
            return SendResult::SessionEnded;
        }
        return SendResult::Skipped;
    }
    if action == ReplayAction::Acknowledge || is_from_blocked(cx, account, &stanza) {
        if action == ReplayAction::Send {
            cx.tracer().trace(&stanza, Step::BlockedByRecipient);
        }
        cx.storage().log().acknowledge(account.id, [row.id]);
        session.release_message(row.id);
        return SendResult::Skipped;
    }

    mark_replayed(session, &stanza);
    match session.inbox.push_replayed(Delivery::stored(stanza, row.id)) {
        Ok(()) => {
            session.mark_seen(row.id);
            SendResult::Sent
        }
        Err(_) => {
            cx.unlock_messages(session, &[row.id]);
            SendResult::SessionEnded
        }
    }
}

/// Returns whether the account blocks the sender. A block also applies to messages that predate it (XEP-0191 §3.3).
fn is_from_blocked(cx: &Context, account: &Account, stanza: &Stanza) -> bool {
    let author = cx.trust_policy().author(stanza);
    let mut senders = stanza.from.iter().chain(author.as_deref());
    senders.any(|sender| {
        account
            .loaded_profile()
            .is_some_and(|profile| profile.blocked().matches(sender))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn policy_applies_only_to_storable_messages() {
        const BODY: &str = "<body>hi</body>";
        const NO_STORE: &str = "<body>hi</body><no-store xmlns='urn:xmpp:hints'/>";
        const STATE: &str = "<active xmlns='http://jabber.org/protocol/chatstates'/>";
        for (policy, payload, expected) in [
            (OfflinePolicy::StoreOrBounce, BODY, Decision::StoreWithinQuota),
            (OfflinePolicy::StoreOrDrop, BODY, Decision::StoreWithinQuota),
            (OfflinePolicy::Always, BODY, Decision::Store),
            (OfflinePolicy::Bounce, BODY, Decision::Bounce),
            (OfflinePolicy::Drop, BODY, Decision::Drop),
            (OfflinePolicy::Always, STATE, Decision::Drop),
            (OfflinePolicy::Bounce, STATE, Decision::Drop),
            (OfflinePolicy::Always, NO_STORE, Decision::Bounce),
        ] {
            let stanza = Stanza::parse(format!("<message type='chat'>{payload}</message>").as_bytes()).unwrap();
            assert_eq!(decide(policy, &stanza), expected, "{policy:?} {payload}");
        }
    }
}
