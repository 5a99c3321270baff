//! The in-memory form of a roster.
//!
//! Contacts outnumber sessions many times over, so they are stored compactly: in a sorted vector, with the fields that
//! routing does not read serialized into a single allocation.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use protocol::Jid;
use serde::{Deserialize, Serialize};
use storage::{RosterItem, Subscription};

/// An account's roster, including pending subscription requests from JIDs that the user has not added.
#[derive(Debug, Default, Clone)]
pub struct Contacts {
    /// Sorted by JID, without duplicates.
    items: Vec<Contact>,
    /// Lower bound on the roster version in the database, or 0 if unknown.
    pub(super) version: i64,
    /// Whether some stored items are missing from `items`. A JID stored by an earlier version may now be invalid, or
    /// normalize to the same JID as another item.
    has_omitted_items: bool,
}

/// A cached [`RosterItem`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contact {
    /// The contact's normalized bare JID.
    pub jid: Jid,
    /// See [`RosterItem::subscription`].
    pub subscription: Subscription,
    /// See [`RosterItem::ask`].
    pub ask: bool,
    /// Whether the item has a [`RosterItem::pending_in`].
    pub is_pending_in: bool,
    /// See [`RosterItem::approved`].
    pub approved: bool,
    /// See [`RosterItem::listed`].
    pub listed: bool,
    /// The serialized [`Details`].
    details: Arc<[u8]>,
}

#[derive(Serialize, Deserialize)]
struct Details<'a> {
    /// The JID as it is stored, if that differs from the normalized one.
    stored_jid: Option<Cow<'a, str>>,
    name: Cow<'a, str>,
    groups: Cow<'a, [String]>,
    pending_in: Option<Cow<'a, [u8]>>,
}

impl Contacts {
    pub(super) fn from_stored(stored: &[RosterItem], version: i64) -> Self {
        let by_jid: BTreeMap<Jid, &RosterItem> = stored
            .iter()
            .filter_map(|item| Some((item.jid.parse().ok()?, item)))
            .collect();
        Self {
            has_omitted_items: by_jid.len() < stored.len(),
            items: by_jid.into_iter().map(|(jid, item)| Contact::new(jid, item)).collect(),
            version,
        }
    }

    /// Returns the contact with a normalized bare JID.
    #[must_use]
    pub fn get(&self, bare_jid: &str) -> Option<&Contact> {
        self.position(bare_jid).ok().map(|index| &self.items[index])
    }

    /// Returns the roster version. It may lag behind the database but is never ahead of it, so a client that later
    /// requests the changes since this version misses none.
    #[must_use]
    pub fn version(&self) -> i64 {
        self.version
    }

    /// Returns whether every stored item is in memory. Items that predate the current JID rules may be omitted.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.has_omitted_items
    }

    /// Iterates over the contacts, ordered by JID.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Contact> {
        self.items.iter()
    }

    /// Iterates over the contacts' normalized bare JIDs, in order.
    pub fn jids(&self) -> impl Iterator<Item = &Jid> {
        self.items.iter().map(|contact| &contact.jid)
    }

    /// Adds a contact, or replaces the one with the same JID.
    pub(super) fn put(&mut self, contact: Contact) {
        match self.position(contact.jid.as_str()) {
            Ok(index) => self.items[index] = contact,
            Err(index) => {
                // Each edit works on a fresh copy, so spare capacity would never be used.
                self.items.reserve_exact(1);
                self.items.insert(index, contact);
            }
        }
    }

    pub(super) fn remove(&mut self, jid: &Jid) {
        if let Ok(index) = self.position(jid.as_str()) {
            self.items.remove(index);
        }
    }

    /// Removes the contact that is stored under exactly this JID, which need not be normalized.
    pub(super) fn remove_stored(&mut self, address: &str) {
        if let Ok(jid) = address.parse::<Jid>()
            && self
                .get(jid.as_str())
                .is_some_and(|contact| contact.to_item().jid == address)
        {
            self.remove(&jid);
        }
    }

    fn position(&self, bare_jid: &str) -> Result<usize, usize> {
        self.items
            .binary_search_by_key(&bare_jid, |contact| contact.jid.as_str())
    }
}

