//! Applies the wizard's choices, restarting the server if necessary.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use logins::{Applied, Written};
use ops::OpsError;

use super::Step;
use crate::{
    assets,
    language::{filters, translate_message},
};

#[derive(Template)]
#[template(path = "setup_restart.html")]
struct RestartPage<'a> {
    instance: &'a str,
    style: &'static str,
    icon: &'static str,
    script: &'static str,
}

/// Shown when the configuration file cannot be written and has to be edited manually.
#[derive(Template)]
#[template(path = "setup_by_hand.html")]
struct ByHandPage {
    style: &'static str,
    icon: &'static str,
    path: String,
    why: String,
    lines: String,
}

/// Applies the choices and returns the next page: the account step, a restart notice or manual instructions.
pub(super) async fn apply(step: &Step) -> Result<Response, OpsError> {
    Ok(match step.console.setup.apply(&step.grant).await? {
        Applied::Holds => Redirect::to("/setup/account").into_response(),
        Applied::Restarts => restarting(step),
        Applied::ByHand(written) => by_hand(step, written),
    })
}

fn restarting(step: &Step) -> Response {
    let page = RestartPage {
        instance: step.console.setup.instance_id(),
        style: assets::style(),
        icon: assets::icon(),
        script: assets::restart_script(),
    };
    step.show(StatusCode::OK, &page)
}

fn by_hand(step: &Step, written: Written) -> Response {
    let Written::Not { path, why, lines } = written else {
        return restarting(step);
    };
    let page = ByHandPage {
        style: assets::style(),
        icon: assets::icon(),
        path: path.display().to_string(),
        why: translate_message(why),
        lines,
    };
    step.show(StatusCode::OK, &page)
}
