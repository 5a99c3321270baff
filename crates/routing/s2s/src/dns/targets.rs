//! Hosts from SRV records, in the order in which they are tried (RFC 2782).

/// A host on which a server of a domain may listen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    /// Host name or IP address.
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

/// An SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SrvRecord {
    pub(super) priority: u16,
    pub(super) weight: u16,
    pub(super) target: Target,
}

/// Sorts records by priority. Among equal ones chance decides, in proportion to their weights. `random` returns a
/// number from 0 to its argument. Records for both kinds of TLS count as one list (XEP-0368 §2.2).
pub(super) fn in_order(mut records: Vec<SrvRecord>, mut random: impl FnMut(u32) -> u32) -> Vec<Target> {
    // Records without weight come first, so that they have a small chance, too.
    records.sort_by_key(|record| (record.priority, record.weight > 0));
    let mut targets = Vec::new();
    while let Some(first) = records.first() {
        let equal = records.partition_point(|record| record.priority == first.priority);
        let total = records[..equal].iter().map(|record| u32::from(record.weight)).sum();
        let chosen = random(total);
        let mut sum = 0;
        let at = records[..equal].iter().position(|record| {
            sum += u32::from(record.weight);
            sum >= chosen
        });
        targets.push(records.remove(at.unwrap_or(0)).target);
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

    /// The hosts in their order, if chance always gives this part of the total weight, in percent.
    fn check(percent: u32, expected: &[&str]) {
        let records = vec![
            record("backup", 20, 100),
            record("light", 10, 10),
            record("heavy", 10, 90),
            record("spare", 10, 0),
        ];
        let order = in_order(records, |total| total * percent / 100);
        let hosts: Vec<&str> = order.iter().map(|target| target.host.as_str()).collect();
        assert_eq!(hosts, expected, "{percent} %");
    }

    #[test]
    fn priority_comes_first_and_weight_decides_among_equals() {
        check(0, &["spare", "light", "heavy", "backup"]);
        check(10, &["light", "heavy", "spare", "backup"]);
        check(100, &["heavy", "light", "spare", "backup"]);
        assert!(in_order(Vec::new(), |_| 0).is_empty());
    }
}
