//! PROXY protocol handling for trusted load balancers and untrusted clients.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use transport::{AcceptedConnection, ConnectionLimiter, ConnectionLimits, ListenerSettings, Network};

use super::support::{default_limiter, eventually, listen, with_timeout};

const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

fn balancer_settings() -> ListenerSettings {
    ListenerSettings {
        balancers: Network::loopback(),
        ..ListenerSettings::default()
    }
}

/// Sends a header in `pieces`, followed by `<stream>`. Returns the reported client socket address, the load balancer's
/// socket address and the payload, or `None` if the connection was rejected.
async fn connect_with_header(pieces: &[&[u8]]) -> Option<(SocketAddr, SocketAddr, String)> {
    let (sender, mut accepted) = mpsc::channel(1);
    let (address, _stop) = listen(balancer_settings(), &default_limiter(), move |accepted| {
        sender.try_send(accepted).unwrap();
    });
    let mut balancer = TcpStream::connect(address).await.unwrap();
    balancer.set_nodelay(true).unwrap();
    for piece in pieces {
        // Writes fail if the listener rejects a malformed header partway through.
        let _ = balancer.write_all(piece).await;
        tokio::task::yield_now().await;
    }
    let _ = balancer.write_all(b"<stream>").await;
    let _ = balancer.shutdown().await;
    let rejected = async { balancer.read(&mut [0; 1]).await.unwrap_or(0) };
    let mut connection: AcceptedConnection = with_timeout(async {
        tokio::select! {
            biased;
            connection = accepted.recv() => connection,
            0 = rejected => accepted.try_recv().ok(),
        }
    })
    .await?;
    let mut text = String::new();
    with_timeout(connection.socket.read_to_string(&mut text)).await.unwrap();
    Some((connection.peer, balancer.local_addr().unwrap(), text))
}

fn v2(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(body.len()).unwrap().to_be_bytes();
    [V2, &[command, family], &length, body].concat()
}

fn v4_body(extensions: &[u8]) -> Vec<u8> {
    [
        &[192, 0, 2, 7, 198, 51, 100, 1][..],
        &50_000_u16.to_be_bytes(),
        &5222_u16.to_be_bytes(),
        extensions,
    ]
    .concat()
}

fn v6_body() -> Vec<u8> {
    let source: std::net::Ipv6Addr = "2001:db8::7".parse().unwrap();
    [
        &source.octets()[..],
        &[0; 16],
        &50_000_u16.to_be_bytes(),
        &5222_u16.to_be_bytes(),
    ]
    .concat()
}

#[tokio::test]
async fn header_sets_client_address_and_preserves_payload() {
    for (header, client) in [
        (
            b"PROXY TCP4 192.0.2.7 198.51.100.1 50000 5222\r\n".to_vec(),
            "192.0.2.7:50000",
        ),
        (
            b"PROXY TCP6 2001:db8::7 2001:db8::1 50000 5222\r\n".to_vec(),
            "[2001:db8::7]:50000",
        ),
        (
            b"PROXY TCP4 255.255.255.255 255.255.255.255 65535 65535\r\n".to_vec(),
            "255.255.255.255:65535",
        ),
        (v2(0x21, 0x11, &v4_body(b"")), "192.0.2.7:50000"),
        (v2(0x21, 0x11, &v4_body(&[4, 0, 2, 0, 0])), "192.0.2.7:50000"),
        (v2(0x21, 0x11, &v4_body(&[0xea; 2000])), "192.0.2.7:50000"),
        (v2(0x21, 0x21, &v6_body()), "[2001:db8::7]:50000"),
    ] {
        let expected = Some(client.parse().unwrap());
        let whole = connect_with_header(&[&header])
            .await
            .map(|(peer, _, text)| (peer, text));
        assert_eq!(whole, expected.map(|peer| (peer, "<stream>".to_owned())), "{header:?}");
        let bytes: Vec<&[u8]> = header.chunks(1).collect();
        let byte_by_byte = connect_with_header(&bytes).await.map(|(peer, _, text)| (peer, text));
        assert_eq!(
            byte_by_byte,
            expected.map(|peer| (peer, "<stream>".to_owned())),
            "{header:?} byte by byte"
        );
    }
}

#[tokio::test]
async fn header_without_address_falls_back_to_balancer_address() {
    for header in [
        b"PROXY UNKNOWN\r\n".to_vec(),
        b"PROXY UNKNOWN ffff:f...f:ffff ffff:f...f:ffff 65535 65535\r\n".to_vec(),
        v2(0x20, 0x00, b""),
        v2(0x20, 0x11, &v4_body(b"")),
        v2(0x21, 0x00, b"whatever"),
        v2(0x21, 0x31, &[b'/'; 216]),
    ] {
        let (peer, balancer, text) = connect_with_header(&[&header])
            .await
            .expect("the header should be accepted");
        assert_eq!((peer, text.as_str()), (balancer, "<stream>"), "{header:?}");
    }
}

