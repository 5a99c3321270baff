//! Login settings.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use data_encoding::HEXLOWER;
use protocol::Jid;
use setting::{Check, DAY, Properties, StaticText};
use storage::Lookalikes;
use transport::Network;

use crate::{RegistrationSettings, new_names};

/// Settings for mechanisms, password keys, tokens and the limits on password guessing.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Names that people cannot choose for an account that they make themselves, and those that look like them.
    /// Administrators can create such accounts, and invite people to them.
    #[property("registration.reserved_names", "Names that people cannot choose", list = NAMES)]
    #[default(new_names::RESERVED.map(str::to_owned).into())]
    pub reserved_names: Vec<String>,
    /// Whether the server refuses a new account whose name looks like that of another account of the host (UTS #39),
    /// for example because of a letter from another alphabet. Administrators can allow such an account.
    #[property("accounts.refuse_lookalikes", "Refuse names that look like an existing one")]
    #[default(true)]
    pub refuses_lookalikes: bool,
    /// Rules for accounts that people create themselves.
    #[properties]
    pub registration: RegistrationSettings,
    /// Whether clients may exchange their password for a token (XEP-0484).
    #[property("fast.enabled", "Clients can replace the password by a token")]
    #[default(true)]
    pub fast: bool,
    /// Time after which an unused token expires.
    #[property("fast.lifetime_secs", "Unused tokens expire after", range = 3600..=365 * DAY)]
    #[default(Duration::from_hours(21 * 24))]
    pub token_lifetime: Duration,
    /// Age at which a token is replaced. Its client gets the new one at the next login.
    #[property("fast.rotation_secs", "Tokens are renewed after", range = 60..=365 * DAY)]
    #[default(Duration::from_hours(24))]
    pub token_rotation: Duration,
    /// Whether PLAIN is offered, inside TLS only. Turn it off if every client supports SCRAM.
    #[property("sasl.plain", "Offer PLAIN")]
    #[default(true)]
    pub plain: bool,
    /// Whether SCRAM-SHA-1 is offered, for clients that have no SHA-256.
    #[property("sasl.scram_sha_1", "Offer SCRAM-SHA-1")]
    #[default(true)]
    pub scram_sha_1: bool,
    /// Hosts that offer SCRAM-SHA-1 instead of SCRAM-SHA-256. They need it while they have accounts that were imported
    /// with SCRAM-SHA-1 keys only: many clients try no second mechanism. Set it before the first logins, because
    /// clients may refuse a weaker mechanism than before.
    #[property("sasl.scram_sha_1_hosts", "Hosts with SCRAM-SHA-1 only", list = DOMAINS)]
    pub scram_sha_1_hosts: Vec<String>,
    /// Iterations of the password hash for new passwords (SCRAM). More iterations make it harder to guess passwords
    /// from a stolen database, but also make each login slower.
    ///
    /// Each password guess with a stolen database costs this many iterations. So does each login without a token, but
    /// on the client: some need a second for 10,000. The server pays only for PLAIN, registration and password changes:
    /// 10,000 take 1 ms. XEP-0438 requires at least 10,000. Accounts with fewer are upgraded when their client supports
    /// XEP-0480, or uses PLAIN.
    #[property("sasl.scram_iterations", "Iterations of the password hash", range = 4096..=1_000_000)]
    #[default(10_000)]
    pub iterations: u32,
    /// Whether clients may log in by a certificate that names their account. An authority in tls.trust must have signed
    /// it.
    #[property("sasl.external", "Clients can log in with a certificate")]
    #[default(true)]
    pub external: bool,
    /// Accounts for client certificates without an XMPP address.
    #[property("sasl.certificate_accounts", "Accounts of other certificates", list = MAPPED)]
    pub certificate_accounts: Vec<CertificateAccount>,
    /// Hosts at which guests may log in without an account.
    #[property("sasl.anonymous_hosts", "Hosts for guests", list = DOMAINS)]
    pub anonymous_hosts: Vec<String>,
    /// Number of different accounts with failed logins from one address after which the address is blocked until the
    /// time window ends. Accounts that have logged in from there before are not blocked.
    #[property(
        "lockout.failures_per_address", "Accounts with failed logins until their address is blocked", range = 1..=1_000_000
    )]
    #[default(20)]
    pub failures_per_address: u32,
    /// Number of different wrong passwords for one account from one address after which further tries from there are
    /// delayed. After ten times as many, they are blocked until the time window ends.
    #[property("lockout.failures_per_account", "Wrong passwords until logins are delayed", range = 1..=1_000_000)]
    #[default(10)]
    pub failures_per_account: u32,
    /// Maximum delay for tries at an account after many wrong passwords. Logins from other addresses are not delayed.
    #[property("lockout.account_delay_secs", "Longest delay of a login", range = 0..=30)]
    #[default(Duration::from_secs(5))]
    pub account_delay: Duration,
    /// Length of the time window for failed logins.
    #[property("lockout.window_secs", "Failed logins are counted for", range = 60..=DAY)]
    #[default(Duration::from_hours(1))]
    pub failure_window: Duration,
    /// Networks that are never blocked after failed logins. Those in connections.trusted are not, either.
    #[property("lockout.exempt", "Networks that are never blocked", list = Network::CHECK)]
    pub exempt_addresses: Vec<Network>,
    /// Networks without any limit by address, such as that of an office: on connections, failed logins, registrations
    /// and guests. Accounts that are registered from there are not young.
    #[property("connections.trusted", "Networks without any limit by address", list = Network::CHECK)]
    pub trusted_networks: Vec<Network>,
    /// Logins that may wait for the password hash; further clients are told to try again later.
    #[property("sasl.password_queue", "Logins waiting for password hashing", range = 1..=10_000)]
    #[default(256)]
    pub password_queue: usize,
}

