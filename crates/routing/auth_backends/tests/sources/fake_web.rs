//! A fake HTTP server with scripted responses, plus a set of faulty responses that every backend must reject.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

#[derive(Clone)]
pub(crate) struct FakeWeb {
    pub(crate) url: String,
    pub(crate) requests: Arc<Mutex<Vec<Request>>>,
    /// The path to inject a fault on, and the fault.
    fault: Arc<Mutex<Option<(String, Fault)>>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) path: String,
    pub(crate) authorization: String,
    pub(crate) body: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The body never ends.
    Slow,
    Huge,
    Html,
    Array,
    NotHttp,
    Closed,
    /// A valid body with status 500.
    Error,
    /// A redirect to a path that serves a valid response.
    Redirect,
}

/// Each fault, with a substring of the error shown to administrators.
pub(crate) const FAULTS: [(Fault, &str); 8] = [
    (Fault::Slow, "within 1 s"),
    (Fault::Huge, "length limit exceeded"),
    (Fault::Html, "is not the expected JSON"),
    (Fault::Array, "is not the expected JSON"),
    (Fault::NotHttp, "failed to read the response"),
    (Fault::Closed, "failed to read the response"),
    (Fault::Error, "returned status 500"),
    (Fault::Redirect, "returned status 307"),
];

impl FakeWeb {
    /// Starts the server. `handler` receives the base URL and the request, and returns the status and body.
    pub(crate) async fn start(handler: impl Fn(&str, &Request) -> (u16, Value) + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let web = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            requests: Arc::default(),
            fault: Arc::default(),
        };
        let shared = Arc::new((web.clone(), handler));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let shared = Arc::clone(&shared);
                tokio::spawn(async move { shared.0.serve(BufReader::new(socket), &shared.1).await });
            }
        });
        web
    }

    pub(crate) fn set_fault(&self, path: &str, fault: Option<Fault>) {
        *self.fault.lock() = fault.map(|fault| (path.to_owned(), fault));
    }

    async fn serve(
        &self,
        mut socket: BufReader<TcpStream>,
        handler: &impl Fn(&str, &Request) -> (u16, Value),
    ) -> Option<()> {
        let mut request = Request::read(&mut socket).await?;
        self.requests.lock().push(request.clone());
        let fault = self.fault.lock().clone().filter(|(path, _)| *path == request.path);
        let fault = fault.map(|(_, fault)| fault);
        request.path = request.path.replace("/moved", "");
        let (status, body) = handler(&self.url, &request);
        let response = |status: u16, body: String| {
            format!(
                "HTTP/1.1 {status} X\r\nConnection: close\r\nLocation: /moved{}\r\nContent-Length: {}\r\n\r\n{body}",
                request.path,
                body.len()
            )
        };
        let bytes = match fault {
            None => response(status, body.to_string()),
            Some(Fault::Slow) => response(status, format!("{body} ")).trim_end().to_owned(),
            Some(Fault::Huge) => response(status, format!("{body}{}", " ".repeat(2 << 20))),
            Some(Fault::Html) => response(200, "<html>Welcome</html>".to_owned()),
            Some(Fault::Array) => response(200, r#"["accepted",null,null,null,null,null,null,null]"#.to_owned()),
            Some(Fault::NotHttp) => "SSH-2.0-OpenSSH\r\n\r\n".to_owned(),
            Some(Fault::Closed) => return None,
            Some(Fault::Error) => response(500, body.to_string()),
            Some(Fault::Redirect) => response(307, body.to_string()),
        };
        socket.write_all(bytes.as_bytes()).await.ok()?;
        // Wait for the client to close the connection.
        socket.read_u8().await.ok().map(drop)
    }
}

impl Fault {
    /// Returns the backend timeout setting to use with this fault.
    pub(crate) fn timeout(self) -> (&'static str, &'static str) {
        ("timeout_secs", if self == Self::Slow { "1" } else { "15" })
    }
}

impl Request {
    async fn read(socket: &mut BufReader<TcpStream>) -> Option<Self> {
        let mut lines = socket.lines();
        let path = lines.next_line().await.ok()??.split(' ').nth(1)?.to_owned();
        let mut headers = HashMap::new();
        while let Some((name, value)) = lines.next_line().await.ok()??.split_once(": ") {
            headers.insert(name.to_lowercase(), value.to_owned());
        }
        let mut body = vec![0; headers.get("content-length").map_or(0, |it| it.parse().unwrap())];
        socket.read_exact(&mut body).await.ok()?;
        Some(Self {
            path,
            authorization: headers.remove("authorization").unwrap_or_default(),
            body: String::from_utf8(body).unwrap(),
        })
    }
}
