//! Passwords for one device each, which people get after single sign-on. The chat page gets one, too.
//!
//! They work with PLAIN and SCRAM. A SCRAM challenge has one salt, and is sent before the device is known. So all device
//! passwords of an account have the same salts: those of its own password, if it has one. That does no harm, because
//! they are random.

use data_encoding::{BASE32_NOPAD, HEXLOWER};
use jiff::Timestamp;
use protocol::sasl::Failure;
use sha2::{Digest, Sha256};
use storage::{Account, Credentials, DevicePassword, StorageError, within_login_timeout};
use subtle::ConstantTimeEq;

use crate::account_lookup::AccountLookup;
use crate::authenticator::{Authenticator, unavailable};
use crate::exchange::Exchange;
use crate::{Authenticated, PasswordError};

const PREFIX: &str = "app";
/// Groups of four letters and digits: 100 bits.
const GROUPS: usize = 5;

/// The text of a device password, such as `app-k3vq-7hxa-p2mz-e6tb-wn4c`.
pub struct DeviceSecret(String);

impl DeviceSecret {
    /// The password for these random bytes.
    #[must_use]
    pub fn new(random: &[u8; 32]) -> Self {
        // People who type it would take these letters for digits.
        let letters = BASE32_NOPAD
            .encode(random)
            .to_lowercase()
            .replace('l', "8")
            .replace('o', "9");
        Self((0..GROUPS).fold(PREFIX.to_owned(), |text, group| text + "-" + &letters[4 * group..][..4]))
    }

    /// `None` if a password does not have this form.
    pub(crate) fn parse(password: &str) -> Option<Self> {
        let groups = password.strip_prefix(PREFIX)?.strip_prefix('-')?.split('-');
        groups.map(str::len).eq([4; GROUPS]).then(|| Self(password.to_owned()))
    }

    /// The password, for its user only.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Id of the device, as in [`DevicePassword::client`].
    #[must_use]
    pub fn client(&self) -> String {
        format!(
            "{}{}",
            DevicePassword::CLIENT_PREFIX,
            HEXLOWER.encode(&self.hash()[..5])
        )
    }

    fn hash(&self) -> [u8; 32] {
        Sha256::digest(&self.0).into()
    }

    pub(crate) fn is_for(&self, device: &DevicePassword) -> bool {
        self.hash().as_slice().ct_eq(&device.hash).into()
    }
}

impl Authenticator {
    /// Adds a device with this name and password. `source` is the one at which its user has signed on. A password that
    /// expires is for a browser, and works with PLAIN only.
    ///
    /// # Errors
    /// If the account has too many, its access has ended since it was read, or the database fails.
    #[crate::boxed]
    pub async fn add_device_password(
        &self,
        account: &Account,
        source: &str,
        name: &str,
        secret: &DeviceSecret,
        expires_at: Option<Timestamp>,
    ) -> Result<(), PasswordError> {
        let devices = self.inner.storage.devices();
        let mut credentials = Credentials::default();
        if expires_at.is_none() {
            let others = devices.passwords(account.id).await?;
            let own = self.inner.storage.accounts().credentials(account.id).await?;
            let like = own
                .iter()
                .chain(others.iter().map(|other| &other.credentials))
                .find(|keys| !keys.is_empty());
            let made = self.inner.make_credentials(secret.reveal(), like).await;
            credentials = made.map_err(|_| PasswordError::Busy)?;
        }
        let password = DevicePassword {
            client: secret.client(),
            hash: secret.hash().to_vec(),
            credentials,
            source: source.to_owned(),
            expires_at,
        };
        let is_added = devices
            .add_password((account.id, account.credentials_version), name, &password)
            .await?;
        is_added.then_some(()).ok_or(PasswordError::OutdatedLogin)
    }

    /// Whether a client has logged in with a device password that has ended since.
    ///
    /// # Errors
    /// If the database fails.
    pub async fn is_device_revoked(&self, login: &Authenticated) -> Result<bool, StorageError> {
        let Some((account, device)) = login.account_id.zip(login.device.as_ref()) else {
            return Ok(false);
        };
        let valid = Box::pin(within_login_timeout(self.inner.storage.devices().passwords(account))).await?;
        Ok(!valid.iter().any(|valid| valid.client == *device))
    }
}

impl Exchange {
    /// The valid device passwords of an account. They count while the host has the source that has given them.
    pub(crate) async fn device_passwords(&self, lookup: &AccountLookup) -> Result<Vec<DevicePassword>, Failure> {
        let Some(found) = &lookup.found else {
            return Ok(Vec::new());
        };
        let read = within_login_timeout(self.inner.storage.devices().passwords(found.login.account));
        let mut devices = read.await.map_err(|error| unavailable(&error))?;
        devices.retain(|device| {
            device.source == DevicePassword::OWN_SOURCE || self.inner.has_source(&self.connection.host, &device.source)
        });
        Ok(devices)
    }

    /// Finishes a login after the client has proved the password of this device.
    pub(crate) async fn device_login(
        &self,
        lookup: &AccountLookup,
        device: DevicePassword,
        authzid: Option<&str>,
    ) -> Result<Authenticated, Failure> {
        self.require_in_source(lookup).await?;
        // If another source has just taken the account, these credentials are outdated, and no resource is bound.
        let found = lookup.found.clone().ok_or(Failure::not_authorized())?;
        Ok(Authenticated {
            device: Some(device.client),
            ..self.authorize(lookup, found, authzid)?
        })
    }
}
