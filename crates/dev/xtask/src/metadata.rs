//! The workspace's crates and their dependencies, from `cargo metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::command;

/// The parts of `cargo metadata` output that the tasks use.
pub(crate) struct Metadata {
    pub(crate) target_directory: PathBuf,
    pub(crate) crates: Vec<Crate>,
}

/// A workspace member.
pub(crate) struct Crate {
    pub(crate) name: String,
    /// Path to the crate's `Cargo.toml`.
    pub(crate) manifest: PathBuf,
    /// Names of the crate's library, binary and test targets.
    pub(crate) targets: BTreeSet<String>,
    /// Direct normal and build dependencies.
    pub(crate) dependencies: BTreeSet<String>,
    pub(crate) dev_dependencies: BTreeSet<String>,
    /// Transitive dependencies, excluding dev-dependencies.
    pub(crate) all_dependencies: BTreeSet<String>,
}

impl Metadata {
    /// Runs `cargo metadata` with these additional arguments.
    pub(crate) fn read(arguments: &[&str]) -> Result<Self> {
        let text = command::output(command::cargo(["metadata", "--format-version", "1"]).args(arguments))?;
        Self::parse(&serde_json::from_str(&text)?).context("unexpected output from `cargo metadata`")
    }

    fn parse(metadata: &Value) -> Option<Self> {
        let names = package_names_by_id(metadata)?;
        let graph = dependency_graph(metadata)?;
        let mut crates = Vec::new();
        for id in metadata["workspace_members"].as_array()? {
            let id = id.as_str()?;
            let package = metadata["packages"]
                .as_array()?
                .iter()
                .find(|package| package["id"] == id)?;
            crates.push(Crate {
                name: package["name"].as_str()?.to_owned(),
                manifest: package["manifest_path"].as_str()?.into(),
                targets: package["targets"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(|target| target["name"].as_str().map(str::to_owned))
                    .collect(),
                dependencies: direct_dependencies(package, |kind| kind != Some("dev")),
                dev_dependencies: direct_dependencies(package, |kind| kind == Some("dev")),
                all_dependencies: reachable_packages(id, &graph)
                    .into_iter()
                    .filter_map(|id| names.get(id).cloned())
                    .collect(),
            });
        }
        Some(Self {
            target_directory: metadata["target_directory"].as_str()?.into(),
            crates,
        })
    }
}

fn package_names_by_id(metadata: &Value) -> Option<BTreeMap<&str, String>> {
    let packages = metadata["packages"].as_array()?.iter();
    packages
        .map(|package| Some((package["id"].as_str()?, package["name"].as_str()?.to_owned())))
        .collect()
}

/// Builds the dependency graph by package ID, omitting dev-only edges.
fn dependency_graph(metadata: &Value) -> Option<BTreeMap<&str, Vec<&str>>> {
    let is_needed_to_build = |dependency: &&Value| {
        let kinds = dependency["dep_kinds"].as_array();
        kinds.is_some_and(|kinds| kinds.iter().any(|kind| kind["kind"] != "dev"))
    };
    let nodes = metadata["resolve"]["nodes"].as_array()?.iter();
    nodes
        .map(|node| {
            let dependencies = node["deps"].as_array()?.iter().filter(is_needed_to_build);
            let ids = dependencies.filter_map(|dependency| dependency["pkg"].as_str());
            Some((node["id"].as_str()?, ids.collect()))
        })
        .collect()
}

fn direct_dependencies(package: &Value, has_kind: impl Fn(Option<&str>) -> bool) -> BTreeSet<String> {
    let dependencies = package["dependencies"].as_array().into_iter().flatten();
    let dependencies = dependencies.filter(|dependency| has_kind(dependency["kind"].as_str()));
    dependencies
        .filter_map(|dependency| Some(dependency["name"].as_str()?.to_owned()))
        .collect()
}

fn reachable_packages<'graph>(
    from: &'graph str,
    graph: &BTreeMap<&'graph str, Vec<&'graph str>>,
) -> BTreeSet<&'graph str> {
    let mut found = BTreeSet::new();
    let mut stack = vec![from];
    while let Some(id) = stack.pop() {
        for next in graph.get(id).into_iter().flatten() {
            if found.insert(*next) {
                stack.push(next);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::Metadata;

    #[test]
    fn separates_dev_dependencies() {
        let node = |id: &str, deps: &[(&str, Option<&str>)]| {
            let deps: Vec<_> = deps
                .iter()
                .map(|(pkg, kind)| json!({ "pkg": pkg, "dep_kinds": [{ "kind": kind }] }))
                .collect();
            json!({ "id": id, "deps": deps })
        };
        let metadata = json!({
            "target_directory": "/target",
            "workspace_members": ["1"],
            "packages": [
                { "id": "1", "name": "router", "manifest_path": "/router/Cargo.toml", "dependencies": [
                    { "name": "bytes", "kind": null },
                    { "name": "proptest", "kind": "dev" },
                    { "name": "cc", "kind": "build" },
                ] },
                { "id": "2", "name": "bytes", "dependencies": [] },
                { "id": "3", "name": "proptest", "dependencies": [] },
                { "id": "4", "name": "portable", "dependencies": [] },
            ],
            "resolve": { "nodes": [
                node("1", &[("2", None), ("3", Some("dev"))]),
                node("2", &[("4", None)]),
                node("3", &[]),
                node("4", &[("2", None)]),
            ] },
        });
        let metadata = Metadata::parse(&metadata).unwrap();
        let [router] = metadata.crates.as_slice() else {
            panic!("expected exactly one crate");
        };
        assert_eq!(router.name, "router");
        assert!(router.dependencies.iter().eq(["bytes", "cc"]));
        assert!(router.dev_dependencies.iter().eq(["proptest"]));
        assert!(router.all_dependencies.iter().eq(["bytes", "portable"]));
    }
}
