//! Stanzas that a program sends in the name of an account: by the REST API, or as a privileged component.
//!
//! They take the way of a client's stanzas, so they get all that those get: filters, rules, archives, carbons and push.
//! Their session lasts for one stanza. It has the bare JID, and is in no directory.

use std::{
    collections::VecDeque,
    future::poll_fn,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use protocol::{Condition, ErrorType, Kind, Stanza, StanzaError};
use tokio::time::timeout;

use crate::{
    Account, ClientInfo, InboxEvent, Router, Session, in_doubt,
    pending_requests::{PendingRequest, message_key, new_id},
};

/// The [mechanism](ClientInfo::mechanism) of such a session.
pub(crate) const NO_LOGIN: &str = "none";

/// A message or a request that is on its way.
pub struct Sent {
    session: Arc<Session>,
    pending: PendingRequest,
    /// The id with which it is answered, if it is a request.
    request_id: Option<String>,
}

impl Router {
    /// Sends a message or an IQ request from the bare JID of an account. Later stanzas cannot overtake it.
    ///
    /// # Errors
    /// If this node cannot send anything now. The stanza was not sent.
    pub async fn send_as(self: &Arc<Self>, account: &Arc<Account>, mut stanza: Stanza) -> Result<Sent, StanzaError> {
        let busy = |text| StanzaError::with_text(Condition::InternalServerError, text).of_type(ErrorType::Wait);
        if !self.is_active() {
            return Err(busy("this server is cut off from its cluster; try another one"));
        }
        let _work = self.cluster_state().begin_work();
        stanza.from = Some(account.jid.clone());
        stanza.to.get_or_insert_with(|| account.jid.clone());
        let request_id = matches!(stanza.kind, Kind::Iq(_)).then(|| new_id(self.cluster_state().me()));
        if let Some(id) = &request_id {
            stanza.id = Some(id.into());
        }
        let key = request_id.clone();
        let key = key.unwrap_or_else(|| message_key(&account.jid, stanza.id.as_deref().unwrap_or_default()));
        let pending = self.own_requests.pending.add(key, &stanza);
        let pending = pending.map_err(|_| busy("too many requests wait for an answer"))?;
        let session = self.session_for(account);
        let number = session.pending_acks.number(1);
        Box::pin(self.clone().handle(session.clone(), stanza, Some(number))).await;
        Ok(Sent {
            session,
            pending,
            request_id,
        })
    }

    fn session_for(&self, account: &Arc<Account>) -> Arc<Session> {
        let client = ClientInfo {
            address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            is_encrypted: true,
            tls: None,
            page_origin: None,
            mechanism: NO_LOGIN,
            id: Box::default(),
            software: None,
            device: None,
            bound_at: self.storage().now(),
            credentials_version: 0,
            revocations_version: 0,
            is_bind2: false,
        };
        self.session_table.new_session(account.jid.clone(), account, client)
    }
}

impl Sent {
    /// Waits until a message is where a client would get its acknowledgement (XEP-0198), or until a request is answered.
    /// Returns the answer, which may be an error. A message has none unless this server refuses it.
    ///
    /// # Errors
    /// [`in_doubt`] after `limit`.
    pub async fn answer(mut self, limit: Duration) -> Result<Option<Stanza>, StanzaError> {
        let (session, request_id) = (&self.session, self.request_id.as_deref());
        let answer = async {
            tokio::select! {
                biased;
                Ok(answer) = &mut self.pending.answer => Some(answer),
                Some(answer) = answer_in_inbox(session, request_id) => Some(answer),
                () = session.pending_acks.all_settled(), if request_id.is_none() => None,
            }
        };
        let answer = timeout(limit, answer).await.map_err(|_| StanzaError {
            text: Some("there was no confirmation in time; the stanza may still arrive".into()),
            ..in_doubt()
        })?;
        // A room sends its error just before it lets the message count as handled.
        Ok(answer.or_else(|| self.pending.answer.try_recv().ok()))
    }
}

/// Waits for an error, or for the result of a request.
async fn answer_in_inbox(session: &Session, request_id: Option<&str>) -> Option<Stanza> {
    let mut taken = VecDeque::new();
    while let InboxEvent::Stanzas = poll_fn(|cx| session.inbox.poll(cx, &mut taken)).await {
        let is_answer =
            |stanza: &Stanza| stanza.kind.is_error() || request_id.is_some_and(|id| stanza.id.as_deref() == Some(id));
        if let Some(answer) = taken.drain(..).map(|delivery| *delivery.stanza).find(is_answer) {
            return Some(answer);
        }
    }
    None
}
