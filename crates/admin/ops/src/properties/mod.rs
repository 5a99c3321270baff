//! System properties: effective values, their sources, and changes.
//!
//! | to find | look in |
//! |---|---|
//! | reading properties, and the checks of a value | here |
//! | setting one property or several | `change` |
//! | authorising and storing a change | `write` |
//! | effective values and their sources | `effective` |
//! | changes that depend on the stored values | `dependent` |
//! | history and undo | `history` |
//! | changes that delete data | `loss` |
//! | properties with encrypted values | `secrets` |

mod change;
mod dependent;
mod effective;
mod history;
mod loss;
mod secrets;
mod write;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use ::cluster::secrets::Sealing;
use arc_swap::ArcSwap;
use auth_backends::redact_urls;
use base::settings::{Applies, Catalogue, Definition, Kind, Value, nearest};
use parking_lot::Mutex;
use storage::{Audit, Scope, Storage};

use crate::{access::address_blocked, cluster, operation::prelude::*};

pub(crate) use self::dependent::{change_list, read_and_set};
pub use self::{change::*, effective::*, history::*, loss::*, secrets::*};

pub(crate) fn declare(table: &mut impl Table) {
    table.add_with_command::<ListProperties>();
    table.add_with_command::<ShowProperty>();
    table.add::<SetProperty>();
    table.add::<SetProperties>();
    table.add::<UnsetProperty>();
    table.add_with_command::<EncryptProperty>();
    table.add::<ListPropertyChanges>();
    table.add::<UndoPropertyChange>();
}

/// Length of a value in a table, in characters.
const VALUE_CHARS_MAX: usize = 60;

/// List all properties with their values and where they are set.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListProperties {
    /// Only properties with this text in their name.
    #[serde(default)]
    #[arg(skip)]
    pub text: String,
}

/// All properties.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PropertyList {
    /// The properties, by name.
    pub properties: Vec<Property>,
}

/// `utoipa` takes a field of a type called `Value` for any JSON, and leaves its schema out.
type PropertyValue = Value;

/// A property.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Property {
    /// Its name.
    #[schema(example = "roster.max_items")]
    pub name: String,
    /// The value in use on this server.
    pub value: PropertyValue,
    /// Origin of the value.
    pub source: PropertySource,
    /// The configuration setting that pins the value, if there is one.
    pub pinned_by: Option<String>,
    /// The default value.
    pub default: PropertyValue,
    /// Description of allowed values.
    #[schema(value_type = String)]
    pub allowed: Text,
    /// The allowed values, if there are only a few; otherwise empty.
    pub choices: Vec<String>,
    /// Whether a change takes effect only after a restart.
    pub needs_restart: bool,
    /// Description of the property.
    #[schema(value_type = String)]
    pub description: Text,
    /// Whether the value is encrypted in the database. It is never returned; dots stand for it.
    pub is_secret: bool,
    /// Reason why the value that is set is not used, and what to do.
    #[schema(value_type = Option<String>)]
    pub problem: Option<Text>,
    /// Effects of a change. They decide who may make it.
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
    /// Labels of `choices`, unless the value is a Boolean.
    #[serde(skip)]
    pub choice_labels: Vec<Text>,
    /// Place in forms.
    #[serde(skip)]
    pub place: usize,
    /// Whether a text may have several lines.
    #[serde(skip)]
    pub has_lines: bool,
}

/// Origin of a property's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum PropertySource {
    /// The default: no value is set.
    Default,
    /// Set for all servers.
    Cluster,
    /// Set for this server.
    Node,
    /// Pinned by the configuration.
    Pinned,
}

impl Operation for ListProperties {
    const NAME: &str = "property.list";
    const ROUTE: Route = Route::get("/properties").aliases(NameKind::Property, "text");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = PropertyList;

    async fn run(self, cx: Call<'_>) -> Result<PropertyList, OpsError> {
        let mut values = cx.properties.effective_values().await?;
        let definitions = cx
            .properties
            .catalogue
            .iter()
            .filter(|definition| definition.name.contains(&self.text));
        let properties =
            definitions.filter_map(|definition| Some(Property::of(definition, values.remove(definition.name)?)));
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
                beginning(&property.value.to_string()),
                property.source_text() + problem,
            ]
        })
    }
}

/// Show one property with its description.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowProperty {
    /// Name from the list.
    pub name: String,
}

impl Operation for ShowProperty {
    const NAME: &str = "property.get";
    const ROUTE: Route = Route::get("/properties/{name}").aliases(NameKind::Property, "name");
    const NEEDS: Needs = Needs::Server;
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
        let (value, applies, default) = (property.value_text(), property.applies(), property.default.to_string());
        let default = if default.is_empty() { "empty" } else { &default };
        format!("{value}\n{description}\nDefault: {default}. Allowed: {allowed}. {applies}.").into()
    }
}

/// The values of the system properties.
#[derive(Clone)]
pub struct Properties {
    storage: Storage,
    catalogue: Arc<Catalogue>,
    pins: Arc<ArcSwap<Pins>>,
    pub(crate) node: String,
    sealing: Sealing,
    /// Errors that were already logged, so that each is logged once.
    logged_errors: Arc<Mutex<HashSet<String>>>,
}

/// Properties that the configuration pins, by name.
pub type Pins = HashMap<String, Pinned>;

/// Value of a property that the configuration pins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pinned {
    /// Pinned value.
    pub value: Value,
    /// File and line, or variable.
    pub by: String,
}

