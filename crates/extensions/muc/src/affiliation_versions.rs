//! MUC Affiliations Versioning (XEP-0463): a session *subscribes* when it joins, receives the affiliation lists unless
//! its copy is current, and is then told about every change.
//!
//! **Invariant:** a version is a keyed hash of exactly the entries that its recipient may read. Every node derives the
//! same version without storing any, and neither a version nor a change in it reveals anything else. Because the room
//! keeps no past lists, it answers an outdated version with a full response.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use protocol::{
    Child, Children, Condition, Element, ErrorType, Jid, MessageType, Stanza, StanzaError, ns,
    sasl::scram::Hash,
    xep::{
        hints::Hint,
        muc::{Affiliation, Item},
    },
};

use crate::{
    notification::Notification,
    occupants::{Occupant, OccupantSession},
    permissions::Permission,
    room_request::RoomRequest,
    state::RoomState,
    wire::MAX_RESPONSE_BYTES,
};

pub(crate) const NS: &str = "urn:xmpp:muc:affiliations:1";
/// Namespace of the marker in a subscribed session's stored presence. Keeping it there lets the subscription survive a
/// failover along with the presence. Clients cannot forge it, because the namespace is reserved.
const MARKER_NS: &str = "urn:hearth:room:affiliation-versions";
/// Length of a version before hex encoding.
const VERSION_BYTES: usize = 12;
/// Size at which a list is split into several messages. Remote servers close the stream on oversized stanzas.
const PART_BYTES: usize = 100 * 1024;
/// Size of an `<item/>` without its JID.
const ITEM_BYTES: usize = 36;
/// Size of the longest list whose unchanged entries are repeated with each change.
const MAX_REPEATED_ENTRIES: usize = 250;

/// The `<mav/>` element of a join.
#[derive(Debug)]
pub(crate) struct Subscription {
    /// The version that the client has cached.
    since: Option<String>,
}

/// The lists that an occupant receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// Owners, admins and members.
    Members,
    MembersAndBans,
}

/// The entries in one [`Scope`].
struct List<'a> {
    room: &'a Jid,
    entries: BTreeMap<&'a Jid, Affiliation>,
    version: String,
}

impl Subscription {
    /// Parses the MUC `<x/>` element of a join.
    pub(crate) fn find_in(join: &Element) -> Option<Self> {
        let since = join.find("mav", NS)?.get("since").map(str::to_owned);
        Some(Self { since })
    }

    /// Sends the joining session what its cached version lacks (§5.2.1). Returns the element for its self-presence, or
    /// `None` if it received an error instead, which does not affect the join (§5.2.3).
    pub(crate) fn respond(&self, request: &mut RoomRequest<'_>, occupant: &Occupant) -> Option<Element> {
        let error = match self.try_respond(request, occupant) {
            Ok(statement) => return Some(statement),
            Err(error) => error.generated_by(request.room.jid.clone()),
        };
        // Not the join's ID, or clients would take the join to have failed.
        let message = Stanza::message(MessageType::Error)
            .from(request.room.jid.clone())
            .id(&request.sequence.to_string())
            .child(&error.to_element());
        request.send_to(request.sender, message);
        None
    }

    fn try_respond(&self, request: &mut RoomRequest<'_>, occupant: &Occupant) -> Result<Element, StanzaError> {
        let forbidden = || StanzaError::with_text(Condition::Forbidden, "you may not read this room's member list");
        let too_long = || {
            StanzaError::with_text(
                Condition::ResourceConstraint,
                "the member list is too long to synchronize",
            )
            .with_type(ErrorType::Cancel)
        };
        let list = Scope::of(request.room, occupant)
            .ok_or_else(forbidden)
            .and_then(|scope| List::new(request.room, scope, &request.inputs.hmac_key).ok_or_else(too_long))?;

        let messages = match self.since.as_ref() == Some(&list.version) {
            true => Vec::new(),
            false => list.full_response(),
        };
        // COMPAT(Dino, 2026-06): takes a self-presence without `since` for a full response, and forgets everyone else.
        let statement = version_element(Some(&list.version), &list.version);
        for message in messages {
            request.send_to(request.sender, message);
        }
        Ok(statement)
    }
}

