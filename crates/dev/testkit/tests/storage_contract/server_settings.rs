//! Database servers with unusual settings: Hearth either overrides them or refuses to start.

use anyhow::{Context as _, Result, ensure};
use storage::{Credentials, ForeignDatabase, Options, RosterItem, Storage};
use testkit::databases::{Durability, Kind, Server, Session};

/// Starts a private server and returns it with connection options for a user who can access only `database`.
fn start_mysql(database: &str) -> (Server, Options) {
    let server = Server::start(Kind::Mysql, Durability::Relaxed).unwrap();
    let setup = format!(
        "CREATE DATABASE {database} CHARACTER SET latin1; CREATE USER hearth; GRANT ALL ON {database}.* TO hearth"
    );
    server.query(&setup).unwrap();
    let url = server
        .url()
        .replace("root@localhost/mysql", &format!("hearth@localhost/{database}"));
    (server, Options::new(url))
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn mysql_session_defaults_are_overridden() {
    let (server, options) = start_mysql("chat");
    let other_node = Storage::open(&options).await.unwrap();
    let mut settings = vec![
        ("autocommit", "0"),
        ("completion_type", "'CHAIN'"),
        ("completion_type", "'RELEASE'"),
        ("foreign_key_checks", "0"),
        ("max_join_size", "1"),
        ("sql_mode", "'ANSI,TRADITIONAL,NO_BACKSLASH_ESCAPES'"),
        ("sql_safe_updates", "1"),
        ("sql_select_limit", "1"),
    ];
    if server.query("SELECT VERSION()").unwrap().contains("MariaDB") {
        settings.push(("sql_mode", "'ORACLE,EMPTY_STRING_IS_NULL'"));
    }

    let mut failures = Vec::new();
    for (index, (name, value)) in settings.into_iter().enumerate() {
        server.query(&format!("SET GLOBAL {name} = {value}")).unwrap();
        if let Err(error) = write_and_read(&options, &other_node, &format!("user{index}")).await {
            failures.push(format!("{name} = {value}: {error:#}"));
        }
        // MariaDB's DEFAULT for this variable is not its initial value.
        let initial = if name == "foreign_key_checks" { "1" } else { "DEFAULT" };
        server.query(&format!("SET GLOBAL {name} = {initial}")).unwrap();
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

async fn write_and_read(options: &Options, other_node: &Storage, user: &str) -> Result<()> {
    let storage = Storage::open(options).await?;
    let host = storage.hosts().seed(&["capulet.example"]).await?[0].id;
    let account = storage.accounts().create(host, user, &Credentials::default()).await?;
    let account = account.context("account already exists")?;

    for (jid, name) in [("paris@verona.example", ""), ("romeo@montague.example", "你好😀")] {
        let item = RosterItem {
            jid: jid.to_owned(),
            name: name.to_owned(),
            listed: true,
            ..RosterItem::default()
        };
        storage.roster().upsert(account, item, 9).await?;
    }
    let (items, _) = storage.roster().load(account).await?;
    let names: Vec<_> = items.iter().map(|item| item.name.as_str()).collect();
    ensure!(names == ["", "你好😀"], "unexpected roster names: {names:?}");

    storage.vcards().set(account, b"<vCard/>", 99).await?;
    // This write relies on autocommit.
    storage.vcards().mark_unedited(account).await?;
    let mut observer = Session::connect(&options.url).await?;
    let written = format!(
        "SELECT 1 FROM vcards WHERE edited = 0 AND account_id = {}",
        account.get()
    );
    ensure!(observer.run(&written).await? == 1, "a write was not committed");

    storage.accounts().delete(account).await?;
    ensure!(
        other_node.vcards().get(account).await?.is_none(),
        "a deletion did not cascade"
    );
    Ok(storage.close().await?)
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn mysql_auth_backend_reads_all_current_rows() {
    let (server, options) = start_mysql("shop");
    let setup = "CREATE TABLE shop.users (password text); INSERT INTO shop.users VALUES ('old'), ('old'); \
                 SET GLOBAL autocommit = 0; SET GLOBAL sql_select_limit = 1";
    server.query(setup).unwrap();
    let backend = ForeignDatabase::new(&options.url, "").unwrap();
    backend.rows("SELECT password FROM users", "", 9).await.unwrap();

    server.query("UPDATE shop.users SET password = 'new'; COMMIT").unwrap();

    let rows = backend.rows("SELECT password FROM users", "", 9).await.unwrap();
    let passwords: Vec<_> = rows.iter().map(|row| row[0].1.as_str()).collect();
    assert_eq!(passwords, ["new", "new"]);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn misconfigured_mysql_is_rejected_with_suggested_fix() {
    // MySQL limits lock names to 64 characters, and the migration lock is named after the database.
    let database = "d".repeat(64);
    let (server, options) = start_mysql(&database);
    Storage::open(&options).await.unwrap().close().await.unwrap();

    server.query("SET GLOBAL max_allowed_packet = 1048576").unwrap();
    expect_rejection(&options, "max_allowed_packet = 16777216").await;
    server.query("SET GLOBAL max_allowed_packet = 16777216").unwrap();

    server
        .query(&format!("ALTER TABLE {database}.message_words ENGINE = MyISAM"))
        .unwrap();
    expect_rejection(&options, "ALTER TABLE message_words ENGINE = InnoDB").await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_text_formats_do_not_affect_stored_data() {
    let server = Server::start(Kind::Postgres, Durability::Relaxed).unwrap();
    let settings = "ALTER DATABASE postgres SET bytea_output = 'escape'; \
                    ALTER DATABASE postgres SET standard_conforming_strings = off; \
                    ALTER DATABASE postgres SET backslash_quote = off";
    server.query(settings).unwrap();
    let storage = Storage::open(&Options::new(server.url())).await.unwrap();
    let host = storage.hosts().seed(&["capulet.example"]).await.unwrap()[0].id;
    let account = storage.accounts().create(host, "juliet", &Credentials::default()).await;
    let account = account.unwrap().unwrap();

    let item = RosterItem {
        jid: r"o\'romeo@montague.example".to_owned(),
        pending_in: Some(b"<presence/>".to_vec()),
        ..RosterItem::default()
    };
    let version = storage.roster().upsert(account, item.clone(), 9).await.unwrap();
    // The version stays the same only if the stored item is found and reads back as equal.
    assert_eq!(storage.roster().upsert(account, item, 9).await.unwrap(), version);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_encoding_must_hold_all_of_unicode() {
    let server = Server::start(Kind::Postgres, Durability::Relaxed).unwrap();
    let create = |encoding: &str| {
        let sql = format!("CREATE DATABASE {encoding} ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0");
        server.query(&sql).unwrap();
        Options::new(server.url().replace("/postgres?", &format!("/{encoding}?")))
    };
    for encoding in ["latin1", "euc_cn"] {
        expect_rejection(&create(encoding), "ENCODING 'UTF8'").await;
    }

    let options = create("sql_ascii");
    let other_node = Storage::open(&options).await.unwrap();
    write_and_read(&options, &other_node, "朱丽叶").await.unwrap();
}

/// Both `hearth check` and startup must report the problem.
async fn expect_rejection(options: &Options, fix: &str) {
    for error in [
        Storage::inspect(options).await.err(),
        Storage::open(options).await.err(),
    ] {
        let error = error.unwrap_or_else(|| panic!("expected an error that suggests {fix}"));
        assert!(!error.is_transient() && error.to_string().contains(fix), "{error}");
    }
}
