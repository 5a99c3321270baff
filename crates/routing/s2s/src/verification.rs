//! Verifies dialback keys with the claimed domain's authoritative server (XEP-0220 §2.2).
//!
//! If certificates are required, the authoritative server must present a valid one, which makes dialback as strong as
//! certificate authentication. Many servers depend on this, because public CAs no longer issue client certificates.
//!
//! Anyone can send a dialback request, and each one makes us connect to whatever IP addresses the claimed domain
//! publishes in DNS. Verifications are therefore limited by the requester's IP address and network. A verification that
//! fails after DNS resolution always takes the full timeout, so that an attacker cannot use our response time to scan
//! ports.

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
    links::DomainPair,
    outgoing::{Negotiation, next_frame},
    sources::SourceBudget,
};

/// Maximum number of concurrent verifications: in total, and per network, IP address and stream.
const MAX_VERIFICATIONS: usize = 500;
const MAX_VERIFICATIONS_PER_NETWORK: usize = 16;
const MAX_VERIFICATIONS_PER_IP: usize = 8;
const MAX_VERIFICATIONS_PER_STREAM: usize = 4;
/// Maximum number of concurrent verifications per claimed domain, high enough that spoofers on one network cannot
/// exhaust it.
const MAX_VERIFICATIONS_PER_DOMAIN: usize = 4 * MAX_VERIFICATIONS_PER_NETWORK;
/// Rate limit on dialback requests per IP address. Closing a stream cancels its verifications, so without this limit an
/// attacker could evade the concurrency limits by reconnecting repeatedly.
const CLAIM_RATE: Rate = Rate::per_second(2, 300);

const WHEN_EXCEEDED: &str = "The verification waits, and fails if it times out.";

pub(crate) const VERIFICATIONS: Limit = Limit {
    name: "s2s_dialback_checks",
    subject: "Concurrent dialback verifications",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(MAX_VERIFICATIONS)),
        ("network", Bound::Fixed(MAX_VERIFICATIONS_PER_NETWORK)),
    ],
    when_exceeded: WHEN_EXCEEDED,
};
pub(crate) const VERIFICATIONS_PER_IP: Limit = Limit {
    name: "s2s_dialback_address_checks",
    subject: "Concurrent dialback verifications per IP address",
    unit: Unit::Count,
    bounds: &[("address", Bound::Fixed(MAX_VERIFICATIONS_PER_IP))],
    when_exceeded: WHEN_EXCEEDED,
};
pub(crate) const VERIFICATIONS_PER_STREAM: Limit = Limit {
    name: "s2s_dialback_stream_checks",
    subject: "Concurrent dialback verifications per connection",
    unit: Unit::Count,
    bounds: &[("connection", Bound::Fixed(MAX_VERIFICATIONS_PER_STREAM))],
    when_exceeded: WHEN_EXCEEDED,
};
pub(crate) const VERIFICATIONS_PER_DOMAIN: Limit = Limit {
    name: "s2s_dialback_domain_checks",
    subject: "Concurrent dialback verifications per domain, requested from IP addresses not in its DNS records",
    unit: Unit::Count,
    bounds: &[("remote domain", Bound::Fixed(MAX_VERIFICATIONS_PER_DOMAIN))],
    when_exceeded: "The dialback request is rejected.",
};
pub(crate) const CLAIMS: Limit = Limit {
    name: "s2s_dialback_claims",
    subject: "Dialback requests",
    unit: Unit::Count,
    bounds: &[("address", Bound::Rate(CLAIM_RATE))],
    when_exceeded: "The dialback request is rejected.",
};

/// A remote server's claim to a domain, with the dialback key to verify.
pub(crate) struct DialbackClaim {
    /// The claimed domain (`from`) and the local domain that received the claim (`to`).
    pub(crate) domains: Domains,
    /// ID of the stream on which the claim arrived.
    pub(crate) stream_id: String,
    pub(crate) key: String,
    /// IP address of the claiming server.
    pub(crate) source: IpAddr,
}

/// Verification limits shared by all streams on this node.
pub(crate) struct VerificationLimits {
    claims: KeyedRate<IpAddr>,
    sources: SourceBudget,
    domains: Budget<String>,
}

impl Default for VerificationLimits {
    fn default() -> Self {
        let limits = [&VERIFICATIONS_PER_IP, &VERIFICATIONS];
        Self {
            claims: KeyedRate::new(&CLAIMS),
            sources: SourceBudget::new(
                limits,
                MAX_VERIFICATIONS_PER_IP,
                MAX_VERIFICATIONS_PER_NETWORK,
                MAX_VERIFICATIONS,
            ),
            domains: Budget::new(&VERIFICATIONS_PER_DOMAIN, UNLIMITED, MAX_VERIFICATIONS_PER_DOMAIN),
        }
    }
}

