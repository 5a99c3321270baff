//! Chat messages that tell administrators about accounts that wait for approval.

use std::{sync::Arc, time::Duration};

use ops::{APPROVAL_DAYS, Actor, OpsError, RegistrationInfo, Role, Services};
use protocol::{Element, Jid, MessageType, Stanza, ns};
use router::Router;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::maintenance::is_responsible;

/// Interval between two looks at the list.
const PERIOD: Duration = Duration::from_secs(30);
/// Pause after a message. Strangers decide how many accounts wait.
const PAUSE: Duration = Duration::from_secs(3600);
/// Accounts that one message names.
const NAMED_MAX: usize = 10;

/// Sends the messages, until `stop`. In a cluster, the senior server does.
pub(crate) async fn run(services: Services, router: Arc<Router>, node: String, stop: CancellationToken) {
    let mut pause = PERIOD;
    while stop.run_until_cancelled(sleep(pause)).await.is_some() {
        pause = PERIOD;
        if !is_responsible(&services.clustering, &node).await {
            continue;
        }
        match stop.run_until_cancelled(send_new(&services, &router)).await {
            Some(Ok(true)) => pause = PAUSE,
            Some(Ok(false)) | None => {}
            Some(Err(error)) => tracing::warn!(%error, "could not read the accounts that wait; retrying in 30 s"),
        }
    }
}

/// Returns whether any account has begun to wait.
async fn send_new(services: &Services, router: &Arc<Router>) -> Result<bool, OpsError> {
    let actor = Actor::Local {
        user: "the server itself".to_owned(),
    };
    let waiting = services.accounts.take_newly_waiting().await?;
    if waiting.is_empty() {
        return Ok(false);
    }
    for administrator in services.administrators.list(&actor).await? {
        let (Ok(to), Some(text)) = (administrator.jid.parse::<Jid>(), text(&administrator.role, &waiting)) else {
            continue;
        };
        let message = Stanza::message(MessageType::Normal).from(to.to_domain()).to(to);
        let body = Element::new("body", ns::CLIENT).text(text);
        router.route(message.child(&body)).await;
    }
    Ok(true)
}

/// The message for an administrator with this role. `None` if it can approve none of the accounts.
fn text(role: &Role, waiting: &[RegistrationInfo]) -> Option<String> {
    let can_approve = |jid: &&str| match role {
        Role::Owner => true,
        Role::Host(host) => jid.rsplit('@').next() == Some(host),
        Role::ReadOnly | Role::GroupAdmin | Role::User => false,
    };
    let jids: Vec<&str> = waiting.iter().map(|it| it.jid.as_str()).filter(can_approve).collect();
    let (named, others) = jids.split_at(jids.len().min(NAMED_MAX));
    let more = match others.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let named = Some(named.join(", ")).filter(|named| !named.is_empty())?;
    Some(format!(
        "New accounts wait for approval: {named}{more}. Decide on the page Registrations of the console, or with \
         hearth registration. After {APPROVAL_DAYS} days they are deleted."
    ))
}

#[cfg(test)]
mod tests {
    use ops::{AccountSource, OriginInfo};

    use super::*;

    #[test]
    fn administrators_hear_of_the_accounts_that_they_can_approve() {
        let registration = |jid: String| RegistrationInfo {
            jid,
            registered_at: 0,
            is_waiting: true,
            origin: OriginInfo {
                source: AccountSource::OpenRegistration,
                invited_by: None,
                address: None,
                young_until: None,
            },
        };
        let jids = (0..11).map(|number| format!("u{number}@one.example"));
        let waiting: Vec<_> = jids.chain(["ann@two.example".to_owned()]).map(registration).collect();
        for (role, expected) in [
            (Role::Owner, Some("u9@one.example and 2 more.")),
            (Role::Host("two.example".to_owned()), Some("approval: ann@two.example.")),
            (Role::Host("three.example".to_owned()), None),
            (Role::ReadOnly, None),
        ] {
            let text = text(&role, &waiting);
            assert_eq!(text.is_some(), expected.is_some(), "{role:?}");
            assert!(
                text.unwrap_or_default().contains(expected.unwrap_or_default()),
                "{role:?}"
            );
        }
    }
}
