//! `hearth backup` and `hearth restore`

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    thread,
    time::{Duration, Instant},
};

use crate::{account::jids, home::Home, stream::Stream};

#[test]
fn backup_restores_deleted_data_directory() {
    let home = Home::new();
    home.write("hearth.toml", "[properties]\nc2s.tls_required = false\n");
    let server = home.start(&[]);
    home.add_account("alice@localhost");
    // Store a secret that only the encryption key in the backup can decrypt.
    home.hearth(&["property", "set", "files.s3_secret", "Calliope"]).done();
    let certificate = home.read("data/certs/localhost.crt");
    let output = home.hearth(&["backup", "backup.tar.gz"]).done();
    assert!(output.contains("Protect it like a password"), "{output}");
    let permissions = fs::metadata(home.path("backup.tar.gz")).unwrap().permissions();
    assert_eq!(permissions.mode() & 0o777, 0o600);
    home.hearth(&["backup", "backup.tar.gz"])
        .failed(1, "backup.tar.gz already exists");
    home.hearth(&["backup", "missing/backup.tar.gz"])
        .failed(1, "directory missing does not exist: create it first");
    home.add_account("late@localhost");
    home.hearth(&["restore", "backup.tar.gz"])
        .failed(1, "the server is running");
    server.stop();
    fs::remove_dir_all(home.path("data")).unwrap();

    let output = home.hearth(&["restore", "backup.tar.gz"]).done();
    assert!(output.contains("accounts: 1"), "{output}");
    assert_eq!(jids(&home), ["alice@localhost"]);
    assert_eq!(home.read("data/certs/localhost.crt"), certificate);
    let server = home.start(&[]);
    let response = Stream::open(server.address("c2s")).authenticate("alice", "secret");
    assert!(response.contains("<success"), "{response}");
    let checked = home.hearth(&["check"]);
    assert!(checked.out.contains("decrypts all secrets"), "{checked:?}");
    server.stop();
}

#[test]
fn restore_requires_confirmation_to_replace_accounts() {
    let home = Home::with_database();
    home.add_account("alice@localhost");
    home.hearth(&["backup", "old.tar.gz", "--without-files"]).done();
    home.add_account("bob@localhost");
    home.hearth(&["restore", "old.tar.gz"])
        .failed(1, "(accounts: 2); pass --replace to delete its contents");
    home.hearth(&["restore", "old.tar.gz", "--replace"])
        .failed(2, "pass --yes");
    assert_eq!(jids(&home), ["alice@localhost", "bob@localhost"]);
    home.hearth(&["restore", "old.tar.gz", "--replace", "--yes"]).done();
    assert_eq!(jids(&home), ["alice@localhost"]);
}

#[test]
fn corrupt_backup_changes_nothing() {
    let home = Home::with_database();
    home.add_account("alice@localhost");
    let piped = format!("{} backup - > full.tar.gz", env!("CARGO_BIN_EXE_hearth"));
    home.shell(&piped, "").done();
    let bytes = fs::read(home.path("full.tar.gz")).unwrap();
    fs::write(home.path("cut.tar.gz"), &bytes[..bytes.len() / 2]).unwrap();
    home.write("other.tar.gz", "something else");
    for (file, expected) in [
        ("cut.tar.gz", "the backup is incomplete"),
        ("other.tar.gz", "this is not a Hearth backup"),
        ("missing.tar.gz", "No such file"),
    ] {
        home.hearth(&["restore", file, "--replace", "--yes"])
            .failed(1, expected);
        assert_eq!(jids(&home), ["alice@localhost"]);
    }
    home.hearth(&["restore", "full.tar.gz", "--replace", "--yes"]).done();
}

#[test]
fn restore_names_unreachable_database() {
    let home = Home::with_database();
    home.hearth(&["backup", "backup.tar.gz"]).done();
    home.write(
        "hearth.toml",
        "database.url = \"postgres://hearth@127.0.0.1:1/hearth\"\n",
    );
    let restored = home.hearth(&["restore", "backup.tar.gz"]);
    restored.failed(1, "no response from 127.0.0.1:1");
}

#[test]
fn configured_key_must_match_backup() {
    let home = Home::with_database();
    home.hearth(&["property", "set", "files.s3_secret", "Calliope"]).done();
    home.hearth(&["backup", "backup.tar.gz"]).done();
    let other = format!("secret_key = \"{}\"\n", "ab".repeat(32));
    home.write("hearth.toml", &other);
    home.hearth(&["restore", "backup.tar.gz", "--replace", "--yes"])
        .failed(2, "remove secret_key from the configuration");
}

#[test]
fn server_creates_scheduled_backups() {
    let home = Home::with_database();
    home.add_account("alice@localhost");
    let server = home.start_with(&[("HEARTH_PROPERTIES__BACKUP__INTERVAL_DAYS", "1")]);
    let started = Instant::now();
    let backup = loop {
        let files = fs::read_dir(home.path("data/backups")).into_iter().flatten();
        let mut names = files.map(|file| file.unwrap().path());
        if let Some(backup) = names.find(|path| path.extension().is_some_and(|end| end == "gz")) {
            break backup;
        }
        assert!(started.elapsed() < Duration::from_secs(60), "{}", home.read("log"));
        thread::sleep(Duration::from_millis(20));
    };
    server.stop();
    home.add_account("late@localhost");
    let file = backup.to_str().unwrap();
    home.hearth(&["restore", file, "--replace", "--yes"]).done();
    assert_eq!(jids(&home), ["alice@localhost"]);
}
