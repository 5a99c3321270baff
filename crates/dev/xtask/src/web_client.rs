//! `cargo xtask web-client`: installs Converse.js, the web client served at `/chat`.
//!
//! The package is downloaded from npm's configured registry and verified against the hash pinned in this repository.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::command;
use crate::install::Node;
use crate::metadata::Metadata;

/// The pinned package name, version and hash, with instructions for updating them.
const PACKAGE: &str = include_str!("../../../../web/converse.js.txt");
/// Install path within the target directory, where the server looks for the client relative to its own binary.
const DIRECTORY: &str = "share/hearth/web-client";
/// Stamp file that records which package is installed.
const STAMP_FILE: &str = "installed.txt";
/// Package contents that browsers do not need.
const EXCLUDED_PATTERNS: &[&str] = &["*.map", "package/docs", "package/sass", "package/src"];
/// Node.js script that takes an algorithm and a path and prints the file's Base64 digest.
const HASH_SCRIPT: &str = "const [algorithm, file] = process.argv.slice(1); \
     require('crypto').createHash(algorithm).update(require('fs').readFileSync(file)).digest('base64')";

/// Installs the client in `directory`, or under the target directory by default, and prints its location.
pub(crate) fn web_client(directory: Option<&str>) -> Result<bool> {
    let target = Metadata::read(&[])?.target_directory;
    let directory = directory.map_or_else(|| target.join(DIRECTORY), PathBuf::from);
    install_in(&directory, &target)?;
    println!("web client installed in {}", directory.display());
    Ok(true)
}

/// Installs the client under `target` unless it is already up to date.
pub(crate) fn install(target: &Path) -> Result<()> {
    install_in(&target.join(DIRECTORY), target)
}

fn install_in(directory: &Path, target: &Path) -> Result<()> {
    let (package, hash) = parse(PACKAGE)?;
    let stamp = format!("{package} {hash}\n");
    if fs::read_to_string(directory.join(STAMP_FILE)).is_ok_and(|installed| installed == stamp) {
        return Ok(());
    }
    let has_files = directory.read_dir().is_ok_and(|mut files| files.next().is_some());
    ensure!(
        !has_files || directory.join("package.json").exists(),
        "{} is not empty and does not contain the web client",
        directory.display()
    );
    let node = Node::provide(target)?;
    println!("installing {package}");
    // Download next to the destination so that the result can be renamed into place.
    let download = directory.with_extension("new");
    remove(&download)?;
    fs::create_dir_all(&download).with_context(|| format!("failed to create {}", download.display()))?;
    let unpacked = unpack(package, hash, &node, &download);
    let installed = unpacked.and_then(|unpacked| {
        fs::write(unpacked.join(STAMP_FILE), stamp)?;
        remove(directory)?;
        Ok(fs::rename(unpacked, directory)?)
    });
    remove(&download)?;
    installed.with_context(|| format!("failed to install {package}"))
}

/// Downloads, verifies and unpacks the package, and returns its directory.
fn unpack(package: &str, hash: &str, node: &Node, download: &Path) -> Result<PathBuf> {
    let mut pack = node.npm()?;
    command::output(pack.args(["pack", package, "--loglevel=error"]).current_dir(download))?;
    let archive = download
        .read_dir()?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .find(|path| path.extension().is_some_and(|extension| extension == "tgz"))
        .context("`npm pack` produced no archive")?;
    let (algorithm, expected) = hash.split_once('-').context("hash is missing its algorithm prefix")?;
    let mut hashing = node.command();
    let actual = command::output(hashing.args(["-p", HASH_SCRIPT, algorithm]).arg(&archive))?;
    ensure!(
        actual.trim() == expected,
        "hash mismatch: got {algorithm}-{}, but web/converse.js.txt specifies {hash}",
        actual.trim()
    );
    let mut tar = Command::new("tar");
    tar.arg("--no-same-owner");
    tar.args(EXCLUDED_PATTERNS.iter().map(|pattern| format!("--exclude={pattern}")));
    command::output(tar.arg("-xzf").arg(&archive).arg("-C").arg(download))?;
    Ok(download.join("package"))
}

/// Parses the pin file into `(name@version, hash)`.
fn parse(text: &str) -> Result<(&str, &str)> {
    let mut lines = text.lines().filter(|line| !line.starts_with('#'));
    let words = lines.next().and_then(|line| line.split_once(' '));
    match (words, lines.next()) {
        (Some(words), None) => Ok(words),
        _ => bail!("web/converse.js.txt must contain exactly one line with a package and its hash"),
    }
}

/// Deletes a directory if it exists.
fn remove(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("failed to remove {}", directory.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pin_file_has_one_package_with_strong_hash() {
        let (package, hash) = parse(PACKAGE).expect("pin file should parse");
        assert!(package.starts_with("converse.js@"), "{package}");
        let (algorithm, digest) = hash.split_once('-').expect("hash should have an algorithm prefix");
        let length = match algorithm {
            "sha256" => 44,
            "sha512" => 88,
            _ => panic!("{algorithm} is too weak"),
        };
        assert_eq!(digest.len(), length, "{hash}");
        assert!(parse("# nothing\n").is_err() && parse("a@1 sha256-x\nb@1 sha256-y\n").is_err());
    }
}
