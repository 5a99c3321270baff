//! Nonstandard logins and stanzas from old clients: what every host accepts, and what needs `compat.openfire_hosts`.

use base::settings::{Value, Values};
use http_server::HttpSettings;
use protocol::{Element, Jid, ns, sasl::payload};
use testkit::{
    client::{Client, Connect},
    server::{HOST, PASSWORD, Server, Setup},
    sm_client::{SmClient, condition},
    web_client,
    wire::{Wire, WireEvent},
};

use crate::{scram, web_clients::listen};

const STRICT_HOST: &str = "strict.test";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transport {
    StartTls,
    DirectTls,
    WebSocket,
    Bosh,
}

impl Transport {
    const ALL: [Self; 4] = [Self::StartTls, Self::DirectTls, Self::WebSocket, Self::Bosh];

    fn is_web(self) -> bool {
        matches!(self, Self::WebSocket | Self::Bosh)
    }

    /// Opens an encrypted stream, sending `attributes` in every header. Returns the features or the stream error.
    async fn open(self, server: &Server, attributes: &str) -> (Wire, Element) {
        let http = || listen(server, HttpSettings::default()).0;
        let mut wire = match self {
            Self::StartTls => Wire::plain(server.starttls).await.expect("the server listens"),
            Self::DirectTls => Wire::tls(server.direct_tls, HOST).await.expect("the server listens"),
            Self::WebSocket => web_client::websocket(http()).await,
            Self::Bosh => web_client::bosh(&[http()]),
        };
        let mut features = self.restart(&mut wire, attributes).await;
        if self == Self::StartTls && features.is("features", ns::STREAM) {
            wire.send(format!("<starttls xmlns='{}'/>", ns::TLS)).await;
            assert!(wire.element().await.is("proceed", ns::TLS));
            wire.encrypt(HOST).await.expect("TLS handshake failed");
            features = self.restart(&mut wire, attributes).await;
        }
        (wire, features)
    }

    async fn restart(self, wire: &mut Wire, attributes: &str) -> Element {
        wire.restart();
        let header = if self.is_web() {
            format!("<open xmlns='{}' version='1.0' {attributes}/>", ns::FRAMING)
        } else {
            let streams = ns::STREAM;
            format!("<stream:stream xmlns='jabber:client' xmlns:stream='{streams}' version='1.0' {attributes}>")
        };
        wire.send(header).await;
        let event = wire.next().await;
        assert!(matches!(event, WireEvent::Open(_)), "{self:?} {attributes}: {event:?}");
        wire.element().await
    }

    /// Logs in as `juliet` with `attributes` in every header, and returns the bound JID.
    async fn log_in(self, server: &Server, attributes: &str) -> String {
        let (mut wire, _) = self.open(server, attributes).await;
        let success = plain(&mut wire, &format!("\0juliet\0{PASSWORD}")).await;
        assert!(success.is("success", ns::SASL), "{self:?} {attributes}: {success:?}");
        let features = self.restart(&mut wire, attributes).await;
        assert!(
            features.is("features", ns::STREAM),
            "{self:?} {attributes}: {features:?}"
        );
        bind(&mut wire, "type='set' id='b'", "r").await
    }
}

async fn start_with(property: &'static str, value: Value) -> Server {
    let values = Values([(property, value)].into());
    Server::start_with(Setup {
        c2s: values.read(),
        router: values.read(),
        auth: values.read(),
        extra_hosts: vec![STRICT_HOST.to_owned()],
        ..Setup::default()
    })
    .await
}

fn list(item: &str) -> Value {
    Value::List(vec![item.to_owned()])
}

async fn start_compatible() -> Server {
    start_with("compat.openfire_hosts", list(HOST)).await
}

async fn plain(wire: &mut Wire, message: &str) -> Element {
    auth(wire, "PLAIN", &payload::encode(message.as_bytes())).await
}

async fn auth(wire: &mut Wire, mechanism: &str, text: &str) -> Element {
    let sasl = ns::SASL;
    wire.send(format!("<auth xmlns='{sasl}' mechanism='{mechanism}'>{text}</auth>"))
        .await;
    wire.element().await
}

async fn bind(wire: &mut Wire, attributes: &str, resource: &str) -> String {
    let bind = format!("<bind xmlns='{}'><resource>{resource}</resource></bind>", ns::BIND);
    wire.send(format!("<iq {attributes}>{bind}</iq>")).await;
    let response = wire.element().await;
    let jid = response
        .find("bind", ns::BIND)
        .and_then(|bind| bind.find("jid", ns::BIND));
    jid.unwrap_or_else(|| panic!("{}", response.to_xml())).own_text()
}

