//! An authenticator app: computes one-time codes from a secret (TOTP, RFC 6238).

use data_encoding::BASE32_NOPAD;
use jiff::Timestamp;
use protocol::sasl::scram::Hash;
use storage::{Clock, SystemClock};

const STEP_SECS: i64 = 30;

/// An authenticator app with one secret.
pub struct AuthenticatorApp(Vec<u8>);

impl AuthenticatorApp {
    /// Reads the secret as a page shows it: base 32 in groups.
    ///
    /// # Panics
    /// If it is not in base 32.
    #[must_use]
    pub fn from_text(written: &str) -> Self {
        let text = written.replace(' ', "");
        Self(BASE32_NOPAD.decode(text.as_bytes()).expect("the secret is in base 32"))
    }

    /// The secret in binary form.
    #[must_use]
    pub fn secret(&self) -> &[u8] {
        &self.0
    }

    /// The current code.
    #[must_use]
    pub fn code(&self) -> String {
        self.code_at(SystemClock.now())
    }

    /// The code at a time.
    #[must_use]
    pub fn code_at(&self, time: Timestamp) -> String {
        let hash = Hash::Sha1.hmac(&self.0, &[&(time.as_second() / STEP_SECS).to_be_bytes()]);
        let at = usize::from(hash[19] & 15);
        let word = u32::from_be_bytes([hash[at], hash[at + 1], hash[at + 2], hash[at + 3]]);
        format!("{:06}", (word & 0x7fff_ffff) % 1_000_000)
    }
}
