//! Helpers for inspecting the stanza errors that test clients receive.

use protocol::{Condition, Kind, StanzaError};

use crate::test_router::Client;

/// Returns the error condition of the client's next stanza.
///
/// # Panics
/// If there is no unread stanza, or the next one is not an error.
#[track_caller]
pub fn next_error_condition(client: &mut Client) -> Condition {
    let Some(stanza) = client.next_stanza() else {
        panic!("{} received nothing", client.session.jid);
    };
    let error = StanzaError::from_stanza(&stanza);
    error
        .unwrap_or_else(|| panic!("expected an error stanza, got {}", stanza.to_xml()))
        .condition
}

/// Sends a stanza and returns the resulting error condition.
///
/// # Panics
/// If there is no unread stanza, or the next one is not an error.
pub async fn send_expecting_error(client: &mut Client, xml: &str) -> Condition {
    client.sends(xml).await;
    next_error_condition(client)
}

/// Sends an IQ request and returns the response's error condition, or `None` on success.
///
/// # Panics
/// If there is no response.
pub async fn response_error(client: &mut Client, request: &str) -> Option<Condition> {
    client.skips();
    client.sends(request).await;
    let mut received = std::iter::from_fn(|| client.next_stanza());
    let response = received.find(|stanza| matches!(stanza.kind, Kind::Iq(_)));
    StanzaError::from_stanza(&response.expect("no response to the request")).map(|error| error.condition)
}
