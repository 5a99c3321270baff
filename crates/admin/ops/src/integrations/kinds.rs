//! List, set and remove operations for the four kinds of integration: webhooks, feeds, hooks and rules. The kinds
//! differ only in their settings type, so macros generate the operations.

use integrations::{Conditions, HookSettings, IntegrationSettings, RuleSettings, Subscription, WebhookSettings};

use super::change::{self, IntegrationState, SaveRequest, SavedIntegration};
use crate::{operation::prelude::*, parse_time};

/// Defines the list, set and remove operations for one kind of integration.
///
/// The first line of input gives the noun used in operation names and URL paths, the settings type, and the effects of
/// saving. The three operations follow. `with new_secret` adds an option to rotate the signing secret, and brackets
/// after the remove operation give its effect.
macro_rules! kind {
    (
        $noun:literal, $settings:ident, [$($effect:ident),*];
        $(#[doc = $list_doc:tt])+ $list:ident -> $output:ident { $plural:ident: $entry:ident }
        $(#[doc = $set_doc:tt])+ $set:ident $(with $new_secret:ident)?;
        $(#[doc = $remove_doc:tt])+ $remove:ident $([$remove_effect:ident])?;
    ) => {
        $(#[doc = $list_doc])+
        #[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
        pub struct $list {}

        /// All integrations of this kind that are visible to the caller.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        pub struct $output {
            /// Integrations, sorted by name.
            pub $plural: Vec<$entry>,
        }

        /// An integration's settings and status. The URL path is redacted for callers who cannot modify it.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        pub struct $entry {
            /// Unique name.
            pub name: String,
            /// Host that the integration is restricted to. Null if it is server-wide.
            pub host: Option<String>,
            /// Whether the caller can modify the integration.
            pub may_change: bool,
            /// Current settings.
            #[serde(flatten)]
            pub settings: $settings,
            /// Delivery status and counters.
            pub state: IntegrationState,
        }

        impl Operation for $list {
            const NAME: &str = concat!($noun, ".list");
            const ROUTE: Route = Route::get(concat!("/", $noun, "s"));
            const PERMISSION: Permission = Permission::AnyAdmin;
            const EFFECTS: &[Effect] = &[];
            type Output = $output;

            async fn run(self, cx: Call<'_>) -> Result<$output, OpsError> {
                let entry = |change::IntegrationEntry { name, host, may_change, settings, state }| $entry { name, host, may_change, settings, state };
                Ok($output { $plural: change::list(cx).await?.into_iter().map(entry).collect() })
            }
        }

        $(#[doc = $set_doc])+
        #[derive(Debug, Serialize, Deserialize, ToSchema, Args)]
        pub struct $set {
            /// Unique name: letters, digits, `-`, `_` and `.`.
            pub name: String,
            /// Host to restrict the integration to. Defaults to all hosts that the administrator manages.
            #[arg(long)]
            pub host: Option<String>,
            /// New settings.
            #[serde(flatten)]
            #[command(flatten)]
            pub settings: $settings,
            $(
                /// Rotate the signing secret. The old secret stops being used immediately.
                #[serde(default)]
                #[arg(long)]
                pub $new_secret: bool,
            )?
        }

        impl Operation for $set {
            const NAME: &str = concat!($noun, ".set");
            const ROUTE: Route = Route::put(concat!("/", $noun, "s/{name}")).body(concat!("New", stringify!($entry)));
            const PERMISSION: Permission = Permission::Write;
            const EFFECTS: &[Effect] = &[$(Effect::$effect),*];
            type Output = SavedIntegration;

            async fn audit(&self, _: Call<'_>) -> Option<Entry> {
                Some(change::audit_entry(&self.name, self.host.as_deref(), &self.settings))
            }

            async fn has_effect(&self, cx: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
                Ok(change::has_effect(&self.settings, cx.actor.role(), effect))
            }

            async fn run(self, cx: Call<'_>) -> Result<SavedIntegration, OpsError> {
                let new_secret = [$(self.$new_secret)?].contains(&true);
                let Self { name, host, settings, .. } = self;
                change::set(cx, SaveRequest { name, host, settings, new_secret }).await
            }
        }

        impl Command for $set {
            fn print(&self, saved: &SavedIntegration) -> Printout {
                // Scripts capture stdout as the secret, so the confirmation goes in a note.
                Printout::from(saved.secret.clone().unwrap_or_default()).with_note(Some(format!("{} saved", self.name)))
            }
        }

        $(#[doc = $remove_doc])+
        #[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
        pub struct $remove {
            /// Name, as listed.
            pub name: String,
        }

        impl Operation for $remove {
            const NAME: &str = concat!($noun, ".remove");
            const ROUTE: Route = Route::delete(concat!("/", $noun, "s/{name}"));
            const PERMISSION: Permission = Permission::Write;
            const EFFECTS: &[Effect] = &[$(Effect::$remove_effect)?];
            type Output = ();

            async fn audit(&self, _: Call<'_>) -> Option<Entry> {
                Some(Entry::new(&self.name))
            }

            async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
                change::remove(cx, $settings::KIND, &self.name).await
            }
        }

        impl Command for $remove {
            fn print(&self, (): &()) -> Printout {
                format!("{} removed", self.name).into()
            }
        }
    };
}

/// Defines the operation that moves a webhook's or feed's cursor, in order to replay or skip events.
macro_rules! resend {
    ($noun:literal, $settings:ident; $(#[doc = $doc:tt])+ $resend:ident) => {
        $(#[doc = $doc])+
        #[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
        pub struct $resend {
            /// Name, as listed.
            pub name: String,
            /// Time to resume from. Earlier pending events are skipped. Defaults to the oldest retained event.
            #[serde(default, deserialize_with = "read_time")]
            #[arg(long, value_parser = parse_time)]
            pub since: Option<Timestamp>,
        }

        impl Operation for $resend {
            const NAME: &str = concat!($noun, ".resend");
            const ROUTE: Route = Route::post(concat!("/", $noun, "s/{name}/resend")).optional_body(stringify!($resend));
            const PERMISSION: Permission = Permission::Write;
            const EFFECTS: &[Effect] = &[];
            type Output = ();

            async fn audit(&self, _: Call<'_>) -> Option<Entry> {
                Some(Entry::new(&self.name).after(self.since.map(format_timestamp)))
            }

            async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
                change::resend(cx, $settings::KIND, &self.name, self.since).await
            }
        }

        impl Command for $resend {
            fn print(&self, (): &()) -> Printout {
                let since = self.since.map_or_else(|| "the oldest retained event".to_owned(), format_timestamp);
                format!("{} will resume from {since}", self.name).into()
            }
        }
    };
}

kind! {
    "webhook", WebhookSettings, [RevealsContent, RevealsMetadata, PersistentAccess, Outbound];
    /// List webhooks with their backlog and failures.
    ListWebhooks -> WebhookList { webhooks: Webhook }
    /// Add a webhook and show its signing secret, or replace an existing webhook's settings.
    SetWebhook with new_secret;
    /// Remove a webhook. Its pending events are not delivered.
    RemoveWebhook;
}

resend! {
    "webhook", WebhookSettings;
    /// Replay or skip a webhook's events.
    ResendWebhook
}

kind! {
    "feed", Subscription, [RevealsContent, RevealsMetadata, PersistentAccess];
    /// List feeds with their backlog.
    ListFeeds -> FeedList { feeds: Feed }
    /// Add a feed, or replace an existing feed's settings. A new feed contains only future events.
    SetFeed;
    /// Remove a feed.
    RemoveFeed;
}

resend! {
    "feed", Subscription;
    /// Move a feed's saved cursor, from which readers resume by default.
    ResendFeed
}

kind! {
    "hook", HookSettings, [RevealsContent, PersistentAccess, Outbound];
    /// List hooks with their failures.
    ListHooks -> HookList { hooks: Hook }
    /// Add a hook and show its signing secret, or replace an existing hook's settings.
    SetHook with new_secret;
    /// Remove a hook.
    RemoveHook [PersistentAccess];
}

kind! {
    "rule", RuleSettings, [PersistentAccess];
    /// List rules with their hit counts.
    ListRules -> RuleList { rules: Rule }
    /// Add a rule, or replace an existing rule's settings.
    SetRule;
    /// Remove a rule.
    RemoveRule [PersistentAccess];
}

impl Command for ListWebhooks {
    fn print(&self, list: &WebhookList) -> Printout {
        Printout::table(&list.webhooks, ["NAME", "HOST", "URL", "EVENTS", "STATE"], |webhook| {
            let settings = &webhook.settings;
            let failure = webhook.state.failure.as_ref().map(ToString::to_string);
            let cause = if webhook.state.is_disabled {
                Some("disabled")
            } else if settings.paused {
                Some("paused")
            } else if webhook.state.failures > 0 {
                failure.as_deref()
            } else {
                None
            };
            let state = cause.map_or_else(
                || describe_backlog(&webhook.state),
                |cause| format!("{}; {cause}", describe_backlog(&webhook.state)),
            );
            [
                webhook.name.clone(),
                or_dash(webhook.host.as_ref()),
                settings.url.clone(),
                describe_events(&settings.events),
                state,
            ]
        })
    }
}

impl Command for ListFeeds {
    fn print(&self, list: &FeedList) -> Printout {
        Printout::table(&list.feeds, ["NAME", "HOST", "EVENTS", "STATE"], |feed| {
            [
                feed.name.clone(),
                or_dash(feed.host.as_ref()),
                describe_events(&feed.settings),
                describe_backlog(&feed.state),
            ]
        })
    }
}

impl Command for ListHooks {
    fn print(&self, list: &HookList) -> Printout {
        let headings = [
            "NAME",
            "HOST",
            "URL",
            "CONDITIONS",
            "PAUSED",
            "DISABLED",
            "CALLS",
            "FAILED",
            "LAST FAILURE",
        ];
        Printout::table(
            &list.hooks,
            headings,
            |Hook {
                 name,
                 host,
                 settings,
                 state,
                 ..
             }| {
                let failure = state.failed_at.zip(state.failure.as_ref());
                [
                    name.clone(),
                    or_dash(host.as_ref()),
                    settings.url.clone(),
                    describe_conditions(&settings.conditions),
                    yes_or_no(settings.paused),
                    yes_or_no(state.is_disabled),
                    state.hits.to_string(),
                    state.failures.to_string(),
                    or_dash(failure.map(|(at, error)| format!("{}: {error}", format_timestamp(at)))),
                ]
            },
        )
    }
}

impl Command for ListRules {
    fn print(&self, list: &RuleList) -> Printout {
        let mut rules = list.rules.clone();
        rules.sort_by_key(|rule| rule.settings.order);
        Printout::table(
            &rules,
            ["ORDER", "NAME", "HOST", "CONDITIONS", "EFFECT", "HITS"],
            |it| {
                let effect = it.settings.effect.name();
                [
                    it.settings.order.to_string(),
                    it.name.clone(),
                    or_dash(it.host.as_ref()),
                    describe_conditions(&it.settings.conditions),
                    if it.settings.count_only {
                        format!("count (would {effect})")
                    } else {
                        effect
                    },
                    it.state.hits.to_string(),
                ]
            },
        )
    }
}

fn describe_events(subscription: &Subscription) -> String {
    let bodies_note = if subscription.include_bodies {
        " with bodies"
    } else {
        ""
    };
    format!(
        "{}{}{bodies_note}",
        subscription.types.join(","),
        clause("of", &subscription.addresses)
    )
}

fn describe_conditions(conditions: &Conditions) -> String {
    let actions: Vec<_> = conditions.actions.iter().map(|action| action.name()).collect();
    let words = (!conditions.words.is_empty()).then(|| counted(conditions.words.len(), "word", "words"));
    let content_filters: Vec<_> = words
        .into_iter()
        .chain(conditions.links.then(|| "links".to_owned()))
        .collect();
    [
        actions.join(","),
        clause("from", &conditions.from),
        clause("to", &conditions.to),
        clause("in", &conditions.networks),
        clause("with", &content_filters),
    ]
    .concat()
}

/// Formats a list after a preposition, as in ` from a,b`. Returns an empty string if the list is empty.
fn clause(preposition: &str, list: &[String]) -> String {
    if list.is_empty() {
        String::new()
    } else {
        format!(" {preposition} {}", list.join(","))
    }
}

fn describe_backlog(state: &IntegrationState) -> String {
    let delay = state
        .backlog_since
        .map(|since| format!("events pending since {}", format_timestamp(since)));
    let loss = if state.has_lost_events {
        "; some have expired"
    } else {
        ""
    };
    format!("{}{loss}", delay.as_deref().unwrap_or("up to date"))
}
