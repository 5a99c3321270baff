//! A mock endpoint for webhooks and policy hooks.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::{Arc, Mutex, PoisonError, Weak},
    thread,
};

use anyhow::Result;
use serde_json::Value;

/// A local HTTP server that records the requests it handles.
pub struct Receiver {
    /// The URL to configure as the hook's target.
    pub url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

/// A recorded HTTP request.
#[derive(Debug, Clone)]
pub struct Request {
    /// Header values, keyed by lowercase name.
    pub headers: BTreeMap<String, String>,
    /// The raw JSON body.
    pub body: String,
    /// The status code that the receiver responded with.
    pub status: u16,
}

/// A response status and body, or `None` to close the connection without responding.
pub type Response = Option<(u16, String)>;

impl Receiver {
    /// Starts a receiver that passes each request's JSON body to `handler`, using one thread per connection. Redirects
    /// point back to the receiver.
    pub fn start(handler: impl Fn(&Value) -> Response + Send + Sync + 'static) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let url = format!("http://{}/secret-path", listener.local_addr()?);
        let requests = Arc::default();
        let recorded = Arc::downgrade(&requests);
        let handler = Arc::new(handler);
        thread::spawn(move || {
            for stream in listener
                .incoming()
                .flatten()
                .take_while(|_| recorded.strong_count() > 0)
            {
                let recorded = recorded.clone();
                let handler = handler.clone();
                thread::spawn(move || serve(&stream, &*handler, &recorded));
            }
        });
        Ok(Self { url, requests })
    }

    /// Returns the requests that have received a response so far.
    #[must_use]
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the events from all accepted requests, with batches flattened.
    #[must_use]
    pub fn events(&self) -> Vec<Value> {
        let accepted = self.requests().into_iter().filter(|request| request.status < 300);
        let bodies = accepted.filter_map(|request| serde_json::from_str::<Value>(&request.body).ok());
        bodies
            .flat_map(|body| body["events"].as_array().cloned().unwrap_or(vec![body]))
            .collect()
    }
}

fn serve(
    mut stream: &TcpStream,
    handler: &dyn Fn(&Value) -> Response,
    recorded: &Weak<Mutex<Vec<Request>>>,
) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head = reader
            .by_ref()
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty());
        let field = |line: String| {
            line.split_once(": ")
                .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        };
        let headers: BTreeMap<_, _> = head.filter_map(field).collect();
        let mut body = vec![0; headers.get("content-length")?.parse().ok()?];
        reader.read_exact(&mut body).ok()?;
        let (status, text) = handler(&serde_json::from_slice(&body).ok()?)?;
        let body = String::from_utf8(body).ok()?;
        recorded.upgrade()?.lock().ok()?.push(Request { headers, body, status });
        let length = text.len();
        let response = format!("HTTP/1.1 {status} X\r\nLocation: /moved\r\nContent-Length: {length}\r\n\r\n{text}");
        stream.write_all(response.as_bytes()).ok()?;
    }
}
