//! Properties: runtime settings stored in the database.
//!
//! This module reads properties and validates values. Its submodules cover the rest:
//!
//! - `effective`: resolving the value in effect and its source
//! - `change`: setting and unsetting properties
//! - `write`: authorizing and storing a change
//! - `applied`: waiting for this node to apply a change
//! - `read_modify_write`: read-modify-write updates
//! - `history`: change history and undo
//! - `data_loss`: confirmation for changes that delete data
//! - `secrets`: encrypted values

mod applied;
mod change;
mod data_loss;
mod effective;
mod history;
mod read_modify_write;
mod secrets;
mod write;

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock},
};

use ::cluster::secrets::SecretCipher;
use arc_swap::ArcSwap;
use auth_backends::redact_urls;
use base::settings::{Applies, Catalogue, Definition, Kind, Value, nearest};
use parking_lot::Mutex;
use storage::{Redaction, Scope, Storage};
use tokio::sync::watch;

use crate::{access::locked_out_ip, cluster, operation::prelude::*};

pub(crate) use self::read_modify_write::{change_list, retry_on_conflict};
pub use self::{change::*, data_loss::*, effective::*, history::*, secrets::*};

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ListProperties>();
    table.add_with_command::<ShowProperty>();
    table.add::<SetProperty>();
    table.add::<SetProperties>();
    table.add::<UnsetProperty>();
    table.add_with_command::<EncryptProperty>();
    table.add::<ListPropertyChanges>();
    table.add::<UndoPropertyChange>();
}

/// Values in CLI tables are truncated to this many characters.
const MAX_VALUE_CHARS: usize = 60;

/// List all properties with their values and where they are set.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListProperties {
    /// Only properties whose name contains this text.
    #[serde(default)]
    #[arg(skip)]
    pub text: String,
}

/// All properties.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PropertyList {
    /// Properties, sorted by name.
    pub properties: Vec<Property>,
}

/// Works around `utoipa` treating any type named `Value` as arbitrary JSON and omitting its schema.
type PropertyValue = Value;

/// A property with its effective value and metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Property {
    /// Property name.
    #[schema(example = "roster.max_items")]
    pub name: String,
    /// The effective value on this node.
    pub value: PropertyValue,
    /// Source of the effective value.
    pub source: PropertySource,
    /// Location in the configuration that pins the value, if any.
    pub pinned_by: Option<String>,
    /// The default value.
    pub default: PropertyValue,
    /// Description of allowed values.
    #[schema(value_type = String)]
    pub allowed: Text,
    /// The allowed values, for a property with a fixed set of choices. Empty otherwise.
    pub choices: Vec<String>,
    /// Whether a change takes effect only after a restart.
    pub needs_restart: bool,
    /// Description of the property.
    #[schema(value_type = String)]
    pub description: Text,
    /// Whether the value is encrypted in the database. Secret values are always redacted.
    pub is_secret: bool,
    /// Explains why the stored value is being ignored, and how to fix it.
    #[schema(value_type = Option<String>)]
    pub problem: Option<Text>,
    /// Effects of changing the property, which determine who may change it.
    #[serde(default)]
    pub effects: Vec<Effect>,
    /// The command that maintains the value, if the property cannot be set directly.
    pub managed_by: Option<String>,
    /// Minimum and maximum, if the value is a number.
    #[serde(skip)]
    pub range: Option<(i64, i64)>,
    /// Label in forms.
    #[serde(skip)]
    pub label: Text,
    /// Display labels for `choices`. Empty for booleans.
    #[serde(skip)]
    pub choice_labels: Vec<Text>,
    /// Sort position in forms.
    #[serde(skip)]
    pub position: usize,
    /// Whether the value is multi-line text.
    #[serde(skip)]
    pub is_multiline: bool,
}

/// Source of a property's effective value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum PropertySource {
    /// The default: no value is set.
    Default,
    /// Set for all nodes.
    Cluster,
    /// Set for this node only.
    Node,
    /// Pinned by the configuration.
    Pinned,
}

impl Operation for ListProperties {
    const NAME: &str = "property.list";
    const ROUTE: Route = Route::get("/properties").aliases(NameKind::Property, "text");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = PropertyList;

    async fn run(self, cx: Call<'_>) -> Result<PropertyList, OpsError> {
        let mut values = cx.properties.effective_values().await?;
        let definitions = cx.properties.catalogue.iter().filter(|definition| {
            definition.name.contains(&self.text) || NameKind::Property.original(definition.name).contains(&self.text)
        });
        let properties =
            definitions.filter_map(|definition| Some(Property::new(definition, values.remove(definition.name)?)));
        Ok(PropertyList {
            properties: properties.collect(),
        })
    }
}

