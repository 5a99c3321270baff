//! Generates the references for configuration keys (from the sample file), properties and authentication backend
//! settings.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};
use serde_json::Value;
use tests::support::process::Server;

use super::{check_page, effect_list, hearth, prose};

const KEYS_INTRODUCTION: &str = "\
# Configuration keys

Configuration keys hold the values that a node needs before it can read its database. Set them in `hearth.toml`, with
environment variables or with command-line flags, as described in [Configuration](../configuration.md). In the file, the
part of the name before the dot is the TOML section.
";

const PROPERTIES_INTRODUCTION: &str = "\
# Properties

Properties are runtime settings stored in the database. [Change them](../configuration.md#change-properties-at-runtime)
in the admin console or with `hearth property set`. Changes take effect immediately on all nodes, unless the property
is marked as requiring a restart.
";

#[test]
fn configuration_keys_snapshot() -> Result<()> {
    let defaults: Vec<Value> = serde_json::from_str(&hearth(&["config", "show", "--json"])?)?;
    let sample = hearth(&["config", "sample"])?;
    let help = hearth(&["run", "--help"])?;
    let mut page = KEYS_INTRODUCTION.to_owned();
    let mut section = String::new();
    let mut description = String::new();
    for line in sample.lines().take_while(|line| *line != "[properties]") {
        if let Some(text) = line.strip_prefix("# ") {
            description += &format!(" {text}");
        } else if let Some(name) = line.strip_prefix('[') {
            section = name.replace(']', ".");
        } else if let Some((name, value)) = line.trim_start_matches('#').split_once(" = ") {
            let name = format!("{section}{name}");
            let known = defaults.iter().find(|key| key["name"] == name);
            let is_default = known.context("key has no value")?["value"] == serde_json::from_str::<Value>(value)?;
            writeln!(page, "\n## {name}\n\n{}\n", prose(&description))?;
            writeln!(page, "- {}: `{value}`", if is_default { "Default" } else { "Example" })?;
            writeln!(
                page,
                "- Environment variable: `HEARTH_{}`",
                name.replace('.', "__").to_uppercase()
            )?;
            let flag = format!("--{}", name.replace(['.', '_'], "-"));
            if help.contains(&format!("{flag} <")) {
                writeln!(page, "- Flag: `{flag}`")?;
            }
        } else {
            description.clear();
        }
    }
    check_page("configuration.md", &page);
    Ok(())
}

#[test]
fn properties_snapshot() -> Result<()> {
    let listed = Server::start()?.home().hearth(&["property", "list", "--json"], "")?;
    let properties: Vec<ops::properties::Property> = serde_json::from_str(&listed)?;
    let mut page = PROPERTIES_INTRODUCTION.to_owned();
    let mut section = "";
    for property in &properties {
        let first_word = property.name.split('.').next().unwrap_or_default();
        if first_word != section {
            section = first_word;
            writeln!(page, "\n## {section}")?;
        }
        writeln!(
            page,
            "\n### {}\n\n{}\n",
            property.name,
            prose(&property.description.to_string())
        )?;
        let default = serde_json::to_string(&property.default)?.replace("\",\"", "\", \"");
        writeln!(
            page,
            "- Default: `{default}`\n- Allowed values: {}",
            prose(&property.allowed.to_string())
        )?;
        if !property.effects.is_empty() {
            let effects = effect_list(&property.effects);
            writeln!(page, "- [Effects](../api.md#api-token-permissions): {effects}")?;
        }
        if let Some(command) = &property.managed_by {
            writeln!(page, "- Cannot be set directly. Use {command} instead.")?;
        }
        if property.needs_restart {
            page.push_str("- Requires a restart.\n");
        }
        if property.is_secret {
            page.push_str("- Stored encrypted and never displayed.\n");
        }
    }
    check_page("properties.md", &page);
    Ok(())
}

#[test]
fn backend_settings_snapshot() -> Result<()> {
    let mut page =
        "# Authentication backend settings\n\nThis page lists the settings for each type of [authentication \
         backend](../sources.md).\n"
            .to_owned();
    for kind in ops::auth_backends::KINDS {
        writeln!(
            page,
            "\n## {}\n\n{}.\n\n| Setting | Description | Default |\n|---|---|---|",
            kind.name, kind.label.0
        )?;
        for setting in kind.settings() {
            let secret = if setting.is_secret {
                " This value is a secret, so pass it with `--file`."
            } else {
                ""
            };
            let meaning = prose(&format!("{}. {}{secret}", setting.label.0, setting.doc.0));
            let default = Some(setting.default.to_string()).filter(|text| !text.is_empty());
            let default = default.map_or_default(|text| prose(&format!("`{text}`")));
            writeln!(page, "| `{}` | {meaning} | {default} |", setting.name)?;
        }
    }
    check_page("sources.md", &page);
    Ok(())
}
