//! XEP-0220: Server Dialback, with key generation per XEP-0185.
//!
//! The originating server claims a domain by sending a key. The receiving server accepts the claim only after that
//! domain's authoritative server has confirmed the key.

use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::{Element, Jid, StanzaError, ns, stream::writer};

/// The normalized `from` and `to` domains of a dialback element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Domains {
    /// The sender's domain.
    pub from: String,
    /// The recipient's domain.
    pub to: String,
}

/// A dialback request or response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Dialback {
    /// `<db:result/>` with a key: the sender claims its domain (§2.1.1).
    Claim {
        /// From the claimed domain to the receiving server.
        domains: Domains,
        /// The dialback key that backs the claim.
        key: String,
    },
    /// `<db:result/>` with a type: the response to a claim (§2.1.2).
    ClaimResponse {
        /// From the receiving server to the claimed domain.
        domains: Domains,
        /// Whether the claim was accepted.
        outcome: Outcome,
    },
    /// `<db:verify/>` with a key: the receiving server asks the authoritative server to verify a claim (§2.2.1).
    Verify {
        /// From the receiving server to the claimed domain.
        domains: Domains,
        /// ID of the stream on which the claim was made.
        id: String,
        /// The key to verify.
        key: String,
    },
    /// `<db:verify/>` with a type: the response to a verification request (§2.2.2).
    VerifyResponse {
        /// From the claimed domain to the receiving server.
        domains: Domains,
        /// ID of the stream on which the claim was made.
        id: String,
        /// Whether the key is valid.
        outcome: Outcome,
    },
}

/// The result of verifying a dialback key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The key is valid.
    Valid,
    /// The key is not valid.
    Invalid,
    /// The key could not be verified (§2.4).
    Error(StanzaError),
}

/// Generates the key that authenticates the `originating` domain to the `receiving` domain on one stream (XEP-0185 §3).
#[must_use]
pub fn key(secret: &[u8], receiving: &str, originating: &str, stream_id: &str) -> String {
    let secret = HEXLOWER.encode(&Sha256::digest(secret));
    let mut mac = <Hmac<Sha256> as KeyInit>::new_from_slice(secret.as_bytes()).expect("HMAC takes keys of any length");
    mac.update(format!("{receiving} {originating} {stream_id}").as_bytes());
    HEXLOWER.encode(&mac.finalize().into_bytes())
}

/// Returns whether `claimed` is the correct key for these parameters. The comparison is constant-time.
#[must_use]
pub fn verify_key(claimed: &str, secret: &[u8], receiving: &str, originating: &str, stream_id: &str) -> bool {
    let expected = key(secret, receiving, originating, stream_id);
    expected.as_bytes().ct_eq(claimed.as_bytes()).into()
}

impl Domains {
    /// Swaps `from` and `to`, for a response.
    #[must_use]
    pub fn reversed(self) -> Self {
        Self {
            from: self.to,
            to: self.from,
        }
    }

    fn parse(element: &Element) -> Option<Self> {
        let domain = |name| {
            let jid = element.get(name)?.parse::<Jid>().ok()?;
            (jid.local().is_none() && jid.is_bare()).then(|| jid.domain().to_owned())
        };
        Some(Self {
            from: domain("from")?,
            to: domain("to")?,
        })
    }
}

impl Outcome {
    fn parse(element: &Element) -> Self {
        match element.get("type") {
            Some("valid") => Self::Valid,
            Some("error") => Self::Error(StanzaError::parse(
                element
                    .find("error", ns::CLIENT)
                    .unwrap_or(&Element::new("error", ns::CLIENT)),
            )),
            _ => Self::Invalid,
        }
    }

    fn as_str(&self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Invalid => "invalid",
            Self::Error(_) => "error",
        }
    }
}

impl Dialback {
    /// Parses a dialback element. Returns `None` for any other element, or if a required attribute is missing or
    /// invalid.
    #[must_use]
    pub fn parse(element: &Element) -> Option<Self> {
        if element.ns != ns::DIALBACK {
            return None;
        }
        let domains = Domains::parse(element)?;
        let has_type = element.get("type").is_some();
        let id = || element.get("id").map(str::to_owned);
        Some(match (element.name.as_str(), has_type) {
            ("result", false) => Self::Claim {
                domains,
                key: element.own_text(),
            },
            ("result", true) => Self::ClaimResponse {
                domains,
                outcome: Outcome::parse(element),
            },
            ("verify", false) => Self::Verify {
                domains,
                id: id()?,
                key: element.own_text(),
            },
            ("verify", true) => Self::VerifyResponse {
                domains,
                id: id()?,
                outcome: Outcome::parse(element),
            },
            _ => return None,
        })
    }

