//! Parsing and serialization of the IDs and timestamps in requests and responses.

use i18n::text;
use jiff::Timestamp;
use serde::{Deserialize, Deserializer, de::Error as _};

use crate::OpsError;

/// Parses an ID field. IDs are sent as strings because they exceed the integer range of many languages.
pub fn parse_id(id: &str, field: &'static str) -> Result<i64, OpsError> {
    let reason = || text!("Invalid ID. Use an ID from the list.");
    id.parse().map_err(|_| OpsError::MalformedField {
        field,
        reason: reason(),
    })
}

pub use storage::time;

/// Converts a `SystemTime`, clamping it to the representable range.
#[must_use]
pub fn timestamp(time: std::time::SystemTime) -> Timestamp {
    time.try_into().unwrap_or(if time < std::time::UNIX_EPOCH {
        Timestamp::MIN
    } else {
        Timestamp::MAX
    })
}

/// Deserializes an optional timestamp, with an error message that shows the expected format.
pub(crate) fn read_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    let parse = |text: String| {
        let invalid = |_| {
            D::Error::custom(format!(
                "{text:?} is not a valid time: use the format 2027-01-31T12:00:00Z"
            ))
        };
        text.parse().map_err(invalid)
    };
    Option::deserialize(deserializer)?.map(parse).transpose()
}

/// Checks that an optional timestamp field is after `now`.
pub(crate) fn require_future(time: Option<Timestamp>, now: Timestamp, field: &'static str) -> Result<(), OpsError> {
    if time.is_some_and(|time| time <= now) {
        return Err(OpsError::invalid(
            field,
            text!("This time is in the past. Choose a time in the future."),
        ));
    }
    Ok(())
}

/// Serde adapter for timestamps in types that are also sent between nodes: `#[serde(with = "micros")]`.
///
/// Encodes an RFC 3339 string in JSON, and Unix time in microseconds between nodes.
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

    /// Serde adapter for `Option<Timestamp>`, with the same encoding.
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
    fn times_require_rfc_3339_with_offset() {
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
