//! Flooding an offline user with messages or subscription requests must not lock out other senders.

use std::{ops::Range, sync::Arc};

use antispam::Antispam;
use protocol::{Condition, Kind, PresenceType, StanzaError};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_rooms::RoomHarness,
    test_router::{Client, Harness},
};

use crate::offline::{JULIET, ROMEO, says};

const HONEST: &str = "rosaline@elsewhere.example";

/// Creates a harness in which Juliet is offline and Romeo is her contact.
async fn server() -> (Harness, FakeRemoteServers) {
    let harness = Harness::open().await;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let others = FakeRemoteServers::attach(&harness.router);
    (harness, others)
}

fn message(from: &str, bytes: usize) -> String {
    let text = "x".repeat(bytes);
    format!("<message type='chat' from='{from}' to='juliet@localhost'><body>{text}</body></message>")
}

fn request(from: &str) -> String {
    format!("<presence type='subscribe' from='{from}' to='juliet@localhost'/>")
}

/// Sends `each` stanzas per domain, every one from a different made-up JID and subdomain.
async fn flood(harness: &Harness, domains: Range<usize>, each: usize, stanza: impl Fn(&str) -> String) {
    for domain in domains {
        for number in 0..each {
            let from = format!("s{number}@d{number}.junk{domain}.example");
            harness.inject(&stanza(&from)).await;
        }
    }
}

/// Logs Juliet in and returns the senders of her offline messages and of her pending requests.
async fn pending_senders(harness: &Harness) -> [Vec<String>; 2] {
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    let mut messages = Vec::new();
    let mut requests = Vec::new();
    loop {
        let before = messages.len();
        while let Some(stanza) = juliet.next_stanza() {
            let from = stanza.from.iter().map(|from| from.bare_str().to_owned());
            match stanza.kind {
                Kind::Message(_) => messages.extend(from),
                Kind::Presence(PresenceType::Subscribe) => requests.extend(from),
                _ => {}
            }
        }
        harness.settled().await;
        if messages.len() == before {
            juliet.leaves().await;
            return [messages, requests];
        }
    }
}

fn count(senders: &[String], suffix: &str) -> usize {
    senders.iter().filter(|sender| sender.ends_with(suffix)).count()
}

async fn send_message_and_request(client: &mut Client) {
    says(client, "juliet@localhost", "hi").await;
    client.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
}

#[tokio::test]
async fn legitimate_stranger_gets_through_while_three_domains_flood() {
    let (harness, others) = server().await;
    flood(&harness, 0..3, 25, |from| message(from, 170_000)).await;
    flood(&harness, 0..3, 60, |from| message(from, 10)).await;
    flood(&harness, 0..3, 60, request).await;
    let rejected = others.take().len();
    harness.inject(&message(HONEST, 1000)).await;
    harness.inject(&request(HONEST)).await;
    others.receive_nothing();
    let [messages, requests] = pending_senders(&harness).await;
    assert_eq!([count(&messages, "junk0.example"), count(&messages, HONEST)], [50, 1]);
    assert_eq!([count(&requests, "junk0.example"), count(&requests, HONEST)], [40, 1]);
    assert_eq!(
        rejected,
        3 * (25 + 60 + 60 - 50 - 40),
        "every rejected stanza should bounce"
    );
}

#[tokio::test]
async fn contacts_and_local_users_get_through_any_remote_flood() {
    let (harness, others) = server().await;
    let mut juliet = harness.client(JULIET).await;
    says(&mut juliet, HONEST, "hi").await;
    juliet.leaves().await;
    flood(&harness, 0..300, 1, |from| message(from, 10)).await;
    flood(&harness, 0..300, 1, request).await;
    let error = others
        .take()
        .pop()
        .and_then(|response| StanzaError::from_stanza(&response));
    assert_eq!(error.map(|error| error.condition), Some(Condition::ResourceConstraint));
    send_message_and_request(&mut harness.client("paris@localhost/x").await).await;
    says(&mut harness.client(ROMEO).await, "juliet@localhost", "hi").await;
    harness.inject(&message(HONEST, 10)).await;
    harness.inject(&request(HONEST)).await;
    let [messages, requests] = pending_senders(&harness).await;
    assert_eq!(messages[250..], ["paris@localhost", "romeo@localhost", HONEST]);
    assert_eq!(requests.len(), 150 + 2);
    assert_eq!([count(&requests, "paris@localhost"), count(&requests, HONEST)], [1, 1]);
}

