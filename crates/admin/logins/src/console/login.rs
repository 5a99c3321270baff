//! Console login with a password and optional two-factor authentication (2FA), and re-authentication before sensitive
//! operations.
//!
//! A `Grant<(AccountId, i64)>` proves that an account has passed admission control. The `i64` is the account's
//! credentials version at the time of authentication. A login is stored only if that version is still current, so it
//! cannot outlive a concurrent password change.

use std::net::IpAddr;

use auth::{
    LoginKind, UNKNOWN_ACCOUNT,
    admission::{EntryPoint, Grant, Subject},
    totp,
};
use i18n::{Text, Translatable, text};
use ops::{
    Actor, OpsError, Role,
    access::{Token, decrypt_secret, recovery, strip_whitespace},
    accounts::Password,
    audit::Entry,
    lookup::{find_account, parse_account_jid},
};
use protocol::{Jid, sasl::FailureCondition};
use storage::{AccountId, PendingConsoleLogin};

use super::{LoginError, LoginStep, Logins};

impl Logins {
    /// Verifies a password, then either completes the login or requests a 2FA code. A username without a domain is
    /// looked up on the first host.
    ///
    /// # Errors
    /// Fails if the JID or password is wrong, the account has no role, or there have been too many attempts.
    #[crate::boxed]
    pub async fn log_in(&self, username: &str, password: &Password, from: IpAddr) -> Result<LoginStep, LoginError> {
        let jid_parts = self.split_username(username).await?;
        let grant = self
            .check_administrator(EntryPoint::ConsolePassword, &jid_parts, password, from)
            .await?;
        self.complete_or_challenge(&grant).await
    }

    /// Verifies an administrator's password for a single API request, and returns the bare JID and role.
    pub(crate) async fn authenticate_api_client(
        &self,
        username: &str,
        password: &Password,
        from: IpAddr,
    ) -> Result<Grant<(Jid, Role)>, LoginError> {
        let jid_parts = self.split_username(username).await?;
        let grant = self
            .check_administrator(EntryPoint::OpenfirePassword, &jid_parts, password, from)
            .await?;
        let (account, _) = *grant;

        let factor = self
            .storage
            .second_factors()
            .get(account)
            .await
            .map_err(database_unavailable)?;
        let jid = Jid::from_parts(Some(&jid_parts.0), &jid_parts.1, None).ok();
        let role = match self
            .storage
            .administrators()
            .role(account)
            .await
            .map_err(database_unavailable)?
        {
            // A password alone must not grant access to an account with 2FA.
            _ if factor.is_some_and(|factor| factor.confirmed_at.is_some()) => None,
            Some(storage::Role::Owner) => Some(Role::Owner),
            Some(storage::Role::ReadOnly) => Some(Role::ReadOnly),
            Some(storage::Role::Host(id)) => {
                let hosts = self.storage.hosts().list().await.map_err(database_unavailable)?;
                hosts
                    .into_iter()
                    .find(|host| host.id == id)
                    .map(|host| Role::Host(host.domain))
            }
            None => None,
        };
        let caller = jid.zip(role).ok_or(LoginError::InvalidCredentials)?;
        Ok(grant.map(|_| caller))
    }

    /// Completes the login, or leaves it pending if the account requires a 2FA code.
    pub(super) async fn complete_or_challenge(&self, grant: &Grant<(AccountId, i64)>) -> Result<LoginStep, LoginError> {
        let (account, _) = **grant;
        let from = grant.address();
        let factor = self
            .storage
            .second_factors()
            .get(account)
            .await
            .map_err(database_unavailable)?;
        if factor.is_none_or(|factor| factor.confirmed_at.is_none()) {
            let (token, actor) = self.complete_login(grant).await?;
            return Ok(LoginStep::Complete(token, actor));
        }

        let token = Token::generate();
        let sessions = self.storage.console_sessions();
        let added = sessions.add_pending(&token.hash(), **grant, &from.to_string()).await;
        if !added.map_err(database_unavailable)? {
            return Err(LoginError::Expired);
        }
        Ok(LoginStep::NeedsSecondFactor(token))
    }

