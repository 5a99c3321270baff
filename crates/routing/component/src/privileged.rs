//! XEP-0356: Privileged Entity. A component that an administrator has named acts for the accounts of a host.

use std::{sync::Arc, time::Duration};

use protocol::{Child, Condition, Element, IqType, Jid, Kind, MessageType, Stanza, StanzaError, ns, xep::forward};
use router::{Account, Router, Sent};
use storage::{Credentials, NewAccount};

use crate::{Privileges, Server};

/// Timeout for the answer to a request that is sent for an account. Its recipient may be at another server.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A stanza of a component that needs a privilege.
pub(crate) enum Privileged {
    /// §4.3: reads or changes the roster of its recipient.
    Roster(IqType),
    /// §5.2: has a message of an account in it. `None` if that is malformed.
    Message(Option<Stanza>),
    /// §6.3: has a request of its recipient in it.
    Request(Option<Stanza>),
    /// Asks for an upload slot of the component's own.
    Upload,
}

impl Privileged {
    /// Decodes a stanza. `None` for one that is routed as usual.
    pub(crate) fn of(server: &Server, domain: &str, stanza: &Stanza) -> Option<Self> {
        let (hosts, to) = (server.router.hosts(), stanza.to.as_ref()?);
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
                .privileges_of(domain)
                .is_some_and(|it| it.uploads)
        };
        match (payload.name(), payload.ns()) {
            ("query", ns::ROSTER) if is_local && to.local().is_some() => Some(Self::Roster(kind)),
            ("privileged_iq", ns::PRIVILEGE) if is_local => {
                let request = payload.to_element().elements().find_map(Stanza::from_element);
                Some(Self::Request(request.and_then(Result::ok)))
            }
            ("request", ns::HTTP_UPLOAD) if server.router.services().is_local(to.domain()) && may_upload() => {
                Some(Self::Upload)
            }
            _ => None,
        }
    }

    /// The address behind whose earlier stanzas it waits. A message that a user has written in the other network keeps
    /// its place among those of the contact there.
    pub(crate) fn sender<'a>(&'a self, stanza: &'a Stanza) -> Option<&'a Jid> {
        match self {
            Self::Message(Some(message)) => message.to.as_ref().or(stanza.from.as_ref()),
            _ => stanza.from.as_ref(),
        }
    }
}

