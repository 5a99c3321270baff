//! Generates the third-party license notices for a release.
//!
//! Cargo supplies the list of crates linked into the binary, and `docker/licenses/javascript.txt` lists the packages in
//! the web client and the manual. License texts are taken from each component's own files to preserve their copyright
//! notices.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::command::{self, cargo};
use crate::install;

const PREFACE: &str = include_str!("../../../../../docker/licenses/preface.txt");
const JAVASCRIPT_PACKAGE_LIST: &str = include_str!("../../../../../docker/licenses/javascript.txt");
/// Debian's copy of the license for libomemo.js, which Converse.js bundles without the license text.
const GPL: &str = "/usr/share/common-licenses/GPL-3";

/// A crate or an npm package.
struct Component {
    /// Name and version.
    name: String,
    /// The license declared in the manifest.
    license: String,
    directory: PathBuf,
}

/// Renders `third-party-licenses.txt`. `manual` is the directory containing the built manual.
pub(super) fn render(target: &Path, manual: &Path) -> Result<String> {
    let mut list = format!("{PREFACE}\n");
    let mut files = vec![("libomemo.js".to_owned(), PathBuf::from(GPL))];
    let fonts = license_files(&manual.join("fonts"))?.into_iter();
    files.extend(fonts.map(|file| ("fonts used in the manual".to_owned(), file)));
    for component in crates()?.into_iter().chain(npm_packages(target)?) {
        writeln!(list, "{}: {}", component.name, component.license)?;
        let component_files = license_files(&component.directory)?.into_iter();
        files.extend(component_files.map(|file| (component.name.clone(), file)));
    }
    let mut users_by_text: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, file) in files {
        let bytes = fs::read(&file).with_context(|| format!("failed to read {}", file.display()))?;
        let text = String::from_utf8_lossy(&bytes).replace('\r', "");
        users_by_text.entry(text.trim().to_owned()).or_default().insert(name);
    }
    let rule = "=".repeat(80);
    for (text, users) in users_by_text {
        let users = Vec::from_iter(users).join("\n");
        write!(list, "\n{rule}\n{users}\n{rule}\n\n{text}\n")?;
    }
    Ok(list)
}

/// Returns the third-party crates linked into the binary on this platform.
fn crates() -> Result<Vec<Component>> {
    let mut tree = cargo(["tree", "--locked", "-p", "hearth", "--prefix", "none"]);
    let tree = command::output(tree.args(["--edges", "normal,no-proc-macro"]))?;
    let used: BTreeSet<&str> = tree.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let metadata = command::output(&mut cargo(["metadata", "--locked", "--format-version", "1"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let mut crates = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let manifest = Path::new(
            package["manifest_path"]
                .as_str()
                .context("crate has no manifest path")?,
        );
        let component = Component::from_metadata(package, manifest);
        // `cargo tree` appends the path to workspace crates, so those never match.
        if used.contains(component.name.as_str()) {
            crates.push(component);
        }
    }
    Ok(crates)
}

/// Returns the packages listed in `javascript.txt`, downloading them on first use.
fn npm_packages(target: &Path) -> Result<Vec<Component>> {
    let packages: Vec<&str> = javascript_packages().collect();
    let directory = target.join("tools/licenses");
    let unpacked = |package: &str| directory.join(package.replace('/', "-"));
    install::install_once(&directory, &packages, || {
        let mut pack = install::Node::provide(target)?.npm()?;
        pack.args(["pack", "--loglevel=error"]).args(&packages);
        let archives = command::output(pack.current_dir(&directory))?;
        for (package, archive) in packages.iter().zip(archives.lines()) {
            fs::create_dir(unpacked(package))?;
            let mut tar = Command::new("tar");
            tar.args(["--no-same-owner", "--strip-components=1", "--exclude=*/*/*", "-xzf"]);
            command::output(tar.arg(directory.join(archive)).current_dir(unpacked(package)))?;
        }
        Ok(())
    })?;
    let read = |package: &&str| {
        let manifest = unpacked(package).join("package.json");
        Ok(Component::from_metadata(
            &serde_json::from_slice(&fs::read(&manifest)?)?,
            &manifest,
        ))
    };
    packages.iter().map(read).collect()
}

fn javascript_packages() -> impl Iterator<Item = &'static str> {
    let lines = JAVASCRIPT_PACKAGE_LIST.lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

impl Component {
    /// Parses Cargo or npm package metadata, which use the same field names.
    fn from_metadata(package: &Value, manifest: &Path) -> Self {
        let field = |name: &str| package[name].as_str();
        Self {
            name: [field("name"), field("version")]
                .map(Option::unwrap_or_default)
                .join(" v"),
            license: field("license").unwrap_or("see license text").to_owned(),
            directory: manifest.with_file_name(""),
        }
    }
}

/// Finds license and notice files, searching recursively to cover vendored C libraries.
fn license_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in directory.read_dir()? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if entry.path().is_dir() {
            if !["tests", "examples"].contains(&name.as_str()) {
                files.extend(license_files(&entry.path())?);
            }
        } else if is_license_file(&name) {
            files.push(entry.path());
        }
    }
    Ok(files)
}

fn is_license_file(lowercase_name: &str) -> bool {
    let words = ["license", "licence", "copying", "copyright", "notice"];
    let is_code = [".rs", ".js", ".py", ".sh"]
        .iter()
        .any(|end| lowercase_name.ends_with(end));
    !is_code && words.iter().any(|word| lowercase_name.contains(word))
}

#[cfg(test)]
mod tests {
    #[test]
    fn package_list_matches_bundled_web_client() {
        let listed = super::javascript_packages().next().expect("package list is empty");
        let bundled = include_str!("../../../../../web/converse.js.txt");
        assert!(
            bundled.contains(&format!("\n{listed} ")),
            "update docker/licenses/javascript.txt"
        );
    }
}
