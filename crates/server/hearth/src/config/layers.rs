//! Merges the configuration from all sources: flags override the environment, which overrides the file, which overrides
//! the defaults.

use std::{
    collections::HashMap,
    ffi::OsString,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use base::settings::{Catalogue, Value, nearest};
use storage::DatabaseKind;

use super::{
    Config, Problem, ProblemKind, Problems, aliases, environment, file, keys::KEYS, keys::Key, problem::is_in_section,
};

/// The inputs that a configuration is loaded from.
#[derive(Debug, Clone, Default)]
pub struct ConfigSources {
    /// Path given with `--config`. Defaults to [`super::SYSTEM_FILE`] or [`super::DEFAULT_FILE`], if either exists.
    pub file: Option<PathBuf>,
    /// The process environment, as name-value pairs.
    pub environment: Vec<(OsString, OsString)>,
    /// Command-line flags, as pairs of configuration key and value.
    pub flags: Vec<(&'static str, String)>,
}

/// A configuration with the origin of each value.
#[derive(Debug, Clone)]
pub struct Configuration {
    /// The effective values after merging.
    pub config: Config,
    /// Path of the configuration file, if one was read.
    pub file: Option<PathBuf>,
    /// Properties pinned by the file or the environment.
    pub pinned_properties: Vec<PinnedProperty>,
    /// Definitions of all properties.
    pub catalog: Arc<Catalogue>,
    /// `HEARTH_` variables that match no key or property.
    pub(super) unknown_variables: Vec<Problem>,
    /// One notice for each deprecated name in the file or the environment.
    pub(super) deprecations: Vec<String>,
    origins: HashMap<&'static str, Origin>,
}

/// A property whose value is fixed by the configuration and cannot be changed at runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinnedProperty {
    /// Property name, without the `properties.` prefix.
    pub name: String,
    /// The validated value.
    pub value: Value,
    /// The file line or environment variable that pins the property.
    pub origin: Origin,
}

/// The location where a value was set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The built-in default.
    Default,
    /// A line of the configuration file.
    File {
        /// Path of the configuration file.
        path: PathBuf,
        /// One-based line number.
        line: usize,
    },
    /// The file as a whole, used when it cannot be read.
    WholeFile(PathBuf),
    /// The environment variable with this name.
    Environment(String),
    /// The command-line flag with this name.
    Flag(String),
}

/// A setting as read, before its key and type are checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RawSetting {
    pub name: String,
    pub value: RawValue,
    pub origin: Origin,
}

/// A value as read from a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RawValue {
    /// A typed TOML value from the file.
    Typed(Value),
    /// An unparsed string from the environment or a flag.
    Text(String),
    /// The source text of a value whose type no key accepts, such as a date.
    Unsupported(String),
}

/// Accumulates values and errors while the layers are merged.
struct Loader<'a> {
    properties: &'a Catalogue,
    configuration: Configuration,
    problems: Vec<Problem>,
}

impl ConfigSources {
    /// Reads and merges all sources. Pinned properties are validated against `properties`.
    ///
    /// # Errors
    /// Returns every problem found in any source, each with its location.
    pub fn load(&self, properties: &Catalogue) -> Result<Configuration, Problems> {
        let mut loader = Loader::new(properties);
        if let Some(path) = file::find(self.file.as_deref()) {
            loader.add_layer(file::read(&path));
            loader.configuration.file = Some(path);
        }
        loader.add_layer(environment::read(&self.environment));
        loader.add_layer((self.flags.iter().map(flag_setting).collect(), Vec::new()));
        loader.finish()
    }
}

