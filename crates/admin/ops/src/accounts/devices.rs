//! An account's devices: the client installations that have logged in to it (XEP-0494).

use storage::{DeviceId, DevicePassword};

use super::account_audit_entry;
use crate::{lookup::FoundAccount, operation::prelude::*};

/// List the devices that can log in to an account, most recently used first.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListDevices {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

/// An account's devices and push registrations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceList {
    /// Devices, most recently used first.
    pub devices: Vec<Device>,
    /// Push notification registrations (XEP-0357), newest first. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub push: Vec<PushRegistration>,
}

/// An app's push notification registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PushRegistration {
    /// Resource of the device.
    pub resource: String,
    /// JID of the app's push service.
    pub service: String,
    /// When the last notification was sent, or null if never. After a successful notification, this can lag by up to
    /// ten minutes.
    pub notified_at: Option<Timestamp>,
    /// Error from the last notification. Null if the service accepted it.
    pub error: Option<String>,
    /// Number of failures since the last success.
    pub failures: u64,
}

/// A client installation that can log in to an account or has an active session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Device {
    /// Device ID. Encoded as a string because it exceeds the integer range of many languages.
    pub id: String,
    /// Device name, if known.
    pub name: Option<String>,
    /// Name or URL of the client software, if known.
    pub software: Option<String>,
    /// Resource of the device's most recent session.
    pub resource: String,
    /// Whether the device has an active session.
    #[serde(rename = "connected")]
    pub is_connected: bool,
    /// Whether the device knows the account password. If so, only a password change locks it out.
    pub knows_password: bool,
    /// Whether the device has a token for logging in without the password.
    pub has_token: bool,
    /// Whether the device has its own password, issued through single sign-on.
    pub has_own_password: bool,
    /// Time of the first login.
    pub first_seen: Timestamp,
    /// Time of the most recent login or logout.
    pub last_seen: Timestamp,
}

impl Operation for ListDevices {
    const NAME: &str = "account.device.list";
    const ROUTE: Route = Route::get("/accounts/{jid}/devices");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = DeviceList;

    async fn run(self, cx: Call<'_>) -> Result<DeviceList, OpsError> {
        let target = cx.account(&self.jid).await?;
        let push = cx.storage.push_registrations().states(target.account.id).await?;
        let push = push.into_iter().map(|state| PushRegistration {
            resource: state.resource,
            service: state.service,
            notified_at: state.notified_at,
            error: state.error,
            failures: state.failures,
        });
        Ok(DeviceList {
            devices: target.devices(&cx).await?,
            push: push.collect(),
        })
    }
}

impl Command for ListDevices {
    fn print(&self, list: &DeviceList) -> Printout {
        let headings = [
            "ID",
            "DEVICE",
            "SOFTWARE",
            "RESOURCE",
            "LAST SEEN",
            "CONNECTED",
            "LOGS IN WITH",
        ];
        Printout::table(&list.devices, headings, |device| {
            let access = match (device.knows_password, device.has_token) {
                _ if device.has_own_password => "device password",
                (true, true) => "password, token",
                (true, false) => "password",
                (false, true) => "token",
                (false, false) => "-",
            };
            [
                device.id.clone(),
                or_dash(device.name.as_ref()),
                or_dash(device.software.as_ref()),
                device.resource.clone(),
                format_timestamp(device.last_seen),
                yes_or_no(device.is_connected),
                access.to_owned(),
            ]
        })
    }
}

/// Log a device out: revoke its token or device password and close its session.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RevokeDevice {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
    /// Device ID, as listed.
    #[arg(value_name = "ID")]
    pub device: String,
}

/// Result of logging a device out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevokedDevice {
    /// Whether the device knows the account password, and so can log in again until the password is changed.
    pub knows_password: bool,
}

impl Operation for RevokeDevice {
    const NAME: &str = "account.device.revoke";
    const ROUTE: Route = Route::delete("/accounts/{jid}/devices/{device}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = RevokedDevice;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid).before(format!("device {}", self.device)))
    }

    async fn run(self, cx: Call<'_>) -> Result<RevokedDevice, OpsError> {
        let id = DeviceId::new(parse_id(&self.device, "device")?);
        let target = cx.writable_account(&self.jid).await?;
        target.revoke_device(&cx, id).await
    }
}

impl Command for RevokeDevice {
    fn print(&self, device: &RevokedDevice) -> Printout {
        match device.knows_password {
            true => "the device is logged out, but it knows the password; change the password to keep it out".into(),
            false => "the device is logged out".into(),
        }
    }
}

impl FoundAccount {
    /// Returns the devices that can log in or have a session, most recently used first.
    pub async fn devices(&self, services: &Services) -> Result<Vec<Device>, OpsError> {
        let stored = services.storage.devices().list(self.account.id).await?;
        let has_unlisted_session = self.has_unlisted_session(services, &stored);
        let devices = stored.into_iter().filter_map(|device| {
            let full = self.jid.with_resource(&device.resource);
            let is_connected = full.is_ok_and(|full| services.sessions.is_bound(&full));
            // A client can invalidate its own token (XEP-0484 §3.6) and stay online under a resource that it bound
            // earlier. Such a session cannot be attributed to a device, so list every device that it might belong to.
            let may_be_online = has_unlisted_session && !device.client.starts_with(DevicePassword::CLIENT_PREFIX);
            (device.has_access() || is_connected || may_be_online).then(|| Device::from_stored(device, is_connected))
        });
        Ok(devices.collect())
    }

    /// Returns whether the account has a session, on any node, whose resource is not the most recent resource of any of
    /// its devices.
    fn has_unlisted_session(&self, services: &Services, devices: &[storage::Device]) -> bool {
        let Some(router) = &services.router else { return false };
        let local = router.directory().sessions(self.jid.as_str());
        let remote = router.session_table().remote_sessions(&self.jid);
        let mut sessions = local
            .iter()
            .map(|session| &session.jid)
            .chain(remote.iter().map(|session| &session.jid));
        sessions.any(|jid| {
            devices
                .iter()
                .all(|device| jid.resource() != Some(device.resource.as_str()))
        })
    }

    /// Logs a device out.
    pub async fn revoke_device(&self, services: &Services, id: DeviceId) -> Result<RevokedDevice, OpsError> {
        let device = services.storage.devices().revoke(self.account.id, id).await?;
        let device = device.ok_or(OpsError::DeviceNotFound)?;
        services.sessions.access_changed(&self.jid, self.account.id).await;
        Ok(RevokedDevice {
            knows_password: device.knows_password,
        })
    }
}

impl Device {
    fn from_stored(device: storage::Device, is_connected: bool) -> Self {
        Self {
            id: device.id.get().to_string(),
            name: device.name,
            software: device.software,
            resource: device.resource,
            is_connected,
            knows_password: device.knows_password,
            has_token: device.has_token,
            has_own_password: device.has_device_password,
            first_seen: device.first_seen,
            last_seen: device.last_seen,
        }
    }

    /// Returns a display name for the device, falling back from its name to its software, resource and finally ID.
    #[must_use]
    pub fn title(&self) -> &str {
        let label = self.name.as_deref().or(self.software.as_deref());
        label.unwrap_or(if self.resource.is_empty() {
            &self.id
        } else {
            &self.resource
        })
    }
}
