//! Admission of logins. When more clients come than the server can serve, they take turns.
//!
//! Without turns, thousands of handshakes and queries would stand in line before the stanzas of users who are online, and
//! would all miss their timeouts together. So each expensive step of a login needs a turn, and there are few. A step gives
//! its turn up after a short time, so that a slow client or directory keeps nobody waiting. But it keeps the turn while
//! queries wait for the database. So logins begin no faster than the database serves them.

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

/// Steps at the same time: enough to keep the processors and the connections to the database busy.
const TURNS: usize = 32;

/// Each turn with a multiple of this number goes to the step that has waited longest, whatever its kind. Otherwise a flood
/// of wrong passwords would keep all handshakes waiting.
const TURN_OF_OLDEST: u64 = 8;

pub(crate) const LOGIN_STEPS: Limit = Limit {
    name: "c2s_login_steps",
    subject: "Handshakes, password checks and resource bindings at the same time",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(TURNS))],
    excess: "The client waits. Clients that resume a stream go first, then those whose login is furthest.",
};

/// An expensive step of a login. Those that stand first here get their turns first: a login that has begun is finished
/// before new ones begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginStep {
    Resume,
    Bind,
    Authenticate,
    Handshake,
}

impl LoginStep {
    /// Longest time for which the step keeps its turn, unless the database is congested.
    fn turn_max(self) -> Duration {
        match self {
            // Most of a handshake is waiting for the client.
            Self::Handshake => Duration::from_millis(5),
            Self::Resume | Self::Bind | Self::Authenticate => Duration::from_millis(100),
        }
    }
}

/// The turns of one server.
pub(crate) struct Admission {
    state: Mutex<State>,
    is_database_congested: Box<dyn Fn() -> bool + Send + Sync>,
}

#[derive(Default)]
struct State {
    taken: usize,
    /// Steps that wait, for each kind. A stream has at most one.
    waiting: [Queue; 4],
    arrivals: u64,
    passed_on: u64,
}

impl State {
    /// Removes the step that gets the next turn.
    fn next(&mut self) -> Option<oneshot::Sender<Turn>> {
        let mut queues = self.waiting.iter_mut().filter(|queue| !queue.order.is_empty());
        let queue = match (self.passed_on + 1).is_multiple_of(TURN_OF_OLDEST) {
            true => queues.min_by_key(|queue| queue.next_arrival())?,
            false => queues.next()?,
        };
        self.passed_on += 1;
        queue.pop()
    }
}

/// Waiting steps. The networks of the clients take turns, so a flood from one of them delays mostly itself.
#[derive(Default)]
struct Queue {
    order: VecDeque<IpAddr>,
    /// The steps of each network in `order`, with the numbers of their arrival.
    steps: HashMap<IpAddr, VecDeque<(u64, oneshot::Sender<Turn>)>>,
}

impl Queue {
    fn push(&mut self, network: IpAddr, arrival: u64, sender: oneshot::Sender<Turn>) {
        let steps = self.steps.entry(network).or_default();
        if steps.is_empty() {
            self.order.push_back(network);
        }
        steps.push_back((arrival, sender));
    }

    fn next_arrival(&self) -> Option<u64> {
        Some(self.steps.get(self.order.front()?)?.front()?.0)
    }

    fn pop(&mut self) -> Option<oneshot::Sender<Turn>> {
        let network = self.order.pop_front()?;
        let steps = self.steps.get_mut(&network)?;
        let (_, sender) = steps.pop_front()?;
        if steps.is_empty() {
            self.steps.remove(&network);
        } else {
            self.order.push_back(network);
        }
        Some(sender)
    }
}

/// Dropping it passes it on. It has no admission only while that is tried.
struct Turn(Option<Arc<Admission>>);

