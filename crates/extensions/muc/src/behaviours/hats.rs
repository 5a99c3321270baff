//! XEP-0317: administrators of the room give hats to users, and take them away, with commands (XEP-0050).

use std::sync::Arc;

use protocol::{
    Condition, Jid, PresenceType, StanzaError, ns,
    xep::{
        commands::{Action, Command, Response, Status},
        data_forms::{Field, FieldKind, Form, FormKind},
        disco::{Item, Items},
        muc::Affiliation,
    },
};

use crate::{
    hats::Hat,
    notification::Cause,
    occupants::Occupant,
    room_request::{Answer, RoomRequest},
};

/// Command that gives a hat.
const GIVE: &str = "urn:xmpp:hats:commands:don";
/// Command that takes a hat away.
const TAKE: &str = "urn:xmpp:hats:commands:doff";
const FORM: &str = "urn:xmpp:hats:commands";
const USER: &str = "accountjid";
const URI: &str = "hat";
const TITLE: &str = "hat_title";
/// Longest URI or title in bytes.
const TEXT_MAX_BYTES: usize = 300;

/// The commands for the sender.
pub(super) fn commands(request: &RoomRequest<'_>) -> Answer {
    let command = |(node, name): (&str, &str)| Item {
        jid: request.room.address.clone(),
        node: Some(node.to_owned()),
        name: Some(name.to_owned()),
    };
    let all = [(GIVE, "Give a hat"), (TAKE, "Take a hat away")];
    let items = Items {
        node: Some(ns::COMMANDS.to_owned()),
        items: all.into_iter().filter(|_| may_manage(request)).map(command).collect(),
    };
    Answer::Result(items.to_element())
}

/// Runs a command: without a form, it answers with one.
pub(super) fn run(request: &mut RoomRequest<'_>, command: &Command) -> Result<Answer, StanzaError> {
    if ![GIVE, TAKE].contains(&command.node.as_str()) {
        return Err(Condition::ItemNotFound.into());
    }
    if !may_manage(request) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only administrators of the room manage hats",
        ));
    }
    let (status, form) = match &command.form {
        _ if command.action == Action::Cancel => (Status::Canceled, None),
        None => {
            let status = Status::Executing {
                has_prev: false,
                is_last: true,
            };
            (status, Some(form(&command.node)))
        }
        Some(form) => {
            submit(request, &command.node, form)?;
            (Status::Completed, None)
        }
    };
    let response = Response {
        node: command.node.clone(),
        session: command.session.clone().unwrap_or_else(|| request.now.to_string()),
        status,
        notes: Vec::new(),
        form,
    };
    Ok(Answer::Result(response.to_element()))
}

fn may_manage(request: &RoomRequest<'_>) -> bool {
    request.privileges().affiliation >= Affiliation::Admin
}

fn form(node: &str) -> Form {
    let text = |var, label| Field::new(var, FieldKind::TextSingle).label(label);
    let form = Form::of_type(FormKind::Form, FORM)
        .field(
            Field::new(USER, FieldKind::JidSingle)
                .label("Address of the user")
                .required(),
        )
        .field(text(URI, "URI of the hat").required());
    if node == TAKE {
        return form.title("Take a hat away");
    }
    form.title("Give a hat")
        .field(text(TITLE, "Title; not needed if somebody has this hat already"))
}

fn submit(request: &mut RoomRequest<'_>, node: &str, form: &Form) -> Result<(), StanzaError> {
    let user = form.get(USER).and_then(|user| user.trim().parse::<Jid>().ok());
    let user = user.filter(|user| user.local().is_some()).map(|user| user.to_bare());
    let user = user.ok_or_else(|| refused("the address of the user is missing or invalid"))?;
    let uri = form.get(URI).unwrap_or_default().trim().to_owned();
    if uri.is_empty() || uri.len() > TEXT_MAX_BYTES || uri.contains(char::is_whitespace) {
        return Err(refused("the URI of the hat is missing or invalid"));
    }
    let hats = &mut Arc::make_mut(&mut request.room.config).hats;
    if node == TAKE {
        if !hats.take(&user, &uri) {
            return Err(StanzaError::with_text(
                Condition::ItemNotFound,
                "the user does not have this hat",
            ));
        }
    } else {
        let title = form.get(TITLE).map(str::trim).filter(|title| !title.is_empty());
        let title = title.or_else(|| hats.title(&uri)).map(str::to_owned);
        let title = title.filter(|title| title.len() <= TEXT_MAX_BYTES);
        let title = title.ok_or_else(|| refused("a new hat needs a title, which is not too long"))?;
        let user = user.clone();
        if !hats.give(Hat { user, uri, title }) {
            return Err(refused("there are too many hats"));
        }
    }
    show(request, &user);
    Ok(())
}

fn refused(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::NotAcceptable, text)
}

/// Sends everybody the presence of a user with the present hats.
fn show(request: &mut RoomRequest<'_>, user: &Jid) {
    let occupants = request.room.occupants.iter().filter(|occupant| occupant.user == *user);
    for occupant in occupants.cloned().collect::<Vec<_>>() {
        let occupant = request.put(Occupant::clone(&occupant));
        request.tell_others(&occupant, PresenceType::Available, &Cause::default());
        request.tell_self(&occupant, PresenceType::Available, &Cause::default(), &[]);
    }
}
