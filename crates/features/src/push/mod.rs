//! XEP-0357: Push Notifications. When a message waits, the push service of the client's app wakes it.

mod jobs;
mod strangers;
mod summary;

use std::{sync::Arc, time::Duration};

use protocol::{
    Condition, ErrorType, IqType, Jid, Stanza, StanzaError, ns,
    stream::tree,
    xep::push_notifications::{PushRequest, Summary},
};
use router::{Account, Answer, Context, Feature, IqPayload, Request, RequestError, Session, To, Xep, async_trait};
use storage::{AccountId, PushService, PushServiceId, StorageError};

use crate::{LiveSettings, errors};
use jobs::Jobs;
pub(crate) use jobs::TASKS;
pub(crate) use strangers::OF_STRANGERS;
use strangers::StrangerRates;

/// Time that a push service has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between two queries for the services of an account that has none.
const NO_SERVICE_PAUSE: Duration = Duration::from_secs(1);

/// Stores the push services of clients, and notifies them.
#[derive(Clone)]
pub(crate) struct Push {
    settings: LiveSettings,
    lookups: Arc<Jobs<Target>>,
    notifications: Arc<Jobs<PushServiceId>>,
    strangers: Arc<StrangerRates>,
}

/// Resource of the client that a message waits for; `None`: any client.
type Target = Option<String>;

/// Account that a message waits for.
#[derive(Clone)]
struct Recipient {
    account: AccountId,
    host: Jid,
}

impl Push {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            lookups: Arc::default(),
            notifications: Arc::default(),
            strangers: Arc::default(),
        })
    }
}

#[async_trait]
impl Feature for Push {
    fn name(&self) -> &'static str {
        "push"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(357, "0.4.1")]
    }

    fn answers(&self) -> &'static [IqPayload] {
        &[
            (To::OwnAccount, "enable", ns::PUSH),
            (To::OwnAccount, "disable", ns::PUSH),
        ]
    }

    async fn answer(&self, request: &Request) -> Answer {
        if !request.is_set() {
            return Err(errors::wrong_type());
        }
        let account = errors::owner(request)?;
        let parsed = PushRequest::parse(&request.payload)?;
        if matches!(&parsed, PushRequest::Enable { service, .. } if !can_be_service(&request.cx, service)) {
            let text = "this address cannot be a push service; name the service of the app, without a resource";
            return Err(StanzaError::with_text(Condition::NotAllowed, text));
        }
        change(request, account.id, &parsed).await.map_err(|error| {
            errors::storage(&request.cx, "changing push services", &error, Condition::NotAcceptable)
        })?;
        Ok(None)
    }

    fn stanza_waits(&self, cx: &Context, account: &Account, session: Option<&Session>, stanza: &Stanza) {
        if account.is_anonymous {
            return;
        }
        let Some(summary) = summary::summary(stanza, &self.settings.load().push) else {
            return;
        };
        let sender = cx.sender_of(account, stanza);
        if sender.trust.is_stranger() {
            if self.lookups.is_half_full() || self.notifications.is_half_full() {
                return TASKS.count_refusal();
            }
            let (is_young, origin) = (cx.is_young_sender(&sender.jid), cx.origin(&sender.jid));
            if !self.strangers.try_spend(account.id, sender.trust, is_young, origin) {
                return;
            }
        }
        let target = session.map(|session| session.resource().to_owned());
        if let Some(summary) = self.lookups.begin(account.id, target.clone(), summary) {
            let (push, cx) = (self.clone(), cx.on_behalf_of(&account.jid));
            let recipient = Recipient {
                account: account.id,
                host: account.jid.to_domain(),
            };
            tokio::spawn(async move { push.find_services(&cx, &recipient, target, summary).await });
        }
    }
}

/// Whether an address may get notifications. They come from the host, which everybody here trusts. So they must reach
/// no client: not directly, and not by way of a room.
fn can_be_service(cx: &Context, address: &Jid) -> bool {
    address.is_bare() && !cx.hosts().contains(address.domain()) && !cx.is_relay(address)
}

