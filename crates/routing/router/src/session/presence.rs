//! Presence of a session, and the addresses that know its full JID.

use std::sync::{Arc, atomic::Ordering};

use protocol::{Jid, Kind, Stanza};

use super::Session;

/// Maximum number of recipients of directed presence that one session remembers.
const DIRECTED_MAX: usize = 1000;
/// Maximum size of their addresses in bytes. An address may have 3 KB.
const DIRECTED_BYTES_MAX: usize = 256 * 1024;
/// Size of a usual presence in bytes. Chat rooms keep the presence of each client.
const USUAL_PRESENCE_BYTES: usize = 1024;
/// Maximum number of bytes by which the directed presences of one session together exceed the usual size.
const EXCESS_BYTES_MAX: usize = 512 * 1024;

/// Value of `priority` while the session is not available. Real priorities are −128 to 127.
pub(super) const UNAVAILABLE: i16 = i16::MIN;

/// Flag of sessions that hide their presence from other accounts.
const INVISIBLE: &str = "invisible";

impl Session {
    /// Priority of the available presence; `None` if the session is not available.
    #[must_use]
    pub fn priority(&self) -> Option<i8> {
        i8::try_from(self.priority.load(Ordering::Acquire)).ok()
    }

    /// Last available presence from the client, with its `from` set.
    #[must_use]
    pub fn presence(&self) -> Option<Arc<Stanza>> {
        self.presence.lock().clone()
    }

    /// The [presence](Self::presence) that other accounts may get; `None` also while the session is invisible.
    #[must_use]
    pub fn shown_presence(&self) -> Option<Arc<Stanza>> {
        self.presence().filter(|_| !self.is_invisible())
    }

    /// Whether the session hides its presence from other accounts (XEP-0126).
    #[must_use]
    pub fn is_invisible(&self) -> bool {
        self.has_flag(INVISIBLE)
    }

    /// Sets whether the session hides its presence. Returns whether that has changed. Sends no presence.
    pub fn set_invisible(&self, is_invisible: bool) -> bool {
        let has_changed = match is_invisible {
            true => self.flags.lock().insert(INVISIBLE.into()),
            false => self.flags.lock().remove(INVISIBLE),
        };
        if has_changed {
            self.publish_change();
        }
        has_changed
    }

    /// Stores the available presence. Use [`crate::Router::make_available`] for the initial presence.
    pub fn set_available(&self, presence: Arc<Stanza>, priority: i8) {
        self.has_been_available.store(true, Ordering::Release);
        *self.presence.lock() = Some(presence);
        let before = self.priority.swap(i16::from(priority), Ordering::AcqRel);
        if before != i16::from(priority) {
            self.publish_change();
        }
    }

    /// Changes the available presence, and returns it. `None` if the session is not available. Nothing that the client
    /// sends at the same time is lost.
    pub fn change_presence(&self, change: impl FnOnce(&mut Stanza)) -> Option<Arc<Stanza>> {
        let mut presence = self.presence.lock();
        let mut changed = presence.as_deref()?.clone();
        change(&mut changed);
        let changed = Arc::new(changed);
        *presence = Some(changed.clone());
        Some(changed)
    }

    /// Marks the session as unavailable. Returns whether it was available.
    pub fn set_unavailable(&self) -> bool {
        self.presence.lock().take();
        let was_available = self.priority.swap(UNAVAILABLE, Ordering::AcqRel) != UNAVAILABLE;
        if was_available {
            self.publish_change();
        }
        was_available
    }

    /// Marks a session that has moved to another node as unavailable, so that nothing more is read for it here. Nobody
    /// is notified.
    pub(crate) fn retire(&self) {
        self.priority.store(UNAVAILABLE, Ordering::Release);
    }

    /// Whether the session is available, or was before.
    #[must_use]
    pub fn has_been_available(&self) -> bool {
        self.has_been_available.load(Ordering::Acquire)
    }

    /// Whether messages to the account's bare JID may go to this session (RFC 6121 §8.5.2).
    #[must_use]
    pub fn takes_messages(&self) -> bool {
        self.priority().is_some_and(|priority| priority >= 0)
    }

    /// Remembers a recipient of directed presence (RFC 6121 §4.6), who is informed when the session ends. Returns false
    /// if the list is full, or if too many large presences were sent. `presence_bytes` is the size of this one.
    pub fn add_directed(&self, to: Jid, presence_bytes: usize) -> bool {
        let mut directed = self.directed.lock();
        let bytes: usize = directed.keys().map(|to| to.as_str().len()).sum();
        let is_full = directed.len() >= DIRECTED_MAX || bytes >= DIRECTED_BYTES_MAX;
        if is_full && !directed.contains_key(&to) {
            return false;
        }
        // The largest presence counts: a room keeps it if it refuses a later one.
        let before = directed.get(&to).copied().unwrap_or(0);
        let excess = presence_bytes.saturating_sub(USUAL_PRESENCE_BYTES).max(before);
        if directed.values().sum::<usize>() - before + excess > EXCESS_BYTES_MAX {
            return false;
        }
        directed.insert(to, excess);
        true
    }

    /// Removes one recipient of directed presence.
    pub fn remove_directed(&self, to: &Jid) {
        self.directed.lock().remove(to);
    }

    /// Whether the session sent directed presence to `to`.
    #[must_use]
    pub fn has_directed(&self, to: &Jid) -> bool {
        self.directed.lock().contains_key(to)
    }

    /// All recipients of directed presence.
    #[must_use]
    pub fn directed(&self) -> Vec<Jid> {
        self.directed.lock().keys().cloned().collect()
    }

    /// Takes all recipients of directed presence.
    #[must_use]
    pub fn take_directed(&self) -> Vec<Jid> {
        std::mem::take(&mut *self.directed.lock()).into_keys().collect()
    }

    /// Bare JIDs of all who have learned the full JID, from a room or from the client.
    pub(super) fn informed(&self) -> Vec<String> {
        let mut informed = self.room_viewers();
        informed.extend(self.recipients.lock().iter().map(Jid::to_string));
        informed
    }

    /// Notes that the client has sent its full JID to `to`.
    pub(crate) fn add_recipient(&self, to: &Jid) {
        self.recipients.lock().add(to);
    }

    /// Notes that the client has become unavailable to `to`.
    pub(crate) fn remove_recipient(&self, to: &Jid) {
        self.recipients.lock().remove(to);
    }

    /// Notes that the client has sent an IQ request to `to`.
    pub(crate) fn add_asked(&self, to: &Jid) {
        self.asked.lock().add(to);
    }

    /// Whether a stanza is an answer of somebody whom the client has asked.
    pub fn has_asked_for(&self, stanza: &Stanza) -> bool {
        let is_answer = matches!(stanza.kind, Kind::Iq(kind) if !kind.is_request());
        is_answer
            && stanza
                .from
                .as_ref()
                .is_some_and(|from| self.asked.lock().contains(from))
    }

    /// Whether the client has sent its full JID to the sender of this stanza.
    pub(crate) fn has_written_to_sender(&self, stanza: &Stanza) -> bool {
        let from = stanza.from.as_ref();
        from.is_some_and(|from| self.recipients.lock().contains(from))
    }
}
