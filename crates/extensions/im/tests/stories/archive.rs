//! XEP-0313: Message Archive Management. Each party can read the complete conversation, in order, from their own
//! archive, and no one else can.

mod phrases;
mod versions;

use im::{ArchiveSettings, Settings};
use protocol::{
    Element, Kind, ns,
    xep::{delay::Delay, forward},
};
use storage::{ArchiveLimits, ArchiveRule, LogId, StoredMessage};
use testkit::test_router::{Client, Harness};

use crate::offline::{JULIET, ROMEO, messages, says};

/// The response to a MAM query.
#[derive(Debug)]
struct Page {
    /// Each result's ID, body and timestamp.
    results: Vec<(String, String, i64)>,
    fin: Element,
}

impl Page {
    fn texts(&self) -> Vec<&str> {
        self.results.iter().map(|(_, text, _)| text.as_str()).collect()
    }

    fn ids(&self) -> Vec<&str> {
        self.results.iter().map(|(id, _, _)| id.as_str()).collect()
    }

    /// Returns the text of the named child of `<set/>`.
    fn rsm(&self, name: &str) -> Option<String> {
        let set = self.fin.find("set", ns::RSM)?;
        Some(set.find(name, ns::RSM)?.own_text())
    }

    fn is_complete(&self) -> bool {
        self.fin.get("complete") == Some("true")
    }
}

/// Queries the archive with the given form fields, using `rsm` as the contents of `<set/>`.
async fn query(client: &mut Client, fields: &[(&str, &str)], rsm: &str) -> Result<Page, String> {
    let fields: String = fields
        .iter()
        .map(|(var, value)| format!("<field var='{var}'><value>{value}</value></field>"))
        .collect();
    let form = format!(
        "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>urn:xmpp:mam:2</value></field>\
         {fields}</x>"
    );
    let set = format!("<set xmlns='http://jabber.org/protocol/rsm'>{rsm}</set>");
    raw_query(client, &format!("{form}{set}")).await
}

/// Sends a `<query/>` containing `inside`, and returns the resulting page or the error condition.
async fn raw_query(client: &mut Client, inside: &str) -> Result<Page, String> {
    client.skips();
    client
        .sends(&format!(
            "<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2' queryid='1'>{inside}</query></iq>"
        ))
        .await;
    let mut results = Vec::new();
    loop {
        let stanza = client.next_stanza().expect("a response");
        if let Kind::Iq(kind) = stanza.kind {
            let payload = stanza.children[0].to_element();
            client.receives_nothing();
            if kind == protocol::IqType::Result {
                return Ok(Page { results, fin: payload });
            }
            let condition = payload.elements().next().expect("an error has a condition");
            return Err(condition.name.to_string());
        }
        assert_eq!(stanza.from.as_ref(), Some(&client.session.account.jid));
        let result = stanza.find("result", ns::MAM).expect("a result").to_element();
        assert_eq!(result.get("queryid"), Some("1"));
        let (message, delay) = forward::unwrap(&result).expect("a message");
        let body = message.find("body", ns::CLIENT).map(protocol::Child::text);
        let at = delay.as_ref().map_or(0, time);
        let id = result.get("id").expect("an ID").to_owned();
        results.push((id, body.unwrap_or_default(), at));
    }
}

/// Returns the delay's timestamp as Unix time in microseconds.
fn time(delay: &Delay) -> i64 {
    delay.stamp.as_microsecond()
}

async fn archived_texts(client: &mut Client) -> Vec<String> {
    let page = query(client, &[], "").await.expect("query should succeed");
    page.texts().into_iter().map(str::to_owned).collect()
}

async fn harness_with(change: impl FnOnce(&mut ArchiveSettings)) -> Harness {
    let mut settings = Settings::default();
    change(&mut settings.archive);
    Harness::with_settings(settings).await
}

