//! Admission control for logins.
//!
//! During a login storm, thousands of TLS handshakes and database queries would queue ahead of the stanzas of online
//! users, and then all time out together. To prevent this, each expensive login step must first acquire one of a few
//! permits.
//!
//! A step releases its permit after a short time even if it has not finished, so a slow client or directory server
//! cannot stall other logins. While the database is congested, however, it keeps the permit. This backpressure admits
//! logins no faster than the database can serve them.

use std::{
    collections::{HashMap, VecDeque},
    net::IpAddr,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use base::limits::{Bound, Limit, Unit};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::timeout};

/// Number of concurrent steps, chosen to keep the CPUs and database connections busy.
const PERMITS: usize = 32;

/// Every nth permit goes to the longest-waiting step regardless of priority, so that a flood of wrong passwords cannot
/// starve handshakes.
const FAIRNESS_INTERVAL: u64 = 8;

pub(crate) const LOGIN_STEPS: Limit = Limit {
    name: "c2s_login_steps",
    subject: "Concurrent TLS handshakes, password checks and resource bindings",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(PERMITS))],
    when_exceeded: "The client waits. Resuming clients go first, followed by those closest to completing their login.",
};

/// An expensive login step. Variants are in descending priority, so logins in progress finish before new ones start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginStep {
    Resume,
    Bind,
    Authenticate,
    Handshake,
}

impl LoginStep {
    /// Returns how long the step may hold its permit while the database is not congested.
    fn max_hold_time(self) -> Duration {
        match self {
            // A handshake spends most of its time waiting for the client.
            Self::Handshake => Duration::from_millis(5),
            Self::Resume | Self::Bind | Self::Authenticate => Duration::from_millis(100),
        }
    }
}

/// A priority semaphore for this node's login steps.
pub(crate) struct Admission {
    state: Mutex<State>,
    is_database_congested: Box<dyn Fn() -> bool + Send + Sync>,
}

#[derive(Default)]
struct State {
    in_use: usize,
    /// Waiters, indexed by `LoginStep`. Each stream has at most one entry.
    waiting: [Queue; 4],
    /// Sequence number of the most recent waiter.
    last_seq: u64,
    /// Number of times a permit has been passed to a waiter.
    handoffs: u64,
}

impl State {
    /// Dequeues the waiter that receives the next permit.
    fn next_waiter(&mut self) -> Option<oneshot::Sender<Permit>> {
        let mut queues = self.waiting.iter_mut().filter(|queue| !queue.order.is_empty());
        let queue = match (self.handoffs + 1).is_multiple_of(FAIRNESS_INTERVAL) {
            true => queues.min_by_key(|queue| queue.front_seq())?,
            false => queues.next()?,
        };
        self.handoffs += 1;
        queue.pop()
    }
}

/// Waiters of equal priority, served round-robin by client network so that a flood mostly delays its own source.
#[derive(Default)]
struct Queue {
    /// The networks that have waiters, in the order in which they will be served.
    order: VecDeque<IpAddr>,
    /// Waiters for each network in `order`, with their arrival sequence numbers.
    waiters: HashMap<IpAddr, VecDeque<(u64, oneshot::Sender<Permit>)>>,
}

impl Queue {
    fn push(&mut self, network: IpAddr, seq: u64, sender: oneshot::Sender<Permit>) {
        let steps = self.waiters.entry(network).or_default();
        if steps.is_empty() {
            self.order.push_back(network);
        }
        steps.push_back((seq, sender));
    }

    fn front_seq(&self) -> Option<u64> {
        Some(self.waiters.get(self.order.front()?)?.front()?.0)
    }

    fn pop(&mut self) -> Option<oneshot::Sender<Permit>> {
        let network = self.order.pop_front()?;
        let steps = self.waiters.get_mut(&network)?;
        let (_, sender) = steps.pop_front()?;
        if steps.is_empty() {
            self.waiters.remove(&network);
        } else {
            self.order.push_back(network);
        }
        Some(sender)
    }
}

/// Permission to run one step. Dropping it passes it to the next waiter.
///
/// The field is `None` only during that handoff.
struct Permit(Option<Arc<Admission>>);

