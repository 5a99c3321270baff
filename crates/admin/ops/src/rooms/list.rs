//! Listing and showing rooms.

use std::collections::HashMap;

use protocol::{Jid, ns, stream::tree, xep::data_forms::Form};
use storage::{RoomConfig, RoomFilter, RoomSearchResult, RoomService};

use super::{ResolvedRoom, find_room, room_domains};
use crate::operation::prelude::*;

/// Sorting by occupants considers only this many of the busiest rooms.
const MAX_BUSIEST: usize = 1000;
/// Rooms read per query when filtering by a setting, which the database cannot do.
const SCAN_BATCH: u32 = 500;

/// List chat rooms.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ListRooms {
    /// Domain of the host. Defaults to all hosts that the token can access.
    pub host: Option<String>,
    /// Only rooms whose name or title contains this text, ignoring case.
    #[serde(default)]
    pub text: String,
    /// Only rooms that no longer have an owner.
    #[serde(default)]
    pub without_owner: bool,
    /// Only rooms with message archiving disabled.
    #[serde(default)]
    pub without_archive: bool,
    /// Sort order. Default: `name`.
    #[serde(default)]
    #[schema(inline)]
    pub order: RoomOrder,
    /// Sort in descending order.
    #[serde(default)]
    pub descending: bool,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// Sort order for room listings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum RoomOrder {
    /// By name.
    #[default]
    Name,
    /// By creation time.
    Created,
    /// By the time of the last message.
    LastMessage,
    /// By number of occupants, highest first. Empty rooms are omitted.
    Occupants,
}

/// A page of rooms.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomPage {
    /// Rooms on this page.
    pub rooms: Vec<Room>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A chat room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Room {
    /// Room JID.
    #[schema(example = "garden@conference.example.org")]
    pub jid: String,
    /// Human-readable name. May be empty.
    pub title: String,
    /// Whether the room is publicly listed.
    pub is_public: bool,
    /// Whether the room persists after its last occupant leaves.
    pub is_persistent: bool,
    /// Whether the room archives its messages (`muc#roomconfig_enablearchiving`).
    pub has_archive: bool,
    /// Whether the room has an owner.
    pub has_owner: bool,
    /// Creation time.
    pub created_at: Timestamp,
    /// Time of the most recent stored message.
    pub last_message_at: Option<Timestamp>,
    /// Number of occupants. Null if unknown because a node is unreachable.
    pub occupants: Option<u32>,
}

impl Operation for ListRooms {
    const NAME: &str = "room.list";
    const ROUTE: Route = Route::get("/rooms");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomPage;

    async fn run(self, cx: Call<'_>) -> Result<RoomPage, OpsError> {
        let skip = self.page.numeric_cursor()?.unwrap_or(0);
        let size = self.page.size()?;
        let domains: HashMap<String, RoomService> = room_domains(cx, self.host.as_deref()).await?.into_iter().collect();
        if domains.is_empty() {
            return Ok(RoomPage::default());
        }
        let mut found = match self.order.to_database_order() {
            Some(order) => self.search_sorted(cx, &domains, order, skip, size + 1).await?,
            None => {
                self.search_busiest(cx, &domains, skip as usize, size as usize + 1)
                    .await?
            }
        };
        let next = truncate_page(&mut found, size).map(|_| skip.saturating_add(size).to_string());
        Ok(RoomPage {
            rooms: describe_rooms(cx, found).await,
            next,
        })
    }
}

impl ListRooms {
    /// Returns matching rooms, sorted by the database. `domains` maps each MUC domain to its service.
    async fn search_sorted(
        &self,
        cx: Call<'_>,
        domains: &HashMap<String, RoomService>,
        order: storage::RoomOrder,
        skip: u32,
        count: u32,
    ) -> Result<Vec<ResolvedRoom>, OpsError> {
        let mut hosts = domains.values().map(|service| service.host);
        let filter = RoomFilter {
            // Filter by host only if all of the services belong to the same one.
            host: hosts.next().filter(|first| hosts.all(|other| other == *first)),
            text: normalize_search_term(&self.text),
            is_without_owner: self.without_owner,
            order,
            is_descending: self.descending,
        };
        let with_jid = |room: RoomSearchResult| {
            let contains_room =
                |service: &RoomService| service.host == room.host && service.subdomain == room.room.subdomain;
            let (domain, _) = domains.iter().find(|(_, service)| contains_room(service))?;
            let jid = Jid::from_parts(Some(&room.room.name), domain, None).ok()?;
            Some(ResolvedRoom { jid, room })
        };
        let rooms = if self.without_archive {
            search_without_archive(cx, &filter, skip as usize, count as usize).await?
        } else {
            cx.storage.rooms().search(&filter, skip, count).await?
        };
        Ok(rooms.into_iter().filter_map(with_jid).collect())
    }

