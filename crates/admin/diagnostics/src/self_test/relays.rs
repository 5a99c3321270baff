//! Discovers TURN servers (XEP-0215) and allocates a relay on each, using the advertised credentials.

use i18n::text;
use ops::server::StepKind;
use protocol::{
    Condition, Element, ns,
    xep::external_services::{Credentials, ExternalService},
};

use super::{
    StepResult, Steps,
    client::{Client, ClientError, check_log_advice},
    failed, skipped,
};
use crate::calls;

/// Maximum number of TURN servers to test.
const MAX_RELAYS: usize = 6;

struct Relay {
    server: ExternalService,
    credentials: Option<Credentials>,
}

pub(super) async fn test(client: &mut Client, steps: &mut Steps) {
    for relay in steps
        .run(StepKind::RelayCredentials, discover(client))
        .await
        .unwrap_or_default()
    {
        steps.run(StepKind::Relay, relay.allocate()).await;
    }
}

async fn discover(client: &mut Client) -> StepResult<Vec<Relay>> {
    let domain = client.domain.clone();
    let mut relays: Vec<Relay> = match client
        .get(&domain, &Element::new("services", ns::EXTERNAL_SERVICES))
        .await
    {
        Ok(services) => services.elements().filter_map(Relay::parse).collect(),
        Err(ClientError::Stanza(error)) if error.condition == Condition::ServiceUnavailable => Vec::new(),
        Err(error) => {
            return Err(failed(
                text!("relay discovery failed on {domain}: {error}"),
                check_log_advice(),
            ));
        }
    };
    if relays.is_empty() {
        return Err(skipped(text!("no call relay is configured")));
    }
    let message = text!("relays offered: {count}", count = relays.len());
    relays.truncate(MAX_RELAYS);
    Ok((relays, message))
}

impl Relay {
    /// Parses a `<service/>` element. Returns `None` unless it describes a TURN server.
    fn parse(service: &Element) -> Option<Self> {
        let [kind, host, port, transport] = ["type", "host", "port", "transport"].map(|name| service.get(name));
        let host = host.map(|host| {
            if host.contains(':') {
                format!("[{host}]")
            } else {
                host.to_owned()
            }
        });
        let uri = format!("{}:{}:{}?transport={}", kind?, host?, port?, transport?);
        let credentials = service.get("username").zip(service.get("password"));
        Some(Self {
            server: uri.parse().ok().filter(ExternalService::is_relay)?,
            credentials: credentials.map(|(username, password)| Credentials {
                username: username.to_owned(),
                password: password.to_owned(),
                expires: jiff::Timestamp::UNIX_EPOCH,
            }),
        })
    }

    async fn allocate(&self) -> StepResult<()> {
        let server = &self.server;
        let relayed = calls::allocate(server, self.credentials.as_ref()).await?;
        Ok(((), text!("{server} allocated relay {relayed}")))
    }
}
