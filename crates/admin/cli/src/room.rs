//! The `hearth room` commands.

use std::collections::BTreeMap;

use clap::Args;
use jiff::Timestamp;
use ops::{
    Page, Printout, format_timestamp, one_line, or_dash, parse_time,
    rooms::{
        Affiliation, AffiliationChange, ChangeAffiliations, ConfigureRoom, CreateRoom, DestroyRoom, ListAffiliations,
        ListOccupants, ListRoomGroups, ListRooms, Occupant, RoomOrder, SearchVisits, SetRoomGroup, ShowRoom,
    },
    yes_or_no,
};
use serde_json::json;

use crate::{Client, Commands, Confirmation, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<List>();
    commands.add_custom::<Show>();
    commands.add_custom::<Create>();
    commands.add_custom::<Set>();
    commands.add_custom::<Destroy>();
    commands.add_custom::<Visits>();
    commands.add_custom::<Affiliations>();
    commands.add_custom::<SetAffiliations>();
    commands.add_custom::<SetGroups>();
}

/// Configuration field that holds the room's title.
const TITLE_FIELD: &str = "muc#roomconfig_roomname";

/// List rooms.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only rooms whose name or title contains this text, ignoring case.
    #[arg(default_value = "")]
    text: String,
    /// Only rooms on this host.
    #[arg(long)]
    host: Option<String>,
    /// Only rooms whose last owner was deleted. Assign a new owner with `room affiliation set`.
    #[arg(long)]
    without_owner: bool,
    /// Only rooms with archiving disabled. Enable it with `room set ROOM muc#roomconfig_enablearchiving=1`.
    #[arg(long)]
    without_archive: bool,
    /// Sort order. Times are sorted newest first.
    #[arg(long = "sort", value_name = "ORDER", value_enum, default_value_t)]
    order: RoomOrder,
}

impl CustomCommand for List {
    const COMMAND: &str = "room.list";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = ListRooms {
            host: self.host,
            text: self.text,
            without_owner: self.without_owner,
            without_archive: self.without_archive,
            order: self.order,
            descending: self.order != RoomOrder::Name,
            page: Page::default(),
        };
        let page = client.call_all_pages(&request).await?;
        let headings = ["ROOM", "TITLE", "OCCUPANTS", "LAST MESSAGE", "OWNER", "CREATED"];
        client.output.table(&page.rooms, headings, |room| {
            [
                room.jid.clone(),
                room.title.clone(),
                or_dash(room.occupants),
                or_dash(room.last_message_at.map(format_timestamp)),
                if room.has_owner { "yes" } else { "none" }.to_owned(),
                format_timestamp(room.created_at),
            ]
        })
    }
}

/// Show a room and its occupants.
#[derive(Debug, Args)]
pub(crate) struct Show {
    /// Room JID, such as garden@conference.localhost.
    room: String,
}

impl CustomCommand for Show {
    const COMMAND: &str = "room.show";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let room = client.call(&ShowRoom { room: self.room }).await?;
        let occupants = client.call(&ListOccupants { room: room.jid.clone() }).await?.occupants;
        let mut printout = Printout::details(&[
            ("room", room.jid.clone()),
            ("title", room.title.clone()),
            ("publicly listed", yes_or_no(room.is_public)),
            ("persistent", yes_or_no(room.is_persistent)),
            ("archive", yes_or_no(room.has_archive)),
            ("has an owner", yes_or_no(room.has_owner)),
            ("created", format_timestamp(room.created_at)),
            ("last message", or_dash(room.last_message_at.map(format_timestamp))),
            ("occupants", or_dash(room.occupants)),
        ]);
        for Occupant {
            nick,
            jid,
            role,
            affiliation,
        } in &occupants
        {
            printout.text += &format!("\n  {} ({jid}): {role}, {affiliation}", one_line(nick));
        }
        client
            .output
            .print(&json!({ "room": room, "occupants": occupants }), printout)
    }
}

/// Create a room on behalf of a user.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Room JID, such as garden@conference.localhost.
    room: String,
    /// JID of the room's owner.
    #[arg(long, value_name = "ACCOUNT")]
    owner: String,
    /// Display name.
    #[arg(long)]
    title: Option<String>,
    /// Room setting, such as muc#roomconfig_membersonly=1. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
}

impl CustomCommand for Create {
    const COMMAND: &str = "room.create";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let mut settings = parse_settings(&self.settings)?;
        settings.extend(self.title.map(|title| (TITLE_FIELD.to_owned(), vec![title])));
        let request = CreateRoom {
            jid: self.room,
            owner: self.owner,
            settings,
        };
        client.print(&request, |room| format!("{}: created", room.jid)).await
    }
}

/// Change a room's settings.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Room JID, such as garden@conference.localhost.
    room: String,
    /// Room setting, such as muc#roomconfig_membersonly=1. Repeat a name to give it multiple values.
    #[arg(required = true, value_name = "NAME=VALUE")]
    settings: Vec<String>,
}

impl CustomCommand for Set {
    const COMMAND: &str = "room.set";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = ConfigureRoom {
            room: self.room,
            settings: parse_settings(&self.settings)?,
        };
        client.print(&request, |_| format!("{}: changed", request.room)).await
    }
}

