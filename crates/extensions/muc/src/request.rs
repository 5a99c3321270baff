//! Parses stanzas addressed to a room into a typed [`Request`], which all later stages operate on.

use std::collections::BTreeSet;

use jiff::Timestamp;
use protocol::{
    Child, Condition, Element, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns,
    xep::{
        commands::Command,
        data_forms::{Form, FormKind},
        datetime, mam,
        muc::Item,
        retraction,
    },
};
use storage::LogId;

use crate::{
    administration::{self, ADMIN_NS, is_service},
    affiliation_versions::Subscription,
    message_log::is_subject_change,
    nickname::Nickname,
};

/// Maximum number of invitations per message. The room is blocked while it looks up each invitee.
const MAX_INVITATIONS: usize = 50;
/// Maximum number of [costly](costly_changes) role and affiliation changes per request.
pub(crate) const MAX_CHANGES: usize = 1000;
/// Maximum presence size. Every joining user receives the presence of all occupants.
const MAX_PRESENCE_BYTES: usize = 16 * 1024;
/// Maximum length of the reason for a change. Ban reasons are stored, and SQLite would use an extra 4 KB page for each
/// row over 1,000 bytes.
const MAX_REASON_BYTES: usize = 500;
/// Maximum length of the text in an invitation or decline, which the room sends from its own JID.
const MAX_INVITATION_BYTES: usize = 2000;
/// Namespace of the marker that [`mark_as_join`] adds. Forging it only unlocks a room that the sender is creating.
const LEGACY_JOIN_NS: &str = "urn:hearth:room:join";

/// A parsed stanza addressed to a room or one of its occupants.
#[derive(Debug)]
pub(crate) enum Request {
    /// A stanza that the room silently drops.
    Ignore,
    /// An error indicating that one of the room's stanzas could not be delivered to an occupant.
    Bounce,
    /// An error indicating that a message was rejected by its recipient's policy or quota. Holds the nickname of the
    /// message's author.
    Rejection(String),
    Presence(PresenceRequest),
    Message(MessageRequest),
    Iq(IqRequest),
}

/// The action requested by a presence stanza.
#[derive(Debug)]
pub(crate) enum PresenceRequest {
    /// Joins the room (XEP-0045 §7.2).
    Join(Join),
    /// Changes the nickname, availability, or both (§7.6, §7.7). Without a nickname, the current one is kept.
    Update(Option<Nickname>),
    /// Leaves the room (§7.14).
    Leave,
}

/// The parameters of a join presence.
#[derive(Debug)]
pub(crate) struct Join {
    pub(crate) nick: Nickname,
    pub(crate) password: Option<String>,
    pub(crate) history: HistoryLimits,
    pub(crate) subscription: Option<Subscription>,
    /// Whether the client omitted the `<x/>` element, which [`mark_as_join`] then added.
    pub(crate) is_legacy: bool,
}

/// Client-requested limits on the discussion history (§7.2.14).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct HistoryLimits {
    /// Maximum total size. The XEP specifies characters, but bytes are counted instead.
    pub(crate) bytes: Option<usize>,
    pub(crate) stanzas: Option<usize>,
    /// Maximum age.
    pub(crate) secs: Option<u32>,
    /// Earliest timestamp to include.
    pub(crate) since: Option<Timestamp>,
}

/// The action requested by a message stanza.
#[derive(Debug)]
pub(crate) enum MessageRequest {
    /// Sends a message to all occupants (§7.4).
    Groupchat,
    /// Sends a message to all occupants from an API client that has not joined, optionally under a chosen nickname.
    Post(Option<Nickname>),
    /// Retracts the sender's message with this ID and broadcasts the retraction (XEP-0424).
    Retract(String),
    /// Changes the room subject (§8.1).
    ChangeSubject,
    /// Sends a private message to the occupant with this nickname (§7.5).
    Private(String),
    /// Sends mediated invitations (§7.8.2).
    Invite(Vec<Invitation>),
    /// Declines an invitation (§7.8.2).
    Decline(Invitation),
    /// Requests voice, or decides on a voice or registration request (§7.13, §8.6, §9.9).
    SubmitForm(Form),
}

