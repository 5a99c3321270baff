//! Loads integrations (webhooks, event feeds, policy hooks and rules) from the database, reloads them when they change,
//! and persists their counters.

use std::{
    collections::hash_map::Entry,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use aws_lc_rs::hmac;
use base::hash::HashMap;
use i18n::{Text, text};
use jiff::Timestamp;
use parking_lot::Mutex;
use storage::{Integration, IntegrationKind, StorageError};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use transport::http_client::Client;

use crate::{
    Conditions, HookSettings, IntegrationSettings, Integrations, RuleSettings, Subscription, WebhookSettings,
    endpoint::{Endpoint, encryption_context},
    hook::Hook,
    policy::{Rule, Tables},
    table::{GroupMembers, Table},
    webhook::Webhook,
};

/// Interval for flushing counters and retrying a failed load.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// A snapshot of all integrations.
#[derive(Default)]
pub(crate) struct Snapshot {
    /// Versions of the stored integrations, used together with `members` to detect changes.
    versions: Vec<i64>,
    /// Members of the groups that the conditions of rules and hooks refer to.
    members: GroupMembers,
    /// Whether there is a signing key that this node cannot decrypt yet.
    is_key_missing: bool,
    /// Number of webhooks and feeds.
    pub(crate) subscribers: usize,
    /// Webhooks that are not paused.
    pub(crate) webhooks: Vec<Arc<Webhook>>,
    pub(crate) rules: Tables<Rule>,
    pub(crate) hooks: Tables<Hook>,
}

/// How often a rule or hook has matched (hits) or failed on this node since the counts were last written to the
/// database.
#[derive(Default)]
pub(crate) struct Counters {
    hits: AtomicU32,
    failures: AtomicU32,
    last_failure: Mutex<Option<(Timestamp, Text)>>,
}

/// Counters for all rules and hooks, preserved across reloads.
pub(crate) type CounterTable = Mutex<HashMap<(IntegrationKind, String), Arc<Counters>>>;

impl Counters {
    pub(crate) fn add_hit(&self) {
        self.hits.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn add_failure(&self, at: Timestamp, reason: Text) {
        *self.last_failure.lock() = Some((at, reason));
        self.failures.fetch_add(1, Ordering::Relaxed);
    }
}

impl Integrations {
    /// Loads all integrations and activates them on this node.
    ///
    /// # Errors
    /// Fails if the database is unavailable, leaving the previous configuration in effect.
    #[crate::boxed]
    pub async fn load(&self) -> Result<(), StorageError> {
        let _guard = self.load_lock.lock().await;
        let stored = self.storage.integrations().list().await?;
        let webhooks = parse::<WebhookSettings>(&stored);
        let feeds = parse::<Subscription>(&stored);
        let mut hooks = parse::<HookSettings>(&stored);
        let mut rules = parse::<RuleSettings>(&stored);
        hooks.retain(|(_, hook)| !hook.paused);
        rules.sort_by_key(|(_, rule)| rule.order);

        let conditions = hooks
            .iter()
            .map(|(_, hook)| &hook.conditions)
            .chain(rules.iter().map(|(_, rule)| &rule.conditions));
        let members = self
            .read_members(conditions.flat_map(Conditions::groups).collect())
            .await?;
        let versions = stored.iter().map(|integration| integration.version).collect();
        let before = self.snapshot.load_full();
        if versions == before.versions && members == before.members && !before.is_key_missing {
            return Ok(());
        }

        let subscriptions = webhooks.iter().map(|(stored, webhook)| (stored, &webhook.events));
        let subscriptions = subscriptions.chain(feeds.iter().map(|(stored, feed)| (stored, feed)));
        let filters: Vec<_> = subscriptions
            .map(|(stored, subscription)| subscription.filter(stored))
            .collect();
        let mut snapshot = Snapshot {
            versions,
            subscribers: filters.len(),
            ..Snapshot::default()
        };
        self.storage.events().set_filters(filters);
        for (stored, settings) in webhooks.into_iter().filter(|(_, webhook)| !webhook.paused) {
            let endpoint = self.endpoint(stored, &settings.url).await;
            snapshot.is_key_missing |= endpoint.key.is_err() && !stored.is_disabled;
            snapshot
                .webhooks
                .push(Arc::new(Webhook::new(stored, &settings, endpoint)));
        }

        let mut active_hooks = Vec::new();
        for (stored, settings) in hooks {
            let endpoint = self.endpoint(stored, &settings.url).await;
            snapshot.is_key_missing |= endpoint.key.is_err() && !stored.is_disabled;
            active_hooks.push((
                stored,
                Hook::new(stored, &settings, endpoint, self.counters_for(stored)),
                settings.conditions,
            ));
        }
        let has_policy = !active_hooks.is_empty() || !rules.is_empty();
        let rules = rules.into_iter().map(|(stored, settings)| {
            let rule = Rule {
                effect: (!settings.count_only).then_some(settings.effect),
                text: settings.text,
                counters: self.counters_for(stored),
            };
            (stored, rule, settings.conditions)
        });
        (snapshot.rules, snapshot.hooks) = (
            build_tables(rules.collect(), &members),
            build_tables(active_hooks, &members),
        );

        self.snapshot.store(Arc::new(Snapshot { members, ..snapshot }));
        self.has_policy.store(has_policy, Ordering::Release);
        self.changes.send_replace(());
        Ok(())
    }

    async fn read_members(&self, groups: Vec<(String, String)>) -> Result<GroupMembers, StorageError> {
        let mut members = GroupMembers::default();
        for group in groups {
            if let Entry::Vacant(entry) = members.entry(group) {
                let mut found = self
                    .storage
                    .integrations()
                    .group_members(&entry.key().0, &entry.key().1)
                    .await?;
                found.sort_unstable();
                entry.insert(found);
            }
        }
        Ok(members)
    }

    async fn endpoint(&self, stored: &Integration, url: &str) -> Endpoint {
        let context = encryption_context(stored.kind, &stored.name);
        let sealed = stored.secret.as_deref();
        let key = self.cipher.open(&context, sealed.unwrap_or_default()).await;
        let key = key.map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key));
        Endpoint {
            url: url.to_owned(),
            // Without a key nothing is sent: a webhook's events stay queued, and a hook falls back to `on_failure`.
            key: if stored.is_disabled {
                Err(text!("disabled because its creator no longer has access"))
            } else {
                key.map_err(|error| text!("cannot decrypt the signing key: {error}"))
            },
            client: match stored.is_set_by_owner {
                true => Client::new(self.tls.clone()),
                false => Client::public_only(self.tls.clone(), transport::is_public),
            },
        }
    }

    /// Encodes a failure message for the database. It includes this node's name, because any node may display it.
    pub(crate) fn encode_failure(&self, reason: Text) -> String {
        storage::encode_text(&reason.on_node(&self.node_name))
    }

    fn counters_for(&self, stored: &Integration) -> Arc<Counters> {
        let mut counts = self.counters.lock();
        counts.entry((stored.kind, stored.name.clone())).or_default().clone()
    }

    /// Applies changes made on any node and periodically flushes counters until `stop` is canceled.
    #[crate::boxed]
    pub async fn watch_changes(self: Arc<Self>, stop: CancellationToken) {
        let watch_loop = async {
            let mut changes = self.storage.cluster().changes();
            let mut last_versions = None;
            let mut needs_reload = false;
            let mut ticks = interval(TICK_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    Some(versions) = changes.changed() => {
                        let groups = (!self.snapshot.load().members.is_empty()).then_some(versions.groups);
                        let versions = Some((versions.properties, groups, versions.lost_commits));
                        needs_reload |= std::mem::replace(&mut last_versions, versions) != versions;
                    }
                    _ = ticks.tick() => {
                        self.flush_counters().await;
                        needs_reload |= self.snapshot.load().is_key_missing;
                    }
                }
                needs_reload = needs_reload && self.load().await.is_err();
            }
        };
        stop.run_until_cancelled(watch_loop).await;
        self.shutdown.cancel();
        let _ = timeout(TICK_INTERVAL, self.flush_counters()).await;
    }

    /// Adds this node's counters to the totals in the database. They are kept in memory while the database is
    /// unavailable.
    #[crate::boxed]
    pub async fn flush_counters(&self) {
        let counters: Vec<_> = {
            let mut counters = self.counters.lock();
            // Drop the counters of rules and hooks that are no longer loaded.
            counters.retain(|_, counts| Arc::strong_count(counts) > 1);
            counters
                .iter()
                .map(|(key, counts)| (key.clone(), counts.clone()))
                .collect()
        };
        for ((kind, name), counts) in counters {
            let hits = counts.hits.swap(0, Ordering::Relaxed);
            let failures = counts.failures.swap(0, Ordering::Relaxed);
            if hits == 0 && failures == 0 {
                continue;
            }
            let last_failure = if failures > 0 {
                counts.last_failure.lock().clone()
            } else {
                None
            };
            let last_failure = last_failure.map(|(at, reason)| (at, self.encode_failure(reason)));
            let stored = self
                .storage
                .integrations()
                .add_counts((kind, &name), (hits, failures), last_failure.as_ref())
                .await;
            if stored.is_err() {
                counts.hits.fetch_add(hits, Ordering::Relaxed);
                counts.failures.fetch_add(failures, Ordering::Relaxed);
                return;
            }
        }
    }
}

