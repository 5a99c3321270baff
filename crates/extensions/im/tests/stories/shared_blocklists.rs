//! Shared blocklists (RTBL): the server subscribes, fetches all items and applies later changes.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::{fmt::Write as _, sync::Arc};

use antispam::{Antispam, rtbl};
use parking_lot::Mutex;
use protocol::{Condition, Stanza, StanzaError, ns, stream::tree};
use router::{Context, RoutingState, Service, async_trait};
use storage::{SharedBlocklist, SharedListState};
use testkit::test_router::{Client, Harness, jid};

use crate::server_blocklist::add_entry;

const NODE: &str = "muc_bans_sha256";
const SELLER: &str = "seller@spam.example";

fn hashed(address: &str) -> String {
    rtbl::hash(address).map(|byte| format!("{byte:02x}")).concat()
}

/// Adds the list, or marks it as due if it already exists, and then fetches it.
async fn fetch(harness: &Harness, service: &str) -> SharedBlocklist {
    let blocklist = harness.router.storage().blocklist();
    assert!(blocklist.add_shared_list(service, NODE, "localhost", 1).await.unwrap());
    im::fetch_shared_blocklists(&harness.router.context()).await.unwrap();
    blocklist.shared_lists().await.unwrap().remove(0)
}

async fn is_blocked(harness: &Harness, address: &str) -> bool {
    harness.settled().await;
    Antispam::from_router(&harness.router)
        .blocklist
        .refresh(&harness.router)
        .await
        .unwrap();
    harness.router.blocklist().blocks(&jid(address))
}

/// Sends a request to the PubSub service that hosts the list, and asserts that it succeeds.
async fn change(author: &mut Client, owner: &str, request: &str) {
    let request = format!("<pubsub xmlns='http://jabber.org/protocol/pubsub{owner}'>{request}</pubsub>");
    author
        .sends(&format!("<iq type='set' id='p' to='pubsub.example.net'>{request}</iq>"))
        .await;
    let response = author.next_stanza().unwrap();
    assert_eq!(StanzaError::from_stanza(&response), None, "{request}");
    author.skips();
}

async fn publish(author: &mut Client, id: &str) {
    let report = "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'/>";
    change(
        author,
        "",
        &format!("<publish node='{NODE}'><item id='{id}'>{report}</item></publish>"),
    )
    .await;
}

/// Creates a harness subscribed to a list on its own PubSub service, with `SELLER` as the only entry. Also returns the
/// list's author.
async fn following() -> (Harness, Client) {
    let harness = Harness::open().await;
    let mut author = harness.client("author@example.net/desk").await;
    let form = "<x xmlns='jabber:x:data' type='submit'><field var='pubsub#max_items'><value>max</value></field>\
                <field var='pubsub#notify_retract'><value>1</value></field></x>";
    change(
        &mut author,
        "",
        &format!("<create node='{NODE}'/><configure>{form}</configure>"),
    )
    .await;
    publish(&mut author, &hashed(SELLER)).await;
    let list = fetch(&harness, "pubsub.example.net").await;
    assert_eq!((list.state, list.entries), (SharedListState::Current, 1), "{list:?}");
    assert!(is_blocked(&harness, SELLER).await);
    (harness, author)
}

#[tokio::test]
async fn publish_retract_purge_and_delete_events_are_applied() {
    let (harness, mut author) = following().await;
    assert!(!is_blocked(&harness, "eve@chat.flood.example").await);
    publish(&mut author, "flood.example").await;
    assert!(is_blocked(&harness, "eve@chat.flood.example").await);
    let retract = format!("<retract node='{NODE}'><item id='{}'/></retract>", hashed(SELLER));
    change(&mut author, "", &retract).await;
    assert!(!is_blocked(&harness, SELLER).await);
    for end in ["purge", "delete"] {
        publish(&mut author, &hashed("spam.example")).await;
        assert!(is_blocked(&harness, SELLER).await);
        change(&mut author, "#owner", &format!("<{end} node='{NODE}'/>")).await;
        assert!(!is_blocked(&harness, SELLER).await, "{end}");
    }
    let lists = harness.router.storage().blocklist().shared_lists().await.unwrap();
    assert_eq!((lists[0].state, lists[0].entries), (SharedListState::Deleted, 0));
}

#[tokio::test]
async fn multi_page_list_is_fetched_completely() {
    let (harness, mut author) = following().await;
    for number in 0..260 {
        publish(&mut author, &format!("spam{number}.example")).await;
    }
    harness.settled().await;
    let blocklist = harness.router.storage().blocklist();
    blocklist
        .remove_shared_list(blocklist.shared_lists().await.unwrap()[0].id)
        .await
        .unwrap();
    assert!(!is_blocked(&harness, SELLER).await);
    let list = fetch(&harness, "pubsub.example.net").await;
    assert_eq!((list.state, list.entries), (SharedListState::Current, 261));
}

