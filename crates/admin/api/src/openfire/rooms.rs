//! The `/chatrooms` and `/chatservices` endpoints.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use ops::{
    access::ListAdministrators,
    openfire_api::{InviteToRoom, ReadHistory, ReadRoom, SetSubject, localpart},
    rooms::{
        Affiliation, AffiliationChange, ConfigureRoom, CreateRoom, DestroyRoom, ListOccupants, ListRoomServices,
        ListRooms, SetRoomService,
    },
};
use serde_json::{Value, json};

use super::{
    Call, affiliations,
    format::{ApiError, ApiResult, Reply, list_field, required_field, string_field, string_list_field},
    groups, jid_localpart, success_reply,
};

/// Maps Openfire's Boolean room settings to configuration form fields (XEP-0045 §16.5.3).
const BOOLEAN_FIELDS: [(&str, &str); 10] = [
    ("persistent", "muc#roomconfig_persistentroom"),
    ("publicRoom", "muc#roomconfig_publicroom"),
    ("registrationEnabled", "x-muc#roomconfig_registration"),
    ("canOccupantsChangeSubject", "muc#roomconfig_changesubject"),
    ("canOccupantsInvite", "muc#roomconfig_allowinvites"),
    ("canChangeNickname", "x-muc#roomconfig_canchangenick"),
    ("logEnabled", "muc#roomconfig_enablearchiving"),
    ("loginRestrictedToNickname", "x-muc#roomconfig_reservednick"),
    ("membersOnly", "muc#roomconfig_membersonly"),
    ("moderated", "muc#roomconfig_moderatedroom"),
];
/// Maps Openfire's string and numeric room settings to configuration form fields.
const TEXT_FIELDS: [(&str, &str); 5] = [
    ("naturalName", "muc#roomconfig_roomname"),
    ("description", "muc#roomconfig_roomdesc"),
    ("password", PASSWORD),
    ("maxUsers", "muc#roomconfig_maxusers"),
    ("allowPM", "muc#roomconfig_allowpm"),
];
const PASSWORD: &str = "muc#roomconfig_roomsecret";
const HAS_PASSWORD: &str = "muc#roomconfig_passwordprotectedroom";
const WHOIS: &str = "muc#roomconfig_whois";
const BROADCAST: &str = "muc#roomconfig_presencebroadcast";

pub(super) async fn handle(call: &Call, method: &str, path: &[&str]) -> ApiResult {
    let body = &call.body;
    let room = room_jid(call, path.get(1).unwrap_or(&""));
    match (method, path) {
        ("GET", ["chatservices"]) => {
            let services = call
                .run(ListRoomServices {
                    host: call.host.clone(),
                })
                .await?
                .services
                .into_iter();
            let services = services
                .map(|service| json!({ "serviceName": service.subdomain, "description": service.title, "hidden": service.is_hidden }));
            return Ok(Reply::List(
                ["chatService", "chatServices", "chatService"],
                services.collect(),
            ));
        }
        ("POST", ["chatservices"]) => add_service(call).await?,
        ("GET", ["chatrooms"]) => return list_rooms(call).await,
        ("GET", ["chatrooms", _]) => return Ok(Reply::Object("chatRoom", room_to_json(call, &room).await?)),
        ("POST", ["chatrooms"]) => save(call, body).await?,
        ("POST", ["chatrooms", "bulk"]) => return Ok(save_all(call).await),
        ("PUT", ["chatrooms", _]) => {
            call.run(ReadRoom { room: room.clone() }).await?;
            if string_field(body, "roomName").is_some_and(|name| room_jid(call, &name) != room) {
                return Err(ApiError::invalid("The name in the body does not match the path."));
            }
            update(call, &room, body).await?;
        }
        ("DELETE", ["chatrooms", _]) => {
            call.run(DestroyRoom {
                room,
                ..DestroyRoom::default()
            })
            .await?;
        }
        ("GET", ["chatrooms", _, kind @ ("occupants" | "participants")]) => {
            return occupants(call, room, *kind == "occupants").await;
        }
        ("GET", ["chatrooms", _, "chathistory"]) => {
            let messages = call.run(ReadHistory { room }).await?.into_iter().map(|message| {
                json!({ "from": message.occupant, "type": "groupchat", "body": message.body, "delay_stamp": format!("{:.3}", message.at), "delay_from": message.sender })
            });
            return Ok(Reply::List(["message", "messages", "message"], messages.collect()));
        }
        ("POST", ["chatrooms", _, "invite", names @ ..]) => {
            let names = names
                .iter()
                .map(|name| (*name).to_owned())
                .chain(string_list_field(body, "jidsToInvite").unwrap_or_default());
            invite(call, &room, names.collect()).await?;
            return Ok(Reply::Empty(StatusCode::OK));
        }
        (_, ["chatrooms", _, name, rest @ ..]) => {
            return affiliations::handle(call, method, &room, name, rest).await;
        }
        _ => return Err(ApiError::unknown_route()),
    }
    Ok(success_reply(method))
}

