//! What administrators set. The same types are requests of the REST API, arguments of commands, and stored JSON.

use base::{
    limits::{Bound, Limit, Unit},
    settings::Properties,
};
use clap::{Args, ValueEnum};
use i18n::{Text, text};
use protocol::{Jid, stream::is_character};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::{
    Integration, IntegrationKind,
    events::{EventTypes, Filter},
};
use transport::Network;
use url::{Host, Url};
use utoipa::ToSchema;

use crate::{table::Pattern, words};

/// Maximum length of the text of a refusal, in bytes.
pub(crate) const REFUSAL_BYTES_MAX: usize = 1000;
const URL_BYTES_MAX: usize = 2000;
/// Words in one entry of a host's administrator.
const WORDS_OF_HOST_MAX: usize = 200;

pub(crate) const STORED: Limit = Limit {
    name: "event_bytes",
    subject: "Stored events",
    unit: Unit::Bytes,
    bounds: &[("cluster", Bound::Property("events.max_bytes"))],
    excess: "The oldest are deleted. A warning comes when half of it waits for one webhook or feed.",
};

/// How long events are kept.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// During this time, events wait for webhooks and feeds and can be sent again.
    #[property("events.retention_days", "Events are kept for", range = 1..=365)]
    #[default(7)]
    pub keep_days: u32,
    /// When stored events exceed this size, the oldest are deleted.
    #[property("events.max_bytes", "Space for events", range = 65_536..=1 << 40)]
    #[default(1 << 30)]
    pub max_bytes: u64,
}

/// The settings of one kind of integration.
pub trait Configuration: Serialize + DeserializeOwned + Clone + Send + Sync {
    /// The kind.
    const KIND: IntegrationKind;
    /// Number of them that owners can have, and that the administrators of one host can have.
    const MAX: (usize, usize) = (100, 10);

    /// Checks the settings, and writes them in their normal form.
    ///
    /// # Errors
    /// The first value that is wrong, or that only an owner may set.
    fn normalise(&mut self, author: Author<'_>) -> Result<(), Invalid>;

    /// The address that gets signed requests.
    fn url(&mut self) -> Option<&mut String> {
        None
    }

    /// Whether a program gets the texts of messages.
    fn reveals_texts(&self) -> bool {
        false
    }

    /// Whether a program asks for message events. A broad pattern such as `*` includes them only for an owner.
    fn reveals_metadata(&self, _is_of_owner: bool) -> bool {
        false
    }

    /// The conditions of a rule or a hook.
    fn conditions(&self) -> Option<&Conditions> {
        None
    }
}

/// The administrator who sets something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Author<'a> {
    /// An owner.
    Owner,
    /// An administrator of this host.
    Host(&'a str),
}

/// A value that is not allowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    /// Name of its field.
    pub field: &'static str,
    /// The error, and what to do.
    pub why: Text,
}

/// The events that a webhook or a feed gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct Subscription {
    /// Types of events, such as `account.created`, `room.*` or `*`.
    #[arg(long, required = true, value_delimiter = ',')]
    pub types: Vec<String>,
    /// Only events about one of these accounts, rooms or domains. Default: all.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub addresses: Vec<String>,
    /// Whether the events have the texts of messages. Only an owner can allow that.
    #[serde(default)]
    #[arg(long = "include-bodies")]
    pub texts: bool,
}

/// A webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct WebhookSettings {
    /// Address that gets the events, by POST.
    #[arg(long)]
    pub url: String,
    /// The events.
    #[serde(flatten)]
    #[command(flatten)]
    pub events: Subscription,
    /// Most events in one request, up to 1000. With 1, the body is the event itself instead of a list.
    #[serde(default = "default_batch")]
    #[arg(long, default_value_t = default_batch())]
    pub batch: u32,
    /// Whether the events wait instead of being sent.
    #[serde(default)]
    #[arg(long)]
    pub paused: bool,
}

/// Something that rules and hooks decide about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
#[schema(as = PolicyAction)]
pub enum Action {
    /// Somebody creates an own account.
    Registration,
    /// A chat client logs in with the right credentials.
    Login,
    /// A user creates a room.
    RoomCreation,
    /// A user enters a room.
    RoomEntry,
    /// A user asks to see the presence of another one.
    ContactRequest,
    /// A user wants to upload a file.
    Upload,
    /// A user writes to another one, or to a room.
    Message,
}

