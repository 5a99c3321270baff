//! `/integrations`: webhooks, feeds, hooks and rules. Each kind has its own tab with a list and a form.

use askama::Template;
use i18n::text;
use jiff::Timestamp;
use ops::{
    Operation, OpsError, Permission,
    hosts::ListDomains,
    integrations::{
        Conditions, IntegrationState, ListFeeds, ListHooks, ListRules, ListWebhooks, RemoveFeed, RemoveHook,
        RemoveRule, RemoveWebhook, ResendFeed, ResendWebhook, SavedIntegration, SetFeed, SetHook, SetRule, SetWebhook,
        Subscription, default_batch, default_order, default_timeout,
    },
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::integration_forms::{self as forms, Field, FieldView};
use crate::{
    error_page::render_with_status,
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, t2, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

/// Maximum number of list entries shown in a table row.
const MAX_LISTED_ENTRIES: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Webhook,
    Feed,
    Hook,
    Rule,
}

pub(crate) fn routes() -> Vec<Route> {
    let routes_for = |kind: Kind| {
        [
            Route::get(kind.path(), Permission::AnyAdmin, page),
            Route::post(kind.path(), Permission::Write, change).with_reauth(),
        ]
    };
    Kind::ALL.into_iter().flat_map(routes_for).collect()
}

#[derive(Template)]
#[template(path = "integrations.html")]
struct Page {
    layout: PageLayout,
    kind: Kind,
    rows: Vec<Row>,
    /// The name and newly generated signing key of a webhook or hook. The key is shown only once.
    created: Option<(String, String)>,
    /// Whether the form edits an existing integration.
    is_editing: bool,
    name: String,
    hosts: Vec<String>,
    host: String,
    fields: Vec<FieldView>,
    error: Option<String>,
    /// Name of the field that failed validation, or empty.
    invalid_field: &'static str,
}

struct Row {
    name: String,
    host: Option<String>,
    may_change: bool,
    /// A summary of the settings, one line per entry.
    summary: Vec<String>,
    /// CSS class for the status dot: `good`, `warn` or `bad`.
    severity: &'static str,
    /// The status, one line per entry.
    state: Vec<String>,
    /// The settings as JSON, used to prefill the edit form.
    values: Value,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Webhook, Self::Feed, Self::Hook, Self::Rule];

    fn from_request(request: &PageRequest) -> Self {
        Self::ALL
            .into_iter()
            .find(|kind| kind.path() == request.path())
            .unwrap_or(Self::Webhook)
    }

    fn path(self) -> &'static str {
        match self {
            Self::Webhook => "/integrations",
            Self::Feed => "/integrations/feeds",
            Self::Hook => "/integrations/hooks",
            Self::Rule => "/integrations/rules",
        }
    }

    /// Returns the page title, description, empty-state message and form heading.
    fn texts(self) -> [Label; 4] {
        match self {
            Self::Webhook => [
                Label("Webhooks"),
                Label(
                    "A webhook delivers signed events to an HTTP endpoint, in order. Events are queued while the \
                     endpoint is unreachable.",
                ),
                Label("There are no webhooks."),
                Label("Add a webhook"),
            ],
            Self::Feed => [
                Label("Feeds"),
                Label(
                    "A feed stores events for an API client to fetch. The client’s token needs the scope \
                     events:NAME.",
                ),
                Label("There are no feeds."),
                Label("Add a feed"),
            ],
            Self::Hook => [
                Label("Hooks"),
                Label(
                    "A hook calls an HTTP endpoint before an action takes place. The endpoint can allow the \
                     action, reject it, or modify the message.",
                ),
                Label("There are no hooks."),
                Label("Add a hook"),
            ],
            Self::Rule => [
                Label("Rules"),
                Label(
                    "Rules control who can do what, and which words and links are allowed. They cannot inspect \
                     encrypted messages.",
                ),
                Label("There are no rules."),
                Label("Add a rule"),
            ],
        }
    }

    fn fields(self) -> impl Iterator<Item = &'static Field> {
        let parts: &[&[Field]] = match self {
            Self::Webhook => &[forms::ENDPOINT, forms::SUBSCRIPTION, forms::WEBHOOK],
            Self::Feed => &[forms::SUBSCRIPTION],
            Self::Hook => &[forms::ENDPOINT, forms::CONDITIONS, forms::HOOK],
            Self::Rule => &[forms::CONDITIONS, forms::RULE],
        };
        parts.iter().copied().flatten()
    }

    fn is_signed(self) -> bool {
        matches!(self, Self::Webhook | Self::Hook)
    }

    fn has_events(self) -> bool {
        matches!(self, Self::Webhook | Self::Feed)
    }
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None, None).await
}

