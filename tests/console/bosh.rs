//! A minimal BOSH client for the user `bob`, built from handwritten requests.

use protocol::{ns, sasl::payload, stream::tree};
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response},
    fixture::PASSWORD,
};

/// A session with a bound resource.
pub(crate) struct BoshSession {
    browser: Browser,
    origin: String,
    sid: String,
    rid: u32,
}

impl BoshSession {
    /// Full JID of the session.
    pub(crate) const JID: &str = "bob@localhost/web";

    /// Logs in as a web page served from `origin` would.
    pub(crate) fn log_in(mut browser: Browser, origin: &str) -> Self {
        let first = format!("<body xmlns='{}' rid='1' to='{DOMAIN}' ver='1.6'/>", ns::BOSH);
        let opened = browser.send("POST", "/http-bind", &[("Origin", origin)], &first);
        let opened = tree::parse(opened.body.as_bytes(), "").unwrap();
        let mut session = Self {
            browser,
            origin: origin.to_owned(),
            sid: opened.get("sid").unwrap().to_owned(),
            rid: 1,
        };
        let password = payload::encode(format!("\0bob\0{PASSWORD}").as_bytes());
        let auth = format!("<auth xmlns='{}' mechanism='PLAIN'>{password}</auth>", ns::SASL);
        session.send(&auth).says(200, "<success");
        let restart = session.next_body("xmlns:x='urn:xmpp:xbosh' x:restart='true'", "");
        session.post(&restart).says(200, ns::BIND);
        let bind = format!("<bind xmlns='{}'><resource>web</resource></bind>", ns::BIND);
        let bind = format!("<iq xmlns='jabber:client' type='set' id='b'>{bind}</iq>");
        session.send(&bind).says(200, Self::JID);
        session
    }

    /// Sends a stanza and returns the response that carries the next incoming stanzas.
    pub(crate) fn send(&mut self, stanza: &str) -> Response {
        let body = self.next_body("", stanza);
        self.post(&body)
    }

    /// Builds the `<body/>` wrapper for the next request and advances the request ID.
    pub(crate) fn next_body(&mut self, attributes: &str, stanza: &str) -> String {
        self.rid += 1;
        let Self { sid, rid, .. } = self;
        format!(
            "<body xmlns='{}' sid='{sid}' rid='{rid}' {attributes}>{stanza}</body>",
            ns::BOSH
        )
    }

    /// Posts a prebuilt request body.
    pub(crate) fn post(&mut self, body: &str) -> Response {
        self.browser
            .send("POST", "/http-bind", &[("Origin", &self.origin)], body)
    }
}
