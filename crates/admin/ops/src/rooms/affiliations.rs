//! Room affiliations for users and groups (XEP-0045 §5.2).

use std::fmt;

use protocol::{Jid, xep::muc};

use super::{find_room, occupants::admin_query, parse_reason, resolve_user, room_audit_entry};
use crate::{lookup::audit_jid, operation::prelude::*};

/// A user's long-lived association with a room (XEP-0045 §5.2).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Affiliation {
    /// Room owner.
    Owner,
    /// Room administrator.
    Admin,
    /// Room member.
    Member,
    /// No affiliation.
    #[default]
    None,
    /// Banned from the room.
    Outcast,
}

/// List a room's owners, administrators, members and banned users.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListAffiliations {
    /// Room JID.
    pub room: String,
    /// Only this affiliation.
    #[schema(inline)]
    pub affiliation: Option<Affiliation>,
    /// Only JIDs containing this text, ignoring case.
    #[serde(default)]
    pub text: String,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of affiliations, sorted by JID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AffiliationPage {
    /// Affiliations on this page.
    pub affiliations: Vec<AffiliationEntry>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// An entry in a room's affiliation list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Affiliated)]
pub struct AffiliationEntry {
    /// Bare JID, or a domain whose users are all banned.
    pub jid: String,
    /// The JID's affiliation with the room.
    pub affiliation: Affiliation,
    /// Nickname reserved for this user.
    pub nick: Option<String>,
    /// Reason given when the affiliation was set.
    pub reason: Option<String>,
}

impl Operation for ListAffiliations {
    const NAME: &str = "room.affiliation.list";
    const ROUTE: Route = Route::get("/rooms/{room}/affiliations");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = AffiliationPage;

    async fn run(self, cx: Call<'_>) -> Result<AffiliationPage, OpsError> {
        let size = self.page.size()?;
        let found = find_room(cx, &self.room).await?;
        let text = self.text.trim().to_lowercase();
        // A room's affiliations are limited by `muc.max_affiliations`, so filter them in memory.
        let stored = cx.storage.rooms().affiliations(found.id()).await?;
        let all = stored.into_iter().filter_map(|stored| {
            Some(AffiliationEntry {
                affiliation: Affiliation::parse(&stored.affiliation)?,
                jid: stored.jid,
                nick: stored.nick,
                reason: stored.reason,
            })
        });
        let mut affiliations: Vec<AffiliationEntry> = all
            .filter(|entry| self.affiliation.is_none_or(|wanted| entry.affiliation == wanted))
            .filter(|entry| entry.jid.contains(&text) && entry.jid > self.page.after)
            .take(size as usize + 1)
            .collect();
        let next = truncate_page(&mut affiliations, size).map(|entry| entry.jid.clone());
        Ok(AffiliationPage { affiliations, next })
    }
}

/// Set a user's affiliation with a room.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetAffiliation {
    /// Room JID.
    pub room: String,
    /// Bare JID, or a domain to ban.
    pub address: String,
    /// New affiliation. Use `none` to remove it, or `outcast` to ban.
    pub affiliation: Affiliation,
    /// Reason shown to the room's occupants.
    #[serde(default)]
    pub reason: String,
}

impl Operation for SetAffiliation {
    const NAME: &str = "room.affiliation";
    const ROUTE: Route = Route::put("/rooms/{room}/affiliations/{address}").body("NewAffiliation");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = format!("{}: {} {}", audit_jid(&self.address), self.affiliation, self.reason);
        Some(room_audit_entry(&self.room).after(after.trim().to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = find_room(cx, &self.room).await?;
        let jid = match self.affiliation {
            Affiliation::Member | Affiliation::Admin | Affiliation::Owner => resolve_user(cx, &self.address).await?,
            Affiliation::None | Affiliation::Outcast => {
                let jid = self.address.trim().parse::<Jid>();
                jid.map_err(|_| OpsError::InvalidAccountJid(self.address))?.to_bare()
            }
        };
        let item = muc::Item {
            affiliation: muc::Affiliation::parse(&self.affiliation.to_string()),
            jid: Some(jid),
            reason: parse_reason(&self.reason)?,
            ..muc::Item::default()
        };
        found.send_change(cx, admin_query(&item)).await
    }
}

/// List the groups whose members have an affiliation with the room.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListRoomGroups {
    /// Room JID, such as garden@conference.localhost.
    pub room: String,
}

/// Groups whose members have an affiliation with a room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomGroupList {
    /// Groups, sorted by name.
    pub groups: Vec<RoomGroup>,
}

/// A group whose members have an affiliation with a room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomGroup {
    /// Name of a group on the room's host.
    pub name: String,
    /// Affiliation given to the group's members.
    pub affiliation: Affiliation,
}

impl Operation for ListRoomGroups {
    const NAME: &str = "room.affiliation.groups";
    const ROUTE: Route = Route::get("/rooms/{room}/groups");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomGroupList;

    async fn run(self, cx: Call<'_>) -> Result<RoomGroupList, OpsError> {
        let found = find_room(cx, &self.room).await?;
        let stored = cx.storage.rooms().groups(found.id()).await?;
        let groups = stored.into_iter().filter_map(|group| {
            Some(RoomGroup {
                affiliation: Affiliation::parse(&group.affiliation)?,
                name: group.name,
            })
        });
        Ok(RoomGroupList {
            groups: groups.collect(),
        })
    }
}

impl Command for ListRoomGroups {
    fn print(&self, list: &RoomGroupList) -> Printout {
        Printout::table(&list.groups, ["GROUP", "AFFILIATION"], |group| {
            [group.name.clone(), group.affiliation.to_string()]
        })
    }
}

/// Give a group's members an affiliation with a room, for as long as they are in the group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetRoomGroup {
    /// Room JID.
    pub room: String,
    /// Name of a group on the room's host.
    pub group: String,
    /// `owner`, `admin` or `member`, or `none` to remove the affiliation.
    pub affiliation: Affiliation,
}

impl Operation for SetRoomGroup {
    const NAME: &str = "room.group";
    const ROUTE: Route = Route::put("/rooms/{room}/groups/{group}").body("NewGroupAffiliation");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_audit_entry(&self.room).after(format!("{}: {}", self.group, self.affiliation)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = find_room(cx, &self.room).await?;
        let affiliation = match self.affiliation {
            Affiliation::Outcast => return Err(OpsError::InvalidInput(text!("a group cannot be banned from a room"))),
            Affiliation::None => None,
            other => Some(other.to_string()),
        };
        let group = cx.storage.groups().get(found.room.host, &self.group).await?;
        let group = group.ok_or(OpsError::GroupNotFound(self.group))?;
        // The room picks up the change within a second.
        Ok(cx
            .storage
            .rooms()
            .set_group(found.id(), group.id, affiliation.as_deref())
            .await?)
    }
}

impl Affiliation {
    /// Parses an XEP-0045 affiliation name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::from_str(name, false).ok()
    }
}

impl From<muc::Affiliation> for Affiliation {
    fn from(affiliation: muc::Affiliation) -> Self {
        Self::parse(affiliation.as_str()).unwrap_or_default()
    }
}

impl fmt::Display for Affiliation {
    /// Writes the XEP-0045 affiliation name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
