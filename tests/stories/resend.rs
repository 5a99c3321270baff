//! A message that is resent after a broken stream is stored and delivered once. A deliberate repeat is not a resend.

use protocol::{Element, Jid, ns};
use router::AckGuard;
use testkit::{
    client::{Client, Connect},
    server::{PASSWORD, Server},
    sm_client::{ResumeState, SmClient, bodies},
    test_servers::ServerCluster,
    wait,
};

const RESOURCE: &str = "script";

/// How a stream ends after sending the message.
#[derive(Debug, Clone, Copy, PartialEq)]
enum End {
    Close,
    DropAfterAck,
    DropBeforeAck,
}

/// How a stream begins.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Start {
    WithoutAcks,
    WithAcks,
    Resume,
    FailedResume,
    /// Resumption fails on node 1, and the client then logs in on another connection.
    ReconnectAfterFailedResume,
}

/// A sender that sends the same message on each of its streams.
struct Script<'a> {
    servers: &'a ServerCluster,
    account: Jid,
    recipient: Client,
    previous: Option<ResumeState>,
}

#[tokio::test]
async fn message_is_deduplicated_only_after_broken_stream() {
    let servers = ServerCluster::open(2).await;
    for (first, end) in [
        (Start::WithoutAcks, End::Close),
        (Start::WithoutAcks, End::DropBeforeAck),
        (Start::WithAcks, End::Close),
        (Start::WithAcks, End::DropAfterAck),
        (Start::WithAcks, End::DropBeforeAck),
    ] {
        for second in [
            Start::WithoutAcks,
            Start::WithAcks,
            Start::Resume,
            Start::FailedResume,
            Start::ReconnectAfterFailedResume,
        ] {
            let expected = match (first, end, second) {
                (Start::WithoutAcks, _, Start::Resume) => continue,
                (Start::WithoutAcks, ..) | (.., Start::WithoutAcks) | (_, End::Close, Start::WithAcks) => 2,
                // A client that has logged out has nothing to resume.
                (_, End::Close, _) => continue,
                (_, End::DropAfterAck, Start::WithAcks | Start::Resume) => 2,
                _ => 1,
            };
            for node in [1, 2] {
                let mut script = Script::new(&servers).await;
                script.run(1, first, 1, end).await;
                script.run(node, second, 1, End::Close).await;
                let case = format!("{first:?}, {end:?}, then {second:?} on node {node}");
                script.assert_copies(expected, &case).await;
            }
        }
    }
}

#[tokio::test]
async fn deliberate_repeats_are_delivered_after_broken_stream() {
    let servers = ServerCluster::open(2).await;
    let mut script = Script::new(&servers).await;
    script.run(1, Start::WithAcks, 1, End::DropBeforeAck).await;
    script.run(1, Start::WithAcks, 2, End::Close).await;
    script.run(1, Start::WithAcks, 1, End::DropAfterAck).await;
    script.run(2, Start::WithAcks, 1, End::Close).await;
    script.assert_copies(4, "only the second message is a resend").await;
}

impl<'a> Script<'a> {
    async fn new(servers: &'a ServerCluster) -> Self {
        Self {
            servers,
            account: servers.server(1).account("romeo").await,
            recipient: servers.server(1).user("juliet").await,
            previous: None,
        }
    }

    /// Sends the message `count` times on one stream, and waits until all nodes have processed the stream's end.
    async fn run(&mut self, node: usize, start: Start, count: u32, end: End) {
        let servers = self.servers;
        let server = servers.server(node);
        let mut client = self.connect(server, start).await;
        let session = server
            .router
            .directory()
            .find(&client.jid)
            .expect("session should be bound");
        let has_acks = start != Start::WithoutAcks;
        if has_acks && end == End::DropBeforeAck {
            // An unsettled guard keeps the message out of `h`, as a slow commit would.
            drop(AckGuard::new(&session, 1));
        }

        let to = self.recipient.jid.to_bare();
        let message = format!("<message to='{to}' type='chat' id='1'><body>1</body></message>");
        for _ in 0..count {
            client.send(&message).await;
        }
        client.receive_all().await;
        if has_acks && end != End::DropBeforeAck {
            client.settle().await;
        }

        if end == End::Close {
            client.wire.send("</stream:stream>").await;
            session.ended().await;
        } else if has_acks {
            self.previous = Some(client.drop_connection());
            wait::until(|| !session.stats.is_connected()).await;
        } else {
            drop(client);
            session.ended().await;
        }
        servers.cluster().settle().await;
    }

    async fn connect(&mut self, server: &Server, start: Start) -> SmClient {
        let unknown = ResumeState {
            id: "unknown".to_owned(),
            received: 0,
            sent: 0,
            jid: self.account.clone(),
        };
        let login = Connect::DirectTls(server.direct_tls).log_in(&self.account, PASSWORD);
        let mut unbound = login.await.expect("login should succeed");
        match start {
            Start::WithoutAcks | Start::WithAcks => {}
            Start::Resume => {
                let mut previous = self.previous.take().expect("a stream should be resumable");
                let reply = previous.request_resume_on(&mut unbound.wire).await;
                assert_eq!(reply.name, "resumed");
                previous.sent = reply.get("h").and_then(|h| h.parse().ok()).expect("valid count");
                return previous.into_client(unbound.wire);
            }
            Start::FailedResume => assert_eq!(unknown.request_resume_on(&mut unbound.wire).await.name, "failed"),
            Start::ReconnectAfterFailedResume => {
                let (reply, _) = unknown.request_resume(self.servers.server(1), &self.account).await;
                assert_eq!(reply.name, "failed");
                self.servers.cluster().settle().await;
            }
        }

        let client = unbound.bind(RESOURCE).await.expect("bind should succeed");
        if start == Start::WithoutAcks {
            return SmClient::new(client.jid, client.wire, None);
        }
        SmClient::enable(client).await
    }

    async fn assert_copies(&mut self, expected: usize, case: &str) {
        let delivered = bodies(&self.recipient.receive_all().await);
        assert_eq!(delivered.len(), expected, "delivered: {case}");

        let mut sender = self.servers.server(1).client(&self.account, "audit").await;
        for client in [&mut self.recipient, &mut sender] {
            client.send_iq("set", None, "<query xmlns='urn:xmpp:mam:2'/>").await;
            let is_result = |stanza: &&Element| stanza.find("result", ns::MAM).is_some();
            let stored = client.unread().iter().filter(is_result).count();
            assert_eq!(stored, expected, "stored for {}: {case}", client.jid);
        }
    }
}
