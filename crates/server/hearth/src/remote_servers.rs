//! Adapters that expose s2s and component connections to administrative operations.

use std::{sync::Arc, time::Duration};

use i18n::{Text, text};
use ops::{
    OpsError,
    federation::{
        ComponentControl, ConnectionState, DomainProof, RemoteConnection, RemoteConnectionList, RemoteServerControl,
        RemoteServerFuture,
    },
};
use s2s::{AuthMethod, ConnectionTestError, Direction};

/// Implements `RemoteServerControl` on top of this node's s2s server.
pub(crate) struct LocalFederation(pub(crate) Arc<s2s::Server>);

/// Implements `ComponentControl` on top of this node's component server.
pub(crate) struct LocalComponents(pub(crate) Arc<component::Server>);

impl ComponentControl for LocalComponents {
    fn connected_node(&self, domain: &str) -> Option<u64> {
        self.0.connected_node(domain)
    }
}

impl RemoteServerControl for LocalFederation {
    fn connections(&self) -> RemoteServerFuture<'_, RemoteConnectionList> {
        Box::pin(async move {
            let found = self.0.connections().await;
            Ok(RemoteConnectionList {
                connections: found.connections.into_iter().map(to_api_connection).collect(),
                is_complete: found.unreachable_nodes.is_empty(),
                unreachable_nodes: found.unreachable_nodes,
                ..RemoteConnectionList::default()
            })
        })
    }

    fn close<'a>(&'a self, domain: &'a str) -> RemoteServerFuture<'a, usize> {
        Box::pin(async move {
            let domain = domain.parse().map_err(|_| OpsError::InvalidDomain(domain.to_owned()))?;
            Ok(self.0.close_connections(&domain).await)
        })
    }

    fn test<'a>(&'a self, domain: &'a str) -> RemoteServerFuture<'a, Duration> {
        Box::pin(async move {
            let remote = domain.parse().map_err(|_| OpsError::InvalidDomain(domain.to_owned()))?;
            let response = self.0.test_connection(&remote).await;
            response.map_err(|reason| OpsError::Rejected(explain(domain, reason)))
        })
    }
}

/// Explains a failed connection test to the administrator.
fn explain(domain: &str, reason: ConnectionTestError) -> Text {
    match reason {
        ConnectionTestError::Local => text!("{domain} is a local domain"),
        ConnectionTestError::Unreachable(cause) => text!("failed to connect to {domain}: {cause}"),
        ConnectionTestError::NoResponse => text!(
            "{domain} is reachable but did not respond, probably because it cannot connect back to this server. \
             Run `hearth check` to verify this server's DNS records, port and certificate"
        ),
    }
}

fn to_api_connection(connection: s2s::RemoteConnection) -> RemoteConnection {
    RemoteConnection {
        node: connection.node,
        remote: connection.remote,
        local: connection.local,
        is_incoming: connection.direction == Direction::Incoming,
        state: match connection.state {
            s2s::ConnectionState::Open => ConnectionState::Open,
            s2s::ConnectionState::Connecting => ConnectionState::Connecting,
            s2s::ConnectionState::Closed => ConnectionState::Failed,
        },
        address: connection.address.map(|address| address.to_string()),
        is_encrypted: connection.is_encrypted,
        proof: connection.auth_method.map(|proof| match proof {
            AuthMethod::Certificate => DomainProof::Certificate,
            AuthMethod::Dialback => DomainProof::Dialback,
        }),
        since: connection.opened_at,
        // Filled in by the calling operation.
        stanzas_to_strangers: 0,
        limits_hit: 0,
        queued_stanzas: connection.queued,
        failure: connection.last_error,
    }
}
