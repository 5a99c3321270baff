//! Record of who was in a room, and when.

use storage::VisitFilter;

use super::find_room;
use crate::{accounts::searched_address, lookup::logged_address, operation::prelude::*};

/// List who was in a room, the latest first. Only owners may do this, and it is recorded in the audit log.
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
}

impl Operation for SearchVisits {
    const NAME: &str = "room.visits.search";
    const ROUTE: Route = Route::post("/rooms/{room}/visits/search").body("NewVisitSearch");
    const NEEDS: Needs = Needs::Owner;
    type Output = VisitPage;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let who = match self.with.trim() {
            "" => "everybody".to_owned(),
            with => logged_address(with),
        };
        Some(Entry::of(&self.room).after(format!("visits of {who}")))
    }

    async fn run(self, cx: Call<'_>) -> Result<VisitPage, OpsError> {
        let (size, found) = (Page::size_of(self.limit)?, find_room(cx, &self.room).await?);
        let filter = VisitFilter {
            jid: searched_address(&self.with)?
                .map(|jid| jid.bare_str().to_owned())
                .unwrap_or_default(),
            since: self.since,
            until: self.until,
            before: self.before.map(|id| parse_id(&id, "before")).transpose()?,
        };
        let mut stored = cx.storage.rooms().visits(found.number(), &filter, size + 1).await?;
        let next = cut_page(&mut stored, size).map(|visit| visit.id.to_string());
        let visits = stored.into_iter().map(|visit| Visit {
            jid: visit.visitor.jid,
            nick: visit.visitor.nick,
            entered_at: visit.entered_at,
            left_at: visit.left_at,
        });
        Ok(VisitPage {
            visits: visits.collect(),
            next,
        })
    }
}
