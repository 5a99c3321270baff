//! Sends stanzas on behalf of an account, for the REST API and privileged components.
//!
//! These stanzas follow the same path as a client's, including filters, rules, archives, carbons and push. Each uses a
//! temporary session that has the account's bare JID and is not listed in the session directory.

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
    Account, ClientInfo, InboxEvent, Router, Session, delivery_unknown_error,
    pending_requests::{PendingRequest, message_key, new_id},
};

/// The [mechanism](ClientInfo::mechanism) reported by these temporary sessions.
pub(crate) const NO_LOGIN_MECHANISM: &str = "none";

/// A handle for awaiting the outcome of a message or request that was sent on behalf of an account.
pub struct SentStanza {
    session: Arc<Session>,
    pending: PendingRequest,
    /// The ID that the response will carry, or `None` for a message.
    request_id: Option<String>,
}

impl Router {
    /// Sends a message or IQ request from an account's bare JID. Later stanzas cannot overtake it.
    ///
    /// # Errors
    /// Fails without sending the stanza if this node is cut off from its cluster or has too many pending requests.
    pub async fn send_as(
        self: &Arc<Self>,
        account: &Arc<Account>,
        mut stanza: Stanza,
    ) -> Result<SentStanza, StanzaError> {
        let busy = |text| StanzaError::with_text(Condition::InternalServerError, text).with_type(ErrorType::Wait);
        if !self.is_active() {
            return Err(busy("this node is fenced; try another node"));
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
        let pending = self.request_tracker.pending.add(key, &stanza);
        let pending = pending.map_err(|_| busy("too many pending requests"))?;

        let session = self.temporary_session(account);
        // Treat the stanza as the first on a stream with acks, so that the caller can wait until it is committed.
        let seq = session.pending_acks.tag_number(1);
        Box::pin(
            self.clone()
                .handle_client_stanza(session.clone(), stanza, Some(seq), None),
        )
        .await;
        Ok(SentStanza {
            session,
            pending,
            request_id,
        })
    }

    fn temporary_session(&self, account: &Arc<Account>) -> Arc<Session> {
        let client = ClientInfo {
            address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            is_encrypted: true,
            tls: None,
            page_origin: None,
            mechanism: NO_LOGIN_MECHANISM,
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

impl SentStanza {
    /// Waits for the response to a request, or until a message reaches the point at which a client would get an ack
    /// (XEP-0198).
    ///
    /// Returns the response, which may be an error stanza. A message only has one if this server rejects it.
    ///
    /// # Errors
    /// Returns an [`delivery_unknown_error`] error once `limit` has elapsed, since the stanza may still be delivered.
    pub async fn response(mut self, limit: Duration) -> Result<Option<Stanza>, StanzaError> {
        let session = &self.session;
        let request_id = self.request_id.as_deref();
        let response = async {
            tokio::select! {
                biased;
                Ok(response) = &mut self.pending.response => Some(response),
                Some(response) = wait_for_response(session, request_id) => Some(response),
                () = session.pending_acks.all_settled(), if request_id.is_none() => None,
            }
        };
        let response = timeout(limit, response).await.map_err(|_| StanzaError {
            text: Some("timed out waiting for confirmation; the stanza may still be delivered".into()),
            ..delivery_unknown_error()
        })?;
        // Check once more, because a room sends its error just before it marks the message as handled.
        Ok(response.or_else(|| self.pending.response.try_recv().ok()))
    }
}

/// Waits for an error stanza or the request's result to arrive in the session's inbox.
async fn wait_for_response(session: &Session, request_id: Option<&str>) -> Option<Stanza> {
    let mut batch = VecDeque::new();
    while let InboxEvent::Stanzas = poll_fn(|cx| session.inbox.poll(cx, &mut batch)).await {
        let is_response =
            |stanza: &Stanza| stanza.kind.is_error() || request_id.is_some_and(|id| stanza.id.as_deref() == Some(id));
        if let Some(response) = batch.drain(..).map(|delivery| *delivery.stanza).find(is_response) {
            return Some(response);
        }
    }
    None
}
