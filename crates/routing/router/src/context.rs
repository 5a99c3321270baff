//! The server API for features and services.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use protocol::{Jid, Stanza, StanzaError, sasl::anonymous::is_guest_name};
use storage::{LogDirection, LogId, Storage, StorageError, StoredMessage};

use crate::{
    Account, Delivery, DomainTaken, Features, Hosts, LockError, LogCursor, Registration, RequestError, ResponsePermit,
    Router, Service, Session, SessionEntry, SharedGroupIndex, Tracer, TrustPolicy, UndeliveredMessage, WorkGuard,
    database_stanza_error, session_directory::Sessions,
};

/// A handle through which features and services access storage and sessions, and send stanzas. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    pub(crate) router: Arc<Router>,
    /// The user to whom stanzas sent through this handle are attributed. See
    /// [`RoutingState::initiator`](crate::RoutingState::initiator).
    pub(crate) initiator: Option<Jid>,
}

/// Storage, domains and features.
impl Context {
    /// Returns the router, for extensions that provide stages or hooks. Features should prefer this handle's methods.
    #[must_use]
    pub fn router(&self) -> &Arc<Router> {
        &self.router
    }

    /// Returns the database handle.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        self.router.storage()
    }

    /// Returns the table of virtual hosts.
    #[must_use]
    pub fn hosts(&self) -> &Hosts {
        self.router.hosts()
    }

    /// Like [`Self::hosts`], but returns an owned handle for use in filters, which have no context.
    #[must_use]
    pub fn shared_hosts(&self) -> Arc<Hosts> {
        self.router.hosts.clone()
    }

    /// Returns the recorder of delivery traces.
    #[must_use]
    pub fn tracer(&self) -> &Tracer {
        &self.router.tracer
    }

    /// Returns the policy that classifies senders as trusted, contacts or strangers.
    #[must_use]
    pub fn trust_policy(&self) -> &TrustPolicy {
        &self.router.trust_policy
    }

    /// Returns the installed features.
    #[must_use]
    pub fn features(&self) -> &Features {
        self.router.features()
    }

    /// Returns the registered services with their domains, sorted by domain.
    #[must_use]
    pub fn services(&self) -> Vec<(String, Arc<dyn Service>)> {
        self.router.services().list()
    }

    /// Routes `domain` to a service on this node until the returned registration is dropped.
    ///
    /// # Errors
    /// Fails if the domain is a host or is registered to another service.
    pub fn register(&self, domain: &str, service: Arc<dyn Service>) -> Result<Registration, DomainTaken> {
        self.router.services().register(domain, service)
    }

    /// Waits for the capacity to send a large response to a recipient that is not a local client. See
    /// [`Service::reserve_response`].
    pub async fn reserve_response(&self, from: &Jid, to: &Jid) -> Option<ResponsePermit> {
        self.router
            .services()
            .find(to.domain())?
            .reserve_response(from, to)
            .await
    }

    /// Waits until the stanzas queued for a recipient that is not a local client have been sent. See
    /// [`Service::wait_until_sent`].
    pub async fn wait_until_sent(&self, from: &Jid, to: &Jid) -> bool {
        match self.router.services().find(to.domain()) {
            Some(service) => service.wait_until_sent(from, to).await,
            None => false,
        }
    }

    /// Calls [`Service::withdraw_removal`] on the service that handles the occupant's domain on this node.
    pub fn withdraw_removal(&self, room: &Jid, occupant: &Jid) {
        if let Some(service) = self.router.services().find(occupant.domain()) {
            service.withdraw_removal(room, occupant);
        }
    }

    /// Spawns a background task that [`Router::settled`] waits for.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.router.cluster_state().spawn(work);
    }

    /// Looks up a local account by bare JID.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn find_account(&self, bare_jid: &Jid) -> Result<Option<Arc<Account>>, StorageError> {
        self.router.accounts().find(bare_jid).await
    }

    /// Returns whether the local account `bare_jid` has blocked `other`, or `false` if the account does not exist.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn has_blocked(&self, bare_jid: &Jid, other: &Jid) -> Result<bool, StorageError> {
        let Some(account) = self.find_account(bare_jid).await? else {
            return Ok(false);
        };
        let profile = account.profile(self.storage()).await?;
        let blocked = profile.blocked();
        Ok(blocked.matches(other))
    }

    /// Returns the local accounts among the bare JIDs in `accounts` that have blocked `other`. Much cheaper than
    /// calling [`Self::has_blocked`] for each of them.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn find_blocking(&self, accounts: &[Jid], other: &Jid) -> Result<HashSet<Jid>, StorageError> {
        let resource = other.resource().map(|resource| format!("/{resource}"));
        let domain_and_resource = format!("{}{}", other.domain(), resource.unwrap_or_default());
        let patterns = [
            other.as_str(),
            other.bare_str(),
            other.domain(),
            domain_and_resource.as_str(),
        ];
        let mut by_domain: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for account in accounts {
            by_domain.entry(account.domain()).or_default().extend(account.local());
        }

        let mut found = HashSet::new();
        for (domain, localparts) in by_domain {
            let Some(host) = self.hosts().id(domain) else { continue };
            let blocking = self.storage().blocking();
            let localparts = blocking.find_blocking(host, &localparts, patterns).await?;
            let jids = localparts
                .iter()
                .map(|local| Jid::from_parts(Some(local.as_str()), domain, None));
            found.extend(jids.flatten());
        }
        Ok(found)
    }

    /// Logs that the database operation described by `operation` failed, and returns the stanza error to respond with.
    #[must_use]
    pub fn unavailable(&self, operation: &str, error: &StorageError) -> StanzaError {
        database_stanza_error(operation, error)
    }
}

