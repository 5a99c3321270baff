//! Limits on open connections and on the accept rate.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use transport::{AcceptedConnection, BindError, ConnectionLimiter, ConnectionLimits, Listener, ListenerSettings};

use super::support::{default_limiter, eventually, listen, with_timeout};

/// Opens connections until one is rejected, and returns the accepted connections and their count.
async fn connect_until_rejected(
    address: SocketAddr,
    accepted: &mut mpsc::Receiver<AcceptedConnection>,
) -> (Vec<(AcceptedConnection, TcpStream)>, usize) {
    let mut open = Vec::new();
    loop {
        let mut client = TcpStream::connect(address).await.unwrap();
        let outcome = with_timeout(async {
            tokio::select! {
                connection = accepted.recv() => connection,
                _ = client.read_u8() => None,
            }
        })
        .await;
        match outcome {
            Some(connection) => open.push((connection, client)),
            None => break,
        }
    }
    let count = open.len();
    (open, count)
}

#[tokio::test]
async fn closed_connection_frees_per_ip_slot() {
    let (sender, mut accepted) = mpsc::channel(8);
    let limiter = ConnectionLimiter::new(ConnectionLimits {
        connections_per_address: 3,
        unlimited: Vec::new(),
        ..ConnectionLimits::default()
    });
    let (address, _stop) = listen(ListenerSettings::default(), &limiter, move |connection| {
        sender.try_send(connection).unwrap();
    });
    let (mut open, count) = connect_until_rejected(address, &mut accepted).await;
    assert_eq!((count, limiter.open_from(address.ip())), (3, 3));
    open.pop();
    let (_more, count) = connect_until_rejected(address, &mut accepted).await;
    assert_eq!(count, 1);
}

#[tokio::test]
async fn listeners_share_total_limit() {
    let (sender, mut accepted) = mpsc::channel(8);
    let limiter = ConnectionLimiter::new(ConnectionLimits {
        connections: 4,
        ..ConnectionLimits::default()
    });
    let other = sender.clone();
    let (one, _stop) = listen(ListenerSettings::default(), &limiter, move |connection| {
        sender.try_send(connection).unwrap();
    });
    let (two, _stop2) = listen(ListenerSettings::default(), &limiter, move |connection| {
        other.try_send(connection).unwrap();
    });
    let client = TcpStream::connect(one).await.unwrap();
    let first = with_timeout(accepted.recv()).await.unwrap();
    let (open, count) = connect_until_rejected(two, &mut accepted).await;
    assert_eq!((count, limiter.open()), (3, 4));
    limiter.set_limits(ConnectionLimits {
        connections: 5,
        ..ConnectionLimits::default()
    });
    let (_more, count) = connect_until_rejected(one, &mut accepted).await;
    assert_eq!(count, 1, "the new limit applies");
    drop((open, first, client));
}

#[tokio::test]
async fn closed_connections_are_no_longer_counted() {
    let limiter = ConnectionLimiter::new(ConnectionLimits {
        unlimited: Vec::new(),
        ..ConnectionLimits::default()
    });
    let (address, _stop) = listen(ListenerSettings::default(), &limiter, |mut connection| {
        tokio::spawn(async move {
            let _ = connection.socket.read(&mut [0; 16]).await;
            drop(connection);
        });
    });
    for attempt in 0..1000_u32 {
        let client = TcpStream::connect(address).await.unwrap();
        if attempt % 3 == 0 {
            let _ = client.try_write(b"<stream");
        }
        if attempt % 2 == 0 {
            socket2::SockRef::from(&client)
                .set_linger(Some(Duration::ZERO))
                .unwrap();
        }
    }
    eventually(|| limiter.open() == 0 && limiter.open_from(address.ip()) == 0).await;
    assert_eq!(
        Arc::strong_count(&limiter),
        2,
        "only the listener and this test hold the limiter"
    );
}

#[tokio::test(start_paused = true)]
async fn connections_above_accept_rate_are_delayed() {
    let limiter = ConnectionLimiter::new(ConnectionLimits {
        accepts_per_second: 10,
        accept_burst: 5,
        ..ConnectionLimits::default()
    });
    let times = Arc::new(Mutex::new(Vec::new()));
    let started = tokio::time::Instant::now();
    let (sender, mut accepted) = mpsc::channel(32);
    let log = Arc::clone(&times);
    let (address, _stop) = listen(ListenerSettings::default(), &limiter, move |connection| {
        log.lock().unwrap().push(started.elapsed().as_millis());
        sender.try_send(connection).unwrap();
    });
    let clients: Vec<_> = (0..15)
        .map(|_| std::net::TcpStream::connect(address).unwrap())
        .collect();
    for _ in &clients {
        accepted.recv().await.unwrap();
    }
    let times = times.lock().unwrap();
    assert!(times[4] < 10, "the first five are accepted immediately: {times:?}");
    assert!(
        (900..1100).contains(&times[14]),
        "the next ten take one second: {times:?}"
    );
}

#[tokio::test]
async fn stopped_listener_frees_port_and_keeps_connections() {
    let (sender, mut accepted) = mpsc::channel(1);
    let (address, stop) = listen(ListenerSettings::default(), &default_limiter(), move |connection| {
        sender.try_send(connection).unwrap();
    });
    let client = TcpStream::connect(address).await.unwrap();
    let connection = with_timeout(accepted.recv()).await.unwrap();
    assert!(connection.socket.as_tcp().unwrap().nodelay().unwrap());
    drop(stop);
    // The accept loop has exited and dropped the sender.
    assert!(with_timeout(accepted.recv()).await.is_none());
    let again = Listener::bind(address, ListenerSettings::default(), default_limiter());
    assert_eq!(again.unwrap().local_addr(), address);
    connection.socket.try_write(b"!").unwrap();
    client.readable().await.unwrap();
    assert_eq!(client.try_read(&mut [0; 2]).unwrap(), 1);
}

#[tokio::test]
async fn bind_errors_include_address_and_reason() {
    let (address, _stop) = listen(ListenerSettings::default(), &default_limiter(), |_| {});
    let error = Listener::bind(address, ListenerSettings::default(), default_limiter()).unwrap_err();
    assert!(matches!(error, BindError::InUse(_)), "{error:?}");
    assert!(error.to_string().contains(&address.to_string()));
    let error = Listener::bind(
        "192.0.2.1:0".parse().unwrap(),
        ListenerSettings::default(),
        default_limiter(),
    )
    .unwrap_err();
    assert!(matches!(error, BindError::NotAvailable(_)), "{error:?}");
}
