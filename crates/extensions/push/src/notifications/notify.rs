//! Notifications for the push service of one device, and its answers.

use std::{collections::HashSet, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{
    Condition, ErrorType, IqType, Jid, Stanza, StanzaError, ns, stream::tree, xep::push_notifications::Summary,
};
use router::{Account, Context, RequestError, Step, Trace, WorkGuard};
use storage::{PushService, PushServiceId};
use tokio::time::{Instant, timeout};

use super::{can_be_service, jobs::Jobs};
use crate::Devices;

/// Time that a push service has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which the next notification waits for the answer to the one before, and again for the database.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// Period in which one success of each registration is stored. Most notifications then need no write.
const SUCCESS_PERIOD: Duration = Duration::from_mins(10);

/// Start of the present period, and the registrations whose success was stored in it.
#[derive(Default)]
pub(super) struct Successes(Mutex<Option<(Instant, HashSet<PushServiceId>)>>);

/// Sends the notifications of one registration.
#[derive(Clone)]
pub(super) struct Notifier {
    pub(super) cx: Context,
    pub(super) account: Arc<Account>,
    pub(super) device: Arc<PushService>,
    pub(super) successes: Arc<Successes>,
}

impl Notifier {
    /// Sends this summary, and then those that arrive meanwhile.
    pub(super) async fn run(self, jobs: Arc<Jobs<PushServiceId>>, first: Summary) {
        let (account, id) = (self.account.id, self.device.id);
        let (mut next, mut traces) = (Some(first), Vec::new());
        while let Some(summary) = next {
            // The device may just have been logged out. A profile that is loaded already does not fail.
            let _ = self.account.profile(self.cx.storage()).await;
            if self.registration().is_none() {
                return jobs.stop(account, &id);
            }
            jobs.take_traces(account, id, &mut traces);
            if let Some(result) = self.send(&summary, || jobs.has_next(account, &id)).await {
                traces.drain(..).for_each(|trace| self.trace(trace, &result));
                // The answer is stored even if this task goes on.
                let recording = self.clone().record(result, self.cx.begin_work());
                let _ = timeout(WAIT_MAX, tokio::spawn(recording)).await;
            }
            next = jobs.next(account, &id);
        }
    }

    /// Records the answer of the service in the trace of a message.
    fn trace(&self, trace: Trace, result: &Result<(), RequestError>) {
        let service = &self.device.service;
        let (step, detail) = match result {
            Ok(()) => (Step::PushAccepted, service.clone()),
            Err(error) => (Step::PushFailed, format!("{} ({service})", reason(error))),
        };
        self.cx
            .tracer()
            .trace_device(trace, step, &self.device.resource, &detail);
    }

    /// The registration as it is now; `None` if it was removed.
    fn registration(&self) -> Option<Arc<PushService>> {
        let all = self.account.loaded()?.push();
        all.iter().find(|device| device.id == self.device.id).cloned()
    }

    /// Sends a notification and returns the answer. Returns `None` if the service is slow and the next one is due.
    async fn send(&self, summary: &Summary, is_next_due: impl Fn() -> bool) -> Option<Result<(), RequestError>> {
        let Some(notification) = self.notification(summary) else {
            return Some(Err(RequestError::Refused(Condition::JidMalformed.into())));
        };
        let mut request = pin!(self.cx.request(notification, ANSWER_TIMEOUT));
        loop {
            match timeout(WAIT_MAX, &mut request).await {
                Ok(answer) => return Some(answer.map(|_| ())),
                Err(_) if is_next_due() => return None,
                Err(_) => {}
            }
        }
    }

    /// The request for the service; `None` if the present rules refuse its address.
    fn notification(&self, summary: &Summary) -> Option<Stanza> {
        let options = self.device.options.as_deref();
        let options = options.and_then(|xml| tree::parse(xml, ns::CLIENT).ok());
        let to = self.device.service.parse::<Jid>().ok();
        let to = to.filter(|to| can_be_service(&self.cx, to))?;
        let request = Stanza::iq(IqType::Set).from(self.account.jid.to_domain()).to(to);
        Some(request.child(&summary.publish_to(&self.device.node, options)))
    }

    /// Counts the answer of the service, and stores it for administrators.
    async fn record(self, result: Result<(), RequestError>, _work: WorkGuard) {
        let Self {
            cx,
            account,
            device,
            successes,
        } = &self;
        let is_refusal = matches!(&result, Err(RequestError::Refused(error)) if !may_pass(error));
        let label = match &result {
            Ok(()) => "accepted",
            Err(_) if is_refusal => "refused",
            Err(_) => "failed",
        };
        base::metrics::PUSH_NOTIFICATIONS.with(label).increment();
        let services = cx.storage().push_services();
        let stored = match &result {
            Ok(()) if self.registration().is_none_or(|device| !device.is_failing) => {
                if !successes.add(device.id) {
                    return;
                }
                // Other nodes need not hear of this.
                services.succeeded(device.id).await
            }
            Ok(()) => {
                Devices::of(cx.router())
                    .registrations
                    .change_push(cx.router(), account, services.succeeded(device.id))
                    .await
            }
            Err(error) => {
                tracing::debug!(target: "push", service = device.service, %error, "a push service was not notified");
                Devices::of(cx.router())
                    .registrations
                    .change_push(
                        cx.router(),
                        account,
                        services.failed(device.id, is_refusal, &reason(error)),
                    )
                    .await
            }
        };
        if let Err(error) = stored {
            tracing::warn!(target: "push", %error, "could not store the answer of a push service");
        }
    }
}

impl Successes {
    /// Notes a success. Returns `false` if the registration had one in this period.
    fn add(&self, id: PushServiceId) -> bool {
        let mut period = self.0.lock();
        period.take_if(|(start, _)| start.elapsed() >= SUCCESS_PERIOD);
        period
            .get_or_insert_with(|| (Instant::now(), HashSet::new()))
            .1
            .insert(id)
    }
}

/// The reason of a failure, without the text of the service: that may quote the notification.
fn reason(error: &RequestError) -> String {
    match error {
        RequestError::Refused(error) => error.condition.as_str().to_owned(),
        error => error.to_string(),
    }
}

/// Whether an error says that the service cannot be reached, or cannot answer now. With any other, it does not want
/// notifications for this client.
fn may_pass(error: &StanzaError) -> bool {
    let is_outage = matches!(
        error.condition,
        Condition::InternalServerError
            | Condition::RemoteServerNotFound
            | Condition::RemoteServerTimeout
            | Condition::ServiceUnavailable
    );
    is_outage || error.kind == ErrorType::Wait
}
