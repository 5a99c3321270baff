//! Password changes, and upgrades of missing or weak SCRAM keys.

use protocol::sasl::saslprep;
use protocol::sasl::scram::Hash;
use storage::{AccountId, Credentials, PushDevice};

use crate::account_lookup::FoundAccount;
use crate::admission::{Grant, charge_to_ip};
use crate::authenticator::{Authenticator, Inner};
use crate::exchange::Exchange;
use crate::fake_credentials::SALT_BYTES;
use crate::key_derivation::{KeyDerivationParams, QueueFull};
use crate::scram::keys_for;
use crate::upgrade::scram_keys;
use crate::{PasswordError, Upgrade, random};

impl Authenticator {
    /// Derives SCRAM keys from a new password, for use with [`Accounts::create`](storage::Accounts::create). This runs
    /// PBKDF2 once per hash function and takes milliseconds of CPU time.
    ///
    /// # Errors
    /// Fails if the password is invalid or the key derivation queue is full.
    #[crate::boxed]
    pub async fn derive_credentials(&self, password: &str) -> Result<Credentials, PasswordError> {
        let password = saslprep(password)?;
        self.inner
            .derive_credentials(&password, None)
            .await
            .map_err(|QueueFull| PasswordError::Busy)
    }

    /// Like [`Self::derive_credentials`], but for an imported password, which may contain any characters.
    ///
    /// # Errors
    /// Fails if the password is empty or too long, or the key derivation queue is full.
    #[crate::boxed]
    pub async fn import_credentials(&self, password: &str) -> Result<Credentials, PasswordError> {
        let Some(password) = crate::plain::password_variants(password).into_iter().next() else {
            return self.derive_credentials(password).await;
        };
        let credentials = self.inner.derive_credentials(&password, None).await;
        credentials.map_err(|QueueFull| PasswordError::Busy)
    }

    /// Changes an account's password and revokes all its tokens, so that anyone who knew the old password loses access.
    ///
    /// # Errors
    /// Fails if the password is invalid, the account does not exist or is managed by a backend, the key derivation
    /// queue is full, or a database error occurs.
    #[crate::boxed]
    pub async fn change_password(&self, account: AccountId, password: &str) -> Result<(), PasswordError> {
        self.require_local_password(account).await?;
        let credentials = self.derive_credentials(password).await?;
        let accounts = self.inner.storage.accounts();
        if !accounts.change_credentials(account, &credentials).await? {
            return Err(PasswordError::NoAccount);
        }
        Ok(())
    }

    /// Like [`change_password`](Self::change_password), but redeems the single-use reset link identified by
    /// `token_hash`. Returns `false` if the link no longer exists.
    ///
    /// # Errors
    /// Fails if the password is invalid, the account is managed by a backend, the key derivation queue is full, or a
    /// database error occurs.
    #[crate::boxed]
    pub async fn change_password_with_link(
        &self,
        grant: &Grant<AccountId>,
        token_hash: &[u8],
        password: &str,
    ) -> Result<bool, PasswordError> {
        let account = **grant;
        self.require_local_password(account).await?;
        let credentials = charge_to_ip(grant.address(), self.derive_credentials(password)).await?;
        let accounts = self.inner.storage.accounts();
        let changed = accounts.change_credentials_with_link(account, token_hash, &credentials);
        Ok(changed.await?)
    }

    /// Changes the password for a client that logged in at `credentials_version`, and returns the new version. Only the
    /// client's own `device` keeps its push registrations.
    ///
    /// # Errors
    /// See [`change_password`](Self::change_password). Also fails if the password has changed since the client logged
    /// in.
    #[crate::boxed]
    pub async fn change_own_password(
        &self,
        account: AccountId,
        credentials_version: i64,
        device: &PushDevice<'_>,
        password: &str,
    ) -> Result<i64, PasswordError> {
        self.require_local_password(account).await?;
        let credentials = self.derive_credentials(password).await?;
        let accounts = self.inner.storage.accounts();
        let changed = accounts.change_own_credentials(account, credentials_version, device, &credentials);
        changed.await?.ok_or(PasswordError::OutdatedLogin)
    }
}

impl Inner {
    /// Returns the SCRAM key upgrades to run during this login.
    ///
    /// Upgrades are skipped during a database outage. Logins are then served from a cache, and attempting to write new
    /// keys would evict the account from that cache.
    pub(crate) fn due_upgrades(&self, credentials: &Credentials) -> Vec<Upgrade> {
        if self.storage.is_unavailable() {
            return Vec::new();
        }
        Upgrade::needed_for(credentials, &self.settings.load())
    }

    /// Derives SCRAM keys, reusing the salts and iteration counts from `template` if one is given.
    pub(crate) async fn derive_credentials(
        &self,
        password: &str,
        template: Option<&Credentials>,
    ) -> Result<Credentials, QueueFull> {
        let settings = self.settings.load_full();
        let shapes =
            [Hash::Sha1, Hash::Sha256].map(|hash| match template.and_then(|existing| keys_for(hash, existing)) {
                Some(keys) => (hash, keys.salt.clone(), keys.iterations),
                // XEP-0438 §3.2: each mechanism has its own salt.
                None => (
                    hash,
                    random::bytes::<SALT_BYTES>(&*self.random).to_vec(),
                    settings.iterations,
                ),
            });
        let params = shapes
            .clone()
            .map(|(hash, salt, iterations)| KeyDerivationParams { hash, salt, iterations });
        let keys = self
            .key_derivation
            .derive(password, params.into(), settings.password_queue)
            .await?;
        let mut keys = keys
            .iter()
            .zip(shapes)
            .map(|(keys, (_, salt, iterations))| scram_keys(salt, iterations, keys));
        Ok(Credentials {
            sha1: keys.next(),
            sha256: keys.next(),
        })
    }
}

impl Exchange {
    /// Derives new keys in the background if the account's keys are missing or have too few iterations. The caller must
    /// already have verified `password`.
    pub(crate) fn upgrade_keys(&self, found: &FoundAccount, password: &str) {
        if self.inner.due_upgrades(&found.login.credentials).is_empty() {
            return;
        }
        let inner = self.inner.clone();
        let account = found.login.account;
        let password = password.to_owned();
        let old = found.login.credentials.clone();
        let address = self.connection.address;
        tokio::spawn(async move {
            let password = saslprep(&password).unwrap_or(password.as_str().into());
            let Ok(credentials) = charge_to_ip(address, inner.derive_credentials(&password, None)).await else {
                return;
            };
            if inner.storage.is_unavailable() {
                return;
            }
            // This is a no-op if the password has changed in the meantime.
            let upgraded = inner
                .storage
                .accounts()
                .upgrade_credentials(account, &old, &credentials);
            if let Err(error) = upgraded.await {
                tracing::warn!(target: "auth", %error, "failed to store upgraded SCRAM keys");
            }
        });
    }
}