#[tokio::test]
async fn only_participants_can_read_conversation() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    says(&mut romeo, "juliet@localhost", "one").await;
    says(&mut juliet, ROMEO, "two").await;
    says(&mut romeo, JULIET, "three").await;
    for client in [&mut romeo, &mut juliet] {
        assert_eq!(archived_texts(client).await, ["one", "two", "three"]);
    }
    assert_eq!(archived_texts(&mut tybalt).await, [""; 0]);
    tybalt.skips();
    for kind in ["get", "set"] {
        tybalt
            .sends(&format!(
                "<iq type='{kind}' id='q' to='juliet@localhost'><query xmlns='urn:xmpp:mam:2'/></iq>"
            ))
            .await;
        let response = tybalt.next_stanza().expect("a response");
        assert!(response.kind.is_error(), "{}", response.to_xml());
        tybalt.receives_nothing();
    }
}

#[tokio::test]
async fn paging_returns_whole_conversation_in_order() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    harness.account("juliet@localhost").await;
    let expected: Vec<String> = (0..50).map(|number| number.to_string()).collect();
    for text in &expected {
        says(&mut romeo, "juliet@localhost", text).await;
    }
    // Page forward from the start.
    let mut texts = Vec::new();
    let mut rsm = "<max>20</max>".to_owned();
    loop {
        let page = query(&mut romeo, &[], &rsm).await.expect("a page");
        assert_eq!(page.rsm("first").as_deref(), page.ids().first().copied());
        assert_eq!(page.rsm("last").as_deref(), page.ids().last().copied());
        texts.extend(page.texts().into_iter().map(str::to_owned));
        assert_eq!(page.is_complete(), texts.len() == 50);
        if page.is_complete() {
            break;
        }
        rsm = format!(
            "<max>20</max><after>{}</after>",
            page.rsm("last").expect("page should have a last ID")
        );
    }
    assert_eq!(texts, expected);
    // Page backward from the end.
    let mut texts = Vec::new();
    let mut rsm = "<max>20</max><before/>".to_owned();
    loop {
        let page = query(&mut romeo, &[], &rsm).await.expect("a page");
        let earlier: Vec<String> = page.texts().into_iter().map(str::to_owned).collect();
        drop(texts.splice(0..0, earlier));
        assert_eq!(page.is_complete(), texts.len() == 50);
        if page.is_complete() {
            break;
        }
        rsm = format!(
            "<max>20</max><before>{}</before>",
            page.rsm("first").expect("page should have a first ID")
        );
    }
    assert_eq!(texts, expected);
    for (max, count, is_complete) in [(0, 0, false), (1, 1, false), (1000, 50, true)] {
        let page = query(&mut romeo, &[], &format!("<max>{max}</max>"))
            .await
            .expect("a page");
        assert_eq!((page.results.len(), page.is_complete()), (count, is_complete), "{max}");
        let total = page.rsm("count");
        assert_eq!(total.as_deref(), Some("50"), "{max}");
    }
    let flipped = raw_query(
        &mut romeo,
        "<set xmlns='http://jabber.org/protocol/rsm'><max>3</max><before/></set><flip-page/>",
    );
    assert_eq!(flipped.await.expect("a page").texts(), ["49", "48", "47"]);
}

#[tokio::test]
async fn page_size_is_capped() {
    let harness = harness_with(|archive| archive.max_page_size = 10).await;
    let mut romeo = harness.online(ROMEO).await;
    harness.account("juliet@localhost").await;
    for _ in 0..11 {
        says(&mut romeo, "juliet@localhost", "hi").await;
    }
    for rsm in ["", "<max>500</max>"] {
        let page = query(&mut romeo, &[], rsm).await.expect("a page");
        assert_eq!((page.results.len(), page.is_complete()), (10, false), "{rsm}");
    }
}