/// Returns the condition and the legacy code of an error stanza.
fn stanza_error(stanza: &Element) -> (&str, Option<&str>) {
    let error = stanza.find("error", ns::CLIENT);
    let error = error.unwrap_or_else(|| panic!("not a stanza error: {}", stanza.to_xml()));
    let condition = error.elements().next().expect("a condition");
    (condition.name.as_str(), error.get("code"))
}

fn registration(name: &str) -> String {
    let fields = format!("<username>{name}</username><password>{PASSWORD}</password>");
    format!(
        "<iq type='set' id='r'><query xmlns='{}'>{fields}</query></iq>",
        ns::REGISTER
    )
}

#[tokio::test]
async fn header_from_that_names_no_account_is_ignored() {
    let server = Server::start().await;
    server.account_named("juliet").await;
    for transport in Transport::ALL {
        for from in ["localhost", HOST, "juliet", "juliet@192.0.2.1", "a@b@c", ""] {
            let jid = transport.log_in(&server, &format!("to='{HOST}' from='{from}'")).await;
            assert_eq!(jid, format!("juliet@{HOST}/r"));
        }
    }
}

#[tokio::test]
async fn bare_jid_and_repeated_name_log_in_with_sasl2() {
    let server = Server::start().await;
    let account = server.account_named("juliet").await;
    for (authzid, name) in [("juliet", "juliet"), ("", account.as_str())] {
        let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
        let success = authenticate2(&mut wire, "PLAIN", &format!("{authzid}\0{name}\0{PASSWORD}")).await;
        let identifier = success.find("authorization-identifier", ns::SASL2);
        assert_eq!(identifier.map(Element::own_text), Some(account.to_string()));
    }
}

async fn authenticate2(wire: &mut Wire, mechanism: &str, message: &str) -> Element {
    let initial = payload::encode(message.as_bytes());
    wire.send(format!(
        "<authenticate xmlns='{}' mechanism='{mechanism}'><initial-response>{initial}</initial-response></authenticate>",
        ns::SASL2
    ))
    .await;
    wire.element().await
}

#[tokio::test]
async fn scram_downgrade_protection_spares_legacy_web_clients_by_default() {
    const FIRST: &str = "n,,n=juliet,r=fyko";
    for choice in ["auto", "always", "never"] {
        let server = start_with("sasl.downgrade_protection", Value::Text(choice.to_owned())).await;
        for transport in Transport::ALL {
            for is_sasl2 in [false, true] {
                let (mut wire, _) = transport.open(&server, &format!("to='{HOST}'")).await;
                let challenge = if is_sasl2 {
                    authenticate2(&mut wire, "SCRAM-SHA-1", FIRST).await
                } else {
                    auth(&mut wire, "SCRAM-SHA-1", &payload::encode(FIRST.as_bytes())).await
                };
                let challenge = scram::text(&challenge);
                let is_protected = choice == "always" || choice == "auto" && (is_sasl2 || !transport.is_web());
                let case = format!("{choice} {transport:?} SASL2={is_sasl2}: {challenge}");
                assert_eq!(challenge.contains(",h="), is_protected, "{case}");
                assert_eq!(challenge.split(',').count() > 3, is_protected, "{case}");
            }
        }
    }
}

#[tokio::test]
async fn closed_registration_is_explained_and_login_can_follow() {
    let server = Server::start().await;
    server.account_named("juliet").await;
    let get_form = format!("<iq type='get' id='r'><query xmlns='{}'/></iq>", ns::REGISTER);
    for transport in Transport::ALL {
        let (mut wire, _) = transport.open(&server, &format!("to='{HOST}'")).await;
        for request in [get_form.clone(), registration("juliet"), registration("romeo")] {
            wire.send(request).await;
            let response = wire.element().await;
            assert_eq!(stanza_error(&response), ("service-unavailable", None));
            assert!(response.to_xml().contains("invitation"), "{response:?}");
        }
        let rejected = plain(&mut wire, &format!("\0romeo\0{PASSWORD}")).await;
        assert_eq!(condition(&rejected), "not-authorized");
        let success = plain(&mut wire, &format!("\0juliet\0{PASSWORD}")).await;
        assert!(success.is("success", ns::SASL), "{success:?}");
    }
}

