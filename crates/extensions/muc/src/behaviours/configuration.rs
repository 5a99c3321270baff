//! The configuration of a room: the form, its changes, and who learns of them (XEP-0045 §10.1, §10.2).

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
    request::Destruction,
    rights::Right,
    room_request::{Answer, RoomRequest},
};

/// Fields with whole lists of users, and their affiliations. Owners come first, so that nobody is on both lists.
const LISTS: [(&str, StaticText, Affiliation); 2] = [
    ("muc#roomconfig_roomowners", StaticText("Owners"), Affiliation::Owner),
    (
        "muc#roomconfig_roomadmins",
        StaticText("Administrators"),
        Affiliation::Admin,
    ),
];

/// Answers with the form.
pub(super) fn read(request: &RoomRequest<'_>) -> Result<Answer, StanzaError> {
    request.require(Right::Configure)?;
    let lists = LISTS.iter().map(|(var, label, affiliation)| {
        let users = request.room.affiliations.list(*affiliation);
        let users = users.map(|(address, _)| address.as_str());
        Field::new(var, FieldKind::JidMulti).label(label.0).values_from(users)
    });
    let mut form = request.room.config.form();
    form.fields.extend(lists);
    let mut form = form.to_element();
    add_validation(&mut form);
    Ok(Answer::Result(Element::new("query", ns::MUC_OWNER).child(form)))
}

/// Changes the configuration. The first change opens a new room to others (§10.1.2).
pub(super) fn configure(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    request.require(Right::Configure)?;
    if is_service(request.sender, &request.room.address) {
        check_names(form)?;
    }
    let before = Arc::clone(&request.room.config);
    let changed = before.changed_by(form)?;
    request.room.is_locked = false;
    let codes = codes(&before, &changed);
    if changed != *before {
        request.room.config = Arc::new(changed);
    }
    change_lists(request, form)?;
    if request.room.config.is_members_only && !before.is_members_only {
        remove_strangers(request);
    }
    if request.room.config.visible_roles != before.visible_roles {
        show_and_hide(request, &before);
    }
    if !codes.is_empty() {
        request
            .output
            .notifications
            .push(configuration_message(request.room, &codes));
    }
    Ok(())
}

/// Clients may send settings that this server does not know. An administrator of the server is told of them, because
/// they may be misspelled.
fn check_names(form: &Form) -> Result<(), StanzaError> {
    let is_list = |var: &str| LISTS.iter().any(|(list, ..)| *list == var);
    let is_known = |var: &str| var == "FORM_TYPE" || is_list(var) || Config::has_setting(var);
    let mut names = form.fields.iter().filter_map(|field| field.var.as_deref());
    match names.find(|var| !is_known(var)) {
        None => Ok(()),
        Some("muc#roomconfig_enablelogging") => Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "rooms have no public log; to turn the archive on or off, set muc#roomconfig_enablearchiving",
        )),
        Some(unknown) => {
            let text = format!("a room has no setting {unknown}");
            Err(StanzaError::with_text(Condition::NotAcceptable, text))
        }
    }
}

/// An administrator of the server has created the room for its owner. It is open at once, and stays although nobody is
/// in it.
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
        "a room without people has to be permanent",
    ))
}

/// The creator does not want to configure the room, so it is destroyed. An open room stays as it is.
pub(super) fn cancel(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    request.require(Right::Configure)?;
    if request.room.is_locked {
        destruction::destroy(request, &Destruction::default());
    }
    Ok(())
}

/// Status codes for a change (§10.2.1).
fn codes(before: &Config, after: &Config) -> Vec<u16> {
    let mut codes = Vec::new();
    if before.addresses_for != after.addresses_for {
        codes.push(match after.is_non_anonymous() {
            true => status::NOW_NON_ANONYMOUS,
            false => status::NOW_SEMI_ANONYMOUS,
        });
    }
    let has_other_changes = *before
        != Config {
            addresses_for: before.addresses_for,
            ..after.clone()
        };
    if has_other_changes {
        codes.push(status::CONFIGURATION_CHANGED);
    }
    codes
}

fn change_lists(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    let before = Arc::clone(&request.room.affiliations);
    for (var, _, affiliation) in LISTS {
        let Some(field) = form.find(var) else { continue };
        let addresses = field.values.iter().filter(|address| !address.trim().is_empty());
        let addresses = addresses.map(|address| address.trim().parse::<Jid>().map(|address| address.to_bare()));
        let addresses: Result<BTreeSet<Jid>, _> = addresses.collect();
        let addresses = addresses
            .map_err(|_| StanzaError::with_text(Condition::NotAcceptable, "one of the addresses is invalid"))?;
        if addresses.iter().any(|address| address.local().is_none()) {
            return Err(StanzaError::with_text(
                Condition::NotAcceptable,
                "a whole domain cannot have this affiliation",
            ));
        }
        membership::replace_list(request, affiliation, &addresses)?;
    }
    membership::check_owners(request, &before)
}

/// §10.2: a room that is now for members removes everybody else.
fn remove_strangers(request: &mut RoomRequest<'_>) {
    let is_stranger = |occupant: &&Arc<Occupant>| request.room.affiliations.of(&occupant.user) < Affiliation::Member;
    let strangers: Vec<_> = request.room.occupants.iter().filter(is_stranger).cloned().collect();
    for stranger in strangers {
        leave::remove(request, &stranger, &Cause::code(status::NOW_MEMBERS_ONLY));
    }
}

/// Occupants whose role is no longer visible vanish for the others, and others appear.
fn show_and_hide(request: &mut RoomRequest<'_>, before: &Config) {
    let occupants: Vec<_> = request.room.occupants.iter().cloned().collect();
    for occupant in occupants {
        match (
            before.visible_roles.contains(&occupant.role),
            request.room.is_visible(occupant.role),
        ) {
            (false, true) => request.tell_others(&occupant, PresenceType::Available, &Cause::default()),
            (true, false) => request.hide(&occupant, &Cause::default()),
            _ => {}
        }
    }
}
