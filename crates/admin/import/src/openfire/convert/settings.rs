//! Converts system properties, MUC services and administrators.

use std::collections::BTreeSet;

use Conversion::{Choice, Identity, MillisToSeconds, Networks};
use i18n::{Text, text};

use super::{
    Converter,
    accounts::{AccountSummary, MAX_NAME_BYTES},
    auth_backends::Backends,
    list_entry,
    messages::{MessageScan, should_enable_compliance},
    networks, property, property_value,
};
use crate::records::{Category, Record, RecordKind, RecordPart};

/// Conversion from an Openfire property value to its Hearth equivalent.
#[derive(Clone, Copy)]
enum Conversion {
    Identity,
    /// Converts milliseconds to seconds.
    MillisToSeconds,
    /// An IP allowlist or blocklist.
    Networks,
    /// Maps values through a list of `(Openfire, Hearth)` pairs.
    Choice(&'static [(&'static str, &'static str)]),
}

/// Maps Openfire properties to Hearth properties. Keep this in sync with the table in the manual.
const PROPERTY_MAPPINGS: &[(&str, &str, Conversion)] = &[
    ("register.inband", "registration.enabled", Identity),
    ("register.password", "registration.password_change", Identity),
    ("xmpp.session.conflict-limit", "c2s.conflict_policy", Identity),
    ("xmpp.client.idle", "c2s.idle_timeout_secs", MillisToSeconds),
    ("xmpp.client.login.allowed", "c2s.allowed", Networks),
    ("xmpp.client.login.blocked", "connections.blocked", Networks),
    (
        "xmpp.offline.type",
        "offline.policy",
        Choice(&[
            ("store", "always"),
            ("store_and_bounce", "store-or-bounce"),
            ("store_and_drop", "store-or-drop"),
            ("bounce", "bounce"),
            ("drop", "drop"),
        ]),
    ),
    ("xmpp.offline.quota", "offline.quota_bytes", Identity),
    ("xmpp.server.socket.active", "s2s.enabled", Identity),
    ("xmpp.server.session.idle", "s2s.idle_secs", MillisToSeconds),
    ("xmpp.proxy.externalip", "proxy65.address", Identity),
    ("xmpp.pubsub.service", "pubsub.service", Identity),
    ("adminConsole.access.ip-allowlist", "console.allowed", Networks),
    (
        "adminConsole.maxInactiveInterval",
        "console.idle_timeout_secs",
        Identity,
    ),
    ("mail.smtp.host", "mail.server", Identity),
    ("mail.smtp.port", "mail.port", Identity),
    ("mail.smtp.username", "mail.user", Identity),
    ("mail.smtp.password", "mail.password", Identity),
    (
        "mail.smtp.ssl",
        "mail.encryption",
        Choice(&[("true", "tls"), ("false", "starttls")]),
    ),
    ("plugin.search.serviceEnabled", "search.enabled", Identity),
    ("plugin.restapi.secret", "openfire_api.secret", Identity),
    (
        "plugin.restapi.httpAuth",
        "openfire_api.authentication",
        Choice(&[("secret", "secret"), ("basic", "basic")]),
    ),
    ("plugin.restapi.allowedIPs", "openfire_api.allowed", Networks),
    ("plugin.restapi.enabled", "openfire_api.enabled", Identity),
    ("hazelcast.startup.delay.seconds", "cluster.start.delay_secs", Identity),
    ("hazelcast.startup.retry.count", "cluster.start.retry_count", Identity),
    ("hazelcast.startup.retry.seconds", "cluster.start.retry_secs", Identity),
    ("hazelcast.max.execution.seconds", "cluster.task.timeout_secs", Identity),
];

/// Prefixes of properties that are not reported as skipped, because they are handled elsewhere or only concern
/// Openfire's internals.
const UNREPORTED_PREFIXES: &str = "admin. adminConsole.access.allow-w adminConsole.filterStatsRaw cache. connectionProvider. \
    conversation. database. hybrid jdbc ldap. locale passwordKey provider. rss. sasl.scram- setup update. user.scram \
    user.usePlain xmpp.auth.anonymous xmpp.component.defaultSecret xmpp.domain xmpp.fqdn xmpp.muc.masterkey \
    xmpp.server.permission";
/// Openfire's IP blocklist for its admin console. It cannot be converted, because Hearth's console has only an
/// allowlist.
const CONSOLE_BLOCKLIST: &str = "adminConsole.access.ip-blocklist";
/// Openfire's IP allowlist for anonymous logins, which has no equivalent in Hearth.
const ANONYMOUS_ALLOWLIST: &str = "xmpp.client.login.allowedAnonym";
/// Default value of `roster.max_items`.
const DEFAULT_ROSTER_LIMIT: usize = 2000;

impl Converter<'_> {
    /// Adds the settings that must be in place before any data is stored.
    pub(super) fn convert_settings(&mut self, message_scan: &MessageScan) -> Result<(), Text> {
        let mut parts = self.convert_properties();
        self.convert_room_services(&mut parts)?;
        self.convert_federation(&mut parts)?;

        let properties = &self.snapshot.properties;
        if message_scan.has_messages(Category::RoomMessages) {
            parts.push(property("muc.archive_days", "0"));
        }
        let has_compliance_archive = should_enable_compliance(self.snapshot);
        if message_scan.has_messages(Category::Messages) || has_compliance_archive {
            let retention_days = properties
                .get("conversation.maxAge")
                .and_then(|days| days.parse().ok())
                .unwrap_or(0);
            parts.push(RecordPart::ArchiveSettings {
                retention_days,
                enable_compliance: has_compliance_archive,
            });
        }
        if has_compliance_archive {
            self.add_server_warning(text!(
                "The Monitoring plugin recorded all messages. The compliance archive continues to do so, and each \
                 user gets a message about it. To opt out, import with --no-compliance."
            ));
        }

        let names: BTreeSet<_> = parts
            .iter()
            .filter_map(|part| match part {
                RecordPart::Property {
                    name,
                    value,
                    entry_key: None,
                } if !name.contains("secret") && name != "mail.password" => Some(format!("{name} = {value}")),
                RecordPart::Property { name, .. } => Some(name.clone()),
                _ => None,
            })
            .collect();
        if !names.is_empty() {
            let names = Vec::from_iter(names).join(", ");
            self.add_server_warning(text!(
                "Unless listed as skipped, these properties are imported from Openfire and apply to all hosts: \
                 {names}."
            ));
        }
        self.add_record(Record::new(RecordKind::Settings, "settings", parts))?;
        self.flush()
    }

