//! New accounts and guests can reach only a limited number of recipients outside their contacts.

use std::net::IpAddr;

use protocol::Condition;
use router::YoungLimits;
use testkit::test_router::{Client, Harness};

const BOT: &str = "bot@localhost/bot";

/// Connects a client for a new account that is limited to two new recipients per hour.
async fn young(harness: &Harness) -> Client {
    harness.young_account("bot@localhost").await;
    let client = harness.online(BOT).await;

    // As in a real login, the limits are set on the client's own node.
    let limits = YoungLimits::of_account(jiff::Timestamp::MAX, 2);
    client.session.account.set_young_limits(Some(limits));
    client
}

fn chat(to: &str) -> String {
    format!("<message type='chat' to='{to}'><body>Buy!</body></message>")
}

async fn is_refused(client: &mut Client, stanza: &str) -> bool {
    client.sends(stanza).await;
    let expected = format!("<{}", Condition::PolicyViolation.as_str());
    let answers: Vec<_> = std::iter::from_fn(|| client.next_stanza()).collect();
    answers.iter().any(|answer| answer.to_xml().contains(&expected))
}

#[tokio::test]
async fn a_young_account_reaches_few_strangers_in_whatever_way() {
    const ROOM: &str = "room@conference.localhost";
    let harness = Harness::open().await;
    let mut victim = harness.online("victim@localhost/home").await;
    let mut bot = young(&harness).await;
    for to in ["first@localhost", ROOM] {
        assert!(!is_refused(&mut bot, &chat(to)).await, "{to}");
    }
    let listed = "<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='victim@localhost'/></query></iq>";
    assert!(!is_refused(&mut bot, listed).await, "adding a roster item should not count as making contact");
    let muc = "http://jabber.org/protocol/muc";
    for stanza in [
        chat("victim@localhost"),
        chat("victim@localhost/home"),
        chat("victim@elsewhere.example"),
        chat(&format!("{ROOM}/victim")),
        "<message type='headline' to='victim@localhost'><x xmlns='jabber:x:oob'/></message>".to_owned(),
        "<presence type='subscribe' to='victim@localhost'/>".to_owned(),
        "<presence to='room@elsewhere.example/bot'/>".to_owned(),
        format!("<message to='{ROOM}'><x xmlns='{muc}#user'><invite to='victim@localhost'/></x></message>"),
        format!(
            "<iq type='set' id='m' to='{ROOM}'><query xmlns='{muc}#admin'>\
             <item affiliation='member' jid='victim@localhost'/></query></iq>"
        ),
        "<iq type='set' id='s'><pubsub xmlns='http://jabber.org/protocol/pubsub#owner'><subscriptions node='n'>\
         <subscription jid='victim@localhost' subscription='subscribed'/></subscriptions></pubsub></iq>"
            .to_owned(),
        "<message to='localhost'><addresses xmlns='http://jabber.org/protocol/address'>\
         <address type='bcc' jid='victim@localhost'/></addresses><body>Buy!</body></message>"
            .to_owned(),
    ] {
        assert!(is_refused(&mut bot, &stanza).await, "{stanza}");
        victim.receives_nothing();
    }
    bot.leaves().await;
    let mut bot = young(&harness).await;
    assert!(
        is_refused(&mut bot, &chat("victim@localhost")).await,
        "logging in again should not reset the limit"
    );
    assert!(!is_refused(&mut bot, &chat("first@localhost")).await);
}

#[tokio::test]
async fn contacts_receipts_and_bans_do_not_count() {
    let harness = Harness::open().await;
    harness.young_account("bot@localhost").await;
    harness.make_contacts("bot@localhost", "friend@localhost").await;
    let mut new = young(&harness).await;
    for stanza in [
        chat("friend@localhost"),
        chat("bot@localhost"),
        "<message to='a@spam.example'><received xmlns='urn:xmpp:receipts' id='1'/></message>".to_owned(),
        "<iq type='get' id='v' to='b@localhost'><vCard xmlns='vcard-temp'/></iq>".to_owned(),
        "<iq type='set' id='m' to='room@conference.localhost'><query xmlns='http://jabber.org/protocol/muc#admin'>\
         <item affiliation='outcast' jid='c@spam.example'/></query></iq>"
            .to_owned(),
        chat("first@localhost"),
        chat("second@localhost"),
    ] {
        assert!(!is_refused(&mut new, &stanza).await, "{stanza}");
    }
    assert!(is_refused(&mut new, &chat("third@localhost")).await);
    let accounts = harness.router.storage().accounts();
    accounts
        .end_young_limits(new.session.account.id)
        .await
        .expect("database call should succeed");
    assert!(
        !is_refused(&mut new, &chat("third@localhost")).await,
        "an administrator has lifted the limits"
    );
}

#[tokio::test]
async fn the_guests_of_one_address_share_their_new_recipients() {
    let harness = Harness::open().await;
    for (number, (last, expected)) in [(1, false), (1, false), (1, true), (2, false)].into_iter().enumerate() {
        let mut guest = harness.guest(&format!("guest{number}@localhost/web")).await;
        let limits = YoungLimits::of_guest(IpAddr::from([192, 0, 2, last]), 2);
        guest.session.account.set_young_limits(Some(limits));
        let message = chat(&format!("user{number}@localhost"));
        assert_eq!(is_refused(&mut guest, &message).await, expected, "{number}");
    }
}

#[tokio::test]
async fn receipts_reach_few_strangers_and_whoever_has_written_first_gets_an_answer() {
    let harness = Harness::open().await;
    let mut bot = young(&harness).await;
    let receipt = |to: &str| format!("<message to='{to}'><received xmlns='urn:xmpp:receipts'/></message>");
    for stanza in [&receipt as &dyn Fn(&str) -> String, &chat] {
        for (to, expected) in [("a@localhost", false), ("b@localhost", false), ("c@localhost", true)] {
            assert_eq!(is_refused(&mut bot, &stanza(to)).await, expected, "{}", stanza(to));
        }
    }
    harness.client("d@localhost/x").await.sends(&chat(BOT)).await;
    for answer in [receipt("d@localhost/x"), chat("d@localhost/x")] {
        assert!(!is_refused(&mut bot, &answer).await, "{answer}");
    }
}

testkit::across_nodes![
    a_young_account_reaches_few_strangers_in_whatever_way,
    receipts_reach_few_strangers_and_whoever_has_written_first_gets_an_answer,
];
