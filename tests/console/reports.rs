//! Handling spam reports from clients through the admin console, the API and the CLI.

use anyhow::{Context as _, Result, anyhow};
use serde_json::{Value, json};
use testkit::client::Connect;
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::fixture::{Fixture, PASSWORD};

const REPORT: &str = "<block xmlns='urn:xmpp:blocking'><item jid='seller@spam.example'>\
    <report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'><text>&lt;b&gt;Buy!</text></report>\
    </item></block>";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spam_reports_are_listed_until_dismissed() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let alice = format!("alice@{DOMAIN}").parse()?;
    let stream = connect.log_in(&alice, PASSWORD).await.map_err(|it| anyhow!("{it:?}"))?;
    let mut client = stream.bind("x").await.map_err(|it| anyhow!("{it:?}"))?;
    let response = client.send_iq("set", None, REPORT).await;
    assert_eq!(response.get("type"), Some("result"), "{response:?}");

    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        let page = owner.get("/reports");
        page.says(200, "seller@spam.example").says(200, "&#60;b&#62;Buy!");
        let reader = fixture.logged_in("reader").get("/reports");
        assert!(
            reader
                .says(200, "seller@spam.example")
                .body
                .matches("Dismiss")
                .next()
                .is_none()
        );

        let listed: Value = serde_json::from_str(&fixture.hearth(&["report", "list", "--json"])?)?;
        assert_eq!(listed[0]["reporter"], format!("alice@{DOMAIN}"));
        let id = listed[0]["id"].as_str().context("report has no ID")?;
        let dismissed = owner.post("/", "/reports/dismiss", &[("id", id)]);
        dismissed.confirms("/reports", "The report was dismissed.");
        let api = fixture.api_client("owner", &["owner"]);
        assert_eq!(api.get("/reports").json()["reports"], json!([]));
        api.delete(&format!("/reports/{id}")).is(404);
        owner.get("/audit?act=report.dismiss").says(200, "seller@spam.example");
        Ok(())
    })
}
