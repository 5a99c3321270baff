//! Applies roster edits and pushes them to clients (RFC 6121 §2.1.6, §2.6).
//!
//! Invariant: a session receives pushes in roster version order. Clients remember the version of the last push, so
//! reordering would leave them with stale state or make them miss a change at their next login.
//!
//! Within a node, [`Account::push_lock`] is held from an edit until its push. Each node also pushes the edits announced
//! by its peers, which can arrive out of order. When a node sees a gap in the versions, it reads the missed changes
//! from the database and ignores their announcements once they arrive.

use std::{collections::BTreeSet, sync::Arc};

use protocol::{Child, Element, Jid, Stanza, StreamCondition, StreamError, ns};
use router::{Account, Context, Profile, PushLock, Session};
use storage::{ListQuota, RosterChange, RosterEdit, RosterEdited, RosterItem, RosterSince, StorageError};

use super::{
    State,
    audience::send_to_session,
    push::{
        PARTIAL_VERSION, interested, item_for_client, item_push, new_push, parse_version, removed_item, version,
        visible_change,
    },
};

/// Maximum number of missed changes to push in one batch. Beyond this, clients reload the full roster at their next
/// login.
const CATCH_UP_MAX: usize = 100;

/// A roster edit that has been stored but not yet pushed.
///
/// It holds the account's push lock. The caller must push it before sending any stanza that another account might reply
/// to, because handling the reply may need the same lock.
#[must_use = "the edit must be pushed to clients"]
pub(crate) struct StoredEdit {
    edited: RosterEdited,
    /// The account's push lock, which guards the last roster version pushed to this node's sessions.
    pushed: PushLock,
}

/// Takes the push lock and stores the edit that `decide` returns for the contact's current item.
///
/// # Errors
/// See [`Account::edit_contact`].
pub(crate) async fn edit(
    cx: &Context,
    account: &Account,
    contact: &Jid,
    quota: impl Into<ListQuota>,
    decide: impl FnOnce(Option<&RosterItem>) -> RosterEdit + Send,
) -> Result<StoredEdit, StorageError> {
    let pushed = account.push_lock().await;
    let edited = account.edit_contact(cx.storage(), contact, quota, decide).await?;
    Ok(StoredEdit { edited, pushed })
}

/// Takes the push lock and removes the contact stored under `address`.
///
/// # Errors
/// See [`Account::remove_contact`].
pub(crate) async fn remove(cx: &Context, account: &Account, address: &str) -> Result<StoredEdit, StorageError> {
    let pushed = account.push_lock().await;
    let edited = account.remove_contact(cx.storage(), address).await?;
    Ok(StoredEdit { edited, pushed })
}

impl StoredEdit {
    /// Returns the subscription state before the edit.
    pub(crate) fn before(&self) -> State {
        State::from_item(self.edited.before.as_ref())
    }

    /// Like [`Self::push`], but pushes even if nothing visible changed, because a client that requests an edit waits
    /// for the push (RFC 6121 §2.3.2, §3.1.2).
    pub(crate) async fn confirm(self, cx: &Context, account: &Account) {
        if visible_change(account, &self.edited).is_none()
            && let Some(item) = &self.edited.after
        {
            let item = item_for_client(&item.jid, Some(item), &account.shared_subscription(&item.jid));
            push_item(cx, account, item, self.pushed.unwrap_or(self.edited.version));
        }
        self.push(cx, account).await;
    }

    /// Pushes the edit to the interested sessions on all nodes and returns it.
    pub(crate) async fn push(self, cx: &Context, account: &Account) -> RosterEdited {
        let Self { edited, mut pushed } = self;
        if edited.before != edited.after {
            let item = visible_change(account, &edited);
            let query = Element::new("query", ns::ROSTER)
                .attr("ver", version(edited.version, account.shared_fingerprint()))
                .children_from(item.clone());
            push_in_order(cx, account, &mut pushed, edited.version, item).await;
            // Announce every version to peers, even if the change is not visible to clients, so that they see no gap.
            cx.send_to_nodes("roster", [&account.jid], &new_push(&account.jid).child(&query));
        }
        edited
    }
}

