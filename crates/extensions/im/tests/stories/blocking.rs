//! XEP-0191: Blocking Command.

use im::{BlockingSettings, Settings};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    stanza_errors::send_expecting_error,
    test_router::{Client, Harness},
};

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@localhost/balcony";

async fn blocks(client: &mut Client, jid: &str) {
    client
        .sends(&format!(
            "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='{jid}'/></block></iq>"
        ))
        .await;
    client.skips();
}

async fn unblocks(client: &mut Client, inside: &str) {
    client
        .sends(&format!(
            "<iq type='set' id='u'><unblock xmlns='urn:xmpp:blocking'>{inside}</unblock></iq>"
        ))
        .await;
    client.skips();
}

fn unavailable_error(kind: &str, from: &str) -> String {
    format!(
        "<{kind} type='error' id='m' from='{from}' to='romeo@localhost/orchard'><error type='cancel'>\
         <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></{kind}>"
    )
}

#[tokio::test]
async fn blocklist_is_stored_and_pushed_to_interested_clients() {
    let harness = Harness::open().await;
    let mut subscribed = harness.online(JULIET).await;
    let mut unsubscribed = harness.online("juliet@localhost/chamber").await;
    let list = "<iq type='get' id='l'><blocklist xmlns='urn:xmpp:blocking'/></iq>";
    subscribed.skips();
    subscribed
        .requests(
            list,
            "<iq type='result' id='l' to='juliet@localhost/balcony'><blocklist xmlns='urn:xmpp:blocking'/></iq>",
        )
        .await;

    unsubscribed
        .sends(
            "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='Tybalt@LocalHost'/><item jid='elsewhere.example'/></block></iq>",
        )
        .await;
    unsubscribed.receives("<iq type='result' id='b' to='juliet@localhost/chamber'/>");
    unsubscribed.receives_nothing();
    subscribed.receives(
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/balcony'><block xmlns='urn:xmpp:blocking'>\
         <item jid='tybalt@localhost'/><item jid='elsewhere.example'/></block></iq>",
    );
    subscribed
        .requests(
            list,
            "<iq type='result' id='l' to='juliet@localhost/balcony'><blocklist xmlns='urn:xmpp:blocking'>\
             <item jid='elsewhere.example'/><item jid='tybalt@localhost'/></blocklist></iq>",
        )
        .await;

    subscribed
        .sends("<iq type='set' id='u'><unblock xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></unblock></iq>")
        .await;
    subscribed.receives_in_any_order(&[
        "<iq type='result' id='u' to='juliet@localhost/balcony'/>",
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/balcony'><unblock xmlns='urn:xmpp:blocking'>\
         <item jid='tybalt@localhost'/></unblock></iq>",
    ]);
    subscribed
        .sends("<iq type='set' id='u'><unblock xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    subscribed.receives_in_any_order(&[
        "<iq type='result' id='u' to='juliet@localhost/balcony'/>",
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/balcony'><unblock xmlns='urn:xmpp:blocking'/></iq>",
    ]);
    subscribed
        .requests(
            list,
            "<iq type='result' id='l' to='juliet@localhost/balcony'><blocklist xmlns='urn:xmpp:blocking'/></iq>",
        )
        .await;
    unsubscribed.receives_nothing();
}

