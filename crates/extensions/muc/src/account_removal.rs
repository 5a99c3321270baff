//! Forwards account, group and session events from the router to the rooms.
//!
//! In particular, a deleted account loses all its affiliations, so that a new account with the same name inherits none
//! (XEP-0045 §5.2). The database deletes the stored affiliations, and this module updates the rooms that are loaded in
//! memory.

use std::sync::Arc;

use router::{Account, Context, Feature, Session, SharedGroupChange, Xep, async_trait};

use crate::Rooms;

/// Feature that notifies rooms of deleted accounts, new blocklist entries, group changes and session moves.
pub struct RoomsFeature(Rooms);

impl RoomsFeature {
    /// Creates a feature that forwards events to `rooms`.
    #[must_use]
    pub fn new(rooms: &Rooms) -> Self {
        Self(rooms.clone())
    }
}

#[async_trait]
impl Feature for RoomsFeature {
    fn name(&self) -> &'static str {
        "rooms"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[
            Xep(45, "1.35.5"),
            Xep(307, "0.1"),
            Xep(317, "0.3.1"),
            Xep(410, "1.1.0"),
            Xep(421, "1.0.1"),
            Xep(424, "0.4.2"),
            Xep(425, "0.3.0"),
            Xep(433, "0.1.0"),
            Xep(463, "0.2.0"),
            Xep(486, "0.1.0"),
            Xep(500, "0.1.1"),
        ]
    }

    async fn account_removed(&self, cx: &Context, account: &Arc<Account>) {
        self.0.purge_account(cx, &account.jid);
    }

    async fn blocklist_grown(&self, cx: &Context) -> u64 {
        self.0.remove_blocked(cx).await
    }

    async fn sharing_changed(&self, cx: &Context, _change: &SharedGroupChange) {
        self.0.groups_changed(cx).await;
    }

    async fn session_persisted(&self, cx: &Context, session: &Arc<Session>) {
        self.0.announce_persisted(cx, session).await;
    }

    fn session_yielded(&self, cx: &Context, session: &Session) {
        self.0.announce_yield(cx, session);
    }

    async fn session_moved(&self, cx: &Context, session: &Arc<Session>) {
        self.0.announce_arrival(cx, session).await;
    }
}
