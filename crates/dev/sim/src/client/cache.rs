//! A device's cached view of presence, rosters, blocklists, PEP items and room occupants.

use std::collections::BTreeMap;

use protocol::{Element, ns};

use super::xml;
use crate::{
    Room, User,
    history::{Subject, View},
};

/// Client-side state, built only from stanzas received in the current session.
#[derive(Default)]
pub(crate) struct Cache {
    views: BTreeMap<Subject, View>,
}

impl Cache {
    pub(crate) fn view(&self, subject: Subject) -> View {
        self.views.get(&subject).cloned().unwrap_or_default()
    }

    pub(super) fn replace(&mut self, subject: Subject, view: View) {
        self.views.insert(subject, view);
    }

    pub(super) fn apply_presence(&mut self, presence: &Element) {
        let (bare, resource) = xml::sender(presence);
        let (subject, value) = match (User::from_jid(bare), Room::from_jid(bare)) {
            (Some(user), _) => (
                Subject::Presence(user),
                xml::descend(presence, &["status"]).map(Element::own_text),
            ),
            (_, Some(room)) => (Subject::Occupants(room), None),
            _ => return,
        };

        let view = self.views.entry(subject).or_default();
        match (presence.get("type"), resource) {
            (None, Some(resource)) => _ = view.insert(resource.to_owned(), value.unwrap_or_default()),
            (Some("unavailable"), Some(resource)) => _ = view.remove(resource),
            (Some("unavailable"), None) => view.clear(),
            _ => {}
        }
    }

    /// Applies a roster push, blocklist push or PEP notification for `user`.
    pub(super) fn apply_push(&mut self, user: User, payload: &Element) {
        let subject = match payload.ns.as_str() {
            ns::ROSTER => Subject::Roster(user),
            ns::BLOCKING => Subject::BlockList(user),
            ns::PUBSUB_EVENT => Subject::Pep(user),
            _ => return,
        };

        let view = self.views.entry(subject).or_default();
        // XEP-0191 §3.5: a push without items clears the blocklist.
        if payload.name == "unblock" && xml::items(payload).next().is_none() {
            view.clear();
        }
        for item in xml::items(payload) {
            let (key, value) = xml::parse_entry(item);
            if payload.name == "unblock" || item.get("subscription") == Some("remove") {
                view.remove(&key);
            } else {
                view.insert(key, value);
            }
        }
    }
}
