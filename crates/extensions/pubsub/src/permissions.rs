//! Node access control (XEP-0060 §4.1, §4.5).

use protocol::{
    Condition, StanzaError,
    xep::pubsub::{AccessModel, Affiliation, NodeConfig, Problem, PublishModel, SubscriptionState},
};

/// The roster of the account that a node belongs to.
pub(crate) trait Roster {
    /// Returns whether `bare_jid` may see the account's presence.
    fn shares_presence_with(&self, bare_jid: &str) -> bool;

    /// Returns whether `bare_jid` is a contact in any of `groups`.
    fn is_in_any_group(&self, bare_jid: &str, groups: &[String]) -> bool;
}

/// An operation on a node that requires authorization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Subscribe, or request a subscription.
    Subscribe,
    /// Read items.
    Read,
    /// Publish items and retract one's own.
    Publish,
    /// Everything else: configure, purge or delete the node, retract others' items, and manage access.
    Manage,
}

/// Whether an affiliation allows an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Permission {
    Yes,
    /// Depends on the node's access model or publish model.
    ByModel,
    No,
}

/// Permissions per affiliation, in the order subscribe, read, publish, manage.
const PERMISSIONS: [(Affiliation, [Permission; 4]); 6] = {
    use Permission::{ByModel, No, Yes};
    [
        (Affiliation::Owner, [Yes, Yes, Yes, Yes]),
        (Affiliation::Publisher, [Yes, Yes, Yes, No]),
        (Affiliation::PublishOnly, [No, No, Yes, No]),
        (Affiliation::Member, [Yes, Yes, ByModel, No]),
        (Affiliation::None, [ByModel, ByModel, ByModel, No]),
        (Affiliation::Outcast, [No, No, No, No]),
    ]
};

/// An entity and its relationship to a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entity<'a> {
    /// Bare JID.
    pub(crate) bare_jid: &'a str,
    pub(crate) affiliation: Affiliation,
    pub(crate) subscription: SubscriptionState,
}