    /// Completes a pending login with a 2FA code.
    ///
    /// # Errors
    /// Fails if `token` matches no pending login, the code is wrong, or there have been too many attempts.
    #[crate::boxed]
    pub async fn verify_code(&self, token: &Token, code: &str, from: IpAddr) -> Result<(Token, Actor), LoginError> {
        let admission = self.authenticator.begin_admission(EntryPoint::ConsoleCookie, from)?;
        let sessions = self.storage.console_sessions();
        let pending = sessions
            .find_pending(&token.hash())
            .await
            .map_err(database_unavailable)?;
        let PendingConsoleLogin {
            account,
            localpart: local,
            domain,
            credentials_version,
        } = pending.ok_or(LoginError::Expired)?;
        let jid = Jid::from_parts(Some(&local), &domain, None).map_err(|_| LoginError::Expired)?;

        // Provisionally treat the account as an unlocked owner. `complete_login` checks its actual lock state and role
        // when it looks up the new login.
        let grant = admission
            .admit(
                Subject::authenticated(&jid).exempt_if_owner(true),
                (account, credentials_version),
            )
            .await?;
        self.check_code(account, &(local, domain), code, from).await?;
        // If two requests race with the same token, only one succeeds.
        if sessions
            .remove_pending(&token.hash())
            .await
            .map_err(database_unavailable)?
        {
            self.complete_login(&grant).await
        } else {
            Err(LoginError::Expired)
        }
    }

