//! A room's occupants and their sessions.

use std::{cmp::Ordering, collections::BTreeSet, ptr, sync::Arc};

use protocol::{Children, Jid, xep::muc::Role};

use crate::{nickname::Nickname, session_id::SessionId, shared_map::SharedMap, trust_level::is_within_domain};

/// A user's presence in the room under one nickname, which several of the user's sessions can share (XEP-0045 §7.2.8).
#[derive(Debug, Clone)]
pub(crate) struct Occupant {
    pub(crate) nick: Nickname,
    /// The room JID with the nickname as its resource.
    pub(crate) occupant_jid: Jid,
    /// The user's real bare JID.
    pub(crate) user: Jid,
    /// Occupant ID (XEP-0421), stable for a given user and room.
    pub(crate) id: Arc<str>,
    pub(crate) role: Role,
    /// Presence version, which increases with every change visible to other occupants.
    pub(crate) version: i64,
    /// Never empty. Ordered by most recent presence update; other occupants see the last session's presence.
    pub(crate) sessions: Vec<OccupantSession>,
}

/// A session that has joined the room.
#[derive(Debug, Clone)]
pub(crate) struct OccupantSession {
    /// The session's real full JID.
    pub(crate) jid: Jid,
    pub(crate) id: Option<SessionId>,
    /// Node that delivers the room's stanzas to this session.
    pub(crate) node: u64,
    /// Payloads of the session's latest presence.
    pub(crate) presence: Children,
}

/// Indexed set of a room's occupants. Cheap to clone, because there may be thousands and each request works on a copy.
#[derive(Debug, Clone, Default)]
pub(crate) struct Occupants {
    by_nick: SharedMap<Nickname, Arc<Occupant>>,
    /// Keyed by each session's real full JID.
    by_session: SharedMap<Jid, Arc<Occupant>>,
    /// Number of occupants per [`Nickname::skeleton`].
    skeletons: SharedMap<Arc<str>, usize>,
    /// Number of sessions on each node.
    nodes: SharedMap<u64, usize>,
}

/// The holder of a nickname before and after a change. `None` means the nickname is unused.
pub(crate) type OccupantChange<'a> = (Option<&'a Arc<Occupant>>, Option<&'a Arc<Occupant>>);

impl Occupant {
    /// Returns the session whose presence other occupants see.
    ///
    /// # Panics
    /// Panics if the occupant has no sessions. An occupant in a room always has at least one.
    pub(crate) fn primary_session(&self) -> &OccupantSession {
        self.sessions.last().expect("occupant has at least one session")
    }

    /// Returns the full JIDs of all sessions.
    pub(crate) fn jids(&self) -> Vec<Jid> {
        self.sessions.iter().map(|session| session.jid.clone()).collect()
    }
}

impl Occupants {
    pub(crate) fn by_nick(&self, nick: &str) -> Option<&Arc<Occupant>> {
        self.by_nick.get(nick)
    }

    /// Looks up an occupant by the real full JID of one of its sessions.
    pub(crate) fn by_session(&self, session: &Jid) -> Option<&Arc<Occupant>> {
        self.by_session.get(session)
    }

