use serde_json::{Value, json};

use crate::{home::Home, stream::Stream};

/// Returns the JIDs of all accounts.
pub(crate) fn jids(home: &Home) -> Vec<String> {
    let listed = home.hearth(&["account", "list", "--json"]).json();
    listed
        .as_array()
        .unwrap()
        .iter()
        .map(|account| account["jid"].as_str().unwrap().to_owned())
        .collect()
}

/// Adds, lists, changes and deletes accounts. Works with and without a running server.
fn check_account_commands(home: &Home) {
    home.add_account("alice@localhost");
    home.add_account("Bob@LOCALHOST");
    assert_eq!(jids(home), ["alice@localhost", "bob@localhost"]);
    let found = home.hearth(&["account", "find", "OB@local", "--json"]).json();
    assert_eq!(
        (found.as_array().unwrap().len(), &found[0]["jid"]),
        (1, &json!("bob@localhost"))
    );
    home.hearth(&[
        "account",
        "lock",
        "bob@localhost",
        "--reason",
        "spam",
        "--until",
        "2099-01-01T00:00:00Z",
    ])
    .done();
    let listed = home.hearth(&["account", "list", "--prefix", "bo", "--json"]).json();
    assert_eq!(
        listed[0]["lock"],
        json!({ "reason": "spam", "until": "2099-01-01T00:00:00Z" })
    );
    assert_eq!(listed.as_array().unwrap().len(), 1);
    home.hearth(&["account", "lock", "bob@localhost", "--until", "2098-12-31"])
        .done();
    let listed = home.hearth(&["account", "list", "--prefix", "bo", "--json"]).json();
    assert_eq!(listed[0]["lock"]["until"], "2098-12-31T00:00:00Z");
    home.hearth(&["account", "lock", "bob@localhost", "--until", "2020-01-31"])
        .failed(1, "This time is in the past.");
    home.hearth(&["account", "unlock", "bob@localhost"]).done();
    let file = home.write("password", "other\n");
    let file = file.to_str().unwrap();
    home.hearth(&["account", "password", "bob@localhost", "--password-file", file])
        .done();
    let shown = home.hearth(&["account", "show", "Bob@localhost"]).done();
    assert!(shown.contains("last failed login: -"), "{shown}");
    home.hearth(&["archive", "delete", "bob@localhost"])
        .failed(2, "Delete the archived messages for bob@localhost?");
    let deleted = home.hearth(&["archive", "delete", "bob@localhost", "--yes"]).done();
    assert_eq!(deleted.trim(), "messages deleted: 0");
    home.hearth(&["account", "delete", "bob@localhost"]).failed(
        2,
        "Delete bob@localhost with all its data? Cannot prompt without a terminal: pass --yes",
    );
    assert_eq!(jids(home), ["alice@localhost", "bob@localhost"]);
    home.hearth(&["account", "delete", "bob@localhost", "--yes"]).done();
    home.hearth(&["account", "delete", "bob@localhost"])
        .failed(1, "account bob@localhost not found");
    home.hearth(&["account", "delete", ""])
        .failed(2, "an argument is empty");
    assert_eq!(jids(home), ["alice@localhost"]);
    assert!(home.hearth(&["account", "list"]).done().contains("alice@localhost"));
}

#[test]
fn account_commands_work_offline() {
    check_account_commands(&Home::with_database());
}

#[test]
fn commands_do_not_create_database() {
    let home = Home::new();
    home.hearth(&["account", "list"]).failed(
        1,
        "data/hearth.db has not been initialized: start the server with `hearth run`, or select an existing \
         installation with --config FILE or --data-dir DIRECTORY",
    );
    home.hearth(&["property", "set", "registration.enabled", "true"])
        .failed(1, "has not been initialized");
    assert!(!home.path("data").exists());
}

#[test]
fn commands_find_data_directory_from_any_working_directory() {
    let home = Home::with_database();
    home.write("hearth.toml", "");
    home.add_account("alice@localhost");
    let binary = env!("CARGO_BIN_EXE_hearth");
    let list = format!("mkdir other && cd other && {binary} account list --config ../hearth.toml");
    assert!(home.shell(&list, "").done().contains("alice@localhost"));
}

#[test]
fn account_commands_work_online() {
    let home = Home::new();
    let server = home.start(&[]);
    check_account_commands(&home);
    assert!(
        home.read("log").contains("account created actor=local:"),
        "the server should have handled the command"
    );
    server.stop();
    assert_eq!(jids(&home), ["alice@localhost"]);
}

