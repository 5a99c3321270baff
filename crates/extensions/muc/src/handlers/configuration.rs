//! Reading and changing the room configuration, and notifying occupants of changes (XEP-0045 §10.1, §10.2).

use std::{collections::BTreeSet, sync::Arc};

use i18n::StaticText;
use protocol::{
    Condition, Element, Jid, PresenceType, StanzaError, ns,
    xep::{
        data_forms::{Field, FieldKind, Form},
        muc::Affiliation,
    },
};

use super::{destruction, leave, membership};
use crate::{
    administration::is_service,
    config::{Config, add_validation},
    notification::{Cause, configuration_message, status},
    occupants::Occupant,
    permissions::Permission,
    request::DestroyRequest,
    room_request::{Reply, RoomRequest},
};

/// Name, label and affiliation of each form field that holds an entire affiliation list. Owners are applied first so
/// that no user ends up on both lists.
const LIST_FIELDS: [(&str, StaticText, Affiliation); 2] = [
    ("muc#roomconfig_roomowners", StaticText("Owners"), Affiliation::Owner),
    (
        "muc#roomconfig_roomadmins",
        StaticText("Administrators"),
        Affiliation::Admin,
    ),
];
/// The form field that requests a public log, which Hearth does not offer.
const PUBLIC_LOG: &str = "muc#roomconfig_enablelogging";

/// Responds with the configuration form.
pub(super) fn read(request: &RoomRequest<'_>) -> Result<Reply, StanzaError> {
    request.require(Permission::Configure)?;
    let lists = LIST_FIELDS.iter().map(|(var, label, affiliation)| {
        let users = request.room.affiliations.list(*affiliation);
        let users = users.map(|(jid, _)| jid.as_str());
        Field::new(var, FieldKind::JidMulti).label(label.0).values_from(users)
    });
    let mut form = request.room.config.form();
    form.fields.extend(lists);
    // COMPAT(Smack, 3.2): throws if an app answers a field that the form lacks, and Openfire's form has this one.
    if request.inputs.is_openfire_compatible && !is_service(request.sender, &request.room.jid) {
        let public_log = Field::new(PUBLIC_LOG, FieldKind::Boolean).label("Public log (has no effect)");
        form.fields.push(public_log.value("0"));
    }
    let mut form = form.to_element();
    add_validation(&mut form);
    Ok(Reply::Result(Element::new("query", ns::MUC_OWNER).child(form)))
}

/// Applies a submitted configuration form. The first submission unlocks a new room (§10.1.2).
pub(super) fn configure(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    request.require(Permission::Configure)?;
    if is_service(request.sender, &request.room.jid) {
        check_field_names(form)?;
    }

    let before = Arc::clone(&request.room.config);
    let new_config = before.with_form(form)?;
    request.room.is_locked = false;
    let codes = status_codes(&before, &new_config);
    if new_config != *before {
        request.room.config = Arc::new(new_config);
    }
    change_lists(request, form)?;

    if request.room.config.is_members_only && !before.is_members_only {
        remove_non_members(request);
    }
    if request.room.config.visible_roles != before.visible_roles {
        update_visibility(request, &before);
    }
    if !codes.is_empty() {
        request
            .output
            .notifications
            .push(configuration_message(request.room, &codes));
    }
    Ok(())
}

/// Rejects unknown form fields, to catch a server administrator's typos. Clients are allowed to send unknown fields.
fn check_field_names(form: &Form) -> Result<(), StanzaError> {
    let is_list = |var: &str| LIST_FIELDS.iter().any(|(list, ..)| *list == var);
    let is_known = |var: &str| var == "FORM_TYPE" || is_list(var) || Config::has_setting(var);
    let mut names = form.fields.iter().filter_map(|field| field.var.as_deref());
    match names.find(|var| !is_known(var)) {
        None => Ok(()),
        Some(PUBLIC_LOG) => Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "public logging is not supported; use muc#roomconfig_enablearchiving to enable or disable the archive",
        )),
        Some(unknown) => {
            let text = format!("unknown room setting {unknown}");
            Err(StanzaError::with_text(Condition::NotAcceptable, text))
        }
    }
}

/// Configures and unlocks a room created by a server administrator. The room starts out empty, so it must be
/// persistent.
pub(super) fn create(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    request.room.config = Arc::new(Config {
        is_persistent: true,
        ..Config::clone(&request.room.config)
    });
    configure(request, form)?;
    if request.room.config.is_persistent {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::NotAcceptable,
        "a room created without occupants must be persistent",
    ))
}

/// Handles a canceled configuration form. A room that is still locked is destroyed; any other is left unchanged.
pub(super) fn cancel(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    request.require(Permission::Configure)?;
    if request.room.is_locked {
        destruction::destroy(request, &DestroyRequest::default());
    }
    Ok(())
}

/// Returns the status codes that announce a configuration change (§10.2.1).
fn status_codes(before: &Config, after: &Config) -> Vec<u16> {
    let mut codes = Vec::new();
    if before.real_jids_visible_to != after.real_jids_visible_to {
        codes.push(match after.is_non_anonymous() {
            true => status::NOW_NON_ANONYMOUS,
            false => status::NOW_SEMI_ANONYMOUS,
        });
    }
    let has_other_changes = *before
        != Config {
            real_jids_visible_to: before.real_jids_visible_to,
            ..after.clone()
        };
    if has_other_changes {
        codes.push(status::CONFIGURATION_CHANGED);
    }
    codes
}

/// Replaces the owner and admin lists with those in `form`, if it includes them.
fn change_lists(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    let before = Arc::clone(&request.room.affiliations);
    for (var, _, affiliation) in LIST_FIELDS {
        let Some(field) = form.find(var) else { continue };
        let jids = field.values.iter().filter(|jid| !jid.trim().is_empty());
        let jids = jids.map(|jid| jid.trim().parse::<Jid>().map(|jid| jid.to_bare()));
        let jids: Result<BTreeSet<Jid>, _> = jids.collect();
        let jids =
            jids.map_err(|_| StanzaError::with_text(Condition::NotAcceptable, "the list contains an invalid JID"))?;
        if jids.iter().any(|jid| jid.local().is_none()) {
            return Err(StanzaError::with_text(
                Condition::NotAcceptable,
                "a whole domain cannot have this affiliation",
            ));
        }
        membership::replace_list(request, affiliation, &jids)?;
    }
    membership::check_owners(request, &before)
}

/// Removes all non-members from a room that has become members-only (§10.2).
fn remove_non_members(request: &mut RoomRequest<'_>) {
    let is_non_member =
        |occupant: &&Arc<Occupant>| request.room.affiliations.effective(&occupant.user) < Affiliation::Member;
    let non_members: Vec<_> = request.room.occupants.iter().filter(is_non_member).cloned().collect();
    for non_member in non_members {
        leave::remove(request, &non_member, &Cause::with_code(status::NOW_MEMBERS_ONLY));
    }
}

/// Broadcasts available or unavailable presence for occupants whose role has become visible or hidden.
fn update_visibility(request: &mut RoomRequest<'_>, before: &Config) {
    let occupants: Vec<_> = request.room.occupants.iter().cloned().collect();
    for occupant in occupants {
        match (
            before.visible_roles.contains(&occupant.role),
            request.room.is_visible(occupant.role),
        ) {
            (false, true) => request.notify_others(&occupant, PresenceType::Available, &Cause::default()),
            (true, false) => request.hide(&occupant, &Cause::default()),
            _ => {}
        }
    }
}