    /// Returns whether `token` belongs to a login that is waiting for a 2FA code.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn is_pending(&self, token: &Token) -> Result<bool, OpsError> {
        let pending = self.storage.console_sessions().find_pending(&token.hash()).await?;
        Ok(pending.is_some())
    }

    /// Re-authenticates an administrator with their password and, if enabled, a 2FA code. This unlocks sensitive
    /// operations for a limited time.
    ///
    /// # Errors
    /// Fails if the password or code is wrong, or there have been too many attempts.
    #[crate::boxed]
    pub async fn reauthenticate(
        &self,
        actor: &Actor,
        token: &Token,
        password: &Password,
        code: &str,
        from: IpAddr,
    ) -> Result<(), LoginError> {
        let jid_parts = self.split_username(&actor.to_string()).await?;
        let grant = self
            .check_administrator(EntryPoint::ConsolePassword, &jid_parts, password, from)
            .await?;
        let (account, _) = *grant;
        let factor = self
            .storage
            .second_factors()
            .get(account)
            .await
            .map_err(database_unavailable)?;
        if factor.is_some_and(|factor| factor.confirmed_at.is_some()) {
            self.check_code(account, &jid_parts, code, from).await?;
        }
        self.storage
            .console_sessions()
            .record_reauthentication(&token.hash(), self.storage.now())
            .await
            .map_err(database_unavailable)
    }

    /// Verifies the password and admits the account if it has a role. The grant carries the credentials version.
    async fn check_administrator(
        &self,
        entry: EntryPoint,
        (local, domain): &(String, String),
        password: &Password,
        from: IpAddr,
    ) -> Result<Grant<(AccountId, i64)>, LoginError> {
        let admission = self.authenticator.begin_admission(entry, from)?;
        let verified = self
            .authenticator
            .check_password(domain, local, password.reveal(), from)
            .await;
        let account = match verified {
            Ok(authenticated) => authenticated
                .account_id
                .zip(Some((authenticated.jid, authenticated.credentials_version))),
            Err(failure) if failure.condition == FailureCondition::TemporaryAuthFailure => {
                let is_blocked = self.authenticator.is_address_blocked(LoginKind::Console, from);
                let reason = match failure.text {
                    _ if is_blocked => text!("too many failed logins from this IP address; try again in an hour"),
                    Some(reason) => Text::untranslated(reason),
                    None => text!("try again later"),
                };
                return Err(LoginError::Unavailable(reason));
            }
            Err(_) => None,
        };

        let role = match account {
            Some((account, _)) => self
                .storage
                .administrators()
                .role(account)
                .await
                .map_err(database_unavailable)?,
            None => None,
        };
        match (account, role) {
            (Some((account, (jid, version))), Some(role)) => {
                match self.storage.administrators().requires_sso(account).await {
                    Ok(true) => Err(LoginError::Unavailable(text!(
                        "your role comes from single sign-on, so log in with single sign-on"
                    ))),
                    Ok(false) => {
                        let subject = Subject::authenticated(&jid).exempt_if_owner(role == storage::Role::Owner);
                        Ok(admission.admit(subject, (account, version)).await?)
                    }
                    Err(error) => Err(database_unavailable(error)),
                }
            }
            _ => {
                self.record_failed_login(local, domain, from).await;
                Err(LoginError::InvalidCredentials)
            }
        }
    }

    /// Verifies a TOTP code or a recovery code. Both are single-use.
    pub(super) async fn check_code(
        &self,
        account: AccountId,
        (local, domain): &(String, String),
        code: &str,
        from: IpAddr,
    ) -> Result<(), LoginError> {
        let factors = self.storage.second_factors();
        let factor = factors
            .get(account)
            .await
            .map_err(database_unavailable)?
            .ok_or(LoginError::Expired)?;
        if !factors.record_attempt(account).await.map_err(database_unavailable)? {
            return Err(LoginError::Unavailable(OpsError::TooManyCodes.text()));
        }

        let code = strip_whitespace(code);
        let secret = decrypt_secret(&self.cipher, account, &factor.secret).await;
        let now = self.storage.now();
        let step = secret
            .as_ref()
            .ok()
            .and_then(|secret| totp::matching_step(secret, &code, now));
        let is_valid = match step {
            Some(step) => factors.use_step(account, step).await,
            None => factors.use_recovery_code(account, &recovery::hash(&code)).await,
        };
        if is_valid.map_err(database_unavailable)? {
            return Ok(());
        }

        if let Err(error) = secret {
            // An unreadable secret is not reported earlier, because a recovery code must work without it.
            tracing::error!("failed to read the 2FA secret for {local}@{domain}: {error}");
            return Err(LoginError::Unavailable(text!(
                "failed to read your two-factor authentication secret: {error}"
            )));
        }
        self.authenticator.count_wrong_code(domain, local, from);
        self.record_failed_login(local, domain, from).await;
        Err(LoginError::WrongCode)
    }

    /// Records a failed login. A name without an account is redacted.
    async fn record_failed_login(&self, local: &str, domain: &str, from: IpAddr) {
        let address = format!("{local}@{domain}");
        let target = match parse_account_jid(&address) {
            Ok((jid, _)) if matches!(find_account(&self.storage, &jid).await, Ok(Some(_))) => jid.to_string(),
            _ => UNKNOWN_ACCOUNT.to_owned(),
        };
        self.failed_logins
            .record_failure(from, &target, self.storage.now())
            .await;
    }

    async fn complete_login(&self, grant: &Grant<(AccountId, i64)>) -> Result<(Token, Actor), LoginError> {
        let (account, _) = **grant;
        let from = grant.address();
        let token = Token::generate();
        let sessions = self.storage.console_sessions();
        let added = sessions
            .add(&token.hash(), **grant, &from.to_string(), self.limits())
            .await;
        if !added.map_err(database_unavailable)? {
            return Err(LoginError::Expired);
        }

        let to_login_error = |error: OpsError| LoginError::Unavailable(error.text());
        let login = self.find(&token, from, true).await.map_err(to_login_error)?;
        let actor = login.ok_or(LoginError::InvalidCredentials)?.actor;
        self.storage.accounts().record_login(account);
        let recorded = self
            .audit
            .record_work(&actor, "console.login", Entry::new(actor.to_string()), async { Ok(()) })
            .await;
        recorded.map_err(to_login_error)?;
        Ok((token, actor))
    }

    /// Splits a login name into localpart and domain. An invalid JID is passed through and later fails the account
    /// lookup.
    async fn split_username(&self, username: &str) -> Result<(String, String), LoginError> {
        let username = username.trim();
        if let Some((local, domain)) = username.rsplit_once('@') {
            let prepared = parse_account_jid(username).map(|(jid, local)| (local, jid.domain().to_owned()));
            return Ok(prepared.unwrap_or_else(|_| (local.to_owned(), domain.to_owned())));
        }
        let hosts = self.storage.hosts().list().await.map_err(database_unavailable)?;
        let first = hosts.into_iter().next().map(|host| host.domain);
        Ok((username.to_owned(), first.unwrap_or_default()))
    }
}

#[allow(clippy::needless_pass_by_value)]
pub(super) fn database_unavailable(error: storage::StorageError) -> LoginError {
    tracing::error!(%error, "console login failed: database unavailable");
    LoginError::Unavailable(text!("the database is not responding; try again later"))
}
