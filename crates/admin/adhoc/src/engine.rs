//! Multi-step command execution (XEP-0050 §3).
//!
//! A command runs only after all its forms have been submitted and any required 2FA code has been verified. The
//! caller's role is checked again at every step.

use ops::{OpsError, Role};
use protocol::{
    Condition, StanzaError,
    xep::{
        commands::{self, Action, Note, Response, Status},
        data_forms::{Form, FormKind},
    },
};
use router::{IqResult, Request};

use super::{
    Caller,
    fields::empty_form,
    running::{RunningCommand, RunningCommands, new_id},
    table::{self, Command},
    to_stanza_error,
    two_factor::{VerifiedSessions, code_field, has_only_code},
};

/// Handles a client request that starts or continues a command.
pub(super) async fn run(
    running: &RunningCommands,
    verified_sessions: &VerifiedSessions,
    caller: Caller,
    request: &Request,
) -> IqResult {
    let parsed = commands::Command::parse(&request.payload)?;
    let Some(command) = table::find(&parsed.node) else {
        // Don't let regular users distinguish unknown commands from forbidden ones.
        return Err(match caller.actor.role() {
            Role::User => Condition::Forbidden.into(),
            _ => unknown_command_error(&parsed.node),
        });
    };
    if !command.permission.allows(caller.actor.role()) {
        return Err(Condition::Forbidden.into());
    }

    let (id, mut state) = match parsed.session {
        Some(id) => {
            let state = running.take(&id, request.from(), command.node)?;
            (id, state)
        }
        None => return begin(running, verified_sessions, caller, command, request, parsed.action).await,
    };

    let mut notes = Vec::new();
    match parsed.action {
        Action::Cancel => {
            let response = response(command, id, Status::Canceled);
            return Ok(Some(response.to_element()));
        }
        Action::Prev => {
            if state.forms.pop().is_none() {
                running.store(id, state);
                return Err(commands::bad_command_request("bad-action"));
            }
        }
        Action::Complete if state.forms.len() + 1 < command.steps => {
            running.store(id, state);
            return Err(commands::bad_command_request("bad-action"));
        }
        Action::Execute | Action::Next | Action::Complete => match parsed.form {
            Some(form) if form.kind == FormKind::Submit => {
                // A client that knows the command may submit the first form's values along with the code.
                let has_values = !state.is_code_required || (command.steps > 0 && !has_only_code(&form));
                match check_code(verified_sessions, &caller, &mut state, &form).await {
                    Ok(()) => state.forms.extend(has_values.then_some(form)),
                    Err(note) => notes.push(note),
                }
            }
            Some(form) if form.kind == FormKind::Cancel => {
                let response = response(command, id, Status::Canceled);
                return Ok(Some(response.to_element()));
            }
            _ => {
                running.store(id, state);
                return Err(commands::bad_command_request("bad-payload"));
            }
        },
    }
    advance(running, caller, command, id, state, notes).await
}

/// Verifies the submitted 2FA code, if one was requested.
async fn check_code(
    verified_sessions: &VerifiedSessions,
    caller: &Caller,
    state: &mut RunningCommand,
    form: &Form,
) -> Result<(), Note> {
    if state.is_code_required {
        let checked = verified_sessions.check(caller, form).await;
        checked.map_err(|error| Note::error(error.to_string()))?;
        state.is_code_required = false;
    }
    Ok(())
}

async fn begin(
    running: &RunningCommands,
    verified_sessions: &VerifiedSessions,
    caller: Caller,
    command: &Command,
    request: &Request,
    action: Action,
) -> IqResult {
    if !matches!(action, Action::Execute | Action::Next | Action::Complete) {
        return Err(commands::bad_command_request("bad-action"));
    }
    let mut state = RunningCommand::new(request.from().clone(), command.node);
    let is_code_required = verified_sessions.is_code_required(&caller, command).await;
    state.is_code_required = is_code_required.map_err(|error| to_stanza_error(&error))?;
    advance(running, caller, command, new_id(), state, Vec::new()).await
}

/// Responds with the next form and `notes`, or runs the command once all forms are submitted. Invalid input causes the
/// same form to be shown again with an error note.
async fn advance(
    running: &RunningCommands,
    caller: Caller,
    command: &Command,
    id: String,
    mut state: RunningCommand,
    mut notes: Vec<Note>,
) -> IqResult {
    loop {
        let forms = state.forms.clone();
        if forms.len() < command.steps || state.is_code_required {
            // Request the code in a form of its own. The command's forms may be prefilled with server data, which the
            // caller must not see before passing 2FA.
            let form = match state.is_code_required {
                true => Ok(empty_form(command.name).field(code_field())),
                false => command.form(caller.clone(), forms).await,
            };
            let form = match form {
                Ok(form) => form,
                Err(error) if is_fatal(&error) || state.forms.is_empty() => return Err(to_stanza_error(&error)),
                // The next form cannot be built from the last submission, so go back a step.
                Err(error) => {
                    notes.push(Note::error(error.to_string()));
                    state.forms.pop();
                    continue;
                }
            };
            let status = Status::Executing {
                has_prev: !state.forms.is_empty(),
                // The 2FA prompt does not count as one of the command's steps.
                is_last: state.forms.len() + usize::from(!state.is_code_required) >= command.steps,
            };
            running.store(id.clone(), state);
            let response = Response {
                notes,
                form: Some(form),
                ..response(command, id, status)
            };
            return Ok(Some(response.to_element()));
        }

        match command.run(caller.clone(), forms).await {
            Ok(report) => {
                let response = Response {
                    notes: report.notes,
                    form: report.form,
                    ..response(command, id, Status::Completed)
                };
                return Ok(Some(response.to_element()));
            }
            Err(error) if is_fatal(&error) || state.forms.is_empty() => return Err(to_stanza_error(&error)),
            Err(error) => {
                notes.push(Note::error(error.to_string()));
                state.forms.pop();
            }
        }
    }
}

/// Returns whether the command would fail even with different input.
fn is_fatal(error: &OpsError) -> bool {
    matches!(error, OpsError::PermissionDenied { .. }) || error.is_unavailable()
}

fn unknown_command_error(node: &str) -> StanzaError {
    if node == table::GET_PASSWORD {
        let reason = "passwords cannot be retrieved because only their hashes are stored";
        return StanzaError::with_text(Condition::NotAllowed, reason);
    }
    Condition::ItemNotFound.into()
}

fn response(command: &Command, session: String, status: Status) -> Response {
    Response {
        node: command.node.to_owned(),
        session,
        status,
        notes: Vec::new(),
        form: None,
    }
}