/// The login cache must not accept an old password or a locked or deleted account.
#[test]
fn account_changes_apply_to_next_login() {
    let home = Home::with_database();
    home.write("hearth.toml", "[properties]\nc2s.tls_required = false\n");
    home.add_account("alice@localhost");
    let server = home.start(&[]);
    let assert_login = |password: &str, expected: &str| {
        let response = Stream::open(server.address("c2s")).authenticate("alice", password);
        assert!(response.contains(expected), "{response}");
    };
    let with_password = |command: &str, password: &str| {
        let password = format!("{password}\n");
        let arguments = ["account", command, "alice@localhost", "--password-stdin"];
        home.hearth_with(&arguments, &[], &password).done();
    };
    for _ in 0..2 {
        assert_login("secret", "<success");
    }
    home.hearth(&["account", "lock", "alice@localhost"]).done();
    assert_login("secret", "account-disabled");
    home.hearth(&["account", "unlock", "alice@localhost"]).done();
    assert_login("secret", "<success");
    with_password("password", "other");
    assert_login("secret", "not-authorized");
    assert_login("other", "<success");
    home.hearth(&["account", "delete", "alice@localhost", "--yes"]).done();
    assert_login("other", "not-authorized");
    with_password("add", "third");
    assert_login("other", "not-authorized");
    assert_login("third", "<success");
    server.stop();
}

#[test]
fn commands_can_run_concurrently() {
    let home = Home::with_database();
    let names: Vec<String> = (0..6).map(|number| format!("user{number}@localhost")).collect();
    std::thread::scope(|scope| {
        for name in &names {
            scope.spawn(|| home.add_account(name));
        }
    });
    assert_eq!(jids(&home), names);
}

#[test]
fn errors_have_message_and_exit_status() {
    let home = Home::with_database();
    home.add_account("alice@localhost");
    let stdin = "--password-stdin";
    for (arguments, input, status, expected) in [
        (
            vec!["account", "add", "alice@localhost", stdin],
            "x\n",
            1,
            "the account alice@localhost already exists",
        ),
        (
            vec!["account", "add", "eve@localhost", stdin],
            "Password\n",
            1,
            "too common and easy to guess",
        ),
        (
            vec!["account", "add", "alice@nowhere", stdin],
            "x\n",
            1,
            "this server has no host nowhere; its hosts are localhost",
        ),
        (
            vec!["account", "add", "alice", stdin],
            "x\n",
            1,
            "alice@localhost already exists",
        ),
        (
            vec!["account", "add", "al\u{456}ce@localhost", stdin],
            "x\n",
            1,
            "or allow lookalike names (--allow-lookalike)",
        ),
        // No password is available in these cases, but the JID is validated first.
        (
            vec!["account", "add", "alice@localhost"],
            "",
            1,
            "the account alice@localhost already exists",
        ),
        (
            vec!["account", "add", "alice@nowhere"],
            "",
            1,
            "this server has no host nowhere",
        ),
        (
            vec!["account", "password", "eve@localhost"],
            "",
            1,
            "account eve@localhost not found",
        ),
        (
            vec!["account", "add", "eve@localhost", stdin],
            "\n",
            2,
            "the password is empty",
        ),
        (
            vec!["account", "add", "eve@localhost"],
            "",
            2,
            "pass --password-stdin or --password-file",
        ),
        (
            vec!["account", "add", "eve@localhost", "--password-file", "none"],
            "",
            2,
            "failed to read none",
        ),
        (
            vec!["account", "add", "eve@localhost", "--password", "x"],
            "",
            2,
            "unexpected argument '--password'",
        ),
        (vec!["account", "add"], "", 2, "required"),
        (
            vec!["account", "lock", "alice@localhost", "--until", "tomorrow"],
            "",
            2,
            "expected a date such as 2027-01-31",
        ),
        (
            vec!["session", "list"],
            "",
            1,
            "no server is running on this data directory",
        ),
        (vec!["bake"], "", 2, "unrecognized subcommand"),
        (vec!["run", "--c2s-lisen", "127.0.0.1:1"], "", 2, "--c2s-listen"),
    ] {
        home.hearth_with(&arguments, &[], input).failed(status, expected);
    }
    assert_eq!(jids(&home), ["alice@localhost"]);
}

#[test]
fn exported_accounts_can_be_imported_on_another_server() {
    let from = Home::with_database();
    let to = Home::with_database();
    from.add_account("alice@localhost");
    from.add_account("bob@localhost");
    from.hearth(&["account", "export", "--output", "accounts"]).done();
    let lines = from.read("accounts");
    to.hearth_with(&["account", "import", "-"], &[], &lines).done();
    assert_eq!(jids(&to), ["alice@localhost", "bob@localhost"]);
    assert_eq!(to.hearth(&["account", "export"]).done(), lines);
    from.hearth(&["account", "export", "--output", "accounts"])
        .failed(1, "failed to create accounts:");
}