/// Creates the verification budget for one stream.
pub(crate) fn stream_budget() -> Budget<()> {
    Budget::new(&VERIFICATIONS_PER_STREAM, MAX_VERIFICATIONS_PER_STREAM, UNLIMITED)
}

/// Verifies a claim with the authoritative server. The budget is the claiming stream's [`stream_budget`].
pub(crate) async fn verify(server: &Arc<Server>, claim: &DialbackClaim, budget: &Budget<()>) -> Outcome {
    let source = client_network(claim.source);
    let now = Instant::now().into_std();
    let settings = server.settings.load_full();
    let is_limited = !settings.is_trusted(claim.source);
    if is_limited
        && server
            .verification_limits
            .claims
            .try_spend(&source, CLAIM_RATE, now, 1)
            .is_err()
    {
        return too_many_requests();
    }

    let limit = Duration::from_secs(settings.timeout_secs);
    let mut failure = Failure::unreachable("timed out waiting for the authoritative server or for other verifications");
    let verification = async {
        let _stream_permit = budget.acquire((), 1).await;
        let _source_permit = match is_limited {
            true => Some(server.verification_limits.sources.take(claim.source).await),
            false => None,
        };
        let found = server.resolver.resolve(&claim.domains.from, &settings).await;
        let addresses = found.map_err(|error| failure = error).ok()?;
        let Ok(_domain_permit) = acquire_domain_permit(server, claim, &addresses) else {
            return Some(too_many_requests());
        };
        match query_authoritative(server, claim, addresses).await {
            Ok(outcome) => Some(outcome),
            Err(error) => {
                failure = error;
                // Hold the permits until the timeout. If they were released now, the attacker's next verification would
                // start early and reveal that the port was closed rather than filtered.
                pending().await
            }
        }
    };

    let outcome = timeout(limit, verification).await.ok().flatten();
    outcome.unwrap_or_else(|| {
        tracing::info!(
            target: "s2s", local = claim.domains.to, remote = claim.domains.from, address = %claim.source, %failure,
            "dialback verification failed"
        );
        let text = "the authoritative server for your domain did not confirm the key";
        Outcome::Error(StanzaError::with_text(Condition::RemoteServerTimeout, text))
    })
}

/// Acquires a permit from the claimed domain's quota.
///
/// Trusted domains and requests from the domain's own IP addresses are exempt, so spoofers cannot lock out the real
/// server.
fn acquire_domain_permit(
    server: &Server,
    claim: &DialbackClaim,
    addresses: &[Address],
) -> Result<Option<Permit<String>>, base::limits::BudgetExceeded> {
    let is_source = |address: &Address| client_network(address.socket.ip()) == client_network(claim.source);
    let is_trusted = |domain: Jid| server.router.trust_policy().trust_for_server(&domain) == Trust::Trusted;
    if addresses.iter().any(is_source) || claim.domains.from.parse().is_ok_and(is_trusted) {
        return Ok(None);
    }
    let domain = registrable_domain(&claim.domains.from).to_owned();
    server.verification_limits.domains.try_acquire(domain, 1).map(Some)
}

fn too_many_requests() -> Outcome {
    let text = "too many dialback requests from your IP address or for this domain; try again later";
    Outcome::Error(StanzaError::with_text(Condition::ResourceConstraint, text))
}

async fn query_authoritative(
    server: &Arc<Server>,
    claim: &DialbackClaim,
    addresses: Vec<Address>,
) -> Result<Outcome, Failure> {
    let pair = DomainPair {
        local: claim.domains.to.clone(),
        remote: claim.domains.from.clone(),
    };
    let request = Dialback::Verify {
        domains: claim.domains.clone().reversed(),
        id: claim.stream_id.clone(),
        key: claim.key.clone(),
    };

    let mut dialer = Dialer::new(addresses);
    let mut last_failure = None;
    while let Some((address, socket)) = dialer.next().await {
        let mut stream = match Negotiation::new(server, &pair)
            .initiate(socket, address.is_direct_tls)
            .await
        {
            Ok(stream) => stream,
            Err(failure) => {
                last_failure = Some(failure);
                continue;
            }
        };
        stream.connection.write_xml(&request.to_xml());
        loop {
            let Frame::Element(element) = next_frame(&mut *stream.connection).await? else {
                return Err(Failure::unreachable(
                    "unexpected response to the dialback verification request",
                ));
            };
            if let Some(Dialback::VerifyResponse { domains, id, outcome }) = Dialback::parse(&element)
                && domains == claim.domains
                && id == claim.stream_id
            {
                server.tasks.spawn(stream.connection.close());
                return Ok(outcome);
            }
        }
    }
    Err(last_failure.unwrap_or_else(|| Failure::unreachable(format!("connection failed: {}", dialer.last_error()))))
}
