//! Simulates stream resumption on a different node.

use std::{collections::VecDeque, future::ready, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use router::{BoxFuture, DetachResult, DetachedStream, Streams, TransferError};

use super::ClusterHarness;
use crate::test_router::Client;

/// A stream registry that holds a single stream, ready to be handed over to another node.
struct SingleStream(Mutex<Option<DetachedStream>>);

impl Streams for SingleStream {
    fn detach(&self, _request: Bytes) -> BoxFuture<DetachResult> {
        let stream = self.0.lock().take();
        Box::pin(ready(stream.map_or(DetachResult::Unknown, DetachResult::Stream)))
    }
}

impl ClusterHarness {
    /// Moves a client's session from node `from` to node `to` by resuming its stream, then waits until the cluster is
    /// idle.
    pub async fn resume(&self, client: &Client, from: u64, to: u64) -> Client {
        let client = self.resume_unsettled(client, from, to).await;
        self.settle().await;
        client
    }

    /// Like [`Self::resume`], but leaves the resulting messages between nodes queued.
    ///
    /// # Panics
    /// If the session handover fails.
    pub async fn resume_unsettled(&self, client: &Client, from: u64, to: u64) -> Client {
        self.try_resume(client, from, to)
            .await
            .expect("session handover failed")
    }

    /// Like [`Self::resume_unsettled`], but for a handover that may fail.
    ///
    /// # Errors
    /// Fails if node `to` cannot take over the session.
    pub async fn try_resume(&self, client: &Client, from: u64, to: u64) -> Result<Client, TransferError> {
        let session = client.session.clone();
        let stream = DetachedStream {
            session: session.clone(),
            undelivered: VecDeque::new(),
            state: Vec::new(),
        };
        let streams: Arc<dyn Streams> = Arc::new(SingleStream(Mutex::new(Some(stream))));
        self.harness(from)
            .router
            .transfers()
            .set_streams(Arc::downgrade(&streams));

        let target = self.harness(to);
        let account = target.account(session.account.jid.as_str()).await;
        let request =
            target
                .router
                .transfers()
                .take_over_session(&target.router, &account, session.client.clone(), Bytes::new());
        let (session, _) = request.await?;
        Ok(target.client_for_session(session))
    }
}
