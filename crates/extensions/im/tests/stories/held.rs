//! Per-host and per-user policies that reject or hold messages from strangers.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use antispam::{Antispam, ReleaseCounts};
use protocol::{Kind, MessageType, Stanza, StanzaError, ns, xep::delay::Delay};
use push::Devices;
use router::{Account, Alert, Context, Feature, Providers, RoutingState, Service, async_trait};
use storage::{
    HeldMessageSource, PushDevice, PushRegistration,
    StrangerPolicy::{self, Deliver, Hold, HoldRemote, Reject, RejectRemote},
};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_router::{Client, Harness},
};

const JULIET: &str = "juliet@localhost";
const BALCONY: &str = "juliet@localhost/balcony";
const SELLER: &str = "seller@spam.example";
const BODY: &str = "<body>Buy!</body>";

async fn set_host_policy(harness: &Harness, policy: StrangerPolicy) {
    let storage = harness.router.storage();
    let host = harness.router.hosts().id("localhost").unwrap();
    storage.stranger_policies().set_for_host(host, policy).await.unwrap();
    harness.router.replace_hosts(storage.hosts().list().await.unwrap());
}

async fn set_user_policy(harness: &Harness, policy: Option<StrangerPolicy>) {
    let id = harness.account(JULIET).await.id;
    let policies = harness.router.storage().stranger_policies();
    policies.set_for_account(id, policy).await.unwrap();
    harness.router.accounts().reload_profile(JULIET);
}

/// Creates a harness whose host uses `policy`, with Juliet online.
async fn open(policy: StrangerPolicy) -> (Harness, FakeRemoteServers, Client) {
    let harness = Harness::open().await;
    set_host_policy(&harness, policy).await;
    let others = FakeRemoteServers::attach(&harness.router);
    let juliet = harness.online(BALCONY).await;
    (harness, others, juliet)
}

async fn send_from(harness: &Harness, from: &str) {
    let xml = format!("<message type='chat' from='{from}' to='{JULIET}'>{BODY}</message>");
    harness.inject(&xml).await;
}

async fn held(harness: &Harness) -> u64 {
    let id = harness.account(JULIET).await.id;
    let senders = harness.router.storage().held_messages().senders(id).await.unwrap();
    senders.iter().map(|sender| sender.messages).sum()
}

async fn release(harness: &Harness) -> ReleaseCounts {
    let account = harness.account(JULIET).await;
    Antispam::from_router(&harness.router)
        .quarantine
        .release_held(&harness.router, &account, None)
        .await
        .unwrap()
}

/// Drains the client's messages and splits them into server notices and all others.
fn messages(client: &mut Client) -> (Vec<Stanza>, Vec<Stanza>) {
    let all = std::iter::from_fn(|| client.next_stanza());
    let messages = all.filter(|stanza| matches!(stanza.kind, Kind::Message(_)));
    messages.partition(|message| message.from.as_ref().unwrap().as_str() == "localhost")
}

