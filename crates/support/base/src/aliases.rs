//! Deprecated public names and their replacements.
//!
//! Every entry point (CLI, configuration loader, REST API, admin console, ad-hoc commands) resolves old names through
//! [`ALIASES`] and reports the new name. The code behind them knows only current names, so an unresolved alias is
//! rejected as unknown and cannot bypass a check that is keyed by name.
//!
//! The database stores a property under its [original](NameKind::original) name, and encrypted values use that name as
//! their AEAD associated data. Renaming a property therefore needs neither a migration nor the encryption key, but **a
//! property's entry must never be removed**.
//!
//! To rename something a second time, from B to C, change its existing A → B entry to A → C and add B → C below it.

use std::fmt;

use NameKind::{BackendSetting, Command, ConfigKey, Flag, Property, RestPath};

/// All deprecated names.
#[rustfmt::skip]
pub const ALIASES: &[Alias] = &[
    Alias::new(Command, "certificate acme off", "certificate acme disable"),
    Alias::new(Command, "certificate acme on", "certificate acme enable"),
    Alias::new(Command, "certificate forget-unreadable", "certificate delete-unreadable"),
    Alias::new(Command, "published", "pubsub"),
    Alias::new(Command, "published people", "pubsub subscribers"),
    Alias::new(Command, "source", "auth-backend"),
    Alias::new(Command, "source compare", "auth-backend sync"),
    Alias::new(Flag, "account bulk --source", "account bulk --auth-backend"),
    Alias::new(Flag, "account find --source", "account find --auth-backend"),
    Alias::new(Flag, "account list --source", "account list --auth-backend"),
    Alias::new(Flag, "account lock --remove-waiting", "account lock --delete-pending"),
    Alias::new(Flag, "certificate import --everywhere", "certificate import --all-nodes"),
    Alias::new(Flag, "compliance enable --keep-days", "compliance enable --retention-days"),
    Alias::new(Flag, "compliance export --of", "compliance export --jid"),
    Alias::new(Flag, "compliance search --of", "compliance search --jid"),
    Alias::new(Flag, "feed set --texts", "feed set --include-bodies"),
    Alias::new(Flag, "log --part", "log --module"),
    Alias::new(Flag, "registration list --waiting", "registration list --pending"),
    Alias::new(Flag, "room list --by", "room list --sort"),
    Alias::new(Flag, "rule set --only-count", "rule set --count-only"),
    Alias::new(Flag, "source test --person", "auth-backend test --user"),
    Alias::new(Flag, "webhook set --texts", "webhook set --include-bodies"),
    Alias::new(ConfigKey, "cluster.server_id", "cluster.node_id"),
    Alias::new(ConfigKey, "http.chat_page_directory", "http.web_client_directory"),
    Alias::new(Property, "accounts.cached", "accounts.cache_size"),
    Alias::new(Property, "accounts.refuse_lookalikes", "accounts.reject_lookalikes"),
    Alias::new(Property, "archive.keep_days", "archive.retention_days"),
    Alias::new(Property, "archive.page_messages", "archive.max_page_size"),
    Alias::new(Property, "audit.keep_days", "audit.retention_days"),
    Alias::new(Property, "backup.every_days", "backup.interval_days"),
    Alias::new(Property, "c2s.sasl_tries", "c2s.max_auth_attempts"),
    Alias::new(Property, "cluster.database_away_secs", "cluster.database_outage_grace_secs"),
    Alias::new(Property, "cluster.send_clients_away", "cluster.disconnect_clients_early"),
    Alias::new(Property, "cluster.trust_refused", "cluster.failover_on_connection_refused"),
    Alias::new(Property, "connections.max_per_address", "connections.max_per_ip"),
    Alias::new(Property, "console.proof_lasts_secs", "console.reauth_interval_secs"),
    Alias::new(Property, "devices.keep_days", "devices.retention_days"),
    Alias::new(Property, "events.keep_days", "events.retention_days"),
    Alias::new(Property, "files.keep_days", "files.retention_days"),
    Alias::new(Property, "http.account_page", "http.account_portal"),
    Alias::new(Property, "http.chat_page", "http.web_client"),
    Alias::new(Property, "lockout.failures_per_address", "lockout.failures_per_ip"),
    Alias::new(Property, "mail.warn", "mail.warning_recipients"),
    Alias::new(Property, "muc.default_addresses", "muc.default_non_anonymous"),
    Alias::new(Property, "passwords.refused", "passwords.blocklist"),
    Alias::new(Property, "properties.history_keep_days", "properties.history_retention_days"),
    Alias::new(Property, "registration.address_days", "registration.ip_retention_days"),
    Alias::new(Property, "registration.max_per_address", "registration.max_per_ip"),
    Alias::new(Property, "registration.young_days", "registration.new_account_days"),
    Alias::new(Property, "registration.young_recipients", "registration.new_account_max_recipients"),
    Alias::new(Property, "roster.max_asks", "roster.max_outgoing_requests"),
    Alias::new(Property, "s2s.max_waiting", "s2s.max_queued"),
    Alias::new(Property, "s2s.max_waiting_bytes", "s2s.max_queued_bytes"),
    Alias::new(Property, "s2s.user_max_waiting_bytes", "s2s.user_max_queued_bytes"),
    Alias::new(Property, "sm.behind_timeout_secs", "sm.slow_client_timeout_secs"),
    Alias::new(Property, "sm.hand_over_secs", "sm.handover_secs"),
    Alias::new(Property, "sm.sleep_secs", "sm.hibernation_secs"),
    Alias::new(Property, "sources.list", "auth_backends.list"),
    Alias::new(Property, "sources.secrets", "auth_backends.secrets"),
    Alias::new(Property, "tls.oldest", "tls.min_version"),
    Alias::new(Property, "trace.keep_days", "trace.retention_days"),
    Alias::new(BackendSetting, "accounts_of", "linked_backends"),
    Alias::new(BackendSetting, "authorities", "trusted_cas"),
    Alias::new(BackendSetting, "cut_domains", "strip_domains"),
    Alias::new(BackendSetting, "keys_url", "jwks_url"),
    Alias::new(BackendSetting, "refresh_secs", "sync_interval_secs"),
    Alias::new(RestPath, "/published/{owner}", "/pubsub/{owner}"),
    Alias::new(RestPath, "/published/{owner}/{node}", "/pubsub/{owner}/{node}"),
    Alias::new(RestPath, "/published/{owner}/{node}/items", "/pubsub/{owner}/{node}/items"),
    Alias::new(RestPath, "/published/{owner}/{node}/items/{item}", "/pubsub/{owner}/{node}/items/{item}"),
    Alias::new(RestPath, "/published/{owner}/{node}/people", "/pubsub/{owner}/{node}/subscribers"),
    Alias::new(RestPath, "/sources", "/auth-backends"),
    Alias::new(RestPath, "/sources/{host}/{name}", "/auth-backends/{host}/{name}"),
    Alias::new(RestPath, "/sources/{host}/{name}/compare", "/auth-backends/{host}/{name}/sync"),
    Alias::new(RestPath, "/sources/{host}/{name}/test", "/auth-backends/{host}/{name}/test"),
];

