//! Tests a backup that Hearth 0.1.0 created on a node with the wrong encryption key. The backup contains the account
//! `juliet`, and `mail.password` encrypted with [`SECRET_KEY`].

use std::fs;

use anyhow::{Context as _, Result, ensure};
use tests::support::{monitoring::until, process::Home, tools};

use crate::SECRET_KEY;

const BACKUP: &str = "upgrade/wrong-key-0.1.0.tar.gz";
const PROBLEM: &str = "does not contain the encryption key";

#[test]
fn restore_fails_until_correct_key_is_supplied() -> Result<()> {
    let with_file = Home::new()?;
    ensure_fails(restore(&with_file, &[]), PROBLEM)?;
    ensure!(!with_file.data().exists());

    fs::create_dir(with_file.data())?;
    fs::write(with_file.data().join("secret.key"), SECRET_KEY)?;
    for home in [with_file, Home::new()?.with("HEARTH_SECRET_KEY", SECRET_KEY)] {
        restore(&home, &[])?;
        home.start()?.home().hearth(&["health"], "")?;
    }
    Ok(())
}

#[test]
fn data_can_be_restored_without_key() -> Result<()> {
    let home = Home::new()?;
    restore(&home, &["--without-key"])?;
    ensure_fails(home.hearth(&["backup", "again.tar.gz"], ""), "copy secret.key")?;
    let server = home.start()?;
    let home = server.home();
    ensure_fails(home.hearth(&["health"], ""), "copy secret.key")?;

    home.hearth(&["property", "unset", "mail.password"], "")?;
    until(|| home.hearth(&["health"], ""))?;
    ensure!(home.hearth(&["account", "list"], "")?.contains("juliet"));
    Ok(())
}

#[test]
fn verification_fails_but_single_accounts_can_be_restored() -> Result<()> {
    const NAME: &str = "hearth-20260101-020000.tar.gz";
    let home = Home::new()?;
    let directory = home.data().join("backups");
    fs::create_dir_all(&directory)?;
    fs::copy(tools::source(BACKUP), directory.join(NAME))?;
    let server = home.start()?;
    let home = server.home();

    // The backup job has to find the file and finish its own check first.
    until(|| ensure_fails(home.hearth(&["backup", "status"], ""), PROBLEM))?;
    ensure_fails(home.hearth(&["backup", "check", NAME], ""), PROBLEM)?;
    home.hearth(&["backup", "restore", "juliet@localhost", "--from", NAME, "--yes"], "")?;
    Ok(())
}

fn restore(home: &Home, options: &[&str]) -> Result<String> {
    let file = tools::source(BACKUP).display().to_string();
    home.hearth(&[&["restore", file.as_str()], options].concat(), "")
}

fn ensure_fails(result: Result<String>, reason: &str) -> Result<()> {
    let error = format!("{:#}", result.err().context("the command succeeded")?);
    ensure!(error.contains(reason), "{error}");
    Ok(())
}
