//! Quirks that only the hosts in `compat.openfire_hosts` accept. Here, `localhost` is one and `example.net` is not.

use protocol::Condition;
use testkit::{
    stanza_errors::{response_error, send_expecting_error},
    test_router::{Harness, jid},
};

async fn open() -> Harness {
    let settings = router::Settings {
        openfire_hosts: vec![jid("localhost")],
        ..router::Settings::default()
    };
    Harness::with_router_settings(im::Settings::default(), settings).await
}

#[tokio::test]
async fn only_compatible_host_accepts_openfire_requests() {
    let pubsub = |action: &str| format!("<pubsub xmlns='http://jabber.org/protocol/pubsub'>{action}</pubsub>");
    let publish = pubsub("<publish node='mood'><item><p xmlns='urn:p'/></item></publish>");
    let mute = "<query xmlns='jabber:iq:privacy'><list name='public'>\
                <item type='jid' value='tybalt@localhost' action='deny' order='1'><message/></item></list></query>";
    let card = "<vCard xmlns='vcard-temp'/>";
    let requests = [
        ("type='get'", publish.clone()),
        ("type='set' to='HOST'", publish),
        ("type='set'", pubsub("<items node='mood'/>")),
        ("type='get' to='pubsub.HOST'", pubsub("<create node='news'/>")),
        ("type='set' to='HOST'", "<time xmlns='urn:xmpp:time'/>".to_owned()),
        (
            "type='set' to='HOST'",
            "<query xmlns='http://jabber.org/protocol/disco#items'/>".to_owned(),
        ),
        ("type='set'", mute.to_owned()),
        ("type='get' to='paris@HOST'", card.to_owned()),
        ("type='get' to='nobody@HOST'", card.to_owned()),
    ];

    let harness = open().await;
    for (host, is_accepted) in [("example.net", false), ("localhost", true)] {
        harness.account(&format!("paris@{host}")).await;
        // The second device makes another node the writer of her PEP nodes.
        let _first = harness.client(&format!("juliet@{host}/desk")).await;
        let mut juliet = harness.client(&format!("juliet@{host}/balcony")).await;
        for (attributes, payload) in &requests {
            let request = format!("<iq id='q' {attributes}>{payload}</iq>").replace("HOST", host);
            let error = response_error(&mut juliet, &request).await;
            assert_eq!(error.is_none(), is_accepted, "{request}: {error:?}");
        }
    }
}

#[tokio::test]
async fn other_hosts_get_no_empty_vcard() {
    let harness = open().await;
    harness.account("paris@localhost").await;
    let mut outsider = harness.client("tybalt@example.net/street").await;
    for to in ["paris@localhost", "nobody@localhost"] {
        let get = format!("<iq type='get' id='q' to='{to}'><vCard xmlns='vcard-temp'/></iq>");
        assert_eq!(
            send_expecting_error(&mut outsider, &get).await,
            Condition::ServiceUnavailable
        );
    }
}

#[tokio::test]
async fn disco_without_address_describes_compatible_host() {
    let harness = open().await;
    for (host, category) in [("localhost", "server"), ("example.net", "account")] {
        let mut juliet = harness.client(&format!("juliet@{host}/balcony")).await;
        juliet
            .sends("<iq type='get' id='q'><query xmlns='http://jabber.org/protocol/disco#info'/></iq>")
            .await;
        let info = juliet.next_stanza().expect("a response").to_xml();
        assert!(info.contains(&format!("category='{category}'")), "{info}");
    }
}

#[tokio::test]
async fn presence_to_host_is_broadcast_with_valid_priority() {
    let harness = open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut juliet = harness.client("juliet@localhost/balcony").await;
    for (sent, received) in [("128", 127), ("-500", -128), ("", 0), ("high", 0)] {
        juliet
            .sends(&format!(
                "<presence to='localhost'><priority>{sent}</priority></presence>"
            ))
            .await;
        romeo.receives(&format!(
            "<presence from='juliet@localhost/balcony' to='romeo@localhost'><priority>{received}</priority></presence>"
        ));
    }
}

testkit::across_nodes![
    only_compatible_host_accepts_openfire_requests,
    presence_to_host_is_broadcast_with_valid_priority,
];