#[tokio::test]
async fn catch_up_continues_after_uncommitted_id() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let _juliet = harness.online(JULIET).await;
    for text in ["first", "second"] {
        let lost = harness.router.storage().log().next_id();
        says(&mut romeo, "juliet@localhost", text).await;
        let page = query(&mut romeo, &[], &format!("<after>{lost}</after>")).await;
        assert_eq!(page.expect("a page").results.len(), 1, "{text}");
    }
}

#[tokio::test]
async fn unknown_ids_are_rejected() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    let now = harness.router.storage().log().next_id().timestamp();
    let two_days = std::time::Duration::from_hours(48);
    let expired = LogId::first_at(now - two_days).to_string();
    let future = LogId::first_at(now + two_days).to_string();
    says(&mut romeo, "juliet@localhost", "hi").await;
    let foreign = query(&mut juliet, &[], "").await.expect("a page").ids()[0].to_owned();
    for id in ["made up", "0000000000000", "' OR 1=1--", &expired, &future, &foreign] {
        for element in ["after", "before"] {
            let rsm = format!("<{element}>{id}</{element}>");
            let response = query(&mut romeo, &[], &rsm).await;
            assert_eq!(response.expect_err("ID should be unknown"), "item-not-found", "{rsm}");
        }
        for field in ["after-id", "before-id", "ids"] {
            let response = query(&mut romeo, &[(field, id)], "").await;
            assert_eq!(
                response.expect_err("ID should be unknown"),
                "item-not-found",
                "{field} {id}"
            );
        }
    }
    let page = query(&mut romeo, &[], "<after/>")
        .await
        .expect("an empty cursor should be accepted");
    assert_eq!(page.texts(), ["hi"]);
}

#[tokio::test]
async fn results_are_filtered_by_jid_time_and_id() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    for (to, text) in [
        ("juliet@localhost", "0"),
        ("nurse@localhost", "1"),
        ("juliet@localhost/balcony", "2"),
        ("juliet@localhost", "3"),
        ("romeo@localhost", "4"),
    ] {
        says(&mut romeo, to, text).await;
    }
    let page = query(&mut romeo, &[], "").await.expect("a page");
    let ids = page.ids();
    let at = |index: usize| protocol::xep::datetime::format(storage::time(page.results[index].2));
    let second = at(1);
    let fourth = at(3);
    for (fields, expected) in [
        (&[("with", "juliet@localhost")][..], &["0", "2", "3"][..]),
        (&[("with", "juliet@localhost/balcony")], &["2"]),
        (&[("with", "Nurse@LOCALHOST")], &["1"]),
        (&[("with", "romeo@localhost")], &["4"]),
        (&[("with", "paris@localhost")], &[]),
        (
            &[("start", second.as_str()), ("end", fourth.as_str())],
            &["1", "2", "3"],
        ),
        (&[("start", "2999-01-01T00:00:00Z")], &[]),
        (&[("end", "9999-01-01T00:00:00Z")], &["0", "1", "2", "3", "4"]),
        (&[("after-id", ids[1]), ("before-id", ids[4])], &["2", "3"]),
        (&[("ids", ids[3])], &["3"]),
        (&[("ids", ids[3]), ("with", "nurse@localhost")], &[]),
    ] {
        let page = query(&mut romeo, fields, "").await.expect("a page");
        assert_eq!(page.texts(), expected, "{fields:?}");
        assert!(page.is_complete(), "{fields:?}");
    }
}

/// The carbon, the offline message and the archive all use the same ID, and the sender cannot choose it.
#[tokio::test]
async fn stanza_id_is_same_on_every_delivery_path() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut phone = harness.client("juliet@localhost/phone").await;
    phone
        .sends("<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>")
        .await;
    phone.skips();
    romeo
        .sends(
            "<message type='chat' to='juliet@localhost'><body>hi</body>\
             <stanza-id xmlns='urn:xmpp:sid:0' by='juliet@localhost' id='x'/></message>",
        )
        .await;
    phone.next_stanza().expect("a carbon");
    let id = phone.stanza_id().map(|id: LogId| id.to_string());
    assert!(id.is_some());
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    juliet.next_stanza().expect("the message");
    assert_eq!(juliet.stanza_id().map(|id| id.to_string()), id);
    let page = query(&mut juliet, &[], "").await.expect("a page");
    assert_eq!(page.ids(), [id.as_deref().unwrap_or_default()]);
    juliet.acknowledges();
    assert_eq!(query(&mut juliet, &[], "").await.expect("a page").ids(), page.ids());
}

