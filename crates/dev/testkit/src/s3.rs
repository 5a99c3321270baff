//! A fake S3 server with a single in-memory bucket. Request signatures are not verified.

use std::{collections::HashMap, io, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};
use uploads::S3Settings;

/// S3's minimum size for all but the last part of a multipart upload.
pub const MIN_PART_BYTES: usize = 5 * 1024 * 1024;

/// A handle to the fake server, which runs until the test's runtime shuts down.
pub struct S3Server {
    endpoint: String,
    bucket: Arc<Mutex<Bucket>>,
}

#[derive(Default)]
struct Bucket {
    objects: HashMap<String, Bytes>,
    /// Parts of in-progress multipart uploads, keyed by path.
    uploads: HashMap<String, Vec<Vec<u8>>>,
    /// The 1-based number of the part to reject.
    rejected_part: Option<usize>,
}

struct Request {
    method: String,
    path: String,
    query: String,
    /// The requested byte range, inclusive.
    range: Option<(usize, usize)>,
    body: Vec<u8>,
}

/// Status code, CRLF-terminated header lines, and body.
type Response = (u16, String, Bytes);

impl S3Server {
    /// Starts the server on a free port.
    ///
    /// # Panics
    /// If no port is free.
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("listener should be bound"));
        let bucket = Arc::<Mutex<Bucket>>::default();
        let task_bucket = Arc::clone(&bucket);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(socket, Arc::clone(&task_bucket)));
            }
        });
        Self { endpoint, bucket }
    }

    /// Returns the client settings for connecting to this server.
    #[must_use]
    pub fn settings(&self) -> S3Settings {
        S3Settings {
            endpoint: self.endpoint.clone(),
            bucket: "bucket".to_owned(),
            access_key: "juliet".to_owned(),
            secret: "Calliope".to_owned(),
            ..S3Settings::default()
        }
    }

    /// Rejects the part with this 1-based number in all subsequent multipart uploads.
    pub fn reject_part(&self, number: usize) {
        self.bucket.lock().rejected_part = Some(number);
    }

    /// Returns whether the bucket has no objects and no in-progress uploads.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let bucket = self.bucket.lock();
        bucket.objects.is_empty() && bucket.uploads.is_empty()
    }
}

/// Serves a single request and closes the connection.
async fn serve(socket: TcpStream, bucket: Arc<Mutex<Bucket>>) -> io::Result<()> {
    let mut socket = BufReader::new(socket);
    let request = Request::read(&mut socket).await?;
    let (status, headers, body) = bucket.lock().handle(request);
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status} \r\n{headers}ETag: \"1\"\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    socket.write_all(head.as_bytes()).await?;
    socket.write_all(&body).await
}

impl Request {
    async fn read(socket: &mut BufReader<TcpStream>) -> io::Result<Self> {
        let mut head = String::new();
        // An empty line terminates the headers.
        while socket.read_line(&mut head).await? > 2 {}
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
        let length = header("content-length: ").and_then(|length| length.parse().ok());
        let range = header("range: bytes=").and_then(|range| range.split_once('-'));
        let mut words = head.split(' ');
        let (method, target) = words.next().zip(words.next()).ok_or(io::ErrorKind::InvalidData)?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut body = vec![0; length.unwrap_or(0)];
        socket.read_exact(&mut body).await?;
        Ok(Self {
            method: method.to_owned(),
            path: path.to_owned(),
            query: query.to_owned(),
            range: range.and_then(|(first, last)| first.parse().ok().zip(last.parse().ok())),
            body,
        })
    }
}

impl Bucket {
    fn handle(&mut self, request: Request) -> Response {
        let path = request.path;
        match (request.method.as_str(), request.query.contains("uploadId=")) {
            ("GET", _) => self.get(&path, request.range),
            ("PUT", false) => {
                self.objects.insert(path, request.body.into());
                Some(success(""))
            }
            ("POST", false) => {
                self.uploads.insert(path, Vec::new());
                Some(success(
                    "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>",
                ))
            }
            ("PUT", true) => self.add_part(&path, request.body),
            ("POST", true) => self.complete(path),
            ("DELETE", true) => self.uploads.remove(&path).map(|_| success("")),
            ("DELETE", false) => {
                self.objects.remove(&path);
                Some(success(""))
            }
            _ => None,
        }
        .unwrap_or((400, String::new(), Bytes::new()))
    }

    fn get(&self, path: &str, range: Option<(usize, usize)>) -> Option<Response> {
        let (object, (first, last)) = self.objects.get(path).zip(range)?;
        let header = format!("Content-Range: bytes {first}-{last}/{}\r\n", object.len());
        Some((206, header, object.slice(first..=last)))
    }

    fn add_part(&mut self, path: &str, part: Vec<u8>) -> Option<Response> {
        let parts = self.uploads.get_mut(path)?;
        let follows_small_part = parts.last().is_some_and(|last| last.len() < MIN_PART_BYTES);
        if follows_small_part || self.rejected_part == Some(parts.len() + 1) {
            return None;
        }
        parts.push(part);
        Some(success(""))
    }

    fn complete(&mut self, path: String) -> Option<Response> {
        let parts = self.uploads.remove(&path)?;
        self.objects.insert(path, parts.concat().into());
        Some(success(
            "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>",
        ))
    }
}

fn success(body: &'static str) -> Response {
    (200, String::new(), Bytes::from_static(body.as_bytes()))
}
