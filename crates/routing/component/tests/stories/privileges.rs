//! XEP-0356: Privileged Entity.

use component::{PrivilegedPresence, Settings};
use protocol::ns;
use testkit::test_router::Harness;

use crate::{GATEWAY, Gateway, SECRET, TestServer};

impl TestServer {
    fn grant(&self, words: &str) {
        let privileges = vec![format!("{GATEWAY}={words}").parse().unwrap()];
        self.settings.rcu(|settings| Settings {
            privileges: privileges.clone(),
            ..Settings::clone(settings)
        });
        self.server.register_domains();
    }
}

impl Gateway {
    async fn round_trip(&mut self, xml: &str) -> String {
        self.send(xml).await;
        self.stanza().await.to_xml()
    }

    async fn expect(&mut self, parts: &[&str]) {
        let stanza = self.stanza().await.to_xml();
        assert!(
            parts.iter().all(|part| stanza.contains(part)),
            "expected {parts:?} in {stanza}"
        );
    }
}

fn roster(kind: &str, items: &str) -> String {
    format!("<iq type='{kind}' to='juliet@localhost' id='r'><query xmlns='jabber:iq:roster'>{items}</query></iq>")
}

fn message(from: &str) -> String {
    let inner = format!(
        "<message xmlns='jabber:client' from='{from}' to='romeo@localhost' type='chat'><body>Hi</body></message>"
    );
    format!(
        "<message to='localhost'><privilege xmlns='{}'><forwarded xmlns='{}'>{inner}</forwarded></privilege></message>",
        ns::PRIVILEGE,
        ns::FORWARD
    )
}

fn request(kind: &str, inner_attributes: &str, payload: &str) -> String {
    let inner = format!("<iq xmlns='jabber:client' type='{kind}' id='inner' {inner_attributes}>{payload}</iq>");
    format!(
        "<iq type='{kind}' to='juliet@localhost' id='outer'><privileged_iq xmlns='{}'>{inner}</privileged_iq></iq>",
        ns::PRIVILEGE
    )
}

