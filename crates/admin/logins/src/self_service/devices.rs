//! Device management in the account portal.
//!
//! Current XMPP clients can log in only with a password, so users who authenticate through single sign-on (SSO) get a
//! separate generated password for each device.

use auth::DeviceSecret;
use ops::prelude::*;
use storage::DeviceId;

use super::{SelfService, User, sso_provider};

/// Maximum length of a device name.
const MAX_NAME_CHARS: usize = 60;

impl SelfService {
    /// Logs a device out. Returns whether the device has the account password and can therefore log in again.
    ///
    /// # Errors
    /// Fails if the user has no such device, or on a database error.
    #[crate::boxed]
    pub async fn revoke_device(&self, user: &User, id: &str) -> Result<bool, OpsError> {
        let id = DeviceId::new(parse_id(id, "device")?);
        Ok(user
            .to_found_account()
            .revoke_device(&self.services, id)
            .await?
            .knows_password)
    }

    /// Adds a device and returns its password, which is stored only in hashed form.
    ///
    /// # Errors
    /// Fails if the user did not log in with SSO or has too many devices, or on a database error.
    #[crate::boxed]
    pub async fn add_device(&self, user: &User, name: &str) -> Result<String, OpsError> {
        let backend = match sso_provider(&user.session) {
            Some(backend) if self.is_managed_by_backend(user) => backend,
            _ => return Err(OpsError::Rejected(text!("your apps log in with your usual password"))),
        };
        if !(1..=MAX_NAME_CHARS).contains(&name.chars().count()) {
            return Err(OpsError::InvalidInput(text!(
                "give the device a name of up to {max} characters",
                max = MAX_NAME_CHARS
            )));
        }

        let authenticator = &self.services.authenticator;
        let secret = DeviceSecret::new(&base::random::bytes());
        authenticator
            .add_device_password(&user.session.account, backend, name, &secret, None)
            .await?;
        tracing::info!(account = %user.jid, "issued device password");
        Ok(secret.reveal().to_owned())
    }

    /// Returns a generated password with which the web client can log in automatically, or `None` if the user logged in
    /// to the portal with their own password.
    ///
    /// The generated password expires with the portal login. `name` labels the browser in the device list.
    ///
    /// # Errors
    /// Fails if the user has too many devices, or on a database error.
    #[crate::boxed]
    pub async fn web_client_password(&self, user: &User, name: &str) -> Result<Option<String>, OpsError> {
        let session = &user.session;
        let secret = user.web_client_secret();
        let Some(provider) = &session.provider else {
            return Ok(None);
        };
        if self.web_client_device(user).await?.is_none() {
            let added = self.services.authenticator.add_device_password(
                &session.account,
                provider,
                name,
                &secret,
                Some(session.expires_at),
            );
            // Another tab may have won the race to add the device.
            if let Err(error) = added.await
                && self.web_client_device(user).await?.is_none()
            {
                return Err(error.into());
            }
        }
        Ok(Some(secret.reveal().to_owned()))
    }

    pub(super) async fn log_out_web_client(&self, user: &User) -> Result<(), OpsError> {
        if let Some(device) = self.web_client_device(user).await? {
            user.to_found_account().revoke_device(&self.services, device).await?;
        }
        Ok(())
    }

    async fn web_client_device(&self, user: &User) -> Result<Option<DeviceId>, OpsError> {
        let devices = self.services.storage.devices().list(user.session.account.id).await?;
        let client = user.web_client_secret().client_id();
        Ok(devices
            .iter()
            .find(|device| device.client == client)
            .map(|device| device.id))
    }
}

impl User {
    /// Derives the web client's password from the login token, so that reloading the page does not add another device.
    fn web_client_secret(&self) -> DeviceSecret {
        DeviceSecret::new(&self.token.web_client_key())
    }
}
