//! Property forms, property history, audit log export and adding virtual hosts.

use std::time::Instant;

use anyhow::{Result, ensure};
use protocol::Jid;
use testkit::client::Connect;
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, percent_encode},
    fixture::{Fixture, PASSWORD, POLL_INTERVAL, TIMEOUT},
};

const LIMITS: &str = "/settings/limits";

#[test]
fn settings_form_is_saved_atomically() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let submit = |owner: &mut Browser, items: &str, groups: &str| {
        let fields = [
            ("was:roster.max_items", "2000"),
            ("roster.max_items", items),
            ("was:roster.max_groups", "50"),
            ("roster.max_groups", groups),
            // Left unchanged in the form, although the stored value differs.
            ("was:blocking.max_items", "17"),
            ("blocking.max_items", "17"),
            // Belongs to another form, so it is ignored.
            ("offline.policy", "drop"),
        ];
        owner.post(LIMITS, LIMITS, &fields)
    };
    submit(&mut owner, "123", "many")
        .says(422, "Nothing was saved: one field is invalid.")
        .says(422, "id=\"roster.max_groups-error\"")
        .says(422, "name=\"roster.max_items\" value=\"123\"")
        .says(422, "name=\"roster.max_groups\" value=\"many\"");
    let stored = |fixture: &Fixture, name: &str| fixture.hearth(&["property", "get", name]);
    assert!(
        stored(&fixture, "roster.max_items")?.contains("(default)"),
        "form was partially saved"
    );

    submit(&mut owner, "123", "45").confirms(LIMITS, "The properties were saved.");
    assert!(stored(&fixture, "roster.max_items")?.starts_with("roster.max_items = 123 (set)"));
    assert!(stored(&fixture, "roster.max_groups")?.starts_with("roster.max_groups = 45 (set)"));
    assert!(stored(&fixture, "blocking.max_items")?.contains("(default)"));
    assert!(stored(&fixture, "offline.policy")?.contains("(default)"));
    owner
        .get("/audit?act=property.set-all")
        .says(200, "roster.max_items, roster.max_groups")
        .says(200, "roster.max_items = 123; roster.max_groups = 45");

    let untouched = [("was:roster.max_items", "123"), ("roster.max_items", "123")];
    owner
        .post(LIMITS, LIMITS, &untouched)
        .confirms(LIMITS, "No changes to save.");
    fixture.hearth(&["property", "set", "--node", "roster.max_items", "9"])?;
    owner.get(LIMITS).says(200, "This node overrides the value");
    let mut reader = fixture.logged_in("reader");
    let page = reader.get(LIMITS);
    page.says(200, "Only owners can change these properties.");
    assert!(!page.body.contains("<button>Save"), "{}", page.body);
    Ok(())
}

#[test]
fn shortening_retention_requires_confirmation() -> Result<()> {
    const ARCHIVE: &str = "/settings/archive";
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let lower = [("was:archive.retention_days", "365"), ("archive.retention_days", "30")];
    let warned = owner.post(ARCHIVE, ARCHIVE, &lower);
    warned.says(
        409,
        "Archived messages older than 30 days will be deleted within an hour.",
    );
    assert!(
        fixture
            .hearth(&["property", "get", "archive.retention_days"])?
            .contains("(default)")
    );

    // Confirming one value does not confirm a lower one.
    let confirmation = warned.field("confirmed:archive.retention_days");
    let confirmed = |days| {
        [
            ("was:archive.retention_days", "365"),
            ("archive.retention_days", days),
            ("confirmed:archive.retention_days", confirmation.as_str()),
        ]
    };
    owner
        .post(ARCHIVE, ARCHIVE, &confirmed("3"))
        .says(409, "older than 3 days");
    owner
        .post(ARCHIVE, ARCHIVE, &confirmed("30"))
        .confirms(ARCHIVE, "The properties were saved.");
    let property = "/properties/archive.retention_days";
    owner
        .post(property, property, &[("value", "7")])
        .says(409, "older than 7 days");
    owner
        .post(property, property, &[("value", "60")])
        .confirms(property, "The property was saved.");

    // Undo and reset can also delete messages.
    let undo = "/history/undo";
    let id = owner.get("/history?name=archive.retention_days").field("id");
    owner
        .post("/history", undo, &[("id", id.as_str())])
        .says(409, "older than 30 days");
    owner
        .post("/history", undo, &[("id", id.as_str()), ("confirmed", "yes")])
        .confirms(property, "The change was undone.");
    fixture.hearth(&["property", "set", "archive.retention_days", "0"])?;
    let unset = "/properties/archive.retention_days/unset";
    owner.post(property, unset, &[]).says(409, "older than 365 days");
    assert!(
        fixture
            .hearth(&["property", "unset", "archive.retention_days"])
            .is_err()
    );
    let reset = fixture.hearth(&["property", "unset", "archive.retention_days", "--yes"])?;
    assert!(reset.contains("(default)"), "{reset}");
    Ok(())
}

