//! XML framing and stream negotiation (RFC 6120) over any byte stream.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use protocol::{
    Element, ns,
    stream::{Frame, Limits, Tokenizer},
};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};

use super::xml;
use crate::{DOMAIN, PASSWORD, User, cast::Device};

pub(super) struct Connection<S> {
    stream: BufReader<S>,
    tokenizer: Tokenizer,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub(super) async fn authenticate(stream: S, user: User) -> Result<Self> {
        let mut connection = Self {
            stream: BufReader::new(stream),
            tokenizer: tokenizer(),
        };
        connection.open().await?;

        let credentials = STANDARD.encode(format!("\0{}\0{PASSWORD}", user.name()));
        let auth = Element::new("auth", ns::SASL)
            .attr("mechanism", "PLAIN")
            .text(credentials);
        let response = connection.exchange(&auth).await?;
        ensure!(response.is("success", ns::SASL), "{}", response.to_xml());

        connection.tokenizer = tokenizer();
        connection.open().await?;
        Ok(connection)
    }

    async fn open(&mut self) -> Result<()> {
        let namespaces = format!("xmlns='{}' xmlns:stream='{}'", ns::CLIENT, ns::STREAM);
        self.write(&format!("<stream:stream to='{DOMAIN}' version='1.0' {namespaces}>"))
            .await?;
        let _features = self.read().await?;
        Ok(())
    }

    /// Binds the resource and enables stream management. Returns the resumption ID.
    pub(super) async fn bind(&mut self, device: Device) -> Result<String> {
        let resource = Element::new("resource", ns::BIND).text(format!("{device:?}"));
        let bind = xml::iq_set(Element::new("bind", ns::BIND).child(resource)).attr("id", "bind");
        let response = self.exchange(&bind).await?;
        ensure!(response.get("type") == Some("result"), "{}", response.to_xml());

        let enable = Element::new("enable", ns::STREAM_MANAGEMENT).attr("resume", "true");
        let mut response = self.exchange(&enable).await?;
        // Stanzas meant for the previous session may still arrive. Skip them, since the new session fetches all state
        // afresh.
        while response.ns != ns::STREAM_MANAGEMENT {
            response = self.read().await?;
        }
        Ok(response.get("id").with_context(|| response.to_xml())?.to_owned())
    }

    pub(super) async fn exchange(&mut self, request: &Element) -> Result<Element> {
        self.write(&request.to_xml()).await?;
        self.read().await
    }

    pub(super) async fn write(&mut self, xml: &str) -> Result<()> {
        self.stream.write_all(xml.as_bytes()).await?;
        Ok(self.stream.flush().await?)
    }

    /// Returns the next top-level element, or an error if the stream has ended. Cancel safe.
    pub(super) async fn read(&mut self) -> Result<Element> {
        loop {
            let mut input = self.stream.fill_buf().await?;
            let available = input.len();
            ensure!(available > 0, "connection closed");
            let frame = self.tokenizer.next(&mut input);
            let consumed = available - input.len();
            self.stream.consume(consumed);

            match frame.map_err(|error| anyhow!("invalid XML: {error:?}"))? {
                None | Some(Frame::Open(_)) => {}
                Some(Frame::Stanza(stanza)) => return Ok(stanza.to_element()),
                Some(Frame::Element(error)) if error.is("error", ns::STREAM) => {
                    bail!("{}", xml::describe_error(&error))
                }
                Some(Frame::Element(element)) => return Ok(element),
                Some(Frame::Malformed(malformed)) => bail!("{malformed:?}"),
                Some(Frame::Close) => bail!("stream closed"),
            }
        }
    }
}

fn tokenizer() -> Tokenizer {
    Tokenizer::new(ns::CLIENT, Limits::client())
}
