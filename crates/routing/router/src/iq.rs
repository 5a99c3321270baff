//! Routing of IQs (RFC 6121 §8.5). An IQ for a client is passed on to it. Features answer IQs for accounts and for the
//! server.

use std::sync::{Arc, atomic::Ordering};

use protocol::{Condition, Element, IqType, Jid, Kind, Stanza, StanzaError};

use crate::{
    Account, Answer, Delivery, FilterResult, Flow, IqSenders, Point, Request, Router, Session, SessionEntry, To, Trust,
    peers::frame::{self, Frame, Target},
    unavailable,
};

/// [Flag](Session::set_flag) of a session whose resource the server has chosen, so that nobody can guess it.
pub const UNGUESSABLE_RESOURCE: &str = "unguessable resource";

/// Routes an IQ. Without a recipient it is for the sender's own account (RFC 6120 §10.3.3).
pub(crate) async fn route(router: &Arc<Router>, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
    let Some(to) = flow.stanza.to.clone() else {
        let own = flow.sender.map(|sender| sender.account.clone());
        return answer(router, flow, &Addressee::Account(own)).await;
    };
    match to.local() {
        None => answer(router, flow, &Addressee::Host).await,
        Some(_) if to.is_bare() => {
            let account = account(router, flow, &to).await?;
            if account.is_none() && !router.run_stages(Point::ToAccount, flow).await? {
                return Ok(());
            }
            if let Some(account) = &account
                && !router.filter_received(flow, account).await?
            {
                return Ok(());
            }
            answer(router, flow, &Addressee::Account(account)).await
        }
        Some(_) => to_client(router, flow, &to).await,
    }
}

/// Recipient of an IQ that the server answers.
enum Addressee {
    Host,
    /// An account; `None` if it does not exist. The sender must not notice that.
    Account(Option<Arc<Account>>),
}

async fn account(router: &Arc<Router>, flow: &Flow<'_>, bare: &Jid) -> Result<Option<Arc<Account>>, StanzaError> {
    match flow.sender {
        Some(sender) if sender.account.jid == *bare => Ok(Some(sender.account.clone())),
        _ => router.accounts.find_recipient(flow, bare).await,
    }
}

/// Passes an IQ on to one client, on this or another node.
async fn to_client(router: &Arc<Router>, flow: &mut Flow<'_>, to: &Jid) -> Result<(), StanzaError> {
    let account = match router.directory().find(to) {
        Some(session) => Some(session.account.clone()),
        // A guest on another node has no account here, so there are no receiving filters to run.
        None if is_on_other_node(router, flow, to) => account(router, flow, &to.to_bare()).await?,
        None => {
            let proceeds = router.run_stages(Point::ToAccount, flow).await?;
            return if proceeds { no_recipient(flow) } else { Ok(()) };
        }
    };
    if let Some(account) = &account
        && !router.filter_received(flow, account).await?
    {
        return Ok(());
    }
    if !router.run_stages(Point::ClientIq, flow).await? {
        return Ok(());
    }
    let is_stranger = is_request_of_stranger(router, flow, account.as_deref(), to);
    if is_stranger && router.trust_policy.settings().iq_senders == IqSenders::Contacts {
        return no_recipient(flow);
    }
    // While a session moves between nodes, neither table may have it for a moment. So in a cluster the search is
    // repeated once.
    if forward(router, flow, to, is_stranger)?
        || !router.cluster_state().is_standalone() && forward(router, flow, to, is_stranger)?
    {
        return Ok(());
    }
    no_recipient(flow)
}