#[tokio::test]
async fn malformed_header_closes_connection() {
    for header in [
        b"<?xml version='1.0'?>".to_vec(),
        b"PROXY\r\n\r\n\r\n\r\n".to_vec(),
        b"proxy TCP4 192.0.2.7 198.51.100.1 50000 5222\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.7 198.51.100.1 50000 5222\n".to_vec(),
        b"PROXY TCP4 192.0.2.7 198.51.100.1 50000\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.7 198.51.100.1 50000 5222 1\r\n".to_vec(),
        b"PROXY TCP4  192.0.2.7 198.51.100.1 50000 5222\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.7 198.51.100.1 65536 5222\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.7 198.51.100.1 50000 -1\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.7 198.51.100.1 +5 5222\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.7 198.51.100.1 05 5222\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.7 2001:db8::1 50000 5222\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.256 198.51.100.1 50000 5222\r\n".to_vec(),
        b"PROXY TCP6 192.0.2.7 198.51.100.1 50000 5222\r\n".to_vec(),
        b"PROXY UDP4 192.0.2.7 198.51.100.1 50000 5222\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.7\0 198.51.100.1 50000 5222\r\n".to_vec(),
        [&b"PROXY UNKNOWN "[..], &[b'x'; 93], b"\r\n"].concat(),
        [&b"PROXY UNKNOWN "[..], &[b'x'; 4000]].concat(),
        v2(0x11, 0x11, &v4_body(b"")),
        v2(0x22, 0x11, &v4_body(b"")),
        v2(0x21, 0x12, &v4_body(b"")),
        v2(0x21, 0x41, &v4_body(b"")),
        v2(0x21, 0x11, &v4_body(b"")[..11]),
        v2(0x21, 0x21, &v6_body()[..35]),
        v2(0x21, 0x11, &v4_body(&[0; 2048])),
        [V2, &[0x21, 0x11, 0, 12, 1]].concat(),
        b"PRO".to_vec(),
    ] {
        assert_eq!(
            connect_with_header(&[&header]).await,
            None,
            "{:?}",
            String::from_utf8_lossy(&header)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn silent_balancer_times_out_after_five_seconds() {
    let limiter = default_limiter();
    let (address, _stop) = listen(balancer_settings(), &limiter, |_| panic!("no header was sent"));
    let started = tokio::time::Instant::now();
    let mut balancer = TcpStream::connect(address).await.unwrap();
    assert_eq!(balancer.read(&mut [0; 1]).await.unwrap(), 0);
    assert_eq!(started.elapsed().as_secs(), 5);
    eventually(|| limiter.open() == 0).await;
}

#[tokio::test]
async fn header_from_untrusted_ip_is_treated_as_payload() {
    let (sender, mut accepted) = mpsc::channel(1);
    let settings = ListenerSettings {
        balancers: vec!["192.0.2.0/24".parse().unwrap()],
        ..balancer_settings()
    };
    let (address, _stop) = listen(settings, &default_limiter(), move |accepted| {
        sender.try_send(accepted).unwrap();
    });
    let mut client = TcpStream::connect(address).await.unwrap();
    client
        .write_all(b"PROXY TCP4 192.0.2.7 198.51.100.1 50000 5222\r\n")
        .await
        .unwrap();
    let mut connection: AcceptedConnection = with_timeout(accepted.recv()).await.unwrap();
    assert_eq!(connection.peer, client.local_addr().unwrap());
    let mut text = [0; 6];
    with_timeout(connection.socket.read_exact(&mut text)).await.unwrap();
    assert_eq!(&text, b"PROXY ");
}

#[tokio::test]
async fn per_ip_limit_applies_to_clients_not_balancer() {
    let (sender, mut accepted) = mpsc::channel(8);
    let limiter = ConnectionLimiter::new(ConnectionLimits {
        connections_per_address: 2,
        ..ConnectionLimits::default()
    });
    let (address, _stop) = listen(balancer_settings(), &limiter, move |accepted| {
        sender.try_send(accepted).unwrap();
    });
    let mut open = Vec::new();
    for (client, is_accepted) in [("7", true), ("7", true), ("7", false), ("8", true)] {
        let mut balancer = TcpStream::connect(address).await.unwrap();
        let header = format!("PROXY TCP4 192.0.2.{client} 198.51.100.1 50000 5222\r\n");
        balancer.write_all(header.as_bytes()).await.unwrap();
        if is_accepted {
            open.push((with_timeout(accepted.recv()).await.unwrap(), balancer));
        } else {
            assert_eq!(with_timeout(balancer.read(&mut [0; 1])).await.unwrap_or(0), 0);
        }
    }
    assert_eq!(limiter.open_from("192.0.2.7".parse().unwrap()), 2);
    open.clear();
    eventually(|| limiter.open() == 0).await;
    assert_eq!(limiter.open_from("192.0.2.7".parse().unwrap()), 0);
    assert_eq!(
        Arc::strong_count(&limiter),
        2,
        "only the listener and this test hold the limiter"
    );
}
