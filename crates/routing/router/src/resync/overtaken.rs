//! Repairs presence that was overtaken while it was being sent.
//!
//! Probe responses, resyncs and roster changes send a snapshot of a session's presence from outside the session's own
//! task. Meanwhile, the client can change its presence, log out or revoke a viewer's access. The announcement of that
//! may arrive first, and the viewer would be left with the snapshot. Checking after the send is sufficient, because any
//! later change is also announced later.

use std::sync::Arc;

use protocol::{Jid, PresenceType, Stanza};
use storage::AccountId;

use super::Gap;
use crate::{Context, Session};

impl Context {
    /// Schedules a resync for those `viewers` for whom `sent` is no longer the session's presence. Call this after
    /// sending them a snapshot from [`Session::presence`].
    pub fn recheck_sent_presence<'a>(
        &self,
        session: &Session,
        sent: &Arc<Stanza>,
        viewers: impl IntoIterator<Item = &'a Jid>,
    ) {
        // Only its new node knows the state of a session that has moved.
        let current = if session.has_moved() { None } else { session.presence() };
        let is_available = current.is_some();
        let is_visible = !session.is_invisible();
        let has_changed = current.is_none_or(|current| !Arc::ptr_eq(&current, sent));

        for viewer in viewers {
            let is_own = viewer.bare_str() == session.jid.bare_str();
            let is_shown = is_available && (is_own || is_visible && session.account.may_show_presence_to(viewer));
            if has_changed || !is_shown {
                self.resync_viewer(&session.jid, viewer, is_shown);
            }
        }
    }

    /// Schedules a resync for those `viewers` who may see the session again. Call this after sending them unavailable
    /// presence because they had lost access.
    pub fn recheck_hidden_presence<'a>(&self, session: &Session, viewers: impl IntoIterator<Item = &'a Jid>) {
        for viewer in viewers {
            if session.visible_presence().is_some() && session.account.may_show_presence_to(viewer) {
                self.resync_viewer(&session.jid, viewer, true);
            }
        }
    }

    fn resync_viewer(&self, session: &Jid, viewer: &Jid, is_shown: bool) {
        let cx = self.clone();
        let session = session.clone();
        let viewer = viewer.clone();
        self.spawn(async move {
            // A probe does not report a departure, and the session directory on the viewer's node may lag.
            if !is_shown {
                let unavailable = Stanza::presence(PresenceType::Unavailable);
                cx.send(unavailable.from(session.clone()).to(viewer.clone())).await;
            }

            // The session, or a successor with its JID, may be visible by now.
            let gaps = &cx.resync().gaps;
            if !cx.hosts().contains(viewer.domain()) {
                return gaps.add_by_jid(&cx, &session, Gap::Probe(viewer.to_string()));
            }
            for entry in cx.resources(&viewer) {
                if viewer.is_bare() || entry.jid == viewer {
                    let gap = Gap::Presence(session.to_string());
                    gaps.add(&entry.jid, AccountId::new(entry.account), [gap]);
                }
            }
        });
    }
}
