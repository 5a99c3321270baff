//! WebSocket clients behind a reverse proxy that connects to the HTTPS listener.

use std::{error::Error, sync::Arc};

use futures_util::{SinkExt, StreamExt};
use http_server::HttpSettings;
use protocol::ns;
use testkit::{
    insecure_tls::client_config,
    server::{HOST, Server, tls},
    wire::DEADLINE,
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};
use tokio_tungstenite::{
    client_async,
    tungstenite::{Message, client::IntoClientRequest, http::HeaderValue},
};

use super::listen_with;

#[tokio::test]
async fn plaintext_client_cannot_authenticate_through_tls_proxy() -> Result<(), Box<dyn Error>> {
    let server = Server::start().await;
    let settings = HttpSettings {
        proxies: vec!["127.0.0.1".parse().expect("valid IP address")],
        ..HttpSettings::default()
    };
    let files = tempfile::tempdir()?;
    let (address, _) = listen_with(&server, settings, Some(tls(&files, &[HOST.to_owned()])));
    let connector = TlsConnector::from(Arc::new(client_config()));

    for (header, value, expected) in [
        ("x-forwarded-proto", "https", "<mechanism"),
        ("x-forwarded-proto", "wss", "<mechanism"),
        ("x-forwarded-proto", "https, http", "<mechanism"),
        ("forwarded", "for=192.0.2.1;proto=https", "<mechanism"),
        ("x-forwarded-proto", "http", "policy-violation"),
        ("x-forwarded-proto", "HTTP", "policy-violation"),
        ("x-forwarded-proto", "ws", "policy-violation"),
        ("x-forwarded-proto", "http, https", "policy-violation"),
        ("forwarded", "for=192.0.2.1;proto=http", "policy-violation"),
    ] {
        let mut request = format!("wss://{HOST}/ws").into_client_request()?;
        let headers = request.headers_mut();
        headers.insert("sec-websocket-protocol", HeaderValue::from_static("xmpp"));
        headers.insert("x-forwarded-for", HeaderValue::from_static("192.0.2.1"));
        headers.insert(header, HeaderValue::from_static(value));
        let socket = TcpStream::connect(address).await?;
        let socket = connector.connect(ServerName::try_from(HOST)?, socket).await?;
        let (mut websocket, _) = client_async(request, socket).await?;

        let open = format!("<open xmlns='{}' to='{HOST}' version='1.0'/>", ns::FRAMING);
        websocket.send(Message::text(open)).await?;
        let mut after_header = websocket.skip(1);
        let reply = timeout(DEADLINE, after_header.next()).await?;
        let reply = reply.expect("server should send features or an error")?;
        assert!(reply.to_text()?.contains(expected), "{header}: {value}: {reply}");
    }
    Ok(())
}
