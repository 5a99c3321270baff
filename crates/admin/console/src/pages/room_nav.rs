//! Navigation between the pages of one chat room.

use ops::{
    OpsError,
    rooms::{Room, SearchVisits, ShowRoom},
};

use super::room::path;
use crate::{language::Label, page_request::PageRequest};

/// Data for the navigation.
pub(crate) struct RoomNav {
    pub(crate) room: Room,
    /// Path of the room's main page.
    pub(crate) path: String,
    /// Suffix of the current page's path.
    pub(crate) here: &'static str,
    /// Whether the user may see who was in the room.
    sees_visits: bool,
}

/// Pages of a room: suffix of the path, and label.
const PAGES: [(&str, Label); 5] = [
    ("", Label("Room")),
    ("/settings", Label("Settings")),
    ("/archive", Label("Archive")),
    (VISITS, Label("Visits")),
    ("/webhooks", Label("Webhooks")),
];
/// Suffix of the page that only owners of the server may see.
const VISITS: &str = "/visits";

impl RoomNav {
    /// Finds the room in the request's path.
    pub(crate) async fn find(request: &PageRequest, here: &'static str) -> Result<Self, OpsError> {
        let room = request.param("room").to_owned();
        let room = request.call(ShowRoom { room }).await?;
        Ok(Self {
            path: path(&room.jid),
            room,
            here,
            sees_visits: request.may::<SearchVisits>(),
        })
    }

    /// Links to all pages: path, label, and whether it is the current page.
    pub(crate) fn links(&self) -> Vec<(String, Label, bool)> {
        let link = |(end, name): (&'static str, Label)| (format!("{}{end}", self.path), name, end == self.here);
        let pages = PAGES.into_iter().filter(|(end, _)| self.sees_visits || *end != VISITS);
        pages.map(link).collect()
    }
}
