//! SRV target ordering (RFC 2782).

/// A candidate endpoint for a domain's XMPP server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    /// Hostname or IP address.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) is_direct_tls: bool,
}

impl Target {
    pub(super) fn starttls(host: &str, port: u16) -> Self {
        Self {
            host: host.to_owned(),
            port,
            is_direct_tls: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SrvRecord {
    pub(super) priority: u16,
    pub(super) weight: u16,
    pub(super) target: Target,
}

/// Orders records by priority, using weighted random selection within each priority.
///
/// Direct TLS and STARTTLS records are treated as a single list (XEP-0368 §2.2). `random(n)` must return a number in
/// `0..=n`.
pub(super) fn order_targets(mut records: Vec<SrvRecord>, mut random: impl FnMut(u32) -> u32) -> Vec<Target> {
    // Put zero-weight records first, so that they keep a small chance of being selected.
    records.sort_by_key(|record| (record.priority, record.weight > 0));
    let mut targets = Vec::new();
    while let Some(first) = records.first() {
        let group_len = records.partition_point(|record| record.priority == first.priority);
        let total = records[..group_len].iter().map(|record| u32::from(record.weight)).sum();
        let chosen = random(total);
        let mut sum = 0;
        let index = records[..group_len].iter().position(|record| {
            sum += u32::from(record.weight);
            sum >= chosen
        });
        targets.push(records.remove(index.unwrap_or(0)).target);
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(host: &str, priority: u16, weight: u16) -> SrvRecord {
        SrvRecord {
            priority,
            weight,
            target: Target::starttls(host, 5269),
        }
    }

    /// Asserts the resulting order when every random draw is `percent` of the total weight.
    fn check(percent: u32, expected: &[&str]) {
        let records = vec![
            record("backup", 20, 100),
            record("light", 10, 10),
            record("heavy", 10, 90),
            record("spare", 10, 0),
        ];
        let order = order_targets(records, |total| total * percent / 100);
        let hosts: Vec<&str> = order.iter().map(|target| target.host.as_str()).collect();
        assert_eq!(hosts, expected, "{percent}%");
    }

    #[test]
    fn orders_by_priority_then_weight() {
        check(0, &["spare", "light", "heavy", "backup"]);
        check(10, &["light", "heavy", "spare", "backup"]);
        check(100, &["heavy", "light", "spare", "backup"]);
        assert!(order_targets(Vec::new(), |_| 0).is_empty());
    }
}
