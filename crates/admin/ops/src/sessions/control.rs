//! The interface through which operations reach live sessions.

use std::{pin::Pin, sync::Arc, time::Duration};

use antispam::{Antispam, ReleaseCounts, RemovalCounts, SenderList};
use i18n::Text;
use protocol::{Condition, Element, IqType, Jid, Stanza, StanzaError, StreamCondition, StreamError};
use router::{RequestError, Router, SharedSubscription, TraceQuery, TraceSearchResult};
use storage::{AccountId, Clock, HostId, SystemClock};

use crate::{OpsError, abuse::REMOVAL_TIMEOUT, sessions::SessionInfo};

/// The router functionality that operations need, abstracted so that they also work when the server is not running.
pub trait SessionControl: Send + Sync {
    /// Returns this node's sessions, in arbitrary order.
    fn list(&self) -> Vec<SessionInfo>;

    /// Fills in presence details, which [`SessionControl::list`] omits because they are slower to compute.
    fn add_presence(&self, session: &mut SessionInfo);

    /// Returns whether this full JID is bound on any node.
    fn is_bound(&self, full: &Jid) -> bool;

    /// Returns whether an account has a session on any node.
    fn is_online(&self, account: &Jid) -> bool {
        let is_own = |jid: &str| jid.split_once('/').is_some_and(|(bare, _)| bare == account.bare_str());
        self.list().iter().any(|session| is_own(&session.jid))
    }

    /// Returns the localparts of a host's accounts that are online on any node. May contain duplicates.
    fn online_localparts(&self, host: &str) -> Vec<String> {
        let jids = self
            .list()
            .into_iter()
            .filter_map(|session| session.jid.parse::<Jid>().ok());
        jids.filter_map(|jid| localpart_if_on_host(&jid, host)).collect()
    }

    /// Closes the sessions matching a bare or full JID, sending `reason` to the clients. Returns the number closed.
    ///
    /// No credentials are revoked, so the clients can reconnect.
    fn close(&self, jid: &Jid, reason: &str) -> usize;

    /// Immediately applies a revocation of an account's access, which must already be stored, to its live sessions. See
    /// [`AccessControl::access_changed`](router::AccessControl::access_changed).
    ///
    /// Returns the number of sessions that the account had across all nodes.
    fn access_changed<'a>(&'a self, _account: &'a Jid, _id: AccountId) -> ControlFuture<'a, usize> {
        Box::pin(std::future::ready(0))
    }

    /// Prepares to delete an account: notifies its contacts while it still exists, and closes its sessions.
    fn announce_deletion<'a>(&'a self, account: &'a Jid, id: AccountId) -> ControlFuture<'a>;

    /// Prepares to delete a host by notifying its accounts' contacts on other hosts.
    fn announce_host_deletion<'a>(&'a self, host: HostId, domain: &'a str) -> ControlFuture<'a>;

    /// Evicts an account from the cache after it is created or deleted.
    fn evict_account(&self, account: &Jid);

    /// Makes a new account and its inviter mutual contacts, and notifies their clients.
    fn make_contacts<'a>(&'a self, new: (AccountId, &'a Jid), inviter: (AccountId, &'a Jid)) -> ControlFuture<'a>;

    /// Reloads shared groups after a change and notifies the affected clients.
    fn notify_shared_rosters_changed(&self) -> ControlFuture<'_>;

    /// Submits a request on behalf of an account. It is subject to the same rules as a client's request, and the
    /// account's clients on every node are notified.
    fn request_as_account<'a>(&'a self, account: &'a Jid, id: AccountId, payload: Element) -> TryControlFuture<'a>;

    /// Submits a request on behalf of a host, trying each of its services until one handles it.
    fn request_as_host<'a>(&'a self, host: &'a str, payload: Element) -> TryControlFuture<'a>;

    /// Returns the contacts that shared groups add to an account's roster.
    fn shared_contacts(&self, account: &Jid) -> Vec<(Jid, SharedSubscription)>;

    /// Makes every node reload an account's stranger policy and push registrations.
    fn profile_changed(&self, _account: &Jid) {}

    /// Delivers the messages that were held back from an account because their senders are not its contacts. `_peer`
    /// restricts this to one sender's bare JID.
    fn release_held<'a>(
        &'a self,
        _account: &'a Jid,
        _id: AccountId,
        _peer: Option<&'a str>,
    ) -> TryControlFuture<'a, ReleaseCounts> {
        Box::pin(std::future::ready(Err(OpsError::NotRunning)))
    }

    /// Removes an account's pending outgoing stanzas; see `ServerBlocklist::remove_sent_by`.
    fn remove_sent_by<'a>(&'a self, _sender: &'a Jid, _removed: &'a mut RemovalCounts) -> TryControlFuture<'a, bool> {
        Box::pin(std::future::ready(Err(OpsError::NotRunning)))
    }

    /// Searches all nodes for the delivery traces of messages between two JIDs.
    fn find_traces<'a>(&'a self, _query: &'a TraceQuery) -> TryControlFuture<'a, TraceSearchResult> {
        Box::pin(std::future::ready(Err(OpsError::NotRunning)))
    }

    /// Collects statistics from all nodes on senders that message strangers or hit limits.
    fn senders(&self) -> TryControlFuture<'_, SenderList> {
        Box::pin(std::future::ready(Err(OpsError::NotRunning)))
    }

    /// Returns whether the server-wide blocklist covers this JID or domain.
    fn is_blocked(&self, _jid: &Jid) -> bool {
        false
    }
}

