//! In-Band Registration (XEP-0077), available if registration is open or the client is invited, and the stream may
//! carry a password.

use std::{io, mem, time::Duration};

use auth::{Applicant, ConnectionStage, LoginKind, PasswordError, RegistrationError};
use protocol::{
    Condition, Element, ErrorType, IqType, Jid, Kind, Stanza, StanzaError, ns,
    xep::{
        pre_auth,
        register::{RegisterRequest, SubmittedForm, registration_form},
    },
};
use storage::{LoginFailure, StorageError};
use stream::ConnectionError;

use super::{Negotiation, Step};

/// Maximum number of rejected registrations per stream. Each attempt reveals whether a username is taken or spends CPU
/// time on the password.
const MAX_REJECTIONS: u32 = 3;

/// The optional result payload, or the error, for a registration request.
pub(super) type Response = Result<Option<Element>, StanzaError>;

impl Negotiation {
    /// Checks that the client may register. Clients show the error's text to a user who tries to sign up.
    fn check_can_register(&self) -> Result<(), StanzaError> {
        if !self.settings.is_registration_open && self.invitation.is_none() {
            // XEP-0077 §3.1 prescribes this condition.
            let text = "registration is closed on this server; ask its administrator for an invitation or an account";
            return Err(StanzaError::with_text(Condition::ServiceUnavailable, text));
        }
        self.check_can_send_password()
    }

    fn check_can_send_password(&self) -> Result<(), StanzaError> {
        if self.may_send_password() {
            return Ok(());
        }
        let text = "registration requires an encrypted connection; enable TLS in your app";
        Err(StanzaError::with_text(Condition::PolicyViolation, text))
    }

    /// Returns the stream features that advertise registration. Even invited clients look for the basic XEP-0077
    /// feature.
    pub(super) fn registration_features(&self) -> Vec<Element> {
        let mut names = Vec::new();
        if self.may_send_password() && (self.settings.is_registration_open || self.settings.accepts_invitations) {
            names.push(ns::REGISTER_FEATURE);
        }
        if self.accepts_invitations() {
            // COMPAT: older clients look for the draft namespace.
            names.extend([ns::REGISTER_TOKEN, ns::REGISTER_TOKEN_DRAFT]);
        }
        names.into_iter().map(|name| Element::new("register", name)).collect()
    }

    /// Handles a stanza before authentication. Only registration is allowed.
    pub(super) async fn register(&mut self, request: &Stanza) -> Result<Step, ConnectionError> {
        if request.kind == Kind::Iq(IqType::Set)
            && let Some(token) = pre_auth::token(request)
        {
            let response = if self.accepts_invitations() {
                self.accept_invitation(&token).await
            } else if self.settings.accepts_invitations {
                self.check_can_send_password().map(|()| None)
            } else {
                let text = "invitations cannot be accepted in an app on this server; open the link in a browser";
                Err(StanzaError::with_text(Condition::ServiceUnavailable, text))
            };
            return Ok(self.send_registration_response(request, response));
        }

        let query = request.find("query", ns::REGISTER);
        let (Some(query), Kind::Iq(kind @ (IqType::Get | IqType::Set))) = (query, request.kind) else {
            return self.reject_premature(request);
        };
        let parsed = self
            .check_can_register()
            .and_then(|()| RegisterRequest::parse(&query.to_element(), kind == IqType::Set));
        let response = match parsed {
            Ok(RegisterRequest::GetForm) => {
                if !mem::replace(&mut self.has_requested_form, true) {
                    self.allow_time_for_form();
                }
                Ok(Some(registration_form(self.instructions(), None)))
            }
            Ok(RegisterRequest::Submit(form)) => self.submit(&form).await?,
            Ok(RegisterRequest::Remove) => Err(Condition::RegistrationRequired.into()),
            Err(error) => Err(error),
        };
        Ok(self.send_registration_response(request, response))
    }

