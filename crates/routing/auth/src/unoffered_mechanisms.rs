//! Reports login attempts that use a SASL mechanism that the server did not offer, so that administrators can see why
//! they failed.

use std::sync::Arc;

use protocol::Jid;
use storage::{LoginFailure, with_login_timeout};

use crate::ConnectionInfo;
use crate::authenticator::Inner;

impl Inner {
    /// Reports the failed login, if the client's first message names an account.
    pub(crate) async fn report_unoffered_mechanism(
        self: &Arc<Self>,
        connection: &ConnectionInfo,
        mechanism: &str,
        initial_response: Option<&[u8]>,
    ) {
        let name = initial_response.and_then(|message| extract_username(mechanism, message));
        let jid = name.and_then(|name| Jid::from_parts(Some(name.as_str()), &connection.host, None).ok());
        let Some(name) = jid.as_ref().and_then(Jid::local) else {
            return;
        };
        let Ok(Some(host)) = with_login_timeout(self.host_id(&connection.host)).await else {
            return;
        };
        if let Ok(found) = with_login_timeout(self.storage.accounts().find(host, name)).await {
            let account = found.map(|account| account.id);
            self.report_failure(connection, name, account, LoginFailure::UnsupportedMechanism);
        }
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
