//! Service discovery for a room (XEP-0045 §6.4, §6.5, §7.12).

use protocol::{
    Child, Condition, StanzaError, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        disco::{Identity, Info, Item, Items},
        muc::{INFO_FORM, OFFLINE_FEATURE},
    },
};

use super::hats;
use crate::{
    affiliation_versions, directory,
    permissions::Permission,
    room_request::{Reply, RoomRequest},
    state::RoomState,
};

/// Disco node for querying the requester's reserved nickname (§7.12).
const OWN_NICKNAME: &str = "x-roomuser-item";

/// Features that every room advertises.
const FEATURES: [&str; 18] = [
    ns::MUC,
    // Reflected messages keep the client's `id` (§7.4).
    "http://jabber.org/protocol/muc#stable_id",
    // XEP-0410 §3.3.
    "http://jabber.org/protocol/muc#self-ping-optimization",
    ns::DISCO_INFO,
    ns::DISCO_ITEMS,
    ns::PING,
    ns::COMMANDS,
    ns::HATS,
    affiliation_versions::NS,
    ns::VCARD,
    ns::STANZA_IDS,
    ns::OCCUPANT_ID,
    ns::RETRACT,
    "urn:xmpp:message-retract:1#tombstone",
    ns::MODERATE,
    ns::LEGACY_RETRACT,
    ns::LEGACY_MODERATE,
    OFFLINE_FEATURE,
];

/// Responds to a `disco#info` query.
pub(super) fn info(request: &RoomRequest<'_>, node: Option<&str>) -> Result<Reply, StanzaError> {
    let info = match node {
        None => room_info(request),
        Some(OWN_NICKNAME) => own_nickname(request),
        Some(_) => return Err(Condition::ItemNotFound.into()),
    };
    Ok(Reply::Result(info.to_element()))
}

/// Responds to a `disco#items` query with the occupants or commands that the sender is allowed to see.
pub(super) fn items(request: &RoomRequest<'_>, node: Option<&str>) -> Result<Reply, StanzaError> {
    match node {
        None => {}
        Some(ns::COMMANDS) => return Ok(hats::commands(request)),
        Some(_) => return Err(Condition::ItemNotFound.into()),
    }
    let may_list = request.may(Permission::ListOccupants);
    let occupants = request.room.occupants.iter();
    let visible = occupants.filter(|occupant| may_list && request.room.is_visible(occupant.role));
    let mut items = Items {
        node: None,
        items: visible
            .map(|occupant| Item {
                jid: occupant.occupant_jid.clone(),
                node: None,
                name: None,
            })
            .collect(),
    };
    directory::truncate_to_size(&mut items.items, request.inputs.max_list_bytes);
    Ok(Reply::Result(items.to_element()))
}

fn own_nickname(request: &RoomRequest<'_>) -> Info {
    let nick = request.room.affiliations.reserved_nick(request.sender);
    Info {
        node: Some(OWN_NICKNAME.to_owned()),
        identities: nick.map(|nick| identity(nick.as_str())).into_iter().collect(),
        ..Info::default()
    }
}

fn identity(name: &str) -> Identity {
    Identity::new("conference", "text", name)
}

fn room_info(request: &RoomRequest<'_>) -> Info {
    let config = &request.room.config;
    let kinds = [
        (config.is_public, "muc_public", "muc_hidden"),
        (config.is_persistent, "muc_persistent", "muc_temporary"),
        (config.is_members_only, "muc_membersonly", "muc_open"),
        (config.is_moderated, "muc_moderated", "muc_unmoderated"),
        (config.is_password_protected, "muc_passwordprotected", "muc_unsecured"),
        (config.is_non_anonymous(), "muc_nonanonymous", "muc_semianonymous"),
    ];
    let kinds = kinds.map(|(is_enabled, yes, no)| if is_enabled { yes } else { no });
    let registration = config.allows_registration.then_some(ns::REGISTER);
    let archive: &[&str] = if config.is_archived {
        request.inputs.archive_features
    } else {
        &[]
    };
    let name = match config.title.as_str() {
        "" => request.room.jid.local().unwrap_or_default(),
        title => title,
    };
    Info {
        node: None,
        identities: vec![identity(name)],
        features: FEATURES
            .into_iter()
            .chain(kinds)
            .chain(registration)
            .chain(archive.iter().copied())
            .map(str::to_owned)
            .collect(),
        forms: vec![form(request)],
    }
}

/// Builds the extended info form. The subject is included only if the sender may read the room's messages.
fn form(request: &RoomRequest<'_>) -> Form {
    let config = &request.room.config;
    let subject = request
        .may(Permission::ReadArchive)
        .then(|| subject(request.room))
        .flatten();
    let flag = |var, value: bool| Field::new(var, FieldKind::Boolean).value(if value { "1" } else { "0" });
    let text = |var, value: &str| Field::new(var, FieldKind::TextSingle).value(value);
    let may_change_subject = config.participants_may_change_subject;
    let avatar_hash = request.room.avatar_hash.as_deref().unwrap_or_default();

    // Client libraries validate the registered field types (XEP-0045 §15.5, XEP-0486).
    let fields = [
        text("muc#roominfo_subject", &subject.unwrap_or_default()),
        flag("muc#roominfo_subjectmod", may_change_subject),
        // COMPAT(Conversations, 2): reads one of these two instead of the registered field above.
        flag("muc#roomconfig_changesubject", may_change_subject),
        flag("muc#roominfo_changesubject", may_change_subject),
        text("muc#roominfo_occupants", &request.room.occupants.len().to_string()),
        text("muc#roominfo_lang", &config.language),
        Field::new("muc#roominfo_avatarhash", FieldKind::TextMulti).value(avatar_hash),
        // Gajim still expects this field name, which predates XEP-0486.
        text("{http://modules.prosody.im/mod_vcard_muc}avatar#sha1", avatar_hash),
        text("muc#roominfo_slow_mode_duration", &config.slow_mode_secs.to_string()),
        text("muc#maxhistoryfetch", &config.max_history.to_string()),
        text("muc#roomconfig_pubsub", &config.pubsub_node),
        // COMPAT(Movim, 2026-08): reads ejabberd's name for the field above.
        text("muc#roominfo_pubsub", &config.pubsub_node),
        flag("muc#roomconfig_allowinvites", config.members_may_invite),
        Field::new("muc#roomconfig_allowpm", FieldKind::ListSingle).value(config.private_messages_value()),
        // COMPAT(Gajim, 2026-08): fetches occupants' avatars unless this ejabberd field says that it would fail.
        flag("muc#roomconfig_allow_query_users", config.allows_queries),
        text("hats#hash", &config.hats.hash().unwrap_or_default()),
    ];
    // Include the name and description even if empty, so that clients can detect an unnamed room.
    let mut form = Form::with_form_type(FormKind::Result, INFO_FORM)
        .field(text("muc#roomconfig_roomname", &config.title))
        .field(text("muc#roominfo_description", &config.description));
    let has_value = |field: &Field| field.values.iter().any(|value| !value.is_empty());
    form.fields.extend(fields.into_iter().filter(has_value));
    form
}

fn subject(room: &RoomState) -> Option<String> {
    let message = &room.subject.as_ref()?.stanza;
    message.find("subject", ns::CLIENT).map(Child::text)
}
