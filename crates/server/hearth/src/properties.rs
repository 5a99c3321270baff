//! The property catalog, and the task that reloads properties when they change.
//!
//! Each crate declares its properties on the fields of its settings struct; see `base::settings::Properties`.

use std::{sync::Arc, time::Duration};

use antispam::Antispam;
use auth::Authenticator;
use base::settings::{Catalogue, CurrentProperties, Live};
use ops::properties::Properties;
use router::Router;
use storage::ChangeSubscription;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::wiring;

/// Delay before retrying after a database error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns all property definitions, in the order in which forms display them.
pub(crate) fn catalog() -> Catalogue {
    Catalogue::default()
        .with::<c2s::Settings>()
        .with::<ops::invitations::InvitationSettings>()
        .with::<auth::PasswordRules>()
        .with::<im::Settings>()
        .with::<transport::ConnectionLimits>()
        .with::<auth::Settings>()
        .with::<s2s::Settings>()
        .with::<router::Settings>()
        .with::<component::Settings>()
        .with::<integrations::Settings>()
        .with::<muc::Settings>()
        .with::<uploads::Settings>()
        .with::<im::proxy65::Settings>()
        .with::<http_server::HttpSettings>()
        .with::<ops::web_client::WebClientSettings>()
        .with::<logins::self_service::SelfServiceSettings>()
        .with::<transport::ListenerSettings>()
        .with::<transport::TlsSettings>()
        .with::<auth_backends::Settings>()
        .with::<cluster::Settings>()
        .with::<certificates::AcmeSettings>()
        .with::<ops::access::ConsoleSettings>()
        .with::<ops::openfire_api::OpenfireApiSettings>()
        .with::<ops::audit::RetentionSettings>()
        .with::<ops::server::DatabaseSettings>()
        .with::<ops::server::SelfTestSettings>()
        .with::<transport::mail::Settings>()
        .with::<backup::BackupSettings>()
}

/// Watches for property and host changes made on any node.
pub(crate) struct PropertyWatcher {
    pub(crate) changes: ChangeSubscription,
    pub(crate) properties: Properties,
    /// Publishes new values to subscribers.
    pub(crate) settings: CurrentProperties,
    /// The property version that `settings` currently reflects.
    pub(crate) version: i64,
    /// Publishes each applied version to the operations that are waiting for it.
    pub(crate) applied_version: watch::Sender<i64>,
    /// Forces a reload after a change that does not bump the version in the database, such as a change to the
    /// properties pinned in the configuration file.
    pub(crate) reload_properties: Arc<Notify>,
    /// Domains of the enabled hosts.
    pub(crate) domains: Live<Vec<String>>,
    pub(crate) authenticator: Authenticator,
    pub(crate) router: Arc<Router>,
}

impl PropertyWatcher {
    /// Applies changes until `stop` is cancelled.
    pub(crate) async fn run(mut self, tasks: TaskTracker, stop: CancellationToken) {
        let mut latest_version = self.version;
        let mut is_reload_requested = false;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.reload_properties.notified() => is_reload_requested = true,
                Some(versions) = self.changes.changed() => latest_version = versions.properties,
                () = tokio::time::sleep(RETRY_DELAY), if latest_version != self.version || is_reload_requested => {}
            }
            if latest_version == self.version && !is_reload_requested {
                continue;
            }

            // Errors are retried silently, since `/readyz` already reports database problems.
            let router = Arc::clone(&self.router);
            let (Ok(values), Ok(hosts)) = (self.properties.values().await, router.storage().hosts().list().await)
            else {
                continue;
            };
            // The values may be newer than this version, in which case the next notification simply rereads them.
            (self.version, is_reload_requested) = (latest_version, false);

            // A new host gets its certificate the next time the certificate files are polled.
            self.domains.store(Arc::new(wiring::enabled_domains(&hosts)));
            // Update the authenticator before the router. If a host was deleted and recreated, the authenticator must
            // know about the new one by the time the router accepts logins for it.
            self.authenticator.replace_hosts(&hosts);
            router.replace_hosts(hosts);
            // Update settings last, because services react by registering their domains for the current hosts.
            self.settings.replace(values);

            let applied_version = self.applied_version.clone();
            tasks.spawn(stop.clone().run_until_cancelled_owned(async move {
                // Tasks for successive versions can run out of order.
                let publish =
                    async { applied_version.send_modify(|applied| *applied = i64::max(*applied, latest_version)) };
                // Publish after the first poll, in which the features register their services. Operations must not
                // wait for the slow work that can follow, such as broadcasting a new message of the day.
                tokio::join!(biased; router.notify_settings_changed(), publish);

                Antispam::from_router(&router)
                    .blocklist
                    .refresh_with_retry(&router)
                    .await;
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn defaults_are_valid_and_names_and_labels_are_unique() {
        let mut names = HashSet::new();
        let mut labels = HashSet::new();
        for property in catalog().iter() {
            let name = property.name;
            let default = &property.default;
            assert!(names.insert(name), "{name} is declared twice");
            assert!(labels.insert(property.label.0), "{name} has a duplicate label");
            // The default must round-trip through the string form used by the database and the CLI.
            assert_eq!(
                property.kind.parse(&default.to_string()).as_ref(),
                Ok(default),
                "{name}"
            );
        }
    }

    #[test]
    fn invalid_values_are_rejected() {
        let table: [(&str, &[&str], &[&str]); 6] = [
            ("cluster.discovery", &["database", "dns"], &["", "Database", "tcp-ip"]),
            (
                "cluster.discovery.multicast_address",
                &["224.2.2.3:54327", "239.255.255.255:1"],
                &["", "224.2.2.3", "10.0.0.1:54327", "224.2.2.3:0", "[ff02::1]:54327"],
            ),
            (
                "cluster.discovery.multicast_interface",
                &["0.0.0.0", "10.0.0.7"],
                &["", "eth0", "224.2.2.3", "::1"],
            ),
            (
                "cluster.discovery.static",
                &["", "chat1,chat2:5702", "[fd00::7]:5701"],
                &["chat1 chat2", "chat1:", "http://chat1"],
            ),
            (
                "cluster.discovery.dns",
                &["", "_hearth._tcp.example.org", "nodes:5701"],
                &["a b", "https://nodes", "nodes:0"],
            ),
            (
                "pubsub.service",
                &["", "pubsub", "news.feeds-2"],
                &["Pubsub", "a..b", "-a", "a b"],
            ),
        ];
        let definitions = catalog();
        for (name, allowed, rejected) in table {
            let allows = |text: &&str| {
                definitions
                    .find(name)
                    .is_some_and(|property| property.kind.parse(text).is_ok())
            };
            assert_eq!(allowed.iter().find(|text| !allows(text)), None, "{name}");
            assert_eq!(rejected.iter().find(|text| allows(text)), None, "{name}");
        }
    }
}
