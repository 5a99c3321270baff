//! Settings for the four kinds of integration (webhooks, event feeds, policy hooks and rules), and their validation.
//! The same types serve as REST API requests, CLI arguments and stored JSON.

use base::{
    limits::{Bound, Limit, Unit},
    settings::Properties,
};
use clap::{Args, ValueEnum};
use i18n::{Text, text};
use protocol::{Jid, stream::is_xml_char};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::{
    Integration, IntegrationKind,
    events::{EventTypes, Filter},
};
use transport::Network;
use url::{Host, Url};
use utoipa::ToSchema;

use crate::{table::Pattern, words};

/// Maximum length of a rejection's explanation.
pub(crate) const MAX_REJECTION_BYTES: usize = 1000;
const MAX_URL_BYTES: usize = 2000;
/// Maximum number of words in a rule or hook configured by a host administrator.
const MAX_HOST_WORDS: usize = 200;

pub(crate) const EVENT_STORAGE: Limit = Limit {
    name: "event_bytes",
    subject: "Stored events",
    unit: Unit::Bytes,
    bounds: &[("cluster", Bound::Property("events.max_bytes"))],
    when_exceeded: "The oldest events are deleted. A warning is raised when the backlog of a webhook or feed reaches half the \
         limit.",
};

/// Event retention settings.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// How long events remain available to webhooks and feeds for delivery and replay.
    #[property("events.retention_days", "Event retention", range = 1..=365)]
    #[default(7)]
    pub retention_days: u32,
    /// When stored events exceed this size, the oldest are deleted.
    #[property("events.max_bytes", "Event storage limit", range = 65_536..=1 << 40)]
    #[default(1 << 30)]
    pub max_bytes: u64,
}

/// The settings of one kind of integration.
pub trait IntegrationSettings: Serialize + DeserializeOwned + Clone + Send + Sync {
    /// The kind of integration that these settings configure.
    const KIND: IntegrationKind;
    /// Maximum number of integrations of this kind, as `(for the server's owners, for each host's administrators)`.
    const MAX: (usize, usize) = (100, 10);

    /// Validates the settings and normalizes them in place.
    ///
    /// # Errors
    /// Reports the first value that is invalid or that `author` is not allowed to set.
    fn normalize(&mut self, author: Author<'_>) -> Result<(), ValidationError>;

    /// Returns the URL that receives signed requests, if this kind has one.
    fn url(&mut self) -> Option<&mut String> {
        None
    }

    /// Returns whether the integration exposes message bodies to an external service.
    fn reveals_bodies(&self) -> bool {
        false
    }

    /// Returns whether the integration subscribes to message events. Broad patterns such as `*` include them only for
    /// owners.
    fn reveals_metadata(&self, _is_owner: bool) -> bool {
        false
    }

    /// Returns the match conditions of a rule or hook, or `None` for other kinds.
    fn conditions(&self) -> Option<&Conditions> {
        None
    }
}

/// The administrator who is configuring an integration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Author<'a> {
    /// An owner of the server.
    Owner,
    /// An administrator of the given host.
    Host(&'a str),
}

/// A validation error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidationError {
    /// Name of the offending field.
    pub field: &'static str,
    /// Describes the problem and how to fix it.
    pub reason: Text,
}

/// The events delivered to a webhook or feed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct Subscription {
    /// Event types, such as `account.created`, `room.*` or `*`.
    #[arg(long, required = true, value_delimiter = ',')]
    pub types: Vec<String>,
    /// Limit events to these accounts, rooms or domains. By default, events for all of them are included.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub addresses: Vec<String>,
    /// Include message bodies in events. Only an owner can enable this.
    #[serde(default, rename = "texts")]
    #[arg(long = "include-bodies")]
    pub include_bodies: bool,
}

/// Webhook settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct WebhookSettings {
    /// URL that receives events as POST requests.
    #[arg(long)]
    pub url: String,
    /// The events to deliver.
    #[serde(flatten)]
    #[command(flatten)]
    pub events: Subscription,
    /// Maximum number of events per request, up to 1000. If 1, the body is a single event instead of a list.
    #[serde(default = "default_batch")]
    #[arg(long, default_value_t = default_batch())]
    pub batch: u32,
    /// Queue events instead of delivering them.
    #[serde(default)]
    #[arg(long)]
    pub paused: bool,
}

