//! In-Band Registration (XEP-0077), available on encrypted streams if registration is open or the client is invited.

use std::{io, mem, time::Duration};

use auth::{Applicant, LoginKind, PasswordError, RegistrationError};
use protocol::{
    Condition, Element, ErrorType, IqType, Jid, Kind, Stanza, StanzaError, ns,
    xep::{
        pre_auth,
        register::{RegisterRequest, SubmittedForm, registration_form},
    },
};
use storage::StorageError;
use stream::ConnectionError;

use super::{Negotiation, Step, not_authorized};

/// Maximum number of rejected registrations per stream. Each attempt reveals whether a username is taken or spends CPU
/// time on the password.
const MAX_REJECTIONS: u32 = 3;

/// The optional result payload, or the error, for a registration request.
pub(super) type Response = Result<Option<Element>, StanzaError>;

impl Negotiation {
    fn can_register(&self) -> bool {
        (self.settings.is_registration_open || self.invitation.is_some()) && self.peer.is_encrypted()
    }

    /// Returns the stream features that advertise registration. Even invited clients look for the basic XEP-0077
    /// feature.
    pub(super) fn registration_features(&self) -> Vec<Element> {
        let mut names = Vec::new();
        if self.peer.is_encrypted() && (self.settings.is_registration_open || self.settings.accepts_invitations) {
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
            && self.accepts_invitations()
            && let Some(token) = pre_auth::token(request)
        {
            let response = self.accept_invitation(&token).await;
            return Ok(self.send_registration_response(request, response));
        }
        if !self.can_register() {
            return Err(not_authorized());
        }

        let query = request.find("query", ns::REGISTER);
        let (Some(query), Kind::Iq(kind @ (IqType::Get | IqType::Set))) = (query, request.kind) else {
            return Err(not_authorized());
        };
        let response = match RegisterRequest::parse(&query.to_element(), kind == IqType::Set) {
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
        match response {
            Ok(payload) => self.connection().write_stanza(&request.result(payload.as_ref())),
            Err(error) => self.connection().reject(request, &error),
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
