//! XEP-0215: External Service Discovery. Advertises the STUN and TURN servers that local users can use for calls.

use std::sync::Arc;
use std::time::Duration;

use protocol::{
    Condition, Element, StanzaError, ns,
    xep::external_services::{Credentials, ExternalService},
};
use router::{Account, Disco, Feature, IqPayload, IqResult, IqTarget, Request, Xep, async_trait};
use storage::{Clock, SystemClock};

use crate::{ExternalServiceSettings, LiveSettings, errors};

/// Lifetime of the TURN credentials issued to the account that runs the server's self-test. It is long enough to
/// tolerate some clock skew.
const SELF_TEST_CREDENTIALS_LIFETIME: Duration = Duration::from_secs(600);

/// Lists the configured servers and issues per-user TURN credentials.
pub(crate) struct ExternalServices {
    settings: LiveSettings,
}

impl ExternalServices {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
        })
    }
}

#[async_trait]
impl Feature for ExternalServices {
    fn name(&self) -> &'static str {
        "external_services"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(215, "1.0.0")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::Host, "services", ns::EXTERNAL_SERVICES),
            (IqTarget::Host, "credentials", ns::EXTERNAL_SERVICES),
            // COMPAT: older clients use the previous namespace.
            (IqTarget::Host, "services", ns::EXTERNAL_SERVICES_1),
            (IqTarget::Host, "credentials", ns::EXTERNAL_SERVICES_1),
        ]
    }

    fn disco(&self) -> Disco {
        Disco {
            is_disabled: self.settings.load().external_services.servers.is_empty(),
            ..Disco::default()
        }
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        let settings = self.settings.load();
        let settings = &settings.external_services;
        if settings.servers.is_empty() {
            return Err(Condition::ServiceUnavailable.into());
        }
        if request.is_set() {
            return Err(errors::wrong_type());
        }
        // Relaying costs bandwidth, so it is restricted to local users.
        let Some(sender) = &request.sender_session else {
            return Err(Condition::Forbidden.into());
        };

        let hides_relays = sender.account.is_guest() && !settings.allows_guests;
        let query = &request.payload;
        let credentials = credentials(settings, &sender.account);
        match query.name.as_str() {
            "services" => Ok(Some(services(settings, credentials.as_ref(), query, hides_relays))),
            _ if hides_relays => Err(StanzaError::with_text(
                Condition::Forbidden,
                "guests may not use TURN relays",
            )),
            _ => service_credentials(settings, credentials.as_ref(), query).map(Some),
        }
    }
}

fn credentials(settings: &ExternalServiceSettings, account: &Account) -> Option<Credentials> {
    let lifetime = match account.is_self_test {
        true => SELF_TEST_CREDENTIALS_LIFETIME,
        false => settings.credentials_lifetime,
    };
    let expires = storage::later(SystemClock.now(), lifetime);
    let secret = settings.secret.as_deref()?;
    // COMPAT(coturn, 4.17): rejects usernames containing a backslash, as escaped JIDs do (XEP-0106).
    Some(Credentials::new(
        secret,
        &account.jid.as_str().replace('\\', "%5C"),
        expires,
    ))
}

/// Lists all services (§3.1) or those of the requested type (§3.2). Relays are hidden from guests by default, since anyone
/// can log in as one.
fn services(
    settings: &ExternalServiceSettings,
    credentials: Option<&Credentials>,
    request: &Element,
    hides_relays: bool,
) -> Element {
    let requested = request.get("type");
    let servers = settings
        .servers
        .iter()
        .filter(|server| !(hides_relays && server.is_relay()));
    let found = servers.filter(|server| requested.is_none_or(|requested| requested == server.kind.as_str()));
    Element::new("services", &request.ns)
        .maybe_attr("type", requested)
        .children_from(found.map(|server| match credentials {
            Some(credentials) if server.is_relay() => credentials.add_to(server.to_element(&request.ns)),
            _ => server.to_element(&request.ns),
        }))
}

/// Returns credentials for the relays that match the requested service (§3.3).
fn service_credentials(
    settings: &ExternalServiceSettings,
    credentials: Option<&Credentials>,
    request: &Element,
) -> Result<Element, StanzaError> {
    let service = request.find("service", &request.ns);
    let requested = service.and_then(|service| Some((service.get("type")?, service.get("host")?, service.get("port"))));
    let Some((kind, host, port)) = requested else {
        return Err(StanzaError::with_text(
            Condition::BadRequest,
            "the service must have type and host attributes",
        ));
    };

    let is_requested = |server: &&ExternalService| {
        let port_matches = port.is_none_or(|port| port == server.port.to_string());
        server.is_relay() && server.kind.as_str() == kind && server.host.eq_ignore_ascii_case(host) && port_matches
    };
    let Some(credentials) = credentials else {
        return Err(Condition::ItemNotFound.into());
    };
    let found = settings.servers.iter().filter(is_requested);
    let found: Vec<_> = found
        .map(|server| credentials.add_to(server.to_element(&request.ns)))
        .collect();
    if found.is_empty() {
        return Err(Condition::ItemNotFound.into());
    }
    Ok(Element::new("credentials", &request.ns).children_from(found))
}
