//! Chat rooms of an Openfire server.

use std::collections::BTreeMap;

use api::Problem;
use ops::{
    properties::ShowProperty,
    rooms::{Affiliation, CreateRoom, SetAffiliation, SetRoomGroup},
};

use super::{
    ImportOptions, Imported,
    client::{Object, Openfire},
};
use crate::{Client, Failure};

/// Settings with a flag: name here, and name in Openfire.
const FLAGS: [(&str, &str); 10] = [
    ("muc#roomconfig_persistentroom", "persistent"),
    ("muc#roomconfig_publicroom", "publicRoom"),
    ("muc#roomconfig_membersonly", "membersOnly"),
    ("muc#roomconfig_moderatedroom", "moderated"),
    ("muc#roomconfig_allowinvites", "canOccupantsInvite"),
    ("muc#roomconfig_changesubject", "canOccupantsChangeSubject"),
    ("muc#roomconfig_enablelogging", "logEnabled"),
    ("x-muc#roomconfig_canchangenick", "canChangeNickname"),
    ("x-muc#roomconfig_reservednick", "loginRestrictedToNickname"),
    ("x-muc#roomconfig_registration", "registrationEnabled"),
];
/// Settings with a text or a number.
const TEXTS: [(&str, &str); 5] = [
    ("muc#roomconfig_roomname", "naturalName"),
    ("muc#roomconfig_roomdesc", "description"),
    ("muc#roomconfig_roomsecret", "password"),
    ("muc#roomconfig_maxusers", "maxUsers"),
    ("muc#roomconfig_allowpm", "allowPM"),
];
/// Lists of people and of groups in Openfire, and their affiliation.
const LISTS: [(&str, &str, Affiliation); 4] = [
    ("owners", "ownerGroups", Affiliation::Owner),
    ("admins", "adminGroups", Affiliation::Admin),
    ("members", "memberGroups", Affiliation::Member),
    ("outcasts", "outcastGroups", Affiliation::Outcast),
];

/// Imports all permanent rooms with their settings and affiliations.
pub(super) async fn import(
    openfire: &Openfire,
    host: &str,
    options: &ImportOptions,
    client: &mut Client,
    imported: &mut Imported,
) -> Result<(), Failure> {
    let subdomain = client
        .call(&ShowProperty {
            name: "muc.subdomain".to_owned(),
        })
        .await?;
    let query = [("type", "all"), ("servicename", options.service.as_str())];
    let rooms = openfire.get(&["chatrooms"], &query).await?.objects("chatRooms");
    for room in rooms.iter().filter(|room| room.is_set("persistent")) {
        let address = format!("{}@{}.{host}", room.text("roomName"), subdomain.value);
        let mut owners = find_owners(openfire, room).await;
        owners.extend(options.owner.clone());
        match create(&address, room, owners, client).await? {
            Ok(owner) => {
                imported.rooms += 1;
                set_affiliations(&address, &owner, room, client, imported).await?;
                set_groups(&address, room, client, imported).await?;
            }
            Err(problem) if problem.is("room-exists") => imported.existing += 1,
            Err(problem) => imported.refuse(address, problem.detail),
        }
    }
    Ok(())
}

/// People who can own a room: its owners, or the members of the groups that own it.
async fn find_owners(openfire: &Openfire, room: &Object) -> Vec<String> {
    let mut owners = room.texts("owners");
    if owners.is_empty() {
        for group in room.texts("ownerGroups") {
            // The group may have been deleted. The other rooms can be imported nevertheless.
            if let Ok(group) = openfire.get(&["groups", &group], &[]).await {
                owners.extend(group.texts("members"));
            }
        }
    }
    owners
}

/// Creates a room for the first of these owners who has an account here. Returns the owner.
async fn create(
    address: &str,
    room: &Object,
    owners: Vec<String>,
    client: &mut Client,
) -> Result<Result<String, Problem>, Failure> {
    let settings = settings(room);
    let mut owners = owners.into_iter();
    // Without any owner, the server says what is missing.
    let mut owner = owners.next().unwrap_or_default();
    loop {
        let new = CreateRoom {
            jid: address.to_owned(),
            owner: owner.clone(),
            settings: settings.clone(),
        };
        let Err(problem) = client.try_call(&new).await? else {
            return Ok(Ok(owner));
        };
        match owners.next() {
            Some(next) if problem.is("no-account") => owner = next,
            _ => return Ok(Err(problem)),
        }
    }
}

async fn set_affiliations(
    address: &str,
    owner: &str,
    room: &Object,
    client: &mut Client,
    imported: &mut Imported,
) -> Result<(), Failure> {
    for (list, _, affiliation) in LISTS {
        for person in room.texts(list).iter().filter(|person| *person != owner) {
            let request = SetAffiliation {
                room: address.to_owned(),
                address: person.clone(),
                affiliation,
                reason: String::new(),
            };
            if let Err(problem) = client.try_call(&request).await? {
                imported.refuse(format!("{person} as {affiliation} of {address}"), problem.detail);
            }
        }
    }
    Ok(())
}

/// Gives affiliations to groups, which were imported before.
async fn set_groups(address: &str, room: &Object, client: &mut Client, imported: &mut Imported) -> Result<(), Failure> {
    for (_, list, affiliation) in LISTS {
        for group in room.texts(list) {
            let request = SetRoomGroup {
                room: address.to_owned(),
                group: group.clone(),
                affiliation,
            };
            if let Err(problem) = client.try_call(&request).await? {
                imported.refuse(
                    format!("the group {group} as {affiliation} of {address}"),
                    problem.detail,
                );
            }
        }
    }
    Ok(())
}

/// The settings of a room, by their names here.
fn settings(room: &Object) -> BTreeMap<String, Vec<String>> {
    let flag = |is_set: bool| vec![if is_set { "1" } else { "0" }.to_owned()];
    let addresses_for = if room.is_set("canAnyoneDiscoverJID") {
        "anyone"
    } else {
        "moderators"
    };
    let mut settings = BTreeMap::from([
        ("muc#roomconfig_whois", vec![addresses_for.to_owned()]),
        ("muc#roomconfig_presencebroadcast", room.texts("broadcastPresenceRoles")),
        // Openfire asks for a password if there is one.
        (
            "muc#roomconfig_passwordprotectedroom",
            flag(!room.text("password").is_empty()),
        ),
    ]);
    settings.extend(FLAGS.map(|(ours, theirs)| (ours, flag(room.is_set(theirs)))));
    settings.extend(TEXTS.map(|(ours, theirs)| (ours, vec![room.text(theirs)])));
    // The others keep their default values.
    settings.retain(|_, values| values.iter().any(|value| !value.is_empty()));
    settings
        .into_iter()
        .map(|(name, values)| (name.to_owned(), values))
        .collect()
}
