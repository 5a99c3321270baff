//! XEP-0357: Push Notifications. Stores clients' push registrations and notifies their push services.
//!
//! The `wake` module decides which devices to notify, and describes the triggering message in an `Alert`. Each device
//! is represented by its registration, a `PushRegistration`. `notify` sends the notifications, as IQs to a push service
//! or, through `event`, to webhooks and feeds.

mod event;
mod notify;
mod strangers;
mod tasks;

use std::sync::Arc;

use protocol::{
    Condition, Jid, Stanza, StanzaError, ns,
    xep::push_notifications::{PRIORITY, PushRequest, Summary},
};
use router::{
    Account, Alert, Context, Disco, Feature, IqPayload, IqResult, IqTarget, Providers, Request, Session, Step, Xep,
    async_trait, errors,
};
use storage::{PushDevice, PushRegistration, PushRegistrationId, StorageError};

use crate::{Devices, PushSettings, PushText};
pub(crate) use strangers::STRANGER_NOTIFICATIONS;
use strangers::StrangerRates;
pub(crate) use tasks::TASKS;
use tasks::Tasks;

/// Feature name, also used to route messages between nodes.
pub(crate) const NAME: &str = "push";

/// Sent instead of the real message body.
const PLACEHOLDER: &str = "New message";

/// The feature that handles `<enable/>` and `<disable/>` requests and sends push notifications.
pub struct Notifications {
    settings: Box<dyn Fn() -> PushSettings + Send + Sync>,
    tasks: Arc<Tasks<PushRegistrationId>>,
    successes: Arc<notify::RecentSuccesses>,
    stranger_rates: StrangerRates,
}

impl Notifications {
    /// Creates the feature. `settings` returns the current settings.
    #[must_use]
    pub fn new(settings: impl Fn() -> PushSettings + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            settings: Box::new(settings),
            tasks: Arc::default(),
            successes: Arc::default(),
            stranger_rates: StrangerRates::default(),
        })
    }

    /// Applies the rate limits on notifications triggered by strangers (non-contacts). Returns `false` if the alert
    /// must not wake the device.
    fn admit(&self, cx: &Context, account: &Account, device: &PushRegistration, alert: &Alert) -> bool {
        if !alert.trust.is_stranger() && !is_gateway_stranger(cx, account, &alert.author) {
            return true;
        }
        // Reserve half of the task capacity for messages from other senders.
        if self.tasks.is_half_full() {
            TASKS.count_rejection();
            return false;
        }
        let is_new_account = cx.is_new_account_sender(&alert.author);
        let origin = cx.trust_policy().origin(&alert.author);
        self.stranger_rates
            .try_spend(account.id, device, alert.trust, is_new_account, origin)
    }
}

#[async_trait]
impl Feature for Notifications {
    fn name(&self) -> &'static str {
        NAME
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(357, "0.4.1")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::OwnAccount, "enable", ns::PUSH),
            (IqTarget::OwnAccount, "disable", ns::PUSH),
        ]
    }

    fn disco(&self) -> Disco {
        Disco {
            own_account: &[PRIORITY],
            ..Disco::default()
        }
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        if !request.is_set() {
            return Err(errors::wrong_type());
        }
        let account = errors::require_account(request)?;
        let parsed = PushRequest::parse(&request.payload)?;
        if let PushRequest::Enable { service, node, .. } = &parsed {
            check_registration(&request.cx, account, service, node)?;
        }

        let result = Devices::from_router(request.cx.router())
            .registrations
            .apply_change(request.cx.router(), account, apply_request(request, account, &parsed))
            .await;
        result.map_err(|error| {
            errors::storage(&request.cx, "changing push services", &error, Condition::NotAcceptable)
        })?;
        Ok(None)
    }

    async fn on_peer_message(&self, cx: &Context, account: &Arc<Account>, stanza: Stanza) {
        let router = cx.router();
        Devices::from_router(router)
            .absent_members
            .wake_assigned(router, account, stanza);
    }

    fn wants_late_messages(&self) -> bool {
        true
    }

    async fn late_node_message(&self, cx: &Context, stanza: Stanza) {
        let router = cx.router();
        Devices::from_router(router)
            .absent_members
            .wake_without_sessions(router, stanza)
            .await;
    }

    async fn session_bound(&self, cx: &Context, session: &Arc<Session>, _data: Option<&storage::SessionData>) {
        assign_registrations(cx, session).await;
    }

    async fn session_moved(&self, cx: &Context, session: &Arc<Session>) {
        // The resource is unchanged, so the registrations only need to be loaded, not reassigned.
        if let Err(error) = session.account.profile(cx.storage()).await {
            tracing::warn!(target: "push", %error, "failed to read session's push registrations");
        }
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.push = Some(self);
    }
}