async fn change_password(client: &mut Client) -> Element {
    let name = client.jid.local().expect("a localpart").to_owned();
    let fields = format!("<username>{name}</username><password>Durch des Frühlings holden Blick</password>");
    let query = format!("<query xmlns='{}'>{fields}</query>", ns::REGISTER);
    client.send_iq("set", Some(HOST), &query).await
}

#[tokio::test]
async fn plaintext_network_registers_logs_in_and_changes_password_without_tls() {
    let server = start_with("c2s.plaintext_networks", list("127.0.0.0/8")).await;
    server.c2s_settings.rcu(|settings| c2s::Settings {
        is_registration_open: true,
        ..c2s::Settings::clone(settings)
    });
    let connect = Connect::Plain(server.starttls);
    let (mut wire, features) = connect.open(HOST).await;
    let starttls = features.find("starttls", ns::TLS).expect("TLS should stay available");
    assert!(starttls.find("required", ns::TLS).is_none());
    assert!(features.to_xml().contains(">PLAIN<"), "{features:?}");
    assert!(!features.to_xml().contains(ns::FAST), "tokens need TLS");
    wire.send(registration("juliet")).await;
    assert_eq!(wire.element().await.get("type"), Some("result"));

    let account: Jid = format!("juliet@{HOST}").parse().expect("a valid JID");
    let unbound = connect.log_in_plain(&account, PASSWORD).await.expect("PLAIN login");
    let mut juliet = unbound.bind("r").await.expect("bind should succeed");
    assert_eq!(change_password(&mut juliet).await.get("type"), Some("result"));
}

#[tokio::test]
async fn other_networks_still_need_tls() {
    let server = start_with("c2s.plaintext_networks", list("192.0.2.0/24")).await;
    server.account_named("juliet").await;
    let (mut wire, features) = Connect::Plain(server.starttls).open(HOST).await;
    assert!(features.find("mechanisms", ns::SASL).is_none());
    let rejected = plain(&mut wire, &format!("\0juliet\0{PASSWORD}")).await;
    assert_eq!(condition(&rejected), "encryption-required");
}

#[tokio::test]
async fn session_resumed_without_tls_cannot_change_password() {
    let server = start_with("c2s.tls_required", Value::Bool(false)).await;
    let lost = SmClient::user(&server, "juliet").await.drop_connection();
    let unbound = Connect::Plain(server.starttls).log_in(&lost.jid, PASSWORD).await;
    let mut wire = unbound.expect("SCRAM login").wire;
    assert!(
        lost.request_resume_on(&mut wire)
            .await
            .is("resumed", ns::STREAM_MANAGEMENT)
    );

    let name = lost.jid.local().expect("a localpart");
    wire.send(registration(name)).await;
    let mut response = wire.element().await;
    while response.get("id") != Some("r") {
        response = wire.element().await;
    }
    assert_eq!(stanza_error(&response), ("not-authorized", None));
}

#[tokio::test]
async fn compatible_host_serves_unknown_server_names() {
    let server = start_compatible().await;
    server.account_named("juliet").await;
    for transport in Transport::ALL {
        for attributes in [
            "to='192.0.2.1' from='juliet@192.0.2.1'",
            "to='[::1]'",
            "to='chat01'",
            "to='chat01:5222'",
            "",
            &format!("to='{HOST}' from='romeo@{HOST}'"),
        ] {
            assert_eq!(transport.log_in(&server, attributes).await, format!("juliet@{HOST}/r"));
        }
    }
}

#[tokio::test]
async fn fallback_never_moves_a_client_to_another_host() {
    let server = start_compatible().await;
    server.account_named("juliet").await;
    let transport = Transport::StartTls;
    let (mut wire, _) = transport.open(&server, &format!("to='{STRICT_HOST}'")).await;
    let rejected = plain(&mut wire, &format!("\0juliet\0{PASSWORD}")).await;
    assert_eq!(condition(&rejected), "not-authorized");

    let (mut wire, _) = transport.open(&server, "to='192.0.2.1'").await;
    let success = plain(&mut wire, &format!("\0juliet\0{PASSWORD}")).await;
    assert!(success.is("success", ns::SASL), "{success:?}");
    let error = transport.restart(&mut wire, &format!("to='{STRICT_HOST}'")).await;
    assert_eq!(condition(&error), "host-unknown");

    let mut hosts = server
        .router
        .storage()
        .hosts()
        .list()
        .await
        .expect("query should succeed");
    let strict = hosts.iter_mut().find(|host| host.domain == STRICT_HOST);
    strict.expect("the host exists").disabled_at = Some(server.router.storage().now());
    server.authenticator.replace_hosts(&hosts);
    server.router.replace_hosts(hosts);
    let (_, error) = transport.open(&server, &format!("to='{STRICT_HOST}'")).await;
    assert_eq!(condition(&error), "host-unknown");
}

