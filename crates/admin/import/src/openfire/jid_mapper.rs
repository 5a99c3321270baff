//! Parses the JIDs in Openfire's data and, if the domain is changing, rewrites them to the new one.

use data_encoding::{BASE32HEX, HEXLOWER};
use i18n::{Text, text};
use md5::{Digest as _, Md5};
use protocol::{Element, Jid, element::Node, jid::escaping::to_localpart};

use crate::openfire::{
    Options,
    properties::{Properties, missing_domain_error},
    tables::Tables,
};

/// Maps JIDs from Openfire's domains to the destination host.
pub(crate) struct JidMapper {
    host: String,
    /// Openfire's domains, excluding any that equals `host`.
    old_domains: Vec<String>,
    /// Subdomains of Openfire's services. Any other subdomain may belong to a remote server and is not rewritten.
    service_subdomains: Vec<String>,
    /// The subset of `service_subdomains` that are MUC services.
    muc_subdomains: Vec<String>,
}

impl JidMapper {
    pub(crate) fn new(options: &Options, properties: &Properties, tables: &Tables) -> Result<Self, Text> {
        let domain = |text: &str| Jid::from_parts(None, text.trim(), None).map(|jid| jid.to_string());
        let parse_domain = |name: &String| domain(name).map_err(|_| text!("{name} is not a valid domain"));
        let openfire_domain = properties.get("xmpp.domain");
        let host = options.host.as_ref().map(parse_domain).transpose()?;
        let host = host
            .or_else(|| domain(openfire_domain?).ok())
            .ok_or_else(missing_domain_error)?;
        let mut old_domains = options
            .aliases
            .iter()
            .map(parse_domain)
            .collect::<Result<Vec<_>, _>>()?;
        old_domains.extend(openfire_domain.map(str::to_lowercase));
        old_domains.retain(|domain| *domain != host);

        let subdomains = |table| {
            Ok::<Vec<_>, Text>(
                tables
                    .load_rows(table)?
                    .iter()
                    .map(|row| row.text("subdomain").to_lowercase())
                    .collect(),
            )
        };
        let muc_subdomains = subdomains("ofmucservice")?;
        let pubsub = properties.get("xmpp.pubsub.service").unwrap_or("pubsub");
        let service_subdomains = [
            muc_subdomains.clone(),
            subdomains("ofextcomponentconf")?,
            vec![pubsub.to_owned()],
        ]
        .concat();
        Ok(Self {
            host,
            old_domains,
            service_subdomains,
            muc_subdomains,
        })
    }

    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// Parses a JID, rewriting an old domain to the new one.
    pub(crate) fn parse(&self, text: &str) -> Option<Jid> {
        let (bare, resource) = text
            .trim()
            .split_once('/')
            .map_or((text.trim(), None), |(bare, resource)| (bare, Some(resource)));
        let (local, domain) = bare
            .split_once('@')
            .map_or((None, bare), |(local, domain)| (Some(local), domain));
        let new_domain =
            self.old_domains
                .iter()
                .find_map(|old| match domain.to_lowercase().strip_suffix(old.as_str())? {
                    "" => Some(self.host.clone()),
                    sub => self
                        .service_subdomains
                        .iter()
                        .any(|service| sub.strip_suffix('.') == Some(service))
                        .then(|| format!("{sub}{}", self.host)),
                });
        Jid::from_parts(
            local,
            new_domain.as_deref().unwrap_or(domain),
            resource.filter(|resource| !resource.is_empty()),
        )
        .ok()
    }

    /// Returns the localpart if `jid` is on the destination host.
    pub(crate) fn local_user<'a>(&self, jid: &'a Jid) -> Option<&'a str> {
        if jid.domain() == self.host { jid.local() } else { None }
    }

    /// Returns the localpart for `text`, which is either a username or a JID on the destination host.
    pub(crate) fn parse_local_user(&self, text: &str) -> Option<String> {
        match text.contains('@') {
            true => self.local_user(&self.parse(text)?).map(str::to_owned),
            false => to_localpart(text),
        }
    }

    /// Returns the subdomain if `jid` belongs to one of Openfire's services.
    pub(crate) fn service_subdomain<'a>(&self, jid: &'a Jid) -> Option<&'a str> {
        let subdomain = jid.domain().strip_suffix(&self.host)?.strip_suffix('.')?;
        self.service_subdomains
            .iter()
            .any(|service| service == subdomain)
            .then_some(subdomain)
    }

    /// Returns whether `jid` is a room or occupant on one of Openfire's MUC services.
    pub(crate) fn is_room_jid(&self, jid: &Jid) -> bool {
        jid.local().is_some()
            && self
                .service_subdomain(jid)
                .is_some_and(|subdomain| self.muc_subdomains.iter().any(|muc| muc == subdomain))
    }

    /// Rewrites the JIDs in `element` to the new domain, leaving user-written text untouched.
    pub(crate) fn rewrite(&self, element: &mut Element) {
        if self.old_domains.is_empty() {
            return;
        }
        let rewrite = |value: &mut _| {
            let text: &str = AsRef::<str>::as_ref(value);
            let is_old = self.old_domains.iter().any(|old| text.contains(old.as_str()));
            if let Some(jid) = is_old.then(|| self.parse(text)).flatten() {
                *value = From::from(jid.as_str());
            }
        };
        for (name, value) in &mut element.attributes {
            if matches!(name.as_str(), "from" | "to" | "jid" | "by") {
                rewrite(value);
            }
        }
        for node in &mut element.nodes {
            match node {
                Node::Element(child) => self.rewrite(child),
                Node::Text(text) if element.name == "JABBERID" => rewrite(text),
                Node::Text(_) => {}
            }
        }
    }
}

/// Decodes the group name from an Openfire group JID, whose localpart is the name in base32hex and whose resource is
/// the name's MD5 hash.
pub(crate) fn decode_group_jid(jid: &str) -> Option<String> {
    let (local, _) = jid.split_once('@')?;
    let (_, resource) = jid.rsplit_once('/')?;
    let name = String::from_utf8(BASE32HEX.decode(local.to_uppercase().as_bytes()).ok()?).ok()?;
    (HEXLOWER.encode(&Md5::digest(&name)) == resource).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_domain_jids_are_rewritten() {
        let jids = JidMapper {
            host: "new.example".to_owned(),
            old_domains: vec!["127.0.0.1".to_owned(), "chat_1".to_owned()],
            service_subdomains: vec!["conference".to_owned()],
            muc_subdomains: Vec::new(),
        };
        for (old, new) in [
            ("Ann@127.0.0.1/a@b", "ann@new.example/a@b"),
            ("hall@conference.127.0.0.1", "hall@conference.new.example"),
            ("ann@CHAT_1", "ann@new.example"),
            ("ann@far.example", "ann@far.example"),
        ] {
            assert_eq!(jids.parse(old).as_ref().map(Jid::as_str), Some(new));
        }
    }

    #[test]
    fn group_jid_is_distinguished_from_user_jid() {
        assert_eq!(
            decode_group_jid("adqn0s3fe9q0====@x/db5eb84117d06047c97c9a0191b5fffe").as_deref(),
            Some("Support")
        );
        assert_eq!(decode_group_jid("adgmopbj@x/phone"), None);
    }
}