    /// Adds the settings that control access, such as authentication backends and administrators.
    pub(super) fn convert_access_settings(&mut self, backends: Backends, summary: &AccountSummary) -> Result<(), Text> {
        let mut parts = Vec::from_iter(backends.into_parts());
        let host = self.snapshot.jids.host();
        if summary.has_sha_1_only && !self.snapshot.security.has_file() {
            self.add_server_warning(text!(
                "security.xml was not found. Specifying it with --security may recover more passwords."
            ));
        }
        if summary.has_sha_1_only {
            parts.push(list_entry("sasl.scram_sha_1_hosts", host));
            self.add_server_warning(text!(
                "For some passwords, Openfire has only SCRAM-SHA-1 keys, so {host} offers that mechanism instead of \
                 SCRAM-SHA-256. See the property sasl.scram_sha_1_hosts."
            ));
        }
        // Raise the roster limit so that even the largest imported roster has room to grow.
        if summary.largest_roster_size >= DEFAULT_ROSTER_LIMIT {
            parts.push(property(
                "roster.max_items",
                (summary.largest_roster_size + DEFAULT_ROSTER_LIMIT)
                    .min(100_000)
                    .to_string(),
            ));
        }

        for name in self.configured_administrators() {
            match self
                .snapshot
                .jids
                .parse_local_user(name)
                .filter(|user| self.users.contains(user))
            {
                Some(localpart) => parts.push(RecordPart::Administrator {
                    password: summary.administrator_passwords.get(&localpart).cloned().map(Box::new),
                    localpart,
                }),
                None => self.report_skipped(
                    Category::Administrators,
                    text!("not an account on this host"),
                    name.to_owned(),
                ),
            }
        }
        self.add_record(Record::new(RecordKind::Settings, "access", parts))?;
        self.flush()
    }

    /// Returns the localparts listed in `admin.authorizedJIDs`.
    pub(super) fn authorized_admin_localparts(&self) -> Vec<String> {
        let configured = self.snapshot.properties.list("admin.authorizedJIDs").into_iter();
        configured
            .filter_map(|jid| self.snapshot.jids.parse_local_user(jid))
            .collect()
    }

