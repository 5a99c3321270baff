//! Imports from Openfire installations that keep their accounts in LDAP or in another application's database.

use std::fs;

use protocol::ns;
use testkit::databases;
use tests::support::{ports, process::Server};

use super::{assert_contains, files, get, import, log_in, office};
use crate::{
    directory::{READER_PASSWORD, USER_PASSWORD},
    slapd::Slapd,
    users::POLL_INTERVAL,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_in_ldap_keep_logins_rosters_and_shared_groups() {
    let server = Server::start().unwrap();
    let slapd = Slapd::start(0).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let port = slapd.url.rsplit(':').next().unwrap().trim_end_matches('/');
    let providers = ["Auth", "User", "Group"].map(|it| {
        format!(
            "provider.{}.className\torg.jivesoftware.openfire.ldap.Ldap{it}Provider\t0\n",
            it.to_lowercase()
        )
    });
    let properties = format!(
        "{}ldap.host\t127.0.0.1\t0\nldap.port\t{port}\t0\nldap.baseDN\tdc=\"example\",dc=\"org\"\t0\nldap.nameField\t{{cn}}\t0\n\
         ldap.adminDN\tcn=reader,dc=example,dc=org\t0\nldap.adminPassword\t{READER_PASSWORD}\t0\nxmpp.domain",
        providers.concat()
    );
    let path = directory.path().join("openfire.sql");
    let dump = files::postgres_dump(&office::tables(34));
    let dump = dump
        .replace("xmpp.domain", &properties)
        .replace("3\tghost", "3\tdana")
        .replace("IT\tshared", "team\tshared");
    fs::write(&path, dump).unwrap();
    let report = import(server.home(), &path, "corp.example", &[]).unwrap();
    assert_contains(
        &report["remarks"].to_string(),
        &["hearth auth-backend test corp.example ldap"],
    );
    let mut dana = log_in(&server, "dana", "corp.example", USER_PASSWORD).await.unwrap();
    let roster = format!("<query xmlns='{}'/>", ns::ROSTER);
    assert_contains(&get(&mut dana, None, &roster).await, &["alice@corp.example"]);
    // Group members only appear after the first sync.
    while !get(&mut dana, None, &roster).await.contains("ben@corp.example") {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    assert!(log_in(&server, "boss", "corp.example", "corner-office").await.is_none());
}

#[tokio::test]
async fn jdbc_users_keep_logins_and_rosters() {
    let server = Server::start().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let port = ports::reserve().unwrap();
    let shop = databases::Server::start_on_port(port).unwrap();
    shop.query(&files::postgres_statements(&office::tables(34))).unwrap();
    let statements = "CREATE TABLE users (name text, hash text);
        INSERT INTO users VALUES ('ghost', md5('boo')), ('boss', md5('own'));
        INSERT INTO ofProperty VALUES ('provider.auth.className', 'org.jivesoftware.openfire.auth.JDBCAuthProvider'),
            ('provider.user.className', 'org.jivesoftware.openfire.user.JDBCUserProvider'),
            ('jdbcAuthProvider.useConnectionProvider', 'true'), ('jdbcAuthProvider.passwordType', 'MD5'),
            ('jdbcAuthProvider.passwordSQL', 'SELECT hash FROM users WHERE name=?')";
    shop.query(statements).unwrap();
    // The importer finds the database through Openfire's configuration file.
    let configuration = format!(
        "<jive><database><defaultProvider><serverURL>jdbc:postgresql://127.0.0.1:{port}/postgres</serverURL>\
         <username>postgres</username></defaultProvider></database></jive>"
    );
    files::write_security(directory.path());
    fs::write(directory.path().join("conf/openfire.xml"), configuration).unwrap();
    import(server.home(), directory.path(), "shop.example", &["--while-running"]).unwrap();
    let mut ghost = log_in(&server, "ghost", "shop.example", "boo").await.unwrap();
    assert_contains(
        &get(&mut ghost, None, &format!("<query xmlns='{}'/>", ns::ROSTER)).await,
        &["alice@shop.example"],
    );
    assert!(log_in(&server, "boss", "shop.example", "own").await.is_some());
    assert!(log_in(&server, "boss", "shop.example", "corner-office").await.is_none());
    assert_contains(
        &server.home().hearth(&["admin", "list"], "").unwrap(),
        &["boss@shop.example"],
    );
}