#[tokio::test]
async fn invalid_blocking_commands_are_rejected() {
    let limits = BlockingSettings {
        max_items: 2,
        max_bytes: 1000,
    };
    let harness = Harness::with_settings(Settings {
        blocking: limits,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.online(JULIET).await;
    let long = format!(
        "<block xmlns='urn:xmpp:blocking'><item jid='a@b/{}'/></block>",
        "x".repeat(1000)
    );
    for (kind, command, condition) in [
        ("set", "<block xmlns='urn:xmpp:blocking'/>", "bad-request"),
        (
            "set",
            "<block xmlns='urn:xmpp:blocking'><item/></block>",
            "jid-malformed",
        ),
        (
            "set",
            "<block xmlns='urn:xmpp:blocking'><item jid='a@'/></block>",
            "jid-malformed",
        ),
        (
            "get",
            "<block xmlns='urn:xmpp:blocking'><item jid='a@b'/></block>",
            "bad-request",
        ),
        ("get", "<unblock xmlns='urn:xmpp:blocking'/>", "bad-request"),
        ("set", "<blocklist xmlns='urn:xmpp:blocking'/>", "bad-request"),
        (
            "set",
            "<block xmlns='urn:xmpp:blocking'><item jid='a@b'/><item jid='c@b'/><item jid='d@b'/></block>",
            "policy-violation",
        ),
        ("set", long.as_str(), "policy-violation"),
    ] {
        let request = format!("<iq type='{kind}' id='x'>{command}</iq>");
        assert_eq!(
            send_expecting_error(&mut juliet, &request).await.as_str(),
            condition,
            "{command}"
        );
    }
    juliet
        .requests(
            "<iq type='get' id='l'><blocklist xmlns='urn:xmpp:blocking'/></iq>",
            "<iq type='result' id='l' to='juliet@localhost/balcony'><blocklist xmlns='urn:xmpp:blocking'/></iq>",
        )
        .await;
}

fn items(jids: &[String]) -> String {
    jids.iter().map(|jid| format!("<item jid='{jid}'/>")).collect()
}

/// Fetches the JIDs on the account's blocklist.
async fn listed(client: &mut Client) -> Vec<String> {
    client
        .sends("<iq type='get' id='l'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    let response = client.next_stanza().expect("the list");
    let list = response
        .find("blocklist", "urn:xmpp:blocking")
        .expect("the list")
        .to_element();
    list.elements()
        .filter_map(|item| Some(item.get("jid")?.to_owned()))
        .collect()
}

/// Such JIDs can exist because other XMPP servers accept them and validation rules change over time.
#[tokio::test]
async fn invalid_jid_on_blocklist_can_be_unblocked() {
    let harness = Harness::open().await;
    let account = harness.account("juliet@localhost").await;
    let old = ["spam@example.net:5222", "tybalt@localhost"];
    let blocking = harness.router.storage().blocking();
    blocking
        .add(account.id, &old, 10)
        .await
        .expect("database call should succeed");
    let mut juliet = harness.online(JULIET).await;
    assert_eq!(listed(&mut juliet).await, old);
    let unblock =
        "<iq type='set' id='u'><unblock xmlns='urn:xmpp:blocking'><item jid='spam@example.net:5222'/></unblock></iq>";
    juliet.sends(unblock).await;
    juliet.receives_in_any_order(&[
        "<iq type='result' id='u' to='juliet@localhost/balcony'/>",
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/balcony'><unblock xmlns='urn:xmpp:blocking'>\
         <item jid='spam@example.net:5222'/></unblock></iq>",
    ]);
    assert_eq!(listed(&mut juliet).await, ["tybalt@localhost"]);
    juliet.sends(unblock).await;
    let response = juliet.next_stanza().map_or_default(|stanza| stanza.to_xml());
    assert!(
        response.contains("<jid-malformed "),
        "unlisted invalid JID should be rejected: {response}"
    );
}

#[tokio::test]
async fn large_blocklist_is_stored_completely() {
    const MANY: usize = 10_000;
    let blocking = BlockingSettings {
        max_items: MANY,
        ..BlockingSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        blocking,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    // A mix of bare JIDs, full JIDs and domains, with Romeo last.
    let mut all: Vec<String> = (1..MANY)
        .map(|number| match number % 3 {
            0 => format!("bravo{number}@localhost"),
            1 => format!("bravo@verona.example/{number}"),
            _ => format!("host{number}.example"),
        })
        .collect();
    all.push("romeo@localhost".to_owned());
    for chunk in all.chunks(500) {
        let block = format!("<block xmlns='urn:xmpp:blocking'>{}</block>", items(chunk));
        juliet
            .requests(
                &format!("<iq type='set' id='b'>{block}</iq>"),
                &format!("<iq type='result' id='b' to='{JULIET}'/>"),
            )
            .await;
    }
    all.sort();
    let mut listed_now = listed(&mut juliet).await;
    listed_now.sort();
    assert_eq!(listed_now, all);

    juliet
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='one@too.many'/></block></iq>")
        .await;
    assert!(
        juliet
            .next_stanza()
            .expect("a response")
            .to_xml()
            .contains("<policy-violation ")
    );
    let message = "<message id='m' type='chat' to='juliet@localhost'><body>hi</body></message>";
    romeo
        .requests(message, &unavailable_error("message", "juliet@localhost"))
        .await;
    juliet.skips();

    unblocks(&mut juliet, "<item jid='romeo@localhost'/>").await;
    assert_eq!(listed(&mut juliet).await.len(), MANY - 1);
    romeo.sends(message).await;
    juliet.receives(&message.replace("<message ", "<message from='romeo@localhost/orchard' "));
    unblocks(&mut juliet, "").await;
    assert_eq!(listed(&mut juliet).await, [] as [String; 0]);
}

#[tokio::test]
async fn blocked_contact_cannot_send_any_stanza() {
    for blocked in [
        "romeo@localhost",
        "Romeo@LOCALHOST",
        "romeo@localhost/orchard",
        "localhost",
        "localhost/orchard",
    ] {
        let harness = Harness::open().await;
        harness.make_contacts("romeo@localhost", "juliet@localhost").await;
        let mut romeo = harness.online(ROMEO).await;
        let mut juliet = harness.online(JULIET).await;
        juliet.skips();
        blocks(&mut juliet, blocked).await;
        romeo.skips();
        for to in [
            "juliet@localhost",
            "juliet@localhost/balcony",
            "juliet@localhost/elsewhere",
            "JULIET@localhost",
        ] {
            let normalized = to.to_lowercase();
            for kind in ["normal", "chat", "groupchat"] {
                if kind == "groupchat" && blocked.contains('/') {
                    // This would be treated as coming from a blocked room occupant, and dropped without an error.
                    continue;
                }
                romeo
                    .requests(
                        &format!("<message id='m' type='{kind}' to='{to}'><body>hi</body></message>"),
                        &unavailable_error("message", &normalized),
                    )
                    .await;
            }
            for kind in ["get", "set"] {
                romeo
                    .requests(
                        &format!("<iq id='m' type='{kind}' to='{to}'><x xmlns='urn:x'/></iq>"),
                        &unavailable_error("iq", &normalized),
                    )
                    .await;
            }
            for kind in ["result", "error"] {
                romeo.sends(&format!("<iq id='m' type='{kind}' to='{to}'/>")).await;
            }
            let mut kinds = vec!["", "type='unavailable'", "type='probe'"];
            if !blocked.contains('/') {
                // Subscriptions belong to an account, not to a resource.
                kinds.extend(["type='subscribe'", "type='unsubscribe'", "type='unsubscribed'"]);
            }
            for kind in kinds {
                romeo.sends(&format!("<presence {kind} to='{to}'/>")).await;
            }
            romeo
                .sends(&format!("<message type='error' to='{to}'><body>hi</body></message>"))
                .await;
            // Romeo receives only the roster pushes caused by his own subscription stanzas.
            let received: Vec<String> = std::iter::from_fn(|| romeo.next_stanza())
                .map(|stanza| stanza.to_xml())
                .collect();
            assert!(
                received.iter().all(|xml| xml.contains("jabber:iq:roster")),
                "{received:?}"
            );
        }
        romeo.sends("<presence><show>away</show></presence>").await;
        romeo.sends("<presence type='unavailable'/>").await;
        juliet.receives_nothing();
        let received: Vec<String> = std::iter::from_fn(|| romeo.next_stanza())
            .map(|stanza| stanza.to_xml())
            .collect();
        assert!(
            !received.iter().any(|xml| xml.contains("from='juliet")),
            "{blocked}: {received:?}"
        );
    }
}

#[tokio::test]
async fn blocking_one_resource_does_not_block_others() {
    let harness = Harness::open().await;
    let mut second = harness.online("romeo@localhost/street").await;
    let mut juliet = harness.online(JULIET).await;
    blocks(&mut juliet, "romeo@localhost/orchard").await;
    blocks(&mut juliet, "local").await;
    blocks(&mut juliet, "notlocalhost").await;
    second
        .sends("<message to='juliet@localhost'><body>hi</body></message>")
        .await;
    juliet.receives("<message from='romeo@localhost/street' to='juliet@localhost'><body>hi</body></message>");
}

#[tokio::test]
async fn login_does_not_fetch_the_presence_of_a_blocked_resource() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let _orchard = harness.online(ROMEO).await;
    let _street = harness.online("romeo@localhost/street").await;
    let mut juliet = harness.client(JULIET).await;
    blocks(&mut juliet, ROMEO).await;

    juliet.sends("<presence/>").await;
    juliet.receives_in_any_order(&[
        "<presence from='juliet@localhost/balcony' to='*'/>",
        "<presence from='romeo@localhost/street' to='*'/>",
    ]);
    juliet.receives_nothing();
}

#[tokio::test]
async fn stanzas_to_blocked_contact_are_rejected() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    juliet.skips();
    blocks(&mut romeo, "juliet@localhost").await;
    juliet.skips();
    for (kind, stanza) in [
        (
            "message",
            "<message id='m' to='juliet@localhost/balcony'><body>hi</body></message>",
        ),
        (
            "iq",
            "<iq id='m' type='get' to='juliet@localhost/balcony'><x xmlns='urn:x'/></iq>",
        ),
        ("presence", "<presence id='m' to='juliet@localhost/balcony'/>"),
        (
            "presence",
            "<presence id='m' type='subscribe' to='juliet@localhost/balcony'/>",
        ),
    ] {
        romeo
            .requests(
                stanza,
                &format!(
                    "<{kind} type='error' id='m' from='juliet@localhost/balcony' to='romeo@localhost/orchard'>\
                     <error type='cancel'><not-acceptable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>\
                     <text xmlns='urn:ietf:params:xml:ns:xmpp-stanzas' xml:lang='en'>*</text>\
                     <blocked xmlns='urn:xmpp:blocking:errors'/></error></{kind}>"
                ),
            )
            .await;
    }
    romeo
        .sends("<iq id='m' type='result' to='juliet@localhost/balcony'/>")
        .await;
    romeo.receives_nothing();
    juliet.receives_nothing();
}

#[tokio::test]
async fn blocking_hides_presence_and_unblocking_restores_it() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    let mut balcony = harness.online(JULIET).await;
    let mut chamber = harness.online("juliet@localhost/chamber").await;
    romeo.skips();
    blocks(&mut balcony, "romeo@localhost").await;
    romeo.receives_in_any_order(&[
        "<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>",
        "<presence type='unavailable' from='juliet@localhost/chamber' to='romeo@localhost'/>",
    ]);
    // Already blocked: Romeo gets no second notice.
    blocks(&mut balcony, "localhost").await;
    chamber.sends("<presence><show>dnd</show></presence>").await;
    balcony.sends("<presence type='unavailable'/>").await;
    romeo.receives_nothing();
    romeo.sends("<presence><show>away</show></presence>").await;
    romeo.skips();
    chamber.skips();

    unblocks(&mut chamber, "<item jid='romeo@localhost'/>").await;
    romeo.receives_nothing();
    chamber
        .sends("<iq type='set' id='u'><unblock xmlns='urn:xmpp:blocking'><item jid='localhost'/></unblock></iq>")
        .await;
    romeo.receives("<presence from='juliet@localhost/chamber' to='romeo@localhost'><show>dnd</show></presence>");
    romeo.receives_nothing();
    // Juliet receives his presence again.
    chamber.receives_in_any_order(&[
        "<iq type='result' id='u' to='juliet@localhost/chamber'/>",
        "<presence from='romeo@localhost/orchard' to='juliet@localhost/chamber'><show>away</show></presence>",
    ]);
}

#[tokio::test]
async fn blocking_ends_directed_presence() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    juliet.sends("<presence to='romeo@localhost'/>").await;
    romeo.skips();
    blocks(&mut juliet, "romeo@localhost").await;
    romeo.receives("<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>");
    juliet.drop_connection().await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn stranger_is_not_notified_of_being_blocked() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    blocks(&mut juliet, "romeo@localhost").await;
    unblocks(&mut juliet, "").await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn blocking_self_or_own_server_has_no_effect() {
    let harness = Harness::open().await;
    let mut balcony = harness.online(JULIET).await;
    let mut chamber = harness.online("juliet@localhost/chamber").await;
    for blocked in ["juliet@localhost", "juliet@localhost/balcony", "localhost"] {
        blocks(&mut balcony, blocked).await;
    }
    chamber.skips();
    balcony
        .sends("<message to='juliet@localhost/chamber'><body>note</body></message>")
        .await;
    chamber
        .receives("<message from='juliet@localhost/balcony' to='juliet@localhost/chamber'><body>note</body></message>");
    balcony
        .requests(
            "<iq type='get' id='p' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>",
            "<iq type='result' id='p' from='localhost' to='juliet@localhost/balcony'/>",
        )
        .await;
    balcony
        .requests(
            "<iq type='set' id='u' to='juliet@localhost'><unblock xmlns='urn:xmpp:blocking'/></iq>",
            "<iq type='result' id='u' from='juliet@localhost' to='juliet@localhost/balcony'/>",
        )
        .await;
}

#[tokio::test]
async fn other_accounts_blocklists_are_inaccessible() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    for to in ["juliet@localhost", "nobody@localhost"] {
        romeo
            .requests(
                &format!("<iq type='get' id='m' to='{to}'><blocklist xmlns='urn:xmpp:blocking'/></iq>"),
                &unavailable_error("iq", to),
            )
            .await;
        romeo
            .sends(&format!(
                "<iq type='set' id='m' to='{to}'><block xmlns='urn:xmpp:blocking'><item jid='x@y'/></block></iq>"
            ))
            .await;
        let response = romeo.next_stanza().map_or_default(|stanza| stanza.to_xml());
        assert!(response.contains("<forbidden "), "{response}");
    }
    romeo.sends("<iq type='set' id='m' to='juliet@localhost/balcony'><block xmlns='urn:xmpp:blocking'><item jid='x@y'/></block></iq>").await;
    juliet.receives_nothing();
}

