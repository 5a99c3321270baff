//! The part of the server that features and services use.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use protocol::{Jid, Stanza, StanzaError, sasl::anonymous::is_guest_name};
use storage::{LogDirection, LogId, Storage, StorageError, StoredMessage};

use crate::{
    Account, AnswerPermit, DomainTaken, Features, Hosts, LockError, LogCursor, Registration, RequestError, Router,
    Service, Session, SessionEntry, SharingIndex, Tracer, TrustPolicy, UndeliveredMessage, WorkGuard,
    directory::Sessions, unavailable,
};

/// Handle for features and services: storage, sessions, and sending stanzas. Clones are cheap.
#[derive(Clone)]
pub struct Context {
    pub(crate) router: Arc<Router>,
    /// See [`Flow::initiator`](crate::Flow::initiator).
    pub(crate) initiator: Option<Jid>,
}

/// Storage, domains and features.
impl Context {
    /// The router, for extensions that provide stages or hooks. Features should prefer the methods of this handle.
    #[must_use]
    pub fn router(&self) -> &Arc<Router> {
        &self.router
    }

    /// The database.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        self.router.storage()
    }

    /// The domains whose accounts are served here.
    #[must_use]
    pub fn hosts(&self) -> &Hosts {
        self.router.hosts()
    }

    /// Like [`Self::hosts`], to keep. Filters have no context.
    #[must_use]
    pub fn shared_hosts(&self) -> Arc<Hosts> {
        self.router.hosts.clone()
    }

    /// Records delivery traces.
    #[must_use]
    pub fn tracer(&self) -> &Tracer {
        &self.router.tracer
    }

    /// Classifies senders as trusted, contacts or strangers.
    #[must_use]
    pub fn trust_policy(&self) -> &TrustPolicy {
        &self.router.trust_policy
    }

    /// The features of this server.
    #[must_use]
    pub fn features(&self) -> &Features {
        self.router.features()
    }

    /// Services at domains of their own, with their domains, sorted.
    #[must_use]
    pub fn services(&self) -> Vec<(String, Arc<dyn Service>)> {
        self.router.services().list()
    }

    /// Gives a domain to a service of this node, until the registration is dropped.
    ///
    /// # Errors
    /// If the domain is a host, or another service has it.
    pub fn register(&self, domain: &str, service: Arc<dyn Service>) -> Result<Registration, DomainTaken> {
        self.router.services().register(domain, service)
    }

    /// Waits until there is room for a long answer to somebody who is no client of this server:
    /// [`Service::reserve_answer`].
    pub async fn reserve_answer(&self, from: &Jid, to: &Jid) -> Option<AnswerPermit> {
        self.router.services().find(to.domain())?.reserve_answer(from, to).await
    }

    /// Waits until the stanzas for somebody who is no client of this server have left it: [`Service::wait_until_sent`].
    pub async fn wait_until_sent(&self, from: &Jid, to: &Jid) -> bool {
        match self.router.services().find(to.domain()) {
            Some(service) => service.wait_until_sent(from, to).await,
            None => false,
        }
    }

    /// Calls [`Service::withdraw_removal`] of the occupant's service on this node.
    pub fn withdraw_removal(&self, room: &Jid, occupant: &Jid) {
        if let Some(service) = self.router.services().find(occupant.domain()) {
            service.withdraw_removal(room, occupant);
        }
    }

    /// Runs a task for a feature. [`Router::settled`] waits for it.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.router.cluster_state().spawn(work);
    }

    /// The local account with this bare JID.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn find_account(&self, bare: &Jid) -> Result<Option<Arc<Account>>, StorageError> {
        self.router.accounts().find(bare).await
    }

    /// Whether the local account with this bare JID has blocked somebody. Without such an account, nobody has.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn has_blocked(&self, bare: &Jid, other: &Jid) -> Result<bool, StorageError> {
        let Some(account) = self.find_account(bare).await? else {
            return Ok(false);
        };
        let profile = account.profile(self.storage()).await?;
        let blocked = profile.blocked();
        Ok(blocked.matches(other))
    }

    /// Returns those of these bare JIDs whose local accounts have blocked somebody. For many accounts this costs much less
    /// than [`Self::has_blocked`].
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn find_blocking(&self, accounts: &[Jid], other: &Jid) -> Result<HashSet<Jid>, StorageError> {
        let resource = other.resource().map(|resource| format!("/{resource}"));
        let of_domain = format!("{}{}", other.domain(), resource.unwrap_or_default());
        let addresses = [other.as_str(), other.bare_str(), other.domain(), of_domain.as_str()];
        let mut by_domain: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for account in accounts {
            by_domain.entry(account.domain()).or_default().extend(account.local());
        }
        let mut found = HashSet::new();
        for (domain, localparts) in by_domain {
            let Some(host) = self.hosts().id(domain) else { continue };
            let blocking = self.storage().blocking();
            let localparts = blocking.find_blocking(host, &localparts, addresses).await?;
            let jids = localparts
                .iter()
                .map(|local| Jid::from_parts(Some(local.as_str()), domain, None));
            found.extend(jids.flatten());
        }
        Ok(found)
    }

    /// Logs that the database failed to do `what`, and returns the error for the stanza that needed it.
    #[must_use]
    pub fn unavailable(&self, what: &str, error: &StorageError) -> StanzaError {
        unavailable(what, error)
    }
}

