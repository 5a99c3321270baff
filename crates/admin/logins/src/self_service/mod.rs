//! What users do themselves in a browser, at the page for users. Their logins are in the database, so any node serves
//! them.
//!
//! | to find | look in |
//! |---|---|
//! | logging in and out; the export | here |
//! | devices, and their own passwords after single sign-on | `devices` |
//! | opening the chat page without a second login | `hand_over` |
//! | the password: changing it, and a link by mail if it is forgotten | `password` |
//! | the recovery address, which receives that link | `recovery` |

mod devices;
pub(crate) mod hand_over;
mod password;
mod recovery;

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use auth::admission::{EntryPoint, Grant, Subject};
use auth_backends::SignedOn;
use base::{
    limits::{Bound, KeyedRate, Limit, Rate, Unit},
    settings::Properties,
};
use futures_util::{StreamExt, TryStreamExt};
use ops::{
    access::Token,
    accounts::{Device, Password},
    lookup::{FoundAccount, prepared_or_same},
    prelude::*,
};
use protocol::{Jid, sasl::FailureCondition};
use storage::{AccountId, DevicePassword, RecoveryAddress, UserSession};

pub(crate) use password::{RESET_MAILS, RESET_REQUESTS};
pub(crate) use recovery::CONFIRMATION_MAILS;
pub use recovery::{AddressUpdate, CONFIRMATION_PATH};

/// Duration of a login with a password.
const PASSWORD_LOGIN_LASTS: Duration = Duration::from_hours(1);
/// Duration of a login by single sign-on or by a hand-over. The chat page depends on it.
const SIGN_ON_LASTS: Duration = Duration::from_hours(12);

const EXPORT_RATE: Rate = Rate::per(1, 1200, 3);

pub(crate) const EXPORTS: Limit = Limit {
    name: "account_exports",
    subject: "Exports of their own data by users",
    unit: Unit::Count,
    bounds: &[("account, at each server", Bound::Rate(EXPORT_RATE))],
    excess: "The page says to try again later.",
};

/// Settings of the page for users.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct SelfServiceSettings {
    /// Whether there is a page at /account, on the listeners for web clients. Users manage their devices and their password
    /// there. The chat page needs it for single sign-on, and to open without a second login.
    #[property("http.account_portal", "Offer a page for users")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
    /// Users get a link at their confirmed recovery address. Requires a mail server. Never applies to administrators.
    #[property("passwords.reset_by_mail", "Users can reset a forgotten password")]
    #[effects(LastingAccess)]
    #[default(true)]
    pub allows_reset: bool,
    /// Whether users may change their password, as in their chat clients.
    #[default(true)]
    pub allows_password_change: bool,
}

/// The operations of the page for users.
pub struct SelfService {
    services: Arc<Services>,
    settings: Arc<ArcSwap<SelfServiceSettings>>,
    exports: KeyedRate<AccountId>,
    reset_requests: KeyedRate<IpAddr>,
    reset_mails: KeyedRate<()>,
    confirmation_mails: KeyedRate<recovery::MailBudget>,
}

/// A user who is logged in.
pub struct User {
    /// Bare JID.
    pub jid: Jid,
    /// Token of the login.
    pub token: Token,
    session: Grant<UserSession>,
}

/// All that the page shows about an account.
pub struct OwnAccount {
    /// The devices, the last used first.
    pub devices: Vec<Device>,
    /// Whether a source of accounts has the password.
    pub is_in_source: bool,
    /// Whether the user may change the password here.
    pub can_change_password: bool,
    /// Whether the user can get a password for one device.
    pub can_add_device: bool,
    /// Whether the user can set a recovery address.
    pub can_recover: bool,
    /// The confirmed recovery address.
    pub recovery_address: Option<RecoveryAddress>,
}

impl SelfService {
    /// Serves the accounts of these services.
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

