//! Tests for valid and invalid configurations.
#![allow(clippy::unwrap_used)]

use std::os::unix::fs::PermissionsExt;

use base::settings::{Applies, Catalogue, Check, Declaration, Kind, Value};
use i18n::StaticText;
use tempfile::TempDir;

use super::*;

/// Configuration sources backed by a temporary file.
struct Fixture {
    sources: ConfigSources,
    directory: TempDir,
}

fn fixture(file: &str, environment: &[(&str, &str)], flags: &[(&'static str, &str)]) -> Fixture {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("test.toml");
    std::fs::write(&path, file).unwrap();
    let environment = environment
        .iter()
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    let flags = flags.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
    Fixture {
        sources: ConfigSources {
            file: Some(path),
            environment,
            flags,
        },
        directory,
    }
}

impl Fixture {
    fn load(&self) -> Result<Configuration, Problems> {
        self.sources.load(&properties())
    }
}

fn properties() -> Catalogue {
    let any = Check {
        allowed: StaticText("any text"),
        is_allowed: |_| true,
    };
    let doc = StaticText("");
    let mut catalog = Catalogue::default();
    for (name, kind, default) in [
        ("registration.enabled", Kind::Bool, Value::Bool(false)),
        ("cluster.enabled", Kind::Bool, Value::Bool(false)),
        ("sm.resume_secs", Kind::Int { min: 0, max: 3600 }, Value::Int(600)),
        ("ldap.password", Kind::Text(any), Value::Text(String::new())),
    ] {
        catalog.add(
            Declaration {
                name,
                label: doc,
                doc,
                kind,
                applies: Applies::Live,
                is_multiline: false,
                effects: &[],
                managed_by: None,
                sent_to: &[],
            },
            default,
        );
    }
    catalog
}

fn assert_rejected(fixture: &Fixture, expected: &str) {
    let text = fixture
        .load()
        .unwrap_err()
        .to_string()
        .replace(&format!("{}/", fixture.directory.path().display()), "");
    assert_eq!(text, expected);
}

#[test]
fn sample_yields_defaults_commented_or_uncommented() {
    let sample = sample("\"registration.enabled\" = true");
    let fixture = fixture("", &[], &[]);
    let load = |file: &str| {
        std::fs::write(fixture.sources.file.as_ref().unwrap(), file).unwrap();
        fixture.load().unwrap()
    };
    let defaults = load("");
    assert_eq!(load(&sample).config, defaults.config);

    let is_setting = |line: &str| line.starts_with('#') && !line.starts_with("# ") && line.contains(" = ");
    let uncomment = |line: &str| format!("{}\n", if is_setting(line) { &line[1..] } else { line });
    let uncommented: String = sample.lines().map(uncomment).collect();
    let loaded = load(&uncommented);
    let mut expected = defaults.config;
    // Keys without a default take their example values.
    expected.node_name = "chat1".into();
    expected.secret.file = Some("/etc/hearth/secret.key".into());
    expected.tls.certificate = Some("/etc/hearth/chain.pem".into());
    expected.tls.key = Some("/etc/hearth/key.pem".into());
    expected.tls.trust = vec!["/etc/hearth/ca.pem".into()];
    expected.database.backend_files = vec!["/srv/shop.db".into()];
    expected.tls.crl = vec!["/etc/hearth/crl".into()];
    expected.http.web_client_directory = Some("/usr/share/hearth/web-client".into());
    expected.cluster.advertise = Some("chat1.example.org:5701".into());
    expected.cluster.secret = Some("a passphrase shared by all cluster nodes".into());
    assert_eq!(loaded.config, expected);
    assert_eq!(loaded.pinned_properties.len(), 1);
    for key in keys::KEYS {
        assert!(
            !matches!(loaded.origin(key.field.name), Origin::Default),
            "{} is not in the sample",
            key.field.name
        );
    }
}

#[test]
fn precedence_is_flags_environment_file_default() {
    let file = "node_name = \"file\"";
    let environment = [("HEARTH_NODE_NAME", "environment")];
    let flags = [("node_name", "flag")];
    for (fixture, name, origin) in [
        (fixture(file, &environment, &flags), "flag", "--node-name"),
        (fixture(file, &environment, &[]), "environment", "HEARTH_NODE_NAME"),
        (fixture(file, &[], &[]), "file", "test.toml:1"),
    ] {
        let loaded = fixture.load().unwrap();
        assert_eq!(loaded.config.node_name, name);
        assert!(
            loaded.origin("node_name").to_string().ends_with(origin),
            "{}",
            loaded.origin("node_name")
        );
    }
    let loaded = fixture("", &[], &[]).load().unwrap();
    assert_eq!(loaded.origin("node_name"), &Origin::Default);
}

#[test]
fn key_can_be_set_from_any_source() {
    let expected = vec!["127.0.0.1:1".parse().unwrap(), "[::1]:2".parse().unwrap()];
    for fixture in [
        fixture("[c2s]\ntls_listen = [\"127.0.0.1:1\", \"[::1]:2\"]", &[], &[]),
        fixture("c2s.tls_listen = [\"127.0.0.1:1\", \"[::1]:2\"]", &[], &[]),
        fixture("", &[("HEARTH_C2S__TLS_LISTEN", "127.0.0.1:1,[::1]:2")], &[]),
        fixture("", &[], &[("c2s.tls_listen", "127.0.0.1:1, [::1]:2")]),
    ] {
        assert_eq!(fixture.load().unwrap().config.c2s.tls_listen, expected);
    }
}

#[test]
fn empty_list_disables_listener() {
    for fixture in [
        fixture("c2s.listen = []", &[], &[]),
        fixture("", &[("HEARTH_C2S__LISTEN", "")], &[]),
    ] {
        assert!(fixture.load().unwrap().config.c2s.listen.is_empty());
    }
}

#[test]
fn accepts_one_or_many_domains() {
    for (fixture, expected) in [
        (fixture("domain = \"Example.ORG\"", &[], &[]), vec!["example.org"]),
        (
            fixture("domains = [\"b.example\", \"a.example\", \"b.example\"]", &[], &[]),
            vec!["b.example", "a.example"],
        ),
        (
            fixture("domains = [\"b.example\"]", &[("HEARTH_DOMAIN", "a.example")], &[]),
            vec!["a.example"],
        ),
        (
            fixture("", &[("HEARTH_DOMAINS", "a.example")], &[("domain", "c.example")]),
            vec!["c.example"],
        ),
    ] {
        assert_eq!(fixture.load().unwrap().config.domains, expected);
    }
}

#[test]
fn default_database_is_in_data_directory() {
    for (fixture, url) in [
        (fixture("", &[], &[("data_dir", "data")]), "sqlite:data/hearth.db"),
        (
            fixture("data_dir = \"/srv/hearth\"", &[], &[]),
            "sqlite:/srv/hearth/hearth.db",
        ),
        (
            fixture("data_dir = \"/srv/x\"\ndatabase.url = \"postgres://db/x\"", &[], &[]),
            "postgres://db/x",
        ),
    ] {
        assert_eq!(fixture.load().unwrap().config.database.url, url);
    }
}

#[test]
fn relative_paths_resolve_against_config_directory() {
    let file = "data_dir = \"data\"\ndatabase.url = \"sqlite:x.db\"\ntls.trust = [\"a.pem\", \"/b.pem\"]";
    let variables = [("HEARTH_SECRET_KEY_FILE", "secret.key")];
    for file in [file, &file.replace("data_dir = \"data\"", "")] {
        let fixture = fixture(file, &variables, &[]);
        let config = fixture.load().unwrap().config;
        let directory = fixture.directory.path();
        assert_eq!(config.data_dir, directory.join("data"));
        assert_eq!(
            config.database.url,
            format!("sqlite:{}", directory.join("x.db").display())
        );
        assert_eq!(config.tls.trust, [directory.join("a.pem"), "/b.pem".into()]);
        assert_eq!(
            config.secret.file,
            Some("secret.key".into()),
            "paths from the environment should stay relative to the working directory"
        );
    }
}

#[test]
fn pinned_properties_record_origin() {
    let file = "[properties]\n\"registration.enabled\" = true\nsm.resume_secs = 60";
    let loaded = fixture(file, &[("HEARTH_PROPERTIES__SM__RESUME_SECS", "90")], &[])
        .load()
        .unwrap();
    let pins: Vec<_> = loaded
        .pinned_properties
        .iter()
        .map(|pin| (pin.name.as_str(), pin.value.clone()))
        .collect();
    assert_eq!(
        pins,
        [
            ("registration.enabled", Value::Bool(true)),
            ("sm.resume_secs", Value::Int(90))
        ]
    );
    assert!(loaded.pinned_properties[0].origin.to_string().ends_with("test.toml:2"));
    assert_eq!(
        loaded.pinned_properties[1].origin.to_string(),
        "HEARTH_PROPERTIES__SM__RESUME_SECS"
    );
}

#[test]
fn errors_include_origin_key_value_and_allowed_values() {
    let addresses = "a list of IP addresses with a port, such as \"127.0.0.1:5222\" or \"[::]:5222\"";
    for (fixture, expected) in [
        (fixture("\n\nc2s.lisen = []", &[], &[]), "test.toml:3: unknown key c2s.lisen; did you mean c2s.listen?".to_owned()),
        (
            fixture("[database]\nc2s = { listen = [] }", &[], &[]),
            "test.toml:2: unknown key database.c2s.listen; did you mean c2s.listen? Move it above the first [section] header".to_owned(),
        ),
        (
            fixture("[c2s]\ndomain = \"example.org\"", &[], &[]),
            "test.toml:2: unknown key c2s.domain; did you mean domain? Move it above the first [section] header".to_owned(),
        ),
        (fixture("zzz = 1", &[], &[]), "test.toml:1: unknown key zzz; `hearth config sample` shows all keys".to_owned()),
        (
            fixture("", &[("HEARTH_DATABASE__MAX_CONNECTIONS", "x")], &[]),
            "HEARTH_DATABASE__MAX_CONNECTIONS: database.max_connections = \"x\" is not allowed (expected: an integer from 5 to 1000)".to_owned(),
        ),
        (
            fixture("[database]\nmax_connections = 0", &[], &[]),
            "test.toml:2: database.max_connections = 0 is not allowed (expected: an integer from 5 to 1000)".to_owned(),
        ),
        (
            fixture("", &[], &[("database.max_connections", "many")]),
            "--database-max-connections: database.max_connections = \"many\" is not allowed (expected: an integer from 5 to 1000)".to_owned(),
        ),
        (
            fixture("[c2s]\nlisten = [\n  \"localhost:5222\"\n]", &[], &[]),
            format!("test.toml:2: c2s.listen = [\"localhost:5222\"] is not allowed (expected: {addresses})"),
        ),
        (fixture("c2s.listen = [1]", &[], &[]), format!("test.toml:1: c2s.listen = [1] is not allowed (expected: {addresses})")),
        (fixture("log.format = 1.5", &[], &[]), "test.toml:1: log.format = 1.5 is not allowed (expected: human, json)".to_owned()),
        (
            fixture("domain = \"a b\"", &[], &[]),
            "test.toml:1: domain = [\"a b\"] is not allowed (expected: a list of domain names, such as \"example.org\")".to_owned(),
        ),
        (
            fixture("domain = \"a.example\"\ndomains = [\"b.example\"]", &[], &[]),
            "test.toml:2: domain and domains are the same key: set only one of them".to_owned(),
        ),
        (fixture("domains = []", &[], &[]), "test.toml:1: domains must not be empty".to_owned()),
        (
            fixture("tls.certificate = \"a.pem\"", &[], &[]),
            "test.toml:1: tls.certificate requires tls.key: set both or neither".to_owned(),
        ),
        (
            fixture("[properties]\nsm.resume_sec = 1", &[], &[]),
            "test.toml:2: unknown property sm.resume_sec; did you mean sm.resume_secs?".to_owned(),
        ),
        (
            fixture("[properties]\nsm.resume_secs = 9999", &[], &[]),
            "test.toml:2: sm.resume_secs = 9999 is not allowed (expected: an integer from 0 to 3600)".to_owned(),
        ),
        (
            fixture("[properties]\nregistration.enabled = \"yes\"", &[], &[]),
            "test.toml:2: registration.enabled = \"yes\" is not allowed (expected: true or false)".to_owned(),
        ),
    ] {
        assert_rejected(&fixture, &expected);
    }
}

#[test]
fn clustering_cannot_be_pinned_with_sqlite() {
    let reason = "clustering requires a shared database, and SQLite supports only one node. Set database.url to a \
               PostgreSQL or MariaDB database first. Use hearth backup and hearth restore to migrate the data";
    let pinned = "[properties]\n\"cluster.enabled\" = true";
    assert_rejected(
        &fixture(pinned, &[], &[]),
        &format!("test.toml:2: cluster.enabled = true is not supported: {reason}"),
    );
    let variable = [("HEARTH_PROPERTIES__CLUSTER__ENABLED", "true")];
    assert_rejected(
        &fixture("database.url = \"sqlite:/srv/hearth.db\"", &variable, &[]),
        &format!("HEARTH_PROPERTIES__CLUSTER__ENABLED: cluster.enabled = true is not supported: {reason}"),
    );
    for url in ["postgres://db/x", "mariadb://db/x"] {
        assert!(
            fixture(pinned, &[("HEARTH_DATABASE__URL", url)], &[]).load().is_ok(),
            "{url}"
        );
    }
    let off = "[properties]\n\"cluster.enabled\" = false";
    assert!(fixture(off, &[], &[]).load().is_ok());
}

#[test]
fn cluster_addresses_are_read_from_file_and_environment() {
    for fixture in [
        fixture(
            "[cluster]\nports = \"6000-6009\"\ninterfaces = [\"10.0.*\", \"eth0\"]\nadvertise = \"chat1:6000\"",
            &[],
            &[],
        ),
        fixture(
            "",
            &[
                ("HEARTH_CLUSTER__PORTS", "6000-6009"),
                ("HEARTH_CLUSTER__INTERFACES", "10.0.*,eth0"),
                ("HEARTH_CLUSTER__ADVERTISE", "chat1:6000"),
            ],
            &[],
        ),
    ] {
        let cluster = fixture.load().unwrap().config.cluster;
        assert_eq!(cluster.ports, Ports(6000..=6009));
        assert_eq!(cluster.interfaces, ["10.0.*", "eth0"]);
        assert_eq!(cluster.advertise.as_deref(), Some("chat1:6000"));
    }
    let cluster = fixture("", &[], &[]).load().unwrap().config.cluster;
    assert_eq!((cluster.ports, cluster.interfaces), (Ports(5701..=5800), Vec::new()));
}

#[test]
fn invalid_cluster_addresses_are_rejected() {
    for (key, value) in [
        ("ports", "\"5800-5701\""),
        ("ports", "\"http\""),
        ("ports", "5701"),
        ("interfaces", "[\"\"]"),
        ("interfaces", "[\"10.0.0.0/8\"]"),
        ("advertise", "\"chat1\""),
        ("advertise", "\"chat1:0\""),
        ("advertise", "\"fd00::7\""),
    ] {
        let text = fixture(&format!("cluster.{key} = {value}"), &[], &[])
            .load()
            .unwrap_err()
            .to_string();
        assert!(
            text.contains(&format!("cluster.{key} = {value} is not allowed")),
            "{text}"
        );
    }
}

#[test]
fn cluster_secret_is_redacted() {
    let loaded = fixture("cluster.secret = \"open sesame\"", &[], &[]).load().unwrap();
    assert_eq!(loaded.config.cluster.secret.as_deref(), Some("open sesame"));
    let shown = show(&loaded);
    let secret = shown.iter().find(|key| key.name == "cluster.secret").unwrap();
    assert_eq!(secret.value, Value::Text("****".into()));
    assert!(!format!("{:?}", loaded.config).contains("sesame"));

    let short = [("HEARTH_CLUSTER__SECRET", "sesame")];
    for fixture in [
        fixture("cluster.secret = \"sesame\"", &[], &[]),
        fixture("", &short, &[]),
    ] {
        let text = fixture.load().unwrap_err().to_string();
        assert!(
            text.contains("cluster.secret = **** is not allowed") && !text.contains("sesame"),
            "{text}"
        );
    }
    assert_eq!(
        fixture("cluster.secret = \"\"", &[], &[])
            .load()
            .unwrap()
            .config
            .cluster
            .secret,
        None
    );
}

#[test]
fn pinned_secret_is_redacted() {
    let text = fixture("properties.ldap.password = 4711", &[], &[])
        .load()
        .unwrap_err()
        .to_string();
    assert!(
        text.contains("ldap.password = **** is not allowed") && !text.contains("4711"),
        "{text}"
    );
}

#[test]
fn all_errors_are_reported_together() {
    let fixture = fixture(
        "a = 1\nlog.format = \"xml\"",
        &[("HEARTH_LOG__LEVEL", "loud=loud")],
        &[],
    );
    assert_eq!(fixture.load().unwrap_err().0.len(), 3);
}

#[test]
fn toml_errors_include_line_number() {
    let text = fixture("log.format = \"json\"\nlisten = [", &[], &[])
        .load()
        .unwrap_err()
        .to_string();
    assert!(text.contains("test.toml:2: invalid TOML: "), "{text}");
}

#[test]
fn missing_explicit_file_is_error() {
    let sources = ConfigSources {
        file: Some("/nonexistent/hearth.toml".into()),
        ..ConfigSources::default()
    };
    let text = sources.load(&properties()).unwrap_err().to_string();
    assert!(
        text.starts_with("/nonexistent/hearth.toml: failed to read the file: "),
        "{text}"
    );
}

#[test]
fn password_in_invalid_database_url_is_redacted() {
    let text = fixture("database.url = \"oracle://hearth:secret@db/x\"", &[], &[])
        .load()
        .unwrap_err()
        .to_string();
    assert!(text.contains("hearth:****@db") && !text.contains("secret"), "{text}");
    let no_url = fixture("database.url = \"host=db password=Calliope\"", &[], &[]).load();
    let text = no_url.unwrap_err().to_string();
    assert!(!text.contains("Calliope"), "{text}");
}

#[test]
fn unknown_variables_are_ignored_with_one_warning() {
    let check = |environment: &[(&str, &str)], expected: Option<&str>| {
        let warnings = warnings(&fixture("", environment, &[]).load().unwrap());
        let listed = warnings.iter().map(|warning| {
            let (_, names) = warning.split_once("ignoring unknown environment variables: ").unwrap();
            names.split_once(" (Kubernetes").unwrap().0
        });
        assert_eq!(listed.collect::<Vec<_>>(), Vec::from_iter(expected), "{environment:?}");
    };
    let from_kubernetes = [
        ("HEARTH_PORT", "tcp://10.0.0.1:5222"),
        ("HEARTH_PORT_5222_TCP_ADDR", "10.0.0.1"),
        ("HEARTH_SERVICE_HOST", "10.0.0.1"),
        ("HEARTH_NODE_NAME", "chat1"),
        ("HEARTH_CONFIG", "/etc/hearth.toml"),
        ("HEARTHSTONE", "1"),
    ];
    check(
        &from_kubernetes,
        Some("HEARTH_PORT, HEARTH_PORT_5222_TCP_ADDR, HEARTH_SERVICE_HOST"),
    );
    check(&from_kubernetes[3..], None);
    check(
        &[
            ("HEARTH_DATABASE__URI", "x"),
            ("HEARTH_PROPERTIES__SM__RESUME_SEC", "1"),
        ],
        Some(
            "HEARTH_DATABASE__URI (did you mean HEARTH_DATABASE__URL?), \
             HEARTH_PROPERTIES__SM__RESUME_SEC (did you mean HEARTH_PROPERTIES__SM__RESUME_SECS?)",
        ),
    );
}

#[test]
fn variables_do_not_collide_with_kubernetes_or_docker() {
    let names = keys::KEYS
        .iter()
        .flat_map(|key| std::iter::once(key.field.name).chain(key.singular));
    for name in names {
        let variable = environment::variable_name(name);
        let is_set_by_others = variable.ends_with("_PORT")
            || ["_PORT_", "_SERVICE_", "HEARTH_ENV_"]
                .iter()
                .any(|part| variable.contains(part))
            || variable == "HEARTH_NAME";
        assert!(!is_set_by_others, "{variable}");
    }
}

#[test]
fn secrets_have_no_flags() {
    let command = add_flags(clap::Command::new("hearth"));
    let flags: Vec<_> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
    for name in ["secret-key", "cluster-secret", "database-url"] {
        assert!(!flags.contains(&name), "{name}");
    }
    for name in ["secret-key-file", "data-dir", "domain"] {
        assert!(flags.contains(&name), "{name}");
    }
}

#[test]
fn show_masks_secrets_and_names_origins() {
    let loaded = fixture("database.url = \"postgres://hearth:secret@db/x\"", &[], &[])
        .load()
        .unwrap();
    let shown = show(&loaded);
    let url = shown.iter().find(|key| key.name == "database.url").unwrap();
    assert_eq!(url.value, Value::Text("postgres://hearth:****@db/x".into()));
    assert!(url.origin.ends_with("test.toml:1"));
    assert_eq!(shown.len(), keys::KEYS.len());
}

#[test]
fn warns_about_world_readable_secrets() {
    let url = "database.url = \"postgres://hearth:secret@db/x\"";
    for (file, mode, expected) in [
        (url, 0o644, 1),
        (url, 0o640, 0),
        ("database.url = \"postgres://db/x\"", 0o644, 0),
        ("database.url = \"postgres://me@db/x?sslmode=disable\"", 0o644, 0),
        ("cluster.secret = \"open sesame\"", 0o644, 1),
        ("cluster.secret = \"open sesame\"", 0o640, 0),
    ] {
        let fixture = fixture(file, &[], &[]);
        let path = fixture.sources.file.clone().unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(warnings(&fixture.load().unwrap()).len(), expected, "{file} {mode:o}");
    }
    let from_variable = fixture("", &[("HEARTH_CLUSTER__SECRET", "open sesame")], &[]);
    let path = from_variable.sources.file.clone().unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
    assert_eq!(warnings(&from_variable.load().unwrap()), [""; 0]);
    let fixture = fixture("tls.certificate = \"/etc/hosts\"\ntls.key = \"/etc/hosts\"", &[], &[]);
    let warnings = warnings(&fixture.load().unwrap());
    assert!(
        warnings[0].contains("/etc/hosts contains the private key"),
        "{warnings:?}"
    );
}

#[test]
fn detects_database_inside_data_directory() {
    let [data, elsewhere] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let data = data.path();
    let elsewhere = elsewhere.path();
    std::os::unix::fs::symlink(elsewhere, data.join("away")).unwrap();
    std::os::unix::fs::symlink(data, elsewhere.join("home")).unwrap();
    std::fs::write(elsewhere.join("theirs.db"), "").unwrap();
    std::os::unix::fs::symlink(elsewhere.join("theirs.db"), data.join("linked.db")).unwrap();
    let sqlite_url = |path: PathBuf| format!("sqlite:{}", path.display());
    for (url, is_in) in [
        (sqlite_url(data.join("hearth.db")), true),
        (format!("sqlite://{}", data.join("hearth.db").display()), true),
        (sqlite_url(elsewhere.join("home/hearth.db")), true),
        (sqlite_url(data.join("away/hearth.db")), false),
        (sqlite_url(data.join("linked.db")), false),
        (sqlite_url(data.join("../hearth.db")), false),
        (sqlite_url(elsewhere.join("hearth.db")), false),
        ("postgres://h:p@db/hearth".to_owned(), false),
        ("mysql://h:p@db/hearth".to_owned(), false),
    ] {
        let database = Database {
            url: url.clone(),
            ..Config::default().database
        };
        assert_eq!(database.is_in(data), is_in, "{url}");
    }
}

#[test]
fn inaccessible_database_is_not_reported_missing() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "").unwrap();
    for (path, is_missing) in [
        (directory.path().join("hearth.db"), true),
        (file.clone(), false),
        // Checking this path fails with an I/O error, like a path in another user's directory.
        (file.join("hearth.db"), false),
    ] {
        let database = Database {
            url: format!("sqlite:{}", path.display()),
            ..Config::default().database
        };
        assert_eq!(database.missing_file().is_some(), is_missing, "{}", path.display());
    }
}

