//! Makes openraft draw its election timeouts from `base::random`, so that a simulation can reproduce them, and
//! decouples its RPC timeout from the heartbeat interval.

use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime, async_runtime::TokioOneShotSender};
use rand_core::RngCore;
use tokio::{sync::oneshot, task, time};

/// Minimum timeout for a Raft RPC, and thus the longest round trip that a group tolerates.
///
/// COMPAT(openraft, 0.9): `AppendEntries` times out after one heartbeat interval, which would discard every response
/// on a slow link. A late response cannot extend a lease, because rounds are dated by their requests. Keep this well
/// below the election timeout: openraft sends no heartbeats while a configuration change waits for pending RPCs.
pub(super) const MIN_RPC_TIMEOUT: Duration = Duration::from_millis(500);

/// openraft's tokio runtime with a different random number generator and a minimum timeout.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Runtime;

impl AsyncRuntime for Runtime {
    type JoinError = task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = task::JoinHandle<T>;
    type Sleep = time::Sleep;
    type Instant = time::Instant;
    type TimeoutError = time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = time::Timeout<T>;
    type ThreadLocalRng = PlatformRng;
    type OneshotSender<T: OptionalSend> = TokioOneShotSender<T>;
    type OneshotReceiver<T: OptionalSend> = oneshot::Receiver<T>;
    type OneshotReceiverError = oneshot::error::RecvError;

    fn thread_rng() -> PlatformRng {
        PlatformRng
    }

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration.max(MIN_RPC_TIMEOUT), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn oneshot<T: OptionalSend>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}

pub(crate) struct PlatformRng;

impl RngCore for PlatformRng {
    fn next_u32(&mut self) -> u32 {
        u32::from_le_bytes(base::random::bytes())
    }

    fn next_u64(&mut self) -> u64 {
        u64::from_le_bytes(base::random::bytes())
    }

    fn fill_bytes(&mut self, buffer: &mut [u8]) {
        base::random::fill(buffer);
    }

    fn try_fill_bytes(&mut self, buffer: &mut [u8]) -> Result<(), rand_core::Error> {
        self.fill_bytes(buffer);
        Ok(())
    }
}
