//! Changes made through the API or ad-hoc commands on one node must be visible on its peers and audited exactly once.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tests::support::process::DOMAIN;

use super::Fleet;
use crate::{
    api::client::ApiClient,
    commands::Operator,
    fixture::{PASSWORD, eventually},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_changes_are_visible_on_peers() -> Result<()> {
    let fleet = Fleet::start().await?;
    tokio::task::block_in_place(|| {
        let owner = format!("owner@{DOMAIN}");
        let home = fleet.nodes[0].home();
        let token = home.hearth(&["token", "add", "fleet", "--owner", &owner, "--role", "owner"], "")?;
        let client_for = |index: usize| ApiClient::new(fleet.nodes[index].addresses().admin.unwrap(), token.trim());
        let first = client_for(0);
        let second = client_for(1);
        first.put("/cluster", &json!({ "enabled": true }));
        eventually(|| second.get("/cluster").json()["members"] == 3)?;

        let new = json!({ "jid": format!("eve@{DOMAIN}"), "password": PASSWORD });
        let eve = format!("/accounts/eve@{DOMAIN}");
        let lock = json!({ "reason": "spam" });
        let expect_at_second =
            |path: &str, condition: &dyn Fn(&Value) -> bool| eventually(|| condition(&second.get(path).json()));
        first.post("/accounts", &new).is(201);
        expect_at_second(&eve, &|eve| eve["lock"].is_null() && eve["jid"].is_string())?;
        first.put(&format!("{eve}/lock"), &lock).is(200);
        expect_at_second(&eve, &|eve| eve["lock"]["reason"] == "spam")?;
        first
            .put("/properties/roster.max_items", &json!({ "value": 91 }))
            .is(200);
        expect_at_second("/properties/roster.max_items", &|property| property["value"] == 91)?;
        first
            .put(
                &format!("/administrators/eve@{DOMAIN}"),
                &json!({ "role": "read-only" }),
            )
            .is(204);
        expect_at_second("/administrators", &|list| {
            list["administrators"].as_array().is_some_and(|all| all.len() == 2)
        })?;
        first.delete(&eve).is(200);
        expect_at_second(&eve, &|eve| eve["type"] == "urn:hearth:problem:no-account")?;

        expect_other_changes_visible(&first, [&second, &client_for(2)])?;

        // A token created on one node is valid on all of them until it is revoked on any.
        let created = first
            .post("/tokens", &json!({ "name": "other", "role": "read-only" }))
            .json();
        let other = ApiClient::new(
            second.address,
            created["token"].as_str().context("response has no token")?,
        );
        other.get("/server").is(200);
        first.delete("/tokens/other").is(204);
        other.get("/server").is(401);

        for (action, target) in [
            ("account.add", format!("eve@{DOMAIN}")),
            ("account.lock", format!("eve@{DOMAIN}")),
            ("property.set", "roster.max_items".to_owned()),
            ("admin.grant", format!("eve@{DOMAIN}")),
            ("account.delete", format!("eve@{DOMAIN}")),
            ("token.add", "other".to_owned()),
            ("token.revoke", "other".to_owned()),
        ] {
            let record = second.get(&format!("/audit?act={action}&target={target}")).json();
            let entries = record["acts"].as_array().context("audit response has no entry list")?;
            ensure!(entries.len() == 1, "{action} {target}: {entries:?}");
            ensure!(entries[0]["actor"] == format!("token fleet of {owner}"), "{entries:?}");
            ensure!(
                entries[0]["node"] == "n1" && entries[0]["outcome"] == "done",
                "{entries:?}"
            );
        }
        Ok(())
    })
}

/// Changes groups, account data, properties and hosts on one node. Asserts that its peers see each change and that each
/// is audited once.
fn expect_other_changes_visible(first: &ApiClient, others: [&ApiClient; 2]) -> Result<()> {
    let expect_at_others = |path: &str, condition: &dyn Fn(&Value) -> bool| {
        let everywhere = || others.iter().all(|other| condition(&other.get(path).json()));
        eventually(everywhere).with_context(|| path.to_owned())
    };
    let jid = format!("ann@{DOMAIN}");
    let group = format!("/groups/{DOMAIN}/staff");
    let account = format!("/accounts/{jid}");
    first
        .post("/accounts", &json!({ "jid": jid, "password": PASSWORD }))
        .is(201);
    first
        .post("/groups", &json!({ "host": DOMAIN, "name": "staff" }))
        .is(201);
    expect_at_others(&group, &|group| group["members"] == 0)?;
    first
        .post(&format!("{group}/members"), &json!({ "members": [jid] }))
        .is(200);
    expect_at_others(&format!("{group}/members"), &|page| {
        page["members"][0]["jid"] == jid.as_str()
    })?;
    first
        .put(&format!("{group}/sharing"), &json!({ "shown_to": "host" }))
        .is(200);
    expect_at_others(&group, &|group| group["sharing"]["shown_to"] == "host")?;

    first
        .put(&format!("{account}/vcard"), &json!({ "full_name": "Ann" }))
        .is(200);
    expect_at_others(&format!("{account}/vcard"), &|card| {
        card["fields"]["full_name"] == "Ann"
    })?;
    first
        .put(&format!("{account}/roster/nurse@x.test"), &json!({ "name": "Nurse" }))
        .is(204);
    expect_at_others(&format!("{account}/roster?text=nurse"), &|page| {
        page["contacts"][0]["name"] == "Nurse"
    })?;
    first.delete(&format!("{account}/roster/nurse@x.test")).is(204);
    expect_at_others(&format!("{account}/roster?text=nurse"), &|page| {
        page["contacts"] == json!([])
    })?;
    first
        .send("PUT", &format!("{account}/blocked/spam.test"), &[], "")
        .is(204);
    expect_at_others(&format!("{account}/blocked"), &|page| {
        page["blocked"] == json!(["spam.test"])
    })?;
    first.delete(&format!("{account}/blocked/spam.test")).is(204);
    expect_at_others(&format!("{account}/blocked"), &|page| page["blocked"] == json!([]))?;

    first
        .put("/settings", &json!({ "values": { "audit.retention_days": 300 } }))
        .is(204);
    expect_at_others("/properties/audit.retention_days", &|property| property["value"] == 300)?;
    let change = first.get("/history?name=audit.retention_days&limit=1").json();
    let change = change["changes"][0]["id"]
        .as_str()
        .context("property history is empty")?
        .to_owned();
    first.send("POST", &format!("/history/{change}/undo"), &[], "").is(200);
    expect_at_others("/properties/audit.retention_days", &|property| {
        property["source"] == "default"
    })?;

    first.post("/hosts", &json!({ "domain": "fleet.test" })).is(201);
    expect_at_others("/hosts", &|list| list.to_string().contains("fleet.test"))?;
    first.delete(&format!("{group}/members/{jid}")).is(204);
    expect_at_others(&format!("{group}/members"), &|page| page["members"] == json!([]))?;
    first.delete(&group).is(204);
    expect_at_others(&group, &|group| group["type"] == "urn:hearth:problem:no-group")?;

    for action in [
        "group.create",
        "group.members.add",
        "group.change",
        "account.vcard.set",
        "account.contact.set",
        "account.contact.remove",
        "account.block",
        "account.unblock",
        "property.set-all",
        "property.undo",
        "host.add",
        "group.members.remove",
        "group.delete",
    ] {
        let record = others[1].get(&format!("/audit?act={action}")).json();
        let entries = record["acts"].as_array().context("audit response has no entry list")?;
        ensure!(
            entries.len() == 1 && entries[0]["outcome"] == "done" && entries[0]["node"] == "n1",
            "{action}: {entries:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ad_hoc_command_changes_are_visible_on_peers() -> Result<()> {
    let fleet = Fleet::start().await?;
    let owner = format!("owner@{DOMAIN}");
    let token = tokio::task::block_in_place(|| {
        let home = fleet.nodes[0].home();
        home.hearth(&["token", "add", "fleet", "--owner", &owner, "--role", "owner"], "")
    })?;
    let second = ApiClient::new(fleet.nodes[1].addresses().admin.unwrap(), token.trim());
    tokio::task::block_in_place(|| {
        second.put("/cluster", &json!({ "enabled": true }));
        eventually(|| second.get("/cluster").json()["members"] == 3)
    })?;
    let mut operator = Operator::connect(fleet.nodes[0].addresses().c2s_tls, &owner).await;
    let eve = format!("eve@{DOMAIN}");
    let command = |name: &str| format!("http://jabber.org/protocol/admin#{name}");
    let new: [(&str, &[&str]); 2] = [("accountjid", &[&eve]), ("password", &[PASSWORD])];
    operator.run(&command("add-user"), &new).await;
    let expect_at_second = |condition: &dyn Fn(&Value) -> bool| {
        let path = format!("/accounts/{eve}");
        tokio::task::block_in_place(|| eventually(|| condition(&second.get(&path).json())))
    };
    expect_at_second(&|eve| eve["lock"].is_null() && eve["jid"].is_string())?;
    // Locking the account on one node must close its session on another.
    let mut eve_session = Operator::connect(fleet.nodes[2].addresses().c2s_tls, &eve).await;
    operator
        .run(&command("disable-user"), &[("accountjids", &[&eve])])
        .await;
    expect_at_second(&|eve| eve["lock"].is_object())?;
    eve_session.expect_end().await;
    tokio::task::block_in_place(|| {
        for action in ["account.add", "account.lock"] {
            let record = second.get(&format!("/audit?act={action}&target={eve}")).json();
            let entries = record["acts"].as_array().context("audit response has no entry list")?;
            ensure!(
                entries.len() == 1 && entries[0]["actor"] == owner.as_str(),
                "{action}: {entries:?}"
            );
        }
        Ok(())
    })
}
