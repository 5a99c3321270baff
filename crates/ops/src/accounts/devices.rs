//! Devices of an account: the clients that have logged in (XEP-0494).

use storage::{Device, DeviceId};

use super::{Accounts, Found};
use crate::{Actor, CloseReason, OpsError, audit::AuditAction};

/// A client that can log in, or has a session. Times are microseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceInfo {
    /// ID.
    pub id: i64,
    /// Name of the device.
    pub name: Option<String>,
    /// Name or URL of its software.
    pub software: Option<String>,
    /// Resource of its last session.
    pub resource: String,
    /// Whether it has a session, on any server.
    pub is_connected: bool,
    /// Whether it knows the password.
    pub knows_password: bool,
    /// Whether it has a token for later logins (XEP-0484).
    pub has_token: bool,
    /// Time of the first login.
    pub first_seen: i64,
    /// Time of the last login, or of the end of its last session.
    pub last_seen: i64,
}

impl Accounts {
    /// Lists the devices of an account, the last used first.
    ///
    /// # Errors
    /// If there is no such account, or the actor lacks permission.
    #[crate::boxed]
    pub async fn devices(&self, actor: &Actor, address: &str) -> Result<Vec<DeviceInfo>, OpsError> {
        let found = self.found(actor, address).await?;
        let devices = self.storage.devices().list(found.account.id).await?;
        let infos = devices.into_iter().map(|device| {
            let full = found.jid.with_resource(&device.resource);
            let is_connected = full.is_ok_and(|full| self.live.is_bound(&full));
            (device.has_access(), DeviceInfo::of(device, is_connected))
        });
        let relevant = infos.filter(|(has_access, info)| *has_access || info.is_connected);
        Ok(relevant.map(|(_, info)| info).collect())
    }

    /// Logs a device out: deletes its token and its push registrations, and ends its session. Returns whether it knows
    /// the password, so that it can log in again.
    ///
    /// # Errors
    /// If there is no such account or device.
    #[crate::boxed]
    pub async fn revoke_device(&self, actor: &Actor, address: &str, id: i64) -> Result<bool, OpsError> {
        let change = |found: Found| async move {
            let revoked = self
                .storage
                .devices()
                .revoke(found.account.id, DeviceId::new(id))
                .await?;
            let device = revoked.ok_or(OpsError::NoDevice)?;
            self.live.profile_changed(&found.jid);
            if let Ok(full) = found.jid.with_resource(&device.resource) {
                self.live.close(&full, &CloseReason::LoggedOut);
            }
            Ok(device.knows_password)
        };
        let action = AuditAction {
            before: Some(format!("device {id}")),
            ..AuditAction::new("account.device.revoke", address)
        };
        self.change(actor, action, change).await
    }
}

impl DeviceInfo {
    fn of(device: Device, is_connected: bool) -> Self {
        Self {
            id: device.id.get(),
            name: device.name,
            software: device.software,
            resource: device.resource,
            is_connected,
            knows_password: device.knows_password,
            has_token: device.has_token,
            first_seen: device.first_seen,
            last_seen: device.last_seen,
        }
    }

    /// Text by which a person recognizes the device: its name, or else its software or its resource.
    #[must_use]
    pub fn title(&self) -> &str {
        let known = self.name.as_deref().or(self.software.as_deref());
        known.unwrap_or(&self.resource)
    }
}