/// Saves or removes an integration, or resends its events. If saving generates a signing key, renders the page instead
/// of redirecting, because the key is shown only once.
async fn change(request: PageRequest) -> PageResult {
    let kind = Kind::from_request(&request);
    let name = request.form.get("name");
    let (outcome, notice) = match request.form.raw("act") {
        "remove" => (remove(&request, kind, name).await, Label("The entry was removed.")),
        "resend" => (
            resend(&request, kind, name).await,
            Label("Event delivery will resume from the specified time."),
        ),
        _ => match save(&request, kind).await {
            Ok(SavedIntegration { secret: Some(secret) }) => return show(&request, Some((name, secret)), None).await,
            saved => (saved.map(drop), Label("The entry was saved.")),
        },
    };
    match outcome {
        Ok(()) => Ok(request.redirect_with_notice(kind.path(), notice)),
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn remove(request: &PageRequest, kind: Kind, name: String) -> Result<(), OpsError> {
    match kind {
        Kind::Webhook => request.call(RemoveWebhook { name }).await,
        Kind::Feed => request.call(RemoveFeed { name }).await,
        Kind::Hook => request.call(RemoveHook { name }).await,
        Kind::Rule => request.call(RemoveRule { name }).await,
    }
}

async fn resend(request: &PageRequest, kind: Kind, name: String) -> Result<(), OpsError> {
    let input = request.form.get("since");
    let invalid_time = || OpsError::InvalidInput(text!("enter a time such as 2027-01-31T12:00"));
    let since = (!input.is_empty()).then(|| format::parse_time(&input).ok_or_else(invalid_time));
    let since = since.transpose()?;
    match kind {
        Kind::Feed => request.call(ResendFeed { name, since }).await,
        _ => request.call(ResendWebhook { name, since }).await,
    }
}

async fn save(request: &PageRequest, kind: Kind) -> Result<SavedIntegration, OpsError> {
    async fn set<O>(request: &PageRequest, values: Value) -> Result<SavedIntegration, OpsError>
    where
        O: Operation<Output = SavedIntegration> + DeserializeOwned,
    {
        let operation: O =
            serde_json::from_value(values).map_err(|error| OpsError::InvalidInput(i18n::Text::untranslated(error)))?;
        request.call(operation).await
    }

    let values = submitted_values(request, kind);
    if let Some(field) = kind.fields().find_map(|field| field.invalid_number(&values)) {
        return Err(OpsError::InvalidField {
            field,
            reason: text!("Enter a whole number."),
        });
    }
    if !request.form.is_set("is_change") && rows(request, kind).await?.iter().any(|row| values["name"] == row.name) {
        return Err(OpsError::InvalidField {
            field: "name",
            reason: text!("This name is already in use. Choose a different one."),
        });
    }

    match kind {
        Kind::Webhook => set::<SetWebhook>(request, values).await,
        Kind::Feed => set::<SetFeed>(request, values).await,
        Kind::Hook => set::<SetHook>(request, values).await,
        Kind::Rule => set::<SetRule>(request, values).await,
    }
}

fn submitted_values(request: &PageRequest, kind: Kind) -> Value {
    let mut values = Value::from(forms::read(kind.fields(), &request.form));
    values["name"] = request.form.get("name").into();
    values["host"] = request.form.get("host").into();
    values["new_secret"] = request.form.is_set("new_secret").into();
    values
}

async fn show(request: &PageRequest, created: Option<(String, String)>, failure: Option<OpsError>) -> PageResult {
    let kind = Kind::from_request(request);
    let rows = rows(request, kind).await?;
    let save_failed = failure.is_some() && request.form.raw("act").is_empty();
    let edited_row = rows
        .iter()
        .find(|row| row.may_change && row.name == request.query.raw("change"));
    let values = match edited_row {
        _ if save_failed => submitted_values(request, kind),
        Some(row) => row.values.clone(),
        None => json!({ "batch": default_batch(), "timeout_ms": default_timeout(), "order": default_order() }),
    };

    let text = |name: &str| values[name].as_str().unwrap_or_default().to_owned();
    let page = Page {
        layout: request.layout(kind.texts()[0].translate()).await,
        kind,
        created,
        is_editing: if save_failed {
            request.form.is_set("is_change")
        } else {
            edited_row.is_some()
        },
        name: text("name"),
        hosts: request.call(ListDomains).await?,
        host: text("host"),
        fields: kind.fields().map(|field| field.to_view(&values)).collect(),
        error: failure.as_ref().map(translate_message),
        invalid_field: match failure {
            Some(OpsError::InvalidField { field, .. }) => field,
            _ => "",
        },
        rows,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

async fn rows(request: &PageRequest, kind: Kind) -> Result<Vec<Row>, OpsError> {
    // Builds a row for each integration in `$list`. `$describe` evaluates to
    // `(summary lines, (severity, status lines))`.
    macro_rules! rows {
        ($list:expr, |$item:ident| $describe:expr) => {{
            let rows = $list.into_iter().map(|$item| {
                let values = json!($item);
                let (summary, (severity, state)) = $describe;
                Row {
                    name: $item.name,
                    host: $item.host,
                    may_change: $item.may_change,
                    summary,
                    severity,
                    state,
                    values,
                }
            });
            rows.collect()
        }};
    }
    Ok(match kind {
        Kind::Webhook => rows!(request.call(ListWebhooks {}).await?.webhooks, |webhook| (
            [
                vec![webhook.settings.url.clone()],
                describe_subscription(&webhook.settings.events)
            ]
            .concat(),
            delivery_status(&webhook.state, webhook.settings.paused)
        )),
        Kind::Feed => rows!(request.call(ListFeeds {}).await?.feeds, |feed| (
            describe_subscription(&feed.settings),
            delivery_status(&feed.state, false)
        )),
        Kind::Hook => rows!(request.call(ListHooks {}).await?.hooks, |hook| (
            [
                vec![hook.settings.url.clone()],
                describe_conditions(&hook.settings.conditions)
            ]
            .concat(),
            hook_status(&hook.state, hook.settings.paused)
        )),
        Kind::Rule => {
            let mut rules = request.call(ListRules {}).await?.rules;
            rules.sort_by_key(|rule| rule.settings.order);
            rows!(rules, |rule| {
                let effect =
                    forms::option_label(forms::EFFECTS, json!(rule.settings.effect).as_str().unwrap_or_default());
                let (severity, mode) = if rule.settings.count_only {
                    ("warn", t("count only"))
                } else {
                    ("good", t("enforced"))
                };
                let state = vec![mode.to_owned(), t1("Hits: {0}", rule.state.hits)];
                (
                    [
                        describe_conditions(&rule.settings.conditions),
                        vec![t1("Effect: {0}", effect), t1("Order: {0}", rule.settings.order)],
                    ]
                    .concat(),
                    (severity, state),
                )
            })
        }
    })
}

/// Joins the first `MAX_LISTED_ENTRIES` entries, with an ellipsis if there are more. Returns `None` for an empty list.
fn abbreviate(list: &[String]) -> Option<String> {
    let ellipsis = if list.len() > MAX_LISTED_ENTRIES { ", …" } else { "" };
    (!list.is_empty()).then(|| format!("{}{ellipsis}", list[..list.len().min(MAX_LISTED_ENTRIES)].join(", ")))
}

fn describe_subscription(subscription: &Subscription) -> Vec<String> {
    let about = abbreviate(&subscription.addresses).map(|list| t1("About: {0}", list));
    let bodies = subscription
        .include_bodies
        .then(|| t("Includes message bodies").to_owned());
    [Some(t1("Events: {0}", subscription.types.join(", "))), about, bodies]
        .into_iter()
        .flatten()
        .collect()
}

fn describe_conditions(conditions: &Conditions) -> Vec<String> {
    let actions: Vec<_> = conditions
        .actions
        .iter()
        .map(|action| forms::option_label(forms::ACTIONS, &action.name()))
        .collect();
    let lines = [
        Some(actions.join(", ")),
        abbreviate(&conditions.from).map(|list| t1("From: {0}", list)),
        abbreviate(&conditions.to).map(|list| t1("To: {0}", list)),
        abbreviate(&conditions.networks).map(|list| t1("Networks: {0}", list)),
        abbreviate(&conditions.words).map(|list| t1("Words: {0}", list)),
        conditions.links.then(|| {
            abbreviate(&conditions.allowed_links)
                .map_or_else(|| t("All links").to_owned(), |list| t1("Links, except to: {0}", list))
        }),
    ];
    lines.into_iter().flatten().collect()
}

/// Returns the severity and status lines for a webhook or feed.
///
/// Delivery progress is saved only once per second, so even a healthy integration can appear slightly behind. A lag of
/// up to two seconds is therefore ignored unless deliveries are failing.
fn delivery_status(state: &IntegrationState, is_paused: bool) -> (&'static str, Vec<String>) {
    let delay = state
        .backlog_since
        .map(|since| format::secs_between(since, Timestamp::now()));
    let delay = delay.filter(|secs| *secs > 2 || state.failures > 0);
    let lag_line = match delay {
        Some(secs) => t2(
            "{0} behind ({1})",
            format::span(secs),
            format::bytes(&state.backlog_bytes),
        ),
        None => t("up to date").to_owned(),
    };

    let lines = [
        disabled_notice(state),
        is_paused.then(|| t("paused").to_owned()),
        Some(lag_line),
        state
            .has_lost_events
            .then(|| t("Some events expired before they were delivered.").to_owned()),
        (state.failures > 0).then(|| t1("Failures: {0}", state.failures)),
        last_failure(state),
    ];
    let severity = match state.is_disabled || state.has_lost_events || state.failures > 0 {
        true => "bad",
        false if is_paused || delay.is_some() => "warn",
        false => "good",
    };
    (severity, lines.into_iter().flatten().collect())
}

/// Returns the severity and status lines for a hook. A failure within the last five minutes counts as a warning.
fn hook_status(state: &IntegrationState, is_paused: bool) -> (&'static str, Vec<String>) {
    let is_failing = state
        .failed_at
        .is_some_and(|at| format::secs_between(at, Timestamp::now()) < 300);
    let lines = [
        disabled_notice(state),
        is_paused.then(|| t("paused").to_owned()),
        Some(t1("Requests: {0}", state.hits)),
        Some(t1("Failures: {0}", state.failures)),
        last_failure(state),
    ];
    let severity = if state.is_disabled {
        "bad"
    } else if is_failing || is_paused {
        "warn"
    } else {
        "good"
    };
    (severity, lines.into_iter().flatten().collect())
}

fn disabled_notice(state: &IntegrationState) -> Option<String> {
    state
        .is_disabled
        .then(|| t("Disabled because its creator no longer has access. Save it to re-enable it.").to_owned())
}

fn last_failure(state: &IntegrationState) -> Option<String> {
    let (at, reason) = state.failed_at.zip(state.failure.as_ref())?;
    Some(t2(
        "Last failure, {0}: {1}",
        format::time(&at),
        translate_message(reason),
    ))
}