/// The cases that a rule or a hook is for. All conditions must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct Conditions {
    /// The actions.
    #[arg(long, required = true, value_delimiter = ',')]
    pub actions: Vec<Action>,
    /// Who acts: addresses, domains, `group:NAME@HOST`, `local` or `remote`. `!` before one makes it an exception.
    /// Default: anybody.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub from: Vec<String>,
    /// The recipient or the room, in the same form. Default: any.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub to: Vec<String>,
    /// Networks of a login or a registration, such as `10.0.0.0/8`. `!` before one makes it an exception. Default: any.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub networks: Vec<String>,
    /// Words or phrases, of which the text must have one. With `*` at an end, it may be part of a longer word.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub words: Vec<String>,
    /// Whether the text must have a link. With `words`, either is enough.
    #[serde(default)]
    #[arg(long)]
    pub links: bool,
    /// Domains whose links do not count.
    #[serde(default)]
    #[arg(long, value_delimiter = ',')]
    pub allowed_links: Vec<String>,
}

/// A hook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct HookSettings {
    /// Address that is asked, by POST.
    #[arg(long)]
    pub url: String,
    /// The cases.
    #[serde(flatten)]
    #[command(flatten)]
    pub conditions: Conditions,
    /// The decision if there is no valid answer in time.
    #[arg(long)]
    pub on_failure: crate::Decision,
    /// Time for the answer, from 100 to 10000 milliseconds.
    #[serde(default = "default_timeout")]
    #[arg(long, default_value_t = default_timeout())]
    pub timeout_ms: u32,
    /// Whether it is not asked for now.
    #[serde(default)]
    #[arg(long)]
    pub paused: bool,
}

/// What a rule does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[schema(as = RuleEffect)]
pub enum Effect {
    /// The user gets an error.
    #[default]
    Refuse,
    /// Later rules are left out.
    Allow,
    /// The words and links are replaced by asterisks.
    Mask,
}

/// A rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct RuleSettings {
    /// The cases.
    #[serde(flatten)]
    #[command(flatten)]
    pub conditions: Conditions,
    /// What it does. Default: `refuse`.
    #[serde(default)]
    #[arg(long, default_value = "refuse", hide_default_value = true)]
    pub effect: Effect,
    /// Explanation for a user who is refused.
    #[serde(default)]
    #[arg(long, default_value = "", hide_default_value = true)]
    pub text: String,
    /// Its place among the rules: the lowest comes first. Rules with the same one are in the order of their names.
    #[serde(default = "default_order")]
    #[arg(long, default_value_t = default_order())]
    pub order: u32,
    /// Whether it only counts its hits.
    #[serde(default)]
    #[arg(long = "count-only")]
    pub only_count: bool,
}

/// Default of [`WebhookSettings::batch`].
#[must_use]
pub const fn default_batch() -> u32 {
    100
}

/// Default of [`HookSettings::timeout_ms`].
#[must_use]
pub const fn default_timeout() -> u32 {
    2000
}

/// Default of [`RuleSettings::order`].
#[must_use]
pub const fn default_order() -> u32 {
    100
}

impl Subscription {
    /// The filter of the webhook or feed that has this subscription. Only those of owners get message events.
    #[must_use]
    pub fn filter(&self, stored: &Integration) -> Filter {
        let types: EventTypes = self.types.iter().map(|pattern| EventTypes::matching(pattern)).collect();
        Filter {
            types: if stored.is_of_owner {
                types
            } else {
                types.without_messages()
            },
            host: stored.host.clone(),
            addresses: self.addresses.iter().cloned().collect(),
            with_texts: self.texts,
        }
    }
}

impl Action {
    /// All actions.
    pub const ALL: [Self; 7] = [
        Self::Registration,
        Self::Login,
        Self::RoomCreation,
        Self::RoomEntry,
        Self::ContactRequest,
        Self::Upload,
        Self::Message,
    ];

    /// The name for programs.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value()
            .map(|it| it.get_name().to_owned())
            .unwrap_or_default()
    }

    /// Whether it has a text that one user writes for others.
    fn has_text(self) -> bool {
        matches!(self, Self::Message | Self::ContactRequest)
    }

    fn is_entry(self) -> bool {
        matches!(self, Self::Registration | Self::Login)
    }
}

impl Conditions {
    /// Host and name of each group that they name.
    #[must_use]
    pub fn groups(&self) -> Vec<(String, String)> {
        let patterns = self.from.iter().chain(&self.to).filter_map(|text| Pattern::parse(text));
        let group = |(pattern, _)| match pattern {
            Pattern::Group { host, name } => Some((host, name)),
            _ => None,
        };
        patterns.filter_map(group).collect()
    }

