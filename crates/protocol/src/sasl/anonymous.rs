//! ANONYMOUS (RFC 4505). The client's message is trace information, which the server ignores.

use super::Failure;

/// Longest trace in characters (RFC 4505 §2).
const TRACE_MAX_CHARACTERS: usize = 255;

/// Random bytes in a guest's localpart. Long enough that it cannot be guessed.
pub const NAME_BYTES: usize = 16;

/// The localpart of a guest (XEP-0175 §3): these random bytes as hexadecimal digits.
#[must_use]
pub fn guest_name(random: &[u8; NAME_BYTES]) -> String {
    random.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether a localpart has the form of a [guest's](guest_name). An account may have such a name, too.
#[must_use]
pub fn is_guest_name(localpart: &str) -> bool {
    localpart.len() == 2 * NAME_BYTES && localpart.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Checks the client's only message.
///
/// # Errors
/// `malformed-request` unless it is UTF-8 of at most 255 characters without NUL.
pub fn check(message: &[u8]) -> Result<(), Failure> {
    let trace = std::str::from_utf8(message).map_err(|_| Failure::malformed("the trace is not UTF-8"))?;
    if trace.contains('\0') || trace.chars().count() > TRACE_MAX_CHARACTERS {
        return Err(Failure::malformed("the trace is too long or contains NUL"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_guests_are_recognised() {
        assert!(is_guest_name(&guest_name(&[0x0f; NAME_BYTES])));
        for other in ["juliet", &"f".repeat(31), &"g".repeat(32)] {
            assert!(!is_guest_name(other), "{other}");
        }
    }

    #[test]
    fn trace_is_text_of_limited_length() {
        for good in ["", "sirhc", &"\u{fc}".repeat(255)] {
            assert_eq!(check(good.as_bytes()), Ok(()), "{good}");
        }
        for bad in [&b"\xff"[..], b"a\0b", "\u{fc}".repeat(256).as_bytes()] {
            assert!(check(bad).is_err(), "{bad:?}");
        }
    }
}
