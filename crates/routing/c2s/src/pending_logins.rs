//! Limits the number of unauthenticated streams.
//!
//! Anyone can open a stream, so all transports share a single pool of slots. When the pool is full, new streams evict
//! old ones, which lets legitimate users log in during an attack.
//!
//! Expensive login steps have to queue for a permit (see the `admission` module). When many clients log in
//! simultaneously, the oldest streams are therefore the ones that have just reached the front of that queue, and
//! evicting them would prevent any login from finishing. For this reason, streams that are still waiting for their
//! first permit are evicted first, and time spent in the queue does not count against a stream's `GRACE_PERIOD`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use base::limits::{Bound, Limit, Unit};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use transport::client_network;

/// Time during which a new stream cannot be evicted, unless its IP address holds too many slots. Without it, clients of
/// an overloaded node would keep evicting each other and no login would complete.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// An IP address that holds more than 1/50 of all slots gets no grace period.
const IP_QUOTA_DIVISOR: usize = 50;

pub(crate) const PENDING_LOGINS: Limit = Limit {
    name: "c2s_pending_logins",
    subject: "Unauthenticated client streams",
    unit: Unit::Count,
    bounds: &[("server", Bound::Property("c2s.max_pending_logins"))],
    when_exceeded: "A stream from the IP address with the most streams is closed: one that is still waiting to be admitted, \
         or else the oldest.",
};

/// Tracks this node's unauthenticated streams.
#[derive(Default)]
pub(crate) struct PendingLogins(Mutex<Streams>);

#[derive(Default)]
struct Streams {
    /// Streams by client network and sequence number, oldest first.
    by_network: HashMap<IpAddr, BTreeMap<u64, Stream>>,
    /// Streams queued for their first admission permit.
    awaiting_admission: BTreeSet<(IpAddr, u64)>,
    count: usize,
    last_seq: u64,
}

struct Stream {
    protected_until: Instant,
    was_admitted: bool,
    evicted: CancellationToken,
}

/// A shared handle to an unauthenticated stream's slot. The slot is released when the client authenticates or the last
/// clone is dropped.
#[derive(Clone)]
pub struct PendingLogin(Arc<Slot>);

struct Slot {
    logins: Arc<PendingLogins>,
    network: IpAddr,
    seq: u64,
    evicted: CancellationToken,
    is_bound: AtomicBool,
}

impl PendingLogins {
    /// Allocates a slot for a new stream, evicting another stream if `limit` has been reached.
    ///
    /// If all existing streams are protected by their grace period, the new stream is evicted immediately instead.
    pub(crate) fn add(self: &Arc<Self>, address: IpAddr, limit: usize) -> PendingLogin {
        let network = client_network(address);
        let evicted = CancellationToken::new();
        let seq = self.0.lock().add(network, evicted.clone(), limit, Instant::now());
        PendingLogin(Arc::new(Slot {
            logins: Arc::clone(self),
            network,
            seq,
            evicted,
            is_bound: AtomicBool::new(false),
        }))
    }
}

impl Streams {
    fn add(&mut self, network: IpAddr, evicted: CancellationToken, limit: usize, now: Instant) -> u64 {
        self.last_seq += 1;
        if self.count >= limit && !self.evict_one(limit, now) {
            evicted.cancel();
            return self.last_seq;
        }
        let stream = Stream {
            protected_until: now + GRACE_PERIOD,
            was_admitted: false,
            evicted,
        };
        self.by_network
            .entry(network)
            .or_default()
            .insert(self.last_seq, stream);
        self.count += 1;
        self.last_seq
    }

    /// Evicts one stream, or returns `false` if every IP address is protected by the grace period.
    ///
    /// The stream is taken from the unprotected address that holds the most slots. It is that address's oldest stream
    /// still waiting for its first permit or, if there is none, its oldest stream overall.
    fn evict_one(&mut self, limit: usize, now: Instant) -> bool {
        PENDING_LOGINS.count_rejection();
        let evictable = self.by_network.iter().filter_map(|(network, streams)| {
            let (seq, oldest) = streams.first_key_value()?;
            let is_protected = streams.len() <= limit / IP_QUOTA_DIVISOR && now < oldest.protected_until;
            (!is_protected).then_some((streams.len(), Reverse(*seq), *network))
        });
        let Some((_, Reverse(oldest), network)) = evictable.max() else {
            return false;
        };
        let first_queued = self.awaiting_admission.range((network, 0)..=(network, u64::MAX)).next();
        let seq = first_queued.map_or(oldest, |(_, seq)| *seq);
        if let Some(stream) = self.remove(network, seq) {
            stream.evicted.cancel();
        }
        true
    }

