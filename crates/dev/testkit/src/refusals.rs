//! Errors that clients of a test receive.

use protocol::{Condition, Kind, StanzaError};

use crate::test_router::Client;

/// Condition of the error that the client receives next.
///
/// # Panics
/// If the next stanza is no error, or there is none.
#[track_caller]
pub fn refusal(client: &mut Client) -> Condition {
    let Some(stanza) = client.next_stanza() else {
        panic!("{} received nothing", client.session.jid);
    };
    let error = StanzaError::of(&stanza);
    error
        .unwrap_or_else(|| panic!("this is no error: {}", stanza.to_xml()))
        .condition
}

/// Sends a stanza and returns the condition of the error.
///
/// # Panics
/// If the next stanza is no error, or there is none.
pub async fn refused(client: &mut Client, xml: &str) -> Condition {
    client.sends(xml).await;
    refusal(client)
}

/// Sends a request, and returns the condition of the error; `None` if it was granted.
///
/// # Panics
/// If there is no response.
pub async fn response_error(client: &mut Client, request: &str) -> Option<Condition> {
    client.skips();
    client.sends(request).await;
    let mut received = std::iter::from_fn(|| client.next_stanza());
    let response = received.find(|stanza| matches!(stanza.kind, Kind::Iq(_)));
    StanzaError::of(&response.expect("every request has a response")).map(|error| error.condition)
}
