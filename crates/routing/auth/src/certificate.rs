//! Maps client certificates to the accounts they can authenticate.

use protocol::Jid;

use crate::{ConnectionInfo, Settings};

/// Returns the distinct bare JIDs on this connection's host that the client certificate is valid for.
///
/// These come from the certificate's `xmppAddr` entries (RFC 6120 §13.7.1.4) and from `certificate_accounts`. The
/// common name is never used, because the CA has not verified it as a JID.
pub(crate) fn accounts(connection: &ConnectionInfo, settings: &Settings) -> Vec<Jid> {
    if !connection.encrypted {
        return Vec::new();
    }
    let Some(certificate) = &connection.client_certificate else {
        return Vec::new();
    };
    let embedded = certificate
        .xmpp_addresses
        .iter()
        .filter_map(|address| address.parse().ok());
    let mapped = settings.certificate_accounts.iter();
    let mapped = mapped
        .filter(|entry| entry.fingerprint == certificate.fingerprint)
        .map(|entry| entry.account.clone());
    let mut accounts: Vec<Jid> = embedded
        .chain(mapped)
        .filter(|jid| is_account_at(jid, &connection.host))
        .collect();
    accounts.sort();
    accounts.dedup();
    accounts
}

fn is_account_at(jid: &Jid, host: &str) -> bool {
    jid.is_bare() && jid.local().is_some() && jid.domain() == host
}
