//! Floods aimed at a slow client, which must keep its session and still receive stanzas from other senders.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::collections::BTreeSet;

use im::Settings;
use protocol::{Condition, Jid, Kind, PresenceType, Stanza, StanzaError};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_rooms::join,
    test_router::{Client, Harness},
};

use crate::offline::{JULIET, ROMEO, says};

const PING: &str = "<iq type='get' id='ping' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>";

/// Sets up Juliet as a client that does not read, with Romeo as her contact and IQs allowed from any sender.
async fn victim(inbox_stanzas: usize) -> (Harness, FakeRemoteServers, Client) {
    let mut bounds = router::Settings {
        inbox_stanzas,
        ..router::Settings::default()
    };
    bounds.trust.iq_senders = router::IqSenders::Everyone;
    let harness = Harness::with_router_settings(Settings::default(), bounds).await;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let others = FakeRemoteServers::attach(&harness.router);
    let juliet = harness.online(JULIET).await;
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
            None if client.session.inbox.queued_count() == 0 => return all,
            None => {}
        }
    }
}

fn has(all: &[String], text: &str) -> bool {
    all.iter().any(|xml| xml.contains(text))
}

#[tokio::test]
async fn no_flood_can_close_session() {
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
                    .inject(&flood.replace("HEAD", &head).replace("LOAD", &load))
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
async fn other_senders_get_through_while_domains_and_room_flood_client() {
    let (harness, others, mut juliet) = victim(4096).await;
    juliet.sends(&join("ball@rooms.example/juliet")).await;
    juliet
        .sends("<iq type='get' id='v' to='asked@junk0.example'><vCard xmlns='vcard-temp'/></iq>")
        .await;
    others.clear();
    let headline = |from: &str, text: &str| {
        format!("<message type='headline' from='{from}' to='{JULIET}'><body>{text}</body></message>")
    };
    let long = "x".repeat(10_000);
    for number in 0..600 {
        harness
            .inject(&headline(&format!("s{number}@junk{}.example", number % 3), &long))
            .await;
    }
    harness.inject(&headline("rosaline@elsewhere.example", "honest")).await;
    harness
        .inject(&format!(
            "<iq type='result' id='answer' from='asked@junk0.example' to='{JULIET}'>\
                              <vCard xmlns='vcard-temp'>{long}</vCard></iq>"
        ))
        .await;
    harness.inject(&headline("paris@localhost", "colleague")).await;
    for number in 0..600 {
        harness
            .inject(&headline(&format!("ball@rooms.example/n{number}"), &long))
            .await;
    }
    harness.inject(&headline(ROMEO, "contact")).await;
    says(&mut harness.client("nurse@localhost/x").await, JULIET, "stored").await;
    others.receive_nothing();
    let request =
        format!("<iq type='set' id='1' from='ball@rooms.example/n' to='{JULIET}'><x xmlns='urn:x'>{long}</x></iq>");
    harness.inject(&request).await;
    let error = others
        .take()
        .pop()
        .and_then(|response| StanzaError::from_stanza(&response));
    assert_eq!(error.map(|error| error.condition), Some(Condition::ResourceConstraint));
    let all = read_all(&harness, &mut juliet).await;
    for text in ["honest", "answer", "colleague", "contact", "stored"] {
        assert!(has(&all, text), "{text}");
    }
}

#[tokio::test]
async fn withdrawn_requests_and_carbons_do_not_close_session() {
    let (harness, _others, mut juliet) = victim(100).await;
    juliet
        .sends("<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>")
        .await;
    juliet.sends("<presence><priority>-1</priority></presence>").await;
    let head = "from='spam@junk.example' to='juliet@localhost'";
    for _ in 0..110 {
        for kind in ["subscribe", "unsubscribe"] {
            harness.inject(&format!("<presence type='{kind}' {head}/>")).await;
        }
        harness.inject(&format!("<message type='chat' {head}/>")).await;
    }
    assert!(has(&read_all(&harness, &mut juliet).await, "urn:xmpp:carbons:2"));
}

#[tokio::test]
async fn client_gets_all_occupants_of_large_room_in_one_burst() {
    let (harness, _others, mut juliet) = victim(4096).await;
    juliet.sends(&join("all@rooms.example/juliet")).await;
    for number in 0..3000 {
        harness
            .inject(&format!("<presence from='all@rooms.example/n{number}' to='{JULIET}'/>"))
            .await;
    }
    assert_eq!(read_all(&harness, &mut juliet).await.len(), 3000);
}

fn in_room(room: &str, text: &str) -> String {
    format!("<message type='groupchat' from='{room}/romeo' to='{JULIET}'><body>{text}</body></message>")
}

#[tokio::test]
async fn client_that_would_miss_room_message_is_removed_and_notified() {
    const ROOM: &str = "all@rooms.example";
    let (harness, others, mut juliet) = victim(320).await;
    juliet.sends(&join(&format!("{ROOM}/juliet"))).await;
    others.clear();
    for number in 0..400 {
        let presence = format!("<presence from='{ROOM}/n{number}' to='{JULIET}'/>");
        harness.inject(&presence).await;
    }
    for number in 0..20 {
        harness.inject(&in_room(ROOM, &format!("early {number}"))).await;
    }
    others.receive_nothing();
    for _ in 0..100 {
        harness.inject(&in_room(ROOM, "late")).await;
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
async fn room_delivers_nothing_between_missed_message_and_rejoin() {
    const ROOM: &str = "all@rooms.example";
    let reaction = "<reactions xmlns='urn:xmpp:reactions:0' id='1'><reaction>+</reaction></reactions>";
    for content in ["<body>flood</body>", reaction] {
        let (harness, _others, mut juliet) = victim(100).await;
        juliet.sends(&join(&format!("{ROOM}/juliet"))).await;
        let message = format!("<message type='groupchat' from='{ROOM}/romeo' to='{JULIET}'>{content}</message>");
        for _ in 0..100 {
            harness.inject(&message).await;
        }
        assert!(has(&read_all(&harness, &mut juliet).await, "code='333'"), "{content}");

        harness.inject(&in_room(ROOM, "in transit")).await;
        juliet.sends(&join(&format!("{ROOM}/juliet"))).await;
        harness.inject(&in_room(ROOM, "after rejoin")).await;
        let all = read_all(&harness, &mut juliet).await;
        assert!(!has(&all, "in transit") && has(&all, "after rejoin"), "{all:?}");
    }
}

#[tokio::test]
async fn session_ends_when_its_removals_can_no_longer_be_tracked() {
    const INBOX: usize = 4000;
    for (rooms, is_closed) in [(256, false), (257, true)] {
        let (harness, _others, mut juliet) = victim(INBOX).await;
        let rooms: Vec<_> = (0..rooms).map(|number| format!("r{number}@rooms.example")).collect();
        for room in &rooms {
            juliet.sends(&join(&format!("{room}/juliet"))).await;
        }
        for room in rooms.iter().cycle().take(2 * INBOX) {
            harness.inject(&in_room(room, "flood")).await;
        }

        let removals = std::iter::from_fn(|| juliet.next_stanza()).filter(|it| it.to_xml().contains("code='333'"));
        assert!(is_closed || removals.count() == rooms.len());
        assert_eq!(juliet.close_error().is_some(), is_closed, "{} rooms", rooms.len());
    }
}

/// Across nodes, the phone's node sequences the account, so the tablet's carbons arrive from a peer.
#[tokio::test]
async fn carbons_of_stored_messages_from_contact_have_no_gap() {
    const MESSAGES: usize = 90;
    let (harness, _others, phone) = victim(100).await;
    let tablet = harness.online("juliet@localhost/tablet").await;
    let mut devices = [phone, tablet];
    for device in &mut devices {
        device
            .sends("<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>")
            .await;
        device.sends("<presence><priority>-1</priority></presence>").await;
        read_all(&harness, device).await;
    }

    let mut romeo = harness.client(ROMEO).await;
    for number in 0..MESSAGES {
        says(&mut romeo, "juliet@localhost", &number.to_string()).await;
    }
    for device in &mut devices {
        let all = read_all(&harness, device).await;
        assert_eq!(all.iter().filter(|xml| xml.contains("<received")).count(), MESSAGES);
    }
}

#[tokio::test]
async fn repeated_iq_responses_cannot_force_client_out_of_room() {
    const ROOM: &str = "all@rooms.example";
    let (harness, others, mut juliet) = victim(320).await;
    juliet.sends(&join(&format!("{ROOM}/juliet"))).await;
    let strangers = (0..10).map(|number| format!("s@junk{number}.example"));
    for stranger in strangers.clone() {
        let request = format!("<iq type='get' id='v' to='{stranger}'><vCard xmlns='vcard-temp'/></iq>");
        juliet.sends(&request).await;
    }
    others.clear();
    for stranger in strangers.cycle().take(400) {
        let response = format!("<iq type='result' id='v' from='{stranger}' to='{JULIET}'/>");
        harness.inject(&response).await;
    }
    harness.inject(&in_room(ROOM, "still here")).await;
    let all = read_all(&harness, &mut juliet).await;
    assert!(has(&all, "still here") && !has(&all, "code='333'"));
}

#[tokio::test]
async fn stranger_backlog_acked_by_another_client_does_not_close_session() {
    let (harness, _others, mut juliet) = victim(4096).await;
    let mut desktop = harness.online("juliet@localhost/desktop").await;
    let mut mallory = harness.client("mallory@localhost/x").await;
    let long = "x".repeat(100_000);
    let hint = "<no-permanent-store xmlns='urn:xmpp:hints'/>";
    for kind in ["headline", "chat"] {
        for _ in 0..40 {
            let message = format!("<message type='{kind}' to='juliet@localhost'><body>{long}</body>{hint}</message>");
            mallory.sends(&message).await;
            read_all(&harness, &mut desktop).await;
            desktop.acknowledges();
        }
    }
    assert!(juliet.session.inbox.queued_bytes() <= router::MAX_INBOX_BYTES / 2);
    harness.router.storage().log().flush().await.unwrap();
    harness
        .inject(&format!(
            "<message type='chat' from='{ROMEO}' to='{JULIET}'><body>Dear</body></message>"
        ))
        .await;
    assert!(has(&read_all(&harness, &mut juliet).await, "Dear"));
}

#[tokio::test]
async fn room_flood_gets_no_error_that_would_kick_occupant() {
    for kind in ["chat", "groupchat"] {
        let (harness, others, _juliet) = victim(100).await;
        let message = format!(
            "<message type='{kind}' from='ball@rooms.example/tybalt' to='{JULIET}'><body>Boy!</body>\
             <no-store xmlns='urn:xmpp:hints'/><x xmlns='http://jabber.org/protocol/muc#user'/></message>"
        );
        for _ in 0..150 {
            harness.inject(&message).await;
        }
        let errors: Vec<_> = others.take().iter().filter_map(StanzaError::from_stanza).collect();
        assert_eq!(errors.is_empty(), kind == "groupchat");
        assert!(errors.iter().all(|it| it.condition == Condition::ResourceConstraint));
    }
}

/// Returns the resources of other accounts that are available according to `stanzas`.
fn available_resources(stanzas: &[Stanza]) -> BTreeSet<Jid> {
    let mut available = BTreeSet::new();
    for stanza in stanzas {
        let from = stanza.from.clone().unwrap();
        match stanza.kind {
            Kind::Presence(PresenceType::Available) if from.local() != Some("juliet") => _ = available.insert(from),
            Kind::Presence(PresenceType::Unavailable) => available.retain(|jid| *jid != from && jid.to_bare() != from),
            _ => {}
        }
    }
    available
}

/// Reads until the resync has nothing more to send.
async fn read_with_resync(harness: &Harness, client: &mut Client) -> Vec<Stanza> {
    let mut all = Vec::new();
    loop {
        all.extend(std::iter::from_fn(|| client.next_stanza()));
        let cx = harness.router.context();
        cx.resync().run(&cx).await.unwrap();
        harness.settled().await;
        assert_eq!(client.close_error(), None);
        match client.next_stanza() {
            Some(stanza) => all.push(stanza),
            None => return all,
        }
    }
}

#[tokio::test]
async fn presence_that_exceeds_inbox_arrives_gradually() {
    let bounds = router::Settings {
        inbox_stanzas: 8,
        ..router::Settings::default()
    };
    let harness = Harness::with_router_settings(Settings::default(), bounds).await;
    let mut juliet = harness.client(JULIET).await;
    let mut contacts = Vec::new();
    for number in 0..6 {
        let contact = format!("user{number}@localhost");
        harness.make_contacts("juliet@localhost", &contact).await;
        for device in ["desk", "phone"] {
            contacts.push(harness.online(&format!("{contact}/{device}")).await);
        }
    }
    let resources = |clients: &[Client]| -> BTreeSet<Jid> { clients.iter().map(|c| c.session.jid.clone()).collect() };

    juliet.sends("<presence/>").await;
    let mut received = read_with_resync(&harness, &mut juliet).await;
    assert_eq!(available_resources(&received), resources(&contacts), "after login");

    for contact in contacts.split_off(1) {
        contact.leaves().await;
    }
    received.extend(read_with_resync(&harness, &mut juliet).await);
    assert_eq!(available_resources(&received), resources(&contacts), "after departures");
}

/// Otherwise the response to each probe would be rejected too, and cause another probe.
#[tokio::test]
async fn rejected_presence_is_fetched_only_once_client_has_caught_up() {
    const CONTACT: &str = "nurse@verona.example";
    let (harness, others, mut juliet) = victim(4096).await;
    juliet
        .sends(&format!("<presence type='subscribe' to='{CONTACT}'/>"))
        .await;
    let approval = format!("<presence type='subscribed' from='{CONTACT}' to='juliet@localhost'/>");
    harness.inject(&approval).await;

    let status = "x".repeat(15_000);
    let presence = format!("<presence from='{CONTACT}/x' to='juliet@localhost'><status>{status}</status></presence>");
    for _ in 0..300 {
        harness.inject(&presence).await;
    }
    others.clear();

    let cx = harness.router.context();
    cx.resync().run(&cx).await.unwrap();
    harness.settled().await;
    others.receive_nothing();

    read_with_resync(&harness, &mut juliet).await;
    others.receive(&format!(
        "<presence type='probe' from='juliet@localhost' to='{CONTACT}'/>"
    ));
    others.receive_nothing();
}

testkit::across_nodes![
    carbons_of_stored_messages_from_contact_have_no_gap,
    presence_that_exceeds_inbox_arrives_gradually,
];