impl Admission {
    pub(crate) fn new(is_database_congested: impl Fn() -> bool + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            is_database_congested: Box::new(is_database_congested),
        })
    }

    /// Runs a step of the client at `address` when it is its turn.
    pub(crate) async fn run<T>(self: Arc<Self>, address: IpAddr, step: LoginStep, work: impl Future<Output = T>) -> T {
        let turn = Arc::clone(&self).take(address, step).await;
        let mut work = pin!(work);
        loop {
            match timeout(step.turn_max(), &mut work).await {
                Ok(result) => return result,
                Err(_) if step != LoginStep::Handshake && (self.is_database_congested)() => {}
                Err(_) => break,
            }
        }
        drop(turn);
        work.await
    }

    async fn take(self: Arc<Self>, address: IpAddr, step: LoginStep) -> Option<Turn> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if state.taken < TURNS {
                state.taken += 1;
                drop(state);
                return Some(Turn(Some(self)));
            }
            state.arrivals += 1;
            let arrival = state.arrivals;
            state.waiting[step as usize].push(transport::client_network(address), arrival, sender);
        }
        LOGIN_STEPS.count_refusal();
        receiver.await.ok()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Some(admission) = self.0.take() else { return };
        loop {
            let mut state = admission.state.lock();
            let Some(next) = state.next() else {
                state.taken -= 1;
                return;
            };
            drop(state);
            match next.send(Self(Some(Arc::clone(&admission)))) {
                Ok(()) => return,
                // Its stream has ended.
                Err(mut turn) => turn.0 = None,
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

    /// An admission whose turns are all taken by steps that never end.
    async fn busy() -> Arc<Admission> {
        let admission = Admission::new(|| false);
        for _ in 0..TURNS {
            tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Authenticate, pending::<()>()));
        }
        yield_now().await;
        admission
    }

    #[tokio::test(start_paused = true)]
    async fn resumptions_go_first_and_handshakes_last() {
        use LoginStep::{Authenticate, Bind, Handshake, Resume};
        let admission = Admission::new(|| false);
        let mut turns = Vec::new();
        for _ in 0..TURNS {
            turns.push(Arc::clone(&admission).take(CLIENT, Bind).await);
        }
        let order = Arc::new(Mutex::new(Vec::new()));
        let tasks = [Handshake, Authenticate, Resume, Bind, Resume].map(|step| {
            let order = Arc::clone(&order);
            tokio::spawn(Arc::clone(&admission).run(CLIENT, step, async move { order.lock().push(step) }))
        });
        yield_now().await;
        assert_eq!(*order.lock(), []);
        turns.pop();
        for task in tasks {
            task.await.expect("it does not panic");
        }
        assert_eq!(*order.lock(), [Resume, Resume, Bind, Authenticate, Handshake]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_passwords_does_not_keep_a_handshake_waiting() {
        let (admission, began) = (busy().await, Instant::now());
        let handshake = tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Handshake, async {}));
        for _ in 0..10 * TURNS {
            tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Authenticate, pending::<()>()));
        }
        handshake.await.expect("it does not panic");
        assert_eq!(began.elapsed(), LoginStep::Authenticate.turn_max());
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_from_one_address_does_not_keep_another_one_waiting() {
        let (admission, began) = (busy().await, Instant::now());
        for _ in 0..10 * TURNS {
            tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Authenticate, pending::<()>()));
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        admission
            .run([192, 0, 2, 2].into(), LoginStep::Authenticate, async {})
            .await;
        assert_eq!(began.elapsed(), LoginStep::Authenticate.turn_max());
    }

    #[tokio::test(start_paused = true)]
    async fn no_further_login_begins_while_the_database_is_congested() {
        let relief = Instant::now() + Duration::from_secs(2);
        let admission = Admission::new(move || Instant::now() < relief);
        for _ in 0..TURNS {
            tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Bind, pending::<()>()));
        }
        yield_now().await;
        admission.run(CLIENT, LoginStep::Authenticate, async {}).await;
        assert_eq!(Instant::now(), relief);
    }

    #[tokio::test(start_paused = true)]
    async fn steps_that_hang_or_are_cancelled_keep_no_turn() {
        let (admission, began) = (busy().await, Instant::now());
        let cancelled = tokio::spawn(Arc::clone(&admission).run(CLIENT, LoginStep::Resume, async {}));
        yield_now().await;
        cancelled.abort();
        Arc::clone(&admission).run(CLIENT, LoginStep::Handshake, async {}).await;
        assert_eq!(began.elapsed(), LoginStep::Authenticate.turn_max());
        yield_now().await;
        assert_eq!(admission.state.lock().taken, 0);
    }
}