/// The boxed future returned by fallible `SessionControl` methods. For a change, it resolves once all affected clients
/// have been notified.
pub type TryControlFuture<'a, T = ()> = Pin<Box<dyn Future<Output = Result<T, OpsError>> + Send + 'a>>;

/// The boxed future returned by infallible `SessionControl` methods. It resolves once all affected clients have been
/// notified.
pub type ControlFuture<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The router-backed implementation used by a running server.
#[derive(Clone)]
pub struct LocalSessions(pub Arc<Router>);

/// Timeout for a local service's response.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(30);

/// Stub implementation for processes that are not running the server.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoSessions;

impl SessionControl for NoSessions {
    fn list(&self) -> Vec<SessionInfo> {
        Vec::new()
    }

    fn add_presence(&self, _session: &mut SessionInfo) {}

    fn is_bound(&self, _full: &Jid) -> bool {
        false
    }

    fn close(&self, _jid: &Jid, _reason: &str) -> usize {
        0
    }

    fn announce_deletion<'a>(&'a self, _account: &'a Jid, _id: AccountId) -> ControlFuture<'a> {
        Box::pin(std::future::ready(()))
    }

    fn announce_host_deletion<'a>(&'a self, _host: HostId, _domain: &'a str) -> ControlFuture<'a> {
        Box::pin(std::future::ready(()))
    }

    fn evict_account(&self, _account: &Jid) {}

    fn make_contacts<'a>(&'a self, _new: (AccountId, &'a Jid), _inviter: (AccountId, &'a Jid)) -> ControlFuture<'a> {
        Box::pin(std::future::ready(()))
    }

    fn notify_shared_rosters_changed(&self) -> ControlFuture<'_> {
        Box::pin(std::future::ready(()))
    }

    fn request_as_account<'a>(&'a self, _account: &'a Jid, _id: AccountId, _payload: Element) -> TryControlFuture<'a> {
        Box::pin(std::future::ready(Err(OpsError::NotRunning)))
    }

    fn request_as_host<'a>(&'a self, _host: &'a str, _payload: Element) -> TryControlFuture<'a> {
        Box::pin(std::future::ready(Err(OpsError::NotRunning)))
    }

    fn shared_contacts(&self, _account: &Jid) -> Vec<(Jid, SharedSubscription)> {
        Vec::new()
    }
}

