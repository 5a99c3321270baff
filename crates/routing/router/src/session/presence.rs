//! A session's presence state, and the entities that know its full JID.

use std::sync::{Arc, atomic::Ordering};

use protocol::{Jid, Kind, Stanza};

use super::Session;

/// Maximum number of directed presence recipients tracked per session.
const MAX_DIRECTED_RECIPIENTS: usize = 1000;
/// Maximum total size in bytes of those recipients' JIDs. A single JID can be 3 KB long.
const MAX_DIRECTED_BYTES: usize = 256 * 1024;
/// Typical size of a presence stanza in bytes. Anything above it counts against a per-session budget, because every
/// room keeps a copy of each occupant's presence.
const TYPICAL_PRESENCE_BYTES: usize = 1024;
/// Maximum total number of bytes by which a session's directed presence stanzas may exceed the typical size.
const MAX_EXCESS_BYTES: usize = 512 * 1024;

/// Sentinel `priority` for an unavailable session. Real priorities range from −128 to 127.
pub(super) const UNAVAILABLE: i16 = i16::MIN;

/// Flag set on sessions that hide their presence from other accounts.
const INVISIBLE_FLAG: &str = "invisible";
/// Prefix of the session flags that name the rooms from which this server has removed the session.
const REMOVAL_FLAG: &str = "removed-from-room:";
/// Maximum number of such flags per session.
const MAX_REMOVALS: usize = 256;

impl Session {
    /// Returns the presence priority, or `None` if the session is unavailable.
    #[must_use]
    pub fn priority(&self) -> Option<i8> {
        i8::try_from(self.priority.load(Ordering::Acquire)).ok()
    }

    /// Returns the client's latest available presence, with `from` set.
    #[must_use]
    pub fn presence(&self) -> Option<Arc<Stanza>> {
        self.presence.lock().clone()
    }

    /// Returns the [presence](Self::presence) that other accounts may see, which is `None` while the session is
    /// invisible.
    #[must_use]
    pub fn visible_presence(&self) -> Option<Arc<Stanza>> {
        let presence = self.presence()?;
        if self.is_invisible() { None } else { Some(presence) }
    }

    /// Returns whether the session hides its presence from other accounts (XEP-0126).
    #[must_use]
    pub fn is_invisible(&self) -> bool {
        self.has_flag(INVISIBLE_FLAG)
    }

