//! Applies roster edits and pushes them to clients (RFC 6121 §2.1.6, §2.6).
//!
//! Invariant: a session receives pushes in roster version order. Clients remember the version of the last push, so
//! reordering would leave them with stale state or make them miss a change at their next login.
//!
//! Within a node, [`Account::roster_push_lock`] is held from an edit until its push. Each node also pushes the edits announced
//! by its peers, which can arrive out of order. When a node sees a gap in the versions, it reads the missed changes
//! from the database and ignores their announcements once they arrive. The pushes can then be ahead of the cached
//! roster, so no item is pushed from the cache until it has been reloaded.

use std::collections::BTreeSet;

use protocol::{Child, Element, Jid, Stanza, ns};
use router::{Account, Contact, Contacts, Context, Gap, Profile, RosterPushLock, Session};
use storage::{ListQuota, RosterChange, RosterDelta, RosterEdit, RosterEditOutcome, RosterItem, StorageError};

use super::{
    State,
    audience::send_to_session,
    push::{
        PARTIAL_VERSION, format_version, interested_sessions, item_for_client, item_push, new_push, parse_version,
        removed_item, visible_change,
    },
};

/// Maximum number of missed changes to push in one batch. Beyond this, the resync pushes them gradually.
const MAX_CATCH_UP_CHANGES: usize = 100;

/// A roster edit that has been stored but not yet pushed.
///
/// It holds the account's push lock. The caller must push it before sending any stanza that another account might reply
/// to, because handling the reply may need the same lock.
#[must_use = "the edit must be pushed to clients"]
pub(crate) struct StoredEdit {
    edited: RosterEditOutcome,
    /// The account's push lock, which guards the last roster version pushed to this node's sessions.
    pushed_version: RosterPushLock,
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
    let pushed_version = account.roster_push_lock().await;
    let edited = account.edit_contact(cx.storage(), contact, quota, decide).await?;
    Ok(StoredEdit { edited, pushed_version })
}

