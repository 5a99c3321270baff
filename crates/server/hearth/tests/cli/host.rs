use crate::home::Home;

#[test]
fn hosts_are_added_disabled_and_deleted() {
    let home = Home::with_database();
    // `--domain` is a configuration flag and must not be confused with the command's own domain argument.
    home.hearth(&["host", "add", "x.test", "--domain", "y.test"]).done();
    let hosts = home.hearth(&["host", "list", "--json"]).json();
    assert_eq!([&hosts[0]["domain"], &hosts[1]["domain"]], ["y.test", "x.test"]);
    home.hearth(&["host", "add", ""])
        .failed(1, "\"\" is not a valid domain");
    home.hearth(&["host", "disable", ""]).failed(2, "an argument is empty");
    home.hearth(&["host", "disable", "x.test"]).done();
    home.hearth(&["host", "enable", "x.test"]).done();
    home.hearth(&["host", "delete", "x.test", "--confirm", "x.test"]).done();
    home.hearth(&["host", "disable", "x.test"])
        .failed(1, "this server has no host x.test");
}

#[test]
fn host_statistics_are_flushed_on_shutdown() {
    let home = Home::new();
    let server = home.start(&[]);
    home.add_account("alice@localhost");
    server.stop();
    let days = home.hearth(&["host", "statistics", "localhost", "--json"]).json();
    assert_eq!([&days[0]["new_accounts"], &days[0]["messages"]], [1, 0]);
}
