//! XEP-0012: Last Activity. Reports the server's uptime and the time since an account was last online.

use std::sync::Arc;

use protocol::{Condition, Element, IqType, Kind, ns};
use router::{
    Account, Feature, FilterResult, IqPayload, IqResult, IqTarget, Phase, Request, RoutingState, Side, Xep, async_trait,
};
use storage::{Clock, SystemClock};
use tokio::time::Instant;

use crate::{
    contact::audience::{is_visible, may_see},
    errors,
};

/// Responds to senders who may see the account's presence, using the logout time recorded by the `presence` feature.
pub(crate) struct LastActivity {
    started: Instant,
}

impl LastActivity {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
        })
    }
}

#[async_trait]
impl Feature for LastActivity {
    fn name(&self) -> &'static str {
        "last_activity"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(12, "2.0")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::Host, "query", ns::LAST_ACTIVITY),
            (IqTarget::OwnAccount, "query", ns::LAST_ACTIVITY),
            (IqTarget::AnyAccount, "query", ns::LAST_ACTIVITY),
        ]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        match request.to {
            IqTarget::Host if request.is_set() => Err(errors::wrong_type()),
            IqTarget::Host => Ok(Some(activity_element(self.started.elapsed().as_secs()))),
            IqTarget::OwnAccount | IqTarget::AnyAccount => account_activity(request).await,
        }
    }

    fn filters(&self) -> &'static [(Side, Phase)] {
        &[(Side::Receiving, Phase::Guard)]
    }

    /// Rejects queries sent to a client by anyone who may not see its presence (§4). Users of the same host are exempt,
    /// as they are for other IQs that the router passes to a client.
    fn filter(&self, _side: Side, _phase: Phase, flow: &mut RoutingState<'_>) -> FilterResult {
        let (Kind::Iq(IqType::Get), Some(from), Some(account)) = (flow.stanza.kind, &flow.stanza.from, &flow.recipient)
        else {
            return FilterResult::Continue;
        };
        if flow.stanza.has("query", ns::LAST_ACTIVITY)
            && !may_see(account, from)
            && from.domain() != account.jid.domain()
        {
            return FilterResult::Reject(Condition::ServiceUnavailable.into());
        }
        FilterResult::Continue
    }
}

/// Returns an account's last activity if the sender may see its presence (§3).
async fn account_activity(request: &Request) -> IqResult {
    let account = match &request.account {
        Some(account) if !request.is_set() && may_see(account, request.from()) => account,
        Some(_) if request.is_set() && request.is_own() => return Err(errors::wrong_type()),
        _ => return Err(errors::hidden_account(request)),
    };
    if request.is_own() || is_visible(&request.cx, &account.jid) {
        return Ok(Some(activity_element(0)));
    }
    last_logout(request, account).await
}

async fn last_logout(request: &Request, account: &Account) -> IqResult {
    let cx = &request.cx;
    let unavailable = |error| cx.unavailable("reading an account's last logout", &error);
    // Logout times are written along with the message log, so the latest one may still be buffered.
    cx.storage().log().flush().await.map_err(unavailable)?;
    let row = cx.storage().accounts().get(account.id).await.map_err(unavailable)?;
    let Some(row) = row else {
        return Err(errors::hidden_account(request));
    };
    let left_at = row.last_logout.unwrap_or(row.created_at);
    let query = activity_element(u64::try_from(SystemClock.now().duration_since(left_at).as_secs()).unwrap_or(0));
    Ok(Some(match row.last_status {
        Some(status) if !status.is_empty() => query.text(status),
        _ => query,
    }))
}

fn activity_element(seconds: u64) -> Element {
    Element::new("query", ns::LAST_ACTIVITY).attr("seconds", seconds.to_string())
}