/// An action that rules and hooks can allow or reject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
#[schema(as = PolicyAction)]
pub enum Action {
    /// A user registers an account.
    Registration,
    /// A chat client logs in with valid credentials.
    Login,
    /// A user creates a room.
    RoomCreation,
    /// A user joins a room.
    #[serde(rename = "room_entry")]
    #[value(name = "room_entry")]
    RoomJoin,
    /// A user requests a subscription to another user's presence.
    ContactRequest,
    /// A user requests a file upload.
    Upload,
    /// A user sends a message to another user or a room.
    Message,
}

/// The conditions under which a rule or hook applies. All of them must match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct Conditions {
    /// Actions to match.
    #[arg(long, required = true, value_delimiter = ',')]
    pub actions: Vec<Action>,
    /// Match actions performed by these users: JIDs, domains, `group:NAME@HOST`, `local` or `remote`. Prefix an entry
    /// with `!` to exclude it. By default, all users match.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub from: Vec<String>,
    /// Match these recipients or rooms, given in the same format as `from`. By default, all recipients match.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub to: Vec<String>,
    /// Match logins and registrations from these networks, such as `10.0.0.0/8`. Prefix an entry with `!` to exclude
    /// it. By default, all networks match.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub networks: Vec<String>,
    /// Match text that contains any of these words or phrases. A leading or trailing `*` also matches within longer
    /// words.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub words: Vec<String>,
    /// Match text that contains a link. If `words` is also set, either one is enough.
    #[serde(default)]
    #[arg(long)]
    pub links: bool,
    /// Domains to ignore when matching links.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub allowed_links: Vec<String>,
}

/// Policy hook settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct HookSettings {
    /// URL that receives the hook's POST requests.
    #[arg(long)]
    pub url: String,
    /// When to call the hook.
    #[serde(flatten)]
    #[command(flatten)]
    pub conditions: Conditions,
    /// Decision to apply if the hook does not return a valid response in time.
    #[arg(long)]
    pub on_failure: crate::Decision,
    /// Response timeout in milliseconds, from 100 to 10000.
    #[serde(default = "default_timeout")]
    #[arg(long, default_value_t = default_timeout())]
    pub timeout_ms: u32,
    /// Temporarily stop calling the hook.
    #[serde(default)]
    #[arg(long)]
    pub paused: bool,
}

/// The effect of a matching rule.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[schema(as = RuleEffect)]
pub enum Effect {
    /// Reject the action with an error.
    #[default]
    #[serde(rename = "refuse")]
    #[value(name = "refuse")]
    Reject,
    /// Skip the remaining rules.
    Allow,
    /// Replace matching words and links with asterisks.
    Mask,
}

/// Rule settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct RuleSettings {
    /// When the rule applies.
    #[serde(flatten)]
    #[command(flatten)]
    pub conditions: Conditions,
    /// Effect when the rule matches. Default: `refuse`.
    #[serde(default)]
    #[arg(long, default_value = "refuse", hide_default_value = true)]
    pub effect: Effect,
    /// Explanation shown to the user on rejection.
    #[serde(default)]
    #[arg(long, default_value = "", hide_default_value = true)]
    pub text: String,
    /// Evaluation order, lowest first. Ties are broken by name.
    #[serde(default = "default_order")]
    #[arg(long, default_value_t = default_order())]
    pub order: u32,
    /// Only count how often the rule matches, without applying its effect.
    #[serde(default, rename = "only_count")]
    #[arg(long = "count-only")]
    pub count_only: bool,
}

/// Returns the default for [`WebhookSettings::batch`].
#[must_use]
pub const fn default_batch() -> u32 {
    100
}

/// Returns the default for [`HookSettings::timeout_ms`].
#[must_use]
pub const fn default_timeout() -> u32 {
    2000
}

/// Returns the default for [`RuleSettings::order`].
#[must_use]
pub const fn default_order() -> u32 {
    100
}

