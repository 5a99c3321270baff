//! Stanza IDs follow a forward step of the clock only once every peer knows of it.

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use storage::{Clock, SystemClock, substitute_clock};
use testkit::{test_cluster::ClusterHarness, wait::until};
use tokio::time::sleep;

/// Small enough for the server to accept it without a clock check.
const STEP: SignedDuration = SignedDuration::from_secs(10);
/// Long enough for several attempts to announce the step.
const ANNOUNCEMENTS: Duration = Duration::from_millis(1500);

/// The system clock after it was set forward by [`STEP`].
struct SteppedClock;

impl Clock for SteppedClock {
    fn now(&self) -> Timestamp {
        SystemClock.now() + STEP
    }

    fn monotonic_micros(&self) -> Option<i64> {
        SystemClock.monotonic_micros()
    }
}

/// Why node 1 cannot be sure that all its peers know of the step.
#[derive(Debug, Clone, Copy)]
enum Obstacle {
    UnreachablePeer,
    Fenced,
}

impl Obstacle {
    const ALL: [Self; 2] = [Self::UnreachablePeer, Self::Fenced];

    fn set(self, cluster: &ClusterHarness, is_present: bool) {
        match self {
            Self::UnreachablePeer if is_present => cluster.cut(1, 3),
            Self::UnreachablePeer => cluster.heal(1, 3),
            Self::Fenced => cluster.fence(1, is_present),
        }
    }
}

#[tokio::test]
async fn ids_follow_clock_step_once_all_peers_confirm_it() {
    for obstacle in Obstacle::ALL {
        let cluster = ClusterHarness::open(3).await;
        let router = &cluster.harness(1).router;
        let has_followed = || {
            let now = SystemClock.now();
            router.storage().log().next_id().timestamp() > now - STEP / 2
        };
        let story = async {
            obstacle.set(&cluster, true);
            substitute_clock(Some(Arc::new(SteppedClock)));
            sleep(ANNOUNCEMENTS).await;
            assert!(!has_followed(), "{obstacle:?}");

            obstacle.set(&cluster, false);
            until(has_followed).await;
            substitute_clock(None);
        };
        // The announcer goes first, so that it samples the clock before the step.
        tokio::select! {
            biased;
            () = router.forwarder().announce_clock_steps() => unreachable!("the announcer never returns"),
            () = story => {}
        }
    }
}
