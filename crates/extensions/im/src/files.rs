//! XEP-0363: HTTP File Upload. The service at `upload.<host>` issues upload slots to the host's users.
//!
//! Quotas and file storage live in the `uploads` crate, and `http_server` receives the uploads themselves.

use std::sync::Arc;

use antispam::Antispam;
use protocol::{
    Condition, Element, IqType, Jid, Kind, StanzaError, ns,
    xep::{
        disco::{Identity, Info, Item, Items},
        http_upload,
    },
};
use router::{Context, RoutingState, Service, Session, async_trait};
use uploads::{Files, SlotError, SlotRequest};

/// Rate limit cost of a slot request, in bytes, to account for its database access.
const SLOT_COST: usize = 2048;
/// Display name shown in service discovery.
const NAME: &str = "HTTP File Upload";

/// The XMPP service that issues upload slots.
pub struct UploadService {
    files: Files,
}

impl UploadService {
    /// Prefix added to a host's domain to form the service's domain.
    pub const PREFIX: &'static str = "upload.";

    /// Creates the service. One instance serves all hosts.
    #[must_use]
    pub fn new(files: Files) -> Arc<Self> {
        Arc::new(Self { files })
    }

    async fn handle_iq(&self, cx: &Context, flow: &RoutingState<'_>) -> Result<Element, StanzaError> {
        let payload = flow.stanza.children.first().ok_or(Condition::BadRequest)?;
        let is_get = flow.stanza.kind == Kind::Iq(IqType::Get);
        match (payload.name(), payload.ns()) {
            ("query", ns::DISCO_INFO) if is_get => Ok(self.info()),
            ("query", ns::DISCO_ITEMS) if is_get => Ok(Items::default().to_element()),
            _ if is_get && http_upload::is_request(payload) => {
                self.issue_slot(cx, uploader(flow)?, &payload.to_element()).await
            }
            _ => Err(Condition::ServiceUnavailable.into()),
        }
    }

    fn info(&self) -> Element {
        let features = [ns::DISCO_INFO, ns::DISCO_ITEMS, ns::HTTP_UPLOAD, ns::LEGACY_HTTP_UPLOAD];
        let info = Info {
            node: None,
            identities: vec![Identity::new("store", "file", NAME)],
            features: features.map(str::to_owned).to_vec(),
            forms: vec![http_upload::limits_form(self.files.settings().effective_max_bytes())],
        };
        info.to_element()
    }

    async fn issue_slot(&self, cx: &Context, session: &Session, payload: &Element) -> Result<Element, StanzaError> {
        let request = http_upload::Request::parse(payload)?;
        session.add_cost(SLOT_COST);
        let slot_request = SlotRequest {
            account: session.account.id,
            domain: session.account.jid.domain(),
            is_encrypted: session.client.is_encrypted,
            page_origin: session.client.page_origin.as_deref(),
            name: &request.filename,
            bytes: request.size,
            media_type: &request.content_type,
        };
        let slot = match session.account.is_self_test {
            true => self.files.slot_for_self_test(slot_request).await,
            false => self.files.create_slot(slot_request).await,
        };
        let slot = slot.map_err(|error| to_stanza_error(cx, error))?;
        Antispam::from_router(cx.router())
            .new_accounts
            .charge_upload(&session.account, request.size)
            .await?;

        if payload.ns == ns::LEGACY_HTTP_UPLOAD {
            return Ok(http_upload::legacy_slot(&slot.put, &slot.get));
        }
        Ok(http_upload::slot(&slot.put, &slot.get))
    }
}

/// Returns the sender's session, or `forbidden` unless the sender is a registered user of the service's host.
fn uploader<'a>(flow: &RoutingState<'a>) -> Result<&'a Arc<Session>, StanzaError> {
    let service = flow.stanza.to.as_ref().map_or_default(Jid::domain);
    let host = service.strip_prefix(UploadService::PREFIX);
    let sender = flow.sender_session.filter(|session| {
        let account = &session.account;
        !account.is_guest() && Some(account.jid.domain()) == host
    });
    sender.ok_or_else(|| StanzaError::with_text(Condition::Forbidden, "only users of this server may upload files"))
}

fn to_stanza_error(cx: &Context, error: SlotError) -> StanzaError {
    let text = error.to_string();
    match error {
        SlotError::Storage(error) => cx.unavailable("creating an upload slot", &error),
        SlotError::TooLarge(max_bytes) => http_upload::too_large(text, max_bytes),
        SlotError::AccountQuotaExceeded(until) => http_upload::retry_later(text, until),
        SlotError::Empty | SlotError::TypeNotAllowed => StanzaError::with_text(Condition::NotAcceptable, text),
        SlotError::Disabled => StanzaError::with_text(Condition::NotAllowed, text),
        SlotError::StorageFull | SlotError::NoKey => {
            tracing::warn!(target: "files", "failed to issue upload slot: {text}");
            StanzaError::with_text(Condition::ResourceConstraint, text)
        }
    }
}

#[async_trait]
impl Service for UploadService {
    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        match flow.stanza.kind {
            Kind::Iq(IqType::Get | IqType::Set) => {}
            // Drop unsolicited IQ responses (RFC 6120 §8.2.3) and ignore presence.
            Kind::Iq(_) | Kind::Presence(_) => return Ok(()),
            Kind::Message(_) => return Err(Condition::ServiceUnavailable.into()),
        }
        let response = self.handle_iq(cx, flow).await?;
        cx.send(flow.stanza.result(Some(&response))).await;
        Ok(())
    }

    fn disco_item(&self, domain: &str, host: &str) -> Option<Item> {
        if domain.strip_prefix(Self::PREFIX) != Some(host) || !self.files.settings().is_enabled {
            return None;
        }
        Some(Item {
            jid: Jid::from_parts(None, domain, None).ok()?,
            node: None,
            name: Some(NAME.to_owned()),
        })
    }
}