fn room_jid(call: &Call, name: &str) -> String {
    format!(
        "{}@{}.{}",
        localpart(name),
        call.parameter("servicename").unwrap_or("conference"),
        call.host
    )
}

async fn add_service(call: &Call) -> Result<(), ApiError> {
    let host = call.host.clone();
    let subdomain = required_field(&call.body, "serviceName")?.to_lowercase();
    if call
        .run(ListRoomServices { host: host.clone() })
        .await?
        .services
        .iter()
        .any(|service| service.subdomain == subdomain)
    {
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            "AlreadyExistsException",
            "The service already exists.",
            &subdomain,
        ));
    }
    let title = string_field(&call.body, "description").unwrap_or_default();
    let hidden = bool_field(&call.body, "hidden") == Some(true);
    call.run(SetRoomService {
        host,
        subdomain,
        title,
        hidden,
        restricted: false,
    })
    .await
}

async fn list_rooms(call: &Call) -> ApiResult {
    let text = call.parameter("search").unwrap_or_default();
    let request = |page| ListRooms {
        host: Some(call.host.clone()),
        text: text.to_owned(),
        page,
        ..ListRooms::default()
    };
    let mut entries = Vec::new();
    for room in call.collect_pages(request, |page| (page.rooms, page.next)).await? {
        if room.jid == room_jid(call, jid_localpart(&room.jid))
            && (room.is_public || call.parameter("type") == Some("all"))
        {
            entries.push(room_to_json(call, &room.jid).await?);
        }
    }
    Ok(Reply::List(["chatRooms", "chatRooms", "chatRoom"], entries))
}

async fn room_to_json(call: &Call, room: &str) -> Result<Value, ApiError> {
    let details = call.run(ReadRoom { room: room.to_owned() }).await?;
    let value = |field| details.values(field).first().map_or("", String::as_str);
    let is_enabled = |field| matches!(value(field), "1" | "true");
    let created = details.created_at.as_millisecond();
    let mut room_json = json!({
        "roomName": jid_localpart(room),
        "subject": details.subject,
        "creationDate": created,
        "modificationDate": created,
        "canAnyoneDiscoverJID": value(WHOIS) == "anyone",
        "broadcastPresenceRoles": details.values(BROADCAST),
    });
    for (name, field) in BOOLEAN_FIELDS {
        room_json[name] = is_enabled(field).into();
    }
    for (name, field) in TEXT_FIELDS {
        room_json[name] = match name {
            "maxUsers" => value(field).parse().unwrap_or(0).into(),
            "password" if !is_enabled(HAS_PASSWORD) => Value::Null,
            _ => value(field).into(),
        };
    }
    affiliations::add_to_room_json(call, room, &mut room_json).await?;
    Ok(room_json)
}

/// Creates a room, or updates it if it already exists.
async fn save(call: &Call, fields: &Value) -> Result<(), ApiError> {
    let jid = room_jid(call, &required_field(fields, "roomName")?);
    match call.run(ReadRoom { room: jid.clone() }).await {
        Err(failure) if failure.status == StatusCode::NOT_FOUND => {}
        found => return update(call, &jid, found.map(|_| fields)?).await,
    }

    let owner = match string_list_field(fields, "owners").unwrap_or_default().first() {
        Some(owner) => call.to_jid(owner),
        None => {
            // Default to an administrator: this host's `admin` account if possible, then any on this host, then any
            // other.
            let all = call
                .run_as_server(ListAdministrators {})
                .await?
                .administrators
                .into_iter()
                .map(|administrator| administrator.jid);
            let first = all.min_by_key(|jid| (*jid != call.account_jid("admin"), !jid.ends_with(&call.host)));
            first.ok_or_else(|| {
                ApiError::invalid("The room needs an owner, but none was given and the server has no administrator.")
            })?
        }
    };
    call.run(CreateRoom {
        jid: jid.clone(),
        owner,
        settings: settings(fields),
    })
    .await?;
    update_subject_and_affiliations(call, &jid, fields).await
}

async fn save_all(call: &Call) -> Reply {
    let mut success = Vec::new();
    let mut failure = Vec::new();
    for room in list_field(&call.body, "chatRooms").unwrap_or_default() {
        let result = |kind, message: &str| json!({ "roomName": string_field(room, "roomName"), "resultType": kind, "message": message });
        match save(call, room).await {
            Ok(()) => success.push(result("Success", "The room was created.")),
            Err(error) => failure.push(result("Failure", &error.message)),
        }
    }
    Reply::Object(
        "results",
        json!({ "success": success, "failure": failure, "other": [] }),
    )
}

async fn update(call: &Call, room: &str, fields: &Value) -> Result<(), ApiError> {
    call.run(ConfigureRoom {
        room: room.to_owned(),
        settings: settings(fields),
    })
    .await?;
    update_subject_and_affiliations(call, room, fields).await
}