/// Returns the origins that have been reported for exceeding a limit.
async fn reported_origins(harness: &Harness) -> Vec<String> {
    let senders = Antispam::from_router(&harness.router)
        .senders
        .list()
        .await
        .senders
        .into_iter();
    let mut origins: Vec<_> = senders
        .filter(|it| !it.violations.is_empty())
        .map(|it| it.origin)
        .collect();
    origins.sort();
    origins
}

#[tokio::test]
async fn local_strangers_leave_room_for_remote_ones_and_for_contacts() {
    let (harness, _others) = server().await;
    for (name, messages) in [("s0", 510), ("s1", 300), ("s2", 1), ("romeo", 1)] {
        let from = format!("{name}@localhost");
        harness.account(&from).await;
        for _ in 0..messages {
            harness.inject(&message(&from, 1)).await;
        }
    }
    harness.inject(&message(HONEST, 1)).await;
    assert_eq!(reported_origins(&harness).await, ["s0@localhost"]);
    let [messages, _] = pending_senders(&harness).await;
    let counts = ["s0", "s1", "s2", "romeo"].map(|name| count(&messages, &format!("{name}@localhost")));
    assert_eq!((counts, count(&messages, HONEST)), ([500, 50, 0, 1], 1));
}

#[tokio::test]
async fn new_accounts_leave_quota_for_other_local_and_remote_senders() {
    let (harness, _others) = server().await;
    for number in 0..30 {
        let from = format!("y{number}@localhost");
        let limits = router::NewAccountLimits::for_account(jiff::Timestamp::MAX, 30);
        harness
            .newly_registered_account(&from)
            .await
            .set_new_account_limits(Some(limits));
        let mut client = harness.client(&format!("{from}/x")).await;
        for _ in 0..if number < 4 { 60 } else { 0 } {
            let receipt = "<message to='juliet@localhost'><received xmlns='urn:xmpp:receipts'/></message>";
            client.sends(receipt).await;
        }
        client.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
        client.leaves().await;
    }
    send_message_and_request(&mut harness.client("paris@localhost/x").await).await;
    harness.inject(&message(HONEST, 1)).await;
    let [messages, requests] = pending_senders(&harness).await;
    assert_eq!(count(&messages, "y0@localhost"), 50);
    assert_eq!(messages[150..], ["paris@localhost", HONEST]);
    assert_eq!([requests.len(), count(&requests, "paris@localhost")], [25 + 1, 1]);
}

#[tokio::test]
async fn full_stranger_quota_is_attributed_to_flooders_not_rejected_sender() {
    for (stanza, each) in [
        (&(|from: &str| message(from, 1)) as &dyn Fn(&str) -> String, 50),
        (&request, 30),
    ] {
        let (harness, others) = server().await;
        flood(&harness, 0..5, each, stanza).await;
        harness.inject(&stanza(HONEST)).await;
        assert_eq!(others.take().len(), 1);
        let junk: Vec<_> = (0..5).map(|number| format!("junk{number}.example")).collect();
        assert_eq!(reported_origins(&harness).await, junk);
    }
}

#[tokio::test]
async fn remote_strangers_burst_reaches_client_that_acks() {
    let (harness, others) = server().await;
    let _idle = harness.online("juliet@localhost/phone").await.with_acknowledgements();
    let mut juliet = harness.online(JULIET).await.with_acknowledgements();
    let burst = async {
        for _ in 0..300 {
            harness.inject(&message(HONEST, 1)).await;
        }
    };
    let reading = async {
        loop {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            juliet.skips();
            juliet.acknowledges();
        }
    };
    tokio::select! {
        biased;
        () = reading => {}
        () = burst => {}
    }
    others.receive_nothing();
    assert!(reported_origins(&harness).await.is_empty());
}

#[tokio::test]
async fn concurrent_senders_cannot_exceed_their_quota() {
    let (harness, _others) = server().await;
    let harness = Arc::new(harness);
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..200 {
        let from = format!("s{number}@junk.example");
        for xml in [message(&from, 1), request(&from)] {
            let harness = harness.clone();
            tasks.spawn(async move { harness.inject(&xml).await });
        }
    }
    tasks.join_all().await;
    assert_eq!(pending_senders(&harness).await.map(|senders| senders.len()), [50, 40]);
}

#[tokio::test]
async fn guests_share_one_domain_quota_even_after_logout() {
    let (harness, _others) = server().await;
    for number in 0..3 {
        let mut guest = harness.guest(&format!("{number:032}@localhost/x")).await;
        for _ in 0..30 {
            let to_juliet = message("", 1).replace("from='' ", "");
            guest.sends(&to_juliet).await;
        }
        guest.leaves().await;
    }
    assert_eq!(pending_senders(&harness).await[0].len(), 50);
}

