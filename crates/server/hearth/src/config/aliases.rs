//! Resolves deprecated keys and pinned properties in the configuration file and the environment.

use base::aliases::{NameKind, notice};

use super::{Origin, Problem, ProblemKind, environment::variable_of, layers::RawSetting};

/// Renames the deprecated entries of one layer and returns their notices.
///
/// Using both names within a layer is a problem. Across layers, the usual precedence applies.
pub(super) fn resolve(layer: &mut [RawSetting], problems: &mut Vec<Problem>) -> Vec<String> {
    let names: Vec<String> = layer.iter().map(|entry| entry.name.clone()).collect();
    let mut notices = Vec::new();
    for entry in layer {
        let (kind, prefix, name) = match entry.name.strip_prefix("properties.") {
            Some(name) => (NameKind::Property, "properties.", name),
            None => (NameKind::ConfigKey, "", entry.name.as_str()),
        };
        let Some(alias) = kind.find(name) else {
            continue;
        };
        let new_name = format!("{prefix}{}", alias.new);

        if names.contains(&new_name) {
            problems.push(Problem {
                origin: entry.origin.clone(),
                kind: ProblemKind::OldAndNewName(alias),
            });
        }
        notices.push(match &entry.origin {
            Origin::Environment(variable) => {
                // A secret's variable may end in `_FILE`.
                let suffix = variable.get(variable_of(&entry.name).len()..).unwrap_or_default();
                notice(variable, &(variable_of(&new_name) + suffix))
            }
            origin => format!("{origin}: {alias}"),
        });
        entry.name = new_name;
    }
    notices
}
