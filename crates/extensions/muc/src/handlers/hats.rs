//! Ad hoc commands (XEP-0050) that manage hats (XEP-0317), which are titles such as "Teacher".

use std::sync::Arc;

use protocol::{
    Condition, Jid, PresenceType, StanzaError, ns,
    xep::{
        commands::{Action, Command, Response, Status},
        data_forms::{Field, FieldKind, Form, FormKind},
        disco::{Item, Items},
        muc::{Affiliation, Role},
    },
};

use crate::{
    hats::{HUE_FIELD, Hat, HatDefinition, Hats, TITLE_FIELD, URI_FIELD},
    notification::{Cause, configuration_message, status},
    occupants::Occupant,
    room_request::{Reply, RoomRequest},
};

/// The form type, which is also the prefix of the command nodes.
const FORM_TYPE: &str = "urn:xmpp:hats:commands";
const USER_FIELD: &str = "hats#jid";
/// Field names in version 0.2 of the protocol. Version 0.3.1 still uses `hat` in one of its examples.
const LEGACY_FIELDS: [(&str, &str); 3] = [
    (USER_FIELD, "accountjid"),
    (URI_FIELD, "hat"),
    (TITLE_FIELD, "hat_title"),
];
/// Maximum length of a hat's URI or title.
const MAX_TEXT_BYTES: usize = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HatCommand {
    Create,
    Destroy,
    List,
    Assign,
    Unassign,
    ListAssigned,
    /// Version 0.2's command, which creates the hat if necessary and assigns it.
    Don,
}

/// The advertised commands and their node suffixes.
const COMMANDS: [(HatCommand, &str); 6] = [
    (HatCommand::Create, "create"),
    (HatCommand::Destroy, "destroy"),
    (HatCommand::List, "list"),
    (HatCommand::Assign, "assign"),
    (HatCommand::Unassign, "unassign"),
    (HatCommand::ListAssigned, "list-assigned"),
];
/// Version 0.2's commands, which existing scripts may still use.
const LEGACY_COMMANDS: [(HatCommand, &str); 2] = [(HatCommand::Don, "don"), (HatCommand::Unassign, "doff")];

/// Lists the commands available to the sender.
pub(super) fn commands(request: &RoomRequest<'_>) -> Reply {
    let allowed = COMMANDS.into_iter().filter(|(command, _)| command.is_allowed(request));
    let items = allowed.map(|(command, suffix)| Item {
        jid: request.room.jid.clone(),
        node: Some(format!("{FORM_TYPE}:{suffix}")),
        name: Some(command.title().to_owned()),
    });
    let items = Items {
        node: Some(ns::COMMANDS.to_owned()),
        items: items.collect(),
    };
    Reply::Result(items.to_element())
}

