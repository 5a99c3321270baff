//! Room archive (MAM) queries (XEP-0313).

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use muc::Settings;
use protocol::{Child, Condition, Element, IqType, Jid, Kind, Stanza, StanzaError, ns, xep::forward};
use router::{AnswerPermit, Context, Flow, Service, async_trait};
use testkit::{test_rooms::RoomHarness, test_router::Client};
use tokio::sync::Notify;

use crate::support::{CRONE, FIRST, HAG, ROOM, THIRD, WICCA, change_lists, configure, coven, says};

/// Sends an IQ to the room. Returns the archived messages received, and the response payload or error condition.
async fn asks(client: &mut Client, kind: &str, payload: &str) -> (Vec<Stanza>, Result<Element, Condition>) {
    client.skips();
    client
        .sends(&format!("<iq type='{kind}' id='q' to='{ROOM}'>{payload}</iq>"))
        .await;
    let mut results = Vec::new();
    loop {
        let stanza = client.next_stanza().expect("a response");
        assert_eq!(stanza.from.as_ref().map(Jid::as_str), Some(ROOM));
        match stanza.kind {
            Kind::Iq(IqType::Result) => return (results, Ok(stanza.children[0].to_element())),
            Kind::Iq(_) => {
                let error = StanzaError::of(&stanza).expect("an error");
                return (results, Err(error.condition));
            }
            _ => {}
        }
        let result = stanza.find("result", ns::MAM).expect("a result").to_element();
        results.push(forward::unwrap(&result).expect("a message").0);
    }
}

fn query(fields: &[(&str, &str)]) -> String {
    let fields: String = fields
        .iter()
        .map(|(var, value)| format!("<field var='{var}'><value>{value}</value></field>"))
        .collect();
    format!(
        "<query xmlns='urn:xmpp:mam:2'><x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'>\
         <value>urn:xmpp:mam:2</value></field>{fields}</x></query>"
    )
}

/// Builds a query with the given RSM elements.
fn page(rsm: &str) -> String {
    format!("<query xmlns='urn:xmpp:mam:2'><set xmlns='http://jabber.org/protocol/rsm'>{rsm}</set></query>")
}

/// Returns the text of the RSM element `name` in a `<fin/>`.
fn rsm(end: &Element, name: &str) -> String {
    let set = end.find("set", ns::RSM).expect("a page");
    set.find(name, ns::RSM).expect("the page has messages").own_text()
}

fn texts(messages: &[Stanza]) -> Vec<String> {
    let bodies = messages.iter().filter_map(|message| message.find("body", ns::CLIENT));
    bodies.map(Child::text).collect()
}

#[tokio::test]
async fn who_may_enter_reads_the_messages_and_sees_only_nicknames() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    for (client, text) in [(&mut crone, "one"), (&mut hag, "two"), (&mut wicca, "three")] {
        says(client, &format!("<body>{text}</body>")).await;
    }
    let mut guest = server.online("guest@localhost/a").await;
    for client in [&mut hag, &mut guest] {
        let (messages, end) = asks(client, "set", &query(&[])).await;
        assert_eq!(texts(&messages), ["one", "two", "three"]);
        assert_eq!(end.expect("the query is allowed").get("complete"), Some("true"));
        let second = messages[1].to_xml();
        assert!(second.contains(&format!("from='{THIRD}'")), "{second}");
        assert!(!second.contains("hag66") && messages[1].to.is_none(), "{second}");
        let (_, refused) = asks(client, "set", &query(&[("with", CRONE)])).await;
        assert_eq!(refused, Err(Condition::Forbidden), "filtering by JID would deanonymize senders");
    }
    // Moderators can see real JIDs.
    let (messages, _) = asks(&mut crone, "set", &query(&[("with", HAG)])).await;
    assert_eq!(texts(&messages), ["two"]);
    let item = format!("<x xmlns='http://jabber.org/protocol/muc#user'><item jid='{HAG}'/></x>");
    assert!(messages[0].to_xml().contains(&item), "{}", messages[0].to_xml());
}

#[tokio::test]
async fn a_page_ends_before_a_known_message() {
    let (_server, mut crone, ..) = coven().await;
    for text in ["one", "two", "three"] {
        says(&mut crone, &format!("<body>{text}</body>")).await;
    }
    let (messages, end) = asks(&mut crone, "set", &page("<max>1</max><before/>")).await;
    assert_eq!(texts(&messages), ["three"]);
    let first = rsm(&end.expect("a page"), "first");
    let (messages, _) = asks(&mut crone, "set", &page(&format!("<before>{first}</before>"))).await;
    assert_eq!(texts(&messages), ["one", "two"]);
    let (_, metadata) = asks(&mut crone, "get", "<metadata xmlns='urn:xmpp:mam:2'/>").await;
    let metadata = metadata.expect("the room has an archive");
    let end = metadata.find("end", ns::MAM).and_then(|end| end.get("id"));
    assert_eq!(end, Some(first.as_str()));
}

