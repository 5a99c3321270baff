//! Accounts that a client certificate may log in to.

use protocol::Jid;

use crate::{ConnectionInfo, Settings};

/// Bare JIDs at this connection's host, without duplicates. They come from the certificate's XMPP addresses (RFC 6120
/// §13.7.1.4) and from the setting `certificate_accounts`. The common name is never used: no authority has verified it
/// as an XMPP address.
pub(crate) fn accounts(connection: &ConnectionInfo, settings: &Settings) -> Vec<Jid> {
    let Some(certificate) = connection.client_certificate.as_ref().filter(|_| connection.encrypted) else {
        return Vec::new();
    };
    let own = certificate
        .xmpp_addresses
        .iter()
        .filter_map(|address| address.parse().ok());
    let mapped = settings.certificate_accounts.iter();
    let mapped = mapped
        .filter(|entry| entry.fingerprint == certificate.fingerprint)
        .map(|entry| entry.account.clone());
    let mut accounts: Vec<Jid> = own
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
