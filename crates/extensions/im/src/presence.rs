//! RFC 6121 §4: presence. Broadcasts an account's presence to its subscribers and fetches its contacts' presence.

mod gaps;
mod node_loss;

use std::{collections::HashSet, sync::Arc, time::Duration};

use protocol::{Child, Condition, Jid, Kind, PresenceType, Stanza, StanzaError, ns};
use router::{
    Account, Context, Feature, FilterResult, Gap, Phase, PresenceHandler, Providers, RoutingState, Session,
    SessionEntry, Side, async_trait,
};

use crate::contact::audience::{
    self, PRESENCE_FEATURE, available_sessions, broadcast, broadcast_cost, copy_addressed_to, fetch_presence,
    hide_from_former_watchers, hide_local_presence, is_visible, is_visible_to, may_see, probe, send_to_session,
    show_local_presence, show_presence, unavailable,
};
use node_loss::PeerDirectedPresence;

/// Maximum size of a stored status text, in bytes (XEP-0012).
const MAX_STATUS_BYTES: usize = 1024;

/// Maximum size of a presence stanza. Kept small because presence is broadcast, and resent to every contact who comes
/// online.
const MAX_PRESENCE_BYTES: usize = 16 * 1024;

/// A probe from another node can arrive before this node learns of the session that sent it. This is the maximum number
/// of times to poll for that session, which is normally replicated within a second. The interval grows with each poll.
const MAX_SENDER_CHECKS: u32 = 50;
const SENDER_CHECK_INTERVAL: Duration = Duration::from_millis(40);

/// Routes client presence and responds to probes.
#[derive(Default)]
pub(crate) struct Presence {
    directed: PeerDirectedPresence,
}

#[async_trait]
impl Feature for Presence {
    fn name(&self) -> &'static str {
        "presence"
    }

    fn filters(&self) -> &'static [(Side, Phase)] {
        &[(Side::Sending, Phase::Guard), (Side::Receiving, Phase::Observe)]
    }

    fn filter(&self, side: Side, _phase: Phase, flow: &mut RoutingState<'_>) -> FilterResult {
        match side {
            Side::Sending => return check_size(&flow.stanza),
            Side::Receiving => self.directed.observe(flow),
        }
        FilterResult::Continue
    }

    async fn session_ended(&self, cx: &Context, session: &Arc<Session>) {
        handle_session_end(cx, session).await;
    }

    async fn session_joined_cluster(&self, cx: &Context, session: &Arc<Session>) {
        exchange_presence_with_peers(cx, session);
    }

    async fn session_moved(&self, cx: &Context, session: &Arc<Session>) {
        cx.router().services().presence_ledger().adopt_session(cx, session);
    }

    async fn sessions_lost(&self, cx: &Context, lost: &[Arc<SessionEntry>]) {
        node_loss::announce(&self.directed, cx, lost).await;
    }

    async fn unavailable_presence_lost(&self, cx: &Context, departed: &[Arc<SessionEntry>]) {
        node_loss::announce_departed(&self.directed, cx, departed).await;
    }

    async fn on_peer_message(&self, cx: &Context, account: &Arc<Account>, stanza: Stanza) {
        if let (Kind::Presence(PresenceType::Unavailable), Some(viewer)) = (stanza.kind, &stanza.to) {
            return hide_local_presence(cx, account, viewer).await;
        }
        handle_node_probe(cx, account, stanza).await;
    }

    fn gaps_for(&self, notice: &Stanza) -> Vec<Gap> {
        match (&notice.from, &notice.to) {
            (Some(viewer), None) => vec![Gap::Probe(viewer.to_string())],
            (None, Some(viewer)) => vec![Gap::Hide(viewer.to_string())],
            _ => Vec::new(),
        }
    }

    async fn fill_gap(&self, cx: &Context, session: &Arc<Session>, gap: &Gap) {
        gaps::fill(cx, session, gap).await;
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.presence = Some(self);
    }
}

#[async_trait]
impl PresenceHandler for Presence {
    async fn presence_sent(&self, cx: &Context, session: &Arc<Session>, stanza: Stanza) -> Result<(), StanzaError> {
        match stanza.kind {
            Kind::Presence(PresenceType::Unavailable) => handle_unavailable(cx, session, stanza).await,
            _ => handle_available(cx, session, stanza).await,
        }
    }

