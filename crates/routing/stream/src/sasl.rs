//! The challenge-response step of SASL (RFC 6120 §6.4) and SASL2 (XEP-0388 §2.5), which differs only in namespace.

use protocol::{
    Element,
    sasl::{Failure, FailureCondition, payload},
    stream::Frame,
};

use crate::{Connection, ConnectionError};

/// Sends a challenge in namespace `ns` and returns the peer's response, or the SASL failure to send if the peer aborts
/// or the response is malformed.
///
/// # Errors
///
/// Fails if the connection is lost or the peer sends an element that is not part of the exchange.
pub async fn challenge(
    connection: &mut dyn Connection,
    ns: &str,
    data: &[u8],
) -> Result<Result<Vec<u8>, Failure>, ConnectionError> {
    connection.write_element(&Element::new("challenge", ns).text(payload::encode(data)));
    match connection.next_frame().await? {
        Frame::Element(element) if element.is("response", ns) => {
            Ok(payload::decode(&element.own_text()).map(Option::unwrap_or_default))
        }
        Frame::Element(element) if element.is("abort", ns) => {
            Ok(Err(Failure::new(FailureCondition::Aborted, "authentication aborted")))
        }
        _ => Err(ConnectionError::policy_violation(
            "an authentication exchange is in progress",
        )),
    }
}
