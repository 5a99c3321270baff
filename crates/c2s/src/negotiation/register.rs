//! XEP-0077: In-Band Registration, if the operator allows it or the client is invited. Only on encrypted streams.

use std::{io, mem, time::Duration};

use auth::{LoginKind, PasswordError};
use protocol::{
    Condition, Element, ErrorType, IqType, Jid, Kind, Stanza, StanzaError, ns,
    xep::{
        pre_auth,
        register::{Register, SubmittedForm, registration_form},
    },
};
use storage::{Creation, Credentials, Lookalikes, NewAccount, StorageError, within_login_timeout};
use stream::ConnectionError;

use super::{Negotiation, Step, not_authorized};

/// Refused registrations on one stream. Each tells whether a name is taken, or costs time for the password.
const REFUSED_MAX: u32 = 3;

/// Payload of the answer to a registration request.
pub(super) type Answer = Result<Option<Element>, StanzaError>;

impl Negotiation {
    /// Whether the client may register an account now.
    fn can_register(&self) -> bool {
        (self.settings.is_registration_open || self.invitation.is_some()) && self.peer.is_encrypted()
    }

    /// Stream features for clients that can register an account. Clients look for the first one even if they are
    /// invited.
    pub(super) fn registration_features(&self) -> Vec<Element> {
        let mut names = Vec::new();
        if self.peer.is_encrypted() && (self.settings.is_registration_open || self.settings.accepts_invitations) {
            names.push(ns::REGISTER_FEATURE);
        }
        if self.may_be_invited() {
            // COMPAT: older clients look for the name that the feature had in a draft.
            names.extend([ns::REGISTER_TOKEN, ns::REGISTER_TOKEN_DRAFT]);
        }
        names.into_iter().map(|name| Element::new("register", name)).collect()
    }

    /// Handles a stanza before authentication. Only registration is allowed.
    pub(super) async fn register(&mut self, request: &Stanza) -> Result<Step, ConnectionError> {
        if request.kind == Kind::Iq(IqType::Set)
            && self.may_be_invited()
            && let Some(token) = pre_auth::token(request)
        {
            let answer = self.accept_invitation(&token).await;
            return Ok(self.answer_registration(request, answer));
        }
        let query = request.find("query", ns::REGISTER).filter(|_| self.can_register());
        let (Some(query), Kind::Iq(kind @ (IqType::Get | IqType::Set))) = (query, request.kind) else {
            return Err(not_authorized());
        };
        let answer = match Register::parse(&query.to_element(), kind == IqType::Set) {
            Ok(Register::GetForm) => {
                if !mem::replace(&mut self.has_requested_form, true) {
                    self.allow_time_for_form();
                }
                Ok(Some(registration_form("Choose a name and a password.", None)))
            }
            Ok(Register::Submit(filled)) => self.submit(&filled).await?,
            Ok(Register::Remove) => Err(Condition::RegistrationRequired.into()),
            Err(error) => Err(error),
        };
        Ok(self.answer_registration(request, answer))
    }

    fn answer_registration(&mut self, request: &Stanza, answer: Answer) -> Step {
        match answer {
            Ok(payload) => self.connection().write_stanza(&request.result(payload.as_ref())),
            Err(error) => self.connection().refuse(request, &error),
        }
        Step::Continue
    }

    /// Starts the time limit anew, and longer: clients keep the stream open while a person fills in the form.
    pub(super) fn allow_time_for_form(&self) {
        let duration = Duration::from_secs(self.settings.registration_secs);
        self.time_limit.restart(duration);
    }

    /// Handles a submitted form, and counts it if it is refused.
    async fn submit(&mut self, filled: &SubmittedForm) -> Result<Answer, ConnectionError> {
        if let Some(text) = self.registration_obstacle() {
            return Ok(Err(StanzaError::with_text(Condition::ResourceConstraint, text)));
        }
        self.allow_time_for_form();
        let answer = self.create_account(filled).await?;
        if answer.as_ref().is_err_and(|error| error.kind != ErrorType::Wait) {
            self.refused_registrations += 1;
            self.server.authenticator.count_refused_registration(
                self.host().domain(),
                &filled.username,
                self.peer.address.ip(),
            );
        }
        Ok(answer)
    }

