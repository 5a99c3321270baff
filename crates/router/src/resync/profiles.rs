//! Reloads cached rosters, block lists, preferences and push registrations.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::try_join_all;
use storage::{Changed, StorageError};

use super::{Holder, Stale};
use crate::{Account, Context, Profile, database_timeout::within_timeout};

/// Number of profiles that are read concurrently. Most of the connection pool stays available to clients.
const CONCURRENT_READS: usize = 4;

pub(super) struct Profiles;

#[async_trait]
impl Holder for Profiles {
    async fn resync(&self, cx: &Context, stale: &Stale) -> Result<(), StorageError> {
        for accounts in stale.accounts(cx, Changed::Profile).chunks(CONCURRENT_READS) {
            let mut reloads = Vec::new();
            for account in accounts {
                if stale.includes(Changed::Everything) && cx.sessions(&account.jid).is_empty() {
                    account.invalidate_profile();
                } else {
                    reloads.push(reload(cx, account));
                }
            }
            try_join_all(reloads).await?;
        }
        Ok(())
    }
}

async fn reload(cx: &Context, account: &Arc<Account>) -> Result<(), StorageError> {
    match within_timeout(account.resync_profile(cx.storage())).await {
        Ok(Some(before)) => _ = tokio::spawn(announce(cx.clone(), account.clone(), before)),
        Ok(None) => {}
        Err(error) if error.is_transient() => return Err(error),
        // One unreadable profile must not stall the resync. Its next use retries and logs the error.
        Err(_) => account.invalidate_profile(),
    }
    cx.router.notify_of_push(account);
    Ok(())
}

/// Lets the features send the pushes and presence that the missed notification would have caused.
async fn announce(cx: Context, account: Arc<Account>, before: Profile) {
    cx.until_active().await;
    for feature in cx.router.features().iter() {
        feature.profile_resynced(&cx, &account, &before).await;
    }
}
