//! XEP-0012 (Last Activity), XEP-0092 (Software Version), XEP-0199 (Ping), XEP-0202 (Entity Time).

use im::{Settings, VersionSettings};
use testkit::test_router::{Client, Harness};

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@localhost/balcony";

#[tokio::test]
async fn ping_gets_empty_result() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let ping = "<ping xmlns='urn:xmpp:ping'/>";
    for (to, from) in [
        ("", ""),
        ("to='localhost'", "from='localhost'"),
        ("to='romeo@localhost'", "from='romeo@localhost'"),
    ] {
        romeo
            .requests(
                &format!("<iq type='get' id='p' {to}>{ping}</iq>"),
                &format!("<iq type='result' id='p' {from} to='{ROMEO}'/>"),
            )
            .await;
    }
}

#[tokio::test]
async fn version_is_reported_only_if_enabled() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let request = "<iq type='get' id='v' to='localhost'><query xmlns='jabber:iq:version'/></iq>";
    let response = |version: &str| {
        format!(
            "<iq type='result' id='v' from='localhost' to='{ROMEO}'><query xmlns='jabber:iq:version'><name>Hearth</name>{version}</query></iq>"
        )
    };
    romeo
        .requests(
            request,
            &response(concat!("<version>", env!("CARGO_PKG_VERSION"), "</version>")),
        )
        .await;
    let version = VersionSettings { is_shown: false };
    harness.settings.store(
        Settings {
            version,
            ..Settings::default()
        }
        .into(),
    );
    romeo.requests(request, &response("<version></version>")).await;
}

#[tokio::test]
async fn time_is_returned_in_utc() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    romeo
        .sends("<iq type='get' id='t' to='localhost'><time xmlns='urn:xmpp:time'/></iq>")
        .await;
    let time = romeo.next_stanza().expect("a response").children[0].to_element();
    let value = |name: &str| {
        time.find(name, "urn:xmpp:time")
            .map(protocol::Element::own_text)
            .expect("element should be present")
    };
    assert_eq!(value("tzo"), "+00:00");
    assert!(
        protocol::xep::datetime::parse(&value("utc")).is_some(),
        "{}",
        value("utc")
    );
}

#[tokio::test]
async fn information_queries_of_type_set_are_rejected() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    for payload in [
        "<query xmlns='jabber:iq:version'/>",
        "<query xmlns='jabber:iq:last'/>",
        "<time xmlns='urn:xmpp:time'/>",
        "<query xmlns='http://jabber.org/protocol/disco#info'/>",
        "<query xmlns='http://jabber.org/protocol/disco#items'/>",
    ] {
        romeo
            .sends(&format!("<iq type='set' id='q' to='localhost'>{payload}</iq>"))
            .await;
        let response = romeo.next_stanza().map_or_default(|stanza| stanza.to_xml());
        assert!(response.contains("<bad-request "), "{payload}: {response}");
    }
}

const LAST: &str = "<query xmlns='jabber:iq:last'/>";

async fn last_activity(client: &mut Client, to: &str) -> String {
    client
        .sends(&format!("<iq type='get' id='l' to='{to}'>{LAST}</iq>"))
        .await;
    client.next_stanza().map_or_default(|stanza| stanza.to_xml())
}

#[tokio::test]
async fn contacts_see_last_activity_and_status() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.client(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    assert!(
        last_activity(&mut romeo, "juliet@localhost")
            .await
            .contains("<query xmlns='jabber:iq:last' seconds='0'/>")
    );
    juliet
        .sends("<presence type='unavailable'><status>good night</status></presence>")
        .await;
    let response = last_activity(&mut romeo, "juliet@localhost").await;
    assert!(response.contains(">good night</query>"), "{response}");
    juliet.leaves().await;
    let response = last_activity(&mut romeo, "juliet@localhost").await;
    assert!(response.contains(">good night</query>"), "{response}");

    let juliet = harness.online(JULIET).await;
    juliet.drop_connection().await;
    let response = last_activity(&mut romeo, "juliet@localhost").await;
    assert!(
        response.contains("type='result'") && !response.contains("good night"),
        "{response}"
    );
}

#[tokio::test]
async fn strangers_cannot_see_last_activity() {
    let harness = Harness::open().await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut juliet = harness.online(JULIET).await;
    let mut responses = Vec::new();
    for to in [
        "juliet@localhost",
        "juliet@localhost/chamber",
        "nobody@localhost",
        "nobody@localhost/x",
    ] {
        responses.push(last_activity(&mut tybalt, to).await.replace(to, "X"));
    }
    assert!(responses[0].contains("<service-unavailable "), "{responses:?}");
    assert!(
        responses.iter().all(|response| *response == responses[0]),
        "{responses:?}"
    );
    // Messaging the stranger allows their other IQs through, but not last activity queries.
    juliet
        .sends("<message to='remy@far.example/x'><body>Who?</body></message>")
        .await;
    juliet.skips();
    let request = format!("<iq type='get' id='l' from='remy@far.example/x' to='{JULIET}'>{LAST}</iq>");
    harness.inject(&request).await;
    juliet.receives_nothing();
}

#[tokio::test]
async fn last_activity_query_from_same_host_reaches_client() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    romeo
        .sends(&format!("<iq type='get' id='l' to='{JULIET}'>{LAST}</iq>"))
        .await;
    juliet.receives(&format!(
        "<iq type='get' id='l' from='{ROMEO}' to='{JULIET}'>{LAST}</iq>"
    ));
}

#[tokio::test]
async fn host_reports_uptime_and_own_account_reports_zero() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    assert!(
        last_activity(&mut romeo, "localhost")
            .await
            .contains("<query xmlns='jabber:iq:last' seconds='")
    );
    assert!(
        last_activity(&mut romeo, "romeo@localhost")
            .await
            .contains("seconds='0'")
    );
}

testkit::across_nodes![
    contacts_see_last_activity_and_status,
    strangers_cannot_see_last_activity,
    last_activity_query_from_same_host_reaches_client,
];
