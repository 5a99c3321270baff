//! Commands to restart or stop the node that the administrator is connected to (XEP-0133 §4.30, §4.31).

use std::time::Duration;

use i18n::text;
use ops::{
    OpsError,
    cluster::{AfterDrain, DrainNode, RestartNode, ShowCluster},
    sessions::Announce,
};
use protocol::xep::data_forms::{Field, FieldKind, Form};

use super::{
    Caller,
    fields::{empty_form, last_form, multiline_text, unreachable_notes},
    table::Report,
};

/// Delay options listed in the XEP.
const DELAYS_SECS: [u32; 7] = [30, 60, 90, 120, 180, 240, 300];

type SubmittedForms = Vec<Form>;

pub(super) async fn restart_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Ok(form(
        "Restart the server",
        "This node first hands over its sessions to the other cluster nodes.",
    ))
}

pub(super) async fn stop_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Ok(form(
        "Stop the server",
        "This node first hands over its sessions to the other cluster nodes, which keep running.",
    ))
}

/// Schedules a restart (§4.30).
pub(super) async fn restart(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    schedule_shutdown(caller, &forms, AfterDrain::Restart).await
}

/// Schedules a shutdown (§4.31).
pub(super) async fn stop(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    schedule_shutdown(caller, &forms, AfterDrain::Stop).await
}

fn form(title: &str, instruction: &str) -> Form {
    let delay = Field::new("delay", FieldKind::ListSingle)
        .label("Delay")
        .value(DELAYS_SECS[0].to_string());
    let delay = DELAYS_SECS.iter().fold(delay, |field, secs| {
        field.option(&format!("{secs} seconds"), &secs.to_string())
    });
    empty_form(title)
        .instruction(instruction)
        .field(delay)
        .field(Field::new("announcement", FieldKind::TextMulti).label("Announcement for users on this node"))
}

async fn schedule_shutdown(caller: Caller, forms: &[Form], action: AfterDrain) -> Result<Report, OpsError> {
    let form = last_form(forms)?;
    let secs = parse_delay(form)?;
    let node = local_node_id(&caller).await?;
    let body = multiline_text(form, "announcement");
    let verb = match action {
        AfterDrain::Stop => "stops",
        AfterDrain::Restart => "restarts",
    };
    let mut report = Report::note(format!("The server {verb} in {secs} seconds."));

    if !body.trim().is_empty() {
        let announcement = Announce {
            node: Some(node),
            text: body,
            ..Announce::default()
        };
        let delivery = caller.call(announcement).await?;
        report
            .notes
            .extend(unreachable_notes(&delivery.unreachable_nodes, &delivery.node_names));
    }

    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(secs.into())).await;
        if let Err(error) = shut_down(&caller, action).await {
            tracing::error!(%error, "administrator-requested shutdown failed");
        }
    });
    Ok(report)
}

async fn shut_down(caller: &Caller, action: AfterDrain) -> Result<(), OpsError> {
    // The node ID may have changed during the delay.
    let node = local_node_id(caller).await?.to_string();
    match action {
        AfterDrain::Stop => caller.call(DrainNode { node }).await?,
        AfterDrain::Restart => caller.call(RestartNode { node }).await?,
    };
    Ok(())
}

async fn local_node_id(caller: &Caller) -> Result<u64, OpsError> {
    let status = caller.call(ShowCluster {}).await?;
    status.node.ok_or(OpsError::NotRunning)
}

/// Parses the selected delay in seconds, defaulting to the shortest.
fn parse_delay(form: &Form) -> Result<u32, OpsError> {
    let Some(text) = form.get("delay").filter(|text| !text.is_empty()) else {
        return Ok(DELAYS_SECS[0]);
    };
    let delay = text.parse::<u32>().ok().filter(|secs| DELAYS_SECS.contains(secs));
    delay.ok_or_else(|| OpsError::InvalidInput(text!("choose one of the listed delays")))
}

#[cfg(test)]
mod tests {
    use protocol::xep::data_forms::FormKind;

    use super::*;

    #[test]
    fn only_listed_delays_are_accepted() {
        let parse_submitted = |delay: &str| {
            let field = Field::new("delay", FieldKind::ListSingle).value(delay);
            parse_delay(&Form::new(FormKind::Submit).field(field)).ok()
        };
        assert_eq!(parse_delay(&Form::new(FormKind::Submit)).ok(), Some(30));
        for (delay, secs) in [
            ("", Some(30)),
            ("300", Some(300)),
            ("0", None),
            ("-30", None),
            ("soon", None),
        ] {
            assert_eq!(parse_submitted(delay), secs, "{delay:?}");
        }
    }
}
