//! Ad hoc commands (XEP-0050) that let room admins assign and remove hats (XEP-0317), which are titles such as
//! "Teacher".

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
    room_request::{Reply, RoomRequest},
};

/// Command node for assigning a hat.
const ASSIGN: &str = "urn:xmpp:hats:commands:don";
/// Command node for removing a hat.
const REMOVE: &str = "urn:xmpp:hats:commands:doff";
const FORM_TYPE: &str = "urn:xmpp:hats:commands";
const USER_FIELD: &str = "accountjid";
const URI_FIELD: &str = "hat";
const TITLE_FIELD: &str = "hat_title";
/// Maximum length of a hat's URI or title.
const MAX_TEXT_BYTES: usize = 300;

/// Lists the commands available to the sender.
pub(super) fn commands(request: &RoomRequest<'_>) -> Reply {
    let command = |(node, name): (&str, &str)| Item {
        jid: request.room.jid.clone(),
        node: Some(node.to_owned()),
        name: Some(name.to_owned()),
    };
    let all = [(ASSIGN, "Assign a hat"), (REMOVE, "Remove a hat")];
    let items = Items {
        node: Some(ns::COMMANDS.to_owned()),
        items: if may_manage(request) {
            all.into_iter().map(command).collect()
        } else {
            Vec::new()
        },
    };
    Reply::Result(items.to_element())
}

/// Executes a command, or responds with its form if none was submitted.
pub(super) fn run(request: &mut RoomRequest<'_>, command: &Command) -> Result<Reply, StanzaError> {
    if ![ASSIGN, REMOVE].contains(&command.node.as_str()) {
        return Err(Condition::ItemNotFound.into());
    }
    if !may_manage(request) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only room administrators may manage hats",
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
        session: command.session.clone().unwrap_or_else(|| request.sequence.to_string()),
        status,
        notes: Vec::new(),
        form,
    };
    Ok(Reply::Result(response.to_element()))
}

fn may_manage(request: &RoomRequest<'_>) -> bool {
    request.privileges().affiliation >= Affiliation::Admin
}

fn form(node: &str) -> Form {
    let text = |var, label| Field::new(var, FieldKind::TextSingle).label(label);
    let form = Form::with_form_type(FormKind::Form, FORM_TYPE)
        .field(
            Field::new(USER_FIELD, FieldKind::JidSingle)
                .label("User's chat address")
                .required(),
        )
        .field(text(URI_FIELD, "Hat URI").required());
    if node == REMOVE {
        return form.title("Remove a hat");
    }
    form.title("Assign a hat")
        .field(text(TITLE_FIELD, "Title (optional if the hat is already in use)"))
}

fn submit(request: &mut RoomRequest<'_>, node: &str, form: &Form) -> Result<(), StanzaError> {
    let user = form.get(USER_FIELD).and_then(|user| user.trim().parse::<Jid>().ok());
    let user = user.filter(|user| user.local().is_some()).map(|user| user.to_bare());
    let user = user.ok_or_else(|| not_acceptable("the user's chat address is missing or invalid"))?;
    let uri = form.get(URI_FIELD).unwrap_or_default().trim().to_owned();
    if uri.is_empty() || uri.len() > MAX_TEXT_BYTES || uri.contains(char::is_whitespace) {
        return Err(not_acceptable("the hat URI is missing or invalid"));
    }

    let hats = &mut Arc::make_mut(&mut request.room.config).hats;
    if node == REMOVE {
        if !hats.remove(&user, &uri) {
            return Err(StanzaError::with_text(
                Condition::ItemNotFound,
                "the user does not have this hat",
            ));
        }
    } else {
        let title = form.get(TITLE_FIELD).map(str::trim).filter(|title| !title.is_empty());
        let title = title.or_else(|| hats.title(&uri)).map(str::to_owned);
        let title = title.filter(|title| title.len() <= MAX_TEXT_BYTES);
        let title = title.ok_or_else(|| not_acceptable("the hat title is missing or too long"))?;
        let user = user.clone();
        if !hats.assign(Hat { user, uri, title }) {
            return Err(not_acceptable("too many hats"));
        }
    }
    broadcast_presence(request, &user);
    Ok(())
}

fn not_acceptable(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::NotAcceptable, text)
}

/// Rebroadcasts the user's presence so that all occupants see the updated hats.
fn broadcast_presence(request: &mut RoomRequest<'_>, user: &Jid) {
    let occupants = request.room.occupants.iter().filter(|occupant| occupant.user == *user);
    for occupant in occupants.cloned().collect::<Vec<_>>() {
        let occupant = request.upsert_occupant(Occupant::clone(&occupant));
        request.notify_others(&occupant, PresenceType::Available, &Cause::default());
        request.notify_self(&occupant, PresenceType::Available, &Cause::default(), &[]);
    }
}
