//! Request-level BOSH tests (XEP-0124).

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use c2s::Protection;
use http_server::{Bosh, BoshForwarder, BoshResponse, BoxFuture, HttpSettings, MAX_BOSH_REQUEST_BYTES};
use protocol::{Element, Jid, ns, sasl::payload, stream::tree};
use testkit::{
    server::{HOST, PASSWORD, Server, Setup},
    web_client::{self, bosh_request, plaintext_bosh_request},
};

use super::{listen, log_in};

/// A BOSH session driven by handwritten requests.
struct Session {
    address: SocketAddr,
    sid: String,
    rid: u64,
}

async fn post(address: SocketAddr, body: &str) -> Element {
    let response = bosh_request(address, body).await.expect("request should succeed");
    assert_eq!(response.status, 200, "{response:?}");
    assert!(
        response.head.contains("content-type: text/xml; charset=utf-8"),
        "{response:?}"
    );
    tree::parse(response.body.as_bytes(), "").expect("XML")
}

async fn post_plaintext(address: SocketAddr, body: &str) -> Element {
    let response = plaintext_bosh_request(address, body)
        .await
        .expect("request should succeed");
    assert_eq!(response.status, 200, "{response:?}");
    tree::parse(response.body.as_bytes(), "").expect("XML")
}

fn condition(body: &Element) -> Option<&str> {
    if body.get("type") != Some("terminate") {
        return None;
    }
    body.get("condition")
}

impl Session {
    /// Opens a session without logging in.
    async fn open(address: SocketAddr) -> Self {
        let first = format!(
            "<body xmlns='http://jabber.org/protocol/httpbind' rid='1000' to='{HOST}' ver='1.6' wait='60' hold='1' \
             xmlns:xmpp='urn:xmpp:xbosh' xmpp:version='1.0'/>"
        );
        let body = post(address, &first).await;
        let numbers = ["wait", "hold", "requests", "inactivity"].map(|name| body.get(name).unwrap_or_default());
        assert_eq!(numbers, ["60", "1", "2", "30"]);
        let features = body
            .find("features", ns::STREAM)
            .expect("features come with the first response");
        assert!(features.find("mechanisms", ns::SASL).is_some());
        Self {
            address,
            sid: body.get("sid").expect("a session id").to_owned(),
            rid: 1000,
        }
    }

    /// Logs in and sends initial presence, without stream management.
    async fn log_in(address: SocketAddr, account: &Jid) -> Self {
        let mut session = Self::open(address).await;
        let name = account.local().expect("account JID should have a localpart");
        let password = payload::encode(format!("\0{name}\0{PASSWORD}").as_bytes());
        let auth = format!("<auth xmlns='{}' mechanism='PLAIN'>{password}</auth>", ns::SASL);
        assert!(session.send("", &auth).await.find("success", ns::SASL).is_some());
        let features = session.send("xmlns:x='urn:xmpp:xbosh' x:restart='true'", "").await;
        assert!(features.find("features", ns::STREAM).is_some());
        let bind = format!(
            "<iq xmlns='jabber:client' type='set' id='b'><bind xmlns='{}'/></iq>",
            ns::BIND
        );
        assert!(session.send("", &bind).await.find("iq", ns::CLIENT).is_some());
        let presence = session.send("", "<presence xmlns='jabber:client'/>").await;
        assert!(
            presence.find("presence", ns::CLIENT).is_some(),
            "initial presence is reflected to the sender"
        );
        session
    }

    /// Builds the next request body, incrementing `rid`.
    fn next_body(&mut self, attributes: &str, payload: &str) -> String {
        self.rid += 1;
        let Self { sid, rid, .. } = self;
        format!(
            "<body xmlns='http://jabber.org/protocol/httpbind' sid='{sid}' rid='{rid}' {attributes}>{payload}</body>"
        )
    }

    async fn send(&mut self, attributes: &str, payload: &str) -> Element {
        let body = self.next_body(attributes, payload);
        post(self.address, &body).await
    }
}

