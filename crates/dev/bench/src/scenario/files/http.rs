//! A minimal blocking HTTP client for uploads and downloads.

use anyhow::{Context as _, ensure};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

const CHUNK_SIZE: usize = 256 << 10;
/// Socket read and write timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Uploads a dummy file of the given size.
pub(crate) fn put(url: &str, bytes: u64) -> anyhow::Result<()> {
    let headers = format!("Content-Type: application/octet-stream\r\nContent-Length: {bytes}\r\n");
    let mut stream = request("PUT", url, &headers)?;
    let chunk = vec![b'.'; CHUNK_SIZE];
    let mut remaining = bytes;
    while remaining > 0 {
        let length = remaining.min(CHUNK_SIZE as u64);
        let result = stream.write_all(&chunk[..usize::try_from(length)?]);
        result.context("server aborted the upload")?;
        remaining -= length;
    }
    read_head(&mut BufReader::new(stream))
}

/// Downloads a file, discarding its contents, and returns its size.
pub(crate) fn get(url: &str) -> anyhow::Result<u64> {
    let mut response = BufReader::new(request("GET", url, "")?);
    read_head(&mut response)?;
    let mut chunk = vec![0; CHUNK_SIZE];
    let mut received = 0;
    loop {
        match response.read(&mut chunk)? {
            0 => return Ok(received),
            length => received += length as u64,
        }
    }
}

/// Fetches a text document, which must not use chunked encoding.
pub(crate) fn get_text(url: &str) -> anyhow::Result<String> {
    let mut response = BufReader::new(request("GET", url, "")?);
    read_head(&mut response)?;
    Ok(std::io::read_to_string(response)?)
}

/// Connects and sends the request line and headers.
fn request(method: &str, url: &str, headers: &str) -> anyhow::Result<TcpStream> {
    let parts = url.strip_prefix("http://").and_then(|rest| rest.split_once('/'));
    let (host, path) = parts.with_context(|| format!("{url:?} is not a plain HTTP URL"))?;
    let mut stream = TcpStream::connect(host).with_context(|| format!("failed to connect to {host}"))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let head = format!("{method} /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(head.as_bytes())?;
    Ok(stream)
}

/// Consumes the status line and headers, failing unless the status is 2xx.
fn read_head(response: &mut BufReader<TcpStream>) -> anyhow::Result<()> {
    let mut status = String::new();
    response.read_line(&mut status)?;
    ensure!(
        status.starts_with("HTTP/1.1 2"),
        "unexpected HTTP status {:?}",
        status.trim_end()
    );
    let mut header = String::new();
    while response.read_line(&mut header)? > 2 {
        header.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::thread::{self, JoinHandle};

    /// Serves a single request. Returns the URL and a thread that yields the request body's length.
    fn server(response: &'static str) -> (String, JoinHandle<usize>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind listener");
        let url = format!("http://{}/a?b=c", listener.local_addr().expect("get local address"));
        let thread = thread::spawn(move || {
            let mut request = BufReader::new(listener.accept().expect("accept connection").0);
            let mut header = String::new();
            let mut length = 0;
            while request.read_line(&mut header).expect("read header") > 2 {
                if let Some(value) = header.strip_prefix("Content-Length: ") {
                    length = value.trim_end().parse().expect("parse Content-Length");
                }
                header.clear();
            }
            let mut body = vec![0; length];
            request.read_exact(&mut body).expect("read body");
            let stream = request.get_mut();
            stream.write_all(response.as_bytes()).expect("write response");
            body.len()
        });
        (url, thread)
    }

    #[test]
    fn transfers_entire_file() {
        let (url, thread) = server("HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n");
        put(&url, 600_000).expect("upload");
        assert_eq!(thread.join().expect("join server thread"), 600_000);
        let (url, _thread) = server("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello");
        assert_eq!(get(&url).expect("download"), 5);
    }

    #[test]
    fn error_status_and_https_url_fail() {
        let (url, _thread) = server("HTTP/1.1 403 Forbidden\r\n\r\n");
        assert!(get(&url).is_err());
        assert!(get("https://localhost/a").is_err());
    }
}
