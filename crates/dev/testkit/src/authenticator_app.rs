//! A simulated authenticator app that generates one-time codes (TOTP, RFC 6238).

use data_encoding::BASE32_NOPAD;
use jiff::Timestamp;
use protocol::sasl::scram::Hash;
use storage::{Clock, SystemClock};

const STEP_SECS: i64 = 30;

/// A TOTP generator for a single shared secret.
pub struct AuthenticatorApp(Vec<u8>);

impl AuthenticatorApp {
    /// Parses a secret as displayed to the user: Base32, in space-separated groups.
    ///
    /// # Panics
    /// If the secret is not valid Base32.
    #[must_use]
    pub fn from_base32(displayed: &str) -> Self {
        let text = displayed.replace(' ', "");
        Self(
            BASE32_NOPAD
                .decode(text.as_bytes())
                .expect("secret should be valid Base32"),
        )
    }

    /// Returns the decoded secret.
    #[must_use]
    pub fn secret(&self) -> &[u8] {
        &self.0
    }

    /// Returns the code for the current system time.
    #[must_use]
    pub fn code(&self) -> String {
        self.code_at(SystemClock.now())
    }

    /// Returns the six-digit code for the time step that contains `time`.
    #[must_use]
    pub fn code_at(&self, time: Timestamp) -> String {
        let hash = Hash::Sha1.hmac(&self.0, &[&(time.as_second() / STEP_SECS).to_be_bytes()]);
        let offset = usize::from(hash[19] & 15);
        let word = u32::from_be_bytes([hash[offset], hash[offset + 1], hash[offset + 2], hash[offset + 3]]);
        format!("{:06}", (word & 0x7fff_ffff) % 1_000_000)
    }
}
