//! Listing, testing and closing s2s connections.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use ops::{
    OpsError, Services,
    federation::{
        CloseConnections, ListConnections, NoRemoteServers, RemoteConnectionList, RemoteServerControl,
        RemoteServerFuture, TestConnection,
    },
};
use storage::{AuditEntry, AuditFilter};

use crate::{Fixture, fixture, local, reader};

/// A fake s2s layer that records which domains it was asked to disconnect.
#[derive(Default)]
pub(crate) struct FakeServers {
    pub(crate) closed: Mutex<Vec<String>>,
}

impl RemoteServerControl for FakeServers {
    fn connections(&self) -> RemoteServerFuture<'_, RemoteConnectionList> {
        Box::pin(ready(Ok(RemoteConnectionList::default())))
    }

    fn close<'a>(&'a self, domain: &'a str) -> RemoteServerFuture<'a, usize> {
        self.closed.lock().unwrap().push(domain.to_owned());
        Box::pin(ready(Ok(2)))
    }

    fn test<'a>(&'a self, _domain: &'a str) -> RemoteServerFuture<'a, Duration> {
        Box::pin(ready(Ok(Duration::from_millis(7))))
    }
}

fn remote_servers(fixture: &Fixture, live: Arc<dyn RemoteServerControl>) -> Services {
    Services {
        federation: live,
        ..fixture.services.clone()
    }
}

fn test(domain: &str) -> TestConnection {
    TestConnection {
        domain: domain.to_owned(),
    }
}

fn close(domain: &str) -> CloseConnections {
    CloseConnections {
        domain: domain.to_owned(),
    }
}

#[tokio::test]
async fn test_and_close_require_owner_and_valid_domain() {
    let fixture = fixture().await;
    let live = Arc::new(FakeServers::default());
    let servers = remote_servers(&fixture, live.clone());
    servers.call(&reader(), ListConnections {}).await.unwrap();
    let time = servers.call(&local(), test("spam.example")).await.unwrap();
    assert_eq!(time.milliseconds, 7);
    for outcome in [
        servers.call(&reader(), test("spam.example")).await.map(drop),
        servers.call(&reader(), close("spam.example")).await.map(drop),
    ] {
        assert!(matches!(outcome, Err(OpsError::PermissionDenied { .. })), "{outcome:?}");
    }
    for invalid in ["", "bob@spam.example", "spam.example/x", "two words"] {
        let outcome = servers.call(&local(), close(invalid)).await;
        assert!(
            matches!(outcome, Err(OpsError::InvalidDomain(_))),
            "{invalid:?}: {outcome:?}"
        );
        assert!(servers.call(&local(), test(invalid)).await.is_err(), "{invalid:?}");
    }
    assert!(live.closed.lock().unwrap().is_empty());
    assert_eq!(
        servers
            .call(&local(), close("spam.example"))
            .await
            .unwrap()
            .closed_connections,
        2
    );

    let entries = fixture.storage.audit().list(&AuditFilter::default(), 50).await.unwrap();
    let reader = reader().to_string();
    for operation in ["s2s.test", "s2s.close"] {
        let is_denied_attempt =
            |entry: &&AuditEntry| entry.details.operation == operation && entry.details.actor == reader;
        let outcome = entries
            .iter()
            .find(is_denied_attempt)
            .and_then(|entry| entry.outcome.as_deref());
        assert!(
            outcome.is_some_and(|text| text.starts_with("refused")),
            "{operation}: {outcome:?}"
        );
    }
}

#[tokio::test]
async fn connection_operations_require_running_server() {
    let fixture = fixture().await;
    let servers = remote_servers(&fixture, Arc::new(NoRemoteServers));
    assert!(matches!(
        servers.call(&local(), ListConnections {}).await,
        Err(OpsError::NotRunning)
    ));
    assert!(matches!(
        servers.call(&local(), close("spam.example")).await,
        Err(OpsError::NotRunning)
    ));
}