impl Contact {
    /// Caches `item`, whose JID normalizes to `jid`.
    pub(super) fn new(jid: Jid, item: &RosterItem) -> Self {
        let details = Details {
            stored_jid: (item.jid != jid.as_str()).then_some(Cow::Borrowed(&item.jid)),
            name: Cow::Borrowed(&item.name),
            groups: Cow::Borrowed(&item.groups),
            pending_in: item.pending_in.as_deref().map(Cow::Borrowed),
        };
        let details = postcard::to_vec(&details).expect("plain data is always serializable");
        Self {
            jid,
            subscription: item.subscription,
            ask: item.ask,
            is_pending_in: item.pending_in.is_some(),
            approved: item.approved,
            listed: item.listed,
            details: details.into(),
        }
    }

    /// Returns the complete item, as it is stored.
    #[must_use]
    pub fn to_item(&self) -> RosterItem {
        let details: Details<'_> = postcard::from_bytes(&self.details).expect("`Contact::new` serialized the details");
        RosterItem {
            jid: details
                .stored_jid
                .unwrap_or(Cow::Borrowed(self.jid.as_str()))
                .into_owned(),
            name: details.name.into_owned(),
            subscription: self.subscription,
            ask: self.ask,
            pending_in: details.pending_in.map(Cow::into_owned),
            approved: self.approved,
            groups: details.groups.into_owned(),
            listed: self.listed,
        }
    }

    /// Returns whether the contact is subscribed to the account's presence.
    #[must_use]
    pub fn has_subscription_from(&self) -> bool {
        matches!(self.subscription, Subscription::From | Subscription::Both)
    }

    /// Returns whether the account is subscribed to the contact's presence.
    #[must_use]
    pub fn has_subscription_to(&self) -> bool {
        matches!(self.subscription, Subscription::To | Subscription::Both)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn item(jid: &str) -> RosterItem {
        RosterItem {
            jid: jid.to_owned(),
            ..RosterItem::default()
        }
    }

    fn jids(contacts: &Contacts) -> Vec<&str> {
        contacts.jids().map(Jid::as_str).collect()
    }

    #[test]
    fn cached_contact_keeps_every_field() {
        let full = RosterItem {
            jid: "Nurse@Example.org".to_owned(),
            name: "Ängelica\0".to_owned(),
            subscription: Subscription::From,
            ask: true,
            pending_in: Some(b"<presence/>".to_vec()),
            approved: true,
            groups: vec![String::new(), "Capulet\nservants".to_owned()],
            listed: true,
        };
        for stored in [item("nurse@example.org"), full] {
            let contacts = Contacts::from_stored(std::slice::from_ref(&stored), 1);
            assert_eq!(contacts.get("nurse@example.org").unwrap().to_item(), stored);
        }
    }

    #[test]
    fn edits_keep_contacts_sorted_and_unique() {
        let mut contacts = Contacts::from_stored(&[item("d@x"), item("b@x")], 1);
        for jid in ["c@x", "a@x", "e@x", "c@x"] {
            contacts.put(Contact::new(jid.parse().unwrap(), &item(jid)));
        }
        contacts.remove(&"d@x".parse().unwrap());
        contacts.remove(&"f@x".parse().unwrap());
        assert_eq!(jids(&contacts), ["a@x", "b@x", "c@x", "e@x"]);
    }

    #[test]
    fn removing_an_omitted_item_keeps_the_one_that_shadows_it() {
        let mut contacts = Contacts::from_stored(&[item("a@x"), item("@"), item("A@x")], 1);
        assert!(!contacts.is_complete());

        contacts.remove_stored("@");
        contacts.remove_stored("a@x");
        assert_eq!(jids(&contacts), ["a@x"]);

        contacts.remove_stored("A@x");
        assert_eq!(contacts.iter().len(), 0);
    }
}