/// Returns the messages that tell subscribers about a state change (§5.2.2), including one that lets them read more.
pub(crate) fn changes(before: &RoomState, after: &RoomState, hmac_key: &[u8]) -> Vec<Notification> {
    let has_same_lists = Arc::ptr_eq(&before.affiliations, &after.affiliations);
    let candidates: Vec<&Arc<Occupant>> = if has_same_lists && Arc::ptr_eq(&before.config, &after.config) {
        let changed = after.occupants.changes_since(&before.occupants).into_iter();
        changed.filter_map(|(_, occupant)| occupant).collect()
    } else {
        after.occupants.iter().collect()
    };

    let mut by_scopes: BTreeMap<(Option<Scope>, Scope), Vec<Jid>> = BTreeMap::new();
    for occupant in candidates {
        for session in occupant.sessions.iter().filter(|session| is_subscribed(session)) {
            // A session that has just joined already has its response.
            let Some(previous) = before.occupants.by_session(&session.jid) else {
                continue;
            };
            let old = Scope::of(before, previous);
            if let Some(new) = Scope::of(after, occupant)
                && (old != Some(new) || !has_same_lists)
            {
                by_scopes.entry((old, new)).or_default().push(session.jid.clone());
            }
        }
    }

    let mut notifications = Vec::new();
    for ((old, new), to) in by_scopes {
        let Some(list) = List::new(after, new, hmac_key) else {
            continue;
        };
        let old_list = if old == Some(new) {
            List::new(before, new, hmac_key)
        } else {
            None
        };
        let messages = old_list.map_or_else(|| list.full_response(), |old_list| list.changes_since(&old_list));
        notifications.extend(addressed(messages, &to));
    }
    notifications
}

/// Returns full responses for the subscribers among `sessions`, which may have missed changes during a failure.
pub(crate) fn refresh<'a>(
    room: &RoomState,
    sessions: impl Iterator<Item = (&'a Occupant, &'a OccupantSession)>,
    hmac_key: &[u8],
) -> Vec<Notification> {
    let mut by_scope: BTreeMap<Scope, Vec<Jid>> = BTreeMap::new();
    for (occupant, session) in sessions.filter(|(_, session)| is_subscribed(session)) {
        if let Some(scope) = Scope::of(room, occupant) {
            by_scope.entry(scope).or_default().push(session.jid.clone());
        }
    }
    by_scope
        .into_iter()
        .filter_map(|(scope, to)| Some(addressed(List::new(room, scope, hmac_key)?.full_response(), &to)))
        .flatten()
        .collect()
}

/// Marks a session's stored presence as subscribed or unsubscribed.
pub(crate) fn set_subscribed(presence: &mut Children, is_subscribed: bool) {
    presence.retain(|child| !child.is_in(MARKER_NS));
    if is_subscribed {
        presence.push(Child::from_element(&Element::new("subscribed", MARKER_NS)));
    }
}

pub(crate) fn is_subscribed(session: &OccupantSession) -> bool {
    session.presence.iter().any(|child| child.is_in(MARKER_NS))
}

fn addressed(messages: Vec<Stanza>, to: &[Jid]) -> Vec<Notification> {
    let notification = |message| Notification::directed(message, to.to_vec());
    messages.into_iter().map(notification).collect()
}

impl Scope {
    /// Applies the rules for `muc#admin` list requests (§5.2.3).
    fn of(room: &RoomState, occupant: &Occupant) -> Option<Self> {
        let privileges = room.occupant_privileges(occupant);
        if !privileges.may(Permission::ReadMembers, &room.config) {
            return None;
        }
        // COMPAT(Dino, 2026-06): encrypts a private group's messages for everyone listed, even if they are banned.
        let is_private_group = room.config.is_members_only && room.config.is_non_anonymous();
        match privileges.may(Permission::ReadBans, &room.config) && !is_private_group {
            true => Some(Self::MembersAndBans),
            false => Some(Self::Members),
        }
    }

