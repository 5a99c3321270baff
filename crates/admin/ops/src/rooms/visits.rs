//! Room visit history: which users were in a room, and when.

use storage::{RoomService, VisitFilter};

use super::{locate_room, services::host_room_services};
use crate::{accounts::parse_jid_filter, lookup::audit_jid, operation::prelude::*};

/// Search a room's visit history, newest first, even if the room no longer exists. Requires the owner role and is
/// recorded in the audit log.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SearchVisits {
    /// Room JID.
    pub room: String,
    /// Only visits by this JID. Defaults to all users.
    #[serde(default)]
    pub with: String,
    /// Only users who were present at or after this time.
    #[serde(default, deserialize_with = "read_time")]
    pub since: Option<Timestamp>,
    /// Only users who joined before this time.
    #[serde(default, deserialize_with = "read_time")]
    pub until: Option<Timestamp>,
    /// Pagination cursor: the `next` value from the previous page.
    pub before: Option<String>,
    /// Maximum number of entries, 1 to 499. Default: 50.
    pub limit: Option<u32>,
}

/// A page of visits, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VisitPage {
    /// Visits on this page.
    pub visits: Vec<Visit>,
    /// Cursor to pass as `before` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// One user's stay in a room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Visit {
    /// The user's real JID.
    pub jid: String,
    /// Nickname used in the room.
    pub nick: String,
    /// When the user joined.
    #[serde(rename = "entered_at")]
    pub joined_at: Timestamp,
    /// When the user left. Null if they are still in the room.
    pub left_at: Option<Timestamp>,
    /// Whether the room has since been destroyed. A newer room may have the same JID.
    #[serde(default, rename = "has_room_ended")]
    pub is_room_destroyed: bool,
}

impl Operation for SearchVisits {
    const NAME: &str = "room.visits.search";
    const ROUTE: Route = Route::post("/rooms/{room}/visits/search").body("NewVisitSearch");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsMetadata];
    type Output = VisitPage;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let who = match self.with.trim() {
            "" => "all users".to_owned(),
            with => audit_jid(with),
        };
        Some(Entry::new(&self.room).after(format!("visits by {who}")))
    }

    async fn run(self, cx: Call<'_>) -> Result<VisitPage, OpsError> {
        let size = Page::validate_size(self.limit)?;
        let (jid, service) = locate_room(cx, &self.room).await?;
        let rooms = cx.storage.rooms();
        let name = jid.local().unwrap_or_default();
        let filter = VisitFilter {
            jid: parse_jid_filter(&self.with)?.map_or_default(|jid| jid.bare_str().to_owned()),
            since: self.since,
            until: self.until,
            before: self.before.map(|id| parse_id(&id, "before")).transpose()?,
        };

        let mut stored = rooms.visits(service.clone(), name, &filter, size + 1).await?;
        // Report an unknown room only if it neither exists now nor has any recorded visits.
        if stored.is_empty()
            && rooms.find(service.clone(), name).await?.is_none()
            && rooms
                .visits(service, name, &VisitFilter::default(), 1)
                .await?
                .is_empty()
        {
            return Err(OpsError::RoomNotFound(jid));
        }

        let next = truncate_page(&mut stored, size).map(|visit| visit.id.to_string());
        let visits = stored.into_iter().map(|visit| Visit {
            jid: visit.visitor.jid,
            nick: visit.visitor.nick,
            joined_at: visit.joined_at,
            left_at: visit.left_at,
            is_room_destroyed: visit.is_room_destroyed,
        });
        Ok(VisitPage {
            visits: visits.collect(),
            next,
        })
    }
}

/// Find rooms that no longer exist but still have visit history, most recently visited first.
#[derive(Debug, Default)]
pub struct FindPastRooms {
    /// Domain of the host. Defaults to all hosts.
    pub host: Option<String>,
    /// Part of the room's name, or its JID. An empty string matches all rooms.
    pub text: String,
    /// Maximum number of rooms, 1 to 499.
    pub limit: u32,
}

/// A room that no longer exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastRoom {
    /// The room's former JID.
    pub jid: String,
    /// When its last occupant left.
    pub left_at: Timestamp,
}

impl Operation for FindPastRooms {
    const NAME: &str = "room.past.find";
    const PERMISSION: Permission = SearchVisits::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<PastRoom>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<PastRoom>, OpsError> {
        let size = Page::validate_size(Some(self.limit))?;
        let host_filter = cx.host_filter(self.host.as_deref()).await?;
        let text = self.text.split('@').next().unwrap_or_default().trim().to_lowercase();
        let mut hosts = cx.storage.hosts().list().await?;
        let mut found = Vec::new();
        hosts.retain(|host| host_filter.is_none_or(|host_filter| host.id == host_filter));
        for host in hosts {
            for room in cx.storage.rooms().past_rooms(host.id, &text, size).await? {
                let (subdomain, name) = RoomService::split_key(&room.key);
                let domain = host_room_services(cx, &host).find(|(_, service)| service.subdomain == subdomain);
                found.extend(domain.map(|(domain, _)| PastRoom {
                    jid: format!("{name}@{domain}"),
                    left_at: room.left_at,
                }));
            }
        }
        found.sort_by_key(|room| std::cmp::Reverse(room.left_at));
        found.truncate(size as usize);
        Ok(found)
    }
}