/// Message log access for the offline storage feature.
///
/// A *row* is a message stored in the message log, the database table that holds offline queues and archives. A
/// *replay* delivers stored messages from the log to a session, for example after login. The replay first *locks* each
/// row, so that no other session receives it too.
impl Context {
    /// Appends an undelivered message to the recipient's log and returns its row ID. The sender's stream management ack
    /// is withheld until the row is committed.
    ///
    /// # Errors
    /// Returns `resource-constraint` if the write queue is full.
    pub fn append(&self, account: &Account, message: UndeliveredMessage) -> Result<LogId, StanzaError> {
        let router = &self.router;
        let stanza = &message.stanza;
        let id = router.storage().log().next_id();
        let is_archived = router.message_log.is_archived(account, stanza, LogDirection::Received);
        let sent_event = message
            .needs_sent_event
            .then(|| router.message_events.sent_event(stanza, id, Some(id)))
            .flatten();
        let events = sent_event
            .into_iter()
            .chain(router.message_events.offline_event(stanza, id))
            .collect();
        let commit = crate::message_store::Commit {
            events,
            ack_guard: message.ack_guard,
            turn: message.turn,
        };
        router
            .message_log
            .append(router, account, id, stanza, is_archived, commit)?;
        if is_archived {
            self.tracer().trace(stanza, crate::Step::Archived);
        }
        self.tracer().trace(stanza, crate::Step::StoredOffline);
        Ok(id)
    }

    /// Reads the next rows from the log of the session's account, in order, and locks those that are not in flight
    /// (sent to a session but not yet acknowledged).
    ///
    /// Rows that were not locked are paired with `None`. The caller must either deliver each locked row to the session
    /// or release it with [`Context::unlock_messages`].
    ///
    /// # Errors
    /// Fails if the database is unavailable or it is not yet known which rows are free. The router then retries the
    /// replay.
    pub async fn lock_messages(
        &self,
        session: &Session,
        cursor: &mut LogCursor,
    ) -> Result<Vec<(LogId, Option<StoredMessage>)>, LockError> {
        self.router.replayer.lock_messages(&self.router, session, cursor).await
    }

    /// Waits until every message that any node has added to an archive is committed. If `reader` owns the archive, its
    /// sessions on this node receive all later messages live.
    ///
    /// # Errors
    /// Fails if the database or a peer does not respond.
    pub async fn flush_archive(&self, owner: storage::LogOwner, reader: Option<&Jid>) -> Result<(), StorageError> {
        let forwarder = &self.router.forwarder;
        let (storage::LogOwner::Account(_), Some(account)) = (owner, reader) else {
            return forwarder.flush_archive(owner, None).await;
        };
        forwarder.flush_own_writes(account).await;
        forwarder.flush_archive(owner, reader).await
    }

    /// Returns whether [`Self::flush_archive`] would wait for a thread that is routing a stanza. For tests.
    #[doc(hidden)]
    #[must_use]
    pub fn is_routing_to(&self, account: &Jid) -> bool {
        self.router
            .cluster_state()
            .remote_sessions
            .has_senders(account.bare_str())
    }

