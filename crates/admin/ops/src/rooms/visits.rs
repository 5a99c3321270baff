//! Record of who was in a room, and when.

use storage::{RoomService, VisitFilter};

use super::{locate_room, services::domains_of};
use crate::{accounts::searched_address, lookup::logged_address, operation::prelude::*};

/// List who was in a room, the latest first, also after the room has ended. Only owners may do this,
/// and it is recorded in the audit log.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SearchVisits {
    /// Address of the chat room.
    pub room: String,
    /// Address of a person. Default: everybody.
    #[serde(default)]
    pub with: String,
    /// Only people who were there at this time or later.
    #[serde(default, deserialize_with = "read_time")]
    pub since: Option<Timestamp>,
    /// Only people who entered before this time.
    #[serde(default, deserialize_with = "read_time")]
    pub until: Option<Timestamp>,
    /// Start of the page: the `next` value of the previous page.
    pub before: Option<String>,
    /// Maximum number of entries, 1 to 499. Default: 50.
    pub limit: Option<u32>,
}

/// A page of visits, the latest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VisitPage {
    /// The visits.
    pub visits: Vec<Visit>,
    /// Value of `before` for the next page. None after the last page.
    pub next: Option<String>,
}

/// A visit of a room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Visit {
    /// Address of the person.
    pub jid: String,
    /// Nickname.
    pub nick: String,
    /// Time of entering.
    pub entered_at: Timestamp,
    /// Time of leaving. None: the person is still there.
    pub left_at: Option<Timestamp>,
    /// Whether the room has ended since. A later room may have its address.
    #[serde(default)]
    pub has_room_ended: bool,
}

impl Operation for SearchVisits {
    const NAME: &str = "room.visits.search";
    const ROUTE: Route = Route::post("/rooms/{room}/visits/search").body("NewVisitSearch");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsMetadata];
    type Output = VisitPage;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let who = match self.with.trim() {
            "" => "everybody".to_owned(),
            with => logged_address(with),
        };
        Some(Entry::of(&self.room).after(format!("visits of {who}")))
    }

    async fn run(self, cx: Call<'_>) -> Result<VisitPage, OpsError> {
        let (size, (jid, service)) = (Page::size_of(self.limit)?, locate_room(cx, &self.room).await?);
        let (rooms, name) = (cx.storage.rooms(), jid.local().unwrap_or_default());
        let filter = VisitFilter {
            jid: searched_address(&self.with)?
                .map(|jid| jid.bare_str().to_owned())
                .unwrap_or_default(),
            since: self.since,
            until: self.until,
            before: self.before.map(|id| parse_id(&id, "before")).transpose()?,
        };
        let mut stored = rooms.visits(service.clone(), name, &filter, size + 1).await?;
        if stored.is_empty()
            && rooms.find(service.clone(), name).await?.is_none()
            && rooms
                .visits(service, name, &VisitFilter::default(), 1)
                .await?
                .is_empty()
        {
            return Err(OpsError::NoRoom(jid));
        }
        let next = cut_page(&mut stored, size).map(|visit| visit.id.to_string());
        let visits = stored.into_iter().map(|visit| Visit {
            jid: visit.visitor.jid,
            nick: visit.visitor.nick,
            entered_at: visit.entered_at,
            left_at: visit.left_at,
            has_room_ended: visit.has_room_ended,
        });
        Ok(VisitPage {
            visits: visits.collect(),
            next,
        })
    }
}

/// Find the rooms that have ended and whose visits are still kept, the last visited first.
#[derive(Debug, Default)]
pub struct FindPastRooms {
    /// The host. Default: all hosts.
    pub host: Option<String>,
    /// Part of the room's name, or its address. Empty: all.
    pub text: String,
    /// Maximum number of rooms, 1 to 499.
    pub limit: u32,
}

/// A room that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastRoom {
    /// Its address.
    pub jid: String,
    /// End of its last visit.
    pub left_at: Timestamp,
}

impl Operation for FindPastRooms {
    const NAME: &str = "room.past.find";
    const NEEDS: Needs = SearchVisits::NEEDS;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<PastRoom>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<PastRoom>, OpsError> {
        let (size, only) = (
            Page::size_of(Some(self.limit))?,
            cx.only_host(self.host.as_deref()).await?,
        );
        let text = self.text.split('@').next().unwrap_or_default().trim().to_lowercase();
        let (mut hosts, mut found) = (cx.storage.hosts().list().await?, Vec::new());
        hosts.retain(|host| only.is_none_or(|only| host.id == only));
        for host in hosts {
            for room in cx.storage.rooms().past_rooms(host.id, &text, size).await? {
                let (subdomain, name) = RoomService::split_key(&room.key);
                let domain = domains_of(cx, &host).find(|(_, service)| service.subdomain == subdomain);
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
