//! XEP-0494: Client Access Management. Lets users list the clients with access to their account and revoke that access.

use std::{sync::Arc, time::Duration};

use base::limits::{Batcher, Batches, Bound, Limit, Unit};
use protocol::{
    Condition, Jid, StanzaError, ns,
    xep::client_access::{Client, clients, password_reset_required},
};
use router::{Account, Context, Disco, Feature, IqPayload, IqResult, IqTarget, Request, Session, Xep, async_trait};
use storage::{AccountId, Device, DeviceActivity, DeviceId, StorageError};

use crate::{LiveSettings, errors};

/// Interval between batched writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of logins and logouts queued for writing. Any more are dropped.
const MAX_PENDING_WRITES: usize = 30_000;
/// Maximum stored length of a client's software URL.
const MAX_SOFTWARE_URL_CHARS: usize = 200;

pub(crate) const PENDING_WRITES: Limit = Limit {
    name: "devices_unwritten",
    subject: "Logins and logouts waiting to be written to device lists",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(MAX_PENDING_WRITES))],
    when_exceeded: "Further logins and logouts are not recorded.",
};

/// Records device logins and handles requests to list or revoke devices.
pub(crate) struct Devices {
    settings: LiveSettings,
    /// Logins and logouts queued for the next write.
    pending_writes: Batcher<(AccountId, DeviceActivity)>,
}

impl Devices {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            pending_writes: Batcher::new(&PENDING_WRITES, MAX_PENDING_WRITES),
        })
    }

    fn is_enabled(&self) -> bool {
        self.settings.load().devices.retention_days > 0
    }
}

#[async_trait]
impl Feature for Devices {
    fn name(&self) -> &'static str {
        "devices"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(494, "0.1.0")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::OwnAccount, "list", ns::CLIENT_ACCESS),
            (IqTarget::OwnAccount, "revoke", ns::CLIENT_ACCESS),
        ]
    }

    fn disco(&self) -> Disco {
        Disco {
            is_disabled: !self.is_enabled(),
            ..Disco::default()
        }
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        let account = errors::require_account(request)?;
        if !self.is_enabled() {
            return Err(Condition::ServiceUnavailable.into());
        }
        match (request.payload.name.as_str(), request.is_set()) {
            ("list", false) => list(&request.cx, account).await,
            ("revoke", true) => revoke(request, account).await,
            _ => Err(errors::wrong_type()),
        }
    }

    async fn session_bound(&self, cx: &Context, session: &Arc<Session>, _data: Option<&storage::SessionData>) {
        self.record_activity(cx, session);
    }

    async fn session_available(&self, cx: &Context, session: &Arc<Session>) {
        // Older clients do not identify their software at login, but their presence does.
        if session.client.software.is_none() {
            self.record_activity(cx, session);
        }
    }

    async fn session_ended(&self, cx: &Context, session: &Arc<Session>) {
        self.record_activity(cx, session);
    }
}

impl Devices {
    /// Queues a login or logout to be written in the background, so that logins never wait for the write.
    fn record_activity(&self, cx: &Context, session: &Session) {
        if session.account.is_anonymous || !self.is_enabled() {
            return;
        }
        if let Some(batches) = self
            .pending_writes
            .add((session.account.id, device_activity(cx, session)), 1)
        {
            tokio::spawn(write_batches(batches, cx.clone()));
        }
    }
}

async fn write_batches(batches: Batches<(AccountId, DeviceActivity)>, cx: Context) {
    for batch in batches {
        match cx.storage().devices().record(&batch).await {
            Ok(()) => {}
            Err(StorageError::Closed) => return,
            Err(error) => tracing::warn!(target: "devices", %error, "failed to store device logins"),
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

/// Builds a device activity record from the session's current state.
fn device_activity(cx: &Context, session: &Session) -> DeviceActivity {
    let client = &session.client;
    // The `HT-` mechanisms log in with a token (XEP-0484), and `EXTERNAL` with a certificate.
    let has_used_password =
        !client.mechanism.starts_with("HT-") && client.mechanism != "EXTERNAL" && !client.is_delegated();
    DeviceActivity {
        client: client.id.to_string(),
        resource: session.resource().to_owned(),
        software: client
            .software
            .as_deref()
            .map(str::to_owned)
            .or_else(|| software_url(session)),
        name: client.device.as_deref().map(str::to_owned),
        credentials_version: has_used_password.then(|| session.credentials_version()),
        at: cx.storage().now(),
    }
}

/// Extracts the client's software URL from the entity capabilities in its presence (XEP-0115 §4).
fn software_url(session: &Session) -> Option<String> {
    let node = session.presence()?.find("c", ns::CAPS)?.attr("node")?;
    Some(node.chars().take(MAX_SOFTWARE_URL_CHARS).collect())
}

/// Lists the clients that are connected or still able to log in.
async fn list(cx: &Context, account: &Account) -> IqResult {
    let storage_error = |error| cx.unavailable("listing devices", &error);
    let devices = cx.storage().devices();
    // Write the local sessions first, since their logins may still be queued.
    let sessions = cx.local_sessions(&account.jid);
    let activities: Vec<_> = sessions
        .iter()
        .map(|session| (account.id, device_activity(cx, session)))
        .collect();
    devices.record(&activities).await.map_err(storage_error)?;

    let found = devices.list(account.id).await.map_err(storage_error)?;
    let found = found.into_iter().filter_map(|device| {
        let is_connected = full_jid(account, &device).is_some_and(|full| cx.is_bound(&full));
        (is_connected || device.has_access()).then(|| client(device, is_connected))
    });
    Ok(Some(clients(&found.collect::<Vec<_>>())))
}

fn client(device: Device, is_connected: bool) -> Client {
    Client {
        id: device.id.get().to_string(),
        is_connected,
        first_seen: device.first_seen,
        last_seen: device.last_seen,
        knows_password: device.knows_password,
        has_token: device.has_token || device.has_device_password,
        software: device.software,
        device: device.name,
    }
}

/// Returns the full JID of the device's most recent session.
fn full_jid(account: &Account, device: &Device) -> Option<Jid> {
    account.jid.with_resource(&device.resource).ok()
}

/// Revokes a client's token and push registrations and closes its session. Fails if the client knows the password,
/// since it could simply log in again.
async fn revoke(request: &Request, account: &Account) -> IqResult {
    let cx = &request.cx;
    let storage_error = |error| cx.unavailable("revoking a device", &error);
    let id = request.payload.get("id").and_then(|id| id.parse().ok());
    let id = DeviceId::new(id.ok_or(Condition::ItemNotFound)?);
    let devices = cx.storage().devices();
    let device = devices.get(account.id, id).await.map_err(storage_error)?;
    let device = device.ok_or(Condition::ItemNotFound)?;
    if device.knows_password {
        let text = "this client knows the password; change the password to log it out";
        let error = StanzaError::with_text(Condition::ServiceUnavailable, text);
        return Err(error.with_application(password_reset_required()));
    }

    devices.revoke(account.id, id).await.map_err(storage_error)?;
    // Keep the requesting session open so that it receives the response. If it revoked its own device, it is closed the
    // next time this node polls the database for revocations.
    let requesting_session = request.sender_session.as_ref().map(|session| session.generation);
    cx.access_changed(account, requesting_session).await;
    Ok(None)
}
