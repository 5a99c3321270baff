//! Console logins.
//!
//! | to find | look in |
//! |---|---|
//! | active logins, and logging out | here |
//! | logging in, and confirming the identity | `login` |
//! | single sign-on | `sign_on` |
//! | commands from chat clients: allowed networks and second factor | `chat` |
//! | failed logins in the audit log | `failed` |

mod chat;
mod failed;
mod login;
mod sign_on;

use std::{net::IpAddr, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use auth::{
    Authenticator,
    admission::{Denial, EntryPoint, Grant, Subject},
};
use base::limits::KeyedRate;
use cluster::secrets::Sealing;
use i18n::{Text, Translatable, text};
use jiff::Timestamp;
use ops::{
    Actor, OpsError, Role, Services, Subsystem,
    access::{ConsoleSettings, SecondFactorRule, Token, account_id},
    audit::{Audit, Entry},
};
use protocol::Jid;
use storage::{ConsoleLogin, ConsoleSession, SessionLimits, Storage};

use failed::FailedLogins;

pub(crate) use sign_on::SIGN_ONS;
pub use sign_on::{finish_sign_on, uses_sign_on};

/// Maximum duration of a login, even without idle time.
pub const LOGIN_MAX: Duration = Duration::from_secs(12 * 3600);

/// Operations on console logins.
#[derive(Clone)]
pub struct Logins {
    storage: Storage,
    authenticator: Authenticator,
    audit: Audit,
    settings: Arc<ArcSwap<ConsoleSettings>>,
    failed: FailedLogins,
    sign_ons: Arc<KeyedRate<IpAddr>>,
    sealing: Sealing,
}

/// Result of a correct password.
#[derive(Debug)]
pub enum LoginStep {
    /// The login is complete.
    In(Token, Actor),
    /// A code is required. The token identifies the login and must come with the code.
    Code(Token),
}

/// A logged-in administrator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// Actor with its present role.
    pub actor: Actor,
    /// Whether the identity was confirmed recently enough for sensitive operations.
    pub is_proven: bool,
    /// Whether the administrator has a second factor.
    pub has_second_factor: bool,
    /// Whether every administrator needs a second factor.
    pub is_factor_required: bool,
}

/// One of the administrator's own logins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginInfo {
    /// IP address of the login.
    pub address: String,
    /// Time of the login.
    pub created_at: Timestamp,
    /// Time of the last request.
    pub used_at: Timestamp,
    /// Whether it is the present login.
    pub is_this: bool,
}

/// Reason why a login failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LoginError {
    /// Wrong address or password, or an account without a role. The client does not learn which.
    Wrong,
    /// Somebody who has signed on at a provider has no role. The value is the address.
    NoRole(String),
    /// Wrong code, or one that was used before.
    WrongCode,
    /// No login with this token waits for a code, or the password changed during the login.
    TooLate,
    /// Logins are not possible now, whatever the password. The value is the reason.
    NotNow(Text),
    /// The client was not admitted.
    Denied(#[from] Denial),
}

impl Translatable for LoginError {
    fn text(&self) -> Text {
        match self {
            Self::Wrong => text!("this address and password do not belong to an administrator"),
            Self::NoRole(account) => text!("{account} is not an administrator"),
            Self::WrongCode => text!("this code is wrong, or has been used: wait for the next one"),
            Self::TooLate => text!("this took too long: enter your password again"),
            Self::NotNow(why) => why.clone(),
            Self::Denied(denial) => denial.text(),
        }
    }
}

i18n::impl_display!(LoginError);

impl Subsystem for Logins {}

impl Logins {
    /// Logins of the accounts in `storage`, whose passwords `authenticator` checks.
    #[must_use]
    pub fn new(
        storage: Storage,
        authenticator: Authenticator,
        audit: Audit,
        settings: Arc<ArcSwap<ConsoleSettings>>,
        sealing: Sealing,
    ) -> Self {
        Self {
            sealing,
            sign_ons: Arc::new(KeyedRate::new(&SIGN_ONS)),
            failed: FailedLogins::new(audit.clone()),
            storage,
            authenticator,
            audit,
            settings,
        }
    }

