//! Challenges and responses of SASL (RFC 6120 §6.4) and SASL2 (XEP-0388 §2.5), which differ in their namespace only.

use protocol::{
    Element,
    sasl::{Failure, FailureCondition, payload},
    stream::Frame,
};

use crate::{Connection, ConnectionError};

/// Sends a challenge and returns the peer's response, or the failure to send if there is none. `ns` is the namespace of
/// SASL or SASL2.
///
/// # Errors
/// The end of the connection, or an element that does not belong to the exchange.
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
            Ok(Err(Failure::new(FailureCondition::Aborted, "you aborted the exchange")))
        }
        _ => Err(ConnectionError::policy_violation(
            "an authentication exchange is in progress",
        )),
    }
}
