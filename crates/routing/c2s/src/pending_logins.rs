//! Streams whose clients have not logged in. Anybody can open them, so they share one limit, whatever their connections
//! are. When it is reached, new streams take the place of old ones: users can log in during an attack.
//!
//! In a rush, the oldest streams are those whose turn has just come (`admission`). If new ones took their places, no login
//! would ever finish. So streams that still wait for their first turn make room first, and waiting does not use up the
//! protected time of a stream that gets its turn.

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

/// Time for a login before the stream can lose its place, unless its address has many. Without it, nobody could log in
/// while more users try than the server can handle: they would all end each other's streams.
const PROTECTED_TIME: Duration = Duration::from_secs(5);
/// An address with more than this part of the limit has many streams: one in fifty.
const ADDRESS_SHARES: usize = 50;

pub(crate) const PENDING: Limit = Limit {
    name: "c2s_pending_logins",
    subject: "Client streams that have not logged in",
    unit: Unit::Count,
    bounds: &[("server", Bound::Property("c2s.max_pending_logins"))],
    excess: "The IP address with the most loses one: a stream that waits for its first turn, or else the oldest.",
};

/// The streams without a login.
#[derive(Default)]
pub(crate) struct PendingLogins(Mutex<Streams>);

#[derive(Default)]
struct Streams {
    /// Streams of each address, by their numbers. The oldest has the lowest.
    by_client: HashMap<IpAddr, BTreeMap<u64, Stream>>,
    /// Streams that wait for their first turn.
    unserved: BTreeSet<(IpAddr, u64)>,
    count: usize,
    last_number: u64,
}

struct Stream {
    protected_until: Instant,
    has_had_turn: bool,
    evicted: CancellationToken,
}

/// The place of a stream among those without a login. Clones share it. It is free again when the client has logged in,
/// or the last clone is dropped.
#[derive(Clone)]
pub struct PendingLogin(Arc<Place>);

struct Place {
    logins: Arc<PendingLogins>,
    client: IpAddr,
    number: u64,
    evicted: CancellationToken,
    is_bound: AtomicBool,
}

impl PendingLogins {
    /// Gives a place to a new stream. If `limit` streams have one, a stream of the address with the most loses it.
    /// Protected streams do not count for that. If there are no others, the new stream is evicted at once.
    pub(crate) fn add(self: &Arc<Self>, address: IpAddr, limit: usize) -> PendingLogin {
        let (client, evicted) = (client_network(address), CancellationToken::new());
        let number = self.0.lock().add(client, evicted.clone(), limit, Instant::now());
        PendingLogin(Arc::new(Place {
            logins: Arc::clone(self),
            client,
            number,
            evicted,
            is_bound: AtomicBool::new(false),
        }))
    }
}

impl Streams {
    fn add(&mut self, client: IpAddr, evicted: CancellationToken, limit: usize, now: Instant) -> u64 {
        self.last_number += 1;
        if self.count >= limit && !self.evict_one(limit, now) {
            evicted.cancel();
            return self.last_number;
        }
        let stream = Stream {
            protected_until: now + PROTECTED_TIME,
            has_had_turn: false,
            evicted,
        };
        self.by_client
            .entry(client)
            .or_default()
            .insert(self.last_number, stream);
        self.count += 1;
        self.last_number
    }

    /// Evicts a stream of the address with the most, except protected ones: the oldest that is unserved, or else the
    /// oldest. Returns `false` if all are protected.
    fn evict_one(&mut self, limit: usize, now: Instant) -> bool {
        PENDING.count_refusal();
        let evictable = self.by_client.iter().filter_map(|(client, streams)| {
            let (number, oldest) = streams.first_key_value()?;
            let is_protected = streams.len() <= limit / ADDRESS_SHARES && now < oldest.protected_until;
            (!is_protected).then_some((streams.len(), Reverse(*number), *client))
        });
        let Some((_, Reverse(oldest), client)) = evictable.max() else {
            return false;
        };
        let unserved = self.unserved.range((client, 0)..=(client, u64::MAX)).next();
        let number = unserved.map_or(oldest, |(_, number)| *number);
        if let Some(stream) = self.remove(client, number) {
            stream.evicted.cancel();
        }
        true
    }

    fn get_mut(&mut self, client: IpAddr, number: u64) -> Option<&mut Stream> {
        self.by_client.get_mut(&client)?.get_mut(&number)
    }

