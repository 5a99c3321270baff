//! Setting and unsetting properties.

use std::collections::BTreeMap;

use auth_backends::redact_urls;
use storage::{NewValue, Redaction, Scope};

use super::{
    Property, PropertyEdit, PropertyValue, ValueScope,
    write::{plaintext_change, write},
};
use crate::{cluster, operation::prelude::*};
use base::settings::Value;

/// Maximum number of properties per request.
const MAX_PROPERTIES_PER_REQUEST: usize = 64;

/// Set a property.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SetProperty {
    /// Property name.
    pub name: String,
    /// If `false`, the request fails when the change would delete archived messages.
    #[serde(default = "is_confirmed")]
    pub confirmed: bool,
    /// The new value.
    pub value: PropertyValue,
    /// Nodes to apply the change to. Defaults to all nodes.
    #[serde(default)]
    pub scope: ValueScope,
    /// Version of the stored properties that the change is based on. The request fails if they have changed since.
    #[serde(skip)]
    pub read_version: Option<i64>,
}

/// Serde default for `confirmed`. API clients are non-interactive, so confirmation is assumed.
pub(super) fn is_confirmed() -> bool {
    true
}

impl Operation for SetProperty {
    const NAME: &str = "property.set";
    const ROUTE: Route = Route::put("/properties/{name}")
        .body("NewValue")
        .query(&["confirmed"])
        .aliases(NameKind::Property, "name");
    const PERMISSION: Permission = Permission::Owner;
    // Each property declares its own effects, which `write` authorizes.
    const EFFECTS: &[Effect] = &[];
    type Output = Property;

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(audit_entry(cx, self.scope, &self.name, Some(self.value.to_string())).await)
    }

    async fn run(self, cx: Call<'_>) -> Result<Property, OpsError> {
        let properties = &cx.properties;
        let text = self.value.to_string();
        if !self.confirmed {
            properties
                .require_no_data_loss(PropertyEdit::Set(self.scope, &self.name, &text))
                .await?;
        }
        let (definition, value) = properties.check_value_redacted(cx.actor, &self.name, &text).await?;
        let name = definition.name;
        if self.scope == ValueScope::Node && cluster::is_cluster_wide(name) {
            return Err(OpsError::ClusterWide(name));
        }
        let stored = properties.to_stored(definition, &value.to_string()).await?;
        write(
            cx,
            self.read_version,
            &properties.storage_scope(self.scope),
            &[stored.to_new_value(name)],
        )
        .await?;
        properties.get(name).await
    }
}

impl SetProperty {
    /// Builds a request that sets a property on all nodes, even if doing so deletes archived messages.
    #[must_use]
    pub fn new(name: &str, text: &str) -> Self {
        Self {
            name: name.to_owned(),
            confirmed: true,
            value: Value::Text(text.to_owned()),
            scope: ValueScope::Cluster,
            read_version: None,
        }
    }
}

/// Remove a property's value, so that the default applies again.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct UnsetProperty {
    /// Property name.
    pub name: String,
    /// Nodes to apply the change to. Defaults to all nodes.
    #[serde(default)]
    #[schema(inline)]
    pub scope: ValueScope,
    /// If `false`, the request fails when the change would delete archived messages.
    #[serde(default = "is_confirmed")]
    pub confirmed: bool,
}

