//! Recognizes the privacy list rules that the server can enforce.

use protocol::{
    Condition, Jid, StanzaError,
    xep::privacy_lists::{Rule, RuleTarget, StanzaKinds},
};

use super::stored::Denied;

/// Returns the JIDs that `rules` block.
///
/// # Errors
/// Returns `feature-not-implemented` if the blocklist cannot express the rules.
pub(super) fn denied_jids(rules: &[Rule], is_openfire_compatible: bool) -> Result<Denied, StanzaError> {
    let mut denied = Denied::new();
    // Going backward, `denied` holds the JIDs for which the current rule could make an exception.
    for rule in rules.iter().rev() {
        match (&rule.target, rule.is_deny) {
            (RuleTarget::Jid(jid), true) if is_block(rule.stanzas, is_openfire_compatible) => {
                denied.insert(jid.clone());
            }
            (RuleTarget::Jid(jid), false) if !denied.iter().any(|other| overlap(jid, other)) => {}
            (RuleTarget::All | RuleTarget::Contacts, false) if denied.is_empty() => {}
            _ => return Err(unsupported()),
        }
    }
    Ok(denied)
}

/// Returns whether denying these stanza kinds is treated as blocking, which denies all of them.
fn is_block(stanzas: StanzaKinds, is_openfire_compatible: bool) -> bool {
    match stanzas {
        // COMPAT(Spark, 3.0): "Block contact" denies only messages and outbound presence.
        StanzaKinds::All | StanzaKinds::MessagesAndPresenceOut => true,
        // COMPAT(Openfire clients): many block this way, but other users may only want to mute a contact.
        StanzaKinds::Messages => is_openfire_compatible,
        StanzaKinds::PresenceOut | StanzaKinds::Other => false,
    }
}

/// Returns whether some sender could match both JIDs (§2.1).
fn overlap(one: &Jid, other: &Jid) -> bool {
    let is_same_user = one.local().zip(other.local()).is_none_or(|(one, other)| one == other);
    one.domain() == other.domain() && is_same_user
}

/// Returns whether the only effect of `rules` is to hide the user's presence from everyone.
pub(super) fn is_invisible_list(rules: &[Rule]) -> bool {
    let Some((first, later)) = rules.split_first() else {
        return false;
    };
    let hides = first.is_deny && first.target == RuleTarget::All && first.stanzas == StanzaKinds::PresenceOut;
    hides && later.iter().all(|rule| !rule.is_deny)
}

pub(super) fn unsupported() -> StanzaError {
    StanzaError::with_text(
        Condition::FeatureNotImplemented,
        "a privacy list can only block JIDs completely; to hide your presence from everyone, activate the list \
         'invisible'",
    )
}