/// Takes the push lock and removes the contact stored under `raw_jid`.
///
/// # Errors
/// See [`Account::remove_contact`].
pub(crate) async fn remove(cx: &Context, account: &Account, raw_jid: &str) -> Result<StoredEdit, StorageError> {
    let pushed_version = account.roster_push_lock().await;
    let edited = account.remove_contact(cx.storage(), raw_jid).await?;
    Ok(StoredEdit { edited, pushed_version })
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
            push_item(cx, account, item, self.pushed_version.unwrap_or(self.edited.version));
        }
        self.push(cx, account).await;
    }

    /// Pushes the edit to the interested sessions on all nodes and returns it.
    pub(crate) async fn push(self, cx: &Context, account: &Account) -> RosterEditOutcome {
        let Self {
            edited,
            mut pushed_version,
        } = self;
        if edited.before != edited.after {
            let item = visible_change(account, &edited);
            if item.is_some()
                && let Some(changed) = edited.before.as_ref().or(edited.after.as_ref())
            {
                account.push_ledger.contact_pushed(&changed.jid, edited.after.as_ref());
            }
            let query = Element::new("query", ns::ROSTER)
                .attr(
                    "ver",
                    format_version(edited.version, account.shared_roster_fingerprint()),
                )
                .children_from(item.clone());
            push_in_order(cx, account, &mut pushed_version, edited.version, item).await;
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
    let mut pushed_version = account.roster_push_lock().await;
    let is_new = pushed_version.is_none_or(|last| last < version);
    let item = query
        .elements()
        .next()
        .map(|item| current_item(cx, account, item, version, is_new));
    push_in_order(cx, account, &mut pushed_version, version, item).await;
}

/// Pushes the items that differ from `before` after the roster has been reloaded from the database.
///
/// The database may have lost a commit, for example in a failover. No sequence of roster versions describes such a
/// rollback, so the pushes carry [`PARTIAL_VERSION`].
pub(crate) async fn push_differences(cx: &Context, account: &Account, before: &Profile) {
    let pushed_version = account.roster_push_lock().await;
    let Some(profile) = account.loaded_profile() else {
        return;
    };
    let old = before.contacts();
    let new = profile.contacts();
    let jids: BTreeSet<&str> = old.jids().chain(new.jids()).map(Jid::as_str).collect();
    let mut items = Vec::new();
    for jid in jids {
        let item = cached_item(account, &new, jid);
        if item != cached_item(account, &old, jid) {
            items.push(item);
        }
    }

    if items.len() > MAX_CATCH_UP_CHANGES || is_behind_pushes(account, &new, *pushed_version) {
        // Gaps are filled after a reload, and at the pace at which the client reads.
        for session in interested_sessions(cx, account) {
            let changed = items.iter().filter_map(|item| item.get("jid"));
            cx.resync().gaps.add(
                &session.jid,
                session.account.id,
                changed.map(|jid| Gap::RosterItem(jid.to_owned())),
            );
        }
        return;
    }
    for item in items {
        push_with_version(cx, account, Some(item), PARTIAL_VERSION);
    }
}

/// Rebuilds an announced item from local state where possible, because shared groups may have changed in the meantime.
/// `is_new` says whether the item is about to be pushed.
fn current_item(cx: &Context, account: &Account, announced: &Element, version: i64, is_new: bool) -> Element {
    let (Some(contacts), Some(jid)) = (account.loaded_profile().map(Profile::contacts), announced.get("jid")) else {
        return announced.clone();
    };
    if contacts.version() < version {
        // The database is unavailable or has lost the change.
        for session in interested_sessions(cx, account) {
            cx.resync()
                .gaps
                .add(&session.jid, session.account.id, [Gap::RosterItem(jid.to_owned())]);
        }
        return announced.clone();
    }

    let item = contacts.get(jid).map(Contact::to_item);
    if is_new || contacts.version() == version {
        account.push_ledger.contact_pushed(jid, item.as_ref());
    }
    item_or_removal(account, jid, item.as_ref())
}

/// Records a gap for each item that has changed since `version`, or for every item if that history is unavailable.
pub(crate) async fn schedule_changes_since(cx: &Context, session: &Session, version: i64) {
    let account = &session.account;
    let mut gaps = Vec::new();
    match cx.storage().roster().changes_since(account.id, version).await {
        Ok(RosterDelta::Changes(changes)) => {
            for (_, change) in changes {
                gaps.push(Gap::RosterItem(match change {
                    RosterChange::Put(item) => item.jid,
                    RosterChange::Removed(jid) => jid,
                }));
            }
        }
        Err(error) if error.is_transient() => gaps.push(Gap::RosterSince(version)),
        Ok(RosterDelta::Full) | Err(_) => {
            if let Some(contacts) = account.loaded_profile().map(Profile::contacts) {
                gaps.extend(contacts.jids().map(|jid| Gap::RosterItem(jid.to_string())));
            }
        }
    }
    cx.resync().gaps.add(&session.jid, account.id, gaps);
}

/// Pushes the cached item for `jid` to a session that may have missed a change to it.
pub(crate) async fn push_again(cx: &Context, session: &Session, jid: &str) {
    let account = &session.account;
    let pushed_version = account.roster_push_lock().await;
    let Some(contacts) = account.loaded_profile().map(Profile::contacts) else {
        return;
    };
    if is_behind_pushes(account, &contacts, *pushed_version) {
        let gap = Gap::RosterItem(jid.to_owned());
        cx.resync().gaps.add(&session.jid, account.id, [gap]);
        return;
    }

    let item = cached_item(account, &contacts, jid);
    send_to_session(session, item_push(&session.jid, item, PARTIAL_VERSION));
}

/// Returns whether pushing an item from `contacts` could undo a newer push. The push ledger would not notice that.
///
/// A freshly loaded roster is behind only if the database has lost the pushed changes, which must then be undone.
pub(crate) fn is_behind_pushes(account: &Account, contacts: &Contacts, pushed_version: Option<i64>) -> bool {
    let is_reloaded = account
        .loaded_profile()
        .is_some_and(|profile| account.is_fresh() && profile.contacts().version() == contacts.version());
    !is_reloaded && pushed_version.is_some_and(|version| version > contacts.version())
}

fn cached_item(account: &Account, contacts: &Contacts, jid: &str) -> Element {
    item_or_removal(account, jid, contacts.get(jid).map(Contact::to_item).as_ref())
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
pub(crate) fn set_baseline(cx: &Context, session: &Session, pushed_version: &mut Option<i64>, version: i64) {
    let mut others = interested_sessions(cx, &session.account).filter(|other| other.generation != session.generation);
    if pushed_version.is_none() || others.next().is_none() {
        *pushed_version = Some(version);
    }
}

/// Pushes the change with `version` to local sessions, preceded by any they have missed. `item` is `None` if the change
/// is not visible to clients.
async fn push_in_order(
    cx: &Context,
    account: &Account,
    pushed_version: &mut Option<i64>,
    version: i64,
    item: Option<Element>,
) {
    if interested_sessions(cx, account).next().is_none() {
        *pushed_version = None;
        return;
    }
    let last = pushed_version.unwrap_or(version - 1);
    if version <= last {
        return;
    }
    if version == last + 1 {
        push_item(cx, account, item, version);
        *pushed_version = Some(version);
        return;
    }

    if let Ok(RosterDelta::Changes(changes)) = cx.storage().roster().changes_since(account.id, last).await
        && changes.len() <= MAX_CATCH_UP_CHANGES
    {
        for (version, change) in changes {
            match &change {
                RosterChange::Put(put) => account.push_ledger.contact_pushed(&put.jid, Some(put)),
                RosterChange::Removed(jid) => account.push_ledger.contact_pushed(jid, None),
            }
            push_item(cx, account, Some(changed_item(account, &change)), version);
            *pushed_version = Some(version);
        }
        // A failure leaves the cache marked as stale, which is all that `is_behind_pushes` needs.
        let _ = account.sync_roster(cx.storage(), *pushed_version).await;
        return;
    }
    // Catching up failed. Leave `pushed_version` unchanged so that the next change retries.
    push_with_version(cx, account, item, PARTIAL_VERSION);
}

fn push_item(cx: &Context, account: &Account, item: Option<Element>, personal_version: i64) {
    let version = format_version(personal_version, account.shared_roster_fingerprint());
    push_with_version(cx, account, item, &version);
}

fn push_with_version(cx: &Context, account: &Account, item: Option<Element>, version: &str) {
    let Some(item) = item else { return };
    for session in interested_sessions(cx, account) {
        send_to_session(&session, item_push(&session.jid, item.clone(), version));
    }
}