/// The contents of an `<invite/>` or `<decline/>` element.
#[derive(Debug, Clone)]
pub(crate) struct Invitation {
    pub(crate) to: Jid,
    pub(crate) reason: Option<String>,
    /// The `<continue/>` element, present if the room continues a one-to-one chat (§7.9).
    pub(crate) continuation: Option<Element>,
}

/// The action requested by an IQ stanza.
#[derive(Debug)]
pub(crate) enum IqRequest {
    /// A request to forward to the occupant with this nickname (§17.4).
    ToOccupant(String),
    /// A response to route back to the occupant with this nickname.
    ResponseToOccupant(String),
    Ping,
    /// A `disco#info` query, with its disco node if any.
    Info(Option<String>),
    /// A `disco#items` query, with its disco node if any.
    Items(Option<String>),
    /// Retrieves affiliation or role lists.
    ReadList(Vec<Item>),
    /// Changes affiliations or roles.
    ChangeLists(Vec<Item>),
    ReadConfiguration,
    Configure(Form),
    CancelConfiguration,
    Destroy(DestroyRequest),
    ReadRegistration,
    Register(Form),
    Unregister,
    ReadAvatar,
    SetAvatar(Element),
    /// Retracts another user's message (XEP-0425).
    Moderate {
        message: LogId,
        reason: Option<String>,
    },
    /// Executes an ad hoc command (XEP-0050).
    RunCommand(Command),
    /// Queries the room's archive (XEP-0313).
    QueryArchive,
    /// Creates the room on behalf of a server administrator.
    Create {
        owner: Jid,
        form: Form,
    },
    /// Evicts the messages before this ID, which a server administrator has deleted.
    EvictMessages(LogId),
    /// Sets the subject on behalf of a server administrator.
    SetSubject(String),
    /// Reloads the room after an import changed it in the database.
    Reload,
    /// Resolves the user who would receive a private message from `sender` to `nick`. Sent only by the MUC service.
    Resolve {
        sender: Jid,
        nick: String,
    },
}

/// The contents of a `<destroy/>` element (§10.9).
#[derive(Debug, Clone, Default)]
pub(crate) struct DestroyRequest {
    /// Room that replaces this one.
    pub(crate) alternate: Option<Jid>,
    pub(crate) password: Option<String>,
    pub(crate) reason: Option<String>,
}

impl Request {
    /// Parses a stanza addressed to `room` or to one of its occupant JIDs.
    ///
    /// # Errors
    /// Fails if the stanza is malformed, too large or unsupported.
    pub(crate) fn decode(stanza: &Stanza, room: &Jid) -> Result<Self, StanzaError> {
        let nick = stanza.to.as_ref().and_then(Jid::resource);
        Ok(match stanza.kind {
            Kind::Presence(PresenceType::Available) => Self::Presence(parse_available(stanza, nick, room)?),
            Kind::Presence(PresenceType::Unavailable) => Self::Presence(PresenceRequest::Leave),
            Kind::Presence(PresenceType::Error) => Self::Bounce,
            Kind::Message(MessageType::Error) => match (nick, StanzaError::from_stanza(stanza)) {
                (Some(nick), Some(error))
                    if error.condition == Condition::PolicyViolation || router::is_over_quota(&error) =>
                {
                    Self::Rejection(nick.to_owned())
                }
                _ => Self::Bounce,
            },
            Kind::Presence(_) => Self::Ignore,
            Kind::Message(kind) => Self::Message(match nick {
                Some(_) if kind == MessageType::Groupchat => {
                    return Err(bad_request("a private message must not be of type groupchat"));
                }
                Some(nick) => MessageRequest::Private(nick.to_owned()),
                None if kind == MessageType::Groupchat => parse_groupchat(stanza, room)?,
                // Senders of headlines do not expect a reply.
                None if kind == MessageType::Headline => return Ok(Self::Ignore),
                None => parse_room_message(stanza)?,
            }),
            Kind::Iq(kind) => match (nick, kind.is_request()) {
                (Some(nick), true) => Self::Iq(IqRequest::ToOccupant(nick.to_owned())),
                (Some(nick), false) => Self::Iq(IqRequest::ResponseToOccupant(nick.to_owned())),
                (None, true) => Self::Iq(parse_iq(stanza, room, kind == IqType::Set)?),
                (None, false) => Self::Ignore,
            },
        })
    }
}

