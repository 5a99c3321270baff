//! `hearth account import` with XEP-0227 documents: includes, large inputs and the import report.

use crate::{account::jids, home::Home};

/// Namespace declarations for XEP-0227 root elements.
const NAMESPACES: &str = "xmlns='urn:xmpp:pie:0' xmlns:xi='http://www.w3.org/2001/XInclude'";

#[test]
fn imports_document_split_across_files() {
    let home = Home::with_database();
    std::fs::create_dir_all(home.path("export/localhost")).unwrap();
    let main = "<xi:include href='localhost.xml'/>";
    home.write(
        "export/main.xml",
        &format!("<?xml version='1.0'?>\n<server-data {NAMESPACES}>{main}</server-data>"),
    );
    let accounts = "<user name='alice' password='x'/><xi:include href='localhost/bob%20b.xml'/>\
                    <xi:include href='localhost/none.xml'/><user name='carol' password='x'/>";
    home.write(
        "export/localhost.xml",
        &format!("<?xml version='1.0'?><host {NAMESPACES} jid='localhost'>{accounts}</host>"),
    );
    let bob = "<xi:include href='card.xml'/>";
    home.write(
        "export/localhost/bob b.xml",
        &format!("<user {NAMESPACES} name='bob' password='x'>{bob}</user>"),
    );
    home.write(
        "export/localhost/card.xml",
        "<?xml version='1.0'?>\n<vCard xmlns='vcard-temp'><FN>Bob</FN></vCard>\n",
    );
    let imported = home.hearth(&["account", "import", "export/main.xml"]);
    imported.failed(1, "not all accounts were imported");
    let missing = "localhost.xml includes \"localhost/none.xml\", which does not exist";
    assert!(
        imported.out.contains("added: 3") && imported.out.contains(missing),
        "{imported:?}"
    );
    assert_eq!(jids(&home), ["alice@localhost", "bob@localhost", "carol@localhost"]);
    let document = home.hearth(&["account", "export", "--xep0227", "bob@localhost"]).done();
    assert!(document.contains("<FN>Bob</FN>"), "{document}");
}

#[test]
fn includes_cannot_escape_document_directory() {
    let home = Home::with_database();
    std::fs::create_dir(home.path("export")).unwrap();
    let secret = home.write("secret.xml", &format!("<user {NAMESPACES} name='eve' password='x'/>"));
    std::os::unix::fs::symlink(&secret, home.path("export/link.xml")).unwrap();
    let secret = secret.to_str().unwrap();
    let url = format!("file://{secret}");
    for name in [
        "../secret.xml",
        secret,
        &url,
        "http://127.0.0.1:1/x",
        "link.xml",
        "main.xml",
        "",
        ".",
    ] {
        let include = format!("<xi:include href='{name}'/>");
        for inside in [
            include.clone(),
            format!("<user name='bob' password='x'>{include}</user>"),
        ] {
            let host = format!("<host jid='localhost'>{inside}</host>");
            home.write(
                "export/main.xml",
                &format!("<server-data {NAMESPACES}>{host}</server-data>"),
            );
            home.hearth(&["account", "import", "export/main.xml"])
                .failed(1, "nothing was imported: ");
        }
    }
    assert!(jids(&home).is_empty());
}

#[test]
fn rejected_account_does_not_abort_import() {
    let home = Home::with_database();
    // The server rejects requests that contain an include, and the CLI does not expand this nested one.
    home.write("part.xml", &format!("<xi:include {NAMESPACES} href='other.xml'/>"));
    let bob = "<user name='bob' password='x'><xi:include href='part.xml'/></user>";
    let users = format!("<user name='alice' password='x'/>{bob}<user name='carol' password='x'/>");
    home.write(
        "users.xml",
        &format!("<server-data {NAMESPACES}><host jid='localhost'>{users}</host></server-data>"),
    );
    let imported = home.hearth(&["account", "import", "users.xml"]);
    imported.failed(1, "not all accounts were imported");
    assert!(imported.out.contains("rejected: bob@localhost: "), "{imported:?}");
    assert_eq!(jids(&home), ["alice@localhost", "carol@localhost"]);
}

