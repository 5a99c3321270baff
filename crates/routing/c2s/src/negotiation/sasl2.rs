//! Extensible SASL Profile, or SASL2 (XEP-0388).
//!
//! A single exchange authenticates the client and can also bind a resource (XEP-0386) or resume a stream (XEP-0198),
//! issue a FAST token (XEP-0484), and upgrade the stored SCRAM keys (XEP-0480).

use auth::{AuthenticatedClient, IssuedToken, TokenRequest, TokenUse, Upgrade, admission::Grant};
use protocol::{
    Element, ns,
    sasl::{Failure, Mechanism, payload},
    stream::Frame,
    xep::datetime,
};
use stream::ConnectionError;

use super::{LoginStep, Negotiation, Step, user_agent::UserAgent};
use crate::{
    bound_stream::BoundStream,
    resume::{ResumeError, unacked_stanzas},
};

/// Namespace for `UPGR-SCRAM-…` task payloads (XEP-0480 §4).
const SCRAM_UPGRADE: &str = "urn:xmpp:scram-upgrade:0";

/// A parsed `<authenticate/>` element.
struct AuthenticateRequest<'a> {
    initial_response: Option<Vec<u8>>,
    /// The client ID from `<user-agent/>`.
    client_id: Option<&'a str>,
    bind: Option<&'a Element>,
    resume: Option<&'a Element>,
    /// The mechanism for which the client requests a FAST token.
    token_mechanism: Option<&'a str>,
    fast: Option<&'a Element>,
    upgrades: Vec<Upgrade>,
}

/// Outcome of the inline bind or resume request.
enum InlineOutcome {
    Nothing,
    Bound(Box<BoundStream>),
    Resumed(Box<BoundStream>),
}

impl<'a> AuthenticateRequest<'a> {
    fn parse(authenticate: &'a Element) -> Result<Self, Failure> {
        let initial = authenticate.find("initial-response", ns::SASL2);
        Ok(Self {
            initial_response: initial
                .map(|initial| payload::decode(&initial.own_text()))
                .transpose()?
                .flatten(),
            client_id: authenticate
                .find("user-agent", ns::SASL2)
                .and_then(|agent| agent.get("id")),
            bind: authenticate.find("bind", ns::BIND2),
            resume: authenticate.find("resume", ns::STREAM_MANAGEMENT),
            token_mechanism: authenticate
                .find("request-token", ns::FAST)
                .and_then(|request| request.get("mechanism")),
            fast: authenticate.find("fast", ns::FAST),
            upgrades: authenticate
                .elements()
                .filter(|element| element.is("upgrade", ns::SASL_UPGRADE))
                .filter_map(|element| element.own_text().parse().ok())
                .collect(),
        })
    }

    /// Drops the requests that would put a long-lived credential on an unencrypted connection, or let an on-path
    /// attacker obtain or replace one.
    fn drop_credential_requests(&mut self) {
        self.token_mechanism = None;
        self.upgrades.clear();
    }

    fn token_use(&self) -> Option<TokenUse<'a>> {
        let counter = |fast: &Element| fast.get("count").and_then(|count| count.parse().ok());
        self.fast.map(|fast| TokenUse {
            client: self.client_id,
            counter: counter(fast),
        })
    }

    fn token_request(&self) -> TokenRequest<'a> {
        let is_true = |value| matches!(value, Some("true" | "1"));
        let invalidate = self.fast.is_some_and(|fast| is_true(fast.get("invalidate")));
        TokenRequest {
            client: self.client_id,
            mechanism: self.token_mechanism,
            invalidate,
        }
    }
}

