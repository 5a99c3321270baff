//! XEP-0441: Message Archive Management Preferences. Users choose whose messages are archived.

use std::collections::BTreeSet;

use protocol::{
    Condition, Jid, StanzaError,
    xep::mam::{DefaultRule, Preferences, Version},
};
use router::{Account, IqResult, Request};
use storage::{ArchivePreferences, ArchiveRule};

/// Maximum number of JIDs in the `always` and `never` lists combined.
const MAX_JIDS: usize = 1000;
/// Maximum total size of the listed JIDs.
const MAX_JID_BYTES: usize = 64 * 1024;

const RULES: [(ArchiveRule, DefaultRule); 3] = [
    (ArchiveRule::Always, DefaultRule::Always),
    (ArchiveRule::Never, DefaultRule::Never),
    (ArchiveRule::Roster, DefaultRule::Roster),
];

/// Returns the user's preferences, falling back to the server-wide `default` rule.
pub(super) async fn get(request: &Request, account: &Account, default: ArchiveRule) -> IqResult {
    let profile = account.profile(request.cx.storage()).await;
    let profile = profile.map_err(|error| request.cx.unavailable("reading archive preferences", &error))?;
    let preferences = profile.archive_preferences().as_deref().cloned();
    let preferences = preferences.unwrap_or_else(|| ArchivePreferences {
        default,
        ..ArchivePreferences::default()
    });
    Ok(Some(
        to_protocol(&preferences).to_element(Version::of(&request.payload)?),
    ))
}

/// Replaces the user's preferences and returns them as stored.
pub(super) async fn set(request: &Request, account: &Account) -> IqResult {
    let parsed = Preferences::parse(&request.payload)?;
    let jids = || parsed.always.iter().chain(&parsed.never);
    let bytes: usize = jids().map(|jid| jid.as_str().len()).sum();
    if jids().count() > MAX_JIDS || bytes > MAX_JID_BYTES {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "too many JIDs in the lists; the maximum is 1000",
        ));
    }

    let rule = RULES.iter().find(|(_, default)| *default == parsed.default);
    let list = |jids: &[Jid]| jids.iter().map(Jid::to_string).collect();
    let preferences = ArchivePreferences {
        default: rule.map_or(ArchiveRule::default(), |(rule, _)| *rule),
        always: list(&parsed.always),
        never: list(&parsed.never),
    };
    let response = to_protocol(&preferences).to_element(Version::of(&request.payload)?);
    match account.set_archive_preferences(request.cx.storage(), preferences).await {
        Ok(()) => Ok(Some(response)),
        Err(error) => Err(request.cx.unavailable("storing archive preferences", &error)),
    }
}

/// Converts stored preferences to their protocol representation, skipping invalid JIDs.
fn to_protocol(preferences: &ArchivePreferences) -> Preferences {
    let rule = RULES.iter().find(|(rule, _)| *rule == preferences.default);
    let list = |addresses: &BTreeSet<String>| {
        let valid = addresses.iter().filter_map(|address| address.parse().ok());
        valid.collect()
    };
    Preferences {
        default: rule.map_or(DefaultRule::Always, |(_, default)| *default),
        always: list(&preferences.always),
        never: list(&preferences.never),
    }
}