    /// Releases rows that were locked for a session but not delivered to it.
    pub fn unlock_messages(&self, session: &Session, rows: &[LogId]) {
        self.router.forwarder.unlock_messages(session, rows);
    }

    /// Triggers a replay to the account's sessions on all nodes. Call this after storing messages that have not been
    /// queued for any session.
    pub async fn trigger_replay(&self, account: &Account) {
        self.router.replayer.trigger_replay(&self.router, account).await;
    }
}

/// Sessions.
impl Context {
    /// Returns the account's bound resources across all nodes.
    #[must_use]
    pub fn resources(&self, account: &Jid) -> Vec<Arc<SessionEntry>> {
        self.router.session_table.resources(account)
    }

    /// Returns the account's sessions on this node. Use [`Self::resources`] for decisions about the account as a whole.
    #[must_use]
    pub fn local_sessions(&self, account: &Jid) -> Sessions {
        self.router.directory().sessions(account.bare_str())
    }

    /// Returns all sessions on this node, except the one that the server's self-test uses.
    #[must_use]
    pub fn all_local_sessions(&self) -> Vec<Arc<Session>> {
        let mut sessions = self.router.directory().all();
        sessions.retain(|session| !session.account.is_self_test);
        sessions
    }

    /// Returns whether the account has a session on any node.
    #[must_use]
    pub fn has_sessions(&self, account: &Jid) -> bool {
        self.router.session_table.has_sessions(account)
    }

    /// Returns whether this full JID is bound on any node.
    #[must_use]
    pub fn is_bound(&self, full_jid: &Jid) -> bool {
        self.router.session_table.is_bound(full_jid)
    }

    /// Returns whether a session with this full JID was lost with its node, and this node has yet to announce that.
    #[must_use]
    pub fn is_loss_pending(&self, full_jid: &Jid) -> bool {
        self.router.cluster_state().remote_sessions.is_loss_pending(full_jid)
    }

    /// Makes a session available, delivering its stored messages ahead of new ones.
    pub async fn make_available(&self, session: &Arc<Session>, presence: Arc<Stanza>, priority: i8) {
        self.router.make_available(session, presence, priority).await;
    }

    /// Immediately closes the sessions whose access a committed change has revoked, except for the local session whose
    /// generation is `exempt_session`. See [`AccessControl::access_changed`](crate::AccessControl::access_changed).
    pub async fn access_changed(&self, account: &Account, exempt_session: Option<u64>) {
        self.router
            .access
            .access_changed(&account.jid, account.id, exempt_session)
            .await;
    }

    /// Prepares an account for deletion by letting features clean up and closing its sessions.
    pub async fn prepare_account_deletion(&self, account: &Arc<Account>) {
        self.router.prepare_account_deletion(account).await;
    }

    /// Evicts an account from the caches of all nodes. Call this after committing its creation or deletion.
    pub fn invalidate_account(&self, account: &Jid) {
        self.router.accounts.invalidate_account(account);
    }
}

/// Cluster access for services.
impl Context {
    /// Returns this node's ID, which changes whenever the node joins a cluster.
    #[must_use]
    pub fn node(&self) -> u64 {
        self.router.cluster_state().me()
    }

    /// Returns the IDs of all live peers. Empty on a standalone node.
    #[must_use]
    pub fn nodes(&self) -> Vec<u64> {
        self.router.cluster_state().peers().nodes()
    }

    /// Returns whether this node is clustered and has the lowest ID of all live nodes. Used to pick a single node to
    /// act on an event that every node observes.
    #[must_use]
    pub fn has_lowest_node_id(&self) -> bool {
        !self.is_standalone() && self.nodes().iter().all(|node| *node > self.node())
    }

    /// Returns the node that performs writes for the service at `domain`. See
    /// [`Peers::writer_node`](crate::Peers::writer_node).
    pub async fn writer_node(&self, domain: &str) -> u64 {
        let other = self.router.cluster_state().peers().writer_node(domain);
        other.await.unwrap_or_else(|| {
            self.resync().on_became_writer();
            self.node()
        })
    }

    /// Returns whether this node is standalone. The last remaining node of a cluster still counts as clustered.
    #[must_use]
    pub fn is_standalone(&self) -> bool {
        self.router.cluster_state().is_standalone()
    }