impl Admission {
    pub(crate) fn new(is_database_congested: impl Fn() -> bool + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            is_database_congested: Box::new(is_database_congested),
        })
    }

    /// Waits for a permit on behalf of the client at `address`, then runs `work`.
    pub(crate) async fn run<T>(self: Arc<Self>, address: IpAddr, step: LoginStep, work: impl Future<Output = T>) -> T {
        let permit = Arc::clone(&self).acquire(address, step).await;
        let mut work = pin!(work);
        loop {
            match timeout(step.max_hold_time(), &mut work).await {
                Ok(result) => return result,
                Err(_) if step != LoginStep::Handshake && (self.is_database_congested)() => {}
                Err(_) => break,
            }
        }
        drop(permit);
        work.await
    }

    async fn acquire(self: Arc<Self>, address: IpAddr, step: LoginStep) -> Option<Permit> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if state.in_use < PERMITS {
                state.in_use += 1;
                drop(state);
                return Some(Permit(Some(self)));
            }
            state.last_seq += 1;
            let seq = state.last_seq;
            state.waiting[step as usize].push(transport::client_network(address), seq, sender);
        }
        LOGIN_STEPS.count_rejection();
        receiver.await.ok()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(admission) = self.0.take() else { return };
        loop {
            let mut state = admission.state.lock();
            let Some(next) = state.next_waiter() else {
                state.in_use -= 1;
                return;
            };
            drop(state);
            match next.send(Self(Some(Arc::clone(&admission)))) {
                Ok(()) => return,
                // The waiter's stream has closed. Disarm the permit and try the next waiter.
                Err(mut permit) => permit.0 = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::{task::yield_now, time::Instant};

    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    /// Returns an `Admission` whose permits are all held by steps that never finish.
    async fn saturated() -> Arc<Admission> {
        let admission = Admission::new(|| false);
        for _ in 0..PERMITS {
            tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Authenticate, pending::<()>()));
        }
        yield_now().await;
        admission
    }

    #[tokio::test(start_paused = true)]
    async fn resumptions_go_first_and_handshakes_last() {
        use LoginStep::{Authenticate, Bind, Handshake, Resume};
        let admission = Admission::new(|| false);
        let mut permits = Vec::new();
        for _ in 0..PERMITS {
            permits.push(Arc::clone(&admission).acquire(CLIENT, Bind).await);
        }
        let order = Arc::new(Mutex::new(Vec::new()));
        let tasks = [Handshake, Authenticate, Resume, Bind, Resume].map(|step| {
            let order = Arc::clone(&order);
            tokio::spawn(Arc::clone(&admission).run(CLIENT, step, async move { order.lock().push(step) }))
        });
        yield_now().await;
        assert_eq!(*order.lock(), []);
        permits.pop();
        for task in tasks {
            task.await.expect("task should not panic");
        }
        assert_eq!(*order.lock(), [Resume, Resume, Bind, Authenticate, Handshake]);
    }

    #[tokio::test(start_paused = true)]
    async fn password_flood_does_not_starve_handshakes() {
        let admission = saturated().await;
        let start = Instant::now();
        let handshake = tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Handshake, async {}));
        for _ in 0..10 * PERMITS {
            tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Authenticate, pending::<()>()));
        }
        handshake.await.expect("task should not panic");
        assert_eq!(start.elapsed(), LoginStep::Authenticate.max_hold_time());
    }

    #[tokio::test(start_paused = true)]
    async fn flood_from_one_ip_does_not_starve_others() {
        let admission = saturated().await;
        let start = Instant::now();
        for _ in 0..10 * PERMITS {
            tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Authenticate, pending::<()>()));
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        admission
            .run([192, 0, 2, 2].into(), LoginStep::Authenticate, async {})
            .await;
        assert_eq!(start.elapsed(), LoginStep::Authenticate.max_hold_time());
    }

    #[tokio::test(start_paused = true)]
    async fn database_congestion_delays_new_logins() {
        let congested_until = Instant::now() + Duration::from_secs(2);
        let admission = Admission::new(move || Instant::now() < congested_until);
        for _ in 0..PERMITS {
            tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Bind, pending::<()>()));
        }
        yield_now().await;
        admission.run(CLIENT, LoginStep::Authenticate, async {}).await;
        assert_eq!(Instant::now(), congested_until);
    }

    #[tokio::test(start_paused = true)]
    async fn hung_and_cancelled_steps_release_permits() {
        let admission = saturated().await;
        let start = Instant::now();
        let cancelled = tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Resume, async {}));
        yield_now().await;
        cancelled.abort();
        Arc::clone(&admission).run(CLIENT, LoginStep::Handshake, async {}).await;
        assert_eq!(start.elapsed(), LoginStep::Authenticate.max_hold_time());
        yield_now().await;
        assert_eq!(admission.state.lock().in_use, 0);
    }
}