#[tokio::test]
async fn retried_request_is_idempotent() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let mut romeo = server.user("romeo").await;
    let account = server.account("juliet").await;
    let mut juliet = Session::log_in(address, &account).await;
    let chat = |to: &Jid, text: &str| {
        format!("<message xmlns='jabber:client' to='{to}' type='chat'><body>{text}</body></message>")
    };

    // The client sends a message and loses the connection before it gets the response.
    let request = juliet.next_body("", &chat(&romeo.jid, "once"));
    let waiting = tokio::spawn({
        let request = request.clone();
        async move { post(address, &request).await }
    });
    romeo.message().await;
    waiting.abort();
    let again = tokio::spawn({
        let request = request.clone();
        async move { post(address, &request).await }
    });
    romeo.send(chat(&account, "answer")).await;
    let response = again.await.expect("no panic");
    let body = response
        .find("message", ns::CLIENT)
        .and_then(|message| message.find("body", ns::CLIENT));
    assert_eq!(
        body.map(Element::own_text).as_deref(),
        Some("answer"),
        "{}",
        response.to_xml()
    );
    assert_eq!(
        post(address, &request).await,
        response,
        "the cached response is replayed"
    );
    assert_eq!(romeo.receive_all().await, [], "the message was handled once");

    // When two connections send the same request, the superseded one gets an error and the other gets the response.
    let request = juliet.next_body("", "");
    let one = post(address, &request);
    let other = post(address, &request);
    let mut one = Box::pin(one);
    let mut other = Box::pin(other);
    let (replaced, last) = tokio::select! {
        replaced = &mut one => (replaced, other),
        replaced = &mut other => (replaced, one),
    };
    assert_eq!(replaced.get("type"), Some("error"), "{}", replaced.to_xml());
    romeo.send(chat(&account, "late")).await;
    assert!(last.await.find("message", ns::CLIENT).is_some());
}

#[tokio::test]
async fn unfetched_messages_survive_session_loss() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let mut romeo = server.user("romeo").await;
    let account = server.account("juliet").await;
    let mut juliet = Session::log_in(address, &account).await;
    romeo
        .send(format!(
            "<message to='{account}' type='chat'><body>kept</body></message>"
        ))
        .await;
    romeo.receive_all().await;
    // Use an invalid `rid` to end the session immediately rather than wait for the 30-second inactivity timeout.
    juliet.rid += 1000;
    assert_eq!(condition(&juliet.send("", "").await), Some("item-not-found"));
    let mut juliet = server.client(&account, "phone").await;
    juliet.send("<presence/>").await;
    let message = juliet.message().await;
    assert_eq!(
        message.find("body", ns::CLIENT).map(Element::own_text).as_deref(),
        Some("kept")
    );
}

#[tokio::test]
async fn client_can_terminate_session() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let mut romeo = server.user("romeo").await;
    let mut juliet = Session::log_in(address, &server.account("juliet").await).await;
    let farewell = format!(
        "<message xmlns='jabber:client' to='{}'><body>Bye</body></message>",
        romeo.jid
    );
    let last = juliet.send("type='terminate'", &farewell).await;
    assert_eq!((last.get("type"), last.get("condition")), (Some("terminate"), None));
    romeo.message().await;
    assert_eq!(condition(&juliet.send("", "").await), Some("item-not-found"));
}