pub(crate) fn bad_request(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::BadRequest, text)
}

fn not_acceptable(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::NotAcceptable, text)
}

fn parse_available(stanza: &Stanza, nick: Option<&str>, room: &Jid) -> Result<PresenceRequest, StanzaError> {
    let nick = nick.map(|nick| Nickname::parse(nick, room)).transpose()?;
    if stanza.size() > MAX_PRESENCE_BYTES {
        return Err(not_acceptable("the presence is too large for a room"));
    }
    let Some(join) = stanza.find("x", ns::MUC).map(Child::to_element) else {
        return Ok(PresenceRequest::Update(nick));
    };
    Ok(PresenceRequest::Join(Join {
        nick: nick.ok_or_else(nickname_required)?,
        password: join.find("password", ns::MUC).map(Element::own_text),
        history: join.find("history", ns::MUC).map_or_default(HistoryLimits::parse),
        subscription: Subscription::find_in(&join),
        is_legacy: join.find("legacy", LEGACY_JOIN_NS).is_some(),
    }))
}

/// §7.2.1: a user who is not in the room must address presence to a nickname.
pub(crate) fn nickname_required() -> StanzaError {
    StanzaError::with_text(Condition::JidMalformed, "a nickname is required")
}

/// Turns a presence without the MUC `<x/>` element into a join from a client that cannot configure rooms.
pub fn mark_as_join(presence: &mut Stanza) {
    let join = Element::new("x", ns::MUC).child(Element::new("legacy", LEGACY_JOIN_NS));
    presence.children.push(Child::from_element(&join));
}

impl HistoryLimits {
    fn parse(history: &Element) -> Self {
        let number = |name| history.get(name)?.parse().ok();
        let since = history.get("since");
        Self {
            bytes: number("maxchars"),
            stanzas: number("maxstanzas"),
            secs: history.get("seconds").and_then(|secs| secs.parse().ok()),
            // Truncated to the precision of message IDs.
            since: since
                .and_then(datetime::parse)
                .map(|since| storage::time(since.as_microsecond())),
        }
    }
}

fn parse_groupchat(stanza: &Stanza, room: &Jid) -> Result<MessageRequest, StanzaError> {
    if stanza.from.as_ref().is_some_and(Jid::is_bare)
        && let Some(post) = stanza.find("post", ns::ROOM_POST)
    {
        let nick = post.attr("nick").map(|nick| Nickname::parse(&nick, room));
        return nick.transpose().map(MessageRequest::Post);
    }
    if is_subject_change(stanza) {
        return Ok(MessageRequest::ChangeSubject);
    }
    Ok(retraction::retracted_id(stanza).map_or(MessageRequest::Groupchat, MessageRequest::Retract))
}

/// Parses a non-groupchat message addressed to the room: an invitation, a decline or a form submission.
fn parse_room_message(stanza: &Stanza) -> Result<MessageRequest, StanzaError> {
    if let Some(x) = stanza.find("x", ns::MUC_USER).map(Child::to_element) {
        let children = |name| x.elements().filter(move |child| child.is(name, ns::MUC_USER));
        let invitations: Vec<_> = children("invite").map(Invitation::parse).collect::<Result<_, _>>()?;
        if invitations.len() > MAX_INVITATIONS {
            return Err(not_acceptable("too many invitations in one message"));
        }
        if !invitations.is_empty() {
            return Ok(MessageRequest::Invite(invitations));
        }
        if let Some(decline) = children("decline").next() {
            return Ok(MessageRequest::Decline(Invitation::parse(decline)?));
        }
    }
    let form = stanza.find("x", ns::DATA_FORMS).map(Child::to_element);
    match form.as_ref().and_then(Form::parse) {
        Some(form) if form.kind == FormKind::Submit => Ok(MessageRequest::SubmitForm(form)),
        _ => Err(bad_request("a message to the room must be of type groupchat")),
    }
}

