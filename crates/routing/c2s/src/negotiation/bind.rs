//! Resource binding (RFC 6120 §7), or resumption of an earlier stream (XEP-0198 §5).

use std::{io, sync::Arc, time::Duration};

use auth::{AuthenticatedClient, admission::Grant};
use protocol::{Condition, Element, IqType, Jid, Kind, Stanza, StanzaError, ns};
use router::{ClientInfo, Session};
use storage::{Clock, SystemClock};
use stream::{ConnectionError, random_id};

use super::{LoginStep, Negotiation, Step, not_authorized};
use crate::{
    Protection,
    bound_stream::BoundStream,
    resume::{ResumeError, ResumedStream, resume_stream, stale_login_error, unacked_stanzas},
};

/// Time for which a bind continues regardless of a disconnect, because a script may pipeline its stanzas and then close.
const PIPELINING_GRACE: Duration = Duration::from_secs(1);

impl Negotiation {
    /// Handles the first stanza of an authenticated client, which must bind a resource.
    pub(super) async fn bind(&mut self, request: &Stanza) -> Result<Step, ConnectionError> {
        // COMPAT(Openfire, 5.1): it ignores the request's type, and whitespace around the resource.
        let is_lenient = self.is_openfire_compatible();
        let is_request = request.kind == Kind::Iq(IqType::Set) || is_lenient && request.kind == Kind::Iq(IqType::Get);
        let (true, Some(bind)) = (is_request, request.find("bind", ns::BIND)) else {
            return self.reject_premature(request);
        };
        let mut resource = bind.to_element().find("resource", ns::BIND).map(Element::own_text);
        if is_lenient {
            resource = resource.map(|resource| resource.trim().to_owned());
        }

        self.user_agent.set_resource(resource.as_deref());
        match self.bind_resource(resource.as_deref(), false).await? {
            Ok(session) => {
                let jid = Element::new("jid", ns::BIND).text(session.jid.as_str());
                let response = request.result(Some(&Element::new("bind", ns::BIND).child(jid)));
                self.connection().write_stanza(&response);
                let bound = BoundStream::new(&self.server, session);
                Ok(self.complete(bound))
            }
            Err(error) => {
                self.note_bind_error(&error);
                self.reject(request, &error);
                Ok(Step::Continue)
            }
        }
    }

    /// Binds the requested resource, or a random one if none was requested or its session is still sending a throttled
    /// backlog (RFC 6120 §7.7.2.2).
    ///
    /// The inner error rejects only this request. The outer error closes the stream, which happens if the account has
    /// changed since authentication, or if the client has disconnected. It may have bound the same resource on another
    /// connection, which this request must not displace.
    pub(super) async fn bind_resource(
        &mut self,
        resource: Option<&str>,
        is_bind2: bool,
    ) -> Result<Result<Arc<Session>, StanzaError>, ConnectionError> {
        match self.try_bind(resource, is_bind2).await? {
            Err(error) if error == router::backlog_conflict() => Box::pin(self.try_bind(None, is_bind2)).await,
            outcome => Ok(outcome),
        }
    }

    async fn try_bind(
        &mut self,
        resource: Option<&str>,
        is_bind2: bool,
    ) -> Result<Result<Arc<Session>, StanzaError>, ConnectionError> {
        let authenticated = self.authenticated.as_ref().ok_or_else(not_authorized)?;
        let account = self.find_account(authenticated);
        let requested = resource.filter(|resource| !resource.is_empty());
        let mut resource = requested.map_or_else(random_id, str::to_owned);
        // If the client logged in with a per-device password, the resource must end with that device's ID. This
        // prevents it from hijacking another device's resource.
        if let Some(device) = authenticated
            .device
            .as_ref()
            .filter(|device| !resource.ends_with(*device))
        {
            resource += device;
        }

        // Timestamp the request before anything can delay it.
        let client = ClientInfo {
            is_bind2,
            ..self.client_info(authenticated)
        };
        match self.server.authenticator.is_device_revoked(authenticated).await {
            Ok(false) => {}
            Ok(true) => return Err(stale_login_error().into()),
            Err(error) => {
                return Ok(Err(self
                    .server
                    .router
                    .context()
                    .unavailable("checking a device", &error)));
            }
        }

        let full = match full_jid(&account.jid, &resource) {
            Ok(full) => full,
            Err(error) => return Ok(Err(error)),
        };
        let policy = self.settings.conflict_policy;
        let router = self.server.router.clone();
        // A fenced node cannot tell whether the resource is in use.
        let has_grace =
            router.is_active() && (self.connection().has_unread() || !router.session_table().is_bound(&full));
        let binding = self.with_admission(LoginStep::Bind, async move {
            router.bind(&account, full, client, policy).await
        });
        let connection = self.connection();
        let abandoned = async move {
            if has_grace {
                tokio::time::sleep(PIPELINING_GRACE).await;
            }
            connection.closed().await;
        };
        let outcome = tokio::select! {
            biased;
            () = abandoned => return Err(ConnectionError::Lost(io::ErrorKind::ConnectionAborted.into())),
            outcome = binding => outcome,
        };

        match outcome {
            Err(error) if error.condition == Condition::NotAuthorized => Err(stale_login_error().into()),
            Ok(session) if requested.is_none() => {
                session.set_flag(router::UNGUESSABLE_RESOURCE_FLAG);
                Ok(Ok(session))
            }
            result => Ok(result),
        }
    }