/// Determines whether the last message was "delivered", "held", "refused" or "dropped".
async fn outcome(harness: &Harness, juliet: &mut Client, errors: &[Stanza]) -> &'static str {
    let id = juliet.session.account.id;
    let held = harness
        .router
        .storage()
        .held_messages()
        .discard(id, None)
        .await
        .unwrap();
    let errors = errors
        .iter()
        .filter(|it| it.to_xml().contains("only accepts messages from contacts"));
    match (messages(juliet).1.len(), held, errors.count()) {
        (1, 0, 0) => "delivered",
        (0, 1, 0) => "held",
        (0, 0, 1) => "refused",
        (0, 0, 0) => "dropped",
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn user_policy_overrides_host_policy_and_exempts_contacts() {
    let (harness, others, mut juliet) = open(Deliver).await;
    harness.make_contacts(JULIET, "romeo@localhost").await;
    let mut romeo = harness.client("romeo@localhost/x").await;
    let mut colleague = harness.client("paris@localhost/x").await;
    let chat = format!("<message type='chat' to='{JULIET}'>{BODY}</message>");
    for (host, user, remote, local) in [
        (Deliver, None, "delivered", "delivered"),
        (HoldRemote, None, "held", "delivered"),
        (Hold, None, "held", "held"),
        (RejectRemote, None, "refused", "delivered"),
        (Reject, None, "refused", "refused"),
        (Reject, Some(Deliver), "delivered", "delivered"),
        (Deliver, Some(Hold), "held", "held"),
    ] {
        set_host_policy(&harness, host).await;
        set_user_policy(&harness, user).await;
        send_from(&harness, SELLER).await;
        assert_eq!(
            outcome(&harness, &mut juliet, &others.take()).await,
            remote,
            "{host:?} {user:?}"
        );
        colleague.sends(&chat).await;
        let errors = messages(&mut colleague).1;
        assert_eq!(
            outcome(&harness, &mut juliet, &errors).await,
            local,
            "{host:?} {user:?}"
        );
        romeo.sends(&chat).await;
        assert_eq!(outcome(&harness, &mut juliet, &[]).await, "delivered");
    }
}

#[tokio::test]
async fn no_message_type_bypasses_policy() {
    const EVENT: &str = "<event xmlns='http://jabber.org/protocol/pubsub#event'/>";
    let invite = |from: &str| format!("<x xmlns='{}'><invite from='{from}'/></x>", ns::MUC_USER);
    let (harness, others, mut juliet) = open(Hold).await;
    juliet
        .sends("<presence type='subscribe' to='friend@big.example'/>")
        .await;
    for (kind, from, inside, expected) in [
        ("normal", SELLER, BODY.to_owned(), "held"),
        ("headline", SELLER, BODY.to_owned(), "held"),
        ("headline", SELLER, format!("{EVENT}{BODY}"), "held"),
        (
            "normal",
            SELLER,
            "<x xmlns='jabber:x:conference' jid='a@b'/>".to_owned(),
            "held",
        ),
        (
            "chat",
            SELLER,
            "<propose xmlns='urn:xmpp:jingle-message:0' id='1'/>".to_owned(),
            "held",
        ),
        ("normal", "room@muc.big.example", invite("other@big.example"), "held"),
        // A room can vouch only for users of its own server.
        (
            "normal",
            "room@muc.big.example",
            invite("friend@big.example"),
            "delivered",
        ),
        ("normal", "room@muc.spam.example", invite("friend@big.example"), "held"),
        ("normal", "spammer@big.example", invite("friend@big.example"), "held"),
        ("normal", SELLER, "<subject>Buy!</subject>".to_owned(), "held"),
        // These cannot be stored.
        ("groupchat", "room@spam.example/x", BODY.to_owned(), "refused"),
        (
            "chat",
            SELLER,
            format!("{BODY}<no-store xmlns='urn:xmpp:hints'/>"),
            "refused",
        ),
        (
            "chat",
            SELLER,
            format!("<composing xmlns='{}'/>", ns::CHAT_STATES),
            "dropped",
        ),
        // The user may have solicited these.
        ("headline", "pubsub.big.example", EVENT.to_owned(), "delivered"),
        ("error", SELLER, String::new(), "delivered"),
    ] {
        let xml = format!("<message type='{kind}' from='{from}' to='{BALCONY}'>{inside}</message>");
        harness.inject(&xml).await;
        assert_eq!(outcome(&harness, &mut juliet, &others.take()).await, expected, "{xml}");
    }
}

/// A stand-in for the local MUC service.
struct Rooms;

#[async_trait]
impl Service for Rooms {
    async fn receive(&self, _: &Context, _: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        Ok(())
    }

    fn is_relay(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn local_room_does_not_lend_its_trust_to_strangers() {
    let (harness, _others, mut juliet) = open(Hold).await;
    let _rooms = harness.router.services().register("muc.localhost", Arc::new(Rooms));
    harness.make_contacts(JULIET, "romeo@localhost").await;
    let join = format!(
        "<presence to='room@muc.localhost/j'><x xmlns='{}'/></presence>",
        ns::MUC
    );
    juliet.sends(&join).await;
    let relayed = |name: &str, from: &str| format!("<x xmlns='{}'><{name} from='{from}'/></x>", ns::MUC_USER);
    for (kind, nickname, inside, expected) in [
        ("normal", "", relayed("invite", SELLER), "held"),
        ("normal", "", relayed("decline", SELLER), "held"),
        ("normal", "", relayed("invite", "romeo@localhost"), "delivered"),
        ("groupchat", "/seller", BODY.to_owned(), "delivered"),
        // The error goes to the room.
        ("chat", "/seller", BODY.to_owned(), "dropped"),
    ] {
        let xml =
            format!("<message type='{kind}' from='room@muc.localhost{nickname}' to='{BALCONY}'>{inside}</message>");
        harness.inject(&xml).await;
        assert_eq!(outcome(&harness, &mut juliet, &[]).await, expected, "{xml}");
    }
}

#[tokio::test]
async fn subscription_request_is_stripped_of_text() {
    let inside = "<status>Buy!</status><nick xmlns='http://jabber.org/protocol/nick'>Buy!</nick>";
    for (policy, expected) in [(Hold, "held"), (Reject, "refused")] {
        let (harness, others, mut juliet) = open(policy).await;
        let request = format!("presence type='subscribe' from='{SELLER}' to='{JULIET}'");
        harness.inject(&format!("<{request}>{inside}</presence>")).await;
        let mut got = std::iter::from_fn(|| juliet.next_stanza());
        let got = got.find(|it| matches!(it.kind, Kind::Presence(_))).unwrap();
        assert!(got.children.is_empty(), "{}", got.to_xml());
        assert_eq!(outcome(&harness, &mut juliet, &others.take()).await, expected);
    }
}

#[tokio::test]
async fn host_policy_does_not_reveal_which_accounts_exist() {
    for (policy, errors) in [(HoldRemote, 2), (Reject, 22)] {
        let (harness, others, _juliet) = open(policy).await;
        for to in [JULIET, "nobody@localhost"] {
            let xml = format!("<message type='chat' from='{SELLER}' to='{to}'>{BODY}</message>");
            for _ in 0..22 {
                harness.inject(&xml).await;
            }
            assert_eq!(others.take().len(), errors, "{policy:?} {to}");
        }
    }
}

/// Counts the stanzas for which a push service would be notified.
#[derive(Default)]
struct PushCounter(AtomicUsize);

impl Feature for PushCounter {
    fn name(&self) -> &'static str {
        "waiting"
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.push = Some(self);
    }
}

impl router::Push for PushCounter {
    fn wake_devices(&self, _: &Context, _: &Arc<Account>, _: &[Arc<PushRegistration>], _: &Alert) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn held_message_is_not_pushed_or_archived_and_keeps_its_timestamp() {
    let pushes = Arc::new(PushCounter::default());
    let harness = Harness::with_feature(pushes.clone()).await;
    set_user_policy(&harness, Some(Hold)).await;
    let id = harness.account(JULIET).await.id;
    let storage = harness.router.storage();
    let services = storage.push_registrations();
    let device = PushDevice::default();
    let enable = services.enable(id, "push.example", "n", &device, None);
    Devices::from_router(&harness.router)
        .registrations
        .apply_change(&harness.router, &*harness.account(JULIET).await, enable)
        .await
        .unwrap();
    let is_archived = async || {
        storage.log().flush().await.unwrap();
        storage.log().archive_ends(id.into()).await.unwrap().is_some()
    };
    let headline = format!("<message type='headline' from='{SELLER}' to='{JULIET}/gone'>{BODY}</message>");
    harness.inject(&headline).await;
    let at = storage.held_messages().senders(id).await.unwrap()[0].last_at;
    assert_eq!((pushes.0.load(Ordering::Relaxed), is_archived().await), (0, false));

    assert_eq!(
        release(&harness).await,
        ReleaseCounts {
            delivered: 1,
            still_held: 0
        }
    );
    assert_eq!((pushes.0.load(Ordering::Relaxed), is_archived().await), (1, true));
    assert_eq!(release(&harness).await, ReleaseCounts::default());
    let mut juliet = harness.client(BALCONY).await;
    juliet.sends("<presence/>").await;
    let got = messages(&mut juliet).1;
    assert_eq!((got.len(), got[0].kind), (1, Kind::Message(MessageType::Normal)));
    let delays = got[0].children.iter().filter(|child| child.is("delay", ns::DELAY));
    let delays: Vec<_> = delays.map(|child| child.to_element().to_xml()).collect();
    let expected = Delay::new("localhost".parse().unwrap(), at).with_reason("Held");
    assert_eq!(delays, [expected.to_element().to_xml()]);
}

#[tokio::test]
async fn repeated_release_delivers_message_once() {
    let (harness, _others, mut juliet) = open(Hold).await;
    send_from(&harness, SELLER).await;
    let id = juliet.session.account.id;
    let quarantine = harness.router.storage().held_messages();
    let message = quarantine.read(id, SELLER).await.unwrap().remove(0);
    release(&harness).await;

    // A release that times out or crashes leaves the row behind.
    let source = HeldMessageSource {
        peer: SELLER,
        origin: "spam.example",
        is_remote: true,
    };
    quarantine.add(id, &source, &message, 1).await.unwrap();
    release(&harness).await;
    harness.settled().await;

    assert_eq!(messages(&mut juliet).1.len(), 1);
    assert_eq!(held(&harness).await, 0);
}

#[tokio::test]
async fn message_is_held_before_it_is_acked() {
    let (harness, _others, _juliet) = open(Hold).await;
    let mut paris = harness.client("paris@localhost/x").await.with_acknowledgements();
    let chat = format!("<message type='chat' to='{JULIET}'>{BODY}</message>");
    paris.sends_without_waiting(&chat).await;
    testkit::wait::until(|| paris.handled() > 0).await;
    assert_eq!(held(&harness).await, 1);
}

#[tokio::test]
async fn messages_are_released_when_sender_becomes_contact() {
    for stanza in [
        format!("<message type='chat' to='{SELLER}'><body>Who are you?</body></message>"),
        format!("<presence type='subscribe' to='{SELLER}'/>"),
        format!("<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='{SELLER}'/></query></iq>"),
    ] {
        let (harness, _others, mut juliet) = open(Hold).await;
        for from in [SELLER, SELLER, "other@spam.example"] {
            send_from(&harness, from).await;
        }
        juliet.sends(&stanza).await;
        assert_eq!(
            (messages(&mut juliet).1.len(), held(&harness).await),
            (2, 1),
            "{stanza}"
        );
        send_from(&harness, SELLER).await;
        assert_eq!(messages(&mut juliet).1.len(), 1, "{stanza}");
    }
}

#[tokio::test]
async fn user_is_notified_once_without_message_text() {
    let harness = Harness::open().await;
    set_user_policy(&harness, Some(Hold)).await;
    send_from(&harness, SELLER).await;
    let mut juliet = harness.client(BALCONY).await;
    juliet.sends("<presence/>").await;
    send_from(&harness, "other@spam.example").await;
    let (notices, others) = messages(&mut juliet);
    assert_eq!((notices.len(), others.len()), (1, 0));
    let text = notices[0].to_xml();
    assert!(text.contains(SELLER) && !text.contains("Buy"), "{text}");
}

#[tokio::test]
async fn floods_leave_room_for_other_senders_other_domains_and_colleagues() {
    let (harness, others, _juliet) = open(Hold).await;
    let flood = async |times: usize, from: &dyn Fn(usize) -> String| {
        let before = held(&harness).await;
        for number in 0..times {
            send_from(&harness, &from(number)).await;
        }
        (held(&harness).await - before, others.take().len())
    };
    assert_eq!(flood(25, &|_| SELLER.to_owned()).await, (20, 5));
    assert_eq!(flood(35, &|n| format!("a@s{n}.spam.example")).await, (30, 5));
    assert_eq!(flood(330, &|n| format!("a@spam{n}.example")).await, (325, 5));
    assert_eq!(flood(1, &|_| "paris@localhost".to_owned()).await, (1, 0));
    // Messages that the user releases are exempt from the offline quota for strangers.
    let released = release(&harness).await;
    assert_eq!((released.delivered, released.still_held), (376, 0));
}

#[tokio::test]
async fn blocking_sender_deletes_held_messages() {
    let (harness, _others, mut juliet) = open(Hold).await;
    send_from(&harness, SELLER).await;
    send_from(&harness, "other@big.example").await;
    let block = "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='spam.example'/></block></iq>";
    juliet.sends(block).await;
    harness.settled().await;
    assert_eq!(held(&harness).await, 1);
}

#[tokio::test]
async fn stranger_presence_is_stripped_of_text() {
    let (harness, _others, mut juliet) = open(Reject).await;
    harness.make_contacts(JULIET, "romeo@localhost").await;
    for (from, expected) in [(SELLER, false), ("romeo@localhost/x", true)] {
        for kind in ["", "type='unavailable'"] {
            juliet.skips();
            let xml = format!("<presence {kind} from='{from}' to='{BALCONY}'><status>Buy!</status></presence>");
            harness.inject(&xml).await;
            assert_eq!(
                juliet.next_stanza().unwrap().has("status", ns::CLIENT),
                expected,
                "{xml}"
            );
        }
    }
}

#[tokio::test]
async fn new_accounts_share_held_quota_without_being_flagged() {
    let (harness, _others, _juliet) = open(Hold).await;
    for number in 0..7 {
        let from = format!("y{number}@localhost");
        let limits = router::NewAccountLimits::for_account(jiff::Timestamp::MAX, 30);
        harness
            .newly_registered_account(&from)
            .await
            .set_new_account_limits(Some(limits));
        let _online = harness.client(&format!("{from}/x")).await;
        for _ in 0..20 {
            send_from(&harness, &from).await;
        }
    }
    send_from(&harness, "paris@localhost").await;
    assert_eq!(held(&harness).await, 100 + 1);
    let senders = Antispam::from_router(&harness.router).senders.list().await.senders;
    assert!(senders.iter().all(|sender| sender.violations.is_empty()));
}
