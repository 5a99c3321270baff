//! Buffers room stanzas while a component is disconnected.
//!
//! Stanzas are held for up to [`router::Router::retry_time`], so that a gateway's users stay in their rooms while it
//! reconnects to any node.

use std::{
    borrow::Borrow,
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Condition, Jid, Kind, MessageType, Stanza, StanzaError};
use router::{ROOM_RETRY_TIME, drop_former_visit};
use tokio::time::{Instant, sleep};

use crate::{
    Server,
    connection::{QUEUE, WAITING},
    service::not_connected,
};

/// Interval between checks for a reconnected component.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Groupchat messages and ordinary presence may fill half of the queue. The rest is reserved for notifying occupants of
/// their removal.
const MESSAGES_DIVISOR: usize = 2;
/// Private messages and IQs are buffered only while the queue is less than a quarter full. Otherwise, a single user
/// could fill it and get all of a gateway's occupants removed.
const PRIVATE_DIVISOR: usize = 4;

/// Buffered stanzas by component domain. Each entry has its own retry task.
#[derive(Default)]
pub(crate) struct Outages(Mutex<HashMap<String, Outage>>);

#[derive(Default)]
struct Outage {
    /// Oldest first.
    stanzas: VecDeque<Waiting>,
    bytes: usize,
}

struct Waiting {
    stanza: Stanza,
    /// Time after which the stanza is bounced.
    until: Instant,
}

impl Borrow<Stanza> for Waiting {
    fn borrow(&self) -> &Stanza {
        &self.stanza
    }
}

impl Outages {
    /// See [`router::Service::withdraw_removal`].
    pub(crate) fn withdraw_removal(&self, room: &Jid, occupant: &Jid) {
        if let Some(outage) = self.0.lock().get_mut(occupant.domain()) {
            drop_former_visit(&mut outage.stanzas, room, occupant);
            outage.bytes = outage.stanzas.iter().map(|waiting| waiting.stanza.size()).sum();
        }
    }
}

impl Server {
    /// Sends a stanza to its component, buffering it if the component is disconnected and the stanza can be retried.
    pub(crate) fn send(self: &Arc<Self>, stanza: &Stanza) -> Result<(), StanzaError> {
        let retry_time = self.router.retry_time(stanza);
        if retry_time.is_zero() {
            return self.pass_on(stanza);
        }
        let domain = stanza.to.as_ref().map_or("", Jid::domain);
        let mut outages = self.outages.0.lock();
        if !outages.contains_key(domain) {
            match self.pass_on(stanza) {
                Err(error) if error.condition == Condition::RemoteServerTimeout => {}
                outcome => return outcome,
            }
            self.tasks.spawn(Arc::clone(self).wait_for(domain.to_owned()));
        }
        outages.entry(domain.to_owned()).or_default().keep(stanza, retry_time)?;
        self.router
            .tracer()
            .trace_outgoing(stanza, router::Step::QueuedForComponent);
        Ok(())
    }

    /// Retries or bounces a stanza that was in flight when its connection or node was lost.
    pub(crate) async fn take_back(self: &Arc<Self>, stanza: &Stanza) {
        if self.router.retry_time(stanza).is_zero() || self.send(stanza).is_err() {
            self.router.return_to_sender(stanza, &not_connected()).await;
        }
    }

    /// Retries the buffered stanzas until each one has been sent, or has expired and been bounced.
    async fn wait_for(self: Arc<Self>, domain: String) {
        loop {
            let is_stopping = self.stopping.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_none();
            let (returned, is_over) = {
                let mut outages = self.outages.0.lock();
                let Some(outage) = outages.get_mut(&domain) else { return };
                outage.take_while(|stanza| self.pass_on(stanza).is_ok());
                let returned = outage.take_expired(is_stopping);
                (returned, outage.stanzas.is_empty() && outages.remove(&domain).is_some())
            };
            self.router.return_all(returned, &not_connected()).await;
            if is_over {
                return;
            }
        }
    }
}

impl Outage {
    fn keep(&mut self, stanza: &Stanza, retry_time: Duration) -> Result<(), StanzaError> {
        let divisor = match stanza.kind {
            _ if retry_time > ROOM_RETRY_TIME => 1,
            Kind::Presence(_) | Kind::Message(MessageType::Groupchat) => MESSAGES_DIVISOR,
            Kind::Message(_) | Kind::Iq(_) => PRIVATE_DIVISOR,
        };
        if self.stanzas.len() >= QUEUE.stanzas / divisor || self.bytes + stanza.size() > QUEUE.bytes / divisor {
            WAITING.count_refusal();
            // Unlike `not_connected`, this error does not remove the recipient from the room.
            let full = || {
                StanzaError::with_text(
                    Condition::ResourceConstraint,
                    "too many stanzas are queued for this component",
                )
            };
            return Err(if divisor == PRIVATE_DIVISOR {
                full()
            } else {
                not_connected()
            });
        }
        self.bytes += stanza.size();
        self.stanzas.push_back(Waiting {
            stanza: stanza.clone(),
            until: Instant::now() + retry_time,
        });
        Ok(())
    }

    /// Sends and removes stanzas in order, stopping at the first failure.
    fn take_while(&mut self, send: impl Fn(&Stanza) -> bool) {
        while let Some(Waiting { stanza, .. }) = self.stanzas.front().filter(|it| send(&it.stanza)) {
            self.bytes -= stanza.size();
            self.stanzas.pop_front();
        }
    }

    fn take_expired(&mut self, is_all: bool) -> Vec<Stanza> {
        let (now, mut expired) = (Instant::now(), Vec::new());
        self.stanzas.retain(|Waiting { stanza, until }| {
            let is_expired = is_all || *until <= now;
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
    fn private_messages_leave_space_for_those_to_everybody() {
        let (mut outage, private) = (Outage::default(), Stanza::message(MessageType::Chat));
        let refusal = std::iter::repeat_with(|| outage.keep(&private, ROOM_RETRY_TIME)).find_map(Result::err);
        assert_eq!(refusal.unwrap().condition, Condition::ResourceConstraint);
        let public = Stanza::message(MessageType::Groupchat);
        assert!(outage.keep(&public, ROOM_RETRY_TIME).is_ok());
    }
}
