//! Privileged Entity (XEP-0356): lets a component authorized by an administrator act on behalf of a host's accounts.

use std::{sync::Arc, time::Duration};

use protocol::{Child, Condition, Element, IqType, Jid, Kind, MessageType, Stanza, StanzaError, ns, xep::forward};
use router::{Account, Router, SentStanza};
use storage::{Credentials, NewAccount};

use crate::{Privileges, Server};

/// Timeout for an IQ sent on behalf of an account. The recipient may be on a remote server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A component request that requires a privilege.
pub(crate) enum PrivilegedRequest {
    /// Reads or modifies the recipient's roster (§4.3).
    Roster(IqType),
    /// Sends the wrapped message on behalf of an account (§5.2). `None` if the message is malformed.
    Message(Option<Stanza>),
    /// Sends the wrapped IQ on behalf of the recipient (§6.3). `None` if the IQ is malformed.
    Iq(Option<Stanza>),
    /// Requests an upload slot for the component itself.
    Upload,
}

impl PrivilegedRequest {
    /// Parses a privileged request. Returns `None` for a stanza that should be routed normally.
    pub(crate) fn parse(server: &Server, domain: &str, stanza: &Stanza) -> Option<Self> {
        let hosts = server.router.hosts();
        let to = stanza.to.as_ref()?;
        let is_local = to.is_bare() && hosts.contains(to.domain());
        let kind = match stanza.kind {
            Kind::Message(kind) if kind != MessageType::Error && is_local && to.local().is_none() => {
                let wrapper = stanza.find("privilege", ns::PRIVILEGE)?.to_element();
                return Some(Self::Message(forward::unwrap(&wrapper).map(|(message, _)| message)));
            }
            Kind::Iq(kind) if kind.is_request() => kind,
            _ => return None,
        };
        let payload = stanza.children.first()?;
        let may_upload = || {
            server
                .settings
                .load()
                .privileges_for(domain)
                .is_some_and(|privileges| privileges.can_upload)
        };
        match (payload.name(), payload.ns()) {
            ("query", ns::ROSTER) if is_local && to.local().is_some() => Some(Self::Roster(kind)),
            ("privileged_iq", ns::PRIVILEGE) if is_local => {
                let request = payload.to_element().elements().find_map(Stanza::from_element);
                Some(Self::Iq(request.and_then(Result::ok)))
            }
            ("request", ns::HTTP_UPLOAD) if server.router.services().is_local(to.domain()) && may_upload() => {
                Some(Self::Upload)
            }
            _ => None,
        }
    }

    /// Returns the key of the queue in which this request is processed. Stanzas with the same key are processed in
    /// order.
    ///
    /// The key is normally the sender. The exception is a message that a gateway sends on behalf of a user who wrote it
    /// on the bridged network. It is queued under its recipient, which keeps it in order with that contact's replies.
    pub(crate) fn queue_key<'a>(&'a self, stanza: &'a Stanza) -> Option<&'a Jid> {
        match self {
            Self::Message(Some(message)) => message.to.as_ref().or(stanza.from.as_ref()),
            _ => stanza.from.as_ref(),
        }
    }
}

impl Server {
    /// Builds the messages that advertise a component's privileges, one from each covered host.
    pub(crate) fn announcements(&self, privileges: &Privileges) -> Vec<Stanza> {
        let hosts = self.router.hosts();
        let message = |host: &String| {
            let message = Stanza::message(MessageType::Normal).from(host.parse().ok()?);
            Some(
                message
                    .to(privileges.domain.parse().ok()?)
                    .child(&privileges.to_element()),
            )
        };
        let all_hosts = hosts.list();
        all_hosts
            .iter()
            .filter(|host| privileges.covers(hosts, host))
            .filter_map(message)
            .collect()
    }

    /// Executes a privileged request. The response is awaited in a separate task so that it does not delay later
    /// stanzas.
    pub(crate) async fn handle_privileged(self: Arc<Self>, stanza: Stanza, privileged: PrivilegedRequest) {
        let wrapped_id = match &privileged {
            PrivilegedRequest::Iq(request) => request.as_ref().map(|request| request.id.clone()),
            _ => None,
        };
        let sent = self.send_for_account(&stanza, privileged).await;
        let router = self.router.clone();
        tokio::spawn(async move {
            let response = match sent {
                Ok(Some(sent)) => sent.response(RESPONSE_TIMEOUT).await,
                other => other.map(|_| None),
            };
            let reply = match (response, wrapped_id) {
                (Err(error), _) => stanza.bounce(&error),
                (Ok(Some(response)), Some(id)) => wrap_response(&stanza, &Stanza { id, ..response }),
                (Ok(response), _) => match response.as_ref().and_then(StanzaError::from_stanza) {
                    Some(error) => stanza.bounce(&error),
                    None if matches!(stanza.kind, Kind::Message(_)) => None,
                    None => Some(Stanza {
                        children: response.map_or_default(|response| response.children),
                        ..stanza.result(None)
                    }),
                },
            };
            if let Some(reply) = reply {
                router.route(reply).await;
            }
        });
    }