/// The message log, for the feature that stores messages.
impl Context {
    /// Adds a message that no session takes to the log of its recipient, and returns its row. Settles its guard when
    /// the row is in the database.
    ///
    /// # Errors
    /// `resource-constraint` if too many messages wait for the database.
    pub fn append(&self, account: &Account, message: UndeliveredMessage) -> Result<LogId, StanzaError> {
        let (router, stanza) = (&self.router, &message.stanza);
        let id = router.storage().log().next_id();
        let is_archived = router.message_log.is_archived(account, stanza, LogDirection::Received);
        let sent = message
            .is_new
            .then(|| router.message_events.sent_event(stanza, id, Some(id)))
            .flatten();
        let events = sent
            .into_iter()
            .chain(router.message_events.offline_event(stanza, id))
            .collect();
        router
            .message_log
            .append(router, account, id, stanza, is_archived, (events, message.ack_guard))?;
        if is_archived {
            self.tracer().trace(stanza, crate::Step::Archived);
        }
        self.tracer().trace(stanza, crate::Step::StoredOffline);
        Ok(id)
    }

    /// Reads the next rows of the log of a session's account, in order, and locks those that are not in flight. The
    /// caller must pass each locked row to the session, or return it with [`Context::unlock_messages`]. Other rows are
    /// returned as `None`.
    ///
    /// # Errors
    /// If the database does not answer, or if it is not known yet which rows are free. The router then repeats the
    /// replay.
    pub async fn lock_messages(
        &self,
        session: &Session,
        cursor: &mut LogCursor,
    ) -> Result<Vec<(LogId, Option<StoredMessage>)>, LockError> {
        self.router.replayer.lock_messages(&self.router, session, cursor).await
    }

    /// Waits until all messages that anybody has received or sent so far are in the log:
    /// [`Forwarder::complete_log`](crate::Forwarder::complete_log).
    ///
    /// # Errors
    /// If the database or another node does not answer.
    pub async fn complete_log(&self) -> Result<(), StorageError> {
        self.router.forwarder.complete_log().await
    }

    /// Returns rows that were locked for a session and not passed to it.
    pub fn unlock_messages(&self, session: &Session, rows: &[LogId]) {
        self.router.forwarder.unlock_messages(session, rows);
    }

    /// Sends the stored messages to the account's sessions on all nodes, because there are new ones that no session has.
    pub async fn replay_again(&self, account: &Account) {
        self.router.replayer.replay_again(&self.router, account).await;
    }
}

/// Sessions.
impl Context {
    /// All bound resources of the account, on any node.
    #[must_use]
    pub fn resources(&self, account: &Jid) -> Vec<Arc<SessionEntry>> {
        self.router.session_table.resources(account)
    }

    /// The account's sessions on this node. Use [`Self::resources`] to decide anything about the account as a whole.
    #[must_use]
    pub fn local_sessions(&self, account: &Jid) -> Sessions {
        self.router.directory().sessions(account.bare_str())
    }

    /// Every session on this node, except those of the self-test.
    #[must_use]
    pub fn all_local_sessions(&self) -> Vec<Arc<Session>> {
        let mut sessions = self.router.directory().all();
        sessions.retain(|session| !session.account.is_self_test);
        sessions
    }

