//! XEP-0114: Jabber Component Protocol. A component authenticates by hashing a shared secret with the stream ID.

use data_encoding::HEXLOWER;
use sha1::{Digest, Sha1};
use subtle::ConstantTimeEq;

/// Computes the content of `<handshake/>` (§3): the hex-encoded SHA-1 hash of the stream ID and the secret.
#[must_use]
pub fn handshake(stream_id: &str, secret: &str) -> String {
    HEXLOWER.encode(&Sha1::new().chain_update(stream_id).chain_update(secret).finalize())
}

/// Returns whether `claimed` is the correct handshake. The comparison is constant-time.
#[must_use]
pub fn verify_handshake(claimed: &str, stream_id: &str, secret: &str) -> bool {
    let expected = handshake(stream_id, secret);
    let claimed = claimed.trim().to_ascii_lowercase();
    expected.as_bytes().ct_eq(claimed.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshake_depends_on_stream_id_and_secret() {
        // `printf 3BF96D32secret | sha1sum`
        let expected = "b09ea9b3b7f586be8a08d0a3dd7466f110aeb136";
        assert_eq!(handshake("3BF96D32", "secret"), expected);
        for (claimed, is_valid) in [
            (expected.to_owned(), true),
            (expected.to_uppercase(), true),
            (format!(" {expected}\n"), true),
            (handshake("3BF96D33", "secret"), false),
            (handshake("3BF96D32", "Secret"), false),
            (String::new(), false),
        ] {
            assert_eq!(
                verify_handshake(&claimed, "3BF96D32", "secret"),
                is_valid,
                "{claimed:?}"
            );
        }
    }
}