#[tokio::test]
async fn component_is_limited_to_granted_privileges() {
    let server = TestServer::start().await;
    let (mut gateway, mut juliet) = server.connected().await;
    let item = "<item jid='a@gateway.localhost' subscription='both'/>";
    let private = "<query xmlns='jabber:iq:private'><a xmlns='a'/></query>";
    let all = [
        roster("set", item),
        message("juliet@localhost"),
        request("set", "", private),
        roster("get", ""),
        request("get", "", private),
    ];
    for (words, rejected) in [
        ("", 5),
        ("gateway host:elsewhere.example", 5),
        ("roster-get iq-get:jabber:iq:private", 3),
    ] {
        server.grant(words);
        if rejected < 5 {
            gateway
                .expect(&[
                    "from='localhost'",
                    "access='roster' type='get'",
                    "ns='jabber:iq:private' type='get'",
                ])
                .await;
        } else if words.is_empty() {
            gateway.expect(&["<privilege xmlns='urn:xmpp:privilege:2'/>"]).await;
        }
        for (number, stanza) in all.iter().enumerate() {
            let response = gateway.round_trip(stanza).await;
            assert_eq!(
                response.contains("<forbidden"),
                number < rejected,
                "{words}: {stanza}: {response}"
            );
        }
    }
    server.grant("gateway");
    gateway.expect(&["access='message'"]).await;
    for forged in [
        message("juliet@localhost/balcony"),
        message("juliet@elsewhere.example"),
        message("localhost"),
        request(
            "get",
            "from='romeo@localhost'",
            "<pubsub xmlns='http://jabber.org/protocol/pubsub'/>",
        ),
        request("set", "", "<query xmlns='jabber:iq:register'><remove/></query>"),
    ] {
        assert!(gateway.round_trip(&forged).await.contains("type='error'"), "{forged}");
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn privileged_iq_relays_response_from_any_recipient() {
    let server = TestServer::start().await;
    server.grant("roster iq:urn:xmpp:ping");
    let (mut gateway, mut juliet) = server.connected().await;
    gateway.expect(&["access='iq'"]).await;
    let two = "<item jid='a@gateway.localhost' subscription='both'/><item jid='b@gateway.localhost' name='B'/>";
    // Slidge does not wait for the result.
    let probe = "<presence from='gateway.localhost' to='juliet@localhost' type='probe'/>";
    gateway
        .send(&(roster("set", &format!("<item jid='{GATEWAY}' subscription='both'/>")) + probe))
        .await;
    let responses = [gateway.stanza().await.to_xml(), gateway.stanza().await.to_xml()].concat();
    assert!(responses.contains("from='juliet@localhost/balcony'"), "{responses}");
    assert!(gateway.round_trip(&roster("set", two)).await.contains("type='result'"));
    assert!(juliet.next_stanza().unwrap().to_xml().contains("subscription='both'"));
    gateway.send(&roster("get", "")).await;
    gateway
        .expect(&["from='juliet@localhost'", "id='r'", "a@gateway.localhost", "name='B'"])
        .await;

    let ping = |to| request("get", &format!("to='{to}'"), "<ping xmlns='urn:xmpp:ping'/>");
    gateway.send(&ping("localhost")).await;
    gateway
        .expect(&["id='outer'", "<forwarded", "id='inner'", "type='result'"])
        .await;
    gateway.send(&ping("a@gateway.localhost")).await;
    let relayed = gateway.stanza().await;
    assert_eq!(relayed.from.as_ref().unwrap().as_str(), "juliet@localhost");
    gateway
        .send(&relayed.bounce(&protocol::Condition::Gone.into()).unwrap().to_xml())
        .await;
    let response = gateway.stanza().await;
    assert!(
        response.kind.is_error() && response.has("privilege", ns::PRIVILEGE),
        "{}",
        response.to_xml()
    );
}

#[tokio::test]
async fn presence_privilege_reveals_all_users() {
    let settings = Settings::default().live();
    let harness = Harness::with_feature(PrivilegedPresence::new(&settings)).await;
    harness.router.notify_settings_changed().await;
    let server = TestServer::with_shared_settings(harness, settings);
    let _early = server.harness.online("romeo@localhost/orchard").await;
    server.grant("presence");
    let mut gateway = server.connect(GATEWAY, SECRET).await.unwrap();
    gateway.expect(&["managed_entity"]).await;
    gateway.expect(&["<presence", "from='romeo@localhost/orchard'"]).await;
    let juliet = server.harness.online("juliet@localhost/balcony").await;
    gateway.expect(&["<presence", "from='juliet@localhost/balcony'"]).await;
    juliet.drop_connection().await;
    gateway
        .expect(&["type='unavailable'", "from='juliet@localhost/balcony'"])
        .await;
}

#[tokio::test]
async fn gateway_without_resource_receives_contact_avatars() {
    let server = TestServer::start().await;
    server.grant("roster");
    let (mut gateway, mut juliet) = server.connected().await;
    gateway.expect(&["access='roster'"]).await;
    gateway
        .round_trip(&roster("set", &format!("<item jid='{GATEWAY}' subscription='both'/>")))
        .await;
    let publish = |id| {
        let item = format!("<item id='{id}'><metadata xmlns='urn:xmpp:avatar:metadata'/></item>");
        format!(
            "<iq type='set' id='p'><pubsub xmlns='{}'><publish node='urn:xmpp:avatar:metadata'>{item}</publish></pubsub></iq>",
            ns::PUBSUB
        )
    };
    juliet.sends(&publish("first")).await;
    let caps = "<c xmlns='http://jabber.org/protocol/caps' node='urn:gateway' ver='1'/>";
    gateway
        .send(&format!("<presence to='juliet@localhost'>{caps}</presence>"))
        .await;
    for id in ["first", "second"] {
        loop {
            let stanza = gateway.stanza().await;
            if stanza.has("query", ns::DISCO_INFO) {
                let info = format!(
                    "<query xmlns='{}'><feature var='urn:xmpp:avatar:metadata+notify'/></query>",
                    ns::DISCO_INFO
                );
                gateway
                    .send(&stanza.result(None).to_xml().replace("/>", &format!(">{info}</iq>")))
                    .await;
            } else if stanza.to_xml().contains(&format!("<item id='{id}'")) {
                break;
            }
        }
        juliet.sends(&publish("second")).await;
    }
}
