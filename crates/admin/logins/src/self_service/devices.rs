//! Device management in the account portal.
//!
//! Current XMPP clients can log in only with a password, so users who authenticate through single sign-on (SSO) get a
//! separate generated password for each device.

use auth::DeviceSecret;
use ops::prelude::*;
use storage::DeviceId;

use super::{SelfService, User, provider_of};

/// Maximum length of a device name.
const NAME_CHARS_MAX: usize = 60;

impl SelfService {
    /// Logs a device out. Returns whether the device has the account password and can therefore log in again.
    ///
    /// # Errors
    /// Fails if the user has no such device, or on a database error.
    #[crate::boxed]
    pub async fn revoke_device(&self, user: &User, id: &str) -> Result<bool, OpsError> {
        let id = DeviceId::new(parse_id(id, "device")?);
        Ok(user.found().revoke_device(&self.services, id).await?.knows_password)
    }

    /// Adds a device and returns its password, which is stored only in hashed form.
    ///
    /// # Errors
    /// Fails if the user did not log in with SSO or has too many devices, or on a database error.
    #[crate::boxed]
    pub async fn add_device(&self, user: &User, name: &str) -> Result<String, OpsError> {
        let backend = match provider_of(&user.session) {
            Some(backend) if self.is_in_backend(user) => backend,
            _ => return Err(OpsError::Rejected(text!("your apps log in with your usual password"))),
        };
        if !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) {
            return Err(OpsError::Field(text!(
                "give the device a name of up to {max} characters",
                max = NAME_CHARS_MAX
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
    pub async fn chat_password(&self, user: &User, name: &str) -> Result<Option<String>, OpsError> {
        let session = &user.session;
        let secret = user.chat_secret();
        let Some(source) = &session.source else { return Ok(None) };
        if self.chat_device(user).await?.is_none() {
            let added = self.services.authenticator.add_device_password(
                &session.account,
                source,
                name,
                &secret,
                Some(session.expires_at),
            );
            // Another tab may have won the race to add the device.
            if let Err(error) = added.await
                && self.chat_device(user).await?.is_none()
            {
                return Err(error.into());
            }
        }
        Ok(Some(secret.reveal().to_owned()))
    }

    pub(super) async fn end_chat(&self, user: &User) -> Result<(), OpsError> {
        if let Some(device) = self.chat_device(user).await? {
            user.found().revoke_device(&self.services, device).await?;
        }
        Ok(())
    }

    async fn chat_device(&self, user: &User) -> Result<Option<DeviceId>, OpsError> {
        let devices = self.services.storage.devices().list(user.session.account.id).await?;
        let client = user.chat_secret().client();
        Ok(devices
            .iter()
            .find(|device| device.client == client)
            .map(|device| device.id))
    }
}

impl User {
    /// Derives the web client's password from the login token, so that reloading the page does not add another device.
    fn chat_secret(&self) -> DeviceSecret {
        DeviceSecret::new(&self.token.chat_key())
    }
}