#[test]
fn properties_render_with_labels_toggles_and_units() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let stored = |name: &str| fixture.hearth(&["property", "get", name]);
    let login = "/settings/login";
    owner
        .get(login)
        .says(200, "Allow token authentication (FAST)")
        .says(
            200,
            "id=\"fast.lifetime_secs\" name=\"fast.lifetime_secs\" value=\"21\"",
        )
        .says(200, "<option value=\"86400\" selected>days</option>")
        .says(200, "Default: 21 d.");
    // Browsers omit unchecked checkboxes.
    let fields = [
        ("was:fast.enabled", "true"),
        ("was:fast.lifetime_secs", "1814400"),
        ("fast.lifetime_secs", "36"),
        ("unit:fast.lifetime_secs", "3600"),
    ];
    owner
        .post(login, login, &fields)
        .confirms(login, "The properties were saved.");
    assert!(stored("fast.enabled")?.starts_with("fast.enabled = false (set)"));
    assert!(stored("fast.lifetime_secs")?.starts_with("fast.lifetime_secs = 129600 (set)"));
    let too_long = [("fast.lifetime_secs", "99999"), ("unit:fast.lifetime_secs", "86400")];
    owner
        .post(login, login, &too_long)
        .says(422, "Invalid value (expected: from 1 h to 365 d)")
        .says(422, "<a href=\"#fast.lifetime_secs\">Unused tokens expire after</a>")
        .says(422, "aria-invalid=\"true\" autofocus");
    owner
        .get("/settings")
        .says(200, "Changed properties")
        .says(200, "Unused tokens expire after");
    for text in ["unused TOKENS", "lifetime_secs", "Passwords and login"] {
        owner
            .get(&format!("/settings?text={}", percent_encode(text)))
            .says(200, "Unused tokens expire after");
    }
    Ok(())
}

#[test]
fn long_list_accepts_multiline_input() -> Result<()> {
    const FORM: &str = "/settings/registration";
    const NAMES: &str = "registration.reserved_names";
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    owner.get(FORM).says(200, ">abuse, admin, administrator, ");
    owner
        .post(FORM, FORM, &[(NAMES, "root, admin\r\nwww")])
        .confirms(FORM, "The properties were saved.");
    let stored = fixture.hearth(&["property", "get", NAMES])?;
    assert!(stored.contains("= root,admin,www (set)"), "{stored}");
    Ok(())
}

#[test]
fn mail_settings_explain_test_mail_failure() -> Result<()> {
    const MAIL: &str = "/settings/mail";
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    owner
        .post(MAIL, "/settings/mail/test", &[("address", "romeo@example.net")])
        .says(422, "Could not send the test email: no mail server is configured")
        .says(422, "id=\"mail.server\"")
        .says(422, "value=\"romeo@example.net\"");
    Ok(())
}

#[test]
fn concurrent_property_edit_reports_conflict() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let page = "/properties/roster.max_items";
    for (path, id) in [(LIMITS, "roster.max_items"), (page, "value")] {
        fixture.hearth(&["property", "set", "roster.max_items", "2000"])?;
        let was = format!("was:{id}");
        let form = |before, value| [(was.as_str(), before), (id, value)];
        owner.post(path, path, &form("2000", "300"));
        let second = owner.post(path, path, &form("2000", "400"));
        second
            .says(409, &format!("owner@{DOMAIN} changed this to “300” at "))
            .says(409, &format!("name=\"{was}\" value=\"300\""));
        owner.get(page).says(200, "<code class=\"value\">300</code>");
        // Resubmitting from the conflict page overwrites the value.
        owner.post(path, path, &form("300", "400"));
        owner.get(page).says(200, "<code class=\"value\">400</code>");
        // Two edits that set the same value do not conflict.
        let same = owner.post(path, path, &form("300", "400"));
        assert_eq!(same.status, 303, "{}", same.body);
    }
    Ok(())
}

#[test]
fn every_property_is_in_exactly_one_settings_form() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let topics = owner.get("/settings");
    let links = topics.body.split("<li><a href=\"/settings/").skip(1);
    let forms: Vec<_> = links
        .map(|rest| {
            owner
                .get(&format!("/settings/{}", rest.split_once('"').unwrap().0))
                .body
        })
        .collect();
    let list = fixture.hearth(&["property", "list", "--json"])?;
    let list: Vec<serde_json::Value> = serde_json::from_str(&list)?;
    assert!(list.len() > 50 && forms.len() > 5);
    for property in list {
        let field = format!("id=\"{}\"", property["name"].as_str().unwrap());
        assert_eq!(forms.iter().filter(|form| form.contains(&field)).count(), 1, "{field}");
    }
    // Every property belongs to a topic.
    assert!(!topics.body.contains("/settings/more"), "{}", topics.body);
    Ok(())
}

