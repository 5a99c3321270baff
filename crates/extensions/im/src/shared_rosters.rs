//! Keeps online users up to date when shared groups change. A shared group is managed by administrators, and its
//! members appear in users' rosters automatically.
//!
//! After a change, each node sends roster pushes to its own sessions, and sends those sessions' presence to their new
//! contacts. [`router::SharedGroupIndex`] decides which accounts see each other.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use protocol::{Element, Jid, StreamCondition, StreamError, ns};
use router::{
    Account, AffectedContacts, Contact, Context, Feature, Gap, IqPayload, IqResult, IqTarget, Request, Session,
    SharedGroupChange, async_trait,
};

use crate::{
    contact::{
        State,
        audience::{PRESENCE_FEATURE, hide_from, probe, send_to_session},
        push, push_order,
    },
    errors,
};

/// Pushes shared group changes, and lets clients query which of their roster groups are shared.
pub(crate) struct SharedRosters;

#[async_trait]
impl Feature for SharedRosters {
    fn name(&self) -> &'static str {
        "shared_rosters"
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[(IqTarget::OwnAccount, "sharedgroup", ns::SHARED_GROUPS)]
    }

    // COMPAT(Spark, 3.0): sends this query at startup and makes the returned groups read-only.
    async fn handle_iq(&self, request: &Request) -> IqResult {
        if request.is_set() {
            return Err(errors::wrong_type());
        }
        let account = errors::require_account(request)?;
        let index = request.cx.sharing();
        let names = index.group_names(&account.jid).into_iter();
        let groups = names.map(|name| Element::new("group", ns::SHARED_GROUPS).text(name));
        Ok(Some(
            Element::new("sharedgroup", ns::SHARED_GROUPS).children_from(groups),
        ))
    }

    async fn sharing_changed(&self, cx: &Context, change: &SharedGroupChange) {
        announce_change(cx, change).await;
    }
}

/// Maximum number of changes pushed to a session individually. Beyond this, the stream is closed so that the client
/// logs in again and reloads the full roster.
const MAX_LIVE_PUSHES: usize = 1_000;

/// Notifies the affected local sessions of a change. All rosters are updated before any presence is sent, so that
/// clients never receive presence from an unknown contact.
async fn announce_change(cx: &Context, change: &SharedGroupChange) {
    let mut accounts: HashMap<Jid, AffectedAccount<'_>> = HashMap::new();
    for session in cx.all_local_sessions() {
        if session.account.is_anonymous {
            continue;
        }
        let account = session.account.clone();
        let affected = accounts.entry(account.jid.clone()).or_insert_with(|| AffectedAccount {
            affected_contacts: change.affected_contacts(&account.jid),
            account,
            sessions: Vec::new(),
        });
        affected.sessions.push(session);
    }
    accounts.retain(|_, account| account.affected_contacts != AffectedContacts::None);

    for account in accounts.values() {
        let pushed_version = account.account.roster_push_lock().await;
        if let Err(error) = account.account.profile(cx.storage()).await {
            tracing::warn!(target: "roster", %error, "failed to update roster after a group change");
        }
        account.push(cx, change, *pushed_version);
        drop(pushed_version);
        // Avoid starving other tasks.
        tokio::task::yield_now().await;
    }

    for account in accounts.values() {
        account.update_presence(cx, change).await;
    }
}

/// An account that is affected by the change and has sessions on this node.
struct AffectedAccount<'a> {
    account: Arc<Account>,
    sessions: Vec<Arc<Session>>,
    affected_contacts: AffectedContacts<'a>,
}

/// Changes in presence visibility between an account and its contacts.
#[derive(Default)]
struct PresenceChanges {
    /// Contacts who can now see the account.
    added_watchers: HashSet<Jid>,
    /// Contacts who can no longer see the account.
    removed_watchers: Vec<Jid>,
    /// Contacts whom the account can now see.
    newly_watched: Vec<Jid>,
}