    /// Checks the required privilege and sends the stanza on the account's behalf. Returns `None` if the request has
    /// already completed.
    async fn send_for_account(
        &self,
        stanza: &Stanza,
        privileged: PrivilegedRequest,
    ) -> Result<Option<SentStanza>, StanzaError> {
        let (from, to) = stanza
            .from
            .as_ref()
            .zip(stanza.to.as_ref())
            .ok_or(Condition::BadRequest)?;
        let router = &self.router;
        let settings = self.settings.load_full();
        let host = router.message_events().owning_host(to);
        let privileges = settings.privileges_for(from.domain());
        let privileges = privileges.filter(|privileges| privileges.covers(router.hosts(), host));
        let privileges = privileges.ok_or_else(|| forbidden("this component has no privileges for this host"))?;

        let (account, inner) = match privileged {
            PrivilegedRequest::Roster(kind) if privileges.roster.is_some_and(|access| access.allows(kind)) => {
                let account = router.access().delegated_account(to).await?;
                if kind == IqType::Set {
                    return change_roster(router, &account, stanza).await.map(|()| None);
                }
                (account, stanza.clone())
            }
            PrivilegedRequest::Message(Some(message)) if privileges.can_send_messages => {
                let is_message = matches!(message.kind, Kind::Message(_));
                let sender = message
                    .from
                    .as_ref()
                    .filter(|jid| is_message && jid.is_bare() && jid.domain() == host);
                let sender = sender.ok_or_else(|| forbidden("the message must be from a bare JID on this host"))?;
                (router.access().delegated_account(sender).await?, message)
            }
            PrivilegedRequest::Iq(Some(request)) => {
                check_request(privileges, stanza, &request)?;
                (router.access().delegated_account(to).await?, request)
            }
            PrivilegedRequest::Upload => (self.upload_account(from.domain(), host).await?, stanza.clone()),
            PrivilegedRequest::Message(None) | PrivilegedRequest::Iq(None) => {
                return Err(StanzaError::with_text(
                    Condition::BadRequest,
                    "the wrapped stanza is missing or invalid",
                ));
            }
            PrivilegedRequest::Roster(_) | PrivilegedRequest::Message(_) => {
                return Err(forbidden("this component lacks the required privilege"));
            }
        };
        router.send_as(&account, inner).await.map(Some)
    }

    /// Returns the passwordless account that owns a component's uploads, creating it if necessary. Its username is the
    /// component's domain.
    async fn upload_account(&self, domain: &str, host: &str) -> Result<Arc<Account>, StanzaError> {
        let router = &self.router;
        let accounts = self.router.storage().accounts();
        let jid = Jid::from_parts(Some(domain), host, None).map_err(|_| Condition::JidMalformed)?;
        let (name, host) = jid
            .local()
            .zip(router.hosts().id(host))
            .ok_or(Condition::ItemNotFound)?;
        let unavailable = |error| router::database_stanza_error("looking up a component's account", &error);
        match accounts.find(host, name).await.map_err(unavailable)? {
            None => {
                let no_password = Credentials::default();
                accounts
                    .add(&NewAccount::new(host, name, &no_password))
                    .await
                    .map_err(unavailable)?;
            }
            Some(found) if found.has_keys || found.link.backend.is_some() => {
                let text = format!("cannot store this component's files under {jid}: that account belongs to a user");
                return Err(StanzaError::with_text(Condition::Conflict, text));
            }
            Some(_) => {}
        }
        router.access().delegated_account(&jid).await
    }
}

/// Applies roster changes with administrator rights, which allows the component to set subscription states.
async fn change_roster(router: &Arc<Router>, account: &Arc<Account>, request: &Stanza) -> Result<(), StanzaError> {
    let query = request.children.first().map(Child::to_element);
    for item in query.iter().flat_map(Element::elements) {
        let query = Element::new("query", ns::ROSTER).child(item.clone());
        router.request_as_owner(account, query).await?;
    }
    Ok(())
}

/// Validates a wrapped IQ and checks the privilege for its namespace (§6.3).
fn check_request(privileges: &Privileges, outer: &Stanza, inner: &Stanza) -> Result<(), StanzaError> {
    let (Kind::Iq(kind), [payload]) = (inner.kind, inner.children.as_slice()) else {
        return Err(StanzaError::with_text(
            Condition::BadRequest,
            "the wrapped request is invalid",
        ));
    };
    if inner.kind != outer.kind || inner.from.is_some() && inner.from != outer.to {
        return Err(forbidden(
            "the wrapped request must have the same type as the outer IQ and be from the addressed account",
        ));
    }
    match privileges.iq_access.get(payload.ns()) {
        Some(access) if access.allows(kind) => Ok(()),
        _ => Err(forbidden("this component lacks the privilege for this namespace")),
    }
}

/// Wraps a response in the reply to a privileged IQ. The reply is an error if the wrapped response is.
fn wrap_response(request: &Stanza, response: &Stanza) -> Option<Stanza> {
    let mut reply = match StanzaError::from_stanza(response) {
        Some(error) => request.bounce(&error)?,
        None => request.result(None),
    };
    let wrapped = forward::wrap(&Element::new("privilege", ns::PRIVILEGE), None, response);
    reply.children.insert(0, wrapped);
    Some(reply)
}

fn forbidden(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::Forbidden, text)
}
