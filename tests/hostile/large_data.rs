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
    pub(crate) async fn begin() -> Self {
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
    async fn all_ask(&mut self, kind: &str, payload: &str) {
        let answers = self.sessions.iter_mut().map(|session| session.ask(kind, None, payload));
        for answer in join_all(answers).await {
            assert_eq!(answer.get("type"), Some("result"), "{}", answer.to_xml());
        }
    }

    pub(crate) fn end(self) {
        self.end_within(GROWTH_KIB);
    }

    /// Asserts that memory grew by less than `growth_kib`, then stops the server.
    pub(crate) fn end_within(self, growth_kib: u64) {
        let grown = self.peak.kib() - self.kib_before;
        println!("{} of {} MiB", grown / 1024, growth_kib / 1024);
        assert!(grown < growth_kib);
        drop((self.owner, self.sessions));
        let (_, status) = self.server.stop().unwrap();
        assert!(status.success(), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_messages_are_read_from_the_database_bit_by_bit() {
    const MESSAGES: usize = 100;
    let mut attack = Attack::begin().await;
    for session in attack.sessions.iter_mut().chain([&mut attack.owner]) {
        session.available().await;
    }
    // Only `owner` reads, so messages for the other sessions back up in the database.
    let (to, text) = (attack.owner.jid.to_bare(), "M".repeat(250_000));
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
    attack.all_ask("set", "<query xmlns='urn:xmpp:mam:2'/>").await;
    attack.end();
}

/// Parsed into a tree, each of these items takes 16 times its serialized size.
#[tokio::test(flavor = "multi_thread")]
async fn items_of_many_short_tags_are_parsed_bit_by_bit() {
    let mut attack = Attack::begin().await;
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
    let answer = attack.owner.ask("get", None, &items).await.to_xml();
    assert!((2..6).contains(&answer.matches("<item ").count()));
    attack.all_ask("get", &items).await;
    attack.end();
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lists_of_a_node_are_read_one_after_another() {
    let mut attack = Attack::begin().await;
    let create = format!("<pubsub xmlns='{PUBSUB}'><create node='n'/></pubsub>");
    attack.owner.ask("set", None, &create).await;
    let list = |entries: &str| {
        format!("<pubsub xmlns='{PUBSUB}#owner'><affiliations node='n'>{entries}</affiliations></pubsub>")
    };
    for first in (0..8_000).step_by(1000) {
        let member = |number| format!("<affiliation jid='{number}@example.org' affiliation='member'/>");
        let entries: String = (first..first + 1000).map(member).collect();
        let answer = attack.owner.ask("set", None, &list(&entries)).await;
        assert_eq!(answer.get("type"), Some("result"), "{}", answer.to_xml());
    }
    attack.all_ask("get", &list("")).await;
    attack.end();
}