    fn client_info(&self, authenticated: &Grant<AuthenticatedClient>) -> ClientInfo {
        ClientInfo {
            address: self.peer.address,
            is_encrypted: self.peer.is_encrypted(),
            tls: self.peer.tls().map(|tls| router::ClientTls {
                version: tls.version.name(),
                cipher: tls.cipher,
            }),
            page_origin: self.peer.page_origin.clone(),
            mechanism: authenticated.mechanism.as_str(),
            id: authenticated
                .device
                .as_deref()
                .or(self.user_agent.id())
                .unwrap_or_default()
                .into(),
            software: self.user_agent.software.clone(),
            // The user named the device when creating its password, so ignore the name that the client reports.
            device: match authenticated.device {
                Some(_) => None,
                None => self.user_agent.device.clone(),
            },
            bound_at: SystemClock.now(),
            credentials_version: authenticated.credentials_version,
            revocations_version: authenticated.revocations_version,
            is_bind2: false,
        }
    }

    /// Moves the stream identified by `<resume/>` to this connection.
    ///
    /// Gives up with the outer error as soon as the client disconnects. It may resume on another connection, which
    /// must not lose the stream to this request.
    pub(super) async fn resume_stream(
        &mut self,
        request: &Element,
    ) -> Result<Result<ResumedStream, ResumeError>, ConnectionError> {
        let authenticated = self.authenticated.as_ref().ok_or_else(not_authorized)?;
        let server = self.server.clone();
        let account = self.find_account(authenticated);
        let client = self.client_info(authenticated);
        let opened_at = self.opened_at;
        let resuming = self.with_admission(LoginStep::Resume, async move {
            resume_stream(&server, &account, client, opened_at, request).await
        });
        tokio::select! {
            biased;
            () = self.connection().closed() => Err(ConnectionError::Lost(io::ErrorKind::ConnectionAborted.into())),
            outcome = resuming => Ok(outcome),
        }
    }

    /// Handles `<resume/>`, which a client sends instead of binding a resource.
    pub(super) async fn resume(&mut self, request: &Element) -> Result<Step, ConnectionError> {
        match self.resume_stream(request).await? {
            Ok(resumed) => {
                self.connection().write_element(&resumed.reply);
                for delivery in unacked_stanzas(&resumed.bound) {
                    self.write_stanza(&delivery.stanza);
                }
                Ok(self.complete(resumed.bound))
            }
            Err(ResumeError::Failed(failed)) => {
                self.connection().write_element(&failed);
                Ok(Step::Continue)
            }
            Err(ResumeError::Hibernating { failed, resource }) => {
                self.former_resource = Some(resource);
                self.connection().write_element(&failed);
                Ok(Step::Continue)
            }
            Err(ResumeError::Stream(error)) => Err(error.into()),
        }
    }

    /// Completes the negotiation.
    pub(super) fn complete(&mut self, bound: BoundStream) -> Step {
        if let Some(former) = self.former_resource.take() {
            // The client's previous session is still being kept alive for push notifications. Moving the push
            // registration to the new session ends the old one.
            let router = self.server.router.clone();
            let session = bound.session.clone();
            tokio::spawn(async move {
                if let Err(error) = router
                    .hibernation()
                    .assign_push_registrations(&router, &session, Some(&former))
                    .await
                {
                    tracing::warn!(target: "c2s", %error, "failed to move push registration to new session");
                }
            });
        }
        let is_plaintext_network = self.protection() == Protection::PlaintextNetwork;
        bound.session.set_plaintext_network(is_plaintext_network);
        self.set_limits(self.settings.limits);
        self.login.set_bound();
        Step::Bound(Box::new(bound))
    }
}

fn full_jid(bare: &Jid, resource: &str) -> Result<Jid, StanzaError> {
    bare.with_resource(resource)
        .map_err(|error| StanzaError::with_text(Condition::BadRequest, error.to_string()))
}
