//! Retry handling for links whose remote server is unreachable.
//!
//! Most stanzas are bounced after one failed connection attempt. However, stanzas that a local room sends to remote
//! occupants stay queued for [`router::Router::retry_time`] while the link reconnects with backoff, so the occupants
//! miss nothing when their server restarts. In the meantime, both the stanzas and the link keep counting toward the
//! limits in `quotas`. Users' messages are held likewise, but only for the first `s2s.hold_secs` of an outage.

use std::time::Duration;

use protocol::{Jid, Stanza, StanzaError};
use router::{ROOM_RETRY_TIME, drop_stale_removal};
use tokio::time::{Instant, timeout};

use super::{DomainPair, Link, Links, QueuedStanza};
use crate::failure::Failure;

/// The backoff is one tenth of the outage's duration so far.
const BACKOFF_DIVISOR: u32 = 10;
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(10 * 60);

/// A period during which a link holds stanzas but cannot connect.
pub(super) struct Outage {
    since: Instant,
    /// Whether the link is waiting for its next attempt.
    pub(super) is_backing_off: bool,
    /// Whether the link must give up to make room for others.
    pub(super) is_evicted: bool,
}

impl Links {
    /// Retries all links to `remote` immediately, because its server is back online.
    pub(crate) fn retry(&self, remote: &str) {
        let links = self.links.lock();
        for link in links.values().filter(|link| link.pair.remote == remote) {
            link.end_backoff(&link.state.lock());
        }
    }

    /// Drops the queued presence, if any, that would notify `occupant` of an earlier removal from `room`. The occupant
    /// has rejoined and would mistake it for a new removal. See [`router::Service::withdraw_removal`].
    pub(crate) fn withdraw_removal(&self, room: &Jid, occupant: &Jid) {
        let Some(link) = self.get(&DomainPair::from_jids(room, occupant)) else {
            return;
        };
        let state = link.state.lock();
        if state.outage.is_some() {
            let mut queued = link.queue.take_all();
            drop_stale_removal(&mut queued, room, occupant);
            link.queue.put_back(queued.into());
        }
    }

    /// Removes and returns user-initiated stanzas, such as private messages, if the link is in an outage.
    pub(crate) fn take_user_initiated(&self, pair: &DomainPair) -> Vec<Stanza> {
        let Some(link) = self.get(pair) else { return Vec::new() };
        let state = link.state.lock();
        match state.outage {
            Some(_) => link.keep_only(|queued| !queued.has_initiator),
            None => Vec::new(),
        }
    }

    /// Clears a full queue during an outage, keeping only the presence that notifies occupants of their removal.
    ///
    /// Returns the removed stanzas and the error to bounce them with, or `None` if there is no outage.
    pub(crate) fn take_overflow(&self, pair: &DomainPair) -> Option<(Vec<Stanza>, StanzaError)> {
        let link = self.get(pair)?;
        let state = link.state.lock();
        let (failure, _) = state.outage.as_ref().and(state.failure.as_ref())?;
        // Only removal notices have a longer retry time than ordinary room stanzas.
        let bounced = link.keep_only(|queued| queued.retry_time > ROOM_RETRY_TIME);
        Some((bounced, failure.to_stanza_error()))
    }
}

impl Link {
    /// Records a failed connection attempt, and returns the stanzas to bounce and the backoff before the next attempt.
    ///
    /// A backoff of `None` means that the queue is now empty and the link's task must exit.
    pub(crate) fn fail(&self, failure: Failure, may_retry: bool) -> (Vec<Stanza>, Option<Duration>) {
        let mut state = self.state.lock();
        let outage = state.outage.take();
        let may_retry = may_retry && failure.is_remote() && !outage.as_ref().is_some_and(|outage| outage.is_evicted);
        state.stream = None;
        state.failure = failure.is_remote().then(|| (failure, Instant::now()));
        state.failing_since.get_or_insert_with(Instant::now);
        let may_wait = |queued: &QueuedStanza| queued.queued_at.elapsed() < queued.retry_time || state.may_hold(queued);
        let bounced = self.keep_only(|queued| may_retry && may_wait(queued));
        if self.queue.is_empty() {
            state.is_running = false;
            state.permit = None;
            return (bounced, None);
        }

        let since = outage.map_or_else(Instant::now, |outage| outage.since);
        state.used_at.get_or_insert(since);
        state.outage = Some(Outage {
            since,
            is_backing_off: true,
            is_evicted: false,
        });
        let backoff = (since.elapsed() / BACKOFF_DIVISOR).clamp(MIN_BACKOFF, MAX_BACKOFF);
        (bounced, Some(backoff))
    }

    /// Waits until the next attempt is due. Returns `false` if the link was evicted instead.
    pub(crate) async fn back_off(&self, delay: Duration) -> bool {
        let _ = timeout(delay, self.backoff_ended.notified()).await;
        let mut state = self.state.lock();
        state.outage.as_mut().is_some_and(|outage| {
            outage.is_backing_off = false;
            !outage.is_evicted
        })
    }

    /// Returns whether stanzas are being held after a failed attempt.
    pub(crate) fn has_outage(&self) -> bool {
        self.state.lock().outage.is_some()
    }

    pub(super) fn end_backoff(&self, state: &super::State) {
        if state.is_backing_off() {
            self.backoff_ended.notify_one();
        }
    }

    /// Removes and returns the stanzas for which `should_keep` returns `false`. The caller must hold the state lock to
    /// prevent concurrent pushes.
    fn keep_only(&self, should_keep: impl Fn(&QueuedStanza) -> bool) -> Vec<Stanza> {
        let (kept, others): (Vec<_>, Vec<_>) = self.queue.take_all().into_iter().partition(should_keep);
        self.queue.put_back(kept);
        others.into_iter().map(|queued| queued.stanza).collect()
    }
}
