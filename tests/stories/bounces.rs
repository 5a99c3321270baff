//! XEP-0198: acks for messages that bounce.

use testkit::{
    server::{HOST, Server},
    sm_client::SmClient,
};

/// Returns one message that the router rejects and one that the stream rejects as malformed.
fn rejected_messages() -> [String; 2] {
    [HOST, "@"].map(|to| format!("<message type='chat' id='m' to='{to}'><body>1</body></message>"))
}

#[tokio::test]
async fn ack_does_not_overtake_bounce() {
    let server = Server::start().await;
    for message in rejected_messages() {
        let mut romeo = SmClient::user(&server, "romeo").await;
        romeo.send(&format!("{message}<r xmlns='urn:xmpp:sm:3'/>")).await;
        while romeo.next_ack().await == 0 {}
        assert_eq!(romeo.received(), 1, "{message}");
    }
}

#[tokio::test]
async fn resumption_counts_rejected_message_unless_bounce_may_be_lost() {
    let server = Server::start().await;
    for message in rejected_messages() {
        for (has_arrived, outcome, handled) in [
            (true, "resumed", Some("1")),
            (false, "resumed", Some("1")),
            (true, "failed", Some("1")),
            (false, "failed", None),
        ] {
            let mut romeo = SmClient::user(&server, "romeo").await;
            romeo.send(&message).await;
            assert_eq!(romeo.stanza().await.get("type"), Some("error"));
            romeo.settle().await;
            if outcome == "failed" {
                romeo.acknowledge_count(u32::from(has_arrived)).await;
                romeo.wire.send("</stream:stream>").await;
                romeo.wait_for_close().await;
            }

            let mut lost = romeo.drop_connection();
            lost.received = u32::from(has_arrived);
            let (reply, _wire) = lost.request_resume(&server, &lost.jid).await;
            assert_eq!((reply.name.as_str(), reply.get("h")), (outcome, handled), "{message}");
        }
    }
}
