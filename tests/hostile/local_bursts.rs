//! A local bot's burst to a room looks like a flood, but must arrive completely and in order.

use std::ops::Range;

use protocol::{Element, ns};
use testkit::{
    client::{Client, Connect, authenticate},
    sm_client::{SmClient, body},
    test_rooms::join,
    web_client,
};
use tests::support::process::{DOMAIN, Home, Server};
use tokio::task::block_in_place;

use crate::peak_memory::{PASSWORD, log_in};

const ROOM: &str = "alerts@conference.localhost";
const USER_RATE: &str = "MUC__USER_RATE_PER_SECOND";

/// Starts a server with these properties, and returns it with the client of the room's owner.
async fn start(properties: &[(&str, &str)]) -> (Server, Client) {
    let mut home = Home::new().unwrap();
    for (name, value) in properties {
        home = home.with(&format!("HEARTH_PROPERTIES__{name}"), value);
    }
    let server = home.start().unwrap();
    for name in ["alice", "bot"] {
        server.home().add_account(name, PASSWORD).unwrap();
    }

    let mut alice = enter(log_in(&server, "alice", "desk").await).await;
    let form = "<x xmlns='jabber:x:data' type='submit'/>";
    let accept_defaults = format!("<query xmlns='{}'>{form}</query>", ns::MUC_OWNER);
    alice.send_iq("set", Some(ROOM), &accept_defaults).await;
    (server, alice)
}

async fn enter(mut client: Client) -> Client {
    let nick = client.jid.local().unwrap().to_owned();
    client.send(join(&format!("{ROOM}/{nick}"))).await;
    client
        .receive(|stanza| stanza.find("subject", ns::CLIENT).is_some())
        .await;
    client
}

fn message(number: u32, padding: usize) -> String {
    let padding = format!("<x xmlns='urn:example'>{}</x>", "x".repeat(padding));
    format!("<message type='groupchat' to='{ROOM}' id='m{number}'><body>{number}</body>{padding}</message>")
}

async fn send_burst(bot: &mut Client, numbers: Range<u32>) {
    for number in numbers {
        bot.send(message(number, 0)).await;
    }
}