#[tokio::test]
async fn room_invitations_leave_quota_for_more_trusted_inviters() {
    let rooms = RoomHarness::open().await;
    let harness = &rooms.harness;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let invitation = |inviter: &str| {
        let room = inviter.replace('@', "-");
        let x = format!("<x xmlns='http://jabber.org/protocol/muc#user'><invite from='{inviter}'/></x>");
        format!("<message from='{room}@conference.localhost' to='juliet@localhost'>{x}</message>")
    };
    for _ in 0..60 {
        harness.inject(&invitation("one@junk.example")).await;
    }
    harness.inject(&invitation(HONEST)).await;
    flood(harness, 0..10, 20, invitation).await;
    harness.inject(&invitation("paris@localhost")).await;
    for _ in 0..520 {
        harness.inject(&invitation("tybalt@localhost")).await;
    }
    harness.inject(&invitation("romeo@localhost")).await;
    let mut juliet = harness.client(JULIET).await;
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='s0@d0.junk0.example'/></block>";
    juliet.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
    juliet.leaves().await;
    let [messages, _] = pending_senders(harness).await;
    assert_eq!(
        messages.len(),
        250 - 1 + 1,
        "the blocked sender's invitation should be skipped"
    );
    for inviter in ["rosaline-elsewhere.example", "paris-localhost", "romeo-localhost"] {
        assert_eq!(count(&messages, &format!("{inviter}@conference.localhost")), 1);
    }
}

#[tokio::test]
async fn gateway_can_send_long_history_and_whole_roster() {
    let (harness, _others) = server().await;
    let gateway = FakeRemoteServers::default();
    let _domain = harness
        .router
        .services()
        .register("irc.localhost", Arc::new(gateway.clone()));
    for _ in 0..2000 {
        harness.inject(&message("channel@irc.localhost", 1)).await;
    }
    for number in 0..300 {
        harness.inject(&request(&format!("n{number}@irc.localhost"))).await;
    }
    gateway.receive_nothing();
    send_message_and_request(&mut harness.client("paris@localhost/x").await).await;
    assert_eq!(
        pending_senders(&harness).await.map(|senders| senders.len()),
        [2001, 301]
    );
}

#[tokio::test]
async fn rejections_do_not_reveal_whether_account_exists() {
    let (harness, others) = server().await;
    let mut responses = Vec::new();
    for name in ["juliet", "nobody"] {
        let to = |xml: String| xml.replace("juliet", name);
        flood(&harness, 0..1, 1, |from| to(message(from, 220_000))).await;
        flood(&harness, 0..1, 55, |from| to(message(from, 1))).await;
        flood(&harness, 0..1, 45, |from| to(request(from))).await;
        // Duplicate requests use no quota, and withdrawing a request frees its slot.
        flood(&harness, 0..1, 2, |from| to(request(from))).await;
        flood(&harness, 0..1, 1, |from| {
            to(request(from).replace("subscribe", "unsubscribe"))
        })
        .await;
        for from in ["a@junk0.example", "b@junk0.example"] {
            harness.inject(&to(request(from))).await;
        }
        let taken = others.take().into_iter();
        responses.push(
            taken
                .map(|response| response.to_xml().replace(name, "X"))
                .collect::<Vec<_>>(),
        );
    }
    assert_eq!(responses[0].len(), 1 + 5 + 5 + 1);
    assert_eq!(responses[0], responses[1]);
}

#[tokio::test]
async fn block_deletes_pending_messages_and_requests() {
    let (harness, _others) = server().await;
    for from in (0..60)
        .map(|number| format!("s{number}@junk.example"))
        .chain([HONEST.to_owned()])
    {
        harness.inject(&message(&from, 1)).await;
        harness.inject(&request(&from)).await;
    }
    let mut juliet = harness.client(JULIET).await;
    for change in ["block", "unblock"] {
        let change = format!("<{change} xmlns='urn:xmpp:blocking'><item jid='junk.example'/></{change}>");
        juliet.sends(&format!("<iq type='set' id='b'>{change}</iq>")).await;
    }
    juliet.leaves().await;
    harness.inject(&message("new@junk.example", 1)).await;
    harness.inject(&request("new@junk.example")).await;
    for mut senders in pending_senders(&harness).await {
        senders.sort();
        assert_eq!(senders, ["new@junk.example", HONEST]);
    }
}
