//! Simulates a thread that the OS deschedules in synchronous code, just before it sends a frame.

use std::sync::mpsc;

use tokio::{sync::oneshot, task::block_in_place, time::timeout};

use super::ClusterHarness;
use crate::wire::DEADLINE;

/// The test's handle to a pause. Dropping it, on any thread, releases the sender.
#[must_use = "the sender is released when this is dropped"]
pub struct PausedSender {
    blocked: oneshot::Receiver<()>,
    _release: mpsc::Sender<()>,
}

/// The network's side of a [`PausedSender`].
pub(super) struct SendPause {
    marker: &'static str,
    blocked: oneshot::Sender<()>,
    release: mpsc::Receiver<()>,
}

impl ClusterHarness {
    /// Blocks the next thread that sends a frame, or updates the entry of a full JID, containing `marker`, which must not
    /// be empty. The thread keeps the router's locks, but holds none of the network's.
    ///
    /// Requires a multi-threaded runtime, and the frame must be sent by a spawned task rather than by the test itself.
    pub fn pause_sender(&self, marker: &'static str) -> PausedSender {
        let (blocked_sender, blocked_receiver) = oneshot::channel();
        let (release_sender, release_receiver) = mpsc::channel();
        self.network.state.lock().send_pause = Some(SendPause {
            marker,
            blocked: blocked_sender,
            release: release_receiver,
        });
        PausedSender {
            blocked: blocked_receiver,
            _release: release_sender,
        }
    }
}

impl PausedSender {
    /// Waits until a thread is blocked. Call this at most once.
    ///
    /// # Panics
    /// If no matching frame is sent in time.
    pub async fn wait_until_blocked(&mut self) {
        timeout(DEADLINE, &mut self.blocked)
            .await
            .expect("no matching frame was sent")
            .expect("the pause was replaced");
    }
}

impl SendPause {
    pub(super) fn matches(&self, frame: &[u8]) -> bool {
        let marker = self.marker.as_bytes();
        frame.windows(marker.len()).any(|window| window == marker)
    }

    pub(super) fn block(self) {
        // Hand this worker's other tasks to a new thread, so that they are not paused too.
        block_in_place(move || {
            // Either call fails once the test has dropped its handle, which is the signal to continue.
            let _ = self.blocked.send(());
            let _ = self.release.recv();
        });
    }
}
