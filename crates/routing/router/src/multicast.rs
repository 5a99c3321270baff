//! Multicast (XEP-0033): stanzas sent to a host with a list of recipients, which a feature expands into one copy each.

use std::sync::Arc;

use protocol::{Kind, Stanza};

use crate::{Router, RoutingState, Verdict};

/// Replaces a multicast stanza with one copy per recipient. If the expansion is rejected, no copies are sent.
pub fn expand_multicast<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    if !is_for_server(router, &flow.stanza) {
        return Verdict::Continue;
    }
    let cx = router.context();
    let multicast = router.features().providers().multicast.as_deref();
    let Some(stanzas) = multicast.and_then(|multicast| multicast.expand(&cx, flow)) else {
        return Verdict::Continue;
    };
    Verdict::wait(async move {
        for copy in stanzas? {
            send_one(router, copy, flow).await;
        }
        Ok(false)
    })
}

fn is_for_server(router: &Router, stanza: &Stanza) -> bool {
    let is_host = stanza
        .to
        .as_ref()
        .is_some_and(|to| router.hosts().contains(to.as_str()));
    is_host && !matches!(stanza.kind, Kind::Iq(_))
}

/// Sends one copy, subject to the same filters, rate limit costs and errors as a stanza sent directly.
async fn send_one(router: &Arc<Router>, copy: Stanza, original: &RoutingState<'_>) {
    let mut flow = RoutingState::new(copy, original.sender_session);
    flow.seq = original.seq;
    flow.hook_timer = original.hook_timer;
    flow.identity = original
        .identity
        .map(|identity| identity.for_copy(&flow.stanza, router.storage().log().next_id()));
    flow.initiator.clone_from(&original.initiator);
    flow.is_multicast_copy = true;
    router.tracer.begin_trace(&mut flow);
    let outcome = match original.sender_session {
        Some(sender) => {
            sender.add_cost(flow.stanza.size());
            router.route_from_client(&mut flow).await
        }
        None => router.route_from_server(&mut flow).await,
    };
    router.finish(flow, outcome).await;
}
