//! Tells peers about a forward step of this node's clock before its stanza IDs follow it.
//!
//! If a sequencer is cut off, its successor extrapolates its clock (see `sequencer::clock_skew`). A step that the
//! successor had not heard of would put the new IDs behind the old ones, and catch-up would skip messages.
//!
//! **Invariant:** in a cluster, IDs advance with the monotonic clock until every peer has confirmed the step.

use std::time::Duration;

use base::rpc::RpcError;
use tokio::time::sleep;

use super::frame::ClockStep;
use crate::Forwarder;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

impl Forwarder {
    /// Announces this node's clock steps. Never returns.
    pub async fn announce_clock_steps(&self) {
        let ids = self.storage.log().id_generator();
        loop {
            if self.cluster_state.is_standalone() {
                ids.limit_to(None);
            } else if let Some(sample) = ids.sample()
                && (!sample.has_stepped || self.announce(&ClockStep(sample.id)).await)
            {
                ids.limit_to(Some(sample));
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Returns whether every peer knows of the step. A fenced node cannot tell who its peers are.
    async fn announce(&self, step: &ClockStep) -> bool {
        let peers = self.cluster_state.peers();
        let responses = peers.call(peers.nodes(), step, REQUEST_TIMEOUT).await;
        let is_confirmed = responses
            .iter()
            .all(|(_, response)| matches!(response, Ok(()) | Err(RpcError::Gone)));
        is_confirmed && self.cluster_state.is_active()
    }
}