    /// Finds the login with this token. `is_use` counts as activity and extends the login. `None` also if the
    /// login is not admitted from this address.
    ///
    /// # Errors
    /// If the address is refused, or the database fails.
    #[crate::boxed]
    pub async fn find(&self, token: &Token, from: IpAddr, is_use: bool) -> Result<Option<Login>, OpsError> {
        let arrival = self.authenticator.arrive(EntryPoint::ConsoleCookie, from)?;
        let hash = token.hash();
        let sessions = self.storage.console_sessions();
        let Some(session) = sessions.find(&hash, self.limits()).await? else {
            return Ok(None);
        };
        let Ok(jid) = Jid::from_parts(Some(&session.localpart), &session.domain, None) else {
            return Ok(None);
        };
        let subject = Subject::account(&jid, session.is_locked).owner(session.role == storage::Role::Owner);
        let Ok(session) = arrival.admit(subject, session).await else {
            return Ok(None);
        };
        if is_use {
            sessions.touch(&hash, &session).await?;
        }
        let Some(actor) = actor(&session, jid) else {
            return Ok(None);
        };
        let settings = self.settings.load();
        Ok(Some(Login {
            actor,
            is_proven: self.storage.now() < storage::later(session.proven_at, settings.proof_lasts),
            has_second_factor: session.has_second_factor,
            is_factor_required: settings.second_factor == SecondFactorRule::Required,
        }))
    }

    /// Lists the administrator's logins, latest first; `token` is the present one.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn list(&self, token: &Token) -> Result<Vec<LoginInfo>, OpsError> {
        let (hash, limits) = (token.hash(), self.limits());
        let sessions = self.storage.console_sessions();
        let Some(session) = sessions.find(&hash, limits).await? else {
            return Ok(Vec::new());
        };
        let logins = sessions.list(session.account, limits).await?;
        let info = |login: ConsoleLogin| LoginInfo {
            is_this: login.token_hash == hash,
            address: login.address,
            created_at: login.created_at,
            used_at: login.used_at,
        };
        Ok(logins.into_iter().map(info).collect())
    }

    /// Ends all logins of the administrator, including this one, and the chat passwords that they have handed over.
    ///
    /// # Errors
    /// If the database fails.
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
            .record_work(actor, "console.logout-everywhere", Entry::of(actor.to_string()), work)
            .await
    }

    /// Removes a login that was replaced by another one.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn forget(&self, token: &Token) -> Result<(), OpsError> {
        Ok(self.storage.console_sessions().remove(&token.hash()).await?)
    }

    /// Ends a login.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn log_out(&self, actor: &Actor, token: &Token) -> Result<(), OpsError> {
        let work = async { Ok(self.storage.console_sessions().remove(&token.hash()).await?) };
        self.audit
            .record_work(actor, "console.logout", Entry::of(actor.to_string()), work)
            .await
    }

    fn limits(&self) -> SessionLimits {
        SessionLimits {
            idle: self.settings.load().idle_timeout,
            absolute: LOGIN_MAX,
        }
    }
}

/// Applies [`storage::RevocationEvent::LoggedOutEverywhere`] to the administrator who has this console login.
///
/// # Errors
/// If the database fails.
#[crate::boxed]
pub async fn log_out_everywhere(services: &Services, actor: &Actor, token: &Token) -> Result<(), OpsError> {
    services.subsystem::<Logins>().log_out_everywhere(actor, token).await?;
    if let Actor::Account { jid, .. } = actor {
        let account = account_id(&services.storage, jid.bare_str()).await?;
        services.sessions.access_changed(jid, account).await;
    }
    Ok(())
}

fn actor(session: &Grant<ConsoleSession>, jid: Jid) -> Option<Actor> {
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
