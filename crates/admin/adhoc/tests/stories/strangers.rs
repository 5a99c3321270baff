//! Commands that let users manage messages from strangers.

use protocol::Element;
use testkit::test_router::Client;

use crate::fixture::{Fixture, expect_completed, expect_error, expect_form, run_node};

const HOST: Option<&str> = Some("localhost");
const POLICY: &str = "urn:hearth:commands#strangers";
const HELD: &str = "urn:hearth:commands#held";

async fn submit(client: &mut Client, node: &str, session: &str, field: (&str, &str)) -> Element {
    run_node(client, HOST, node, Some(session), &[field]).await
}

#[tokio::test]
async fn user_holds_reads_releases_and_deletes_stranger_messages() {
    let fixture = Fixture::open().await;
    let harness = &fixture.harness;
    // This client has not sent presence, so it receives only IQ responses.
    let mut juliet = harness.client("juliet@localhost/commands").await;
    let text = expect_error(&run_node(&mut juliet, HOST, HELD, None, &[]).await, "not-acceptable");
    assert_eq!(text, "you have no held messages");
    let (session, form) = expect_form(&run_node(&mut juliet, HOST, POLICY, None, &[]).await);
    assert_eq!(form.get("policy"), Some("host"));
    expect_form(&submit(&mut juliet, POLICY, &session, ("policy", "burn")).await);
    expect_completed(&submit(&mut juliet, POLICY, &session, ("policy", "hold")).await);
    for name in ["friend", "seller"] {
        let from = format!("from='{name}@big.example' to='juliet@localhost'");
        let xml = format!("<message type='chat' {from}><body>I am a {name}</body></message>");
        harness.inject(&xml).await;
    }
    let mut romeo = harness.client("romeo@localhost/orchard").await;
    expect_error(&run_node(&mut romeo, HOST, HELD, None, &[]).await, "not-acceptable");

    for (sender, action, shown, done) in [
        (
            "friend@big.example",
            "release",
            "I am a friend",
            "Delivered: 1 message.",
        ),
        ("all senders", "discard", "Delete them", "Deleted: 1 message."),
    ] {
        let (session, _) = expect_form(&run_node(&mut juliet, HOST, HELD, None, &[]).await);
        let page = submit(&mut juliet, HELD, &session, ("sender", sender)).await.to_xml();
        assert!(page.contains(shown) && !page.contains("seller"), "{page}");
        let response = submit(&mut juliet, HELD, &session, ("action", action)).await.to_xml();
        assert!(response.contains(done), "{response}");
    }
    juliet.sends("<presence/>").await;
    let got: String = std::iter::from_fn(|| juliet.next_stanza())
        .map(|it| it.to_xml())
        .collect();
    assert!(got.contains("I am a friend") && !got.contains("seller"), "{got}");
}
