//! XEP-0012 (Last Activity), XEP-0092 (Software Version), XEP-0199 (Ping), XEP-0202 (Entity Time).

use im::{Settings, VersionSettings};
use testkit::test_router::{Client, Harness};

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@localhost/balcony";

#[tokio::test]
async fn pings_are_answered() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let ping = "<ping xmlns='urn:xmpp:ping'/>";
    for (to, from) in [
        ("", ""),
        ("to='localhost'", "from='localhost'"),
        ("to='romeo@localhost'", "from='romeo@localhost'"),
    ] {
        romeo
            .asks(
                &format!("<iq type='get' id='p' {to}>{ping}</iq>"),
                &format!("<iq type='result' id='p' {from} to='{ROMEO}'/>"),
            )
            .await;
    }
}

#[tokio::test]
async fn the_version_is_shown_if_the_setting_allows_it() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let request = "<iq type='get' id='v' to='localhost'><query xmlns='jabber:iq:version'/></iq>";
    let answer = |version: &str| {
        format!(
            "<iq type='result' id='v' from='localhost' to='{ROMEO}'><query xmlns='jabber:iq:version'><name>Hearth</name>{version}</query></iq>"
        )
    };
    romeo
        .asks(
            request,
            &answer(concat!("<version>", env!("CARGO_PKG_VERSION"), "</version>")),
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
    romeo.asks(request, &answer("<version></version>")).await;
}

#[tokio::test]
async fn the_time_is_returned_in_utc() {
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
async fn information_queries_of_type_set_are_refused() {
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
        let answer = romeo.next_stanza().map(|stanza| stanza.to_xml()).unwrap_or_default();
        assert!(answer.contains("<bad-request "), "{payload}: {answer}");
    }
}

const LAST: &str = "<query xmlns='jabber:iq:last'/>";

async fn last(client: &mut Client, to: &str) -> String {
    client
        .sends(&format!("<iq type='get' id='l' to='{to}'>{LAST}</iq>"))
        .await;
    client.next_stanza().map(|stanza| stanza.to_xml()).unwrap_or_default()
}

#[tokio::test]
async fn contacts_see_the_last_activity_and_the_last_status() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.client(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    assert!(
        last(&mut romeo, "juliet@localhost")
            .await
            .contains("<query xmlns='jabber:iq:last' seconds='0'/>")
    );
    juliet
        .sends("<presence type='unavailable'><status>good night</status></presence>")
        .await;
    let answer = last(&mut romeo, "juliet@localhost").await;
    assert!(answer.contains(">good night</query>"), "{answer}");
    juliet.leaves().await;
    let answer = last(&mut romeo, "juliet@localhost").await;
    assert!(answer.contains(">good night</query>"), "{answer}");

    let juliet = harness.online(JULIET).await;
    juliet.drop_connection().await;
    let answer = last(&mut romeo, "juliet@localhost").await;
    assert!(
        answer.contains("type='result'") && !answer.contains("good night"),
        "{answer}"
    );
}

#[tokio::test]
async fn strangers_do_not_see_the_last_activity() {
    let harness = Harness::open().await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut juliet = harness.online(JULIET).await;
    let mut answers = Vec::new();
    for to in [
        "juliet@localhost",
        "juliet@localhost/chamber",
        "nobody@localhost",
        "nobody@localhost/x",
    ] {
        answers.push(last(&mut tybalt, to).await.replace(to, "X"));
    }
    assert!(answers[0].contains("<service-unavailable "), "{answers:?}");
    assert!(answers.iter().all(|answer| *answer == answers[0]), "{answers:?}");
    // Messaging the stranger allows their other IQs through, but not last activity queries.
    juliet
        .sends("<message to='remy@far.example/x'><body>Who?</body></message>")
        .await;
    juliet.skips();
    let request = format!("<iq type='get' id='l' from='remy@far.example/x' to='{JULIET}'>{LAST}</iq>");
    harness.arrives(&request).await;
    juliet.receives_nothing();
}

#[tokio::test]
async fn a_last_activity_query_from_the_same_host_reaches_the_client() {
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
async fn the_server_returns_its_uptime_and_the_own_account_zero_seconds() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    assert!(
        last(&mut romeo, "localhost")
            .await
            .contains("<query xmlns='jabber:iq:last' seconds='")
    );
    assert!(last(&mut romeo, "romeo@localhost").await.contains("seconds='0'"));
}

testkit::across_nodes![
    contacts_see_the_last_activity_and_the_last_status,
    strangers_do_not_see_the_last_activity,
    a_last_activity_query_from_the_same_host_reaches_the_client,
];