    pub(crate) fn need_text(&self) -> bool {
        self.links || !self.words.is_empty()
    }

    fn normalise(&mut self, author: Author<'_>) -> Result<(), Invalid> {
        self.actions.sort();
        self.actions.dedup();
        require(!self.actions.is_empty(), "actions", || {
            text!("Choose at least one action.")
        })?;
        for (field, patterns) in [("from", &mut self.from), ("to", &mut self.to)] {
            normalise_all(field, patterns, |pattern| normal_pattern(pattern, author))?;
        }
        normalise_all("networks", &mut self.networks, |network| {
            let is_network = network.strip_prefix('!').unwrap_or(network).parse::<Network>().is_ok();
            is_network
                .then(|| network.to_owned())
                .ok_or_else(|| text!("{network} is not a valid network. Use the format 10.0.0.0/8."))
        })?;
        normalise_all("words", &mut self.words, |word| {
            words::is_word(word)
                .then(|| word.to_owned())
                .ok_or_else(|| text!("{word} is not valid. Enter a word or phrase of up to 100 bytes."))
        })?;
        normalise_all("allowed_links", &mut self.allowed_links, |domain| {
            Host::parse(domain)
                .map(|host| host.to_string())
                .map_err(|_| text!("{domain} is not a valid domain."))
        })?;
        if author != Author::Owner {
            // The hits would tell what users write.
            require(
                !self.need_text() || !self.actions.iter().any(|it| it.has_text()),
                "words",
                || text!("Only an owner can look for words and links in messages and contact requests."),
            )?;
            require(self.words.len() <= WORDS_OF_HOST_MAX, "words", || {
                text!("Only an owner can enter more than 200 words.")
            })?;
        }
        let all = |has: fn(Action) -> bool| self.actions.iter().copied().all(has);
        require(
            self.to.is_empty() || all(|it| !it.is_entry() && it != Action::Upload),
            "to",
            || text!("Registrations, logins and uploads have no recipient."),
        )?;
        require(self.networks.is_empty() || all(Action::is_entry), "networks", || {
            text!("Networks are only for registrations and logins.")
        })?;
        require(!self.need_text() || all(|it| it != Action::Login), "words", || {
            text!("A login has no text.")
        })?;
        require(self.links || self.allowed_links.is_empty(), "allowed_links", || {
            text!("To list allowed links, also choose the condition that the text contains a link.")
        })
    }
}

impl Configuration for Subscription {
    const KIND: IntegrationKind = IntegrationKind::Feed;

    fn normalise(&mut self, _: Author<'_>) -> Result<(), Invalid> {
        normalise_all("types", &mut self.types, |name| match EventTypes::matching(name).0 {
            0 => Err(text!(
                "{name} is not an event type. Examples: account.created, room.* or *."
            )),
            _ => Ok(name.to_owned()),
        })?;
        require(!self.types.is_empty(), "types", || {
            text!("Choose at least one type of event.")
        })?;
        normalise_all("addresses", &mut self.addresses, |address| {
            let jid = address.parse::<Jid>().ok().filter(Jid::is_bare);
            jid.map(|jid| jid.to_string())
                .ok_or_else(|| text!("{address} is neither an address nor a domain."))
        })
    }

    fn reveals_texts(&self) -> bool {
        self.texts
    }

    fn reveals_metadata(&self, is_of_owner: bool) -> bool {
        self.types.iter().any(|pattern| {
            let types = EventTypes::matching(pattern.trim());
            let others = types.without_messages();
            others != types && (is_of_owner || others == EventTypes::default())
        })
    }
}

impl Configuration for WebhookSettings {
    const KIND: IntegrationKind = IntegrationKind::Webhook;

    fn normalise(&mut self, author: Author<'_>) -> Result<(), Invalid> {
        self.url = normal_url(&self.url, author).map_err(|why| Invalid { field: "url", why })?;
        require((1..=1000).contains(&self.batch), "batch", || {
            text!("Choose from 1 to 1000 events.")
        })?;
        self.events.normalise(author)
    }

    fn url(&mut self) -> Option<&mut String> {
        Some(&mut self.url)
    }

    fn reveals_texts(&self) -> bool {
        self.events.texts
    }

    fn reveals_metadata(&self, is_of_owner: bool) -> bool {
        self.events.reveals_metadata(is_of_owner)
    }
}