#[tokio::test]
async fn invalid_requests_get_matching_conditions() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let body = |rest: &str| format!("<body xmlns='http://jabber.org/protocol/httpbind' rid='1' {rest}");
    let deep = format!("{}{}", "<a xmlns='b'>".repeat(70), "</a>".repeat(70));
    for (request, expected) in [
        (String::new(), "bad-request"),
        ("<body/>".to_owned(), "bad-request"),
        (body(">text</body>"), "bad-request"),
        (body("/><body/>"), "bad-request"),
        (format!("<!DOCTYPE a>{}", body("/>")), "bad-request"),
        (body("><!-- --></body>"), "bad-request"),
        (body("/>").replace("rid='1'", "rid='-1'"), "bad-request"),
        (body("/>"), "improper-addressing"),
        (body("to=''/>"), "host-unknown"),
        (body("to='unknown.test'/>"), "host-unknown"),
        // `route` is ignored, because the server never proxies a client to another server.
        (body("to='unknown.test' route='xmpp:127.0.0.1:22'/>"), "host-unknown"),
        (body("sid='1-unknown'/>"), "item-not-found"),
        (body("sid=''/>"), "item-not-found"),
        (body(&format!(">{deep}</body>")), "policy-violation"),
    ] {
        let start: String = request.chars().take(150).collect();
        assert_eq!(condition(&post(address, &request).await), Some(expected), "{start}");
    }

    // Stream errors are embedded in the response.
    let mut session = Session::open(address).await;
    let error = session.send("", "<message xmlns='jabber:client'/>").await;
    assert_eq!(condition(&error), Some("remote-stream-error"));
    let error = error.find("error", ns::STREAM).expect("the stream error");
    assert!(
        error.find("not-authorized", ns::STREAM_ERRORS).is_some(),
        "{}",
        error.to_xml()
    );
}

#[tokio::test]
async fn terminal_error_ends_session_and_keeps_messages() {
    let server = Server::start().await;
    let [first, second] = listen_on_two_nodes(&server);
    let mut romeo = server.user("romeo").await;
    let s2s_stanza = format!(
        "<message xmlns='jabber:server' to='{}'><body>hi</body></message>",
        romeo.jid
    );
    for (address, payload, expected) in [
        (first, "<message>", "bad-request"),
        (second, "<message>", "bad-request"),
        (first, s2s_stanza.as_str(), "bad-request"),
        (second, "", "policy-violation"),
    ] {
        let account = server.account("juliet").await;
        let mut juliet = Session::log_in(first, &account).await;
        romeo
            .send(format!(
                "<message to='{account}' type='chat'><body>kept</body></message>"
            ))
            .await;
        romeo.receive_all().await;
        juliet.address = address;
        let mut request = juliet.next_body("", payload);
        if payload.is_empty() {
            request += &" ".repeat(MAX_BOSH_REQUEST_BYTES + 1 - request.len());
        }
        assert_eq!(condition(&post(address, &request).await), Some(expected), "{payload}");
        juliet.rid -= 1;
        assert_eq!(
            condition(&juliet.send("", "").await),
            Some("item-not-found"),
            "{payload}"
        );
        let mut phone = server.client(&account, "phone").await;
        phone.send("<presence/>").await;
        phone.message().await;
        assert_eq!(romeo.receive_all().await, [], "{payload}");
    }
}

#[tokio::test]
async fn large_requests_are_rejected_before_login() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let mut session = Session::open(address).await;
    // Skip a request ID so that the server would have to buffer this request.
    session.rid += 1;
    let large = format!("<message xmlns='jabber:client'>{}</message>", " ".repeat(100_000));
    assert_eq!(condition(&session.send("", &large).await), Some("policy-violation"));
}

#[tokio::test]
async fn pending_login_limit_is_reported_to_client() {
    let mut setup = Setup::default();
    setup.c2s.max_pending_logins = 0;
    let server = Server::start_with(setup).await;
    let (address, _) = listen(&server, HttpSettings::default());
    let first = format!("<body xmlns='http://jabber.org/protocol/httpbind' rid='1' to='{HOST}'/>");
    for _ in 0..10 {
        assert_eq!(condition(&post(address, &first).await), Some("policy-violation"));
    }
}

