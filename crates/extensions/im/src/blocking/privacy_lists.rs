//! XEP-0016: Privacy Lists, as a compatibility layer for clients that do not support the blocking command.
//!
//! Only three lists exist. One mirrors the blocklist (XEP-0191 §5), and a session activates the other two to become
//! invisible or visible again (XEP-0126 §3.1, §3.3). The blocklist applies whichever list is active. All other rules
//! are rejected.

use std::collections::BTreeSet;

use protocol::{
    Condition, Element, Jid, StanzaError, ns,
    xep::privacy_lists::{PrivacyRequest, Rule, RuleTarget, StanzaKinds},
};
use router::{Account, IqResult, Request, Session};

use super::Blocking;
use crate::{
    contact::{
        audience::{broadcast, send_to_session, unavailable},
        push,
    },
    errors,
};

/// Name of the list that mirrors the blocklist. This is the name that Psi has always used.
const BLOCKED_LIST: &str = "blocked";

/// Name of the list that hides a session's presence.
const INVISIBLE_LIST: &str = "invisible";

/// Name of the list that makes a session visible again.
const VISIBLE_LIST: &str = "visible";

/// Session flag: the client uses privacy lists and therefore receives list pushes (§2.2).
const INTERESTED_FLAG: &str = ns::PRIVACY_LISTS;

pub(super) async fn handle_iq(feature: &Blocking, request: &Request) -> IqResult {
    let account = errors::require_account(request)?;
    let parsed = PrivacyRequest::parse(&request.payload, request.is_set())?;
    if let Some(session) = &request.sender_session {
        session.set_flag(INTERESTED_FLAG);
    }
    let blocked = blocked_jids(account);
    match parsed {
        PrivacyRequest::GetNames => {
            let is_invisible = request
                .sender_session
                .as_ref()
                .is_some_and(|session| session.is_invisible());
            Ok(Some(list_names_response(&blocked, is_invisible)))
        }
        PrivacyRequest::Get(name) if name == INVISIBLE_LIST => Ok(Some(presence_list(INVISIBLE_LIST, "deny"))),
        PrivacyRequest::Get(name) if name == VISIBLE_LIST => Ok(Some(presence_list(VISIBLE_LIST, "allow"))),
        PrivacyRequest::Set(name, rules) if name == INVISIBLE_LIST && is_invisible_list(&rules) => Ok(None),
        PrivacyRequest::Set(name, rules) if name == VISIBLE_LIST && rules.iter().all(|rule| !rule.is_deny) => Ok(None),
        PrivacyRequest::SetActive(Some(name)) if name == INVISIBLE_LIST => set_invisible(request, true).await,
        PrivacyRequest::SetActive(Some(name)) if name == VISIBLE_LIST => set_invisible(request, false).await,
        PrivacyRequest::SetDefault(Some(name)) if name == INVISIBLE_LIST => Err(unsupported()),
        PrivacyRequest::Get(name) => {
            check_exists(&name, &blocked)?;
            Ok(Some(blocked_list_response(&blocked)))
        }
        PrivacyRequest::Set(name, rules) => {
            if name != BLOCKED_LIST {
                return Err(unsupported());
            }
            replace(feature, request, account, &blocked, &denied_jids(rules)?).await
        }
        PrivacyRequest::SetActive(name) => {
            name.map_or(Ok(()), |name| check_exists(&name, &blocked))?;
            set_invisible(request, false).await
        }
        PrivacyRequest::SetDefault(Some(name)) => {
            check_exists(&name, &blocked)?;
            Ok(None)
        }
        PrivacyRequest::SetDefault(None) if blocked.is_empty() => Ok(None),
        PrivacyRequest::SetDefault(None) => Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "the blocklist cannot be disabled; remove JIDs from the list instead",
        )),
    }
}

/// Notifies `session` of a blocklist change if it uses privacy lists.
pub(super) fn push_to(session: &Session) {
    if session.has_flag(INTERESTED_FLAG) {
        let change = Element::new("query", ns::PRIVACY_LISTS).child(named_element("list", BLOCKED_LIST));
        send_to_session(session, push::new_push(&session.jid).child(&change));
    }
}

/// Hides or reveals the requesting session's presence.
async fn set_invisible(request: &Request, is_invisible: bool) -> IqResult {
    let session = request.sender_session.as_ref().ok_or_else(unsupported)?;
    if session.set_invisible(is_invisible)
        && let Some(presence) = session.presence()
    {
        let offline = unavailable(&session.jid);
        broadcast(&request.cx, session, if is_invisible { &offline } else { &presence }).await;
        if is_invisible {
            crate::presence::record_last_logout(&request.cx, &session.account, "");
        }
    }
    Ok(None)
}

