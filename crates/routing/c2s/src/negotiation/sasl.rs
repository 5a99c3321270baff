//! SASL authentication (RFC 6120 §6).
//!
//! A stream runs one exchange at a time and must be encrypted first, unless TLS is configured as optional.

use auth::{
    AttemptNotes, AuthenticatedClient, ClientIdentity, ClientTransport, ConnectionInfo, LoginKind, SELF_TEST_MECHANISM,
    Step as Exchange, admission::Grant,
};
use protocol::{
    Element, StreamCondition, StreamError, ns,
    sasl::{Failure, FailureCondition, Mechanism, payload},
};
use stream::{ConnectionError, sasl::challenge};
use transport::{ClientCertificate, TlsVersion, Verdict};

use super::{LoginStep, Negotiation, Step};
use crate::{Protection, openfire};

impl Negotiation {
    /// Returns the features that advertise this connection's mechanisms and channel binding types (XEP-0440). No others
    /// are accepted.
    pub(super) fn sasl_features(&self) -> Vec<Element> {
        let connection = self.connection_info();
        let offered = self.server.authenticator.offered_mechanisms(&connection);
        let mechanism = |name: &str| Element::new("mechanism", ns::SASL).text(name);
        let mechanisms = offered.iter().map(|offered| mechanism(offered.as_str()));
        let mut features = vec![
            Element::new("mechanisms", ns::SASL).children_from(mechanisms),
            self.sasl2_feature(&offered),
        ];
        let types = self.server.authenticator.channel_binding_types(&connection);
        if !types.is_empty() {
            let bindings = types
                .iter()
                .map(|kind| Element::new("channel-binding", ns::CHANNEL_BINDING).attr("type", kind.as_str()));
            features.push(Element::new("sasl-channel-binding", ns::CHANNEL_BINDING).children_from(bindings));
        }
        features
    }

    /// Handles `<auth/>` and runs the exchange through to `<success/>` or `<failure/>`.
    pub(super) async fn sasl(&mut self, auth: &Element) -> Result<Step, ConnectionError> {
        self.note_authentication();
        let (mechanism, initial_response) = match self.parse_auth(auth) {
            Ok(parsed) => parsed,
            Err(failure) => return self.sasl_failed(&failure),
        };
        let mechanism = mechanism.as_str();
        let outcome = if mechanism == SELF_TEST_MECHANISM {
            self.self_test_exchange().await?
        } else {
            let connection = ConnectionInfo {
                is_legacy_web_sasl: matches!(self.peer.transport, ClientTransport::WebSocket | ClientTransport::Bosh),
                ..self.connection_info()
            };
            let start = self
                .server
                .authenticator
                .start(&connection, mechanism, initial_response.as_deref());
            let first = self.with_admission(LoginStep::Authenticate, start).await;
            self.exchange(first, ns::SASL).await?
        };
        match outcome {
            Ok(authenticated) => {
                let data = authenticated.additional_data.as_deref().map(payload::encode);
                let success = Element::new("success", ns::SASL);
                let success = data.iter().fold(success, Element::text);
                self.connection().write_element(&success);
                self.connection().flush().await?;
                self.set_authenticated(authenticated);
                Ok(Step::Restart)
            }
            Err(failure) => self.sasl_failed(&failure),
        }
    }

    /// Returns the mechanism and the initial response in `<auth/>`.
    fn parse_auth(&self, auth: &Element) -> Result<(String, Option<Vec<u8>>), Failure> {
        let mechanism = auth.get("mechanism").unwrap_or_default();
        let text = auth.own_text();
        if !self.is_openfire_compatible() {
            return Ok((mechanism.to_owned(), payload::decode(&text)?));
        }

        // COMPAT(Openfire, 5.1): it ignores the mechanism's case, and the line break that some base64 encoders append.
        let mechanism = mechanism.to_ascii_uppercase();
        let mut initial_response = payload::decode(text.trim_ascii())?;
        if mechanism == Mechanism::Plain.as_str() {
            initial_response = initial_response.map(openfire::repair_plain);
        }
        Ok((mechanism, initial_response))
    }

    /// Authenticates the server's self-test client, bypassing the login rules and hooks that apply to users.
    async fn self_test_exchange(&mut self) -> Result<Result<Grant<AuthenticatedClient>, Failure>, ConnectionError> {
        let authenticator = self.server.authenticator.clone();
        let host = self.host().clone();
        let data = authenticator.self_test_challenge();
        let result = match challenge(self.connection(), ns::SASL, &data).await? {
            Ok(response) => authenticator.check_self_test(host.domain(), &data, &response).await,
            Err(failure) => Err(failure),
        };
        let step = result.map(Box::new).map_or_else(Exchange::Failure, Exchange::Success);
        self.exchange(step, ns::SASL).await
    }