    /// Whether the account has a session, on any node.
    #[must_use]
    pub fn has_sessions(&self, account: &Jid) -> bool {
        self.router.session_table.has_sessions(account)
    }

    /// Whether a session has this full JID, on any node.
    #[must_use]
    pub fn is_bound(&self, full: &Jid) -> bool {
        self.router.session_table.is_bound(full)
    }

    /// Makes a session available. Stored messages are sent to it before new ones.
    pub async fn make_available(&self, session: &Arc<Session>, presence: Arc<Stanza>, priority: i8) {
        self.router.make_available(session, presence, priority).await;
    }

    /// Makes a committed revocation take effect at once:
    /// [`AccessControl::access_changed`](crate::AccessControl::access_changed).
    pub async fn access_changed(&self, account: &Account, spared: Option<u64>) {
        self.router
            .access
            .access_changed(&account.jid, account.id, spared)
            .await;
    }

    /// Prepares the deletion of an account: features clean up, and its sessions are closed.
    pub async fn prepare_account_deletion(&self, account: &Arc<Account>) {
        self.router.prepare_account_deletion(account).await;
    }

    /// Removes an account that was deleted or created from the caches of all nodes. Call it after the commit.
    pub fn forget_account(&self, account: &Jid) {
        self.router.accounts.forget_account(account);
    }
}

/// Nodes of the cluster, for services.
impl Context {
    /// ID of this node. It changes when the node joins a cluster.
    #[must_use]
    pub fn node(&self) -> u64 {
        self.router.cluster_state().me()
    }

    /// All other live nodes; none outside a cluster.
    #[must_use]
    pub fn nodes(&self) -> Vec<u64> {
        self.router.cluster_state().peers().nodes()
    }

    /// Whether this node is in a cluster, and no live node has a smaller ID. It does what all nodes learn of, and one is
    /// enough for.
    #[must_use]
    pub fn is_first_node(&self) -> bool {
        !self.is_standalone() && self.nodes().iter().all(|node| *node > self.node())
    }

    /// The node that makes the changes of the service at this domain: [`Peers::writer_of`](crate::Peers::writer_of).
    pub async fn writer_of(&self, domain: &str) -> u64 {
        let other = self.router.cluster_state().peers().writer_of(domain);
        other.await.unwrap_or_else(|| self.node())
    }

    /// Whether this server is in no cluster. One that is the last of its cluster still is in it.
    #[must_use]
    pub fn is_standalone(&self) -> bool {
        self.router.cluster_state().is_standalone()
    }

    /// The node that has the session with this full JID.
    #[must_use]
    pub fn node_of(&self, full: &Jid) -> Option<u64> {
        let cluster_state = self.router.cluster_state();
        let find = || match self.router.directory().find(full) {
            Some(_) => Some(cluster_state.me()),
            None => cluster_state.remote_sessions.find(full).map(|entry| entry.node),
        };
        // While a session moves between nodes, neither table may have it for a moment.
        find().or_else(|| (!cluster_state.is_standalone()).then(find).flatten())
    }

    /// Whether this node is active; false while it is cut off from its cluster.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.router.is_active()
    }

    /// Waits until this node is active.
    pub async fn until_active(&self) {
        self.router.until_active().await;
    }

    /// Sends a message to the same service on another node:
    /// [`Forwarder::send_to_service`](crate::Forwarder::send_to_service).
    #[must_use]
    pub fn send_to_service<M: base::rpc::Message>(&self, node: u64, message: &M) -> bool {
        self.router.forwarder.send_to_service(node, message)
    }

    /// Starts work that [`Router::settled`] waits for, until the guard is dropped.
    pub fn begin_work(&self) -> WorkGuard {
        self.router.cluster_state().begin_work()
    }
}

/// Contacts.
impl Context {
    /// Informs the features that a contact sees the account's presence from now on.
    pub async fn watcher_added(&self, account: &Account, contact: &Jid) {
        for feature in self.router.features().iter() {
            feature.watcher_added(self, account, contact).await;
        }
    }
}