impl Settings {
    /// The range of [`iterations`](Self::iterations).
    pub const ITERATIONS: std::ops::RangeInclusive<u32> = 4_096..=1_000_000;

    /// Whether the address is in one of the [`trusted_networks`](Self::trusted_networks).
    #[must_use]
    pub fn is_trusted(&self, address: IpAddr) -> bool {
        self.trusted_networks.iter().any(|network| network.contains(address))
    }

    /// The rule for new names that look like existing ones.
    #[must_use]
    pub fn lookalikes(&self) -> Lookalikes {
        if self.refuses_lookalikes {
            Lookalikes::Refused
        } else {
            Lookalikes::Allowed
        }
    }
}

/// `<SHA-256 of the certificate in hexadecimal> = juliet@example.org`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateAccount {
    /// SHA-256 of the certificate.
    pub fingerprint: [u8; 32],
    /// The account's bare JID.
    pub account: Jid,
}

/// Error for a text that does not map a certificate to an account.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not of the form \"<64 hexadecimal digits> = <user>@<domain>\"")]
pub struct BadCertificateAccount(String);

impl FromStr for CertificateAccount {
    type Err = BadCertificateAccount;

    fn from_str(text: &str) -> Result<Self, BadCertificateAccount> {
        let parse = || {
            let (fingerprint, account) = text.split_once('=')?;
            let account: Jid = account.trim().parse().ok()?;
            let is_account = account.local().is_some() && account.is_bare();
            is_account.then_some(Self {
                fingerprint: sha256(fingerprint.trim())?,
                account,
            })
        };
        parse().ok_or_else(|| BadCertificateAccount(text.to_owned()))
    }
}

impl fmt::Display for CertificateAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", HEXLOWER.encode(&self.fingerprint), self.account)
    }
}

/// Parses 32 bytes in hexadecimal. Colons are allowed, because most tools print them between the bytes.
fn sha256(text: &str) -> Option<[u8; 32]> {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b':').collect();
    if digits.len() != 64 {
        return None;
    }
    let mut bytes = [0; 32];
    for (byte, pair) in bytes.iter_mut().zip(digits.chunks_exact(2)) {
        let [high, low] = [pair[0], pair[1]].map(|digit| char::from(digit).to_digit(16));
        *byte = u8::try_from(high? * 16 + low?).ok()?;
    }
    Some(bytes)
}

const DOMAINS: Check = Check {
    allowed: StaticText("domain names"),
    is_allowed: |text| Jid::from_parts(None, text, None).is_ok(),
};
const MAPPED: Check = Check {
    allowed: StaticText("pairs \"<SHA-256 of the certificate in hexadecimal>=<user>@<domain>\""),
    is_allowed: |text| text.parse::<CertificateAccount>().is_ok(),
};
const NAMES: Check = Check {
    allowed: StaticText("names of accounts, without a domain"),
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
            let mapped: CertificateAccount = text.parse().expect("it is well-formed");
            assert_eq!(
                (mapped.fingerprint, mapped.account.as_str()),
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
                Err(BadCertificateAccount(bad.to_owned()))
            );
        }
    }
}
