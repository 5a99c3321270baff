//! `hearth config sample`: a configuration file that describes every key. All its values are the defaults.

use std::fmt::Write;

use super::{
    Config,
    keys::{KEYS, Key},
    layers::to_toml,
};

const HEAD: &str = "\
# The configuration of Hearth: settings that the server needs before it can read its database.
# Lines that begin with # and a name show the default. The same names work as environment variables
# (HEARTH_C2S__LISTEN) and as flags (--c2s-listen), but secrets have no flags. Flags override the
# environment, and the environment overrides this file. `hearth config show` prints all values and
# where they come from.
# Relative paths in this file begin at its directory.
";

const TAIL: &str = "
# System properties are settings in the database that can change while the server runs:
# `hearth property list` shows them, `hearth property set` changes them. Values in this section are
# pinned: they override the database, and can be changed only here.
[properties]
";

const WIDTH: usize = 100;

/// Text of the sample file; `pin` is the example of a pinned property.
pub fn sample(pin: &str) -> String {
    let mut text = HEAD.to_owned();
    let mut section = "";
    for key in KEYS {
        let (of, name) = key.setting.name.split_once('.').unwrap_or(("", key.setting.name));
        if of != section {
            section = of;
            let _ = write!(text, "\n[{section}]");
        }
        let _ = write!(text, "\n{}#{name} = {}\n", comment(key.setting.doc), value(key));
    }
    text.push_str(TAIL);
    let _ = writeln!(text, "#{pin}");
    text
}

fn value(key: &Key) -> String {
    key.example
        .map_or_else(|| to_toml(&key.setting.get(&Config::default())), str::to_owned)
}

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
