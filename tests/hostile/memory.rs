//! Clients that request large responses but never consume them must not exhaust server memory.

use std::{fs, future::pending, time::Duration};

use futures_util::future::join_all;
use testkit::{client::Client, wire::WireEvent};
use tests::support::process::{DOMAIN, Home, Server};

use crate::{
    cycles::resident_kib,
    peak_memory::{PASSWORD, log_in},
};

/// Number of concurrent connections per attack.
const CONNECTIONS: usize = 4;
/// Number of requests on each connection.
const REQUESTS: usize = 3_000;
/// Size of the photo in each vCard. The default quota is slightly larger.
const PHOTO_BYTES: usize = 190_000;
/// Allowed server memory growth.
const GROWTH_KIB: u64 = 200 * 1024;
/// Maximum CPU time between two samples for the server to count as idle, in 10 ms ticks.
const IDLE_TICKS: u64 = 2;
/// Number of consecutive idle samples required.
const IDLE_SAMPLES: u32 = 3;
/// Timeout for the server to become idle.
const TIMEOUT: Duration = Duration::from_secs(180);
/// A well-behaved account, used to check that the server stays responsive.
const WITNESS: &str = "romeo";

const VCARD: &str = "<vCard xmlns='vcard-temp'/>";
const ROSTER: &str = "<query xmlns='jabber:iq:roster'/>";

/// One attack variant, run from its own account.
struct Attack {
    account: &'static str,
    /// Payload of each request.
    payload: &'static str,
    /// If set, the client reads everything but never acks. Otherwise it never reads.
    has_stream_management: bool,
}

const ATTACKS: [Attack; 3] = [
    Attack {
        account: "mallory1",
        payload: VCARD,
        has_stream_management: false,
    },
    Attack {
        account: "mallory2",
        payload: ROSTER,
        has_stream_management: false,
    },
    Attack {
        account: "mallory3",
        payload: VCARD,
        has_stream_management: true,
    },
];

#[tokio::test(flavor = "multi_thread")]
async fn unconsumed_responses_do_not_exhaust_memory() {
    let home = Home::new().unwrap().with_database().unwrap();
    home.hearth(&["account", "import"], &accounts()).unwrap();
    let server = home.start().unwrap();
    let mut witness = log_in(&server, WITNESS, "sofa").await;
    let kib = resident_kib(&server);
    for attack in &ATTACKS {
        let mut clients = Vec::new();
        for number in 0..CONNECTIONS {
            clients.push(log_in(&server, attack.account, &format!("r{number}")).await);
        }
        let response = clients[0].send_iq("get", None, attack.payload).await;
        assert!(response.to_xml().len() >= PHOTO_BYTES, "responses must be large");
        let floods = join_all(clients.into_iter().map(|client| flood(client, attack)));
        let watching = tokio::time::timeout(TIMEOUT, watch(&server, &mut witness, kib, attack));
        tokio::select! {
            _ = floods => unreachable!("floods never complete"),
            is_idle = watching => is_idle.expect("timed out waiting for the server to become idle"),
        }
    }
    drop(witness);
    let (_, status) = server.stop().unwrap();
    assert!(status.success(), "{status}");
}

/// Builds an XEP-0227 import in which the attacker's accounts are filled to their quotas.
fn accounts() -> String {
    let photo = "A".repeat(PHOTO_BYTES);
    let card = format!("<vCard xmlns='vcard-temp'><PHOTO><BINVAL>{photo}</BINVAL></PHOTO></vCard>");
    let long = "x".repeat(999);
    let groups: String = (0..4).map(|number| format!("<group>{number}{long}</group>")).collect();
    let contacts: String = (0..200)
        .map(|number| format!("<item jid='nobody{number}@{DOMAIN}' name='{long}'>{groups}</item>"))
        .collect();
    let roster = format!("<query xmlns='jabber:iq:roster'>{contacts}</query>");
    let attackers: String = ATTACKS
        .iter()
        .map(|attack| {
            let name = attack.account;
            format!("<user name='{name}' password='{PASSWORD}'>{card}{roster}</user>")
        })
        .collect();
    format!(
        "<server-data xmlns='urn:xmpp:pie:0'><host jid='{DOMAIN}'>{attackers}\
         <user name='{WITNESS}' password='{PASSWORD}'/></host></server-data>"
    )
}

/// Pipelines all requests and holds the connection open. Never returns.
async fn flood(mut client: Client, attack: &Attack) {
    if attack.has_stream_management {
        client.send("<enable xmlns='urn:xmpp:sm:3'/>").await;
    }
    let request = format!("<iq type='get' id='1'>{}</iq>", attack.payload);
    client.send(request.repeat(REQUESTS)).await;
    while attack.has_stream_management && client.wire.read().await != WireEvent::Disconnected {}
    pending::<()>().await;
}

/// Samples memory until the server is idle, checking that it still responds to `witness`.
async fn watch(server: &Server, witness: &mut Client, kib_before: u64, attack: &Attack) {
    let mut ticker = tokio::time::interval(Duration::from_secs(1));
    let mut ticks = 0;
    let mut idle_samples = 0;
    while idle_samples < IDLE_SAMPLES {
        ticker.tick().await;
        witness.receive_all().await;
        let grown = resident_kib(server).saturating_sub(kib_before);
        assert!(
            grown < GROWTH_KIB,
            "memory grew by {grown} KiB from {kib_before} KiB during the attack by {}",
            attack.account
        );
        let now = cpu_ticks(server);
        idle_samples = if now - ticks <= IDLE_TICKS { idle_samples + 1 } else { 0 };
        ticks = now;
    }
}

/// Returns the server's CPU time in 10 ms ticks.
fn cpu_ticks(server: &Server) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{}/stat", server.id())).unwrap();
    // Skip past `comm` (field 2), which may contain spaces. `utime` and `stime` are fields 14 and 15.
    let (_, fields) = stat.rsplit_once(") ").unwrap();
    let times = fields.split(' ').skip(11).take(2);
    times.map(|time| time.parse::<u64>().unwrap()).sum()
}