#[tokio::test]
async fn messages_read_from_archive_are_not_redelivered() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    harness.account("juliet@localhost").await;
    for text in ["read", "not read"] {
        says(&mut romeo, "juliet@localhost", text).await;
    }
    let mut juliet = harness.client(JULIET).await;
    let page = query(&mut juliet, &[], "<max>1</max>").await.expect("a page");
    assert_eq!(page.texts(), ["read"]);
    juliet.sends("<presence/>").await;
    assert_eq!(messages(&mut juliet), ["not read"]);
    juliet.leaves().await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert_eq!(messages(&mut juliet), [""; 0]);
    assert_eq!(archived_texts(&mut juliet).await, ["read", "not read"]);
}

#[tokio::test]
async fn bind2_with_carbons_leaves_offline_messages_to_archive() {
    for (request, expected) in [
        (
            "<enable xmlns='urn:xmpp:carbons:2'/>",
            // The carbon is delivered before the client becomes available.
            &["after the login", "earlier"][..],
        ),
        ("", &["earlier", "waiting", "after the login"]),
    ] {
        let harness = Harness::open().await;
        let mut romeo = harness.online(ROMEO).await;
        let mut juliet = harness.online(JULIET).await;
        says(&mut romeo, "juliet@localhost", "earlier").await;
        says(&mut romeo, "juliet@localhost", "known").await;
        juliet.next_stanza().expect("a message to leave unacked");
        let earlier = juliet.stanza_id().expect("a stanza ID");
        juliet.next_stanza().expect("a message");
        let known = juliet.stanza_id().expect("a stanza ID");
        harness
            .router
            .storage()
            .log()
            .acknowledge(juliet.session.account.id, [known]);
        juliet.drop_connection().await;
        says(&mut romeo, "juliet@localhost", "waiting").await;

        let mut juliet = harness.client(JULIET).await;
        let request = format!("<bind xmlns='urn:xmpp:bind:0'>{request}</bind>");
        let request = protocol::stream::tree::parse(request.as_bytes(), "").expect("valid XML");
        let cx = harness.router.context();
        let mut responses = Vec::new();
        for feature in cx.features().iter() {
            responses.extend(feature.on_bind2(&cx, &juliet.session, &request).await);
        }
        let [metadata] = &responses[..] else {
            panic!("{responses:?}");
        };
        let first = metadata.find("start", ns::MAM).and_then(|start| start.get("id"));
        assert_eq!(first, Some(earlier.to_string().as_str()));
        says(&mut romeo, "juliet@localhost", "after the login").await;
        juliet.sends("<presence/>").await;
        assert_eq!(messages(&mut juliet), expected, "{}", request.to_xml());
    }
}

