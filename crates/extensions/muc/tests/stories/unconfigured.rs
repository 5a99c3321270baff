//! Rooms whose creator never configures them, as with Dino and most bots (§10.1.1).

use std::time::Duration;

use muc::Settings;
use protocol::Condition;
use testkit::{
    test_cluster::ClusterHarness,
    test_rooms::{RoomHarness, join},
};

use crate::{
    cluster::support::join_on_node,
    support::{CRONE, FIRST, HAG, ROOM, THIRD, join_error, present, received},
};

const OWNER: &str = "affiliation='owner' role='moderator'";

/// Skips ahead on the room's clock, and lets it act on that.
async fn advance(secs: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(secs)).await;
    tokio::time::resume();
    tokio::time::sleep(Duration::from_millis(5)).await;
}

#[tokio::test]
async fn room_opens_early_unless_its_creator_requests_the_form() {
    for is_form_requested in [false, true] {
        let server = RoomHarness::open().await;
        let mut crone = server.occupant(CRONE, FIRST).await;
        let mut hag = server.online(HAG).await;
        let read = format!(
            "<iq type='get' id='f' to='{ROOM}'><query xmlns='{}'/></iq>",
            protocol::ns::MUC_OWNER
        );
        // Only an owner's request counts.
        let requester = if is_form_requested { &mut crone } else { &mut hag };
        requester.sends(&read).await;
        hag.skips();

        advance(35).await;
        if is_form_requested {
            assert_eq!(join_error(&mut hag, THIRD).await, Condition::ItemNotFound);
            advance(300).await;
        }
        hag.sends(&join(THIRD)).await;
        hag.receives(&present(FIRST, HAG, OWNER, &[]));
    }
}

#[tokio::test]
async fn failover_does_not_shorten_a_long_lock() {
    let settings = Settings {
        lock_secs: 3600,
        ..Settings::default()
    };
    let cluster = ClusterHarness::open(2).await;
    let _rooms = cluster.serve_rooms(settings).await;
    let _laptop = join_on_node(&cluster, 1, "alice").await;
    let mut phone = cluster.harness(2).online("alice@localhost/phone").await;
    phone.sends(&join(&format!("{ROOM}/alice"))).await;
    cluster.settle().await;
    cluster.kill(1).await;
    cluster.settle().await;

    advance(400).await;
    cluster.settle().await;
    let response = received(&mut join_on_node(&cluster, 2, "bob").await);
    assert!(response.contains("<item-not-found"), "{response}");
}

#[tokio::test]
async fn locking_can_be_disabled() {
    let settings = Settings {
        lock_secs: 0,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(settings).await;
    let _crone = server.occupant(CRONE, FIRST).await;
    let mut hag = server.online(HAG).await;
    hag.sends(&join(THIRD)).await;
    hag.receives(&present(FIRST, HAG, OWNER, &[]));
}
