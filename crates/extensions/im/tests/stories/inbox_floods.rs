//! Floods aimed at a slow client, which must keep its session and still receive stanzas from other senders.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use im::Settings;
use protocol::{Condition, StanzaError};
use testkit::{
    other_servers::OtherServers,
    test_rooms::join,
    test_router::{Client, Harness},
};

use crate::offline::{JULIET, ROMEO, says};

const PING: &str = "<iq type='get' id='ping' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>";

/// Sets up Juliet as a client that does not read, with Romeo as her contact and IQs allowed from any sender.
async fn victim(inbox_stanzas: usize) -> (Harness, OtherServers, Client) {
    let mut bounds = router::Settings {
        inbox_stanzas,
        ..router::Settings::default()
    };
    bounds.trust.iq_senders = router::IqSenders::Everybody;
    let harness = Harness::bounded(Settings::default(), bounds).await;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let (others, juliet) = (OtherServers::of(&harness.router), harness.online(JULIET).await);
    (harness, others, juliet)
}

/// Drains the client's stanzas, including any that overflowed to the log.
async fn read_all(harness: &Harness, client: &mut Client) -> Vec<String> {
    let mut all = Vec::new();
    loop {
        all.extend(std::iter::from_fn(|| client.next_stanza()).map(|stanza| stanza.to_xml()));
        harness.settled().await;
        assert_eq!(client.close_error(), None);
        match client.next_stanza() {
            Some(stanza) => all.push(stanza.to_xml()),
            None if client.session.inbox.waiting() == 0 => return all,
            None => {}
        }
    }
}

fn has(all: &[String], text: &str) -> bool {
    all.iter().any(|xml| xml.contains(text))
}

#[tokio::test]
async fn nobody_fills_an_inbox_so_that_the_session_ends() {
    let floods = [
        "<message type='headline' HEAD>LOAD</message>",
        "<message type='chat' HEAD>LOAD</message>",
        "<message type='groupchat' HEAD>LOAD</message>",
        "<message type='error' HEAD>LOAD</message>",
        "<presence HEAD>LOAD</presence>",
        "<iq type='set' id='1' HEAD>LOAD</iq>",
        "<iq type='result' id='1' HEAD>LOAD</iq>",
    ];
    let senders = ["sN@junkN.example/x", "sN@localhost/x", ROMEO];
    for (sender, (stanzas, bytes)) in senders
        .iter()
        .flat_map(|sender| [(150, 1), (50, 120_000)].map(|size| (sender, size)))
    {
        let (harness, _others, mut juliet) = victim(100).await;
        let load = format!("<x xmlns='urn:x'>{}</x>", "x".repeat(bytes));
        for flood in floods {
            for number in 0..stanzas {
                let head = format!("from='{}' to='{JULIET}'", sender.replace('N', &number.to_string()));
                harness
                    .arrives(&flood.replace("HEAD", &head).replace("LOAD", &load))
                    .await;
            }
            juliet.sends(PING).await;
            assert!(
                has(&read_all(&harness, &mut juliet).await, "id='ping'"),
                "{sender} {flood}"
            );
            juliet.acknowledges();
        }
    }
}

#[tokio::test]
async fn others_reach_a_client_while_three_domains_and_a_room_flood_it() {
    let (harness, others, mut juliet) = victim(4096).await;
    juliet.sends(&join("ball@rooms.example/juliet")).await;
    juliet
        .sends("<iq type='get' id='v' to='asked@junk0.example'><vCard xmlns='vcard-temp'/></iq>")
        .await;
    others.skip();
    let headline = |from: &str, text: &str| {
        format!("<message type='headline' from='{from}' to='{JULIET}'><body>{text}</body></message>")
    };
    let long = "x".repeat(10_000);
    for number in 0..600 {
        harness
            .arrives(&headline(&format!("s{number}@junk{}.example", number % 3), &long))
            .await;
    }
    harness.arrives(&headline("rosaline@elsewhere.example", "honest")).await;
    harness
        .arrives(&format!(
            "<iq type='result' id='answer' from='asked@junk0.example' to='{JULIET}'>\
                              <vCard xmlns='vcard-temp'>{long}</vCard></iq>"
        ))
        .await;
    harness.arrives(&headline("paris@localhost", "colleague")).await;
    for number in 0..600 {
        harness
            .arrives(&headline(&format!("ball@rooms.example/n{number}"), &long))
            .await;
    }
    harness.arrives(&headline(ROMEO, "contact")).await;
    says(&mut harness.client("nurse@localhost/x").await, JULIET, "stored").await;
    others.receive_nothing();
    let request =
        format!("<iq type='set' id='1' from='ball@rooms.example/n' to='{JULIET}'><x xmlns='urn:x'>{long}</x></iq>");
    harness.arrives(&request).await;
    let error = others.take().pop().and_then(|answer| StanzaError::of(&answer));
    assert_eq!(error.map(|error| error.condition), Some(Condition::ResourceConstraint));
    let all = read_all(&harness, &mut juliet).await;
    for text in ["honest", "answer", "colleague", "contact", "stored"] {
        assert!(has(&all, text), "{text}");
    }
}

