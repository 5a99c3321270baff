//! Fans out presence and feature messages to sessions on peers, sending one copy per node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use protocol::{Jid, Kind, PresenceType, Stanza};

use super::frame::{self, Frame, MAX_JIDS_PER_FRAME};
use crate::{Account, Forwarder, Router, RoutingState, presence, resync::presence::resend_if_moved};

impl Router {
    /// Sends presence to many JIDs. Each peer with matching sessions receives one copy along with the recipient list.
    /// Presence for services and remote servers is routed from this node.
    pub async fn broadcast_presence(self: &Arc<Self>, presence: &Stanza, to: impl IntoIterator<Item = Jid> + Send) {
        let to: Vec<Jid> = to.into_iter().collect();
        // Local delivery can wait for the database, so a session may leave for a peer that has already handled its copy.
        let mut local_sessions = Vec::new();
        if !self.cluster_state.is_standalone() {
            local_sessions.extend(to.iter().flat_map(|jid| self.directory.sessions(jid.bare_str())));
        }

        self.forwarder.send_presence_to_nodes(presence, &to);
        for jid in to {
            let is_account = self.hosts().contains(jid.domain());
            let presence = presence.clone().to(jid);
            match is_account {
                true => self.route_locally(presence).await,
                false => self.route(presence).await,
            }
        }

        for session in local_sessions {
            resend_if_moved(self, &session, presence);
        }
    }

    /// Sends presence to sessions on this node only.
    pub(crate) async fn route_locally(self: &Arc<Self>, stanza: Stanza) {
        let mut flow = RoutingState::new(stanza, None);
        flow.local_only = true;
        let outcome = presence::route_inbound(self, &mut flow).await;
        self.finish(flow, outcome).await;
    }
}

impl Forwarder {
    /// Like [`Router::broadcast_presence`], but only for sessions on peers.
    pub(crate) fn send_presence_to_nodes(&self, presence: &Stanza, to: &[Jid]) {
        if self.cluster_state.remote_sessions.len() == 0 {
            return;
        }
        let mut by_node: BTreeMap<u64, Vec<Jid>> = BTreeMap::new();
        for jid in to {
            for node in self.cluster_state.nodes_with_sessions(jid) {
                by_node.entry(node).or_default().push(jid.clone());
            }
        }
        for (node, recipients) in by_node {
            self.send_presence(node, &recipients, presence);
        }
    }

    /// Sends presence to the recipients' sessions on `node`.
    pub(crate) fn send_presence(&self, node: u64, to: &[Jid], presence: &Stanza) {
        let is_available = |from: &Jid| {
            self.directory
                .find(from)
                .is_some_and(|session| session.priority().is_some())
        };
        let is_sender_unavailable = presence.kind == Kind::Presence(PresenceType::Unavailable)
            && !presence.from.as_ref().is_some_and(is_available);

        let stanza = frame::encode_stanza(presence);
        for recipients in to.chunks(MAX_JIDS_PER_FRAME) {
            let to = recipients.iter().map(Jid::as_str).collect();
            let frame = Frame::Presence {
                to,
                is_sender_unavailable,
                stanza: &stanza,
            };
            self.throttle_author(presence, self.cluster_state.send(node, &frame));
        }
    }

    /// Throttles the stanza's sender if it is a session on this node.
    pub(crate) fn throttle_author(&self, stanza: &Stanza, pause: Duration) {
        if !pause.is_zero()
            && let Some(from) = &stanza.from
            && let Some(session) = self.directory.find(from)
        {
            session.throttle(pause);
        }
    }

    /// Sends a message once to the same feature on every peer where one of `accounts` has a session.
    pub(crate) fn send_to_nodes<'a>(
        &self,
        feature: &str,
        accounts: impl IntoIterator<Item = &'a Jid>,
        stanza: &Stanza,
    ) {
        if self.cluster_state.remote_sessions.len() == 0 {
            return;
        }
        let mut by_node: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
        for account in accounts {
            for node in self.cluster_state.nodes_with_sessions(account) {
                by_node.entry(node).or_default().push(account.bare_str());
            }
        }
        self.send_feature_messages(feature, by_node, stanza);
    }

    /// Sends a message about `accounts` to the same feature on every peer, which also reaches the sessions that this
    /// node's directory does not list yet.
    pub fn send_to_all_nodes<'a>(&self, feature: &str, accounts: impl IntoIterator<Item = &'a Jid>, stanza: &Stanza) {
        if self.cluster_state.is_standalone() {
            return;
        }
        let accounts: Vec<&str> = accounts.into_iter().map(Jid::bare_str).collect();
        let nodes = self.cluster_state.peers().nodes().into_iter();
        self.send_feature_messages(feature, nodes.map(|node| (node, accounts.clone())).collect(), stanza);
    }

    fn send_feature_messages(&self, feature: &str, by_node: BTreeMap<u64, Vec<&str>>, stanza: &Stanza) {
        let stanza = frame::encode_stanza(stanza);
        for (node, accounts) in by_node {
            for accounts in accounts.chunks(MAX_JIDS_PER_FRAME) {
                let frame = Frame::FeatureMessage {
                    feature,
                    accounts: accounts.to_vec(),
                    stanza: &stanza,
                };
                self.cluster_state.send(node, &frame);
            }
        }
    }

    /// Sends a message about an account to the same feature on `node`, even if the account no longer has a session
    /// there.
    pub fn send_feature_message(&self, node: u64, feature: &str, account: &Jid, stanza: &Stanza) {
        let stanza = frame::encode_stanza(stanza);
        let frame = Frame::FeatureMessage {
            feature,
            accounts: vec![account.bare_str()],
            stanza: &stanza,
        };
        self.cluster_state.send(node, &frame);
    }

    /// Asks all peers to deliver the account's stored messages, once the new ones are committed to the message log.
    /// This includes peers with no known session for the account, because a new session there may have read the log
    /// before the commit.
    pub fn notify_waiting(&self, account: &Account) {
        let cluster_state = &self.cluster_state;
        if cluster_state.is_standalone() {
            return;
        }
        for node in cluster_state.peers().nodes() {
            let account = account.jid.as_str();
            cluster_state.send_after_commit(node, &Frame::MessagesWaiting { account });
        }
    }
}
