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

type SubmittedForms = Vec<Form>;

/// Option value that selects the host's default policy.
const HOST_DEFAULT: &str = "host";
/// Option value that selects all senders. The space prevents a collision with a bare JID.
const ALL_SENDERS: &str = "all senders";
/// Messages shown in a form are truncated to this many characters.
const MAX_SHOWN_CHARS: usize = 1_000;

pub(super) async fn policy_form(caller: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    let info = HeldInbox::for_actor(&caller.services, &caller.actor)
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

pub(super) async fn set_policy(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let policy = match last_form(&forms)?.get("policy").unwrap_or_default() {
        HOST_DEFAULT => None,
        name => Some(parse_stranger_policy(name)?),
    };
    let inbox = HeldInbox::for_actor(&caller.services, &caller.actor).await?;
    inbox.set_policy(policy).await?;
    Ok(Report::note("Your choice has been saved."))
}

/// Prompts for a sender in the first step. The second step shows that sender's messages and prompts for an action.
pub(super) async fn held_form(caller: Caller, forms: SubmittedForms) -> Result<Form, OpsError> {
    let inbox = HeldInbox::for_actor(&caller.services, &caller.actor).await?;
    let mut form = Form::new(FormKind::Form).title("Held messages");
    if forms.is_empty() {
        let senders = inbox.strangers().await?.senders;
        if senders.is_empty() {
            return Err(OpsError::Rejected(text!("you have no held messages")));
        }
        let mut field = Field::new("sender", FieldKind::ListSingle).label("Sender").required();
        for sender in &senders {
            field = field.option(&format!("{} ({})", sender.jid, sender.messages), &sender.jid);
        }
        return Ok(form.field(field.option("All senders (no preview)", ALL_SENDERS)));
    }

    if let Some(sender) = selected_sender(&forms) {
        for message in inbox.read(sender).await? {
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

pub(super) async fn apply_action(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let inbox = HeldInbox::for_actor(&caller.services, &caller.actor).await?;
    let messages = |count: u64| counted(count, "message", "messages");
    Ok(Report::note(match last_form(&forms)?.get("action") {
        Some("keep") => "The messages are still held.".to_owned(),
        Some("discard") => format!("Deleted: {}.", messages(inbox.discard(selected_sender(&forms)).await?)),
        Some("release") => {
            let released = inbox.release(selected_sender(&forms)).await?;
            let delivered = messages(released.delivered);
            match released.still_held {
                0 => format!("Delivered: {delivered}."),
                still_held => format!("Delivered: {delivered}. Still held: {still_held}; try again later."),
            }
        }
        _ => return Err(OpsError::InvalidInput(text!("choose what to do with the messages"))),
    }))
}

/// Returns the sender selected in the first form, or `None` for all senders.
fn selected_sender(forms: &[Form]) -> Option<&str> {
    let chosen = forms.first().and_then(|form| form.get("sender"));
    Some(chosen.unwrap_or_default()).filter(|sender| *sender != ALL_SENDERS)
}

/// Formats a message as a single line, as `fixed` fields require (XEP-0004 §3.3).
fn format_message(message: &HeldMessage) -> String {
    let text = match (&message.room, &message.body) {
        (Some(room), _) => format!("Invitation to room {room}"),
        (None, Some(body)) => body.clone(),
        (None, None) => "No readable text".to_owned(),
    };
    let shown: String = text.chars().take(MAX_SHOWN_CHARS).collect();
    let ellipsis = if shown.len() < text.len() { "…" } else { "" };
    let shown = shown.replace(char::is_control, " ");
    format!("{}: {shown}{ellipsis}", message.at.strftime("%F %T UTC"))
}

fn label(policy: StrangerPolicy) -> &'static str {
    match policy {
        StrangerPolicy::Deliver => "Deliver all",
        StrangerPolicy::HoldRemote => "Hold if from other servers",
        StrangerPolicy::Hold => "Hold all",
        StrangerPolicy::RejectRemote => "Reject if from other servers",
        StrangerPolicy::Reject => "Reject all",
    }
}
