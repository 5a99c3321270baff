//! Device passwords: random, server-generated passwords that are each valid for one device. They are issued to the web
//! client, and to users who have logged in through single sign-on.
//!
//! Device passwords work with PLAIN and SCRAM. A SCRAM challenge carries a single salt, and the server must send it
//! before it knows which password the client will use. All of an account's device passwords therefore use the same salt
//! for each hash function, taken from the account password if there is one. Sharing a salt is safe because the
//! passwords are random.

use data_encoding::{BASE32_NOPAD, HEXLOWER};
use jiff::Timestamp;
use protocol::sasl::Failure;
use sha2::{Digest, Sha256};
use storage::{Account, Credentials, DevicePassword, StorageError, with_login_timeout};
use subtle::ConstantTimeEq;

use crate::account_lookup::AccountLookup;
use crate::authenticator::{Authenticator, database_unavailable};
use crate::exchange::Exchange;
use crate::{AuthenticatedClient, PasswordError};

const PREFIX: &str = "app";
/// Number of four-character base32 groups, giving 100 bits of entropy.
const GROUPS: usize = 5;

/// A plaintext device password, such as `app-k3vq-7hxa-p2mz-e6tb-wn4c`.
pub struct DeviceSecret(String);

impl DeviceSecret {
    /// Builds a password from random bytes.
    #[must_use]
    pub fn new(random: &[u8; 32]) -> Self {
        // Replace `l` and `o`, which are easily mistaken for digits.
        let chars = BASE32_NOPAD
            .encode(random)
            .to_lowercase()
            .replace('l', "8")
            .replace('o', "9");
        Self((0..GROUPS).fold(PREFIX.to_owned(), |text, group| text + "-" + &chars[4 * group..][..4]))
    }

    /// Parses `password`, returning `None` if it is not in device password format.
    pub(crate) fn parse(password: &str) -> Option<Self> {
        let groups = password.strip_prefix(PREFIX)?.strip_prefix('-')?.split('-');
        groups.map(str::len).eq([4; GROUPS]).then(|| Self(password.to_owned()))
    }

    /// Returns the plaintext, which must only be shown to its user.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Returns the device ID stored in [`DevicePassword::client`].
    #[must_use]
    pub fn client_id(&self) -> String {
        format!(
            "{}{}",
            DevicePassword::CLIENT_PREFIX,
            HEXLOWER.encode(&self.hash()[..5])
        )
    }

    fn hash(&self) -> [u8; 32] {
        Sha256::digest(&self.0).into()
    }

    pub(crate) fn matches(&self, device: &DevicePassword) -> bool {
        self.hash().as_slice().ct_eq(&device.hash).into()
    }
}

impl Authenticator {
    /// Registers a device called `name` with the password `secret`. `backend` is the authentication backend through
    /// which the user obtained the password. Passwords with an expiry time are meant for browsers and only work with
    /// PLAIN.
    ///
    /// # Errors
    /// Fails if the account has too many device passwords, if its access was revoked after `account` was read, or on a
    /// database error.
    #[crate::boxed]
    pub async fn add_device_password(
        &self,
        account: &Account,
        backend: &str,
        name: &str,
        secret: &DeviceSecret,
        expires_at: Option<Timestamp>,
    ) -> Result<(), PasswordError> {
        let devices = self.inner.storage.devices();
        let mut credentials = Credentials::default();
        if expires_at.is_none() {
            let other_devices = devices.passwords(account.id).await?;
            let account_credentials = self.inner.storage.accounts().credentials(account.id).await?;
            let template = account_credentials
                .iter()
                .chain(other_devices.iter().map(|other| &other.credentials))
                .find(|keys| !keys.is_empty());
            let derived = self.inner.derive_credentials(secret.reveal(), template).await;
            credentials = derived.map_err(|_| PasswordError::Busy)?;
        }
        let password = DevicePassword {
            client: secret.client_id(),
            hash: secret.hash().to_vec(),
            credentials,
            backend: backend.to_owned(),
            expires_at,
        };
        let is_added = devices
            .add_password((account.id, account.credentials_version), name, &password)
            .await?;
        is_added.then_some(()).ok_or(PasswordError::OutdatedLogin)
    }

    /// Returns whether `login` used a device password that is no longer valid.
    ///
    /// # Errors
    /// Fails on a database error.
    pub async fn is_device_revoked(&self, login: &AuthenticatedClient) -> Result<bool, StorageError> {
        let Some((account, device)) = login.account_id.zip(login.device.as_ref()) else {
            return Ok(false);
        };
        let passwords = Box::pin(with_login_timeout(self.inner.storage.devices().passwords(account))).await?;
        Ok(!passwords.iter().any(|password| password.client == *device))
    }
}

impl Exchange {
    /// Loads an account's valid device passwords, skipping any whose issuing backend has been removed from the host.
    pub(crate) async fn device_passwords(&self, lookup: &AccountLookup) -> Result<Vec<DevicePassword>, Failure> {
        let Some(found) = &lookup.found else {
            return Ok(Vec::new());
        };
        let read = with_login_timeout(self.inner.storage.devices().passwords(found.login.account));
        let mut devices = read.await.map_err(|error| database_unavailable(&error))?;
        devices.retain(|device| {
            device.backend == DevicePassword::NO_BACKEND
                || self.inner.has_backend(&self.connection.host, &device.backend)
        });
        Ok(devices)
    }

    /// Completes a login once the client's device password has been verified.
    pub(crate) async fn device_login(
        &self,
        lookup: &AccountLookup,
        device: DevicePassword,
        authzid: Option<&str>,
    ) -> Result<AuthenticatedClient, Failure> {
        self.require_active_in_backend(lookup).await?;
        // The check above may have just moved the account to a different backend. In that case the credentials version
        // in `lookup` is stale, and the login will be rejected when the client binds a resource.
        let found = lookup.found.clone().ok_or(Failure::not_authorized())?;
        Ok(AuthenticatedClient {
            device: Some(device.client),
            ..self.authorize(lookup, found, authzid)?
        })
    }
}
