//! Connections with the servers of other domains.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use ops::{
    Audit, NoRemoteServers, OpsError, RemoteConnections, RemoteServerAnswer, RemoteServerControl, RemoteServers,
};
use storage::{AuditEntry, AuditFilter};

use crate::{Fixture, fixture, local, reader};

/// Records the domains whose connections it closes.
#[derive(Default)]
pub(crate) struct FakeServers {
    pub(crate) closed: Mutex<Vec<String>>,
}

impl RemoteServerControl for FakeServers {
    fn connections(&self) -> RemoteServerAnswer<'_, RemoteConnections> {
        Box::pin(ready(Ok(RemoteConnections::default())))
    }

    fn close<'a>(&'a self, domain: &'a str) -> RemoteServerAnswer<'a, usize> {
        self.closed.lock().unwrap().push(domain.to_owned());
        Box::pin(ready(Ok(2)))
    }

    fn test<'a>(&'a self, _domain: &'a str) -> RemoteServerAnswer<'a, Duration> {
        Box::pin(ready(Ok(Duration::from_millis(7))))
    }
}

fn remote_servers(fixture: &Fixture, live: Arc<dyn RemoteServerControl>) -> RemoteServers {
    let audit = Audit::new(fixture.storage.clone(), "node1".into());
    RemoteServers::new(live, audit)
}

#[tokio::test]
async fn only_owners_test_and_close_and_only_domains() {
    let fixture = fixture().await;
    let live = Arc::new(FakeServers::default());
    let servers = remote_servers(&fixture, live.clone());
    servers.connections(&reader()).await.unwrap();
    let time = servers.test(&local(), "spam.example").await.unwrap();
    assert_eq!(time, Duration::from_millis(7));
    for outcome in [
        servers.test(&reader(), "spam.example").await.map(|_| ()),
        servers.close(&reader(), "spam.example").await.map(|_| ()),
    ] {
        assert!(matches!(outcome, Err(OpsError::Denied { .. })), "{outcome:?}");
    }
    for wrong in ["", "bob@spam.example", "spam.example/x", "two words"] {
        let outcome = servers.close(&local(), wrong).await;
        assert!(matches!(outcome, Err(OpsError::NoDomain(_))), "{wrong:?}: {outcome:?}");
        assert!(servers.test(&local(), wrong).await.is_err(), "{wrong:?}");
    }
    assert!(live.closed.lock().unwrap().is_empty());
    assert_eq!(servers.close(&local(), "spam.example").await.unwrap(), 2);
    let entries = fixture.storage.audit().list(&AuditFilter::default(), 50).await.unwrap();
    let reader = reader().to_string();
    for act in ["s2s.test", "s2s.close"] {
        let is_refusal = |entry: &&AuditEntry| entry.act.act == act && entry.act.actor == reader;
        let outcome = entries
            .iter()
            .find(is_refusal)
            .and_then(|entry| entry.outcome.as_deref());
        assert!(
            outcome.is_some_and(|text| text.starts_with("refused")),
            "{act}: {outcome:?}"
        );
    }
}

#[tokio::test]
async fn without_a_running_server_there_are_no_connections() {
    let fixture = fixture().await;
    let servers = remote_servers(&fixture, Arc::new(NoRemoteServers));
    assert!(matches!(servers.connections(&local()).await, Err(OpsError::NoServer)));
    assert!(matches!(
        servers.close(&local(), "spam.example").await,
        Err(OpsError::NoServer)
    ));
}
