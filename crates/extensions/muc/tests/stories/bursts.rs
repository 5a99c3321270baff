//! Pipelining of message bursts sent to one room.

use muc::Settings;
use protocol::{Stanza, ns};
use testkit::{test_rooms::RoomHarness, test_router::Client};

use crate::support::{CRONE, FIRST, ROOM, SECOND, WICCA};

const MESSAGES: u32 = 200;

async fn room_without_limits() -> (RoomHarness, Client, Client) {
    let settings = Settings {
        user_rate: 100_000,
        room_rate: 100_000,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(settings).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let wicca = server.occupant(WICCA, SECOND).await;
    crone.skips();
    (server, crone.with_acknowledgements(), wicca)
}

async fn send_burst(client: &mut Client) {
    for number in 0..MESSAGES {
        let message = format!("<message type='groupchat' to='{ROOM}'><body>{number}</body></message>");
        client.sends_without_waiting(&message).await;
    }
}

async fn next(client: &mut Client) -> Stanza {
    client.waits_for_stanza().await;
    client.next_stanza().expect("a stanza")
}

async fn receive_burst(client: &mut Client) {
    for number in 0..MESSAGES {
        let message = next(client).await;
        assert_eq!(
            message.find("body", ns::CLIENT).expect("a body").text(),
            number.to_string()
        );
    }
}

#[tokio::test]
async fn two_hundred_messages_take_at_most_ten_commits() {
    let (server, mut crone, mut wicca) = room_without_limits().await;
    let health = server.harness.router.storage().diagnostics();
    // A zero threshold makes the slow query log count every statement.
    health.set_slow_millis(0);
    send_burst(&mut crone).await;
    receive_burst(&mut wicca).await;
    receive_burst(&mut crone).await;
    assert_eq!(crone.handled(), MESSAGES);

    let statements = health.run().await.slow_statements;
    let commits = statements.iter().find(|it| it.statement == "message log commit");
    let commits = commits.expect("the log has committed").count;
    assert!(commits <= 10, "{commits} commits");
}

#[tokio::test]
async fn presence_does_not_overtake_earlier_messages() {
    let (_server, mut crone, mut wicca) = room_without_limits().await;
    send_burst(&mut crone).await;
    crone
        .sends_without_waiting(&format!("<presence type='unavailable' to='{FIRST}'/>"))
        .await;
    receive_burst(&mut wicca).await;
    assert_eq!(
        next(&mut wicca).await.kind,
        protocol::Kind::Presence(protocol::PresenceType::Unavailable)
    );
}
