//! RFC 6121 appendix A: subscription states, and how the four types of subscription stanzas change them.

use protocol::PresenceType;
use router::{Contact, SharedSubscription};
use storage::{RosterItem, Subscription};

/// Subscription state between an account and one contact, as the account's server sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct State {
    /// The account sees the contact's presence.
    pub(crate) to: bool,
    /// The contact sees the account's presence.
    pub(crate) from: bool,
    /// "Pending Out": the account has requested a subscription.
    pub(crate) pending_out: bool,
    /// "Pending In": the contact has requested a subscription.
    pub(crate) pending_in: bool,
    /// The account has approved a request before it was made (§3.4).
    pub(crate) pre_approved: bool,
}

/// Determines how a client's subscription stanza is handled when the contact may come from a shared group. Shared
/// groups are managed by administrators, and grant subscriptions that are not stored in the user's roster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SharedContactRule {
    /// Handle the stanza as for any other contact.
    Normal,
    /// A group already grants the subscription. Reply with `subscribed` and change nothing.
    AlreadySubscribed,
    /// Reject the stanza, because only an administrator can cancel a subscription granted by a group.
    Reject,
}

/// The result of applying a subscription stanza to a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Transition {
    /// The new state.
    pub(crate) state: State,
    /// Whether an outbound stanza is routed to the contact, or an inbound one delivered to the account's clients.
    pub(crate) is_routed: bool,
    /// Whether the server approves an inbound request on the account's behalf (§3.1.3, §3.4.2).
    pub(crate) is_auto_approved: bool,
}

impl State {
    /// Returns the state stored in a roster item. Pass `None` for a JID that is not in the roster.
    pub(crate) fn from_item(item: Option<&RosterItem>) -> Self {
        item.map_or_else(Self::default, |item| Self {
            to: matches!(item.subscription, Subscription::To | Subscription::Both),
            from: matches!(item.subscription, Subscription::From | Subscription::Both),
            pending_out: item.ask,
            pending_in: item.pending_in.is_some(),
            pre_approved: item.approved,
        })
    }

    /// Like [`Self::from_item`], for the cached roster.
    pub(crate) fn from_contact(contact: Option<&Contact>) -> Self {
        contact.map_or_else(Self::default, |contact| Self {
            to: contact.has_subscription_to(),
            from: contact.has_subscription_from(),
            pending_out: contact.ask,
            pending_in: contact.is_pending_in,
            pre_approved: contact.approved,
        })
    }

    /// Returns the value for the roster item's `subscription` attribute.
    pub(crate) fn subscription(self) -> Subscription {
        match (self.to, self.from) {
            (false, false) => Subscription::None,
            (true, false) => Subscription::To,
            (false, true) => Subscription::From,
            (true, true) => Subscription::Both,
        }
    }

    /// Adds the subscriptions that come from shared groups.
    pub(crate) fn with_shared(self, shared: &SharedSubscription) -> Self {
        let to = self.to || shared.to;
        Self {
            to,
            from: self.from || shared.from,
            pending_out: self.pending_out && !to,
            ..self
        }
    }

    /// Decides how shared groups affect an outbound stanza of type `kind`.
    pub(crate) fn shared_contact_rule(self, shared: &SharedSubscription, kind: PresenceType) -> SharedContactRule {
        match kind {
            PresenceType::Subscribe if shared.to => SharedContactRule::AlreadySubscribed,
            PresenceType::Unsubscribe if shared.to && !self.to && !self.pending_out => SharedContactRule::Reject,
            PresenceType::Unsubscribed if shared.from && !self.from && !self.pending_in && !self.pre_approved => {
                SharedContactRule::Reject
            }
            _ => SharedContactRule::Normal,
        }
    }

    /// Applies an outbound stanza from the account to the contact (A.2).
    pub(crate) fn apply_outbound(self, kind: PresenceType) -> Transition {
        match kind {
            PresenceType::Subscribe => self.routed(Self {
                pending_out: !self.to,
                ..self
            }),
            PresenceType::Unsubscribe => self.routed(Self {
                to: false,
                pending_out: false,
                ..self
            }),
            PresenceType::Subscribed if self.pending_in => self.routed(Self {
                from: true,
                pending_in: false,
                ..self
            }),
            // §3.4.1: not routed, but stored until the contact sends a request.
            PresenceType::Subscribed if !self.from => self.not_routed(Self {
                pre_approved: true,
                ..self
            }),
            PresenceType::Unsubscribed if self.pending_in || self.from => self.routed(Self {
                from: false,
                pending_in: false,
                pre_approved: false,
                ..self
            }),
            PresenceType::Unsubscribed => self.not_routed(Self {
                pre_approved: false,
                ..self
            }),
            _ => self.not_routed(self),
        }
    }

    /// Applies an inbound stanza from the contact to the account (A.3).
    pub(crate) fn apply_inbound(self, kind: PresenceType) -> Transition {
        match kind {
            PresenceType::Subscribe if self.from => self.auto_approved(self),
            PresenceType::Subscribe if self.pre_approved => self.auto_approved(Self {
                from: true,
                pending_in: false,
                ..self
            }),
            PresenceType::Subscribe if !self.pending_in => self.routed(Self {
                pending_in: true,
                ..self
            }),
            PresenceType::Unsubscribe if self.from || self.pending_in => self.routed(Self {
                from: false,
                pending_in: false,
                ..self
            }),
            PresenceType::Subscribed if self.pending_out => self.routed(Self {
                to: true,
                pending_out: false,
                ..self
            }),
            PresenceType::Unsubscribed if self.to || self.pending_out => self.routed(Self {
                to: false,
                pending_out: false,
                ..self
            }),
            _ => self.not_routed(self),
        }
    }

