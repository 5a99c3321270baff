use crate::home::Home;

#[test]
fn only_run_help_shows_configuration_flags() {
    let home = Home::new();
    let help = |arguments: &[&str]| home.hearth(arguments).done();
    for (arguments, expected) in [
        (&["--help"][..], false),
        (&["run", "--help"], true),
        (&["account", "--help"], false),
        (&["account", "list", "--help"], false),
    ] {
        assert_eq!(help(arguments).contains("--c2s-listen"), expected, "{arguments:?}");
    }
    assert_eq!(help(&["host", "list", "--help"]), help(&["host", "list", "-h"]));
    // Hidden flags are still accepted.
    home.hearth(&["host", "list", "--data-dir", "elsewhere"])
        .failed(1, "elsewhere/hearth.db");
}

#[test]
fn help_fits_one_screen_and_lists_each_command_once() {
    let home = Home::new();
    let help = home.hearth(&["--help"]).done();
    let all = home.hearth(&["commands"]).done();
    assert!(
        help.lines().count() <= 32 && help.lines().all(|line| line.len() <= 80),
        "{help}"
    );
    let lines = |text: &str| -> Vec<String> {
        let below = text.lines().skip_while(|line| *line != "Commands:").skip(1);
        below.take_while(|line| !line.is_empty()).map(str::to_owned).collect()
    };
    let groups = lines(&help);
    let described = lines(&all);
    let grouped: Vec<_> = groups.iter().flat_map(|line| line[19..].split(' ')).collect();
    let mut described: Vec<_> = described
        .iter()
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    described.retain(|name| *name != "help");
    assert_eq!(
        grouped.into_iter().filter(|name| *name != "help").collect::<Vec<_>>(),
        described
    );
}

#[test]
fn sample_matches_defaults() {
    let home = Home::new();
    let before = home.hearth(&["config", "show", "--json"]).json();
    let sample = home.hearth(&["config", "sample"]).done();
    home.write("hearth.toml", &sample);
    assert_eq!(home.hearth(&["config", "show", "--json"]).json(), before);
}

#[test]
fn show_prints_value_origins() {
    let home = Home::new();
    home.write(
        "hearth.toml",
        "[database]\nurl = \"postgres://hearth:hunter2@db/x\"\n[log]\nlevel = \"debug\"\n",
    );
    let environment = [("HEARTH_LOG__LEVEL", "trace"), ("HEARTH_NODE_NAME", "chat1")];
    let shown = home
        .hearth_with(&["config", "show", "--json", "--node-name", "chat2"], &environment, "")
        .json();
    let lookup = |name: &str| {
        let key = shown
            .as_array()
            .unwrap()
            .iter()
            .find(|key| key["name"] == name)
            .unwrap();
        (
            key["value"].as_str().unwrap().to_owned(),
            key["origin"].as_str().unwrap().to_owned(),
        )
    };
    assert_eq!(
        lookup("database.url"),
        ("postgres://hearth:****@db/x".into(), "hearth.toml:2".into())
    );
    assert_eq!(lookup("log.level"), ("trace".into(), "HEARTH_LOG__LEVEL".into()));
    assert_eq!(lookup("node_name"), ("chat2".into(), "--node-name".into()));
    assert_eq!(lookup("data_dir"), ("data".into(), "default".into()));
    assert!(!home.hearth(&["config", "show"]).done().contains("hunter2"));
}

/// A process's arguments are visible to every user on the machine.
#[test]
fn secrets_cannot_be_passed_as_flags() {
    for flag in ["--database-url", "--secret-key", "--cluster-secret"] {
        let outcome = Home::new().hearth(&["config", "show", flag, "postgres://h:p@db/x"]);
        outcome.failed(2, &format!("unexpected argument '{flag}'"));
    }
}

#[test]
fn invalid_configuration_fails_every_command_with_line_number() {
    let home = Home::new();
    home.write("hearth.toml", "[c2s]\nlisen = []\n[log]\nformat = \"xml\"\n");
    for command in [
        vec!["run"],
        vec!["config", "show"],
        vec!["account", "list"],
        vec!["property", "list"],
    ] {
        let outcome = home.hearth(&command);
        outcome.failed(2, "hearth.toml:2: unknown key c2s.lisen; did you mean c2s.listen?");
        outcome.failed(
            2,
            "hearth.toml:4: log.format = \"xml\" is not allowed (expected: human, json)",
        );
    }
    let other = home.write("other.toml", "");
    let other = other.to_str().unwrap();
    home.hearth(&["config", "show", "--config", other]).done();
    home.hearth_with(&["config", "show"], &[("HEARTH_CONFIG", other)], "")
        .done();
    home.hearth(&["config", "show", "--config", "none.toml"])
        .failed(2, "none.toml: failed to read the file");
}