#[tokio::test]
async fn spam_report_is_stored_only_if_block_succeeds() {
    let blocking = BlockingSettings {
        max_items: 1,
        ..BlockingSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        blocking,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.client(JULIET).await;
    let report = "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'><text>Buy!</text></report>";
    for (jid, response) in [("romeo@localhost", "result"), ("tybalt@localhost", "error")] {
        juliet
            .sends(&format!(
                "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='{jid}'>{report}</item></block></iq>"
            ))
            .await;
        let received = juliet.next_stanza().expect("a response").to_element();
        assert_eq!(received.get("type"), Some(response), "{jid}");
    }
    let stored = harness.router.storage().reports().list("localhost", None, 10).await;
    let stored = stored.expect("database call should succeed");
    let stored: Vec<_> = stored
        .iter()
        .map(|sent| {
            (
                &*sent.localpart,
                &*sent.report.jid,
                &*sent.report.reason,
                &*sent.report.text,
            )
        })
        .collect();
    assert_eq!(stored, [("juliet", "romeo@localhost", "spam", "Buy!")]);
}

/// Many rooms kick an occupant whose server returns an error.
#[tokio::test]
async fn messages_bounce_for_blocked_room_but_not_blocked_occupant() {
    let harness = Harness::open().await;
    let others = FakeRemoteServers::attach(&harness.router);
    let mut juliet = harness.online(JULIET).await;
    for (blocked, errors) in [("ball@rooms.example/tybalt", 0), ("ball@rooms.example", 2)] {
        blocks(&mut juliet, blocked).await;
        let mark = "<x xmlns='http://jabber.org/protocol/muc#user'/>";
        for (kind, mark) in [("chat", mark), ("groupchat", "")] {
            let head = format!("type='{kind}' from='ball@rooms.example/tybalt' to='{JULIET}'");
            harness
                .inject(&format!("<message {head}><body>Boy!</body>{mark}</message>"))
                .await;
        }
        juliet.receives_nothing();
        assert_eq!(others.take().len(), errors, "{blocked}");
    }
}

testkit::across_nodes![
    blocklist_is_stored_and_pushed_to_interested_clients,
    large_blocklist_is_stored_completely,
    blocked_contact_cannot_send_any_stanza,
    blocking_one_resource_does_not_block_others,
    stanzas_to_blocked_contact_are_rejected,
    blocking_hides_presence_and_unblocking_restores_it,
    blocking_ends_directed_presence,
    stranger_is_not_notified_of_being_blocked,
    blocking_self_or_own_server_has_no_effect,
    other_accounts_blocklists_are_inaccessible,
];
