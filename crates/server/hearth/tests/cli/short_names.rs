use crate::home::Home;

#[test]
fn domain_can_be_omitted_with_single_host() {
    let home = Home::new();
    let server = home.start(&[]);
    let hearth = |line: &str| home.hearth(&line.split(' ').collect::<Vec<_>>());
    home.add_account("maria.novak");
    assert!(
        hearth("account show maria.novak")
            .done()
            .contains("maria.novak@localhost")
    );
    hearth("room create garden --owner maria.novak").done();
    hearth("room affiliation set garden outcast spam.example").done();
    let affiliations = hearth("room affiliation list garden@conference.localhost").done();
    assert!(
        affiliations.contains("maria.novak@localhost") && !affiliations.contains("spam.example@"),
        "{affiliations}"
    );
    assert_eq!(
        hearth("archive show maria.novak").done(),
        hearth("archive show maria.novak@localhost").done()
    );
    assert_eq!(
        hearth("compliance show").done(),
        hearth("compliance show localhost").done()
    );

    hearth("host add second.example").done();
    hearth("account show maria.novak").failed(
        2,
        "several hosts (localhost, second.example): specify the JID for maria.novak",
    );
    hearth("group add staff").failed(2, "specify one with --host");
    hearth("compliance show").failed(2, "specify one");
    hearth("account show maria.novak@localhost").done();
    server.stop();
}

#[test]
fn unknown_commands_get_only_sensible_suggestions() {
    let home = Home::new();
    for (line, expected) in [
        ("user list", Some("'account'")),
        ("acount", Some("'account'")),
        ("ldap", Some("'auth-backend'")),
        ("version", Some("'--version'")),
        ("--json account rm", Some("'delete'")),
        ("account lsit", Some("'list'")),
        ("server", None),
    ] {
        let outcome = home.hearth(&line.split(' ').collect::<Vec<_>>());
        outcome.failed(2, "unrecognized subcommand");
        let tip = outcome.err.lines().find(|line| line.contains("tip:"));
        assert_eq!(tip.and_then(|tip| tip.rsplit(": ").next()), expected, "{line}");
    }
}
