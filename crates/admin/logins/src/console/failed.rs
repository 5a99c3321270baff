//! Records failed logins in the audit log. Failures are coalesced into one entry per IP address per minute, so that an
//! attacker cannot flood the log.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use ops::{OpsError, audit::Audit};
use parking_lot::Mutex;

/// Maximum number of IP addresses that get their own entry in any minute. The rest share one entry, which caps an
/// attack at 50,000 entries per node per day.
const ADDRESSES_MAX: usize = 32;

/// Counters for failed logins on this node.
#[derive(Clone)]
pub(super) struct FailedLogins {
    audit: Audit,
    minutes: Arc<Mutex<HashMap<IpAddr, Minute>>>,
}

/// Failed logins from one IP address within one minute.
struct Minute {
    /// Minutes since the Unix epoch.
    number: i64,
    count: u64,
    /// ID of the audit entry, once it is written.
    entry: Option<i64>,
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
            minutes: Arc::default(),
        }
    }

    /// Records a failed login to `target`. Errors are only logged, because the client must not be able to observe them.
    pub(super) async fn record_failure(&self, from: IpAddr, target: &str, now: jiff::Timestamp) {
        if let Err(error) = self.record(from, target, now).await {
            tracing::error!(%error, "failed to write a failed login to the audit log");
        }
    }

    async fn record(&self, from: IpAddr, target: &str, now: jiff::Timestamp) -> Result<(), OpsError> {
        let origin = origin(from);
        let number = now.as_duration().as_mins();
        let (origin, action) = count(&mut self.minutes.lock(), origin, number);
        match action {
            AuditAction::Skip => Ok(()),
            AuditAction::Update(entry, count) => self.audit.update_outcome(entry, &outcome(count)).await,
            AuditAction::Insert => {
                let entry = self.audit.record_failed_login(from, target).await?;
                let counted = {
                    let mut minutes = self.minutes.lock();
                    let minute = minutes.get_mut(&origin).filter(|minute| minute.number == number);
                    minute.map_or(1, |minute| {
                        minute.entry = Some(entry);
                        minute.count
                    })
                };
                self.audit.update_outcome(entry, &outcome(counted)).await
            }
        }
    }
}

/// Counts a failure in the given minute. Returns the key that it was counted under, and the audit log write that is now
/// required.
fn count(minutes: &mut HashMap<IpAddr, Minute>, origin: IpAddr, number: i64) -> (IpAddr, AuditAction) {
    if minutes.len() >= ADDRESSES_MAX && !minutes.contains_key(&origin) {
        minutes.retain(|_, minute| minute.number == number);
    }
    let is_full = minutes.len() >= ADDRESSES_MAX && !minutes.contains_key(&origin);
    let origin = if is_full { OTHER_ADDRESSES } else { origin };

    let minute = minutes.entry(origin).or_insert(Minute {
        number: i64::MIN,
        count: 0,
        entry: None,
    });
    if minute.number != number {
        *minute = Minute {
            number,
            count: 1,
            entry: None,
        };
        return (origin, AuditAction::Insert);
    }
    minute.count += 1;
    let action = minute
        .entry
        .map_or(AuditAction::Skip, |entry| AuditAction::Update(entry, minute.count));
    (origin, action)
}

/// Returns the key to count failures under. IPv6 addresses are grouped by /64, because a single client can control the
/// whole prefix.
fn origin(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() & !u128::from(u64::MAX)).into()),
        address @ IpAddr::V4(_) => address,
    }
}

/// The shared key for all IP addresses beyond `ADDRESSES_MAX`.
const OTHER_ADDRESSES: IpAddr = IpAddr::V6(std::net::Ipv6Addr::UNSPECIFIED);

fn outcome(count: u64) -> String {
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
        let mut minutes = HashMap::new();
        let mut inserted = 0;
        for address in 0..10_000_u32 {
            let (_, action) = count(&mut minutes, IpAddr::V4(address.into()), 7);
            inserted += usize::from(matches!(action, AuditAction::Insert));
        }
        assert_eq!(inserted, ADDRESSES_MAX + 1, "excess IP addresses share one entry");
        let (_, action) = count(&mut minutes, IpAddr::V4(9_999.into()), 8);
        assert!(matches!(action, AuditAction::Insert), "a new minute starts a new entry");
        assert!(minutes.len() <= ADDRESSES_MAX + 1);
    }

    #[test]
    fn ipv6_addresses_are_grouped_by_prefix() {
        for (one, other, is_same) in [
            ("2001:db8::1", "2001:db8::2:3", true),
            ("2001:db8::1", "2001:db8:0:1::1", false),
            ("192.0.2.1", "::ffff:192.0.2.1", true),
            ("192.0.2.1", "192.0.2.2", false),
        ] {
            let origin = |text: &str| origin(text.parse().unwrap_or(OTHER_ADDRESSES));
            assert_eq!(origin(one) == origin(other), is_same, "{one} {other}");
        }
    }
}