impl Subscription {
    /// Builds the event filter for the webhook or feed `stored`. Only integrations configured by an owner receive
    /// message events.
    #[must_use]
    pub fn filter(&self, stored: &Integration) -> Filter {
        let types: EventTypes = self.types.iter().map(|pattern| EventTypes::matching(pattern)).collect();
        Filter {
            types: if stored.is_set_by_owner {
                types
            } else {
                types.without_messages()
            },
            host: stored.host.clone(),
            addresses: self.addresses.iter().cloned().collect(),
            include_content: self.include_bodies,
        }
    }
}

impl Action {
    /// All actions, in declaration order.
    pub const ALL: [Self; 7] = [
        Self::Registration,
        Self::Login,
        Self::RoomCreation,
        Self::RoomJoin,
        Self::ContactRequest,
        Self::Upload,
        Self::Message,
    ];

    /// Returns the name used in the API and CLI.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value()
            .map_or_default(|value| value.get_name().to_owned())
    }

    /// Returns whether the action carries text that one user wrote for others.
    fn has_text(self) -> bool {
        matches!(self, Self::Message | Self::ContactRequest)
    }

    fn is_login_or_registration(self) -> bool {
        matches!(self, Self::Registration | Self::Login)
    }
}

impl Effect {
    /// Returns the name used in the API and CLI.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value()
            .map_or_default(|value| value.get_name().to_owned())
    }
}

impl Conditions {
    /// Returns the host and name of every group referenced in `from` or `to`.
    #[must_use]
    pub fn groups(&self) -> Vec<(String, String)> {
        let patterns = self.from.iter().chain(&self.to).filter_map(|text| Pattern::parse(text));
        let group = |(pattern, _)| match pattern {
            Pattern::Group { host, name } => Some((host, name)),
            _ => None,
        };
        patterns.filter_map(group).collect()
    }

    pub(crate) fn inspects_text(&self) -> bool {
        self.links || !self.words.is_empty()
    }

    fn normalize(&mut self, author: Author<'_>) -> Result<(), ValidationError> {
        self.actions.sort();
        self.actions.dedup();
        require(!self.actions.is_empty(), "actions", || {
            text!("Choose at least one action.")
        })?;
        for (field, patterns) in [("from", &mut self.from), ("to", &mut self.to)] {
            normalize_all(field, patterns, |pattern| normalize_pattern(pattern, author))?;
        }
        normalize_all("networks", &mut self.networks, |network| {
            let is_network = network.strip_prefix('!').unwrap_or(network).parse::<Network>().is_ok();
            is_network
                .then(|| network.to_owned())
                .ok_or_else(|| text!("{network} is not a valid network. Use the format 10.0.0.0/8."))
        })?;
        normalize_all("words", &mut self.words, |word| {
            words::is_valid_word(word)
                .then(|| word.to_owned())
                .ok_or_else(|| text!("{word} is not valid. Enter a word or phrase of up to 100 bytes."))
        })?;
        normalize_all("allowed_links", &mut self.allowed_links, |domain| {
            Host::parse(domain)
                .map(|host| host.to_string())
                .map_err(|_| text!("{domain} is not a valid domain."))
        })?;

        if author != Author::Owner {
            // A host administrator could otherwise infer what users are writing from how often a rule matches.
            require(
                !self.inspects_text() || !self.actions.iter().any(|action| action.has_text()),
                "words",
                || text!("Only an owner can match words and links in messages and contact requests."),
            )?;
            require(self.words.len() <= MAX_HOST_WORDS, "words", || {
                text!("Only an owner can enter more than 200 words.")
            })?;
        }

        let all_actions = |predicate: fn(Action) -> bool| self.actions.iter().copied().all(predicate);
        require(
            self.to.is_empty() || all_actions(|action| !action.is_login_or_registration() && action != Action::Upload),
            "to",
            || text!("Registrations, logins and uploads have no recipient."),
        )?;
        require(
            self.networks.is_empty() || all_actions(Action::is_login_or_registration),
            "networks",
            || text!("Networks apply only to registrations and logins."),
        )?;
        require(
            !self.inspects_text() || all_actions(|action| action != Action::Login),
            "words",
            || text!("Logins have no text to match."),
        )?;
        require(self.links || self.allowed_links.is_empty(), "allowed_links", || {
            text!("To list allowed links, also enable the condition that the text contains a link.")
        })
    }
}

impl IntegrationSettings for Subscription {
    const KIND: IntegrationKind = IntegrationKind::Feed;

