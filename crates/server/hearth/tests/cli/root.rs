//! Commands run as root (`sudo hearth …`) on a data directory that another user owns. These tests require root.

use crate::{account::jids, home::Home};

/// Creates a home whose data directory belongs to `nobody`, plus a `private` directory that only root can read.
fn home_of_nobody() -> Home {
    let home = Home::with_database();
    let prepare = "chmod 755 . && chown -R nobody: data && mkdir -m 700 private && echo secret > private/password";
    home.shell(prepare, "").done();
    home
}

fn assert_no_files_of_root(home: &Home) {
    assert_eq!(home.shell("find data ! -user nobody", "").done().trim(), "");
}

#[test]
#[ignore = "needs root"]
fn root_uses_its_own_files_and_leaves_none_in_the_data_directory() {
    let home = home_of_nobody();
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
    assert_no_files_of_root(&home);

    home.shell("rm -r data/*", "").done();
    home.hearth(&["restore", "private/backup.tar.gz"]).done();
    assert_no_files_of_root(&home);
    assert_eq!(jids(&home), ["alice@localhost"]);
}

#[test]
#[ignore = "needs root"]
fn root_does_not_follow_links_that_the_servers_user_has_made() {
    let home = home_of_nobody();
    home.shell("ln -s ../private/password data/backup.part", "").done();
    home.hearth(&["backup", "data/backup"]).done();
    home.shell("ln -sf ../private/password data/lock", "").done();
    home.hearth(&["account", "list"]).failed(1, "Permission denied");
    assert_eq!(home.read("private/password"), "secret\n");
}
