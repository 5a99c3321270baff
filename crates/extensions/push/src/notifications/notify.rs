//! Sends notifications to a device's push service and records the responses.

use std::{collections::HashSet, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{
    Condition, ErrorType, IqType, Jid, Stanza, StanzaError, ns, stream::tree, xep::push_notifications::Summary,
};
use router::{Account, Context, RequestError, Step, Trace, WorkGuard};
use storage::{PushRegistration, PushRegistrationId};
use tokio::time::{Instant, timeout};

use super::{event, is_valid_push_service, tasks::Tasks};
use crate::Devices;

/// Time allowed for a push service to respond.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time that a queued notification waits for the response to the previous one. The same limit applies to
/// waiting for that response to be written to the database.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// A successful notification is recorded in the database at most once per registration in this period, so that most
/// notifications need no database write.
const SUCCESS_WRITE_PERIOD: Duration = Duration::from_mins(10);

/// Throttles database writes for successful notifications. Holds the start of the current period and the registrations
/// for which a success has been written since then.
#[derive(Default)]
pub(super) struct RecentSuccesses(Mutex<Option<(Instant, HashSet<PushRegistrationId>)>>);

/// Sends the notifications for one device's push registration.
#[derive(Clone)]
pub(super) struct Notifier {
    pub(super) cx: Context,
    pub(super) account: Arc<Account>,
    pub(super) device: Arc<PushRegistration>,
    pub(super) successes: Arc<RecentSuccesses>,
}

impl Notifier {
    /// Sends a notification with the summary `first`, followed by any that are queued in `tasks` in the meantime.
    pub(super) async fn run(self, tasks: Arc<Tasks<PushRegistrationId>>, first: Summary) {
        let account = self.account.id;
        let id = self.device.id;
        let mut next = Some(first);
        let mut traces = Vec::new();
        while let Some(summary) = next {
            // Refresh the profile in case the device was just logged out. This cannot fail once the profile is loaded.
            let _ = self.account.profile(self.cx.storage()).await;
            if self.registration().is_none() {
                return tasks.deregister(account, &id);
            }

            tasks.take_traces(account, id, &mut traces);
            if let Some(result) = self.send(&summary, || tasks.has_pending(account, &id)).await {
                traces.drain(..).for_each(|trace| self.trace(trace, &result));
                // Spawn the write so that it completes even if this task stops waiting for it.
                let recording = self.clone().record_outcome(result, self.cx.begin_work());
                let _ = timeout(MAX_WAIT, tokio::spawn(recording)).await;
            }
            next = tasks.take_pending(account, &id);
        }
    }

    /// Records the service's response in a message's delivery trace.
    fn trace(&self, trace: Trace, result: &Result<(), RequestError>) {
        let service = &self.device.service;
        let (step, detail) = match result {
            Ok(()) => (Step::PushAccepted, service.clone()),
            Err(error) => (Step::PushFailed, format!("{} ({service})", failure_reason(error))),
        };
        self.cx
            .tracer()
            .trace_device(trace, step, &self.device.resource, &detail);
    }

    /// Returns the registration's current state, or `None` if it has been removed.
    fn registration(&self) -> Option<Arc<PushRegistration>> {
        let registrations = self.account.loaded_profile()?.push_registrations();
        registrations.iter().find(|device| device.id == self.device.id).cloned()
    }

    /// Sends a notification and returns the outcome, or `None` if the service is slow and another notification is
    /// waiting.
    async fn send(&self, summary: &Summary, is_next_due: impl Fn() -> bool) -> Option<Result<(), RequestError>> {
        let mut request = pin!(self.request(summary));
        loop {
            match timeout(MAX_WAIT, &mut request).await {
                Ok(response) => return Some(response),
                Err(_) if is_next_due() => return None,
                Err(_) => {}
            }
        }
    }

    /// Submits a notification to the push service or the event log, and waits until it is accepted.
    async fn request(&self, summary: &Summary) -> Result<(), RequestError> {
        if event::is_own_host(&self.account, &self.device.service) {
            return event::publish(self.cx.storage(), &self.account, &self.device, summary).await;
        }
        let Some(notification) = self.notification(summary) else {
            return Err(RequestError::Rejected(Condition::JidMalformed.into()));
        };
        self.cx.request(notification, RESPONSE_TIMEOUT).await.map(|_| ())
    }

    /// Builds the notification IQ. Returns `None` if the stored JID is no longer acceptable as a push service.
    fn notification(&self, summary: &Summary) -> Option<Stanza> {
        let options = self.device.options.as_deref();
        let options = options.and_then(|xml| tree::parse(xml, ns::CLIENT).ok());
        let to = self.device.service.parse::<Jid>().ok();
        let to = to.filter(|to| is_valid_push_service(&self.cx, to))?;
        let request = Stanza::iq(IqType::Set).from(self.account.jid.to_domain()).to(to);
        Some(request.child(&summary.to_publish_request(&self.device.node, options)))
    }

    /// Counts the outcome in the metrics and stores it for administrators.
    async fn record_outcome(self, result: Result<(), RequestError>, _work: WorkGuard) {
        let Self {
            cx,
            account,
            device,
            successes,
        } = &self;
        let is_rejection = matches!(&result, Err(RequestError::Rejected(error)) if !is_temporary(error));
        let label = match &result {
            Ok(()) => "accepted",
            Err(_) if is_rejection => "refused",
            Err(_) => "failed",
        };
        base::metrics::PUSH_NOTIFICATIONS.with(label).increment();

        let services = cx.storage().push_registrations();
        let write_result = match &result {
            Ok(()) if self.registration().is_none_or(|device| !device.is_failing) => {
                if !successes.add(device.id) {
                    return;
                }
                // The registration's state is unchanged, so there is no need to notify peers.
                services.record_success(device.id).await
            }
            Ok(()) => {
                Devices::from_router(cx.router())
                    .registrations
                    .apply_change(cx.router(), account, services.record_success(device.id))
                    .await
            }
            Err(error) => {
                tracing::debug!(target: "push", service = device.service, %error, "failed to notify push service");
                Devices::from_router(cx.router())
                    .registrations
                    .apply_change(
                        cx.router(),
                        account,
                        services.record_failure(device.id, is_rejection, &failure_reason(error)),
                    )
                    .await
            }
        };
        if let Err(error) = write_result {
            tracing::warn!(target: "push", %error, "failed to store push service response");
        }
    }
}

impl RecentSuccesses {
    /// Records a success. Returns `false` if the registration already has one in the current period.
    fn add(&self, id: PushRegistrationId) -> bool {
        let mut period = self.0.lock();
        period.take_if(|(start, _)| start.elapsed() >= SUCCESS_WRITE_PERIOD);
        period
            .get_or_insert_with(|| (Instant::now(), HashSet::new()))
            .1
            .insert(id)
    }
}

/// Describes a failure, omitting the service's error text because it may quote the notification.
fn failure_reason(error: &RequestError) -> String {
    match error {
        RequestError::Rejected(error) => error.condition.as_str().to_owned(),
        error => error.to_string(),
    }
}

/// Returns whether `error` means that the service is unreachable or temporarily unavailable. Any other error means that
/// it does not want notifications for this client.
fn is_temporary(error: &StanzaError) -> bool {
    let is_outage = matches!(
        error.condition,
        Condition::InternalServerError
            | Condition::RemoteServerNotFound
            | Condition::RemoteServerTimeout
            | Condition::ServiceUnavailable
    );
    is_outage || error.kind == ErrorType::Wait
}