impl Invitation {
    fn parse(element: &Element) -> Result<Self, StanzaError> {
        let to = element.get("to").and_then(|to| to.parse().ok());
        let reason = child_text(element, "reason");
        let continuation = element.find("continue", &element.ns);
        let thread = continuation.and_then(|continuation| continuation.get("thread"));
        if reason.as_ref().map_or(0, String::len) + thread.map_or(0, str::len) > MAX_INVITATION_BYTES {
            return Err(not_acceptable("the reason is too long"));
        }
        Ok(Self {
            to: to.ok_or_else(|| {
                StanzaError::with_text(Condition::JidMalformed, "the chat address is missing or invalid")
            })?,
            reason,
            continuation: continuation.map(|_| Element::new("continue", ns::MUC_USER).maybe_attr("thread", thread)),
        })
    }
}

/// Returns the text of the child `name` in the element's namespace, or `None` if it is missing or empty.
fn child_text(element: &Element, name: &str) -> Option<String> {
    let text = element.find(name, &element.ns)?.own_text();
    (!text.is_empty()).then_some(text)
}

fn parse_iq(stanza: &Stanza, room: &Jid, is_set: bool) -> Result<IqRequest, StanzaError> {
    let payload = stanza.children.first().map(Child::to_element);
    let payload = payload.ok_or_else(|| bad_request("the request is empty"))?;
    let node = || payload.get("node").map(str::to_owned);
    let is_from_service = stanza.from.as_ref().is_some_and(|from| is_service(from, room));
    Ok(match (payload.name.as_str(), payload.ns.as_str(), is_set) {
        ("ping", ns::PING, false) => IqRequest::Ping,
        ("query", ns::DISCO_INFO, false) => IqRequest::Info(node()),
        ("query", ns::DISCO_ITEMS, false) => IqRequest::Items(node()),
        ("query", ns::MUC_ADMIN, _) => parse_admin_query(&payload, is_set)?,
        ("query", ns::MUC_OWNER, false) => IqRequest::ReadConfiguration,
        ("query", ns::MUC_OWNER, true) => parse_owner_query(&payload)?,
        ("query", ns::REGISTER, false) => IqRequest::ReadRegistration,
        ("query", ns::REGISTER, true) => match Form::find_in(&payload) {
            _ if payload.find("remove", ns::REGISTER).is_some() => IqRequest::Unregister,
            Some(form) if form.kind == FormKind::Submit => IqRequest::Register(form),
            _ => return Err(bad_request("the registration form is missing")),
        },
        ("vCard", ns::VCARD, false) => IqRequest::ReadAvatar,
        ("vCard", ns::VCARD, true) => IqRequest::SetAvatar(payload),
        ("moderate", ns::MODERATE, true) => parse_moderation(&payload, payload.get("id"))?,
        ("apply-to", ns::FASTEN, true) => match payload.find("moderate", ns::LEGACY_MODERATE) {
            Some(moderate) => parse_moderation(moderate, payload.get("id"))?,
            None => return Err(Condition::ServiceUnavailable.into()),
        },
        ("command", ns::COMMANDS, true) => IqRequest::RunCommand(Command::parse(&payload)?),
        (_, namespace, _) if mam::Version::from_namespace(namespace).is_some() => IqRequest::QueryArchive,
        (_, ADMIN_NS, true) if is_from_service => administration::parse(&payload)?,
        _ => return Err(Condition::ServiceUnavailable.into()),
    })
}

/// Counts the items that may trigger repeated broadcasts or scan the affiliation lists. The first affiliation change for
/// each user does neither, so a member list of any length can be changed in one request.
pub(crate) fn costly_changes(items: &[Item]) -> usize {
    let users: BTreeSet<&str> = items
        .iter()
        .filter(|item| item.affiliation.is_some())
        .filter_map(|item| item.jid.as_ref())
        .filter(|jid| jid.local().is_some())
        .map(Jid::bare_str)
        .collect();
    items.len() - users.len()
}

