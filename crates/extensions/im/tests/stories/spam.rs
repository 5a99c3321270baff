//! Flooding an offline user with messages or subscription requests must not lock out other senders.

use std::{ops::Range, sync::Arc};

use antispam::Antispam;
use protocol::{Condition, Kind, PresenceType, StanzaError};
use testkit::{
    other_servers::OtherServers,
    test_rooms::RoomHarness,
    test_router::{Client, Harness},
};

use crate::offline::{JULIET, ROMEO, says};

const HONEST: &str = "rosaline@elsewhere.example";

/// Creates a harness in which Juliet is offline and Romeo is her contact.
async fn server() -> (Harness, OtherServers) {
    let harness = Harness::open().await;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let others = OtherServers::of(&harness.router);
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
            harness.arrives(&stanza(&from)).await;
        }
    }
}

/// Logs Juliet in and returns the senders of her offline messages and of her pending requests.
async fn waiting(harness: &Harness) -> [Vec<String>; 2] {
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    let (mut messages, mut requests) = (Vec::new(), Vec::new());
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

fn count(senders: &[String], end: &str) -> usize {
    senders.iter().filter(|sender| sender.ends_with(end)).count()
}

async fn writes_and_asks(client: &mut Client) {
    says(client, "juliet@localhost", "hi").await;
    client.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
}

#[tokio::test]
async fn an_honest_stranger_gets_through_while_three_domains_flood() {
    let (harness, others) = server().await;
    flood(&harness, 0..3, 25, |from| message(from, 170_000)).await;
    flood(&harness, 0..3, 60, |from| message(from, 10)).await;
    flood(&harness, 0..3, 60, request).await;
    let refused = others.take().len();
    harness.arrives(&message(HONEST, 1000)).await;
    harness.arrives(&request(HONEST)).await;
    others.receive_nothing();
    let [messages, requests] = waiting(&harness).await;
    assert_eq!([count(&messages, "junk0.example"), count(&messages, HONEST)], [50, 1]);
    assert_eq!([count(&requests, "junk0.example"), count(&requests, HONEST)], [40, 1]);
    assert_eq!(refused, 3 * (25 + 60 + 60 - 50 - 40), "every rejected stanza should bounce");
}

#[tokio::test]
async fn a_contact_and_a_new_colleague_get_through_while_any_number_of_domains_flood() {
    let (harness, others) = server().await;
    let mut juliet = harness.client(JULIET).await;
    says(&mut juliet, HONEST, "hi").await;
    juliet.leaves().await;
    flood(&harness, 0..300, 1, |from| message(from, 10)).await;
    flood(&harness, 0..300, 1, request).await;
    let error = others.take().pop().and_then(|answer| StanzaError::of(&answer));
    assert_eq!(error.map(|error| error.condition), Some(Condition::ResourceConstraint));
    writes_and_asks(&mut harness.client("paris@localhost/x").await).await;
    says(&mut harness.client(ROMEO).await, "juliet@localhost", "hi").await;
    harness.arrives(&message(HONEST, 10)).await;
    harness.arrives(&request(HONEST)).await;
    let [messages, requests] = waiting(&harness).await;
    assert_eq!(messages[250..], ["paris@localhost", "romeo@localhost", HONEST]);
    assert_eq!(requests.len(), 150 + 2);
    assert_eq!([count(&requests, "paris@localhost"), count(&requests, HONEST)], [1, 1]);
}

/// Returns the origins that have been reported for exceeding a limit.
async fn blamed(harness: &Harness) -> Vec<String> {
    let senders = Antispam::of(&harness.router).senders.list().await.senders.into_iter();
    let mut origins: Vec<_> = senders
        .filter(|it| !it.excesses.is_empty())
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
            harness.arrives(&message(&from, 1)).await;
        }
    }
    harness.arrives(&message(HONEST, 1)).await;
    assert_eq!(blamed(&harness).await, ["s0@localhost"]);
    let [messages, _] = waiting(&harness).await;
    let counts = ["s0", "s1", "s2", "romeo"].map(|name| count(&messages, &format!("{name}@localhost")));
    assert_eq!((counts, count(&messages, HONEST)), ([500, 50, 0, 1], 1));
}

#[tokio::test]
async fn young_accounts_leave_room_for_colleagues_and_other_servers() {
    let (harness, _others) = server().await;
    for number in 0..30 {
        let from = format!("y{number}@localhost");
        let limits = router::YoungLimits::of_account(jiff::Timestamp::MAX, 30);
        harness.young_account(&from).await.set_young_limits(Some(limits));
        let mut young = harness.client(&format!("{from}/x")).await;
        for _ in 0..if number < 4 { 60 } else { 0 } {
            let receipt = "<message to='juliet@localhost'><received xmlns='urn:xmpp:receipts'/></message>";
            young.sends(receipt).await;
        }
        young.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
        young.leaves().await;
    }
    writes_and_asks(&mut harness.client("paris@localhost/x").await).await;
    harness.arrives(&message(HONEST, 1)).await;
    let [messages, requests] = waiting(&harness).await;
    assert_eq!(count(&messages, "y0@localhost"), 50);
    assert_eq!(messages[150..], ["paris@localhost", HONEST]);
    assert_eq!([requests.len(), count(&requests, "paris@localhost")], [25 + 1, 1]);
}

