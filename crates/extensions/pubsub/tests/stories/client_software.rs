//! Compatibility with real clients. Each story replays requests taken from a client's source code.

use protocol::{
    ns,
    stream::tree,
    xep::data_forms::{Form, FormKind},
};
use testkit::test_router::{Client, Harness};

use crate::{JULIET, ROMEO, assert_succeeds, form, get, interested_client, owner_get, owner_set, send_iq, set};

const JULIET_BARE: &str = "juliet@localhost";
const DEVICES: &str = "eu.siacs.conversations.axolotl.devicelist";

/// Builds a publish request with options, as sent by Conversations, Gajim, Dino and Movim.
fn publish_with(node: &str, id: &str, payload: &str, options: &[(&str, &str)]) -> String {
    let options = form("publish-options", options);
    let publish = format!("<publish node='{node}'><item id='{id}'>{payload}</item></publish>");
    set(
        JULIET_BARE,
        &format!("{publish}<publish-options>{options}</publish-options>"),
    )
}

/// Reconfigures a node the way these clients do, by fetching the form and submitting all of it back.
async fn reconfigure(client: &mut Client, node: &str, changes: &[(&str, &str)]) {
    let response = send_iq(client, &owner_get(JULIET_BARE, &format!("<configure node='{node}'/>"))).await;
    let response = tree::parse(response.as_bytes(), "").unwrap();
    let configure = response.find("configure", ns::PUBSUB_OWNER).unwrap();
    let mut form = Form::find_in(configure).unwrap();
    form.kind = FormKind::Submit;
    for field in &mut form.fields {
        let name = field.var.as_deref().unwrap_or_default();
        if let Some((_, value)) = changes
            .iter()
            .find(|(var, _)| name.strip_prefix("pubsub#") == Some(*var))
        {
            field.values = vec![(*value).to_owned()];
        }
    }
    let form = form.to_element().to_xml();
    assert_succeeds(
        client,
        &owner_set(JULIET_BARE, &format!("<configure node='{node}'>{form}</configure>")),
    )
    .await;
}

fn devices(id: &str) -> String {
    format!("<list xmlns='eu.siacs.conversations.axolotl'><device id='{id}'/></list>")
}

/// Anyone sending an OMEMO message needs the recipient's keys, even without a presence subscription.
#[tokio::test]
async fn omemo_keys_are_public() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[DEVICES]).await;
    let mut romeo = interested_client(&harness, ROMEO, &[DEVICES]).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    juliet.skips();
    let open = [("persist_items", "true"), ("access_model", "open")];
    let bundle = "<bundle xmlns='eu.siacs.conversations.axolotl'><identityKey>a2V5</identityKey></bundle>";
    assert_succeeds(&mut juliet, &publish_with(DEVICES, "current", &devices("42"), &open)).await;
    juliet.skips();
    assert_succeeds(
        &mut juliet,
        &publish_with("eu.siacs.conversations.axolotl.bundles:42", "current", bundle, &open),
    )
    .await;
    let notification = romeo.next_stanza().unwrap().to_xml();
    assert!(notification.contains("<device id='42'/>"), "{notification}");
    for client in [&mut romeo, &mut tybalt] {
        for (node, part) in [
            (DEVICES, "device id='42'"),
            ("eu.siacs.conversations.axolotl.bundles:42", "a2V5"),
        ] {
            let items = send_iq(client, &get(JULIET_BARE, &format!("<items node='{node}'/>"))).await;
            assert!(items.contains(part), "{items}");
        }
    }
}

/// Non-contacts can fetch the keys regardless of which client published first, even while all clients are offline.
#[tokio::test]
async fn device_list_is_public_whichever_client_publishes_first() {
    let options = [
        ("access_model", "open"),
        ("persist_items", "true"),
        ("max_items", "max"),
    ];
    let list = devices("1");
    let plain = set(
        JULIET_BARE,
        &format!("<publish node='{DEVICES}'><item id='current'>{list}</item></publish>"),
    );
    let with_options = publish_with(DEVICES, "current", &devices("2"), &options);
    for is_plain_first in [true, false] {
        let harness = Harness::open().await;
        let mut dino = harness.client(JULIET).await;
        let mut conversations = harness.client("juliet@localhost/phone").await;
        if is_plain_first {
            assert_succeeds(&mut dino, &plain).await;
            let rejected = send_iq(&mut conversations, &with_options).await;
            assert_eq!(rejected, "conflict precondition-not-met");
            reconfigure(&mut conversations, DEVICES, &options).await;
        }
        assert_succeeds(&mut conversations, &with_options).await;
        assert_succeeds(&mut dino, &plain).await;
        dino.leaves().await;
        conversations.leaves().await;
        let mut eve = harness.online("eve@localhost/street").await;
        let items = send_iq(&mut eve, &get(JULIET_BARE, &format!("<items node='{DEVICES}'/>"))).await;
        assert!(items.contains("<device id='1'/>"), "{items}");
    }
}

/// Dino publishes its device list without options and then switches the node to open access.
#[tokio::test]
async fn node_can_be_opened_after_first_publish() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let publish = format!(
        "<publish node='urn:x:keys'><item id='current'>{}</item></publish>",
        devices("1")
    );
    assert_succeeds(&mut juliet, &set(JULIET_BARE, &publish)).await;
    let items = get(JULIET_BARE, "<items node='urn:x:keys'/>");
    assert_eq!(send_iq(&mut tybalt, &items).await, "item-not-found");
    reconfigure(&mut juliet, "urn:x:keys", &[("access_model", "open")]).await;
    assert!(send_iq(&mut tybalt, &items).await.contains("device id='1'"));
}