/// Parses `name=value` arguments, grouping the values of repeated names.
fn parse_settings(arguments: &[String]) -> Result<BTreeMap<String, Vec<String>>, Failure> {
    let mut settings: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for text in arguments {
        let Some((name, value)) = text.split_once('=') else {
            let message = format!("invalid setting {text}: expected NAME=VALUE");
            return Err(Failure::Usage(message));
        };
        settings.entry(name.to_owned()).or_default().push(value.to_owned());
    }
    Ok(settings)
}

/// Destroy a room and delete its messages.
#[derive(Debug, Args)]
pub(crate) struct Destroy {
    #[command(flatten)]
    request: DestroyRoom,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl CustomCommand for Destroy {
    const COMMAND: &str = "room.destroy";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let room = &self.request.room;
        let found = client.call(&ShowRoom { room: room.clone() }).await?;
        self.confirmation
            .require(&format!("Destroy {} with all its messages?", found.jid))?;
        client.print(&self.request, |()| format!("{room}: destroyed")).await
    }
}

/// List who joined and left a room, newest first. Each search is recorded in the audit log.
#[derive(Debug, Args)]
pub(crate) struct Visits {
    /// Room JID, such as garden@conference.localhost.
    room: String,
    /// Only visits by this JID.
    #[arg(long, default_value = "", value_name = "ACCOUNT|DOMAIN")]
    with: String,
    /// Only occupants present at or after this time, such as 2027-01-31T12:00:00Z. A date alone means 00:00 UTC.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<Timestamp>,
    /// Only occupants who joined before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<Timestamp>,
    /// Maximum number of visits.
    #[arg(long, default_value_t = 50)]
    limit: usize,
}

impl CustomCommand for Visits {
    const COMMAND: &str = "room.visits";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = SearchVisits {
            room: self.room,
            with: self.with,
            since: self.since,
            until: self.until,
            ..SearchVisits::default()
        };
        let page = client.call_paginated(&request, self.limit).await?;
        client
            .output
            .table(&page.visits, ["JOINED", "LEFT", "JID", "NICKNAME"], |visit| {
                let left = visit
                    .left_at
                    .map_or_else(|| "still present".to_owned(), format_timestamp);
                [
                    format_timestamp(visit.joined_at),
                    left,
                    visit.jid.clone(),
                    visit.nick.clone(),
                ]
            })
    }
}

/// List the users affiliated with a room.
#[derive(Debug, Args)]
pub(crate) struct Affiliations {
    /// Room JID, such as garden@conference.localhost.
    room: String,
}

impl CustomCommand for Affiliations {
    const COMMAND: &str = "room.affiliation.list";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let room = self.room;
        let page = client
            .call_all_pages(&ListAffiliations {
                room: room.clone(),
                ..ListAffiliations::default()
            })
            .await?;
        let headings = ["JID", "AFFILIATION", "NICKNAME", "REASON"];
        let table = Printout::table(&page.affiliations, headings, |entry| {
            [
                entry.jid.clone(),
                entry.affiliation.to_string(),
                or_dash(entry.nick.as_ref()),
                or_dash(entry.reason.as_ref()),
            ]
        });
        let note = format!("this room also has group affiliations: see hearth room affiliation groups {room}");
        let has_groups = !client.call(&ListRoomGroups { room }).await?.groups.is_empty();
        client.output.print(&(), table.with_note(has_groups.then_some(note)))
    }
}

/// Set the affiliation of one or more users. If one change is rejected, none takes effect.
#[derive(Debug, Args)]
pub(crate) struct SetAffiliations {
    /// Room JID, such as garden@conference.localhost.
    room: String,
    /// New affiliation. Use none to remove it, or outcast to ban.
    affiliation: Affiliation,
    /// User JID, such as alice@localhost, or a domain to ban.
    #[arg(required = true, value_name = "ACCOUNT|DOMAIN")]
    jids: Vec<String>,
    /// Reason shown to the room's occupants.
    #[arg(long, default_value = "")]
    reason: String,
    /// Also remove this affiliation from everyone who is not listed.
    #[arg(long)]
    replace: bool,
}

impl CustomCommand for SetAffiliations {
    const COMMAND: &str = "room.affiliation.set";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let affiliation = self.affiliation;
        let changes = self
            .jids
            .into_iter()
            .map(|address| AffiliationChange { address, affiliation });
        let request = ChangeAffiliations {
            room: self.room,
            changes: changes.collect(),
            replace: if self.replace { vec![affiliation] } else { Vec::new() },
            reason: self.reason,
        };
        let printed = client.print(&request, |result| {
            let lines: Vec<String> = result
                .changed
                .iter()
                .map(|entry| format!("{}: changed", entry.address))
                .collect();
            match lines.is_empty() {
                true => "no affiliation changed".to_owned(),
                false => lines.join("\n"),
            }
        });
        printed.await
    }
}

/// Set the affiliation of one or more groups. Users inherit it for as long as they belong to the group.
#[derive(Debug, Args)]
pub(crate) struct SetGroups {
    /// Room JID, such as garden@conference.localhost.
    room: String,
    /// New affiliation: owner, admin or member; none removes it.
    affiliation: Affiliation,
    /// Name of a group on the room's host.
    #[arg(required = true)]
    groups: Vec<String>,
}

impl CustomCommand for SetGroups {
    const COMMAND: &str = "room.affiliation.set-group";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        for group in self.groups {
            let request = SetRoomGroup {
                room: self.room.clone(),
                group,
                affiliation: self.affiliation,
            };
            client
                .print(&request, |()| format!("{}: changed", request.group))
                .await?;
        }
        Ok(())
    }
}
