//! XEP-0050: Ad-Hoc Commands, which are multi-step workflows driven by data forms.

use super::data_forms::Form;
use crate::{Condition, Element, StanzaError, ns};

/// A `<command/>` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// Identifies the command to run.
    pub node: String,
    /// Session ID of a command in progress, or `None` in the first request.
    pub session: Option<String>,
    /// Requested action.
    pub action: Action,
    /// Submitted form.
    pub form: Option<Form>,
}

/// Action on a command (XEP-0050 §3.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Start the command, or take the default next step.
    Execute,
    /// Cancel the command.
    Cancel,
    /// Go back one step.
    Prev,
    /// Go to the next step.
    Next,
    /// Finish the command.
    Complete,
}

/// A `<command/>` response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// Identifies the command being run.
    pub node: String,
    /// Session ID to include in the next request.
    pub session: String,
    /// Whether the command has finished or needs more input.
    pub status: Status,
    /// Messages to show to the user.
    pub notes: Vec<Note>,
    /// Form to fill in, or the result.
    pub form: Option<Form>,
}

/// Status of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The command is waiting for a form to be submitted.
    Executing {
        /// Whether there is a previous step.
        has_prev: bool,
        /// Whether this is the last step.
        is_last: bool,
    },
    /// The command has finished.
    Completed,
    /// The command was canceled.
    Canceled,
}

/// A human-readable message attached to a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// Whether the note's type is `error` rather than `info`.
    pub is_error: bool,
    /// The message to display.
    pub text: String,
}

impl Command {
    /// Parses the payload of an IQ.
    ///
    /// # Errors
    /// Returns `bad-request` if the `node` attribute is missing or the action is unknown.
    pub fn parse(command: &Element) -> Result<Self, StanzaError> {
        let action = match command.get("action") {
            None | Some("execute") => Action::Execute,
            Some("cancel") => Action::Cancel,
            Some("prev") => Action::Prev,
            Some("next") => Action::Next,
            Some("complete") => Action::Complete,
            Some(_) => return Err(bad_command_request("malformed-action")),
        };
        let node = command.get("node").filter(|node| !node.is_empty());
        Ok(Self {
            node: node.ok_or(Condition::BadRequest)?.to_owned(),
            session: command.get("sessionid").map(str::to_owned),
            action,
            form: Form::find_in(command),
        })
    }
}

impl Response {
    /// Converts the response to XML.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let command = Element::new("command", ns::COMMANDS)
            .attr("node", &self.node)
            .attr("sessionid", &self.session)
            .attr("status", self.status.name());
        let notes = self.notes.iter().map(|note| {
            Element::new("note", ns::COMMANDS)
                .attr("type", if note.is_error { "error" } else { "info" })
                .text(&note.text)
        });
        command
            .children_from(self.status.actions())
            .children_from(notes)
            .children_from(self.form.iter().map(Form::to_element))
    }
}

impl Status {
    fn name(self) -> &'static str {
        match self {
            Self::Executing { .. } => "executing",
            Self::Completed => "completed",
            Self::Canceled => "canceled",
        }
    }

    /// Builds the list of allowed next actions. `cancel` is always implicitly allowed.
    fn actions(self) -> Option<Element> {
        let Self::Executing { has_prev, is_last } = self else {
            return None;
        };
        let default = if is_last { "complete" } else { "next" };
        let names = has_prev.then_some("prev").into_iter().chain([default]);
        let actions = Element::new("actions", ns::COMMANDS).attr("execute", default);
        Some(actions.children_from(names.map(|name| Element::new(name, ns::COMMANDS))))
    }
}

impl Note {
    /// Creates an informational note.
    #[must_use]
    pub fn info(text: impl Into<String>) -> Self {
        Self {
            is_error: false,
            text: text.into(),
        }
    }

    /// Creates an error note.
    #[must_use]
    pub fn error(text: impl Into<String>) -> Self {
        Self {
            is_error: true,
            text: text.into(),
        }
    }
}

/// Builds a `bad-request` error with an application-specific condition from XEP-0050 §4: `bad-action`, `bad-payload`,
/// `bad-sessionid` or `malformed-action`.
#[must_use]
pub fn bad_command_request(condition: &'static str) -> StanzaError {
    StanzaError::new(Condition::BadRequest).with_application(Element::new(condition, ns::COMMANDS))
}

/// Builds the error for an expired command session.
#[must_use]
pub fn expired() -> StanzaError {
    StanzaError::new(Condition::NotAllowed).with_application(Element::new("session-expired", ns::COMMANDS))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(xml: &str) -> Result<Command, StanzaError> {
        Command::parse(&tree::parse(xml.as_bytes(), ns::CLIENT).unwrap())
    }

    #[test]
    fn requests_are_parsed() {
        let initial = parse("<command xmlns='http://jabber.org/protocol/commands' node='n'/>").unwrap();
        assert_eq!(
            (initial.node.as_str(), initial.session, initial.action),
            ("n", None, Action::Execute)
        );
        let continued = parse(
            "<command xmlns='http://jabber.org/protocol/commands' node='n' sessionid='s' action='prev'>\
             <x xmlns='jabber:x:data' type='submit'/></command>",
        )
        .unwrap();
        assert_eq!(
            (continued.session.as_deref(), continued.action),
            (Some("s"), Action::Prev)
        );
        assert!(continued.form.is_some());
        for xml in [
            "<command xmlns='http://jabber.org/protocol/commands'/>",
            "<command xmlns='http://jabber.org/protocol/commands' node=''/>",
            "<command xmlns='http://jabber.org/protocol/commands' node='n' action='EXECUTE'/>",
        ] {
            assert_eq!(parse(xml).unwrap_err().condition, Condition::BadRequest, "{xml}");
        }
    }

    fn check(status: Status, expected: &str) {
        let response = Response {
            node: "n".to_owned(),
            session: "s".to_owned(),
            status,
            notes: Vec::new(),
            form: None,
        };
        let written = response.to_element().to_xml();
        assert!(written.contains(expected), "{written}");
    }

    #[test]
    fn response_lists_allowed_actions() {
        let step = |has_prev, is_last| Status::Executing { has_prev, is_last };
        check(step(false, false), "execute='next'><next/></actions>");
        check(step(true, false), "execute='next'><prev/><next/></actions>");
        check(step(true, true), "execute='complete'><prev/><complete/></actions>");
        check(Status::Completed, "status='completed'/>");
        check(Status::Canceled, "status='canceled'/>");
    }
}
