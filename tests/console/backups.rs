//! Tests for the backups page and for restoring a single account.

use anyhow::{Result, ensure};
use tests::support::process::DOMAIN;

use crate::{
    cluster::{Fleet, until},
    fixture::{Fixture, PASSWORD, TIMEOUT},
};

#[test]
fn owner_creates_backup_and_restores_account() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let alice = format!("alice@{DOMAIN}");
    owner.get("/backups").says(200, "No successful backup yet");
    ensure!(fixture.hearth(&["backup", "status"]).is_err());
    owner
        .post("/", "/backups/start", &[])
        .confirms("/backups", "The backup was started.");
    until(&mut owner, "/backups", "The last backup succeeded", TIMEOUT)?;
    let name = owner.get("/backups").field("backup");
    for (path, field) in [
        ("/backups/download", ("backup", name.as_str())),
        ("/backups/download-new", ("files", "yes")),
    ] {
        let file = owner.post("/", path, &[field]);
        ensure!(file.status == 200 && file.header("content-type") == "application/gzip");
        ensure!(
            file.header("content-disposition")
                .starts_with("attachment; filename=\"hearth-2")
        );
    }
    let page = fixture.logged_in("reader").get("/backups");
    ensure!(
        !page
            .says(200, "The last backup succeeded")
            .body
            .contains("/backups/download")
    );

    let plan = format!("/backups/restore?address={alice}");
    owner.get(&plan).says(200, "The account already exists.");
    owner
        .post("/", "/backups/restore", &[("address", &alice)])
        .says(422, "exists: confirm");
    fixture.hearth(&["account", "delete", &alice, "--yes"])?;
    owner
        .get(&plan)
        .says(200, "The account is recreated with its previous password");
    owner
        .post("/", "/backups/restore", &[("address", &alice)])
        .confirms("/backups", "The restore was started.");
    until(&mut owner, "/backups", "Added contacts: 0", TIMEOUT)?;
    fixture.hearth(&["account", "unlock", &alice])?;
    fixture.hearth(&["admin", "grant", &alice, "--role", "read-only"])?;
    fixture.anonymous().log_in(&alice, PASSWORD).redirects_to("/");
    owner
        .get("/audit?act=backup")
        .says(200, "backup.download")
        .says(200, "backup.restore.apply");
    Ok(())
}

/// Checks that a node can verify and restore a backup stored only on a peer. Called from a test that already has a
/// running cluster.
pub(crate) fn restore_from_peer_backup(fleet: &Fleet) -> Result<()> {
    // Resolves to a different directory in each process, as if the nodes ran on separate machines.
    const DIRECTORY: &str = "/proc/self/cwd/own-backups";
    let mut first = fleet.logged_in(0);
    let mut third = fleet.logged_in(2);
    let home = fleet.nodes[0].home();
    let gone = format!("gone@{DOMAIN}");
    home.add_account("gone", PASSWORD)?;
    home.hearth(&["property", "set", "backup.directory", DIRECTORY], "")?;
    until(&mut third, "/backups", DIRECTORY, TIMEOUT)?;
    fleet.nodes[2].home().hearth(&["backup", "now"], "")?;
    let page = first.get("/backups");
    page.says(200, "The last backup succeeded").says(200, "<dd>n3</dd>");
    page.says(200, "Each backup is stored only on the node that created it");
    home.hearth(&["backup", "check", &page.field("backup")], "")?;
    home.hearth(&["account", "delete", &gone, "--yes"], "")?;
    home.hearth(&["backup", "restore", &gone, "--yes"], "")?;
    third.get(&format!("/accounts/{gone}")).says(200, &gone);
    Ok(())
}