    /// Returns whether this node is standalone because clustering was disabled while it had peers.
    #[must_use]
    pub fn has_former_peers(&self) -> bool {
        self.router.sequencer.has_former_peers()
    }

    /// Waits until those peers have left too and their fences are queued. Gives up after 7 seconds of database uptime.
    pub async fn wait_for_former_peers(&self) {
        self.router.sequencer.wait_for_dissolution().await;
    }

    /// Returns the node that owns the session with this full JID.
    #[must_use]
    pub fn session_node(&self, full_jid: &Jid) -> Option<u64> {
        let cluster_state = self.router.cluster_state();
        let find = || match self.router.directory().find(full_jid) {
            Some(_) => Some(cluster_state.me()),
            None => cluster_state.remote_sessions.find(full_jid).map(|entry| entry.node),
        };
        // Retry once, because a session that is moving between nodes can briefly be missing from both the local and the
        // remote session table.
        find().or_else(|| (!cluster_state.is_standalone()).then(find).flatten())
    }

    /// Returns whether this node is active. It is inactive while cut off from its cluster.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.router.is_active()
    }

    /// Waits until this node is active.
    pub async fn wait_until_active(&self) {
        self.router.wait_until_active().await;
    }

    /// Sends a message to the same service on a peer. See
    /// [`Forwarder::send_to_service`](crate::Forwarder::send_to_service).
    #[must_use]
    pub fn send_to_service<M: base::rpc::Message>(&self, node: u64, message: &M) -> bool {
        self.router.forwarder.send_to_service(node, message)
    }

    /// Returns a guard that keeps [`Router::settled`] waiting until it is dropped.
    pub fn begin_work(&self) -> WorkGuard {
        self.router.cluster_state().begin_work()
    }
}

/// Contacts.
impl Context {
    /// Notifies all features that `contact` can now see the account's presence.
    pub async fn watcher_added(&self, account: &Account, contact: &Jid) {
        for feature in self.router.features().iter() {
            feature.watcher_added(self, account, contact).await;
        }
    }
}

/// Shared groups.
impl Context {
    /// Returns the current shared group index.
    #[must_use]
    pub fn sharing(&self) -> Arc<SharedGroupIndex> {
        self.router.sharing.index()
    }

    /// Returns the online accounts that have `account` in their rosters through a shared group.
    #[must_use]
    pub fn shared_watchers(&self, index: &SharedGroupIndex, account: &Jid) -> Vec<Jid> {
        self.router.sharing.shared_watchers(index, account)
    }

    /// Returns the online accounts that `account` has in its roster through a shared group.
    #[must_use]
    pub fn shared_contacts(&self, index: &SharedGroupIndex, account: &Jid) -> Vec<Jid> {
        self.router.sharing.shared_contacts(index, account)
    }
}

/// Sending.
impl Context {
    /// Returns a handle that attributes the stanzas it sends to `user`. See
    /// [`RoutingState::initiator`](crate::RoutingState::initiator).
    #[must_use]
    pub fn on_behalf_of(&self, user: &Jid) -> Self {
        self.router.context_for(Some(user.to_bare()))
    }

    /// Returns whether the stanza's sender or [initiator](crate::RoutingState::initiator) is a guest, even one that has
    /// since left.
    pub async fn is_caused_by_guest(&self, flow: &crate::RoutingState<'_>) -> bool {
        if let Some(sender) = flow.sender_session {
            return sender.account.is_anonymous;
        }
        let may_be_guest =
            |user: &&Jid| user.local().is_some_and(is_guest_name) && self.hosts().contains(user.domain());
        let Some(user) = flow.initiator().filter(may_be_guest) else {
            return false;
        };
        !matches!(self.find_account(user).await, Ok(Some(account)) if !account.is_anonymous)
    }

    /// Returns a handle with no [initiator](crate::RoutingState::initiator), for stanzas that their recipients
    /// requested.
    #[must_use]
    pub fn without_initiator(&self) -> Self {
        self.router.context()
    }

    /// Routes a stanza, which must have both `from` and `to` set.
    pub async fn send(&self, stanza: Stanza) {
        self.router.route_with_initiator(stanza, self.initiator.clone()).await;
    }