impl Operation for UnsetProperty {
    const NAME: &str = "property.unset";
    const ROUTE: Route = Route::delete("/properties/{name}").aliases(NameKind::Property, "name");
    const PERMISSION: Permission = Permission::Owner;
    // Each property declares its own effects, which `write` authorizes.
    const EFFECTS: &[Effect] = &[];
    type Output = Property;

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(
            audit_entry(cx, self.scope, &self.name, None)
                .await
                .with_log(|actor, _, name| tracing::info!(%actor, name, "property unset")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<Property, OpsError> {
        if !self.confirmed {
            cx.properties
                .require_no_data_loss(PropertyEdit::Unset(self.scope, &self.name))
                .await?;
        }
        let name = cx.properties.unpinned_definition(&self.name)?.name;
        write(
            cx,
            None,
            &cx.properties.storage_scope(self.scope),
            &[plaintext_change(name, None)],
        )
        .await?;
        cx.properties.get(name).await
    }
}

/// Set several properties on all nodes atomically. If any value is invalid, nothing changes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetProperties {
    /// Up to 64 values, keyed by property name.
    pub values: BTreeMap<String, PropertyValue>,
    /// Version of the stored properties that the change is based on. The request fails if they have changed since.
    #[serde(skip)]
    pub read_version: Option<i64>,
}

impl Operation for SetProperties {
    const NAME: &str = "property.set-all";
    const ROUTE: Route = Route::put("/settings")
        .body("NewValues")
        .aliases(NameKind::Property, "values");
    const PERMISSION: Permission = Permission::Owner;
    // Each property declares its own effects, which `write` authorizes.
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        let mut before = Vec::new();
        let mut after = Vec::new();
        let mut values: Vec<_> = self.values.iter().collect();
        values.sort_by_key(|(name, _)| cx.properties.catalogue.find(name).map(|definition| definition.position));
        for &(name, new) in &values {
            let (old, new) = redacted_values(cx, ValueScope::Cluster, name, Some(new.to_string())).await;
            before.push(format!("{name} = {}", old.unwrap_or_default()));
            after.push(format!("{name} = {new}"));
        }
        let names: Vec<&str> = values.iter().map(|(name, _)| name.as_str()).collect();
        (!names.is_empty()).then(|| {
            Entry::new(names.join(", "))
                .before(before.join("; "))
                .after(after.join("; "))
        })
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        if self.values.len() > MAX_PROPERTIES_PER_REQUEST {
            return Err(OpsError::TooManyProperties(MAX_PROPERTIES_PER_REQUEST));
        }

        let mut accepted = Vec::new();
        let mut errors = BTreeMap::new();
        for (name, value) in self.values {
            match cx
                .properties
                .check_value_redacted(cx.actor, &name, &value.to_string())
                .await
            {
                Ok((definition, value)) => accepted.push((
                    definition.name,
                    cx.properties.to_stored(definition, &value.to_string()).await?,
                )),
                Err(error) => drop(errors.insert(name, error)),
            }
        }
        if !errors.is_empty() {
            return Err(OpsError::InvalidProperties(errors));
        }

        let changes: Vec<NewValue<'_>> = accepted
            .iter()
            .map(|(name, stored)| stored.to_new_value(name))
            .collect();
        write(cx, self.read_version, &Scope::Cluster, &changes).await
    }
}

impl SetProperties {
    /// Builds a request from `(name, value)` pairs.
    pub fn new(values: impl IntoIterator<Item = (impl Into<String>, String)>) -> Self {
        let values = values.into_iter().map(|(name, text)| (name.into(), Value::Text(text)));
        Self {
            values: values.collect(),
            read_version: None,
        }
    }
}

async fn audit_entry(cx: Call<'_>, scope: ValueScope, name: &str, new: Option<String>) -> Entry {
    let (before, after) = redacted_values(cx, scope, name, new).await;
    Entry::new(name).before(before).after(after)
}

/// Returns a property's stored value (if readable) and its new value, both redacted for the audit log.
async fn redacted_values(cx: Call<'_>, scope: ValueScope, name: &str, new: Option<String>) -> (Option<String>, String) {
    let stored = cx
        .storage
        .properties()
        .get(&cx.properties.storage_scope(scope), name)
        .await;
    let is_secret = cx.properties.is_secret(name).await;
    let redact = |value: Option<String>| match value {
        Some(_) if is_secret => Redaction::MASK.to_owned(),
        value => redact_urls(value.as_deref().unwrap_or("not set")),
    };
    (stored.ok().map(redact), redact(new))
}
