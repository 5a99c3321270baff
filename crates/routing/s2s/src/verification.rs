//! XEP-0220 §2.2: asks the server of a domain whether it has made a dialback key.
//!
//! If certificates are required, that server needs a valid one. Then dialback proves as much as a certificate of the
//! peer itself, which many servers cannot present: public authorities issue no certificates for clients any more.
//!
//! A claim needs no proof, and makes this server connect to addresses that the claimed domain chooses. So checks are
//! limited by their source, and a check that fails after DNS always takes the whole time limit.

use std::{future::pending, net::IpAddr, sync::Arc, time::Duration};

use base::limits::{Bound, Budget, KeyedRate, Limit, Permit, Rate, UNLIMITED, Unit};
use protocol::{
    Condition, Jid, StanzaError,
    jid::registrable_domain,
    stream::Frame,
    xep::dialback::{Dialback, Domains, Outcome},
};
use router::Trust;
use tokio::time::{Instant, timeout};
use transport::client_network;

use crate::{
    Server,
    dialer::Dialer,
    dns::Address,
    failure::Failure,
    links::Pair,
    outgoing::{Negotiation, next_frame},
    sources::SourceBudget,
};

/// Maximum number of checks at the same time: in total, and for one network, address and stream.
const CHECKS_MAX: usize = 500;
const NETWORK_CHECKS_MAX: usize = 16;
const ADDRESS_CHECKS_MAX: usize = 8;
const STREAM_CHECKS_MAX: usize = 4;
/// Maximum number of checks of one domain at the same time. The forgers of one network cannot use them up.
const DOMAIN_CHECKS_MAX: usize = 4 * NETWORK_CHECKS_MAX;
/// Claims of one address. It could close its streams to get around the other limits.
const CLAIM_RATE: Rate = Rate::per_second(2, 300);

const WAITS: &str = "The check waits, and fails if that takes long.";

pub(crate) const CHECKS: Limit = Limit {
    name: "s2s_dialback_checks",
    subject: "Dialback checks at the same time",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(CHECKS_MAX)),
        ("network", Bound::Fixed(NETWORK_CHECKS_MAX)),
    ],
    excess: WAITS,
};
pub(crate) const ADDRESS_CHECKS: Limit = Limit {
    name: "s2s_dialback_address_checks",
    subject: "Dialback checks for one IP address at the same time",
    unit: Unit::Count,
    bounds: &[("address", Bound::Fixed(ADDRESS_CHECKS_MAX))],
    excess: WAITS,
};
pub(crate) const STREAM_CHECKS: Limit = Limit {
    name: "s2s_dialback_stream_checks",
    subject: "Dialback checks for one connection at the same time",
    unit: Unit::Count,
    bounds: &[("connection", Bound::Fixed(STREAM_CHECKS_MAX))],
    excess: WAITS,
};
pub(crate) const DOMAIN_CHECKS: Limit = Limit {
    name: "s2s_dialback_domain_checks",
    subject: "Dialback checks of one domain at the same time, for addresses that its DNS records do not name",
    unit: Unit::Count,
    bounds: &[("remote domain", Bound::Fixed(DOMAIN_CHECKS_MAX))],
    excess: "The claim is refused.",
};
pub(crate) const CLAIMS: Limit = Limit {
    name: "s2s_dialback_claims",
    subject: "Claims of domains by dialback",
    unit: Unit::Count,
    bounds: &[("address", Bound::Rate(CLAIM_RATE))],
    excess: "The claim is refused.",
};

/// A domain that a server claims, with the key that should prove it.
pub(crate) struct Assertion {
    /// The claimed domain, and the one of this server that it was sent to.
    pub(crate) domains: Domains,
    /// Id of the stream with the claim.
    pub(crate) stream: String,
    pub(crate) key: String,
    /// Address of the peer.
    pub(crate) source: IpAddr,
}

/// Limits of the checks of this node.
pub(crate) struct CheckLimits {
    assertions: KeyedRate<IpAddr>,
    sources: SourceBudget,
    domains: Budget<String>,
}

impl Default for CheckLimits {
    fn default() -> Self {
        let limits = [&ADDRESS_CHECKS, &CHECKS];
        Self {
            assertions: KeyedRate::new(&CLAIMS),
            sources: SourceBudget::new(limits, ADDRESS_CHECKS_MAX, NETWORK_CHECKS_MAX, CHECKS_MAX),
            domains: Budget::new(&DOMAIN_CHECKS, UNLIMITED, DOMAIN_CHECKS_MAX),
        }
    }
}

