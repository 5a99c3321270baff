//! Fenced nodes. The other nodes may have declared this one dead and taken over its sessions. So every stream stops in
//! two places: it handles nothing that it has read, and writes nothing.

use std::{future::poll_fn, sync::Arc};

use router::{InboxEvent, Session};

use crate::Server;

/// Waits until the node may act again. Returns false if the session is closed before, as after too long a time.
pub(crate) async fn wait_until_active(server: &Arc<Server>, session: &Session) -> bool {
    let closed = async { while let InboxEvent::Stanzas = poll_fn(|cx| session.inbox.poll_signals(cx)).await {} };
    let is_active = tokio::select! {
        biased;
        () = closed => false,
        () = server.router.until_active() => true,
    };
    // `closed` has consumed notifications of the inbox.
    session.inbox.notify();
    is_active
}
