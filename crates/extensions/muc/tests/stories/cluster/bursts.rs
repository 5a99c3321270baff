//! Failover of a busy room.

use std::ops::Range;

use muc::Settings;
use protocol::ns;
use testkit::test_router::Client;

use crate::cluster::support::{Coven, ROOM, message};

async fn room_without_limits() -> Coven {
    Coven::with(Settings {
        user_rate: 100_000,
        room_rate: 100_000,
        ..Settings::default()
    })
    .await
}

async fn send(client: &mut Client, numbers: Range<u32>) {
    for number in numbers {
        client.sends_without_waiting(&message(&number.to_string())).await;
    }
}

fn received(client: &mut Client) -> Vec<u32> {
    std::iter::from_fn(|| client.next_stanza())
        .filter_map(|stanza| stanza.find("body", ns::CLIENT)?.text().parse().ok())
        .collect()
}

/// Delivers `seen` messages normally, then kills the owner node after it has stored `unseen` more that reached no peer.
async fn assert_exactly_once_after_failover(seen: u32, unseen: u32) {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        mut carol,
        ..
    } = room_without_limits().await;
    for first in (0..seen).step_by(100) {
        send(&mut bob, first..first + 100).await;
        cluster.settle().await;
        for client in [&mut alice, &mut bob, &mut carol] {
            assert_eq!(received(client).len(), 100);
        }
    }
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    // Use two senders, because one cannot have this many messages in flight.
    send(&mut bob, 0..unseen / 2).await;
    cluster.settle().await;
    send(&mut carol, unseen / 2..unseen).await;
    cluster.settle().await;
    assert_eq!(received(&mut alice), Vec::from_iter(0..unseen));
    cluster.kill(1).await;
    cluster.settle().await;
    for client in [&mut bob, &mut carol] {
        assert_eq!(received(client), Vec::from_iter(0..unseen));
    }
}

#[tokio::test]
async fn failover_replays_messages_beyond_history_cache() {
    assert_exactly_once_after_failover(0, 400).await;
}

#[tokio::test]
async fn returning_owner_catches_up_although_its_clock_was_ahead() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        ..
    } = room_without_limits().await;
    let router = &cluster.harness(1).router;
    let log = router.storage().log();
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    log.observe(storage::LogId::from_raw(log.next_id().raw() + (1 << 40)));
    alice
        .sends(&format!("<presence to='{ROOM}/alice'><show>away</show></presence>"))
        .await;
    cluster.settle().await;

    cluster.expel(1).await;
    send(&mut bob, 0..3).await;
    cluster.settle().await;
    cluster.join_router(4, router).await;
    cluster.settle().await;
    assert_eq!(received(&mut alice), [0, 1, 2]);
}

#[tokio::test]
async fn failover_after_long_history_repeats_no_message() {
    assert_exactly_once_after_failover(1_100, 3).await;
}

#[tokio::test]
async fn next_owner_delivers_messages_of_owner_expelled_during_commit() {
    let Coven {
        cluster,
        alice,
        mut bob,
        ..
    } = room_without_limits().await;
    let mut alice = alice.with_acknowledgements();
    let router = &cluster.harness(1).router;
    let expulsion = async {
        send(&mut alice, 0..1).await;
        testkit::wait::until(|| router.storage().diagnostics().queue().rows > 0).await;
        cluster.expel(1).await;
    };
    cluster.without_commits(expulsion).await;
    router.storage().log().flush().await.expect("flush succeeds");
    cluster.settle().await;
    assert_eq!(
        alice.handled(),
        0,
        "an expelled node must not ack a message that its peers may not receive"
    );
    cluster.join_router(4, router).await;
    cluster.settle().await;
    assert_eq!(alice.handled(), 1);
    for client in [&mut alice, &mut bob] {
        assert_eq!(received(client), [0]);
    }
}