    fn get_mut(&mut self, network: IpAddr, seq: u64) -> Option<&mut Stream> {
        self.by_network.get_mut(&network)?.get_mut(&seq)
    }

    fn remove(&mut self, network: IpAddr, seq: u64) -> Option<Stream> {
        let streams = self.by_network.get_mut(&network)?;
        let removed = streams.remove(&seq)?;
        if streams.is_empty() {
            self.by_network.remove(&network);
        }
        self.awaiting_admission.remove(&(network, seq));
        self.count -= 1;
        Some(removed)
    }
}

impl PendingLogin {
    /// Waits until the stream is evicted and must close. Never completes once the client has authenticated.
    pub async fn evicted(&self) {
        self.0.evicted.cancelled().await;
    }

    /// Returns whether the stream is unauthenticated and still holds its slot.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.0.logins.0.lock().get_mut(self.0.network, self.0.seq).is_some()
    }

    /// Records that the stream is queued for an admission permit.
    pub(crate) fn begin_wait(&self) {
        let mut streams = self.0.logins.0.lock();
        let network = self.0.network;
        let seq = self.0.seq;
        if streams.get_mut(network, seq).is_some_and(|stream| !stream.was_admitted) {
            streams.awaiting_admission.insert((network, seq));
        }
    }

    /// Records that the stream was admitted, and extends its grace period by the time it spent queued.
    pub(crate) fn end_wait(&self, waited: Duration) {
        let mut streams = self.0.logins.0.lock();
        let network = self.0.network;
        let seq = self.0.seq;
        streams.awaiting_admission.remove(&(network, seq));
        if let Some(stream) = streams.get_mut(network, seq) {
            stream.was_admitted = true;
            stream.protected_until += waited;
        }
    }

    /// Returns whether the client has bound a resource or resumed a stream, after which the per-account session limit
    /// applies.
    #[must_use]
    pub fn is_bound(&self) -> bool {
        self.0.is_bound.load(Ordering::Acquire)
    }

    pub(crate) fn set_bound(&self) {
        self.0.is_bound.store(true, Ordering::Release);
    }

    /// Releases the slot after successful authentication.
    pub(crate) fn finish(&self) {
        self.0.release();
    }
}

impl Slot {
    fn release(&self) {
        self.logins.0.lock().remove(self.network, self.seq);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    /// Returns whether each login still holds its slot.
    fn pending(logins: &[PendingLogin]) -> Vec<bool> {
        logins.iter().map(PendingLogin::is_pending).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn evicts_oldest_stream_of_busiest_ip() {
        let logins = Arc::new(PendingLogins::default());
        let add = |last| logins.add(address(last), 5);
        let streams = [1, 2, 2, 2, 1].map(add);
        let new = add(3);
        assert_eq!(pending(&streams), [true, false, true, true, true]);
        streams[1].evicted().await;
        assert!(new.is_pending());

        new.finish();
        assert!(!new.is_pending(), "authentication should release the slot");
        let next = add(3);
        assert_eq!(
            pending(&streams),
            [true, false, true, true, true],
            "a slot was free, so no stream should be evicted"
        );
        drop((streams, next));
        assert_eq!(logins.0.lock().count, 0);
        assert!(logins.0.lock().by_network.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_logins_do_not_evict_each_other() {
        const LIMIT: usize = 100;
        let logins = Arc::new(PendingLogins::default());
        let add = |last| logins.add(address(last), LIMIT);
        let users: Vec<_> = (0..100).map(add).collect();
        let rejected = add(100);
        rejected.evicted().await;
        assert!(users.iter().all(PendingLogin::is_pending));

        tokio::time::advance(GRACE_PERIOD).await;
        // The busiest address is still in its grace period, which must not shield the other addresses.
        let newer = [100, 100, 101].map(add);
        assert_eq!(pending(&newer), [true; 3]);
        assert_eq!(
            pending(&users)[..4],
            [false, false, false, true],
            "grace period has expired"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn admitted_login_survives_login_storm() {
        const LIMIT: usize = 100;
        // Clients either share a load balancer's IP address or each have their own.
        for addresses in [1, u8::MAX] {
            let logins = Arc::new(PendingLogins::default());
            let connect = |number| {
                let login = logins.add(address(number % addresses), LIMIT);
                login.begin_wait();
                login
            };
            let first: Vec<_> = (0..100).map(connect).collect();
            tokio::time::advance(2 * GRACE_PERIOD).await;
            first[0].end_wait(2 * GRACE_PERIOD);
            first[0].begin_wait();
            let later: Vec<_> = (100..250).map(connect).collect();
            assert_eq!(pending(&first)[..3], [true, false, false], "{addresses} addresses");
            drop((first, later));
            assert!(logins.0.lock().awaiting_admission.is_empty());
        }
    }
}
