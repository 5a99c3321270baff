//! Routing of IQs (RFC 6121 §8.5). An IQ for a client is passed on to it. Features answer IQs for accounts and for the
//! server.

use std::sync::{Arc, atomic::Ordering};

use protocol::{Condition, Element, IqType, Jid, Kind, Stanza, StanzaError};

use crate::{
    Account, Answer, Delivery, Flow, Request, Router, SessionEntry, To, deliver,
    peers::frame::{self, Frame, Target},
};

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
            if let Some(account) = &account
                && !deliver::filter_received(router, flow, account).await?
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
        _ => router
            .accounts()
            .find(bare)
            .await
            .map_err(|error| router.unavailable("looking up an account", &error)),
    }
}

/// Passes an IQ on to one client, on this or another node.
async fn to_client(router: &Arc<Router>, flow: &mut Flow<'_>, to: &Jid) -> Result<(), StanzaError> {
    let account = match router.directory().find(to) {
        Some(session) => Some(session.account.clone()),
        // A guest on another node has no account here, so there are no receiving filters to run.
        None if is_on_other_node(router, flow, to) => account(router, flow, &to.to_bare()).await?,
        None => return no_recipient(flow),
    };
    if let Some(account) = &account
        && !deliver::filter_received(router, flow, account).await?
    {
        return Ok(());
    }
    let is_stranger = is_request_of_stranger(router, flow, account.as_deref(), to);
    // While a session moves between nodes, neither table may have it for a moment. So in a cluster the search is
    // repeated once.
    if forward(router, flow, to, is_stranger)
        || !router.cluster_state().is_standalone() && forward(router, flow, to, is_stranger)
    {
        return Ok(());
    }
    no_recipient(flow)
}

/// Whether the IQ is a request from somebody who does not see the account's presence. It reaches a client only if the
/// client has written to the sender in this session.
///
/// Otherwise anybody could find out whether somebody is online, by guessing resources (RFC 6121 §8.5.3.1, §11). A client
/// that has sent a message or directed presence has shown its full JID itself. So calls and file transfers work in rooms,
/// and between people who only exchange messages. This server and its services may ask every client.
fn is_request_of_stranger(router: &Router, flow: &Flow<'_>, account: Option<&Account>, to: &Jid) -> bool {
    let (Kind::Iq(IqType::Get | IqType::Set), Some(from)) = (flow.stanza.kind, &flow.stanza.from) else {
        return false;
    };
    let is_user = from.local().is_some() && router.hosts().contains(from.domain());
    let is_service = !is_user && router.services().is_local(from.domain());
    let is_own = from.bare_str() == to.bare_str();
    !is_service && !is_own && !account.is_some_and(|account| account.may_be_seen_by(from.bare_str()))
}

/// Whether the client is on another node.
fn is_on_other_node(router: &Router, flow: &Flow<'_>, to: &Jid) -> bool {
    let entries = deliver::remote_sessions(router, flow, to.bare_str());
    entries.iter().any(|entry| entry.jid == *to)
}

/// Sends the stanza to the client, or to the node where the client is. Returns false, and leaves the stanza in the flow,
/// if there is no such client, or if it must not get requests of this stranger.
fn forward(router: &Router, flow: &mut Flow<'_>, to: &Jid, is_stranger: bool) -> bool {
    let _guard = router.cluster_state().routing_guard(to.bare_str());
    if let Some(session) = router.directory().find(to) {
        if is_stranger && !session.has_written_to_sender(&flow.stanza) {
            return false;
        }
        match session.inbox.push(Delivery::new(flow.take_stanza())) {
            Ok(()) => return true,
            // The session may just have moved to another node.
            Err(refused) => flow.stanza = *refused.into_delivery().stanza,
        }
    }
    let entries = deliver::remote_sessions(router, flow, to.bare_str());
    let entry = entries.into_iter().find(|entry| entry.jid == *to);
    entry.is_some_and(|entry| match is_stranger {
        true => send_stranger_request(router, flow, &entry),
        false => deliver::send_to_node(router, flow, None, None, entry.node, std::slice::from_ref(&entry), &[]),
    })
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
    deliver::send_frame(router, flow, entry.node, &frame)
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
        Some(session) => deliver::send_to_session(router, session, answer),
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
        profile.map_err(|error| self.unavailable("looking up an account", &error))?;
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
