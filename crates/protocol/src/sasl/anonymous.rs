//! ANONYMOUS (RFC 4505). The client's message is trace information, which the server ignores.

use super::Failure;

/// Maximum length of the trace information (RFC 4505 §2).
const TRACE_MAX_CHARACTERS: usize = 255;

/// Number of random bytes in a guest's localpart, enough to make it unguessable.
pub const NAME_BYTES: usize = 16;

/// Hex-encodes `random` to form a guest's localpart (XEP-0175 §3).
#[must_use]
pub fn guest_name(random: &[u8; NAME_BYTES]) -> String {
    random.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns whether `localpart` looks like a [guest name](guest_name). A registered account's name can also match.
#[must_use]
pub fn is_guest_name(localpart: &str) -> bool {
    localpart.len() == 2 * NAME_BYTES && localpart.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Validates the client's initial response.
///
/// # Errors
/// Returns `malformed-request` if the message is not valid UTF-8, contains NUL or exceeds 255 characters.
pub fn check(message: &[u8]) -> Result<(), Failure> {
    let trace = std::str::from_utf8(message).map_err(|_| Failure::malformed("trace is not valid UTF-8"))?;
    if trace.contains('\0') || trace.chars().count() > TRACE_MAX_CHARACTERS {
        return Err(Failure::malformed("trace is too long or contains NUL"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_guest_names() {
        assert!(is_guest_name(&guest_name(&[0x0f; NAME_BYTES])));
        for other in ["juliet", &"f".repeat(31), &"g".repeat(32)] {
            assert!(!is_guest_name(other), "{other}");
        }
    }

    #[test]
    fn trace_must_be_bounded_utf8_without_nul() {
        for good in ["", "sirhc", &"\u{fc}".repeat(255)] {
            assert_eq!(check(good.as_bytes()), Ok(()), "{good}");
        }
        for bad in [&b"\xff"[..], b"a\0b", "\u{fc}".repeat(256).as_bytes()] {
            assert!(check(bad).is_err(), "{bad:?}");
        }
    }
}
