//! Checks that thousands of aborted connections leak neither memory nor file descriptors.
//!
//! `HEARTH_CYCLES` sets the number of connections.

use std::{fs, net::SocketAddr, time::Duration};

use futures_util::{StreamExt as _, stream};
use protocol::Jid;
use testkit::{
    client::Connect,
    wire::{Wire, header},
};
use tests::support::process::{DOMAIN, Home, Server};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
};

const DEFAULT_CYCLES: u32 = 2_000;
const CONCURRENT_CONNECTIONS: usize = 32;
/// Memory growth allowed after warm-up, to account for pools and allocator overhead.
const GROWTH_KIB: u64 = 24 * 1024;
/// Descriptors that database pools may open after warming up.
const SPARE_DESCRIPTORS: usize = 8;
/// Time allowed for the server to close the last connections. Must exceed its TLS handshake timeout.
const TIMEOUT: Duration = Duration::from_secs(90);
const STARTTLS: &str = "<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>";
const PASSWORD: &str = "Vom Eise befreit";

#[tokio::test(flavor = "multi_thread")]
async fn broken_connections_leak_no_memory_or_descriptors() {
    let cycles = std::env::var("HEARTH_CYCLES").map_or(DEFAULT_CYCLES, |cycles| cycles.parse().unwrap());
    // Disable the accept rate limit, or the backlog would fill up and the kernel would drop connections.
    let no_limit = ("HEARTH_PROPERTIES__CONNECTIONS__ACCEPTS_PER_SECOND", "0");
    let home = Home::new().unwrap().with(no_limit.0, no_limit.1);
    let home = home.with_database().unwrap();
    home.add_account("mallory", PASSWORD).unwrap();
    let server = home.start().unwrap();
    let addresses = server.addresses();

    run(0..cycles / 4, addresses.c2s, addresses.c2s_tls).await;
    settle(&server, usize::MAX).await;
    let descriptors = descriptors(&server);
    let kib = resident_kib(&server);
    run(cycles / 4..cycles, addresses.c2s, addresses.c2s_tls).await;
    settle(&server, descriptors + SPARE_DESCRIPTORS).await;

    let grown = resident_kib(&server).saturating_sub(kib);
    println!("{cycles} cycles: {descriptors} descriptors, {kib} KiB, then {grown} KiB more");
    assert!(grown <= GROWTH_KIB, "memory grew by {grown} KiB from {kib} KiB");
    let account = format!("mallory@{DOMAIN}").parse().unwrap();
    let login = Connect::DirectTls(addresses.c2s_tls).log_in(&account, PASSWORD).await;
    assert!(login.is_ok(), "the server still accepts logins");
    drop(login);
    let (_, status) = server.stop().unwrap();
    assert!(status.success(), "{status}");
}

async fn run(numbers: std::ops::Range<u32>, plain: SocketAddr, tls: SocketAddr) {
    stream::iter(numbers)
        .for_each_concurrent(CONCURRENT_CONNECTIONS, |number| cycle(number, plain, tls))
        .await;
}

/// Opens and aborts one connection. `number` selects the point at which it aborts.
async fn cycle(number: u32, plain: SocketAddr, tls: SocketAddr) {
    let header = header(DOMAIN);
    let cut = header.len() * (number as usize % 97) / 97;
    match number % 50 {
        // Handshakes and logins are slow, so there are fewer of them.
        0 => drop(Wire::tls(tls, DOMAIN).await.unwrap()),
        1 => {
            let mut wire = Wire::tls(tls, DOMAIN).await.unwrap();
            wire.open(DOMAIN).await;
            wire.send("<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='SCRAM")
                .await;
        }
        2 => drop(Connect::StartTls(plain).open(DOMAIN).await),
        3 if number % 200 == 3 => disconnect_in_stanza(tls).await,
        4..=9 => drop(connect(number, tls).await),
        10..=15 => send_and_disconnect(number, tls, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03").await,
        16..=20 => send_and_disconnect(number, tls, header.as_bytes()).await,
        21..=25 => drop(connect(number, plain).await),
        26..=34 => send_and_disconnect(number, plain, &header.as_bytes()[..cut]).await,
        35..=38 => send_and_disconnect(number, plain, header.as_bytes()).await,
        39..=42 => send_and_disconnect(number, plain, format!("{header}</stream:stream>").as_bytes()).await,
        43..=45 => send_and_disconnect(number, plain, (header + STARTTLS).as_bytes()).await,
        _ => send_and_disconnect(number, plain, format!("{header}<message><body>").as_bytes()).await,
    }
}

/// Logs in, then disconnects in the middle of a stanza.
async fn disconnect_in_stanza(tls: SocketAddr) {
    let account: Jid = format!("mallory@{DOMAIN}").parse().unwrap();
    let unbound = Connect::DirectTls(tls)
        .log_in(&account, PASSWORD)
        .await
        .expect("login should succeed");
    if let Ok(mut client) = unbound.bind("sofa").await {
        client.send("<presence/><message to='nobody@localhost'><bod").await;
    }
}

/// Connects from different loopback addresses, so that no address runs out of ports.
async fn connect(number: u32, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    let [_, _, high, low] = (number % 60_000 + 512).to_be_bytes();
    socket.bind(SocketAddr::from(([127, 7, high, low], 0))).unwrap();
    socket.connect(to).await.unwrap()
}

/// Sends `bytes` and disconnects, either immediately or after reading a response.
async fn send_and_disconnect(number: u32, to: SocketAddr, bytes: &[u8]) {
    let mut socket = connect(number, to).await;
    // Write errors are expected: the server may have closed the connection.
    let _ = socket.write_all(bytes).await;
    if number.is_multiple_of(2) {
        let _ = socket.shutdown().await;
        let _ = socket.read(&mut [0; 4096]).await;
    }
}

/// Waits until the number of open descriptors is at most `max` and has stopped falling.
async fn settle(server: &Server, max: usize) {
    let settling = async {
        let mut ticker = tokio::time::interval(Duration::from_secs(1));
        let mut before = usize::MAX;
        loop {
            ticker.tick().await;
            let now = descriptors(server);
            if now <= max && now >= before {
                return;
            }
            before = now;
        }
    };
    let in_time = tokio::time::timeout(TIMEOUT, settling).await;
    assert!(
        in_time.is_ok(),
        "{} descriptors are open, expected at most {max}",
        descriptors(server)
    );
}

fn descriptors(server: &Server) -> usize {
    fs::read_dir(format!("/proc/{}/fd", server.id())).unwrap().count()
}

/// Returns the process's anonymous RSS, which excludes kernel-managed file-backed pages.
pub(crate) fn resident_kib(server: &Server) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}
