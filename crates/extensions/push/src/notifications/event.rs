//! Push for the operator's own app, which needs no XMPP app server.
//!
//! An app that names its account's host as the push service (XEP-0357 §5) is notified through `push.requested` events
//! instead of IQs. The registration's node is the device token. Everything else, from the wake-up decision to
//! revocation, is the same as for any other registration.
//!
//! Invariant: only registrations addressed to the host produce events. The node and publish options of any other
//! registration are a secret between the app and its vendor.

use std::collections::BTreeMap;

use protocol::{
    Condition, Jid, ns,
    stream::tree,
    xep::{data_forms::Form, push_notifications::Summary},
};
use router::{Account, RequestError};
use storage::{
    PushRegistration, Storage,
    events::{Content, EventData, PushData},
};
use tokio::{sync::oneshot, time::timeout};

use super::notify::RESPONSE_TIMEOUT;

/// Returns whether `service` is the account's own host.
pub(super) fn is_own_host(account: &Account, service: &str) -> bool {
    service == account.jid.domain()
}

/// Publishes a notification as an event. Waits for the commit, so that messages arriving meanwhile are coalesced as
/// they are while a push service responds.
///
/// # Errors
/// Fails with `service-unavailable` if the event has no subscriber, and with `internal-server-error` if it cannot be
/// stored. Both count as an outage rather than a rejection of the device.
pub(super) async fn publish(
    storage: &Storage,
    account: &Account,
    device: &PushRegistration,
    summary: &Summary,
) -> Result<(), RequestError> {
    let data = EventData::PushRequested(PushData {
        jid: account.jid.to_string(),
        resource: device.resource.clone(),
        token: device.node.clone(),
        options: options(device),
        message_count: summary.message_count,
        sender: summary.sender.as_ref().map(Jid::to_string),
    });
    let content = || {
        summary.text.as_ref().map(|text| Content {
            body: Some(text.clone()),
            subject: None,
            xml: String::new(),
        })
    };
    let log = storage.log();
    let hosts = [account.jid.domain(), ""];
    let event = storage
        .events()
        .create_for_message(log.next_id(), hosts, &data, content);
    let event = event.ok_or_else(|| RequestError::Rejected(Condition::ServiceUnavailable.into()))?;

    let not_stored = || RequestError::Rejected(Condition::InternalServerError.into());
    let (on_commit, commit) = oneshot::channel();
    log.publish_with_callback(event, move |result| _ = on_commit.send(result))
        .map_err(|_| not_stored())?;
    match timeout(RESPONSE_TIMEOUT, commit).await {
        Ok(Ok(Ok(()))) => Ok(()),
        Ok(_) => Err(not_stored()),
        Err(_) => Err(RequestError::Timeout),
    }
}

/// Returns the first value of each publish option.
fn options(device: &PushRegistration) -> BTreeMap<String, String> {
    let xml = device.options.as_deref();
    let element = xml.and_then(|xml| tree::parse(xml, ns::CLIENT).ok());
    let form = element.as_ref().and_then(Form::parse);
    let fields = form.into_iter().flat_map(|form| form.fields);
    fields
        .filter_map(|field| Some((field.var?, field.values.into_iter().next()?)))
        .filter(|(name, _)| name != "FORM_TYPE")
        .collect()
}
