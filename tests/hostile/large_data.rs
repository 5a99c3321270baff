//! Reading data that an account stored or sent within its limits must not take disproportionate memory.

use futures_util::future::join_all;
use testkit::client::Client;
use tests::support::process::{Home, Server};

use crate::peak_memory::{PASSWORD, PeakMemory, log_in};

/// Allowed server memory growth.
const GROWTH_KIB: u64 = 100 * 1024;
/// Number of sessions in addition to `owner`. The default limit is ten per account.
const SESSIONS: usize = 9;
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";

/// A server whose memory is being monitored, and one account with the maximum number of sessions.
pub(crate) struct Attack {
    server: Server,
    peak: PeakMemory,
    kib_before: u64,
    pub(crate) owner: Client,
    pub(crate) sessions: Vec<Client>,
}

impl Attack {
    pub(crate) async fn start() -> Self {
        // This would take minutes at the default rate limit.
        let home = Home::new().unwrap();
        let home = home.with("HEARTH_PROPERTIES__C2S__BYTES_PER_SECOND", "1000000000");
        let server = home.start().unwrap();
        server.home().add_account("mallory", PASSWORD).unwrap();
        let owner = log_in(&server, "mallory", "owner").await;
        let mut sessions = Vec::new();
        for number in 0..SESSIONS {
            sessions.push(log_in(&server, "mallory", &format!("s{number}")).await);
        }
        let peak = PeakMemory::watch(&server);
        Self {
            server,
            kib_before: peak.kib(),
            peak,
            owner,
            sessions,
        }
    }

    /// Sends a request concurrently from every session except `owner`, and asserts that each succeeds.
    async fn request_from_all(&mut self, kind: &str, payload: &str) {
        let responses = self
            .sessions
            .iter_mut()
            .map(|session| session.send_iq(kind, None, payload));
        for response in join_all(responses).await {
            assert_eq!(response.get("type"), Some("result"), "{}", response.to_xml());
        }
    }

    pub(crate) fn finish(self) {
        self.finish_within(GROWTH_KIB);
    }

    /// Asserts that memory grew by less than `growth_kib`, then stops the server.
    pub(crate) fn finish_within(self, growth_kib: u64) {
        let grown = self.peak.kib() - self.kib_before;
        println!("{} of {} MiB", grown / 1024, growth_kib / 1024);
        assert!(grown < growth_kib);
        drop((self.owner, self.sessions));
        let (_, status) = self.server.stop().unwrap();
        assert!(status.success(), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_messages_are_loaded_incrementally() {
    const MESSAGES: usize = 100;
    let mut attack = Attack::start().await;
    for session in attack.sessions.iter_mut().chain([&mut attack.owner]) {
        session.send_initial_presence().await;
    }
    // Only `owner` reads, so messages for the other sessions back up in the database.
    let to = attack.owner.jid.to_bare();
    let text = "M".repeat(250_000);
    for number in 0..MESSAGES {
        let message = format!("<message to='{to}' type='chat' id='m{number}'><body>{text}</body></message>");
        attack.owner.send(message).await;
        attack.owner.message().await;
    }
    let reading = attack.sessions.iter_mut().map(async |session| {
        for number in 0..MESSAGES {
            assert_eq!(session.message().await.get("id"), Some(&*format!("m{number}")));
        }
    });
    join_all(reading).await;
    attack.request_from_all("set", "<query xmlns='urn:xmpp:mam:2'/>").await;
    attack.finish();
}

/// Parsed into a tree, each of these items takes 16 times its serialized size.
#[tokio::test(flavor = "multi_thread")]
async fn tag_heavy_items_are_parsed_incrementally() {
    let mut attack = Attack::start().await;
    let publish = |id: usize| {
        let item = format!(
            "<item id='{id}'><x xmlns='urn:x'>{}</x></item>",
            "<a b='' c='' d='' e='' f=''/>".repeat(1300)
        );
        let options =
            "<x xmlns='jabber:x:data' type='submit'><field var='pubsub#max_items'><value>max</value></field></x>";
        format!(
            "<pubsub xmlns='{PUBSUB}'><publish node='n'>{item}</publish><publish-options>{options}</publish-options></pubsub>"
        )
    };
    // These requests are serialized because they modify the same PubSub node.
    let publishing = attack.sessions.iter_mut().map(async |session| {
        for id in 0..30 {
            session
                .send(format!("<iq type='set' id='p{id}'>{}</iq>", publish(id)))
                .await;
        }
        for _ in 0..30 {
            session.receive(|stanza| stanza.name == "iq").await;
        }
    });
    join_all(publishing).await;
    let items = format!("<pubsub xmlns='{PUBSUB}'><items node='n'/></pubsub>");
    let response = attack.owner.send_iq("get", None, &items).await.to_xml();
    assert!((2..6).contains(&response.matches("<item ").count()));
    attack.request_from_all("get", &items).await;
    attack.finish();
}

#[tokio::test(flavor = "multi_thread")]
async fn long_affiliation_lists_are_loaded_sequentially() {
    let mut attack = Attack::start().await;
    let create = format!("<pubsub xmlns='{PUBSUB}'><create node='n'/></pubsub>");
    attack.owner.send_iq("set", None, &create).await;
    let list = |entries: &str| {
        format!("<pubsub xmlns='{PUBSUB}#owner'><affiliations node='n'>{entries}</affiliations></pubsub>")
    };
    for first in (0..8_000).step_by(1000) {
        let member = |number| format!("<affiliation jid='{number}@example.org' affiliation='member'/>");
        let entries: String = (first..first + 1000).map(member).collect();
        let response = attack.owner.send_iq("set", None, &list(&entries)).await;
        assert_eq!(response.get("type"), Some("result"), "{}", response.to_xml());
    }
    attack.request_from_all("get", &list("")).await;
    attack.finish();
}