    /// Sets whether the session is invisible, and returns whether that changed. Does not send any presence.
    pub fn set_invisible(&self, is_invisible: bool) -> bool {
        let has_changed = match is_invisible {
            true => self.flags.lock().insert(INVISIBLE_FLAG.into()),
            false => self.flags.lock().remove(INVISIBLE_FLAG),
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

    /// Atomically modifies the available presence, so that a concurrent update from the client is not lost. Returns the
    /// new presence, or `None` if the session is unavailable.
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

    /// Silently marks a session that has moved to another node as unavailable, so that this node stops reading messages
    /// for it.
    pub(crate) fn retire(&self) {
        self.set_moved();
        self.priority.store(UNAVAILABLE, Ordering::Release);
    }

    /// Records a move without affecting routing, ahead of [`Self::retire`].
    pub(crate) fn set_moved(&self) {
        self.has_moved.store(true, Ordering::Release);
    }

    /// Returns whether the session has moved to another node. A transfer does not wait for background stanzas, so this
    /// can change while one is being handled.
    #[must_use]
    pub fn has_moved(&self) -> bool {
        self.has_moved.load(Ordering::Acquire)
    }

    /// Returns whether the session has ever been available.
    #[must_use]
    pub fn has_been_available(&self) -> bool {
        self.has_been_available.load(Ordering::Acquire)
    }

    /// Returns whether the session can receive messages addressed to the account's bare JID (RFC 6121 §8.5.2).
    #[must_use]
    pub fn accepts_messages(&self) -> bool {
        self.priority().is_some_and(|priority| priority >= 0)
    }

    /// Records a recipient of directed presence (RFC 6121 §4.6), to be notified when the session ends. `presence_bytes`
    /// is the stanza's size. Returns `false` if the list is full or the budget for large stanzas is exhausted.
    pub fn add_directed(&self, to: Jid, presence_bytes: usize) -> bool {
        let mut directed = self.directed.lock();
        let bytes: usize = directed.keys().map(|to| to.as_str().len()).sum();
        let is_full = directed.len() >= MAX_DIRECTED_RECIPIENTS || bytes >= MAX_DIRECTED_BYTES;
        if is_full && !directed.contains_key(&to) {
            return false;
        }
        // Charge for the largest presence sent to this JID so far. If a room rejects a smaller update, it still keeps
        // the earlier, larger stanza.
        let before = directed.get(&to).copied().unwrap_or(0);
        let excess = presence_bytes.saturating_sub(TYPICAL_PRESENCE_BYTES).max(before);
        if directed.values().sum::<usize>() - before + excess > MAX_EXCESS_BYTES {
            return false;
        }
        if self.is_removed_from(&to) {
            self.clear_flag(&removal_flag(&to));
        }
        directed.insert(to, excess);
        true
    }

    /// Removes one recipient of directed presence.
    pub fn remove_directed_presence(&self, to: &Jid) {
        self.directed.lock().remove(to);
    }

    /// Records that this server has removed the session from the room of `occupant`. The client's next presence to that
    /// room undoes this.
    ///
    /// Closes the session if it has too many removals to record. It would otherwise be sent that room's newer messages,
    /// and its catch-up would skip the one that it missed.
    pub(crate) fn remove_from_room(&self, occupant: &Jid) {
        self.remove_directed_presence(occupant);
        let mut flags = self.flags.lock();
        if flags.iter().filter(|flag| flag.starts_with(REMOVAL_FLAG)).count() < MAX_REMOVALS {
            flags.insert(removal_flag(occupant).into());
            return;
        }

        drop(flags);
        self.close(crate::inbox::slow_reader_error());
    }

    /// Returns whether the session has been [removed](Self::remove_from_room) from a room. Ignores any nickname.
    pub(crate) fn is_removed_from(&self, room: &Jid) -> bool {
        let flags = self.flags.lock();
        flags
            .iter()
            .any(|flag| flag.strip_prefix(REMOVAL_FLAG) == Some(room.bare_str()))
    }

    /// Returns whether the session has sent directed presence to `to`.
    #[must_use]
    pub fn has_directed(&self, to: &Jid) -> bool {
        self.directed.lock().contains_key(to)
    }

    /// Returns all recipients of directed presence.
    #[must_use]
    pub fn directed_recipients(&self) -> Vec<Jid> {
        self.directed.lock().keys().cloned().collect()
    }

    /// Removes and returns all recipients of directed presence.
    #[must_use]
    pub fn take_directed(&self) -> Vec<Jid> {
        std::mem::take(&mut *self.directed.lock()).into_keys().collect()
    }

    /// Returns the bare JIDs that have learned the session's full JID, from either a room or the client.
    pub(super) fn revealed_to(&self) -> Vec<String> {
        let mut jids = self.room_viewers();
        jids.extend(self.recipients.lock().iter().map(Jid::to_string));
        jids
    }

    /// Records that the client has revealed its full JID to `to`.
    pub(crate) fn add_recipient(&self, to: &Jid) {
        self.recipients.lock().add(to);
    }

    /// Records that the client has sent unavailable presence to `to`.
    pub(crate) fn remove_recipient(&self, to: &Jid) {
        self.recipients.lock().remove(to);
    }

    /// Records that the client has sent an IQ request to `to`.
    pub(crate) fn add_queried(&self, to: &Jid) {
        self.iq_recipients.lock().add(to);
    }

    /// Returns whether a stanza is an IQ response from an entity that the client has queried.
    pub fn is_solicited_response(&self, stanza: &Stanza) -> bool {
        let is_response = matches!(stanza.kind, Kind::Iq(kind) if !kind.is_request());
        is_response
            && stanza
                .from
                .as_ref()
                .is_some_and(|from| self.iq_recipients.lock().contains(from))
    }

    /// Returns whether the client has revealed its full JID to the stanza's sender.
    pub(crate) fn has_revealed_jid_to_sender(&self, stanza: &Stanza) -> bool {
        let from = stanza.from.as_ref();
        from.is_some_and(|from| self.recipients.lock().contains(from))
    }
}

fn removal_flag(room: &Jid) -> String {
    format!("{REMOVAL_FLAG}{}", room.bare_str())
}