    /// Serializes the element using the `db` prefix declared in the stream header, since some servers require that
    /// prefix.
    #[must_use]
    pub fn to_xml(&self) -> Vec<u8> {
        // `content` is `Err(key)` for a request and `Ok(outcome)` for a response.
        let (tag, domains, id, content) = match self {
            Self::Claim { domains, key } => ("db:result", domains, None, Err(key)),
            Self::ClaimResponse { domains, outcome } => ("db:result", domains, None, Ok(outcome)),
            Self::Verify { domains, id, key } => ("db:verify", domains, Some(id), Err(key)),
            Self::VerifyResponse { domains, id, outcome } => ("db:verify", domains, Some(id), Ok(outcome)),
        };

        let mut out = format!("<{tag}").into_bytes();
        writer::attribute(&mut out, "from", &domains.from);
        writer::attribute(&mut out, "to", &domains.to);
        if let Some(id) = id {
            writer::attribute(&mut out, "id", id);
        }
        if let Ok(outcome) = content {
            writer::attribute(&mut out, "type", outcome.as_str());
        }
        out.push(b'>');
        match content {
            Err(key) => writer::escape_text(&mut out, key),
            Ok(Outcome::Error(error)) => error.to_element().write(&mut out, ns::CLIENT),
            Ok(Outcome::Valid | Outcome::Invalid) => {}
        }
        out.extend_from_slice(format!("</{tag}>").as_bytes());
        out
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{
        Condition,
        stream::{Frame, Limits, StreamHeader, Tokenizer},
    };

    /// XEP-0185 §4.
    #[test]
    fn key_matches_xep_0185_example() {
        let secret = b"s3cr3tf0rd14lb4ck";
        let key = key(secret, "xmpp.example.com", "example.org", "D60000229F");
        assert_eq!(key, "37c69b1cf07a3f67c04a5ef5902fa5114f2c76fe4a2686482ba5b89323075643");
        assert!(verify_key(
            &key,
            secret,
            "xmpp.example.com",
            "example.org",
            "D60000229F"
        ));
        for (receiving, originating, id) in [
            ("xmpp.example.com", "example.org", "D60000229"),
            ("xmpp.example.com", "example.or", "gD60000229F"),
            ("example.org", "xmpp.example.com", "D60000229F"),
        ] {
            assert!(
                !verify_key(&key, secret, receiving, originating, id),
                "{originating} {id}"
            );
        }
        assert!(!verify_key("", secret, "xmpp.example.com", "example.org", "D60000229F"));
    }

    fn parse_on_stream(xml: &[u8]) -> Element {
        let mut tokenizer = Tokenizer::new(ns::SERVER, Limits::before_authentication());
        let mut bytes = Vec::new();
        writer::stream_open(&mut bytes, &StreamHeader::default(), ns::SERVER);
        bytes.extend_from_slice(xml);
        let mut input = &bytes[..];
        assert!(matches!(tokenizer.next(&mut input), Ok(Some(Frame::Open(_)))));
        match tokenizer.next(&mut input) {
            Ok(Some(Frame::Element(element))) => element,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn elements_round_trip_through_stream() {
        let domains = Domains {
            from: "a.example".to_owned(),
            to: "b.example".to_owned(),
        };
        let id = "1<2".to_owned();
        let key = "a'b".to_owned();
        let error = Outcome::Error(Condition::ItemNotFound.into());
        for dialback in [
            Dialback::Claim {
                domains: domains.clone(),
                key: key.clone(),
            },
            Dialback::ClaimResponse {
                domains: domains.clone(),
                outcome: error.clone(),
            },
            Dialback::Verify {
                domains: domains.clone(),
                id: id.clone(),
                key,
            },
            Dialback::VerifyResponse {
                domains,
                id,
                outcome: Outcome::Valid,
            },
        ] {
            assert_eq!(Dialback::parse(&parse_on_stream(&dialback.to_xml())), Some(dialback));
        }
    }

    #[test]
    fn accepts_any_prefix_but_only_domain_jids() {
        for (xml, is_valid) in [
            (
                "<result xmlns='jabber:server:dialback' from='a.example' to='b.example'>k</result>",
                true,
            ),
            (
                "<x:result xmlns:x='jabber:server:dialback' from='A.example' to='b.example'>k</x:result>",
                true,
            ),
            ("<db:result from='a.example'>k</db:result>", false),
            ("<db:result from='romeo@a.example' to='b.example'>k</db:result>", false),
            ("<db:result from='a.example/x' to='b.example'>k</db:result>", false),
            ("<db:verify from='a.example' to='b.example'>k</db:verify>", false),
            ("<db:other from='a.example' to='b.example'>k</db:other>", false),
            (
                "<result xmlns='urn:x' from='a.example' to='b.example'>k</result>",
                false,
            ),
        ] {
            let dialback = Dialback::parse(&parse_on_stream(xml.as_bytes()));
            assert_eq!(dialback.is_some(), is_valid, "{xml}");
            if let Some(Dialback::Claim { domains, key }) = dialback {
                assert_eq!((domains.from.as_str(), key.as_str()), ("a.example", "k"));
            }
        }
    }
}
