//! Reports login attempts that use a SASL mechanism that the server did not offer, so that administrators can see why
//! they failed.

use std::sync::Arc;

use protocol::Jid;
use storage::{AccountId, LoginFailure, with_login_timeout};

use crate::admission::charge_to_ip;
use crate::authenticator::Inner;
use crate::{Authenticator, ConnectionInfo};

impl Inner {
    /// Reports the failed login, if the client's first message names an account.
    pub(crate) async fn report_unoffered_mechanism(
        self: &Arc<Self>,
        connection: &ConnectionInfo,
        mechanism: &str,
        initial_response: Option<&[u8]>,
    ) {
        let found = self.find_named_account(connection, mechanism, initial_response).await;
        if let Some((jid, account)) = found {
            let name = jid.local().unwrap_or_default();
            self.report_failure(connection, name, account, LoginFailure::UnsupportedMechanism);
        }
    }

    /// Returns the JID that the client's first message names. If that account exists, also notes it and returns its ID.
    async fn find_named_account(
        &self,
        connection: &ConnectionInfo,
        mechanism: &str,
        initial_response: Option<&[u8]>,
    ) -> Option<(Jid, Option<AccountId>)> {
        let name = extract_username(mechanism, initial_response?)?;
        let jid = self.account_jid(&connection.host, &name)?;
        let host = with_login_timeout(self.host_id(&connection.host)).await.ok()??;
        let found = with_login_timeout(self.storage.accounts().find(host, jid.local()?)).await;
        let account = found.ok()?.map(|account| account.id);
        connection.notes.set_account(account.map(|id| (id, jid.clone())));
        Some((jid, account))
    }
}

impl Authenticator {
    /// Notes which account a SASL request names, for a request that is rejected without starting an exchange.
    #[crate::boxed]
    pub async fn note_named_account(&self, connection: &ConnectionInfo, mechanism: &str, initial: Option<&[u8]>) {
        let lookup = self.inner.find_named_account(connection, mechanism, initial);
        charge_to_ip(connection.address, lookup).await;
    }
}

/// Extracts the username from the first message of PLAIN or any SCRAM variant, including unsupported ones.
fn extract_username(mechanism: &str, message: &[u8]) -> Option<String> {
    let message = std::str::from_utf8(message).ok()?;
    if mechanism == "PLAIN" {
        return message.split('\0').nth(1).map(str::to_owned);
    }
    if !mechanism.starts_with("SCRAM-") {
        return None;
    }
    // RFC 5802 §5.1: commas and equals signs in the username are escaped.
    let name = message.split(',').find_map(|part| part.strip_prefix("n="))?;
    Some(name.replace("=2C", ",").replace("=3D", "="))
}

#[cfg(test)]
mod tests {
    use super::extract_username;

    #[test]
    fn username_is_extracted_for_unsupported_mechanisms() {
        for (mechanism, message, expected) in [
            ("PLAIN", "\0juliet\0secret", Some("juliet")),
            ("PLAIN", "romeo@x\0juliet\0secret", Some("juliet")),
            ("PLAIN", "juliet", None),
            ("SCRAM-SHA-512", "n,,n=juliet,r=abc", Some("juliet")),
            ("SCRAM-SHA-1-PLUS", "p=tls-unique,a=x,n=j=2Cu=3Dl,r=abc", Some("j,u=l")),
            ("SCRAM-SHA-1", "n,,r=abc", None),
            ("DIGEST-MD5", "n=juliet", None),
        ] {
            let found = extract_username(mechanism, message.as_bytes());
            assert_eq!(found.as_deref(), expected, "{mechanism} {message:?}");
        }
        assert_eq!(extract_username("PLAIN", b"\0\xff\0"), None);
    }
}
