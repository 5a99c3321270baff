//! Applies the wizard's choices, restarting the server if necessary.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use logins::{ApplyOutcome, WriteOutcome};
use ops::OpsError;

use super::Step;
use crate::{
    assets,
    language::{filters, translate_message},
};

/// Shown while the server restarts to apply the new configuration.
#[derive(Template)]
#[template(path = "setup_restart.html")]
struct RestartPage<'a> {
    /// Identifies the current server process, so that the page can detect when it has been replaced.
    instance: &'a str,
    style: &'static str,
    icon: &'static str,
    script: &'static str,
}

/// Shown when the configuration file cannot be written and has to be edited manually.
#[derive(Template)]
#[template(path = "setup_by_hand.html")]
struct ManualEditPage {
    style: &'static str,
    icon: &'static str,
    path: String,
    /// The reason the file could not be written.
    why: String,
    /// The lines to add to the file.
    lines: String,
}

/// Applies the choices and returns the next page: the account step, a restart notice or manual instructions.
pub(super) async fn apply(step: &Step) -> Result<Response, OpsError> {
    Ok(match step.console.setup.apply(&step.grant).await? {
        ApplyOutcome::Unchanged => Redirect::to("/setup/account").into_response(),
        ApplyOutcome::Restarting => restart_page(step),
        ApplyOutcome::Manual(outcome) => manual_edit_page(step, outcome),
    })
}

fn restart_page(step: &Step) -> Response {
    let page = RestartPage {
        instance: step.console.setup.instance_id(),
        style: assets::style(),
        icon: assets::icon(),
        script: assets::restart_script(),
    };
    step.show(StatusCode::OK, &page)
}

fn manual_edit_page(step: &Step, outcome: WriteOutcome) -> Response {
    let WriteOutcome::Skipped { path, reason, lines } = outcome else {
        return restart_page(step);
    };
    let page = ManualEditPage {
        style: assets::style(),
        icon: assets::icon(),
        path: path.display().to_string(),
        why: translate_message(reason),
        lines,
    };
    step.show(StatusCode::OK, &page)
}
