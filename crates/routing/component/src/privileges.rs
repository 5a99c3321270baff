//! Parses component privileges (XEP-0356) from their property syntax and advertises them as XML.

use std::{collections::BTreeMap, fmt, str::FromStr};

use protocol::{Element, IqType, Jid, ns};
use router::Hosts;

/// IQ namespaces that gateways use on behalf of their users, for bookmarks, read markers and uploads.
const GATEWAY_NAMESPACES: [&str; 3] = [ns::PUBSUB, ns::PUBSUB_OWNER, ns::HTTP_UPLOAD];

/// The privileges granted to one component, written as `gateway.example.org=roster message`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Privileges {
    /// The component's normalized domain.
    pub domain: String,
    /// The privilege keywords, exactly as configured.
    pub keywords: Vec<String>,
    /// Hosts that the privileges apply to, or `*` for all. If empty, they apply to the component's parent host, such as
    /// `example.org` for `gateway.example.org`.
    hosts: Vec<String>,
    pub(crate) roster: Option<Access>,
    pub(crate) can_send_messages: bool,
    pub(crate) can_see_presence: bool,
    pub(crate) can_upload: bool,
    /// IQs that the component may send on behalf of an account, by namespace.
    pub(crate) iq_access: BTreeMap<String, Access>,
}

/// The permitted IQ types: `get` only, or both `get` and `set`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Get,
    Both,
}

/// Parse error containing the token that is not a valid domain or privilege.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid privilege {0:?}; expected a value such as gateway.example.org=roster message")]
pub struct InvalidPrivilege(pub String);

impl Privileges {
    /// Returns whether these privileges apply to accounts on `host`.
    pub(crate) fn covers(&self, hosts: &Hosts, host: &str) -> bool {
        match self.hosts.is_empty() {
            true => hosts.parent_host(&self.domain) == Some(host),
            false => hosts.contains(host) && self.hosts.iter().any(|entry| entry == host || entry == "*"),
        }
    }

    /// Builds the `<privilege/>` element that advertises these privileges (§4.2, §5.1, §6.2, §7.1).
    pub(crate) fn to_element(&self) -> Element {
        let permission = |access| Element::new("perm", ns::PRIVILEGE).attr("access", access);
        let roster = self
            .roster
            .map(|access| permission("roster").attr("type", access.as_str()).attr("push", "false"));
        let message = self
            .can_send_messages
            .then(|| permission("message").attr("type", "outgoing"));
        let presence = self
            .can_see_presence
            .then(|| permission("presence").attr("type", "managed_entity"));
        let namespace = |(name, access): (&String, &Access)| {
            let element = Element::new("namespace", ns::PRIVILEGE);
            element.attr("ns", name).attr("type", access.as_str())
        };
        let requests =
            (!self.iq_access.is_empty()).then(|| permission("iq").children_from(self.iq_access.iter().map(namespace)));
        Element::new("privilege", ns::PRIVILEGE)
            .children_from([roster, message, requests, presence].into_iter().flatten())
    }

    /// Applies one privilege keyword. Returns `None` if it is invalid.
    fn add(&mut self, keyword: &str) -> Option<()> {
        match keyword.split_once(':').unwrap_or((keyword, "")) {
            ("gateway", "") => {
                (self.roster, self.can_send_messages, self.can_upload) = (Some(Access::Both), true, true);
                self.iq_access
                    .extend(GATEWAY_NAMESPACES.map(|name| (name.to_owned(), Access::Both)));
            }
            ("roster", "") => self.roster = Some(Access::Both),
            ("roster-get", "") => _ = self.roster.get_or_insert(Access::Get),
            ("message", "") => self.can_send_messages = true,
            ("presence", "") => self.can_see_presence = true,
            ("upload", "") => self.can_upload = true,
            (_, "") => return None,
            ("iq", name) => _ = self.iq_access.insert(name.to_owned(), Access::Both),
            ("iq-get", name) => _ = self.iq_access.entry(name.to_owned()).or_insert(Access::Get),
            ("host", "*") => self.hosts.push("*".to_owned()),
            ("host", host) => self.hosts.push(Jid::from_parts(None, host, None).ok()?.to_string()),
            _ => return None,
        }
        self.keywords.push(keyword.to_owned());
        Some(())
    }
}

impl Access {
    pub(crate) fn allows(self, kind: IqType) -> bool {
        self == Self::Both || kind == IqType::Get
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Both => "both",
        }
    }
}

impl FromStr for Privileges {
    type Err = InvalidPrivilege;

    fn from_str(text: &str) -> Result<Self, InvalidPrivilege> {
        let (domain, keywords) = text.split_once('=').ok_or_else(|| InvalidPrivilege(text.to_owned()))?;
        let jid = Jid::from_parts(None, domain.trim(), None).map_err(|_| InvalidPrivilege(domain.to_owned()))?;
        let mut privileges = Self {
            domain: jid.to_string(),
            ..Self::default()
        };
        for keyword in keywords.split_whitespace() {
            let is_plain = keyword.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',');
            let added = is_plain.then(|| privileges.add(keyword)).flatten();
            added.ok_or_else(|| InvalidPrivilege(keyword.to_owned()))?;
        }
        Ok(privileges)
    }
}

impl fmt::Display for Privileges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.domain, self.keywords.join(" "))
    }
}