    /// Reason why this client cannot register now, whatever the form says. More accounts and more tries need more
    /// connections, and those are limited.
    pub(super) fn registration_obstacle(&self) -> Option<&'static str> {
        if self.has_registered {
            Some("one account for a connection; connect again for another")
        } else if self.refused_registrations >= REFUSED_MAX {
            Some("too many refused registrations on one connection; connect again")
        } else if self
            .server
            .authenticator
            .is_address_blocked(LoginKind::Xmpp, self.peer.address.ip())
        {
            Some("too many failed tries from this address; try again in an hour")
        } else {
            None
        }
    }

    async fn create_account(&mut self, filled: &SubmittedForm) -> Result<Answer, ConnectionError> {
        let jid = match Jid::from_parts(Some(&filled.username), self.host().domain(), None) {
            Ok(jid) => jid,
            Err(error) => return Ok(Err(not_acceptable(error.to_string()))),
        };
        let (Some(local), Some(host)) = (jid.local(), self.server.router.hosts().id(jid.domain())) else {
            return Ok(Err(Condition::NotAcceptable.into()));
        };
        if self.is_reserved(local) {
            return Ok(Err(taken()));
        }
        // Before the keys are derived, which takes thousands of times longer.
        let accounts = self.server.router.storage().accounts().clone();
        match within_login_timeout(accounts.find(host, local)).await {
            Ok(None) => {}
            Ok(Some(_)) => return Ok(Err(taken())),
            Err(error) => return Ok(Err(unavailable(&error))),
        }
        match self.server.authenticator.is_in_directory(jid.domain(), local).await {
            Some(false) => {}
            Some(true) => return Ok(Err(taken())),
            None => return Ok(Err(no_directory())),
        }
        let checked = self
            .server
            .authenticator
            .check_new_password(local, &filled.password, false);
        if let Err(error) = checked {
            return Ok(Err(not_acceptable(error.to_string())));
        }
        let invitation = self.invitation.clone();
        let credentials = match self.derive_credentials(&filled.password).await? {
            Ok(credentials) => credentials,
            Err(error) => return Ok(Err(error)),
        };
        let new = NewAccount {
            lookalikes: if self.server.authenticator.settings().refuses_lookalikes {
                Lookalikes::Refused
            } else {
                Lookalikes::Allowed
            },
            invitation: invitation.as_ref().map(|invited| invited.token_hash.as_slice()),
            ..NewAccount::open(host, local, &credentials)
        };
        Ok(match accounts.add(&new).await {
            Ok(Creation::Made(id)) => {
                self.server.router.forget_account(&jid);
                self.has_registered = true;
                if let Some((inviter, address)) = invitation.and_then(|invited| invited.inviter) {
                    self.server.router.make_contacts((id, &jid), (inviter, &address)).await;
                }
                monitoring::REGISTRATIONS.increment();
                Ok(None)
            }
            Ok(Creation::Taken | Creation::Reserved) => Err(taken()),
            Ok(Creation::NotInvited) => Err(not_acceptable(
                "the invitation is not valid any more, or is for another name".to_owned(),
            )),
            // UTS #39. The answer does not reveal the other name.
            Ok(Creation::LooksLike(_)) => Err(StanzaError::with_text(
                Condition::Conflict,
                "somebody has a name that looks like that one; choose another",
            )),
            Err(error) => Err(unavailable(&error)),
        })
    }

    /// Whether only an administrator can give this name to an account. An invitation for one name comes from there.
    fn is_reserved(&self, local: &str) -> bool {
        let is_named = self.invitation.as_ref().is_some_and(|invited| invited.has_name);
        !is_named && self.server.authenticator.is_reserved_name(local)
    }

    /// Derives the keys of a new password. Stops if the client closes the connection.
    async fn derive_credentials(
        &mut self,
        password: &str,
    ) -> Result<Result<Credentials, StanzaError>, ConnectionError> {
        let authenticator = self.server.authenticator.clone();
        let credentials = tokio::select! {
            credentials = authenticator.make_credentials(password) => credentials,
            () = self.connection().closed() => return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()),
        };
        Ok(credentials.map_err(|error| match error {
            PasswordError::Busy => StanzaError::with_text(Condition::ResourceConstraint, error.to_string()),
            error => not_acceptable(error.to_string()),
        }))
    }
}

fn not_acceptable(text: String) -> StanzaError {
    StanzaError::with_text(Condition::NotAcceptable, text)
}

fn taken() -> StanzaError {
    StanzaError::with_text(Condition::Conflict, "somebody has that name already")
}

fn no_directory() -> StanzaError {
    let text = "the server cannot reach its directory of accounts; try again later";
    StanzaError::with_text(Condition::InternalServerError, text).of_type(ErrorType::Wait)
}

pub(super) fn unavailable(error: &StorageError) -> StanzaError {
    tracing::warn!(target: "registration", %error, "could not create an account");
    let text = "the server's database does not answer; try again later";
    StanzaError::with_text(Condition::InternalServerError, text).of_type(ErrorType::Wait)
}
