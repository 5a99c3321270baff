//! Reports the properties that let clients log in without TLS.

use i18n::{StaticText, text};
use transport::Network;

use super::Finding;

const SUBJECT: StaticText = StaticText("logins");

/// Loopback, private (RFC 1918, RFC 4193), shared (RFC 6598) and link-local address ranges.
const PRIVATE_RANGES: [&str; 9] = [
    "127.0.0.0/8",
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "100.64.0.0/10",
    "169.254.0.0/16",
    "::1",
    "fc00::/7",
    "fe80::/10",
];

pub(super) fn check(settings: &c2s::Settings) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !settings.is_tls_required {
        findings.push(Finding::note(
            SUBJECT,
            text!("clients on any network can log in and chat without TLS"),
            text!("enable c2s.tls_required, and list the networks that cannot use TLS in c2s.plaintext_networks"),
        ));
    }

    let networks = &settings.plaintext_networks;
    if !networks.is_empty() {
        let names: Vec<String> = networks.iter().map(ToString::to_string).collect();
        let message = text!(
            "clients in {networks} can send passwords and messages without TLS",
            networks = names.join(", ")
        );
        findings.push(if networks.iter().all(is_private) {
            let advice = text!("clear c2s.plaintext_networks once these clients use TLS");
            Finding::note(SUBJECT, message, advice)
        } else {
            let advice = text!("remove public IP addresses from c2s.plaintext_networks, or use a VPN");
            Finding::warning(SUBJECT, message, advice)
        });
    }
    findings
}

fn is_private(network: &Network) -> bool {
    let (first, last) = network.addresses().into_inner();
    let mut ranges = PRIVATE_RANGES.iter().filter_map(|range| range.parse::<Network>().ok());
    ranges.any(|range| range.contains(first) && range.contains(last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Level;

    #[test]
    fn plaintext_from_public_networks_is_a_warning() {
        for (is_tls_required, networks, expected) in [
            (true, &[][..], &[][..]),
            (false, &[], &[Level::Note]),
            (true, &["10.1.0.0/16", "fd00::/8", "127.0.0.1"], &[Level::Note]),
            (true, &["10.1.0.0/16", "198.51.100.7"], &[Level::Warning]),
            (true, &["10.0.0.0/7"], &[Level::Warning]),
            (true, &["0.0.0.0/0"], &[Level::Warning]),
            (false, &["::/0"], &[Level::Note, Level::Warning]),
        ] {
            let parse = |network: &&str| network.parse().expect("valid network");
            let settings = c2s::Settings {
                is_tls_required,
                plaintext_networks: networks.iter().map(parse).collect(),
                ..c2s::Settings::default()
            };
            let levels: Vec<Level> = check(&settings).iter().map(|finding| finding.level).collect();
            assert_eq!(levels, expected, "{networks:?}");
        }
    }
}