/// Pushes a change that another node has made and announced with [`StoredEdit::push`].
pub(crate) async fn push_peer_change(cx: &Context, account: &Account, notice: &Stanza) {
    let Some(query) = notice.find("query", ns::ROSTER).map(Child::to_element) else {
        return;
    };
    let Some((version, _)) = query.get("ver").and_then(parse_version) else {
        return;
    };
    let mut pushed = account.push_lock().await;
    let item = query.elements().next().map(|item| current_item(account, item, version));
    push_in_order(cx, account, &mut pushed, version, item).await;
}

/// Pushes the items that differ from `before` after the roster has been reloaded from the database.
///
/// The database may have lost a commit, for example in a failover. No sequence of roster versions describes such a
/// rollback, so the pushes carry [`PARTIAL_VERSION`].
pub(crate) async fn push_differences(cx: &Context, account: &Account, before: &Profile) {
    let _push_lock = account.push_lock().await;
    let Some(profile) = account.loaded() else { return };
    let old = before.contacts();
    let new = profile.contacts();
    let jids: BTreeSet<&str> = old.iter().chain(new.iter()).map(|(jid, _)| jid.as_str()).collect();
    let mut items = Vec::new();
    for jid in jids {
        let item = item_or_removal(account, jid, new.get(jid).map(Arc::as_ref));
        if item != item_or_removal(account, jid, old.get(jid).map(Arc::as_ref)) {
            items.push(item);
        }
    }

    if items.len() > CATCH_UP_MAX {
        for session in interested(cx, account) {
            let text = "too many roster changes; log in again to reload the roster";
            session.close(StreamError::with_text(StreamCondition::Reset, text));
        }
        return;
    }
    for item in items {
        push_with_version(cx, account, Some(item), PARTIAL_VERSION);
    }
}

/// Rebuilds an announced item from local state where possible, because shared groups may have changed in the meantime.
fn current_item(account: &Account, announced: &Element, version: i64) -> Element {
    let contacts = account.loaded().map(Profile::contacts);
    match (contacts, announced.get("jid")) {
        (Some(contacts), Some(jid)) if contacts.version() >= version => {
            item_or_removal(account, jid, contacts.get(jid).map(Arc::as_ref))
        }
        _ => announced.clone(),
    }
}

fn item_or_removal(account: &Account, jid: &str, item: Option<&RosterItem>) -> Element {
    item_for_client(jid, item, &account.shared_subscription(jid)).unwrap_or_else(|| removed_item(jid))
}

/// Converts a stored change to the item that is pushed to clients.
pub(crate) fn changed_item(account: &Account, change: &RosterChange) -> Element {
    match change {
        RosterChange::Put(item) => item_or_removal(account, &item.jid, Some(item)),
        RosterChange::Removed(jid) => item_or_removal(account, jid, None),
    }
}

/// Records that `session` is about to receive the roster at `version`, so that all later changes are pushed to it.
pub(crate) fn set_baseline(cx: &Context, session: &Session, pushed: &mut Option<i64>, version: i64) {
    let mut others = interested(cx, &session.account).filter(|other| other.generation != session.generation);
    if pushed.is_none() || others.next().is_none() {
        *pushed = Some(version);
    }
}

/// Pushes the change with `version` to local sessions, preceded by any they have missed. `item` is `None` if the change
/// is not visible to clients.
async fn push_in_order(cx: &Context, account: &Account, pushed: &mut Option<i64>, version: i64, item: Option<Element>) {
    if interested(cx, account).next().is_none() {
        *pushed = None;
        return;
    }
    let last = pushed.unwrap_or(version - 1);
    if version <= last {
        return;
    }
    if version == last + 1 {
        push_item(cx, account, item, version);
        *pushed = Some(version);
        return;
    }

    if let Ok(RosterSince::Changes(changes)) = cx.storage().roster().since(account.id, last).await
        && changes.len() <= CATCH_UP_MAX
    {
        for (version, change) in changes {
            push_item(cx, account, Some(changed_item(account, &change)), version);
            *pushed = Some(version);
        }
        return;
    }
    // Catching up failed. Leave `pushed` unchanged so that the next change retries.
    push_with_version(cx, account, item, PARTIAL_VERSION);
}

fn push_item(cx: &Context, account: &Account, item: Option<Element>, own_version: i64) {
    let version = version(own_version, account.shared_fingerprint());
    push_with_version(cx, account, item, &version);
}

fn push_with_version(cx: &Context, account: &Account, item: Option<Element>, version: &str) {
    let Some(item) = item else { return };
    for session in interested(cx, account) {
        send_to_session(&session, item_push(&session.jid, item.clone(), version));
    }
}