#[tokio::test]
async fn only_publishing_service_can_change_list() {
    let (harness, _author) = following().await;
    for (from, node) in [
        ("spam.example", NODE),
        ("eve@pubsub.example.net", NODE),
        ("pubsub.example.net", "other"),
    ] {
        for change in [
            format!("<purge node='{node}'/>"),
            format!("<items node='{node}'><item id='verona.example'/></items>"),
        ] {
            let event = format!("<event xmlns='{}'>{change}</event>", ns::PUBSUB_EVENT);
            harness
                .inject(&format!("<message from='{from}' to='localhost'>{event}</message>"))
                .await;
        }
    }
    assert!(is_blocked(&harness, SELLER).await);
    assert!(!is_blocked(&harness, "verona.example").await);
}

/// A remote service that returns canned responses in order. `None` stands for a "too large" error.
struct Scripted(Mutex<Vec<Option<String>>>);

#[async_trait]
impl Service for Scripted {
    async fn receive(&self, _cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let response = self.0.lock().remove(0).ok_or(Condition::PolicyViolation)?;
        let response: Stanza = flow.stanza.result(tree::parse(response.as_bytes(), "").ok().as_ref());
        flow.send(response);
        Ok(())
    }
}

/// Builds a response with the given item IDs, using `set` as the contents of the RSM `<set/>`.
fn page(ids: &[&str], set: &str) -> Option<String> {
    let items = ids.iter().fold(String::new(), |mut items, id| {
        write!(items, "<item id='{id}'/>").unwrap();
        items
    });
    let set = (!set.is_empty()).then(|| format!("<set xmlns='{}'>{set}</set>", ns::RSM));
    let list = format!("<items node='{NODE}'>{items}</items>{}", set.unwrap_or_default());
    Some(format!("<pubsub xmlns='{}'>{list}</pubsub>", ns::PUBSUB))
}

async fn scripted() -> (Harness, Arc<Scripted>) {
    let harness = Harness::open().await;
    let service = Arc::new(Scripted(Mutex::default()));
    harness.router.services().set_remote(service.clone());
    (harness, service)
}

#[tokio::test]
async fn only_complete_fetch_removes_entries() {
    use SharedListState::{Current, Failed, Incomplete, Unsubscribed};
    let (harness, service) = scripted().await;
    let done = || Some(String::new());
    let truncated = "<last>b</last><count>9</count>";
    let ids = format!(
        "<query xmlns='{}'><item jid='rtbl.example' name='e.example'/></query>",
        ns::DISCO_ITEMS
    );
    for (responses, state, expected) in [
        (vec![done(), page(&["a.example", "two words"], "")], Current, "a"),
        (vec![done(), page(&["b.example"], "<count>9</count>")], Incomplete, "ab"),
        (
            vec![done(), page(&["c.example"], truncated), page(&["c.example"], truncated)],
            Incomplete,
            "abc",
        ),
        (vec![done(), page(&["d.example"], truncated), done()], Failed, "abc"),
        (
            vec![None, page(&["c.example"], "<last>c</last>"), page(&["d.example"], "")],
            Unsubscribed,
            "cd",
        ),
        (vec![done(), None, Some(ids)], Current, "e"),
    ] {
        *service.0.lock() = responses;
        let list = fetch(&harness, "rtbl.example").await;
        let mut blocked = String::new();
        for name in "abcde".chars() {
            blocked.extend(is_blocked(&harness, &format!("{name}.example")).await.then_some(name));
        }
        assert_eq!((list.state, blocked.as_str()), (state, expected));
        assert!(service.0.lock().is_empty());
        // The list is not due yet, so this must not send a request; the script has no responses left.
        im::fetch_shared_blocklists(&harness.router.context()).await.unwrap();
    }
}

#[tokio::test]
async fn list_cannot_block_local_hosts_own_service_or_exempt_jids() {
    let (harness, service) = scripted().await;
    let ids = [
        "localhost",
        "example.net",
        "rtbl.example",
        "spam.example",
        &hashed("juliet@localhost"),
    ];
    *service.0.lock() = vec![Some(String::new()), page(&ids, "")];
    fetch(&harness, "rtbl.example").await;
    add_entry(&harness, "friend@spam.example", true).await;
    for address in [
        "juliet@localhost",
        "pubsub.example.net",
        "rtbl.example",
        "friend@spam.example",
    ] {
        assert!(!is_blocked(&harness, address).await, "{address}");
    }
    assert!(is_blocked(&harness, SELLER).await);
}