#[tokio::test]
async fn users_choose_whose_messages_are_archived() {
    const ALWAYS: &str = "<always><jid>romeo@localhost</jid></always><never/>";
    const NEVER: &str = "<always/><never><jid>romeo@localhost</jid></never>";
    let harness = harness_with(|archive| archive.default = ArchiveRule::Roster).await;
    harness.make_contacts("juliet@localhost", "nurse@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    let mut nurse = harness.online("nurse@localhost/kitchen").await;
    let mut juliet = harness.online(JULIET).await;
    for (preferences, expected) in [
        (None, &["nurse"][..]),
        (Some(("always", "<always/><never/>")), &["romeo", "nurse"]),
        (Some(("never", "<always/><never/>")), &[]),
        (Some(("never", ALWAYS)), &["romeo"]),
        (Some(("always", NEVER)), &["nurse"]),
        (Some(("roster", ALWAYS)), &["romeo", "nurse"]),
    ] {
        juliet.skips();
        if let Some((default, lists)) = preferences {
            let prefs = format!("<prefs xmlns='urn:xmpp:mam:2' default='{default}'>{lists}</prefs>");
            let response = format!("<iq type='result' id='p' to='{JULIET}'>{prefs}</iq>");
            juliet
                .requests(&format!("<iq type='set' id='p'>{prefs}</iq>"), &response)
                .await;
            juliet
                .requests("<iq type='get' id='p'><prefs xmlns='urn:xmpp:mam:2'/></iq>", &response)
                .await;
        }
        let log = harness.router.storage().log();
        let account = juliet.session.account.id;
        log.delete_archived(account.into(), None)
            .await
            .expect("database call should succeed");
        says(&mut romeo, "juliet@localhost", "romeo").await;
        says(&mut nurse, "juliet@localhost", "nurse").await;
        assert_eq!(
            messages(&mut juliet),
            ["romeo", "nurse"],
            "preferences should not affect delivery"
        );
        juliet.acknowledges();
        assert_eq!(archived_texts(&mut juliet).await, expected, "{preferences:?}");
    }
}

#[tokio::test]
async fn only_conversations_are_archived() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    for (kind, inside) in [
        ("chat", "<composing xmlns='http://jabber.org/protocol/chatstates'/>"),
        ("chat", "<body>x</body><no-store xmlns='urn:xmpp:hints'/>"),
        ("chat", "<body>x</body><no-permanent-store xmlns='urn:xmpp:hints'/>"),
        ("headline", "<body>x</body>"),
        ("groupchat", "<body>x</body>"),
        ("error", "<body>x</body>"),
    ] {
        romeo
            .sends(&format!("<message type='{kind}' to='{JULIET}'>{inside}</message>"))
            .await;
        assert_eq!(messages(&mut juliet).len(), 1, "{kind} {inside}");
        for client in [&mut romeo, &mut juliet] {
            assert_eq!(archived_texts(client).await, [""; 0], "{kind} {inside}");
        }
    }
}

#[tokio::test]
async fn retraction_leaves_tombstone_in_both_archives() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    romeo
        .sends("<message type='chat' id='secret' to='juliet@localhost'><body>oops</body></message>")
        .await;
    let retract = "<message type='chat' id='r' to='juliet@localhost'>\
                   <retract xmlns='urn:xmpp:message-retract:1' id='secret'/></message>";
    tybalt.sends(retract).await;
    harness.settled().await;
    assert_eq!(
        archived_texts(&mut juliet).await,
        ["oops", ""],
        "only the author may retract a message"
    );
    romeo.sends(retract).await;
    harness.settled().await;
    assert_eq!(archived_texts(&mut juliet).await, ["", "", ""]);
    assert_eq!(archived_texts(&mut romeo).await, ["", ""]);
    romeo.skips();
    romeo
        .sends("<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2'/></iq>")
        .await;
    let tombstone = romeo.next_stanza().expect("a result").to_xml();
    assert!(
        tombstone.contains("<retracted xmlns='urn:xmpp:message-retract:1' id='r' "),
        "{tombstone}"
    );
}

#[tokio::test]
async fn legacy_retraction_leaves_tombstone() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    for inside in [
        "<body>oops</body>",
        "<apply-to xmlns='urn:xmpp:fasten:0' id='m'><retract xmlns='urn:xmpp:message-retract:0'/></apply-to>",
    ] {
        let message = format!("<message type='chat' id='m' to='juliet@localhost'>{inside}</message>");
        romeo.sends(&message).await;
    }
    harness.settled().await;
    assert_eq!(archived_texts(&mut juliet).await, ["", ""]);
}

