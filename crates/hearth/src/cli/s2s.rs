//! `hearth s2s`

use api::{ClosedConnections, ConnectionState, ConnectionTest, DomainProof, RemoteConnection, RemoteConnectionList};
use clap::Subcommand;
use serde_json::Value;
use text::counted;

use super::{
    AdminBackend, Failure, Output,
    backend::{delete, get, post},
    blocklist::{self, BlocklistCommand, Entry},
    output::or_dash,
};

#[derive(Debug, Subcommand)]
pub(crate) enum S2sCommand {
    /// List the connections, and the failed attempts to connect with their reasons.
    List,
    /// Test the connections with a domain in both directions, and say what is wrong.
    Test {
        /// Domain, such as example.org.
        domain: String,
    },
    /// Close the connections with a domain and its subdomains. The next message opens a new one.
    Close {
        /// Domain, such as example.org.
        domain: String,
    },
    /// Block a domain and its subdomains, as `hearth blocklist add` does.
    Block {
        /// Domain, such as example.org.
        domain: String,
    },
    /// Remove the block of a domain from the block list. An exemption stays.
    Unblock {
        /// Domain, such as example.org.
        domain: String,
    },
}

pub(crate) async fn run(command: S2sCommand, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    match command {
        S2sCommand::List => {
            let list: RemoteConnectionList = backend.send(get(&["s2s"])).await?;
            output.table(
                &list.connections,
                [
                    "DOMAIN",
                    "WITH",
                    "DIRECTION",
                    "STATE",
                    "SINCE",
                    "TO STRANGERS",
                    "LIMITS HIT",
                ],
                row,
            );
            if !list.is_complete {
                eprintln!("hearth: the list is not complete: a server does not answer");
            }
            Ok(())
        }
        S2sCommand::Test { domain } => {
            let line =
                |test: &ConnectionTest| format!("the server of {domain} has answered after {} ms", test.milliseconds);
            let request = post(&["s2s", &domain, "test"], Value::Null);
            backend.print(request, output, line).await
        }
        S2sCommand::Close { domain } => {
            let line = |closed: &ClosedConnections| {
                let connections = counted(closed.closed_connections, "connection", "connections");
                format!("closed {connections} with {domain}")
            };
            backend.print(delete(&["s2s", &domain]), output, line).await
        }
        S2sCommand::Block { domain: address } => {
            blocklist::run(BlocklistCommand::Add(Entry { address, reason: None }), backend, output).await
        }
        S2sCommand::Unblock { domain } => {
            let line = |_: &()| format!("{domain} is not on the block list any more");
            backend.print(delete(&["s2s", &domain, "blocked"]), output, line).await
        }
    }
}

fn row(connection: &RemoteConnection) -> [String; 7] {
    let state = match (connection.state, connection.proof) {
        (ConnectionState::Open, Some(DomainProof::Certificate)) => "open, proved by certificate".to_owned(),
        (ConnectionState::Open, _) => "open, proved by DNS".to_owned(),
        (ConnectionState::Connecting, _) => "connecting".to_owned(),
        (ConnectionState::Failed, _) => {
            format!("failed: {}", connection.failure.as_deref().unwrap_or_default())
        }
    };
    [
        connection.remote.clone(),
        connection.local.clone().unwrap_or_else(|| "all".to_owned()),
        if connection.is_incoming { "incoming" } else { "outgoing" }.to_owned(),
        state,
        connection.since.map_or_else(String::new, |since| since.to_string()),
        or_dash(connection.is_incoming.then_some(connection.stanzas_to_strangers)),
        or_dash(connection.is_incoming.then_some(connection.limits_hit)),
    ]
}