#[tokio::test]
async fn compatible_host_overwrites_any_sender() {
    let server = start_compatible().await;
    let mut juliet = server.user("juliet").await;
    let mut romeo = server.user("romeo").await;
    let own = juliet.jid.to_string();
    let other_resource = format!("{}/other", juliet.jid.to_bare());
    let to = romeo.jid.to_string();
    for from in ["juliet", &other_resource, &to, HOST, "a@remote.test", "a b@@", ""] {
        for (name, rest) in [
            ("message", "type='chat'><body>hi</body>"),
            ("presence", ">"),
            ("iq", "type='get' id='1'><ping xmlns='urn:xmpp:ping'/>"),
        ] {
            juliet
                .send(format!("<{name} from='{from}' to='{to}' {rest}</{name}>"))
                .await;
            let received = romeo.receive(|stanza| stanza.name == name).await;
            assert_eq!(received.get("from"), Some(own.as_str()), "{name} from {from}");
        }
    }
}

#[tokio::test]
async fn only_compatible_hosts_repair_stanzas_and_send_error_codes() {
    const PING: &str = "<ping xmlns='urn:xmpp:ping'/>";
    for (host, is_compatible) in [(HOST, true), (STRICT_HOST, false)] {
        let server = start_with("compat.openfire_hosts", list(host)).await;
        let mut juliet = server.user("juliet").await;
        juliet.receive_all().await;

        juliet.send(format!("<iq type='get' to='{HOST}'>{PING}</iq>")).await;
        match juliet.wire.next().await {
            WireEvent::Element(response) if is_compatible => assert_eq!(response.get("type"), Some("result")),
            event => assert_eq!((is_compatible, event), (false, WireEvent::ErrorWithoutId)),
        }

        for (stanza, repaired_type) in [
            (format!("<iq type='get' id='1' to=''>{PING}</iq>"), Some("result")),
            (
                format!("<iq type='get' id='1'>{PING}<x xmlns='y'/></iq>"),
                Some("result"),
            ),
            ("<presence type='available'/>".to_owned(), None),
            ("<presence type=''/>".to_owned(), None),
            ("<presence type='invisible'/>".to_owned(), Some("error")),
            ("<iq type='get' id='1'/>".to_owned(), Some("error")),
        ] {
            juliet.send(&stanza).await;
            let response = juliet.receive(|_| true).await;
            let expected = if is_compatible { repaired_type } else { Some("error") };
            assert_eq!(response.get("type"), expected, "{host}: {stanza}");
        }

        let response = juliet
            .send_iq("get", Some(HOST), "<x xmlns='urn:example:unknown'/>")
            .await;
        let code = is_compatible.then_some("503");
        assert_eq!(stanza_error(&response), ("service-unavailable", code));
    }
}

#[tokio::test]
async fn compatible_host_tolerates_sloppy_negotiation() {
    let server = start_compatible().await;
    server.account_named("juliet").await;
    let attributes = format!("to='{HOST}'");
    let messages = [
        format!("juliet\0{PASSWORD}"),
        format!("\0juliet\0{PASSWORD}\0"),
        format!("juliet@{HOST}\0juliet\0{PASSWORD}\0"),
    ];
    for transport in Transport::ALL {
        for message in &messages {
            let (mut wire, _) = transport.open(&server, &attributes).await;
            wire.send(registration("romeo")).await;
            assert_eq!(
                stanza_error(&wire.element().await),
                ("service-unavailable", Some("503"))
            );
            let text = format!("\n  {}\n", payload::encode(message.as_bytes()));
            let success = auth(&mut wire, "plain", &text).await;
            assert!(
                success.is("success", ns::SASL),
                "{transport:?} {message:?}: {success:?}"
            );

            transport.restart(&mut wire, &attributes).await;
            wire.send("<iq type='get' id='1'><query xmlns='jabber:iq:roster'/></iq>")
                .await;
            assert_eq!(stanza_error(&wire.element().await), ("not-authorized", Some("401")));
            assert_eq!(bind(&mut wire, "type='get'", " r ").await, format!("juliet@{HOST}/r"));
        }

        let (mut wire, _) = transport.open(&server, &attributes).await;
        wire.send(format!("<message to='juliet@{HOST}'><body>hi</body></message>"))
            .await;
        assert!(wire.element().await.is("error", ns::STREAM), "{transport:?}");
    }
}
