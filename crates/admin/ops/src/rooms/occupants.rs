//! Listing and kicking room occupants.

use protocol::{
    Element, IqType, ns,
    xep::muc::{Item, Role},
};

use super::{Affiliation, find_room, parse_reason, room_audit_entry, validate_text};
use crate::operation::prelude::*;

/// List the occupants of a room.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListOccupants {
    /// Room JID.
    pub room: String,
}

/// A room's current occupants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OccupantList {
    /// Occupants, sorted by nickname.
    pub occupants: Vec<Occupant>,
}

/// A room occupant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Occupant {
    /// Nickname in the room.
    pub nick: String,
    /// Real JID.
    pub jid: String,
    /// Role: `visitor`, `participant` or `moderator`.
    pub role: String,
    /// The occupant's affiliation with the room.
    pub affiliation: Affiliation,
}

impl Operation for ListOccupants {
    const NAME: &str = "room.occupants";
    const ROUTE: Route = Route::get("/rooms/{room}/occupants");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = OccupantList;

    async fn run(self, cx: Call<'_>) -> Result<OccupantList, OpsError> {
        let found = find_room(cx, &self.room).await?;
        let mut occupants = Vec::new();
        for role in [Role::Moderator, Role::Participant, Role::Visitor] {
            let role_filter = Item {
                role: Some(role),
                ..Item::default()
            };
            let response = match cx
                .rooms
                .request(&found.jid, IqType::Get, admin_query(&role_filter))
                .await
            {
                Err(OpsError::NotRunning) => return Ok(OccupantList::default()),
                response => response?,
            };
            let items = response.iter().flat_map(Element::elements);
            occupants.extend(items.filter_map(|item| Occupant::from_item(Item::parse(item).ok()?, role)));
        }

        // An occupant whose role changed between the queries may appear twice.
        occupants.sort_by(|one, other| one.nick.cmp(&other.nick));
        occupants.dedup_by(|one, other| one.nick == other.nick);
        Ok(OccupantList { occupants })
    }
}

impl Occupant {
    fn from_item(item: Item, role: Role) -> Option<Self> {
        Some(Self {
            nick: item.nick?,
            jid: item.jid?.to_string(),
            role: role.as_str().to_owned(),
            affiliation: item.affiliation.unwrap_or_default().into(),
        })
    }
}

/// Kick an occupant from a room. To ban them, set their affiliation to outcast.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct KickOccupant {
    /// Room JID, such as garden@conference.localhost.
    pub room: String,
    /// The occupant's nickname.
    pub nick: String,
    /// Reason shown to the room's occupants.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub reason: String,
}

impl Operation for KickOccupant {
    const NAME: &str = "room.kick";
    const ROUTE: Route = Route::delete("/rooms/{room}/occupants/{nick}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_audit_entry(&self.room).after(format!("{} {}", self.nick, self.reason).trim().to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = find_room(cx, &self.room).await?;
        // Discard the trimmed result, because a nickname may begin with a space.
        validate_text(&self.nick)?;
        let item = Item {
            role: Some(Role::None),
            nick: Some(self.nick),
            reason: parse_reason(&self.reason)?,
            ..Item::default()
        };
        found.send_change(cx, admin_query(&item)).await
    }
}

impl Command for KickOccupant {
    fn print(&self, (): &()) -> Printout {
        format!("{} is no longer in the room", self.nick).into()
    }
}

/// Wraps one item in a `muc#admin` query (XEP-0045 §9).
pub(super) fn admin_query(item: &Item) -> Element {
    Element::new("query", ns::MUC_ADMIN).child(item.to_element(ns::MUC_ADMIN))
}
