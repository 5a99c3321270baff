//! Buffers stanzas from rooms (MUC) while a component is disconnected.
//!
//! A room removes an occupant whose stanzas bounce, so even a brief disconnect would remove all of a gateway's users
//! from their rooms. To avoid this, stanzas are held for up to [`router::Router::retry_time`], and delivered when the
//! component reconnects to any node.

use std::{
    borrow::Borrow,
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Condition, Jid, Kind, MessageType, Stanza, StanzaError};
use router::{ROOM_RETRY_TIME, drop_stale_removal};
use tokio::time::{Instant, sleep};

use crate::{
    Server,
    connection::{QUEUE_LIMITS, QUEUED_STANZAS},
    service::not_connected,
};

/// Interval between checks for a reconnected component.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Groupchat messages and ordinary presence may fill half of the queue. The rest is reserved for notifying occupants of
/// their removal.
const GROUPCHAT_DIVISOR: usize = 2;
/// Private messages and IQs are buffered only while the queue is less than a quarter full. Otherwise, a single user
/// could fill it and get all of a gateway's occupants removed.
const PRIVATE_DIVISOR: usize = 4;

/// Buffered stanzas by component domain. Each entry has its own retry task.
#[derive(Default)]
pub(crate) struct Outages(Mutex<HashMap<String, Outage>>);

#[derive(Default)]
struct Outage {
    /// Oldest first.
    stanzas: VecDeque<BufferedStanza>,
    bytes: usize,
}

struct BufferedStanza {
    stanza: Stanza,
    /// Time after which the stanza is bounced.
    expires_at: Instant,
}

impl Borrow<Stanza> for BufferedStanza {
    fn borrow(&self) -> &Stanza {
        &self.stanza
    }
}

impl Outages {
    /// Drops any buffered notice that `occupant` was removed from `room`, because they have since rejoined. See
    /// [`router::Service::withdraw_removal`].
    pub(crate) fn withdraw_removal(&self, room: &Jid, occupant: &Jid) {
        if let Some(outage) = self.0.lock().get_mut(occupant.domain()) {
            drop_stale_removal(&mut outage.stanzas, room, occupant);
            outage.bytes = outage.stanzas.iter().map(|buffered| buffered.stanza.size()).sum();
        }
    }
}

impl Server {
    /// Sends a stanza to its component, buffering it if the component is disconnected and the stanza can be retried.
    pub(crate) fn send(self: &Arc<Self>, stanza: &Stanza) -> Result<(), StanzaError> {
        let retry_time = self.router.retry_time(stanza);
        if retry_time.is_zero() {
            return self.dispatch(stanza);
        }
        let domain = stanza.to.as_ref().map_or("", Jid::domain);
        let mut outages = self.outages.0.lock();
        if !outages.contains_key(domain) {
            match self.dispatch(stanza) {
                Err(error) if error.condition == Condition::RemoteServerTimeout => {}
                outcome => return outcome,
            }
            self.tasks.spawn(Arc::clone(self).retry_loop(domain.to_owned()));
        }
        outages.entry(domain.to_owned()).or_default().push(stanza, retry_time)?;
        self.router
            .tracer()
            .trace_outgoing(stanza, router::Step::QueuedForComponent);
        Ok(())
    }

    /// Retries or bounces a stanza that was in flight when its connection or node was lost.
    pub(crate) async fn retry_or_bounce(self: &Arc<Self>, stanza: &Stanza) {
        if self.router.retry_time(stanza).is_zero() || self.send(stanza).is_err() {
            self.router.return_to_sender(stanza, &not_connected()).await;
        }
    }

    /// Retries the buffered stanzas until each one has been sent, or has expired and been bounced.
    async fn retry_loop(self: Arc<Self>, domain: String) {
        loop {
            let is_stopping = self.stopping.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_none();
            let (expired, is_drained) = {
                let mut outages = self.outages.0.lock();
                let Some(outage) = outages.get_mut(&domain) else { return };
                outage.flush(|stanza| self.dispatch(stanza).is_ok());
                let expired = outage.take_expired(is_stopping);
                (expired, outage.stanzas.is_empty() && outages.remove(&domain).is_some())
            };
            self.router.bounce_all(expired, &not_connected()).await;
            if is_drained {
                return;
            }
        }
    }
}

impl Outage {
    fn push(&mut self, stanza: &Stanza, retry_time: Duration) -> Result<(), StanzaError> {
        let divisor = match stanza.kind {
            // Only removal notices have a longer retry time. They may use the entire queue.
            _ if retry_time > ROOM_RETRY_TIME => 1,
            Kind::Presence(_) | Kind::Message(MessageType::Groupchat) => GROUPCHAT_DIVISOR,
            Kind::Message(_) | Kind::Iq(_) => PRIVATE_DIVISOR,
        };
        if self.stanzas.len() >= QUEUE_LIMITS.stanzas / divisor
            || self.bytes + stanza.size() > QUEUE_LIMITS.bytes / divisor
        {
            QUEUED_STANZAS.count_rejection();
            // Unlike `not_connected`, this error does not remove the recipient from the room.
            let queue_full_error = || {
                StanzaError::with_text(
                    Condition::ResourceConstraint,
                    "too many stanzas are queued for this component",
                )
            };
            return Err(if divisor == PRIVATE_DIVISOR {
                queue_full_error()
            } else {
                not_connected()
            });
        }
        self.bytes += stanza.size();
        self.stanzas.push_back(BufferedStanza {
            stanza: stanza.clone(),
            expires_at: Instant::now() + retry_time,
        });
        Ok(())
    }

    /// Sends and removes stanzas in order, stopping at the first failure.
    fn flush(&mut self, send: impl Fn(&Stanza) -> bool) {
        while let Some(BufferedStanza { stanza, .. }) = self.stanzas.front().filter(|buffered| send(&buffered.stanza)) {
            self.bytes -= stanza.size();
            self.stanzas.pop_front();
        }
    }

    fn take_expired(&mut self, expire_all: bool) -> Vec<Stanza> {
        let now = Instant::now();
        let mut expired = Vec::new();
        self.stanzas.retain(|BufferedStanza { stanza, expires_at }| {
            let is_expired = expire_all || *expires_at <= now;
            if is_expired {
                self.bytes -= stanza.size();
                expired.push(stanza.clone());
            }
            !is_expired
        });
        expired
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn private_messages_leave_capacity_for_groupchat() {
        let mut outage = Outage::default();
        let private = Stanza::message(MessageType::Chat);
        let rejection = std::iter::repeat_with(|| outage.push(&private, ROOM_RETRY_TIME)).find_map(Result::err);
        assert_eq!(rejection.unwrap().condition, Condition::ResourceConstraint);
        let public = Stanza::message(MessageType::Groupchat);
        assert!(outage.push(&public, ROOM_RETRY_TIME).is_ok());
    }
}
