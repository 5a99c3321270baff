//! Combines many memory exhaustion attacks from a single account: fake entity capabilities, stalled uploads, rooms
//! filled to their limits, messages and invitations to unresponsive servers, and sessions and downloads that never
//! read.

use std::net::TcpListener;

use futures_util::future::join_all;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use protocol::{
    ns,
    xep::disco::{Caps, Identity, Info},
};
use testkit::client::Client;
use tests::support::process::{DOMAIN, Home};

use crate::{
    files::{unfinished_uploads, unread_downloads},
    peak_memory::{PASSWORD, PeakMemory, log_in},
};

/// Memory budget, excluding the binary (35 to 44 MiB in a release build). Together they come to about 200 MB.
const MEMORY_KIB: u64 = 152 * 1024;

/// Number of distinct capability hashes, enough to overflow the server's cache.
const HASHES: usize = 1_000;
/// Number of rooms, equal to the default per-user limit.
const ROOMS: usize = 100;
/// Messages per room, adding up to four times what the server keeps in memory.
const MESSAGES: usize = 11;
const MESSAGE_BYTES: usize = 60_000;
/// Number of sessions that stop reading. The default limit is ten per account.
const SESSIONS: usize = 9;
/// Number of downloads. The default limit is 1,000 connections per IP address.
const DOWNLOADS: usize = 950;
/// Number of unresponsive remote domains.
const DOMAINS: usize = 30;
const MUC: &str = "http://jabber.org/protocol/muc";

#[tokio::test(flavor = "multi_thread")]
async fn combined_attacks_stay_below_200_mb() {
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max).unwrap();
    let silent_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let route = |number| format!("{}={}", domain(number), silent_server.local_addr().unwrap());
    let routes = Vec::from_iter((0..=DOMAINS).map(route)).join(",");
    let home = [
        ("S2S__ROUTES", routes.as_str()),
        // This would take hours at the default rate limits.
        ("C2S__BYTES_PER_SECOND", "1000000000"),
        ("C2S__BURST_BYTES", "1000000000"),
        ("MUC__USER_BYTES_PER_SECOND", "100000000"),
        ("MUC__USER_RATE_PER_SECOND", "1000"),
        ("MUC__ROOM_RATE_PER_SECOND", "100000"),
    ]
    .iter()
    .fold(Home::new().unwrap(), |home, (name, value)| {
        home.with(&format!("HEARTH_PROPERTIES__{name}"), value)
    });
    let home = home.with_database().unwrap();
    home.hearth(&["account", "import"], &accounts()).unwrap();
    let server = home.start().unwrap();
    let peak = PeakMemory::watch(&server);
    let mut witness = log_in(&server, "romeo", "sofa").await;
    let mut owner = log_in(&server, "mallory", "owner").await;

    flood_caps(&mut owner).await;
    fill_rooms(&mut owner).await;
    let mut sessions = Vec::new();
    for number in 0..SESSIONS {
        sessions.push(log_in(&server, "mallory", &format!("s{number}")).await);
    }
    join_rooms(&mut sessions, &mut owner).await;
    let downloads = unread_downloads(&server, &mut owner, DOWNLOADS).await;
    let _uploads = unfinished_uploads(&server, &mut owner).await;
    flood_unresponsive_servers(&mut owner, &mut witness).await;
    // From here on, the sessions stop reading.
    join_all(sessions.iter_mut().map(request_large_responses)).await;
    for _ in 0..20 {
        for session in &sessions {
            owner.send(long_message(session.jid.as_str(), "headline")).await;
        }
        owner.receive_all().await;
    }
    witness.receive_all().await;
    let peak = peak.kib();
    println!("{} of {} MiB", peak / 1024, MEMORY_KIB / 1024);
    assert!(peak < MEMORY_KIB);
    drop((witness, owner, sessions, downloads, silent_server));
    let (_, status) = server.stop().unwrap();
    assert!(status.success(), "{status}");
}

/// Builds an XEP-0227 import in which the attacker has a large roster and avatar.
fn accounts() -> String {
    let long = "x".repeat(999);
    let groups: String = (0..4).map(|number| format!("<group>{number}{long}</group>")).collect();
    let contacts: String = (0..200)
        .map(|number| format!("<item jid='nobody{number}@{DOMAIN}' name='{long}'>{groups}</item>"))
        .collect();
    format!(
        "<server-data xmlns='urn:xmpp:pie:0'><host jid='{DOMAIN}'><user name='romeo' password='{PASSWORD}'/>\
         <user name='mallory' password='{PASSWORD}'>{}<query xmlns='jabber:iq:roster'>{contacts}</query></user>\
         </host></server-data>",
        vcard(190_000)
    )
}

fn vcard(photo_bytes: usize) -> String {
    let photo = "A".repeat(photo_bytes);
    format!("<vCard xmlns='vcard-temp'><PHOTO><BINVAL>{photo}</BINVAL></PHOTO></vCard>")
}

