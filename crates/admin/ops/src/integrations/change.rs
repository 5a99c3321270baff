//! Access control, validation and status reporting shared by all kinds of integration: webhooks, feeds, hooks and
//! rules. The parent module describes each kind.
//!
//! An integration is managed either by the server's owners or by the administrators of one host. Host administrators
//! can see every integration that is restricted to their host, but cannot modify one that an owner set up.

use integrations::{Author, IntegrationSettings, encryption_context, new_secret};
use storage::{Integration, IntegrationKind, NewIntegration};

use super::Scope;
use crate::{Role, access::is_valid_name, lookup::parse_domain, operation::prelude::*};

/// Maximum size of an integration's JSON-encoded settings.
const MAX_SETTINGS_BYTES: usize = 60_000;

/// Status of a webhook, feed, hook or rule, aggregated across all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IntegrationState {
    /// Time of the oldest event in a webhook's or feed's backlog. Null if it is up to date. A feed counts as up to date
    /// until it lags by a minute.
    #[serde(rename = "waiting_since")]
    pub backlog_since: Option<Timestamp>,
    /// Size of the backlog in bytes, including events meant for other subscribers.
    #[serde(rename = "waiting_bytes")]
    pub backlog_bytes: u64,
    /// Whether any events expired before they were delivered.
    pub has_lost_events: bool,
    /// Number of times a rule matched or a hook was called.
    pub hits: u64,
    /// Number of failed requests: the total for a hook, or since the last success for a webhook.
    pub failures: u64,
    /// Time of the last failure.
    pub failed_at: Option<Timestamp>,
    /// The last error, including the node that sent the request.
    #[schema(value_type = Option<String>)]
    pub failure: Option<Text>,
    /// Whether the integration was disabled because its creator lost access. Saving it re-enables it.
    pub is_disabled: bool,
}

/// Result of saving a webhook, feed, hook or rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SavedIntegration {
    /// The new signing secret for a webhook or hook. It cannot be retrieved again.
    pub secret: Option<String>,
}

/// An integration as returned by `list`.
pub(super) struct IntegrationEntry<S> {
    pub(super) name: String,
    pub(super) host: Option<String>,
    pub(super) may_change: bool,
    pub(super) settings: S,
    pub(super) state: IntegrationState,
}

/// A request to add or replace an integration.
pub(super) struct SaveRequest<S> {
    pub(super) name: String,
    pub(super) host: Option<String>,
    pub(super) settings: S,
    /// Whether to rotate the signing secret.
    pub(super) new_secret: bool,
}

/// Lists the integrations of one kind that are visible to the actor.
pub(super) async fn list<S: IntegrationSettings>(cx: Call<'_>) -> Result<Vec<IntegrationEntry<S>>, OpsError> {
    cx.integrations.flush_counters().await;
    let mut entries = Vec::new();
    for stored in cx.storage.integrations().list().await? {
        let is_shown = stored.kind == S::KIND && is_visible(cx.actor.role(), &stored);
        let Some(mut settings) = is_shown
            .then(|| serde_json::from_str::<S>(&stored.settings).ok())
            .flatten()
        else {
            continue;
        };
        let may_change = may_change(cx.actor.role(), &stored);
        if !may_change {
            redact_url_path(&mut settings);
        }
        entries.push(IntegrationEntry {
            state: load_state(cx, &stored).await?,
            name: stored.name,
            host: stored.host,
            may_change,
            settings,
        });
    }
    Ok(entries)
}

async fn load_state(cx: Call<'_>, stored: &Integration) -> Result<IntegrationState, OpsError> {
    let backlog = match stored.kind {
        IntegrationKind::Webhook | IntegrationKind::Feed => cx.storage.events().backlog(stored.position).await?,
        IntegrationKind::Hook | IntegrationKind::Rule => storage::Backlog::default(),
    };
    let (failed_at, failure) = stored.last_failure.clone().unzip();
    Ok(IntegrationState {
        // A feed reader only acknowledges its position with its next request, so allow some lag.
        backlog_since: backlog
            .since
            .filter(|since| stored.kind != IntegrationKind::Feed || storage::later(*since, MINUTE) < cx.now()),
        backlog_bytes: backlog.bytes,
        has_lost_events: backlog.last_expired.is_some() || stored.events_lost_at.is_some(),
        hits: stored.hits,
        failures: stored.failures,
        failed_at,
        failure: failure.as_deref().map(storage::decode_text),
        is_disabled: stored.is_disabled,
    })
}