#[test]
fn document_can_exceed_request_size_limit() {
    let home = Home::with_database();
    let photo = "A".repeat(220_000);
    let account = |number| {
        format!(
            "<user name='user{number:02}' password='x'><vCard xmlns='vcard-temp'><PHOTO><BINVAL>{photo}</BINVAL></PHOTO>\
             </vCard></user>\n"
        )
    };
    let accounts: String = (0..40).map(account).collect();
    home.write(
        "large.xml",
        &format!("<server-data {NAMESPACES}><host jid='localhost'>{accounts}</host></server-data>"),
    );
    // Prosody exports to multiple files.
    home.write(
        "small.xml",
        &format!("<server-data {NAMESPACES}><host jid='localhost'><user name='a' password='x'/></host></server-data>"),
    );
    let server = home.start(&[]);
    home.hearth(&["account", "import", "large.xml", "small.xml"]).done();
    assert_eq!(jids(&home).len(), 41);
    server.stop();
}

#[test]
fn imports_openfire_export() {
    let home = Home::with_database();
    let user = |name: &str, password: &str, contact: &str| {
        format!(
            "\n  <User>\n    <Username>{name}</Username><Password>{password}</Password><Email></Email><Name></Name>\n    \
             <CreationDate>1125601449177</CreationDate>\n    <Roster>\n      <Item jid=\"{contact}\" askstatus=\"-1\" \
             recvstatus=\"-1\" substatus=\"3\"><Group>Friends</Group></Item>\n    </Roster>\n  </User>"
        )
    };
    let users = user("joe", "joepwd", "sally@localhost") + &user("sally", "sally", "joe@localhost");
    let file = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\n<Openfire>{users}\n</Openfire>\n");
    home.write("openfire.xml", &file);
    // Openfire exports the username in place of a password that it does not know.
    let output = home.hearth(&["account", "import", "openfire.xml"]).done();
    let skipped = "skipped for sally@localhost: the password, because it is the same as the username";
    assert!(output.contains("added: 2") && output.contains(skipped), "{output}");
    let records = home.hearth(&["account", "export", "--host", "localhost"]).done();
    let has_keys: Vec<_> = records.lines().map(|line| line.contains("scram-sha-256")).collect();
    assert_eq!(has_keys, [true, false], "{records}");
    let document = home.hearth(&["account", "export", "--xep0227", "joe@localhost"]).done();
    assert!(
        document.contains("sally@localhost") && document.contains("Friends"),
        "{document}"
    );
    home.hearth(&["host", "add", "montague.example"]).done();
    home.hearth(&["account", "import", "openfire.xml"])
        .failed(1, "does not specify which host its accounts belong to: use --host");
    home.hearth(&["account", "import", "openfire.xml", "--host", "montague.example"])
        .done();
    assert!(jids(&home).contains(&"joe@montague.example".to_owned()));
}

#[test]
fn message_archive_round_trips() {
    let home = Home::with_database();
    let message = |number| {
        format!(
            "<result xmlns='urn:xmpp:mam:2' id='{number}'><forwarded xmlns='urn:xmpp:forward:0'><delay \
             xmlns='urn:xmpp:delay' stamp='2025-02-03T04:05:{number}Z'/><message xmlns='jabber:client' \
             from='alice@localhost/x' to='bob@localhost'><body>number {number}</body></message></forwarded></result>"
        )
    };
    let archive: String = (10..60).map(message).collect();
    let users = ["alice", "bob"].map(|name| {
        format!("<user name='{name}' password='x'><archive xmlns='urn:xmpp:pie:0#mam'>{archive}</archive></user>")
    });
    let input = format!(
        "<server-data {NAMESPACES}><host jid='localhost'>{}</host></server-data>",
        users.concat()
    );
    let output = home.hearth_with(&["account", "import"], &[], &input).done();
    assert!(output.contains("added: 2") && !output.contains("skipped"), "{output}");
    for name in ["alice", "bob"] {
        let exported = home.hearth(&["account", "export", "--xep0227", &format!("{name}@localhost")]);
        let exported = exported.done();
        let bodies: Vec<_> = exported.split("<body>number ").skip(1).map(|rest| &rest[..2]).collect();
        let expected: Vec<_> = (10..60).map(|number: u32| number.to_string()).collect();
        assert_eq!(bodies, expected, "{exported}");
        assert!(exported.contains("stamp='2025-02-03T04:05:10Z'"), "{exported}");
        // Importing again must leave the account unchanged and not duplicate its messages.
        home.hearth_with(&["account", "import", "--skip-existing"], &[], &input)
            .done();
    }
    let records = home.hearth(&["account", "export", "--host", "localhost"]).done();
    assert!(
        !records.contains("\"lock\""),
        "imported accounts should not be locked: {records}"
    );
}