/// Whether the IQ is a request from somebody who may not ask every client of the account. Such a request reaches a
/// client only if the sender [cannot have guessed](Session::is_known_to_sender) its full JID.
///
/// Otherwise anybody could find out whether somebody is online, by guessing resources (RFC 6121 §8.5.3.1, §11). Local
/// rooms pass requests on only between their occupants.
fn is_request_of_stranger(router: &Router, flow: &Flow<'_>, account: Option<&Account>, to: &Jid) -> bool {
    let (Kind::Iq(IqType::Get | IqType::Set), Some(from)) = (flow.stanza.kind, &flow.stanza.from) else {
        return false;
    };
    let trust = account.map_or_else(
        || router.trust_policy.trust_of_server(from),
        |account| router.trust_policy.trust(account, from),
    );
    if !trust.is_stranger() || router.trust_policy.is_relay(from) {
        return false;
    }
    let settings = router.trust_policy.settings();
    let mut open = settings.iq_recipients.iter().map(Jid::as_str);
    if open.any(|open| open == to.bare_str() || open == to.domain()) {
        return false;
    }
    match settings.iq_senders {
        IqSenders::Contacts => true,
        IqSenders::Usual => is_unusual_sender(trust, from, to),
        IqSenders::Everybody => false,
    }
}

/// Whether a sender is neither trusted, nor a contact, nor a user of the recipient's host.
pub fn is_unusual_sender(trust: Trust, from: &Jid, to: &Jid) -> bool {
    trust == Trust::RemoteStranger || trust == Trust::LocalStranger && from.domain() != to.domain()
}

impl Session {
    /// Whether the sender of a request cannot have guessed the full JID. A client that has sent a message or directed
    /// presence has shown it, and so has a non-anonymous room.
    pub(crate) fn is_known_to_sender(&self, request: &Stanza) -> bool {
        self.has_flag(UNGUESSABLE_RESOURCE)
            || self.has_written_to_sender(request)
            || request.from.as_ref().is_some_and(|from| self.is_shown_to(from))
    }
}

/// Whether the client is on another node.
fn is_on_other_node(router: &Router, flow: &Flow<'_>, to: &Jid) -> bool {
    let entries = router.session_table.reachable_sessions(flow, to.bare_str());
    entries.iter().any(|entry| entry.jid == *to)
}

/// Sends the stanza to the client, or to the node where the client is. Returns false, and leaves the stanza in the flow,
/// if there is no such client, or if it must not get requests of this stranger.
fn forward(router: &Arc<Router>, flow: &mut Flow<'_>, to: &Jid, is_stranger: bool) -> Result<bool, StanzaError> {
    let _guard = router.cluster_state().routing_guard(to.bare_str());
    if let Some(session) = router.directory().find(to) {
        if is_stranger && !session.is_known_to_sender(&flow.stanza) {
            return Ok(false);
        }
        match router.admission.admit(&session, &flow.stanza) {
            FilterResult::Continue => {}
            FilterResult::Drop => return Ok(true),
            FilterResult::Refuse(error) => return Err(error),
        }
        let delivery = Delivery::new(flow.take_stanza());
        match router.queue_watched(&session, delivery, |delivery| session.inbox.push(delivery)) {
            Ok(()) => return Ok(true),
            // The session may just have moved to another node.
            Err(refused) => flow.stanza = *refused.into_delivery().stanza,
        }
    }
    let entries = router.session_table.reachable_sessions(flow, to.bare_str());
    let entry = entries.into_iter().find(|entry| entry.jid == *to);
    Ok(entry.is_some_and(|entry| match is_stranger {
        true => send_stranger_request(router, flow, &entry),
        false => router
            .forwarder
            .send_to_node(flow, None, None, entry.node, std::slice::from_ref(&entry), &[]),
    }))
}

/// Sends the request to the client's node, which decides whether the client gets it. Only that node knows to whom the
/// client has written.
fn send_stranger_request(router: &Router, flow: &Flow<'_>, entry: &SessionEntry) -> bool {
    let stanza = frame::bytes(&flow.stanza);
    let to = Target {
        jid: entry.jid.as_str(),
        generation: entry.generation,
    };
    let frame = Frame::StrangerRequest {
        to,
        hops: flow.hops,
        stanza: &stanza,
    };
    router.forwarder.send_frame(flow, entry.node, &frame)
}

/// Result for a recipient that does not exist. The error is the same for a missing client, a missing account and an
/// unsupported request, so that it reveals nothing.
fn no_recipient(flow: &Flow<'_>) -> Result<(), StanzaError> {
    match flow.stanza.kind {
        Kind::Iq(IqType::Get | IqType::Set) => Err(StanzaError::new(Condition::ServiceUnavailable)),
        _ => Ok(()),
    }
}