#[test]
fn file_variables_load_secrets() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("secret");
    std::fs::write(&path, " a long secret \n").unwrap();
    let file = path.to_str().unwrap();
    let variables = [
        ("HEARTH_CLUSTER__SECRET_FILE", file),
        ("HEARTH_PROPERTIES__LDAP__PASSWORD_FILE", file),
        ("HEARTH_SECRET_KEY_FILE", file),
        ("HEARTH_NODE_NAME_FILE", file),
    ];
    let loaded = fixture("", &variables, &[]).load().unwrap();
    assert_eq!(loaded.config.cluster.secret.as_deref(), Some(" a long secret "));
    assert_eq!(loaded.pinned_properties[0].value, Value::Text(" a long secret ".into()));
    assert_eq!(
        (loaded.config.secret.key, loaded.config.secret.file),
        (None, Some(path.clone()))
    );
    assert_eq!(
        loaded.unknown_variables.len(),
        1,
        "node_name is not a secret, so it has no _FILE variable"
    );

    assert_rejected(
        &fixture("", &[variables[0], ("HEARTH_CLUSTER__SECRET", "another secret")], &[]),
        "HEARTH_CLUSTER__SECRET_FILE: HEARTH_CLUSTER__SECRET is also set: use only one of the two",
    );
    assert_rejected(
        &fixture("", &[("HEARTH_DATABASE__URL_FILE", "/nowhere")], &[]),
        "HEARTH_DATABASE__URL_FILE: failed to read /nowhere: No such file or directory (os error 2)",
    );
}
