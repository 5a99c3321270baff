//! Login settings.

use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use protocol::Jid;
use storage::Lookalikes;
use transport::Network;

use crate::{RegistrationSettings, new_names};

/// Settings for mechanisms, password keys, tokens and the limits on password guessing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The iteration count of new SCRAM keys. Range 4,096 to 1,000,000.
    ///
    /// Each password guess with a stolen database costs this many iterations. So does each login without a token, but
    /// on the client: some need a second for 10,000. The server pays only for PLAIN, registration and password changes:
    /// 10,000 take 1 ms. XEP-0438 requires at least 10,000. Accounts with fewer are upgraded when their client supports
    /// XEP-0480, or uses PLAIN.
    pub iterations: u32,
    /// Offers SCRAM-SHA-1 and SCRAM-SHA-1-PLUS, for clients without SHA-256.
    pub scram_sha_1: bool,
    /// Hosts that offer SCRAM-SHA-1 instead of SCRAM-SHA-256, because they have accounts without keys for the latter.
    /// Many clients try only the strongest mechanism.
    pub scram_sha_1_hosts: Vec<String>,
    /// Offers PLAIN, inside TLS only. Switch it off if all clients support SCRAM.
    pub plain: bool,
    /// Offers EXTERNAL to clients with a verified certificate that names an account on this server.
    pub external: bool,
    /// Hosts that offer ANONYMOUS, for guests without an account.
    pub anonymous_hosts: Vec<String>,
    /// Accounts of client certificates that contain no XMPP address.
    pub certificate_accounts: Vec<CertificateAccount>,
    /// Allows clients to request a token and log in with it instead of the password (XEP-0484).
    pub fast: bool,
    /// Lifetime of a token. Range 1 hour to 1 year.
    pub token_lifetime: Duration,
    /// Age at which a token is replaced when its client logs in. Less than `token_lifetime`.
    pub token_rotation: Duration,
    /// Number of different accounts with failed logins that blocks an IPv4 address or an IPv6 /64 until `failure_window`
    /// ends. Accounts that have logged in from there before are not blocked. Range 1 to 1,000,000.
    pub failures_per_address: u32,
    /// Number of different wrong passwords for one account from one address after which further tries from there are
    /// delayed. Ten times as many block the account for that address. Range 1 to 1,000,000.
    pub failures_per_account: u32,
    /// Maximum delay of such a try. Logins from other addresses are not delayed. Range 0 (off) to 30 seconds.
    pub account_delay: Duration,
    /// Time after which failed logins are forgotten. Range 1 minute to 24 hours.
    pub failure_window: Duration,
    /// Networks that are never blocked, for example that of a gateway which many users share.
    pub exempt_addresses: Vec<Network>,
    /// Networks without any limit by address. They are never blocked, and their registrations and guests are not counted.
    pub trusted_networks: Vec<Network>,
    /// Maximum number of passwords that wait for key derivation. If the queue is full, clients are asked to try again
    /// later. Range 1 to 10,000.
    pub password_queue: usize,
    /// Refuses new accounts whose name looks like an existing one on the same host (UTS #39). Administrators can
    /// override this.
    pub refuses_lookalikes: bool,
    /// Names that people cannot choose for accounts that they make themselves, whatever their case.
    pub reserved_names: Vec<String>,
    /// Rules for accounts that people create themselves.
    pub registration: RegistrationSettings,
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

impl Default for Settings {
    fn default() -> Self {
        const HOUR: Duration = Duration::from_secs(3_600);
        Self {
            iterations: 10_000,
            scram_sha_1: true,
            scram_sha_1_hosts: Vec::new(),
            plain: true,
            external: true,
            anonymous_hosts: Vec::new(),
            certificate_accounts: Vec::new(),
            fast: true,
            token_lifetime: HOUR * 24 * 21,
            token_rotation: HOUR * 24,
            failures_per_address: 20,
            failures_per_account: 10,
            account_delay: Duration::from_secs(5),
            failure_window: HOUR,
            exempt_addresses: Vec::new(),
            trusted_networks: Vec::new(),
            password_queue: 256,
            refuses_lookalikes: true,
            reserved_names: new_names::RESERVED.map(str::to_owned).into(),
            registration: RegistrationSettings::default(),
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