/// Translates the request's fields into room configuration values.
fn settings(fields: &Value) -> BTreeMap<String, Vec<String>> {
    let flags = BOOLEAN_FIELDS
        .into_iter()
        .filter_map(|(name, field)| Some((field, bool_field(fields, name)?.to_string())));
    let values = TEXT_FIELDS
        .into_iter()
        .filter_map(|(name, field)| Some((field, string_field(fields, name)?)));
    let whois = bool_field(fields, "canAnyoneDiscoverJID")
        .map(|is_public| (WHOIS, if is_public { "anyone" } else { "moderators" }.to_owned()));
    let has_password = (
        HAS_PASSWORD,
        string_field(fields, "password")
            .is_some_and(|password| !password.is_empty())
            .to_string(),
    );
    // Force persistence, because an empty temporary room would be destroyed immediately.
    let is_persistent = (BOOLEAN_FIELDS[0].1, true.to_string());
    let all = flags.chain(values).chain(whois).chain([has_password, is_persistent]);
    let mut settings: BTreeMap<_, _> = all.map(|(field, value)| (field.to_owned(), vec![value])).collect();
    let roles = string_list_field(fields, "broadcastPresenceRoles").filter(|roles| !roles.is_empty());
    settings.extend(roles.map(|roles| (BROADCAST.to_owned(), roles)));
    settings
}

/// Applies the subject and affiliation lists, if present in `fields`.
async fn update_subject_and_affiliations(call: &Call, room: &str, fields: &Value) -> Result<(), ApiError> {
    let current_subject = call.run(ReadRoom { room: room.to_owned() }).await?.subject;
    if let Some(subject) = string_field(fields, "subject").filter(|subject| *subject != current_subject) {
        call.run(SetSubject {
            room: room.to_owned(),
            subject,
        })
        .await?;
    }
    affiliations::replace(call, room, fields).await
}

/// Invites users and all members of groups. In a members-only room, invitees are also granted membership.
pub(super) async fn invite(call: &Call, room: &str, names: Vec<String>) -> Result<(), ApiError> {
    let details = call.run(ReadRoom { room: room.to_owned() }).await?;
    let users = affiliations::fetch_all(call, room).await?.into_iter();
    let users: BTreeMap<_, _> = users.map(|user| (user.jid, user.affiliation)).collect();
    let is_enabled = |field| {
        details
            .values(field)
            .iter()
            .any(|value| value == "1" || value == "true")
    };

    let mut group_names = BTreeSet::new();
    if names.iter().any(|name| !name.contains('@')) {
        group_names.extend(groups::fetch_all(call).await?.into_iter().map(|group| group.name));
    }
    let mut invitees = Vec::new();
    for name in &names {
        match !name.contains('@') && group_names.contains(name) {
            true => invitees.extend(groups::members(call, name).await?.into_iter().map(|member| member.jid)),
            false => invitees.push(call.to_jid(name)),
        }
    }
    invitees.retain(|to| users.get(&to.to_lowercase()) != Some(&Affiliation::Outcast));

    let new_members: Vec<_> = invitees
        .iter()
        .filter(|to| !users.contains_key(&to.to_lowercase()))
        .map(|to| AffiliationChange {
            address: to.clone(),
            affiliation: Affiliation::Member,
        })
        .collect();
    if is_enabled("muc#roomconfig_membersonly") && !new_members.is_empty() {
        affiliations::change_users(call, room, new_members, Vec::new()).await?;
    }

    for to in invitees {
        let password = if is_enabled(HAS_PASSWORD) {
            details.values(PASSWORD).concat()
        } else {
            String::new()
        };
        let reason = string_field(&call.body, "reason").unwrap_or_default();
        call.run(InviteToRoom {
            room: room.to_owned(),
            to,
            reason,
            password,
        })
        .await?;
    }
    Ok(())
}

/// Lists all occupants with their real JIDs if `include_all` is set, and only the participants otherwise.
async fn occupants(call: &Call, room: String, include_all: bool) -> ApiResult {
    let all = call
        .run(ListOccupants { room: room.clone() })
        .await?
        .occupants
        .into_iter();
    let entries = all.filter(|occupant| include_all || occupant.role == "participant").map(|occupant| {
        let jid = format!("{room}/{}", occupant.nick);
        json!({ "jid": jid, "userAddress": include_all.then_some(occupant.jid), "role": occupant.role, "affiliation": occupant.affiliation })
    });
    let names = if include_all {
        ["occupants", "occupants", "occupant"]
    } else {
        ["participants", "participants", "participant"]
    };
    Ok(Reply::List(names, entries.collect()))
}

fn bool_field(fields: &Value, name: &str) -> Option<bool> {
    string_field(fields, name).map(|value| value.eq_ignore_ascii_case("true") || value == "1")
}
