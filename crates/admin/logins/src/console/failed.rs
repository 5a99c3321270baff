//! Records failed logins in the audit log. Failures are coalesced into one entry per IP address per minute, so that an
//! attacker cannot flood the log.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use ops::{OpsError, audit::Audit};
use parking_lot::Mutex;

/// Maximum number of IP addresses that get their own entry in any minute. The rest share one entry, which caps an
/// attack at 50,000 entries per node per day.
const MAX_ADDRESSES: usize = 32;

/// Counters for failed logins on this node.
#[derive(Clone)]
pub(super) struct FailedLogins {
    audit: Audit,
    buckets: Arc<Mutex<HashMap<IpAddr, MinuteBucket>>>,
}

/// Failed logins from one IP address within one minute.
struct MinuteBucket {
    /// Minutes since the Unix epoch.
    unix_minute: i64,
    count: u64,
    /// ID of the audit entry, once it is written.
    entry_id: Option<i64>,
}

/// The audit log write that a new failure requires.
enum AuditAction {
    Insert,
    /// Update the entry with this ID to the given count.
    Update(i64, u64),
    /// Another task is inserting the entry and will include this failure.
    Skip,
}

impl FailedLogins {
    pub(super) fn new(audit: Audit) -> Self {
        Self {
            audit,
            buckets: Arc::default(),
        }
    }

    /// Records a failed login to `target`. Errors are only logged, because the client must not be able to observe them.
    pub(super) async fn record_failure(&self, from: IpAddr, target: &str, now: jiff::Timestamp) {
        if let Err(error) = self.record(from, target, now).await {
            tracing::error!(%error, "failed to write a failed login to the audit log");
        }
    }

    async fn record(&self, from: IpAddr, target: &str, now: jiff::Timestamp) -> Result<(), OpsError> {
        let key = bucket_key(from);
        let unix_minute = now.as_duration().as_mins();
        let (key, action) = count_failure(&mut self.buckets.lock(), key, unix_minute);
        match action {
            AuditAction::Skip => Ok(()),
            AuditAction::Update(entry, count) => self.audit.update_outcome(entry, &format_outcome(count)).await,
            AuditAction::Insert => {
                let entry = self.audit.record_failed_login(from, target).await?;
                let latest_count = {
                    let mut buckets = self.buckets.lock();
                    let bucket = buckets.get_mut(&key).filter(|bucket| bucket.unix_minute == unix_minute);
                    bucket.map_or(1, |bucket| {
                        bucket.entry_id = Some(entry);
                        bucket.count
                    })
                };
                self.audit.update_outcome(entry, &format_outcome(latest_count)).await
            }
        }
    }
}

/// Counts a failure in the given minute. Returns the key that it was counted under, and the audit log write that is now
/// required.
fn count_failure(buckets: &mut HashMap<IpAddr, MinuteBucket>, key: IpAddr, unix_minute: i64) -> (IpAddr, AuditAction) {
    if buckets.len() >= MAX_ADDRESSES && !buckets.contains_key(&key) {
        buckets.retain(|_, bucket| bucket.unix_minute == unix_minute);
    }
    let is_full = buckets.len() >= MAX_ADDRESSES && !buckets.contains_key(&key);
    let key = if is_full { OTHER_ADDRESSES } else { key };

    let bucket = buckets.entry(key).or_insert(MinuteBucket {
        unix_minute: i64::MIN,
        count: 0,
        entry_id: None,
    });
    if bucket.unix_minute != unix_minute {
        *bucket = MinuteBucket {
            unix_minute,
            count: 1,
            entry_id: None,
        };
        return (key, AuditAction::Insert);
    }
    bucket.count += 1;
    let action = bucket
        .entry_id
        .map_or(AuditAction::Skip, |entry| AuditAction::Update(entry, bucket.count));
    (key, action)
}

/// Returns the key to count failures under. IPv6 addresses are grouped by /64, because a single client can control the
/// whole prefix.
fn bucket_key(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() & !u128::from(u64::MAX)).into()),
        address @ IpAddr::V4(_) => address,
    }
}

/// The shared key for all IP addresses beyond `MAX_ADDRESSES`.
const OTHER_ADDRESSES: IpAddr = IpAddr::V6(std::net::Ipv6Addr::UNSPECIFIED);

fn format_outcome(count: u64) -> String {
    match count {
        1 => "refused".to_owned(),
        count => format!("refused {count} times within a minute"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_login_audit_entries_are_bounded() {
        let mut buckets = HashMap::new();
        let mut inserted = 0;
        for address in 0..10_000_u32 {
            let (_, action) = count_failure(&mut buckets, IpAddr::V4(address.into()), 7);
            inserted += usize::from(matches!(action, AuditAction::Insert));
        }
        assert_eq!(inserted, MAX_ADDRESSES + 1, "excess IP addresses share one entry");
        let (_, action) = count_failure(&mut buckets, IpAddr::V4(9_999.into()), 8);
        assert!(matches!(action, AuditAction::Insert), "a new minute starts a new entry");
        assert!(buckets.len() <= MAX_ADDRESSES + 1);
    }

    #[test]
    fn ipv6_addresses_are_grouped_by_prefix() {
        for (one, other, is_same) in [
            ("2001:db8::1", "2001:db8::2:3", true),
            ("2001:db8::1", "2001:db8:0:1::1", false),
            ("192.0.2.1", "::ffff:192.0.2.1", true),
            ("192.0.2.1", "192.0.2.2", false),
        ] {
            let key = |text: &str| bucket_key(text.parse().unwrap_or(OTHER_ADDRESSES));
            assert_eq!(key(one) == key(other), is_same, "{one} {other}");
        }
    }
}