    /// Iterates over all occupants in nickname order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Occupant>> {
        self.by_nick.iter().map(|(_, occupant)| occupant)
    }

    /// Returns the occupants who have joined, left or changed since `before`, in nickname order.
    pub(crate) fn changes_since<'a>(&'a self, before: &'a Self) -> Vec<OccupantChange<'a>> {
        let mut changes = Vec::new();
        if ptr::eq(self, before) {
            return changes;
        }
        let mut old = before.iter().peekable();
        let mut new = self.iter().peekable();
        loop {
            let order = match (old.peek(), new.peek()) {
                (None, None) => return changes,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(one), Some(other)) if Arc::ptr_eq(one, other) => {
                    old.next();
                    new.next();
                    continue;
                }
                (Some(one), Some(other)) => one.nick.cmp(&other.nick),
            };
            changes.push((old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge())));
        }
    }

    /// Returns one occupant for each nickname under which `user` has joined.
    pub(crate) fn by_user(&self, user: &Jid) -> Vec<Arc<Occupant>> {
        let user = user.bare_str();
        let sessions = self.by_session.iter_from(user);
        // A prefix match is not enough: `a@example.org.uk/x` sorts between `a@example.org` and `a@example.org/x`.
        let sessions = sessions.take_while(|(session, _)| session.as_str().starts_with(user));
        let sessions = sessions.filter(|(session, _)| session.bare_str() == user);
        let mut occupants: Vec<_> = sessions.map(|(_, occupant)| occupant.clone()).collect();
        occupants.sort_by(|one, other| one.nick.cmp(&other.nick));
        occupants.dedup_by(|one, other| one.nick == other.nick);
        occupants
    }

    /// Returns the occupants matching a user JID, or all occupants at a domain and its subdomains.
    pub(crate) fn matching(&self, jid: &Jid) -> Vec<Arc<Occupant>> {
        if jid.local().is_some() {
            return self.by_user(jid);
        }
        let is_at_domain = |occupant: &&Arc<Occupant>| is_within_domain(&occupant.user, jid.domain());
        self.iter().filter(is_at_domain).cloned().collect()
    }

    /// Iterates over all sessions, each paired with its occupant.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = (&Occupant, &OccupantSession)> {
        self.iter()
            .flat_map(|occupant| occupant.sessions.iter().map(move |session| (&**occupant, session)))
    }

    /// Returns the nodes that serve at least one session.
    pub(crate) fn nodes(&self) -> BTreeSet<u64> {
        self.nodes.iter().map(|(node, _)| *node).collect()
    }

    /// Returns the node that serves `session`, or `None` if it is not in the room.
    pub(crate) fn session_node(&self, session: &Jid) -> Option<u64> {
        Some(self.session(session)?.node)
    }

    /// Returns the ID under which `session` is in the room, if it has one.
    pub(crate) fn session_id(&self, session: &Jid) -> Option<SessionId> {
        self.session(session)?.id
    }

    pub(crate) fn session(&self, jid: &Jid) -> Option<&OccupantSession> {
        self.by_session(jid)?
            .sessions
            .iter()
            .find(|session| session.jid == *jid)
    }

    /// Records that `session` has moved to `node`.
    pub(crate) fn set_node(&mut self, session: &Jid, node: u64) {
        self.update_session(session, |session| session.node = node);
    }

    pub(crate) fn set_session_id(&mut self, session: &Jid, id: Option<SessionId>) {
        self.update_session(session, |session| session.id = id);
    }

    fn update_session(&mut self, session: &Jid, update: impl FnOnce(&mut OccupantSession)) {
        let Some(occupant) = self.by_session(session) else {
            return;
        };
        let mut occupant = Occupant::clone(occupant);
        if let Some(found) = occupant.sessions.iter_mut().find(|other| other.jid == *session) {
            update(found);
        }
        self.upsert(occupant);
    }

    pub(crate) fn len(&self) -> usize {
        self.by_nick.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_nick.len() == 0
    }

    /// Returns whether anyone other than `user` holds `nick` or a nickname confusable with it.
    pub(crate) fn is_taken(&self, nick: &Nickname, user: &Jid) -> bool {
        let conflicts = |occupant: &Arc<Occupant>| {
            occupant.nick.is_confusable_with(nick) && occupant.user.as_str() != user.bare_str()
        };
        self.skeletons.get(nick.skeleton()).is_some() && self.iter().any(conflicts)
    }

    /// Inserts an occupant, replacing any with the same nickname. An occupant with no sessions is removed instead.
    pub(crate) fn upsert(&mut self, mut occupant: Occupant) {
        self.remove(occupant.nick.as_str());
        if occupant.sessions.is_empty() {
            return;
        }
        occupant.sessions.shrink_to_fit();
        let occupant = Arc::new(occupant);
        for session in &occupant.sessions {
            self.by_session.insert(session.jid.clone(), occupant.clone());
            increment(&mut self.nodes, &session.node);
        }
        increment(&mut self.skeletons, occupant.nick.skeleton());
        self.by_nick.insert(occupant.nick.clone(), occupant);
    }

    /// Removes an occupant and all its sessions.
    pub(crate) fn remove(&mut self, nick: &str) -> Option<Arc<Occupant>> {
        let removed = self.by_nick.remove(nick)?;
        for session in &removed.sessions {
            self.by_session.remove(&session.jid);
            decrement(&mut self.nodes, &session.node);
        }
        decrement(&mut self.skeletons, removed.nick.skeleton());
        Some(removed)
    }
}