    async fn presence_received(
        &self,
        cx: &Context,
        account: Option<&Arc<Account>>,
        stanza: Stanza,
    ) -> Result<(), StanzaError> {
        handle_probe(cx, account, stanza).await
    }
}

fn check_size(stanza: &Stanza) -> FilterResult {
    if !matches!(stanza.kind, Kind::Presence(_)) || stanza.size() <= MAX_PRESENCE_BYTES {
        return FilterResult::Continue;
    }
    FilterResult::Reject(StanzaError::with_text(
        Condition::PolicyViolation,
        format!("presence must not exceed {MAX_PRESENCE_BYTES} bytes"),
    ))
}

/// Handles available presence from a client, whether broadcast (§4.2.2, §4.4.2) or directed (§4.6.3).
async fn handle_available(cx: &Context, session: &Arc<Session>, stanza: Stanza) -> Result<(), StanzaError> {
    let priority = priority(&stanza)?;
    if stanza.to.is_some() && session.is_invisible() {
        let text = "you are invisible; become visible to join a room or share your presence";
        return Err(StanzaError::with_text(Condition::NotAcceptable, text));
    }
    if stanza.to.is_some() {
        return send_directed(cx, session, stanza).await;
    }

    let is_initial = session.priority().is_none();
    let presence = Arc::new(stanza);
    cx.make_available(session, presence.clone(), priority).await;
    if session.has_moved() {
        // The new node may already have broadcast newer presence.
        return Ok(());
    }
    if !session.is_invisible() {
        broadcast(cx, session, &presence).await;
    }
    send_to_own_sessions(cx, &session.account, &presence);
    cx.recheck_sent_presence(session, &presence, [&session.account.jid]);
    if is_initial {
        fetch_initial_presence(cx, session).await;
    }
    Ok(())
}

/// Parses the priority, an integer from -128 to 127 that defaults to 0 (§4.7.2.3).
fn priority(stanza: &Stanza) -> Result<i8, StanzaError> {
    let invalid = |_| StanzaError::with_text(Condition::BadRequest, "the priority must be a number from -128 to 127");
    let mut priorities = stanza.children.iter().filter(|child| child.is("priority", ns::CLIENT));
    match (priorities.next(), priorities.next()) {
        (None, _) => Ok(0),
        (Some(priority), None) => priority.text().trim().parse().map_err(invalid),
        (Some(_), Some(_)) => Err(StanzaError::with_text(
            Condition::BadRequest,
            "presence must not have more than one priority element",
        )),
    }
}

/// Sends directed presence and records the recipient, who must be notified when the session ends (§4.6.3).
async fn send_directed(cx: &Context, session: &Arc<Session>, stanza: Stanza) -> Result<(), StanzaError> {
    if let Some(to) = &stanza.to
        && to.bare_str() != session.account.jid.as_str()
        && !session.add_directed(to.clone(), stanza.size())
    {
        return Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "this client has exceeded the count or size limit for presence sent to rooms and individual users",
        ));
    }
    if let Some(to) = &stanza.to {
        cx.router().services().presence_ledger().add_directed(cx, session, to);
    }
    cx.send(stanza).await;
    Ok(())
}

/// Sends presence to the account's own available sessions, including the sender (§4.2.2).
fn send_to_own_sessions(cx: &Context, account: &Account, presence: &Stanza) {
    for session in available_sessions(cx, &account.jid) {
        send_to_session(&session, copy_addressed_to(presence, &account.jid));
    }
    cx.send_presence_to_nodes(presence, std::slice::from_ref(&account.jid));
}

/// Fetches presence from the account's other sessions and its contacts for a newly available session (§4.3).
async fn fetch_initial_presence(cx: &Context, session: &Arc<Session>) {
    for other in available_sessions(cx, &session.account.jid) {
        if other.generation != session.generation
            && let Some(presence) = other.presence()
        {
            send_to_session(session, copy_addressed_to(&presence, &session.jid));
            cx.recheck_sent_presence(&other, &presence, [&session.jid]);
        }
    }
    cx.send_probe_to_nodes(PRESENCE_FEATURE, [&session.account.jid], &probe(&session.jid));
    fetch_presence(cx, session, &cx.watched_jids(&session.account)).await;
}

