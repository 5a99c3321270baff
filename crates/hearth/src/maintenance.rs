//! Regular maintenance: tasks that each server does for itself, and those that one server does for all.

use std::{sync::Arc, time::Duration};

use ::cluster::MemberStatus;
use arc_swap::ArcSwap;
use auth::Authenticator;
use features::LiveSettings;
use files::Files;
use monitoring::Exporter;
use muc::Rooms;
use ops::{
    Actor, Audit, Certificates, Clustering, Invitations, KeepSettings, NodeState, Properties, SecondFactors, Severity,
};
use protocol::xep::full_text::searchable_text;
use storage::{Clock, Storage, StorageError, SystemClock};
use tokio::{
    sync::watch,
    time::{Interval, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use web::Readiness;

/// Interval at which old data is deleted.
const HOUR: Duration = Duration::from_secs(3600);
/// A day in microseconds.
const DAY_MICROS: i64 = 24 * 60 * 60 * 1_000_000;

/// Checks the database regularly for `/readyz`, and maintains the metrics.
pub(crate) async fn check_database(
    storage: Storage,
    metrics: Exporter,
    readiness: Arc<Readiness>,
    stop: CancellationToken,
) {
    /// Fast enough for a load balancer, without much load on the database.
    const PERIOD: Duration = Duration::from_secs(2);
    let mut ticks = tokio::time::interval(PERIOD);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        match timeout(PERIOD, storage.check()).await {
            Ok(Ok(())) => readiness.set_ready("database"),
            Ok(Err(error)) => readiness.set_not_ready("database", error.to_string()),
            Err(_) => readiness.set_not_ready("database", "it does not answer"),
        }
        metrics.upkeep();
    }
}

/// Returns whether this server does the tasks that one server does for all. In a cluster the senior node does them.
pub(crate) async fn is_responsible(clustering: &Clustering, node: &str) -> bool {
    let headline = clustering.summary().await;
    match headline.state {
        NodeState::Alone => true,
        NodeState::Member => headline.senior.as_deref() == Some(node),
        _ => false,
    }
}

/// Waits for the next time at which this server is responsible. Returns `false` if it stops.
async fn is_due(times: &mut Interval, clustering: &Clustering, node: &str, stop: &CancellationToken) -> bool {
    while stop.run_until_cancelled(times.tick()).await.is_some() {
        if is_responsible(clustering, node).await {
            return true;
        }
    }
    false
}

/// Deletes audit and property history records after their retention time. In a cluster the senior node does this.
pub(crate) async fn delete_old_records(
    audit: Audit,
    clustering: Clustering,
    node: String,
    keep: Arc<ArcSwap<KeepSettings>>,
    stop: CancellationToken,
) {
    let mut hours = tokio::time::interval(HOUR);
    while is_due(&mut hours, &clustering, &node, &stop).await {
        let settings = keep.load_full();
        match audit.forget_old(&settings, SystemClock.now_micros()).await {
            Ok((0, 0)) => {}
            Ok((services, changes)) => tracing::info!(services, changes, "deleted old audit and history records"),
            Err(error) => tracing::warn!(%error, "could not delete old audit and history records; retrying in 1 h"),
        }
    }
}

/// Deletes expired messages, login tokens, devices and items of nodes, and the messages that archives no longer keep.
/// In a cluster the senior node does this.
pub(crate) async fn delete_expired(
    storage: Storage,
    features: LiveSettings,
    clustering: Clustering,
    node: String,
    stop: CancellationToken,
) {
    let mut hours = tokio::time::interval(HOUR);
    while is_due(&mut hours, &clustering, &node, &stop).await {
        let (keep_days, limits) = {
            let settings = features.load();
            (settings.devices.keep_days, settings.archive.limits)
        };
        let unused_since = storage.now_micros() - i64::from(keep_days) * DAY_MICROS;
        let deletion = async {
            Ok::<_, StorageError>([
                storage.held().delete_expired().await?
                    + storage.log().delete_expired().await?
                    + storage.log().apply_archive_limits(limits).await?,
                storage.tokens().delete_expired().await?,
                storage.devices().delete_unused(unused_since).await?,
                storage.pubsub().delete_expired().await?,
            ])
        };
        match stop.run_until_cancelled(deletion).await {
            None | Some(Ok([0, 0, 0, 0])) => {}
            Some(Ok([messages, tokens, devices, items])) => {
                tracing::info!(messages, tokens, devices, items, "deleted expired data");
            }
            Some(Err(error)) => tracing::warn!(%error, "could not delete expired data; retrying in 1 h"),
        }
    }
}

/// Writes the traces of messages, and deletes old ones. In a cluster the senior node deletes them.
pub(crate) async fn keep_traces(
    router: Arc<router::Router>,
    clustering: Clustering,
    node: String,
    stop: CancellationToken,
) {
    let trimming = async {
        let mut times = tokio::time::interval(Duration::from_secs(300));
        while is_due(&mut times, &clustering, &node, &stop).await {
            if let Err(error) = router.trim_traces().await {
                tracing::warn!(%error, "could not delete old traces of messages; retrying in 5 min");
            }
        }
    };
    let work = async { tokio::join!(router.write_traces(), trimming) };
    stop.run_until_cancelled(work).await;
    if let Err(error) = router.end_traces().await {
        tracing::warn!(%error, "could not write the last traces of messages");
    }
}

/// Deletes the contents of expired files, and old invitations. In a cluster the senior node does this.
pub(crate) async fn delete_expired_links(
    files: Files,
    invitations: Invitations,
    clustering: Clustering,
    node: String,
    stop: CancellationToken,
) {
    let mut hours = tokio::time::interval(HOUR);
    while is_due(&mut hours, &clustering, &node, &stop).await {
        match stop.run_until_cancelled(files.delete_expired()).await {
            None | Some(Ok(0)) => {}
            Some(Ok(count)) => tracing::info!(count, "deleted expired files"),
            Some(Err(error)) => tracing::warn!(%error, "could not delete expired files; retrying in 1 h"),
        }
        match stop.run_until_cancelled(invitations.delete_old()).await {
            None | Some(Ok(_)) => {}
            Some(Err(error)) => tracing::warn!(%error, "could not delete old invitations; retrying in 1 h"),
        }
    }
}

/// Deletes accounts that nobody has approved, and old records of registrations. In a cluster the senior node does this.
pub(crate) async fn expire_registrations(
    accounts: ops::Accounts,
    clustering: Clustering,
    node: String,
    stop: CancellationToken,
) {
    let actor = Actor::Local {
        user: "the server itself".to_owned(),
    };
    let mut hours = tokio::time::interval(HOUR);
    while is_due(&mut hours, &clustering, &node, &stop).await {
        if let Some(Err(error)) = stop.run_until_cancelled(accounts.expire_registrations(&actor)).await {
            tracing::warn!(%error, "could not delete old registrations; retrying in 1 h");
        }
    }
}

/// Adds new messages to the index of words, if users can search for words. So a search has little left to add. In a
/// cluster the senior node does this.
pub(crate) async fn index_messages(
    storage: Storage,
    features: LiveSettings,
    clustering: Clustering,
    node: String,
    stop: CancellationToken,
) {
    const PERIOD: Duration = Duration::from_secs(30);
    const MESSAGES_MAX: u64 = 10_000;
    let mut is_complete = true;
    loop {
        let pause = if is_complete { PERIOD } else { Duration::ZERO };
        if stop.run_until_cancelled(sleep(pause)).await.is_none() {
            return;
        }
        is_complete = true;
        let has_full_text = features.load().archive.has_full_text;
        if !has_full_text || !is_responsible(&clustering, &node).await {
            continue;
        }
        let indexing = storage.log().index_words(searchable_text, MESSAGES_MAX);
        match stop.run_until_cancelled(indexing).await {
            None => return,
            Some(Ok(is_all)) => is_complete = is_all,
            Some(Err(error)) => {
                tracing::warn!(%error, "could not add messages to the index of words; retrying in 30 s");
            }
        }
    }
}

/// Deletes the remains of chat rooms. In a cluster the senior node does this.
pub(crate) async fn clean_up_rooms(
    rooms: Rooms,
    cx: router::Context,
    clustering: Clustering,
    node: String,
    stop: CancellationToken,
) {
    let mut hours = tokio::time::interval(HOUR);
    while is_due(&mut hours, &clustering, &node, &stop).await {
        if let Some(Err(error)) = stop.run_until_cancelled(rooms.clean_up(&cx)).await {
            tracing::warn!(%error, "could not delete the remains of chat rooms; retrying in 1 h");
        }
    }
}

/// Reads the iteration counts of the accounts' passwords. Logins to accounts that do not exist imitate them.
pub(crate) async fn read_iteration_counts(authenticator: &Authenticator) {
    if let Err(error) = authenticator.refresh_fake_credentials().await {
        tracing::warn!(%error, "could not read the iteration counts of passwords; retrying in 10 min");
    }
}

/// Reads the iteration counts again when the setting for new passwords changes, and at intervals: passwords are changed
/// and accounts are imported. All servers of a cluster read at the same times, so that they imitate the same accounts.
pub(crate) async fn refresh_iteration_counts(authenticator: Authenticator, stop: CancellationToken) {
    const PERIOD_MICROS: i64 = 600 * 1_000_000;
    let next = || {
        let pause = PERIOD_MICROS - SystemClock.now_micros().rem_euclid(PERIOD_MICROS);
        timeout(
            Duration::from_micros(pause.unsigned_abs()),
            authenticator.iterations_changed(),
        )
    };
    while stop.run_until_cancelled(next()).await.is_some() {
        read_iteration_counts(&authenticator).await;
    }
}

/// Encrypts secrets that an older version stored in plain text, once this server is active.
pub(crate) async fn encrypt_old_secrets(
    properties: Properties,
    factors: SecondFactors,
    fence: Arc<::cluster::Fence>,
    stop: CancellationToken,
) {
    if stop.run_until_cancelled(fence.opened()).await.is_none() {
        return;
    }
    for (what, done) in [
        ("properties", properties.seal_old().await),
        ("second factors", factors.seal_old().await),
    ] {
        match done {
            Ok(0) => {}
            Ok(count) => tracing::info!(count, "encrypted {what} stored in plain text by an older version"),
            Err(error) => tracing::warn!("could not encrypt {what} stored in plain text by an older version: {error}"),
        }
    }
}

/// Completes the index of look-alike names for accounts created by an older version, once this server is active.
pub(crate) async fn index_lookalikes(storage: Storage, fence: Arc<::cluster::Fence>, stop: CancellationToken) {
    if stop.run_until_cancelled(fence.opened()).await.is_none() {
        return;
    }
    match stop.run_until_cancelled(storage.accounts().update_skeletons()).await {
        None | Some(Ok(0)) => {}
        Some(Ok(accounts)) => tracing::info!(accounts, "look-alike index completed"),
        Some(Err(error)) => {
            tracing::warn!(%error, "look-alike index incomplete: new accounts may resemble existing ones");
        }
    }
}

/// Logs twice a day which certificates expire soon.
pub(crate) async fn warn_of_expiring_certificates(certificates: Certificates, stop: CancellationToken) {
    const PERIOD: Duration = Duration::from_secs(12 * 3600);
    let actor = Actor::Local {
        user: "the server itself".to_owned(),
    };
    let mut ticks = tokio::time::interval(PERIOD);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let Ok(hosts) = certificates.list(&actor, None).await else {
            continue;
        };
        let now = SystemClock.now_micros();
        for host in hosts {
            let days = host.days_left(now);
            match host.expiry_severity(now) {
                Severity::Bad => {
                    tracing::error!(
                        host = host.host,
                        days,
                        "certificate expires in a few days or has expired: renew it now"
                    );
                }
                Severity::Warn => tracing::warn!(host = host.host, days, "certificate expires soon: renew it"),
                Severity::Good => {}
            }
        }
    }
}

/// Updates `/readyz` with this server's state in the cluster.
pub(crate) async fn watch_cluster(
    mut cluster_status: watch::Receiver<::cluster::ClusterStatus>,
    readiness: Arc<Readiness>,
    stop: CancellationToken,
) {
    loop {
        let member_status = cluster_status.borrow_and_update().member_status;
        match member_status {
            MemberStatus::Alone | MemberStatus::Member => readiness.set_ready("cluster"),
            MemberStatus::Joining => readiness.set_not_ready("cluster", "this server has not joined it yet"),
            MemberStatus::Fenced => readiness.set_not_ready("cluster", "this server is cut off from it"),
            MemberStatus::Leaving => readiness.set_not_ready("cluster", "this server leaves it"),
        }
        match stop.run_until_cancelled(cluster_status.changed()).await {
            Some(Ok(())) => {}
            _ => return,
        }
    }
}
