//! Reading and writing with and without TLS.

use std::future::poll_fn;
use std::io::IoSlice;
use std::task::Poll;

use bytes::BytesMut;
use rustls::version::{TLS12, TLS13};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use transport::Io;

use super::support::{client_with_versions, server, socket_pair, with_timeout};

trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// Returns a labeled connection pair for each of plaintext, TLS 1.2 and TLS 1.3.
async fn connections() -> Vec<(&'static str, Box<dyn Stream>, Io)> {
    let (client, socket) = socket_pair().await;
    let (old, old_io, _) = client_with_versions(&[&TLS12]).connect_to(&server()).await;
    let (new, new_io, _) = client_with_versions(&[&TLS13]).connect_to(&server()).await;
    vec![
        ("plain", Box::new(client), Io::from(socket)),
        ("TLS 1.2", Box::new(old), old_io),
        ("TLS 1.3", Box::new(new), new_io),
    ]
}

fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| u8::try_from(at % 251).unwrap()).collect()
}

/// Waits until at least `length` bytes of payload are readable, allowing for TLS record overhead.
async fn wait_for_bytes(io: &Io, length: usize) {
    let overhead = if io.is_encrypted() { length / 300 * 21 } else { 0 };
    let mut available = vec![0; 2 * length];
    with_timeout(async { while io.socket().peek(&mut available).await.unwrap() < length + overhead {} }).await;
}

async fn write_all(client: &mut dyn Stream, bytes: &[u8]) {
    client.write_all(bytes).await.unwrap();
    client.flush().await.unwrap();
}

#[tokio::test]
async fn data_of_any_length_round_trips() {
    for (kind, mut client, mut io) in connections().await {
        for length in [1, 300, 16_384, 16_385, 100_000, 1_000_000] {
            let sent = pattern(length);
            let echoing = async {
                let mut received = BytesMut::new();
                while received.len() < length {
                    assert_ne!(io.fill(&mut received, 1 << 20).await.unwrap(), 0);
                }
                io.send(|batch| batch.extend_from_slice(&received)).unwrap();
                io.drain().await.unwrap();
                assert_eq!(io.pending(), 0);
            };
            let mut echo = vec![0; length];
            let (mut reader, mut writer) = tokio::io::split(&mut client);
            with_timeout(async {
                tokio::join!(
                    echoing,
                    async {
                        writer.write_all(&sent).await.unwrap();
                        writer.flush().await.unwrap();
                    },
                    async {
                        reader.read_exact(&mut echo).await.unwrap();
                    }
                )
            })
            .await;
            assert_eq!(echo, sent, "{kind}, {length} bytes");
        }
    }
}

#[tokio::test]
async fn one_read_returns_all_available_bytes() {
    for (kind, mut client, mut io) in connections().await {
        for _ in 0..50 {
            write_all(&mut client, &[b'x'; 300]).await;
        }
        wait_for_bytes(&io, 15_000).await;
        let mut received = BytesMut::new();
        let read = with_timeout(io.fill(&mut received, 1 << 20)).await.unwrap();
        assert_eq!((read, received.len()), (15_000, 15_000), "{kind}");
        let idle = poll_fn(|cx| Poll::Ready(io.poll_fill(cx, &mut received, 1 << 20).is_pending())).await;
        assert!(idle, "{kind}");
    }
}

#[tokio::test]
async fn budget_limits_each_read() {
    for (kind, mut client, mut io) in connections().await {
        for _ in 0..100 {
            write_all(&mut client, &[b'x'; 300]).await;
        }
        let mut received = BytesMut::new();
        let first = with_timeout(io.fill(&mut received, 1000)).await.unwrap();
        // With TLS, even the minimum read size can yield several records.
        assert!((1..=4096).contains(&first), "{kind}: {first}");
        while received.len() < 30_000 {
            assert!(
                with_timeout(io.fill(&mut received, 1000)).await.unwrap() <= 4096,
                "{kind}"
            );
        }
    }
}

#[tokio::test]
async fn idle_read_does_not_allocate() {
    for (_, _client, mut io) in connections().await {
        let mut buffer = BytesMut::new();
        assert!(poll_fn(|cx| Poll::Ready(io.poll_fill(cx, &mut buffer, 4096).is_pending())).await);
        assert_eq!(buffer.capacity(), 0);
    }
}

#[tokio::test]
async fn read_returns_zero_at_eof() {
    for (kind, mut client, mut io) in connections().await {
        write_all(&mut client, b"bye").await;
        client.shutdown().await.unwrap();
        let mut received = BytesMut::new();
        while with_timeout(io.fill(&mut received, 4096)).await.unwrap() != 0 {}
        assert_eq!(&received[..], b"bye", "{kind}");
        assert_eq!(
            with_timeout(io.fill(&mut received, 4096)).await.unwrap(),
            0,
            "{kind}: subsequent reads also return 0"
        );
        // The write half is still open.
        io.send(|batch| batch.extend_from_slice(b"farewell")).unwrap();
        io.shutdown().await.unwrap();
        let mut response = Vec::new();
        with_timeout(client.read_to_end(&mut response)).await.unwrap();
        assert_eq!(response, b"farewell", "{kind}");
    }
}