    fn normalize(&mut self, _: Author<'_>) -> Result<(), ValidationError> {
        normalize_all("types", &mut self.types, |name| match EventTypes::matching(name).0 {
            0 => Err(text!(
                "{name} is not an event type. Examples: account.created, room.* or *."
            )),
            _ => Ok(name.to_owned()),
        })?;
        require(!self.types.is_empty(), "types", || {
            text!("Choose at least one event type.")
        })?;
        normalize_all("addresses", &mut self.addresses, |address| {
            let jid = address.parse::<Jid>().ok().filter(Jid::is_bare);
            jid.map(|jid| jid.to_string())
                .ok_or_else(|| text!("{address} is not a valid bare JID or domain."))
        })
    }

    fn reveals_bodies(&self) -> bool {
        self.include_bodies
    }

    fn reveals_metadata(&self, is_owner: bool) -> bool {
        self.types.iter().any(|pattern| {
            let types = EventTypes::matching(pattern.trim());
            let non_message_types = types.without_messages();
            non_message_types != types && (is_owner || non_message_types == EventTypes::default())
        })
    }
}

impl IntegrationSettings for WebhookSettings {
    const KIND: IntegrationKind = IntegrationKind::Webhook;

    fn normalize(&mut self, author: Author<'_>) -> Result<(), ValidationError> {
        self.url = normalize_url(&self.url, author).map_err(|reason| ValidationError { field: "url", reason })?;
        require((1..=1000).contains(&self.batch), "batch", || {
            text!("The batch size must be between 1 and 1000 events.")
        })?;
        self.events.normalize(author)
    }

    fn url(&mut self) -> Option<&mut String> {
        Some(&mut self.url)
    }

    fn reveals_bodies(&self) -> bool {
        self.events.include_bodies
    }

    fn reveals_metadata(&self, is_owner: bool) -> bool {
        self.events.reveals_metadata(is_owner)
    }
}

impl IntegrationSettings for HookSettings {
    const KIND: IntegrationKind = IntegrationKind::Hook;

    fn normalize(&mut self, author: Author<'_>) -> Result<(), ValidationError> {
        self.url = normalize_url(&self.url, author).map_err(|reason| ValidationError { field: "url", reason })?;
        require((100..=10_000).contains(&self.timeout_ms), "timeout_ms", || {
            text!("The timeout must be between 100 and 10000 milliseconds.")
        })?;
        self.conditions.normalize(author)
    }

    fn url(&mut self) -> Option<&mut String> {
        Some(&mut self.url)
    }

    fn reveals_bodies(&self) -> bool {
        self.conditions.actions.contains(&Action::Message)
    }

    fn conditions(&self) -> Option<&Conditions> {
        Some(&self.conditions)
    }
}

impl IntegrationSettings for RuleSettings {
    const KIND: IntegrationKind = IntegrationKind::Rule;
    const MAX: (usize, usize) = (500, 100);

    fn normalize(&mut self, author: Author<'_>) -> Result<(), ValidationError> {
        self.conditions.normalize(author)?;
        self.text = self.text.trim().to_owned();
        require(
            self.text.len() <= MAX_REJECTION_BYTES && self.text.chars().all(is_xml_char),
            "text",
            || text!("The text is too long or contains characters that are not allowed in a message."),
        )?;
        let can_mask =
            self.conditions.inspects_text() && self.conditions.actions.iter().all(|action| action.has_text());
        require(self.effect != Effect::Mask || can_mask, "effect", || {
            text!("Only words and links in messages and contact requests can be masked.")
        })
    }

    fn conditions(&self) -> Option<&Conditions> {
        Some(&self.conditions)
    }
}

fn require(is_valid: bool, field: &'static str, reason: impl FnOnce() -> Text) -> Result<(), ValidationError> {
    is_valid.then_some(()).ok_or_else(|| ValidationError {
        field,
        reason: reason(),
    })
}

/// Normalizes each entry in `list` and drops empty ones.
fn normalize_all(
    field: &'static str,
    list: &mut Vec<String>,
    normalize: impl Fn(&str) -> Result<String, Text>,
) -> Result<(), ValidationError> {
    let entries = list.iter().map(|entry| entry.trim()).filter(|entry| !entry.is_empty());
    *list = entries
        .map(normalize)
        .collect::<Result<_, _>>()
        .map_err(|reason| ValidationError { field, reason })?;
    Ok(())
}