    /// Drives an exchange to success or failure. `ns` is the SASL or SASL2 namespace.
    pub(super) async fn exchange(
        &mut self,
        mut step: Exchange,
        ns: &str,
    ) -> Result<Result<Grant<AuthenticatedClient>, Failure>, ConnectionError> {
        loop {
            step = match step {
                Exchange::Success(authenticated) => {
                    let connection = Box::new(self.connection_info());
                    return Ok(self
                        .server
                        .authenticator
                        .admit_stream(*authenticated, &connection)
                        .await);
                }
                Exchange::Failure(failure) => return Ok(Err(failure)),
                Exchange::Challenge(data, exchange) => match self.challenge(ns, &data).await? {
                    // The client sent no initial response, so the expensive account lookup happens in this step.
                    Ok(response) if data.is_empty() => {
                        self.with_admission(LoginStep::Authenticate, exchange.respond(&response))
                            .await
                    }
                    Ok(response) => exchange.respond(&response).await,
                    Err(failure) => return Ok(Err(failure)),
                },
            }
        }
    }

    async fn challenge(&mut self, ns: &str, data: &[u8]) -> Result<Result<Vec<u8>, Failure>, ConnectionError> {
        self.is_awaiting_sasl_response = true;
        let response = challenge(self.connection(), ns, data).await?;
        self.is_awaiting_sasl_response = false;
        Ok(response)
    }

    fn sasl_failed(&mut self, failure: &Failure) -> Result<Step, ConnectionError> {
        self.attempt.fail_sasl(failure);
        self.connection().write_element(&failure.to_sasl());
        self.count_failure()?;
        Ok(Step::Continue)
    }

    /// Records a failed attempt, and returns a stream error once the limit is reached.
    pub(super) fn count_failure(&mut self) -> Result<(), StreamError> {
        base::metrics::C2S_SASL_FAILURES.increment();
        self.sasl_failures += 1;
        if self.sasl_failures < self.settings.max_auth_attempts {
            return Ok(());
        }
        let text = "too many failed authentication attempts on this stream";
        Err(StreamError::with_text(StreamCondition::PolicyViolation, text))
    }

    /// Rejects a `<response/>` or `<abort/>` received outside an exchange.
    pub(super) fn sasl_without_exchange(&mut self, element: &Element) -> Result<Step, ConnectionError> {
        let failure = match element.name.as_str() {
            "abort" => Failure::new(FailureCondition::Aborted, "no authentication exchange is in progress"),
            _ => Failure::malformed("no authentication exchange is in progress; send <auth/> first"),
        };
        self.sasl_failed(&failure)
    }

    /// Collects the connection details that the authenticator needs.
    pub(super) fn connection_info(&self) -> ConnectionInfo {
        let tls = self.peer.tls();
        ConnectionInfo {
            host: self.host().domain().to_owned(),
            encrypted: self.peer.is_encrypted(),
            allows_plaintext: self.protection() == Protection::PlaintextNetwork,
            is_legacy_web_sasl: false,
            tls_version: tls.map(|tls| wire_version(tls.version)),
            tls_exporter: tls.and_then(|tls| tls.bindings.exporter),
            tls_server_end_point: tls.and_then(|tls| tls.bindings.server_end_point.as_deref().map(<[u8]>::to_vec)),
            client_certificate: tls.and_then(|tls| tls.client.as_deref()).and_then(identity),
            kind: LoginKind::Xmpp,
            address: self.peer.address.ip(),
            port: self.peer.address.port(),
            software: self.user_agent.software.as_deref().map(str::to_owned),
            notes: AttemptNotes::clone(&self.attempt),
        }
    }
}

/// Extracts the identity from a certificate, provided that it is trusted for client authentication.
fn identity(certificate: &ClientCertificate) -> Option<ClientIdentity> {
    (certificate.verdict == Verdict::Client).then(|| ClientIdentity {
        xmpp_addresses: certificate.xmpp_addresses.clone(),
        fingerprint: certificate.fingerprint,
    })
}

/// Returns the wire encoding of a TLS version (RFC 8446 §4.2.1).
fn wire_version(version: TlsVersion) -> u16 {
    match version {
        TlsVersion::Tls12 => 0x0303,
        TlsVersion::Tls13 => 0x0304,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_client_certificate_yields_identity() {
        for (verdict, is_accepted) in [
            (Verdict::Client, true),
            (Verdict::ServerOnly, false),
            (Verdict::Untrusted("self-signed".to_owned()), false),
        ] {
            let certificate = ClientCertificate {
                verdict,
                fingerprint: [7; 32],
                xmpp_addresses: vec!["juliet@localhost".to_owned()],
                dns_names: Vec::new(),
                srv_names: Vec::new(),
            };
            let verdict = &certificate.verdict;
            assert_eq!(identity(&certificate).is_some(), is_accepted, "{verdict:?}");
        }
    }
}