impl AffectedAccount<'_> {
    /// Sends roster pushes to interested sessions (RFC 6121 §2.1.6). `pushed_version` is the last version pushed for the
    /// personal roster.
    fn push(&self, cx: &Context, change: &SharedGroupChange, pushed_version: Option<i64>) {
        let Some(profile) = self.account.loaded_profile() else {
            return;
        };
        let contacts = profile.contacts();
        let items: Vec<Element> = self
            .candidates(change)
            .iter()
            .filter_map(|jid| {
                let item = contacts.get(jid.as_str()).map(Contact::to_item);
                let [before, after] = [&change.before, &change.after].map(|index| {
                    push::item_for_client(
                        jid.as_str(),
                        item.as_ref(),
                        &index.subscription(self.bare_jid(), jid.as_str()),
                    )
                });
                match after {
                    Some(after) => (before.as_ref() != Some(&after)).then_some(after),
                    None => before.map(|_| push::removed_item(jid.as_str())),
                }
            })
            .collect();

        let is_behind = push_order::is_behind_pushes(&self.account, &contacts, pushed_version);
        let personal_version = pushed_version.unwrap_or_else(|| contacts.version());
        let version = push::format_version(personal_version, change.after.fingerprint(&self.account.jid));
        for session in self.sessions.iter().filter(|session| session.is_interested()) {
            if items.len() > MAX_LIVE_PUSHES {
                session.close(StreamError::with_text(
                    StreamCondition::Reset,
                    "too many roster changes; log in again to reload the roster",
                ));
                continue;
            }
            if is_behind {
                let jids = items.iter().filter_map(|item| item.get("jid"));
                let gaps = jids.map(|jid| Gap::RosterItem(jid.to_owned()));
                cx.resync().gaps.add(&session.jid, self.account.id, gaps);
                continue;
            }
            for (position, item) in items.iter().enumerate() {
                let is_last = position + 1 == items.len();
                let version = if is_last {
                    version.as_str()
                } else {
                    push::PARTIAL_VERSION
                };
                send_to_session(session, push::item_push(&session.jid, item.clone(), version));
            }
        }
    }

    /// Returns the contacts whose roster items may have changed.
    fn candidates(&self, change: &SharedGroupChange) -> BTreeSet<Jid> {
        match self.affected_contacts {
            AffectedContacts::None => BTreeSet::new(),
            AffectedContacts::Only(jids) => jids.iter().cloned().collect(),
            AffectedContacts::All => {
                let views = [&change.before, &change.after].map(|index| index.view(&self.account.jid));
                let contacts = views.into_iter().flat_map(|view| view.contacts.into_keys());
                let mut candidates: BTreeSet<Jid> = contacts.collect();
                // The views contain only the contacts that the account sees. A contact who only sees the account can
                // still be in its personal roster, where the subscription state may have changed.
                let personal = self
                    .account
                    .loaded_profile()
                    .map(|profile| profile.contacts().jids().cloned().collect::<Vec<_>>());
                candidates.extend(personal.unwrap_or_default());
                candidates
            }
        }
    }

    /// Sends presence to accounts that now see this one, unavailable presence to those that no longer do, and probes
    /// for the accounts that this one now sees.
    async fn update_presence(&self, cx: &Context, change: &SharedGroupChange) {
        let changes = self.changes(cx, change);
        for session in &self.sessions {
            if let Some(presence) = session.visible_presence() {
                cx.broadcast_snapshot(session, &presence, &changes.added_watchers).await;
            }
            hide_from(cx, session, &changes.removed_watchers).await;
            if session.priority().is_some() {
                cx.send_probe_to_nodes(PRESENCE_FEATURE, &changes.newly_watched, &probe(&session.jid));
            }
        }
    }

    fn changes(&self, cx: &Context, change: &SharedGroupChange) -> PresenceChanges {
        let Some(profile) = self.account.loaded_profile() else {
            return PresenceChanges::default();
        };
        let contacts = profile.contacts();
        let blocked = profile.blocked();
        let others: HashSet<Jid> = match self.affected_contacts {
            AffectedContacts::None => HashSet::new(),
            AffectedContacts::Only(jids) => jids.iter().filter(|jid| cx.has_sessions(jid)).cloned().collect(),
            AffectedContacts::All => {
                let jid = &self.account.jid;
                let sides = [&change.before, &change.after];
                let accounts = sides.map(|index| [cx.shared_watchers(index, jid), cx.shared_contacts(index, jid)]);
                accounts.into_iter().flatten().flatten().collect()
            }
        };

        let mut changes = PresenceChanges::default();
        for other in others.into_iter().filter(|other| !blocked.matches(other)) {
            let me = self.bare_jid();
            let bare = other.as_str();
            // A subscription in the personal roster is unaffected by group changes.
            let personal = State::from_contact(contacts.get(bare));
            let [before, after] = [&change.before, &change.after].map(|index| index.subscription(me, bare));
            if !personal.to && !before.to && after.to {
                changes.newly_watched.push(other.clone());
            }
            match (before.from, after.from) {
                _ if personal.from => {}
                (false, true) => _ = changes.added_watchers.insert(other),
                (true, false) => changes.removed_watchers.push(other),
                _ => {}
            }
        }
        changes
    }

    fn bare_jid(&self) -> &str {
        self.account.jid.as_str()
    }
}