/// Builds the audit entry for a change, with the URL path redacted.
pub(super) fn audit_entry<S: IntegrationSettings>(name: &str, host: Option<&str>, settings: &S) -> Entry {
    let mut redacted = settings.clone();
    redact_url_path(&mut redacted);
    let bodies_note = if settings.reveals_bodies() {
        "with message bodies, "
    } else {
        ""
    };
    let host = host.unwrap_or("all hosts");
    let json = serde_json::to_string(&redacted).unwrap_or_default();
    Entry::new(name).after(format!("{bodies_note}for {host}: {json}"))
}

/// Returns whether saving these settings as `role` has `effect`.
pub(super) fn has_effect<S: IntegrationSettings>(settings: &S, role: &Role, effect: Effect) -> bool {
    let reveals_metadata = settings.reveals_metadata(*role == Role::Owner);
    match effect {
        Effect::RevealsContent => settings.reveals_bodies(),
        Effect::RevealsMetadata => reveals_metadata,
        // Reading a feed takes a valid token, so a feed counts as persistent access only if it exposes messages. The
        // other kinds keep working without any credential.
        Effect::PersistentAccess => S::KIND != IntegrationKind::Feed || settings.reveals_bodies() || reveals_metadata,
        Effect::FullControl | Effect::Outbound => true,
    }
}

/// Validates and stores an integration, replacing any of the same kind and name.
pub(super) async fn set<S: IntegrationSettings>(
    cx: Call<'_>,
    change: SaveRequest<S>,
) -> Result<SavedIntegration, OpsError> {
    let SaveRequest {
        name,
        host,
        mut settings,
        new_secret: wants_secret,
    } = change;
    if !is_valid_name(&name) {
        return Err(OpsError::invalid(
            "name",
            text!("Use up to 64 characters: letters, digits, hyphens, underscores and dots."),
        ));
    }

    let own_host = match cx.actor.role() {
        Role::Host(own) => Some(own.clone()),
        _ => None,
    };
    let host = host
        .filter(|host| !host.is_empty())
        .map(|host| parse_domain(&host))
        .transpose()?
        .or(own_host.clone());
    let host_id = cx.host_filter(host.as_deref()).await?;
    let all = cx.storage.integrations().list().await?;
    let old = all.iter().find(|item| item.kind == S::KIND && item.name == name);
    if old.is_some_and(|old| !may_change(cx.actor.role(), old)) {
        return Err(OpsError::invalid(
            "name",
            text!("This name is in use by another administrator. Choose a different one."),
        ));
    }

    // Integrations managed by owners may reach private networks. If an owner edits a host administrator's webhook, say
    // to pause it, the webhook must not gain that privilege by accident. It therefore stays managed by the host as long
    // as a host administrator could have saved the same settings.
    let stays_host_managed = old.is_some_and(|old| !old.is_set_by_owner && old.host == host)
        && !settings.reveals_bodies()
        && !settings.reveals_metadata(false)
        && host
            .as_deref()
            .is_some_and(|host| settings.clone().normalize(Author::Host(host)).is_ok());
    let is_set_by_owner = own_host.is_none() && !stays_host_managed;
    let author = own_host.as_deref().map_or(Author::Owner, Author::Host);
    settings
        .normalize(author)
        .map_err(|item| OpsError::invalid(item.field, item.reason))?;
    check_groups(cx, &settings).await?;

    // Scopes refer to feeds by name, so a leftover token would be able to read a new feed that reuses the name.
    if S::KIND == IntegrationKind::Feed && old.is_none() {
        let scope = Scope::Events(name.clone()).to_string();
        let tokens = cx.storage.api_tokens().list().await?;
        if tokens.iter().any(|token| token.scopes.contains(&scope)) {
            let reason = text!(
                "A token for a deleted feed still has the scope {scope}. Revoke the token, or choose another \
                 name."
            );
            return Err(OpsError::invalid("name", reason));
        }
    }

    let shares_quota = |item: &&Integration| {
        item.kind == S::KIND
            && item.name != name
            && item.is_set_by_owner == is_set_by_owner
            && (is_set_by_owner || item.host == host)
    };
    // `S::MAX` holds the quota shared by all owners, followed by the quota for each host.
    let max = if is_set_by_owner { S::MAX.0 } else { S::MAX.1 };
    if all.iter().filter(shares_quota).count() >= max {
        return Err(OpsError::Rejected(text!(
            "the limit of {max} has been reached; remove one first"
        )));
    }
    let json = serde_json::to_string(&settings).unwrap_or_default();
    if json.len() > MAX_SETTINGS_BYTES {
        return Err(OpsError::invalid(
            "",
            text!("The lists are too long. Split them up, or use a group."),
        ));
    }

    let secret = (settings.url().is_some() && (wants_secret || old.is_none())).then(new_secret);
    let sealed = match &secret {
        Some((key, _)) => Some(cx.sealing.seal(&encryption_context(S::KIND, &name), key).await?),
        None => old.and_then(|old| old.secret.clone()),
    };
    // An integration is disabled when its parent, the administrator it is attributed to, loses access. The parent
    // remains the administrator who chose the URL, even if another one pauses the integration or edits its filters.
    let keeps_parent = old.is_some_and(|old| {
        let before = serde_json::from_str::<S>(&old.settings);
        !old.is_disabled && before.is_ok_and(|mut before| before.url() == settings.url())
    });
    let parent = cx.grant_parent().await?;
    let new = NewIntegration {
        kind: S::KIND,
        name: &name,
        host: host_id,
        is_set_by_owner,
        settings: &json,
        secret: sealed.as_deref(),
        parent: (!keeps_parent).then_some(&parent),
    };
    reload_after_write(
        cx,
        cx.storage.integrations().put(&new, old.map(|old| old.version)).await?,
    )
    .await?;
    Ok(SavedIntegration {
        secret: secret.map(|(_, plaintext)| plaintext),
    })
}

