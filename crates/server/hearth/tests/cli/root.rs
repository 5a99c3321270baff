//! Commands run as root (`sudo hearth …`) on a data directory that another user owns. These tests require root.

use crate::{account::jids, home::Home};

/// Creates a home whose data directory belongs to `nobody`, plus a `private` directory that only root can read.
fn unprivileged_home() -> Home {
    let home = Home::with_database();
    let prepare = "chmod 755 . && chown -R nobody: data && mkdir -m 700 private && echo secret > private/password";
    home.shell(prepare, "").done();
    home
}

fn assert_no_root_owned_files(home: &Home) {
    assert_eq!(home.shell("find data ! -user nobody", "").done().trim(), "");
}

#[test]
#[ignore = "needs root"]
fn root_accesses_own_files_without_creating_any_in_data_directory() {
    let home = unprivileged_home();
    // Force the commands to recreate these files.
    home.shell("rm -f data/lock data/secret.key", "").done();
    let add = [
        "account",
        "add",
        "alice@localhost",
        "--password-file",
        "private/password",
    ];
    home.hearth(&add).done();
    home.hearth(&["property", "set", "files.s3_secret", "Calliope"]).done();
    assert!(home.path("data/secret.key").exists());
    home.hearth(&["backup", "private/backup.tar.gz"]).done();
    home.hearth(&["session", "list"]).failed(1, "server");
    home.hearth(&["check"]);
    assert_no_root_owned_files(&home);

    home.shell("rm -r data/*", "").done();
    home.hearth(&["restore", "private/backup.tar.gz"]).done();
    assert_no_root_owned_files(&home);
    assert_eq!(jids(&home), ["alice@localhost"]);
}

#[test]
#[ignore = "needs root"]
fn root_does_not_follow_symlinks_planted_by_server_user() {
    let home = unprivileged_home();
    home.shell("ln -s ../private/password data/backup.part", "").done();
    home.hearth(&["backup", "data/backup"]).done();
    home.shell("ln -sf ../private/password data/lock", "").done();
    home.hearth(&["account", "list"]).failed(1, "Permission denied");
    assert_eq!(home.read("private/password"), "secret\n");
}