    /// Applies an inbound subscription request that carries a valid invitation (XEP-0379 §3.5).
    pub(crate) fn apply_invited_request(self) -> Transition {
        self.auto_approved(Self {
            from: true,
            pending_in: false,
            ..self
        })
    }

    fn routed(self, state: Self) -> Transition {
        Transition {
            state,
            is_routed: true,
            is_auto_approved: false,
        }
    }

    fn not_routed(self, state: Self) -> Transition {
        Transition {
            state,
            is_routed: false,
            is_auto_approved: false,
        }
    }

    fn auto_approved(self, state: Self) -> Transition {
        Transition {
            state,
            is_routed: false,
            is_auto_approved: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use PresenceType::{Subscribe, Subscribed, Unsubscribe, Unsubscribed};

    use super::*;

    /// State names in the order of A.1. `o` is "Pending Out", `i` is "Pending In".
    const STATES: [&str; 9] = ["N", "N+o", "N+i", "N+oi", "T", "T+i", "F", "F+o", "B"];

    fn state(name: &str) -> State {
        let (subscription, pending) = name.split_once('+').unwrap_or((name, ""));
        State {
            to: matches!(subscription, "T" | "B"),
            from: matches!(subscription, "F" | "B"),
            pending_out: pending.contains('o'),
            pending_in: pending.contains('i'),
            pre_approved: false,
        }
    }

    /// Checks one row of a transition table. Each cell is the new state (or `-` if unchanged), followed by `!` if the
    /// stanza is routed or `a` if it is approved automatically.
    fn check(kind: PresenceType, change: fn(State, PresenceType) -> Transition, cells: [&str; 9]) {
        for (name, cell) in STATES.into_iter().zip(cells) {
            let before = state(name);
            let after = match cell.trim_end_matches(['!', 'a']) {
                "-" => before,
                changed => state(changed),
            };
            let expected = Transition {
                state: after,
                is_routed: cell.ends_with('!'),
                is_auto_approved: cell.ends_with('a'),
            };
            let actual = change(before, kind);
            // Pre-approval is not one of the states in A.1, and is tested separately.
            let actual = Transition {
                state: State {
                    pre_approved: false,
                    ..actual.state
                },
                ..actual
            };
            assert_eq!(actual, expected, "{kind:?} in state {name}");
        }
    }

    #[test]
    fn outbound_transitions_match_appendix_a2() {
        // Each array has one cell per state, in the order of `STATES`.
        check(
            Subscribe,
            State::apply_outbound,
            ["N+o!", "-!", "N+oi!", "-!", "-!", "-!", "F+o!", "-!", "-!"],
        );
        check(
            Unsubscribe,
            State::apply_outbound,
            ["-!", "N!", "-!", "N+i!", "N!", "N+i!", "-!", "F!", "F!"],
        );
        check(
            Subscribed,
            State::apply_outbound,
            ["-", "-", "F!", "F+o!", "-", "B!", "-", "-", "-"],
        );
        check(
            Unsubscribed,
            State::apply_outbound,
            ["-", "-", "N!", "N+o!", "-", "T!", "N!", "N+o!", "T!"],
        );
    }

    #[test]
    fn inbound_transitions_match_appendix_a3() {
        // Each array has one cell per state, in the order of `STATES`.
        check(
            Subscribe,
            State::apply_inbound,
            ["N+i!", "N+oi!", "-", "-", "T+i!", "-", "-a", "-a", "-a"],
        );
        check(
            Unsubscribe,
            State::apply_inbound,
            ["-", "-", "N!", "N+o!", "-", "T!", "N!", "N+o!", "T!"],
        );
        check(
            Subscribed,
            State::apply_inbound,
            ["-", "T!", "-", "T+i!", "-", "-", "-", "B!", "-"],
        );
        check(
            Unsubscribed,
            State::apply_inbound,
            ["-", "N!", "-", "N+i!", "N!", "N+i!", "-", "F!", "F!"],
        );
    }

    #[test]
    fn pre_approval_applies_to_later_request_unless_canceled() {
        for (name, subscribed) in [("N", "F"), ("N+o", "F+o"), ("T", "B")] {
            let approving = state(name).apply_outbound(Subscribed);
            let expected = State {
                pre_approved: true,
                ..state(name)
            };
            assert_eq!(
                approving,
                Transition {
                    state: expected,
                    is_routed: false,
                    is_auto_approved: false
                },
                "{name}"
            );

            let requested = expected.apply_inbound(Subscribe);
            let expected = Transition {
                state: State {
                    pre_approved: true,
                    ..state(subscribed)
                },
                is_routed: false,
                is_auto_approved: true,
            };
            assert_eq!(requested, expected, "{name}, after the request");

            let canceled = approving.state.apply_outbound(Unsubscribed);
            assert_eq!(
                canceled,
                Transition {
                    state: state(name),
                    is_routed: false,
                    is_auto_approved: false
                },
                "{name}, after cancellation"
            );
        }
        for name in ["F", "F+o", "B"] {
            assert_eq!(
                state(name).apply_outbound(Subscribed).state,
                state(name),
                "{name} needs no pre-approval"
            );
        }
    }

    #[test]
    fn other_presence_types_leave_state_unchanged() {
        for kind in [
            PresenceType::Available,
            PresenceType::Unavailable,
            PresenceType::Probe,
            PresenceType::Error,
        ] {
            for name in STATES {
                assert_eq!(
                    state(name).apply_outbound(kind),
                    state(name).not_routed(state(name)),
                    "{kind:?} in {name}"
                );
                assert_eq!(
                    state(name).apply_inbound(kind),
                    state(name).not_routed(state(name)),
                    "{kind:?} in {name}"
                );
            }
        }
    }
}