#[test]
fn only_latest_property_change_can_be_undone() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let page = "/properties/roster.max_items";
    for value in ["11", "12"] {
        owner.post("/", page, &[("value", value)]);
    }
    let shown = owner.get(page);
    let mut ids = shown.body.split("name=\"id\" value=\"").skip(1);
    let mut next = || ids.next().unwrap().split_once('"').unwrap().0.to_owned();
    let last = next();
    let first = next();
    owner
        .post(page, "/history/undo", &[("id", &first)])
        .says(422, "has since been changed again");
    owner
        .post(page, "/history/undo", &[("id", &last)])
        .confirms(page, "The change was undone.");
    owner
        .get(page)
        .says(200, "<dt>Value</dt><dd><code class=\"value\">11</code>");
    owner.post(page, "/history/undo", &[("id", &first)]);
    owner.get(page).says(200, "<dt>Source</dt><dd>default</dd>");
    owner
        .post(page, "/history/undo", &[("id", "99999")])
        .says(404, "change 99999 not found");
    owner.get("/history").says(200, "<em>not set</em>");
    owner
        .get("/audit?act=property.undo&target=roster")
        .says(200, "roster.max_items");
    let history = fixture.hearth(&["property", "history", "roster.max_items"])?;
    assert_eq!(history.lines().count(), 5, "{history}");
    Ok(())
}

#[test]
fn audit_log_can_be_filtered_and_exported() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let alice = format!("/accounts/alice@{DOMAIN}");
    owner.post(
        "/",
        &format!("{alice}/lock"),
        &[("reason", "=HYPERLINK(\"http://x\"), \"so\"")],
    );
    owner.post("/", "/accounts/carol@other.test/lock", &[("reason", "elsewhere")]);
    let by_host = owner.get("/audit?act=account.lock&host=other.test");
    by_host.says(200, "carol@other.test");
    assert!(!by_host.body.contains("alice@"), "{}", by_host.body);
    owner.get("/audit?text=elsewhere").says(200, "carol@other.test");
    owner
        .get("/audit?until=2020-01-01")
        .says(200, "No matching audit log entries.");
    owner
        .get("/audit?act=account.lock&since=2020-01-01")
        .says(200, "alice@");
    owner.get("/audit?since=yesterday").says(400, "Enter a date like");

    let csv = owner.get("/audit/export?form=csv&act=account.lock&host=localhost");
    assert_eq!(csv.header("content-type"), "text/csv; charset=utf-8");
    assert_eq!(csv.header("content-disposition"), "attachment; filename=\"audit.csv\"");
    csv.says(200, "id,time,actor,address,node,act,target,before,after,outcome\r\n")
        .says(200, "\"\"so\"\"");
    assert!(!csv.body.contains("\"=") && !csv.body.contains("carol"), "{}", csv.body);
    let json = owner.get("/audit/export?form=jsonl&act=account.lock");
    let objects = json.body.lines().filter(|line| line.starts_with('{')).count();
    assert_eq!(objects, 2, "{}", json.body);
    owner.get("/audit/export?form=xml").says(400, "csv or jsonl");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_host_is_served_without_restart() -> Result<()> {
    const NEW: &str = "new.test";
    let fixture = Fixture::start()?;
    let mut owner = tokio::task::block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        let add = |owner: &mut Browser, domain: &str| owner.post("/", "/hosts/add", &[("domain", domain)]);
        add(&mut owner, "").says(422, "id=\"domain-error\"");
        add(&mut owner, "eve@new.test")
            .says(422, "is not a valid domain")
            .says(422, "value=\"eve@new.test\"");
        add(&mut owner, DOMAIN).says(422, "is already a host on this server");
        add(&mut owner, "New.TEST").confirms(
            "/hosts",
            "The host was added. It will be available on all running nodes within seconds.",
        );
        let fields = [("name", "eve"), ("host", NEW), ("password", PASSWORD)];
        owner
            .post("/", "/accounts/new", &fields)
            .confirms("/accounts/eve@new.test", "The account was created.");
        owner
    });
    let start = Instant::now();
    // The certificate is generated shortly after the host is added.
    let is_shown = |body: &str| {
        let row = body.split_once(&format!(">{NEW}</a></td>")).unwrap().1;
        row.split_once("</tr>").unwrap().0.contains("self-signed")
    };
    while !is_shown(&tokio::task::block_in_place(|| owner.get("/hosts")).body) {
        ensure!(start.elapsed() < TIMEOUT, "the new host has no certificate");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // By now the host also accepts clients.
    let eve: Jid = format!("eve@{NEW}").parse()?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let login = connect.log_in(&eve, PASSWORD).await;
    ensure!(login.is_ok(), "the new host is not served");
    let host_admin = tokio::task::block_in_place(|| fixture.logged_in("chief").get("/hosts"));
    assert!(
        !host_admin.body.contains(NEW) && !host_admin.body.contains("Add host"),
        "{}",
        host_admin.body
    );
    Ok(())
}
