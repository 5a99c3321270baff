//! Bind 2 (XEP-0386): binds a resource and enables features as part of the SASL2 exchange.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use protocol::{Element, Jid, ns};
use sha2::{Digest, Sha256};
use stream::{ConnectionError, random_id};

use super::Negotiation;
use crate::{bound_stream::BoundStream, stream_management::StreamManagement};

/// Maximum length of a client tag that is included in the resource.
const MAX_TAG_BYTES: usize = 64;
/// Number of hash bytes used to make a client's resource unique.
const SUFFIX_BYTES: usize = 9;
/// Client IDs of at least this length are assumed to be random. XEP-0388 calls for a UUID.
const MIN_RANDOM_ID_BYTES: usize = 32;

impl Negotiation {
    /// Binds a resource derived from the client's tag and ID, and enables the requested features.
    ///
    /// Returns `<bound/>` together with the stream, or `<failed/>`.
    pub(super) async fn bind2(
        &mut self,
        request: &Element,
        client_id: Option<&str>,
    ) -> Result<(Element, Option<BoundStream>), ConnectionError> {
        let tag = request.find("tag", ns::BIND2).map_or_default(Element::own_text);
        let session = match self
            .bind_resource(Some(&derive_resource(&tag, client_id)), true)
            .await?
        {
            Ok(session) => session,
            Err(error) => {
                self.note_bind_error(&error);
                return Ok((Element::new("failed", ns::BIND2).child(error.to_element()), None));
            }
        };
        if client_id.is_none_or(|id| id.len() >= MIN_RANDOM_ID_BYTES) {
            session.set_flag(router::UNGUESSABLE_RESOURCE_FLAG);
        }
        let mut bound = BoundStream::new(&self.server, session);
        let mut reply = Element::new("bound", ns::BIND2);
        if let Some(enable) = request.find("enable", ns::STREAM_MANAGEMENT) {
            let (stream_management, enabled) = StreamManagement::enable(&self.server, &bound.session, enable);
            bound.stream_management = Some(stream_management);
            reply = reply.child(enabled);
        }
        if let Some(inactive) = request.find("inactive", ns::CLIENT_STATE) {
            bound.client_state.handle_indication(inactive);
        }
        let cx = self.server.router.context();
        for feature in cx.features().iter() {
            reply = reply.children_from(feature.on_bind2(&cx, &bound.session, request).await);
        }
        Ok((reply, Some(bound)))
    }
}

/// Derives a resource from the client's tag and ID, omitting the tag if it is unusable.
///
/// The result is stable for a given ID, so a new stream replaces the old one, but it does not reveal the ID.
fn derive_resource(tag: &str, client_id: Option<&str>) -> String {
    let suffix = match client_id {
        Some(client_id) => URL_SAFE_NO_PAD.encode(&Sha256::digest(client_id.as_bytes())[..SUFFIX_BYTES]),
        None => random_id(),
    };
    if tag.is_empty() || tag.len() > MAX_TAG_BYTES {
        return suffix;
    }
    let resource = format!("{tag}~{suffix}");
    if is_valid_resource(&resource) { resource } else { suffix }
}

/// Returns whether `text` is a valid resourcepart (RFC 7622 §3.4).
fn is_valid_resource(text: &str) -> bool {
    Jid::from_parts(None, "localhost", Some(text)).is_ok()
}
