//! Reloads stale *profiles*: the cached rosters, blocklists, preferences and push registrations of accounts.
//!
//! Profiles that the change journal lists individually are reloaded immediately. If all profiles are stale, they are
//! reloaded in batches over several runs, which is called a *sweep* (see the parent module).

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::future::try_join_all;
use protocol::{PresenceType, Stanza};
use storage::{Invalidation, StorageError};

use super::{REVOKED_FLAG, ResyncHandler, SWEEP_BATCH, StaleSet};
use crate::{Account, Context, Profile, Sessions, database_timeout::with_database_timeout};

/// Number of profiles read concurrently. Kept low so that most of the connection pool stays available to clients.
const CONCURRENT_READS: usize = 4;
/// Time allowed for a notification to arrive after its change has appeared in the journal.
const NOTIFICATION_GRACE: Duration = Duration::from_millis(250);
/// Time to wait for an account's push lock before leaving the account to the next run.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct ProfileResync;

#[async_trait]
impl ResyncHandler for ProfileResync {
    async fn resync(&self, cx: &Context, stale: &StaleSet) -> Result<(), StorageError> {
        let mut to_reload = Vec::new();
        let mut sweep_queue = Vec::new();
        for account in stale.accounts(cx, Invalidation::Profile) {
            if stale.0.contains(&Invalidation::Profile(account.id)) {
                to_reload.push(account);
            } else if !cx.has_sessions(&account.jid) {
                // An offline account can be reloaded on its next use. Online accounts are reloaded ahead of time,
                // because an invalidated profile would stall their messages if the database went down before then.
                account.invalidate_profile();
            } else if to_reload.len() < SWEEP_BATCH {
                to_reload.push(account);
            } else {
                sweep_queue.push(account.id);
            }
        }
        if stale.includes(Invalidation::Everything) {
            *cx.resync().sweep_queue.lock() = sweep_queue;
        }

        for accounts in to_reload.chunks(CONCURRENT_READS) {
            try_join_all(accounts.iter().map(|account| reload(cx, account))).await?;
        }
        Ok(())
    }
}

async fn reload(cx: &Context, account: &Arc<Account>) -> Result<(), StorageError> {
    let mut revoked = cx.local_sessions(&account.jid);
    revoked.retain(|session| session.has_flag(REVOKED_FLAG) && session.visible_presence().is_some());

    match with_database_timeout(account.resync_profile(cx.storage())).await {
        Ok(Some(before)) if has_pending(account) => {
            _ = tokio::spawn(announce(cx.clone(), account.clone(), before, revoked));
        }
        Ok(None) if account.loaded_profile().is_some() => cx.resync().request(Invalidation::Profile(account.id)),
        Ok(_) => {}
        Err(error) if error.is_transient() => return Err(error),
        // One unreadable profile must not stall the resync. Its next use retries and logs the error.
        Err(_) => account.invalidate_profile(),
    }
    cx.router.device_hooks.profile_reloaded(&cx.router, account);
    Ok(())
}

fn has_pending(account: &Account) -> bool {
    account
        .loaded_profile()
        .is_some_and(|profile| account.push_ledger.has_pending(profile))
}

/// Lets the features send the roster pushes and presence for a change that this node missed. `before` is the old
/// profile, and `revoked` lists the available sessions that are being closed because their access was revoked.
async fn announce(cx: Context, account: Arc<Account>, before: Profile, revoked: Sessions) {
    cx.wait_until_active().await;
    // A revoked session may have ended by now, and sent its unavailable presence only to the contacts in the new
    // roster. Send it to those who were just removed as well.
    for session in revoked {
        let former_watchers = &cx.watchers_for_profile(&account, &before) - &cx.watchers(&account);
        let unavailable = Stanza::presence(PresenceType::Unavailable).from(session.jid.clone());
        cx.broadcast_presence(&unavailable, session.viewers.take(&former_watchers))
            .await;
    }

    let mut sessions = cx.local_sessions(&account.jid);
    if sessions.is_empty() {
        account.push_ledger.settle();
        return;
    }
    tokio::time::sleep(NOTIFICATION_GRACE).await;
    let Some(known) = take_pending(&cx, &account).await else {
        return;
    };
    for feature in cx.router.features().iter() {
        feature.profile_resynced(&cx, &account, &known).await;
    }

    sessions.retain(|session| !super::gaps::is_current(&cx, session));
    for moved in sessions {
        cx.resync()
            .gaps
            .add(&moved.jid, moved.account.id, account.push_ledger.recent());
    }
}

/// Returns the lists as the sessions know them, if they differ from the database. Requests another run on failure.
async fn take_pending(cx: &Context, account: &Account) -> Option<Profile> {
    let retry = || cx.resync().request(Invalidation::Profile(account.id));
    let Ok(mut pushed_version) = tokio::time::timeout(LOCK_TIMEOUT, account.roster_push_lock()).await else {
        retry();
        return None;
    };
    if !has_pending(account) {
        return None;
    }
    // Reload under the lock, because a push may be newer than the cached profile.
    if !matches!(
        with_database_timeout(account.resync_profile(cx.storage())).await,
        Ok(Some(_))
    ) {
        retry();
        return None;
    }

    let profile = account.loaded_profile()?;
    let known = account.push_ledger.take_pending(profile)?;
    // Suppress late notifications of the same changes. Version 0 marks lost commits and must stay.
    if pushed_version.is_some_and(|version| version != 0) {
        *pushed_version = Some(profile.contacts().version());
    }
    Some(known)
}
