//! Presence privilege (XEP-0356 §7), which lets a component see the presence of all users on a host.

use std::sync::{Arc, OnceLock};

use protocol::{Jid, Kind, PresenceType, Stanza};
use router::{Context, Feature, FilterResult, Hosts, Phase, RoutingState, Session, SessionEntry, Side, async_trait};

use crate::{LiveSettings, Privileges, Server};

/// Copies user presence to privileged components.
pub struct PrivilegedPresence {
    settings: LiveSettings,
    hosts: OnceLock<Arc<Hosts>>,
}

impl PrivilegedPresence {
    /// Creates the feature. Privilege changes in `settings` take effect immediately.
    #[must_use]
    pub fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            hosts: OnceLock::new(),
        })
    }

    /// Returns a copy of `presence` for each component that is allowed to see the sender.
    fn copies_for_components(&self, presence: &Stanza) -> Vec<Stanza> {
        let settings = self.settings.load();
        let host = presence.from.as_ref().map_or("", Jid::domain);
        let may_see = |privileges: &&Privileges| {
            privileges.can_see_presence && self.hosts.get().is_some_and(|hosts| privileges.covers(hosts, host))
        };
        let components = settings.privileges.iter().filter(may_see);
        components
            .filter_map(|privileges| Some(presence.clone().to(privileges.domain.parse().ok()?)))
            .collect()
    }

    async fn send_unavailable(&self, cx: &Context, client: &Jid) {
        for copy in self.copies_for_components(&Stanza::presence(PresenceType::Unavailable).from(client.clone())) {
            cx.send(copy).await;
        }
    }
}

#[async_trait]
impl Feature for PrivilegedPresence {
    fn name(&self) -> &'static str {
        "privileged_presence"
    }

    async fn settings_changed(&self, cx: &Context) {
        self.hosts.get_or_init(|| cx.shared_hosts());
    }

    fn filters(&self) -> &'static [(Side, Phase)] {
        &[(Side::Sending, Phase::Observe)]
    }

    fn filter(&self, _side: Side, _phase: Phase, flow: &mut RoutingState<'_>) -> FilterResult {
        if let Kind::Presence(PresenceType::Available | PresenceType::Unavailable) = flow.stanza.kind
            && flow.stanza.to.is_none()
        {
            self.copies_for_components(&flow.stanza)
                .into_iter()
                .for_each(|copy| flow.send(copy));
        }
        FilterResult::Continue
    }

    async fn session_ended(&self, cx: &Context, session: &Arc<Session>) {
        if session.has_been_available() {
            self.send_unavailable(cx, &session.jid).await;
        }
    }

    async fn sessions_lost(&self, cx: &Context, lost: &[Arc<SessionEntry>]) {
        // Every node is notified of the lost sessions, but only one should report them. A session has a priority only
        // if it was available.
        let has_lowest_node_id = cx.has_lowest_node_id();
        for entry in lost
            .iter()
            .filter(|entry| has_lowest_node_id && entry.priority.is_some())
        {
            self.send_unavailable(cx, &entry.jid).await;
        }
    }
}

impl Server {
    /// Returns the presence of all online users, for a component that has just been granted the privilege (§7.2).
    ///
    /// Sessions on other nodes are reported with an empty presence, because only their JIDs are known here.
    pub(crate) fn initial_presence(&self, privileges: &Privileges) -> Vec<Stanza> {
        if !privileges.can_see_presence {
            return Vec::new();
        }
        let Ok(to) = privileges.domain.parse::<Jid>() else {
            return Vec::new();
        };

        let local = self.router.directory().all().into_iter();
        let local = local.filter_map(|session| Some(Stanza::clone(&*session.presence()?).from(session.jid.clone())));
        let hosts = self.router.hosts().list().into_iter();
        let remote = hosts
            .flat_map(|host| self.router.session_table().remote_sessions_at(&host))
            .filter(|entry| entry.priority.is_some());
        let remote = remote.map(|entry| Stanza::presence(PresenceType::Available).from(entry.jid.clone()));
        let is_covered =
            |stanza: &Stanza| privileges.covers(self.router.hosts(), stanza.from.as_ref().map_or("", Jid::domain));
        local
            .chain(remote)
            .filter(is_covered)
            .map(|presence| presence.to(to.clone()))
            .collect()
    }
}
