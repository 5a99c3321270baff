//! Changes of contacts, and their pushes in the order of the roster's versions (RFC 6121 §2.1.6, §2.6).
//!
//! A client remembers the version of the last push. If pushes overtook each other, it would keep an old state, or miss a
//! change when it logs in again. So changes and their pushes hold [`Account::push_lock`]. Each node also pushes what
//! others have changed, and notices of two nodes can arrive in any order. If a version is missing, all changes up to the
//! new one are read from the database. A notice that comes later is ignored.

use std::{collections::BTreeSet, sync::Arc};

use protocol::{Child, Element, Jid, Stanza, StreamCondition, StreamError, ns};
use router::{Account, Context, Profile, PushLock, Session};
use storage::{ListQuota, RosterChange, RosterEdit, RosterEdited, RosterItem, RosterSince, StorageError};

use super::{
    State,
    audience::send_to_session,
    push::{
        PARTIAL_VERSION, change, interested, item_for_client, item_push, new_push, read_version, removed_item, version,
    },
};

/// Maximum number of missing changes that are pushed together. After more, a client loads the whole roster when it logs
/// in again.
const MISSING_MAX: usize = 100;

/// A change of a contact that is stored and not pushed yet. It holds the account's push lock. So the holder must push it
/// before it sends anything that another account may answer.
#[must_use = "the clients must be told"]
pub(crate) struct StoredEdit {
    edited: RosterEdited,
    pushed: PushLock,
}

/// Changes a contact as `decide` says.
///
/// # Errors
/// As [`Account::edit_contact`].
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

/// Removes the contact that is stored with this address.
///
/// # Errors
/// As [`Account::remove_contact`].
pub(crate) async fn remove(cx: &Context, account: &Account, address: &str) -> Result<StoredEdit, StorageError> {
    let pushed = account.push_lock().await;
    let edited = account.remove_contact(cx.storage(), address).await?;
    Ok(StoredEdit { edited, pushed })
}

impl StoredEdit {
    /// The contact's state before the change.
    pub(crate) fn before(&self) -> State {
        State::of(self.edited.before.as_ref())
    }

    /// Like [`Self::push`], for a request of a client. That waits for the push even if clients see no change (RFC 6121
    /// §2.3.2, §3.1.2).
    pub(crate) async fn confirm(self, cx: &Context, account: &Account) {
        if change(account, &self.edited).is_none()
            && let Some(item) = &self.edited.after
        {
            let item = item_for_client(&item.jid, Some(item), &account.share(&item.jid));
            push_item(cx, account, item, self.pushed.unwrap_or(self.edited.version));
        }
        self.push(cx, account).await;
    }

    /// Pushes the change to all sessions that requested the roster, on all nodes. Returns it.
    pub(crate) async fn push(self, cx: &Context, account: &Account) -> RosterEdited {
        let Self { edited, mut pushed } = self;
        if edited.before != edited.after {
            let item = change(account, &edited);
            let query = Element::new("query", ns::ROSTER)
                .attr("ver", version(edited.version, account.shared_fingerprint()))
                .children_from(item.clone());
            push_in_order(cx, account, &mut pushed, edited.version, item).await;
            // Other nodes learn of every version, also of changes that clients cannot see.
            cx.send_to_nodes("roster", [&account.jid], &new_push(&account.jid).child(&query));
        }
        edited
    }
}

/// Pushes a change that another node has made and announced with [`StoredEdit::push`].
pub(crate) async fn push_announced(cx: &Context, account: &Account, notice: &Stanza) {
    let Some(query) = notice.find("query", ns::ROSTER).map(Child::to_element) else {
        return;
    };
    let Some((version, _)) = query.get("ver").and_then(read_version) else {
        return;
    };
    let mut pushed = account.push_lock().await;
    let item = query.elements().next().map(|item| current_item(account, item, version));
    push_in_order(cx, account, &mut pushed, version, item).await;
}

/// Pushes the items that differ from `before`. Versions cannot describe a lost commit, so the pushes carry
/// [`PARTIAL_VERSION`].
pub(crate) async fn push_differences(cx: &Context, account: &Account, before: &Profile) {
    let _pushes = account.push_lock().await;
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

    if items.len() > MISSING_MAX {
        for session in interested(cx, account) {
            let text = "the roster has changed a lot; log in again to load it";
            session.close(StreamError::with_text(StreamCondition::Reset, text));
        }
        return;
    }
    for item in items {
        push_text_version(cx, account, Some(item), PARTIAL_VERSION);
    }
}

/// The announced item as this node knows it, because shared groups may have changed here meanwhile.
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
    item_for_client(jid, item, &account.share(jid)).unwrap_or_else(|| removed_item(jid))
}

/// A change from the database as a client sees it.
pub(crate) fn changed_item(account: &Account, change: &RosterChange) -> Element {
    match change {
        RosterChange::Put(item) => item_or_removal(account, &item.jid, Some(item)),
        RosterChange::Removed(jid) => item_or_removal(account, jid, None),
    }
}

/// Notes that the client of this session is about to get the roster of this version. The session gets all later changes.
pub(crate) fn begin(cx: &Context, session: &Session, pushed: &mut Option<i64>, version: i64) {
    let mut others = interested(cx, &session.account).filter(|other| other.generation != session.generation);
    if pushed.is_none() || others.next().is_none() {
        *pushed = Some(version);
    }
}

/// Pushes the change of this version to the sessions of this node, after all earlier ones. `None` is a change that
/// clients cannot see.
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
        && changes.len() <= MISSING_MAX
    {
        for (version, change) in changes {
            push_item(cx, account, Some(changed_item(account, &change)), version);
            *pushed = Some(version);
        }
        return;
    }
    // The next change tries again.
    push_text_version(cx, account, item, PARTIAL_VERSION);
}

fn push_item(cx: &Context, account: &Account, item: Option<Element>, own_version: i64) {
    let version = version(own_version, account.shared_fingerprint());
    push_text_version(cx, account, item, &version);
}

fn push_text_version(cx: &Context, account: &Account, item: Option<Element>, version: &str) {
    let Some(item) = item else { return };
    for session in interested(cx, account) {
        send_to_session(&session, item_push(&session.jid, item.clone(), version));
    }
}