fn normalize_pattern(pattern: &str, author: Author<'_>) -> Result<String, Text> {
    match (Pattern::parse(pattern), author) {
        (None, _) => Err(text!(
            "{pattern} is not valid. Enter a JID, a domain, group:NAME@HOST, local or remote."
        )),
        (Some((Pattern::Group { host, .. }, _)), Author::Host(own)) if host != own => {
            Err(text!("The group {pattern} belongs to another host."))
        }
        (Some((pattern, is_negated)), _) => Ok(format!("{}{pattern}", if is_negated { "!" } else { "" })),
    }
}

/// Validates and normalizes an endpoint URL. This only gives the administrator early feedback: the HTTP client checks
/// the destination again on every connection.
fn normalize_url(url: &str, author: Author<'_>) -> Result<String, Text> {
    let is_usable = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.as_str().len() <= MAX_URL_BYTES
            && url.as_str().parse::<hyper::Uri>().is_ok()
    };
    let url = Url::parse(url.trim()).ok().filter(is_usable);
    let url = url.ok_or_else(|| text!("Enter a URL that starts with https:// or http://."))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(text!(
            "The URL must not contain a username or password. Verify the request signature instead."
        ));
    }

    let is_public = match url.host() {
        Some(Host::Ipv4(address)) => transport::is_public(address.into()),
        Some(Host::Ipv6(address)) => transport::is_public(address.into()),
        Some(Host::Domain(domain)) => domain.trim_end_matches('.').contains('.'),
        None => false,
    };
    if author != Author::Owner && !(is_public && url.scheme() == "https") {
        return Err(text!(
            "Use an https:// URL on the public internet. Only an owner can set other URLs."
        ));
    }
    Ok(url.into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::{Value, json};

    use super::*;

    fn invalid_field<S: IntegrationSettings>(json: Value, author: Author<'_>) -> &'static str {
        let mut settings: S = serde_json::from_value(json).unwrap();
        settings.normalize(author).map_or_else(|invalid| invalid.field, |()| "")
    }

    #[test]
    fn only_owners_reach_private_networks() {
        for url in [
            "http://example.org/",
            "https://127.0.0.1/",
            "https://0x7f.1/",
            "https://2130706433/",
            "https://[::ffff:10.0.0.1]/",
            "https://169.254.169.254/",
            "https://localhost./",
            "https://intranet/",
        ] {
            assert!(normalize_url(url, Author::Owner).is_ok(), "{url}");
            assert!(normalize_url(url, Author::Host("a.example")).is_err(), "{url}");
        }
        for url in [
            "ftp://example.org/",
            "example.org",
            "https://ann:secret@example.org/",
            "",
        ] {
            assert!(normalize_url(url, Author::Owner).is_err(), "{url}");
        }
    }

    #[test]
    fn invalid_rule_is_rejected() {
        for (rule, field) in [
            (json!({"actions": []}), "actions"),
            (json!({"actions": ["message"], "from": ["a b@"]}), "from"),
            (json!({"actions": ["message"], "to": ["group:staff@b.example"]}), "to"),
            (json!({"actions": ["login"], "to": ["remote"]}), "to"),
            (json!({"actions": ["login"], "words": ["spam"]}), "words"),
            (json!({"actions": ["upload"], "words": ["**"]}), "words"),
            (json!({"actions": ["message"], "networks": ["10.0.0.0/8"]}), "networks"),
            (
                json!({"actions": ["message"], "allowed_links": ["example.org"]}),
                "allowed_links",
            ),
            (
                json!({"actions": ["message"], "words": ["merger"], "only_count": true}),
                "words",
            ),
            (json!({"actions": ["message"], "effect": "mask"}), "effect"),
            (json!({"actions": ["message"], "text": "\u{1}"}), "text"),
            (
                json!({"actions": ["login"], "from": ["!group:staff@a.example"], "networks": ["!::1"]}),
                "",
            ),
        ] {
            assert_eq!(
                invalid_field::<RuleSettings>(rule.clone(), Author::Host("a.example")),
                field,
                "{rule}"
            );
        }
    }
}
