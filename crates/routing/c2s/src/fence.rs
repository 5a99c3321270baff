//! Pauses streams while this node is fenced.
//!
//! A node is *fenced* when it has lost contact with its cluster. Its peers may then have declared it dead and taken
//! over its sessions. Until the fence is lifted, a stream must therefore neither write output nor process
//! input, even input that it has already read.

use std::{future::poll_fn, sync::Arc, time::Duration};

use router::{InboxEvent, Session};

use crate::Server;

/// Waits until the fence is lifted. Returns `false` if the session is closed first, for example because the node stayed
/// fenced for too long.
pub(crate) async fn wait_until_unfenced(server: &Arc<Server>, session: &Session) -> bool {
    let closed = async { while let InboxEvent::Stanzas = poll_fn(|cx| session.inbox.poll_signals(cx)).await {} };
    let is_active = tokio::select! {
        biased;
        () = closed => false,
        () = server.router.wait_until_active() => true,
    };
    router::resend::on_unfenced(session);
    // Polling `closed` may have consumed inbox notifications, so signal the inbox again.
    session.inbox.notify();
    is_active
}

/// Waits for a resumption window to expire. Clients cannot resume on a fenced node, so a window that would expire then
/// starts over when the fence is lifted.
pub(crate) async fn resumption_window(server: &Server, window: Duration) {
    loop {
        tokio::time::sleep(window).await;
        if server.router.is_active() {
            return;
        }
        Box::pin(server.router.wait_until_active()).await;
    }
}