/// Exchanges presence between `session` and users on other nodes after this node joins a cluster, as if both sides had
/// just become available.
fn exchange_presence_with_peers(cx: &Context, session: &Session) {
    let Some(presence) = session.presence() else { return };
    let account = &session.account;
    let mut audience = vec![account.jid.clone()];
    if !session.is_invisible() {
        let watchers = cx.watchers(account);
        session.viewers.add(&watchers);
        audience.extend(watchers);
    }
    cx.send_presence_to_nodes(&presence, &audience);
    cx.recheck_sent_presence(session, &presence, &audience);
    let mut probe_targets = cx.watched_jids(account);
    probe_targets.insert(account.jid.clone());
    cx.send_probe_to_nodes(PRESENCE_FEATURE, &probe_targets, &probe(&session.jid));
}

/// Responds to a probe from any node with the presence of the account's local sessions, if the sender may see it. A
/// probe with a recipient targets only that session.
async fn handle_node_probe(cx: &Context, account: &Arc<Account>, probe: Stanza) {
    if let (Some(from), Some(to)) = (&probe.from, &probe.to) {
        if cx.local_sessions(&account.jid).iter().any(|session| session.jid == *to) {
            handle_stranger_probe(cx, account, from, to).await;
        }
        return;
    }
    let Some(from) = probe.from.filter(|from| may_see(account, from)) else {
        return;
    };
    // Reply immediately unless the sender is a session on a local domain that this node does not know about yet.
    if from.is_bare() || cx.is_bound(&from) || !cx.hosts().contains(from.domain()) {
        return show_local_presence(cx, account, &from).await;
    }

    // The probe arrived before its sender's session was replicated to this node, so a reply could not be routed yet.
    // Wait in a separate task so as not to hold up later stanzas.
    let cx = cx.clone();
    let account = account.clone();
    let sessions = cx.local_sessions(&account.jid);
    tokio::spawn(async move {
        for check in 1..=MAX_SENDER_CHECKS {
            tokio::time::sleep(SENDER_CHECK_INTERVAL * check).await;
            if cx.is_bound(&from) && may_see(&account, &from) {
                show_local_presence(&cx, &account, &from).await;
                // The new node of a session that has moved meanwhile may have answered before the session arrived.
                for session in sessions.iter().filter(|session| session.has_moved()) {
                    let gap = Gap::Probe(from.to_string());
                    cx.resync().gaps.add(&session.jid, account.id, [gap]);
                }
                return;
            }
        }
    });
}

/// Handles unavailable presence from a client, whether broadcast (§4.5.2) or directed (§4.6.3).
async fn handle_unavailable(cx: &Context, session: &Session, stanza: Stanza) -> Result<(), StanzaError> {
    if let Some(to) = &stanza.to {
        session.remove_directed_presence(to);
        cx.router().services().presence_ledger().remove(cx, &session.jid, to);
        cx.send(stanza).await;
        return Ok(());
    }
    let was_available = session.set_unavailable();
    broadcast_unavailable(cx, session, &stanza, was_available).await;
    if was_available {
        // Echo it to the sender, which the broadcast skipped because it is no longer available.
        send_to_session(session, copy_addressed_to(&stanza, &session.account.jid));
    }
    if was_available && !session.is_invisible() {
        let status = stanza.find("status", ns::CLIENT).map(Child::text);
        record_last_logout(cx, &session.account, &status.unwrap_or_default());
    }
    Ok(())
}

/// Sends unavailable presence on behalf of a session that ended without doing so (§4.5.2).
async fn handle_session_end(cx: &Context, session: &Session) {
    let was_available = session.set_unavailable();
    broadcast_unavailable(cx, session, &unavailable(&session.jid), was_available).await;
    hide_from_former_watchers(cx, session).await;
    if (was_available || !session.has_been_available()) && !session.is_invisible() {
        record_last_logout(cx, &session.account, "");
    }
}

