//! Determines whether the host or an account handles an IQ request.
//!
//! COMPAT(Openfire clients): Openfire selects a handler by namespace alone, so apps written for it address requests
//! about their own account to the domain, and requests about the server to nobody. Such a request is only redirected
//! between the sender's own account and host, which grants no additional access. The response still comes from the
//! address that the client used.

use std::sync::Arc;

use protocol::{Child, Jid, ns};

use crate::{Account, Router, RoutingState};

/// The recipient of an IQ that the server handles itself.
pub(super) enum Addressee {
    Host,
    /// An account, or `None` if it does not exist. The difference must not be observable by the sender.
    Account(Option<Arc<Account>>),
}

impl Addressee {
    /// Resolves an IQ without a `to` attribute, which normally addresses the sender's own account (RFC 6120 §10.3.3).
    pub(super) fn implicit(router: &Router, flow: &RoutingState<'_>) -> Self {
        let Some(sender) = flow.sender_session else {
            return Self::Account(None);
        };
        let is_for_host = flow.stanza.children.first().is_some_and(|payload| match payload.ns() {
            ns::VERSION | ns::TIME => true,
            ns::DISCO_INFO => {
                router.hosts().is_openfire_compatible(sender.jid.domain()) && payload.attr("node").is_none()
            }
            _ => false,
        });
        if is_for_host {
            return Self::Host;
        }
        Self::Account(Some(sender.account.clone()))
    }

    /// Resolves an IQ that is addressed to a host.
    pub(super) fn for_host(router: &Router, flow: &RoutingState<'_>, host: &Jid) -> Self {
        // A privileged component sends from the bare JID. Its permissions were checked against the literal address.
        let own_client = flow
            .sender_session
            .filter(|sender| !sender.jid.is_bare() && sender.jid.domain() == host.as_str());
        match (own_client, flow.stanza.children.first()) {
            (Some(client), Some(payload)) if concerns_account(router, host, payload) => {
                Self::Account(Some(client.account.clone()))
            }
            _ => Self::Host,
        }
    }
}

fn concerns_account(router: &Router, host: &Jid, payload: &Child) -> bool {
    match payload.ns() {
        ns::PRIVATE | ns::PRIVACY_LISTS | ns::BLOCKING | ns::CARBONS | ns::OFFLINE | ns::SHARED_GROUPS => true,
        ns::DISCO_INFO | ns::DISCO_ITEMS => payload.attr("node").as_deref() == Some(ns::OFFLINE),
        // Other clients would mistake the account's PEP nodes for a PubSub service on the domain.
        ns::PUBSUB | ns::PUBSUB_OWNER => router.hosts().is_openfire_compatible(host.domain()),
        _ => false,
    }
}
