//! `hearth config sample`: generates a configuration file with every key documented and commented out.

use std::fmt::Write;

use super::{
    Config,
    keys::{KEYS, Key},
    layers::to_toml,
};

const HEADER: &str = "\
# Hearth configuration: the keys that the server needs before it can open its database.
# Commented-out keys show their defaults. Each key can also be set as an environment variable
# (HEARTH_C2S__LISTEN) or, except for secrets, as a flag (--c2s-listen). Flags override the
# environment, and the environment overrides this file. `hearth config show` prints the effective
# values and where they were set.
# Relative paths are resolved against the directory of this file.
";

const FOOTER: &str = "
# Properties are stored in the database and can be changed at runtime: list them with
# `hearth property list` and change them with `hearth property set`. Properties in this section are
# pinned: they override the database and can only be changed here.
[properties]
";

const WIDTH: usize = 100;

/// Renders the sample file. `property_example` is the example line for the `[properties]` section.
pub fn sample(property_example: &str) -> String {
    let mut text = HEADER.to_owned();
    let mut section = "";
    for key in KEYS {
        let (key_section, name) = key.field.name.split_once('.').unwrap_or(("", key.field.name));
        if key_section != section {
            section = key_section;
            let _ = write!(text, "\n[{section}]");
        }
        let _ = write!(text, "\n{}#{name} = {}\n", comment(key.field.doc), value(key));
    }
    text.push_str(FOOTER);
    let _ = writeln!(text, "#{property_example}");
    text
}

fn value(key: &Key) -> String {
    key.example
        .map_or_else(|| to_toml(&key.field.get(&Config::default())), str::to_owned)
}

/// Formats `doc` as a TOML comment wrapped at `WIDTH` columns.
fn comment(doc: &str) -> String {
    let mut lines = vec![String::from("#")];
    for word in doc.split_whitespace() {
        if lines.last().is_some_and(|line| line.len() + 1 + word.len() > WIDTH) {
            lines.push(String::from("#"));
        }
        let line = lines.last_mut().expect("never empty");
        line.push(' ');
        line.push_str(word);
    }
    lines.join("\n") + "\n"
}