fn parse_admin_query(payload: &Element, is_set: bool) -> Result<IqRequest, StanzaError> {
    let items = payload.elements().filter(|item| item.is("item", ns::MUC_ADMIN));
    let items: Vec<Item> = items.map(Item::parse).collect::<Result<_, _>>()?;
    if items.len() > MAX_CHANGES && (!is_set || costly_changes(&items) > MAX_CHANGES) {
        return Err(not_acceptable("too many changes; split them across several requests"));
    }
    let mut reasons = items.iter().filter_map(|item| item.reason.as_deref());
    if reasons.any(|reason| reason.len() > MAX_REASON_BYTES) {
        return Err(not_acceptable("the reason is too long"));
    }
    let names_list = |item: &Item| item.affiliation.is_some() || item.role.is_some();
    match is_set {
        true if !items.is_empty() => Ok(IqRequest::ChangeLists(items)),
        false if !items.is_empty() && items.iter().all(names_list) => Ok(IqRequest::ReadList(items)),
        _ => Err(bad_request("an item with an affiliation or role is required")),
    }
}

fn parse_owner_query(payload: &Element) -> Result<IqRequest, StanzaError> {
    if let Some(destroy) = payload.find("destroy", ns::MUC_OWNER) {
        let alternate = destroy.get("jid").map(str::parse::<Jid>).transpose();
        return Ok(IqRequest::Destroy(DestroyRequest {
            alternate: alternate.map_err(|_| Condition::JidMalformed)?,
            password: child_text(destroy, "password"),
            reason: child_text(destroy, "reason"),
        }));
    }
    match Form::find_in(payload) {
        Some(form) if form.kind == FormKind::Submit => Ok(IqRequest::Configure(form)),
        Some(form) if form.kind == FormKind::Cancel => Ok(IqRequest::CancelConfiguration),
        _ => Err(bad_request("the configuration form is missing")),
    }
}

fn parse_moderation(moderate: &Element, id: Option<&str>) -> Result<IqRequest, StanzaError> {
    let is_retract = |child: &Element| child.is("retract", ns::RETRACT) || child.is("retract", ns::LEGACY_RETRACT);
    if !moderate.elements().any(is_retract) {
        return Err(Condition::FeatureNotImplemented.into());
    }
    let id = id.ok_or_else(|| bad_request("the message ID is missing"))?;
    Ok(IqRequest::Moderate {
        message: id.parse().map_err(|_| Condition::ItemNotFound)?,
        reason: child_text(moderate, "reason"),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Returns the error condition if the stanza fails to parse as a request.
    fn decode_error(xml: &str) -> Option<Condition> {
        let room: Jid = "coven@chat.shakespeare.lit".parse().unwrap();
        let stanza = Stanza::parse(xml.as_bytes()).unwrap();
        let decoded = Request::decode(&stanza, &room);
        decoded.err().map(|error| error.condition)
    }

    #[test]
    fn oversized_requests_are_rejected() {
        let invite = |count| {
            let invitations = "<invite to='hecate@shakespeare.lit'/>".repeat(count);
            format!("<message><x xmlns='{}'>{invitations}</x></message>", ns::MUC_USER)
        };
        let ban = |count, reason_bytes| {
            let reason = "x".repeat(reason_bytes);
            let item =
                format!("<item affiliation='outcast' jid='macbeth@shakespeare.lit'><reason>{reason}</reason></item>");
            let items = item.repeat(count);
            format!(
                "<iq type='set' id='b'><query xmlns='{}'>{items}</query></iq>",
                ns::MUC_ADMIN
            )
        };
        let presence = |bytes| {
            let status = "x".repeat(bytes);
            format!("<presence to='coven@chat.shakespeare.lit/hecate'><status>{status}</status></presence>")
        };
        let rejected = Some(Condition::NotAcceptable);
        for (xml, expected) in [
            (invite(MAX_INVITATIONS), None),
            (invite(MAX_INVITATIONS + 1), rejected),
            // The first change for each user does not count.
            (ban(1 + MAX_CHANGES, 1), None),
            (ban(1 + MAX_CHANGES + 1, 1), rejected),
            (ban(1, MAX_REASON_BYTES), None),
            (ban(1, MAX_REASON_BYTES + 1), rejected),
            (presence(MAX_PRESENCE_BYTES / 2), None),
            (presence(MAX_PRESENCE_BYTES), rejected),
        ] {
            assert_eq!(decode_error(&xml), expected, "{}", &xml[..100]);
        }
    }
}