#[tokio::test]
async fn full_text_search_finds_messages() {
    const FIELD: &str = "{urn:xmpp:fulltext:0}fulltext";
    let harness = harness_with(|archive| archive.has_full_text = true).await;
    let mut romeo = harness.online(ROMEO).await;
    harness.account("juliet@localhost").await;
    for text in ["Ay me", "Wherefore art thou Romeo", "Romeo, doff thy name"] {
        says(&mut romeo, "juliet@localhost", text).await;
    }
    for (text, expected) in [
        ("romeo", &["Wherefore art thou Romeo", "Romeo, doff thy name"][..]),
        ("NAME romeo", &["Romeo, doff thy name"]),
        ("juliet", &[]),
    ] {
        let page = query(&mut romeo, &[(FIELD, text)], "").await.expect("a page");
        assert_eq!(page.texts(), expected, "{text}");
    }
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let rejected = query(&mut romeo, &[(FIELD, "romeo")], "").await;
    assert_eq!(
        rejected.expect_err("search should be disabled"),
        "feature-not-implemented"
    );
}

#[tokio::test]
async fn search_reaches_start_of_long_archive() {
    const FIELD: &str = "{urn:xmpp:fulltext:0}fulltext";
    const MESSAGES: usize = 1100;
    let harness = harness_with(|archive| archive.has_full_text = true).await;
    let mut romeo = harness.online(ROMEO).await;
    let log = harness.router.storage().log();
    let long = "o".repeat(100);
    for number in 0..MESSAGES {
        let text = match number {
            0 => long.as_str(),
            1 | 551 => "seldom",
            _ => "often",
        };
        let row = StoredMessage {
            is_archived: true,
            is_delivered: true,
            ..StoredMessage::received(
                romeo.session.account.id,
                log.next_id(),
                "juliet@localhost",
                format!("<message type='chat'><body>{text} {number}</body></message>"),
            )
        };
        log.append(row).expect("queue should have capacity");
    }
    let rare = query(&mut romeo, &[(FIELD, "seldom")], "<before/>")
        .await
        .expect("a page");
    assert_eq!(rare.texts(), ["seldom 1", "seldom 551"]);
    assert!(rare.is_complete());
    let common = query(&mut romeo, &[(FIELD, "often")], "<before/><max>2</max>")
        .await
        .expect("a page");
    assert_eq!(common.texts(), ["often 1098", "often 1099"]);
    assert!(!common.is_complete());
    // The index truncates both words to the same prefix.
    for (end, expected) in [("o", vec![format!("{long} 0")]), ("x", Vec::new())] {
        let word = format!("{}{end}", &long[..90]);
        let page = query(&mut romeo, &[(FIELD, word.as_str())], "<before/>").await;
        let page = page.expect("a page");
        assert_eq!(page.texts(), expected);
        assert!(page.is_complete());
    }
}

#[tokio::test]
async fn archive_features_are_advertised_only_to_owner() {
    const OWN: [&str; 4] = [
        "urn:xmpp:mam:2",
        "urn:xmpp:mam:2#extended",
        "urn:xmpp:mam:2#groupchat-field",
        "urn:xmpp:message-retract:1#tombstone",
    ];
    const FULL_TEXT: &str = "urn:xmpp:fulltext:0";
    for (is_enabled, has_full_text) in [(true, false), (true, true), (false, true)] {
        let harness =
            harness_with(|archive| (archive.is_enabled, archive.has_full_text) = (is_enabled, has_full_text)).await;
        let features = harness.router.features();
        let own = features.account_features(true);
        let others = features.account_features(false);
        for var in OWN {
            assert_eq!(own.contains(&var), is_enabled, "{var}");
            assert!(!others.contains(&var), "{var}");
        }
        assert_eq!(own.contains(&FULL_TEXT), is_enabled && has_full_text);
        let mut romeo = harness.online(ROMEO).await;
        assert_eq!(query(&mut romeo, &[], "").await.is_ok(), is_enabled);
        says(&mut romeo, "romeo@localhost", "note").await;
    }
}