    fn convert_properties(&mut self) -> Vec<RecordPart> {
        let properties = &self.snapshot.properties;
        let mut parts = Vec::new();
        for (openfire_name, hearth_name, conversion) in PROPERTY_MAPPINGS {
            if *hearth_name == "console.allowed" && properties.is_set(CONSOLE_BLOCKLIST) {
                parts.push(unconvertible_restriction(CONSOLE_BLOCKLIST, hearth_name));
                continue;
            }
            if matches!(conversion, Networks) && properties.undecryptable.contains(*openfire_name) {
                parts.push(unconvertible_restriction(openfire_name, hearth_name));
                continue;
            }
            let values = properties.list(openfire_name);
            let Some(value) = properties.get(openfire_name).or(values.first().copied()) else {
                continue;
            };
            let value = if matches!(conversion, Networks) {
                values.join(",")
            } else {
                value.to_owned()
            };
            match conversion.apply(&value) {
                Some(value) => parts.push(property(hearth_name, value)),
                None if matches!(conversion, Networks) => {
                    parts.push(unconvertible_restriction(openfire_name, hearth_name));
                }
                None => self.report_skipped(
                    Category::Properties,
                    text!("the value has no equivalent in Hearth"),
                    (*openfire_name).to_owned(),
                ),
            }
        }

        let host = self.snapshot.jids.host();
        if properties.is_true("plugin.restapi.enabled") {
            parts.push(property("openfire_api.host", host));
            // Openfire defaults to HTTP Basic authentication.
            let is_basic = properties.get("plugin.restapi.httpAuth").is_none();
            parts.extend(is_basic.then(|| property("openfire_api.authentication", "basic")));
        }
        if properties.is_true("xmpp.auth.anonymous") {
            if properties.is_set(ANONYMOUS_ALLOWLIST) {
                let reason =
                    text!("anonymous logins cannot be limited to certain networks, so the import does not enable them");
                self.report_skipped(Category::Properties, reason, "xmpp.auth.anonymous".to_owned());
            } else {
                parts.push(list_entry("sasl.anonymous_hosts", host));
            }
        }

        let is_handled = |name: &str| {
            // List entries are stored under the property name plus a numeric suffix.
            let list = name.trim_end_matches(|ch: char| ch.is_ascii_digit() || ch == '.');
            UNREPORTED_PREFIXES
                .split_whitespace()
                .any(|prefix| name.starts_with(prefix))
                || PropertyMapping::find(list).is_some()
        };
        for name in properties.names() {
            if !is_handled(name) {
                self.report_skipped(Category::Properties, not_imported_reason(), name.to_owned());
            } else if properties.undecryptable.contains(name)
                && !name.starts_with("xmpp.muc.")
                && !name.starts_with("database.")
            {
                self.report_skipped(
                    Category::Properties,
                    text!("the value cannot be decrypted"),
                    name.to_owned(),
                );
            }
        }
        parts
    }

    fn convert_room_services(&mut self, parts: &mut Vec<RecordPart>) -> Result<(), Text> {
        let tables = &self.snapshot.tables;
        let mut values = tables.index("ofmucserviceprop", |row| row.text("serviceid").to_owned())?;
        for row in tables.load_rows("ofmucservice")? {
            let subdomain = row.text("subdomain").to_lowercase();
            let values = values.claim(row.text("serviceid"))?;
            // Despite the property's name, `true` means that room creation is restricted.
            let is_restricted = property_value(&values, "create.anyone") == Some("true");
            if is_restricted && subdomain == "conference" {
                parts.push(property("muc.creation", "administrators"));
            }
            if is_restricted {
                let creators = property_value(&values, "create.jid").unwrap_or_default().split(',');
                let creators = creators
                    .filter_map(|jid| self.snapshot.jids.parse(jid))
                    .filter(protocol::Jid::is_bare);
                parts.extend(creators.map(|jid| list_entry("muc.creators", jid.as_str())));
            }

            let is_handled = |name: &str| name.starts_with("create.") || name.starts_with("history.");
            for value in values
                .iter()
                .filter(|prop| !is_handled(prop.text("name")) && prop.non_empty("propvalue").is_some())
            {
                let reason = not_imported_reason();
                self.report_skipped(
                    Category::Properties,
                    reason,
                    format!("{subdomain}: {}", value.text("name")),
                );
            }
            let title = self.sanitize(row.text("description"), MAX_NAME_BYTES, Category::RoomServices, &|| {
                subdomain.clone()
            });
            parts.push(RecordPart::RoomService {
                subdomain,
                title,
                is_hidden: row.flag("ishidden"),
                is_restricted,
            });
        }
        Ok(())
    }

