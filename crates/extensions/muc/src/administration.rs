//! Room operations for server administrators, available on any node.
//!
//! Requests are sent from the MUC service's own JID, which has owner privileges in every room, so most operations are
//! ordinary XEP-0045 requests. The rest use a private namespace that is not accepted from clients.

use std::time::Duration;

use protocol::{
    Child, Condition, Element, IqType, Jid, Stanza, StanzaError,
    xep::{
        data_forms::Form,
        muc::{Affiliation, Item},
    },
};
use router::{Context, RequestError};
use storage::LogId;

use crate::{
    Rooms,
    request::{IqRequest, MAX_CHANGES, bad_request, costly_changes},
};

/// Namespace for requests that only the MUC service may send.
pub(crate) const ADMIN_NS: &str = "urn:hearth:rooms";
/// Time to wait for a room's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether the JID is that of the MUC service hosting `room`.
pub(crate) fn is_service(jid: &Jid, room: &Jid) -> bool {
    jid.as_str() == room.domain()
}

impl Rooms {
    /// Sends an IQ to a room with owner privileges and returns the response payload.
    ///
    /// This lets server administrators do anything a room owner can: configure or destroy the room (`muc#owner`),
    /// change affiliations and roles (`muc#admin`), and retract messages (XEP-0425).
    ///
    /// # Errors
    /// Fails if the room rejects the request or does not respond in time.
    pub async fn send_admin_request(
        &self,
        cx: &Context,
        room: &Jid,
        kind: IqType,
        payload: &Element,
    ) -> Result<Option<Element>, RequestError> {
        let request = Stanza::iq(kind).from(room.to_domain()).to(room.clone()).child(payload);
        let response = cx.request(request, REQUEST_TIMEOUT).await?;
        Ok(response.children.first().map(Child::to_element))
    }

    /// Creates a persistent, unlocked room that belongs to `owner` and is configured by `form`.
    ///
    /// # Errors
    /// Returns `conflict` if the room exists and `not-acceptable` if the form has an invalid value. Also fails on
    /// timeout.
    pub async fn create(&self, cx: &Context, room: &Jid, owner: &Jid, form: &Form) -> Result<(), RequestError> {
        let create = Element::new("create", ADMIN_NS)
            .attr("owner", owner.bare_str())
            .child(form.to_element());
        self.send_admin_request(cx, room, IqType::Set, &create)
            .await
            .map(|_| ())
    }

    /// Evicts messages older than `before` from a room's history cache. Call this after deleting them from the
    /// database.
    ///
    /// # Errors
    /// Fails if the room does not respond in time.
    pub async fn evict_messages(&self, cx: &Context, room: &Jid, before: LogId) -> Result<(), RequestError> {
        let payload = Element::new("forget-messages", ADMIN_NS).attr("before", before.to_string());
        self.send_admin_request(cx, room, IqType::Set, &payload)
            .await
            .map(|_| ())
    }

    /// Sets a room's subject. The change is attributed to the room itself.
    ///
    /// # Errors
    /// Fails if the room does not respond in time.
    pub async fn set_subject(&self, cx: &Context, room: &Jid, subject: &str) -> Result<(), RequestError> {
        let subject = Element::new("subject", ADMIN_NS).text(subject);
        self.send_admin_request(cx, room, IqType::Set, &subject)
            .await
            .map(|_| ())
    }

    /// Reloads a room from the database after an import, keeping its occupants.
    ///
    /// # Errors
    /// Fails if the room does not respond in time.
    pub async fn reload(&self, cx: &Context, room: &Jid) -> Result<(), RequestError> {
        let reload = Element::new("reload", ADMIN_NS);
        self.send_admin_request(cx, room, IqType::Set, &reload)
            .await
            .map(|_| ())
    }
}

/// Parses a request in the private namespace.
pub(crate) fn parse(payload: &Element) -> Result<IqRequest, StanzaError> {
    let malformed = || bad_request("malformed administration request");
    match payload.name.as_str() {
        "create" => {
            let owner = payload.get("owner").and_then(|owner| owner.parse().ok());
            Ok(IqRequest::Create {
                owner: owner.ok_or_else(malformed)?,
                form: Form::find_in(payload).ok_or_else(malformed)?,
            })
        }
        "forget-messages" => {
            let before = payload.get("before").and_then(|id| id.parse().ok());
            Ok(IqRequest::EvictMessages(before.ok_or_else(malformed)?))
        }
        "subject" => Ok(IqRequest::SetSubject(payload.own_text())),
        "resolve" => {
            let sender = payload.get("sender").and_then(|sender| sender.parse().ok());
            Ok(IqRequest::Resolve {
                sender: sender.ok_or_else(malformed)?,
                nick: payload.get("nick").ok_or_else(malformed)?.to_owned(),
            })
        }
        "reload" => Ok(IqRequest::Reload),
        "affiliations" => {
            let items = parse_affiliations(payload).ok_or_else(malformed)?;
            if costly_changes(&items) > MAX_CHANGES {
                let text = "too many domains; split them across several requests";
                return Err(StanzaError::with_text(Condition::NotAcceptable, text));
            }
            Ok(IqRequest::ChangeLists(items))
        }
        _ => Err(Condition::ServiceUnavailable.into()),
    }
}

/// Parses the compact equivalent of a `muc#admin` request, which fits a whole member list into one stanza. Each child is
/// named after an affiliation, and contains space-separated JIDs.
fn parse_affiliations(payload: &Element) -> Option<Vec<Item>> {
    let mut items = Vec::new();
    for list in payload.elements() {
        let affiliation = Affiliation::parse(&list.name)?;
        for jid in list.own_text().split(' ') {
            items.push(Item {
                affiliation: Some(affiliation),
                jid: Some(jid.parse().ok()?),
                reason: payload.get("reason").map(str::to_owned),
                ..Item::default()
            });
        }
    }
    Some(items)
}