    fn instructions(&self) -> &'static str {
        if self.invitation.is_none() && self.server.authenticator.settings().registration.needs_approval {
            "Choose a username and password. You can log in once an administrator has approved your account."
        } else {
            "Choose a username and password."
        }
    }

    fn send_registration_response(&mut self, request: &Stanza, response: Response) -> Step {
        self.attempt.advance(ConnectionStage::Features);
        if let Err(error) = &response {
            let detail = error.text.as_deref().unwrap_or(error.condition.as_str());
            self.attempt.fail_with(LoginFailure::RegistrationRejected, detail);
        }
        match response {
            Ok(payload) => self.connection().write_stanza(&request.result(payload.as_ref())),
            Err(error) => self.reject(request, &error),
        }
        Step::Continue
    }

    /// Pushes back the deadline, because clients keep the stream open while the user fills in the form.
    pub(super) fn allow_time_for_form(&self) {
        let duration = Duration::from_secs(self.settings.registration_secs);
        self.deadline.restart(duration);
    }

    /// Handles a submitted form, counting a rejection toward the per-stream limit.
    async fn submit(&mut self, form: &SubmittedForm) -> Result<Response, ConnectionError> {
        if let Some(text) = self.registration_limit_error() {
            return Ok(Err(StanzaError::with_text(Condition::ResourceConstraint, text)));
        }
        self.allow_time_for_form();
        let response = self.create_account(form).await?;
        if response.as_ref().is_err_and(|error| error.kind != ErrorType::Wait) {
            self.rejected_registrations += 1;
        }
        Ok(response)
    }

    /// Returns an error message if the client has hit a registration limit, regardless of the form's contents.
    ///
    /// The per-stream limits force a client to reconnect, which subjects it to the connection limits.
    pub(super) fn registration_limit_error(&self) -> Option<&'static str> {
        if self.has_registered {
            Some("only one account can be registered per connection; reconnect to register another")
        } else if self.rejected_registrations >= MAX_REJECTIONS {
            Some("too many rejected registrations on this connection; reconnect and try again")
        } else if self
            .server
            .authenticator
            .is_address_blocked(LoginKind::Xmpp, self.peer.address.ip())
        {
            Some("too many failed attempts from this IP address; try again in an hour")
        } else {
            None
        }
    }

    async fn create_account(&mut self, form: &SubmittedForm) -> Result<Response, ConnectionError> {
        let jid = match Jid::from_parts(Some(&form.username), self.host().domain(), None) {
            Ok(jid) => jid,
            Err(error) => return Ok(Err(not_acceptable(error.to_string()))),
        };
        let (Some(_), Some(host)) = (jid.local(), self.server.router.hosts().id(jid.domain())) else {
            return Ok(Err(Condition::NotAcceptable.into()));
        };

        let authenticator = self.server.authenticator.clone();
        let invitation = self.invitation.clone();
        let applicant = Applicant {
            host,
            jid: &jid,
            password: &form.password,
            address: self.peer.address.ip(),
            invitation: invitation
                .as_ref()
                .map(|verified| (&verified.token_hash, &verified.invitation)),
        };
        let grant = match Box::pin(authenticator.admit_applicant(applicant)).await {
            Ok(grant) => grant,
            Err(denial) => return Ok(Err(StanzaError::with_text(Condition::NotAllowed, denial.to_string()))),
        };
        // Abandon key derivation if the client disconnects.
        let prepared = tokio::select! {
            prepared = Box::pin(authenticator.prepare_registration(grant)) => prepared,
            () = self.connection().closed() => return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()),
        };
        let registered = match Box::pin(async { prepared?.complete().await }).await {
            Ok(registered) => registered,
            Err(error) => return Ok(Err(to_stanza_error(&error))),
        };

        self.server.router.accounts().invalidate_account(&jid);
        self.has_registered = true;
        if let Some((inviter, inviter_jid)) = invitation.and_then(|verified| verified.invitation.account)
            && let Ok(inviter_jid) = inviter_jid.parse::<Jid>()
        {
            let new_account = (registered.account, &jid);
            self.server
                .router
                .make_contacts(new_account, (inviter, &inviter_jid))
                .await;
        }
        Ok(Ok(None))
    }
}

fn to_stanza_error(error: &RegistrationError) -> StanzaError {
    let with_text = |condition| StanzaError::with_text(condition, error.to_string());
    match error {
        RegistrationError::Taken | RegistrationError::Lookalike => with_text(Condition::Conflict),
        RegistrationError::TooMany(_) | RegistrationError::Password(PasswordError::Busy) => {
            with_text(Condition::ResourceConstraint)
        }
        RegistrationError::NotInvited | RegistrationError::Password(_) => with_text(Condition::NotAcceptable),
        RegistrationError::Rejected(rejection) if !rejection.is_temporary => with_text(Condition::NotAllowed),
        RegistrationError::BackendUnavailable | RegistrationError::Rejected(_) => {
            with_text(Condition::InternalServerError).with_type(ErrorType::Wait)
        }
        RegistrationError::Storage(error) => unavailable(error),
    }
}

fn not_acceptable(text: String) -> StanzaError {
    StanzaError::with_text(Condition::NotAcceptable, text)
}

pub(super) fn unavailable(error: &StorageError) -> StanzaError {
    tracing::warn!(target: "registration", %error, "failed to create account");
    let text = "the server's database is unavailable; try again later";
    StanzaError::with_text(Condition::InternalServerError, text).with_type(ErrorType::Wait)
}