#[tokio::test]
async fn slow_reader_buffers_at_most_one_batch() {
    for (kind, mut client, mut io) in connections().await {
        let batch = pattern(64 << 10);
        let mut sent = 0;
        loop {
            io.send(|out| out.extend_from_slice(&batch)).unwrap();
            sent += batch.len();
            if io.pending() > 0 {
                break;
            }
        }
        assert!(io.pending() <= batch.len() + 1024, "{kind}: {}", io.pending());
        assert!(poll_fn(|cx| Poll::Ready(io.poll_drain(cx).is_pending())).await);
        let mut received = vec![0; sent];
        with_timeout(async { tokio::join!(io.drain(), client.read_exact(&mut received)) })
            .await
            .0
            .unwrap();
        assert!(received.chunks(batch.len()).all(|chunk| chunk == batch), "{kind}");
    }
}

#[tokio::test]
async fn tokio_traits_work_with_small_buffers() {
    for (kind, mut client, mut io) in connections().await {
        let sent = pattern(50_000);
        let mut received = Vec::new();
        let reading = async {
            let mut small = [0; 77];
            while received.len() < sent.len() {
                let read = io.read(&mut small).await.unwrap();
                received.extend_from_slice(&small[..read]);
            }
        };
        with_timeout(async { tokio::join!(reading, write_all(&mut client, &sent)) }).await;
        assert_eq!(received, sent, "{kind}");
        let slices = [IoSlice::new(b"one "), IoSlice::new(b""), IoSlice::new(b"two")];
        assert!(io.is_write_vectored());
        assert_eq!(with_timeout(io.write_vectored(&slices)).await.unwrap(), 7);
        io.flush().await.unwrap();
        let mut response = [0; 7];
        with_timeout(client.read_exact(&mut response)).await.unwrap();
        assert_eq!(&response, b"one two", "{kind}");
        let long = pattern(100_000);
        let accepted = with_timeout(io.write(&long)).await.unwrap();
        assert!(
            !io.is_encrypted() || accepted == 16 << 10,
            "{kind}: {accepted} is not one record"
        );
        io.flush().await.unwrap();
        let mut response = vec![0; accepted];
        with_timeout(client.read_exact(&mut response)).await.unwrap();
        assert_eq!(response, long[..accepted], "{kind}");
    }
}

#[tokio::test]
async fn key_updates_work_but_flood_is_rejected() {
    let (mut client, mut io, _) = client_with_versions(&[&TLS13]).connect_to(&server()).await;
    let mut received = BytesMut::new();
    for round in 0..100_u8 {
        client.get_mut().1.refresh_traffic_keys().unwrap();
        client.write_all(&[round]).await.unwrap();
        client.flush().await.unwrap();
        received.clear();
        assert_eq!(with_timeout(io.fill(&mut received, 4096)).await.unwrap(), 1);
        // The response to the key update must be sent before data encrypted with the new keys.
        io.send(|batch| batch.push(round)).unwrap();
        assert_eq!(with_timeout(client.read_u8()).await.unwrap(), round);
    }
    for _ in 0..10_000 {
        client.get_mut().1.refresh_traffic_keys().unwrap();
    }
    let flood = async {
        let _ = client.flush().await;
        let _ = client.read_u8().await;
    };
    let reading = async {
        let ended = io.fill(&mut received, 4096).await;
        drop(io);
        ended
    };
    let (ended, ()) = with_timeout(async { tokio::join!(reading, flood) }).await;
    assert!(ended.is_err(), "{ended:?}");
}

#[tokio::test]
async fn forged_record_closes_connection_with_alert() {
    for version in [&TLS12, &TLS13] {
        let (mut client, mut io, _) = client_with_versions(&[version]).connect_to(&server()).await;
        let (socket, _) = client.get_mut();
        socket.write_all(&[23, 3, 3, 0, 32]).await.unwrap();
        socket.write_all(&[0; 32]).await.unwrap();
        let error = with_timeout(io.fill(&mut BytesMut::new(), 4096)).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
        let alert = with_timeout(client.read_u8()).await.unwrap_err();
        assert!(alert.to_string().contains("BadRecordMac"), "{alert}");
    }
}

#[tokio::test]
async fn records_arriving_byte_by_byte_are_reassembled() {
    for version in [&TLS12, &TLS13] {
        // A relay forwards the client's data one byte at a time.
        let (client_socket, mut middle_client) = socket_pair().await;
        let (middle_server, server_socket) = socket_pair().await;
        middle_server.set_nodelay(true).unwrap();
        let relay = tokio::spawn(async move {
            let (mut from_client, mut to_client) = middle_client.split();
            let (mut from_server, mut to_server) = middle_server.into_split();
            tokio::join!(
                async {
                    let mut byte = [0];
                    while from_client.read(&mut byte).await.unwrap_or(0) == 1 {
                        if to_server.write_all(&byte).await.is_err() {
                            break;
                        }
                        tokio::task::yield_now().await;
                    }
                },
                async { tokio::io::copy(&mut from_server, &mut to_client).await }
            )
        });
        let server = server();
        let client = client_with_versions(&[version]);
        let (connected, accepted) =
            with_timeout(async { tokio::join!(client.connect(client_socket), server.accept(server_socket)) }).await;
        let mut connected = connected.unwrap();
        let mut io = accepted.unwrap().0;
        let sent = pattern(5000);
        write_all(&mut connected, &sent).await;
        let mut received = BytesMut::new();
        while received.len() < sent.len() {
            with_timeout(io.fill(&mut received, 1 << 20)).await.unwrap();
        }
        assert_eq!(received, sent);
        relay.abort();
    }
}