/// Executes a command, or responds with its form if it needs one and none was submitted.
pub(super) fn run(request: &mut RoomRequest<'_>, command: &Command) -> Result<Reply, StanzaError> {
    let kind = HatCommand::from_node(&command.node).ok_or(Condition::ItemNotFound)?;
    if !kind.is_allowed(request) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only room administrators may manage hats",
        ));
    }

    let (status, form) = match &command.form {
        _ if command.action == Action::Cancel => (Status::Canceled, None),
        _ if matches!(kind, HatCommand::List | HatCommand::ListAssigned) => {
            (Status::Completed, Some(kind.form(&request.room.config.hats)))
        }
        None => {
            let status = Status::Executing {
                has_prev: false,
                is_last: true,
            };
            (status, Some(kind.form(&request.room.config.hats)))
        }
        Some(form) => {
            submit(request, kind, form)?;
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

impl HatCommand {
    fn from_node(node: &str) -> Option<Self> {
        let suffix = node.strip_prefix(FORM_TYPE)?.strip_prefix(':')?;
        let mut all = COMMANDS.into_iter().chain(LEGACY_COMMANDS);
        all.find(|(_, known)| *known == suffix).map(|(command, _)| command)
    }

    /// Occupants may list the room's hats. Everything else changes them or reveals real JIDs.
    fn is_allowed(self, request: &RoomRequest<'_>) -> bool {
        let privileges = request.privileges();
        privileges.affiliation >= Affiliation::Admin || self == Self::List && privileges.role > Role::None
    }

    fn title(self) -> &'static str {
        match self {
            Self::Create => "Create or update a hat",
            Self::Destroy => "Delete a hat",
            Self::List => "List hats",
            Self::Assign | Self::Don => "Assign a hat",
            Self::Unassign => "Remove a hat from a user",
            Self::ListAssigned => "List assigned hats",
        }
    }

    /// Returns the form to fill in, or the result of a list command.
    fn form(self, hats: &Hats) -> Form {
        let text = |var, label| Field::new(var, FieldKind::TextSingle).label(label);
        let user = Field::new(USER_FIELD, FieldKind::JidSingle).label("User's chat address");
        let title = text(TITLE_FIELD, "Title");
        let uri = text(URI_FIELD, "Hat URI");
        let hue = text(HUE_FIELD, "Hue (0 to 360)");
        let choice = hats.definitions().iter().fold(
            Field::new(URI_FIELD, FieldKind::ListSingle).label("Hat").required(),
            |field, hat| field.option(&hat.title, &hat.uri),
        );

        let input = Form::with_form_type(FormKind::Form, FORM_TYPE).title(self.title());
        let table = |reported, items| Form {
            reported,
            items,
            ..Form::new(FormKind::Result).title(self.title())
        };
        match self {
            Self::Create => input.field(title.required()).field(uri.required()).field(hue),
            Self::Destroy => input.field(choice),
            Self::Assign | Self::Unassign => input.field(user.required()).field(choice),
            Self::Don => input.field(user.required()).field(uri.required()).field(title),
            Self::List => {
                let items = hats.definitions().iter().map(HatDefinition::to_item);
                table(vec![title, uri, hue], items.collect())
            }
            Self::ListAssigned => {
                let items = hats.assignments().iter().map(|hat| assignment_item(hats, hat));
                table(vec![user, title, uri, hue], items.collect())
            }
        }
    }
}

fn assignment_item(hats: &Hats, hat: &Hat) -> Vec<Field> {
    let as_worn = HatDefinition {
        uri: hat.uri.clone(),
        title: hat.title.clone(),
        hue: hats.hue(&hat.uri).map(str::to_owned),
    };
    let mut item = vec![Field::new(USER_FIELD, FieldKind::JidSingle).value(hat.user.as_str())];
    item.extend(as_worn.to_item());
    item
}

/// Applies a submitted form, and tells the occupants what has changed.
fn submit(request: &mut RoomRequest<'_>, command: HatCommand, form: &Form) -> Result<(), StanzaError> {
    let before = Arc::clone(&request.room.config);
    apply(&mut Arc::make_mut(&mut request.room.config).hats, command, form)?;
    let after = Arc::clone(&request.room.config);

    let has_changed =
        |occupant: &&Arc<Occupant>| before.hats.element_for(&occupant.user) != after.hats.element_for(&occupant.user);
    let wearers: Vec<_> = request.room.occupants.iter().filter(has_changed).cloned().collect();
    for wearer in wearers {
        let wearer = request.upsert_occupant(Occupant::clone(&wearer));
        request.notify_others(&wearer, PresenceType::Available, &Cause::default());
        request.notify_self(&wearer, PresenceType::Available, &Cause::default(), &[]);
    }
    if before.hats.definitions() != after.hats.definitions() {
        let notification = configuration_message(request.room, &[status::CONFIGURATION_CHANGED]);
        request.output.notifications.push(notification);
    }
    Ok(())
}

fn apply(hats: &mut Hats, command: HatCommand, form: &Form) -> Result<(), StanzaError> {
    let uri = parse_uri(form)?;
    let not_found = |text: &'static str| StanzaError::with_text(Condition::ItemNotFound, text);
    let no_such_hat = || not_found("the room has no such hat");
    let too_many = || not_acceptable("too many hats");
    let defined_title = hats.definition(&uri).map(|definition| definition.title.clone());

    match command {
        HatCommand::Create => {
            let title = parse_title(form)?;
            let hue = value(form, HUE_FIELD).map(parse_hue).transpose()?;
            ensure(hats.define(HatDefinition { uri, title, hue }), too_many)
        }
        HatCommand::Destroy => ensure(hats.destroy(&uri), no_such_hat),
        HatCommand::Assign => {
            let user = parse_user(form)?;
            let title = defined_title.ok_or_else(no_such_hat)?;
            ensure(hats.assign(Hat { user, uri, title }), too_many)
        }
        HatCommand::Unassign => ensure(hats.remove(&parse_user(form)?, &uri), || {
            not_found("the user does not have this hat")
        }),
        HatCommand::Don => {
            let user = parse_user(form)?;
            let title = match (value(form, TITLE_FIELD), &defined_title) {
                (None, Some(title)) => title.clone(),
                _ => parse_title(form)?,
            };
            if defined_title.is_none() {
                let definition = HatDefinition {
                    uri: uri.clone(),
                    title: title.clone(),
                    hue: None,
                };
                ensure(hats.define(definition), too_many)?;
            }
            ensure(hats.assign(Hat { user, uri, title }), too_many)
        }
        HatCommand::List | HatCommand::ListAssigned => Ok(()),
    }
}

fn parse_user(form: &Form) -> Result<Jid, StanzaError> {
    let user = value(form, USER_FIELD).and_then(|user| user.parse::<Jid>().ok());
    let user = user.filter(|user| user.local().is_some()).map(|user| user.to_bare());
    user.ok_or_else(|| not_acceptable("the user's chat address is missing or invalid"))
}

fn parse_uri(form: &Form) -> Result<String, StanzaError> {
    let uri = value(form, URI_FIELD).filter(|uri| uri.len() <= MAX_TEXT_BYTES && !uri.contains(char::is_whitespace));
    uri.map(str::to_owned)
        .ok_or_else(|| not_acceptable("the hat URI is missing or invalid"))
}

fn parse_title(form: &Form) -> Result<String, StanzaError> {
    let title = value(form, TITLE_FIELD).filter(|title| title.len() <= MAX_TEXT_BYTES);
    title
        .map(str::to_owned)
        .ok_or_else(|| not_acceptable("the hat title is missing or too long"))
}

/// Validates an angle and rounds it to six decimals, which bounds its length.
fn parse_hue(text: &str) -> Result<String, StanzaError> {
    let hue = text.parse::<f64>().ok().filter(|hue| (0.0..=360.0).contains(hue));
    let hue = hue.ok_or_else(|| not_acceptable("the hue must be a number from 0 to 360"))?;
    Ok(((hue * 1e6).round() / 1e6).to_string())
}

/// Returns a field's trimmed value, or `None` if it is missing or empty.
fn value<'a>(form: &'a Form, var: &str) -> Option<&'a str> {
    let legacy = LEGACY_FIELDS.iter().find(|(current, _)| *current == var);
    let value = form.get(var).or_else(|| form.get(legacy?.1));
    value.map(str::trim).filter(|value| !value.is_empty())
}

fn ensure(has_succeeded: bool, error: impl FnOnce() -> StanzaError) -> Result<(), StanzaError> {
    if has_succeeded { Ok(()) } else { Err(error()) }
}

fn not_acceptable(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::NotAcceptable, text)
}
