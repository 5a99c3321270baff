//! XEP-0065: SOCKS5 Bytestreams. Covers only the parts that a proxy needs.

use data_encoding::HEXLOWER;

use crate::{Condition, Element, Jid, StanzaError, ns, sasl::scram::Hash};

/// A request to a bytestream proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProxyRequest {
    /// Queries the proxy's hostname and port.
    Address,
    /// Starts relaying between the requester's and the target's connections.
    Activate {
        /// The stream ID (`sid`).
        stream_id: String,
        /// The target's full JID, exactly as the requester sent it.
        target: String,
    },
}

impl ProxyRequest {
    /// Parses the payload of an IQ request.
    ///
    /// # Errors
    /// Returns `bad-request` if an activation lacks `sid` or `<activate/>`.
    pub fn parse(query: &Element, is_set: bool) -> Result<Self, StanzaError> {
        if !is_set {
            return Ok(Self::Address);
        }
        match (query.get("sid"), query.find("activate", ns::BYTESTREAMS)) {
            (Some(stream), Some(target)) => Ok(Self::Activate {
                stream_id: stream.to_owned(),
                target: target.own_text(),
            }),
            _ => Err(Condition::BadRequest.into()),
        }
    }
}

/// Builds the response that advertises the proxy's hostname and port.
#[must_use]
pub fn proxy_address(proxy: &Jid, host: &str, port: u16) -> Element {
    let address = Element::new("streamhost", ns::BYTESTREAMS)
        .attr("jid", proxy.as_str())
        .attr("host", host)
        .attr("port", port.to_string());
    Element::new("query", ns::BYTESTREAMS).child(address)
}

/// Computes the SOCKS5 destination that both clients connect to: a hash of the stream ID and their JIDs.
#[must_use]
pub fn destination(stream_id: &str, requester: &str, target: &str) -> String {
    HEXLOWER.encode(&Hash::Sha1.digest(format!("{stream_id}{requester}{target}").as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn activation(sid: Option<&str>) -> Element {
        let activate = Element::new("activate", ns::BYTESTREAMS).text("juliet@capulet.lit/balcony");
        Element::new("query", ns::BYTESTREAMS)
            .maybe_attr("sid", sid)
            .child(activate)
    }

    #[test]
    fn activation_requires_sid_and_target() {
        let expected = ProxyRequest::Activate {
            stream_id: "s1".to_owned(),
            target: "juliet@capulet.lit/balcony".to_owned(),
        };
        assert_eq!(ProxyRequest::parse(&activation(Some("s1")), true), Ok(expected));
        assert!(ProxyRequest::parse(&activation(None), true).is_err());
        let query = Element::new("query", ns::BYTESTREAMS);
        assert_eq!(ProxyRequest::parse(&query, false), Ok(ProxyRequest::Address));
        assert!(ProxyRequest::parse(&query, true).is_err());
    }

    #[test]
    fn destination_is_hex_encoded_sha1() {
        // printf abc | sha1sum
        assert_eq!(destination("a", "b", "c"), "a9993e364706816aba3e25717850c26c9cd0d89d");
    }
}