/// Checks that all referenced groups exist. A rule with a misspelled group would silently never match.
async fn check_groups<S: IntegrationSettings>(cx: Call<'_>, settings: &S) -> Result<(), OpsError> {
    for (host, name) in settings.conditions().map_or_default(integrations::Conditions::groups) {
        if cx.storage.groups().get(cx.host(&host).await?, &name).await?.is_none() {
            return Err(OpsError::invalid("", text!("{host} has no group {name}.")));
        }
    }
    Ok(())
}

pub(super) async fn remove(cx: Call<'_>, kind: IntegrationKind, name: &str) -> Result<(), OpsError> {
    let stored = find_editable(cx, kind, name).await?;
    reload_after_write(cx, cx.storage.integrations().remove(&stored).await?).await
}

/// Moves a webhook's or feed's cursor to `since`, or to the oldest retained event if `None`.
pub(super) async fn resend(
    cx: Call<'_>,
    kind: IntegrationKind,
    name: &str,
    since: Option<Timestamp>,
) -> Result<(), OpsError> {
    let stored = find_editable(cx, kind, name).await?;
    let events = cx.storage.events();
    // Positions in the event stream are Unix times in microseconds, and delivery resumes after the stored position.
    let requested = since
        .map_or(0, |since| since.as_microsecond() - 1)
        .max(stored.start_position);
    let position = requested.min(events.last_position().await?);
    let position = events.backlog(position).await?.last_expired.unwrap_or(position);
    reload_after_write(cx, cx.storage.integrations().restart(&stored, position).await?).await
}

/// Reloads this node's integrations after a write, so that the change is live before the response is sent. Peers follow
/// shortly.
///
/// `is_stored` is false if the write lost a race with another change.
async fn reload_after_write(cx: Call<'_>, is_stored: bool) -> Result<(), OpsError> {
    if !is_stored {
        return Err(OpsError::TryLater(text!(
            "the integration was modified concurrently; try again"
        )));
    }
    // The change is already committed, and a failed reload is retried automatically.
    let _ = cx.integrations.load().await;
    Ok(())
}

async fn find_editable(cx: Call<'_>, kind: IntegrationKind, name: &str) -> Result<Integration, OpsError> {
    let stored = cx.storage.integrations().get(kind, name).await?;
    match stored.filter(|integration| is_visible(cx.actor.role(), integration)) {
        Some(stored) if may_change(cx.actor.role(), &stored) => Ok(stored),
        Some(_) => Err(cx.actor.permission_denied(text!("an integration set up by an owner"))),
        None => Err(OpsError::IntegrationNotFound(name.to_owned())),
    }
}

pub(super) fn is_visible(role: &Role, stored: &Integration) -> bool {
    match role {
        Role::Host(own) => stored.host.as_ref() == Some(own),
        role => matches!(role, Role::Owner | Role::ReadOnly),
    }
}

pub(super) fn may_change(role: &Role, stored: &Integration) -> bool {
    match role {
        Role::Host(_) => is_visible(role, stored) && !stored.is_set_by_owner,
        role => *role == Role::Owner,
    }
}

/// Redacts the URL's path and query, where many services embed a secret.
fn redact_url_path<S: IntegrationSettings>(settings: &mut S) {
    if let Some(url) = settings.url() {
        let start = url.find("://").map_or(0, |at| at + 3);
        let path = url[start..]
            .find(['/', '?', '#'])
            .map(|at| start + at)
            .filter(|at| at + 1 < url.len());
        path.into_iter().for_each(|at| url.replace_range(at.., "/…"));
    }
}
