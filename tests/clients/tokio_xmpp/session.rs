//! A blocking wrapper around a tokio-xmpp client that lets tests wait for specific stanzas.

use std::future::Future;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::StreamExt as _;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_xmpp::connect::DnsConfig;
use tokio_xmpp::jid::{BareJid, Jid};
use tokio_xmpp::parsers::ibr::LegacyQuery;
use tokio_xmpp::parsers::iq::Iq;
use tokio_xmpp::parsers::message::{Lang, Message};
use tokio_xmpp::parsers::presence::{Presence, Type};
use tokio_xmpp::parsers::roster::{Ask, Group, Item, Roster, Subscription};
use tokio_xmpp::parsers::stanza::Stanza;
use tokio_xmpp::xmlstream::Timeouts;
use tokio_xmpp::{Client, Event, IqRequest, IqResponse};

use crate::wire;

/// Timeout for one expected stanza or reply.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A logged-in client. Each has its own runtime because the library keeps retrying a failed login until the runtime is
/// dropped.
pub(crate) struct Session {
    runtime: Runtime,
    client: Client,
    jid: BareJid,
    /// Received stanzas that no expectation has matched yet.
    unmatched: Vec<Stanza>,
}

impl Session {
    fn connect(name: &str, password: &str) -> Result<Self> {
        let variable = |name| std::env::var(name).with_context(|| format!("{name} is not set"));
        let jid = BareJid::new(&format!("{name}@{}", variable("XMPP_DOMAIN")?))?;
        let server = DnsConfig::addr(&format!("{}:{}", variable("XMPP_HOST")?, variable("XMPP_PORT")?));
        // COMPAT(tokio-xmpp, 6.0.0): on a multi-threaded runtime, a stanza that arrives during a send goes unnoticed
        // until the next one arrives.
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let security = variable("XMPP_SECURITY")?;
        let client = runtime.block_on(async {
            match security.as_str() {
                "direct" => Client::new_direct_tls_with_config(jid.clone(), password, server, Timeouts::tight()),
                _ => Client::new_starttls(jid.clone(), password, server, Timeouts::tight()),
            }
        });
        Ok(Self {
            runtime,
            client,
            jid,
            unmatched: Vec::new(),
        })
    }

    /// Logs in, fetches the roster and sends initial presence. Asserts that the client used SCRAM and the expected TLS
    /// mode.
    pub(crate) fn go_online(name: &str, password: &str) -> Result<Self> {
        let mark = wire::mark();
        let mut session = Self::connect(name, password)?;
        match block_on_with_timeout(&session.runtime, session.client.next())? {
            Some(Event::Online { .. }) => {}
            other => bail!("{name} did not come online: {other:?}"),
        }
        let direct = std::env::var("XMPP_SECURITY")? == "direct";
        ensure!(
            wire::find(mark, "<starttls").is_none() == direct,
            "connected with the wrong TLS mode"
        );
        let auth = wire::find(mark, "<auth ").context("no authentication was seen")?;
        ensure!(auth.contains("SCRAM-"), "expected SCRAM authentication: {auth}");
        println!("{}", auth.split('>').next().unwrap_or_default());
        session.roster()?;
        session.send(Presence::available())?;
        Ok(session)
    }

    /// Logs in with a wrong password and expects `not-authorized`.
    pub(crate) fn expect_login_rejected(name: &str, password: &str) -> Result<()> {
        let mark = wire::mark();
        let session = Self::connect(name, password)?;
        // The library reports authentication failures only in its log.
        let rejection = block_on_with_timeout(&session.runtime, wire::wait_for(mark, "Failed to connect"))?;
        ensure!(
            rejection.contains("NotAuthorized"),
            "unexpected response to a wrong password: {rejection}"
        );
        Ok(())
    }

    pub(crate) fn jid(&self) -> BareJid {
        self.jid.clone()
    }

    /// Closes the stream.
    pub(crate) fn log_out(self) -> Result<()> {
        block_on_with_timeout(&self.runtime, self.client.send_end())??;
        Ok(())
    }

    pub(crate) fn send(&mut self, stanza: impl Into<Stanza>) -> Result<()> {
        let stanza = stanza.into();
        block_on_with_timeout(&self.runtime, self.client.send_stanza(stanza))??;
        Ok(())
    }

    pub(crate) fn send_chat(&mut self, to: Jid, body: &str) -> Result<()> {
        self.send(Message::chat(to).with_body(Lang::new(), body.to_owned()))
    }