/// Passes the IQ to the feature that answers it.
async fn answer(router: &Arc<Router>, flow: &mut Flow<'_>, to: &Addressee) -> Result<(), StanzaError> {
    if !matches!(flow.stanza.kind, Kind::Iq(IqType::Get | IqType::Set)) {
        // RFC 6120 §8.2.3: a result without a request is dropped.
        return Ok(());
    }
    let Some(child) = flow.stanza.children.first() else {
        return Err(Condition::BadRequest.into());
    };
    let account = match to {
        Addressee::Host => None,
        Addressee::Account(account) => account.clone(),
    };
    let is_own = match (&account, flow.sender) {
        // The ids cannot be compared, because all guests have the same id.
        (Some(account), Some(sender)) => account.jid == sender.account.jid,
        _ => false,
    };
    let candidates: &[To] = match (to, is_own) {
        (Addressee::Host, _) => &[To::Host],
        (Addressee::Account(_), true) => &[To::OwnAccount, To::AnyAccount],
        (Addressee::Account(_), false) => &[To::AnyAccount],
    };
    let found = candidates.iter().find_map(|to| {
        let feature = router.features().answering(*to, child.name(), child.ns())?;
        Some((*to, feature))
    });
    let Some((to, feature)) = found else {
        let is_account = matches!(to, Addressee::Account(_));
        return Err(unsupported(router, flow, child.name(), child.ns(), is_account));
    };
    let request = Request {
        cx: router.context_for(flow.initiator().cloned()),
        sender: flow.sender.cloned(),
        to,
        account,
        payload: child.to_element(),
        stanza: flow.stanza.clone(),
        effects: Arc::default(),
        locks: Arc::default(),
        is_answered: Arc::default(),
    };
    let (effects, locks) = (request.effects.clone(), request.locks.clone());
    let payload = feature.answer(&request).await?;
    if request.is_answered.load(Ordering::Acquire) {
        return Ok(());
    }
    let answer = flow.stanza.result(payload.as_ref());
    match flow.sender {
        Some(session) => router.forwarder.send_to_session(session, answer),
        None => flow.send(answer),
    }
    flow.effects.append(&mut effects.lock());
    flow.locks.append(&mut locks.lock());
    Ok(())
}

impl Router {
    /// Changes an account's data as its own client would, for an administrator. The payload goes to the same feature.
    /// All resulting stanzas are routed before this returns.
    ///
    /// # Errors
    /// The error that the client would get.
    pub async fn request_as_owner(self: &Arc<Self>, account: &Arc<Account>, payload: Element) -> Answer {
        let profile = account.profile(self.storage()).await;
        profile.map_err(|error| unavailable("looking up an account", &error))?;
        let Some(feature) = self.features().answering(To::OwnAccount, &payload.name, &payload.ns) else {
            return Err(Condition::ServiceUnavailable.into());
        };
        let stanza = Stanza::iq(IqType::Set)
            .from(account.jid.clone())
            .to(account.jid.clone());
        let request = Request {
            cx: self.context(),
            sender: None,
            to: To::OwnAccount,
            account: Some(account.clone()),
            stanza: stanza.id("operator").child(&payload),
            payload,
            effects: Arc::default(),
            locks: Arc::default(),
            is_answered: Arc::default(),
        };
        let effects = request.effects.clone();
        let answer = feature.answer(&request).await;
        let effects = std::mem::take(&mut *effects.lock());
        for stanza in effects {
            self.route(stanza).await;
        }
        self.abuse_control.review_held(self, account).await;
        answer
    }
}

/// Error for a payload that no feature answers for this sender. If it is one that accounts answer to their own clients,
/// `set` is forbidden, and `get` looks unsupported.
fn unsupported(router: &Router, flow: &Flow<'_>, name: &str, ns: &str, of_account: bool) -> StanzaError {
    let is_private = of_account && router.features().answering(To::OwnAccount, name, ns).is_some();
    let condition = match flow.stanza.kind {
        Kind::Iq(IqType::Set) if is_private => Condition::Forbidden,
        _ => Condition::ServiceUnavailable,
    };
    StanzaError::new(condition)
}
