//! A bridge's burst to a room is delayed instead of rejected.

use std::sync::Arc;

use protocol::ns;
use testkit::{test_rooms::RoomHarness, test_router::Client, wait};
use tokio::time;

use crate::{GATEWAY, Gateway, SECRET, TestServer};

const ROOM: &str = "irc@conference.localhost";
/// Exceeds a trusted sender's burst allowance by ten seconds' worth.
const MESSAGES: usize = 1100;
/// Keeps a message out of the archive, whose writer needs a running clock.
const NO_STORE: &str = "<no-store xmlns='urn:xmpp:hints'/>";

/// Builds the stanzas with which one of the gateway's addresses joins the room and sends `texts`.
fn speak(nick: &str, texts: &[String]) -> String {
    let from = format!("from='{nick}@{GATEWAY}/irc'");
    let join = format!(
        "<presence {from} to='{ROOM}/{nick}'><x xmlns='{}'/></presence>",
        ns::MUC
    );
    let message =
        |text| format!("<message {from} type='groupchat' to='{ROOM}'><body>{text}</body>{NO_STORE}</message>");
    join + &texts.iter().map(message).collect::<String>()
}

async fn next_text(client: &mut Client) -> String {
    loop {
        client.waits_for_stanza().await;
        if let Some(body) = client.next_stanza().unwrap().find("body", ns::CLIENT) {
            return body.text();
        }
    }
}

/// Sends `stanzas` while the clock is stopped, and checks that exactly `count` messages reach `occupant`. Returns their
/// texts.
async fn send_throttled(gateway: &mut Gateway, stanzas: &str, occupant: &mut Client, count: usize) -> Vec<String> {
    let mut texts = Vec::new();
    let exchange = async {
        gateway.send(stanzas).await;
        while texts.len() < count {
            texts.push(next_text(occupant).await);
        }

        let barrier = format!("<message type='groupchat' to='{ROOM}'><body>barrier</body>{NO_STORE}</message>");
        occupant.sends_without_waiting(&barrier).await;
        assert_eq!(next_text(occupant).await, "barrier");
    };
    time::pause();
    tokio::select! {
        () = exchange => {}
        // A paused clock advances only while the runtime is idle.
        () = wait::until(|| false) => {}
    }
    time::resume();
    texts
}

#[tokio::test]
async fn burst_arrives_in_order_without_delaying_other_addresses() {
    let rooms = RoomHarness::open().await;
    let mut juliet = rooms.owner("juliet@localhost/a", &format!("{ROOM}/juliet")).await;
    let server = TestServer::with_harness(rooms.harness);
    let mut gateway = server.connect(GATEWAY, SECRET).await.unwrap();
    let burst: Vec<String> = (0..MESSAGES).map(|number| number.to_string()).collect();
    let others = ["a", "b"].map(|nick| speak(nick, &["hi".to_owned()]));
    let stanzas = speak("bot", &burst) + &others.concat();
    // The join takes one of the bot's 1,000 tokens.
    let mut texts = send_throttled(&mut gateway, &stanzas, &mut juliet, 999 + others.len()).await;

    let receive = async {
        while texts.len() < MESSAGES + others.len() {
            texts.push(next_text(&mut juliet).await);
        }
    };
    let read_reflections = async {
        loop {
            let stanza = gateway.stanza().await;
            assert!(!stanza.kind.is_error(), "{}", stanza.to_xml());
        }
    };
    tokio::select! {
        () = receive => {}
        () = read_reflections => {}
    }
    assert_eq!(texts.last(), burst.last());
    texts.retain(|text| text != "hi");
    assert_eq!(texts, burst);
}

#[tokio::test]
async fn new_connection_does_not_overtake_throttled_backlog() {
    let rooms = RoomHarness::open().await;
    let mut juliet = rooms.owner("juliet@localhost/a", &format!("{ROOM}/juliet")).await;
    // A trusted sender's burst is 100 seconds' worth.
    let mut settings = Arc::unwrap_or_clone(rooms.settings.load_full());
    settings.user_rate = 2;
    rooms.settings.store(settings.into());
    let server = TestServer::with_harness(rooms.harness);
    let burst: Vec<String> = (0..215).map(|number| number.to_string()).collect();
    let (backlog, rest) = burst.split_at(214);

    let mut first = server.connect(GATEWAY, SECRET).await.unwrap();
    let marker = speak("other", &["read".to_owned()]);
    let mut texts = send_throttled(&mut first, &(speak("bot", backlog) + &marker), &mut juliet, 200).await;
    texts.retain(|text| text != "read");

    let mut second = server.connect(GATEWAY, SECRET).await.unwrap();
    second.send(&speak("bot", rest)).await;
    while texts.len() < burst.len() {
        texts.push(next_text(&mut juliet).await);
    }
    assert_eq!(texts, burst);
}
