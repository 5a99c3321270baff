//! Requests of the server's administrators to rooms. They work on every node.
//!
//! An administrator acts as the service itself, which has the rights of an owner in every room. So most requests are
//! those of XEP-0045. The others are in a private namespace, and no client can send them.

use std::time::Duration;

use protocol::{Child, Condition, Element, IqType, Jid, Stanza, StanzaError, xep::data_forms::Form};
use router::{Context, RequestError};
use storage::LogId;

use crate::{
    Rooms,
    request::{IqRequest, bad_request},
};

/// Namespace of the requests that only the service sends.
pub(crate) const ADMINISTRATION: &str = "urn:hearth:rooms";
/// Timeout for the answer of a room.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether this address is the service of a room.
pub(crate) fn is_service(address: &Jid, room: &Jid) -> bool {
    address.as_str() == room.domain()
}

impl Rooms {
    /// Sends a room the payload of an IQ with the rights of an owner, and returns the payload of the answer. So
    /// administrators of the server can do what a client of an owner can: configure and destroy the room
    /// (`muc#owner`), change its lists (`muc#admin`), and retract messages (XEP-0425).
    ///
    /// # Errors
    /// The error of the room, or no answer in time.
    pub async fn administer(
        &self,
        cx: &Context,
        room: &Jid,
        kind: IqType,
        payload: &Element,
    ) -> Result<Option<Element>, RequestError> {
        let request = Stanza::iq(kind).from(room.to_domain()).to(room.clone()).child(payload);
        let answer = cx.request(request, REQUEST_TIMEOUT).await?;
        Ok(answer.children.first().map(Child::to_element))
    }

    /// Creates a room with its first owner, and configures it. It is open at once, and stays although nobody is in it.
    ///
    /// # Errors
    /// `conflict` if the room exists, `not-acceptable` if the form has an invalid value, or no answer in time.
    pub async fn create(&self, cx: &Context, room: &Jid, owner: &Jid, form: &Form) -> Result<(), RequestError> {
        let create = Element::new("create", ADMINISTRATION)
            .attr("owner", owner.bare_str())
            .child(form.to_element());
        self.administer(cx, room, IqType::Set, &create).await.map(|_| ())
    }

    /// Removes the messages before this one from the memory of a room, after they were deleted from the database.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub async fn forget_messages(&self, cx: &Context, room: &Jid, before: LogId) -> Result<(), RequestError> {
        let forget = Element::new("forget-messages", ADMINISTRATION).attr("before", before.to_string());
        self.administer(cx, room, IqType::Set, &forget).await.map(|_| ())
    }

    /// Changes the subject of a room, in the name of the room itself.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub async fn set_subject(&self, cx: &Context, room: &Jid, subject: &str) -> Result<(), RequestError> {
        let subject = Element::new("subject", ADMINISTRATION).text(subject);
        self.administer(cx, room, IqType::Set, &subject).await.map(|_| ())
    }

    /// Has a room read itself from the database again, after an import. Its occupants stay.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub async fn reload(&self, cx: &Context, room: &Jid) -> Result<(), RequestError> {
        let reload = Element::new("reload", ADMINISTRATION);
        self.administer(cx, room, IqType::Set, &reload).await.map(|_| ())
    }
}

/// Parses a request in the private namespace.
pub(crate) fn parse(payload: &Element) -> Result<IqRequest, StanzaError> {
    let malformed = || bad_request("the request of the server is malformed");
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
            Ok(IqRequest::ForgetMessages(before.ok_or_else(malformed)?))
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
        _ => Err(Condition::ServiceUnavailable.into()),
    }
}
