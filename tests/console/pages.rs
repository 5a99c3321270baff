//! The Properties and Overview pages.

use anyhow::Result;
use tests::support::process::DOMAIN;

use crate::{
    browser::Browser,
    fixture::{Fixture, PASSWORD},
};

#[test]
fn property_can_be_set_and_unset_unless_pinned() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let page = "/properties/roster.max_items";
    owner.get("/settings?text=max_items").says(200, "roster.max_items");
    owner
        .get("/settings?text=nosuchthing")
        .says(200, "No matching properties.");
    owner
        .post("/", page, &[("value", "many")])
        .says(422, "id=\"value-error\"")
        .says(422, "value=\"many\"");
    owner
        .post("/", page, &[("value", "123"), ("place", "cluster")])
        .confirms(page, "The property was saved.");
    owner
        .get(page)
        .says(200, "set for all nodes")
        .says(200, "<code class=\"value\">123</code>");
    owner
        .post("/", page, &[("value", "124"), ("place", "node")])
        .confirms(page, "The property was saved.");
    owner.get(page).says(200, "set for this node");
    owner.post("/", &format!("{page}/unset"), &[("place", "node")]);
    owner.get(page).says(200, "<code class=\"value\">123</code>");
    owner.get("/properties/no.such").says(404, "Unknown property no.such");

    let (home, _) = fixture.server.stop()?;
    let pinned = home.with("HEARTH_PROPERTIES__ROSTER__MAX_ITEMS", "99").start()?;
    let mut owner = Browser::new(pinned.addresses().admin.unwrap());
    owner.log_in(&format!("owner@{DOMAIN}"), PASSWORD).redirects_to("/");
    owner
        .get(page)
        .says(200, "This value is pinned by HEARTH_PROPERTIES__ROSTER__MAX_ITEMS");
    owner
        .post("/", page, &[("value", "5")])
        .says(422, "This value is pinned");
    Ok(())
}

#[test]
fn overview_shows_server_status() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut reader = fixture.logged_in("reader");
    let page = reader.get("/");
    for expected in [
        "SQLite",
        "XMPP with direct TLS",
        "Self-signed",
        "<span>Accounts</span> <strong>7</strong>",
        "1 of 1 up",
        "Not run yet",
        "None yet",
        "Clustering is disabled",
        "<span>Failed logins</span> <strong>0</strong>",
        "No outages in the last 30 days",
        "<a href=\"?range=24h#charts\" aria-current",
    ] {
        page.says(200, expected);
    }
    // The banner is updated live on every page, except for visitors who are not logged in.
    assert_eq!(page.body.matches("<script").count(), 1);
    assert!(page.body.contains("<script src=\"/assets/") && page.body.contains("/live.js\" data-events"));
    assert!(!fixture.anonymous().get("/login").body.contains("<script"));
    let style = page
        .body
        .split_once("rel=\"stylesheet\" href=\"")
        .unwrap()
        .1
        .split_once('"')
        .unwrap()
        .0;
    let response = fixture.anonymous().get(style);
    assert_eq!(
        (response.status, response.header("content-type")),
        (200, "text/css; charset=utf-8")
    );
    assert!(response.header("cache-control").contains("immutable"));
    Ok(())
}