impl SessionControl for LocalSessions {
    fn remove_sent_by<'a>(&'a self, sender: &'a Jid, removed: &'a mut RemovalCounts) -> TryControlFuture<'a, bool> {
        Box::pin(async move {
            Ok(Antispam::from_router(&self.0)
                .blocklist
                .remove_sent_by(sender, removed, REMOVAL_TIMEOUT)
                .await?)
        })
    }

    fn list(&self) -> Vec<SessionInfo> {
        let now = SystemClock.now();
        self.0
            .directory()
            .all()
            .iter()
            .map(|session| SessionInfo::from_session(session, now))
            .collect()
    }

    fn add_presence(&self, info: &mut SessionInfo) {
        let full = info.jid.parse::<Jid>();
        if let Some(session) = full.ok().and_then(|full| self.0.directory().find(&full)) {
            info.read_presence(&session);
        }
    }

    fn is_bound(&self, full: &Jid) -> bool {
        self.0.session_table().is_bound(full)
    }

    fn is_online(&self, account: &Jid) -> bool {
        self.0.directory().contains(account.bare_str()) || !self.0.session_table().remote_sessions(account).is_empty()
    }

    fn online_localparts(&self, host: &str) -> Vec<String> {
        let local = self.0.directory().all();
        let remote = self.0.session_table().remote_sessions_at(host);
        let jids = local
            .iter()
            .map(|session| &session.account.jid)
            .chain(remote.iter().map(|entry| &entry.jid));
        jids.filter_map(|jid| localpart_if_on_host(jid, host)).collect()
    }

    fn close(&self, jid: &Jid, reason: &str) -> usize {
        let remote = self.0.session_table().remote_sessions(jid);
        let matching = remote.iter().filter(|entry| jid.is_bare() || entry.jid == *jid);
        let error = StreamError::with_text(StreamCondition::PolicyViolation, reason.to_owned());
        self.0.access().close_sessions(jid, &error, None) + matching.count()
    }

    fn access_changed<'a>(&'a self, account: &'a Jid, id: AccountId) -> ControlFuture<'a, usize> {
        let sessions =
            self.0.directory().sessions(account.as_str()).len() + self.0.session_table().remote_sessions(account).len();
        Box::pin(async move {
            self.0.access().access_changed(account, id, None).await;
            sessions
        })
    }

    fn announce_deletion<'a>(&'a self, account: &'a Jid, id: AccountId) -> ControlFuture<'a> {
        let account = self.0.accounts().get_or_insert(id, account);
        Box::pin(async move { self.0.prepare_account_deletion(&account).await })
    }

    fn announce_host_deletion<'a>(&'a self, host: HostId, domain: &'a str) -> ControlFuture<'a> {
        Box::pin(async move {
            if let Err(error) = self.0.prepare_host_deletion(host, domain).await {
                tracing::warn!(%error, "failed to notify some contacts of a deleted host");
            }
        })
    }

    fn evict_account(&self, account: &Jid) {
        self.0.accounts().invalidate_account(account);
    }

    fn make_contacts<'a>(&'a self, new: (AccountId, &'a Jid), inviter: (AccountId, &'a Jid)) -> ControlFuture<'a> {
        Box::pin(async move { self.0.make_contacts(new, inviter).await })
    }

    fn notify_shared_rosters_changed(&self) -> ControlFuture<'_> {
        Box::pin(async {
            // The change is already stored. On failure, this node picks it up like its peers once the database
            // recovers.
            if let Err(error) = self.0.refresh_shared_groups().await {
                tracing::warn!(%error, "failed to reload groups after a change; retrying later");
            }
        })
    }

    fn request_as_account<'a>(&'a self, account: &'a Jid, id: AccountId, payload: Element) -> TryControlFuture<'a> {
        let account = self.0.accounts().get_or_insert(id, account);
        Box::pin(async move {
            let response = self.0.request_as_owner(&account, payload).await;
            response
                .map(|_| ())
                .map_err(|error| OpsError::Rejected(Text::untranslated(error_text(&error))))
        })
    }

    fn request_as_host<'a>(&'a self, host: &'a str, payload: Element) -> TryControlFuture<'a> {
        Box::pin(async move {
            let rejected = |error: &StanzaError| OpsError::Rejected(Text::untranslated(error_text(error)));
            let services = self.0.services().list().into_iter();
            for (domain, _) in services.filter(|(domain, service)| service.disco_item(domain, host).is_some()) {
                let (Ok(from), Ok(to)) = (host.parse::<Jid>(), domain.parse::<Jid>()) else {
                    continue;
                };
                let request = Stanza::iq(IqType::Set).from(from).to(to).child(&payload);
                match self.0.request(request, SERVICE_TIMEOUT).await {
                    Ok(_) => return Ok(()),
                    Err(RequestError::Rejected(error)) if error.condition == Condition::ServiceUnavailable => {}
                    Err(RequestError::Rejected(error)) => return Err(rejected(&error)),
                    Err(RequestError::Timeout | RequestError::TooMany) => {
                        return Err(rejected(&Condition::RemoteServerTimeout.into()));
                    }
                }
            }
            Err(rejected(&Condition::ServiceUnavailable.into()))
        })
    }

    fn shared_contacts(&self, account: &Jid) -> Vec<(Jid, SharedSubscription)> {
        self.0.sharing().index().view(account).contacts.into_iter().collect()
    }

    fn profile_changed(&self, account: &Jid) {
        self.0.accounts().reload_profile(account.bare_str());
    }

    fn release_held<'a>(
        &'a self,
        account: &'a Jid,
        id: AccountId,
        peer: Option<&'a str>,
    ) -> TryControlFuture<'a, ReleaseCounts> {
        let account = self.0.accounts().get_or_insert(id, account);
        Box::pin(async move {
            Ok(Antispam::from_router(&self.0)
                .quarantine
                .release_held(&self.0, &account, peer)
                .await?)
        })
    }

    fn find_traces<'a>(&'a self, query: &'a TraceQuery) -> TryControlFuture<'a, TraceSearchResult> {
        Box::pin(async { Ok(self.0.trace_search().find_traces(query).await?) })
    }

    fn senders(&self) -> TryControlFuture<'_, SenderList> {
        Box::pin(async { Ok(Antispam::from_router(&self.0).senders.list().await) })
    }

    fn is_blocked(&self, jid: &Jid) -> bool {
        self.0.blocklist().blocks(jid)
    }
}

fn localpart_if_on_host(jid: &Jid, host: &str) -> Option<String> {
    if jid.domain() != host {
        return None;
    }
    jid.local().map(str::to_owned)
}

/// Returns a stanza error's text, falling back to its condition name.
pub(crate) fn error_text(error: &StanzaError) -> String {
    error
        .text
        .as_deref()
        .map_or_else(|| error.condition.as_str().replace('-', " "), str::to_owned)
}
