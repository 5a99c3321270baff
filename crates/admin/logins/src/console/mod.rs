//! Admin console logins.
//!
//! A *login* is an administrator's browser session, which is stored in the database and identified by a cookie token.
//! This module looks up and ends logins, and its submodules handle authentication:
//!
//! - `login`: password login, 2FA and re-authentication
//! - `sso`: single sign-on
//! - `chat`: network and 2FA checks for commands sent from chat clients
//! - `failed`: audit entries for failed logins

mod chat;
mod failed;
mod login;
mod sso;

use std::{net::IpAddr, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use auth::{
    Authenticator,
    admission::{Denial, EntryPoint, Grant, Subject},
};
use base::limits::KeyedRate;
use cluster::secrets::SecretCipher;
use i18n::{Text, Translatable, text};
use jiff::Timestamp;
use ops::{
    Actor, OpsError, Role, Services, Subsystem,
    access::{ConsoleSettings, SecondFactorPolicy, Token, account_id},
    audit::{Audit, Entry},
};
use protocol::Jid;
use storage::{ConsoleLogin, ConsoleSession, SessionLimits, Storage};

use failed::FailedLogins;

pub(crate) use sso::SSO_CALLBACK_LIMIT;
pub use sso::{finish_sso, uses_sso};

/// Maximum lifetime of a login, regardless of activity.
pub const MAX_LOGIN_LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// Authenticates administrators and manages their console logins.
#[derive(Clone)]
pub struct Logins {
    storage: Storage,
    authenticator: Authenticator,
    audit: Audit,
    settings: Arc<ArcSwap<ConsoleSettings>>,
    failed_logins: FailedLogins,
    sso_rate_limiter: Arc<KeyedRate<IpAddr>>,
    /// Decrypts the administrators' 2FA secrets.
    cipher: SecretCipher,
}

/// Outcome of successful first-factor authentication.
#[derive(Debug)]
pub enum LoginStep {
    /// The login is complete.
    Complete(Token, Actor),
    /// A 2FA code is required. The token identifies the pending login and must accompany the code.
    NeedsSecondFactor(Token),
}

/// A logged-in administrator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The administrator, with their current role.
    pub actor: Actor,
    /// Whether the administrator authenticated recently enough for sensitive operations.
    pub is_recently_authenticated: bool,
    /// Whether the administrator has enabled 2FA.
    pub has_second_factor: bool,
    /// Whether 2FA is mandatory for all administrators.
    pub is_second_factor_required: bool,
}

/// An entry in an administrator's list of their own active logins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginInfo {
    /// IP address that the administrator logged in from.
    pub address: String,
    /// Time of the login.
    pub created_at: Timestamp,
    /// Time of the last request.
    pub used_at: Timestamp,
    /// Whether this is the login that requested the list.
    pub is_current: bool,
}

/// Errors from console login and re-authentication.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LoginError {
    /// The JID or password is wrong, or the account has no role. The client cannot distinguish these cases.
    InvalidCredentials,
    /// SSO succeeded for this JID, but the account has no role.
    NoRole(String),
    /// The 2FA code is wrong or has already been used.
    WrongCode,
    /// The token matches no pending login, or the password changed during the login.
    Expired,
    /// Login is currently unavailable for the given reason, regardless of the password.
    Unavailable(Text),
    /// The access policy denied the client.
    Denied(#[from] Denial),
}

impl Translatable for LoginError {
    fn text(&self) -> Text {
        match self {
            Self::InvalidCredentials => text!("this JID and password do not belong to an administrator"),
            Self::NoRole(account) => text!("{account} is not an administrator"),
            Self::WrongCode => text!("the code is incorrect or has already been used: wait for the next one"),
            Self::Expired => text!("the login timed out: enter your password again"),
            Self::Unavailable(reason) => reason.clone(),
            Self::Denied(denial) => denial.text(),
        }
    }
}

i18n::impl_display!(LoginError);

impl Subsystem for Logins {}

impl Logins {
    /// Creates the login service for the accounts in `storage`, using `authenticator` to verify passwords.
    #[must_use]
    pub fn new(
        storage: Storage,
        authenticator: Authenticator,
        audit: Audit,
        settings: Arc<ArcSwap<ConsoleSettings>>,
        cipher: SecretCipher,
    ) -> Self {
        Self {
            cipher,
            sso_rate_limiter: Arc::new(KeyedRate::new(&SSO_CALLBACK_LIMIT)),
            failed_logins: FailedLogins::new(audit.clone()),
            storage,
            authenticator,
            audit,
            settings,
        }
    }