/// Sends unavailable presence once to every entity that knows the session to be available.
async fn broadcast_unavailable(cx: &Context, session: &Session, stanza: &Stanza, was_available: bool) {
    let mut watchers = HashSet::new();
    if was_available {
        if !session.is_invisible() {
            watchers = cx.watchers(&session.account);
            session.viewers.take(&watchers);
        }
        send_to_own_sessions(cx, &session.account, stanza);
    }
    cx.broadcast_presence(stanza, watchers.clone()).await;
    let directed = session.take_directed();
    session.add_cost(broadcast_cost(stanza, watchers.len() + directed.len()));
    for to in directed {
        if !watchers.contains(to.bare_str()) {
            cx.send(copy_addressed_to(stanza, &to)).await;
        }
    }
    cx.router().services().presence_ledger().remove_session(cx, session);
}

/// Records the logout time and status, unless the account still has a visible session. To contacts, going invisible
/// counts as logging out.
pub(crate) fn record_last_logout(cx: &Context, account: &Account, status: &str) {
    if account.is_anonymous || is_visible(cx, &account.jid) {
        return;
    }
    let end = status.floor_char_boundary(MAX_STATUS_BYTES);
    cx.storage().accounts().record_logout(account.id, &status[..end]);
}

/// Responds to a probe (§4.3.2). An unauthorized sender gets the same response as for a nonexistent account.
async fn handle_probe(cx: &Context, account: Option<&Arc<Account>>, probe: Stanza) -> Result<(), StanzaError> {
    let (Some(from), Some(to)) = (probe.from, probe.to) else {
        return Ok(());
    };
    match account {
        Some(account) if !may_see(account, &from) => {
            if cx.is_bound(&to) {
                // Only the session's node knows who got directed presence from it.
                let request = copy_addressed_to(&audience::probe(&from), &to);
                cx.send_to_account_nodes(PRESENCE_FEATURE, &account.jid, request).await;
            } else {
                cx.send(unsubscribed(&from, &to)).await;
            }
        }
        Some(account) if !is_visible_to(cx, &account.jid, &from) => {
            let unavailable = Stanza::presence(PresenceType::Unavailable);
            cx.send(unavailable.from(to.to_bare()).to(from.clone())).await;
            // A session's initial presence may have overtaken this response.
            if is_visible_to(cx, &account.jid, &from) {
                show_presence(cx, account, &from).await;
            }
        }
        Some(account) => show_presence(cx, account, &from).await,
        None => cx.send(unsubscribed(&from, &to)).await,
    }
    Ok(())
}

/// Responds to a probe from a sender who may not see the account's presence (§4.6.6). If the session has sent it
/// directed presence, as it would to a room, the response is an available presence with no details.
async fn handle_stranger_probe(cx: &Context, account: &Account, from: &Jid, to: &Jid) {
    let sessions = cx.local_sessions(&account.jid);
    let is_directed = || {
        let mut sessions = sessions.iter();
        sessions.any(|session| session.jid == *to && session.has_directed(from))
    };
    if !is_directed() {
        return cx.send(unsubscribed(from, to)).await;
    }

    let available = Stanza::presence(PresenceType::Available);
    cx.send(available.from(to.clone()).to(from.clone())).await;
    // The session's unavailable presence may have overtaken this response.
    if !is_directed() {
        cx.send(unavailable(to).to(from.clone())).await;
    }
}

/// Builds the response to a probe from a non-subscriber.
fn unsubscribed(from: &Jid, to: &Jid) -> Stanza {
    let unsubscribed = Stanza::presence(PresenceType::Unsubscribed);
    unsubscribed.from(to.to_bare()).to(from.to_bare())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_must_be_integer_in_range() {
        for (xml, expected) in [
            ("", Some(0)),
            ("<priority>5</priority>", Some(5)),
            ("<priority> -128 </priority>", Some(-128)),
            ("<priority>127</priority>", Some(127)),
            ("<priority>128</priority>", None),
            ("<priority>-129</priority>", None),
            ("<priority>1.5</priority>", None),
            ("<priority/>", None),
            ("<priority>high</priority>", None),
            ("<priority>1</priority><priority>2</priority>", None),
            ("<priority xmlns='urn:x'>high</priority>", Some(0)),
        ] {
            let stanza = Stanza::parse(format!("<presence>{xml}</presence>").as_bytes());
            let actual = stanza.ok().and_then(|stanza| priority(&stanza).ok());
            assert_eq!(actual, expected, "{xml}");
        }
    }
}
