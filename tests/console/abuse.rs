//! Abuse handling through the admin console, API and CLI: flooding senders and held messages from strangers.

use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};
use testkit::client::{Client, Connect};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    fixture::{Fixture, OTHER, PASSWORD},
    health_warnings::until_warnings,
};

async fn log_in(fixture: &Fixture, jid: &str) -> Result<Client> {
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let stream = connect.log_in(&jid.parse()?, PASSWORD).await;
    let client = stream.map_err(|it| anyhow!("{it:?}"))?.bind("x").await;
    client.map_err(|it| anyhow!("{it:?}"))
}

/// Sends a message to each JID and waits until the server has processed them.
async fn send_spam(client: &mut Client, recipients: impl IntoIterator<Item = String>) {
    for to in recipients {
        let message = format!("<message type='chat' to='{to}'><body>&lt;b&gt;Buy!</body></message>");
        client.send(message).await;
        // The IQ acts as a barrier, because it cannot overtake a message to the same JID.
        client.send_iq("get", Some(&to), "<ping xmlns='urn:xmpp:ping'/>").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn account_that_writes_to_many_strangers_raises_warning_until_locked() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let carol = format!("carol@{OTHER}");
    let alice = format!("alice@{DOMAIN}");
    for (jid, strangers) in [(&alice, 50), (&carol, 120)] {
        let strangers = (0..strangers).map(|number| format!("u{number}@{DOMAIN}"));
        send_spam(&mut log_in(&fixture, jid).await?, strangers).await;
    }
    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        let warning = format!("{carol} is messaging many strangers");
        let shown = until_warnings(&mut owner, |shown| shown.contains(&warning))?;
        ensure!(shown.contains("href=\"/abuse\"") && !shown.contains(&alice), "{shown}");
        let metrics = fixture.anonymous().get("/metrics").body;
        let is_raised = |line: &str| line.contains("subject=\"abuse\",severity=\"warning\"") && line.ends_with(" 1");
        ensure!(metrics.lines().any(is_raised), "{metrics}");
        let page = owner.get("/abuse");
        page.says(200, &warning)
            .says(200, &format!("Lock and clean up: {carol}"));
        let host_admin_page = fixture.logged_in("chief").get("/abuse");
        ensure!(
            !host_admin_page
                .says(200, "Lock and clean up: alice")
                .body
                .contains("carol")
        );
        let listed: Value = serde_json::from_str(&fixture.hearth(&["sender", "list", "--json"])?)?;
        assert_eq!(
            (&listed[0]["origin"], &listed[0]["messages"]),
            (&json!(carol), &json!(120))
        );

        owner.post("/abuse", &format!("/accounts/{carol}/lock"), &[]).is(303);
        until_warnings(&mut owner, |shown| !shown.contains(&warning))?;
        let listed = fixture.api_client("owner", &["owner"]).get("/senders").json();
        assert_eq!(listed["senders"][0]["is_stopped"], true);
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_and_cli_lock_spammer_and_delete_pending_messages() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let bob = format!("bob@{DOMAIN}");
    let carol = format!("carol@{OTHER}");
    for sender in [&bob, &carol, &format!("owner@{DOMAIN}")] {
        send_spam(&mut log_in(&fixture, sender).await?, [format!("alice@{DOMAIN}")]).await;
    }
    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        let page = owner.get("/abuse");
        page.says(200, r#"name="remove_waiting" value="yes""#);
        ensure!(
            !page.body.contains("clean up: owner@"),
            "administrators must not be offered a lock on their own account"
        );
        let fields = [("remove_waiting", "yes"), ("back", "/reports")];
        let stopped = owner.post("/abuse", &format!("/accounts/{bob}/lock"), &fields);
        stopped.confirms("/reports", &format!("{bob} was locked. Removed: 1 pending message."));
        let shown = fixture.api_client("owner", &["owner"]).get(&format!("/accounts/{bob}"));
        ensure!(shown.json()["lock"].is_object());

        fixture.hearth(&["account", "lock", &carol])?;
        let printed = fixture.hearth(&["account", "lock", &carol, "--delete-pending"])?;
        assert_eq!(printed.trim(), format!("{carol} locked; removed 1 pending message"));
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administrators_set_stranger_policy_but_only_owners_read_held_messages() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let [alice, bob] = ["alice", "bob"].map(|name| format!("{name}@{DOMAIN}"));
    let carol = format!("carol@{OTHER}");
    let page = format!("/accounts/{alice}/held");
    let mut chief = block_in_place(|| fixture.logged_in("chief"));
    block_in_place(|| {
        let set = chief.post("/", &format!("/hosts/{DOMAIN}/strangers"), &[("policy", "refuse")]);
        set.confirms("/abuse/strangers", "The policy was saved.");
        let policy = |arguments: &[&str]| fixture.hearth(&[&["stranger", "policy"][..], arguments].concat());
        assert_eq!(policy(&[&alice])?.trim(), "refuse, inherited from the host");
        assert_eq!(policy(&[&alice, "hold"])?.trim(), "hold");
        anyhow::Ok(())
    })?;
    for sender in [&bob, &carol] {
        send_spam(&mut log_in(&fixture, sender).await?, [alice.clone()]).await;
    }
    block_in_place(|| {
        let listed = chief.get(&page);
        ensure!(!listed.says(200, &format!("value=\"{bob}\"")).body.contains("Buy"));
        let mut owner = fixture.logged_in("owner");
        let read = owner.post("/", &format!("{page}/read"), &[("sender", &bob)]);
        read.says(200, "&#60;b&#62;Buy!");
        owner.get("/audit?act=account.held.read").says(200, &bob);
        ensure!(fixture.hearth(&["stranger", "read", &alice, &bob])?.contains("<b>Buy!"));

        // Omitting the sender must not be interpreted as "all senders".
        chief
            .post("/", &format!("{page}/discard"), &[])
            .says(422, "Action failed");
        let discarded = fixture.hearth(&["stranger", "discard", &alice, &carol])?;
        assert_eq!(discarded.trim(), "deleted 1 message");
        let released = chief.post("/", &format!("{page}/release"), &[("all", "yes")]);
        released.confirms(&page, "The messages were released.");
        let remaining = fixture
            .api_client("owner", &["owner"])
            .get(&format!("/accounts/{alice}/strangers"));
        assert_eq!(
            remaining.json(),
            json!({"policy": "hold", "host_policy": "refuse", "senders": []})
        );
        anyhow::Ok(())
    })?;
    let mut client = log_in(&fixture, &alice).await?;
    client.send_initial_presence().await;
    assert_eq!(client.message().await.get("from"), Some(format!("{bob}/x").as_str()));
    Ok(())
}