/// Returns the integrations of one kind with their parsed settings.
fn parse<S: IntegrationSettings>(stored: &[Integration]) -> Vec<(&Integration, S)> {
    let of_kind = stored.iter().filter(|integration| integration.kind == S::KIND);
    let parsed = of_kind.filter_map(|integration| match serde_json::from_str(&integration.settings) {
        Ok(settings) => Some((integration, settings)),
        Err(error) => {
            let kind = S::KIND.as_str();
            let name = &integration.name;
            tracing::error!(target: "events", kind, name, %error, "failed to load integration; upgrade this node");
            None
        }
    });
    parsed.collect()
}

/// Groups rules or hooks by who configured them: one table for the server's owners, and one for each host's
/// administrators.
fn build_tables<T>(entries: Vec<(&Integration, T, Conditions)>, members: &GroupMembers) -> Tables<T> {
    let mut owners = Vec::new();
    let mut by_host = HashMap::<String, Vec<_>>::default();
    for (stored, entry, conditions) in entries {
        let host = if stored.is_set_by_owner {
            None
        } else {
            stored.host.clone()
        };
        let list = host.map_or(&mut owners, |host| by_host.entry(host).or_default());
        list.push((entry, stored.host.clone(), conditions));
    }
    Tables {
        owners: Table::new(owners, members),
        by_host: by_host
            .into_iter()
            .map(|(host, list)| (host, Table::new(list, members)))
            .collect(),
    }
}
