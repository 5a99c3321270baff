//! The single code path through which operations write property values.

use auth_backends::redact_urls;
use base::settings::Definition;
use storage::{NewValue, Redaction, Scope};

use crate::{openfire_api, operation::prelude::*, rooms::require_no_subdomain_conflict};

/// Authorizes `changes` and stores them atomically. A change without a value resets its property.
///
/// If `read_version` is given, nothing is stored if any property has changed since that version.
pub(super) async fn write(
    cx: Call<'_>,
    read_version: Option<i64>,
    scope: &Scope,
    changes: &[NewValue<'_>],
) -> Result<(), OpsError> {
    let Some(first) = changes.first() else {
        return Ok(());
    };
    for change in changes {
        let definition = cx.properties.unpinned_definition(change.name)?;
        authorize(cx, definition, scope, change).await?;
        let default = definition.default.to_string();
        require_no_subdomain_conflict(cx, change.name, change.value.unwrap_or(&default)).await?;
        Box::pin(require_no_redirected_secret(cx, scope, change, changes)).await?;
    }

    let stored = cx.storage.properties();
    let actor = cx.actor.to_string();
    match read_version {
        None => stored.set_all(scope, changes, &actor).await?,
        Some(version) if stored.set_all_if_unchanged(version, scope, changes, &actor).await? => {}
        Some(_) => return Err(OpsError::ChangeSuperseded(cx.properties.definition(first.name)?.name)),
    }

    for change in changes {
        if let Some(value) = change.value {
            let value = redact_urls(if change.is_sealed { Redaction::MASK } else { value });
            tracing::info!(target: "ops::properties", actor = %cx.actor, name = change.name, value, "property set");
        }
    }
    Ok(())
}

/// Builds an unencrypted change, for a reset or a value restored from the history.
pub(super) fn plaintext_change<'a>(name: &'a str, value: Option<&'a str>) -> NewValue<'a> {
    NewValue {
        name,
        value,
        is_sealed: false,
        redaction: Redaction::Verbatim,
    }
}

/// Checks that the actor may make this change to the property.
async fn authorize(
    cx: Call<'_>,
    definition: &Definition,
    scope: &Scope,
    change: &NewValue<'_>,
) -> Result<(), OpsError> {
    if let Some(command) = definition.managed_by {
        // This property is normally changed through a dedicated operation, `command`. A nested call comes from such an
        // operation, whose own effects have already been authorized.
        if cx.is_nested {
            return Ok(());
        }
        // Allow a direct reset only where the dedicated operation cannot help: to remove a per-node override, or a
        // value that can no longer be decrypted.
        let name = definition.name;
        let is_repair =
            change.value.is_none() && (*scope != Scope::Cluster || cx.properties.get(name).await?.problem.is_some());
        if !is_repair {
            return Err(OpsError::Rejected(text!(
                "{name} cannot be changed directly: use {command} or its page in the console"
            )));
        }
    }
    for &effect in definition.effects {
        cx.actor.authorize(effect)?;
    }

    // An API token is revoked when its creator loses their role, but the Openfire secret key would keep working. Only
    // the local CLI and nested operations may therefore set it. The latter allows an import to carry over an existing
    // key.
    let is_trusted = cx.is_nested || matches!(cx.actor, Actor::Local { .. });
    if change.name == openfire_api::SECRET_PROPERTY && change.value.is_some() && !is_trusted {
        return Err(OpsError::Rejected(text!(
            "{name} would outlive your role: give the client an API token instead, or set it on the command line",
            name = change.name
        )));
    }
    Ok(())
}

/// Rejects a change that would send a stored secret to a new destination.
///
/// Without this check, an administrator could learn a secret such as the SMTP password by pointing the mail server
/// property at a machine that they control. The change is allowed if the same request, given as `changes`, also
/// replaces the secret.
async fn require_no_redirected_secret(
    cx: Call<'_>,
    scope: &Scope,
    change: &NewValue<'_>,
    changes: &[NewValue<'_>],
) -> Result<(), OpsError> {
    let name = change.name;
    let properties = &cx.properties;
    let is_affected = |secret: &&Definition| secret.sent_to.contains(&name);
    if !properties.catalogue.iter().any(|secret| is_affected(&secret)) {
        return Ok(());
    }

    let rows = properties.load_decrypted().await?;
    let before = rows.iter().find(|row| row.name == name && row.scope == *scope);
    if before.map(|row| row.text.as_deref().ok()) == change.value.map(Some) {
        return Ok(());
    }

    // Consider all scopes, because a node combines its overrides with the cluster-wide values.
    let pinned_values = properties.pinned_values.load();
    let is_set = |name: &str, is_replaced: bool| {
        let mut remaining = rows
            .iter()
            .filter(|row| row.name == name && (!is_replaced || row.scope != *scope));
        let is_pinned = pinned_values
            .get(name)
            .is_some_and(|pin| !pin.value.to_string().is_empty());
        is_pinned || remaining.any(|row| !row.text.as_ref().is_ok_and(String::is_empty))
    };
    for definition in properties.catalogue.iter().filter(is_affected) {
        let secret = definition.name;
        let is_replaced = changes.iter().any(|other| other.name == secret);
        // `sent_to[0]` is the property that holds the destination's hostname. If it is not set yet, this is the initial
        // setup and nothing is being redirected.
        if is_set(definition.sent_to[0], false) && is_set(secret, is_replaced) {
            return Err(OpsError::Rejected(text!(
                "{secret} would be sent to a different destination: unset it first, or enter it again along with \
                 {name}"
            )));
        }
    }
    Ok(())
}
