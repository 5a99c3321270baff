//! The value type of `cluster.ports`.

use std::{fmt, ops::RangeInclusive, str::FromStr};

use base::settings::Value;

use base::settings::Slot;

/// A single port, or a range from which the first free port is used. A single 0 means any free port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ports(pub(super) RangeInclusive<u16>);

impl Default for Ports {
    /// Matches Hazelcast's default port and the number of ports it tries, as used by Openfire.
    fn default() -> Self {
        Self(5701..=5800)
    }
}

impl FromStr for Ports {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let port = |text: &str| text.trim().parse::<u16>().map_err(|_| ());
        let Some((first, last)) = text.split_once('-') else {
            let port = port(text)?;
            return Ok(Self(port..=port));
        };
        let first = port(first)?;
        let last = port(last)?;
        if first == 0 || first > last {
            return Err(());
        }
        Ok(Self(first..=last))
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0.start(), self.0.end()) {
            (first, last) if first == last => first.fmt(f),
            (first, last) => write!(f, "{first}-{last}"),
        }
    }
}

impl Slot for Ports {
    fn get(&self) -> Value {
        Value::Text(self.to_string())
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self = value.as_text()?.parse().ok()?;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::Ports;

    fn check(text: &str, expected: Option<std::ops::RangeInclusive<u16>>) {
        assert_eq!(text.parse().ok(), expected.map(Ports), "{text:?}");
    }

    #[test]
    fn parses_port_or_range() {
        check("5701", Some(5701..=5701));
        check("5701-5800", Some(5701..=5800));
        check(" 5701 - 5701 ", Some(5701..=5701));
        check("0", Some(0..=0));
        check("1-65535", Some(1..=65535));
    }

    #[test]
    fn rejects_invalid_ports_and_ranges() {
        for text in [
            "",
            "-",
            "5701-",
            "-5701",
            "5800-5701",
            "0-5701",
            "5701-65536",
            "65536",
            "5701-5702-5703",
            "5701,5702",
            "x",
            "+-1",
        ] {
            check(text, None);
        }
    }

    #[test]
    fn display_round_trips() {
        for text in ["5701", "5701-5800", "0"] {
            assert_eq!(
                text.parse::<Ports>().map(|ports| ports.to_string()),
                Ok(text.to_owned())
            );
        }
        assert_eq!(Ports::default().to_string(), "5701-5800");
    }
}