    /// The parts of the server.
    #[must_use]
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// Whether the page exists.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.settings.load().is_enabled
    }

    /// Whether users may log in from this IP address.
    #[must_use]
    pub fn is_address_allowed(&self, from: IpAddr) -> bool {
        self.services
            .authenticator
            .is_network_allowed(EntryPoint::PortalCookie, from)
    }

    /// Checks a password, and starts a login. An address without a domain belongs to `host`.
    ///
    /// # Errors
    /// If the login is refused. The error does not tell whether the account exists.
    #[crate::boxed]
    pub async fn log_in(
        &self,
        host: &str,
        address: &str,
        password: &Password,
        from: IpAddr,
    ) -> Result<Token, OpsError> {
        let (name, host) = self.split_address(host, address);
        let account = self.check_password(&host, name, password, from).await?;
        // One text for all names: only some of them depend on the source that is away.
        let account = account.ok_or_else(|| match self.services.sources.has_outage(&host) {
            true => OpsError::Refused(text!(
                "the address or the password is wrong, or your organisation's server is not responding"
            )),
            false => OpsError::Refused(text!("the address or the password is wrong")),
        })?;
        self.start_login(account, None).await
    }

    /// Starts a login for somebody who has signed on at the provider `source`.
    ///
    /// # Errors
    /// If the person is not admitted, or the database fails.
    #[crate::boxed]
    pub async fn sign_on(&self, source: &str, person: &SignedOn, from: IpAddr) -> Result<Token, OpsError> {
        let arrival = self.services.authenticator.arrive(EntryPoint::PortalSso, from)?;
        let account = &person.account;
        let subject = Subject::account(&person.jid, account.is_locked(self.services.now()));
        let grant = arrival
            .admit(subject, (account.id, account.credentials_version))
            .await?;
        self.start_login(grant, Some(source)).await
    }

    /// Finds the login with this token. `None` also if a login rule refuses it from this address.
    ///
    /// # Errors
    /// If the address is refused, or the database fails.
    #[crate::boxed]
    pub async fn find(&self, token: Token, from: IpAddr) -> Result<Option<User>, OpsError> {
        let arrival = self.services.authenticator.arrive(EntryPoint::PortalCookie, from)?;
        let providers = self.services.sources.providers();
        let has_provider = |session: &UserSession| {
            let is_offered = |name: &str| {
                providers
                    .iter()
                    .any(|it| it.host == session.domain && it.source == name)
            };
            provider_of(session).is_none_or(is_offered)
        };
        let session = self
            .services
            .storage
            .accounts()
            .user_session(&token.user_hash())
            .await?;
        let Some(session) = session.filter(has_provider) else {
            return Ok(None);
        };
        let Ok(jid) = Jid::from_parts(Some(&session.account.localpart), &session.domain, None) else {
            return Ok(None);
        };
        let subject = Subject::account(&jid, session.account.is_locked(self.services.now()));
        let admitted = arrival.admit(subject, session).await;
        Ok(admitted.ok().map(|session| User { jid, token, session }))
    }

    /// Ends a login, and the chat in the same browser.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn log_out(&self, user: &User) -> Result<(), OpsError> {
        self.services
            .storage
            .accounts()
            .remove_user_session(&user.token.user_hash())
            .await?;
        self.end_chat(user).await
    }

    /// Reads what the page shows.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn show(&self, user: &User) -> Result<OwnAccount, OpsError> {
        let (found, is_in_source) = (user.found(), self.is_in_source(user));
        Ok(OwnAccount {
            devices: found.devices(&self.services).await?,
            is_in_source,
            can_change_password: !is_in_source && self.settings.load().allows_password_change,
            can_add_device: is_in_source && provider_of(&user.session).is_some(),
            can_recover: found.can_recover(&self.services).await?,
            recovery_address: self
                .services
                .storage
                .accounts()
                .recovery_address(found.account.id)
                .await?,
        })
    }

    /// The data of a user as a document of XEP-0227, without the keys of the password.
    ///
    /// # Errors
    /// If the user has asked too often, the data is too large, or the database fails.
    #[crate::boxed]
    pub async fn export(&self, user: &User) -> Result<Download, OpsError> {
        let account = user.session.account.id;
        let allowed = self.exports.try_spend(&account, EXPORT_RATE, Instant::now(), 1);
        allowed.map_err(|_| {
            OpsError::Refused(text!(
                "you have exported your data several times; try again in 20 minutes"
            ))
        })?;
        let parts = import::xep0227::export(
            &self.services.storage,
            account,
            &user.jid,
            import::xep0227::PasswordKeys::LeftOut,
        )
        .await?;
        Ok(parts
            .ok_or_else(|| OpsError::NoAccount(user.jid.clone()))?
            .err_into()
            .boxed())
    }

    fn is_in_source(&self, user: &User) -> bool {
        self.services
            .authenticator
            .source_of(user.jid.domain(), &user.session.account.link)
            .is_some()
    }

    /// Name and host in an address. A name of a source may have an `@` of its own.
    fn split_address<'a>(&self, host: &str, address: &'a str) -> (&'a str, String) {
        let address = address.trim();
        let parts = address
            .rsplit_once('@')
            .map(|(name, domain)| (name, prepared_or_same(domain)));
        let parts = parts.filter(|(_, domain)| self.services.chat_page.domain_at(domain) == *domain);
        parts.unwrap_or_else(|| (address, host.to_owned()))
    }

    /// The account with the version of its credentials; `None` if the name or the password is wrong.
    async fn check_password(
        &self,
        host: &str,
        name: &str,
        password: &Password,
        from: IpAddr,
    ) -> Result<Option<Grant<(AccountId, i64)>>, OpsError> {
        let arrival = self.services.authenticator.arrive(EntryPoint::PortalPassword, from)?;
        match self
            .services
            .authenticator
            .check_user_password(host, name, password.reveal(), from)
            .await
        {
            Ok(login) => {
                let Some(account) = login.account_id else {
                    return Ok(None);
                };
                let subject = Subject::authenticated(&login.jid);
                Ok(Some(
                    arrival.admit(subject, (account, login.credentials_version)).await?,
                ))
            }
            // It would tell that the name is not one of this server's own accounts.
            Err(failure) if failure == auth::no_source_answer() => Ok(None),
            Err(failure) => match failure.condition {
                FailureCondition::TemporaryAuthFailure
                    if self
                        .services
                        .authenticator
                        .is_address_blocked(auth::LoginKind::Xmpp, from) =>
                {
                    Err(OpsError::TooManyTries)
                }
                FailureCondition::TemporaryAuthFailure => Err(OpsError::Refused(text!(
                    "the server cannot check passwords now; try again later"
                ))),
                // Only the correct password gets this answer.
                FailureCondition::AccountDisabled => Err(OpsError::Refused(text!("the account is locked"))),
                _ => Ok(None),
            },
        }
    }

    async fn start_login(&self, grant: Grant<(AccountId, i64)>, source: Option<&str>) -> Result<Token, OpsError> {
        let account = *grant;
        let (token, lasts) = (
            Token::generate(),
            source.map_or(PASSWORD_LOGIN_LASTS, |_| SIGN_ON_LASTS),
        );
        let (accounts, expires_at) = (
            self.services.storage.accounts(),
            storage::later(self.services.now(), lasts),
        );
        if !accounts
            .add_user_session(&token.user_hash(), account, source, expires_at)
            .await?
        {
            return Err(auth::PasswordError::OutdatedLogin.into());
        }
        // An import must not replace the data of an account that is in use.
        accounts.record_login(account.0);
        Ok(token)
    }
}

impl User {
    fn found(&self) -> FoundAccount {
        FoundAccount {
            jid: self.jid.clone(),
            account: self.session.account.clone(),
        }
    }
}

/// The provider at which the user has signed on, if any.
fn provider_of(session: &UserSession) -> Option<&str> {
    let source = session.source.as_deref();
    source.filter(|source| *source != DevicePassword::OWN_SOURCE)
}
