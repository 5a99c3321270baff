//! XMPP over WebSocket (RFC 7395).

use std::sync::Arc;

use axum::{
    Extension,
    extract::{
        State, WebSocketUpgrade,
        ws::{WebSocket, rejection::WebSocketUpgradeRejection},
    },
    http::{
        HeaderMap, StatusCode,
        header::{CONNECTION, SEC_WEBSOCKET_VERSION, UPGRADE},
    },
    response::{IntoResponse, Response},
};
use c2s::{Encryption, Peer};
use protocol::stream::Limits;
use stream::{MessageConnection, message_bytes};
use transport::ChannelBindings;

use super::{
    ClientPages,
    listener::{HttpClient, Owned, Socket},
    origins,
    websocket_transport::WebSocketTransport,
};

/// Subprotocol of XMPP (RFC 7395 §3.1).
const SUBPROTOCOL: &str = "xmpp";
/// Size of the buffers of one WebSocket in bytes. An idle one keeps them.
const BUFFER_BYTES: usize = 4096;

/// Accepts the WebSocket of a chat client. From then on, its stream is one like those on TCP.
pub(super) async fn connect(
    State(pages): State<ClientPages>,
    Extension(client): Extension<HttpClient>,
    Extension(socket): Extension<Arc<Socket>>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Response {
    let Ok(upgrade) = upgrade else { return not_a_websocket() };
    if !pages.may_connect(&headers) {
        return origins::refusal();
    }
    let upgrade = upgrade.protocols([SUBPROTOCOL]);
    if upgrade.selected_protocol().is_none() {
        let text = "Offer the WebSocket subprotocol xmpp (RFC 7395 section 3.1).\n";
        return (StatusCode::BAD_REQUEST, text).into_response();
    }
    let Some(Owned { mut permit, tls }) = socket.take() else {
        return not_a_websocket();
    };
    // Behind a proxy, the limits are those of the client.
    if client.is_forwarded() && permit.set_client(client.address.ip()).is_err() {
        let text = "There are too many connections from your address.\n";
        // The connection has no permit any more.
        return (StatusCode::TOO_MANY_REQUESTS, [(CONNECTION, "close")], text).into_response();
    }
    let peer = Peer {
        address: client.address,
        encryption: match tls {
            Some(mut tls) => {
                // Web pages know nothing of the channel. COMPAT(stanza, 12.22): it takes a mechanism with channel
                // binding if there is one, and fails.
                tls.bindings = ChannelBindings::default();
                Encryption::Tls(Box::new(tls))
            }
            None if client.is_encrypted => Encryption::Proxy,
            None => Encryption::None,
        },
        page_origin: origins::same_origin(&headers),
    };
    let message_bytes = message_bytes(&pages.clients.settings().limits);
    let serve = move |websocket: WebSocket| async move {
        let transport = WebSocketTransport::new(websocket, Arc::clone(&socket.meter));
        let connection = MessageConnection::new(transport, Limits::before_authentication());
        let permit = Some(Arc::new(permit));
        pages.clients.serve_connection(Box::new(connection), peer, permit);
    };
    upgrade
        .max_message_size(message_bytes)
        .max_frame_size(message_bytes)
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .on_upgrade(serve)
}

/// RFC 6455 §4.2.2.
fn not_a_websocket() -> Response {
    let headers = [(UPGRADE, "websocket"), (SEC_WEBSOCKET_VERSION, "13")];
    let text = "This address is for chat programs (XMPP over WebSocket).\n";
    (StatusCode::UPGRADE_REQUIRED, headers, text).into_response()
}