impl Negotiation {
    /// Builds the `<authentication/>` stream feature, which lists everything that can be negotiated inline.
    pub(super) fn sasl2_feature(&self, offered: &[Mechanism]) -> Element {
        let mechanism = |ns: &str, name: &str| Element::new("mechanism", ns).text(name);
        let features = self.server.router.features().inline_features();
        let features = [ns::STREAM_MANAGEMENT, ns::CLIENT_STATE].into_iter().chain(features);
        let inner = features.map(|var| Element::new("feature", ns::BIND2).attr("var", var));
        let bind = Element::new("bind", ns::BIND2).child(Element::new("inline", ns::BIND2).children_from(inner));
        let mut inline = Element::new("inline", ns::SASL2)
            .child(bind)
            .child(Element::new("sm", ns::STREAM_MANAGEMENT));
        let connection = self.connection_info();
        let tokens = self.server.authenticator.offered_token_mechanisms(&connection);
        if !tokens.is_empty() {
            let names = tokens.iter().map(|token| mechanism(ns::FAST, token.as_str()));
            inline = inline.child(Element::new("fast", ns::FAST).children_from(names));
        }
        let upgrades = if connection.encrypted {
            self.server.authenticator.offered_upgrades(&connection.host)
        } else {
            &[]
        };
        let upgrade = |upgrade: &Upgrade| Element::new("upgrade", ns::SASL_UPGRADE).text(upgrade.as_str());
        Element::new("authentication", ns::SASL2)
            .children_from(offered.iter().map(|offered| mechanism(ns::SASL2, offered.as_str())))
            .children_from(upgrades.iter().map(upgrade))
            .child(inline)
    }

    /// Handles `<authenticate/>` and runs the exchange through to `<success/>` or `<failure/>`.
    pub(super) async fn sasl2(&mut self, authenticate: &Element) -> Result<Step, ConnectionError> {
        self.note_authentication();
        let mut request = match AuthenticateRequest::parse(authenticate) {
            Ok(request) => request,
            Err(failure) => return self.sasl2_failed(&failure),
        };
        if !self.peer.is_encrypted() {
            request.drop_credential_requests();
        }

        self.user_agent = UserAgent::parse(authenticate);
        self.attempt.set_software(self.user_agent.software.as_deref());
        let connection = self.connection_info();
        let authenticator = self.server.authenticator.clone();
        let mechanism = authenticate.get("mechanism").unwrap_or_default();
        let initial = request.initial_response.as_deref();
        let start = async {
            match request.token_use() {
                Some(token) => {
                    authenticator
                        .start_with_token(&connection, mechanism, initial, token)
                        .await
                }
                None => authenticator.start(&connection, mechanism, initial).await,
            }
        };
        // Resuming clients go to the front of the login queue. Require a valid stream ID for that, because anyone can
        // send `<resume/>` but only the stream's own client knows its ID.
        let step = match request.resume.and_then(|resume| resume.get("previd")) {
            Some(id) if self.server.resumptions.contains(id) => LoginStep::Resume,
            _ => LoginStep::Authenticate,
        };
        let first = self.with_admission(step, start).await;
        let mut authenticated = match self.exchange(first, ns::SASL2).await? {
            Ok(authenticated) => authenticated,
            Err(failure) => return self.sasl2_failed(&failure),
        };

        if let Err(failure) = self.run_upgrades(&mut authenticated, &request).await? {
            return self.sasl2_failed(&failure);
        }
        let token = match authenticator
            .update_tokens(&authenticated, request.token_request())
            .await
        {
            Ok(token) => token,
            Err(failure) => return self.sasl2_failed(&failure),
        };
        self.send_success(authenticated, &request, token).await
    }

    fn sasl2_failed(&mut self, failure: &Failure) -> Result<Step, ConnectionError> {
        self.attempt.fail_sasl(failure);
        self.connection().write_element(&failure.to_sasl2());
        self.count_failure()?;
        Ok(Step::Continue)
    }

    /// Sends `<success/>`, with the bound resource or the resumed stream if the client has requested one.
    async fn send_success(
        &mut self,
        authenticated: Grant<AuthenticatedClient>,
        request: &AuthenticateRequest<'_>,
        token: Option<IssuedToken>,
    ) -> Result<Step, ConnectionError> {
        let mut success = Element::new("success", ns::SASL2);
        if let Some(data) = &authenticated.additional_data {
            success = success.child(Element::new("additional-data", ns::SASL2).text(payload::encode(data)));
        }
        let bare = authenticated.jid.clone();
        self.set_authenticated(authenticated);
        let (replies, inline) = self.process_inline(request).await?;
        let identifier = match &inline {
            InlineOutcome::Nothing => &bare,
            InlineOutcome::Bound(bound) | InlineOutcome::Resumed(bound) => &bound.session.jid,
        };
        success = success
            .child(Element::new("authorization-identifier", ns::SASL2).text(identifier.as_str()))
            .children_from(replies)
            .children_from(token.map(token_element));
        self.connection().write_element(&success);
        match inline {
            InlineOutcome::Nothing => {
                self.write_features();
                Ok(Step::Continue)
            }
            InlineOutcome::Bound(bound) => {
                self.write_features_after_bind(&bound);
                Ok(self.complete(*bound))
            }
            // XEP-0198 §9.2: no stream features.
            InlineOutcome::Resumed(bound) => {
                for delivery in unacked_stanzas(&bound) {
                    self.write_stanza(&delivery.stanza);
                }
                Ok(self.complete(*bound))
            }
        }
    }

