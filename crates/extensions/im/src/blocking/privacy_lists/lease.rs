//! Serializes the changes to an account's privacy lists across all nodes.
//!
//! A change reads and rewrites both the stored lists and the blocklist in several transactions, so two interleaved
//! changes would lose entries. Each change therefore holds a lease: a row in the idempotency key table, which admits
//! one holder per key and is purged if that holder crashes.

use std::time::Duration;

use protocol::{Condition, ErrorType, StanzaError};
use router::{Account, Context, IqResult};
use storage::SendAttempt;
use tokio::time::{Instant, sleep};

/// Age at which a lease is presumed to belong to a crashed node.
const LEASE_TTL: Duration = Duration::from_secs(60);
/// How long a request waits for other changes to finish.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `change` while no other session can change the account's lists.
pub(super) async fn exclusively(cx: &Context, account: &Account, change: impl Future<Output = IqResult>) -> IqResult {
    let lease = acquire(cx, account).await?;
    let result = change.await;
    if let Err(error) = cx.storage().idempotency_keys().release(&lease).await {
        tracing::debug!(target: "blocking", %error, "failed to release a privacy list lease, which will expire");
    }
    result
}

async fn acquire(cx: &Context, account: &Account) -> Result<SendAttempt, StanzaError> {
    let keys = cx.storage().idempotency_keys();
    let unavailable = |error| cx.unavailable("locking privacy lists", &error);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while Instant::now() < deadline {
        let lease = SendAttempt {
            // This is shorter than a SHA-256 hash, so it never equals the key of an API request.
            key_hash: format!("privacy:{}", account.id.get()).into_bytes(),
            request_hash: Vec::new(),
            message_id: base::random::hex_id(),
            claimed_at: cx.storage().now(),
            is_sent: false,
        };
        match keys.claim(&lease).await.map_err(unavailable)? {
            Some(holder) if holder.message_id == lease.message_id => return Ok(holder),
            Some(holder) if storage::later(holder.claimed_at, LEASE_TTL) < lease.claimed_at => {
                keys.release(&holder).await.map_err(unavailable)?;
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    }

    let text = "another client is changing the privacy lists; try again later";
    Err(StanzaError::with_text(Condition::ResourceConstraint, text).with_type(ErrorType::Wait))
}