#[tokio::test]
async fn those_who_fill_the_part_of_all_strangers_are_named_and_not_those_who_are_refused() {
    for (stanza, each) in [
        (&(|from: &str| message(from, 1)) as &dyn Fn(&str) -> String, 50),
        (&request, 30),
    ] {
        let (harness, others) = server().await;
        flood(&harness, 0..5, each, stanza).await;
        harness.arrives(&stanza(HONEST)).await;
        assert_eq!(others.take().len(), 1);
        let junk: Vec<_> = (0..5).map(|number| format!("junk{number}.example")).collect();
        assert_eq!(blamed(&harness).await, junk);
    }
}

#[tokio::test]
async fn a_burst_of_a_remote_stranger_reaches_a_client_that_reads() {
    let (harness, others) = server().await;
    let _sleeping = harness.online("juliet@localhost/phone").await.with_acknowledgements();
    let mut juliet = harness.online(JULIET).await.with_acknowledgements();
    let burst = async {
        for _ in 0..300 {
            harness.arrives(&message(HONEST, 1)).await;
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
    assert!(blamed(&harness).await.is_empty());
}

#[tokio::test]
async fn many_senders_at_the_same_moment_get_no_more_than_their_part() {
    let (harness, _others) = server().await;
    let (harness, mut tasks) = (Arc::new(harness), tokio::task::JoinSet::new());
    for number in 0..200 {
        let from = format!("s{number}@junk.example");
        for xml in [message(&from, 1), request(&from)] {
            let harness = harness.clone();
            tasks.spawn(async move { harness.arrives(&xml).await });
        }
    }
    tasks.join_all().await;
    assert_eq!(waiting(&harness).await.map(|senders| senders.len()), [50, 40]);
}

#[tokio::test]
async fn guests_share_the_part_of_one_domain_also_after_they_have_left() {
    let (harness, _others) = server().await;
    for number in 0..3 {
        let mut guest = harness.guest(&format!("{number:032}@localhost/x")).await;
        for _ in 0..30 {
            let to_juliet = message("", 1).replace("from='' ", "");
            guest.sends(&to_juliet).await;
        }
        guest.leaves().await;
    }
    assert_eq!(waiting(&harness).await[0].len(), 50);
}

#[tokio::test]
async fn invitations_to_local_rooms_leave_room_for_those_of_better_known_people() {
    let rooms = RoomHarness::open().await;
    let harness = &rooms.harness;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let invitation = |inviter: &str| {
        let room = inviter.replace('@', "-");
        let x = format!("<x xmlns='http://jabber.org/protocol/muc#user'><invite from='{inviter}'/></x>");
        format!("<message from='{room}@conference.localhost' to='juliet@localhost'>{x}</message>")
    };
    for _ in 0..60 {
        harness.arrives(&invitation("one@junk.example")).await;
    }
    harness.arrives(&invitation(HONEST)).await;
    flood(harness, 0..10, 20, invitation).await;
    harness.arrives(&invitation("paris@localhost")).await;
    for _ in 0..520 {
        harness.arrives(&invitation("tybalt@localhost")).await;
    }
    harness.arrives(&invitation("romeo@localhost")).await;
    let mut juliet = harness.client(JULIET).await;
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='s0@d0.junk0.example'/></block>";
    juliet.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
    juliet.leaves().await;
    let [messages, _] = waiting(harness).await;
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
async fn a_gateway_sends_a_long_history_and_a_whole_roster_at_its_first_start() {
    let (harness, _others) = server().await;
    let gateway = OtherServers::default();
    let _domain = harness
        .router
        .services()
        .register("irc.localhost", Arc::new(gateway.clone()));
    for _ in 0..2000 {
        harness.arrives(&message("channel@irc.localhost", 1)).await;
    }
    for number in 0..300 {
        harness.arrives(&request(&format!("n{number}@irc.localhost"))).await;
    }
    gateway.receive_nothing();
    writes_and_asks(&mut harness.client("paris@localhost/x").await).await;
    assert_eq!(waiting(&harness).await.map(|senders| senders.len()), [2001, 301]);
}

#[tokio::test]
async fn refusals_do_not_tell_whether_an_account_exists() {
    let (harness, others) = server().await;
    let mut answers = Vec::new();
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
            harness.arrives(&to(request(from))).await;
        }
        let taken = others.take().into_iter();
        answers.push(
            taken
                .map(|answer| answer.to_xml().replace(name, "X"))
                .collect::<Vec<_>>(),
        );
    }
    assert_eq!(answers[0].len(), 1 + 5 + 5 + 1);
    assert_eq!(answers[0], answers[1]);
}

#[tokio::test]
async fn a_block_removes_the_messages_and_requests_that_wait() {
    let (harness, _others) = server().await;
    for from in (0..60)
        .map(|number| format!("s{number}@junk.example"))
        .chain([HONEST.to_owned()])
    {
        harness.arrives(&message(&from, 1)).await;
        harness.arrives(&request(&from)).await;
    }
    let mut juliet = harness.client(JULIET).await;
    for change in ["block", "unblock"] {
        let change = format!("<{change} xmlns='urn:xmpp:blocking'><item jid='junk.example'/></{change}>");
        juliet.sends(&format!("<iq type='set' id='b'>{change}</iq>")).await;
    }
    juliet.leaves().await;
    harness.arrives(&message("new@junk.example", 1)).await;
    harness.arrives(&request("new@junk.example")).await;
    for mut senders in waiting(&harness).await {
        senders.sort();
        assert_eq!(senders, ["new@junk.example", HONEST]);
    }
}
