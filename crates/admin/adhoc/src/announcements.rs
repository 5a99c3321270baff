//! Command to send an announcement to a host's online users (XEP-0133 §4.23).

use i18n::counted;
use ops::{OpsError, sessions::Announce};
use protocol::xep::data_forms::{Field, FieldKind, Form};

use super::{
    Caller,
    fields::{empty_form, last_form, multiline_text, unreachable_notes},
    table::Report,
};

pub(super) async fn form(_: Caller, _: Vec<Form>) -> Result<Form, OpsError> {
    Ok(empty_form("Announcement")
        .instruction("The message is sent to all online users on this host.")
        .field(
            Field::new("announcement", FieldKind::TextMulti)
                .label("Text")
                .required(),
        ))
}

pub(super) async fn send(caller: Caller, forms: Vec<Form>) -> Result<Report, OpsError> {
    let announcement = Announce {
        host: Some(caller.host.clone()),
        text: multiline_text(last_form(&forms)?, "announcement"),
        ..Announce::default()
    };
    let delivery = caller.call(announcement).await?;
    let sessions = counted(delivery.sessions, "session has", "sessions have");
    let mut report = Report::note(format!("{sessions} received the message."));
    report
        .notes
        .extend(unreachable_notes(&delivery.unreachable_nodes, &delivery.node_names));
    Ok(report)
}
