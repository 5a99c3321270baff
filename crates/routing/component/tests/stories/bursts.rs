//! A bridge's burst to a room is delayed instead of rejected.

use std::sync::Arc;

use protocol::ns;
use testkit::test_rooms::RoomHarness;

use crate::{GATEWAY, SECRET, TestServer};

const ROOM: &str = "irc@conference.localhost";
/// Exceeds a trusted sender's burst allowance by ten seconds' worth.
const MESSAGES: usize = 1100;

/// Builds the stanzas with which one of the gateway's addresses joins the room and sends `texts`.
fn speak(nick: &str, texts: &[String]) -> String {
    let from = format!("from='{nick}@{GATEWAY}/irc'");
    let join = format!(
        "<presence {from} to='{ROOM}/{nick}'><x xmlns='{}'/></presence>",
        ns::MUC
    );
    let message = |text| format!("<message {from} type='groupchat' to='{ROOM}'><body>{text}</body></message>");
    join + &texts.iter().map(message).collect::<String>()
}

#[tokio::test]
async fn burst_arrives_in_order_without_delaying_other_addresses() {
    let rooms = RoomHarness::open().await;
    let mut juliet = rooms.owner("juliet@localhost/a", &format!("{ROOM}/juliet")).await;
    let server = TestServer::with_harness(rooms.harness);
    let mut gateway = server.connect(GATEWAY, SECRET).await.unwrap();
    let burst: Vec<String> = (0..MESSAGES).map(|number| number.to_string()).collect();
    let others = ["a", "b"].map(|nick| speak(nick, &["hi".to_owned()]));
    gateway.send(&(speak("bot", &burst) + &others.concat())).await;

    let mut texts = Vec::new();
    let receive = async {
        while texts.len() < MESSAGES + others.len() {
            juliet.waits_for_stanza().await;
            let stanza = juliet.next_stanza().unwrap();
            texts.extend(stanza.find("body", ns::CLIENT).map(protocol::Child::text));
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
    let mut next_text = async || loop {
        juliet.waits_for_stanza().await;
        if let Some(body) = juliet.next_stanza().unwrap().find("body", ns::CLIENT) {
            break body.text();
        }
    };

    let mut first = server.connect(GATEWAY, SECRET).await.unwrap();
    let marker = speak("other", &["read".to_owned()]);
    first.send(&(speak("bot", backlog) + &marker)).await;
    let mut texts = Vec::new();
    while texts.last().is_none_or(|text| text != "read") {
        texts.push(next_text().await);
    }
    texts.pop();

    let mut second = server.connect(GATEWAY, SECRET).await.unwrap();
    second.send(&speak("bot", rest)).await;
    while texts.len() < burst.len() {
        texts.push(next_text().await);
    }
    assert_eq!(texts, burst);
}
