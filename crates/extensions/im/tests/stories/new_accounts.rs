//! New accounts and guests can reach only a limited number of recipients outside their contacts.

use std::net::IpAddr;

use protocol::Condition;
use router::NewAccountLimits;
use testkit::test_router::{Client, Harness};

const BOT: &str = "bot@localhost/bot";

/// Connects a client for a new account that is limited to two new recipients per hour.
async fn new_account_client(harness: &Harness) -> Client {
    harness.newly_registered_account("bot@localhost").await;
    let client = harness.online(BOT).await;

    // As in a real login, the limits are set on the client's own node.
    let limits = NewAccountLimits::for_account(jiff::Timestamp::MAX, 2);
    client.session.account.set_new_account_limits(Some(limits));
    client
}

fn chat(to: &str) -> String {
    format!("<message type='chat' to='{to}'><body>Buy!</body></message>")
}

async fn is_rejected(client: &mut Client, stanza: &str) -> bool {
    client.sends(stanza).await;
    let expected = format!("<{}", Condition::PolicyViolation.as_str());
    let responses: Vec<_> = std::iter::from_fn(|| client.next_stanza()).collect();
    responses.iter().any(|response| response.to_xml().contains(&expected))
}

#[tokio::test]
async fn recipient_limit_covers_every_way_of_reaching_strangers() {
    const ROOM: &str = "room@conference.localhost";
    let harness = Harness::open().await;
    let mut victim = harness.online("victim@localhost/home").await;
    let mut bot = new_account_client(&harness).await;
    for to in ["first@localhost", ROOM] {
        assert!(!is_rejected(&mut bot, &chat(to)).await, "{to}");
    }
    let roster_set =
        "<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='victim@localhost'/></query></iq>";
    assert!(
        !is_rejected(&mut bot, roster_set).await,
        "adding a roster item should not count as making contact"
    );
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
        assert!(is_rejected(&mut bot, &stanza).await, "{stanza}");
        victim.receives_nothing();
    }
    bot.leaves().await;
    let mut bot = new_account_client(&harness).await;
    assert!(
        is_rejected(&mut bot, &chat("victim@localhost")).await,
        "logging in again should not reset the limit"
    );
    assert!(!is_rejected(&mut bot, &chat("first@localhost")).await);
}

#[tokio::test]
async fn contacts_receipts_and_bans_do_not_count() {
    let harness = Harness::open().await;
    harness.newly_registered_account("bot@localhost").await;
    harness.make_contacts("bot@localhost", "friend@localhost").await;
    let mut new = new_account_client(&harness).await;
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
        assert!(!is_rejected(&mut new, &stanza).await, "{stanza}");
    }
    assert!(is_rejected(&mut new, &chat("third@localhost")).await);
    let accounts = harness.router.storage().accounts();
    accounts
        .lift_new_account_limits(new.session.account.id)
        .await
        .expect("database call should succeed");
    assert!(
        !is_rejected(&mut new, &chat("third@localhost")).await,
        "an administrator has lifted the limits"
    );
}

#[tokio::test]
async fn guests_from_one_ip_address_share_recipient_limit() {
    let harness = Harness::open().await;
    for (number, (last_octet, expected)) in [(1, false), (1, false), (1, true), (2, false)].into_iter().enumerate() {
        let mut guest = harness.guest(&format!("guest{number}@localhost/web")).await;
        let limits = NewAccountLimits::for_guest(IpAddr::from([192, 0, 2, last_octet]), 2);
        guest.session.account.set_new_account_limits(Some(limits));
        let message = chat(&format!("user{number}@localhost"));
        assert_eq!(is_rejected(&mut guest, &message).await, expected, "{number}");
    }
}

#[tokio::test]
async fn receipts_are_limited_separately_and_replies_are_exempt() {
    let harness = Harness::open().await;
    let mut bot = new_account_client(&harness).await;
    let receipt = |to: &str| format!("<message to='{to}'><received xmlns='urn:xmpp:receipts'/></message>");
    for stanza in [&receipt as &dyn Fn(&str) -> String, &chat] {
        for (to, expected) in [("a@localhost", false), ("b@localhost", false), ("c@localhost", true)] {
            assert_eq!(is_rejected(&mut bot, &stanza(to)).await, expected, "{}", stanza(to));
        }
    }
    harness.client("d@localhost/x").await.sends(&chat(BOT)).await;
    for response in [receipt("d@localhost/x"), chat("d@localhost/x")] {
        assert!(!is_rejected(&mut bot, &response).await, "{response}");
    }
}

testkit::across_nodes![
    recipient_limit_covers_every_way_of_reaching_strangers,
    receipts_are_limited_separately_and_replies_are_exempt,
];
