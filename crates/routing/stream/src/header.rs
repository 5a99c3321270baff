//! Stream header validation and responses, common to all stream types (RFC 6120 §4.7).

use protocol::{Jid, StreamCondition, StreamError, stream::StreamHeader};

use crate::random_id;

/// Checks the version in a peer's header. Later versions are accepted and negotiated down to 1.0 (RFC 6120 §4.7.5).
///
/// # Errors
///
/// Returns `unsupported-version` if the version is missing, invalid or below 1.0.
pub fn check_version(header: &StreamHeader) -> Result<(), StreamError> {
    let parts = header.version.as_deref().and_then(|version| version.split_once('.'));
    let major = parts.and_then(|(major, minor)| minor.parse::<u16>().ok().and(major.parse::<u16>().ok()));
    if major.is_some_and(|major| major >= 1) {
        return Ok(());
    }
    let text = "this server requires XMPP 1.0";
    Err(StreamError::with_text(StreamCondition::UnsupportedVersion, text))
}

/// Returns the local domain requested in a peer's header.
///
/// # Errors
///
/// Returns `improper-addressing` if `to` is missing, or `host-unknown` if it is not a domain served here.
pub fn requested_host(header: &StreamHeader, is_served: impl FnOnce(&str) -> bool) -> Result<Jid, StreamError> {
    let Some(to) = &header.to else {
        let text = "the stream header must have a `to` attribute";
        return Err(StreamError::with_text(StreamCondition::ImproperAddressing, text));
    };
    to.parse::<Jid>()
        .ok()
        .filter(|host| host.local().is_none() && host.is_bare() && is_served(host.domain()))
        .ok_or_else(|| StreamError::with_text(StreamCondition::HostUnknown, "this domain is not hosted here"))
}

/// Builds the response header, with a fresh stream ID.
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
