//! XEP-0077: In-Band Registration for existing accounts, covering password changes and account removal. Sign-up happens
//! before authentication and is handled by `c2s`.

use std::sync::Arc;

use auth::{Authenticator, PasswordError};
use protocol::{
    Condition, Jid, StanzaError, ns,
    xep::register::{RegisterRequest, SubmittedForm, registration_form},
};
use router::{Disco, Feature, IqPayload, IqResult, IqTarget, Request, Session, Xep, async_trait};
use storage::PushDevice;

use crate::{LiveSettings, contact::audience::send_to_session, errors};

/// Changes passwords and removes accounts.
pub(crate) struct Registration {
    settings: LiveSettings,
    authenticator: Authenticator,
}

impl Registration {
    pub(crate) fn new(settings: &LiveSettings, authenticator: &Authenticator) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            authenticator: authenticator.clone(),
        })
    }

    fn is_enabled(&self) -> bool {
        let settings = self.settings.load();
        settings.registration.password_change || settings.registration.account_removal
    }
}

#[async_trait]
impl Feature for Registration {
    fn name(&self) -> &'static str {
        "registration"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(77, "2.4")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::Host, "query", ns::REGISTER),
            (IqTarget::OwnAccount, "query", ns::REGISTER),
        ]
    }

    fn disco(&self) -> Disco {
        Disco {
            is_disabled: !self.is_enabled(),
            ..Disco::default()
        }
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        let session = registrant(request)?.clone();
        match RegisterRequest::parse(&request.payload, request.is_set())? {
            RegisterRequest::GetForm => Ok(Some(registration_form(
                "You are already registered. You can choose a new password.",
                session.jid.local(),
            ))),
            // A delegated login, such as one with an OAuth token, may chat but must not take control of the account.
            _ if session.client.is_delegated() => Err(StanzaError::with_text(
                Condition::NotAllowed,
                "this login is for chat only: it cannot change or remove the account",
            )),
            RegisterRequest::Submit(form) => self.change_password(request, &session, &form).await,
            RegisterRequest::Remove => self.remove(request, &session).await,
        }
    }
}

/// Returns the sender's session if it belongs to a registered account on the addressed host.
fn registrant(request: &Request) -> Result<&Arc<Session>, StanzaError> {
    let Some(session) = &request.sender_session else {
        return Err(errors::hidden_account(request));
    };
    let is_own_host = request
        .stanza
        .to
        .as_ref()
        .is_none_or(|to| to.domain() == session.jid.domain());
    match (session.account.is_anonymous, is_own_host) {
        (false, true) => Ok(session),
        (true, _) => Err(StanzaError::with_text(
            Condition::NotAllowed,
            "guests do not have an account",
        )),
        (_, false) => Err(StanzaError::with_text(
            Condition::RegistrationRequired,
            "your account is on a different server",
        )),
    }
}

impl Registration {
    /// Changes the account's password (§3.3).
    async fn change_password(&self, request: &Request, session: &Session, form: &SubmittedForm) -> IqResult {
        if !self.settings.load().registration.password_change {
            return Err(Condition::NotAllowed.into());
        }
        if !session.may_send_password() {
            return Err(StanzaError::with_text(
                Condition::NotAuthorized,
                "a password can only be changed over an encrypted connection",
            ));
        }
        let target = Jid::from_parts(Some(&form.username), session.jid.domain(), None);
        if target.as_ref() != Ok(&session.account.jid) {
            return Err(StanzaError::with_text(
                Condition::NotAllowed,
                "you can only change the password of your own account",
            ));
        }

        let storage = request.cx.storage();
        let id = session.account.id;
        let role = storage.administrators().role(id).await;
        let role = role.map_err(|error| request.cx.unavailable("changing a password", &error))?;
        let name = session.jid.local().unwrap_or_default();
        self.authenticator
            .check_new_password(name, &form.password, role.is_some())
            .map_err(|error| to_stanza_error(request, &error))?;

        let _credentials_guard = session.credentials_lock().await;
        let version = session.credentials_version();
        let device = PushDevice {
            resource: session.resource(),
            client: &session.client.id,
        };
        let changed = self
            .authenticator
            .change_own_password(id, version, &device, &form.password);
        let version = changed.await.map_err(|error| to_stanza_error(request, &error))?;
        session.set_credentials_version(version);
        request
            .cx
            .access_changed(&session.account, Some(session.generation))
            .await;
        Ok(None)
    }

    /// Sends the IQ result, then closes all of the account's streams and deletes it (§3.2).
    async fn remove(&self, request: &Request, session: &Session) -> IqResult {
        if !self.settings.load().registration.account_removal {
            return Err(Condition::NotAllowed.into());
        }
        let cx = &request.cx;
        let account = &session.account;
        let storage = cx.storage();
        let is_last_owner = storage.administrators().is_last_owner(account.id).await;
        if is_last_owner.map_err(|error| cx.unavailable("removing an account", &error))? {
            return Err(StanzaError::with_text(
                Condition::NotAllowed,
                "this account is the only owner of the server: make another account an owner first",
            ));
        }

        // Send the response first, because a closing stream accepts no more stanzas.
        send_to_session(session, request.stanza.result(None));
        cx.prepare_account_deletion(account).await;
        if let Err(error) = storage.accounts().delete(account.id).await {
            tracing::error!(target: "registration", %error, "failed to delete account at its user's request");
        }
        cx.invalidate_account(&account.jid);
        Ok(None)
    }
}

fn to_stanza_error(request: &Request, error: &PasswordError) -> StanzaError {
    match error {
        PasswordError::Storage(error) => request.cx.unavailable("changing a password", error),
        PasswordError::Busy => StanzaError::with_text(Condition::ResourceConstraint, error.to_string()),
        PasswordError::NoAccount => StanzaError::with_text(Condition::RegistrationRequired, error.to_string()),
        PasswordError::OutdatedLogin => StanzaError::with_text(Condition::NotAuthorized, error.to_string()),
        _ => StanzaError::with_text(Condition::NotAcceptable, error.to_string()),
    }
}
