//! Minimal clients that distinguish rejections from temporary failures, which must not be mistaken for revocations.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

use anyhow::{Context as _, Result, bail, ensure};
use protocol::{
    Element, Jid, ns,
    sasl::{hashed_token, payload},
};
use serde_json::Value;
use testkit::wire::{Wire, WireEvent, header};
use tests::support::process::DOMAIN;
use url::form_urlencoded::Serializer;

use crate::{TIMEOUT, user::PASSWORD};

const FAST: &str = "HT-SHA-256-NONE";

/// Authenticates as one device of an account (XEP-0388), without binding.
pub(super) struct Xmpp {
    address: SocketAddr,
    name: String,
    host: String,
}

impl Xmpp {
    pub(super) fn new(address: SocketAddr, jid: &Jid) -> Self {
        Self {
            address,
            name: jid.local().unwrap_or_default().to_owned(),
            host: jid.domain().to_owned(),
        }
    }

    pub(super) async fn request_token(&self) -> Result<String> {
        let request = format!("<request-token xmlns='{}' mechanism='{FAST}'/>", ns::FAST);
        let initial = format!("\0{}\0{PASSWORD}", self.name);
        let login = self.authenticate("PLAIN", initial.as_bytes(), &request).await?;
        let (_, success) = login.context("password was rejected")?;
        let token = success.find("token", ns::FAST).and_then(|token| token.get("token"));
        Ok(token.context("no token")?.to_owned())
    }

    pub(super) async fn with_token(&self, token: &str) -> Result<Option<Wire>> {
        let initial = hashed_token::initiator_message(&self.name, token, &[]);
        let login = self
            .authenticate(FAST, &initial, &format!("<fast xmlns='{}'/>", ns::FAST))
            .await?;
        Ok(login.map(|(wire, _)| wire))
    }

    pub(super) async fn accepts(&self, password: &str) -> Result<bool> {
        let initial = format!("\0{}\0{password}", self.name);
        Ok(self.authenticate("PLAIN", initial.as_bytes(), "").await?.is_some())
    }

    async fn authenticate(&self, mechanism: &str, initial: &[u8], extra: &str) -> Result<Option<(Wire, Element)>> {
        let mut wire = Wire::tls(self.address, DOMAIN).await?;
        if exchange(&mut wire, &header(&self.host), "features").await.is_none() {
            return Ok(None);
        }
        wire.send(format!(
            "<authenticate xmlns='{}' mechanism='{mechanism}'><initial-response>{}</initial-response>\
             <user-agent id='d4565fa7-4d72-4749-b3d3-740edbf87770'/>{extra}</authenticate>",
            ns::SASL2,
            payload::encode_initial(initial)
        ))
        .await;
        let response = wire.element().await;
        ensure!(
            !response.to_xml().contains("temporary-auth-failure"),
            "{}",
            response.to_xml()
        );
        Ok(response.is("success", ns::SASL2).then_some((wire, response)))
    }
}

pub(super) async fn bind(wire: &mut Wire, resource: &str) -> bool {
    let bind = format!("<bind xmlns='{}'><resource>{resource}</resource></bind>", ns::BIND);
    let response = exchange(wire, &format!("<iq type='set' id='b'>{bind}</iq>"), "iq").await;
    response.is_some_and(|response| response.get("type") == Some("result"))
}

/// Sends `xml` and returns the next element called `name`, or `None` if the stream closes first.
pub(super) async fn exchange(wire: &mut Wire, xml: &str, name: &str) -> Option<Element> {
    wire.send(xml).await;
    loop {
        match wire.next().await {
            WireEvent::Element(element) if element.name.as_str() == name => return Some(element),
            WireEvent::Close | WireEvent::Disconnected => return None,
            _ => {}
        }
    }
}

/// An HTTP client with a fixed credential.
pub(super) struct Http {
    address: SocketAddr,
    /// A complete header line, or empty for anonymous requests.
    credential: String,
}

pub(super) struct Response {
    status: u16,
    head: String,
    pub(super) body: String,
}

impl Http {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self {
            address,
            credential: String::new(),
        }
    }

    pub(super) fn with_token(&self, token: &str) -> Self {
        Self {
            address: self.address,
            credential: format!("Authorization: Bearer {token}\r\n"),
        }
    }

    /// Submits the login form on `page` to `action`.
    pub(super) fn logged_in(&self, page: &str, action: &str, jid: &Jid) -> Result<Self> {
        let page = self.get(page)?;
        let csrf = page.body.split("name=\"csrf\" value=\"").nth(1).unwrap_or_default();
        let csrf = csrf.split('"').next().unwrap_or_default();
        let fields = [("csrf", csrf), ("address", jid.as_str()), ("password", PASSWORD)];
        let form = Serializer::new(String::new()).extend_pairs(fields).finish();

        let login = self
            .with_cookies_of(&page)
            .send("POST", action, "application/x-www-form-urlencoded", &form)?;
        ensure!(login.status == 303, "{action}: {} {}", login.status, login.body);
        Ok(self.with_cookies_of(&login))
    }

    fn with_cookies_of(&self, response: &Response) -> Self {
        let lines = response.head.lines();
        let cookies: Vec<_> = lines
            .filter_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next())
            .collect();
        Self {
            address: self.address,
            credential: format!("Cookie: {}\r\n", cookies.join("; ")),
        }
    }

    pub(super) fn get(&self, path: &str) -> Result<Response> {
        self.json("GET", path, &Value::Null)
    }

    /// Makes a REST request that must succeed.
    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let response = self.json(method, &format!("/api/v1{path}"), body)?;
        ensure!(response.status < 300, "{method} {path}: {}", response.body);
        Ok(serde_json::from_str(&response.body)?)
    }

    pub(super) fn json(&self, method: &str, path: &str, body: &Value) -> Result<Response> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.send(method, path, "application/json", &body)
    }

    fn send(&self, method: &str, path: &str, media_type: &str, body: &str) -> Result<Response> {
        let Self { address, credential } = self;
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{credential}\
             Content-Type: {media_type}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(request.as_bytes())?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;

        let (head, body) = text.split_once("\r\n\r\n").context("no response")?;
        Ok(Response {
            status: head.split(' ').nth(1).context("no status")?.parse()?,
            head: head.to_owned(),
            body: body.to_owned(),
        })
    }
}

impl Response {
    pub(super) fn is_accepted(&self) -> Result<bool> {
        match self.status {
            200..=299 => Ok(true),
            303 | 401 | 403 | 404 | 410 => Ok(false),
            status => bail!("status {status}"),
        }
    }
}