#[test]
fn passwordless_accounts_keep_roster_and_are_reported() {
    let home = Home::with_database();
    let roster = "<query xmlns='jabber:iq:roster'><item jid='bob@example.org' subscription='both'/></query>";
    let input = format!(
        "<server-data {NAMESPACES}><host jid='localhost'><user name='alice'>{roster}</user></host></server-data>"
    );
    let output = home.hearth_with(&["account", "import"], &[], &input).done();
    assert!(
        output.contains("without a password: 1;") && output.contains("\n  alice@localhost"),
        "{output}"
    );
    let exported = home.hearth(&["account", "export", "--xep0227", "alice@localhost"]);
    assert!(exported.done().contains("bob@example.org"));
    let again = home.hearth_with(&["account", "import", "--skip-existing"], &[], &input);
    assert!(again.done().contains("already existing: 1 (alice@localhost)"));
}

#[test]
fn import_without_accounts_fails() {
    let home = Home::with_database();
    for input in ["", "\n", &format!("<server-data {NAMESPACES}/>")] {
        home.hearth_with(&["account", "import"], &[], input)
            .failed(1, "nothing was imported: there are no accounts in the input");
    }
}

#[test]
fn skipped_data_is_reported() {
    let home = Home::with_database();
    let roster = "<query xmlns='jabber:iq:roster'><item jid='foo@example.org:5222'/></query>";
    let users = ["alice", "bob"].map(|name| {
        format!(
            "<user name='{name}' password='x'>{roster}<archive xmlns='urn:xmpp:pie:0#mam'><result \
            xmlns='urn:xmpp:mam:2'/></archive></user>"
        )
    });
    let input = format!(
        "<server-data {NAMESPACES}><host jid='localhost'>{}</host></server-data>",
        users.concat()
    );
    let output = home.hearth_with(&["account", "import"], &[], &input).done();
    assert!(
        output.contains("skipped for 2 accounts: the invalid archived message 1"),
        "{output}"
    );
    assert!(
        output.contains("skipped for 2 accounts: the contact foo@example.org:5222: "),
        "{output}"
    );
}

#[test]
fn account_list_marks_passwordless_accounts() {
    let home = Home::with_database();
    let users = "<user name='alice' password='x'/><user name='bob'/>";
    let host = format!("<host jid='localhost'>{users}</host>");
    home.write("users.xml", &format!("<server-data {NAMESPACES}>{host}</server-data>"));
    home.hearth(&["account", "import", "users.xml"]).done();
    let listed = home.hearth(&["account", "list"]).done();
    for (jid, expected) in [("alice@localhost", "yes"), ("bob@localhost", "none")] {
        let row = listed.lines().find(|line| line.starts_with(jid)).unwrap();
        assert!(row.contains(&format!("  {expected} ")), "{listed}");
    }
}

#[test]
fn malformed_accounts_are_reported_by_line_and_skipped() {
    let home = Home::with_database();
    let users = "<user name='a' password='x'/><!-- left -->\n\
        <user name='b' password='x'><query xmlns='jabber:iq:roster'><item jid='a@localhost' name='&#1;'/></query></user>\n\
        <user name='bad' password='x'><vCard xmlns='vcard-temp'></user>\n\
        <user name='open' password='x'>\n\
        <user name='locked' password='x' xmlns:t='tigase:xep-0227:user:0' t:status='disabled'/>\n\
        <user name='none' password=''/><user name='worse' password=x/><user name='z' password='x'/>";
    home.write(
        "all.xml",
        &format!("<server-data {NAMESPACES}><host jid='localhost'>{users}</host></server-data>"),
    );
    let imported = home.hearth(&["account", "import", "all.xml"]);
    imported.failed(1, "not all accounts were imported");
    for expected in [
        "invalid XML characters in line 2",
        "bad@localhost",
        "all.xml, line 3",
        "open@localhost",
        "(line 6)",
    ] {
        assert!(imported.out.contains(expected), "{expected} is not in {}", imported.out);
    }
    assert_eq!(
        jids(&home),
        ["a", "b", "locked", "none", "z"].map(|name| format!("{name}@localhost"))
    );
    assert!(home.hearth(&["account", "show", "locked@localhost", "--json"]).json()["lock"].is_object());
    home.write("openfire.sql", "-- MySQL dump\nINSERT INTO ofUser VALUES ('a');");
    home.hearth(&["account", "import", "openfire.sql"])
        .failed(2, "use hearth import openfire");
}
