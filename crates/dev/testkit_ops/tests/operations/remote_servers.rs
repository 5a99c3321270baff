//! Listing, testing and closing s2s connections.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use ops::{
    OpsError, Services,
    federation::{
        CloseConnections, ListConnections, NoRemoteServers, RemoteConnectionList, RemoteServerAnswer,
        RemoteServerControl, TestConnection,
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
    fn connections(&self) -> RemoteServerAnswer<'_, RemoteConnectionList> {
        Box::pin(ready(Ok(RemoteConnectionList::default())))
    }

    fn close<'a>(&'a self, domain: &'a str) -> RemoteServerAnswer<'a, usize> {
        self.closed.lock().unwrap().push(domain.to_owned());
        Box::pin(ready(Ok(2)))
    }

    fn test<'a>(&'a self, _domain: &'a str) -> RemoteServerAnswer<'a, Duration> {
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
async fn only_owners_test_and_close_and_only_domains() {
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
        assert!(matches!(outcome, Err(OpsError::Denied { .. })), "{outcome:?}");
    }
    for wrong in ["", "bob@spam.example", "spam.example/x", "two words"] {
        let outcome = servers.call(&local(), close(wrong)).await;
        assert!(matches!(outcome, Err(OpsError::NoDomain(_))), "{wrong:?}: {outcome:?}");
        assert!(servers.call(&local(), test(wrong)).await.is_err(), "{wrong:?}");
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
        let is_refusal = |entry: &&AuditEntry| entry.details.operation == operation && entry.details.actor == reader;
        let outcome = entries
            .iter()
            .find(is_refusal)
            .and_then(|entry| entry.outcome.as_deref());
        assert!(
            outcome.is_some_and(|text| text.starts_with("refused")),
            "{operation}: {outcome:?}"
        );
    }
}

#[tokio::test]
async fn without_a_running_server_there_are_no_connections() {
    let fixture = fixture().await;
    let servers = remote_servers(&fixture, Arc::new(NoRemoteServers));
    assert!(matches!(
        servers.call(&local(), ListConnections {}).await,
        Err(OpsError::NoServer)
    ));
    assert!(matches!(
        servers.call(&local(), close("spam.example")).await,
        Err(OpsError::NoServer)
    ));
}
