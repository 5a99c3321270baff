//! The SQL backend on SQLite, PostgreSQL and MariaDB.

use auth_backends::BackendConfig;
use testkit::databases::{Kind, TestDatabase, fresh};
use tokio::net::TcpListener;

use crate::world::{
    HOST, MALFORMED, NOT_AUTHORIZED, PASSWORD, TEMPORARY_FAILURE, World, assert_contains, backend_config, expect,
    problems, skip_reason,
};

/// A bcrypt hash of [`SECRET`].
const HASH: &str = "$2a$04$abcdefghijklmnopqrstuu/KH1Lu0Afj7w/Zwm9hO3xd0JQkG/Eo6";
const SECRET: &str = "grüne Wiese";

macro_rules! on_every_database {
    ($($(#[$attribute:meta])? $module:ident: $kind:ident),*) => {$(
        mod $module {
            #[tokio::test]
            $(#[$attribute])?
            async fn users_profiles_and_groups_are_synced() {
                super::users_profiles_and_groups_are_synced(super::Shop::new(super::Kind::$kind).await).await;
            }

            #[tokio::test]
            $(#[$attribute])?
            async fn invalid_credentials_are_rejected() {
                super::invalid_credentials_are_rejected(super::Shop::new(super::Kind::$kind).await).await;
            }

            #[tokio::test]
            $(#[$attribute])?
            async fn faulty_queries_fail_login() {
                super::faulty_queries_fail_login(super::Shop::new(super::Kind::$kind).await).await;
            }
        }
    )*};
}

on_every_database!(
    sqlite: Sqlite,
    #[ignore = "needs a database server"] postgres: Postgres,
    #[ignore = "needs a database server"] mysql: Mysql
);

/// A fixture that authenticates against a web shop's user tables.
struct Shop {
    world: World,
    kind: Kind,
    database: TestDatabase,
}

impl Shop {
    async fn new(kind: Kind) -> Self {
        let database = fresh(kind).await.unwrap();
        if let Some(path) = database.url().strip_prefix("sqlite:").map(std::path::Path::new) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let charset = if kind == Kind::Mysql {
            "CHARACTER SET utf8mb4"
        } else {
            ""
        };
        let tables = format!(
            "CREATE TABLE users (name VARCHAR(50), hash VARCHAR(200), full_name TEXT, mail TEXT, banned BOOLEAN) {charset};
             CREATE TABLE teams (name VARCHAR(50), team VARCHAR(50)) {charset};
             INSERT INTO users VALUES ('ann', '{HASH}', 'Ann Archer', 'ann@shop.example', FALSE),
               ('o''brien', '{HASH}', NULL, NULL, NULL), ('zoë', '{HASH}', 'Zoë', NULL, FALSE),
               ('banned', '{HASH}', NULL, NULL, TRUE), ('romeo', '{HASH}', NULL, NULL, FALSE),
               ('twin', '{HASH}', NULL, NULL, FALSE), ('twin', '{HASH}', NULL, NULL, FALSE),
               ('unset', NULL, NULL, NULL, FALSE), ('damaged', 'secret', NULL, NULL, FALSE);
             INSERT INTO teams VALUES ('ann', 'sales'), ('ann', 'staff'), ('o''brien', 'staff')"
        );
        database.execute(&tables).await.unwrap();
        let shop = Self {
            world: World::new().await,
            kind,
            database,
        };
        shop.world.configure(&shop.config(&[]));
        shop
    }

    fn config(&self, overrides: &[(&str, &str)]) -> [BackendConfig; 2] {
        let defaults = [
            ("url", self.database.url()),
            (
                "password_query",
                "SELECT hash, banned AS disabled, name AS login FROM users WHERE name = ?",
            ),
            ("users_query", "SELECT DISTINCT name FROM users"),
            (
                "profile_query",
                "SELECT full_name, mail FROM users WHERE name = ? OR mail = ?",
            ),
            ("groups_query", "SELECT team FROM teams WHERE name = ? AND team <> '?'"),
        ];
        [
            BackendConfig::local(HOST),
            backend_config("sql", &[&defaults, overrides].concat()),
        ]
    }
}

async fn users_profiles_and_groups_are_synced(shop: Shop) {
    let world = &shop.world;
    let ann = world.plain("Ann", SECRET).await.unwrap();
    let card = world.vcard("ann").await;
    assert_contains(&card, "<FN>Ann Archer</FN>");
    assert_contains(&card, "ann@shop.example");
    assert_eq!(world.groups_of("ann").await, ["sales", "staff"]);

    let report = world.sync("sql").await;
    assert_eq!(
        world.active_users("sql").await,
        ["ann", "damaged", r"o\27brien", "unset", "zoë"]
    );
    assert_eq!(report.groups, ["sales (1)", "staff (2)"]);
    for (name, reason) in [
        ("twin", "multiple entries"),
        ("banned", "disabled"),
        ("romeo", "the backend local"),
    ] {
        assert_contains(&skip_reason(&report, name), reason);
    }
    world.check("o'brien", SECRET, Ok(r"o\27brien")).await;
    world.check("zoë", SECRET, Ok("zoë")).await;

    let wrong = shop.config(&[("password_query", "SELECT hash FROM users WHERE mail = ?")]);
    let report = world.backends.test(&wrong, "sql", "", None).await;
    assert_contains(&skip_reason(&report, "ann"), "password_query returned no row");
    assert_contains(&problems(&report), "the backend returned no active users");

    let wrong = shop.config(&[("password_query", "SELECT name, hash FROM users WHERE name = ?")]);
    assert_contains(
        &problems(&world.backends.test(&wrong, "sql", "", None).await),
        "it is in the first column",
    );

    let token = world.fast_token(&ann).await.unwrap();
    expect(&world.fast("ann", &token).await, Ok("ann"), "same hash");
    let changes = format!(
        "UPDATE users SET hash = '{}' WHERE name = 'ann'; DELETE FROM teams WHERE team = 'sales';
         UPDATE users SET banned = TRUE WHERE name = 'zoë'; DELETE FROM users WHERE name = 'o''brien'",
        HASH.replace("$2a$", "$2y$")
    );
    shop.database.execute(&changes).await.unwrap();
    assert_eq!(world.sync("sql").await.groups, ["staff (1)"]);
    assert_eq!(world.active_users("sql").await, ["ann", "damaged", "unset"]);
    assert_eq!(world.groups_of("ann").await, ["staff"]);
    expect(&world.fast("ann", &token).await, Err(NOT_AUTHORIZED), "other hash");
}

async fn invalid_credentials_are_rejected(shop: Shop) {
    let world = &shop.world;
    let not_found = "user not found in the backend";
    for (name, password, condition, admin_error) in [
        ("ann", "wrong", NOT_AUTHORIZED, "wrong password"),
        ("ann", "", MALFORMED, "wrong password"),
        ("ann", HASH, NOT_AUTHORIZED, "wrong password"),
        ("ann", "' OR '1'='1", NOT_AUTHORIZED, "wrong password"),
        ("ann' --", SECRET, NOT_AUTHORIZED, not_found),
        ("x' OR name = 'ann", SECRET, NOT_AUTHORIZED, not_found),
        (r"x\' OR 1=1 LIMIT 1 #", SECRET, NOT_AUTHORIZED, not_found),
        ("x'; DROP TABLE users; --", SECRET, NOT_AUTHORIZED, not_found),
        ("a%", SECRET, NOT_AUTHORIZED, not_found),
        ("änn", SECRET, NOT_AUTHORIZED, not_found),
        ("zoe", SECRET, NOT_AUTHORIZED, not_found),
        ("ann ", SECRET, NOT_AUTHORIZED, "cannot be used in a chat address"),
        ("banned", SECRET, NOT_AUTHORIZED, "disabled"),
        ("unset", "null", NOT_AUTHORIZED, "wrong password"),
        ("romeo", SECRET, NOT_AUTHORIZED, "belongs to the backend local"),
        ("twin", SECRET, TEMPORARY_FAILURE, "multiple entries"),
        ("damaged", "secret", TEMPORARY_FAILURE, "password_type is correct"),
    ] {
        world.check(name, password, Err(condition)).await;
        let report = world
            .backends
            .test(&shop.config(&[]), "sql", name, Some(password))
            .await;
        assert_contains(&problems(&report), admin_error);
    }
    assert!(world.active_users("sql").await.is_empty());
    assert_eq!(world.outage("sql"), "");
    world.check("ann", SECRET, Ok("ann")).await;
}

async fn faulty_queries_fail_login(shop: Shop) {
    let (slow, huge) = match shop.kind {
        // Bound the recursion so that the query does not outlive the test.
        Kind::Sqlite => (
            "(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1e9) SELECT MAX(i) FROM n)",
            "hex(zeroblob(50000))",
        ),
        Kind::Postgres => ("pg_sleep(30)::text", "repeat('x', 100000)"),
        Kind::Mysql => ("SLEEP(30)", "repeat('x', 100000)"),
    };
    let select = |more: &str| format!("SELECT hash, {more} AS more FROM users WHERE name = ?");
    for (query, timeout, error) in [
        (select(huge), "15", "column more must be a short string"),
        (select("no_such_column"), "15", "no_such_column"),
        (
            "DELETE FROM users WHERE name = ? RETURNING hash".to_owned(),
            "15",
            "the query failed",
        ),
        (select(slow), "1", "within 1 s"),
    ] {
        shop.world
            .configure(&shop.config(&[("password_query", &query), ("timeout_secs", timeout)]));
        expect(&shop.world.plain("ann", SECRET).await, Err(TEMPORARY_FAILURE), &query);
        assert_contains(&shop.world.outage("sql"), error);
        shop.world.check("romeo", PASSWORD, Ok("romeo")).await;
    }
    shop.world.configure(&shop.config(&[]));
    shop.world.check("ann", SECRET, Ok("ann")).await;
}

#[tokio::test]
async fn non_database_server_fails_login() {
    use tokio::io::AsyncWriteExt;
    let world = World::new().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            socket
                .write_all(b"\x01\0\0\0\x0aHTTP/1.1 400 Bad Request\r\n\r\n")
                .await
                .unwrap();
        }
    });
    for url in [
        format!("postgres://me@{address}/shop"),
        format!("mysql://me@{address}/shop"),
    ] {
        world.configure(&[backend_config("sql", &[("url", &url), ("password_query", "SELECT ?")])]);
        world.check("ann", SECRET, Err(TEMPORARY_FAILURE)).await;
        assert_ne!(world.outage("sql"), "");
    }
}

#[tokio::test]
async fn dangerous_settings_are_rejected() {
    let world = World::new().await;
    for (url, query, error) in [
        ("sqlite:shop.db", "SELECT hash FROM users", "needs an unquoted ?"),
        (
            "sqlite:shop.db",
            "SELECT hash FROM users WHERE name = '?'",
            "needs an unquoted ?",
        ),
        ("postgres://me:hush@db/shop", "SELECT ?", "without a password"),
    ] {
        let checked = world
            .backends
            .check(&backend_config("sql", &[("url", url), ("password_query", query)]));
        assert_contains(&checked.unwrap_err().to_string(), error);
    }
}

#[tokio::test]
async fn sqlite_queries_cannot_write_or_attach_files() {
    let shop = Shop::new(Kind::Sqlite).await;
    let file = shop.database.url().strip_prefix("sqlite:").unwrap();
    let copy = format!("{file}.copy");
    shop.world.check("ann", SECRET, Ok("ann")).await;

    for query in [
        format!("VACUUM INTO '{copy}'"),
        format!("SELECT 'ann';/**/vacuum/**/INTO '{copy}'"),
        format!("ATTACH '{file}' AS other; SELECT name FROM other.users"),
    ] {
        let config = shop.config(&[("users_query", &query)]);
        let report = shop.world.backends.test(&config, "sql", "", None).await;
        assert!(!std::path::Path::new(&copy).exists(), "{query}");
        assert_contains(&problems(&report), "ATTACH, VACUUM or PRAGMA");
    }
}

#[tokio::test]
async fn backend_cannot_read_hearth_sqlite_database() {
    let shop = Shop::new(Kind::Sqlite).await;
    let own = testkit::databases::migrated(Kind::Sqlite).await.unwrap();
    let _storage = storage::Storage::open(&storage::Options::new(own.url())).await.unwrap();
    shop.world.check("ann", SECRET, Ok("ann")).await;

    let config = shop.config(&[("url", own.url()), ("users_query", "SELECT localpart FROM accounts")]);
    let report = shop.world.backends.test(&config, "sql", "", None).await;
    assert_contains(&problems(&report), "is a Hearth database");
}

#[tokio::test]
async fn existing_backend_keeps_its_unlisted_file() {
    let world = World::new().await;
    let config = |url, query| backend_config("sql", &[("url", url), ("password_query", query)]);
    let before = config("sqlite:/srv/old.db", "SELECT ?");
    let is_allowed = |url| {
        world
            .backends
            .check_change(&before, &config(url, "SELECT lower(?)"))
            .is_ok()
    };
    assert!(is_allowed("sqlite:/srv/old.db"));
    assert!(!is_allowed("sqlite:/srv/new.db"));

    world.backends.allow_sqlite_files(&["/srv/new.db".into()]);
    assert!(is_allowed("sqlite:/srv/new.db"));
    assert!(!is_allowed("sqlite:/srv/new.db/../other.db"));
}
