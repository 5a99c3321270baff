//! A minimal XMPP client for tests: no TLS, one stanza at a time.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::sasl::scram::{Client, Hash};

pub(crate) struct Stream {
    socket: TcpStream,
    unread: String,
}

impl Stream {
    /// Opens a stream to localhost.
    pub(crate) fn open(address: SocketAddr) -> Self {
        let mut stream = Self {
            socket: TcpStream::connect(address).unwrap(),
            unread: String::new(),
        };
        stream.send_header();
        stream
    }

    fn send_header(&mut self) {
        self.send("<stream:stream to='localhost' version='1.0' xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>");
    }

    pub(crate) fn features(&mut self) -> String {
        self.read_until("</stream:features>")
    }

    /// Logs in with the password "secret" and binds a resource. The server must not require TLS.
    pub(crate) fn log_in(&mut self, user: &str) {
        let response = self.authenticate(user, "secret");
        assert!(response.starts_with("<success"), "{response}");
        self.send_header();
        self.features();
        self.send(
            "<iq type='set' id='b'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'><resource>x</resource></bind></iq>",
        );
        self.read_until("</iq>");
    }

    /// Authenticates with SCRAM and returns the server's `<success/>` or `<failure/>` element.
    pub(crate) fn authenticate(&mut self, user: &str, password: &str) -> String {
        self.features();
        let client = Client::new(Hash::Sha256, user, "rOprNGfwEbeRWgbNEkqO");
        let first = STANDARD.encode(client.first_message());
        self.send(&format!(
            "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='SCRAM-SHA-256'>{first}</auth>"
        ));
        let challenge = self.read_until("</challenge>");
        let challenge = challenge.split(['<', '>']).rev().nth(2).unwrap();
        let challenge = String::from_utf8(STANDARD.decode(challenge).unwrap()).unwrap();
        let (response, _) = client.respond(&challenge, password).unwrap();
        let response = STANDARD.encode(response);
        self.send(&format!(
            "<response xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>{response}</response>"
        ));
        let mut response = self.read_until(">");
        let end = if response.starts_with("<success") {
            "</success>"
        } else {
            "</failure>"
        };
        response.push_str(&self.read_until(end));
        response
    }

    pub(crate) fn send(&mut self, text: &str) {
        self.socket.write_all(text.as_bytes()).unwrap();
    }

    /// Reads up to and including `end`.
    pub(crate) fn read_until(&mut self, end: &str) -> String {
        let mut buffer = [0; 4096];
        loop {
            if let Some(at) = self.unread.find(end) {
                let rest = self.unread.split_off(at + end.len());
                return std::mem::replace(&mut self.unread, rest);
            }
            let read = self.socket.read(&mut buffer).unwrap();
            assert!(
                read > 0,
                "the stream closed before {end}; unread data: {:?}",
                self.unread
            );
            self.unread.push_str(std::str::from_utf8(&buffer[..read]).unwrap());
        }
    }

    /// Reads until the server closes the connection.
    pub(crate) fn read_to_end(&mut self) -> String {
        self.socket.read_to_string(&mut self.unread).unwrap();
        std::mem::take(&mut self.unread)
    }
}