fn presence_list(list: &str, action: &str) -> Element {
    let element = |name| Element::new(name, ns::PRIVACY_LISTS);
    let item = element("item").attr("action", action).attr("order", "1");
    let list = named_element("list", list).child(item.child(element("presence-out")));
    element("query").child(list)
}

/// Returns whether the only effect of `rules` is to hide the user's presence from everyone.
fn is_invisible_list(rules: &[Rule]) -> bool {
    let Some((first, later)) = rules.split_first() else {
        return false;
    };
    let hides = first.is_deny && first.target == RuleTarget::All && first.stanzas == StanzaKinds::PresenceOut;
    hides && later.iter().all(|rule| !rule.is_deny)
}

fn blocked_jids(account: &Account) -> BTreeSet<String> {
    let profile = account.loaded_profile();
    profile.map_or_else(BTreeSet::new, |profile| {
        profile.blocked().addresses().map(str::to_owned).collect()
    })
}

/// Checks that `name` refers to the blocklist. An empty list is treated as nonexistent (§2.1).
fn check_exists(name: &str, blocked: &BTreeSet<String>) -> Result<(), StanzaError> {
    if name == BLOCKED_LIST && !blocked.is_empty() {
        return Ok(());
    }
    Err(Condition::ItemNotFound.into())
}

/// Builds the response that enumerates the lists. The invisible list is included only while it is active. Otherwise,
/// clients would offer to edit it, which is not supported.
fn list_names_response(blocked: &BTreeSet<String>, is_invisible: bool) -> Element {
    let has_list = !blocked.is_empty();
    let children = [
        is_invisible.then(|| named_element("active", INVISIBLE_LIST)),
        has_list.then(|| named_element("default", BLOCKED_LIST)),
        has_list.then(|| named_element("list", BLOCKED_LIST)),
        is_invisible.then(|| named_element("list", INVISIBLE_LIST)),
    ];
    Element::new("query", ns::PRIVACY_LISTS).children_from(children.into_iter().flatten())
}

fn named_element(element: &str, list: &str) -> Element {
    Element::new(element, ns::PRIVACY_LISTS).attr("name", list)
}

fn blocked_list_response(blocked: &BTreeSet<String>) -> Element {
    let items = blocked.iter().enumerate().map(|(index, address)| {
        Element::new("item", ns::PRIVACY_LISTS)
            .attr("type", "jid")
            .attr("value", address)
            .attr("action", "deny")
            .attr("order", (index + 1).to_string())
    });
    Element::new("query", ns::PRIVACY_LISTS).child(named_element("list", BLOCKED_LIST).children_from(items))
}

/// Returns the JIDs that `rules` block. Fails on any other kind of rule, except for a trailing allow-all.
fn denied_jids(mut rules: Vec<Rule>) -> Result<BTreeSet<Jid>, StanzaError> {
    rules.pop_if(|last| !last.is_deny && last.target == RuleTarget::All);
    let blocked = rules.into_iter().map(|rule| match rule.target {
        RuleTarget::Jid(jid) if rule.is_deny && rule.stanzas == StanzaKinds::All => Ok(jid),
        _ => Err(unsupported()),
    });
    blocked.collect()
}

fn unsupported() -> StanzaError {
    StanzaError::with_text(
        Condition::FeatureNotImplemented,
        "only three privacy lists are supported: 'blocked' can only block JIDs, activating 'invisible' hides your \
         presence from everyone, and activating 'visible' shows it again",
    )
}

/// Replaces the contents of the blocklist with `wanted`.
async fn replace(
    feature: &Blocking,
    request: &Request,
    account: &Account,
    blocked: &BTreeSet<String>,
    wanted: &BTreeSet<Jid>,
) -> IqResult {
    let cx = &request.cx;
    let to_block: Vec<Jid> = wanted
        .iter()
        .filter(|jid| !blocked.contains(jid.as_str()))
        .cloned()
        .collect();
    if !to_block.is_empty() {
        feature.block(cx, account, &to_block).await?;
    }
    let is_wanted = |address: &String| wanted.iter().any(|jid| jid.as_str() == address);
    let to_unblock: Vec<String> = blocked.iter().filter(|address| !is_wanted(address)).cloned().collect();
    if !to_unblock.is_empty() {
        feature.unblock(cx, account, &to_unblock).await?;
    }
    Ok(None)
}
