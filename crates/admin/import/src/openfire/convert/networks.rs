//! Converts Openfire's IP address lists to CIDR notation.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Converts a comma-separated list of addresses, networks, ranges and trailing wildcards to networks that cover exactly
/// the same addresses. Returns `None` if any entry is malformed.
pub(super) fn convert(list: &str) -> Option<String> {
    let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    Some(entries.map(convert_entry).collect::<Option<Vec<_>>>()?.join(","))
}

fn convert_entry(entry: &str) -> Option<String> {
    if let Some((first, last)) = entry.split_once('-') {
        return convert_range(first.trim(), last.trim());
    }
    if let Some((address, prefix)) = entry.split_once('/') {
        let (address, address_bits) = parse(address)?;
        let host_bits = address_bits.checked_sub(prefix.parse().ok()?)?;
        return format_cidr(address & !host_mask(host_bits), address_bits, host_bits);
    }
    if entry.contains('*') {
        if !entry
            .split('.')
            .skip_while(|octet| !octet.contains('*'))
            .all(|octet| octet == "*")
        {
            return None;
        }
        return convert_range(&entry.replace('*', "0"), &entry.replace('*', "255"));
    }
    parse(entry).map(|_| entry.to_owned())
}

fn convert_range(first: &str, last: &str) -> Option<String> {
    let (mut next, address_bits) = parse(first)?;
    let (last, last_address_bits) = parse(last)?;
    if address_bits != last_address_bits {
        return None;
    }

    let mut networks = Vec::new();
    loop {
        // Find the largest aligned block that starts at `next` and does not extend past `last`. There is none if the
        // range is reversed.
        let host_bits =
            (0..=next.trailing_zeros().min(address_bits)).rfind(|bits| (next | host_mask(*bits)) <= last)?;
        networks.push(format_cidr(next, address_bits, host_bits)?);
        let end = next | host_mask(host_bits);
        if end == last {
            return Some(networks.join(","));
        }
        next = end + 1;
    }
}

/// Parses an IP address into its numeric value and its width in bits.
fn parse(address: &str) -> Option<(u128, u32)> {
    Some(match address.parse::<IpAddr>().ok()? {
        IpAddr::V4(address) => (address.to_bits().into(), Ipv4Addr::BITS),
        IpAddr::V6(address) => (address.to_bits(), Ipv6Addr::BITS),
    })
}

fn host_mask(host_bits: u32) -> u128 {
    !u128::MAX.checked_shl(host_bits).unwrap_or(0)
}

fn format_cidr(first: u128, address_bits: u32, host_bits: u32) -> Option<String> {
    let address = if address_bits == Ipv4Addr::BITS {
        IpAddr::V4(Ipv4Addr::from_bits(u32::try_from(first).ok()?))
    } else {
        IpAddr::V6(Ipv6Addr::from_bits(first))
    };
    Some(format!("{address}/{}", address_bits - host_bits))
}

#[cfg(test)]
mod tests {
    use super::convert;

    #[test]
    fn lists_are_converted_exactly_or_not_at_all() {
        for (list, expected) in [
            ("", Some("")),
            ("192.0.2.1, 10.1.*.*", Some("192.0.2.1,10.1.0.0/16")),
            ("*.*.*.*", Some("0.0.0.0/0")),
            ("192.0.2.7/24", Some("192.0.2.0/24")),
            ("::1/0", Some("::/0")),
            ("192.0.2.1-192.0.2.4", Some("192.0.2.1/32,192.0.2.2/31,192.0.2.4/32")),
            ("2001:db8::-2001:db8::ff", Some("2001:db8::/120")),
            ("192.0.2.9-192.0.2.1", None),
            ("::1-192.0.2.1", None),
            ("10.*.0.0", None),
            ("192.0.2.0/33", None),
            ("192.0.2.1,office.example", None),
        ] {
            assert_eq!(convert(list).as_deref(), expected, "{list}");
        }
    }
}
