//! Task that sends changed properties and hosts to the running server.

use std::{sync::Arc, time::Duration};

use ops::Properties;
use storage::{Changes, Host, Hosts};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::backup::BackupSettings;

/// Settings of all crates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) limiter: transport::ConnectionLimits,
    pub(crate) listener: transport::ListenerSettings,
    pub(crate) tls: transport::TlsSettings,
    pub(crate) auth: auth::Settings,
    pub(crate) passwords: auth::PasswordRules,
    pub(crate) ldap: ldap::Settings,
    pub(crate) mail: mail::Settings,
    pub(crate) router: router::Settings,
    pub(crate) c2s: c2s::Settings,
    pub(crate) s2s: s2s::Settings,
    /// Domains that are on the block list in addition to its stored entries.
    pub(crate) blocked_domains: Vec<s2s::DomainName>,
    pub(crate) components: component::Settings,
    pub(crate) proxy65: proxy65::Settings,
    pub(crate) features: features::Settings,
    pub(crate) files: files::Settings,
    pub(crate) invitations: ops::InvitationSettings,
    pub(crate) chat_page: ops::ChatPageSettings,
    pub(crate) muc: muc::Settings,
    pub(crate) cluster: cluster::Settings,
    pub(crate) console: ops::ConsoleSettings,
    pub(crate) http: web::HttpSettings,
    pub(crate) keep: ops::KeepSettings,
    pub(crate) database: ops::DatabaseSettings,
    pub(crate) acme: ops::AcmeSettings,
    pub(crate) backup: BackupSettings,
}

impl Settings {
    /// Limits on connections. HTTP proxies have no limit per address, because their clients have.
    pub(crate) fn connection_limits(&self) -> transport::ConnectionLimits {
        let mut limits = self.limiter.clone();
        limits.unlimited.extend_from_slice(&self.http.proxies);
        limits.unlimited.extend_from_slice(&self.auth.trusted_networks);
        limits
    }

    /// Settings of connections with other servers, with the trusted networks.
    pub(crate) fn remote_servers(&self) -> s2s::Settings {
        s2s::Settings {
            trusted_networks: self.auth.trusted_networks.clone(),
            ..self.s2s.clone()
        }
    }
}

/// Delay before the next attempt after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Watches properties and hosts for changes.
pub(crate) struct PropertyWatch {
    pub(crate) changes: Changes,
    pub(crate) properties: Properties,
    /// Changes of hosts are handled like changes of properties.
    pub(crate) hosts: Hosts,
    /// Version of the properties from which the current settings were made.
    pub(crate) version: i64,
    /// Notified when pins have changed, which the database does not know.
    pub(crate) pins_changed: Arc<Notify>,
}

impl PropertyWatch {
    /// Calls `push` with new settings and hosts after every change, on whatever node it was made, until `stop`.
    pub(crate) async fn run(mut self, push: impl Fn(Settings, Vec<Host>) + Send, stop: CancellationToken) {
        let (mut newest, mut have_pins_changed) = (self.version, false);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.pins_changed.notified() => have_pins_changed = true,
                Some(versions) = self.changes.changed() => newest = versions.properties,
                () = tokio::time::sleep(RETRY_DELAY), if newest != self.version || have_pins_changed => {}
            }
            if newest == self.version && !have_pins_changed {
                continue;
            }
            // On an error, retry a little later; `/readyz` reports the database.
            let (Ok(held), Ok(hosts)) = (self.properties.effective_values().await, self.hosts.list().await) else {
                continue;
            };
            // The values read may be newer than this version. The next change notice then reads them again.
            (self.version, have_pins_changed) = (newest, false);
            push(super::settings(&held), hosts);
        }
    }
}