    /// Processes the inline requests, trying resumption first and falling back to resource binding.
    ///
    /// Returns the elements to include in `<success/>`, and the outcome.
    async fn process_inline(
        &mut self,
        request: &AuthenticateRequest<'_>,
    ) -> Result<(Vec<Element>, InlineOutcome), ConnectionError> {
        let mut replies = Vec::new();
        if let Some(resume) = request.resume {
            match self.resume_stream(resume).await? {
                Ok(resumed) => {
                    replies.push(resumed.reply);
                    return Ok((replies, InlineOutcome::Resumed(Box::new(resumed.bound))));
                }
                Err(ResumeError::Failed(failed)) => replies.push(failed),
                Err(ResumeError::Hibernating { failed, resource }) => {
                    self.former_resource = Some(resource);
                    replies.push(failed);
                }
                Err(ResumeError::Stream(error)) => return Err(error.into()),
            }
        }
        let Some(bind) = request.bind else {
            return Ok((replies, InlineOutcome::Nothing));
        };
        let (reply, bound) = self.bind2(bind, request.client_id).await?;
        replies.push(reply);
        let inline = bound.map_or(InlineOutcome::Nothing, |bound| InlineOutcome::Bound(Box::new(bound)));
        Ok((replies, inline))
    }

    /// Runs the upgrade tasks through which the client supplies SCRAM keys that its account lacks (XEP-0480).
    async fn run_upgrades(
        &mut self,
        authenticated: &mut Grant<AuthenticatedClient>,
        request: &AuthenticateRequest<'_>,
    ) -> Result<Result<(), Failure>, ConnectionError> {
        let needed: Vec<_> = authenticated
            .upgrades
            .iter()
            .copied()
            .filter(|needed| request.upgrades.contains(needed))
            .collect();
        for upgrade in needed {
            let mut proceed = Element::new("continue", ns::SASL2);
            if let Some(data) = authenticated.take_additional_data() {
                proceed = proceed.child(Element::new("additional-data", ns::SASL2).text(payload::encode(&data)));
            }
            let task = Element::new("task", ns::SASL2).text(upgrade.as_str());
            self.connection()
                .write_element(&proceed.child(Element::new("tasks", ns::SASL2).child(task)));
            let next = self.next_element("next").await?;
            if next.get("task") != Some(upgrade.as_str()) {
                return Ok(Err(Failure::malformed("unexpected SASL2 task")));
            }

            let task_data = self.server.authenticator.begin_upgrade(upgrade);
            let salt = Element::new("salt", SCRAM_UPGRADE)
                .attr("iterations", task_data.iterations.to_string())
                .text(payload::encode(&task_data.salt));
            self.connection()
                .write_element(&Element::new("task-data", ns::SASL2).child(salt));

            let data = self.next_element("task-data").await?;
            let hash = data.find("hash", SCRAM_UPGRADE).map_or_default(Element::own_text);
            let salted = match payload::decode(&hash) {
                Ok(salted) => salted.unwrap_or_default(),
                Err(failure) => return Ok(Err(failure)),
            };
            if let Err(failure) = self
                .server
                .authenticator
                .finish_upgrade(authenticated, task_data, &salted)
                .await
            {
                return Ok(Err(failure));
            }
        }
        Ok(Ok(()))
    }

    async fn next_element(&mut self, name: &str) -> Result<Element, ConnectionError> {
        match self.connection().next_frame().await? {
            Frame::Element(element) if element.is(name, ns::SASL2) => Ok(element),
            _ => Err(ConnectionError::policy_violation(
                "the SASL2 task must be completed first",
            )),
        }
    }
}

fn token_element(issued: IssuedToken) -> Element {
    Element::new("token", ns::FAST)
        .attr("token", issued.token)
        .attr("expiry", datetime::format(issued.expires_at))
}
