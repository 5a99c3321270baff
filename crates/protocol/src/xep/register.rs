//! XEP-0077: In-Band Registration, which covers account creation, password changes and account deletion.

use super::data_forms::Form;
use crate::{Condition, Element, StanzaError, ns};

/// A `jabber:iq:register` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterRequest {
    /// Retrieves the registration form.
    GetForm,
    /// Creates an account or changes its password.
    Submit(SubmittedForm),
    /// Deletes the account.
    Remove,
}

/// The credentials from a submitted registration form. Both fields are non-empty.
#[derive(Clone, PartialEq, Eq)]
pub struct SubmittedForm {
    /// The requested localpart, before normalization.
    pub username: String,
    /// The plaintext password.
    pub password: String,
}

impl std::fmt::Debug for SubmittedForm {
    /// Omits the password to keep it out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SubmittedForm")
            .field("username", &self.username)
            .finish_non_exhaustive()
    }
}

impl RegisterRequest {
    /// Parses the payload of an IQ get or set.
    ///
    /// # Errors
    /// Returns `bad-request` if the payload is empty or `<remove/>` has siblings, or `not-acceptable` if a field is
    /// missing.
    pub fn parse(query: &Element, is_iq_set: bool) -> Result<Self, StanzaError> {
        if !is_iq_set {
            return Ok(Self::GetForm);
        }
        if query.find("remove", ns::REGISTER).is_some() {
            return match query.elements().count() {
                1 => Ok(Self::Remove),
                _ => Err(Condition::BadRequest.into()),
            };
        }
        if query.elements().next().is_none() {
            return Err(Condition::BadRequest.into());
        }

        let form = Form::find_in(query);
        // XEP-0077 §4: a data form takes precedence over the legacy fields.
        let field = |name: &str| match &form {
            Some(form) => form.get(name).map(str::to_owned),
            None => query.find(name, ns::REGISTER).map(Element::own_text),
        };
        match (field("username"), field("password")) {
            (Some(username), Some(password)) if !username.is_empty() && !password.is_empty() => {
                Ok(Self::Submit(SubmittedForm { username, password }))
            }
            _ => Err(StanzaError::with_text(
                Condition::NotAcceptable,
                "a username and a password are required",
            )),
        }
    }
}

/// Builds the registration form. For an existing account, pass the username as `existing_username` to prefill the form
/// for a password change.
#[must_use]
pub fn registration_form(instructions: &str, existing_username: Option<&str>) -> Element {
    let element = |name: &str| Element::new(name, ns::REGISTER);
    let mut query = Element::new("query", ns::REGISTER);
    if existing_username.is_some() {
        query = query.child(element("registered"));
    }
    let username = match existing_username {
        Some(username) => element("username").text(username),
        None => element("username"),
    };
    query
        .child(element("instructions").text(instructions))
        .child(username)
        .child(element("password"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(children: &str, is_iq_set: bool) -> Result<RegisterRequest, Condition> {
        let xml = format!("<query xmlns='jabber:iq:register'>{children}</query>");
        RegisterRequest::parse(&tree::parse(xml.as_bytes(), "").unwrap(), is_iq_set).map_err(|error| error.condition)
    }

    #[test]
    fn parses_requests_and_rejects_missing_fields() {
        let submitted = Ok(RegisterRequest::Submit(SubmittedForm {
            username: "bill".into(),
            password: "Calliope".into(),
        }));
        let form = "<x xmlns='jabber:x:data' type='submit'><field var='username'><value>bill</value></field>\
                    <field var='password'><value>Calliope</value></field></x>";
        for (children, is_iq_set, expected) in [
            ("", false, Ok(RegisterRequest::GetForm)),
            ("<remove/>", true, Ok(RegisterRequest::Remove)),
            ("<remove/><username>bill</username>", true, Err(Condition::BadRequest)),
            ("", true, Err(Condition::BadRequest)),
            (
                "<username>bill</username><password>Calliope</password>",
                true,
                submitted.clone(),
            ),
            ("<username>bill</username>", true, Err(Condition::NotAcceptable)),
            (
                "<username>bill</username><password/>",
                true,
                Err(Condition::NotAcceptable),
            ),
            (
                "<username/><password>Calliope</password>",
                true,
                Err(Condition::NotAcceptable),
            ),
            (form, true, submitted),
            (
                "<x xmlns='jabber:x:data' type='submit'/><username>bill</username><password>x</password>",
                true,
                Err(Condition::NotAcceptable),
            ),
        ] {
            assert_eq!(parse(children, is_iq_set), expected, "{children}");
        }
    }

    #[test]
    fn debug_output_omits_password() {
        let submitted = SubmittedForm {
            username: "bill".into(),
            password: "Calliope".into(),
        };
        assert!(!format!("{submitted:?}").contains("Calliope"));
    }

    #[test]
    fn form_for_registered_account_includes_username() {
        assert_eq!(
            registration_form("Choose.", None).to_xml(),
            "<query xmlns='jabber:iq:register'><instructions>Choose.</instructions><username/><password/></query>"
        );
        assert_eq!(
            registration_form("Change it.", Some("bill")).to_xml(),
            "<query xmlns='jabber:iq:register'><registered/><instructions>Change it.</instructions>\
             <username>bill</username><password/></query>"
        );
    }
}