fn increment<K: Ord + Clone>(counts: &mut SharedMap<K, usize>, key: &K) {
    let count = counts.get(key).copied().unwrap_or_default();
    counts.insert(key.clone(), count + 1);
}

/// Decrements a count, removing the entry when it reaches zero.
fn decrement<K: Ord + Clone>(counts: &mut SharedMap<K, usize>, key: &K) {
    match counts.get(key).copied() {
        Some(count @ 2..) => counts.insert(key.clone(), count - 1),
        _ => _ = counts.remove(key),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Builds an occupant whose sessions are on nodes 1, 2, and so on.
    fn occupant(nick: &str, sessions: &[&str]) -> Occupant {
        let room: Jid = "coven@chat.shakespeare.lit".parse().unwrap();
        let session = |(node, jid): (u64, &&str)| OccupantSession {
            jid: jid.parse().unwrap(),
            id: None,
            node,
            presence: Children::new(),
        };
        let sessions: Vec<OccupantSession> = (1..).zip(sessions).map(session).collect();
        Occupant {
            nick: Nickname::new(nick),
            occupant_jid: room.with_resource(nick).unwrap(),
            user: sessions[0].jid.to_bare(),
            id: nick.into(),
            role: Role::Participant,
            version: 1,
            sessions,
        }
    }

    #[test]
    fn occupants_are_found_by_bare_jid() {
        let mut occupants = Occupants::default();
        occupants.upsert(occupant(
            "witch",
            &["hag66@shakespeare.lit/a", "hag66@shakespeare.lit/b"],
        ));
        occupants.upsert(occupant("broom", &["hag66@shakespeare.lit/c"]));
        occupants.upsert(occupant("stranger", &["hag66@shakespeare.lit.example/a"]));
        occupants.upsert(occupant("neighbour", &["hag67@shakespeare.lit/a"]));
        let user: Jid = "hag66@shakespeare.lit/d".parse().unwrap();
        let found = occupants.by_user(&user);
        let nicks: Vec<&str> = found.iter().map(|occupant| occupant.nick.as_str()).collect();
        assert_eq!(nicks, ["broom", "witch"]);
        assert_eq!(occupants.nodes(), BTreeSet::from([1, 2]));

        let other: Jid = "hag67@shakespeare.lit".parse().unwrap();
        let confusable_nick = Nickname::new("Broom");
        assert!(occupants.is_taken(&confusable_nick, &other) && !occupants.is_taken(&confusable_nick, &user));
        occupants.remove("broom");
        occupants.remove("witch");
        assert!(occupants.by_user(&user).is_empty() && !occupants.is_taken(&confusable_nick, &other));
        assert_eq!(occupants.nodes(), BTreeSet::from([1]));
    }

    #[test]
    fn changes_include_joins_leaves_and_updates() {
        let mut before = Occupants::default();
        for nick in ["hecate", "macbeth", "witch"] {
            before.upsert(occupant(nick, &[&format!("{nick}@shakespeare.lit/a")]));
        }
        let mut after = before.clone();
        after.remove("hecate");
        after.upsert(occupant("lady", &["lady@shakespeare.lit/a"]));
        after.upsert(occupant("witch", &["witch@shakespeare.lit/b"]));
        let nick = |occupant: &Arc<Occupant>| occupant.nick.as_str().to_owned();
        let changes = after.changes_since(&before).into_iter();
        let changes: Vec<_> = changes.map(|(one, other)| (one.map(nick), other.map(nick))).collect();
        let name = |name: &str| Some(name.to_owned());
        let expected = [
            (name("hecate"), None),
            (None, name("lady")),
            (name("witch"), name("witch")),
        ];
        assert_eq!(changes, expected);
        assert!(after.changes_since(&after).is_empty());
    }
}