#[tokio::test]
async fn requests_that_are_withdrawn_and_copies_of_messages_do_not_end_a_session() {
    let (harness, _others, mut juliet) = victim(100).await;
    juliet
        .sends("<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>")
        .await;
    juliet.sends("<presence><priority>-1</priority></presence>").await;
    let head = "from='spam@junk.example' to='juliet@localhost'";
    for _ in 0..110 {
        for kind in ["subscribe", "unsubscribe"] {
            harness.arrives(&format!("<presence type='{kind}' {head}/>")).await;
        }
        harness.arrives(&format!("<message type='chat' {head}/>")).await;
    }
    assert!(has(&read_all(&harness, &mut juliet).await, "urn:xmpp:carbons:2"));
}

#[tokio::test]
async fn a_client_gets_all_occupants_of_a_company_wide_room_at_once() {
    let (harness, _others, mut juliet) = victim(4096).await;
    juliet.sends(&join("all@rooms.example/juliet")).await;
    for number in 0..3000 {
        harness
            .arrives(&format!("<presence from='all@rooms.example/n{number}' to='{JULIET}'/>"))
            .await;
    }
    assert_eq!(read_all(&harness, &mut juliet).await.len(), 3000);
}

fn in_room(room: &str, text: &str) -> String {
    format!("<message type='groupchat' from='{room}/romeo' to='{JULIET}'><body>{text}</body></message>")
}

#[tokio::test]
async fn a_client_that_would_miss_a_message_of_a_room_leaves_it_and_is_told() {
    const ROOM: &str = "all@rooms.example";
    let (harness, others, mut juliet) = victim(320).await;
    juliet.sends(&join(&format!("{ROOM}/juliet"))).await;
    others.skip();
    for number in 0..400 {
        let presence = format!("<presence from='{ROOM}/n{number}' to='{JULIET}'/>");
        harness.arrives(&presence).await;
    }
    for number in 0..20 {
        harness.arrives(&in_room(ROOM, &format!("early {number}"))).await;
    }
    others.receive_nothing();
    for _ in 0..100 {
        harness.arrives(&in_room(ROOM, "late")).await;
    }
    harness.settled().await;
    others.receive(&format!(
        "<presence type='unavailable' from='{JULIET}' to='{ROOM}/juliet'/>"
    ));
    others.receive_nothing();
    let all = read_all(&harness, &mut juliet).await;
    assert!(has(&all, "early 19"), "presence should leave inbox space for messages");
    assert_eq!(all.iter().filter(|xml| xml.contains("code='333'")).count(), 1);
}

#[tokio::test]
async fn strangers_who_were_asked_once_cannot_push_a_client_out_of_a_room_with_answers() {
    const ROOM: &str = "all@rooms.example";
    let (harness, others, mut juliet) = victim(320).await;
    juliet.sends(&join(&format!("{ROOM}/juliet"))).await;
    let asked = (0..10).map(|number| format!("s@junk{number}.example"));
    for stranger in asked.clone() {
        let request = format!("<iq type='get' id='v' to='{stranger}'><vCard xmlns='vcard-temp'/></iq>");
        juliet.sends(&request).await;
    }
    others.skip();
    for stranger in asked.cycle().take(400) {
        let answer = format!("<iq type='result' id='v' from='{stranger}' to='{JULIET}'/>");
        harness.arrives(&answer).await;
    }
    harness.arrives(&in_room(ROOM, "still here")).await;
    let all = read_all(&harness, &mut juliet).await;
    assert!(has(&all, "still here") && !has(&all, "code='333'"));
}

#[tokio::test]
async fn stored_messages_of_a_stranger_leave_room_and_end_no_session_when_another_client_takes_them() {
    let (harness, _others, mut juliet) = victim(4096).await;
    let mut desktop = harness.online("juliet@localhost/desktop").await;
    let (mut mallory, long) = (harness.client("mallory@localhost/x").await, "x".repeat(100_000));
    let hint = "<no-permanent-store xmlns='urn:xmpp:hints'/>";
    for kind in ["headline", "chat"] {
        for _ in 0..40 {
            let message = format!("<message type='{kind}' to='juliet@localhost'><body>{long}</body>{hint}</message>");
            mallory.sends(&message).await;
            read_all(&harness, &mut desktop).await;
            desktop.acknowledges();
        }
    }
    assert!(juliet.session.inbox.waiting_bytes() <= router::INBOX_BYTES_MAX / 2);
    harness.router.storage().log().flush().await.unwrap();
    harness
        .arrives(&format!(
            "<message type='chat' from='{ROMEO}' to='{JULIET}'><body>Dear</body></message>"
        ))
        .await;
    assert!(has(&read_all(&harness, &mut juliet).await, "Dear"));
}

#[tokio::test]
async fn a_flood_from_a_room_gets_no_error_for_which_rooms_remove_an_occupant() {
    for kind in ["chat", "groupchat"] {
        let (harness, others, _juliet) = victim(100).await;
        let message = format!(
            "<message type='{kind}' from='ball@rooms.example/tybalt' to='{JULIET}'><body>Boy!</body>\
             <no-store xmlns='urn:xmpp:hints'/><x xmlns='http://jabber.org/protocol/muc#user'/></message>"
        );
        for _ in 0..150 {
            harness.arrives(&message).await;
        }
        let errors: Vec<_> = others.take().iter().filter_map(StanzaError::of).collect();
        assert_eq!(errors.is_empty(), kind == "groupchat");
        assert!(errors.iter().all(|it| it.condition == Condition::ResourceConstraint));
    }
}
