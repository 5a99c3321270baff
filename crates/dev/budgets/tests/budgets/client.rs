//! A synchronous XMPP client, which the world drives between the nodes' turns so that its allocations are not counted.

use std::{
    collections::BTreeMap,
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Waker},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use protocol::{
    Element, ns,
    stream::{Frame, Limits, Tokenizer, tree},
    xep::disco::Info,
};
use testkit::server::HOST;
use tokio::io::{AsyncRead as _, ReadBuf};
use transport::VirtualSocket as _;

use crate::network::Stream;

pub(crate) struct Client {
    pub(crate) name: String,
    /// The response to the server's capabilities query (XEP-0115).
    info: Info,
    /// The latest known stanza ID in each archive (XEP-0359), by the archive's JID.
    pub(crate) last_ids: BTreeMap<String, String>,
    connection: Option<Connection>,
    unread: Vec<Element>,
}

struct Connection {
    stream: Stream,
    tokenizer: Tokenizer,
    input: Vec<u8>,
    output: String,
    /// Present once stream management is enabled (XEP-0198).
    counters: Option<Counters>,
}

#[derive(Default)]
struct Counters {
    sent: u32,
    acknowledged: u32,
    handled: u32,
    /// The value of `handled` in the latest ack.
    reported: u32,
}

impl Client {
    pub(crate) fn new(name: String, info: Info) -> Self {
        Self {
            name,
            info,
            last_ids: BTreeMap::new(),
            connection: None,
            unread: Vec::new(),
        }
    }

    pub(crate) fn jid(&self) -> String {
        format!("{}@{HOST}", self.name)
    }

    pub(crate) fn connect(&mut self, stream: Stream) {
        self.connection = Some(Connection {
            stream,
            tokenizer: new_tokenizer(),
            input: Vec::new(),
            output: String::new(),
            counters: None,
        });
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    pub(crate) fn open_stream(&mut self) {
        self.connection().tokenizer = new_tokenizer();
        self.send(&testkit::wire::header(HOST));
    }

    /// Queues one element or tag for the next [`Client::transfer`].
    pub(crate) fn send(&mut self, xml: &str) {
        let connection = self.connection();
        connection.output.push_str(xml);
        if let Some(counters) = &mut connection.counters
            && ["<message", "<presence", "<iq"].iter().any(|tag| xml.starts_with(tag))
        {
            counters.sent += 1;
        }
    }

    /// Acknowledges any new stanzas, if stream management is enabled.
    pub(crate) fn acknowledge(&mut self) {
        let counters = self.connection().counters.as_ref();
        if counters.is_some_and(|counters| counters.reported < counters.handled) {
            self.send_ack();
        }
    }

    fn send_ack(&mut self) {
        if let Some(counters) = &mut self.connection().counters {
            let handled = counters.handled;
            counters.reported = handled;
            self.send(&format!("<a xmlns='urn:xmpp:sm:3' h='{handled}'/>"));
        }
    }

    /// Returns whether the server has acknowledged all of this client's stanzas.
    pub(crate) fn is_acknowledged(&self) -> bool {
        let counters = self.connection.as_ref().and_then(|it| it.counters.as_ref());
        counters.is_some_and(|counters| counters.acknowledged == counters.sent)
    }

    /// Takes the first unread element that matches.
    pub(crate) fn take(&mut self, predicate: impl Fn(&Element) -> bool) -> Option<Element> {
        let index = self.unread.iter().position(predicate)?;
        Some(self.unread.remove(index))
    }

    pub(crate) fn discard_unread(&mut self) {
        self.unread.clear();
    }

    /// Writes the queued output and processes the input. Returns whether there was either.
    ///
    /// Fails on any stanza error or stream error, so that a rejected operation cannot pass for a cheap one.
    pub(crate) fn transfer(&mut self) -> Result<bool> {
        let Some(connection) = &mut self.connection else {
            return Ok(false);
        };
        let has_written = connection.write()?;
        if !connection.read() {
            return Ok(has_written);
        }

        while let Some(frame) = self.connection().next_frame()? {
            match frame {
                Frame::Open(_) => {}
                Frame::Stanza(stanza) => {
                    let element = tree::parse(stanza.to_xml().as_bytes(), ns::CLIENT);
                    self.on_stanza(element.map_err(|error| anyhow!("invalid stanza: {error:?}"))?)?;
                }
                Frame::Element(element) => self.on_element(element)?,
                Frame::Malformed(malformed) => bail!("{} received {malformed:?}", self.name),
                Frame::Close => {
                    self.connection = None;
                    break;
                }
            }
        }
        Ok(true)
    }

    fn on_stanza(&mut self, stanza: Element) -> Result<()> {
        let kind = stanza.get("type");
        ensure!(kind != Some("error"), "{} received {}", self.name, stanza.to_xml());
        if let Some(counters) = &mut self.connection().counters {
            counters.handled += 1;
        }

        if let Some(stanza_id) = stanza.find("stanza-id", "urn:xmpp:sid:0")
            && let Some((archive, id)) = stanza_id.get("by").zip(stanza_id.get("id"))
        {
            self.last_ids.insert(archive.to_owned(), id.to_owned());
        }
        if stanza.name == "iq" && matches!(kind, Some("get" | "set")) {
            let payload = stanza.find("query", ns::DISCO_INFO).map(|_| self.info.to_element());
            let response = Element::new("iq", ns::CLIENT)
                .attr("type", "result")
                .maybe_attr("id", stanza.get("id"))
                .maybe_attr("to", stanza.get("from"))
                .children_from(payload);
            self.send(&response.to_xml());
        }
        self.unread.push(stanza);
        Ok(())
    }

    fn on_element(&mut self, element: Element) -> Result<()> {
        match element.name.as_str() {
            "error" | "failure" | "failed" => bail!("{} received {}", self.name, element.to_xml()),
            "r" => self.send_ack(),
            "a" => {
                let counters = self.connection().counters.as_mut().context("unexpected ack")?;
                counters.acknowledged = element.get("h").unwrap_or_default().parse()?;
            }
            "enabled" => {
                self.connection().counters = Some(Counters::default());
                self.unread.push(element);
            }
            _ => self.unread.push(element),
        }
        Ok(())
    }

    fn connection(&mut self) -> &mut Connection {
        self.connection.as_mut().expect("the client is connected")
    }
}

impl Connection {
    fn write(&mut self) -> Result<bool> {
        if self.output.is_empty() {
            return Ok(false);
        }
        let written = self.stream.try_write(self.output.as_bytes())?;
        ensure!(written == self.output.len(), "the server has stopped reading");
        self.output.clear();
        Ok(true)
    }

    fn read(&mut self) -> bool {
        let mut space = [MaybeUninit::uninit(); 256];
        let before = self.input.len();
        loop {
            let mut buffer = ReadBuf::uninit(&mut space);
            let _ = Pin::new(&mut self.stream).poll_read(&mut Context::from_waker(Waker::noop()), &mut buffer);
            if buffer.filled().is_empty() {
                return self.input.len() > before;
            }
            self.input.extend_from_slice(buffer.filled());
        }
    }

    fn next_frame(&mut self) -> Result<Option<Frame>> {
        let mut rest = &self.input[..];
        let frame = self.tokenizer.next(&mut rest);
        self.input.drain(..self.input.len() - rest.len());
        frame.map_err(|error| anyhow!("invalid XML: {error:?}"))
    }
}

fn new_tokenizer() -> Tokenizer {
    Tokenizer::new(ns::CLIENT, Limits::client())
}