/// Servers that a value applies to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = PropertyScope)]
pub enum ValueScope {
    /// All servers that have no value of their own.
    #[default]
    Cluster,
    /// Only the server that handles this request.
    Node,
}

impl Properties {
    /// The properties in `storage`, for the node with this name.
    #[must_use]
    pub fn new(
        storage: Storage,
        sealing: Sealing,
        catalogue: Arc<Catalogue>,
        pins: Arc<ArcSwap<Pins>>,
        node: String,
    ) -> Self {
        Self {
            logged_errors: Arc::default(),
            storage,
            sealing,
            catalogue,
            pins,
            node,
        }
    }

    /// Returns one property.
    ///
    /// # Errors
    /// If the name is unknown.
    /// Reads a property with its effective value.
    #[crate::boxed]
    pub async fn get(&self, name: &str) -> Result<Property, OpsError> {
        let definition = self.definition(name)?;
        let held = self.effective_values().await?.remove(definition.name);
        let held = held.ok_or_else(|| no_property(&self.catalogue, name))?;
        Ok(Property::of(definition, held))
    }

    /// Reason why a property cannot have this value now, if there is one.
    pub fn refusal(&self, name: &str, text: &str) -> Option<OpsError> {
        self.check_value(name, text).err()
    }

    fn check_value(&self, name: &str, text: &str) -> Result<(&Definition, Value), OpsError> {
        let definition = self.changeable(name)?;
        Ok((definition, self.read(definition, text)?))
    }

    /// Checks a value, including whether the change would lock out the actor.
    fn check_value_for(&self, actor: &Actor, name: &str, text: &str) -> Result<(&Definition, Value), OpsError> {
        let (definition, value) = self.check_value(name, text)?;
        match address_blocked(actor, definition.name, &value) {
            Some(address) => Err(OpsError::WouldLockOut(address)),
            None => Ok((definition, value)),
        }
    }

    /// Parses a value and checks it against the type of the database.
    fn read(&self, definition: &Definition, text: &str) -> Result<Value, OpsError> {
        let name = definition.name;
        let value = definition.kind.parse(text).map_err(|bad| OpsError::BadValue {
            name,
            value: text.to_owned(),
            allowed: bad.allowed,
        })?;
        match cluster::unsupported_value(name, &value, self.storage.kind()) {
            Some(why) => Err(OpsError::Impossible(why.into())),
            None => Ok(value),
        }
    }

    fn changeable(&self, name: &str) -> Result<&Definition, OpsError> {
        let definition = self.definition(name)?;
        match self.pins.load().get(definition.name) {
            Some(pinned) => Err(OpsError::Pinned {
                name: definition.name,
                by: pinned.by.clone(),
            }),
            None => Ok(definition),
        }
    }

    /// Looks up the declaration of a property.
    pub fn definition(&self, name: &str) -> Result<&Definition, OpsError> {
        self.catalogue
            .find(name)
            .ok_or_else(|| no_property(&self.catalogue, name))
    }

    fn scope(&self, scope: ValueScope) -> Scope {
        match scope {
            ValueScope::Cluster => Scope::Cluster,
            ValueScope::Node => Scope::Node(self.node.clone()),
        }
    }
}

fn no_property(catalogue: &Catalogue, name: &str) -> OpsError {
    OpsError::NoProperty {
        name: name.to_owned(),
        nearest: nearest(name, catalogue.names()),
    }
}

impl Property {
    /// A setting that is no system property, for a form. Without a value, it has its default.
    pub(crate) fn with_value(definition: &Definition, value: Option<Value>) -> Self {
        let held = EffectiveValue {
            source: if value.is_some() {
                Source::Cluster
            } else {
                Source::Default
            },
            value: value.unwrap_or_else(|| definition.default.clone()),
            is_secret: definition.is_secret,
            problem: None,
        };
        Self::of(definition, held)
    }

    fn of(definition: &Definition, held: EffectiveValue) -> Self {
        let is_shown = !held.is_secret || held.source == Source::Default;
        let (source, pinned_by) = match held.source {
            Source::Default => (PropertySource::Default, None),
            Source::Cluster => (PropertySource::Cluster, None),
            Source::Node => (PropertySource::Node, None),
            Source::Pinned(by) => (PropertySource::Pinned, Some(by)),
        };
        Self {
            name: definition.name.to_owned(),
            value: match held.value {
                _ if !is_shown => Value::Text(Audit::MASK.to_owned()),
                Value::Text(text) if definition.effects.contains(&Effect::Outbound) => Value::Text(redact_urls(&text)),
                value => value,
            },
            is_secret: held.is_secret,
            problem: held.problem,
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
            place: definition.place,
            has_lines: definition.has_lines,
            needs_restart: definition.applies == Applies::Restart,
            description: definition.doc.into(),
        }
    }

    /// The property as a command prints it after a change.
    #[must_use]
    pub fn printout(&self) -> Printout {
        let restart = self.needs_restart.then(|| format!("{}.", self.applies()));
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

    fn applies(&self) -> &'static str {
        if self.needs_restart {
            "Changes take effect after a restart"
        } else {
            "Changes take effect at once"
        }
    }
}

/// Beginning of a value, so that it fits into a table. `hearth property get` prints all of it.
#[must_use]
pub fn beginning(value: &str) -> String {
    let mut characters = value.chars();
    let text: String = characters.by_ref().take(VALUE_CHARS_MAX).collect();
    let end = if characters.next().is_some() { "…" } else { "" };
    text + end
}