impl Command for ListProperties {
    fn print(&self, list: &PropertyList) -> Printout {
        Printout::table(&list.properties, ["PROPERTY", "VALUE", "FROM"], |property| {
            let problem = property
                .problem
                .as_ref()
                .map_or("", |_| "; the stored value cannot be read");
            [
                property.name.clone(),
                truncate_value(&property.value.to_string()),
                property.source_text() + problem,
            ]
        })
    }
}

/// Show one property with its description.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowProperty {
    /// Property name, as listed.
    pub name: String,
}

impl Operation for ShowProperty {
    const NAME: &str = "property.get";
    const ROUTE: Route = Route::get("/properties/{name}").aliases(NameKind::Property, "name");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = Property;

    async fn run(self, cx: Call<'_>) -> Result<Property, OpsError> {
        cx.properties.get(&self.name).await
    }
}

impl Command for ShowProperty {
    fn print(&self, property: &Property) -> Printout {
        let Property {
            allowed, description, ..
        } = property;
        let value = property.value_text();
        let restart_note = property.restart_note();
        let default = property.default.to_string();
        let default = if default.is_empty() { "empty" } else { &default };
        format!("{value}\n{description}\nDefault: {default}. Allowed: {allowed}. {restart_note}.").into()
    }
}

/// Reads and validates properties on behalf of one node.
#[derive(Clone)]
pub struct Properties {
    storage: Storage,
    catalogue: Arc<Catalogue>,
    pinned_values: Arc<ArcSwap<PinnedValues>>,
    pub(crate) node: String,
    cipher: SecretCipher,
    /// Errors that were already logged, so that each is logged once.
    logged_errors: Arc<Mutex<HashSet<String>>>,
    /// The latest version that this node has applied. Unset until the server starts applying changes.
    applied_version: Arc<OnceLock<watch::Receiver<i64>>>,
}

/// Pinned properties, keyed by name. A property is pinned if the configuration file or an environment variable sets it,
/// which prevents it from being changed at runtime.
pub type PinnedValues = HashMap<String, PinnedValue>;

/// A property value pinned in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinnedValue {
    /// Overrides any stored value.
    pub value: Value,
    /// The file and line, or the environment variable, that pins it.
    pub by: String,
}

/// The nodes that a property value applies to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = PropertyScope)]
pub enum ValueScope {
    /// All nodes that do not override the value.
    #[default]
    Cluster,
    /// Only the node that handles this request.
    Node,
}

impl Properties {
    /// Creates a handle that resolves values for the node named `node`.
    #[must_use]
    pub fn new(
        storage: Storage,
        cipher: SecretCipher,
        catalogue: Arc<Catalogue>,
        pinned_values: Arc<ArcSwap<PinnedValues>>,
        node: String,
    ) -> Self {
        Self {
            logged_errors: Arc::default(),
            applied_version: Arc::default(),
            storage,
            cipher,
            catalogue,
            pinned_values,
            node,
        }
    }

    /// Returns a property with its effective value.
    ///
    /// # Errors
    /// Fails if the name is unknown.
    #[crate::boxed]
    pub async fn get(&self, name: &str) -> Result<Property, OpsError> {
        let definition = self.definition(name)?;
        let effective = self.effective_values().await?.remove(definition.name);
        let effective = effective.ok_or_else(|| unknown_property_error(&self.catalogue, name))?;
        Ok(Property::new(definition, effective))
    }

    /// Returns the error that setting this value would currently cause, if any.
    pub fn validation_error(&self, name: &str, text: &str) -> Option<OpsError> {
        self.check_value(name, text).err()
    }

    fn check_value(&self, name: &str, text: &str) -> Result<(&Definition, Value), OpsError> {
        let definition = self.unpinned_definition(name)?;
        Ok((definition, self.parse_value(definition, text)?))
    }

    /// Validates a value, and also checks that it would not lock the actor out.
    fn check_value_for_actor(&self, actor: &Actor, name: &str, text: &str) -> Result<(&Definition, Value), OpsError> {
        let (definition, value) = self.check_value(name, text)?;
        match locked_out_ip(actor, definition.name, &value) {
            Some(address) => Err(OpsError::WouldLockOut(address)),
            None => Ok((definition, value)),
        }
    }

    /// Parses a value and checks that the database type supports it.
    fn parse_value(&self, definition: &Definition, text: &str) -> Result<Value, OpsError> {
        let name = definition.name;
        let value = definition.kind.parse(text).map_err(|bad| OpsError::BadValue {
            name,
            value: text.to_owned(),
            allowed: bad.allowed,
        })?;
        match cluster::unsupported_value(name, &value, self.storage.kind()) {
            Some(reason) => Err(OpsError::UnsupportedValue(reason.into())),
            None => Ok(value),
        }
    }

