//! Probes the STUN and TURN servers from this machine as a client would, using fresh credentials.

use std::{
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures_util::future::join_all;
use i18n::{StaticText, text};
use im::ExternalServiceSettings;
use jiff::Timestamp;
use protocol::xep::external_services::{Credentials, ExternalService, ServiceKind};
use turn_types::stun::attribute::ErrorCode;

use super::{
    Finding, resolve_addresses,
    turn::{Client, TIMEOUT, TurnError},
};
use crate::coturn::is_private;

const SUBJECT: StaticText = StaticText("calls");

/// Lifetime of the test credentials, long enough to tolerate some clock skew.
const CREDENTIALS_LIFETIME: Duration = Duration::from_secs(600);
/// Peers that a relay should deny: one in each private IPv4 range, plus the cloud metadata endpoint.
const PRIVATE_PEERS: [Ipv4Addr; 4] = [
    Ipv4Addr::new(10, 255, 255, 253),
    Ipv4Addr::new(172, 31, 255, 253),
    Ipv4Addr::new(192, 168, 255, 253),
    Ipv4Addr::new(169, 254, 169, 254),
];

pub(super) async fn check(settings: &ExternalServiceSettings) -> Vec<Finding> {
    let expires = Timestamp::now() + CREDENTIALS_LIFETIME;
    let secret = settings.secret.as_deref();
    let credentials = secret.map(|secret| Credentials::new(secret, "hearth-check", expires));
    let servers = settings.servers.iter();
    let checks = servers.map(|server| check_server(server, credentials.as_ref()));
    join_all(checks).await.concat()
}

/// Probes a server over IPv4 and IPv6, whichever its hostname resolves to.
async fn check_server(server: &ExternalService, credentials: Option<&Credentials>) -> Vec<Finding> {
    let targets = match targets(server).await {
        Ok(targets) => targets,
        Err(finding) => return vec![finding],
    };
    let checks = targets.into_iter().map(async |target| {
        let result = target.check(credentials).await;
        result.unwrap_or_else(|error| vec![target.error_finding(&error)])
    });
    join_all(checks).await.concat()
}

/// Allocates and releases a relay on the first working IP address of a TURN server. Returns the relayed address.
pub(super) async fn allocate(
    server: &ExternalService,
    credentials: Option<&Credentials>,
) -> Result<SocketAddr, Finding> {
    let mut failure = None;
    for target in targets(server).await? {
        match target.allocate(credentials).await {
            Ok(relayed) => return Ok(relayed),
            Err(error) => failure = failure.or(Some(target.error_finding(&error))),
        }
    }
    Err(failure.expect("there is at least one target"))
}

/// Resolves a server to its first IPv4 and first IPv6 address. The result is never empty.
async fn targets(server: &ExternalService) -> Result<Vec<Target<'_>>, Finding> {
    if matches!(server.kind, ServiceKind::Stuns | ServiceKind::Turns) {
        let message = text!("{server} was not tested, because this check does not support TLS");
        return Err(Finding::note(SUBJECT, message, text!("make a test call")));
    }

    let addresses = resolve_addresses(&server.host).await;
    if addresses.is_empty() {
        return Err(Finding::error(
            SUBJECT,
            text!("{server} has no IP address (A, AAAA) that this machine can resolve"),
            text!("add a DNS record, or correct the server name in external_services.servers"),
        ));
    }
    let first_in_family = |is_ipv4| addresses.iter().copied().find(|address| address.is_ipv4() == is_ipv4);
    let addresses = [true, false].into_iter().filter_map(first_in_family);
    Ok(addresses.map(|address| Target { server, address }).collect())
}

/// A STUN or TURN server and one of its IP addresses.
#[derive(Clone, Copy)]
struct Target<'a> {
    server: &'a ExternalService,
    address: IpAddr,
}