    /// Adds the federation allowlist and blocklist, and the component secrets.
    fn convert_federation(&mut self, parts: &mut Vec<RecordPart>) -> Result<(), Text> {
        let tables = &self.snapshot.tables;
        let properties = &self.snapshot.properties;
        let has_allowlist = properties.get("xmpp.server.permission") == Some("whitelist");
        let servers = tables.load_rows("ofremoteserverconf")?;
        for row in &servers {
            match row.text("permission") {
                "blocked" => parts.push(list_entry("s2s.blocked", row.text("xmppdomain"))),
                _ if has_allowlist => parts.push(list_entry("s2s.allowed", row.text("xmppdomain"))),
                _ => {}
            }
        }
        // An empty allowlist allows no domain in Openfire, but every domain in Hearth. List the host itself to keep it
        // non-empty.
        if has_allowlist && servers.iter().all(|row| row.text("permission") == "blocked") {
            parts.push(list_entry("s2s.allowed", self.snapshot.jids.host()));
        }

        let default_secret = properties.get("xmpp.component.defaultSecret");
        for row in tables
            .load_rows("ofextcomponentconf")?
            .iter()
            .filter(|row| row.text("permission") != "blocked")
        {
            let domain = format!("{}.{}", row.text("subdomain"), self.snapshot.jids.host());
            match row
                .non_empty("secret")
                .or(default_secret)
                .filter(|secret| !secret.contains(','))
            {
                Some(secret) => parts.push(list_entry("components.secrets", &format!("{domain}={secret}"))),
                None => self.report_skipped(
                    Category::Properties,
                    text!("the component needs a new secret: add it in the console"),
                    domain,
                ),
            }
        }
        if default_secret.is_some() {
            self.add_server_warning(text!(
                "Components that used Openfire's shared secret now each need their own. Add them in the console."
            ));
        }
        Ok(())
    }
}

impl<'a> Converter<'a> {
    /// Returns the administrators as configured, either as JIDs or as usernames.
    pub(super) fn configured_administrators(&self) -> Vec<&'a str> {
        let properties = &self.snapshot.properties;
        if !properties
            .providers("admin")
            .iter()
            .all(|provider| provider.starts_with("Default"))
        {
            return Vec::new();
        }
        let lists = ["admin.authorizedJIDs", "admin.authorizedUsernames"].map(|name| properties.list(name));
        let configured = lists
            .into_iter()
            .find(|list| !list.is_empty())
            .unwrap_or_else(|| vec!["admin"]);
        Vec::from_iter(BTreeSet::from_iter(configured))
    }
}

fn not_imported_reason() -> Text {
    text!("the property is not imported: see the property table in the manual")
}

/// Marks the Openfire access restriction `openfire_name` as impossible to convert. The import then stops until
/// the operator has set the Hearth property `name` manually.
fn unconvertible_restriction(openfire_name: &str, name: &str) -> RecordPart {
    RecordPart::UnconvertibleRestriction {
        property: name.to_owned(),
        old_setting: openfire_name.to_owned(),
    }
}

impl Conversion {
    fn apply(self, value: &str) -> Option<String> {
        match self {
            Identity => Some(value.to_owned()),
            MillisToSeconds => value.parse::<u64>().ok().map(|millis| (millis / 1000).to_string()),
            Networks => networks::convert(value),
            Choice(choices) => choices
                .iter()
                .find(|(openfire, _)| *openfire == value)
                .map(|(_, hearth)| (*hearth).to_owned()),
        }
    }
}

/// The Hearth equivalent of an Openfire property.
#[derive(Clone, Copy)]
pub struct PropertyMapping {
    /// Name of the Hearth property.
    pub name: &'static str,
    conversion: Conversion,
}

impl PropertyMapping {
    /// Looks up the equivalent of the Openfire property `name`.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        let entry = PROPERTY_MAPPINGS
            .iter()
            .find(|(openfire_name, ..)| *openfire_name == name);
        entry.map(|&(_, name, conversion)| Self { name, conversion })
    }

    /// Converts an Openfire value to Hearth's format. Returns `None` if there is no equivalent.
    #[must_use]
    pub fn to_hearth(self, value: &str) -> Option<String> {
        self.conversion.apply(value)
    }

    /// Converts a Hearth value to Openfire's format.
    #[must_use]
    pub fn to_openfire(self, value: &str) -> String {
        match self.conversion {
            Identity | Networks => value.to_owned(),
            MillisToSeconds => format!("{value}000"),
            Choice(choices) => choices
                .iter()
                .find(|(_, hearth)| *hearth == value)
                .map_or(value, |(openfire, _)| openfire)
                .to_owned(),
        }
    }
}
