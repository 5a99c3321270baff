//! The account portal, where users manage their own accounts in a browser.
//!
//! Portal logins are stored in the database, so any node can serve them. This module handles login, logout and data
//! export.
//!
//! - `devices`: device management and per-device passwords for SSO users
//! - `web_client_login`: opening the web client without a second login
//! - `password`: password change, and reset by email
//! - `recovery`: the recovery address that receives reset links

mod devices;
mod password;
mod recovery;
pub(crate) mod web_client_login;

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use auth::admission::{EntryPoint, Grant, Subject};
use auth_backends::SsoLogin;
use base::{
    limits::{Bound, KeyedRate, Limit, Rate, Unit},
    settings::Properties,
};
use futures_util::{StreamExt, TryStreamExt};
use ops::{
    access::Token,
    accounts::{Device, Password},
    lookup::{FoundAccount, normalize_domain},
    prelude::*,
};
use protocol::{Jid, sasl::FailureCondition};
use storage::{AccountId, DevicePassword, PortalSession, RecoveryAddress};

pub(crate) use password::{RESET_MAILS, RESET_REQUESTS};
pub(crate) use recovery::CONFIRMATION_MAILS;
pub use recovery::{AddressUpdate, CONFIRMATION_PATH};

/// Lifetime of a password login.
const PASSWORD_LOGIN_TTL: Duration = Duration::from_hours(1);
/// Lifetime of a login that was started through single sign-on (SSO) or by the `web_client_login` module. The password
/// issued to the web client expires at the same time.
const SSO_LOGIN_TTL: Duration = Duration::from_hours(12);

const EXPORT_RATE: Rate = Rate::per(1, 1200, 3);

pub(crate) const EXPORTS: Limit = Limit {
    name: "account_exports",
    subject: "Self-service data exports",
    unit: Unit::Count,
    bounds: &[("account, per node", Bound::Rate(EXPORT_RATE))],
    when_exceeded: "The page asks the user to try again later.",
};

/// Account portal settings.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct SelfServiceSettings {
    /// Serves the account portal, where users manage their devices and password, at /account on the web client
    /// listeners. Without the portal, the web client cannot use single sign-on or log users in automatically.
    #[property("http.account_portal", "Enable the account portal")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
    /// Sends a reset link to the user's confirmed recovery email address. Requires a mail server. Never applies to
    /// administrators.
    #[property("passwords.reset_by_mail", "Users can reset a forgotten password")]
    #[effects(PersistentAccess)]
    #[default(true)]
    pub allows_reset: bool,
    /// Whether users may change their own password. The same rule applies to chat clients.
    #[default(true)]
    pub allows_password_change: bool,
}

/// The logic behind the account portal.
pub struct SelfService {
    services: Arc<Services>,
    settings: Arc<ArcSwap<SelfServiceSettings>>,
    exports: KeyedRate<AccountId>,
    reset_requests: KeyedRate<IpAddr>,
    reset_mails: KeyedRate<()>,
    confirmation_mails: KeyedRate<recovery::MailRateKey>,
}

/// A user who is logged in to the portal.
pub struct User {
    /// Bare JID.
    pub jid: Jid,
    /// Token that identifies this login.
    pub token: Token,
    session: Grant<PortalSession>,
}

/// The account details shown in the portal.
pub struct AccountOverview {
    /// The user's devices, most recently used first.
    pub devices: Vec<Device>,
    /// Whether an authentication backend manages the password.
    pub is_managed_by_backend: bool,
    /// Whether the user may change their password in the portal.
    pub can_change_password: bool,
    /// Whether the user can create per-device passwords.
    pub can_add_device: bool,
    /// Whether the user can set a recovery address.
    pub can_recover: bool,
    /// The confirmed recovery email address.
    pub recovery_address: Option<RecoveryAddress>,
}

impl SelfService {
    /// Creates the portal service with fresh rate limiters.
    #[must_use]
    pub fn new(services: Arc<Services>, settings: Arc<ArcSwap<SelfServiceSettings>>) -> Self {
        Self {
            services,
            settings,
            exports: KeyedRate::new(&EXPORTS),
            reset_requests: KeyedRate::new(&RESET_REQUESTS),
            reset_mails: KeyedRate::new(&RESET_MAILS),
            confirmation_mails: KeyedRate::new(&CONFIRMATION_MAILS),
        }
    }

