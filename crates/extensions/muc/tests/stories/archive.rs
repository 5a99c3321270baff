//! Room archive (MAM) queries (XEP-0313).

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use muc::{ArchivedRoom, RoomArchive, Settings};
use protocol::{
    Child, Condition, Element, IqType, Jid, Kind, Stanza, StanzaError, ns,
    xep::{forward, mam::Version},
};
use router::{Context, ResponsePermit, RoutingState, Service, async_trait};
use storage::StoredMessage;
use testkit::{
    test_cluster::ClusterHarness,
    test_rooms::{RoomHarness, accept_defaults},
    test_router::Client,
};
use tokio::sync::Notify;

use crate::cluster::support::join_on_node;
use crate::support::{CRONE, FIRST, HAG, ROOM, THIRD, WICCA, change_lists, configure, coven, says};

/// Sends an IQ to the room. Returns the archived messages received, and the response payload or error condition.
async fn send_query(client: &mut Client, kind: &str, payload: &str) -> (Vec<Stanza>, Result<Element, Condition>) {
    client.skips();
    client
        .sends(&format!("<iq type='{kind}' id='q' to='{ROOM}'>{payload}</iq>"))
        .await;
    read_response(client)
}

fn read_response(client: &mut Client) -> (Vec<Stanza>, Result<Element, Condition>) {
    let mut results = Vec::new();
    loop {
        let stanza = client.next_stanza().expect("a response");
        assert_eq!(stanza.from.as_ref().map(Jid::as_str), Some(ROOM));
        match stanza.kind {
            Kind::Iq(IqType::Result) => return (results, Ok(stanza.children[0].to_element())),
            Kind::Iq(_) => {
                let error = StanzaError::from_stanza(&stanza).expect("an error");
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

fn bodies(messages: &[Stanza]) -> Vec<String> {
    let bodies = messages.iter().filter_map(|message| message.find("body", ns::CLIENT));
    bodies.map(Child::text).collect()
}

/// Returns the bodies of the messages after `anchor`, and the ID of the last one.
async fn catch_up(client: &mut Client, anchor: &str) -> (Vec<String>, Option<String>) {
    let (messages, end) = send_query(client, "set", &page(&format!("<after>{anchor}</after>"))).await;
    let end = end.expect("the anchor is valid");
    assert_eq!(end.get("complete"), Some("true"));
    (bodies(&messages), (!messages.is_empty()).then(|| rsm(&end, "last")))
}

async fn newest_id(client: &mut Client) -> String {
    let (_, end) = send_query(client, "set", &page("<max>1</max><before/>")).await;
    rsm(&end.expect("a page"), "last")
}

/// Returns a copy of an archived message under a new ID.
async fn copy_message(cx: &Context, id: &str) -> StoredMessage {
    let host = cx.hosts().id("localhost").expect("the host exists");
    let room = cx.storage().rooms().find(host, "coven").await.expect("query succeeds");
    let owner = room.expect("the room exists").id.into();
    let log = cx.storage().log();
    let original = log.get(owner, id.parse().expect("an ID")).await;
    let original = original.expect("query succeeds").expect("the message is archived");
    log.observe(original.id);
    StoredMessage {
        id: log.next_id(),
        ..original
    }
}

#[tokio::test]
async fn catch_up_is_empty_only_from_the_newest_message() {
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    says(&mut crone, "<body>one</body>").await;
    let first = newest_id(&mut hag).await;
    assert_eq!(catch_up(&mut hag, &first).await, (vec![], None));

    says(&mut crone, "<body>two</body>").await;
    let (missed, second) = catch_up(&mut hag, &first).await;
    assert_eq!(missed, ["two"]);
    assert_eq!(catch_up(&mut hag, &second.expect("a page")).await, (vec![], None));
}

#[tokio::test]
async fn catch_up_finds_message_imported_into_running_room() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    let cx = server.harness.router.context();
    says(&mut crone, "<body>one</body>").await;
    let anchor = newest_id(&mut hag).await;
    cx.resync().run(&cx).await.expect("query succeeds");
    server.harness.settled().await;

    let copy = copy_message(&cx, &anchor).await;
    cx.storage()
        .log()
        .add_backdated(vec![copy])
        .await
        .expect("query succeeds");
    cx.resync().run(&cx).await.expect("query succeeds");
    server.harness.settled().await;

    assert_eq!(catch_up(&mut hag, &anchor).await.0, ["one"]);
}

#[tokio::test]
async fn catch_up_finds_message_that_a_node_stored_before_it_joined() {
    let cluster = ClusterHarness::standalone(2).await;
    let _rooms = cluster.serve_rooms(Settings::default()).await;
    cluster.join(1).await;
    let mut alice = join_on_node(&cluster, 1, "alice").await.waiting_for_tasks();
    alice.sends(&accept_defaults(ROOM)).await;
    says(&mut alice, "<body>one</body>").await;
    let anchor = newest_id(&mut alice).await;

    // Stands in for the standalone node's own copy of the room.
    let standalone = cluster.harness(2).router.context();
    let copy = copy_message(&standalone, &anchor).await;
    let commit = standalone.storage().log().append(copy).expect("the queue has space");
    commit.await.expect("query succeeds");
    cluster.join(2).await;
    cluster.settle().await;

    // The first query makes the room read the end of its archive at its next tick, and the second relies on that.
    let query = page(&format!("<after>{anchor}</after>"));
    let request = format!("<iq type='set' id='q' to='{ROOM}'>{query}</iq>");
    for _ in 0..2 {
        alice.skips();
        alice.sends_without_waiting(&request).await;
        cluster.settle().await;
        assert_eq!(bodies(&read_response(&mut alice).0), ["one"]);

        tokio::time::pause();
        tokio::time::advance(std::time::Duration::from_secs(2)).await;
        tokio::time::resume();
    }
}

#[tokio::test]
async fn users_who_may_join_can_read_archive_without_real_jids() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    for (client, text) in [(&mut crone, "one"), (&mut hag, "two"), (&mut wicca, "three")] {
        says(client, &format!("<body>{text}</body>")).await;
    }
    let mut guest = server.online("guest@localhost/a").await;
    for client in [&mut hag, &mut guest] {
        let (messages, end) = send_query(client, "set", &query(&[])).await;
        assert_eq!(bodies(&messages), ["one", "two", "three"]);
        assert_eq!(end.expect("the query is allowed").get("complete"), Some("true"));
        let second = messages[1].to_xml();
        assert!(second.contains(&format!("from='{THIRD}'")), "{second}");
        assert!(!second.contains("hag66") && messages[1].to.is_none(), "{second}");
        let (_, rejected) = send_query(client, "set", &query(&[("with", CRONE)])).await;
        assert_eq!(
            rejected,
            Err(Condition::Forbidden),
            "filtering by JID would deanonymize senders"
        );
    }
    // Moderators can see real JIDs.
    let (messages, _) = send_query(&mut crone, "set", &query(&[("with", HAG)])).await;
    assert_eq!(bodies(&messages), ["two"]);
    let item = format!("<x xmlns='http://jabber.org/protocol/muc#user'><item jid='{HAG}'/></x>");
    assert!(messages[0].to_xml().contains(&item), "{}", messages[0].to_xml());
}

#[tokio::test]
async fn every_mam_version_serves_room_archive_under_the_same_rules() {
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    says(&mut crone, "<body>one</body>").await;
    for version in Version::ALL {
        let namespace = version.namespace();
        hag.skips();
        hag.sends(&format!(
            "<iq type='set' id='q' to='{ROOM}'><query xmlns='{namespace}' queryid='a'/></iq>"
        ))
        .await;
        let stanzas: Vec<_> = std::iter::from_fn(|| hag.next_stanza()).collect();
        let shape = |stanza: &Stanza| {
            assert_eq!(stanza.from.as_ref().map(Jid::as_str), Some(ROOM));
            let payload = stanza.children.iter().find(|child| child.is_in(namespace));
            format!("{}/{}", stanza.kind.name(), payload.map_or("", Child::name))
        };
        let expected: &[&str] = match version {
            Version::V0 => &["iq/", "message/result", "message/fin"],
            Version::V1 | Version::V2 => &["message/result", "iq/fin"],
        };
        assert_eq!(stanzas.iter().map(shape).collect::<Vec<_>>(), expected);
        let xml: String = stanzas.iter().map(Stanza::to_xml).collect();
        assert!(
            xml.contains("<body>one</body>") && xml.contains("complete='true'"),
            "{xml}"
        );
        assert!(!xml.contains(CRONE), "{xml}");

        let by_real_jid = query(&[("with", CRONE)]).replace(ns::MAM, namespace);
        assert_eq!(
            send_query(&mut hag, "set", &by_real_jid).await.1,
            Err(Condition::Forbidden)
        );
        let (_, form) = send_query(&mut hag, "get", &format!("<query xmlns='{namespace}'/>")).await;
        assert!(form.expect("a form").is("query", namespace));
        for to in [ROOM, "conference.localhost"] {
            hag.sends(&format!(
                "<iq type='get' id='d' to='{to}'><query xmlns='{}'/></iq>",
                ns::DISCO_INFO
            ))
            .await;
            let info = hag.next_stanza().expect("a response").to_xml();
            assert!(info.contains(&format!("var='{namespace}'")), "{info}");
        }

        says(
            &mut crone,
            &format!(
                "<fin xmlns='{namespace}'/><result xmlns='{namespace}'/><active xmlns='{}'/>",
                ns::CHAT_STATES
            ),
        )
        .await;
        let relayed = hag.next_stanza().expect("a message").to_xml();
        assert!(!relayed.contains(namespace), "{relayed}");
    }
}

#[tokio::test]
async fn before_cursor_returns_preceding_messages() {
    let (_server, mut crone, ..) = coven().await;
    for text in ["one", "two", "three"] {
        says(&mut crone, &format!("<body>{text}</body>")).await;
    }
    let (messages, end) = send_query(&mut crone, "set", &page("<max>1</max><before/>")).await;
    assert_eq!(bodies(&messages), ["three"]);
    let first = rsm(&end.expect("a page"), "first");
    let (messages, _) = send_query(&mut crone, "set", &page(&format!("<before>{first}</before>"))).await;
    assert_eq!(bodies(&messages), ["one", "two"]);
    let (_, metadata) = send_query(&mut crone, "get", "<metadata xmlns='urn:xmpp:mam:2'/>").await;
    let metadata = metadata.expect("the room has an archive");
    let end = metadata.find("end", ns::MAM).and_then(|end| end.get("id"));
    assert_eq!(end, Some(first.as_str()));
}

#[tokio::test]
async fn pagination_returns_all_messages_in_order() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    let expected: Vec<String> = (0..25).map(|number| number.to_string()).collect();
    for text in &expected {
        says(&mut crone, &format!("<body>{text}</body>")).await;
    }
    for (direction, mut position) in [("after", String::new()), ("before", "<before/>".to_owned())] {
        let mut found = Vec::new();
        loop {
            let query = page(&format!("<max>10</max>{position}"));
            let (messages, end) = send_query(&mut wicca, "set", &query).await;
            let end = end.expect("a page");
            let at = if direction == "after" { found.len() } else { 0 };
            drop(found.splice(at..at, bodies(&messages)));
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
async fn unknown_ids_are_rejected() {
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
            let (_, response) = send_query(&mut hag, "set", &page(&format!("<{element}>{id}</{element}>"))).await;
            assert_eq!(response, Err(Condition::ItemNotFound), "{element} {id}");
        }
        for field in ["after-id", "before-id", "ids"] {
            let (_, response) = send_query(&mut hag, "set", &query(&[(field, id)])).await;
            assert_eq!(response, Err(Condition::ItemNotFound), "{field} {id}");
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
    async fn receive(&self, _cx: &Context, _flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        self.received.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn reserve_response(&self, _from: &Jid, _to: &Jid) -> Option<ResponsePermit> {
        self.waiting.notify_one();
        self.allowed.notified().await;
        None
    }
}

#[tokio::test]
async fn remote_query_waits_for_s2s_queue_capacity() {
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
    server.harness.inject(&query).await;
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

/// A remote server whose queue rejects only the second stanza.
#[derive(Default)]
struct CongestedServer {
    offered: tokio::sync::Mutex<Vec<Kind>>,
}

#[async_trait]
impl Service for CongestedServer {
    async fn receive(&self, _cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let mut offered = self.offered.lock().await;
        offered.push(flow.stanza.kind);
        if offered.len() == 2 {
            return Err(Condition::ResourceConstraint.into());
        }
        Ok(())
    }
}

#[tokio::test]
async fn page_ends_with_error_at_first_undeliverable_result() {
    let (server, mut crone, ..) = coven().await;
    for text in ["one", "two", "three"] {
        says(&mut crone, &format!("<body>{text}</body>")).await;
    }
    let router = &server.harness.router;
    let remote = Arc::new(CongestedServer::default());
    router.services().set_remote(Arc::clone(&remote) as _);

    let query = query(&[]);
    let query = format!("<iq type='set' id='q' from='hecate@elsewhere.example/x' to='{ROOM}'>{query}</iq>");
    server.harness.inject(&query).await;
    router.settled().await;

    let offered = remote.offered.lock().await;
    assert_eq!(offered[2..], [Kind::Iq(IqType::Error)]);
}

#[tokio::test]
async fn banned_users_and_non_members_cannot_read_members_only_archive() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    let mut guest = server.online("guest@localhost/a").await;
    says(&mut crone, "<body>secret</body>").await;
    let ban = change_lists("<item jid='hag66@localhost' affiliation='outcast'/>");
    crone.sends(&ban).await;
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    for client in [&mut hag, &mut guest] {
        let (messages, rejected) = send_query(client, "set", &query(&[])).await;
        assert_eq!((bodies(&messages), rejected), (vec![], Err(Condition::Forbidden)));
    }
}

/// Some clients query the archive after every join, even for a room they have just created.
#[tokio::test]
async fn creator_can_query_archive_of_locked_room() {
    let server = RoomHarness::open().await;
    let mut crone = server.occupant(CRONE, FIRST).await;
    let mut guest = server.online("guest@localhost/a").await;
    let (messages, end) = send_query(&mut crone, "set", &query(&[])).await;
    assert!(messages.is_empty() && end.is_ok(), "{end:?}");
    let (_, rejected) = send_query(&mut guest, "set", &query(&[])).await;
    assert_eq!(rejected, Err(Condition::Forbidden));
}

#[tokio::test]
async fn room_without_archive_does_not_advertise_mam() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    let info = format!("<query xmlns='{}'/>", ns::DISCO_INFO);
    for (is_archived, expected) in [("1", true), ("0", false)] {
        crone
            .sends(&configure(&[("muc#roomconfig_enablearchiving", is_archived)]))
            .await;
        let (_, response) = send_query(&mut wicca, "get", &info).await;
        let features = response.expect("the room is public").to_xml();
        for feature in [ns::MAM, "urn:xmpp:mam:2#extended"] {
            assert_eq!(features.contains(&format!("var='{feature}'")), expected, "{feature}");
        }
        let (_, response) = send_query(&mut wicca, "set", &query(&[])).await;
        assert_eq!(response.is_ok(), expected, "{is_archived}");
    }
}

#[tokio::test]
async fn only_archive_fields_toggle_archiving() {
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
        let (_, response) = send_query(&mut crone, "set", &query(&[])).await;
        assert_eq!(response.is_ok(), is_archived, "{fields:?}");
    }
}

#[tokio::test]
async fn message_is_archived_by_room_but_not_by_occupants() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    says(&mut crone, "<body>hi</body>").await;
    assert_eq!(send_query(&mut wicca, "set", &query(&[])).await.0.len(), 1);
    wicca.skips();
    wicca
        .requests(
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
async fn query_to_unloaded_room_completes_before_next_stanza() {
    let unloading = Settings {
        unload_after_secs: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(unloading).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[("muc#roomconfig_persistentroom", "1")])).await;
    says(&mut crone, "<body>hi</body>").await;
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;
    // Unlike `server.online`, this client does not wait for room tasks.
    let mut hag = server.harness.online(HAG).await;
    assert_eq!(send_query(&mut hag, "set", &query(&[])).await.0.len(), 1);
}

#[tokio::test]
async fn flood_from_one_domain_is_limited_to_its_archive_quota() {
    let (server, mut crone, _wicca, _hag) = coven().await;
    let _others = testkit::fake_remote_servers::FakeRemoteServers::attach(&server.harness.router);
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
            server.harness.inject(&stanza).await;
            server.harness.settled().await;
        }
    }
    let (messages, _) = send_query(&mut crone, "set", &query(&[])).await;
    assert_eq!(bodies(&messages), ["friend", "new", "b", "c"]);
}

/// An archive that responds only when told to.
#[derive(Default)]
struct StalledArchive {
    started: Notify,
    may_respond: Notify,
}

#[async_trait]
impl RoomArchive for StalledArchive {
    fn features(&self) -> &'static [&'static str] {
        &[]
    }

    async fn handle_query(&self, cx: &Context, _room: ArchivedRoom, query: Stanza) {
        self.started.notify_one();
        self.may_respond.notified().await;
        cx.send(query.result(None)).await;
    }
}