async fn expect_burst(client: &mut Client, numbers: Range<u32>) {
    for number in numbers {
        let message = client.receive(|stanza| stanza.name == "message").await;
        assert_eq!(body(&message), Some(number), "{}", message.to_xml());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_arrives_with_default_settings_and_delays_neither_pings_nor_other_users() {
    let (server, mut alice) = start(&[]).await;
    let mut bot = enter(log_in(&server, "bot", "bridge").await).await;
    send_burst(&mut bot, 0..300).await;
    let before_pong = bot.receive_all().await;
    alice.send(message(9999, 0)).await;
    alice.receive(|stanza| body(stanza) == Some(9999)).await;

    // The backlog takes 20 seconds, so anything that waited for it would follow its last messages.
    for overtaken in [&before_pong[..], alice.unread()] {
        assert!(overtaken.iter().all(|stanza| stanza.get("type") != Some("error")));
        assert!(overtaken.iter().all(|stanza| body(stanza) != Some(290)));
    }
    expect_burst(&mut alice, 0..300).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_arrives_over_websocket_and_bosh() {
    for is_bosh in [false, true] {
        let (server, mut alice) = start(&[(USER_RATE, "30")]).await;
        let address = server.addresses().http.unwrap();
        let mut wire = match is_bosh {
            true => web_client::bosh(&[address]),
            false => web_client::websocket(address).await,
        };
        wire.open(DOMAIN).await;
        let bot = authenticate(wire, &"bot@localhost".parse().unwrap(), PASSWORD).await;
        let mut bot = enter(bot.unwrap().bind("bridge").await.unwrap()).await;
        send_burst(&mut bot, 0..520).await;
        tokio::join!(expect_burst(&mut alice, 0..520), expect_burst(&mut bot, 0..520));
    }
}

#[derive(Debug, Clone, Copy)]
enum Exit {
    CloseStream,
    /// Sends unavailable presence first, as most libraries do.
    LogOut,
    DropConnection,
    RunAgain,
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_outlives_script_that_exits_after_writing() {
    for exit in [Exit::CloseStream, Exit::LogOut, Exit::DropConnection, Exit::RunAgain] {
        let (server, mut alice) = start(&[(USER_RATE, "30")]).await;
        let mut bot = enter(log_in(&server, "bot", "script").await).await;
        send_burst(&mut bot, 0..520).await;
        bot.receive_all().await;
        match exit {
            Exit::CloseStream => bot.send("</stream:stream>").await,
            Exit::LogOut => bot.send("<presence type='unavailable'/></stream:stream>").await,
            Exit::DropConnection | Exit::RunAgain => {}
        }
        drop(bot);
        if let Exit::RunAgain = exit {
            log_in(&server, "bot", "script").await;
        }

        expect_burst(&mut alice, 0..520).await;
        alice.receive(|stanza| stanza.get("type") == Some("unavailable")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_login_neither_discards_nor_flushes_backlog() {
    for is_connected in [true, false] {
        let (server, mut alice) = start(&[(USER_RATE, "20")]).await;
        let mut first = enter(log_in(&server, "bot", "script").await).await;
        send_burst(&mut first, 0..400).await;
        first.receive_all().await;
        let first_jid = first.jid.clone();
        let _first = is_connected.then_some(first);

        let mut second = enter(log_in(&server, "bot", "script").await).await;
        assert_ne!(second.jid, first_jid);
        second.send(message(9999, 0)).await;
        alice.receive(|stanza| body(stanza) == Some(9999)).await;
        assert!(alice.unread().iter().all(|stanza| body(stanza) != Some(399)));
        expect_burst(&mut alice, 0..400).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backlogs_count_toward_session_limit() {
    let (server, _alice) = start(&[(USER_RATE, "1"), ("SESSIONS__MAX_PER_ACCOUNT", "2")]).await;
    for _ in 0..2 {
        let mut bot = enter(log_in(&server, "bot", "script").await).await;
        send_burst(&mut bot, 0..300).await;
        bot.receive_all().await;
    }

    let account = "bot@localhost".parse().unwrap();
    let login = Connect::DirectTls(server.addresses().c2s_tls).log_in(&account, PASSWORD);
    let rejection = login.await.unwrap().bind("script").await.err().unwrap().to_xml();
    assert!(rejection.contains("resource-limit-exceeded"), "{rejection}");
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_session_bounces_every_message_that_is_not_sent() {
    const MESSAGES: u32 = 400;
    // At this rate, even the stanzas in the background exceed what a closed session may flush.
    let (server, mut alice) = start(&[(USER_RATE, "1")]).await;
    let mut bot = enter(log_in(&server, "bot", "script").await).await;
    send_burst(&mut bot, 0..MESSAGES).await;
    bot.receive_all().await;

    block_in_place(|| server.home().hearth(&["session", "close", "bot@localhost/script"], "")).unwrap();
    bot.wait_for_close().await;
    alice.receive(|stanza| stanza.get("type") == Some("unavailable")).await;

    let bounces = bot.unread().iter().filter(|stanza| stanza.get("type") == Some("error"));
    let bounced = bounces.map(|bounce| bounce.get("id").unwrap()[1..].parse::<u32>().unwrap());
    let mut numbers: Vec<u32> = alice.unread().iter().filter_map(body).chain(bounced).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..MESSAGES));
    assert!(server.home().log().contains("before its throttled stanzas were sent"));
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_account_does_not_wait_for_shared_limit() {
    let (server, mut alice) = start(&[(USER_RATE, "1000"), ("MUC__ROOM_RATE_PER_SECOND", "10")]).await;
    let mut bot = enter(log_in(&server, "bot", "bridge").await).await;
    send_burst(&mut bot, 0..2000).await;
    expect_burst(&mut alice, 0..160).await;

    block_in_place(|| server.home().hearth(&["account", "lock", "bot@localhost"], "")).unwrap();
    let is_departure = |stanza: &Element| stanza.get("type") == Some("unavailable");
    if !alice.receive_all().await.iter().any(is_departure) {
        alice.receive(is_departure).await;
    }
    assert!(alice.unread().len() < 50, "{} more messages", alice.unread().len());
}

#[tokio::test(flavor = "multi_thread")]
async fn locking_account_discards_its_backlog() {
    for is_connected in [true, false] {
        let (server, mut alice) = start(&[]).await;
        let mut bot = enter(log_in(&server, "bot", "bridge").await).await;
        send_burst(&mut bot, 0..2000).await;
        bot.receive_all().await;
        let _bot = is_connected.then_some(bot);
        expect_burst(&mut alice, 0..110).await;

        block_in_place(|| server.home().hearth(&["account", "lock", "bot@localhost"], "")).unwrap();
        alice.receive(|stanza| stanza.get("type") == Some("unavailable")).await;
        assert!(alice.unread().len() < 1000, "{} more messages", alice.unread().len());
    }
}

/// With these properties, 1,050 messages of 2 KB exceed the read-ahead buffer by more reflections than the outbox and the
/// inbox can hold.
const SMALL_QUEUES: [(&str, &str); 6] = [
    (USER_RATE, "30"),
    ("MUC__USER_BYTES_PER_SECOND", "10000000"),
    ("MUC__ROOM_BYTES_PER_SECOND", "10000000"),
    ("C2S__BYTES_PER_SECOND", "0"),
    ("SM__MAX_UNACKED", "20"),
    ("SESSIONS__INBOX_STANZAS", "400"),
];

#[tokio::test(flavor = "multi_thread")]
async fn sender_whose_acks_are_stuck_behind_its_burst_stays_in_room() {
    const MESSAGES: u32 = 1050;
    let (server, mut alice) = start(&SMALL_QUEUES).await;
    let mut bot = SmClient::enable(enter(log_in(&server, "bot", "bridge").await).await).await;
    // Unlike the reflections that follow them, these stanzas cannot be discarded from the outbox.
    let to = bot.jid.clone();
    alice
        .send(format!("<message type='chat' to='{to}'><body>hi</body></message>"))
        .await;
    alice
        .send(format!(
            "<iq type='get' id='v' to='{to}'><query xmlns='jabber:iq:version'/></iq>"
        ))
        .await;
    for _ in 0..2 {
        bot.stanza().await;
    }

    let send_and_ack = async {
        for number in 0..MESSAGES {
            bot.send(&message(number, 2000)).await;
        }
        for number in 0..MESSAGES {
            let reflection = bot.stanza().await;
            assert_eq!(body(&reflection), Some(number), "{}", reflection.to_xml());
            bot.acknowledge().await;
        }
        bot.settle().await;
    };
    tokio::join!(send_and_ack, expect_burst(&mut alice, 0..MESSAGES));
}

#[tokio::test(flavor = "multi_thread")]
async fn client_that_missed_discarded_reflections_learns_what_to_resend() {
    let (server, mut alice) = start(&SMALL_QUEUES).await;
    let mut bot = SmClient::enable(enter(log_in(&server, "bot", "bridge").await).await).await;
    for number in 0..1050 {
        bot.send(&message(number, 2000)).await;
    }
    bot.bodies(300).await;

    let mut lost = bot.drop_connection();
    lost.received = 0;
    let account = lost.jid.to_bare();
    let login = Connect::DirectTls(server.addresses().c2s_tls).log_in(&account, PASSWORD);
    let failed = lost.request_resume_on(&mut login.await.unwrap().wire).await;
    assert!(failed.is("failed", ns::STREAM_MANAGEMENT), "{}", failed.to_xml());
    let handled: u32 = failed.get("h").unwrap().parse().unwrap();
    assert!(handled >= 300, "{handled}");
    expect_burst(&mut alice, 0..handled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resending_backlog_in_new_session_repeats_no_messages() {
    const MESSAGES: u32 = 400;
    const ACKS_ONLY: &str = "<enable xmlns='urn:xmpp:sm:3'/>";
    let (server, mut alice) = start(&[(USER_RATE, "20")]).await;
    let connect =
        async |resource| SmClient::enable_with(enter(log_in(&server, "bot", resource).await).await, ACKS_ONLY).await;
    let mut bot = connect("first").await;
    for number in 0..MESSAGES {
        bot.send(&message(number, 0)).await;
    }
    bot.receive_all().await;
    drop(bot);

    let mut bot = connect("second").await;
    for number in 150..=MESSAGES {
        bot.send(&message(number, 0)).await;
    }
    expect_burst(&mut alice, 0..MESSAGES + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resuming_during_burst_neither_loses_nor_repeats_messages() {
    const MESSAGES: u32 = 450;
    let (server, mut alice) = start(&[(USER_RATE, "20")]).await;
    let mut bot = SmClient::enable(enter(log_in(&server, "bot", "bridge").await).await).await;
    for number in 0..MESSAGES {
        bot.send(&message(number, 0)).await;
    }
    expect_burst(&mut alice, 0..220).await;

    let lost = bot.drop_connection();
    let account = lost.jid.to_bare();
    let login = Connect::DirectTls(server.addresses().c2s_tls).log_in(&account, PASSWORD);
    let mut wire = login.await.unwrap().wire;
    let resumed = lost.request_resume_on(&mut wire).await;
    let handled: u32 = resumed.get("h").unwrap().parse().unwrap();
    for number in handled..=MESSAGES {
        wire.send(message(number, 0)).await;
    }
    expect_burst(&mut alice, 220..MESSAGES + 1).await;
}