#[tokio::test]
async fn retention_limits_delete_archived_messages() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    harness.account("juliet@localhost").await;
    for text in ["one", "two", "three"] {
        says(&mut romeo, "juliet@localhost", text).await;
    }
    let limits = ArchiveLimits {
        max_days: 365,
        max_messages: 2,
    };
    let log = harness.router.storage().log();
    log.flush().await.expect("database call should succeed");
    log.apply_archive_limits(limits)
        .await
        .expect("database call should succeed");
    assert_eq!(archived_texts(&mut romeo).await, ["two", "three"]);
    // Retention limits do not apply to undelivered messages.
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert_eq!(messages(&mut juliet), ["one", "two", "three"]);
}

fn retraction(to: &str, id: &str) -> String {
    format!("<message type='chat' to='{to}'><retract xmlns='urn:xmpp:message-retract:1' id='{id}'/></message>")
}

/// Returns whether any message in the client's archive contains `text`.
async fn archive_contains(harness: &Harness, client: &Client, text: &str) -> bool {
    harness.settled().await;
    let log = harness.router.storage().log();
    let owner = client.session.account.id.into();
    let everything = storage::ArchiveFilter::default();
    let rows = log
        .archived_messages(owner, &everything, storage::PageEnd::Oldest, 10_000)
        .await;
    let rows = rows.expect("database call should succeed");
    rows.iter()
        .any(|row| String::from_utf8_lossy(&row.stanza).contains(text))
}

#[tokio::test]
async fn retraction_flood_does_not_starve_other_senders() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let juliet = harness.online(JULIET).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    harness.make_contacts("juliet@localhost", "tybalt@localhost").await;
    romeo
        .sends("<message type='chat' id='secret' to='juliet@localhost'><body>oops</body></message>")
        .await;
    for _ in 0..300 {
        tybalt
            .sends_without_waiting(&retraction("juliet@localhost", "none"))
            .await;
    }
    romeo.sends(&retraction("juliet@localhost", "secret")).await;
    assert!(!archive_contains(&harness, &juliet, "oops").await && !archive_contains(&harness, &romeo, "oops").await);
}

#[tokio::test]
async fn retraction_finds_arbitrarily_old_message() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let juliet = harness.online(JULIET).await;
    let log = harness.router.storage().log();
    for number in 0..5_100 {
        let stanza = format!("<message id='{number}'><body>text {number}.</body></message>");
        let row = StoredMessage {
            is_archived: true,
            is_delivered: true,
            ..StoredMessage::received(juliet.session.account.id, log.next_id(), ROMEO, stanza)
        };
        log.append(row).expect("queue should have capacity");
    }
    romeo.sends(&retraction("juliet@localhost", "0")).await;
    assert!(
        !archive_contains(&harness, &juliet, "text 0.").await && archive_contains(&harness, &juliet, "text 1.").await
    );
}

#[tokio::test]
async fn occupant_can_retract_only_own_private_messages() {
    let harness = Harness::open().await;
    let juliet = harness.online(JULIET).await;
    let from = async |nick: &str, inside: &str| {
        let addresses = format!("from='room@muc.example/{nick}' to='{JULIET}'");
        let mark = "<x xmlns='http://jabber.org/protocol/muc#user'/>";
        let message = format!("<message type='chat' id='{nick}' {addresses}>{inside}{mark}</message>");
        harness.inject(&message).await;
    };
    from("romeo", "<body>oops</body>").await;
    for (nick, stays) in [("tybalt", true), ("romeo", false)] {
        from(nick, "<retract xmlns='urn:xmpp:message-retract:1' id='romeo'/>").await;
        assert_eq!(archive_contains(&harness, &juliet, "oops").await, stays, "{nick}");
    }
}

