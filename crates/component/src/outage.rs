//! Stanzas of chat rooms for a component that is not connected. They wait for it ([`router::Router::retry_time`]), so that
//! the users of a gateway stay in their rooms while it connects again, to whatever node.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Condition, Jid, Stanza, StanzaError};
use router::ROOM_RETRY_TIME;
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

/// Waiting stanzas by the domain of their component. Each entry has a task.
#[derive(Default)]
pub(crate) struct Outages(Mutex<HashMap<String, Outage>>);

#[derive(Default)]
struct Outage {
    /// Oldest first, each with the time at which it returns.
    stanzas: VecDeque<(Stanza, Instant)>,
    bytes: usize,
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
        self.router.trace_outgoing(stanza, router::Step::QueuedForComponent);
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
        let divisor = if retry_time > ROOM_RETRY_TIME {
            1
        } else {
            MESSAGES_DIVISOR
        };
        if self.stanzas.len() >= QUEUE.stanzas / divisor || self.bytes + stanza.size() > QUEUE.bytes / divisor {
            WAITING.count_refusal();
            return Err(not_connected());
        }
        self.bytes += stanza.size();
        self.stanzas.push_back((stanza.clone(), Instant::now() + retry_time));
        Ok(())
    }

    /// Drops the oldest stanzas, as long as they are sent.
    fn take_while(&mut self, send: impl Fn(&Stanza) -> bool) {
        while let Some((stanza, _)) = self.stanzas.front().filter(|(stanza, _)| send(stanza)) {
            self.bytes -= stanza.size();
            self.stanzas.pop_front();
        }
    }

    fn take_expired(&mut self, is_all: bool) -> Vec<Stanza> {
        let (now, mut expired) = (Instant::now(), Vec::new());
        self.stanzas.retain(|(stanza, until)| {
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