fn flag_setting((name, text): &(&'static str, String)) -> RawSetting {
    let origin = Origin::Flag(super::flags::flag_name(name));
    RawSetting {
        name: (*name).to_owned(),
        value: RawValue::Text(text.clone()),
        origin,
    }
}

impl<'a> Loader<'a> {
    fn new(properties: &'a Catalogue) -> Self {
        let configuration = Configuration {
            config: Config::default(),
            file: None,
            pinned_properties: Vec::new(),
            catalog: Arc::new(properties.clone()),
            unknown_variables: Vec::new(),
            deprecations: Vec::new(),
            origins: HashMap::new(),
        };
        Self {
            properties,
            configuration,
            problems: Vec::new(),
        }
    }

    /// Adds a layer that overrides the earlier ones.
    fn add_layer(&mut self, (mut entries, problems): (Vec<RawSetting>, Vec<Problem>)) {
        self.problems.extend(problems);
        let notices = aliases::resolve(&mut entries, &mut self.problems);
        self.configuration.deprecations.extend(notices);

        let mut names: HashMap<&'static str, String> = HashMap::new();
        for entry in entries {
            let origin = entry.origin.clone();
            let Err(kind) = self.apply(entry, &mut names) else {
                continue;
            };
            let is_unknown = matches!(
                kind,
                ProblemKind::UnknownKey { .. } | ProblemKind::UnknownProperty { .. }
            );
            let problems = match origin {
                Origin::Environment(_) if is_unknown => &mut self.configuration.unknown_variables,
                _ => &mut self.problems,
            };
            problems.push(Problem { origin, kind });
        }
    }

    /// Applies one entry. `names` records the spelling with which the current layer set each key, in order to detect a
    /// layer that sets both `domain` and `domains`.
    fn apply(&mut self, entry: RawSetting, names: &mut HashMap<&'static str, String>) -> Result<(), ProblemKind> {
        if let Some(property) = entry.name.strip_prefix("properties.") {
            let property = property.to_owned();
            return self.pin(property, entry);
        }
        let Some(key) = KEYS
            .iter()
            .find(|key| key.field.name == entry.name || key.singular == Some(&entry.name))
        else {
            let key_names = KEYS.iter().map(|key| key.field.name);
            let nearest = misplaced_key(&entry.name).or_else(|| nearest(&entry.name, key_names));
            return Err(ProblemKind::UnknownKey {
                nearest: nearest.map(str::to_owned),
                name: entry.name,
            });
        };
        if let (Some(other), Some(singular)) = (names.insert(key.field.name, entry.name.clone()), key.singular)
            && other != entry.name
        {
            return Err(ProblemKind::Duplicate {
                name: key.field.name,
                singular,
            });
        }
        set(key, &mut self.configuration.config, &entry)?;
        self.configuration.origins.insert(key.field.name, entry.origin);
        Ok(())
    }

    fn pin(&mut self, name: String, entry: RawSetting) -> Result<(), ProblemKind> {
        let Some(definition) = self.properties.find(&name) else {
            let nearest = nearest(&name, self.properties.names()).map(str::to_owned);
            return Err(ProblemKind::UnknownProperty { name, nearest });
        };
        let bad_value = |value: String| ProblemKind::BadValue {
            value: if base::settings::is_secret_name(&name) {
                "****".to_owned()
            } else {
                value
            },
            name: name.clone(),
            allowed: definition.kind.to_string(),
        };
        let value = match &entry.value {
            RawValue::Typed(value) => definition
                .kind
                .validate(value.clone())
                .map_err(|_| bad_value(to_toml(value))),
            RawValue::Text(text) => definition.kind.parse(text).map_err(|_| bad_value(format!("{text:?}"))),
            RawValue::Unsupported(text) => Err(bad_value(text.clone())),
        }?;
        self.configuration.pinned_properties.retain(|pin| pin.name != name);
        self.configuration.pinned_properties.push(PinnedProperty {
            name,
            value,
            origin: entry.origin,
        });
        Ok(())
    }

    /// Validates constraints that span several keys and fills in derived defaults.
    fn finish(mut self) -> Result<Configuration, Problems> {
        let config = &self.configuration.config;
        let mut problems = Vec::new();
        match (&config.tls.certificate, &config.tls.key) {
            (Some(_), None) => problems.push((
                "tls.certificate",
                ProblemKind::MissingRequiredKey {
                    name: "tls.certificate",
                    missing: "tls.key",
                },
            )),
            (None, Some(_)) => problems.push((
                "tls.key",
                ProblemKind::MissingRequiredKey {
                    name: "tls.key",
                    missing: "tls.certificate",
                },
            )),
            _ => {}
        }
        if config.domains.is_empty() {
            problems.push(("domains", ProblemKind::Empty { name: "domains" }));
        }
        for (name, kind) in problems {
            self.problems.push(Problem {
                origin: self.configuration.origin(name).clone(),
                kind,
            });
        }
        for notice in base::logging::deprecation_notices(&self.configuration.config.log.level) {
            let message = format!("{}: log target {notice}", self.configuration.origin("log.level"));
            self.configuration.deprecations.push(message);
        }
        self.configuration.resolve_paths();
        self.configuration.config.apply_derived_defaults();
        self.problems.extend(self.configuration.unsupported_pins());
        if self.problems.is_empty() {
            Ok(self.configuration)
        } else {
            Err(Problems(self.problems))
        }
    }
}

/// Returns the intended key if `name` is a valid key placed under the wrong section header.
fn misplaced_key(name: &str) -> Option<&'static str> {
    let mut keys = KEYS
        .iter()
        .flat_map(|key| key.singular.into_iter().chain([key.field.name]));
    keys.find(|key| is_in_section(name, key))
}