    fn remove(&mut self, client: IpAddr, number: u64) -> Option<Stream> {
        let streams = self.by_client.get_mut(&client)?;
        let removed = streams.remove(&number)?;
        if streams.is_empty() {
            self.by_client.remove(&client);
        }
        self.unserved.remove(&(client, number));
        self.count -= 1;
        Some(removed)
    }
}

impl PendingLogin {
    /// Waits until the stream loses its place to another one, and has to end. Never ready after a login.
    pub async fn evicted(&self) {
        self.0.evicted.cancelled().await;
    }

    /// Whether the stream still has its place, because the client has not logged in yet.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.0.logins.0.lock().get_mut(self.0.client, self.0.number).is_some()
    }

    /// Records that the stream waits for a turn.
    pub(crate) fn begin_wait(&self) {
        let (mut streams, client, number) = (self.0.logins.0.lock(), self.0.client, self.0.number);
        if streams
            .get_mut(client, number)
            .is_some_and(|stream| !stream.has_had_turn)
        {
            streams.unserved.insert((client, number));
        }
    }

    /// Records that the stream has got its turn after this time.
    pub(crate) fn end_wait(&self, waited: Duration) {
        let (mut streams, client, number) = (self.0.logins.0.lock(), self.0.client, self.0.number);
        streams.unserved.remove(&(client, number));
        if let Some(stream) = streams.get_mut(client, number) {
            stream.has_had_turn = true;
            stream.protected_until += waited;
        }
    }

    /// Whether the client has bound a resource, or resumed a stream. The number of these streams is limited for each
    /// account.
    #[must_use]
    pub fn is_bound(&self) -> bool {
        self.0.is_bound.load(Ordering::Acquire)
    }

    pub(crate) fn set_bound(&self) {
        self.0.is_bound.store(true, Ordering::Release);
    }

    /// Frees the place, because the client has logged in.
    pub(crate) fn finish(&self) {
        self.0.release();
    }
}

impl Place {
    fn release(&self) {
        self.logins.0.lock().remove(self.client, self.number);
    }
}

impl Drop for Place {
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

    /// The streams that still have their places.
    fn pending(logins: &[PendingLogin]) -> Vec<bool> {
        logins.iter().map(PendingLogin::is_pending).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_stream_of_the_address_with_the_most_makes_room() {
        let logins = Arc::new(PendingLogins::default());
        let add = |last| logins.add(address(last), 5);
        let streams = [1, 2, 2, 2, 1].map(add);
        let new = add(3);
        assert_eq!(pending(&streams), [true, false, true, true, true]);
        streams[1].evicted().await;
        assert!(new.is_pending());

        new.finish();
        assert!(!new.is_pending(), "the client has logged in");
        let next = add(3);
        assert_eq!(
            pending(&streams),
            [true, false, true, true, true],
            "there was a free place"
        );
        drop((streams, next));
        assert_eq!(logins.0.lock().count, 0);
        assert!(logins.0.lock().by_client.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn many_users_at_once_do_not_end_the_logins_of_each_other() {
        const LIMIT: usize = 100;
        let logins = Arc::new(PendingLogins::default());
        let add = |last| logins.add(address(last), LIMIT);
        let users: Vec<_> = (0..100).map(add).collect();
        let refused = add(100);
        refused.evicted().await;
        assert!(users.iter().all(PendingLogin::is_pending));

        tokio::time::advance(PROTECTED_TIME).await;
        // The address with the most has only new streams, and these protect no others.
        let newer = [100, 100, 101].map(add);
        assert_eq!(pending(&newer), [true; 3]);
        assert_eq!(pending(&users)[..4], [false, false, false, true], "they had their time");
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_whose_turn_has_come_outlasts_a_rush() {
        const LIMIT: usize = 100;
        // All behind one load balancer, or each with an address of its own.
        for addresses in [1, u8::MAX] {
            let logins = Arc::new(PendingLogins::default());
            let arrive = |number| {
                let login = logins.add(address(number % addresses), LIMIT);
                login.begin_wait();
                login
            };
            let first: Vec<_> = (0..100).map(arrive).collect();
            tokio::time::advance(2 * PROTECTED_TIME).await;
            first[0].end_wait(2 * PROTECTED_TIME);
            first[0].begin_wait();
            let later: Vec<_> = (100..250).map(arrive).collect();
            assert_eq!(pending(&first)[..3], [true, false, false], "{addresses} addresses");
            drop((first, later));
            assert!(logins.0.lock().unserved.is_empty());
        }
    }
}
