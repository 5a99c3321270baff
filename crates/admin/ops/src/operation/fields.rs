//! IDs and times in requests and results.

use i18n::text;
use jiff::Timestamp;
use serde::{Deserialize, Deserializer, de::Error as _};

use crate::OpsError;

/// Parses the ID in a field of a request. IDs are strings, because many languages cannot hold such large numbers.
pub fn parse_id(id: &str, field: &'static str) -> Result<i64, OpsError> {
    let why = || text!("This ID is not valid. Use an ID from the list.");
    id.parse().map_err(|_| OpsError::Malformed { field, why: why() })
}

pub use storage::time;

/// A time of the system, or the nearest one that exists.
#[must_use]
pub fn timestamp(time: std::time::SystemTime) -> Timestamp {
    time.try_into().unwrap_or(if time < std::time::UNIX_EPOCH {
        Timestamp::MIN
    } else {
        Timestamp::MAX
    })
}

/// Reads the time in a field of a request. The error shows the format.
pub(crate) fn read_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    let parse = |text: String| {
        let wrong = |_| D::Error::custom(format!("{text:?} is not a time: write 2027-01-31T12:00:00Z"));
        text.parse().map_err(wrong)
    };
    Option::deserialize(deserializer)?.map(parse).transpose()
}

/// Checks that the time in a field of a request is after `now`.
pub(crate) fn in_future(time: Option<Timestamp>, now: Timestamp, field: &'static str) -> Result<(), OpsError> {
    if time.is_some_and(|time| time <= now) {
        return Err(OpsError::invalid(
            field,
            text!("This time is in the past. Choose a time in the future."),
        ));
    }
    Ok(())
}

/// For times in types that are also sent between nodes: `#[serde(with = "micros")]`. In JSON, a time is a text (RFC
/// 3339). Between nodes, it is the number of microseconds since 1970.
pub(crate) mod micros {
    use jiff::Timestamp;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => time.serialize(serializer),
            false => time.as_microsecond().serialize(serializer),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        match deserializer.is_human_readable() {
            true => Timestamp::deserialize(deserializer),
            false => i64::deserialize(deserializer).map(super::time),
        }
    }

    /// The same for a time that may be missing.
    pub(crate) mod optional {
        use super::{Deserialize, Deserializer, Serialize, Serializer, Timestamp};

        #[derive(Serialize, Deserialize)]
        struct Time(#[serde(with = "super")] Timestamp);

        pub(crate) fn serialize<S: Serializer>(time: &Option<Timestamp>, serializer: S) -> Result<S::Ok, S::Error> {
            time.map(Time).serialize(serializer)
        }

        pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
            Ok(Option::deserialize(deserializer)?.map(|Time(time)| time))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rfc_3339_with_a_zone() {
        for (text, expected) in [
            ("1970-01-01T00:00:01Z", Some(1_000_000)),
            ("1970-01-01T01:00:00.5+01:00", Some(500_000)),
            ("1970-01-01T00:00:01", None),
            ("tomorrow", None),
            ("", None),
        ] {
            let read = read_time(serde_json::Value::from(text)).ok().flatten();
            assert_eq!(read, expected.map(time), "{text}");
        }
        assert_eq!(serde_json::json!(time(1_000_001)), "1970-01-01T00:00:01.000001Z");
    }
}