    /// Looks up the login for `token`, resetting its idle timer if `resets_idle_timer` is set. Returns `None` if there is no
    /// such login or the access policy rejects its account, for example because the account is locked.
    ///
    /// # Errors
    /// Fails if the IP address is denied, or on a database error.
    #[crate::boxed]
    pub async fn find(&self, token: &Token, from: IpAddr, resets_idle_timer: bool) -> Result<Option<Login>, OpsError> {
        let admission = self.authenticator.begin_admission(EntryPoint::ConsoleCookie, from)?;
        let hash = token.hash();
        let sessions = self.storage.console_sessions();
        let Some(session) = sessions.find(&hash, self.limits()).await? else {
            return Ok(None);
        };
        let Ok(jid) = Jid::from_parts(Some(&session.localpart), &session.domain, None) else {
            return Ok(None);
        };

        let subject = Subject::account(&jid, session.is_locked).exempt_if_owner(session.role == storage::Role::Owner);
        let Ok(session) = admission.admit(subject, session).await else {
            return Ok(None);
        };
        if resets_idle_timer {
            sessions.touch(&hash, &session).await?;
        }

        let Some(actor) = session_actor(&session, jid) else {
            return Ok(None);
        };
        let settings = self.settings.load();
        Ok(Some(Login {
            actor,
            is_recently_authenticated: self.storage.now()
                < storage::later(session.authenticated_at, settings.reauth_interval),
            has_second_factor: session.has_second_factor,
            is_second_factor_required: settings.second_factor == SecondFactorPolicy::Required,
        }))
    }

    /// Lists all logins of the administrator who holds `token`, most recent first.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn list(&self, token: &Token) -> Result<Vec<LoginInfo>, OpsError> {
        let hash = token.hash();
        let limits = self.limits();
        let sessions = self.storage.console_sessions();
        let Some(session) = sessions.find(&hash, limits).await? else {
            return Ok(Vec::new());
        };
        let logins = sessions.list(session.account, limits).await?;
        let info = |login: ConsoleLogin| LoginInfo {
            is_current: login.token_hash == hash,
            address: login.address,
            created_at: login.created_at,
            used_at: login.used_at,
        };
        Ok(logins.into_iter().map(info).collect())
    }

    /// Ends all of the administrator's logins, including this one, and revokes the web client passwords issued through
    /// them.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn log_out_everywhere(&self, actor: &Actor, token: &Token) -> Result<(), OpsError> {
        let work = async {
            let sessions = self.storage.console_sessions();
            if let Some(session) = sessions.find(&token.hash(), self.limits()).await? {
                self.storage.accounts().log_out_everywhere(session.account).await?;
            }
            Ok(())
        };
        self.audit
            .record_work(actor, "console.logout-everywhere", Entry::new(actor.to_string()), work)
            .await
    }

    /// Removes a login that a newer one has replaced, without writing an audit entry.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn discard(&self, token: &Token) -> Result<(), OpsError> {
        Ok(self.storage.console_sessions().remove(&token.hash()).await?)
    }

    /// Ends a login and records the logout in the audit log.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn log_out(&self, actor: &Actor, token: &Token) -> Result<(), OpsError> {
        let work = async { Ok(self.storage.console_sessions().remove(&token.hash()).await?) };
        self.audit
            .record_work(actor, "console.logout", Entry::new(actor.to_string()), work)
            .await
    }

    fn limits(&self) -> SessionLimits {
        SessionLimits {
            idle: self.settings.load().idle_timeout,
            absolute: MAX_LOGIN_LIFETIME,
        }
    }
}

/// Ends all of an administrator's logins, then revalidates the account's XMPP sessions. See
/// [`storage::RevocationEvent::LoggedOutEverywhere`] for the credentials that this revokes.
///
/// # Errors
/// Fails on a database error.
#[crate::boxed]
pub async fn log_out_everywhere(services: &Services, actor: &Actor, token: &Token) -> Result<(), OpsError> {
    services.subsystem::<Logins>().log_out_everywhere(actor, token).await?;
    if let Actor::Account { jid, .. } = actor {
        let account = account_id(&services.storage, jid.bare_str()).await?;
        services.sessions.access_changed(jid, account).await;
    }
    Ok(())
}

fn session_actor(session: &Grant<ConsoleSession>, jid: Jid) -> Option<Actor> {
    let role = match (session.role, &session.host) {
        (storage::Role::Owner, _) => Role::Owner,
        (storage::Role::Host(_), Some(domain)) => Role::Host(domain.clone()),
        (storage::Role::Host(_), None) => return None,
        (storage::Role::ReadOnly, _) => Role::ReadOnly,
    };
    Some(Actor::Account {
        jid,
        role,
        address: Some(session.address()),
    })
}
