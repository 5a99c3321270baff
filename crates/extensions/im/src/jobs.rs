//! Scheduled maintenance jobs for the IM features.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use antispam::{Antispam, RemovalCounts};
use base::jobs::{HOUR, Job, JobSuccess, MINUTE, Outcome};
use i18n::{StaticText, text};
use router::Router;
use storage::Storage;

use crate::{LiveSettings, shared_blocklists::fetch_shared_blocklists};

/// Maximum number of messages added to the full-text index per run.
const MAX_MESSAGES_TO_INDEX: u64 = 10_000;

/// Returns the scheduled jobs for all features.
#[must_use]
pub fn jobs(router: &Arc<Router>, settings: &LiveSettings) -> Vec<Job> {
    let data = (router.storage().clone(), Arc::clone(settings));
    let changes = router.storage().cluster().changes().into_stream();
    vec![
        Job::new(
            StaticText("Delete expired messages, tokens, devices and items"),
            HOUR,
            data.clone(),
            delete_expired,
        ),
        Job::new(
            StaticText("Add messages to the full-text index"),
            MINUTE / 2,
            data,
            index_messages,
        )
        .skip_startup_run(),
        Job::new(
            StaticText("Delete old delivery traces"),
            5 * MINUTE,
            Arc::clone(router),
            trim_traces,
        ),
        // Also run when the database reports a change, so that a newly added list is fetched immediately.
        Job::new(
            StaticText("Fetch shared blocklists"),
            MINUTE / 2,
            Arc::clone(router),
            fetch_blocklists,
        )
        .skip_startup_run()
        .woken_by(changes),
        Job::new(
            StaticText("Notify users about the compliance archive"),
            Duration::from_secs(2),
            (Arc::clone(router), Arc::default()),
            crate::compliance_notice::notify_online_users,
        )
        .on_every_node(),
        // Keep this infrequent: each cleanup scans all undelivered messages.
        Job::new(
            StaticText("Clean up after blocked senders"),
            MINUTE,
            (Arc::clone(router), Arc::default()),
            remove_blocked,
        ),
    ]
}

/// Deletes expired data and applies the archive retention limits.
async fn delete_expired((storage, settings): (Storage, LiveSettings)) -> Outcome {
    let settings = settings.load_full();
    let unused_since = storage.cutoff_days(settings.devices.retention_days);
    let messages = storage.held_messages().delete_expired().await?
        + storage.log().delete_expired().await?
        + storage.log().apply_archive_limits(settings.archive.limits).await?;
    let tokens = storage.tokens().delete_expired().await?;
    let devices = storage.devices().delete_unused(unused_since).await?;
    let items = storage.pubsub().delete_expired().await?;
    Ok(match messages + tokens + devices + items {
        0 => JobSuccess::without_summary(),
        _ => JobSuccess::with_summary(text!(
            "deleted messages: {messages}, tokens: {tokens}, devices: {devices}, items: {items}"
        )),
    })
}

/// Keeps the full-text index up to date, so that searches have little to index on demand.
async fn index_messages((storage, settings): (Storage, LiveSettings)) -> Outcome {
    if !settings.load().archive.has_full_text {
        return Ok(JobSuccess::skipped());
    }
    Ok(
        match storage
            .log()
            .update_search_index(protocol::xep::full_text::searchable_text, MAX_MESSAGES_TO_INDEX)
            .await?
        {
            true => JobSuccess::without_summary(),
            false => JobSuccess::without_summary().with_next_delay(Duration::ZERO),
        },
    )
}

async fn trim_traces(router: Arc<Router>) -> Outcome {
    router.tracer().trim_traces().await?;
    Ok(JobSuccess::without_summary())
}

async fn fetch_blocklists(router: Arc<Router>) -> Outcome {
    fetch_shared_blocklists(&router.context()).await?;
    Ok(JobSuccess::without_summary())
}

/// Cleans up after a change to the server's blocklist. This covers senders blocked by shared lists, and completes any
/// administrator-initiated cleanup that was interrupted.
async fn remove_blocked((router, is_due): (Arc<Router>, Arc<AtomicBool>)) -> Outcome {
    // The run that notices a change only sets `is_due`, and the next run cleans up. This lets the administrator's own
    // cleanup go first, so that it reports accurate counts.
    if !is_due.load(Ordering::Relaxed) {
        is_due.store(
            Antispam::from_router(&router).blocklist.take_blocklist_change(),
            Ordering::Relaxed,
        );
        return Ok(JobSuccess::skipped());
    }

    let mut removed = RemovalCounts::default();
    Antispam::from_router(&router)
        .blocklist
        .remove_blocked(&mut removed, Duration::MAX)
        .await?;
    is_due.store(
        Antispam::from_router(&router).blocklist.take_blocklist_change(),
        Ordering::Relaxed,
    );
    let count = removed.messages + removed.held + removed.requests + removed.subscriptions + removed.occupants;
    Ok(JobSuccess::deleted(count))
}
