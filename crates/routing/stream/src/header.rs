//! Stream headers (RFC 6120 §4.7): checks that all streams share, and the answer.

use protocol::{Jid, StreamCondition, StreamError, stream::StreamHeader};

use crate::random_id;

/// Checks the version of a peer's header. A version above 1.0 is answered as 1.0 (RFC 6120 §4.7.5).
///
/// # Errors
/// `unsupported-version` if it is missing, invalid or below 1.0.
pub fn check_version(header: &StreamHeader) -> Result<(), StreamError> {
    let parts = header.version.as_deref().and_then(|version| version.split_once('.'));
    let major = parts.and_then(|(major, minor)| minor.parse::<u16>().ok().and(major.parse::<u16>().ok()));
    if major.is_some_and(|major| major >= 1) {
        return Ok(());
    }
    let text = "this server speaks XMPP 1.0";
    Err(StreamError::with_text(StreamCondition::UnsupportedVersion, text))
}

/// Returns the domain that a peer's header requests, if this server has it.
///
/// # Errors
/// `improper-addressing` without a `to`, otherwise `host-unknown`.
pub fn requested_host(header: &StreamHeader, is_served: impl FnOnce(&str) -> bool) -> Result<Jid, StreamError> {
    let Some(to) = &header.to else {
        let text = "say in `to` which host you want";
        return Err(StreamError::with_text(StreamCondition::ImproperAddressing, text));
    };
    to.parse::<Jid>()
        .ok()
        .filter(|host| host.local().is_none() && host.is_bare() && is_served(host.domain()))
        .ok_or_else(|| StreamError::with_text(StreamCondition::HostUnknown, "this server has no such host"))
}

/// Returns the header that answers a peer's, with a new stream id.
#[must_use]
pub fn response(from: String, to: Option<&Jid>) -> StreamHeader {
    StreamHeader {
        from: Some(from),
        to: to.map(|to| to.as_str().to_owned()),
        id: Some(random_id()),
        version: Some("1.0".to_owned()),
        lang: Some("en".to_owned()),
    }
}
