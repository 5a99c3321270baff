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
use c2s::{ClientTransport, Encryption, LoginFailure, Peer};
use protocol::stream::Limits;
use stream::{MessageConnection, max_message_bytes};
use transport::ChannelBindings;

use super::{
    ClientHttpState,
    listener::{HttpClient, Socket, UpgradeParts},
    origins,
    websocket_transport::WebSocketTransport,
};

/// The WebSocket subprotocol name (RFC 7395 §3.1).
const SUBPROTOCOL: &str = "xmpp";
/// Size of each WebSocket's read and write buffers, which stay allocated while it is idle.
const BUFFER_BYTES: usize = 4096;

/// Upgrades the request to a WebSocket and hands it to the c2s server, which treats it like any other stream.
pub(super) async fn connect(
    State(state): State<ClientHttpState>,
    Extension(client): Extension<HttpClient>,
    Extension(socket): Extension<Arc<Socket>>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Response {
    let attempt = state
        .clients
        .begin_connection(ClientTransport::WebSocket, client.address.ip());
    let Ok(upgrade) = upgrade else {
        attempt.fail_with(LoginFailure::BadHttpRequest, "not a WebSocket handshake");
        return upgrade_required();
    };
    if !state.is_origin_allowed(&headers) {
        origins::note_forbidden(&attempt, &headers);
        return origins::forbidden();
    }
    let upgrade = upgrade.protocols([SUBPROTOCOL]);
    if upgrade.selected_protocol().is_none() {
        attempt.fail_with(LoginFailure::BadHttpRequest, "the xmpp subprotocol is missing");
        let text = "The xmpp WebSocket subprotocol is required (RFC 7395 section 3.1).\n";
        return (StatusCode::BAD_REQUEST, text).into_response();
    }

    let Some(UpgradeParts { mut permit, tls }) = socket.take_upgrade_parts() else {
        attempt.fail_with(
            LoginFailure::BadHttpRequest,
            "second WebSocket handshake on one connection",
        );
        return upgrade_required();
    };
    // Behind a proxy, charge the connection to the client's IP address.
    if client.is_forwarded()
        && let Err(rejection) = permit.set_client(client.address.ip())
    {
        attempt.fail_limit(rejection);
        let text = "Too many connections from your IP address.\n";
        // Close the connection, since it no longer holds a permit.
        return (StatusCode::TOO_MANY_REQUESTS, [(CONNECTION, "close")], text).into_response();
    }

    let peer = Peer {
        address: client.address,
        transport: ClientTransport::WebSocket,
        encryption: match tls {
            _ if !client.is_encrypted => Encryption::None,
            Some(mut tls) => {
                // Browser scripts have no access to channel binding data.
                // COMPAT(stanza, 12.22): stanza.js selects a channel binding mechanism whenever one is offered, and
                // then fails to log in.
                tls.bindings = ChannelBindings::default();
                Encryption::Tls(Box::new(tls))
            }
            None => Encryption::Proxy,
        },
        page_origin: origins::same_origin(&headers),
    };
    let message_bytes = max_message_bytes(&state.clients.settings().limits);
    // This applies if the client disconnects before the upgrade completes.
    attempt.fail(LoginFailure::NoData);
    let serve = move |websocket: WebSocket| async move {
        attempt.dismiss();
        let transport = WebSocketTransport::new(websocket, Arc::clone(&socket.meter));
        let connection = MessageConnection::new(transport, Limits::before_authentication());
        let permit = Some(Arc::new(permit));
        state.clients.serve_connection(Box::new(connection), peer, permit);
    };
    upgrade
        .max_message_size(message_bytes)
        .max_frame_size(message_bytes)
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .on_upgrade(serve)
}

/// Builds the response to a request that is not a valid WebSocket handshake (RFC 6455 §4.2.2).
fn upgrade_required() -> Response {
    let headers = [(UPGRADE, "websocket"), (SEC_WEBSOCKET_VERSION, "13")];
    let text = "This endpoint is for XMPP clients (WebSocket).\n";
    (StatusCode::UPGRADE_REQUIRED, headers, text).into_response()
}
