//! The configuration of a room: the form, its changes, and who learns of them (XEP-0045 §10.1, §10.2).

use std::{collections::BTreeSet, sync::Arc};

use protocol::{
    Condition, Element, Jid, PresenceType, StanzaError, ns,
    xep::{
        data_forms::{Field, FieldKind, Form},
        muc::Affiliation,
    },
};
use text::StaticText;

use super::{destruction, leave, membership};
use crate::{
    act::{Act, Answer},
    administration::is_service,
    config::{Config, add_validation},
    notice::{Cause, configuration_message, status},
    occupants::Occupant,
    request::Destruction,
    rights::Right,
};

/// Fields with whole lists of people, and their affiliations. Owners come first, so that nobody is on both lists.
const LISTS: [(&str, StaticText, Affiliation); 2] = [
    ("muc#roomconfig_roomowners", StaticText("Owners"), Affiliation::Owner),
    (
        "muc#roomconfig_roomadmins",
        StaticText("Administrators"),
        Affiliation::Admin,
    ),
];

/// Answers with the form.
pub(super) fn read(act: &Act<'_>) -> Result<Answer, StanzaError> {
    act.require(Right::Configure)?;
    let lists = LISTS.iter().map(|(var, label, affiliation)| {
        let people = act.room.affiliations.list(*affiliation);
        let people = people.map(|(address, _)| address.as_str());
        Field::new(var, FieldKind::JidMulti).label(label.0).values_from(people)
    });
    let mut form = act.room.config.form();
    form.fields.extend(lists);
    let mut form = form.to_element();
    add_validation(&mut form);
    Ok(Answer::Result(Element::new("query", ns::MUC_OWNER).child(form)))
}

/// Changes the configuration. The first change opens a new room to others (§10.1.2).
pub(super) fn configure(act: &mut Act<'_>, form: &Form) -> Result<(), StanzaError> {
    act.require(Right::Configure)?;
    if is_service(act.sender, &act.room.address) {
        check_names(form)?;
    }
    let before = Arc::clone(&act.room.config);
    let changed = before.changed_by(form)?;
    act.room.is_locked = false;
    let codes = codes(&before, &changed);
    if changed != *before {
        act.room.config = Arc::new(changed);
    }
    change_lists(act, form)?;
    if act.room.config.is_members_only && !before.is_members_only {
        remove_strangers(act);
    }
    if act.room.config.visible_roles != before.visible_roles {
        show_and_hide(act, &before);
    }
    if !codes.is_empty() {
        act.output.notices.push(configuration_message(act.room, &codes));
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
        Some(unknown) => {
            let text = format!("a room has no setting {unknown}");
            Err(StanzaError::with_text(Condition::NotAcceptable, text))
        }
    }
}

/// An administrator of the server has created the room for its owner. It is open at once, and stays although nobody is
/// in it.
pub(super) fn create(act: &mut Act<'_>, form: &Form) -> Result<(), StanzaError> {
    act.room.config = Arc::new(Config {
        is_persistent: true,
        ..Config::clone(&act.room.config)
    });
    configure(act, form)?;
    if act.room.config.is_persistent {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::NotAcceptable,
        "a room without people has to be permanent",
    ))
}

/// The creator does not want to configure the room, so it is destroyed. An open room stays as it is.
pub(super) fn cancel(act: &mut Act<'_>) -> Result<(), StanzaError> {
    act.require(Right::Configure)?;
    if act.room.is_locked {
        destruction::destroy(act, &Destruction::default());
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

fn change_lists(act: &mut Act<'_>, form: &Form) -> Result<(), StanzaError> {
    let before = Arc::clone(&act.room.affiliations);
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
        membership::replace_list(act, affiliation, &addresses)?;
    }
    membership::check_owners(act, &before)
}

/// §10.2: a room that is now for members removes everybody else.
fn remove_strangers(act: &mut Act<'_>) {
    let is_stranger = |occupant: &&Arc<Occupant>| act.room.affiliations.of(&occupant.user) < Affiliation::Member;
    let strangers: Vec<_> = act.room.occupants.iter().filter(is_stranger).cloned().collect();
    for stranger in strangers {
        leave::remove(act, &stranger, &Cause::code(status::NOW_MEMBERS_ONLY));
    }
}

/// People whose role is no longer visible vanish for the others, and others appear.
fn show_and_hide(act: &mut Act<'_>, before: &Config) {
    let occupants: Vec<_> = act.room.occupants.iter().cloned().collect();
    for occupant in occupants {
        match (
            before.visible_roles.contains(&occupant.role),
            act.room.is_visible(occupant.role),
        ) {
            (false, true) => act.tell_others(&occupant, PresenceType::Available, &Cause::default()),
            (true, false) => act.hide(&occupant, &Cause::default()),
            _ => {}
        }
    }
}