    /// Returns matching non-empty rooms, busiest first.
    async fn search_busiest(
        &self,
        cx: Call<'_>,
        domains: &HashMap<String, RoomService>,
        mut skip: usize,
        count: usize,
    ) -> Result<Vec<ResolvedRoom>, OpsError> {
        let text = normalize_search_term(&self.text);
        let matches_filter = |room: &RoomSearchResult| {
            let has_text = room.room.name.contains(&text) || room.room.title.to_lowercase().contains(&text);
            let is_excluded = (self.without_owner && room.owners > 0) || (self.without_archive && has_archive(room));
            has_text && !is_excluded
        };

        let mut rooms = occupied_rooms(cx, domains).await;
        if text.is_empty() && !self.without_owner && !self.without_archive {
            // With no filter, earlier pages can be skipped without loading their rooms.
            rooms.drain(..skip.min(rooms.len()));
            skip = 0;
        }

        let mut found = Vec::new();
        for (service, jid) in rooms {
            let room = cx.storage.rooms().get(service, jid.local().unwrap_or_default()).await?;
            let Some(room) = room.filter(matches_filter) else {
                continue;
            };
            if skip > 0 {
                skip -= 1;
                continue;
            }
            found.push(ResolvedRoom { jid, room });
            if found.len() == count {
                break;
            }
        }
        Ok(found)
    }
}

/// Returns up to `count` matching rooms that have no archive, after skipping the first `skip` of them.
async fn search_without_archive(
    cx: Call<'_>,
    filter: &RoomFilter,
    mut skip: usize,
    count: usize,
) -> Result<Vec<RoomSearchResult>, OpsError> {
    let mut found = Vec::new();
    let mut offset = 0;
    loop {
        let mut batch = cx.storage.rooms().search(filter, offset, SCAN_BATCH).await?;
        let is_last = batch.len() < SCAN_BATCH as usize;
        batch.retain(|room| !has_archive(room));

        let skipped = skip.min(batch.len());
        skip -= skipped;
        found.extend(batch.into_iter().skip(skipped));
        if is_last || found.len() >= count {
            found.truncate(count);
            return Ok(found);
        }
        offset += SCAN_BATCH;
    }
}

fn has_archive(room: &RoomSearchResult) -> bool {
    let form = tree::parse(&room.settings, ns::CLIENT)
        .ok()
        .as_ref()
        .and_then(Form::parse);
    form.and_then(|form| form.get_bool(RoomConfig::ARCHIVE_KEY))
        .unwrap_or(true)
}

/// Show a room.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowRoom {
    /// Room JID.
    pub room: String,
}

impl Operation for ShowRoom {
    const NAME: &str = "room.show";
    const ROUTE: Route = Route::get("/rooms/{room}");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Room;

    async fn run(self, cx: Call<'_>) -> Result<Room, OpsError> {
        let found = find_room(cx, &self.room).await?;
        let missing = OpsError::RoomNotFound(found.jid.clone());
        describe_rooms(cx, vec![found]).await.pop().ok_or(missing)
    }
}

/// List the MUC service domains. Empty if the server has no MUC service.
#[derive(Debug, Default)]
pub struct ListRoomDomains {
    /// Domain of the host. Defaults to all hosts that the actor can access.
    pub host: Option<String>,
}

impl Operation for ListRoomDomains {
    const NAME: &str = "room.domains";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let domains = room_domains(cx, self.host.as_deref()).await?;
        Ok(domains.into_iter().map(|(domain, _)| domain).collect())
    }
}

/// Returns the service and JID of each non-empty room, busiest first.
async fn occupied_rooms(cx: Call<'_>, domains: &HashMap<String, RoomService>) -> Vec<(RoomService, Jid)> {
    let rooms = cx.rooms.busiest(MAX_BUSIEST).await.rooms.into_iter();
    let with_service = |(address, _): (String, u32)| {
        let jid = address.parse::<Jid>().ok()?;
        Some((domains.get(jid.domain())?.clone(), jid))
    };
    rooms.filter_map(with_service).collect()
}

/// Converts stored rooms to their API representation, adding live occupant counts.
async fn describe_rooms(cx: Call<'_>, found: Vec<ResolvedRoom>) -> Vec<Room> {
    let addresses = found.iter().map(|found| found.jid.to_string()).collect();
    let occupancy = cx.rooms.count_occupants(addresses).await;
    let counts: HashMap<String, u32> = occupancy.rooms.into_iter().collect();
    let info = |ResolvedRoom { jid, room }: ResolvedRoom| {
        let count = counts.get(jid.as_str()).copied();
        Room {
            jid: jid.to_string(),
            has_archive: has_archive(&room),
            title: room.room.title,
            is_public: room.room.is_public,
            is_persistent: room.room.is_persistent,
            has_owner: room.owners > 0,
            created_at: room.room.created_at,
            last_message_at: room.last_message.map(|id| cx.storage.clock().id_to_time(id)),
            occupants: count.or(occupancy.is_complete.then_some(0)),
        }
    };
    found.into_iter().map(info).collect()
}

impl RoomOrder {
    /// Returns the equivalent database order, or `None` for occupant counts, which the database does not have.
    fn to_database_order(self) -> Option<storage::RoomOrder> {
        match self {
            Self::Name => Some(storage::RoomOrder::Name),
            Self::Created => Some(storage::RoomOrder::Created),
            Self::LastMessage => Some(storage::RoomOrder::LastMessage),
            Self::Occupants => None,
        }
    }
}

/// Normalizes a search term, keeping only the localpart if it is a JID.
fn normalize_search_term(text: &str) -> String {
    let name = text.split('@').next().unwrap_or_default();
    name.trim().to_lowercase()
}