fn set(key: &Key, config: &mut Config, entry: &RawSetting) -> Result<(), ProblemKind> {
    let kind = key.field.kind;
    let bad_value = |value: String| {
        let name = entry.name.clone();
        ProblemKind::BadValue {
            name,
            value: key.masked(&value),
            allowed: kind.to_string(),
        }
    };
    let value = match &entry.value {
        // A single value is allowed instead of a list: `listen = "127.0.0.1:5222"`, `domain = "localhost"`.
        RawValue::Typed(Value::Text(text)) if matches!(kind, base::settings::Kind::List(_)) => {
            Value::List(vec![text.clone()])
        }
        RawValue::Typed(value) => value.clone(),
        RawValue::Text(text) => kind.parse(text).map_err(|_| bad_value(format!("{text:?}")))?,
        RawValue::Unsupported(text) => return Err(bad_value(text.clone())),
    };
    key.field
        .set(config, value.clone())
        .map_err(|_| bad_value(to_toml(&value)))
}

/// Formats a value in TOML syntax.
pub fn to_toml(value: &Value) -> String {
    match value {
        Value::Text(text) => format!("{text:?}"),
        Value::List(texts) => format!("{texts:?}"),
        other => other.to_string(),
    }
}

impl Configuration {
    /// Resolves relative paths against the configuration file's directory, so that commands find the same files from
    /// any working directory. Paths from the environment or flags stay relative to the working directory.
    fn resolve_paths(&mut self) {
        let Some(directory) = self.file.as_deref().and_then(Path::parent) else {
            return;
        };
        let origins = &self.origins;
        let is_from_env_or_flag =
            |name: &str| matches!(origins.get(name), Some(Origin::Environment(_) | Origin::Flag(_)));
        for (name, path) in self.config.paths() {
            if !is_from_env_or_flag(name) {
                *path = directory.join(&*path);
            }
        }
        if !is_from_env_or_flag("database.url") {
            self.config.database.resolve(directory);
        }
    }

    /// Reports pinned values that the configured database does not support.
    fn unsupported_pins(&self) -> impl Iterator<Item = Problem> {
        let database = DatabaseKind::from_url(&self.config.database.url);
        self.pinned_properties.iter().filter_map(move |pin| {
            let reason = ops::cluster::unsupported_value(&pin.name, &pin.value, database?)?;
            let kind = ProblemKind::Unsupported {
                name: pin.name.clone(),
                value: to_toml(&pin.value),
                reason,
            };
            let origin = pin.origin.clone();
            Some(Problem { origin, kind })
        })
    }

    /// Returns where the key `name` was set.
    pub fn origin(&self, name: &str) -> &Origin {
        self.origins.get(name).unwrap_or(&Origin::Default)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::WholeFile(path) => write!(f, "{}", path.display()),
            Self::Environment(variable) => f.write_str(variable),
            Self::Flag(flag) => f.write_str(flag),
        }
    }
}
