//! Stalled uploads and downloads must use little memory with every file store.

use std::{fs, net::Ipv4Addr, sync::Arc};

use futures_util::FutureExt as _;
use testkit::{client::Client, insecure_tls::client_config, s3::S3Server};
use tests::support::process::{DOMAIN, Home, Server};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::peak_memory::{PASSWORD, PeakMemory, log_in};

/// Maximum concurrent uploads per account.
const UPLOADS: usize = 8;
/// Bytes sent before an upload stalls: just under two S3 multipart parts.
const UPLOADED_BYTES: usize = 10_000_000;
/// Size of the downloaded file, chosen to exceed the kernel's socket buffers.
const FILE_BYTES: usize = 10_000_000;
/// Maximum concurrent downloads per IP address.
const DOWNLOADS: usize = 200;
/// Allowed server memory growth.
const GROWTH_KIB: u64 = 50 * 1024;
/// Allowed kernel send queue size per download. The kernel's default is up to 4 MiB.
const UNSENT_BYTES: usize = 256 * 1024;

#[tokio::test(flavor = "multi_thread")]
async fn stalled_transfers_take_little_memory_in_every_store() {
    let s3 = S3Server::start().await;
    for store in ["directory", "database", "s3"] {
        let server = with_store(Home::new().unwrap(), store, &s3).start().unwrap();
        server.home().add_account("mallory", PASSWORD).unwrap();
        let mut owner = log_in(&server, "mallory", "owner").await;
        let peak = PeakMemory::watch(&server);
        let before = peak.kib();
        let downloads = unread_downloads(&server, &mut owner, DOWNLOADS).await;
        let uploads = unfinished_uploads(&server, &mut owner).await;
        owner.receive_all().await;
        let grown = peak.kib() - before;
        println!("{store}: {} of {} MiB", grown / 1024, GROWTH_KIB / 1024);
        assert!(grown < GROWTH_KIB, "{store}");
        let unsent = unsent_bytes(server.addresses().http_tls.unwrap().port());
        assert!((1..DOWNLOADS * UNSENT_BYTES).contains(&unsent), "{store}: {unsent}");
        drop((owner, downloads, uploads));
        let (_, status) = server.stop().unwrap();
        assert!(status.success(), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn excess_downloads_queue_without_blocking_other_ips() {
    let server = Server::start().unwrap();
    server.home().add_account("mallory", PASSWORD).unwrap();
    let mut owner = log_in(&server, "mallory", "owner").await;
    let mut downloads = unread_downloads(&server, &mut owner, DOWNLOADS + 1).await;
    let mut waiting = downloads.pop().unwrap();
    let path = uploaded_file(&server, &mut owner).await;
    let mut other = download(&server, &path, Ipv4Addr::new(127, 0, 0, 2)).await;
    expect_status(&mut other, 200).await;
    assert!(
        waiting.read_u8().now_or_never().is_none(),
        "the excess download must still be waiting"
    );
    downloads.pop();
    expect_status(&mut waiting, 200).await;
}

/// Returns the total size of the kernel send queues for connections to `port`.
fn unsent_bytes(port: u16) -> usize {
    let sockets = fs::read_to_string("/proc/net/tcp").unwrap();
    let queued_bytes = |line: &str| {
        // Columns: slot, local address, remote address, state, tx_queue:rx_queue.
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (tx_queue, _) = fields[4].split_once(':')?;
        let is_ours = fields[1].ends_with(&format!(":{port:04X}"));
        if !is_ours {
            return None;
        }
        usize::from_str_radix(tx_queue, 16).ok()
    };
    sockets.lines().filter_map(queued_bytes).sum()
}

/// Sets `files.store` and the S3 properties.
fn with_store(home: Home, store: &str, s3: &S3Server) -> Home {
    let s3 = s3.settings();
    home.with("HEARTH_PROPERTIES__FILES__STORE", store)
        .with("HEARTH_PROPERTIES__FILES__S3_ENDPOINT", &s3.endpoint)
        .with("HEARTH_PROPERTIES__FILES__S3_BUCKET", &s3.bucket)
        .with("HEARTH_PROPERTIES__FILES__S3_ACCESS_KEY", &s3.access_key)
        .with("HEARTH_PROPERTIES__FILES__S3_SECRET", &s3.secret)
}

/// Starts the maximum number of uploads for one account and leaves them unfinished.
pub(crate) async fn unfinished_uploads(server: &Server, owner: &mut Client) -> Vec<TcpStream> {
    let mut uploads = Vec::new();
    for _ in 0..UPLOADS {
        let (upload, _) = upload(server, owner, 100_000_000, UPLOADED_BYTES).await;
        uploads.push(upload);
    }
    uploads
}

/// Uploads a file and starts `count` downloads over TLS. Those within the concurrency limit read only the status code.
pub(crate) async fn unread_downloads(server: &Server, owner: &mut Client, count: usize) -> Vec<TlsStream<TcpStream>> {
    let path = uploaded_file(server, owner).await;
    let mut downloads = Vec::new();
    for number in 0..count {
        let mut download = download(server, &path, Ipv4Addr::LOCALHOST).await;
        if number < DOWNLOADS {
            expect_status(&mut download, 200).await;
        }
        downloads.push(download);
    }
    downloads
}

/// Uploads a file and returns its download path.
async fn uploaded_file(server: &Server, owner: &mut Client) -> String {
    let (mut upload, path) = upload(server, owner, FILE_BYTES, FILE_BYTES).await;
    expect_status(&mut upload, 201).await;
    path
}

/// Requests a file over TLS from the source address `from`.
async fn download(server: &Server, path: &str, from: Ipv4Addr) -> TlsStream<TcpStream> {
    let socket = TcpSocket::new_v4().unwrap();
    // Keep the receive buffer from absorbing much of the file.
    socket.set_recv_buffer_size(4096).unwrap();
    socket.bind((from, 0).into()).unwrap();
    let socket = socket.connect(server.addresses().http_tls.unwrap()).await.unwrap();
    let tls = TlsConnector::from(Arc::new(client_config()));
    let mut download = tls.connect(DOMAIN.try_into().unwrap(), socket).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {DOMAIN}\r\n\r\n");
    download.write_all(request.as_bytes()).await.unwrap();
    download
}

/// Requests a slot for `size` bytes and uploads `sent` bytes. Returns the connection and the download path.
async fn upload(server: &Server, owner: &mut Client, size: usize, sent: usize) -> (TcpStream, String) {
    const UPLOAD: &str = "urn:xmpp:http:upload:0";
    let request = format!("<request xmlns='{UPLOAD}' filename='a' size='{size}'/>");
    let response = owner.send_iq("get", Some(&format!("upload.{DOMAIN}")), &request).await;
    let [put, get] = ["put", "get"].map(|name| {
        let address = response.find("slot", UPLOAD).and_then(|slot| slot.find(name, UPLOAD));
        let url = address
            .and_then(|address| address.get("url"))
            .expect("response should contain a slot");
        url[url.find("/upload/").expect("should be an upload URL")..].to_owned()
    });
    let mut upload = TcpStream::connect(server.addresses().http.unwrap()).await.unwrap();
    let head = format!("PUT {put} HTTP/1.1\r\nHost: {DOMAIN}\r\nContent-Length: {size}\r\n\r\n");
    upload.write_all(head.as_bytes()).await.unwrap();
    upload.write_all(&vec![0; sent]).await.unwrap();
    (upload, get)
}

async fn expect_status(connection: &mut (impl AsyncRead + Unpin), status: u16) {
    let expected = format!("HTTP/1.1 {status}");
    let mut prefix = vec![0; expected.len()];
    connection.read_exact(&mut prefix).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&prefix), expected);
}
