//! Property change history and undo.

use auth_backends::redact_urls;
use storage::{Redaction, Scope};

use super::{
    Property, PropertyEdit,
    change::is_confirmed,
    write::{plaintext_change, write},
};
use crate::{cluster, operation::prelude::*};

/// List the property change history.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListPropertyChanges {
    /// Only changes to this property.
    pub name: Option<String>,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of property changes, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangePage {
    /// Changes on this page.
    pub changes: Vec<PropertyChange>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// An entry in the property change history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PropertyChange {
    /// Change ID. Encoded as a string because it exceeds the integer range of many languages.
    pub id: String,
    /// Time of the change.
    pub at: Timestamp,
    /// Administrator, token or process that made the change.
    pub actor: String,
    /// Node that the change applies to. Null if it applies to all nodes.
    pub node: Option<String>,
    /// Property name.
    pub name: String,
    /// The property's display label.
    #[serde(skip)]
    pub label: Text,
    /// Previous value. Null if the property was not set.
    pub before: Option<String>,
    /// New value. Null if the property was unset.
    pub after: Option<String>,
}

impl Operation for ListPropertyChanges {
    const NAME: &str = "property.history";
    const ROUTE: Route = Route::get("/history").aliases(NameKind::Property, "name");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = ChangePage;

    async fn run(self, cx: Call<'_>) -> Result<ChangePage, OpsError> {
        let before = self.page.numeric_cursor()?;
        let size = self.page.size()?;
        let definition = self.name.map(|name| cx.properties.definition(&name)).transpose()?;
        let name = definition.map(|definition| definition.name);
        let mut stored = cx.storage.properties().history(name, before, size + 1).await?;
        Ok(ChangePage {
            next: truncate_page(&mut stored, size).map(|change| change.id.to_string()),
            changes: stored
                .into_iter()
                .map(|change| PropertyChange::from_stored(cx, change))
                .collect(),
        })
    }
}

/// Undo a property change, restoring the previous value.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct UndoPropertyChange {
    /// ID of the change.
    pub change: String,
    /// If `false`, the request fails when the change would delete archived messages.
    #[serde(default = "is_confirmed")]
    pub confirmed: bool,
}

impl Operation for UndoPropertyChange {
    const NAME: &str = "property.undo";
    const ROUTE: Route = Route::post("/history/{change}/undo");
    const PERMISSION: Permission = Permission::Owner;
    // Each property declares its own effects, which `write` authorizes.
    const EFFECTS: &[Effect] = &[];
    type Output = Property;

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        let text = |value: Option<String>| redact_urls(value.as_deref().unwrap_or("not set"));
        Some(match self.find(cx).await {
            Ok(change) => Entry::new(change.name)
                .before(text(change.after))
                .after(text(change.before)),
            Err(_) => Entry::new(format!("change {}", self.change)),
        })
    }

    async fn run(self, cx: Call<'_>) -> Result<Property, OpsError> {
        let change = self.find(cx).await?;
        if !self.confirmed {
            cx.properties
                .require_no_data_loss(PropertyEdit::Undo(change.id))
                .await?;
        }
        let name = cx.properties.unpinned_definition(&change.name)?.name;
        let stored = cx.storage.properties();
        let is_masked = [&change.before, &change.after]
            .iter()
            .any(|value| value.as_deref() == Some(Redaction::MASK));
        if is_masked || stored.is_sealed(name).await? {
            return Err(OpsError::SecretChange(name));
        }
        if stored.get(&change.scope, name).await? != change.after {
            return Err(OpsError::ChangeSuperseded(name));
        }

        let value = match &change.before {
            Some(text) => {
                let (_, value) = cx.properties.check_value_for_actor(cx.actor, name, text)?;
                if change.scope != Scope::Cluster && cluster::is_cluster_wide(name) {
                    return Err(OpsError::ClusterWide(name));
                }
                Some(value.to_string())
            }
            None => None,
        };
        write(cx, None, &change.scope, &[plaintext_change(name, value.as_deref())]).await?;
        tracing::info!(actor = %cx.actor, name, id = change.id, "property change undone");
        cx.properties.get(name).await
    }
}

impl UndoPropertyChange {
    async fn find(&self, cx: Call<'_>) -> Result<storage::PropertyChange, OpsError> {
        let id = parse_id(&self.change, "change")?;
        cx.storage
            .properties()
            .history_entry(id)
            .await?
            .ok_or(OpsError::PropertyChangeNotFound(id))
    }
}

impl PropertyChange {
    fn from_stored(cx: Call<'_>, change: storage::PropertyChange) -> Self {
        let definition = cx.properties.catalogue.find(&change.name);
        let is_outbound = definition.is_some_and(|definition| definition.effects.contains(&Effect::Outbound));
        let redact = |value: String| if is_outbound { redact_urls(&value) } else { value };
        Self {
            label: definition.map_or_else(
                || Text::untranslated(&change.name),
                |definition| definition.label.into(),
            ),
            id: change.id.to_string(),
            at: change.at,
            actor: change.actor,
            node: match change.scope {
                Scope::Cluster => None,
                Scope::Node(name) => Some(name),
            },
            name: change.name,
            before: change.before.map(redact),
            after: change.after.map(redact),
        }
    }
}
