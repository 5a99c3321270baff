//! Time-based one-time passwords (TOTP, RFC 6238), using the parameters that every authenticator app supports: SHA-1,
//! six digits and 30-second steps. Reuses the SCRAM HMAC implementation.

use data_encoding::BASE32_NOPAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use protocol::sasl::scram::Hash;
use subtle::ConstantTimeEq;

/// RFC 4226 §4 recommends 160 bits.
const SECRET_BYTES: usize = 20;
/// RFC 6238 §4.1: lifetime of a code.
const STEP_SECS: i64 = 30;
const DIGITS: usize = 6;
/// Steps accepted on either side of the current one, to allow for clock skew and typing time (RFC 6238 §5.2).
const SKEW_STEPS: i64 = 1;

/// Characters that must be percent-encoded in a URI (RFC 3986 §2.3).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Generates a random shared secret.
#[must_use]
pub fn generate_secret() -> Vec<u8> {
    base::random::bytes::<SECRET_BYTES>().to_vec()
}

/// Formats a secret as base32 in groups of four, for manual entry into an authenticator app.
#[must_use]
pub fn format_secret(secret: &[u8]) -> String {
    let text = BASE32_NOPAD.encode(secret);
    let groups = text.as_bytes().chunks(4).map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join(" ")
}

/// Builds the `otpauth:` provisioning URI shown in the QR code.
#[must_use]
pub fn provisioning_uri(secret: &[u8], account: &str) -> String {
    let account = utf8_percent_encode(account, RESERVED);
    let secret = BASE32_NOPAD.encode(secret);
    format!("otpauth://totp/Hearth:{account}?secret={secret}&issuer=Hearth&algorithm=SHA1&digits=6&period=30")
}

/// Returns the time step near `now` that `code` is valid for, if any. Codes are compared in constant time.
#[must_use]
pub fn matching_step(secret: &[u8], code: &str, now: jiff::Timestamp) -> Option<i64> {
    let now = now.as_second().div_euclid(STEP_SECS);
    let is_match = |step: &i64| bool::from(code_for_step(secret, *step).as_bytes().ct_eq(code.as_bytes()));
    (now - SKEW_STEPS..=now + SKEW_STEPS).filter(is_match).max()
}

/// Computes the six-digit code for a time step (RFC 4226 §5.3).
fn code_for_step(secret: &[u8], step: i64) -> String {
    let hash = Hash::Sha1.hmac(secret, &[&step.to_be_bytes()]);
    let offset = usize::from(hash[hash.len() - 1] & 0xf);
    let word = [
        hash[offset] & 0x7f,
        hash[offset + 1],
        hash[offset + 2],
        hash[offset + 3],
    ];
    format!("{:0DIGITS$}", u32::from_be_bytes(word) % 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test vectors from RFC 6238 appendix B, truncated from eight digits to the last six.
    #[test]
    fn codes_match_rfc_test_vectors() {
        let secret = b"12345678901234567890";
        for (secs, code) in [
            (59, "287082"),
            (1_111_111_109, "081804"),
            (1_111_111_111, "050471"),
            (1_234_567_890, "005924"),
            (2_000_000_000, "279037"),
            (20_000_000_000, "353130"),
        ] {
            assert_eq!(code_for_step(secret, secs / 30), code, "{secs}");
            assert_eq!(
                matching_step(secret, code, storage::time(secs * 1_000_000)),
                Some(secs / 30)
            );
        }
    }

    #[test]
    fn code_is_accepted_one_step_early_or_late() {
        let secret = generate_secret();
        let step = 1_000;
        let code = code_for_step(&secret, step);
        for (now, expected) in [(997, false), (999, true), (1_000, true), (1_001, true), (1_003, false)] {
            let found = matching_step(&secret, &code, storage::time(now * STEP_SECS * 1_000_000));
            assert_eq!(found == Some(step), expected, "{now}");
        }
        for text in ["", "1", "12345", "1234567", "12345a"] {
            assert_eq!(
                matching_step(&secret, text, storage::time(step * STEP_SECS * 1_000_000)),
                None,
                "{text}"
            );
        }
    }

    #[test]
    fn secret_formats_as_text_and_uri() {
        let secret = b"12345678901234567890";
        assert_eq!(format_secret(secret), "GEZD GNBV GY3T QOJQ GEZD GNBV GY3T QOJQ");
        assert_eq!(
            provisioning_uri(secret, "a&b@one.example"),
            "otpauth://totp/Hearth:a%26b%40one.example?secret=GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ&issuer=Hearth\
             &algorithm=SHA1&digits=6&period=30"
        );
    }
}
