//! Delivery traces in the admin console, the API and the CLI.

use anyhow::{Result, anyhow, ensure};
use protocol::{Element, ns};
use serde_json::{Value, json};
use testkit::client::{Client, Connect};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::fixture::{Fixture, PASSWORD};

async fn log_in(fixture: &Fixture, name: &str, resource: &str) -> Result<Client> {
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let stream = connect.log_in(&format!("{name}@{DOMAIN}").parse()?, PASSWORD).await;
    let client = stream.map_err(|it| anyhow!("{it:?}"))?.bind(resource).await;
    client.map_err(|it| anyhow!("{it:?}"))
}

/// Waits until the server has processed everything the client has sent, including stanzas addressed to Bob.
async fn settle(client: &mut Client) {
    let bob = format!("bob@{DOMAIN}");
    client.send_iq("get", Some(&bob), "<ping xmlns='urn:xmpp:ping'/>").await;
}

/// Formats each traced message as `outcome: step(resource) …`.
fn summarize_traces(found: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let summarize = |message: &Value| {
        let steps = message["steps"].as_array().into_iter().flatten();
        let steps = steps.map(|step| format!(" {}({})", text(&step["step"]), text(&step["resource"])));
        format!(
            "{}:{}",
            text(&message["outcome"]),
            steps.collect::<String>().replace("()", "")
        )
    };
    found["messages"]
        .as_array()
        .into_iter()
        .flatten()
        .map(summarize)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owner_sees_delivery_traces_across_restart() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let [alice, bob] = ["alice", "bob"].map(|name| format!("{name}@{DOMAIN}"));
    let chat = |id: &str| format!("<message type='chat' to='{bob}' id='{id}'><body>Top secret</body></message>");
    let mut sender = log_in(&fixture, "alice", "desk").await?;
    let mut tablet = log_in(&fixture, "alice", "tablet").await?;
    tablet
        .send_iq("set", None, "<enable xmlns='urn:xmpp:carbons:2'/>")
        .await;
    sender.send(chat("&lt;b&gt;")).await;
    settle(&mut sender).await;
    tablet.message().await;
    settle(&mut tablet).await;
    let search = json!({ "from": alice, "to": bob });
    let api = block_in_place(|| fixture.api_client("owner", &["owner"]));
    let waiting = block_in_place(|| summarize_traces(&api.post("/traces/search", &search).json()));
    ensure!(
        waiting.len() == 1 && waiting[0].starts_with("waiting:"),
        "a carbon must not count as delivery: {waiting:?}"
    );
    for step in [
        "archived stored-offline",
        "no-push-service",
        "sent-as-carbon(tablet)",
        "written(tablet)",
    ] {
        ensure!(
            step.split(' ').all(|step| waiting[0].contains(step)),
            "{step}: {waiting:?}"
        );
    }

    let mut phone = log_in(&fixture, "bob", "phone").await?;
    phone.send("<enable xmlns='urn:xmpp:sm:3'/><presence/>").await;
    phone.message().await;
    // The offline message is the first stanza, so `h='1'` acks it.
    phone
        .send("<a xmlns='urn:xmpp:sm:3' h='1'/><r xmlns='urn:xmpp:sm:3'/>")
        .await;
    phone.receive(|it: &Element| it.is("a", ns::STREAM_MANAGEMENT)).await;
    tablet
        .send_iq("set", None, "<disable xmlns='urn:xmpp:carbons:2'/>")
        .await;
    sender.send(chat("unacknowledged")).await;
    phone.message().await;

    block_in_place(|| {
        let fields = [("from", alice.as_str()), ("to", &bob)];
        let mut owner = fixture.logged_in("owner");
        owner.get(&format!("/accounts/{bob}")).says(200, "href=\"/trace?to=bob");
        let page = owner.post("/trace", "/trace/search", &fields);
        page.says(200, "Delivered to one of the recipient’s devices")
            .says(200, "&#60;b&#62;");
        ensure!(!page.body.contains("Top secret"));
        owner
            .post("/trace", "/trace/search", &[("from", "alice"), ("to", " Bob")])
            .says(200, &format!("From {alice} to {bob}"));
        let long_ago = [fields[0], fields[1], ("day", "2020-01-01"), ("time", "12:00")];
        let page = owner.post("/trace", "/trace/search", &long_ago);
        page.says(200, "No messages between").says(200, "traces have expired");
        owner
            .post("/trace", "/trace/search", &[("from", "@")])
            .says(422, "not a valid JID");
        fixture
            .api_client("reader", &["read-only"])
            .post("/traces/search", &search)
            .is(403);
        let audit = api.get("/audit?act=message.trace").json();
        let last = &audit["acts"][1];
        assert_eq!(
            (&last["target"], &last["after"]),
            (&json!(alice), &json!(format!("messages with {bob}")))
        );

        let server = fixture.server.stop()?.0.start()?;
        let found: Value = serde_json::from_str(&server.home().hearth(&["trace", &bob, &alice, "--json"], "")?)?;
        let traces = summarize_traces(&found);
        ensure!(traces[0].starts_with("delivered:"), "{traces:?}");
        ensure!(traces[0].ends_with("sent(phone) acknowledged(phone)"), "{traces:?}");
        assert_eq!(
            traces[1..],
            ["waiting: from-client(desk) archived-for-sender archived sent(phone) not-acknowledged(phone)"]
        );
        ensure!(!found["gaps"].to_string().contains("crash"), "{found}");
        let printed = server.home().hearth(&["trace", &alice, &bob], "")?;
        ensure!(printed.contains("acknowledged by the device: \"phone\""), "{printed}");
        Ok(())
    })
}