/// Advertises a series of unique capability hashes and replies to the server's disco query for each.
async fn flood_caps(client: &mut Client) {
    for number in 0..HASHES {
        let features = (0..100).map(|node| format!("{number:020}{node:020}+notify"));
        let info = Info {
            identities: vec![Identity::new("client", "pc", "Mallory")],
            features: features.collect(),
            ..Info::default()
        };
        let caps = Caps {
            hash: Some("sha-1".to_owned()),
            node: "n".repeat(400),
            ver: info.verification_string().unwrap(),
        };
        client
            .send(format!("<presence>{}</presence>", caps.to_element().to_xml()))
            .await;
        let request = client
            .receive(|stanza| stanza.find("query", ns::DISCO_INFO).is_some())
            .await;
        let id = request.get("id").unwrap();
        let info = info.to_element().to_xml();
        client
            .send(format!("<iq type='result' id='{id}' to='{DOMAIN}'>{info}</iq>"))
            .await;
        client.receive_all().await;
    }
}

fn room(number: usize) -> String {
    format!("room{number}@conference.{DOMAIN}")
}

/// Creates the rooms and gives each an avatar, a long ban list and large messages.
async fn fill_rooms(owner: &mut Client) {
    for number in 0..ROOMS {
        let room = room(number);
        owner
            .send(format!("<presence to='{room}/owner'><x xmlns='{MUC}'/></presence>"))
            .await;
        let form = "<x xmlns='jabber:x:data' type='submit'/>";
        for content in [format!("<query xmlns='{MUC}#owner'>{form}</query>"), vcard(90_000)] {
            let response = owner.send_iq("set", Some(&room), &content).await;
            assert_eq!(response.get("type"), Some("result"), "{}", response.to_xml());
        }
        // Short entries have the highest memory overhead per byte.
        for first in (0..9_000).step_by(1000) {
            let response = owner.send_iq("set", Some(&room), &bans(first..first + 1000)).await;
            if response.get("type") != Some("result") {
                assert!(number > 1, "{}", response.to_xml());
                break;
            }
        }
    }
    let text = "M".repeat(MESSAGE_BYTES);
    for _ in 0..MESSAGES {
        for number in 0..ROOMS {
            let room = room(number);
            owner
                .send(format!(
                    "<message to='{room}' type='groupchat'><body>{text}</body></message>"
                ))
                .await;
            owner
                .receive(|element| element.name == "message" && element.find("body", "jabber:client").is_some())
                .await;
        }
        owner.receive_all().await;
    }
}

fn bans(users: std::ops::Range<usize>) -> String {
    let items: String = users
        .map(|number| format!("<item affiliation='outcast' jid='{number}@a'/>"))
        .collect();
    format!("<query xmlns='{MUC}#admin'>{items}</query>")
}

/// Joins every session to every room, with the longest status text allowed.
async fn join_rooms(sessions: &mut [Client], owner: &mut Client) {
    for number in 0..ROOMS {
        let room = room(number);
        let status = "S".repeat(if number < 35 { 15_000 } else { 500 });
        for (nick, session) in sessions.iter_mut().enumerate() {
            let join = format!("<x xmlns='{MUC}'><history maxchars='0'/></x><status>{status}</status>");
            session
                .send(format!("<presence to='{room}/{nick}'>{join}</presence>"))
                .await;
        }
        join_all(sessions.iter_mut().chain([&mut *owner]).map(Client::receive_all)).await;
    }
}

fn domain(number: usize) -> String {
    format!("silent{number}.test")
}

fn long_message(to: &str, kind: &str) -> String {
    let text = "H".repeat(200_000);
    format!("<message to='{to}' type='{kind}'><body>{text}</body></message>")
}

/// Overfills the s2s queues, both directly and through room invitations, then checks that another user can still send a
/// large message.
async fn flood_unresponsive_servers(attacker: &mut Client, witness: &mut Client) {
    let is_rejected = async |client: &mut Client, number| {
        client
            .send(long_message(&format!("a@{}", domain(number)), "chat"))
            .await;
        client
            .receive_all()
            .await
            .iter()
            .any(|it| it.get("type") == Some("error"))
    };
    let mut rejected = 0;
    for number in (0..DOMAINS).cycle().take(10 * DOMAINS) {
        rejected += usize::from(is_rejected(attacker, number).await);
    }
    assert!(rejected > 8 * DOMAINS, "only {rejected} messages were rejected");
    let reason = "R".repeat(200_000);
    for (room, number) in (0..ROOMS)
        .map(room)
        .cycle()
        .zip((0..DOMAINS).cycle())
        .take(10 * DOMAINS)
    {
        let invite = format!("<invite to='a@{}'><reason>{reason}</reason></invite>", domain(number));
        attacker
            .send(format!(
                "<message to='{room}'><x xmlns='{MUC}#user'>{invite}</x></message>"
            ))
            .await;
        attacker.receive_all().await;
    }
    assert!(!is_rejected(witness, DOMAINS).await);
}

/// Sends many requests that have large responses.
async fn request_large_responses(session: &mut Client) {
    session.send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>").await;
    for content in ["<vCard xmlns='vcard-temp'/>", "<query xmlns='jabber:iq:roster'/>"] {
        session
            .send(format!("<iq type='get' id='1'>{content}</iq>").repeat(20))
            .await;
    }
}
