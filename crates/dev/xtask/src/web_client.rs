//! `cargo xtask web-client`: downloads Converse.js, the chat client of the page `/chat`. npm's own settings decide from
//! where. The archive must have the hash that the repository names.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::command;
use crate::install::Node;
use crate::metadata::Metadata;

/// Name, version and hash of the package, and how to change them.
const PACKAGE: &str = include_str!("../../../../web/converse.js.txt");
/// Directory of the client below the target directory. The server looks for it there, from its own directory.
const DIRECTORY: &str = "share/hearth/web-client";
/// File in the directory that says which package it is.
const INSTALLED: &str = "installed.txt";
/// Parts of the package that no browser needs.
const LEFT_OUT: &[&str] = &["*.map", "package/docs", "package/sass", "package/src"];
/// Script for Node.js that prints the hash of a file. Its arguments are the algorithm and the file.
const HASH_SCRIPT: &str = "const [algorithm, file] = process.argv.slice(1); \
     require('crypto').createHash(algorithm).update(require('fs').readFileSync(file)).digest('base64')";

/// Installs the client in this directory, or for the programs in the target directory; true if that succeeds.
pub(crate) fn web_client(directory: Option<&str>) -> Result<bool> {
    let target = Metadata::read(&[])?.target_directory;
    let directory = directory.map_or_else(|| target.join(DIRECTORY), PathBuf::from);
    install_in(&directory, &target)?;
    println!("the chat client is in {}", directory.display());
    Ok(true)
}

/// Installs the client for the programs in the target directory, unless it is there already.
pub(crate) fn install(target: &Path) -> Result<()> {
    install_in(&target.join(DIRECTORY), target)
}

fn install_in(directory: &Path, target: &Path) -> Result<()> {
    let (package, hash) = parse(PACKAGE)?;
    let wanted = format!("{package} {hash}\n");
    if fs::read_to_string(directory.join(INSTALLED)).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    let has_files = directory.read_dir().is_ok_and(|mut files| files.next().is_some());
    ensure!(
        !has_files || directory.join("package.json").exists(),
        "{} contains something else",
        directory.display()
    );
    let node = Node::provide(target)?;
    println!("installing {package}");
    // Beside the final directory, so that it can be renamed.
    let download = directory.with_extension("new");
    remove(&download)?;
    fs::create_dir_all(&download).with_context(|| format!("cannot create {}", download.display()))?;
    let unpacked = unpack(package, hash, &node, &download);
    let installed = unpacked.and_then(|unpacked| {
        fs::write(unpacked.join(INSTALLED), wanted)?;
        remove(directory)?;
        Ok(fs::rename(unpacked, directory)?)
    });
    remove(&download)?;
    installed.with_context(|| format!("cannot install {package}"))
}

/// Downloads the package, checks its hash, and unpacks it. Returns its directory.
fn unpack(package: &str, hash: &str, node: &Node, download: &Path) -> Result<PathBuf> {
    let mut pack = node.npm()?;
    command::output(pack.args(["pack", package, "--loglevel=error"]).current_dir(download))?;
    let archive = download
        .read_dir()?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .find(|path| path.extension().is_some_and(|extension| extension == "tgz"))
        .context("npm has downloaded nothing")?;
    let (algorithm, expected) = hash.split_once('-').context("the hash has no algorithm")?;
    let mut hashing = node.command();
    let found = command::output(hashing.args(["-p", HASH_SCRIPT, algorithm]).arg(&archive))?;
    ensure!(
        found.trim() == expected,
        "its hash is {algorithm}-{}, but web/converse.js.txt names {hash}",
        found.trim()
    );
    let mut tar = Command::new("tar");
    tar.arg("--no-same-owner");
    tar.args(LEFT_OUT.iter().map(|pattern| format!("--exclude={pattern}")));
    command::output(tar.arg("-xzf").arg(&archive).arg("-C").arg(download))?;
    Ok(download.join("package"))
}

/// Name with version, and hash, from the text of the file.
fn parse(text: &str) -> Result<(&str, &str)> {
    let mut lines = text.lines().filter(|line| !line.starts_with('#'));
    let words = lines.next().and_then(|line| line.split_once(' '));
    match (words, lines.next()) {
        (Some(words), None) => Ok(words),
        _ => bail!("web/converse.js.txt must have one line with a package and its hash"),
    }
}

/// Deletes a directory if it exists.
fn remove(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("cannot remove {}", directory.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_repository_names_one_package_with_its_hash() {
        let (package, hash) = parse(PACKAGE).expect("a package");
        assert!(package.starts_with("converse.js@"), "{package}");
        let (algorithm, digest) = hash.split_once('-').expect("an algorithm");
        let length = match algorithm {
            "sha256" => 44,
            "sha512" => 88,
            _ => panic!("{algorithm} is too weak"),
        };
        assert_eq!(digest.len(), length, "{hash}");
        assert!(parse("# nothing\n").is_err() && parse("a@1 sha256-x\nb@1 sha256-y\n").is_err());
    }
}
