//! Login settings.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use base::settings::{Check, Choice, DAY, Properties, StaticText};
use data_encoding::HEXLOWER;
use protocol::Jid;
use storage::LookalikePolicy;
use transport::Network;

use crate::{RegistrationSettings, reserved_names};

/// Settings for SASL mechanisms, password hashing, FAST tokens and brute-force protection.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Users cannot register these names or their lookalikes. Administrators can still create accounts or invitations
    /// with these names.
    #[property("registration.reserved_names", "Reserved names", list = NAMES)]
    #[effects(none)]
    #[default(reserved_names::DEFAULT_RESERVED_NAMES.map(str::to_owned).into())]
    pub reserved_names: Vec<String>,
    /// Rejects a new account if its name is confusable with another on the same host (UTS #39), for example because it
    /// uses a character from a different alphabet. Administrators can make exceptions.
    #[property("accounts.reject_lookalikes", "Reject lookalike account names")]
    #[effects(none)]
    #[default(true)]
    pub rejects_lookalikes: bool,
    /// Self-registration settings.
    #[properties]
    pub registration: RegistrationSettings,
    /// After logging in with a password, a client can get a token for later logins (XEP-0484).
    #[property("fast.enabled", "Allow token authentication (FAST)")]
    #[effects(none)]
    #[default(true)]
    pub fast: bool,
    /// A client that has not used its token for this long must log in with the password again.
    #[property("fast.lifetime_secs", "Unused tokens expire after", range = 3600..=365 * DAY)]
    #[default(Duration::from_hours(21 * 24))]
    pub token_lifetime: Duration,
    /// Once a token is this old, the client gets a new one at its next login.
    #[property("fast.rotation_secs", "Rotate tokens after", range = 60..=365 * DAY)]
    #[default(Duration::from_hours(24))]
    pub token_rotation: Duration,
    /// PLAIN is only offered over TLS and to c2s.plaintext_networks. Disable it if all clients support SCRAM.
    #[property("sasl.plain", "Offer PLAIN")]
    #[effects(none)]
    #[default(true)]
    pub plain: bool,
    /// Lets clients that do not support SHA-256 log in with SCRAM.
    #[property("sasl.scram_sha_1", "Offer SCRAM-SHA-1")]
    #[effects(none)]
    #[default(true)]
    pub scram_sha_1: bool,
    /// These hosts offer SCRAM-SHA-1 instead of SCRAM-SHA-256. List a host while it has accounts imported with
    /// SCRAM-SHA-1 keys only, because many clients do not try a second mechanism. Set this before the first logins:
    /// clients may reject a weaker mechanism than they used before.
    #[property("sasl.scram_sha_1_hosts", "Hosts with SCRAM-SHA-1 only", list = DOMAINS)]
    #[effects(none)]
    pub scram_sha_1_hosts: Vec<String>,
    /// Lets clients detect an attacker who hides the stronger login mechanisms (XEP-0474). Some older clients, such as
    /// Strophe.js 1.6, cannot log in with it.
    #[property("sasl.downgrade_protection", "SCRAM downgrade protection")]
    #[effects(PersistentAccess)]
    pub downgrade_protection: DowngradeProtection,
    /// Applies to new passwords (SCRAM). More iterations make it harder to guess passwords from a stolen database, but
    /// also make each login slower.
    ///
    /// An attacker with a stolen database must compute this many iterations per guess. Clients do the same for every
    /// login without a token, and some take a second for 10,000. The server only does so for PLAIN, registration and
    /// password changes, where 10,000 iterations take 1 ms. XEP-0438 requires at least 10,000. Accounts with fewer are
    /// upgraded when their client supports XEP-0480 or uses PLAIN.
    #[property("sasl.scram_iterations", "Password hash iterations", range = 4096..=1_000_000)]
    #[default(10_000)]
    pub iterations: u32,
    /// The client certificate must name the account and be signed by a CA in tls.trust.
    #[property("sasl.external", "Allow client certificate authentication")]
    #[effects(PersistentAccess, FullControl)]
    #[default(true)]
    pub external: bool,
    /// Maps client certificates that do not contain a JID to accounts.
    #[property("sasl.certificate_accounts", "Certificate-to-account mapping", list = CERTIFICATE_MAPPINGS)]
    #[effects(PersistentAccess, FullControl)]
    pub certificate_accounts: Vec<CertificateAccount>,
    /// Guests can log in to these hosts without an account.
    #[property("sasl.anonymous_hosts", "Hosts that allow anonymous login", list = DOMAINS)]
    #[effects(none)]
    pub anonymous_hosts: Vec<String>,
    /// An IP address is blocked for the rest of the time window once it has failed to log in to this many different
    /// accounts. Accounts that have logged in from that IP address before are exempt.
    #[property(
        "lockout.failures_per_ip", "Accounts with failed logins before an IP address is blocked", range = 1..=1_000_000
    )]
    #[effects(PersistentAccess)]
    #[default(20)]
    pub failures_per_address: u32,
    /// After this many different wrong passwords for one account from one IP address, further attempts from that IP
    /// address are delayed. After ten times as many, they are blocked for the rest of the time window.
    #[property("lockout.failures_per_account", "Wrong passwords before logins are delayed", range = 1..=1_000_000)]
    #[effects(PersistentAccess)]
    #[default(10)]
    pub failures_per_account: u32,
    /// After repeated wrong passwords, login attempts for an account are delayed by up to this long. Logins from other
    /// IP addresses are not delayed.
    #[property("lockout.account_delay_secs", "Maximum login delay", range = 0..=30)]
    #[effects(PersistentAccess)]
    #[default(Duration::from_secs(5))]
    pub account_delay: Duration,
    /// Failed logins are counted within this time window. Blocks are lifted when it ends.
    #[property("lockout.window_secs", "Time window for failed logins", range = 60..=DAY)]
    #[effects(PersistentAccess)]
    #[default(Duration::from_hours(1))]
    pub failure_window: Duration,
    /// Failed logins never cause these networks to be blocked. Networks in connections.trusted are also exempt.
    #[property("lockout.exempt", "Networks that are never blocked", list = Network::CHECK)]
    #[effects(PersistentAccess)]
    pub exempt_addresses: Vec<Network>,
    /// These networks, such as your office network, are exempt from all per-IP limits on connections, failed logins,
    /// registrations and guests. Accounts registered from them are exempt from new account limits.
    #[property("connections.trusted", "Trusted networks", list = Network::CHECK)]
    #[effects(PersistentAccess)]
    pub trusted_networks: Vec<Network>,
    /// When this many logins are waiting for password hashing, further logins fail with a temporary error.
    #[property("sasl.password_queue", "Password hashing queue size", range = 1..=10_000)]
    #[default(256)]
    pub password_queue: usize,
}