    pub(crate) fn roster(&mut self) -> Result<Vec<Item>> {
        let query = Roster {
            ver: None,
            items: Vec::new(),
        };
        let response = self
            .request(IqRequest::Get(query.into()))?
            .context("roster response has no payload")?;
        Ok(Roster::try_from(response)?.items)
    }

    pub(crate) fn add_to_roster(&mut self, contact: &Self, name: &str, group: &str) -> Result<()> {
        let item = Item {
            jid: contact.jid(),
            name: Some(name.to_owned()),
            subscription: Subscription::None,
            ask: Ask::None,
            groups: vec![Group(group.to_owned())],
            approved: None,
        };
        self.request(IqRequest::Set(
            Roster {
                ver: None,
                items: vec![item],
            }
            .into(),
        ))?;
        Ok(())
    }

    /// Changes the password (XEP-0077 §3.3).
    pub(crate) fn change_password(&mut self, password: &str) -> Result<()> {
        let username = self.jid.node().map(|node| node.as_str().to_owned());
        let form = LegacyQuery {
            username,
            password: Some(password.to_owned()),
            ..LegacyQuery::default()
        };
        self.request(IqRequest::Set(form.into()))?;
        Ok(())
    }

    /// Waits for presence of this type from a contact.
    pub(crate) fn expect_presence(
        &mut self,
        contact: &Self,
        kind: &Type,
        wanted: impl Fn(&Presence) -> bool,
    ) -> Result<Presence> {
        self.expect_presence_of(&contact.jid, kind, wanted)
    }

    /// Like [`Self::expect_presence`], for a contact that may have logged out.
    pub(crate) fn expect_presence_of(
        &mut self,
        contact: &BareJid,
        kind: &Type,
        wanted: impl Fn(&Presence) -> bool,
    ) -> Result<Presence> {
        self.expect(&format!("presence {kind:?} from {contact}"), |stanza| match stanza {
            Stanza::Presence(presence)
                if presence.type_ == *kind
                    && presence.from.as_ref().is_some_and(|from| from.to_bare() == *contact)
                    && wanted(presence) =>
            {
                Some(presence.clone())
            }
            _ => None,
        })
    }

    /// Waits for the message with this body.
    pub(crate) fn expect_message(&mut self, body: &str) -> Result<Message> {
        self.expect(&format!("the message {body:?}"), |stanza| match stanza {
            Stanza::Message(message) if message.bodies.values().any(|known| known == body) => Some(message.clone()),
            _ => None,
        })
    }

    /// Waits for the first matching stanza and consumes it. Other stanzas stay buffered.
    fn expect<T>(&mut self, what: &str, wanted: impl Fn(&Stanza) -> Option<T>) -> Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let found = self
                .unmatched
                .iter()
                .enumerate()
                .find_map(|(index, stanza)| Some((index, wanted(stanza)?)));
            if let Some((index, found)) = found {
                self.unmatched.remove(index);
                return Ok(found);
            }
            let event = self
                .runtime
                .block_on(async { timeout_at(deadline, self.client.next()).await });
            match event {
                Ok(Some(Event::Stanza(stanza))) => self.receive(stanza)?,
                other => bail!(
                    "{} expected {what}, got {other:?}; unmatched stanzas: {:?}",
                    self.jid,
                    self.unmatched
                ),
            }
        }
    }

    /// Acknowledges roster pushes (RFC 6121 §2.1.6) and buffers all other stanzas.
    fn receive(&mut self, stanza: Stanza) -> Result<()> {
        match stanza {
            Stanza::Iq(Iq::Set { id, .. }) => self.send(Iq::Result {
                from: None,
                to: None,
                id,
                payload: None,
            }),
            other => {
                self.unmatched.push(other);
                Ok(())
            }
        }
    }

    fn request(&mut self, request: IqRequest) -> Result<Option<tokio_xmpp::minidom::Element>> {
        let response = block_on_with_timeout(&self.runtime, async { self.client.send_iq(None, request).await.await })??;
        match response {
            IqResponse::Result(payload) => Ok(payload),
            IqResponse::Error(error) => bail!("request failed: {error:?}"),
        }
    }
}

fn block_on_with_timeout<F: Future>(runtime: &Runtime, future: F) -> Result<F::Output> {
    runtime
        .block_on(async { timeout(TIMEOUT, future).await })
        .context("timed out waiting for the server")
}