    /// Sends a stanza to one session, preserving its order relative to other stanzas for that session.
    pub fn send_to_session(&self, session: &Session, stanza: Stanza) {
        self.router.forwarder.send_to_session(session, stanza);
    }

    /// Routes a message that carries a query result. Returns `false`, instead of bouncing it, if this node could not pass
    /// it on.
    pub async fn try_send_result(&self, result: Stanza) -> bool {
        self.router.route_result(result, self.initiator.clone()).await
    }

    /// Like [`Self::send`], but returns `false` if the inbox of a session on this node had no room for the presence.
    pub async fn try_send_presence(&self, presence: Stanza) -> bool {
        self.router.route_presence(presence, self.initiator.clone()).await
    }

    /// Like [`Self::send_to_session`], but returns whether the stanza was queued or forwarded.
    #[must_use]
    pub fn try_send_to_session(&self, session: &Session, stanza: Stanza) -> bool {
        self.router.forwarder.try_deliver(session, Delivery::new(stanza))
    }

    /// Sends an IQ request from a local JID and waits for the response. See [`Router::request`].
    ///
    /// # Errors
    /// Fails if the recipient returns an error or the request times out.
    pub async fn request(&self, iq: Stanza, timeout: Duration) -> Result<Stanza, RequestError> {
        self.router
            .request_tracker
            .request_for(&self.router, iq, timeout, self.initiator.clone())
            .await
    }

    /// Sends presence to many accounts, transmitting it only once to each peer.
    pub async fn broadcast_presence(&self, presence: &Stanza, to: impl IntoIterator<Item = Jid> + Send) {
        self.router.broadcast_presence(presence, to).await;
    }

    /// Broadcasts a snapshot of the session's available presence to `viewers`, and records that they have seen it. The
    /// resync corrects it if it is [overtaken](Self::recheck_sent_presence).
    pub async fn broadcast_snapshot(&self, session: &Session, presence: &Arc<Stanza>, viewers: &HashSet<Jid>) {
        session.viewers.add(viewers);
        let recipients: Vec<Jid> = viewers.iter().cloned().collect();
        self.broadcast_presence(presence, recipients).await;
        self.recheck_sent_presence(session, presence, viewers);
    }

    /// Sends presence to the recipients' sessions on peers only.
    pub fn send_presence_to_nodes(&self, presence: &Stanza, to: &[Jid]) {
        self.router.forwarder.send_presence_to_nodes(presence, to);
    }

    /// Sends a message to the same feature on every peer where one of `accounts` has a session. See
    /// [`Feature::on_peer_message`](crate::Feature::on_peer_message).
    pub fn send_to_nodes<'a>(&self, feature: &str, accounts: impl IntoIterator<Item = &'a Jid>, stanza: &Stanza) {
        self.router.forwarder.send_to_nodes(feature, accounts, stanza);
    }

    /// Like [`Self::send_to_nodes`], for a presence probe. It also reaches the peers whose sessions have announced
    /// themselves but are not in this node's session directory yet.
    pub fn send_probe_to_nodes<'a>(
        &self,
        feature: &str,
        accounts: impl IntoIterator<Item = &'a Jid> + Clone,
        probe: &Stanza,
    ) {
        // In this order, a session whose entry arrives between the two steps is probed twice instead of not at all.
        for (node, account) in self.resync().presence.unlisted_nodes(self, accounts.clone()) {
            self.router
                .forwarder
                .send_feature_message(node, feature, account, probe);
        }
        self.send_to_nodes(feature, accounts, probe);
    }

    /// Calls [`Feature::on_peer_message`](crate::Feature::on_peer_message) on every node with a resource of the
    /// account, including this one, so that one handler serves all resources. Waits only for this node.
    pub async fn send_to_account_nodes(&self, feature: &str, account: &Jid, stanza: Stanza) {
        self.send_to_nodes(feature, [account], &stanza);

        let local = self
            .local_sessions(account)
            .first()
            .map(|session| session.account.clone());
        if let Some(account) = local
            && let Some(feature) = self.features().find_by_name(feature)
        {
            feature.on_peer_message(self, &account, stanza).await;
        }
    }

    /// Deletes a message that the session has locked. See
    /// [`MessageLog::discard_message`](crate::MessageLog::discard_message).
    pub fn discard_message(&self, session: &Session, row: LogId) {
        self.router.message_log.discard_message(session, row);
    }
}
