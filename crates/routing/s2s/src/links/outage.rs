//! Links whose server cannot be reached.
//!
//! Most stanzas return to their senders after one attempt. Those of chat rooms wait ([`router::Router::retry_time`]), and
//! the link tries again. So an occupant misses nothing when the other server restarts. They count for their party
//! meanwhile, and so does the link.

use std::time::Duration;

use protocol::{Jid, Stanza, StanzaError};
use router::{ROOM_RETRY_TIME, drop_former_visit};
use tokio::time::{Instant, timeout};

use super::{Link, Links, Pair, Waiting};
use crate::failure::Failure;

/// The pause before the next attempt is this part of the outage so far: a tenth.
const PAUSE_DIVISOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// Time in which a link keeps stanzas, and has no stream.
pub(super) struct Outage {
    since: Instant,
    /// Whether the link waits for its next attempt.
    pub(super) is_paused: bool,
    /// Whether the link has to end, because there are too many.
    pub(super) is_evicted: bool,
}

impl Links {
    /// Ends the pause of all links to a domain, because its server is back.
    pub(crate) fn retry(&self, remote: &str) {
        let links = self.links.lock();
        for link in links.values().filter(|link| link.pair.remote == remote) {
            link.end_pause(&link.state.lock());
        }
    }

    /// See [`router::Service::withdraw_removal`].
    pub(crate) fn withdraw_removal(&self, room: &Jid, occupant: &Jid) {
        let Some(link) = self.get(&Pair::of(room, occupant)) else {
            return;
        };
        let state = link.state.lock();
        if state.outage.is_some() {
            let mut waiting = link.queue.take_all();
            drop_former_visit(&mut waiting, room, occupant);
            link.queue.put_back(waiting.into());
        }
    }

    /// Takes the stanzas of individual users from a link in an outage, such as private messages.
    pub(crate) fn take_initiated(&self, pair: &Pair) -> Vec<Stanza> {
        let Some(link) = self.get(pair) else { return Vec::new() };
        let state = link.state.lock();
        match state.outage {
            Some(_) => link.keep_only(|waiting| !waiting.has_initiator),
            None => Vec::new(),
        }
    }

    /// Empties a full link in an outage. Only the presence stays that tells occupants of their removal. Returns the other
    /// stanzas with their error; `None` if there is no outage.
    pub(crate) fn take_overflow(&self, pair: &Pair) -> Option<(Vec<Stanza>, StanzaError)> {
        let link = self.get(pair)?;
        let state = link.state.lock();
        let (failure, _) = state.outage.as_ref().and(state.failure.as_ref())?;
        let returned = link.keep_only(|waiting| waiting.retry_time > ROOM_RETRY_TIME);
        Some((returned, failure.error()))
    }
}

impl Link {
    /// Records that the server cannot be reached. Returns the stanzas that wait no longer, and the pause before the next
    /// attempt. Without a pause nothing waits, and the task of the link ends.
    pub(crate) fn fail(&self, failure: Failure, may_retry: bool) -> (Vec<Stanza>, Option<Duration>) {
        let mut state = self.state.lock();
        let outage = state.outage.take();
        let may_retry = may_retry && failure.is_remote() && !outage.as_ref().is_some_and(|outage| outage.is_evicted);
        let returned = self.keep_only(|waiting| may_retry && waiting.since.elapsed() < waiting.retry_time);
        state.stream = None;
        state.failure = failure.is_remote().then(|| (failure, Instant::now()));
        if self.queue.is_empty() {
            state.is_running = false;
            state.permit = None;
            return (returned, None);
        }
        let since = outage.map_or_else(Instant::now, |outage| outage.since);
        state.used_at.get_or_insert(since);
        state.outage = Some(Outage {
            since,
            is_paused: true,
            is_evicted: false,
        });
        let pause = (since.elapsed() / PAUSE_DIVISOR).clamp(PAUSE_MIN, PAUSE_MAX);
        (returned, Some(pause))
    }

    /// Waits for the next attempt. Returns false if the link has to end instead.
    pub(crate) async fn pause(&self, pause: Duration) -> bool {
        let _ = timeout(pause, self.pause_ended.notified()).await;
        let mut state = self.state.lock();
        state.outage.as_mut().is_some_and(|outage| {
            outage.is_paused = false;
            !outage.is_evicted
        })
    }

    /// Whether the last attempt has failed, and stanzas have waited since.
    pub(crate) fn has_outage(&self) -> bool {
        self.state.lock().outage.is_some()
    }

    pub(super) fn end_pause(&self, state: &super::State) {
        if state.is_paused() {
            self.pause_ended.notify_one();
        }
    }

    /// Takes all other stanzas from the queue. The state must be locked, so that no new stanza comes between.
    fn keep_only(&self, is_kept: impl Fn(&Waiting) -> bool) -> Vec<Stanza> {
        let (kept, others): (Vec<_>, Vec<_>) = self.queue.take_all().into_iter().partition(is_kept);
        self.queue.put_back(kept);
        others.into_iter().map(|waiting| waiting.stanza).collect()
    }
}
