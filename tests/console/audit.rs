//! The audit log must record each action exactly once, whether it came from the admin console, the API or the CLI.

use anyhow::Result;
use tests::support::process::DOMAIN;

use crate::{
    browser::Response,
    fixture::{Fixture, PASSWORD},
};

/// Extracts the action, target and outcome of each entry on an audit log page.
fn entries(page: &Response) -> Vec<(String, String, String)> {
    let rows = page.body.split("data-label=\"Time\"").skip(1);
    let between = |text: &str, from: &str, to: &str| {
        let (_, rest) = text.split_once(from).unwrap();
        rest.split_once(to).unwrap().0.trim().to_owned()
    };
    rows.map(|row| {
        let action_cell = between(row, "data-label=\"Action\">", "</td>");
        let outcome = between(row, "data-label=\"Outcome\">", "</td>");
        (
            between(&action_cell, "<code>", "</code>"),
            action_cell.split_once("<br>").unwrap().1.to_owned(),
            outcome.rsplit('>').next().unwrap().to_owned(),
        )
    })
    .collect()
}

#[test]
fn each_action_has_one_audit_entry_with_actor_target_and_outcome() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let alice = format!("alice@{DOMAIN}");
    let page = format!("/accounts/{alice}");
    let before = owner.get("/audit");
    let count = entries(&before).len();

    let new = [("name", "eve"), ("host", DOMAIN), ("password", PASSWORD)];
    owner
        .post("/", "/accounts/new", &new)
        .confirms(&format!("/accounts/eve@{DOMAIN}"), "The account was created.");
    owner.post("/", &format!("{page}/lock"), &[("until", "day"), ("reason", "spam")]);
    owner.post("/", &format!("{page}/unlock"), &[]);
    owner.post("/", &format!("{page}/password"), &[("password", "streng geheim")]);
    owner.post("/", "/properties/roster.max_items", &[("value", "77")]);
    owner
        .post("/", "/properties/roster.max_items", &[("value", "no number")])
        .says(422, "an integer from");
    owner.post("/", "/properties/roster.max_items/unset", &[]);
    owner.post(
        "/",
        "/administrators/grant",
        &[("address", alice.as_str()), ("role", "read-only")],
    );
    owner.post("/", "/administrators/revoke", &[("address", alice.as_str())]);
    owner
        .post("/", "/cluster/switch", &[("to", "on")])
        .says(422, "SQLite supports only one node");
    owner.post("/", &format!("{page}/delete"), &[("confirm", alice.as_str())]);
    fixture.hearth(&["account", "lock", &format!("bob@{DOMAIN}"), "--reason", "by hand"])?;

    let after = owner.get("/audit");
    let mut found = entries(&after);
    found.truncate(found.len() - count);
    found.reverse();
    let acts: Vec<_> = found
        .iter()
        .map(|(act, target, outcome)| (act.as_str(), target.as_str(), outcome.starts_with("done")))
        .collect();
    let eve = format!("eve@{DOMAIN}");
    let bob = format!("bob@{DOMAIN}");
    assert_eq!(
        acts,
        [
            ("account.add", eve.as_str(), true),
            ("account.lock", &alice, true),
            ("account.unlock", &alice, true),
            ("account.password", &alice, true),
            ("property.set", "roster.max_items", true),
            ("property.set", "roster.max_items", false),
            ("property.unset", "roster.max_items", true),
            ("admin.grant", &alice, true),
            ("admin.revoke", &alice, true),
            ("property.set", "cluster.enabled", false),
            ("account.delete", &alice, true),
            ("account.lock", &bob, true),
        ]
    );
    assert!(
        !after.body.contains("geheim") && !after.body.contains(PASSWORD),
        "passwords must not be recorded"
    );
    for needle in ["from 127.0.0.1", "local:", "locally on", "by hand", "77"] {
        assert!(after.body.contains(needle), "{needle} is missing: {}", after.body);
    }

    // Filters match literally.
    let locks = entries(&owner.get("/audit?act=account.lock"));
    assert!(
        locks.len() == 2 && locks.iter().all(|(act, ..)| act == "account.lock"),
        "{locks:?}"
    );
    let bob_entries = entries(&owner.get(&format!("/audit?target=bob@{DOMAIN}")));
    assert_eq!(bob_entries.len(), 1, "{bob_entries:?}");
    owner
        .get("/audit?actor=%25")
        .says(200, "No matching audit log entries.");
    Ok(())
}

#[test]
fn denied_actions_are_audited() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut host_admin = fixture.logged_in("chief");
    let path = format!("/accounts/owner@{DOMAIN}/password");
    assert_eq!(host_admin.post("/", &path, &[("password", "x")]).status, 403);
    let page = fixture.logged_in("owner").get("/audit?act=account.password");
    assert_eq!(entries(&page).len(), 1);
    page.says(200, "refused: ");
    Ok(())
}
