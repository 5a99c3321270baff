//! A component's contacts go offline however its stream ends.

use std::sync::Arc;

use component::Settings;

use crate::{DEADLINE, TestServer};

#[derive(Debug, Clone, Copy)]
enum Cause {
    Close,
    DroppedConnection,
    Removal,
    Shutdown,
}

#[tokio::test]
async fn contacts_go_offline_for_every_cause() {
    for cause in [Cause::Close, Cause::DroppedConnection, Cause::Removal, Cause::Shutdown] {
        let server = TestServer::start().await;
        let (mut gateway, mut juliet) = server.connected().await;
        for presence in [
            "<presence from='romeo@gateway.localhost/x' to='juliet@localhost'/>",
            "<presence from='paris@gateway.localhost/x' to='juliet@localhost'/>",
            "<presence type='unavailable' from='paris@gateway.localhost/x' to='juliet@localhost'/>",
        ] {
            gateway.send(presence).await;
            juliet.waits_for_stanza().await;
            juliet.receives(presence);
        }

        match cause {
            Cause::Close => gateway.send("</stream:stream>").await,
            Cause::DroppedConnection => drop(gateway),
            Cause::Removal => {
                server.settings.store(Arc::new(Settings::default()));
                server.server.register_domains();
            }
            Cause::Shutdown => server.server.stop(DEADLINE).await,
        }

        juliet.waits_for_stanza().await;
        juliet.receives("<presence type='unavailable' from='romeo@gateway.localhost/x' to='juliet@localhost'/>");
        assert!(juliet.next_stanza().is_none(), "{cause:?}");
    }
}
