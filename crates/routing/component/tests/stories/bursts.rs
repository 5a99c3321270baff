//! A bridge's burst to a room is delayed instead of rejected.

use protocol::ns;
use testkit::test_rooms::RoomHarness;

use crate::{GATEWAY, SECRET, TestServer};

const ROOM: &str = "irc@conference.localhost";
/// Exceeds a trusted sender's burst allowance by ten seconds' worth.
const MESSAGES: usize = 1100;

#[tokio::test]
async fn burst_arrives_in_order_without_delaying_other_addresses() {
    let rooms = RoomHarness::open().await;
    let mut juliet = rooms.owner("juliet@localhost/a", &format!("{ROOM}/juliet")).await;
    let server = TestServer::with_harness(rooms.harness);
    let mut gateway = server.connect(GATEWAY, SECRET).await.unwrap();
    let speak = |nick: &str, texts: &[String]| {
        let from = format!("from='{nick}@{GATEWAY}/irc'");
        let join = format!(
            "<presence {from} to='{ROOM}/{nick}'><x xmlns='{}'/></presence>",
            ns::MUC
        );
        let message = |text| format!("<message {from} type='groupchat' to='{ROOM}'><body>{text}</body></message>");
        join + &texts.iter().map(message).collect::<String>()
    };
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