#[tokio::test]
async fn pages_put_together_are_all_messages_in_order() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    let expected: Vec<String> = (0..25).map(|number| number.to_string()).collect();
    for text in &expected {
        says(&mut crone, &format!("<body>{text}</body>")).await;
    }
    for (direction, mut position) in [("after", String::new()), ("before", "<before/>".to_owned())] {
        let mut found = Vec::new();
        loop {
            let query = page(&format!("<max>10</max>{position}"));
            let (messages, end) = asks(&mut wicca, "set", &query).await;
            let end = end.expect("a page");
            let at = if direction == "after" { found.len() } else { 0 };
            drop(found.splice(at..at, texts(&messages)));
            assert_eq!(end.get("complete").is_some(), found.len() == 25, "{query}");
            if end.get("complete").is_some() {
                break;
            }
            let id = rsm(&end, if direction == "after" { "last" } else { "first" });
            position = format!("<{direction}>{id}</{direction}>");
        }
        assert_eq!(found, expected, "{direction}");
    }
}

/// An ID from a user's personal archive is treated like one that never existed.
#[tokio::test]
async fn ids_that_the_room_does_not_have_are_refused() {
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    says(&mut crone, "<body>hi</body>").await;
    hag.skips();
    crone
        .sends("<message type='chat' to='hag66@localhost'><body>hi</body></message>")
        .await;
    hag.next_stanza().expect("the message");
    let foreign = hag.stanza_id().expect("the message is archived").to_string();
    for id in ["made up", "0000000000000", "' OR 1=1--", &foreign] {
        for element in ["after", "before"] {
            let (_, answer) = asks(&mut hag, "set", &page(&format!("<{element}>{id}</{element}>"))).await;
            assert_eq!(answer, Err(Condition::ItemNotFound), "{element} {id}");
        }
        for field in ["after-id", "before-id", "ids"] {
            let (_, answer) = asks(&mut hag, "set", &query(&[(field, id)])).await;
            assert_eq!(answer, Err(Condition::ItemNotFound), "{field} {id}");
        }
    }
}

/// A remote server whose connection has no capacity for large responses until the test grants it.
struct SlowServer {
    waiting: Notify,
    allowed: Notify,
    received: AtomicUsize,
}

#[async_trait]
impl Service for SlowServer {
    async fn receive(&self, _cx: &Context, _flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        self.received.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn reserve_answer(&self, _from: &Jid, _to: &Jid) -> Option<AnswerPermit> {
        self.waiting.notify_one();
        self.allowed.notified().await;
        None
    }
}

#[tokio::test]
async fn a_client_of_another_server_gets_a_page_when_there_is_room_for_it() {
    let (server, mut crone, ..) = coven().await;
    for text in ["one", "two"] {
        says(&mut crone, &format!("<body>{text}</body>")).await;
    }
    let router = &server.harness.router;
    let others = Arc::new(SlowServer {
        waiting: Notify::new(),
        allowed: Notify::new(),
        received: AtomicUsize::new(0),
    });
    router.services().set_remote(Arc::clone(&others) as _);
    let query = query(&[]);
    let query = format!("<iq type='set' id='q' from='hecate@elsewhere.example/x' to='{ROOM}'>{query}</iq>");
    server.harness.arrives(&query).await;
    others.waiting.notified().await;
    assert_eq!(others.received.load(Ordering::Relaxed), 0);
    others.allowed.notify_one();
    router.settled().await;
    assert_eq!(
        others.received.load(Ordering::Relaxed),
        3,
        "two messages and the IQ result"
    );
}

#[tokio::test]
async fn banned_people_and_strangers_to_a_closed_room_read_nothing() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    let mut guest = server.online("guest@localhost/a").await;
    says(&mut crone, "<body>secret</body>").await;
    let ban = change_lists("<item jid='hag66@localhost' affiliation='outcast'/>");
    crone.sends(&ban).await;
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    for client in [&mut hag, &mut guest] {
        let (messages, refused) = asks(client, "set", &query(&[])).await;
        assert_eq!((texts(&messages), refused), (vec![], Err(Condition::Forbidden)));
    }
}

/// Some clients query the archive after every join, even for a room they have just created.
#[tokio::test]
async fn the_creator_of_a_new_room_reads_its_empty_archive() {
    let server = RoomHarness::open().await;
    let mut crone = server.occupant(CRONE, FIRST).await;
    let mut guest = server.online("guest@localhost/a").await;
    let (messages, end) = asks(&mut crone, "set", &query(&[])).await;
    assert!(messages.is_empty() && end.is_ok(), "{end:?}");
    let (_, refused) = asks(&mut guest, "set", &query(&[])).await;
    assert_eq!(refused, Err(Condition::Forbidden));
}

