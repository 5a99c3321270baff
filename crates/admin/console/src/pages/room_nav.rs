//! Tab navigation for a room's subpages.

use ops::{
    OpsError,
    rooms::{Room, SearchVisits, ShowRoom},
};

use super::room::path;
use crate::{language::Label, page_request::PageRequest};

/// Template data for `room_nav.html`.
pub(crate) struct RoomNav {
    pub(crate) room: Room,
    /// Path of the room's main page.
    pub(crate) path: String,
    /// Path suffix of the current subpage, such as `/settings`. Empty on the main page.
    pub(crate) subpage: &'static str,
    /// Whether the user may view the room's visit history (who joined and left, and when).
    may_view_visits: bool,
}

/// Each subpage's path suffix and label.
const PAGES: [(&str, Label); 5] = [
    ("", Label("Room")),
    ("/settings", Label("Settings")),
    ("/archive", Label("Archive")),
    (VISITS, Label("Visits")),
    ("/webhooks", Label("Webhooks")),
];
/// The visit history subpage, which is restricted to server owners.
const VISITS: &str = "/visits";

impl RoomNav {
    /// Looks up the room named in the request path.
    pub(crate) async fn find(request: &PageRequest, subpage: &'static str) -> Result<Self, OpsError> {
        let room = request.param("room").to_owned();
        let room = request.call(ShowRoom { room }).await?;
        Ok(Self {
            path: path(&room.jid),
            room,
            subpage,
            may_view_visits: request.can_call::<SearchVisits>(),
        })
    }

    /// Returns `(path, label, is_current)` for each subpage that the user may open.
    pub(crate) fn links(&self) -> Vec<(String, Label, bool)> {
        let link =
            |(suffix, name): (&'static str, Label)| (format!("{}{suffix}", self.path), name, suffix == self.subpage);
        let pages = PAGES
            .into_iter()
            .filter(|(suffix, _)| self.may_view_visits || *suffix != VISITS);
        pages.map(link).collect()
    }
}