impl Server {
    /// The messages that tell a component of its privileges, one from each host.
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
        let all = hosts.list();
        all.iter()
            .filter(|host| privileges.cover(hosts, host))
            .filter_map(message)
            .collect()
    }

    /// Does what a privileged stanza asks for. The next one need not wait for the answer.
    pub(crate) async fn act(self: Arc<Self>, stanza: Stanza, privileged: Privileged) {
        let wrapped_id = match &privileged {
            Privileged::Request(request) => request.as_ref().map(|request| request.id.clone()),
            _ => None,
        };
        let (sent, router) = (self.send_for_account(&stanza, privileged).await, self.router.clone());
        tokio::spawn(async move {
            let answer = match sent {
                Ok(Some(sent)) => sent.answer(ANSWER_TIMEOUT).await,
                other => other.map(|_| None),
            };
            let reply = match (answer, wrapped_id) {
                (Err(error), _) => stanza.bounce(&error),
                (Ok(Some(answer)), Some(id)) => wrap(&stanza, &Stanza { id, ..answer }),
                (Ok(answer), _) => match answer.as_ref().and_then(StanzaError::of) {
                    Some(error) => stanza.bounce(&error),
                    None if matches!(stanza.kind, Kind::Message(_)) => None,
                    None => Some(Stanza {
                        children: answer.map(|answer| answer.children).unwrap_or_default(),
                        ..stanza.result(None)
                    }),
                },
            };
            if let Some(reply) = reply {
                router.route(reply).await;
            }
        });
    }

    /// Checks the privilege, and sends the stanza. `None` if everything is done.
    async fn send_for_account(&self, stanza: &Stanza, privileged: Privileged) -> Result<Option<Sent>, StanzaError> {
        let (from, to) = stanza
            .from
            .as_ref()
            .zip(stanza.to.as_ref())
            .ok_or(Condition::BadRequest)?;
        let (router, settings) = (&self.router, self.settings.load_full());
        let (host, privileges) = (
            router.message_events().host_of(to),
            settings.privileges_of(from.domain()),
        );
        let privileges = privileges.filter(|it| it.cover(router.hosts(), host));
        let privileges = privileges.ok_or_else(|| forbidden("this component has no privileges for this host"))?;
        let (account, inner) = match privileged {
            Privileged::Roster(kind) if privileges.roster.is_some_and(|access| access.allows(kind)) => {
                let account = router.access().account_to_act_for(to).await?;
                if kind == IqType::Set {
                    return change_roster(router, &account, stanza).await.map(|()| None);
                }
                (account, stanza.clone())
            }
            Privileged::Message(Some(message)) if privileges.sends_messages => {
                let is_message = matches!(message.kind, Kind::Message(_));
                let sender = message
                    .from
                    .as_ref()
                    .filter(|it| is_message && it.is_bare() && it.domain() == host);
                let sender = sender.ok_or_else(|| forbidden("the message must be from a bare JID of this host"))?;
                (router.access().account_to_act_for(sender).await?, message)
            }
            Privileged::Request(Some(request)) => {
                check_request(privileges, stanza, &request)?;
                (router.access().account_to_act_for(to).await?, request)
            }
            Privileged::Upload => (self.own_account(from.domain(), host).await?, stanza.clone()),
            Privileged::Message(None) | Privileged::Request(None) => {
                return Err(StanzaError::with_text(
                    Condition::BadRequest,
                    "there is no valid stanza inside",
                ));
            }
            Privileged::Roster(_) | Privileged::Message(_) => {
                return Err(forbidden("this component lacks the privilege"));
            }
        };
        router.send_as(&account, inner).await.map(Some)
    }

    /// The account that a component's own files belong to. It has the component's domain as its name, and no password.
    async fn own_account(&self, domain: &str, host: &str) -> Result<Arc<Account>, StanzaError> {
        let (router, accounts) = (&self.router, self.router.storage().accounts());
        let jid = Jid::from_parts(Some(domain), host, None).map_err(|_| Condition::JidMalformed)?;
        let (name, host) = jid
            .local()
            .zip(router.hosts().id(host))
            .ok_or(Condition::ItemNotFound)?;
        let unavailable = |error| router::unavailable("looking up the account of a component", &error);
        match accounts.find(host, name).await.map_err(unavailable)? {
            None => {
                let no_password = Credentials::default();
                accounts
                    .add(&NewAccount::open(host, name, &no_password))
                    .await
                    .map_err(unavailable)?;
            }
            Some(found) if found.has_keys || found.link.source.is_some() => {
                let text = format!("the files of this component would belong to {jid}, but a user has that account");
                return Err(StanzaError::with_text(Condition::Conflict, text));
            }
            Some(_) => {}
        }
        router.access().account_to_act_for(&jid).await
    }
}

/// Changes contacts as an administrator does, so the component can set their subscriptions.
async fn change_roster(router: &Arc<Router>, account: &Arc<Account>, request: &Stanza) -> Result<(), StanzaError> {
    let query = request.children.first().map(Child::to_element);
    for item in query.iter().flat_map(Element::elements) {
        let query = Element::new("query", ns::ROSTER).child(item.clone());
        router.request_as_owner(account, query).await?;
    }
    Ok(())
}

/// §6.3.
fn check_request(privileges: &Privileges, outer: &Stanza, inner: &Stanza) -> Result<(), StanzaError> {
    let (Kind::Iq(kind), [payload]) = (inner.kind, inner.children.as_slice()) else {
        return Err(StanzaError::with_text(
            Condition::BadRequest,
            "there is no valid request inside",
        ));
    };
    if inner.kind != outer.kind || inner.from.is_some() && inner.from != outer.to {
        return Err(forbidden(
            "the request inside has another type, or another sender than the account",
        ));
    }
    match privileges.requests.get(payload.ns()) {
        Some(access) if access.allows(kind) => Ok(()),
        _ => Err(forbidden("this component lacks the privilege for this namespace")),
    }
}

/// The reply to a privileged request. It is an error if the answer in it is one.
fn wrap(request: &Stanza, answer: &Stanza) -> Option<Stanza> {
    let mut reply = match StanzaError::of(answer) {
        Some(error) => request.bounce(&error)?,
        None => request.result(None),
    };
    let wrapped = forward::wrap(&Element::new("privilege", ns::PRIVILEGE), None, answer);
    reply.children.insert(0, wrapped);
    Some(reply)
}

fn forbidden(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::Forbidden, text)
}