/// A deprecated name and its replacement. `Display` formats the deprecation notice.
#[derive(Debug, PartialEq, Eq)]
pub struct Alias {
    /// The namespace of both names.
    pub kind: NameKind,
    /// The name in an earlier release.
    pub old: &'static str,
    /// The current name, never another alias.
    pub new: &'static str,
}

/// A namespace of public names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameKind {
    /// A CLI subcommand, written as the words after `hearth`. Each alias renames only the last word.
    Command,
    /// A command followed by one of its long flags.
    Flag,
    /// A key in `hearth.toml`, along with its environment variable and flag.
    ConfigKey,
    /// A property (runtime setting), whether stored in the database or pinned in the configuration file.
    Property,
    /// An authentication backend setting.
    BackendSetting,
    /// A path template below `/api/v1`, for all of its methods.
    RestPath,
}

impl NameKind {
    /// Returns the aliases in this namespace, in table order.
    pub fn aliases(self) -> impl Iterator<Item = &'static Alias> {
        ALIASES.iter().filter(move |alias| alias.kind == self)
    }

    /// Returns the alias for `name`, if that name is deprecated.
    #[must_use]
    pub fn find(self, name: &str) -> Option<&'static Alias> {
        self.aliases().find(|alias| alias.old == name)
    }

    /// Resolves a deprecated name. Any other name is returned unchanged.
    #[must_use]
    pub fn current(self, name: &str) -> &str {
        self.find(name).map_or(name, |alias| alias.new)
    }

    /// Maps a current name to the one it was first released under. Any other name is returned unchanged.
    #[must_use]
    pub fn original(self, name: &str) -> &str {
        self.aliases()
            .find(|alias| alias.new == name)
            .map_or(name, |alias| alias.old)
    }
}

impl Alias {
    const fn new(kind: NameKind, old: &'static str, new: &'static str) -> Self {
        Self { kind, old, new }
    }
}

impl fmt::Display for Alias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&notice(self.old, self.new))
    }
}

/// Formats a deprecation notice. Use it for names derived from an alias, such as environment variables.
#[must_use]
pub fn notice(old: &str, new: &str) -> String {
    format!("`{old}` is deprecated; use `{new}` instead")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::is_secret_name;

    #[test]
    fn aliases_are_unique_and_resolve_in_one_step() {
        for alias in ALIASES {
            assert_eq!(
                alias.kind.aliases().filter(|other| other.old == alias.old).count(),
                1,
                "{alias}"
            );
            assert_eq!(alias.kind.find(alias.new), None);
            assert_eq!(alias.kind.current(alias.kind.original(alias.new)), alias.new);
        }
    }

    #[test]
    fn renamed_secrets_stay_secret() {
        for alias in ALIASES {
            assert_eq!(is_secret_name(alias.old), is_secret_name(alias.new), "{alias}");
        }
    }
}
