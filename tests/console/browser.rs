//! A minimal HTTP client that stores cookies and gives tests control over every byte of a request.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Read timeout for responses.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A browser with a cookie jar for one server.
#[derive(Debug, Clone)]
pub(crate) struct Browser {
    pub(crate) address: SocketAddr,
    pub(crate) cookies: BTreeMap<String, String>,
}

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl Browser {
    /// Creates a browser with an empty cookie jar.
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self {
            address,
            cookies: BTreeMap::new(),
        }
    }

    pub(crate) fn get(&mut self, path: &str) -> Response {
        self.send("GET", path, &[], "")
    }

    /// Submits a form with exactly these fields, without adding a CSRF token.
    pub(crate) fn post_raw(&mut self, path: &str, fields: &[(&str, &str)]) -> Response {
        let form = "application/x-www-form-urlencoded";
        self.send("POST", path, &[("Content-Type", form)], &form_encode(fields))
    }

    /// Submits a form to `path`, adding the CSRF token fetched from the page `from`.
    pub(crate) fn post(&mut self, from: &str, path: &str, fields: &[(&str, &str)]) -> Response {
        let csrf = self.get(from).field("csrf");
        self.post_raw(path, &[&[("csrf", csrf.as_str())], fields].concat())
    }

    pub(crate) fn log_in(&mut self, username: &str, password: &str) -> Response {
        self.post("/login", "/login", &[("address", username), ("password", password)])
    }

    pub(crate) fn send(&mut self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Response {
        let mut request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n",
            self.address
        );
        if !self.cookies.is_empty() {
            let pairs = self.cookies.iter().map(|(name, value)| format!("{name}={value}"));
            request += &format!("Cookie: {}\r\n", pairs.collect::<Vec<_>>().join("; "));
        }
        for (name, value) in headers {
            request += &format!("{name}: {value}\r\n");
        }
        request += &format!("Content-Length: {}\r\n\r\n{body}", body.len());
        let response = exchange(self.address, request.as_bytes());
        for (_, value) in response.headers.iter().filter(|(name, _)| name == "set-cookie") {
            let (name, rest) = value.split_once('=').unwrap();
            let cookie_value = rest.split(';').next().unwrap();
            if cookie_value.is_empty() {
                self.cookies.remove(name);
            } else {
                self.cookies.insert(name.to_owned(), cookie_value.to_owned());
            }
        }
        response
    }
}

/// Sends a raw request and reads the response until the connection closes.
pub(crate) fn exchange(address: SocketAddr, request: &[u8]) -> Response {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(request);
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes);
    Response::parse(&String::from_utf8_lossy(&bytes))
}

pub(crate) fn form_encode(fields: &[(&str, &str)]) -> String {
    let pairs = fields
        .iter()
        .map(|(name, value)| format!("{}={}", percent_encode(name), percent_encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

pub(crate) fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Decodes a query string value.
fn form_decode(value: &str) -> String {
    let value = value.replace('+', " ");
    percent_decode_str(&value).decode_utf8().unwrap().into_owned()
}

impl Response {
    fn parse(text: &str) -> Self {
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((text, ""));
        let mut lines = head.lines();
        let status = lines.next().and_then(|line| line.split(' ').nth(1));
        let headers = lines.filter_map(|line| line.split_once(": "));
        Self {
            status: status.and_then(|text| text.parse().ok()).unwrap_or(0),
            headers: headers
                .map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))
                .collect(),
            // Strip the line break hints that the console inserts into JIDs.
            body: body.replace("<wbr>", ""),
        }
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        let found = self.headers.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value)
    }

    /// Returns the value of the first form field called `name`, or an empty string.
    pub(crate) fn field(&self, name: &str) -> String {
        let prefix = format!("name=\"{name}\" value=\"");
        let found = self.body.split_once(&prefix).and_then(|(_, rest)| rest.split_once('"'));
        found.map_or_else(String::new, |(value, _)| value.to_owned())
    }

    /// Asserts the status code and that the body contains `needle`. No-break spaces match ordinary spaces.
    #[track_caller]
    pub(crate) fn says(&self, status: u16, needle: &str) -> &Self {
        assert!(
            self.status == status && self.body.replace('\u{a0}', " ").contains(needle),
            "expected {status} with {needle:?}, got {} {:?}:\n{}",
            self.status,
            self.header("location"),
            self.body
        );
        self
    }

    /// Asserts a redirect to `path` that carries the confirmation message `notice`.
    #[track_caller]
    pub(crate) fn confirms(&self, path: &str, notice: &str) {
        let location = self.header("location");
        let (found, shown) = location.split_once("done=").unwrap_or((location, ""));
        let shown = form_decode(shown.split('&').next().unwrap_or_default());
        let found = found.trim_end_matches(['?', '&']);
        assert_eq!(
            (self.status, found, shown.as_str()),
            (303, path, notice),
            "{}",
            self.body
        );
    }

    /// Asserts a 303 redirect to `path`.
    #[track_caller]
    pub(crate) fn redirects_to(&self, path: &str) {
        let location = self.header("location");
        assert_eq!((self.status, location), (303, path), "{}", self.body);
    }
}
