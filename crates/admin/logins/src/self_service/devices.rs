//! The devices of a user. After single sign-on, each one gets a password of its own: today's apps know nothing else.

use auth::DeviceSecret;
use ops::prelude::*;
use storage::DeviceId;

use super::{SelfService, User, provider_of};

/// Longest name of a device, in characters.
const NAME_CHARS_MAX: usize = 60;

impl SelfService {
    /// Logs a device out. Returns whether it knows the account's password, and so can log in again.
    ///
    /// # Errors
    /// If the user has no such device, or the database fails.
    #[crate::boxed]
    pub async fn end_device(&self, user: &User, id: &str) -> Result<bool, OpsError> {
        let id = DeviceId::new(parse_id(id, "device")?);
        Ok(user.found().revoke_device(&self.services, id).await?.knows_password)
    }

    /// Adds a device, and returns its password. Only hashes of it are stored.
    ///
    /// # Errors
    /// If the user has not come by single sign-on, has too many devices, or the database fails.
    #[crate::boxed]
    pub async fn add_device(&self, user: &User, name: &str) -> Result<String, OpsError> {
        let Some(source) = provider_of(&user.session).filter(|_| self.is_in_source(user)) else {
            return Err(OpsError::Refused(text!("your apps log in with your usual password")));
        };
        if !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) {
            return Err(OpsError::Field(text!(
                "give the device a name of up to {max} characters",
                max = NAME_CHARS_MAX
            )));
        }
        let (authenticator, secret) = (&self.services.authenticator, DeviceSecret::new(&base::random::bytes()));
        authenticator
            .add_device_password(&user.session.account, source, name, &secret, None)
            .await?;
        tracing::info!(account = %user.jid, "a user got a password for a device");
        Ok(secret.reveal().to_owned())
    }

    /// The password with which the chat page logs in after single sign-on or a hand-over. It ends with the user's login.
    /// `name` is that of the browser in the list of devices. `None` after a login with a password.
    ///
    /// # Errors
    /// If the user has too many devices, or the database fails.
    #[crate::boxed]
    pub async fn chat_password(&self, user: &User, name: &str) -> Result<Option<String>, OpsError> {
        let (session, secret) = (&user.session, user.chat_secret());
        let Some(source) = &session.source else { return Ok(None) };
        if self.chat_device(user).await?.is_none() {
            let added = self.services.authenticator.add_device_password(
                &session.account,
                source,
                name,
                &secret,
                Some(session.expires_at),
            );
            // Another tab may have been quicker.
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
        let (devices, client) = (
            self.services.storage.devices().list(user.session.account.id).await?,
            user.chat_secret().client(),
        );
        Ok(devices
            .iter()
            .find(|device| device.client == client)
            .map(|device| device.id))
    }
}

impl User {
    /// It follows from the login, so a reload of the chat page adds no device.
    fn chat_secret(&self) -> DeviceSecret {
        DeviceSecret::new(&self.token.chat_key())
    }
}