impl router::Push for Notifications {
    fn wake_devices(&self, cx: &Context, account: &Arc<Account>, devices: &[Arc<PushRegistration>], alert: &Alert) {
        let summary = summary(alert, &(self.settings)());
        for device in devices {
            let trace = |step| {
                cx.tracer()
                    .trace_device(alert.trace, step, &device.resource, &device.service);
            };
            if !self.admit(cx, account, device, alert) {
                trace(Step::NoPushAtLimit);
                continue;
            }

            let initial_summary = self.tasks.submit(account.id, device.id, summary.clone());
            match self.tasks.add_trace(account.id, device.id, alert.trace) {
                true => trace(Step::Pushed),
                false => trace(Step::NoPushAtLimit),
            }
            if let Some(summary) = initial_summary {
                let notifier = notify::Notifier {
                    cx: cx.on_behalf_of(&account.jid),
                    account: account.clone(),
                    device: device.clone(),
                    successes: self.successes.clone(),
                };
                tokio::spawn(notifier.run(self.tasks.clone(), summary));
            }
        }
    }
}

/// Returns whether `author` is one of a gateway's addresses that the user does not know. The gateway itself is trusted, but
/// anyone on the network behind it can write from a new address.
fn is_gateway_stranger(cx: &Context, account: &Account, author: &Jid) -> bool {
    let policy = cx.trust_policy();
    author.local().is_some()
        && policy.is_component(author)
        && !policy.is_allowlisted(author)
        && !account.has_contact(author.bare_str())
}

/// Checks that notifications can be sent for a new registration.
fn check_registration(cx: &Context, account: &Account, service: &Jid, node: &str) -> Result<(), StanzaError> {
    let is_own_host = event::is_own_host(account, service.as_str());
    if is_own_host && node.is_empty() {
        let text = "specify the device token as the node";
        return Err(StanzaError::with_text(Condition::BadRequest, text));
    }
    if !is_own_host && !is_valid_push_service(cx, service) {
        let text = "this JID cannot be a push service; specify the app's push service, without a resource";
        return Err(StanzaError::with_text(Condition::NotAllowed, text));
    }
    Ok(())
}

/// Returns whether notification IQs may be sent to `jid`.
///
/// Notifications are sent from the virtual host's JID, which all local entities trust. A user must therefore not be
/// able to direct them at a client, either directly or through a room.
fn is_valid_push_service(cx: &Context, jid: &Jid) -> bool {
    jid.is_bare() && !cx.hosts().contains(jid.domain()) && !cx.trust_policy().is_relay(jid)
}

async fn apply_request(request: &Request, account: &Account, parsed: &PushRequest) -> Result<(), StorageError> {
    let services = request.cx.storage().push_registrations();
    match parsed {
        PushRequest::Enable { service, node, options } => {
            let device = request.sender_session.as_ref().map(|session| PushDevice {
                resource: session.resource(),
                client: &session.client.id,
            });
            let options = options.as_ref().map(|form| form.to_element().to_xml());
            let options = options.as_ref().map(String::as_bytes);
            // An API client acting on the account's behalf has no login.
            let session = request.sender_session.as_ref().filter(|session| !session.jid.is_bare());
            let login = session.map(|session| storage::LoginVersions {
                credentials: session.credentials_version(),
                revocations: session.client.revocations_version,
            });
            services
                .enable_for_login(
                    account.id,
                    login,
                    service.as_str(),
                    node,
                    &device.unwrap_or_default(),
                    options,
                )
                .await
        }
        PushRequest::Disable { service, node } => services.disable(account.id, service.as_str(), node.as_deref()).await,
    }
}

/// Associates a new session with its device's registrations. On failure, the device is woken as if it had no session.
async fn assign_registrations(cx: &Context, session: &Session) {
    if let Err(error) = Devices::from_router(cx.router())
        .registrations
        .assign_to_session(cx.router(), session, None)
        .await
    {
        tracing::warn!(target: "push", %error, "failed to assign push registrations to new session");
    }
}

/// Builds the notification summary, revealing only what `settings` allows.
fn summary(alert: &Alert, settings: &PushSettings) -> Summary {
    let text = match settings.message_text {
        PushText::None => None,
        PushText::Placeholder => Some(PLACEHOLDER),
        // Calls and invitations have no body, but must still wake the device.
        PushText::Full => alert.text.as_deref().or(Some(PLACEHOLDER)),
    };
    Summary {
        message_count: alert.count,
        sender: if settings.include_sender {
            alert.from.clone()
        } else {
            None
        },
        text: text.map(str::to_owned),
    }
}
