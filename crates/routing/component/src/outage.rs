//! Stanzas of chat rooms for a component that is not connected. They wait for it ([`router::Router::retry_time`]), so that
//! the users of a gateway stay in their rooms while it connects again, to whatever node.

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

/// Interval for looking whether the component is back.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Messages and ordinary presence may use this part of the limits: half. The rest is for telling occupants of their
/// removal.
const MESSAGES_DIVISOR: usize = 2;
/// Private messages and answers wait only while less than this part is in use: a quarter. Otherwise one user could
/// remove all occupants of a gateway.
const PRIVATE_DIVISOR: usize = 4;

/// Waiting stanzas by the domain of their component. Each entry has a task.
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
    /// Time at which it returns.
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
    /// Sends a stanza to its component, or keeps it for that if it may wait.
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

    /// Handles a stanza that was on its way to a connection or a node that has ended.
    pub(crate) async fn take_back(self: &Arc<Self>, stanza: &Stanza) {
        if self.router.retry_time(stanza).is_zero() || self.send(stanza).is_err() {
            self.router.return_to_sender(stanza, &not_connected()).await;
        }
    }

    /// Sends the waiting stanzas when the component is back, and returns those whose time is over.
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
            // With this error, the recipient stays in the room.
            let full = || {
                StanzaError::with_text(
                    Condition::ResourceConstraint,
                    "too many stanzas wait for this component",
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

    /// Drops the oldest stanzas, as long as they are sent.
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
