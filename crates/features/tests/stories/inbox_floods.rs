//! Floods for a client that reads slowly. It must keep its session, and get what others send.

use features::Settings;
use protocol::{Condition, StanzaError};
use testkit::{
    other_servers::OtherServers,
    test_rooms::join,
    test_router::{Client, Harness},
};

use crate::offline::{JULIET, ROMEO, says};

const PING: &str = "<iq type='get' id='ping' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>";

/// Juliet, who reads nothing. Romeo is her contact, and everybody may send her requests.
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

/// All that the client receives, also from the log.
async fn read_all(harness: &Harness, client: &mut Client) -> Vec<String> {
    let mut all = Vec::new();
    loop {
        all.extend(std::iter::from_fn(|| client.next_stanza()).map(|stanza| stanza.to_xml()));
        harness.router.settled().await;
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
