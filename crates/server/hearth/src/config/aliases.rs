//! Maps the deprecated names of configuration keys and properties to their current names. This applies to two of the
//! configuration's layers (sources): the file and the environment.

use base::aliases::{NameKind, notice};

use super::{Origin, Problem, ProblemKind, environment::variable_name, layers::RawSetting};

/// Renames the deprecated entries of one layer and returns their notices.
///
/// Using both names within a layer is an error. Across layers, the usual precedence applies.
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
                let suffix = variable.get(variable_name(&entry.name).len()..).unwrap_or_default();
                notice(variable, &(variable_name(&new_name) + suffix))
            }
            origin => format!("{origin}: {alias}"),
        });
        entry.name = new_name;
    }
    notices
}

#[cfg(test)]
mod tests {
    use base::{aliases::Alias, settings::Value};

    use super::*;
    use crate::{
        config::{ConfigSources, Configuration, Problems, show, to_toml, warnings},
        properties::catalog,
    };

    #[test]
    fn deprecated_names_apply_with_notice() {
        for (prefix, alias, value) in cases() {
            let old = format!("{prefix}{}", alias.old);
            let new = format!("{prefix}{}", alias.new);
            for (loaded, expected) in [
                (load(&[&old], &[], &value), alias.to_string()),
                (
                    load(&[], &[&old], &value),
                    notice(&variable_name(&old), &variable_name(&new)),
                ),
            ] {
                let configuration = loaded.expect(alias.old);
                assert_ne!(find_origin(&configuration, &new), Origin::Default.to_string());
                assert!(warnings(&configuration).concat().contains(&expected), "{alias}");
            }
        }
    }

    #[test]
    fn old_and_new_name_conflict_only_within_one_layer() {
        for (prefix, alias, value) in cases() {
            let old = format!("{prefix}{}", alias.old);
            let new = format!("{prefix}{}", alias.new);
            for loaded in [load(&[&old, &new], &[], &value), load(&[], &[&new, &old], &value)] {
                assert_eq!(
                    loaded.expect_err(alias.old).0[0].kind,
                    ProblemKind::OldAndNewName(alias)
                );
            }

            let layered = load(&[&new], &[&old], &value).expect(alias.old);
            assert_eq!(find_origin(&layered, &new), variable_name(&old));
        }
    }

    #[test]
    fn only_former_log_targets_get_notice() {
        let level = Value::Text("info,webpki=warn,features=debug,ops::backup::kept=debug".to_owned());
        let configuration = load(&[], &["log.level"], &level).expect("the level is valid");
        let expected = notice("ops::backup::kept", "backup::operations::stored");
        assert_eq!(
            configuration.deprecations,
            [format!("HEARTH_LOG__LEVEL: log target {expected}")]
        );
    }

    /// Returns every renamed key and property with its prefix in the file and a valid value.
    fn cases() -> Vec<(&'static str, &'static Alias, Value)> {
        let definitions = catalog();
        let keys = NameKind::ConfigKey
            .aliases()
            .map(|alias| ("", alias, Value::Text("chat1".to_owned())));
        let pins = NameKind::Property.aliases().map(|alias| {
            assert!(definitions.find(alias.old).is_none(), "{} is still declared", alias.old);
            let definition = definitions.find(alias.new).expect(alias.new);
            ("properties.", alias, definition.default.clone())
        });
        keys.chain(pins).collect()
    }

    fn load(in_file: &[&str], in_environment: &[&str], value: &Value) -> Result<Configuration, Problems> {
        let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
        let lines: Vec<_> = in_file
            .iter()
            .map(|name| format!("{name} = {}", to_toml(value)))
            .collect();
        std::fs::write(file.path(), lines.join("\n")).expect("failed to write the configuration");

        let sources = ConfigSources {
            file: Some(file.path().to_owned()),
            environment: in_environment
                .iter()
                .map(|name| (variable_name(name).into(), value.to_string().into()))
                .collect(),
            flags: Vec::new(),
        };
        sources.load(&catalog())
    }

    fn find_origin(configuration: &Configuration, name: &str) -> String {
        show(configuration)
            .into_iter()
            .find(|key| key.name == name)
            .expect(name)
            .origin
    }
}