#[tokio::test]
async fn a_room_without_an_archive_does_not_offer_one() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    let info = format!("<query xmlns='{}'/>", ns::DISCO_INFO);
    for (is_archived, expected) in [("1", true), ("0", false)] {
        crone
            .sends(&configure(&[("muc#roomconfig_enablearchiving", is_archived)]))
            .await;
        let (_, answer) = asks(&mut wicca, "get", &info).await;
        let features = answer.expect("the room is public").to_xml();
        for feature in [ns::MAM, "urn:xmpp:mam:2#extended"] {
            assert_eq!(features.contains(&format!("var='{feature}'")), expected, "{feature}");
        }
        let (_, answer) = asks(&mut wicca, "set", &query(&[])).await;
        assert_eq!(answer.is_ok(), expected, "{is_archived}");
    }
}

#[tokio::test]
async fn only_the_archive_fields_switch_the_archive() {
    const ARCHIVE: &str = "muc#roomconfig_enablearchiving";
    const PUBLIC_LOG: &str = "muc#roomconfig_enablelogging";
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    for (fields, is_archived) in [
        (&[(PUBLIC_LOG, "0")][..], true),
        (&[("mam", "0")], false),
        (&[(PUBLIC_LOG, "1")], false),
        (&[("mam", "1")], true),
        (&[(ARCHIVE, "1"), ("mam", "0")], false),
        (&[(ARCHIVE, "1"), (PUBLIC_LOG, "0")], true),
        (&[(ARCHIVE, "0"), ("mam", "1")], false),
    ] {
        crone.sends(&configure(fields)).await;
        let (_, answer) = asks(&mut crone, "set", &query(&[])).await;
        assert_eq!(answer.is_ok(), is_archived, "{fields:?}");
    }
}

#[tokio::test]
async fn the_room_has_a_message_once_and_its_people_have_none_in_their_own_archives() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    says(&mut crone, "<body>hi</body>").await;
    assert_eq!(asks(&mut wicca, "set", &query(&[])).await.0.len(), 1);
    wicca.skips();
    wicca
        .asks(
            "<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2'/></iq>",
            &format!(
                "<iq type='result' id='q' to='{WICCA}'><fin xmlns='urn:xmpp:mam:2' complete='true'>\
                 <set xmlns='http://jabber.org/protocol/rsm'><count>0</count></set></fin></iq>"
            ),
        )
        .await;
}

/// Handling the query inline keeps a client from starting an unbounded number of concurrent queries.
#[tokio::test]
async fn a_query_for_a_room_that_is_not_in_memory_is_answered_before_the_next_stanza() {
    let unloading = Settings {
        unload_after_secs: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with(unloading).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[("muc#roomconfig_persistentroom", "1")])).await;
    says(&mut crone, "<body>hi</body>").await;
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;
    // Unlike `server.online`, this client does not wait for room tasks.
    let mut hag = server.harness.online(HAG).await;
    assert_eq!(asks(&mut hag, "set", &query(&[])).await.0.len(), 1);
}

#[tokio::test]
async fn a_flood_from_one_domain_takes_only_its_part_of_the_archive() {
    let (server, mut crone, _wicca, _hag) = coven().await;
    let _others = testkit::other_servers::OtherServers::of(&server.harness.router);
    let mut settings = (**server.harness.settings.load()).clone();
    settings.archive.room_stranger_bytes = 32_000;
    server.harness.settings.store(settings.into());
    crone
        .sends(&change_lists("<item affiliation='member' jid='friend@spam.example'/>"))
        .await;
    let padding = "x".repeat(3_000);
    for (nick, domain) in [("friend", "spam.example"), ("new", "partner.example")]
        .into_iter()
        .chain([("a", "spam.example"), ("b", "b.spam.example"), ("c", "spam.example")])
    {
        let from = format!("from='{nick}@{domain}/x'");
        let enter = testkit::test_rooms::join(&format!("{ROOM}/{nick}")).replacen(' ', &format!(" {from} "), 1);
        let speak = format!(
            "<message type='groupchat' {from} to='{ROOM}'><body>{nick}</body><p xmlns='urn:p'>{padding}</p></message>"
        );
        for stanza in [enter, speak] {
            server.harness.arrives(&stanza).await;
            server.harness.settled().await;
        }
    }
    let (messages, _) = asks(&mut crone, "set", &query(&[])).await;
    assert_eq!(texts(&messages), ["friend", "new", "b", "c"]);
}

testkit::across_nodes![
    who_may_enter_reads_the_messages_and_sees_only_nicknames,
    a_page_ends_before_a_known_message,
    pages_put_together_are_all_messages_in_order,
    ids_that_the_room_does_not_have_are_refused,
    banned_people_and_strangers_to_a_closed_room_read_nothing,
    the_creator_of_a_new_room_reads_its_empty_archive,
    a_room_without_an_archive_does_not_offer_one,
    the_room_has_a_message_once_and_its_people_have_none_in_their_own_archives,
    a_query_for_a_room_that_is_not_in_memory_is_answered_before_the_next_stanza,
    a_flood_from_one_domain_takes_only_its_part_of_the_archive,
];