/// Creates the budget of one stream.
pub(crate) fn stream_budget() -> Budget<()> {
    Budget::new(&STREAM_CHECKS, STREAM_CHECKS_MAX, UNLIMITED)
}

/// Checks a claim at the server of the claimed domain. `of_stream`: see [`stream_budget`].
pub(crate) async fn check(server: &Arc<Server>, assertion: &Assertion, of_stream: &Budget<()>) -> Outcome {
    let (source, now) = (client_network(assertion.source), Instant::now().into_std());
    let settings = server.settings.load_full();
    let is_counted = !settings.is_trusted(assertion.source);
    if is_counted && server.checks.assertions.try_spend(&source, CLAIM_RATE, now, 1).is_err() {
        return too_many();
    }
    let limit = Duration::from_secs(settings.timeout_secs);
    let mut failure = Failure::unreachable("it did not answer in time, or too many checks were waiting");
    let checking = async {
        let _of_stream = of_stream.take((), 1).await;
        let _of_source = match is_counted {
            true => Some(server.checks.sources.take(assertion.source).await),
            false => None,
        };
        let found = server.resolver.find(&assertion.domains.from, &settings).await;
        let addresses = found.map_err(|error| failure = error).ok()?;
        let Ok(_of_domain) = take_for_domain(server, assertion, &addresses) else {
            return Some(too_many());
        };
        match ask(server, assertion, addresses).await {
            Ok(outcome) => Some(outcome),
            Err(error) => {
                failure = error;
                // A closed port must look like a filtered one, also by the time at which the next check begins.
                pending().await
            }
        }
    };
    let outcome = timeout(limit, checking).await.ok().flatten();
    outcome.unwrap_or_else(|| {
        tracing::info!(
            target: "s2s", local = assertion.domains.to, remote = assertion.domains.from, address = %assertion.source, %failure,
            "could not check the domain of another server by dialback"
        );
        let text = "the server of your domain did not confirm the key";
        Outcome::Error(StanzaError::with_text(Condition::RemoteServerTimeout, text))
    })
}

/// Takes a check from the share of the claimed domain. A peer at one of the domain's own addresses needs none, so no
/// number of forgers keeps it out.
fn take_for_domain(
    server: &Server,
    assertion: &Assertion,
    addresses: &[Address],
) -> Result<Option<Permit<String>>, base::limits::Full> {
    let is_source = |address: &Address| client_network(address.socket.ip()) == client_network(assertion.source);
    let is_trusted = |domain: Jid| server.router.trust_policy().trust_of_server(&domain) == Trust::Trusted;
    if addresses.iter().any(is_source) || assertion.domains.from.parse().is_ok_and(is_trusted) {
        return Ok(None);
    }
    let domain = registrable_domain(&assertion.domains.from).to_owned();
    server.checks.domains.try_take(domain, 1).map(Some)
}

fn too_many() -> Outcome {
    let text = "there are too many claims of your address or of this domain; try again later";
    Outcome::Error(StanzaError::with_text(Condition::ResourceConstraint, text))
}

async fn ask(server: &Arc<Server>, assertion: &Assertion, addresses: Vec<Address>) -> Result<Outcome, Failure> {
    let pair = Pair {
        local: assertion.domains.to.clone(),
        remote: assertion.domains.from.clone(),
    };
    let request = Dialback::Verify {
        domains: assertion.domains.clone().reversed(),
        id: assertion.stream.clone(),
        key: assertion.key.clone(),
    };
    let mut dialer = Dialer::new(addresses);
    let mut last = None;
    while let Some((address, socket)) = dialer.next().await {
        let mut stream = match Negotiation::new(server, &pair)
            .begin(socket, address.is_direct_tls)
            .await
        {
            Ok(stream) => stream,
            Err(failure) => {
                last = Some(failure);
                continue;
            }
        };
        stream.connection.write_xml(&request.to_xml());
        loop {
            let Frame::Element(element) = next_frame(&mut *stream.connection).await? else {
                return Err(Failure::unreachable(
                    "it does not answer the verification of a dialback key",
                ));
            };
            if let Some(Dialback::VerifyAnswer { domains, id, outcome }) = Dialback::parse(&element)
                && domains == assertion.domains
                && id == assertion.stream
            {
                server.tasks.spawn(stream.connection.close());
                return Ok(outcome);
            }
        }
    }
    Err(last.unwrap_or_else(|| Failure::unreachable(format!("it cannot be reached: {}", dialer.last_error()))))
}