/// Shared groups.
impl Context {
    /// Index of the shared groups.
    #[must_use]
    pub fn sharing(&self) -> Arc<SharingIndex> {
        self.router.sharing.index()
    }

    /// Accounts with sessions whose rosters show this account by a shared group.
    #[must_use]
    pub fn shared_watchers(&self, index: &SharingIndex, account: &Jid) -> Vec<Jid> {
        self.router.sharing.shared_watchers(index, account)
    }

    /// Accounts with sessions that this account's roster shows by a shared group.
    #[must_use]
    pub fn shared_watched(&self, index: &SharingIndex, account: &Jid) -> Vec<Jid> {
        self.router.sharing.shared_watched(index, account)
    }
}

/// Sending.
impl Context {
    /// A handle for stanzas that are sent because of an action of `user`: see [`Flow::initiator`](crate::Flow::initiator).
    #[must_use]
    pub fn on_behalf_of(&self, user: &Jid) -> Self {
        self.router.context_for(Some(user.to_bare()))
    }

    /// Whether a guest has sent the stanza, or is its [initiator](crate::Flow::initiator). The guest may have left since.
    pub async fn is_caused_by_guest(&self, flow: &crate::Flow<'_>) -> bool {
        if let Some(sender) = flow.sender {
            return sender.account.is_anonymous;
        }
        let may_be_guest =
            |user: &&Jid| user.local().is_some_and(is_guest_name) && self.hosts().contains(user.domain());
        let Some(user) = flow.initiator().filter(may_be_guest) else {
            return false;
        };
        !matches!(self.find_account(user).await, Ok(Some(account)) if !account.is_anonymous)
    }

    /// A handle for stanzas that have no [initiator](crate::Flow::initiator), because their recipients have asked for them.
    #[must_use]
    pub fn without_initiator(&self) -> Self {
        self.router.context()
    }

    /// Sends a stanza to its recipient. It has both addresses.
    pub async fn send(&self, stanza: Stanza) {
        self.router.route_for(stanza, self.initiator.clone()).await;
    }

    /// Sends a stanza to one session, in order with all others for it.
    pub fn send_to_session(&self, session: &Session, stanza: Stanza) {
        self.router.forwarder.send_to_session(session, stanza);
    }

    /// Sends an IQ request from an address of this server and waits for the answer: [`Router::request`].
    ///
    /// # Errors
    /// An error from the recipient, or no answer in time.
    pub async fn request(&self, iq: Stanza, timeout: Duration) -> Result<Stanza, RequestError> {
        self.router
            .own_requests
            .request_for(&self.router, iq, timeout, self.initiator.clone())
            .await
    }

    /// Sends presence to many accounts; each other node gets it once.
    pub async fn broadcast_presence(&self, presence: &Stanza, to: impl IntoIterator<Item = Jid> + Send) {
        self.router.broadcast_presence(presence, to).await;
    }

    /// Sends presence to those of the accounts' sessions that are on other nodes.
    pub fn send_presence_to_nodes(&self, presence: &Stanza, to: &[Jid]) {
        self.router.forwarder.send_presence_to_nodes(presence, to);
    }

    /// Sends a message to the same feature on the nodes that have sessions of these accounts:
    /// [`Feature::node_message`](crate::Feature::node_message).
    pub fn send_to_nodes<'a>(&self, feature: &str, accounts: impl IntoIterator<Item = &'a Jid>, stanza: &Stanza) {
        self.router.forwarder.send_to_nodes(feature, accounts, stanza);
    }

    /// Calls [`Feature::node_message`](crate::Feature::node_message) on every node with a resource of the account,
    /// including this one, so that one handler serves all resources. Waits only for this node.
    pub async fn send_to_account_nodes(&self, feature: &str, account: &Jid, stanza: Stanza) {
        self.send_to_nodes(feature, [account], &stanza);

        let local = self
            .local_sessions(account)
            .first()
            .map(|session| session.account.clone());
        if let Some(account) = local
            && let Some(feature) = self.features().named(feature)
        {
            feature.node_message(self, &account, stanza).await;
        }
    }

    /// Deletes a message that a session has locked:
    /// [`MessageLog::discard_message`](crate::MessageLog::discard_message).
    pub fn discard_message(&self, session: &Session, row: LogId) {
        self.router.message_log.discard_message(session, row);
    }
}
