use crate::{check::PORTS, cluster::postgres, home::Home};

const PASSWORD: (&str, &str) = ("HEARTH_FIRST_ADMIN__PASSWORD", "a rose by any other");

fn administrators(home: &Home) -> String {
    home.hearth(&["admin", "list"]).done()
}

#[test]
fn first_admin_is_created_once() {
    let home = Home::new();
    home.start_with(&[PASSWORD]).stop();
    let first = administrators(&home);
    let accounts = home.hearth(&["account", "export"]).done();
    assert!(first.contains("admin@localhost") && first.contains("owner"), "{first}");

    home.start_with(&[(PASSWORD.0, "a second long password")]).stop();
    home.start_with(&[PASSWORD, ("HEARTH_FIRST_ADMIN__NAME", "other")])
        .stop();
    assert_eq!(administrators(&home), first);
    assert_eq!(
        home.hearth(&["account", "export"]).done(),
        accounts,
        "the credentials should be unchanged"
    );
}

#[test]
#[ignore = "needs a database server"]
fn concurrent_starts_create_one_admin() {
    let database = postgres();
    let homes = [Home::new(), Home::new(), Home::new()];
    let url = database.url();
    std::thread::scope(|scope| {
        for home in &homes {
            home.write("hearth.toml", &format!("database.url = \"{url}\"\n"));
            scope.spawn(|| home.start_with(&[PASSWORD]).stop());
        }
    });
    let logs = homes.each_ref().map(|home| home.read("log")).concat();
    assert_eq!(logs.matches("created the first administrator").count(), 1, "{logs}");
    assert!(administrators(&homes[0]).contains("admin@localhost"));
}

#[test]
fn existing_account_is_promoted_only_if_password_matches() {
    let home = Home::with_database();
    let add = ["account", "add", "admin@localhost", "--password-stdin"];
    home.hearth_with(&add, &[], PASSWORD.1).done();
    let run = [&["run"], &PORTS[..]].concat();
    home.hearth_with(&run, &[(PASSWORD.0, "a second long password")], "")
        .failed(1, "first_admin: failed to create the first administrator");
    assert!(!administrators(&home).contains("admin@localhost"));

    home.start_with(&[PASSWORD]).stop();
    assert!(administrators(&home).contains("admin@localhost"));
}

#[test]
fn short_password_fails_startup() {
    let run = [&["run"], &PORTS[..]].concat();
    Home::new()
        .hearth_with(&run, &[(PASSWORD.0, "only nine")], "")
        .failed(1, "12 characters");
}
