//! In-band file transfers (XEP-0047) between local users are exempt from the client's rate limit while the recipient
//! accepts them.

use std::time::Duration;

use base::limits::Rate;
use testkit::{
    client::Client,
    server::{Server, Setup},
};
use tokio::time::timeout;

const BLOCKS: usize = 60;
const IBB: &str = "http://jabber.org/protocol/ibb";

/// Starts a server whose rate limit would need an hour for the blocks, but has enough burst for the XML around them.
async fn start() -> (Server, Client, Client) {
    let mut setup = Setup::default();
    setup.c2s.rate = Rate::per_second(100, 50_000);
    let server = Server::start_with(setup).await;
    let sender = server.user("romeo").await;
    let recipient = server.user("juliet").await;
    (server, sender, recipient)
}

/// Sends each block as soon as the recipient has answered the previous one with an IQ of type `response`.
async fn transfer(sender: &mut Client, recipient: &mut Client, payload_ns: &str, response: &str) {
    let error = "<error type='cancel'><item-not-found xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    let details = if response == "error" { error } else { "" };
    let data = "QUJD".repeat(1365);
    for seq in 0..BLOCKS {
        let id = format!("b{seq}");
        let block = format!("<data xmlns='{payload_ns}' sid='s' seq='{seq}'>{data}</data>");
        sender
            .send(format!("<iq type='set' id='{id}' to='{}'>{block}</iq>", recipient.jid))
            .await;
        recipient.receive(|stanza| stanza.get("id") == Some(&id)).await;
        recipient
            .send(format!(
                "<iq type='{response}' id='{id}' to='{}'>{details}</iq>",
                sender.jid
            ))
            .await;
        sender.receive(|stanza| stanza.get("id") == Some(&id)).await;
    }
}

#[tokio::test]
async fn accepted_transfer_is_not_throttled() {
    let (_server, mut sender, mut recipient) = start().await;
    transfer(&mut sender, &mut recipient, IBB, "result").await;
}

#[tokio::test]
async fn declined_blocks_and_other_requests_stay_throttled() {
    for (payload_ns, response) in [(IBB, "error"), ("urn:example", "result")] {
        let (_server, mut sender, mut recipient) = start().await;
        let transfer = transfer(&mut sender, &mut recipient, payload_ns, response);
        assert!(timeout(Duration::from_secs(3), transfer).await.is_err());
    }
}

testkit::across_nodes![accepted_transfer_is_not_throttled];
