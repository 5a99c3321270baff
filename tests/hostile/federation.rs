//! Outgoing s2s stanzas count against the limits of the user who chose their recipients.

use std::net::TcpListener;

use testkit::client::Client;
use tests::support::process::{DOMAIN, Home, Server};

use crate::{
    fixture::until,
    peak_memory::{PASSWORD, log_in},
};

/// Ways in which a user can trigger an outgoing connection. Each targets its own domain.
const TRIGGERS: [&str; 9] = [
    "message",
    "copy",
    "presence",
    "subscription",
    "invitation",
    "own-node",
    "service-node",
    "node-owner",
    "push",
];
const MUC: &str = "http://jabber.org/protocol/muc";
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";

#[tokio::test(flavor = "multi_thread")]
async fn s2s_connection_limit_is_per_user_and_covers_every_trigger() {
    let silent_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let domains = ["first", "mallory", "romeo"].map(|group| TRIGGERS.map(|trigger| domain(trigger, group)));
    let route = |domain| format!("{domain}={}", silent_server.local_addr().unwrap());
    let routes = Vec::from_iter(domains.as_flattened().iter().map(route)).join(",");
    let home = Home::new().unwrap().with("HEARTH_PROPERTIES__S2S__ROUTES", &routes);
    let server = home
        .with(
            "HEARTH_PROPERTIES__S2S__USER_MAX_CONNECTIONS",
            &TRIGGERS.len().to_string(),
        )
        .with("HEARTH_PROPERTIES__S2S__TIMEOUT_SECS", "300")
        .start()
        .unwrap();
    for name in ["mallory", "romeo", "juliet"] {
        server.home().add_account(name, PASSWORD).unwrap();
    }
    let mut mallory = log_in(&server, "mallory", "a").await;
    for domain in &domains[0] {
        mallory.send(format!("<message to='a@{domain}'/>")).await;
    }
    assert!(mallory.receive_all().await.is_empty());
    mallory.send(format!("<message to='a@{}'/>", domains[1][0])).await;
    let rejection = mallory.message().await.to_xml();
    assert!(rejection.contains("too many remote servers"), "{rejection}");

    fire_all_triggers(&server, mallory, "mallory").await;
    fire_all_triggers(&server, log_in(&server, "romeo", "a").await, "romeo").await;
    let connections = || server.home().hearth(&["s2s", "list"], "").unwrap();
    until(|| connections().matches(".romeo.test").count() == TRIGGERS.len()).await;
    assert!(!connections().contains(".mallory.test"), "{}", connections());
    let log = server.home().log();
    assert!(log.contains("s2s_account_links"), "{log}");
}

fn domain(trigger: &str, group: &str) -> String {
    format!("{trigger}.{group}.test")
}

/// Triggers a stanza to each of the domains assigned to `user`, and logs the client out.
async fn fire_all_triggers(server: &Server, mut client: Client, user: &str) {
    let to = |trigger| format!("a@{}", domain(trigger, user));
    let room = format!("{user}@conference.{DOMAIN}");
    for stanza in [
        format!("<message to='{}'/>", to("message")),
        format!(
            "<message to='{DOMAIN}'><addresses xmlns='http://jabber.org/protocol/address'>\
             <address type='to' jid='{}'/></addresses></message>",
            to("copy")
        ),
        // Ending the session sends a second presence to this JID.
        format!("<presence to='{}'/>", to("presence")),
        format!("<presence to='{}' type='subscribe'/>", to("subscription")),
        format!("<presence to='{room}/a'><x xmlns='{MUC}'/></presence>"),
        format!(
            "<message to='{room}'><x xmlns='{MUC}#user'><invite to='{}'/></x></message>",
            to("invitation")
        ),
    ] {
        client.send(stanza).await;
    }
    let mut set = async |to: Option<&str>, payload: String| {
        let response = client.send_iq("set", to, &payload).await;
        assert_eq!(response.get("type"), Some("result"), "{}", response.to_xml());
    };
    let form = "<x xmlns='jabber:x:data' type='submit'/>";
    set(Some(&room), format!("<query xmlns='{MUC}#owner'>{form}</query>")).await;
    let service = format!("pubsub.{DOMAIN}");
    for (owner, trigger) in [(None, "own-node"), (Some(service.as_str()), "service-node")] {
        let subscription = format!("<subscription jid='{}' subscription='subscribed'/>", to(trigger));
        for (ns, request) in [
            ("", format!("<create node='{user}'/>")),
            (
                "#owner",
                format!("<subscriptions node='{user}'>{subscription}</subscriptions>"),
            ),
            (
                "",
                format!("<publish node='{user}'><item><a xmlns='urn:example'/></item></publish>"),
            ),
        ] {
            set(owner, format!("<pubsub xmlns='{PUBSUB}{ns}'>{request}</pubsub>")).await;
        }
    }
    let configuration =
        "<x xmlns='jabber:x:data' type='submit'><field var='pubsub#notify_sub'><value>1</value></field></x>";
    let owner = format!("<affiliation jid='{}' affiliation='owner'/>", to("node-owner"));
    for request in [
        format!("<configure node='{user}'>{configuration}</configure>"),
        format!("<affiliations node='{user}'>{owner}</affiliations>"),
    ] {
        set(
            Some(&service),
            format!("<pubsub xmlns='{PUBSUB}#owner'>{request}</pubsub>"),
        )
        .await;
    }
    let removal = format!("<item jid='{}' subscription='remove'/>", to("subscription"));
    set(None, format!("<query xmlns='jabber:iq:roster'>{removal}</query>")).await;
    let push = domain("push", user);
    set(None, format!("<enable xmlns='urn:xmpp:push:0' jid='{push}' node='a'/>")).await;
    client.send("</stream:stream>").await;
    client.wait_for_close().await;

    let mut juliet = log_in(server, "juliet", user).await;
    juliet
        .send(format!(
            "<message to='{user}@{DOMAIN}' type='chat'><body>Wake up</body></message>"
        ))
        .await;
    // The notification to the PubSub node's owners must not be charged to Juliet.
    let subscribe = format!("<pubsub xmlns='{PUBSUB}'><subscribe node='{user}' jid='juliet@{DOMAIN}'/></pubsub>");
    let response = juliet.send_iq("set", Some(&service), &subscribe).await;
    assert_eq!(response.get("type"), Some("result"), "{}", response.to_xml());
    juliet.receive_all().await;
}
