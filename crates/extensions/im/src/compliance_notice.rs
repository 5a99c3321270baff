//! Tells the users of a host that it has a compliance archive: each account once, and guests at each login.

use std::{collections::HashMap, sync::Arc};

use base::jobs::{Done, Outcome};
use parking_lot::Mutex;
use router::{Account, Context, Feature, Router, Session, async_trait};
use storage::{Compliance, HostId};

use crate::greetings::send_if;

const DEFAULT: &str = "This server records all messages that its users send and receive, also those in chat rooms. \
    Administrators can search and export them, and also earlier ones that are still archived. Deleting a message, or \
    turning your archive off, does not remove it from this record.";

pub(crate) struct ComplianceNotice;

/// The hosts whose users were told last time.
pub(crate) type Told = Arc<Mutex<Arc<HashMap<String, (HostId, Compliance)>>>>;

#[async_trait]
impl Feature for ComplianceNotice {
    fn name(&self) -> &'static str {
        "compliance_notice"
    }

    async fn session_available(&self, cx: &Context, session: &Arc<Session>) {
        tell(cx, &session.account).await;
    }
}

/// Tells the users who are online of an archive that was just turned on.
pub(crate) async fn tell_online_users((router, told): (Arc<Router>, Told)) -> Outcome {
    let (cx, recorded) = (router.context(), router.hosts().recorded());
    let before = std::mem::replace(&mut *told.lock(), Arc::clone(&recorded));
    let since =
        |hosts: &HashMap<String, (HostId, Compliance)>, host: &str| hosts.get(host).and_then(|(_, it)| it.since);
    if recorded
        .keys()
        .all(|host| since(&recorded, host) == since(&before, host))
    {
        return Ok(Done::skipped());
    }
    for session in cx.all_local_sessions() {
        let host = session.jid.domain();
        if session.priority().is_some() && since(&recorded, host) != since(&before, host) {
            tell(&cx, &session.account).await;
        }
    }
    Ok(Done::quietly())
}

async fn tell(cx: &Context, account: &Account) {
    let recorded = cx.hosts().recorded();
    let Some((
        _,
        Compliance {
            since: Some(since),
            notice,
            ..
        },
    )) = recorded.get(account.jid.domain())
    else {
        return;
    };
    let is_new = match account.is_anonymous {
        true => Ok(true),
        false => cx.storage().hosts().tell_of_compliance(account.id, *since).await,
    };
    send_if(cx, account, if notice.is_empty() { DEFAULT } else { notice }, is_new).await;
}