    fn affiliations(self) -> &'static [Affiliation] {
        use Affiliation::{Admin, Member, Outcast, Owner};
        match self {
            Self::Members => &[Owner, Admin, Member],
            Self::MembersAndBans => &[Owner, Admin, Member, Outcast],
        }
    }
}

impl<'a> List<'a> {
    /// Returns `None` if the list exceeds the limit for any response, because it could overflow a session's inbox.
    fn new(room: &'a RoomState, scope: Scope, hmac_key: &[u8]) -> Option<Self> {
        let mut entries = BTreeMap::new();
        let mut bytes = 0;
        for affiliation in scope.affiliations() {
            for (jid, _) in room.affiliations.list_with_groups(*affiliation) {
                bytes += ITEM_BYTES + jid.as_str().len();
                if bytes > MAX_RESPONSE_BYTES {
                    return None;
                }
                entries.insert(jid, *affiliation);
            }
        }

        // The prefix keeps versions distinct from the occupant IDs that are derived from the same key.
        let mut content = format!("{NS}\0{}", room.jid);
        for (jid, affiliation) in &entries {
            content.extend(["\0", jid.as_str(), "\0", affiliation.as_str()]);
        }
        let hash = Hash::Sha256.hmac(hmac_key, &[content.as_bytes()]);
        Some(Self {
            room: &room.jid,
            entries,
            version: data_encoding::HEXLOWER.encode(&hash[..VERSION_BYTES]),
        })
    }

    fn full_response(&self) -> Vec<Stanza> {
        self.messages(None, self.entries.keys().copied())
    }

    fn changes_since(&self, old: &Self) -> Vec<Stanza> {
        if self.version == old.version {
            return Vec::new();
        }
        // COMPAT(Movim, 2026-08): replaces its whole list with the entries of each update, so repeat the unchanged ones
        // where that is affordable.
        let repeats_all = self.entries.len() <= MAX_REPEATED_ENTRIES;
        let jids: BTreeSet<&Jid> = self.entries.keys().chain(old.entries.keys()).copied().collect();
        let jids = jids
            .into_iter()
            .filter(|jid| repeats_all || self.entries.get(*jid) != old.entries.get(*jid));
        self.messages(Some(&old.version), jids)
    }

    /// Builds the messages that lead from the version `since` to this one by stating the affiliations of `jids`.
    fn messages<'j>(&self, since: Option<&str>, jids: impl Iterator<Item = &'j Jid>) -> Vec<Stanza> {
        let mut messages = Vec::new();
        let mut since = since.map(str::to_owned);
        let mut items = Vec::new();
        let mut bytes = 0;
        for jid in jids {
            let item = Item {
                affiliation: Some(self.entries.get(jid).copied().unwrap_or_default()),
                jid: Some(jid.clone()),
                ..Item::default()
            };
            let item = item.to_element(ns::MUC_USER);
            let size = serialized_size(&item);
            if bytes + size > PART_BYTES {
                // A client that stops here holds a version that is never current, so it gets a full response next time.
                let until = format!("{}.{}", self.version, messages.len());
                messages.push(self.message(since.as_deref(), &until, std::mem::take(&mut items)));
                since = Some(until);
                bytes = 0;
            }
            bytes += size;
            items.push(item);
        }
        messages.push(self.message(since.as_deref(), &self.version, items));
        messages
    }

    fn message(&self, since: Option<&str>, until: &str, items: Vec<Element>) -> Stanza {
        let x = Element::new("x", ns::MUC_USER)
            .child(version_element(since, until))
            .children_from(items);
        Stanza::message(MessageType::Normal)
            .from(self.room.clone())
            .child(&x)
            .child(&Hint::NoStore.to_element())
    }
}

fn serialized_size(item: &Element) -> usize {
    let mut xml = Vec::new();
    item.write(&mut xml, ns::MUC_USER);
    xml.len()
}

fn version_element(since: Option<&str>, until: &str) -> Element {
    Element::new("mav", NS).maybe_attr("since", since).attr("until", until)
}