/// A client that resumes on another node resends only unacknowledged stanzas, and the old node may not live to respond.
#[tokio::test]
async fn query_is_not_acknowledged_before_its_response() {
    let archive = Arc::new(StalledArchive::default());
    let room_archive: Arc<dyn RoomArchive> = archive.clone();
    let server = RoomHarness::with_archive(Settings::default(), Some(room_archive)).await;
    let mut crone = server.owner(CRONE, FIRST).await.with_acknowledgements();

    let request = format!("<iq type='set' id='q' to='{ROOM}'>{}</iq>", query(&[]));
    crone.sends_without_waiting(&request).await;
    archive.started.notified().await;
    crone.session.stanzas_handled().await;
    assert_eq!(crone.handled(), 0);

    archive.may_respond.notify_one();
    crone.session.pending_acks.all_settled().await;
    assert_eq!(crone.next_stanza().expect("a response").kind, Kind::Iq(IqType::Result));
}

testkit::across_nodes![
    every_mam_version_serves_room_archive_under_the_same_rules,
    users_who_may_join_can_read_archive_without_real_jids,
    catch_up_is_empty_only_from_the_newest_message,
    before_cursor_returns_preceding_messages,
    pagination_returns_all_messages_in_order,
    unknown_ids_are_rejected,
    banned_users_and_non_members_cannot_read_members_only_archive,
    creator_can_query_archive_of_locked_room,
    room_without_archive_does_not_advertise_mam,
    message_is_archived_by_room_but_not_by_occupants,
    query_to_unloaded_room_completes_before_next_stanza,
    flood_from_one_domain_is_limited_to_its_archive_quota,
];
