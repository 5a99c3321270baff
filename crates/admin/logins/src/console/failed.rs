//! Failed logins in the audit log. There is one entry for each address and minute, with a counter, so that an attacker
//! cannot fill the log.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use ops::{OpsError, audit::Audit};
use parking_lot::Mutex;

/// Upper limit for addresses with an entry of their own in a minute. All others share one, which limits an attack to
/// 50,000 entries a day on one node.
const ADDRESSES_MAX: usize = 32;

/// Counters for failed logins on this node.
#[derive(Clone)]
pub(super) struct FailedLogins {
    audit: Audit,
    minutes: Arc<Mutex<HashMap<IpAddr, Minute>>>,
}

/// Failed logins from one address within a minute.
struct Minute {
    number: i64,
    count: u64,
    /// ID of the audit entry, once it is written.
    entry: Option<i64>,
}

/// Action for a new failed login.
enum Next {
    Begin,
    Restate(i64, u64),
    /// The task that is writing the entry will include this login.
    Nothing,
}

impl FailedLogins {
    pub(super) fn new(audit: Audit) -> Self {
        Self {
            audit,
            minutes: Arc::default(),
        }
    }

    /// Counts a failed login to this account. If it cannot be recorded, there is only a log line: the client must not
    /// notice.
    pub(super) async fn record_failure(&self, from: IpAddr, target: &str, now: jiff::Timestamp) {
        if let Err(error) = self.record(from, target, now).await {
            tracing::error!(%error, "could not record a failed login");
        }
    }

    async fn record(&self, from: IpAddr, target: &str, now: jiff::Timestamp) -> Result<(), OpsError> {
        let (origin, number) = (origin(from), now.as_duration().as_mins());
        let (origin, next) = count(&mut self.minutes.lock(), origin, number);
        match next {
            Next::Nothing => Ok(()),
            Next::Restate(entry, count) => self.audit.update_outcome(entry, &outcome(count)).await,
            Next::Begin => {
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

fn count(minutes: &mut HashMap<IpAddr, Minute>, origin: IpAddr, number: i64) -> (IpAddr, Next) {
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
        return (origin, Next::Begin);
    }
    minute.count += 1;
    let next = minute
        .entry
        .map_or(Next::Nothing, |entry| Next::Restate(entry, minute.count));
    (origin, next)
}

/// Address for counting. IPv6 addresses count by their /64 network, because one client can use all 2⁶⁴ addresses of it.
fn origin(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() & !u128::from(u64::MAX)).into()),
        address @ IpAddr::V4(_) => address,
    }
}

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
    fn number_of_audit_entries_for_failed_logins_is_limited() {
        let mut minutes = HashMap::new();
        let mut begun = 0;
        for address in 0..10_000_u32 {
            let (_, next) = count(&mut minutes, IpAddr::V4(address.into()), 7);
            begun += usize::from(matches!(next, Next::Begin));
        }
        assert_eq!(begun, ADDRESSES_MAX + 1, "and one for all others");
        let (_, next) = count(&mut minutes, IpAddr::V4(9_999.into()), 8);
        assert!(matches!(next, Next::Begin), "another minute");
        assert!(minutes.len() <= ADDRESSES_MAX + 1);
    }

    #[test]
    fn addresses_of_one_ipv6_network_count_together() {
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
