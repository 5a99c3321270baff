//! Behavior for the hosts in `compat.openfire_hosts`, which tolerate what Openfire tolerates.
//!
//! None of these quirks lets a client act as someone else. The parser's share is
//! [`Limits::repairs_stanzas`](protocol::stream::Limits::repairs_stanzas).

use protocol::{Child, Jid, Stanza, StanzaError, StreamError, ns, stream::StreamHeader};
use stream::{Connection, header};

use crate::Server;

impl Server {
    /// Returns the virtual host that serves a client with this stream header.
    ///
    /// # Errors
    /// Fails if the header names no virtual host, and no host has Openfire compatibility enabled.
    pub fn requested_host(&self, header: &StreamHeader) -> Result<Jid, StreamError> {
        self.requested_host_or(header, || self.router.hosts().openfire_fallback())
    }

    /// Like [`Self::requested_host`], but with the given `fallback` for an unknown name.
    ///
    /// COMPAT(Openfire, 5.1): it ignores `to`, so apps are often configured with an IP address or a machine name.
    pub(crate) fn requested_host_or(
        &self,
        header: &StreamHeader,
        fallback: impl FnOnce() -> Option<Jid>,
    ) -> Result<Jid, StreamError> {
        header::requested_host(header, |domain| self.serves(domain)).or_else(|error| {
            // The users of a disabled host must not be logged in to, or locked out of, their namesakes' accounts.
            let to = header.to.as_deref().and_then(|to| to.parse::<Jid>().ok());
            if to.is_some_and(|to| self.authenticator.is_host_disabled(to.domain())) {
                return Err(error);
            }
            fallback().ok_or(error)
        })
    }

    pub(crate) fn is_openfire_compatible(&self, host: &Jid) -> bool {
        self.router.hosts().is_openfire_compatible(host.domain())
    }

    /// Writes a stanza to a client of `host`.
    ///
    /// COMPAT(Smack, 3.2): apps tell errors apart by their numeric code (XEP-0086). RFC 6120 has dropped that attribute
    /// from its schema, so other hosts do not send it.
    pub(crate) fn write_stanza(&self, connection: &mut dyn Connection, host: &Jid, stanza: &Stanza) {
        if stanza.kind.is_error() && self.is_openfire_compatible(host) {
            connection.write_stanza(&with_legacy_code(stanza.clone()));
        } else {
            connection.write_stanza(stanza);
        }
    }
}

fn with_legacy_code(mut stanza: Stanza) -> Stanza {
    let error = stanza.children.iter_mut().find(|child| child.is("error", ns::CLIENT));
    if let Some(error) = error
        && error.attr("code").is_none()
    {
        let element = error.to_element();
        let code = StanzaError::parse(&element).condition.legacy_code();
        *error = Child::from_element(&element.attr("code", code.to_string()));
    }
    stanza
}

/// Repairs a PLAIN message that lacks its leading NUL or has extra ones (RFC 4616 §2).
///
/// COMPAT(Openfire, 5.1): it skips empty fields, so hand-written clients got away with both.
pub(crate) fn repair_plain(message: Vec<u8>) -> Vec<u8> {
    let fields = message.split(|byte| *byte == 0).filter(|field| !field.is_empty());
    let mut fields: Vec<&[u8]> = fields.collect();
    if fields.len() == 2 {
        fields.insert(0, b"");
    }
    if fields.len() == 3 { fields.join(&0) } else { message }
}