impl Settings {
    /// Valid range for [`iterations`](Self::iterations).
    pub const ITERATIONS: std::ops::RangeInclusive<u32> = 4_096..=1_000_000;

    /// Returns whether `address` is in one of the [`trusted_networks`](Self::trusted_networks).
    #[must_use]
    pub fn is_trusted(&self, address: IpAddr) -> bool {
        self.trusted_networks.iter().any(|network| network.contains(address))
    }

    /// Returns the policy for new names that are confusable with existing ones.
    #[must_use]
    pub fn lookalikes(&self) -> LookalikePolicy {
        if self.rejects_lookalikes {
            LookalikePolicy::Rejected
        } else {
            LookalikePolicy::Allowed
        }
    }
}

/// Selects the SCRAM challenges that carry the attributes of XEP-0474 and XEP-0515.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DowngradeProtection {
    /// All except those sent over BOSH or WebSocket without SASL2.
    #[default]
    Auto,
    /// All challenges.
    Always,
    /// No challenges.
    Never,
}

impl Choice for DowngradeProtection {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Auto, "auto", StaticText("Except for web clients without SASL2")),
        (Self::Always, "always", StaticText("For all clients")),
        (Self::Never, "never", StaticText("For no clients")),
    ];
}

/// A certificate-to-account mapping, written as `<hex SHA-256 fingerprint> = juliet@example.org`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateAccount {
    /// SHA-256 fingerprint of the certificate.
    pub fingerprint: [u8; 32],
    /// The account's bare JID.
    pub account: Jid,
}

/// The error returned when a certificate-to-account mapping cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not of the form \"<64 hexadecimal digits> = <user>@<domain>\"")]
pub struct InvalidCertificateAccount(String);

impl FromStr for CertificateAccount {
    type Err = InvalidCertificateAccount;

    fn from_str(text: &str) -> Result<Self, InvalidCertificateAccount> {
        let parse = || {
            let (fingerprint, account) = text.split_once('=')?;
            let account: Jid = account.trim().parse().ok()?;
            let is_account = account.local().is_some() && account.is_bare();
            is_account.then_some(Self {
                fingerprint: parse_fingerprint(fingerprint.trim())?,
                account,
            })
        };
        parse().ok_or_else(|| InvalidCertificateAccount(text.to_owned()))
    }
}

impl fmt::Display for CertificateAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", HEXLOWER.encode(&self.fingerprint), self.account)
    }
}

/// Parses a 32-byte hex fingerprint. Colons are ignored, because most tools print them between bytes.
fn parse_fingerprint(text: &str) -> Option<[u8; 32]> {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b':').collect();
    if digits.len() != 64 {
        return None;
    }
    let mut bytes = [0; 32];
    for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
        let [high, low] = pair.map(|digit| char::from(digit).to_digit(16));
        *byte = u8::try_from(high? * 16 + low?).ok()?;
    }
    Some(bytes)
}

const DOMAINS: Check = Check {
    allowed: StaticText("domain names"),
    is_allowed: |text| Jid::from_parts(None, text, None).is_ok(),
};
const CERTIFICATE_MAPPINGS: Check = Check {
    allowed: StaticText("entries of the form \"<hex SHA-256 fingerprint>=<user>@<domain>\""),
    is_allowed: |text| text.parse::<CertificateAccount>().is_ok(),
};
const NAMES: Check = Check {
    allowed: StaticText("account names without a domain"),
    is_allowed: |text| Jid::from_parts(Some(text), "localhost", None).is_ok(),
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_parsed_with_and_without_colons() {
        let plain = format!("{} = Juliet@Example.org", "0a".repeat(32));
        let colons = format!("{}={}", ["0A"; 32].join(":"), "juliet@example.org");
        for text in [plain, colons] {
            let mapping: CertificateAccount = text.parse().expect("the mapping is well-formed");
            assert_eq!(
                (mapping.fingerprint, mapping.account.as_str()),
                ([10; 32], "juliet@example.org")
            );
        }
        let digits = "0a".repeat(32);
        for bad in [
            "",
            "=",
            "0a=juliet@example.org",
            &format!("{digits}=example.org"),
            &format!("{digits}=j@e/r"),
        ] {
            assert_eq!(
                bad.parse::<CertificateAccount>(),
                Err(InvalidCertificateAccount(bad.to_owned()))
            );
        }
    }
}