impl Configuration for HookSettings {
    const KIND: IntegrationKind = IntegrationKind::Hook;

    fn normalise(&mut self, author: Author<'_>) -> Result<(), Invalid> {
        self.url = normal_url(&self.url, author).map_err(|why| Invalid { field: "url", why })?;
        require((100..=10_000).contains(&self.timeout_ms), "timeout_ms", || {
            text!("Choose from 100 to 10000 milliseconds.")
        })?;
        self.conditions.normalise(author)
    }

    fn url(&mut self) -> Option<&mut String> {
        Some(&mut self.url)
    }

    fn reveals_texts(&self) -> bool {
        self.conditions.actions.contains(&Action::Message)
    }

    fn conditions(&self) -> Option<&Conditions> {
        Some(&self.conditions)
    }
}

impl Configuration for RuleSettings {
    const KIND: IntegrationKind = IntegrationKind::Rule;
    const MAX: (usize, usize) = (500, 100);

    fn normalise(&mut self, author: Author<'_>) -> Result<(), Invalid> {
        self.conditions.normalise(author)?;
        self.text = self.text.trim().to_owned();
        require(
            self.text.len() <= REFUSAL_BYTES_MAX && self.text.chars().all(is_character),
            "text",
            || text!("The text is too long, or has characters that are not allowed in a message."),
        )?;
        let can_mask = self.conditions.need_text() && self.conditions.actions.iter().all(|it| it.has_text());
        require(self.effect != Effect::Mask || can_mask, "effect", || {
            text!("Only words and links in messages and contact requests can be masked.")
        })
    }

    fn conditions(&self) -> Option<&Conditions> {
        Some(&self.conditions)
    }
}

fn require(is_valid: bool, field: &'static str, why: impl FnOnce() -> Text) -> Result<(), Invalid> {
    is_valid.then_some(()).ok_or_else(|| Invalid { field, why: why() })
}

/// Normalises the entries of a list, and removes the empty ones.
fn normalise_all(
    field: &'static str,
    list: &mut Vec<String>,
    normal: impl Fn(&str) -> Result<String, Text>,
) -> Result<(), Invalid> {
    let entries = list.iter().map(|entry| entry.trim()).filter(|entry| !entry.is_empty());
    *list = entries
        .map(normal)
        .collect::<Result<_, _>>()
        .map_err(|why| Invalid { field, why })?;
    Ok(())
}

fn normal_pattern(pattern: &str, author: Author<'_>) -> Result<String, Text> {
    match (Pattern::parse(pattern), author) {
        (None, _) => Err(text!(
            "{pattern} is not valid. Enter an address, a domain, group:NAME@HOST, local or remote."
        )),
        (Some((Pattern::Group { host, .. }, _)), Author::Host(own)) if host != own => {
            Err(text!("{pattern} is a group of another host."))
        }
        (Some((pattern, is_exception)), _) => Ok(format!("{}{pattern}", if is_exception { "!" } else { "" })),
    }
}

/// The client checks the address again with each connection. Here the administrator learns of it at once.
fn normal_url(url: &str, author: Author<'_>) -> Result<String, Text> {
    let is_usable = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.as_str().len() <= URL_BYTES_MAX
            && url.as_str().parse::<hyper::Uri>().is_ok()
    };
    let url = Url::parse(url.trim()).ok().filter(is_usable);
    let url = url.ok_or_else(|| text!("Enter an address that begins with https:// or http://."))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(text!(
            "The address cannot have a user name or a password. Check the signature of the requests instead."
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
            "Use an https:// address on the public internet. Only an owner can set other addresses."
        ));
    }
    Ok(url.into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::{Value, json};

    use super::*;

    fn wrong_field<S: Configuration>(json: Value, author: Author<'_>) -> &'static str {
        let mut settings: S = serde_json::from_value(json).unwrap();
        settings.normalise(author).map_or_else(|invalid| invalid.field, |()| "")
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
            assert!(normal_url(url, Author::Owner).is_ok(), "{url}");
            assert!(normal_url(url, Author::Host("a.example")).is_err(), "{url}");
        }
        for url in [
            "ftp://example.org/",
            "example.org",
            "https://ann:secret@example.org/",
            "",
        ] {
            assert!(normal_url(url, Author::Owner).is_err(), "{url}");
        }
    }

    #[test]
    fn a_rule_that_could_never_match_is_refused() {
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
                wrong_field::<RuleSettings>(rule.clone(), Author::Host("a.example")),
                field,
                "{rule}"
            );
        }
    }
}