/// When the publish options do not match, clients reconfigure the node and retry.
#[tokio::test]
async fn client_reconfigures_node_and_republishes() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let first = "<publish node='urn:x:list'><item id='1'><p xmlns='urn:p'/></item></publish>";
    assert_succeeds(&mut juliet, &set(JULIET_BARE, first)).await;
    let options = [
        ("persist_items", "true"),
        ("max_items", "max"),
        ("access_model", "whitelist"),
        ("send_last_published_item", "never"),
        ("notify_delete", "true"),
        ("notify_retract", "true"),
    ];
    let request = publish_with("urn:x:list", "2", "<p xmlns='urn:p'/>", &options);
    assert_eq!(send_iq(&mut juliet, &request).await, "conflict precondition-not-met");
    reconfigure(&mut juliet, "urn:x:list", &options).await;
    assert_succeeds(&mut juliet, &request).await;
    let items = send_iq(&mut juliet, &get(JULIET_BARE, "<items node='urn:x:list'/>")).await;
    assert!(items.contains("id='1'") && items.contains("id='2'"), "{items}");
}

/// The options that Gajim, Dino and Movim use for bookmarks and read markers must match a node created by another
/// client.
#[tokio::test]
async fn client_options_match_private_node_defaults() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = interested_client(&harness, ROMEO, &["urn:xmpp:mds:displayed:0"]).await;
    juliet.skips();
    let displayed = "<displayed xmlns='urn:xmpp:mds:displayed:0'/>";
    let gajim = [
        ("persist_items", "true"),
        ("max_items", "max"),
        ("send_last_published_item", "never"),
        ("access_model", "whitelist"),
    ];
    let dino = [
        ("persist_items", "true"),
        ("max_items", "max"),
        ("access_model", "whitelist"),
    ];
    let without_options =
        format!("<publish node='urn:xmpp:mds:displayed:0'><item id='a@b'>{displayed}</item></publish>");
    assert_succeeds(&mut juliet, &set(JULIET_BARE, &without_options)).await;
    for (id, options) in [("c@d", &gajim[..]), ("e@f", &dino[..])] {
        assert_succeeds(
            &mut juliet,
            &publish_with("urn:xmpp:mds:displayed:0", id, displayed, options),
        )
        .await;
    }
    romeo.receives_nothing();
    let items = get(JULIET_BARE, "<items node='urn:xmpp:mds:displayed:0'/>");
    assert_eq!(send_iq(&mut romeo, &items).await, "not-allowed closed-node");
    assert_eq!(send_iq(&mut juliet, &items).await.matches("<item ").count(), 3);
    // A client cannot expose this node, even by mistake.
    let open = publish_with(
        "urn:xmpp:mds:displayed:0",
        "x@y",
        displayed,
        &[("access_model", "open")],
    );
    assert_eq!(send_iq(&mut juliet, &open).await, "conflict precondition-not-met");
    let config = form("node_config", &[("access_model", "open")]);
    let configure = format!("<configure node='urn:xmpp:mds:displayed:0'>{config}</configure>");
    assert_eq!(
        send_iq(&mut juliet, &owner_set(JULIET_BARE, &configure)).await,
        "not-acceptable text"
    );
}

/// Movim stores comments on a blog post in a node on the author's account, which friends publish to.
#[tokio::test]
async fn contacts_can_comment_on_post() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = interested_client(&harness, ROMEO, &["urn:xmpp:microblog:0"]).await;
    juliet.skips();
    let entry = "<entry xmlns='http://www.w3.org/2005/Atom'><title>On names</title></entry>";
    let options = [
        ("persist_items", "true"),
        ("max_items", "max"),
        ("itemreply", "publisher"),
        ("notify_sub", "true"),
    ];
    assert_succeeds(
        &mut juliet,
        &publish_with("urn:xmpp:microblog:0", "post", entry, &options),
    )
    .await;
    let notification = romeo.next_stanza().unwrap().to_xml();
    assert!(
        notification.contains("publisher='juliet@localhost'") && notification.contains("On names"),
        "{notification}"
    );
    let comments = "urn:xmpp:microblog:0:comments/post";
    let config = form(
        "node_config",
        &[
            ("persist_items", "true"),
            ("max_items", "max"),
            ("send_last_published_item", "on_sub"),
            ("deliver_payloads", "false"),
            ("access_model", "open"),
            ("publish_model", "open"),
            ("itemreply", "publisher"),
            ("notify_retract", "true"),
        ],
    );
    assert_succeeds(
        &mut juliet,
        &set(
            JULIET_BARE,
            &format!("<create node='{comments}'/><configure>{config}</configure>"),
        ),
    )
    .await;
    let comment = format!("<publish node='{comments}'><item id='c1'>{entry}</item></publish>");
    assert_succeeds(&mut romeo, &set(JULIET_BARE, &comment)).await;
    let items = send_iq(&mut juliet, &get(JULIET_BARE, &format!("<items node='{comments}'/>"))).await;
    assert!(items.contains("publisher='romeo@localhost'"), "{items}");
    assert_succeeds(
        &mut romeo,
        &set(
            JULIET_BARE,
            &format!("<retract node='{comments}' notify='true'><item id='c1'/></retract>"),
        ),
    )
    .await;
}

testkit::across_nodes![
    omemo_keys_are_public,
    device_list_is_public_whichever_client_publishes_first,
    node_can_be_opened_after_first_publish,
    client_options_match_private_node_defaults,
    contacts_can_comment_on_post,
];
