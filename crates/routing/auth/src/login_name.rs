//! Resolves the name that a client logs in with to a JID.
//!
//! Every spelling of a name must resolve to the same localpart, because lockouts and fake credentials are keyed by it.

use protocol::{Jid, jid::escaping};

use crate::authenticator::Inner;

impl Inner {
    /// Returns the bare JID that `username` denotes on `host`, or `None` if no account can have this name.
    pub(crate) fn account_jid(&self, host: &str, username: &str) -> Option<Jid> {
        let name = strip_host(username, host).unwrap_or(username);
        if let Ok(jid) = Jid::from_parts(Some(name), host, None) {
            return Some(jid);
        }

        // Users type their backend username unescaped, for example `o'brien`.
        self.backend_requirements(host)?;
        Jid::from_parts(Some(&escaping::escape(name)), host, None).ok()
    }
}

/// Returns the name in `name@host`, or `None` if `username` does not end in this host.
///
/// COMPAT(Openfire, 5.1): RFC 6120 §6.3.7 expects only the localpart, but apps written for Openfire send the bare JID.
pub(crate) fn strip_host<'a>(username: &'a str, host: &str) -> Option<&'a str> {
    let (name, domain) = username.rsplit_once('@')?;
    let domain = Jid::from_parts(None, domain, None).ok()?;
    (domain.domain() == host).then_some(name)
}