/// XEP-0124 §19.1.
#[tokio::test]
async fn encrypted_session_rejects_plaintext_requests_and_survives() {
    let server = Server::start().await;
    let [first, second] = listen_on_two_nodes(&server);
    let mut romeo = server.user("romeo").await;
    let mut juliet = Session::log_in(first, &server.account("juliet").await).await;
    let message = format!(
        "<message xmlns='jabber:client' to='{}'><body>hi</body></message>",
        romeo.jid
    );

    // Over an encrypted connection, either payload would end the session.
    for address in [first, second] {
        for payload in [message.as_str(), "<malformed>"] {
            let request = juliet.next_body("type='terminate'", payload);
            let response = post_plaintext(address, &request).await;
            assert_eq!(condition(&response), Some("item-not-found"), "{payload}");
            juliet.rid -= 1;
        }
    }
    assert_eq!(romeo.receive_all().await, []);

    juliet.address = second;
    let last = juliet.send("type='terminate'", &message).await;
    assert_eq!((last.get("type"), last.get("condition")), (Some("terminate"), None));
    romeo.message().await;
}

#[tokio::test]
async fn plaintext_session_accepts_plaintext_requests() {
    let mut setup = Setup::default();
    setup.c2s.is_tls_required = false;
    let server = Server::start_with(setup).await;
    let [first, second] = listen_on_two_nodes(&server);
    let create = format!(
        "<body xmlns='{}' rid='1' to='{HOST}' ver='1.6' wait='60' xmlns:x='urn:xmpp:xbosh' x:version='1.0'/>",
        ns::BOSH
    );

    for address in [first, second] {
        let created = post_plaintext(first, &create).await;
        let sid = created.get("sid").expect("a session ID");
        let request = format!("<body xmlns='{}' rid='2' sid='{sid}' type='terminate'/>", ns::BOSH);
        let last = post_plaintext(address, &request).await;
        assert_eq!((last.get("type"), last.get("condition")), (Some("terminate"), None));
    }
}

/// Starts the listeners of [`FirstNode`] and [`SecondNode`].
fn listen_on_two_nodes(server: &Server) -> [SocketAddr; 2] {
    let (first, first_bosh) = listen(server, HttpSettings::default());
    let (second, second_bosh) = listen(server, HttpSettings::default());
    first_bosh.set_forwarder(Arc::new(FirstNode));
    second_bosh.set_forwarder(Arc::new(SecondNode(first_bosh)));
    [first, second]
}

/// Node 2, which forwards requests to node 1.
struct SecondNode(Arc<Bosh>);

/// Node 1, which owns every session in these tests.
struct FirstNode;

impl BoshForwarder for FirstNode {
    fn local_server_id(&self) -> u64 {
        1
    }

    fn forward(&self, _node: u64, _body: Bytes, _protection: Protection) -> BoxFuture<'_, Option<BoshResponse>> {
        unreachable!("node 1 owns every session")
    }
}

impl BoshForwarder for SecondNode {
    fn local_server_id(&self) -> u64 {
        2
    }

    fn forward(&self, node: u64, body: Bytes, protection: Protection) -> BoxFuture<'_, Option<BoshResponse>> {
        Box::pin(async move {
            match node {
                1 => Some(self.0.handle_forwarded(body, protection).await),
                _ => None,
            }
        })
    }
}

#[tokio::test]
async fn requests_are_forwarded_to_owning_node() {
    let server = Server::start().await;
    let [first, second] = listen_on_two_nodes(&server);

    let mut romeo = server.user("romeo").await;
    let account = server.account("juliet").await;
    let mut juliet = log_in(web_client::bosh(&[first, second]), &account).await;
    for number in 0..10 {
        juliet
            .send(format!("<message to='{}'><body>{number}</body></message>", romeo.jid))
            .await;
        let message = romeo.message().await;
        let body = message.find("body", ns::CLIENT).map(Element::own_text);
        assert_eq!(body, Some(number.to_string()));
    }
    let lost = "<body xmlns='http://jabber.org/protocol/httpbind' rid='5' sid='3-lost'/>";
    assert_eq!(condition(&post(second, lost).await), Some("item-not-found"));
}