impl Target<'_> {
    async fn check(self, credentials: Option<&Credentials>) -> Result<Vec<Finding>, TurnError> {
        let Self { server, address } = self;
        let mut client = Client::connect(SocketAddr::new(address, server.port), server.transport).await?;
        if !server.is_relay() {
            let seen = client.bind().await?.ip();
            let message = text!("{server} responds at {address} and sees this machine as {seen}");
            return Ok(vec![Finding::ok(SUBJECT, message)]);
        }

        let relayed = client.allocate(credentials).await?;
        let problems = self.check_relay(&mut client, relayed.ip()).await;
        client.release().await;
        let mut findings = problems?;
        if findings.is_empty() {
            let message = text!("{server} accepted the credentials at {address} and allocated the relay {relayed}");
            findings.push(Finding::ok(SUBJECT, message));
        }
        Ok(findings)
    }

    async fn allocate(self, credentials: Option<&Credentials>) -> Result<SocketAddr, TurnError> {
        let mut client =
            Client::connect(SocketAddr::new(self.address, self.server.port), self.server.transport).await?;
        let relayed = client.allocate(credentials).await?;
        client.release().await;
        Ok(relayed)
    }

    /// Checks an allocated relay for misconfiguration.
    async fn check_relay(self, client: &mut Client, relayed: IpAddr) -> Result<Vec<Finding>, TurnError> {
        let Self { server, address } = self;
        let setup_advice = text!("reconfigure the relay server: run hearth calls setup on its machine");
        let mut findings = Vec::new();
        if !client.was_challenged() {
            let message = text!("{server} is an open relay that requires no credentials");
            findings.push(Finding::error(SUBJECT, message, setup_advice.clone()));
        }

        if is_private(relayed) {
            let message =
                text!("{server} relays on the private IP address {relayed}, which other networks cannot reach");
            let advice = text!(
                "configure the relay's public IP address: run hearth calls setup with --public-address, or set \
                 external-ip in coturn"
            );
            // A server that itself has a private IP address may be intended for internal use only.
            findings.push(match is_private(address) {
                true => Finding::warning(SUBJECT, message, advice),
                false => Finding::error(SUBJECT, message, advice),
            });
        }

        if !client.create_permission(relayed).await? {
            findings.push(Finding::error(
                SUBJECT,
                text!(
                    "{server} does not relay to its own IP address {relayed}, so calls fail when both parties need \
                     the relay"
                ),
                text!(
                    "let the relay reach its own IP address: run hearth calls setup, or add coturn's local IP address \
                     to its allowed-peer-ip"
                ),
            ));
        }

        for peer in PRIVATE_PEERS {
            if client.create_permission(peer.into()).await? {
                let message = text!("{server} lets users relay traffic into private networks, for example to {peer}");
                findings.push(Finding::warning(SUBJECT, message, setup_advice));
                break;
            }
        }
        Ok(findings)
    }

    fn error_finding(self, error: &TurnError) -> Finding {
        let Self { server, address } = self;
        let port = server.port;
        let transport = server.transport.as_str().to_uppercase();
        let open_port = text!(
            "start coturn, and open or forward port {port} for {transport}; some routers block such connections from \
             inside their own network"
        );
        match error {
            TurnError::Timeout => {
                let message = text!(
                    "{server} did not respond at {address} within {secs} s",
                    secs = TIMEOUT.as_secs()
                );
                Finding::warning(SUBJECT, message, open_port)
            }
            TurnError::Io(error) => {
                let message = text!("{server} is unreachable at {address}: {error}");
                match error.kind() {
                    ErrorKind::ConnectionRefused => Finding::error(SUBJECT, message, open_port),
                    _ => Finding::warning(SUBJECT, message, open_port),
                }
            }
            TurnError::Rejected(ErrorCode::UNAUTHORIZED, _) => Finding::error(
                SUBJECT,
                text!("{server} rejected the credentials: its secret does not match external_services.secret"),
                text!(
                    "run hearth calls setup on the relay's machine; if the secrets already match, check the \
                     clocks of both machines"
                ),
            ),
            TurnError::Rejected(ErrorCode::ALLOCATION_QUOTA_REACHED | ErrorCode::INSUFFICIENT_CAPACITY, _) => {
                Finding::error(
                    SUBJECT,
                    text!("{server} has no relay capacity left: {error}"),
                    text!(
                        "add relay ports (--relay-ports) or update a changed IP address by running hearth calls \
                         setup again"
                    ),
                )
            }
            TurnError::Rejected(..) | TurnError::Invalid => Finding::error(
                SUBJECT,
                text!("{server} returned an error at {address}: {error}"),
                text!("check that server's log, or correct its entry in external_services.servers"),
            ),
        }
    }
}
