//! Caps the method count of `Router` and related types so that none of them grows into a god object.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use crate::sources;

/// Maximum number of inherent methods and associated functions per type, across all `impl` blocks.
const MAX_METHODS: usize = 100;

/// The router, and the crates that were split off from it.
const CRATES: [&str; 3] = ["router", "antispam", "push"];

/// Returns one message per type that exceeds the limit.
pub(crate) fn violations() -> Result<Vec<String>> {
    let mut violations = Vec::new();
    for name in CRATES {
        let files = sources::rust_files(&format!("crates*/{name}/src/*.rs"))?;
        ensure!(!files.is_empty(), "crate {name} not found; update `CRATES` in xtask");

        let counts = count_methods(files.iter().map(|(_, source)| source.as_str()));
        for (owner, count) in counts {
            if count > MAX_METHODS {
                violations.push(format!(
                    "{name}::{owner} has {count} methods (limit: {MAX_METHODS}); extract a component or a stage"
                ));
            }
        }
    }
    Ok(violations)
}

/// Counts methods by type name. Relies on the indentation that the format check enforces.
fn count_methods<'a>(files: impl IntoIterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    let mut current = None;
    for line in files.into_iter().flat_map(str::lines) {
        if let Some(header) = line.strip_prefix("impl") {
            current = inherent_type(header);
        } else if line == "}" {
            current = None;
        } else if let Some(owner) = current
            && is_method(line)
        {
            *counts.entry(owner).or_insert(0) += 1;
        }
    }
    counts
}

/// Extracts the type name from the text following `impl`, or returns `None` for a trait implementation.
fn inherent_type(header: &str) -> Option<&str> {
    if header.contains(" for ") {
        return None;
    }
    let after_generics = if header.starts_with('<') {
        header.split_once("> ")?.1
    } else {
        header.trim_start()
    };
    let path = after_generics.split(['<', ' ']).next()?;
    path.rsplit("::").next()
}

fn is_method(line: &str) -> bool {
    let Some(item) = line.strip_prefix("    ") else {
        return false;
    };
    let is_modifier = |word: &str| word.starts_with("pub") || matches!(word, "const" | "async");
    item.split(' ').find(|word| !is_modifier(word)) == Some("fn")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inherent_methods_are_summed_over_all_files() {
        let files = [
            "impl Router {\n    /// fn comment\n    pub fn a() {\n        fn nested() {}\n    }\n}\nfn free() {}",
            "impl crate::Router {\n    pub(crate) async fn b(&self) {}\n}",
            "impl<'a> Flow<'a> {\n    const MAX: u8 = 1;\n    fn c(&self) {}\n}",
            "impl Drop for Router {\n    fn drop(&mut self) {}\n}",
        ];
        assert_eq!(count_methods(files), BTreeMap::from([("Flow", 1), ("Router", 2)]));
    }
}
