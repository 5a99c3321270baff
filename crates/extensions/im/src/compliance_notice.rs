//! Notifies users that their host keeps a compliance archive, a record of all messages that administrators can search.
//! Each account is notified once, and guests on every login.

use std::{collections::HashMap, sync::Arc};

use base::jobs::{JobSuccess, Outcome};
use parking_lot::Mutex;
use router::{Account, Context, Feature, Router, Session, async_trait};
use storage::{ComplianceSettings, HostId};

use crate::greetings::send_if_new;

const DEFAULT_NOTICE: &str = "This server records all messages that its users send and receive, including those in chat rooms. \
     Administrators can search and export these messages, as well as any earlier ones that are still archived. \
     Deleting a message or turning off your archive does not remove it from this record.";

pub(crate) struct ComplianceNotice;

/// Each host's compliance settings as of the last time online users were notified.
pub(crate) type NotifiedHosts = Arc<Mutex<Arc<HashMap<String, (HostId, ComplianceSettings)>>>>;

#[async_trait]
impl Feature for ComplianceNotice {
    fn name(&self) -> &'static str {
        "compliance_notice"
    }

    async fn session_available(&self, cx: &Context, session: &Arc<Session>) {
        notify(cx, &session.account).await;
    }
}

/// Notifies the online users of any host whose compliance archive was enabled since the last run.
pub(crate) async fn notify_online_users((router, notified): (Arc<Router>, NotifiedHosts)) -> Outcome {
    let cx = router.context();
    let compliance_hosts = router.hosts().compliance_hosts();
    let before = std::mem::replace(&mut *notified.lock(), Arc::clone(&compliance_hosts));
    let enabled_since = |hosts: &HashMap<String, (HostId, ComplianceSettings)>, host: &str| {
        hosts.get(host).and_then(|(_, compliance)| compliance.since)
    };
    if compliance_hosts
        .keys()
        .all(|host| enabled_since(&compliance_hosts, host) == enabled_since(&before, host))
    {
        return Ok(JobSuccess::skipped());
    }

    for session in cx.all_local_sessions() {
        let host = session.jid.domain();
        if session.priority().is_some() && enabled_since(&compliance_hosts, host) != enabled_since(&before, host) {
            notify(&cx, &session.account).await;
        }
    }
    Ok(JobSuccess::without_summary())
}

/// Sends the notice if the account's host keeps a compliance archive and the account has not been notified yet.
async fn notify(cx: &Context, account: &Account) {
    let compliance_hosts = cx.hosts().compliance_hosts();
    let Some((
        _,
        ComplianceSettings {
            since: Some(since),
            notice,
            ..
        },
    )) = compliance_hosts.get(account.jid.domain())
    else {
        return;
    };
    let is_new = match account.is_anonymous {
        true => Ok(true),
        false => cx.storage().hosts().record_compliance_notice(account.id, *since).await,
    };
    send_if_new(
        cx,
        account,
        if notice.is_empty() { DEFAULT_NOTICE } else { notice },
        is_new,
    )
    .await;
}