impl Entity<'_> {
    /// Checks that the entity may perform `action` on a node with this configuration.
    ///
    /// # Errors
    /// Returns the error that XEP-0060 specifies for the denial.
    pub(crate) fn check(self, action: Action, config: &NodeConfig, roster: &impl Roster) -> Result<(), StanzaError> {
        let row = PERMISSIONS
            .iter()
            .find(|(affiliation, _)| *affiliation == self.affiliation);
        match row.map_or(Permission::No, |(_, permissions)| permissions[action as usize]) {
            Permission::Yes => Ok(()),
            Permission::No => Err(Condition::Forbidden.into()),
            Permission::ByModel if action == Action::Publish => self.check_publish_model(config),
            Permission::ByModel => self
                .check_access_model(action, config, roster)
                .map_err(StanzaError::from),
        }
    }

    fn check_publish_model(self, config: &NodeConfig) -> Result<(), StanzaError> {
        let is_allowed = match config.publish_model {
            PublishModel::Publishers => false,
            PublishModel::Subscribers => self.subscription == SubscriptionState::Subscribed,
            PublishModel::Open => true,
        };
        if is_allowed {
            Ok(())
        } else {
            Err(Condition::Forbidden.into())
        }
    }

    fn check_access_model(self, action: Action, config: &NodeConfig, roster: &impl Roster) -> Result<(), Problem> {
        let (is_allowed, problem) = match config.access {
            AccessModel::Open => return Ok(()),
            AccessModel::Presence => (
                roster.shares_presence_with(self.bare_jid),
                Problem::PresenceSubscriptionRequired,
            ),
            AccessModel::Roster => (
                roster.shares_presence_with(self.bare_jid)
                    && roster.is_in_any_group(self.bare_jid, &config.roster_groups),
                Problem::NotInRosterGroup,
            ),
            // Anyone may request a subscription.
            AccessModel::Authorize => (
                action == Action::Subscribe || self.subscription == SubscriptionState::Subscribed,
                Problem::NotSubscribed,
            ),
            AccessModel::Whitelist => (false, Problem::ClosedNode),
        };
        if is_allowed { Ok(()) } else { Err(problem) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::owner::EMPTY_ROSTER;

    /// Returns `yes` if the action is allowed, or else the name of the most specific error condition.
    fn outcome(entity: Entity<'_>, action: Action, config: &NodeConfig) -> String {
        match entity.check(action, config, &EMPTY_ROSTER) {
            Ok(()) => "yes".to_owned(),
            Err(error) => {
                let condition = error.condition;
                let detail = error.application;
                detail.map_or_else(|| condition.as_str().to_owned(), |detail| detail.name.to_string())
            }
        }
    }

    #[test]
    fn affiliations_take_precedence_over_models() {
        let closed = NodeConfig {
            access: AccessModel::Whitelist,
            ..NodeConfig::pep_default()
        };
        let open = NodeConfig {
            access: AccessModel::Open,
            publish_model: PublishModel::Open,
            ..NodeConfig::pep_default()
        };
        for (affiliation, in_closed, in_open) in [
            (Affiliation::Owner, ["yes"; 4], ["yes"; 4]),
            (
                Affiliation::Publisher,
                ["yes", "yes", "yes", "forbidden"],
                ["yes", "yes", "yes", "forbidden"],
            ),
            (
                Affiliation::PublishOnly,
                ["forbidden", "forbidden", "yes", "forbidden"],
                ["forbidden", "forbidden", "yes", "forbidden"],
            ),
            (
                Affiliation::Member,
                ["yes", "yes", "forbidden", "forbidden"],
                ["yes", "yes", "yes", "forbidden"],
            ),
            (
                Affiliation::None,
                ["closed-node", "closed-node", "forbidden", "forbidden"],
                ["yes", "yes", "yes", "forbidden"],
            ),
            (Affiliation::Outcast, ["forbidden"; 4], ["forbidden"; 4]),
        ] {
            let entity = Entity {
                bare_jid: "romeo@montague.example",
                affiliation,
                subscription: SubscriptionState::None,
            };
            for (config, expected) in [(&closed, in_closed), (&open, in_open)] {
                let actions = [Action::Subscribe, Action::Read, Action::Publish, Action::Manage];
                assert_eq!(
                    actions.map(|action| outcome(entity, action, config)),
                    expected,
                    "{affiliation:?}"
                );
            }
        }
    }

    #[test]
    fn models_apply_to_unaffiliated_entities() {
        use AccessModel::{Authorize, Open, Presence, Roster, Whitelist};
        let none = SubscriptionState::None;
        let pending = SubscriptionState::Pending;
        let subscribed = SubscriptionState::Subscribed;
        for (access, subscription, subscribe, read) in [
            (Open, none, "yes", "yes"),
            (
                Presence,
                none,
                "presence-subscription-required",
                "presence-subscription-required",
            ),
            // An existing subscription must not grant access once the presence subscription is gone.
            (
                Presence,
                subscribed,
                "presence-subscription-required",
                "presence-subscription-required",
            ),
            (Roster, subscribed, "not-in-roster-group", "not-in-roster-group"),
            (Authorize, none, "yes", "not-subscribed"),
            (Authorize, pending, "yes", "not-subscribed"),
            (Authorize, subscribed, "yes", "yes"),
            (Whitelist, subscribed, "closed-node", "closed-node"),
        ] {
            let config = NodeConfig {
                access,
                publish_model: PublishModel::Subscribers,
                ..NodeConfig::pep_default()
            };
            let entity = Entity {
                bare_jid: "romeo@montague.example",
                affiliation: Affiliation::None,
                subscription,
            };
            let publish = if subscription == subscribed { "yes" } else { "forbidden" };
            let expected = [subscribe, read, publish, "forbidden"];
            let actions = [Action::Subscribe, Action::Read, Action::Publish, Action::Manage];
            assert_eq!(
                actions.map(|action| outcome(entity, action, &config)),
                expected,
                "{access:?} {subscription:?}"
            );
        }
    }
}