    /// Looks up a property's definition, failing if the property is pinned.
    fn unpinned_definition(&self, name: &str) -> Result<&Definition, OpsError> {
        let definition = self.definition(name)?;
        match self.pinned_values.load().get(definition.name) {
            Some(pinned) => Err(OpsError::PropertyPinned {
                name: definition.name,
                by: pinned.by.clone(),
            }),
            None => Ok(definition),
        }
    }

    /// Looks up a property's definition.
    pub fn definition(&self, name: &str) -> Result<&Definition, OpsError> {
        self.catalogue
            .find(name)
            .ok_or_else(|| unknown_property_error(&self.catalogue, name))
    }

    fn storage_scope(&self, scope: ValueScope) -> Scope {
        match scope {
            ValueScope::Cluster => Scope::Cluster,
            ValueScope::Node => Scope::Node(self.node.clone()),
        }
    }
}

fn unknown_property_error(catalogue: &Catalogue, name: &str) -> OpsError {
    OpsError::PropertyNotFound {
        name: name.to_owned(),
        nearest: nearest(name, catalogue.names()),
    }
}

impl Property {
    /// Presents a setting of an individual object, such as an authentication backend, as a property, so that the same
    /// form code can render it. Uses the default if `value` is `None`.
    pub(crate) fn with_value(definition: &Definition, value: Option<Value>) -> Self {
        let effective = EffectiveValue {
            source: if value.is_some() {
                Source::Cluster
            } else {
                Source::Default
            },
            value: value.unwrap_or_else(|| definition.default.clone()),
            is_secret: definition.is_secret,
            problem: None,
        };
        Self::new(definition, effective)
    }

    fn new(definition: &Definition, effective: EffectiveValue) -> Self {
        let is_shown = !effective.is_secret || effective.source == Source::Default;
        let (source, pinned_by) = match effective.source {
            Source::Default => (PropertySource::Default, None),
            Source::Cluster => (PropertySource::Cluster, None),
            Source::Node => (PropertySource::Node, None),
            Source::Pinned(by) => (PropertySource::Pinned, Some(by)),
        };
        Self {
            name: definition.name.to_owned(),
            value: match effective.value {
                _ if !is_shown => Value::Text(Redaction::MASK.to_owned()),
                Value::Text(text) if definition.effects.contains(&Effect::Outbound) => Value::Text(redact_urls(&text)),
                value => value,
            },
            is_secret: effective.is_secret,
            problem: effective.problem,
            effects: definition.effects.to_vec(),
            managed_by: definition.managed_by.map(str::to_owned),
            source,
            pinned_by,
            default: definition.default.clone(),
            allowed: definition.kind.text(),
            choices: match definition.kind {
                Kind::Bool => vec![true.to_string(), false.to_string()],
                Kind::Choice(words) => words().iter().map(|(word, _)| (*word).to_owned()).collect(),
                Kind::Int { .. } | Kind::Text(_) | Kind::List(_) => Vec::new(),
            },
            range: match definition.kind {
                Kind::Int { min, max } => Some((min, max)),
                _ => None,
            },
            choice_labels: match definition.kind {
                Kind::Choice(words) => words().into_iter().map(|(_, label)| label.into()).collect(),
                _ => Vec::new(),
            },
            label: definition.label.into(),
            position: definition.position,
            is_multiline: definition.is_multiline,
            needs_restart: definition.applies == Applies::Restart,
            description: definition.doc.into(),
        }
    }

    /// Formats the property for CLI output after a change.
    #[must_use]
    pub fn printout(&self) -> Printout {
        let restart = self.needs_restart.then(|| format!("{}.", self.restart_note()));
        std::iter::once(self.value_text()).chain(restart).collect()
    }

    fn value_text(&self) -> String {
        let mut text = format!("{} = {} ({})", self.name, self.value, self.source_text());
        if let Some(problem) = &self.problem {
            text += &format!("\n{problem}");
        }
        text
    }

    fn source_text(&self) -> String {
        match self.source {
            PropertySource::Default => "default".to_owned(),
            PropertySource::Cluster => "set".to_owned(),
            PropertySource::Node => "set for this node".to_owned(),
            PropertySource::Pinned => format!("pinned by {}", or_dash(self.pinned_by.as_ref())),
        }
    }

    fn restart_note(&self) -> &'static str {
        if self.needs_restart {
            "Changes take effect after a restart"
        } else {
            "Changes take effect immediately"
        }
    }
}

/// Truncates a value to fit in a table. `hearth property get` shows it in full.
#[must_use]
pub fn truncate_value(value: &str) -> String {
    let mut characters = value.chars();
    let text: String = characters.by_ref().take(MAX_VALUE_CHARS).collect();
    let ellipsis = if characters.next().is_some() { "…" } else { "" };
    text + ellipsis
}
