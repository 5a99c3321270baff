//! Commands that let any user decide how messages from strangers (senders who are not contacts) are handled.
//!
//! The user's policy delivers, rejects or holds such messages. Held messages stay on the server, where the user can
//! review them and then release or discard them.

use i18n::{counted, text};
use ops::{
    OpsError, StrangerPolicy,
    accounts::{HeldInbox, HeldMessage, parse_stranger_policy},
};
use protocol::xep::data_forms::{Field, FieldKind, Form, FormKind};

use super::{Caller, fields::last_form, table::Report};

type FilledForms = Vec<Form>;

/// Option value that selects the host's default policy.
const HOST_DEFAULT: &str = "host";
/// Option value that selects all senders. The space prevents a collision with a bare JID.
const ALL_SENDERS: &str = "all senders";
/// Messages shown in a form are truncated to this many characters.
const SHOWN_CHARS_MAX: usize = 1_000;

pub(super) async fn policy_form(caller: Caller, _: FilledForms) -> Result<Form, OpsError> {
    let info = HeldInbox::own(&caller.services, &caller.actor)
        .await?
        .strangers()
        .await?;
    let field = Field::new("policy", FieldKind::ListSingle)
        .label("Messages from anyone who is not a contact")
        .required()
        .value(info.policy.map_or(HOST_DEFAULT, StrangerPolicy::as_str))
        .option(&format!("Server default: {}", label(info.host_policy)), HOST_DEFAULT);
    let add = |field: Field, policy: StrangerPolicy| field.option(label(policy), policy.as_str());
    Ok(Form::new(FormKind::Form)
        .title("Messages from strangers")
        .instruction("Anyone you have written to counts as a contact. Contact requests are always delivered.")
        .field(StrangerPolicy::ALL.into_iter().fold(field, add)))
}

pub(super) async fn set_policy(caller: Caller, filled: FilledForms) -> Result<Report, OpsError> {
    let policy = match last_form(&filled)?.get("policy").unwrap_or_default() {
        HOST_DEFAULT => None,
        name => Some(parse_stranger_policy(name)?),
    };
    let held = HeldInbox::own(&caller.services, &caller.actor).await?;
    held.set_policy(policy).await?;
    Ok(Report::note("Your choice has been saved."))
}

/// Prompts for a sender in the first step. The second step shows that sender's messages and prompts for an action.
pub(super) async fn held_form(caller: Caller, filled: FilledForms) -> Result<Form, OpsError> {
    let held = HeldInbox::own(&caller.services, &caller.actor).await?;
    let mut form = Form::new(FormKind::Form).title("Held messages");
    if filled.is_empty() {
        let senders = held.strangers().await?.senders;
        if senders.is_empty() {
            return Err(OpsError::Rejected(text!("you have no held messages")));
        }
        let mut field = Field::new("sender", FieldKind::ListSingle).label("Sender").required();
        for sender in &senders {
            field = field.option(&format!("{} ({})", sender.jid, sender.messages), &sender.jid);
        }
        return Ok(form.field(field.option("All senders (no preview)", ALL_SENDERS)));
    }

    if let Some(sender) = sender(&filled) {
        for message in held.read(sender).await? {
            form = form.field(Field::fixed(&format_message(&message)));
        }
    }
    let field = Field::new("action", FieldKind::ListSingle)
        .label("What to do with these messages")
        .required()
        .value("keep")
        .option("Keep holding them", "keep")
        .option("Deliver them", "release")
        .option("Delete them", "discard");
    Ok(form.field(field))
}

pub(super) async fn apply_action(caller: Caller, filled: FilledForms) -> Result<Report, OpsError> {
    let held = HeldInbox::own(&caller.services, &caller.actor).await?;
    let messages = |count: u64| counted(count, "message", "messages");
    Ok(Report::note(match last_form(&filled)?.get("action") {
        Some("keep") => "The messages are still held.".to_owned(),
        Some("discard") => format!("Deleted: {}.", messages(held.discard(sender(&filled)).await?)),
        Some("release") => {
            let released = held.release(sender(&filled)).await?;
            let delivered = messages(released.delivered);
            match released.kept {
                0 => format!("Delivered: {delivered}."),
                kept => format!("Delivered: {delivered}. Still held: {kept}; try again later."),
            }
        }
        _ => return Err(OpsError::Field(text!("choose what to do with the messages"))),
    }))
}

/// Returns the sender selected in the first form, or `None` for all senders.
fn sender(filled: &[Form]) -> Option<&str> {
    let chosen = filled.first().and_then(|form| form.get("sender"));
    Some(chosen.unwrap_or_default()).filter(|sender| *sender != ALL_SENDERS)
}

/// Formats a message as a single line, as `fixed` fields require (XEP-0004 §3.3).
fn format_message(message: &HeldMessage) -> String {
    let text = match (&message.room, &message.body) {
        (Some(room), _) => format!("Invitation to room {room}"),
        (None, Some(body)) => body.clone(),
        (None, None) => "No readable text".to_owned(),
    };
    let shown: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    let ellipsis = if shown.len() < text.len() { "…" } else { "" };
    let shown = shown.replace(char::is_control, " ");
    format!("{}: {shown}{ellipsis}", message.at.strftime("%F %T UTC"))
}

fn label(policy: StrangerPolicy) -> &'static str {
    match policy {
        StrangerPolicy::Deliver => "Deliver all",
        StrangerPolicy::HoldRemote => "Hold if from other servers",
        StrangerPolicy::Hold => "Hold all",
        StrangerPolicy::RefuseRemote => "Reject if from other servers",
        StrangerPolicy::Refuse => "Reject all",
    }
}