async fn change(request: &Request, account: AccountId, parsed: &PushRequest) -> Result<(), StorageError> {
    let services = request.cx.storage().push_services();
    match parsed {
        PushRequest::Enable { service, node, options } => {
            let resource = request.sender.as_ref().map(|session| session.resource());
            let options = options.as_ref().map(|form| form.to_element().to_xml());
            let options = options.as_ref().map(String::as_bytes);
            services
                .enable(account, service.as_str(), node, resource.unwrap_or_default(), options)
                .await
        }
        PushRequest::Disable { service, node } => services.disable(account, service.as_str(), node.as_deref()).await,
    }
}

impl Push {
    /// Notifies the services of the target, until nothing new waits.
    async fn find_services(&self, cx: &Context, recipient: &Recipient, target: Target, mut summary: Summary) {
        loop {
            let mut services = cx
                .storage()
                .push_services()
                .list(recipient.account)
                .await
                .unwrap_or_else(|error| {
                    tracing::warn!(target: "push", %error, "could not read push services");
                    monitoring::DATABASE_ERRORS.increment();
                    Vec::new()
                });
            services.retain(|service| target.as_ref().is_none_or(|resource| service.resource == *resource));
            if services.is_empty() {
                tokio::time::sleep(NO_SERVICE_PAUSE).await;
            }
            for service in services {
                self.notify(cx, recipient, service, summary.clone());
            }
            match self.lookups.next(recipient.account, &target) {
                Some(next) => summary = next,
                None => return,
            }
        }
    }

    /// Notifies a service. If it has not answered the notification before, this one waits.
    fn notify(&self, cx: &Context, recipient: &Recipient, service: PushService, summary: Summary) {
        if let Some(summary) = self.notifications.begin(recipient.account, service.id, summary) {
            let (push, cx, recipient) = (self.clone(), cx.clone(), recipient.clone());
            tokio::spawn(async move { push.send(&cx, &recipient, service, summary).await });
        }
    }

    async fn send(&self, cx: &Context, recipient: &Recipient, mut service: PushService, summary: Summary) {
        let mut next = Some(summary);
        while let Some(summary) = next {
            let result = match notification(cx, &recipient.host, &service, &summary) {
                Some(notification) => cx.request(notification, ANSWER_TIMEOUT).await.map(|_| ()),
                None => Err(RequestError::Refused(Condition::JidMalformed.into())),
            };
            if !record(cx, &mut service, result).await {
                return self.notifications.stop(recipient.account, &service.id);
            }
            next = self.notifications.next(recipient.account, &service.id);
        }
    }
}

/// The request for a service; `None` if the present rules refuse its address.
fn notification(cx: &Context, host: &Jid, service: &PushService, summary: &Summary) -> Option<Stanza> {
    let options = service.options.as_deref();
    let options = options.and_then(|xml| tree::parse(xml, ns::CLIENT).ok());
    let to = service
        .service
        .parse::<Jid>()
        .ok()
        .filter(|to| can_be_service(cx, to))?;
    let request = Stanza::iq(IqType::Set).from(host.clone()).to(to);
    Some(request.child(&summary.publish_to(&service.node, options)))
}

/// Records the answer of a service. Returns whether it may get further notifications.
async fn record(cx: &Context, service: &mut PushService, result: Result<(), RequestError>) -> bool {
    let services = cx.storage().push_services();
    let (label, stored) = match &result {
        Ok(()) if service.is_failing => ("accepted", services.succeeded(service.id).await),
        Ok(()) => ("accepted", Ok(())),
        Err(RequestError::Refused(error)) if !may_pass(error) => ("refused", services.remove(service.id).await),
        Err(_) => ("failed", services.failed(service.id).await),
    };
    service.is_failing = label == "failed";
    monitoring::PUSH_NOTIFICATIONS.with(label).increment();
    if let Err(error) = result {
        tracing::debug!(target: "push", service = service.service, %error, "a push service was not notified");
    }
    if let Err(error) = stored {
        tracing::warn!(target: "push", %error, "could not store the answer of a push service");
    }
    label != "refused"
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