#[test]
fn bulk_import_works_online() {
    let home = Home::with_database();
    // Spans several batches. Most lines carry precomputed SCRAM keys, so that PBKDF2 does not dominate the test.
    home.add_account("model@localhost");
    let model = home.hearth(&["account", "export"]).done();
    let line = |number| match number {
        7 => r#"{"jid":"user0007@localhost","password":"secret"}"#.to_owned() + "\n",
        _ => model.replace("model@", &format!("user{number:04}@")),
    };
    home.write("bulk", &(0..1100).map(line).collect::<String>());
    let server = home.start(&[]);
    let import = ["account", "import", "bulk", "--iterations", "4096", "--json"];
    let created = home.hearth(&import).json();
    assert_eq!(
        created,
        json!({
            "created": 1100, "existing": 0, "existing_named": [], "without_password": [], "sha_1_only": 0,
            "refused": [], "left_out": [],
        })
    );
    let again = home.hearth(&import);
    again.failed(
        1,
        "not all accounts were imported: some already exist (use --skip-existing to ignore them)",
    );
    let again: Value = serde_json::from_str(&again.out).unwrap();
    assert_eq!((&again["created"], &again["existing"]), (&json!(0), &json!(1100)));
    let output = home
        .hearth(&["account", "import", "bulk", "--iterations", "4096", "--skip-existing"])
        .done();
    assert!(
        output.contains("already existing: 1100 (user0000@localhost, user0001@localhost,")
            && output.contains(" user0019@localhost, and 1080 more)"),
        "{output}"
    );
    assert_eq!(jids(&home).len(), 1101);
    server.stop();
}

#[test]
fn import_reports_sha_1_only_accounts() {
    let from = Home::with_database();
    let to = Home::with_database();
    from.add_account("alice@localhost");
    let mut line: Value = serde_json::from_str(&from.hearth(&["account", "export"]).done()).unwrap();
    line.as_object_mut().unwrap().remove("scram-sha-256").unwrap();
    let report = to.hearth_with(&["account", "import"], &[], &line.to_string()).done();
    assert!(
        report.contains("only SCRAM-SHA-1: 1;") && report.contains("hearth property get sasl.scram_sha_1_hosts"),
        "{report}"
    );
    to.hearth(&["property", "set", "sasl.scram_sha_1_hosts", "localhost"])
        .done();
}

#[test]
fn invalid_line_is_rejected_without_echoing_it() {
    let home = Home::with_database();
    let lines = "{\"jid\":\"a@localhost\",\"password\":\"hunter2\",}\n{\"jid\":\"b@localhost\",\"password\":\"x\"}\n";
    let outcome = home.hearth_with(&["account", "import", "--iterations", "4096"], &[], lines);
    outcome.failed(1, "not all accounts were imported");
    assert!(
        outcome.out.contains("line 1") && !outcome.out.contains("hunter2"),
        "{outcome:?}"
    );
    assert_eq!(jids(&home), ["b@localhost"]);
}

#[test]
fn import_skips_only_lines_with_invalid_utf8() {
    let home = Home::with_database();
    let line = |name: &str| format!("{{\"jid\":\"{name}@localhost\",\"password\":\"x\"}}\r\n").into_bytes();
    let latin_1 = b"{\"jid\":\"b@localhost\",\"password\":\"\xe9\"}\n";
    let file = [b"\xef\xbb\xbf".as_slice(), &line("a"), latin_1, &line("c")].concat();
    std::fs::write(home.path("accounts"), file).unwrap();
    let outcome = home.hearth(&["account", "import", "--iterations", "4096", "accounts"]);
    outcome.failed(1, "not all accounts were imported");
    assert!(
        outcome.out.contains("rejected: line 2 is not a valid record"),
        "{outcome:?}"
    );
    assert_eq!(jids(&home), ["a@localhost", "c@localhost"]);
}

#[test]
fn account_round_trips_through_xep0227() {
    let from = Home::with_database();
    let to = Home::new();
    from.add_account("alice@localhost");
    let export = ["account", "export", "--xep0227", "alice@localhost"];
    let document = from.hearth(&export).done();
    assert!(
        document.contains("<scram-credentials ") && !document.contains("secret"),
        "{document}"
    );
    from.hearth(&["account", "export", "--xep0227", "nobody@localhost"])
        .failed(1, "account nobody@localhost not found");
    // Import also works through a running server, and detects whether the input is XML or JSON Lines.
    let server = to.start(&[]);
    to.hearth_with(&["account", "import"], &[], &document).done();
    to.hearth_with(&["account", "import"], &[], &document)
        .failed(1, "not all accounts were imported");
    to.hearth_with(&["account", "import"], &[], "<other/>")
        .failed(1, "standard input is not an XEP-0227 document");
    assert_eq!(to.hearth(&export).done(), document);
    server.stop();
}

#[test]
fn import_aborts_early_on_garbage_input() {
    let home = Home::with_database();
    // Infinite input with no newlines.
    home.hearth(&["account", "import", "/dev/zero"])
        .failed(1, "this does not look like an account file");
    let bad = "=cmd|'/C calc'!A0\n";
    let good = |name: &str| format!("{{\"jid\":\"{name}@localhost\",\"password\":\"x\"}}\n");
    let import = ["account", "import", "--iterations", "4096"];
    let some = bad.repeat(600) + &good("a");
    home.hearth_with(&import, &[], &some)
        .failed(1, "not all accounts were imported");
    let many = good("b") + &bad.repeat(5000) + &good("c");
    let stopped = home.hearth_with(&import, &[], &many);
    stopped.failed(1, "stopped at line 1002, 1 account was created");
    assert!(stopped.out.contains("added: 1"), "{stopped:?}");
    assert_eq!(jids(&home), ["a@localhost", "b@localhost"]);
    home.hearth(&["account", "import", "."]).failed(1, "failed to read .: ");
}
