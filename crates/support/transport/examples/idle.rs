//! Measures the memory and CPU cost of idle TLS connections:
//! `cargo run --release -p transport --example idle [connections]`.
//!
//! Compares this crate's TLS stream with tokio-rustls, using the same rustls configuration.
//!
//! The server runs in a separate process so that its memory can be measured in isolation. Each connection is measured
//! after one round trip, while its task is waiting for more data.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::future::poll_fn;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use transport::{
    CertificateDirectory, Certificates, ConnectionLimiter, ConnectionLimits, InvalidCertificatePolicy, Io, Listener,
    ListenerSettings, Socket, TlsClient, TlsServer, TlsSettings, TlsTarget, TrustAnchors,
};

const TOKIO_RUSTLS: &str = "tokio-rustls";
const MESSAGE_BYTES: usize = 300;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

fn main() {
    let mut arguments = std::env::args().skip(1);
    let first = arguments.next().unwrap_or_else(|| "10000".to_owned());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    if first == "serve" {
        runtime.block_on(serve(arguments.next().as_deref() == Some(TOKIO_RUSTLS)));
    } else {
        for stream in ["unbuffered", TOKIO_RUSTLS] {
            println!("{stream}:");
            runtime.block_on(measure(stream, first.parse().unwrap()));
        }
    }
}

async fn serve(uses_tokio_rustls: bool) {
    let directory = tempfile::tempdir().unwrap();
    let files = CertificateDirectory::new(directory.path()).ensure("localhost").unwrap();
    let tls = TlsServer::new(
        &Certificates::read(&[files]).unwrap(),
        TrustAnchors::default(),
        &TlsSettings {
            alpn: Vec::new(),
            ..TlsSettings::default()
        },
    )
    .unwrap();
    let limiter = ConnectionLimiter::new(ConnectionLimits {
        accepts_per_second: 0,
        ..ConnectionLimits::default()
    });
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), ListenerSettings::default(), limiter).unwrap();
    println!("{}", listener.local_addr());
    let echo = move |accepted: transport::AcceptedConnection| {
        if uses_tokio_rustls {
            tokio::spawn(echo_tokio_rustls(tls.clone(), accepted.socket));
        } else {
            tokio::spawn(echo_unbuffered(tls.clone(), accepted.socket));
        }
    };
    listener.serve(CancellationToken::new(), echo).await;
}

async fn echo_unbuffered(tls: TlsServer, socket: Socket) {
    let Ok((mut io, _)) = Box::pin(tls.accept(socket)).await else {
        return;
    };
    loop {
        let mut received = Vec::new();
        match poll_fn(|cx| io.poll_each(cx, 16 << 10, |bytes| received.extend_from_slice(bytes))).await {
            Ok(0) | Err(_) => return,
            Ok(_) => io.send(|batch| batch.extend_from_slice(&received)).unwrap(),
        }
        drop(received);
        io.drain().await.unwrap();
    }
}

async fn echo_tokio_rustls(tls: TlsServer, socket: Socket) {
    let acceptor = TlsAcceptor::from(tls.config().clone());
    let handshake = Box::pin(acceptor.accept(socket));
    let Ok(mut stream) = handshake.await.map(Box::new) else {
        return;
    };
    loop {
        let received = match stream.fill_buf().await {
            Ok([]) | Err(_) => return,
            Ok(bytes) => bytes.to_vec(),
        };
        stream.consume(received.len());
        stream.write_all(&received).await.unwrap();
        stream.flush().await.unwrap();
    }
}

async fn measure(stream: &str, connections: usize) {
    let mut server = Server::start(stream);
    let client = client();
    // Warm up with one unmeasured connection, which allocates the shared state.
    let mut clients = vec![connect(&client, &server.address).await];
    let before = server.resident();
    let cpu = server.cpu_ticks();
    for _ in 0..connections {
        clients.push(connect(&client, &server.address).await);
    }
    let bytes = (server.resident() - before) * 1024 / connections;
    let micros = (server.cpu_ticks() - cpu) * 10_000 / connections;
    println!("{connections} idle connections: {bytes} bytes of server memory each, {micros} µs of CPU to connect");

    let cpu = server.cpu_ticks();
    let rounds = 20;
    let message = [b'x'; MESSAGE_BYTES];
    for _ in 0..rounds {
        for client in &mut clients {
            client.write_all(&message).await.unwrap();
            client.flush().await.unwrap();
        }
        for client in &mut clients {
            client.read_exact(&mut [0; MESSAGE_BYTES]).await.unwrap();
        }
    }
    let nanos = (server.cpu_ticks() - cpu) * 10_000_000 / (rounds * clients.len());
    println!("{nanos} ns of CPU to echo {MESSAGE_BYTES} bytes");
    server.child.kill().unwrap();
}

async fn connect(client: &TlsClient, address: &str) -> Io {
    let socket = TcpStream::connect(address).await.unwrap();
    socket.set_nodelay(true).unwrap();
    let target = TlsTarget {
        domain: "localhost",
        alpn: None,
        certificate: None,
    };
    let mut io = client.connect(socket, target).await.unwrap().io;
    io.write_all(&[b'x'; MESSAGE_BYTES]).await.unwrap();
    io.flush().await.unwrap();
    io.read_exact(&mut [0; MESSAGE_BYTES]).await.unwrap();
    io
}

struct Server {
    child: Child,
    address: String,
}

impl Server {
    fn start(stream: &str) -> Self {
        let executable = std::env::current_exe().unwrap();
        let mut child = Command::new(executable)
            .args(["serve", stream])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut address = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut address)
            .unwrap();
        Self {
            child,
            address: address.trim().to_owned(),
        }
    }

    /// Returns the resident memory in KiB.
    fn resident(&self) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.split_whitespace().next().unwrap().parse().unwrap()
    }

    /// Returns the CPU time of all threads, in hundredths of a second.
    fn cpu_ticks(&self) -> usize {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap();
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
        fields[11].parse::<usize>().unwrap() + fields[12].parse::<usize>().unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Creates a client that accepts any certificate.
fn client() -> TlsClient {
    TlsClient::new(
        TrustAnchors::default(),
        InvalidCertificatePolicy::Report,
        HANDSHAKE_TIMEOUT,
    )
    .unwrap()
}
