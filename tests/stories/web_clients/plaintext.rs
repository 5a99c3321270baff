//! WebSocket and BOSH clients in `c2s.plaintext_networks`, behind a reverse proxy.

use std::{error::Error, net::SocketAddr};

use base::settings::{Value, Values};
use futures_util::{SinkExt, StreamExt};
use http_server::HttpSettings;
use protocol::{Element, ns, sasl::payload, stream::tree};
use testkit::{
    server::{HOST, PASSWORD, Server, Setup},
    web_client::http,
    wire::DEADLINE,
};
use tokio::{net::TcpStream, time::timeout};
use tokio_tungstenite::{
    client_async,
    tungstenite::{Message, client::IntoClientRequest},
};

use super::listen;

const OFFICE: &str = "192.0.2.1";
const OUTSIDE: &str = "198.51.100.1";

/// Starts a server that allows plaintext from the office and from the proxy's own IP address.
async fn start(is_tls_required: bool) -> (Server, SocketAddr) {
    let networks = Value::List(vec!["192.0.2.0/24".to_owned(), "127.0.0.1".to_owned()]);
    let mut setup = Setup {
        c2s: Values([("c2s.plaintext_networks", networks)].into()).read(),
        ..Setup::default()
    };
    setup.c2s.is_tls_required = is_tls_required;
    let server = Server::start_with(setup).await;
    let settings = HttpSettings {
        proxies: vec!["127.0.0.1".parse().expect("valid IP address")],
        ..HttpSettings::default()
    };
    let (address, _) = listen(&server, settings);
    (server, address)
}

#[tokio::test]
async fn websocket_offers_plain_by_real_client_address() -> Result<(), Box<dyn Error>> {
    let (_server, address) = start(true).await;
    let forged = format!("{OFFICE}, {OUTSIDE}");
    for (client, expected) in [
        (OFFICE, ">PLAIN<"),
        (OUTSIDE, "policy-violation"),
        (&forged, "policy-violation"),
    ] {
        let mut request = format!("ws://{HOST}/ws").into_client_request()?;
        let headers = request.headers_mut();
        headers.insert("sec-websocket-protocol", "xmpp".parse()?);
        headers.insert("x-forwarded-for", client.parse()?);
        headers.insert("x-forwarded-proto", "http".parse()?);
        let (mut websocket, _) = client_async(request, TcpStream::connect(address).await?).await?;

        let open = format!("<open xmlns='{}' to='{HOST}' version='1.0'/>", ns::FRAMING);
        websocket.send(Message::text(open)).await?;
        let reply = timeout(DEADLINE, websocket.skip(1).next()).await?;
        let reply = reply.expect("server should send features or an error")?;
        assert!(reply.to_text()?.contains(expected), "{client}: {reply}");
    }
    Ok(())
}

async fn post(address: SocketAddr, client: &str, attributes: &str, payload: &str) -> Element {
    let head =
        format!("POST /http-bind HTTP/1.1\r\nHost: {HOST}\r\nX-Forwarded-Proto: http\r\nX-Forwarded-For: {client}");
    let body = format!("<body xmlns='{}' {attributes}>{payload}</body>", ns::BOSH);
    let response = http(address, &head, &body).await.expect("request should succeed");
    tree::parse(response.body.as_bytes(), "").expect("XML")
}

#[tokio::test]
async fn plaintext_bosh_session_stays_in_its_networks() {
    for is_tls_required in [true, false] {
        let (server, address) = start(is_tls_required).await;
        server.account_named("juliet").await;
        let create = format!("rid='1' to='{HOST}' ver='1.6' wait='60'");
        let offers_plain = |body: &Element| body.to_xml().contains(">PLAIN<");
        assert!(!offers_plain(&post(address, OUTSIDE, &create, "").await));
        let created = post(address, OFFICE, &create, "").await;
        assert!(offers_plain(&created), "{created:?}");

        let next = format!("rid='2' sid='{}'", created.get("sid").expect("a session ID"));
        let message = payload::encode(format!("\0juliet\0{PASSWORD}").as_bytes());
        let auth = format!("<auth xmlns='{}' mechanism='PLAIN'>{message}</auth>", ns::SASL);
        let rejected = post(address, OUTSIDE, &next, &auth).await;
        assert_eq!(rejected.get("condition"), Some("item-not-found"));
        let accepted = post(address, OFFICE, &next, &auth).await;
        assert!(accepted.find("success", ns::SASL).is_some(), "{accepted:?}");
    }
}