    /// Returns the server's shared services.
    #[must_use]
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// Returns whether the account portal is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.settings.load().is_enabled
    }

    /// Returns whether users may log in from this IP address.
    #[must_use]
    pub fn is_ip_allowed(&self, from: IpAddr) -> bool {
        self.services
            .authenticator
            .is_network_allowed(EntryPoint::PortalCookie, from)
    }

    /// Verifies a password and starts a login. A username without a domain is looked up on `host`.
    ///
    /// # Errors
    /// Fails if the login is rejected. The error does not reveal whether the account exists.
    #[crate::boxed]
    pub async fn log_in(
        &self,
        host: &str,
        username: &str,
        password: &Password,
        from: IpAddr,
    ) -> Result<Token, OpsError> {
        let (name, host) = self.split_username(host, username);
        let account = self.check_password(&host, name, password, from).await?;
        // While an authentication backend is unreachable, every failed login gets the same message. Otherwise, the
        // message would reveal which usernames belong to that backend.
        let account = account.ok_or_else(|| match self.services.backends.has_outage(&host) {
            true => OpsError::Rejected(text!(
                "the chat address or password is incorrect, or your organization's server is not responding"
            )),
            false => OpsError::Rejected(text!("the chat address or password is incorrect")),
        })?;
        self.start_login(account, None).await
    }

    /// Starts a login for a user who has authenticated with the SSO provider `backend`.
    ///
    /// # Errors
    /// Fails if the user is not admitted, or on a database error.
    #[crate::boxed]
    pub async fn sso_login(&self, backend: &str, user: &SsoLogin, from: IpAddr) -> Result<Token, OpsError> {
        let admission = self
            .services
            .authenticator
            .begin_admission(EntryPoint::PortalSso, from)?;
        let account = &user.account;
        let subject = Subject::account(&user.jid, account.is_locked(self.services.now()));
        let grant = admission
            .admit(subject, (account.id, account.credentials_version))
            .await?;
        self.start_login(grant, Some(backend)).await
    }

    /// Looks up the login for `token`. Returns `None` if there is no such login or a login rule denies it from this IP
    /// address.
    ///
    /// # Errors
    /// Fails if the IP address is denied, or on a database error.
    #[crate::boxed]
    pub async fn find(&self, token: Token, from: IpAddr) -> Result<Option<User>, OpsError> {
        let admission = self
            .services
            .authenticator
            .begin_admission(EntryPoint::PortalCookie, from)?;
        let providers = self.services.backends.providers();
        // An SSO login stops being valid once its provider is no longer configured.
        let has_provider = |session: &PortalSession| {
            let is_offered = |name: &str| {
                providers
                    .iter()
                    .any(|provider| provider.host == session.domain && provider.backend == name)
            };
            sso_provider(session).is_none_or(is_offered)
        };

        let session = self
            .services
            .storage
            .accounts()
            .portal_session(&token.portal_hash())
            .await?;
        let Some(session) = session.filter(has_provider) else {
            return Ok(None);
        };
        let Ok(jid) = Jid::from_parts(Some(&session.account.localpart), &session.domain, None) else {
            return Ok(None);
        };
        let subject = Subject::account(&jid, session.account.is_locked(self.services.now()));
        let admitted = admission.admit(subject, session).await;
        Ok(admitted.ok().map(|session| User { jid, token, session }))
    }

    /// Ends a login, along with the web client session in the same browser.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn log_out(&self, user: &User) -> Result<(), OpsError> {
        self.services
            .storage
            .accounts()
            .remove_portal_session(&user.token.portal_hash())
            .await?;
        self.log_out_web_client(user).await
    }

    /// Loads the account details for the portal page.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn account_overview(&self, user: &User) -> Result<AccountOverview, OpsError> {
        let target = user.to_found_account();
        let is_managed_by_backend = self.is_managed_by_backend(user);
        Ok(AccountOverview {
            devices: target.devices(&self.services).await?,
            is_managed_by_backend,
            can_change_password: !is_managed_by_backend && self.settings.load().allows_password_change,
            can_add_device: is_managed_by_backend && sso_provider(&user.session).is_some(),
            can_recover: target.can_recover(&self.services).await?,
            recovery_address: self
                .services
                .storage
                .accounts()
                .recovery_address(target.account.id)
                .await?,
        })
    }

    /// Exports the user's data as an XEP-0227 document, without SCRAM keys.
    ///
    /// # Errors
    /// Fails if the user has exceeded the rate limit or the data is too large, or on a database error.
    #[crate::boxed]
    pub async fn export(&self, user: &User) -> Result<Download, OpsError> {
        let account = user.session.account.id;
        let allowed = self.exports.try_spend(&account, EXPORT_RATE, Instant::now(), 1);
        allowed.map_err(|_| {
            OpsError::Rejected(text!(
                "you have exported your data several times; try again in 20 minutes"
            ))
        })?;
        let document = import::xep0227::export(
            &self.services.storage,
            account,
            &user.jid,
            import::xep0227::PasswordKeys::Omitted,
        )
        .await?;
        Ok(document
            .ok_or_else(|| OpsError::AccountNotFound(user.jid.clone()))?
            .err_into()
            .boxed())
    }

    fn is_managed_by_backend(&self, user: &User) -> bool {
        self.services
            .authenticator
            .managing_backend(user.jid.domain(), &user.session.account.link)
            .is_some()
    }

    /// Splits a login name into username and host, defaulting to `host`. A username in an authentication backend may
    /// itself contain `@`, so the suffix is split off only if it is one of this server's domains.
    fn split_username<'a>(&self, host: &str, input: &'a str) -> (&'a str, String) {
        let input = input.trim();
        let parts = input
            .rsplit_once('@')
            .map(|(name, domain)| (name, normalize_domain(domain)));
        let parts = parts.filter(|(_, domain)| self.services.web_client.login_domain(domain) == *domain);
        parts.unwrap_or_else(|| (input, host.to_owned()))
    }

    /// Verifies a password and returns a grant with the account ID and credentials version, or `None` if the username
    /// or password is wrong.
    async fn check_password(
        &self,
        host: &str,
        name: &str,
        password: &Password,
        from: IpAddr,
    ) -> Result<Option<Grant<(AccountId, i64)>>, OpsError> {
        let admission = self
            .services
            .authenticator
            .begin_admission(EntryPoint::PortalPassword, from)?;
        match self
            .services
            .authenticator
            .check_portal_password(host, name, password.reveal(), from)
            .await
        {
            Ok(login) => {
                let Some(account) = login.account_id else {
                    return Ok(None);
                };
                let subject = Subject::authenticated(&login.jid);
                Ok(Some(
                    admission.admit(subject, (account, login.credentials_version)).await?,
                ))
            }
            // Reporting the outage would reveal that the username is not a local account.
            Err(failure) if failure == auth::backend_unavailable() => Ok(None),
            Err(failure) => match failure.condition {
                FailureCondition::TemporaryAuthFailure
                    if self
                        .services
                        .authenticator
                        .is_address_blocked(auth::LoginKind::Xmpp, from) =>
                {
                    Err(OpsError::TooManyAttempts)
                }
                FailureCondition::TemporaryAuthFailure => Err(OpsError::Rejected(text!(
                    "the server cannot check passwords now; try again later"
                ))),
                // Safe to report, because this condition is returned only for a correct password.
                FailureCondition::AccountDisabled => Err(OpsError::Rejected(text!("the account is locked"))),
                _ => Ok(None),
            },
        }
    }

    /// Stores a new login and returns its token. `backend` is the SSO provider's name, `DevicePassword::NO_BACKEND` for
    /// a login from the `web_client_login` module, or `None` for a password login.
    async fn start_login(&self, grant: Grant<(AccountId, i64)>, backend: Option<&str>) -> Result<Token, OpsError> {
        let account = *grant;
        let token = Token::generate();
        let ttl = backend.map_or(PASSWORD_LOGIN_TTL, |_| SSO_LOGIN_TTL);
        let accounts = self.services.storage.accounts();
        let expires_at = storage::later(self.services.now(), ttl);
        if !accounts
            .add_portal_session(&token.portal_hash(), account, backend, expires_at)
            .await?
        {
            return Err(auth::PasswordError::OutdatedLogin.into());
        }
        // Mark the account as used, so that an import does not replace its data.
        accounts.record_login(account.0);
        Ok(token)
    }
}

impl User {
    fn to_found_account(&self) -> FoundAccount {
        FoundAccount {
            jid: self.jid.clone(),
            account: self.session.account.clone(),
        }
    }
}

/// Returns the SSO provider that authenticated the login, if any.
fn sso_provider(session: &PortalSession) -> Option<&str> {
    let provider = session.provider.as_deref();
    provider.filter(|provider| *provider != DevicePassword::NO_BACKEND)
}