#[tokio::test]
async fn flood_from_one_domain_is_limited_to_its_quota() {
    let mut settings = Settings::default();
    settings.archive.stranger_bytes = 1 << 20;
    // The client never acks, so raise the offline quota to keep it from rejecting the flood.
    settings.offline.max_bytes = 1 << 30;
    let harness = Harness::with_settings(settings).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let message =
        |from: &str, inside: &str| format!("<message type='chat' from='{from}' to='{JULIET}'>{inside}</message>");
    harness
        .inject(&message("new@partner.example", "<body>hello</body>"))
        .await;
    let padding = "x".repeat(50_000);
    for number in 0..12 {
        says(&mut romeo, JULIET, &format!("letter {number}.{padding}")).await;
        let unseen = format!("<store xmlns='urn:xmpp:hints'/><p xmlns='urn:p'>spam {number}.{padding}</p>");
        harness
            .inject(&message(&format!("x@{number}.spam.example"), &unseen))
            .await;
        juliet.skips();
    }
    for (text, stays) in [
        ("hello", true),
        ("letter 0.", true),
        ("spam 6.", false),
        ("spam 7.", true),
    ] {
        assert_eq!(archive_contains(&harness, &juliet, text).await, stays, "{text}");
    }
}

#[tokio::test]
async fn size_quota_evicts_oldest_messages() {
    let harness = harness_with(|archive| archive.max_bytes = 100_000).await;
    let mut romeo = harness.online(ROMEO).await;
    harness.account("juliet@localhost").await;
    for number in 0..5 {
        says(
            &mut romeo,
            "juliet@localhost",
            &format!("letter {number}.{}", "x".repeat(30_000)),
        )
        .await;
    }
    assert!(
        !archive_contains(&harness, &romeo, "letter 1.").await && archive_contains(&harness, &romeo, "letter 2.").await
    );
}

#[tokio::test]
async fn unarchived_messages_have_no_stanza_id() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
    let mut juliet = harness.online(JULIET).await;
    for (inside, has_id) in [
        ("<body>hi</body>", true),
        (
            "<encrypted xmlns='eu.siacs.conversations.axolotl'><header/></encrypted>",
            false,
        ),
        ("<x xmlns='urn:x'/>", false),
    ] {
        juliet.skips();
        romeo
            .sends(&format!("<message type='chat' to='{JULIET}'>{inside}</message>"))
            .await;
        juliet.next_stanza().expect("the message");
        assert_eq!(juliet.stanza_id().is_some(), has_id, "{inside}");
        if let Some(id) = juliet.stanza_id() {
            query(&mut juliet, &[], &format!("<after>{id}</after>"))
                .await
                .expect("a page");
        }
    }
}

#[tokio::test]
async fn subject_without_body_is_queued_and_archived() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    for subject in ["<subject>Tonight</subject>", "<subject/>"] {
        romeo
            .sends(&format!("<message to='juliet@localhost'>{subject}</message>"))
            .await;
    }
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    let arrived = std::iter::from_fn(|| juliet.next_stanza());
    assert_eq!(arrived.filter(|stanza| stanza.has("subject", ns::CLIENT)).count(), 1);
    assert_eq!(
        (
            archived_texts(&mut juliet).await.len(),
            archived_texts(&mut romeo).await.len()
        ),
        (1, 1)
    );
}

testkit::across_nodes![
    only_participants_can_read_conversation,
    unknown_ids_are_rejected,
    stanza_id_is_same_on_every_delivery_path,
    messages_read_from_archive_are_not_redelivered,
    users_choose_whose_messages_are_archived,
    only_conversations_are_archived,
    retraction_leaves_tombstone_in_both_archives,
    legacy_retraction_leaves_tombstone,
    retention_limits_delete_archived_messages,
    flood_from_one_domain_is_limited_to_its_quota,
    unarchived_messages_have_no_stanza_id,
    subject_without_body_is_queued_and_archived,
];
